//! A cluster member's timeouts and limits, and the reasons for their values.

use std::time::Duration;

use leasekv::consensus::options::{Limits as LogLimits, Timing};
use leasekv::consensus::{self, Storage};

/// A cluster member's timeouts and limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// Raft's settings, such as timeouts and size limits.
    pub consensus: consensus::Options,
    /// The minimum lease duration, about twice as long as an election. Shorter leases would be renewed more often, and
    /// each renewal costs a disk sync. The maximum is `consensus.timing.lease`.
    pub shortest_lease: Duration,
    /// The maximum time that a request waits for a leader. Most clients time out after 5 seconds; they should get an
    /// error before that.
    pub leader_patience: Duration,
    /// The maximum time that a request in the log waits to be committed. This timeout is generous for two reasons:
    /// - A commit may take several syncs on a slow disk.
    /// - After a timeout, the client cannot tell whether its write took effect.
    pub commit_patience: Duration,
    /// The maximum number of log entries that are proposed but not yet applied. At the limit, new requests wait and are
    /// then batched into one entry. This batching saves disk syncs.
    pub max_under_way: usize,
    /// The limit on buffered bytes: requests queued for the next log entry, plus pending replies. While it is exceeded,
    /// [`has_room`](super::Member::has_room) returns `false`, and the server does not read from clients.
    pub max_gathered_bytes: usize,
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
            leader_patience: Duration::from_secs(4),
            commit_patience: Duration::from_secs(10),
            max_under_way: 2,
            max_gathered_bytes: 16 << 20,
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
            // If the leader hangs, its connections stay open, and only this timeout detects the failure. With 600 ms,
            // failover takes less than a second. Do not go lower: the old release 3f83848 sends only five heartbeats
            // per second, and the timeout should span three of them.
            election_timeout: Duration::from_millis(600),
            first_election_timeout: Duration::from_millis(300),
            leaderless_patience: Duration::from_millis(100),
            leader_stickiness: Duration::from_millis(500),
            suspected_stickiness: Duration::from_millis(20),
            suspicion_patience: Duration::from_millis(20),
            // Resend unanswered vote requests soon. A voter drops such requests while it is writing its vote to disk.
            campaign_retry_max: Duration::from_millis(250),
            // An append is resent if it gets no response within this time. Most disks sync faster than that.
            retry_min: Duration::from_millis(200),
            quorum_doubt: Duration::from_millis(500),
            ..Timing::default()
        },
        limits: LogLimits {
            max_append_bytes: 4 << 20,
            ..LogLimits::default()
        },
        ..consensus::Options::default()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_constants_fit_together() {
        assert_eq!(super::consensus_options().check(), Ok(()));
    }
}
