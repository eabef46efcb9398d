//! Makes the simulator *oversleep* in virtual time: like a real process, it wakes up a little after a timeout ends.
//!
//! This can bunch client requests together. If they are scheduled 0.1 s apart and each sleep lasts 0.101 s, the
//! simulator falls 1 ms further behind with each one, until two requests are due when it wakes up.
//!
//! The constants come from timing Python's `select` with a timeout of 0.1 s.

use std::time::Duration;

use rand::RngExt;

use crate::world::random::{Stream, StreamRng, exponential};

/// The fixed part of the delay between the end of a timeout and the simulator's wake-up. A random part is added.
const MIN_LATE: Duration = Duration::from_micros(100);
/// The mean of the random part of a wake-up's delay, on an idle machine.
const MEAN_WHEN_IDLE: Duration = Duration::from_micros(100);
/// The mean of the random part of a wake-up's delay, on a busy machine.
const MEAN_WHEN_BUSY: Duration = Duration::from_millis(1);
/// The longest delay of a wake-up. Measurements on a real machine never exceeded it.
const MAX_LATE: Duration = Duration::from_millis(20);

/// A source of random wake-up latencies for the simulator. Each run picks its mean at random, between that of an idle
/// machine and that of a busy one.
#[derive(Debug)]
pub(in crate::drivers) struct Oversleep {
    mean: Duration,
    rng: StreamRng,
    /// How late the simulator will wake up from its current wait.
    late: Duration,
}

impl Oversleep {
    pub(in crate::drivers) fn new(seed: u64) -> Oversleep {
        let mut rng = Stream::TimerJitter.rng(seed);
        let ratio = MEAN_WHEN_BUSY.as_secs_f64() / MEAN_WHEN_IDLE.as_secs_f64();
        let mut waits = Oversleep { mean: MEAN_WHEN_IDLE.mul_f64(ratio.powf(rng.random())), rng, late: Duration::ZERO };
        waits.draw();
        waits
    }

    /// Returns the actual end of a wait that should end at `due`.
    pub(in crate::drivers) fn wake_up_time(&self, due: Duration) -> Duration {
        due.saturating_add(self.late)
    }

    /// Picks at random how late the simulator will wake up from its next wait.
    pub(in crate::drivers) fn draw(&mut self) {
        self.late = (MIN_LATE + exponential(self.mean, &mut self.rng)).min(MAX_LATE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_are_late_by_what_was_measured_at_rest_and_when_busy() {
        let late = |seed| -> f64 {
            let mut waits = Oversleep::new(seed);
            let mut sum = 0.0;
            for _ in 0..1000 {
                waits.draw();
                let late = waits.wake_up_time(Duration::ZERO);
                assert!((MIN_LATE..=MAX_LATE).contains(&late));
                sum += late.as_secs_f64();
            }
            sum
        };
        let means: Vec<f64> = (0..200).map(late).collect();
        let least = means.iter().copied().fold(f64::MAX, f64::min);
        let most = means.iter().copied().fold(0.0, f64::max);
        assert!((0.19..0.25).contains(&least), "{least} ms");
        assert!((0.9..1.25).contains(&most), "{most} ms");
    }
}
