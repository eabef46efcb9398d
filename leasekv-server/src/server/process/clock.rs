//! The member's clock. It must go on while the machine is suspended, or a leader would wake up with a lease that has
//! long expired. [`std::time::Instant`] does not, on Linux and macOS.

use std::time::Duration;

use super::system::time_since_boot;
use leasekv::consensus::Time;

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
}
