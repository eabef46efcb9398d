//! Fingerprints of replicas for the model checker, which runs this code and must recognise states that it has visited
//! before.
//!
//! Each structure has its own `fingerprint` function. It destructures the value field by field, so a new field does
//! not compile until its author has decided how to treat it. A fingerprint must include everything that can affect
//! the replica's behaviour, and computing it must not change the replica.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::time::Time;

/// Makes timestamps relative before they are hashed: each becomes a number of clock ticks before or after `now`. So two
/// states get the same fingerprint if one is just the other shifted in time.
#[derive(Clone, Copy, Debug)]
pub struct TimeScale {
    now: Time,
    step_ns: u64,
    horizon: Duration,
}

impl TimeScale {
    /// Creates a scale that counts time from `now` in ticks of length `step`. `horizon` is the longest timeout of the
    /// code on top of Raft: that code must behave the same for all timestamps that are at least so old.
    pub fn new(now: Time, step: Duration, horizon: Duration) -> TimeScale {
        let step_ns = u64::try_from(step.as_nanos()).unwrap_or(u64::MAX).max(1);
        TimeScale {
            now,
            step_ns,
            horizon,
        }
    }

    /// The age beyond which the application treats all timestamps alike. Raft's own timeouts may be longer.
    pub fn horizon(&self) -> Duration {
        self.horizon
    }

    /// The time until `at`, rounded up to whole ticks of the model checker's clock; 0 if that time has passed.
    pub fn until(&self, at: Time) -> u64 {
        self.steps(at.since(self.now))
    }

    /// The time since `at`, capped at `limit` and rounded up to whole ticks of the model checker's clock.
    pub fn age(&self, at: Time, limit: Duration) -> u64 {
        self.steps(self.now.since(at).min(limit))
    }

    fn steps(&self, time: Duration) -> u64 {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        nanos.div_ceil(self.step_ns)
    }
}

/// Hashes how peers rank by a timestamp, including ties. Each item is `(timestamp, peer number)`. The timestamps
/// themselves are not hashed.
pub(crate) fn hash_order<T: Copy + Ord>(
    times: impl Iterator<Item = (T, usize)>,
    hasher: &mut impl Hasher,
) {
    let mut order: Vec<_> = times.collect();
    order.sort_unstable();
    let mut before = None;
    for (time, peer) in order {
        (peer, before.replace(time) == Some(time)).hash(hasher);
    }
}
