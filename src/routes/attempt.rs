//! The leader's retry state for replication. An *attempt* starts when the leader sends entries, and lasts until a
//! quorum has acknowledged them.
//!
//! The leader can ask a follower to answer the clients (`Routes::set_awaited`). The follower does so when it applies
//! the entries. In that case, the attempt lasts until the follower reports that it has applied them.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::options::Options;
use super::worth::{Offer, Unanswered};
use crate::consensus::Time;
use crate::consensus::fingerprint::Measure;

/// The leader's retry state for all entries that it has sent, but that no quorum has acknowledged yet. The state is
/// reset whenever a quorum acknowledges more entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    /// When the leader began to wait for the outstanding responses.
    pub began: Time,
    /// When the leader last sent the entries and asked for a response.
    pub sent_at: Time,
    /// When the leader next considers a retry.
    pub retry_at: Time,
    /// The time to wait for a response after the next transmission.
    pub delay: Duration,
    /// The number of unanswered transmissions. Each transmission adds one, and each response subtracts one.
    pub failures: u32,
    /// How many backup copies of the entries the leader has sent since the last full transmission. Each copy goes to
    /// one follower.
    pub copies: u32,
    /// Whether the first transmission of the entries is considered lost.
    pub has_failed: bool,
}

/// The leader's decision when an acknowledgement is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Resend all unacknowledged entries.
    Again,
    /// Send the unacknowledged entries to one more follower, as a backup. The caller must then check at once whether to
    /// send more.
    Copy,
    /// Do not resend yet. A retry costs messages, and the clients have not waited long enough to justify that cost.
    Wait,
}

impl Attempt {
    /// Starts an attempt at `now`. `patience` is the timeout for the followers' responses.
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

    /// Decides whether to retry when a response is late. Returns the decision and the updated attempt.
    ///
    /// - `again`: the cost and benefit of resending everything.
    /// - `copy`: the cost and benefit of sending the entries to just one more follower.
    /// - `price`: how much waiting time a message must save to be worth sending.
    /// - `patience`: the minimum wait before the next decision.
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
        // Back off only if a replica has probably failed, and not for mere message loss.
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
        // Hash `began` and `has_failed` only if they can affect retries, which depends on the options.
        let is_dear = !options.message_price.is_zero();
        let waited = is_dear.then(|| measure.age(*began, Duration::MAX));
        let has_failed = *has_failed && options.remembered_attempts > 0;
        (waited, has_failed).hash(hasher);
    }
}
