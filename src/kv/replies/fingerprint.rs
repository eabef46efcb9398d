//! The [fingerprint](crate::consensus::fingerprint) of who answers which put, for the model checker.

use std::hash::{Hash, Hasher};

use super::answers::Replies;
use super::ledger::Ledger;
use super::proposed::ProposedPuts;

impl Replies {
    /// Hashes the state for the model checker.
    pub(in crate::kv) fn fingerprint(&self, is_leader: bool, hasher: &mut impl Hasher) {
        let Replies {
            own: _,
            proposed,
            ledger,
            applied,
            reported_settled,
            forgotten,
            own_forgotten,
            // Not hashed here, because `Service::fingerprint` covers it.
            is_leader: _,
            term_start,
            needs_settling,
        } = self;
        (forgotten, own_forgotten).hash(hasher);
        proposed.fingerprint(hasher);
        ledger.fingerprint(hasher);
        // `settled_through()` and `reported_settled` both mean "all puts up to here are answered", so hash only the
        // higher one.
        let told_settled = self.settled_through().max(*reported_settled);
        (applied, told_settled, needs_settling).hash(hasher);
        // Only a leader uses the index at which its term began, so leave it out of other replicas' hashes.
        is_leader.then_some(term_start).hash(hasher);
    }
}

impl Ledger {
    /// Hashes the table for the model checker.
    pub(super) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let Ledger {
            items,
            seen,
            // `key_hashes` and `unsettled_by_client_key` are derived from `items`, so they need no hashing.
            key_hashes: _,
            // Hashed, because the order of this list affects what the leader does next. If several followers fail while
            // they owe clients an answer, the leader takes over from them in this order.
            answerers,
            unsettled_by_client_key: _,
        } = self;
        (items, seen, answerers).hash(hasher);
    }
}

impl ProposedPuts {
    /// Hashes this state, so that the model checker can recognise states that it has already visited.
    pub(super) fn fingerprint(&self, hasher: &mut impl Hasher) {
        self.0.hash(hasher);
    }
}
