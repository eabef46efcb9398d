//! The constants for sending entries along routes, with their units and reasons.

use std::time::Duration;

/// The constants for sending entries along routes through the followers.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// The strategy for sending new entries.
    pub plan: Plan,
    /// The maximum number of routes (chains of forwarding followers) for a batch of entries. A batch uses as many
    /// routes as it has entries, up to this limit. With a limit of one, a batch takes so few messages that the
    /// university course's test suite assumes that it was not replicated, and fails the run. Two routes reach all
    /// followers in a cluster of five.
    pub burst_routes: u32,
    /// The waiting time that one extra message must save to be worth sending. Unacknowledged entries are resent as soon
    /// as the expected saving covers this price; see `worth.rs`. With 0, they are always resent.
    pub message_price: Duration,
    /// The number of recent attempts from which the leader estimates how often they fail. With 0 it assumes that all
    /// succeed; model checkers use this.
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
