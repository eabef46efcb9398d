//! The member's clock. It must go on while the machine is suspended, or a leader would wake up with a lease that has
//! long expired. [`std::time::Instant`] does not, on Linux and macOS.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use leasekv::consensus::Time;

#[cfg(any(target_os = "linux", target_os = "android"))]
const SOURCE: ClockId = ClockId::Boottime;
/// On macOS and OpenBSD, this is the clock that counts suspended time.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const SOURCE: ClockId = ClockId::Monotonic;

/// A monotonic clock that begins at zero.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: Duration,
}

impl Clock {
    pub fn start() -> Clock {
        Clock { started: read() }
    }

    pub fn now(self) -> Time {
        Time::from_epoch(read().saturating_sub(self.started))
    }
}

fn read() -> Duration {
    Duration::try_from(clock_gettime(SOURCE)).expect("the time since the boot is not negative")
}
