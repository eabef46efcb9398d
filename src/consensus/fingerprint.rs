//! Fingerprints of replicas for the model checker, which runs this code and must recognise states that it has visited
//! before.
//!
//! Each structure has its own `fingerprint` function, in the nearest `fingerprint.rs`. It destructures the value field
//! by field, so a new field does not compile until its author has decided how to treat it. A fingerprint must include
//! everything that can affect the replica's behaviour, and computing it must not change the replica.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::core::Core;
use super::entry::Command;
use super::lease::{Lease, duration};
use super::node::Consensus;
use super::role::Role;
use super::time::Time;
use super::timers::Timers;

/// Makes timestamps relative before they are hashed: each becomes its distance from `now`. So two states get the same
/// fingerprint if one is just the other shifted in time.
#[derive(Clone, Copy, Debug)]
pub struct TimeScale {
    now: Time,
    step_ns: u64,
    horizon: Duration,
}

impl TimeScale {
    /// Creates a scale that measures distances from `now` in units of `step`, by which the model checker's clock moves.
    ///
    /// `horizon` is the longest timeout of the application that uses Raft. To the application, all older timestamps
    /// have the same effect, so their ages need not be told apart.
    pub fn new(now: Time, step: Duration, horizon: Duration) -> TimeScale {
        let step_ns = u64::try_from(step.as_nanos()).unwrap_or(u64::MAX).max(1);
        TimeScale { now, step_ns, horizon }
    }

    /// The longest timeout of the application that uses Raft. To the application, all older timestamps have the same
    /// effect. Raft's own timeouts may be longer.
    pub fn horizon(&self) -> Duration {
        self.horizon
    }

    /// The time until `at`, in steps of the model checker's clock, rounded up; 0 if that time has passed.
    pub fn until(&self, at: Time) -> u64 {
        self.steps(at.since(self.now))
    }

    /// The time since `at`, capped at `limit`. The result is in steps of the model checker's clock, rounded up.
    pub fn age(&self, at: Time, limit: Duration) -> u64 {
        self.steps(self.now.since(at).min(limit))
    }

    fn steps(&self, time: Duration) -> u64 {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        nanos.div_ceil(self.step_ns)
    }
}

/// Hashes the order of the peers' timestamps, including ties, but not the timestamps themselves. Use this where only
/// the order matters, such as which peer has responded last. Each item is `(timestamp, peer number)`.
pub(crate) fn hash_order<T: Copy + Ord>(times: impl Iterator<Item = (T, usize)>, hasher: &mut impl Hasher) {
    let mut order: Vec<_> = times.collect();
    order.sort_unstable();
    let mut before = None;
    for (time, peer) in order {
        (peer, before.replace(time) == Some(time)).hash(hasher);
    }
}

impl Lease {
    /// Hashes the lease for the model checker.
    pub(super) fn fingerprint<C: Command>(&self, scale: TimeScale, core: &Core<C>, hasher: &mut impl Hasher) {
        let Lease { start, is_given_up } = self;
        let until = start.map(|from| scale.until(from + duration(core)));
        (start.is_some(), is_given_up, until.unwrap_or(0)).hash(hasher);
    }
}

impl<C: Command> Consensus<C> {
    /// Hashes everything that determines this replica's future behaviour, except for its options and its random number
    /// generator (see [`reseed`](Self::reseed)).
    pub fn fingerprint(&self, scale: TimeScale, hasher: &mut impl Hasher) {
        let Consensus { core, role } = self;
        core.fingerprint(scale, hasher);
        std::mem::discriminant(role).hash(hasher);
        let options = &core.options;
        match role {
            Role::Follower(follower) => follower.fingerprint(scale, &options.timing, hasher),
            Role::PreCandidate(candidate) => candidate.fingerprint(hasher),
            Role::Candidate(candidate) => candidate.fingerprint(hasher),
            Role::Leader(leader) => leader.fingerprint(scale, core, hasher),
        }
    }

    /// Reseeds the random number generator. The model checker calls this so that a step's outcome does not depend on
    /// how many random numbers were drawn before.
    pub fn reseed(&mut self, seed: u64) {
        self.core.reseed(seed);
    }
}

impl Timers {
    /// Hashes the timers for the model checker.
    pub(super) fn fingerprint(&self, scale: TimeScale, hasher: &mut impl Hasher) {
        self.0.map(|end| end.map(|end| scale.until(end))).hash(hasher);
    }
}
