//! Picks the log version with which a run begins.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::world::Plan;
use crate::redis::LogVersion;
use crate::redis::keyspace::clock::{FIRST_VERSION, LATEST_VERSION, OUTCOME_VERSION, SCRIPT_FIXES_VERSION};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Update {
    /// The time from which starting members offer the latest version.
    at: Duration,
    /// The version that they offer before.
    earlier_version: u32,
}

impl Update {
    /// Most clusters use the latest version from the beginning.
    pub(crate) fn pick(plan: &Plan, rng: &mut Xoshiro256PlusPlus) -> Update {
        let earlier_version = match rng.random::<f64>() {
            0.5..0.55 => LogVersion::SECOND_COUNT.number(),
            0.55..0.65 => LogVersion::REDIS_7_4.number(),
            0.65..0.8 => OUTCOME_VERSION,
            0.8.. if !plan.has_changes && plan.has_scripts => SCRIPT_FIXES_VERSION,
            0.8.. if !plan.has_changes => FIRST_VERSION,
            _ => return Update { at: Duration::ZERO, earlier_version: LATEST_VERSION },
        };
        let at = Duration::from_millis(rng.random_range(0..if plan.is_short { 3_000 } else { 8_000 }));
        Update { at, earlier_version }
    }

    /// The version that a member offers if it starts at `now`.
    pub(crate) fn version_at(self, now: Duration) -> u32 {
        if now < self.at { self.earlier_version } else { LATEST_VERSION }
    }
}
