//! The replicated log, and the keyspace that results from applying it. This module knows nothing about clients.
//!
//! | module | contents |
//! | --- | --- |
//! | [`batch`] | the content of a log entry: the writes from one iteration of the event loop |
//! | `observer` | lets the event loop follow which entry is being applied |
//! | `raft_keys` | lets Raft take and load snapshots of the keyspace |
//! | `store` | the keyspace with all applied entries, and its snapshots |
//! | `log_time` | an estimate of the cluster-wide time that decides when keys expire |
//! | `progress` | measures how long requests have waited for a commit |
//! | `transfers` | the state of `receiving` and `sending` |
//! | `core` | the state that all components share: the log, the keyspace, and who leads |
//! | `snapshot_room` | postpones entries that would not fit into memory beside a snapshot |
//! | `receiving` | frees a follower's keys if the leader's snapshot does not fit beside them |
//! | `sending` | aborts the leader's snapshots for slow followers if writes need their memory |
//! | `divergence` | detects a leader that would overwrite committed entries |
//! | `format` | decides when the log switches to a later version |
//! | `backlog` | estimates when the leader's messages arrived, if they have waited unread |
//! | `transit` | estimates when the leader sent its messages |
//! | `freshness` | how far this member's keys may be behind the leader's |
//! | `pacing` | shares a leader's time between its clients and the snapshots that it sends |
//! | `reads` | decides when a read may run, and when reads are frequent enough to renew the lease |

mod backlog;
pub(crate) mod batch;
mod core;
pub(super) mod divergence;
mod format;
mod freshness;
mod log_time;
mod observer;
mod pacing;
mod progress;
mod raft_keys;
mod reads;
mod receiving;
mod sending;
mod snapshot_room;
mod store;
mod transfers;
mod transit;

pub(super) use self::core::{Core, Leadership};
pub use batch::Batch;
pub(super) use format::{Format, Upgrade};
pub(super) use freshness::Freshness;
pub(crate) use log_time::LeaderTime;
pub use observer::ApplyObserver;
pub(super) use pacing::Pacing;
pub(super) use progress::{MAX_TURN_GAP, Progress};
pub(crate) use raft_keys::RaftKeys;
#[cfg(test)]
pub(super) use raft_keys::compare_snapshots;
pub(super) use reads::{Reads, confirm_request, is_confirmed};
pub(super) use store::{ApplyHooks, Words, run_each};
pub(crate) use store::{Checkpoint, run_without_replies};
