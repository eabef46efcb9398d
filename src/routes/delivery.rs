//! The leader's estimate of how often messages get through. It tells whether a silent replica has probably failed or
//! its messages were only lost.
//!
//! All decisions about silent replicas use this estimate, so the same rules work in every network. On a network without
//! loss, a replica counts as failed after two missing responses. If a third of all messages is lost, even ten missing
//! responses are not enough.

/// The assumed probability that a replica is down or disconnected. A silent replica is presumed dead once message loss
/// is the less likely explanation: the probability that all its missing responses were lost is below this value.
pub(crate) const FAILURE_PRIOR: f64 = 0.003;

/// The leader gives up on a silent follower once the probability that all its missing responses were merely lost is
/// below this value. It then answers in that follower's place, so a mistake can give a client two answers.
const GIVE_UP_PROBABILITY: f64 = 1e-4;

/// The leader's estimate of how often replication succeeds without a retry. It starts as a plain average, and becomes
/// an exponential moving average once there are enough samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DeliveryRate {
    rate: u32,
    attempts: u32,
}

const RATE_ONE: u32 = 1 << 16;

/// The success rate that is assumed before anything is measured. It enters the average as the first sample.
const INITIAL_RATE: u32 = RATE_ONE / 4 * 3;

impl DeliveryRate {
    /// Creates the initial estimate of replication's success rate. `window` is the number of results to average
    /// over. Pass 0 to turn estimation off and assume that replication always succeeds.
    pub(crate) fn new(window: u32) -> DeliveryRate {
        let rate = match window {
            0 => RATE_ONE,
            _ => INITIAL_RATE,
        };
        DeliveryRate { rate, attempts: 1 }
    }

    /// Updates the estimated success rate with one result: whether an append was acknowledged without a retry. The
    /// estimate averages over roughly the last `window` results.
    pub(crate) fn note(&mut self, success: bool, window: u32) {
        if window == 0 {
            return;
        }
        self.attempts = (self.attempts + 1).min(window);
        self.rate -= self.rate / self.attempts;
        if success {
            self.rate += RATE_ONE / self.attempts;
        }
    }

    /// The probability that a replication attempt succeeds, clamped so that failure detection keeps working. At 0, a
    /// dead replica would look like message loss forever. At 1, one lost message would look like a dead replica.
    pub(crate) fn success_rate(self) -> f64 {
        (f64::from(self.rate) / f64::from(RATE_ONE)).clamp(0.1, 0.985)
    }

    /// Whether more than 3% of the measured replication attempts have failed.
    pub(crate) fn is_lossy(self) -> bool {
        let seen = f64::from(self.attempts - 1);
        let succeeded = f64::from(self.rate) * f64::from(self.attempts) - f64::from(INITIAL_RATE);
        succeeded < 0.97 * f64::from(RATE_ONE) * seen
    }

    /// The probability that message loss alone makes replication fail `attempts` times in a row.
    ///
    /// This also approximates the probability that one healthy follower stays silent for that long. An append usually
    /// travels along a chain of followers with one response for all, so one lost message can silence each of them.
    pub(crate) fn silence_probability(self, attempts: u32) -> f64 {
        power(1.0 - self.success_rate(), attempts)
    }

    /// Whether `attempts` unanswered appends in a row are more likely due to a dead replica than to message loss.
    pub(crate) fn is_probably_dead(self, attempts: u32) -> bool {
        attempts > 0 && self.silence_probability(attempts) < FAILURE_PRIOR
    }

    /// Whether `polls` unanswered polls in a row are far too many to blame on message loss. A poll takes two messages,
    /// and the attempts from which the rate is estimated take `hops`.
    pub(crate) fn is_surely_dead(self, polls: u32, hops: u32) -> bool {
        power(1.0 - power(self.arrival_probability(hops), 2), polls) < GIVE_UP_PROBABILITY
    }

    /// Estimates the probability `p` that a single message arrives, assuming that replication succeeds only if `hops`
    /// messages all arrive. It solves `p ^ hops = success rate`.
    pub(crate) fn arrival_probability(self, hops: u32) -> f64 {
        let success = self.success_rate();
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

/// Raises `probability` to the power of `times`. Results below 1e-9 are not exact, and should be treated as
/// zero.
pub(crate) fn power(probability: f64, times: u32) -> f64 {
    const NEVER: f64 = 1e-9;
    let mut all = 1.0;
    for _ in 0..times {
        all *= probability;
        if all < NEVER {
            break;
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(losses_in_ten: u32) -> DeliveryRate {
        let mut delivery = DeliveryRate::new(64);
        for attempt in 0..1_000 {
            delivery.note(attempt % 10 >= losses_in_ten, 64);
        }
        delivery
    }

    #[test]
    fn silence_is_no_chance_after_a_while_and_where_much_gets_lost_later() {
        let timeout = |losses_in_ten| {
            let delivery = after(losses_in_ten);
            let is_no_chance = |&attempts: &u32| delivery.silence_probability(attempts) < 1e-4;
            (1..100).find(is_no_chance).expect("some time")
        };
        assert_eq!([0, 4, 7].map(timeout), [3, 10, 25]);
        // Even if all attempts are lost, a long silence eventually counts as a failure. The success rate is clamped to
        // at least 0.1, and 88 is the first number of attempts n with 0.9^n < 1e-4.
        assert_eq!(timeout(10), 88);
    }

    #[test]
    fn a_message_arrives_more_often_than_a_whole_attempt() {
        let arrival = after(4).arrival_probability(3);
        assert!((0.82..0.86).contains(&arrival), "{arrival}: 0.6 to the third");
        assert!((after(4).arrival_probability(1) - after(4).success_rate()).abs() < 1e-6);
    }
}
