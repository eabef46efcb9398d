//! Consensus: a modified Raft as one deterministic state machine. It replicates a log of commands that it does not
//! interpret.
//!
//! A [`Consensus`] is passed messages, each with the current time. It returns messages to send, and the time at which
//! it must next be called. The agreed commands are in its [`Log`](log::Log).
//!
//! This module must not depend on what a command does, who requested it or who receives its result. It must not use
//! sockets, clocks or threads, and all randomness must come from the seed that it is passed. So the same compiled code
//! runs on a network, in virtual time and in a model checker, and the same inputs always give the same results.
//!
//! | file | content |
//! | --- | --- |
//! | [`node`] | the state machine's interface: inputs, outputs, changes of term and role |
//! | `core` | state that a replica has in every role |
//! | `busy` | keep-alives and timeouts for a caller whose own work can take long |
//! | [`view`] | read-only access to the state |
//! | [`durable`] | state that must be on stable storage, and messages that wait for it |
//! | [`image`] | a model of the stored state, for simulations and checks |
//! | `role` | follower, candidates and leader: the state and behaviour of each role (Raft §5.2 to §5.4) |
//! | `replication` | sending entries to all followers, and handling their acknowledgements (§5.3) |
//! | [`log`], [`term_starts`], `queue` | the entries, when each one was added to this log, and the commit index |
//! | [`snapshot`], `compaction` | snapshots, and removing the entries that they cover |
//! | `links` | sending each entry only once, over links such as TCP |
//! | `timers` | the times at which a replica acts without any input |
//! | `lease` | the leader's lease, which committing an entry renews |
//! | `rounds` | confirming reads without a lease, by empty appends |
//! | [`members`] | the members of the cluster, and the size of a quorum |
//! | [`configuration`] | log entries that set the membership and the lease duration |
//! | [`options`] | all constants, with their units, reasons and constraints |
//! | `mistakes` | classic mistakes that tests can switch on, to test the checks |
//! | [`fingerprint`] | hashes of the state for the model checker |
//! | [`entry`], [`message`], [`types`], [`time`] | basic data types |
//! | [`bytes`] | serialization of byte fields |

mod busy;
pub mod bytes;
mod compaction;
pub mod configuration;
mod core;
pub mod durable;
pub mod entry;
pub mod fingerprint;
pub mod image;
mod lease;
mod links;
pub mod log;
pub mod members;
pub mod message;
pub mod mistakes;
pub mod node;
pub mod options;
mod queue;
mod replication;
mod role;
mod rounds;
pub mod snapshot;
pub mod term_starts;
pub mod time;
mod timers;
pub mod types;
pub mod view;

pub use self::core::Envelope;
pub use compaction::Compactor;
pub use configuration::{Change, Configuration};
pub use durable::{HardState, Restored, Write};
pub use entry::{Command, Entry, Payload};
pub use members::Members;
pub use message::{Body, Message};
pub use node::{Consensus, NotLeader};
pub use options::{Options, Storage};
pub(crate) use replication::progress::{Progress, State};
pub use time::Time;
pub use types::{Incarnation, Index, LogId, Term};
pub use view::RoleName;
