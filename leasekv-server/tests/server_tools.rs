//! The server's tests that need something that a machine may lack: see [`needs`]. All others are in `server`.
//!
//! Only `--features all-tests` builds this program.

#[path = "../../tests/child/mod.rs"]
mod child;
#[path = "../../tests/needs/mod.rs"]
mod needs;

#[path = "server/support"]
#[allow(dead_code, unused_imports, unused_macros, reason = "the program `server` uses the rest")]
mod harness {
    pub(crate) mod addresses;
    pub(crate) mod certificates;
    pub(crate) mod client;
    pub(crate) mod cluster;
    pub(crate) mod operator;
    pub(crate) mod pauses;
    pub(crate) mod proxy;
    pub(crate) mod slow_syncs;
    pub(crate) mod stalls;
}

mod alerts;
mod algorithms;
mod clients;
mod full_disks;
mod import;
mod mounts;
mod redis;
mod syncs;

use harness::{addresses, certificates, client, cluster, pauses, proxy, stalls};

fn main() {
    needs::run([
        ("full_disks", full_disks::trials()),
        ("mounts", mounts::trials()),
        ("syncs", syncs::trials()),
        ("alerts", alerts::trials()),
        ("algorithms", algorithms::trials()),
        ("clients", clients::trials()),
        ("import", import::trials()),
        ("redis", redis::trials()),
    ]);
}
