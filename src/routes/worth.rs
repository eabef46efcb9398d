//! Decides whether a retransmission saves enough time to justify the traffic. Only this module makes that trade-off.
//!
//! Messages have a price. For example, a price of 50 ms means that a message must save 50 ms of latency to be worth
//! sending. The leader retransmits as soon as:
//!
//! > P(the original was lost) × P(the retransmission arrives) × (expected wait without a retransmission)
//! > ≥ (number of messages) × (price of a message)
//!
//! Delays to reads and unreplicated entries are weighted more heavily. Only the leader knows about these requests, so
//! they are lost if it fails.
//!
//! The expected wait is estimated as follows:
//!
//! - Usually the wait ends with the next new entry, whose append also carries the missing entries.
//! - The more likely a follower has failed, the closer the estimate is to the maximum retransmission interval.
//! - The estimate is at least the time waited so far: after 1 s, a request is expected to wait for another 1 s.

use std::time::Duration;

use super::delivery::{DEATH, Delivery, power};

/// The penalty for the risk of losing an entry that only the leader holds. Each second at risk counts as this many
/// seconds of latency.
///
/// The value assumes that the leader fails with probability 0.1 per second, and that losing a request is as bad as
/// delaying it by 180 s.
const SINGLE_COPY_COST: f64 = 18.0;

/// How many times worse it is to delay a read than a write. Reads are not replicated, so a waiting read is lost if the
/// leader fails.
const READ: f64 = 1.0 + SINGLE_COPY_COST;

/// The inputs for deciding whether to resend entries that have not been acknowledged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unanswered {
    /// The estimated probability that an append is acknowledged.
    pub delivery: Delivery,
    /// The probability that a single message arrives.
    pub arrival: f64,
    /// The number of followers that the leader needs for a quorum. Unlike in standard Raft, the leader sends an append
    /// to just one of them, and each relays it to the next.
    pub route: u32,
    /// The number of times that the leader has sent the entries and received no acknowledgement.
    pub failures: u32,
    /// The number of followers that were sent a backup copy of the entries, as insurance against a leader crash.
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

/// The cost and benefit of one way to resend unacknowledged entries.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Offer {
    /// The expected number of messages, responses included.
    pub messages: f64,
    /// The benefit to each uncommitted entry: the latency that resending is expected to save, as a multiple of the
    /// entry's remaining wait. For example, 0.5 saves 50 ms if the entry would otherwise wait for another 100 ms.
    pub for_entry: f64,
    /// The benefit to each waiting read: the probability that resending unblocks the read, times the weight of a read
    /// relative to a write.
    pub for_read: f64,
}

impl Unanswered {
    /// Whether the missing responses are better explained by a failed replica than by message loss.
    pub(crate) fn is_death(&self) -> bool {
        self.delivery.is_death(self.failures)
    }

    /// The probability that the entries have not reached a quorum, given that no acknowledgement has arrived.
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

    /// The cost and benefit of resending the entries along a chain: the leader sends one append, each follower relays
    /// it to the next, and the last follower acknowledges it.
    pub(crate) fn route(&self) -> Offer {
        let arrival = self.arrival;
        let messages = (0..=self.route).map(|hop| power(arrival, hop)).sum();
        Offer {
            messages,
            for_entry: self.chance_unserved() * power(arrival, self.route),
            for_read: READ * power(arrival, self.route + 1),
        }
    }

    /// The cost and benefit of resending the entries as in standard Raft, with a separate append to each follower.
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

    /// Returns how long the requests' expected wait must be to justify the retransmission `offer`. `price` is the
    /// latency that one message must save to be worth sending.
    pub(crate) fn pays_from(&self, offer: Offer, price: Duration) -> Duration {
        let saves =
            f64::from(self.entries) * offer.for_entry + f64::from(self.reads) * offer.for_read;
        let seconds = price.as_secs_f64() * offer.messages / saves.max(1e-9);
        Duration::from_secs_f64(seconds.min(1e6))
    }

    /// Estimates how much longer the requests will wait if nothing is resent. `waited` is how long they have waited.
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
