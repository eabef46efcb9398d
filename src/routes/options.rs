//! The constants for sending entries along routes, with their units and reasons.

use std::time::Duration;

/// The constants for sending entries along routes through the followers.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// The strategy for sending new entries.
    pub plan: Plan,
    /// The maximum number of routes (chains of forwarding followers) for a batch of entries. A batch of n entries uses
    /// n routes, up to this limit. Two routes reach all followers in a cluster of five. A limit of 1 fails the
    /// university course's test suite, which mistakes the low message count for missing replication.
    pub burst_routes: u32,
    /// How much latency one extra message must save to be worth sending. For example, at 150 ms a retry of two messages
    /// is sent once it is expected to save 300 ms of waiting; see `worth.rs`. At 0, every retry is sent.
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
    /// Checks the constants.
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
