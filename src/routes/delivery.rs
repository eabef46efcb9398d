//! The leader's estimate of how often messages get through. It tells whether a silent replica has probably failed or
//! its messages were only lost.
//!
//! All decisions about silent replicas use this estimate, so the same rules work in every network. On a network without
//! loss, a replica counts as failed after two missing responses. If a third of all messages is lost, even ten missing
//! responses are not enough.

/// The assumed probability that a replica has failed or is disconnected. A silent replica counts as failed once the
/// other explanation, a run of lost messages, is less likely than this.
pub(crate) const DEATH: f64 = 0.003;

/// A follower may seem silent only because of a run of lost messages. The leader rules that out once such a run is less
/// likely than this threshold. The threshold is very low for two reasons:
/// - If the leader is wrong, a client may get a duplicate answer.
/// - The fault may lie with another follower, which did not forward the messages.
const NO_CHANCE: f64 = 1e-5;

/// The estimated fraction of entries that are acknowledged without a retry. With few samples, the estimate is their
/// plain average. Later it is an exponential moving average.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Delivery {
    rate: u32,
    attempts: u32,
}

const ALWAYS: u32 = 1 << 16;

/// The success rate that is assumed before anything is measured. It enters the average as the first sample.
const GUESS: u32 = ALWAYS / 4 * 3;

impl Delivery {
    /// Creates the initial estimate. Later estimates will average about the last `remembered` attempts. A `remembered`
    /// of 0 turns estimation off: every attempt is then assumed to succeed.
    pub(crate) fn unknown(remembered: u32) -> Delivery {
        let rate = match remembered {
            0 => ALWAYS,
            _ => GUESS,
        };
        Delivery { rate, attempts: 1 }
    }

    /// Records whether an append was acknowledged without a retry. The moving average covers about the last
    /// `remembered` results.
    pub(crate) fn note(&mut self, success: bool, remembered: u32) {
        if remembered == 0 {
            return;
        }
        self.attempts = (self.attempts + 1).min(remembered);
        self.rate -= self.rate / self.attempts;
        if success {
            self.rate += ALWAYS / self.attempts;
        }
    }

    /// The probability that an attempt is acknowledged. It is clamped, because the extremes would break failure
    /// detection. With 0, a replica would never count as failed. With 1, it would after one missing response.
    pub(crate) fn success(self) -> f64 {
        (f64::from(self.rate) / f64::from(ALWAYS)).clamp(0.1, 0.985)
    }

    /// Whether the network is lossy: more than 3% of the attempts fail, so one missing response may well be a lost
    /// message. Only measured attempts count, not the initial `GUESS`.
    pub(crate) fn loses_much(self) -> bool {
        let seen = f64::from(self.attempts - 1);
        let succeeded = f64::from(self.rate) * f64::from(self.attempts) - f64::from(GUESS);
        succeeded < 0.97 * f64::from(ALWAYS) * seen
    }

    /// The probability that message loss alone makes this many replication attempts in a row fail.
    ///
    /// Callers may also pass the number of appends that one follower has not answered. Such an append is about as
    /// likely to be lost as an attempt, because both usually pass through several followers.
    pub(crate) fn chance_of_silence(self, attempts: u32) -> f64 {
        power(1.0 - self.success(), attempts)
    }

    /// Whether this many failed attempts point to a dead replica rather than to lost messages.
    pub(crate) fn is_death(self, attempts: u32) -> bool {
        attempts > 0 && self.chance_of_silence(attempts) < DEATH
    }

    /// Whether lost messages are ruled out as an explanation for this many failed attempts.
    pub(crate) fn is_no_chance(self, attempts: u32) -> bool {
        self.chance_of_silence(attempts) < NO_CHANCE
    }

    /// The probability that a single message arrives, given that an attempt needs `hops` messages in a row.
    pub(crate) fn arrival(self, hops: u32) -> f64 {
        let success = self.success();
        // Bisection instead of `powf`, because the last bits of `powf` may differ between machines.
        let (mut low, mut high) = (0.0, 1.0);
        for _ in 0..24 {
            let middle = (low + high) / 2.0;
            match power(middle, hops) < success {
                true => low = middle,
                false => high = middle,
            }
        }
        (low + high) / 2.0
    }
}

/// The probability `chance` to the power of `times`. The loop stops early below 1e-9, because for all callers that is
/// as good as zero.
pub(crate) fn power(chance: f64, times: u32) -> f64 {
    const NEVER: f64 = 1e-9;
    let mut all = 1.0;
    for _ in 0..times {
        all *= chance;
        if all < NEVER {
            break;
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(losses_in_ten: u32) -> Delivery {
        let mut delivery = Delivery::unknown(64);
        for attempt in 0..1_000 {
            delivery.note(attempt % 10 >= losses_in_ten, 64);
        }
        delivery
    }

    #[test]
    fn silence_is_no_chance_after_a_while_and_where_much_gets_lost_later() {
        let patience = |losses_in_ten| {
            let delivery = after(losses_in_ten);
            let is_no_chance = |&attempts: &u32| delivery.chance_of_silence(attempts) < 1e-4;
            (1..100).find(is_no_chance).expect("some time")
        };
        assert_eq!([0, 4, 7].map(patience), [3, 10, 25]);
        // Even if no message has ever arrived, a long silence eventually counts as a failure.
        assert_eq!(patience(10), 88);
    }

    #[test]
    fn a_message_arrives_more_often_than_a_whole_attempt() {
        let arrival = after(4).arrival(3);
        assert!(
            (0.82..0.86).contains(&arrival),
            "{arrival}: 0.6 to the third"
        );
        assert!((after(4).arrival(1) - after(4).success()).abs() < 1e-6);
    }
}
