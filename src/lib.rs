//! **leasekv**: a replicated key-value store for a university course, built on a modified Raft with leases. This
//! library contains the replica, and the code that it shares with two other packages:
//! - `leasekv-sim`, the bench that `./run` starts: it reads `configs`, and simulates clients, the network and faults.
//! - `leasekv-server`, the store for Redis clients: their commands, keys and connections.
//!
//! Only these items, and the types that they take and return, are meant for other projects:
//! - [`consensus::Consensus`] replicates a state machine of your own, and [`stored`] keeps its state in files.
//!   `examples/counter.rs` uses both.
//! - [`replica::Replica`], with [`options`], is the course's replica for a network of your own.
//! - [`linearizability::check`] checks a history of gets and puts.
//!
//! A module may use only the modules above it in this table. A module without I/O uses no sockets, clocks, threads or
//! files: it is passed events with the current time, and returns the actions to carry out. The test `architecture`
//! checks the code against this table.
//!
//! | module | what it is for | I/O |
//! | --- | --- | --- |
//! | [`id`] | the four-digit names of replicas and clients | no |
//! | [`text`] | text from outside: encodings, line ends and control characters | no |
//! | [`consensus`] | Raft for both stores: elections, replication, the lease, members, and when to take snapshots | no |
//! | [`routes`] | to which followers the course's leader sends entries, and when it resends them, to save messages | no |
//! | [`kv`] | the course's store and its clients: what commands mean, and which replica answers | no |
//! | [`replica`] | consensus, routes and the store together: a replica of the course | no |
//! | [`options`] | all options of a replica as text | no |
//! | [`disk`] | the files of a data directory: their format, checksums, syncs and recovery | yes |
//! | [`stored`] | a replica's state in such a directory | no |
//! | [`course`] | a replica behind a UDP socket, as the course's simulator starts it | yes |
//! | [`linearizability`] | checking that a history of gets and puts is linearizable | no |
//! | [`machine`] | a clock and a disk in virtual time, for tests | no |
//! | [`promises`] | the cluster's invariants, checked after each step of a test | no |
//!
//! **To read the replica, begin with [`consensus`]**, which explains the algorithm, and go on to [`kv`] and
//! [`replica`]. The folder `storage` is optional, and the folder `checking` only checks; the course needs neither.
//! `docs/code/replica.md` follows a put, a get and an election through the code.

pub mod consensus;
pub mod course;
pub mod id;
pub mod kv;
pub mod options;
pub mod replica;
pub mod routes;
pub mod text;

// These two folders are private, so that each item has one public path. A line of the log names that path as its
// target, for filters such as `RUST_LOG=leasekv::disk`.
#[cfg(feature = "disk")]
mod storage {
    pub mod disk;
    pub mod stored;
}
mod checking {
    pub mod linearizability;
    #[cfg(feature = "disk")]
    pub mod machine;
    pub mod promises;
}

pub use checking::{linearizability, promises};
#[cfg(feature = "disk")]
pub use {checking::machine, storage::disk, storage::stored};
