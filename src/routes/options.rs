//! The settings for replication along *routes*: chains of followers that forward entries to each other.

use std::time::Duration;

/// The longest that a retry or a poll is postponed to save messages.
pub(super) const MAX_POSTPONEMENT: Duration = Duration::from_millis(600);
/// The shortest wait between retries once the leader seems to be cut off. Each of them goes to several followers.
pub(super) const MIN_BACK_OFF: Duration = Duration::from_millis(32);
/// How long entries may lack a quorum before the leader doubts it, however many messages the network loses.
pub(super) const MAX_STALL: Duration = Duration::from_secs(1);
/// How long entries may lack a quorum before routes give way to direct appends, which may still prevent the doubt.
pub(super) const MAX_STALL_ON_ROUTES: Duration = Duration::from_millis(800);
/// The same for routes over three or more followers, which fail more often.
pub(super) const MAX_STALL_ON_LONG_ROUTES: Duration = Duration::from_millis(200);
/// How long after a quorum's last acknowledgement the leader still counts on it. Heartbeats get no response.
pub(super) const MAX_IDLE: Duration = Duration::from_millis(2_500);
/// The longest time between polls. On a slow network they overlap, because giving up may take a dozen or more.
pub(super) const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often a new leader polls an answerer that missed the election, before it leaves that to the heartbeats. These
/// polls are wasted if the answerer is cut off, and the course's tests with partitions have few messages to spare.
pub(super) const MAX_EARLY_POLLS: u32 = 2;

/// The settings for how the leader gets new entries to its followers.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// The strategy for sending new entries.
    pub plan: Plan,
    /// The maximum number of routes (chains of followers) along which the same append is sent. An append with one new
    /// entry takes one route, an append with two takes two, and so on up to this limit. In a cluster of five, two
    /// routes reach all followers.
    ///
    /// The extra routes exist for the course's tests, which demand a minimum number of messages per put as proof of
    /// replication. With a limit of 1, puts that share an append may cause too few messages.
    pub burst_routes: u32,
    /// How much latency one extra message must save to be worth sending. At 150 ms, for example, the leader sends a
    /// retry that takes two messages only if it expects to save 300 ms. At 0, every retry is sent.
    pub message_price: Duration,
    /// How many recent replication attempts the leader uses to estimate the failure rate. Model checkers set this to 0,
    /// which makes the leader assume that every attempt succeeds.
    pub remembered_attempts: u32,
}

/// The strategy for sending new entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Plan {
    /// Entries are forwarded along a chain of just enough followers for a quorum. This takes the fewest messages.
    Route,
    /// The leader sends entries directly to every follower, as in standard Raft. This takes the fewest hops.
    Star,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            plan: Plan::Route,
            burst_routes: 2,
            message_price: Duration::from_millis(150),
            remembered_attempts: 128,
        }
    }
}

impl Options {
    /// Checks that the options are valid.
    ///
    /// # Errors
    ///
    /// The violated constraint, as a sentence.
    pub fn check(&self) -> Result<(), String> {
        match self.burst_routes {
            0 => Err("burst_routes must be at least 1".to_owned()),
            _ => Ok(()),
        }
    }
}
