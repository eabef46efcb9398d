//! Decides whether a retransmission saves enough time to justify the traffic. Only this module makes that trade-off.
//!
//! Messages have a price. For example, a price of 50 ms means that a message must save 50 ms of latency to be worth
//! sending. The leader retransmits as soon as:
//!
//! > (probability that it is needed) × (probability that it helps) × (expected further waiting time)
//! > ≥ (number of messages) × (price of a message)
//!
//! Waiting counts more for requests that only the leader knows about: reads and unreplicated entries. If the leader
//! fails, these never get an answer.
//!
//! The further waiting time is estimated as follows:
//!
//! - Usually it is the time until the next entry, because that entry's append also carries the missing entries.
//! - If a replica may have failed, the estimate moves towards the maximum interval between transmissions.
//! - It is at least the time waited so far: after 1 s, a request is expected to wait for another 1 s.

use std::time::Duration;

use super::delivery::{DEATH, Delivery, power};

/// The cost of keeping an entry only on the leader for one second, expressed in seconds of latency.
///
/// Assume that the leader fails with probability 0.1 in that second, and that a lost request is as bad as a wait of
/// 180 s. The cost is then 0.1 × 180 = 18.
const SINGLE_COPY_COST: f64 = 18.0;

/// The cost of delaying a read, where delaying a write costs 1. It is higher because only the leader knows about a
/// waiting read: if the leader fails, the read is lost.
const READ: f64 = 1.0 + SINGLE_COPY_COST;

/// The inputs for deciding whether to resend entries that have not been acknowledged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unanswered {
    /// The estimated probability that an append is acknowledged.
    pub delivery: Delivery,
    /// The probability that a single message arrives.
    pub arrival: f64,
    /// An append is relayed along a chain of this many followers. Together with the leader, they form a quorum.
    pub route: u32,
    /// The number of times that the leader has sent the pending entries without getting them acknowledged.
    pub failures: u32,
    /// The number of extra followers that were sent the unacknowledged entries, in case the leader fails.
    pub copies: u32,
    /// The number of uncommitted entries, but at least 1.
    pub entries: u32,
    /// The number of reads that are waiting for the leader to hear from a quorum.
    pub reads: u32,
    /// The expected time until the leader appends another entry, if known.
    pub gap: Option<Duration>,
    /// The maximum interval between the leader's retransmissions.
    pub longest: Duration,
}

/// One way in which the leader could resend its pending entries. It costs messages, and may shorten the clients' wait.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Offer {
    /// The expected number of messages, responses included.
    pub messages: f64,
    /// The expected benefit of this transmission to each uncommitted entry. 0.5 is as good as halving the entry's wait.
    pub for_entry: f64,
    /// The expected benefit of this transmission to each waiting read: `READ` × the probability of unblocking the read.
    pub for_read: f64,
}

impl Unanswered {
    /// Whether the missing responses are better explained by a failed replica than by message loss.
    pub(crate) fn is_death(&self) -> bool {
        self.delivery.is_death(self.failures)
    }

    /// The probability that unacknowledged entries have not reached a quorum. The alternative is that they arrived, and
    /// only the response was lost.
    fn chance_unserved(&self) -> f64 {
        let arrival = self.arrival;
        let reached = power(arrival, self.route);
        let acknowledged = reached * arrival;
        power((1.0 - reached) / (1.0 - acknowledged), self.failures)
    }

    /// The probability that no follower has received the unacknowledged entries.
    fn chance_alone(&self) -> f64 {
        let arrival = self.arrival;
        let acknowledged = power(arrival, self.route + 1);
        power((1.0 - arrival) / (1.0 - acknowledged), self.failures)
            * power(1.0 - arrival, self.copies)
    }

    /// The cost and benefit of resending the entries as one append that is relayed from follower to follower.
    pub(crate) fn route(&self) -> Offer {
        let arrival = self.arrival;
        let messages = (0..=self.route).map(|hop| power(arrival, hop)).sum();
        Offer {
            messages,
            for_entry: self.chance_unserved() * power(arrival, self.route),
            for_read: READ * power(arrival, self.route + 1),
        }
    }

    /// The cost and benefit of resending the unacknowledged entries directly to each follower.
    pub(crate) fn directly(&self, followers: usize) -> Offer {
        let arrival = self.arrival;
        Offer {
            messages: (1.0 + arrival) * followers as f64,
            for_entry: self.chance_unserved() * arrival,
            for_read: READ * power(arrival, 2),
        }
    }

    /// The cost and benefit of sending the unacknowledged entries to one more follower, in case the leader fails.
    pub(crate) fn copy(&self) -> Offer {
        Offer {
            messages: 1.0,
            for_entry: SINGLE_COPY_COST * self.chance_alone() * self.arrival,
            for_read: 0.0,
        }
    }

    /// Returns the break-even point for the retransmission `offer`: it is worth sending if requests would otherwise
    /// wait longer than the result. `price` is the cost of one message, expressed as latency.
    pub(crate) fn pays_from(&self, offer: Offer, price: Duration) -> Duration {
        let saves =
            f64::from(self.entries) * offer.for_entry + f64::from(self.reads) * offer.for_read;
        let seconds = price.as_secs_f64() * offer.messages / saves.max(1e-9);
        Duration::from_secs_f64(seconds.min(1e6))
    }

    /// Estimates how much longer requests will wait without a retransmission. `waited` is their wait so far.
    pub(crate) fn wait(&self, waited: Duration) -> Duration {
        let chance = self.delivery.chance_of_silence(self.failures);
        let dead = DEATH / (DEATH + (1.0 - DEATH) * chance);
        let gap = self.gap.unwrap_or(self.longest).min(self.longest);
        let expected = gap.mul_f64(1.0 - dead) + self.longest.mul_f64(dead);
        expected.max(waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test fixture: the leader of five replicas has sent one append and got no response. The network loses the given
    /// percentage of messages, and a new entry arrives every 100 ms.
    fn silence(losses_in_hundred: u32) -> Unanswered {
        let mut delivery = Delivery::unknown(1_000);
        let acknowledged = power(1.0 - f64::from(losses_in_hundred) / 100.0, 3);
        let mut due = 0.0;
        for _ in 0..20_000 {
            due += acknowledged;
            delivery.note(due >= 1.0, 1_000);
            due -= if due >= 1.0 { 1.0 } else { 0.0 };
        }
        Unanswered {
            delivery,
            arrival: delivery.arrival(3),
            route: 2,
            failures: 1,
            copies: 0,
            entries: 1,
            reads: 0,
            gap: Some(Duration::from_millis(100)),
            longest: Duration::from_secs(1),
        }
    }

    #[test]
    fn chances_are_those_of_a_route_of_three_hops() {
        let silence = silence(15);
        let [unserved, alone] = [silence.chance_unserved(), silence.chance_alone()];
        // An append is relayed leader -> A -> B, and B acknowledges it. Each hop delivers 85 % of the messages. So:
        // P(A misses it) = 0.15, P(B misses it) = 1 - 0.85² = 0.2775, P(no acknowledgement) = 1 - 0.85³ = 0.386.
        assert!((unserved - 0.2775 / 0.386).abs() < 0.02, "{unserved}");
        assert!((alone - 0.15 / 0.386).abs() < 0.02, "{alone}");
    }

    #[test]
    fn what_is_cheap_is_sent_and_what_is_dear_waits_for_the_next_entry() {
        let silence = silence(15);
        let wait = silence.wait(Duration::from_millis(2));
        let pays = |offer, price_ms| {
            let price = Duration::from_millis(price_ms);
            silence.pays_from(offer, price) <= wait
        };
        assert!(pays(silence.route(), 1) && !pays(silence.route(), 50));
        assert!(pays(silence.copy(), 50) && !pays(silence.copy(), 1_000));
        let with_a_read = Unanswered {
            reads: 1,
            ..silence
        };
        assert!(with_a_read.pays_from(silence.route(), Duration::from_millis(50)) <= wait);
        // A request that has waited for 1 s is expected to wait for 1 s more. That is long enough to justify resending.
        let long = silence.wait(Duration::from_secs(1));
        assert!(silence.pays_from(silence.route(), Duration::from_millis(50)) < long);
    }

    #[test]
    fn a_silence_that_can_hardly_be_chance_is_worth_a_message() {
        let calm = Unanswered {
            failures: 2,
            ..silence(0)
        };
        let price = Duration::from_millis(30);
        let expected = calm.wait(Duration::ZERO);
        assert!(expected > Duration::from_millis(300), "{expected:?}");
        assert!(calm.pays_from(calm.route(), price) < expected);
    }
}
