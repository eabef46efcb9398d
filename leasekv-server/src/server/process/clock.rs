//! The member's clock. It must go on while the machine is suspended, or a leader would wake up with a lease that has
//! long expired. [`std::time::Instant`] does not, on Linux and macOS.

use std::time::Duration;

use super::system::time_since_boot;
use leasekv::consensus::Time;

/// More readings than fit into a microsecond. A coarser clock is not waited for.
const MAX_READINGS: usize = 100;

/// A monotonic clock that begins at zero.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: Duration,
}

impl Clock {
    pub fn start() -> Clock {
        Clock { started: time_since_boot() }
    }

    pub fn now(self) -> Time {
        Time::from_epoch(time_since_boot().saturating_sub(self.started))
    }

    /// Waits for the next microsecond, so that times which are made unique cannot run ahead of this clock.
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
