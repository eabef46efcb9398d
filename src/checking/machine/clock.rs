//! Simulated clocks for virtual time. They can start at any value, drift or jump.

use std::time::Duration;

use crate::consensus::Time;

/// The rate of an accurate clock, in parts per billion.
pub const TRUE_RATE_PPB: u64 = 1_000_000_000;

/// A monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The time that the clock shows when the run begins.
    pub start: Duration,
    /// The clock's speed: the nanoseconds that it advances in each second of simulated time.
    pub rate_ppb: u64,
}

impl Clock {
    /// Reads the clock. `now` is the simulated time since the start of the run.
    pub fn read(&self, now: Duration) -> Time {
        Time::from_epoch(self.start + to_clock_duration(now, self.rate_ppb))
    }

    /// Converts a reading of this clock to the simulated time since the start of the run. The inverse of `read`.
    pub fn true_time_at(&self, time: Time) -> Duration {
        let shown = time.since_epoch().saturating_sub(self.start);
        to_true_duration(shown, self.rate_ppb)
    }
}

/// A time-of-day clock, which may be wrong by hours and jump.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeOfDay {
    /// The clock's error in milliseconds: positive if the clock is ahead.
    pub ahead_ms: i64,
}

impl TimeOfDay {
    /// The true time of day when a run begins, in milliseconds since 1970.
    pub(crate) const START_MS: u64 = 1_800_000_000_000;

    /// Reads the clock, in milliseconds since 1970. `now` is the simulated time since the start of the run.
    pub fn read(&self, now: Duration) -> u64 {
        (TimeOfDay::START_MS + now.as_millis() as u64).saturating_add_signed(self.ahead_ms)
    }
}

/// Converts a true duration to the duration that a clock with this rate measures.
fn to_clock_duration(passed: Duration, rate_ppb: u64) -> Duration {
    if rate_ppb == TRUE_RATE_PPB {
        return passed;
    }
    let nanos = passed.as_nanos() * u128::from(rate_ppb) / u128::from(TRUE_RATE_PPB);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// Returns how much true time passes while a clock with the rate `rate_ppb` advances by `shown`.
fn to_true_duration(shown: Duration, rate_ppb: u64) -> Duration {
    if rate_ppb == TRUE_RATE_PPB {
        return shown;
    }
    let nanos = (shown.as_nanos() * u128::from(TRUE_RATE_PPB)).div_ceil(u128::from(rate_ppb));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_reaches_what_it_shows_just_when_that_much_has_passed() {
        let nanos = Duration::from_nanos;
        assert_eq!(to_clock_duration(nanos(1_000), 1_500_000_000), nanos(1_500));
        assert_eq!(to_clock_duration(nanos(1_000), 400_000_000), nanos(400));
        for rate in [100_000_000, 999_000_001, TRUE_RATE_PPB, 1_000_999_999] {
            for shown in [0, 1, 7, 999_999_999, 86_400_000_000_001] {
                let passed = to_true_duration(nanos(shown), rate);
                assert!(to_clock_duration(passed, rate) >= nanos(shown));
                let before = passed.checked_sub(nanos(1));
                assert!(before.is_none_or(|before| to_clock_duration(before, rate) < nanos(shown)));
            }
        }
    }
}
