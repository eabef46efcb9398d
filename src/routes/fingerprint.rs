//! The [fingerprint](crate::consensus::fingerprint) of the leader's routes and retries, for the model checker.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::attempt::Attempt;
use super::{Options, Routes};
use crate::consensus::fingerprint::{TimeScale, hash_order};
use crate::consensus::{Command, Consensus};

impl Attempt {
    /// Hashes the attempt for the model checker.
    pub(crate) fn fingerprint(&self, scale: TimeScale, timeout: Duration, options: &Options, hasher: &mut impl Hasher) {
        let Attempt { began, sent_at, retry_at, delay, failures, newest_sends, copies, has_failed, direct_timeout_at } =
            self;
        direct_timeout_at.map(|at| scale.until(at)).hash(hasher);
        scale.age(*sent_at, timeout).hash(hasher);
        (scale.until(*retry_at), delay, failures, copies).hash(hasher);
        // Leave out fields that have no effect, so that the model checker has fewer distinct states to explore: those
        // for the worth of messages if `message_price` is 0, and `has_failed` if `remembered_attempts` is 0.
        let has_price = !options.message_price.is_zero();
        let waited = has_price.then(|| ([began, sent_at].map(|at| scale.age(*at, Duration::MAX)), newest_sends));
        let has_failed = *has_failed && options.remembered_attempts > 0;
        (waited, has_failed).hash(hasher);
    }
}

impl Routes {
    /// Hashes the state for the model checker.
    pub fn fingerprint<C: Command>(&self, consensus: &Consensus<C>, scale: TimeScale, hasher: &mut impl Hasher) {
        let Routes {
            options,
            term,
            // Not hashed: this is derived from the followers' progress, which is hashed with the Raft state.
            quorum_index: _,
            progress_at,
            dispatched,
            is_announced,
            attempt,
            delivery,
            intervals,
            unanswered,
            awaited_answerer,
            // Not hashed: these are computed again in each step.
            owing: _,
            poll_at: _,
            waiting_reads,
            next_end,
            silent,
            // Not hashed: this only affects the log.
            has_logged_doubt: _,
        } = self;
        let Some(replicator) = consensus.replicator() else {
            return;
        };
        let timing = &consensus.options().timing;
        let doubt = timing.quorum_doubt.max(timing.max_response_timeout());
        for it in silent {
            scale.age(it.polled_at, consensus.response_timeout()).hash(hasher);
            // The time `since` is hashed with the Raft state.
            (it.early_polls, it.counts_from.since(it.since)).hash(hasher);
            (it.id, it.was_lossy, it.polls, it.surely_dead_at.map(|at| scale.until(at))).hash(hasher);
        }
        (term, scale.age(*progress_at, doubt), dispatched).hash(hasher);
        (is_announced, delivery, awaited_answerer, waiting_reads, next_end).hash(hasher);
        // The intervals between entries only affect how long the leader postpones a retry to save messages. If messages
        // cost nothing, it never postpones, so the intervals need no hashing.
        if !options.message_price.is_zero() {
            let last = intervals.last().map(|at| scale.age(at, Duration::MAX));
            (last, intervals.expected()).hash(hasher);
        }
        for &(end, sent_at) in &unanswered.0 {
            (end, scale.age(sent_at, Duration::MAX)).hash(hasher);
        }
        attempt.is_some().hash(hasher);
        if let Some(attempt) = attempt {
            attempt.fingerprint(scale, consensus.response_timeout(), options, hasher);
        }
        // Hash the order in which the followers were last sent a message, and the order in which they last responded.
        // Both affect which followers get the next append.
        let followers = replicator.followers();
        hash_order(followers.clone().map(|(_, it)| it.contact.sent_at).zip(0..), hasher);
        hash_order(followers.map(|(_, it)| it.contact.heard_at).zip(0..), hasher);
    }
}
