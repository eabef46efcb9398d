//! The [fingerprint](crate::consensus::fingerprint) of a whole replica, for the model checker.

use std::hash::Hasher;
use std::time::Duration;

use super::Replica;
use crate::consensus::Time;
use crate::consensus::fingerprint::TimeScale;

impl Replica {
    /// Hashes the replica's state, so that the model checker can recognize states that it has already visited.
    ///
    /// Replicas with equal hashes, options and random seeds behave identically, except in where they redirect clients
    /// while there is no leader.
    ///
    /// Timestamps are hashed relative to `now`, in units of `step`. So the clock must advance in multiples of `step`.
    pub fn fingerprint(&self, now: Time, step: Duration, hasher: &mut impl Hasher) {
        let Replica { consensus, routes, service } = self;
        // `answerer_return` is the service's longest timeout. For any older timestamp, all of its timeouts have
        // expired, so the exact age does not matter and need not be hashed.
        let horizon = service.options().timing.effective_answerer_return();
        let scale = TimeScale::new(now, step, horizon);
        consensus.fingerprint(scale, hasher);
        routes.fingerprint(consensus, scale, hasher);
        service.fingerprint(scale, hasher);
    }

    /// Reseeds the random number generator. A model checker calls this so that a step's result does not depend on how
    /// many random numbers were drawn before.
    pub fn reseed(&mut self, seed: u64) {
        self.consensus.reseed(seed);
    }
}
