//! The leader's estimate of how often messages get through. It tells whether a silent replica has probably failed or
//! its messages were only lost.
//!
//! All decisions about silence use this estimate, so the same rules work in every network. Without loss, two missing
//! responses mean a failure; if a third of all messages is lost, ten mean nothing.

/// The assumed probability that a replica has failed or is disconnected. A silent replica is regarded as failed once
/// the probability that message loss alone explains its silence falls below this value.
pub(crate) const DEATH: f64 = 0.003;

/// Message loss is ruled out as the cause of a follower's silence once its probability falls below this threshold. The
/// threshold is very low for two reasons: a wrong conclusion may give a client a duplicate answer, and the fault may
/// lie with another follower that should have forwarded the messages.
const NO_CHANCE: f64 = 1e-5;

/// The fraction of entries whose first transmission succeeds. It is the plain average of the first attempts, and then
/// an exponentially weighted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Delivery {
    rate: u32,
    attempts: u32,
}

const ALWAYS: u32 = 1 << 16;

/// The rate of success that is assumed before the first attempt. It counts like the result of one attempt.
const GUESS: u32 = ALWAYS / 4 * 3;

impl Delivery {
    /// The estimate before the first attempt. `remembered` is the number of recent attempts on which later estimates
    /// are based. If it is 0, the estimate never changes, and all attempts are assumed to succeed.
    pub(crate) fn unknown(remembered: u32) -> Delivery {
        let rate = match remembered {
            0 => ALWAYS,
            _ => GUESS,
        };
        Delivery { rate, attempts: 1 }
    }

    /// Records whether a first transmission succeeded. About the last `remembered` ones count.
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

    /// The probability that an attempt is acknowledged, clamped away from 0 and 1. At 0, no number of missing responses
    /// would indicate a failed replica; at 1, a single one would.
    pub(crate) fn success(self) -> f64 {
        (f64::from(self.rate) / f64::from(ALWAYS)).clamp(0.1, 0.985)
    }

    /// Whether the observed loss rate is so high that a single missing response may well be a lost message. The rate
    /// that was assumed before the first observation is left out.
    pub(crate) fn loses_much(self) -> bool {
        let seen = f64::from(self.attempts - 1);
        let succeeded = f64::from(self.rate) * f64::from(self.attempts) - f64::from(GUESS);
        succeeded < 0.97 * f64::from(ALWAYS) * seen
    }

    /// The probability that this many replication attempts in a row fail through message loss alone. It also serves for
    /// a single follower's unanswered appends, because most appends likewise pass through several followers.
    pub(crate) fn chance_of_silence(self, attempts: u32) -> f64 {
        power(1.0 - self.success(), attempts)
    }

    /// Whether a failed replica is a more likely explanation for this many failed attempts than lost messages.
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

/// The probability that an event with probability `chance` happens `times` times in a row. Results below 1e-9 are not
/// exact, because no caller distinguishes them.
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
