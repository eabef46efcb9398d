//! Runs one member as a process: connects it to real clocks, its data directory, and the network links to the other
//! members.
//!
//! A *link* is a connection that this member opens to another member. `member verify` is the command-line tool that
//! checks that all members have the same data.
//!
//! A file may use only the files above it in this table.
//!
//! | file | contents |
//! | --- | --- |
//! | `kernel` | sets TCP timeouts, and reads memory statistics |
//! | `signals` | receives signals as events |
//! | `system` | sockets, clocks, threads and the directory: the real ones, or in unit tests simulated ones |
//! | `clock` | the member's clock, which counts suspended time |
//! | `machine` | resource limits, CPU times and thread priorities |
//! | `max_memory` | derives the limits for keys and buffers from `--max-memory` |
//! | `sharing` | measures the memory that other programs take |
//! | `memory` | measures how much memory the process has left |
//! | [`logging`] | writes the log without blocking |
//! | `service` | reports the result of startup to systemd |
//! | `records` | whether a TLS record has arrived in part |
//! | `stream` | a socket with or without TLS, and the buffer for its output |
//! | `checksums` | detects frames that were corrupted in transit |
//! | `frames` | the protocol between members |
//! | `liveness` | decides when a connection between members is dead |
//! | `digest` | hashes the keyspace for `member verify` |
//! | `checkpoints` | keeps frozen copies of the keyspace for `member verify` |
//! | `problem` | the reasons why a member is not ready |
//! | `readiness` | decides whether a member is ready, and which reason it reports |
//! | `node` | the member with its data directory and clocks |
//! | `bootstrap_risk` | warns of options that can lead to a split brain |
//! | `x509` | reads the fields of certificates |
//! | `expiry` | computes the validity period of a certificate chain |
//! | `algorithms` | finds the algorithms in certificates that cannot be verified |
//! | `tls` | certificates and keys |
//! | `links` | the connections that this member opens to the others |
//! | `keep_alive` | sends heartbeats while a long command blocks the event loop |
//! | `messages` | passes messages between the node and its connections |

mod algorithms;
pub(crate) mod bootstrap_risk;
pub(crate) mod checkpoints;
pub(super) mod checksums;
pub(crate) mod clock;
pub(crate) mod digest;
mod expiry;
pub(crate) mod frames;
pub(crate) mod keep_alive;
mod kernel;
pub(crate) mod links;
pub(crate) mod liveness;
pub mod logging;
pub(crate) mod machine;
pub(crate) mod max_memory;
pub(crate) mod memory;
mod messages;
pub(crate) mod node;
pub(crate) mod problem;
mod readiness;
mod records;
pub(crate) mod service;
mod sharing;
#[cfg_attr(test, expect(dead_code, reason = "the simulation has its own"))]
pub(crate) mod signals;
pub(crate) mod stream;
pub(crate) mod system;
pub(crate) mod tls;
mod x509;
