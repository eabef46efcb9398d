//! The [fingerprint](crate::consensus::fingerprint) of the store and its waiting requests, for the model checker.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::options::Timing;
use super::queue::{Held, Queue};
use super::redirects::Redirects;
use super::service::{Leadership, Service};
use super::store::Store;
use super::waiting::Waiting;
use crate::consensus::fingerprint::TimeScale;

impl<T: Hash> Queue<T> {
    /// Hashes the queue for the model checker.
    pub(super) fn fingerprint(&self, scale: TimeScale, timing: &Timing, hasher: &mut impl Hasher) {
        self.len().hash(hasher);
        for held in self.by_arrival.values() {
            let Held { request, since, until, extra } = held;
            (request, extra).hash(hasher);
            let age = scale.age(*since, timing.client_hold_max);
            (age, scale.until(*until)).hash(hasher);
        }
    }
}

impl Redirects {
    /// Hashes the redirects for the model checker.
    pub(super) fn fingerprint(&self, scale: TimeScale, window: Duration, hasher: &mut impl Hasher) {
        for ((client, request), at) in &self.0 {
            let left = scale.until(*at + window);
            if left > 0 {
                (client, left, request).hash(hasher);
            }
        }
    }
}

impl Service {
    /// Hashes the state for the model checker. The hash deliberately ignores one detail: where clients are redirected
    /// while there is no leader.
    pub fn fingerprint(&self, scale: TimeScale, hasher: &mut impl Hasher) {
        let Service {
            options,
            store,
            compactor,
            next_snapshot,
            applied,
            has_apply_backlog,
            checked_commit,
            replies,
            inbox,
            waiting,
            first_puts,
            redirects,
            leadership,
            answers,
            // Not hashed: this only affects the log.
            long_waits: _,
        } = self;
        (applied, has_apply_backlog, checked_commit, leadership, inbox, first_puts, answers).hash(hasher);
        store.fingerprint(hasher);
        next_snapshot.as_ref().map(|(through, _)| through).hash(hasher);
        compactor.received().is_some().hash(hasher);
        if let Some(received) = compactor.received() {
            received.fingerprint(hasher);
        }
        replies.fingerprint(matches!(leadership, Leadership::Leading(_)), hasher);
        let timing = &options.timing;
        waiting.fingerprint(scale, timing, hasher);
        redirects.fingerprint(scale, timing.suspicion_window, hasher);
    }
}

impl Store {
    /// Hashes the store's content, for the model checker and for checks that compare replicas.
    pub fn fingerprint(&self, hasher: &mut impl Hasher) {
        let Store { latest, recent } = self;
        for put in latest.iter_from(0) {
            (&put.key, &put.value).hash(hasher);
        }
        (latest.len(), &recent.order).hash(hasher);
    }
}

impl Waiting {
    /// Hashes the waiting requests for the model checker.
    pub(super) fn fingerprint(&self, scale: TimeScale, timing: &Timing, hasher: &mut impl Hasher) {
        let Waiting {
            held,
            reads,
            leader_known_at,
            // Not hashed: this counter only selects the target of a redirect, which does not affect safety.
            redirect_counter: _,
        } = self;
        held.fingerprint(scale, timing, hasher);
        reads.fingerprint(scale, timing, hasher);
        // The time without a leader determines how long a new request may wait, between `client_hold` and
        // `client_hold_max`. If these two are equal, that time has no effect and need not be hashed.
        if timing.client_hold < timing.client_hold_max {
            scale.age(*leader_known_at, 2 * timing.client_hold_max).hash(hasher);
        }
    }
}
