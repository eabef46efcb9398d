//! The settings for replication along *routes*: chains of followers that forward entries to each other.

use std::time::Duration;

/// The settings for how the leader gets new entries to its followers.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// The strategy for sending new entries.
    pub plan: Plan,
    /// The maximum number of routes along which the leader sends the same batch of entries. A route is a chain of
    /// followers that forward the batch. Larger batches use more routes: one per entry, up to this limit. In a cluster
    /// of five, two routes reach all followers.
    ///
    /// A limit of 1 fails the university course's tests. They require a minimum number of messages as proof of
    /// replication.
    pub burst_routes: u32,
    /// The latency that an extra message must save to be worth sending; see `worth.rs`. For example, with a price of
    /// 150 ms, a retry that costs two messages must be expected to save 300 ms. With 0, every retry is sent.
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
