//! The leader's retry state for replication. An *attempt* starts when the leader sends entries, and lasts until a
//! quorum has acknowledged them.
//!
//! Unlike in standard Raft, the leader can delegate answering the clients to a follower. The attempt then lasts until
//! that follower reports that it has applied the entries.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::options::Options;
use super::worth::{Offer, Unanswered};
use crate::consensus::Time;
use crate::consensus::fingerprint::Measure;

/// The leader's retry state while it waits for a quorum to acknowledge entries. One such state covers all outstanding
/// entries, and is reset whenever a quorum acknowledges some of them.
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
    /// The number of cheap retries since the last full one. A cheap retry is a single message, which carries the
    /// unacknowledged entries to one follower.
    pub copies: u32,
    /// Whether the leader has timed out waiting for a response, and assumes that its append was lost.
    pub has_failed: bool,
}

/// The leader's decision when an acknowledgement is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Retry in full: resend the unacknowledged entries. If a quorum has them all, ask the follower that answers the
    /// clients how far it has applied the log.
    Again,
    /// Retry cheaply, by sending the unacknowledged entries to a single follower. The caller must then ask for the next
    /// decision at once, because further retries may be due.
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

    /// Decides whether the leader resends entries whose acknowledgement is overdue. Returns the decision and the
    /// updated retry state.
    ///
    /// - `again`: the cost and benefit of a full retry.
    /// - `copy`: the cost and benefit of resending to a single follower.
    /// - `price`: how much client waiting time a message must save to be worth sending.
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
        // Quick retries help against message loss, but not against a dead replica. So back off if one seems dead.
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
        // To save states, the model checker ignores `began` if `message_price` is 0, and `has_failed` if
        // `remembered_attempts` is 0. These fields then have no effect.
        let is_dear = !options.message_price.is_zero();
        let waited = is_dear.then(|| measure.age(*began, Duration::MAX));
        let has_failed = *has_failed && options.remembered_attempts > 0;
        (waited, has_failed).hash(hasher);
    }
}
