//! The member's monotonic clock.
//!
//! It must keep counting while the machine is suspended. Otherwise a leader could wake up and serve reads under a lease
//! that has long expired. [`std::time::Instant`] stops during a suspend on Linux and macOS, so it cannot be used.

use std::time::Duration;

use super::system::time_since_boot;
use leasekv::consensus::Time;

/// The maximum number of clock readings in [`Clock::next_microsecond`]. That many take longer than a microsecond, so
/// the limit is reached only if the clock has a coarser resolution.
const MAX_READINGS: usize = 100;

/// A monotonic clock that begins at zero.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    started: Duration,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock { started: time_since_boot() }
    }

    pub(crate) fn now(self) -> Time {
        Time::from_epoch(time_since_boot().saturating_sub(self.started))
    }

    /// Spins until the clock reaches the next microsecond, and returns that time.
    ///
    /// Each reply to `TIME` must be at least a microsecond later than the previous one. Without this wait, more than
    /// one request per microsecond would push the replies ahead of the clock.
    pub(crate) fn next_microsecond(self) -> Time {
        let first = self.now();
        let is_later = |now: &Time| now.since_epoch().as_micros() > first.since_epoch().as_micros();
        (0..MAX_READINGS).map(|_| self.now()).find(is_later).unwrap_or(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wait_ends_in_the_next_microsecond() {
        // The simulated clock takes five readings for a microsecond.
        let clock = Clock::start();
        assert_eq!([(); 4].map(|()| clock.next_microsecond().since_epoch().as_micros()), [1, 2, 3, 4]);
    }
}
