//! The leader's retry state for replication. An *attempt* lasts until a quorum has acknowledged the entries that were
//! sent. If a follower is assigned to answer their clients (`Routes::set_awaited`), the attempt also lasts until that
//! follower reports them as applied.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::options::Options;
use super::worth::{Offer, Unanswered};
use crate::consensus::Time;
use crate::consensus::fingerprint::Measure;

/// An attempt to replicate everything that has been sent and that no quorum has acknowledged yet. New entries join the
/// current attempt. When a quorum has acknowledged more entries, a new attempt starts. While nothing is missing, there
/// is no attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    /// The start of the wait for a quorum, or for a follower's report that it has applied the entries.
    pub began: Time,
    /// The time of the last transmission that required a response.
    pub sent_at: Time,
    /// The time at which to decide about sending again.
    pub retry_at: Time,
    /// The time to wait for a response after the next transmission.
    pub delay: Duration,
    /// The number of transmissions without a response. Each response reduces it by one.
    pub failures: u32,
    /// The number of additional followers that have been sent a copy of the entries.
    pub copies: u32,
    /// Whether the first transmission is known to have failed.
    pub has_failed: bool,
}

/// The next step for an attempt that is not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Send everything again.
    Again,
    /// Send a copy to one more follower, without waiting for a response, and then decide again.
    Copy,
    /// Send nothing yet. A retry may become worth its cost once the entries have waited longer.
    Wait,
}

impl Attempt {
    /// An attempt that starts now. Its responses are due after `patience`.
    pub(crate) fn new(now: Time, patience: Duration) -> Attempt {
        Attempt {
            began: now,
            sent_at: now,
            retry_at: now + patience,
            delay: patience,
            failures: 0,
            copies: 0,
            has_failed: false,
        }
    }

    /// Decides what to do about a late response. Returns the decision and the updated attempt. `again` and `copy` are
    /// the costs and benefits of sending everything again and of sending a single copy. `price` is the waiting time
    /// that a message must save, and `patience` is the minimum wait before the next decision.
    pub(crate) fn look_again(
        &self,
        now: Time,
        facts: &Unanswered,
        again: Offer,
        copy: Option<Offer>,
        price: Duration,
        patience: Duration,
    ) -> (Next, Attempt) {
        let worth_from = |offer| self.began + facts.pays_from(offer, price);
        let expected = self.began + facts.wait(now.since(self.began));
        let again_from = worth_from(again);
        let copy_from = copy.map(worth_from);
        let mut after = *self;
        if expected < again_from {
            if copy_from.is_some_and(|from| from <= expected) {
                after.copies = self.copies.saturating_add(1);
                return (Next::Copy, after);
            }
            let soonest = copy_from.map_or(again_from, |from| from.min(again_from));
            after.retry_at = soonest.max(now + patience);
            return (Next::Wait, after);
        }
        after.failures = self.failures.saturating_add(1);
        after.copies = 0;
        after.sent_at = now;
        // While lost messages can explain the missing responses, the delay stays the same. It grows only if a replica
        // has probably failed.
        if facts.is_death() {
            after.delay = (4 * self.delay).min(facts.longest);
        }
        after.retry_at = now + after.delay;
        (Next::Again, after)
    }

    /// Hashes the attempt for the model checker.
    pub(crate) fn fingerprint(
        &self,
        measure: Measure,
        patience: Duration,
        options: &Options,
        hasher: &mut impl Hasher,
    ) {
        let Attempt {
            began,
            sent_at,
            retry_at,
            delay,
            failures,
            copies,
            has_failed,
        } = self;
        measure.age(*sent_at, patience).hash(hasher);
        (measure.until(*retry_at), delay, failures, copies).hash(hasher);
        // Hash only what affects retries. The time waited is irrelevant if `message_price` is 0, and earlier failures
        // are irrelevant if `remembered_attempts` is 0.
        let is_dear = !options.message_price.is_zero();
        let waited = is_dear.then(|| measure.age(*began, Duration::MAX));
        let has_failed = *has_failed && options.remembered_attempts > 0;
        (waited, has_failed).hash(hasher);
    }
}
