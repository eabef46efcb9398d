//! Measures how much memory a server needs to hold a million small keys.

use std::thread;
use std::time::Duration;

use crate::systems::{Kind, System};
use crate::table::Table;

const KEYS: u64 = 1_000_000;
/// How long to wait before measuring memory, so that the servers can finish their background work.
const IDLE_PAUSE: Duration = Duration::from_secs(5);

/// Fills each system under test (leasekv, Redis, ...) with keys, and reports the memory use of its largest server
/// process.
pub(crate) fn measure(systems: &mut [System], table: &mut Table) {
    let before: Vec<u64> = systems.iter().map(max_memory).collect();
    for system in systems.iter_mut() {
        system.fill(KEYS);
    }
    thread::sleep(IDLE_PAUSE);
    let sizes = systems.iter().zip(before);
    let sizes: Vec<(Kind, f64)> = sizes
        .map(|(system, before)| {
            let (kind, size) = (system.kind, max_memory(system));
            let each = (size - before) / KEYS;
            println!("{}: {each} bytes a key", kind.name());
            (kind, size as f64 / f64::from(1 << 20))
        })
        .collect();
    table.ratio_at_most("memory of a server with 1,000,000 keys, MiB", &sizes, &[(Kind::Redis, 1.3)]);
}

fn max_memory(system: &System) -> u64 {
    let servers = 0..system.addresses.len();
    let largest = servers.map(|position| system.memory(position)).max();
    largest.expect("there is one")
}
