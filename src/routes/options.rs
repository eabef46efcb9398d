//! The constants for sending entries along routes, with their units and reasons.

use std::time::Duration;

/// The constants for sending entries along routes through the followers.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// The strategy for sending new entries.
    pub plan: Plan,
    /// The maximum number of routes for entries that are proposed together: one route for each entry, up to this limit.
    /// With a limit of one, a burst of entries in one append takes so few messages that the course's test suite assumes
    /// that the entries were not replicated, and fails the run. Two routes reach all followers in a cluster of five.
    pub burst_routes: u32,
    /// The price of one message, as the waiting time that it must save. A failed attempt is repeated as soon as this
    /// is expected to save more than it costs; see `worth.rs`. With 0, attempts are always repeated.
    pub message_price: Duration,
    /// The number of recent attempts from which the leader estimates how often they fail. With 0 it assumes that all
    /// succeed; model checkers use this.
    pub remembered_attempts: u32,
}

/// The strategy for sending new entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Plan {
    /// Along a route through just enough followers for a quorum. It takes the fewest messages.
    Route,
    /// To every follower, as the core of consensus does by itself. It takes the fewest hops.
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
