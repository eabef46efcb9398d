//! Consensus: Raft with a leader's lease, as one deterministic state machine. It replicates a log of commands that it
//! does not interpret. Section numbers (§) are those of the extended Raft paper; "thesis" is Ongaro's.
//!
//! A [`Consensus`] is passed messages, each with the current time. It returns messages to send, and the time at which
//! it must next be called. The agreed commands are in its [`Log`](log::Log). `handlers.rs` has a function for each
//! kind of message.
//!
//! # Election
//!
//! Time is divided into *terms*. A replica that sees a later term enters it as a follower (§5.1). A follower that hears
//! no leader for an election timeout first asks for *pre-votes*: would the others elect it (thesis §9.6)? If a
//! *quorum*, a majority of the voters, would, it starts a new term and asks for votes (`role/candidate.rs`).
//!
//! A replica votes once in a term, and only for a log that is at least as up to date as its own (`role/voter.rs`). Any
//! two quorums overlap. So a term has at most one leader, and that leader has all committed entries (§5.2, §5.4.1).
//!
//! # Replication
//!
//! The leader adds each command to its log, and sends it to the followers in an *append*, Raft's AppendEntries
//! (`replication/replicator.rs`). An empty append is a heartbeat. A follower accepts an append only if its log has the
//! entry before the new ones, and replaces its own entries where they conflict (`replication/storing.rs`). It responds
//! with a *receipt*. After a refusal the leader goes back until the logs match (§5.3), or sends a snapshot (§7).
//!
//! # Commit
//!
//! An entry of the leader's term is *committed* once a quorum has it, and all earlier entries with it (§5.4.2;
//! `role/leader.rs`). So a new leader begins with a no-op. Later appends tell the followers the commit index, and each
//! replica's caller applies the committed commands in order. With a disk, votes and receipts wait for their sync.
//!
//! # The lease
//!
//! A leader may have been deposed without knowing it, so the paper's leader asks a quorum before each read (§8). Here,
//! committing an entry gives the leader a *lease*: until a time Δ after it *created* that entry, it serves reads alone.
//! Any successor has that entry, and received it after its creation. The successor commits nothing until it has held
//! its last inherited entry for Δ, plus a margin for the drift of clocks. So while a lease lasts, no later leader has
//! committed anything that a read could miss. Elections need not wait for a lease. `lease.rs` has the proof.
//!
//! Heartbeats do not renew the lease, so an idle leader loses it. Without a lease, a read waits for a new entry to
//! commit (`kv/reads.rs`), or in the server for a round of empty appends (`server/rounds.rs`).
//!
//! # Other departures from the paper
//!
//! | departure | reason | why it is safe |
//! | --- | --- | --- |
//! | with [`routes`](crate::routes), followers pass an append on, along a *route* | fewest messages | Raft commits by who holds an entry, however it got there; a receipt counts only in the term of its append |
//! | the last follower on a route commits first | it can answer the client one hop earlier | it applies the leader's rules to the receipts of a quorum (`replication/forwarding.rs`) |
//! | a follower can report a higher commit index | receipts get lost | the follower has committed by the same rules; the leader only checks that the index is plausible |
//! | a *suspicion* that the leader has failed makes pre-votes easier to get | failures are noticed sooner | pre-votes bind nobody |
//! | a pre-candidate waits for replicas with longer logs, and yields to a rival | an entry that only one follower has is kept; votes are not split | it only waits |
//! | a leader without a quorum does not step down, but is *in doubt* | an election would not help its side | it commits nothing, so its lease ends; its appends show the doubt, and do not keep followers from voting |
//! | a replica that starts empty draws a random *incarnation* | it may have lost its votes and entries | peers that knew another incarnation ignore it; in an existing cluster, it votes only once it has caught up |
//! | a leader that hands over its role gives up its lease | the successor need not wait | it serves no more reads by its lease, and earlier leases ended before its first commit |
//!
//! Only the server changes its members: one voter at a time, and as soon as the entry is appended (thesis §4.1).
//!
//! # The files
//!
//! This module must not depend on what a command does, who requested it or who receives its result. It must not use
//! sockets, clocks or threads, and all randomness must come from the seed that it is passed. So the same compiled code
//! runs on a network, in virtual time and in a model checker, and the same inputs always give the same results.
//!
//! | file | content |
//! | --- | --- |
//! | [`node`] | the state machine's interface: inputs, outputs, changes of term and role |
//! | `handlers` | what a replica does with each of Raft's messages |
//! | `core` | state that a replica has in every role |
//! | [`view`] | read-only access to the state |
//! | [`durable`] | state that must be on stable storage, and messages that wait for it |
//! | [`image`] | a model of the stored state, for simulations and checks |
//! | `role` | follower, candidates and leader: the state and behaviour of each role (Raft §5.2 to §5.4) |
//! | `replication` | sending entries to all followers, and handling their acknowledgements (§5.3) |
//! | [`log`], [`term_starts`], `queue` | the entries, when each one was added to this log, and the commit index |
//! | [`snapshot`], `compaction` | snapshots, and removing the entries that they cover |
//! | `timers` | the times at which a replica acts without any input |
//! | `lease` | the leader's lease, which committing an entry renews |
//! | [`members`] | the members of the cluster, and the size of a quorum |
//! | [`options`] | all constants, with their units, reasons and constraints |
//! | [`fingerprint`] | hashes of the state for the model checker |
//! | [`entry`], [`message`], [`types`], [`time`] | basic data types |
//! | [`bytes`] | serialization of byte fields |
//! | `server` | what only the Redis server needs, such as changes of the [`configuration`]; the course runs none of it |

pub mod bytes;
mod compaction;
mod core;
pub mod durable;
pub mod entry;
pub mod fingerprint;
mod handlers;
pub mod image;
mod lease;
pub mod log;
pub mod members;
pub mod message;
pub mod node;
pub mod options;
mod queue;
mod replication;
mod role;
mod server;
pub mod snapshot;
pub mod term_starts;
pub mod time;
mod timers;
pub mod types;
pub mod view;

pub use self::core::Envelope;
pub use compaction::Compactor;
pub use durable::{HardState, Restored, Write};
pub use entry::{Command, Entry, Payload};
pub use members::Members;
pub use message::{Body, Message};
pub use node::{Consensus, NotLeader};
pub use options::{Options, Storage};
pub(crate) use replication::progress::{Progress, State};
pub use server::catching_up::FollowerLag;
pub use server::configuration::{self, Change, Configuration};
pub use server::rounds::ReadIndexRequest;
pub use time::Time;
pub use types::{Incarnation, Index, LogId, Term};
pub use view::RoleName;
