//! One member of a Redis-compatible cluster: a keyspace that is replicated by consensus. This module does no I/O. That
//! is the job of its caller, the *driver*.
//!
//! All writes from one iteration of the driver's event loop become one log entry, so they share one append and one
//! sync. Each connection's requests are answered in order. A read needs no entry, only a quorum's confirmation of the
//! leader. A follower redirects a client to the leader, or forwards its requests.
//!
//! The log format has a version, so that different releases can run together during an upgrade. Once all members
//! support the latest version, the leader logs a switch to it. The switch applies to all later entries, and cannot be
//! undone.
//!
//! This module must not use a socket, read a clock, start a thread or open a file. The crate `leasekv-redis` defines
//! requests, replies and the keyspace; `consensus` replicates the log.
//!
//! A [`Member`] consists of components. Each component owns its state. It may borrow other components, but never the
//! whole `Member`.
//!
//! | module | contents |
//! | --- | --- |
//! | [`options`] | timeouts and limits, with their reasons |
//! | `peers` | what is known about the other members: their versions, their directories, and whether they have data |
//! | `log` | the log, the keyspace that results from applying it, and when that may be read |
//! | `clients` | waiting requests, replies, blocked clients, and client-side caching |
//! | `message` | the messages between members, besides those of Raft |
//! | `health` | decides whether a follower's link to its leader is too poor to serve clients |
//! | [`forwarding`] | serves clients at any member, and across a change of the leader |
//! | `proposing` | how the leader turns requests into log entries |
//! | `cluster` | changes of the members and of the leader |
//! | `answering` | sends replies and invalidations to clients while an entry is applied |
//! | `state` | the [`Member`] itself, and its constructor. The modules below contain its methods |
//! | `view` | read-only queries for the driver |
//! | `serving` | accepts and routes requests, and returns replies |
//! | `steering` | handles an operator's commands |
//! | `driving` | exchanges network messages and disk writes with the driver |
//! | `memory` | what the driver must know and do when memory is short |
//! | `turn` | the phases of a *turn*, which is one iteration of the event loop. **Begin here** |

mod answering;
mod clients;
mod cluster;
mod driving;
pub mod forwarding;
mod health;
mod log;
mod memory;
mod message;
pub mod options;
pub(crate) mod peers;
mod proposing;
mod serving;
mod state;
mod steering;
#[cfg(test)]
pub(crate) mod tests;
mod turn;
mod view;

pub use self::log::{ApplyObserver, Batch};
pub(crate) use self::log::{Checkpoint, LeaderTime, RaftKeys, batch, run_without_replies};
pub(crate) use clients::{ClientRoom, REPLY_BYTES_PER_TURN, SHORT_REPLY_BYTES, WINDOW_US};
pub use clients::{ConnectionId, Outgoing, Request};
pub(crate) use clients::{NOBODY_DIRECT, Port, Viewers, may_wait, tracking};
pub(crate) use cluster::goal;
pub use options::Options;
pub(crate) use peers::Peers;
pub use state::{Member, Recovered, initial_members};
pub use view::MemberStats;
