//! The leader's retry state for replication. An *attempt* starts when the leader sends entries, and lasts until a
//! quorum has acknowledged them.

use std::time::Duration;

use super::options::{MAX_POSTPONEMENT, MAX_STALL, MIN_BACK_OFF};
use super::worth::{RetryEstimate, RetryModel};
use crate::consensus::Time;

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
    /// The number of transmissions of the newest entry that asked for a response.
    pub newest_sends: u32,
    /// The number of cheap retries for the newest entry. A cheap retry is a single message, which carries the
    /// unacknowledged entries to one follower.
    pub copies: u32,
    /// Whether the leader has timed out waiting for a response, and assumes that its append was lost.
    pub has_failed: bool,
    /// When the first direct transmission times out that the leader has made because it seems to be cut off.
    pub direct_timeout_at: Option<Time>,
}

/// The leader's decision when an acknowledgement is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Retry in full: resend the unacknowledged entries and ask for a response.
    Retry,
    /// Retry in full, because more copies are due than there are followers for them. A second copy to one follower
    /// would cost about as much, and would bring no acknowledgement.
    RetryForCopies,
    /// Do not retry in full yet. That costs messages, and the clients have not waited long enough to justify the cost.
    /// Only send `copies` followers the unacknowledged entries, without asking for a response. That helps the entries
    /// survive if the leader fails.
    Wait { copies: usize },
}

/// How many cheap retries the leader may make.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopyLimits {
    /// The limit for the newest entry, including the copies that were sent before.
    pub per_entry: u32,
    /// The number of followers that can be sent a copy now.
    pub at_once: usize,
}

impl Attempt {
    /// Starts an attempt at `now`. `timeout` is the timeout for the followers' responses.
    pub(crate) fn new(now: Time, timeout: Duration) -> Attempt {
        Attempt {
            began: now,
            sent_at: now,
            retry_at: now + timeout,
            delay: timeout,
            failures: 0,
            newest_sends: 0,
            copies: 0,
            has_failed: false,
            direct_timeout_at: None,
        }
    }

    /// Decides whether the leader resends entries whose acknowledgement is overdue. Returns the decision and the
    /// updated retry state.
    ///
    /// - `retry`: the cost and benefit of resending to enough followers for a quorum, and asking for a response.
    /// - `price`: how much client waiting time a message must save to be worth sending.
    /// - `timeout`: the minimum wait before the next decision.
    pub(crate) fn decide_retry(
        &self,
        now: Time,
        model: &RetryModel,
        retry: RetryEstimate,
        limits: CopyLimits,
        price: Duration,
        timeout: Duration,
    ) -> (RetryDecision, Attempt) {
        let expected = self.began + model.expected_wait(now.since(self.began));
        let retry_from = self.began + model.break_even_wait(retry, price).min(MAX_POSTPONEMENT);
        // When each further copy is worth its message. Each one lowers the risk, so these times rise.
        let copy_times = (self.copies..limits.per_entry)
            .map(|copies| self.sent_at + RetryModel { copies, ..*model }.copy_break_even_wait(price));
        let due_by = now.max(self.sent_at + model.expected_gap());
        let copies = copy_times.clone().take_while(|&at| at <= due_by).count();
        let is_early = expected < retry_from;
        let mut after = *self;
        if is_early && copies <= limits.at_once {
            after.copies += copies as u32;
            let soonest = copy_times.clone().nth(copies).map_or(retry_from, |at| at.min(retry_from));
            after.retry_at = soonest.max(now + timeout);
            return (RetryDecision::Wait { copies }, after);
        }
        after.failures = self.failures.saturating_add(1);
        after.newest_sends = self.newest_sends.saturating_add(1);
        after.sent_at = now;
        // Quick retries help against message loss, but not against a dead replica. So back off if one seems dead.
        if model.is_probably_dead() || now.since(self.began) >= 2 * MAX_STALL {
            after.delay = (4 * self.delay).max(MIN_BACK_OFF).min(model.retry_max);
        }
        after.retry_at = now + after.delay;
        (if is_early { RetryDecision::RetryForCopies } else { RetryDecision::Retry }, after)
    }
}
