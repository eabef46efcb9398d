//! Replication: how entries reach the followers, and how the followers acknowledge them (Raft §5.3).
//!
//! By default, the leader sends new entries directly to every follower. With the optional module
//! [`routes`](crate::routes), it sends them along a *route* instead: each follower stores the entries and forwards them
//! to the next, and the last follower responds for all. This is safe because Raft only requires that a quorum holds an
//! entry, no matter who delivered it.
//!
//! This module must not decide what the leader commits; `role/leader.rs` does.
//!
//! | file | content |
//! | --- | --- |
//! | [`storing`] | follower: storing the entries of an append |
//! | [`receipts`] | follower: responding to the leader, once the entries are durable |
//! | [`forwarding`] | follower: passing an append along its route; not used by the server |
//! | [`installing`] | follower: receiving a snapshot |
//! | [`replicator`] | leader: sending to all followers, and handling their responses |
//! | [`progress`] | leader: the state of one follower, and when to send something to it |
//! | [`contact`] | leader: whether one follower responds |
//! | [`transfer`] | leader: a snapshot that is being sent to one follower |
//! | [`round_trips`] | leader: measured round-trip times |
//! | `fingerprint` | hashes of the state for the model checker |

mod contact;
mod fingerprint;
mod forwarding;
pub(super) mod installing;
pub(super) mod progress;
pub(super) mod receipts;
pub(super) mod replicator;
pub(super) mod round_trips;
pub(super) mod storing;
pub(super) mod transfer;
