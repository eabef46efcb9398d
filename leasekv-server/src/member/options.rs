//! A cluster member's timeouts and limits, and the reasons for their values.

use std::time::Duration;

use crate::redis::budget::Budget;
use crate::redis::keyspace::outcome::PART_BYTES;
use leasekv::consensus::options::{Limits as LogLimits, Timing};
use leasekv::consensus::{self, Storage};

/// The time budget for running requests. Once it is used up, a member starts no further request in the same entry, or
/// in the same iteration of the event loop.
pub(super) const WORK_PER_TURN: Duration = Duration::from_millis(50);

/// Roughly how many bytes of committed requests are applied per iteration of the event loop. The limit keeps a large
/// backlog from stalling the loop.
pub(super) const APPLIED_BYTES_PER_TURN: Budget = Budget { usual: 1 << 20, least: 1 };

/// A cluster member's timeouts and limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    pub consensus: consensus::Options,
    /// The shortest lease duration that a leader with `--reads lease` may choose. During its lease, the leader serves
    /// reads without contacting the followers, and a successor must wait for the lease to end. A shorter lease speeds
    /// up failover, but needs more renewals, and each renewal costs a disk sync.
    pub shortest_lease: Duration,
    /// The lease duration of a leader with quorum reads, which never uses its lease. It ends before any election
    /// does, so a successor does not wait. It cannot be zero, because members reject such a configuration.
    pub unused_lease: Duration,
    /// The maximum time that a request waits for a leader. Most clients time out after 5 seconds; they should get an
    /// error reply before their own timeout.
    pub leader_wait_timeout: Duration,
    /// The maximum time that a request waits while nothing is committed. Keep it long enough for several syncs on a
    /// slow disk, because a timeout leaves the client unsure whether its write took effect.
    pub commit_timeout: Duration,
    /// The maximum number of log entries that are proposed but not yet applied. At the limit, new requests wait and are
    /// then batched into one entry. This batching saves messages and disk syncs.
    pub max_in_flight: usize,
    /// The size at which an entry takes no further requests, in bytes. If the writes of one request, such as a script,
    /// exceed this size, they are split over several entries.
    pub entry_bytes: usize,
    /// A higher limit that replaces `max_in_flight` in two cases: the next entry is full, or commits are slow and the
    /// leader creates entries at even intervals instead of waiting for them. If the unapplied entries are small, up to
    /// four times this number is allowed.
    pub max_full_in_flight: usize,
    /// The limit on buffered bytes: requests queued for the next log entry, plus pending replies. While it is exceeded,
    /// [`has_room`](super::Member::has_room) returns `false`, and the server does not read from clients.
    pub max_gathered_bytes: usize,
    /// The most bytes of replies in one iteration of the event loop. Beyond this limit, a client that would get a long
    /// reply, or several replies, is disconnected. The limit is needed because the server admits requests by an
    /// estimate of their replies' size, which can be far too low.
    pub max_reply_bytes: usize,
    /// The maximum number of requests that may wait for a leader. If more arrive, the oldest request is refused.
    pub max_held_requests: usize,
    /// The maximum total size of the requests that wait for a leader, in bytes. If it is exceeded, the oldest request
    /// is refused.
    pub max_held_bytes: usize,
    /// The amount of log that compaction leaves in memory, in bytes. It lets a slightly lagging follower catch up
    /// without a snapshot.
    pub log_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            consensus: consensus_options(),
            shortest_lease: Duration::from_millis(80),
            unused_lease: Duration::from_millis(1),
            leader_wait_timeout: Duration::from_secs(4),
            commit_timeout: Duration::from_secs(10),
            max_in_flight: 2,
            entry_bytes: PART_BYTES,
            max_full_in_flight: 8,
            max_gathered_bytes: 16 << 20,
            max_reply_bytes: 544 << 20,
            max_held_requests: 65_536,
            max_held_bytes: 64 << 20,
            log_bytes: 16 << 20,
        }
    }
}

/// Returns Raft's settings, tuned for TCP. With TCP, a crashed process is noticed immediately, messages are lost only
/// when a connection breaks, and extra messages are cheap.
fn consensus_options() -> consensus::Options {
    consensus::Options {
        storage: Storage::Stable,
        members_change: true,
        timing: Timing {
            heartbeat_interval: Duration::from_millis(100),
            // This timeout detects a leader that hangs with its connections still open. 600 ms keeps failover under a
            // second.
            election_timeout: Duration::from_millis(600),
            first_election_timeout: Duration::from_millis(300),
            leaderless_patience: Duration::from_millis(100),
            leader_stickiness: Duration::from_millis(500),
            suspected_stickiness: Duration::from_millis(20),
            suspicion_patience: Duration::from_millis(20),
            // A candidate waits this long for responses that may reveal a live leader. A failed leader never responds,
            // so this wait is part of every failover.
            objection_time: Duration::from_millis(5),
            // Retry soon, because a voter ignores vote requests while it is writing its vote to disk.
            campaign_retry_max: Duration::from_millis(250),
            // A follower that does not respond within this time counts as silent. Most disks sync faster than that.
            retry_min: Duration::from_millis(200),
            quorum_doubt: Duration::from_millis(500),
            ..Timing::default()
        },
        limits: LogLimits { max_append_bytes: 4 << 20, ..LogLimits::default() },
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_constants_fit_together() {
        assert_eq!(super::consensus_options().check(), Ok(()));
    }

    #[test]
    fn the_defaults_are_those_of_the_manual() {
        let options = super::Options::default();
        assert_eq!((options.max_gathered_bytes, options.entry_bytes, options.log_bytes), (16 << 20, 1 << 20, 16 << 20));
        assert_eq!((options.max_held_requests, options.max_held_bytes), (65_536, 64 << 20));
    }
}
