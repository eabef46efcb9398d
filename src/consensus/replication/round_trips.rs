//! Measured round-trip times.

use std::time::Duration;

/// An estimate of the round-trip time to the followers, computed as in TCP (RFC 6298, §2). The leader's retry timeout
/// adapts to it. A fixed timeout would fire too early on a busy machine, and the retries would add to the load.
#[derive(Clone, Debug, Default)]
pub(crate) struct RttEstimator {
    smoothed: Option<Duration>,
    variation: Duration,
}

impl RttEstimator {
    pub(crate) fn note(&mut self, time: Duration) {
        match &mut self.smoothed {
            None => {
                self.smoothed = Some(time);
                self.variation = time / 2;
            }
            Some(smoothed) => {
                self.variation = (3 * self.variation + smoothed.abs_diff(time)) / 4;
                *smoothed = (7 * *smoothed + time) / 8;
            }
        }
    }

    /// How long to wait for a response before treating it as late. Zero until a round trip has been measured.
    pub(crate) fn timeout(&self) -> Duration {
        self.smoothed.unwrap_or_default() + 4 * self.variation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_follows_the_round_trips() {
        let mut round_trips = RttEstimator::default();
        assert_eq!(round_trips.timeout(), Duration::ZERO);
        for _ in 0..100 {
            round_trips.note(Duration::from_millis(1));
        }
        let steady = round_trips.timeout();
        assert!(steady < Duration::from_micros(1_010), "{steady:?}");
        for time_ms in [1, 30, 1, 30] {
            round_trips.note(Duration::from_millis(time_ms));
        }
        assert!(round_trips.timeout() > Duration::from_millis(30));
    }
}
