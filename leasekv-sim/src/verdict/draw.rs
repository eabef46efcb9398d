//! What the seed alone decides about the course's rule on gets that had to become puts.
//!
//! A client that has stored nothing yet sends a put instead of a get, and the course fails a run in which that happens
//! too often. If a client's first request is a get, it happens whatever the replicas do.

use std::collections::HashSet;

use crate::config::Config;
use crate::record::stats::Counters;
use crate::world::client::planned_requests;

/// The requests that a seed has drawn, as far as they matter for the rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Draw {
    /// The number of gets that become puts with any replica: one for each client that begins with a get. With shared
    /// keys there are none, because a client always has a key to read.
    pub forced: u64,
    /// The number of gets that may become puts.
    pub allowed: u64,
}

impl Draw {
    /// Looks at all planned requests, also at those that a run which was cut off has not made.
    pub(crate) fn of(config: &Config, seed: u64, counters: &Counters) -> Draw {
        let mut seen = HashSet::new();
        let first = planned_requests(config, seed).filter(|it| seen.insert(it.client)).take(config.clients);
        let forced = if config.shared_keys > 0 { 0 } else { first.filter(|it| it.wants_get).count() };
        let allowed = counters.generated_get as f64 * config.maximum_get_generation_fail_fraction;
        Draw { forced: forced as u64, allowed: allowed as u64 }
    }

    /// Whether a run broke the rule, and could not avoid it. That is the last error of its verdict.
    pub(crate) fn has_failed(self, counters: &Counters) -> bool {
        self.is_unpassable() && counters.failed_to_generate_get > self.allowed
    }

    /// Whether every replica breaks the rule in this draw.
    pub(crate) fn is_unpassable(self) -> bool {
        self.forced > self.allowed
    }
}
