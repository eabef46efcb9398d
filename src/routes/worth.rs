//! Decides whether a retransmission saves enough time to justify the traffic. Only this module makes that trade-off.
//!
//! Messages have a price. For example, a price of 50 ms means that a message must save 50 ms of latency to be worth
//! sending. The leader retransmits as soon as:
//!
//! > P(the original was lost) × P(the retransmission arrives) × (expected wait without a retransmission)
//! > ≥ (number of messages) × (price of a message)
//!
//! A delay counts for more if the waiting request is a read, or a put that no follower has received. Only the leader
//! knows about such a request, so it is lost if the leader fails.
//!
//! The expected wait is estimated as follows:
//!
//! - Usually the wait ends with the next new entry, whose append also carries the missing entries.
//! - The more likely a follower has failed, the closer the estimate is to the maximum retransmission interval.
//! - The estimate is at least the time waited so far: after 1 s, a request is expected to wait for another 1 s.

use std::time::Duration;

use super::delivery::{DeliveryRate, FAILURE_PRIOR, power};

/// The penalty for the risk of losing an entry that only the leader holds. Each second at risk counts as this many
/// seconds of latency.
///
/// The value is 0.1 × 180. It assumes that the leader fails with probability 0.1 per second, and that losing a request
/// is as bad as delaying it by 180 s.
const SINGLE_COPY_COST: f64 = 18.0;

/// The assumed probability that a copy is useless, because the leader or its followers are cut off. Each missing
/// response makes that more likely. The value is tuned: it is far above `FAILURE_PRIOR`, but costs few requests.
const USELESS_COPY_PRIOR: f64 = 0.12;

/// How many times worse it is to delay a read than a write. Each second of a read's wait counts once as latency, and
/// `SINGLE_COPY_COST` times as risk: reads are not replicated, so a waiting read is lost if the leader fails.
const READ_WEIGHT: f64 = 1.0 + SINGLE_COPY_COST;

/// The inputs for deciding whether to resend entries that have not been acknowledged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryModel {
    /// The estimated probability that an append is acknowledged.
    pub delivery: DeliveryRate,
    /// The probability that a single message arrives.
    pub arrival_probability: f64,
    /// The number of followers on a route, which is as many as the leader needs for a quorum. An append passes through
    /// them one after the other.
    pub route_len: u32,
    /// The number of times that the leader has sent the entries and received no acknowledgement.
    pub failures: u32,
    /// The number of those transmissions that included the newest entry.
    pub newest_sends: u32,
    /// The number of backup copies of the newest entry that were sent, as insurance against a leader crash.
    pub copies: u32,
    /// The number of uncommitted entries, but at least 1.
    pub entries: u32,
    /// The number of reads that are waiting for the leader to hear from a quorum.
    pub reads: u32,
    /// The expected time until the leader appends another entry, if known.
    pub entry_interval: Option<Duration>,
    /// The maximum interval between the leader's retransmissions.
    pub retry_max: Duration,
}

/// The cost and benefit of one way to resend unacknowledged entries.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct RetryEstimate {
    /// The expected number of messages, responses included.
    pub messages: f64,
    /// The benefit to each uncommitted entry: the latency that resending is expected to save, as a multiple of the
    /// entry's remaining wait. For example, 0.5 saves 50 ms if the entry would otherwise wait for another 100 ms.
    pub gain_per_entry: f64,
    /// The benefit to each waiting read, as a multiple of its remaining wait. It is the probability that resending
    /// unblocks the read, times `READ_WEIGHT`, because a delayed read is worse than a delayed write.
    pub gain_per_read: f64,
}

impl RetryModel {
    /// Whether the missing responses are better explained by a failed replica than by message loss.
    pub(crate) fn is_probably_dead(&self) -> bool {
        self.delivery.is_probably_dead(self.failures)
    }

    /// The probability that the entries have not reached a quorum, given that no acknowledgement has arrived.
    fn no_quorum_probability(&self) -> f64 {
        let arrival = self.arrival_probability;
        let reached = power(arrival, self.route_len);
        let acknowledged = reached * arrival;
        power((1.0 - reached) / (1.0 - acknowledged), self.failures)
    }

    /// The probability that no follower has received the newest entry. Older entries are at much less risk, because
    /// each later append has repeated them.
    fn leader_only_probability(&self) -> f64 {
        let arrival = self.arrival_probability;
        let acknowledged = power(arrival, self.route_len + 1);
        power((1.0 - arrival) / (1.0 - acknowledged), self.newest_sends) * power(1.0 - arrival, self.copies)
    }

    /// The cost and benefit of resending the entries along a chain: the leader sends one append, each follower relays
    /// it to the next, and the last follower acknowledges it.
    pub(crate) fn estimate_route(&self) -> RetryEstimate {
        let arrival = self.arrival_probability;
        let messages = (0..=self.route_len).map(|hop| power(arrival, hop)).sum();
        RetryEstimate {
            messages,
            gain_per_entry: self.no_quorum_probability() * power(arrival, self.route_len),
            gain_per_read: READ_WEIGHT * power(arrival, self.route_len + 1),
        }
    }

    /// The cost and benefit of resending the entries as in standard Raft, with a separate append to each follower.
    pub(crate) fn estimate_direct(&self, followers: usize) -> RetryEstimate {
        let arrival = self.arrival_probability;
        RetryEstimate {
            messages: (1.0 + arrival) * followers as f64,
            gain_per_entry: self.no_quorum_probability() * arrival,
            gain_per_read: READ_WEIGHT * power(arrival, 2),
        }
    }

    /// Returns how long the newest entry must be at risk to justify a copy to one more follower, in case the leader
    /// fails.
    pub(crate) fn copy_break_even_wait(&self, price: Duration) -> Duration {
        let helps = self.arrival_probability * (1.0 - self.failure_probability(USELESS_COPY_PRIOR));
        break_even(price, 1.0, SINGLE_COPY_COST * self.leader_only_probability() * helps)
    }

    /// The probability that a failure, rather than message loss, explains the missing responses. `prior` is the
    /// probability of that failure before any response was missing.
    fn failure_probability(&self, prior: f64) -> f64 {
        prior / (prior + (1.0 - prior) * self.delivery.silence_probability(self.failures))
    }

    /// Returns how long the requests' expected wait must be to justify the retransmission `estimate`. `price` is the
    /// latency that one message must save to be worth sending.
    pub(crate) fn break_even_wait(&self, estimate: RetryEstimate, price: Duration) -> Duration {
        let for_entries = f64::from(self.entries) * estimate.gain_per_entry;
        break_even(price, estimate.messages, for_entries + f64::from(self.reads) * estimate.gain_per_read)
    }

    /// The expected time until the next append, which repeats the unacknowledged entries.
    pub(crate) fn expected_gap(&self) -> Duration {
        self.entry_interval.unwrap_or(self.retry_max).min(self.retry_max)
    }

    /// Estimates how much longer the requests will wait if nothing is resent. `waited` is how long they have waited.
    pub(crate) fn expected_wait(&self, waited: Duration) -> Duration {
        let dead = self.failure_probability(FAILURE_PRIOR);
        let expected = self.expected_gap().mul_f64(1.0 - dead) + self.retry_max.mul_f64(dead);
        expected.max(waited)
    }
}

/// The wait at which `messages` are worth their price, if they save `saves` times that wait.
fn break_even(price: Duration, messages: f64, saves: f64) -> Duration {
    let seconds = price.as_secs_f64() * messages / saves.max(1e-9);
    Duration::from_secs_f64(seconds.min(1e6))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test fixture: the leader of five replicas has sent one append and got no response. The network loses the given
    /// percentage of messages, and a new entry arrives every 100 ms.
    fn silence(losses_in_hundred: u32) -> RetryModel {
        let mut delivery = DeliveryRate::new(1_000);
        let acknowledged = power(1.0 - f64::from(losses_in_hundred) / 100.0, 3);
        let mut due = 0.0;
        for _ in 0..20_000 {
            due += acknowledged;
            delivery.note(due >= 1.0, 1_000);
            due -= if due >= 1.0 { 1.0 } else { 0.0 };
        }
        RetryModel {
            delivery,
            arrival_probability: delivery.arrival_probability(3),
            route_len: 2,
            failures: 1,
            newest_sends: 1,
            copies: 0,
            entries: 1,
            reads: 0,
            entry_interval: Some(Duration::from_millis(100)),
            retry_max: Duration::from_secs(1),
        }
    }

    #[test]
    fn chances_are_those_of_a_route_of_three_hops() {
        let silence = silence(15);
        let [unserved, alone] = [silence.no_quorum_probability(), silence.leader_only_probability()];
        // An append travels leader -> A -> B, and B's acknowledgement is the third hop. Each hop delivers 85 %.
        // P(A misses it) = 0.15, P(B misses it) = 1 - 0.85² = 0.2775, P(no acknowledgement) = 1 - 0.85³ = 0.386.
        // `unserved` is P(B misses it), and `alone` is P(A misses it), both given that no acknowledgement has arrived.
        // That condition is why they are divided by 0.386.
        assert!((unserved - 0.2775 / 0.386).abs() < 0.02, "{unserved}");
        assert!((alone - 0.15 / 0.386).abs() < 0.02, "{alone}");
    }

    #[test]
    fn what_is_cheap_is_sent_and_what_is_dear_waits_for_the_next_entry() {
        let silence = silence(15);
        let wait = silence.expected_wait(Duration::from_millis(2));
        let pays = |offer, price_ms| {
            let price = Duration::from_millis(price_ms);
            silence.break_even_wait(offer, price) <= wait
        };
        assert!(pays(silence.estimate_route(), 1) && !pays(silence.estimate_route(), 50));
        let copy_pays = |price_ms| silence.copy_break_even_wait(Duration::from_millis(price_ms)) <= wait;
        assert!(copy_pays(50) && !copy_pays(1_000));
        let with_a_read = RetryModel { reads: 1, ..silence };
        assert!(with_a_read.break_even_wait(silence.estimate_route(), Duration::from_millis(50)) <= wait);
        // A retry that was too expensive above becomes worthwhile as time passes. The expected wait is at least the
        // time waited so far, and 1 s justifies the retry even at 50 ms per message.
        let long = silence.expected_wait(Duration::from_secs(1));
        assert!(silence.break_even_wait(silence.estimate_route(), Duration::from_millis(50)) < long);
    }

    #[test]
    fn each_new_entry_is_worth_a_copy_until_loss_hardly_explains_the_silence() {
        let copy_from = |failures| {
            let model = RetryModel { failures, entries: failures, ..silence(15) };
            model.copy_break_even_wait(Duration::from_millis(150))
        };
        let gap = silence(15).expected_gap();
        assert_eq!(
            [1, 2, 3, 4, 5, 6].map(|failures| copy_from(failures) <= gap),
            [true, true, true, false, false, false]
        );
    }

    #[test]
    fn a_silence_that_can_hardly_be_chance_is_worth_a_message() {
        let calm = RetryModel { failures: 2, ..silence(0) };
        let price = Duration::from_millis(30);
        let expected = calm.expected_wait(Duration::ZERO);
        assert!(expected > Duration::from_millis(300), "{expected:?}");
        assert!(calm.break_even_wait(calm.estimate_route(), price) < expected);
    }
}
