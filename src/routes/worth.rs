//! Decides whether a retransmission is worth its messages. No other module trades messages against latency.
//!
//! Each message has a price, expressed as the waiting time that it must save. The leader retransmits as soon as the
//! expected saving covers the price:
//!
//! > (probability that it is needed) × (probability that it helps) × (expected further waiting time)
//! > ≥ (number of messages) × (price of a message)
//!
//! Some waiting is risky, and therefore has a higher weight. If the leader fails, it loses its unreplicated entries and
//! all reads that wait for a commit. Those requests never get an answer.
//!
//! The further waiting time is estimated as follows:
//!
//! - Usually it is the time until the next entry, because that entry's append also carries the missing entries.
//! - If a replica may have failed, the estimate moves towards the maximum interval between transmissions.
//! - It is at least the time waited so far: after 1 s, a request is expected to wait for another 1 s.

use std::time::Duration;

use super::delivery::{DEATH, Delivery, power};

/// The penalty, in seconds of waiting, for each second in which an entry exists only on the leader. If the leader fails
/// then, the request is never answered, which counts as a wait of 180 s. A leader is assumed to fail every 10 s, so the
/// penalty is 180 / 10.
const SINGLE_COPY_COST: f64 = 18.0;

/// The cost of delaying a read, where delaying an entry costs 1. A read costs more because it exists only on the
/// leader: if the leader fails, the read is never answered.
const READ: f64 = 1.0 + SINGLE_COPY_COST;

/// The inputs for deciding whether to resend entries that have not been acknowledged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unanswered {
    /// The estimated probability that an attempt to replicate entries is acknowledged.
    pub delivery: Delivery,
    /// The probability that a single message arrives.
    pub arrival: f64,
    /// The length of a route: the number of followers that form a quorum with the leader.
    pub route: u32,
    /// The number of failed attempts.
    pub failures: u32,
    /// The number of additional followers that have been sent a copy of the entries.
    pub copies: u32,
    /// The number of entries that wait for this attempt to succeed; at least 1.
    pub entries: u32,
    /// The number of reads that are waiting for a quorum to acknowledge the entries.
    pub reads: u32,
    /// The expected time until the next entry, if it is known.
    pub gap: Option<Duration>,
    /// The maximum wait before anything is sent again.
    pub longest: Duration,
}

/// A possible transmission, with its cost and benefit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Offer {
    /// The expected number of messages, responses included.
    pub messages: f64,
    /// The benefit for each waiting entry. For example, 0.5 is worth as much as halving the entry's remaining wait.
    pub for_entry: f64,
    /// The benefit for each waiting read: the probability that the transmission ends the wait, weighted by `READ`.
    pub for_read: f64,
}

impl Unanswered {
    /// Whether a failed replica is a more likely reason for the missing responses than lost messages.
    pub(crate) fn is_death(&self) -> bool {
        self.delivery.is_death(self.failures)
    }

    /// The probability that the entries never reached the last follower on the route, given that no response came. The
    /// alternative is that only the response was lost.
    fn chance_unserved(&self) -> f64 {
        let arrival = self.arrival;
        let reached = power(arrival, self.route);
        let acknowledged = reached * arrival;
        power((1.0 - reached) / (1.0 - acknowledged), self.failures)
    }

    /// The probability that only the leader holds the entries.
    fn chance_alone(&self) -> f64 {
        let arrival = self.arrival;
        let acknowledged = power(arrival, self.route + 1);
        power((1.0 - arrival) / (1.0 - acknowledged), self.failures)
            * power(1.0 - arrival, self.copies)
    }

    /// The cost and benefit of sending everything along the whole route again.
    pub(crate) fn route(&self) -> Offer {
        let arrival = self.arrival;
        let messages = (0..=self.route).map(|hop| power(arrival, hop)).sum();
        Offer {
            messages,
            for_entry: self.chance_unserved() * power(arrival, self.route),
            for_read: READ * power(arrival, self.route + 1),
        }
    }

    /// The cost and benefit of sending a separate append directly to each of this many followers.
    pub(crate) fn directly(&self, followers: usize) -> Offer {
        let arrival = self.arrival;
        Offer {
            messages: (1.0 + arrival) * followers as f64,
            for_entry: self.chance_unserved() * arrival,
            for_read: READ * power(arrival, 2),
        }
    }

    /// The cost and benefit of sending a copy to one more follower, so that the entries are not lost if the leader
    /// fails.
    pub(crate) fn copy(&self) -> Offer {
        Offer {
            messages: 1.0,
            for_entry: SINGLE_COPY_COST * self.chance_alone() * self.arrival,
            for_read: 0.0,
        }
    }

    /// How long requests must be expected to wait before the transmission `offer` is worth its messages. `price` is the
    /// waiting time that each message must save.
    pub(crate) fn pays_from(&self, offer: Offer, price: Duration) -> Duration {
        let saves =
            f64::from(self.entries) * offer.for_entry + f64::from(self.reads) * offer.for_read;
        let seconds = price.as_secs_f64() * offer.messages / saves.max(1e-9);
        Duration::from_secs_f64(seconds.min(1e6))
    }

    /// The expected further waiting time for requests that have already waited for `waited`.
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

    /// The situation after one unacknowledged append, with the given percentage of message loss. The cluster has five
    /// replicas, and gets a new entry every 100 ms.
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
        // The route is leader -> A -> B -> leader, and each hop loses 15 % of the messages. So an append fails to reach
        // A with probability 0.15, fails to reach B with 0.2775, and goes unacknowledged with 0.386.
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
        // A request that has waited for a second is expected to wait for another second.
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
