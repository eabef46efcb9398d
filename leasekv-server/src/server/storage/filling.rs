//! Notices that another program is filling the disk. This module does no I/O.
//!
//! The server's own writes do not change the [capacity](super::disk_space), so a fall of the capacity shows another
//! program's writes. But a measurement is not atomic, and XFS frees removed files with a delay. While the server writes
//! and removes files quickly, single measurements are off by megabytes, in both directions. Comparing each with the one
//! before would mistake that for another program, and postpone the snapshots that a busy server needs.
//!
//! So the capacity is compared with its *median* over the last two seconds. A measurement that is too high then has no
//! effect, and one that is too low counts only until the next one. A real fall counts for a second.

use std::time::Duration;

use leasekv::consensus::Time;

const INTERVAL: Duration = Duration::from_millis(100);
const SAMPLES: usize = 21;

/// The recent history of the capacity.
#[derive(Debug, Default)]
pub(super) struct Filling {
    /// The time of the last sample; `None` before the first.
    sampled_at: Option<Time>,
    /// The capacity in bytes at each [`INTERVAL`], oldest first.
    samples: [u64; SAMPLES],
    median: u64,
}

impl Filling {
    /// Records the current capacity.
    pub(super) fn note(&mut self, now: Time, capacity: u64) {
        let intervals = self.sampled_at.map_or(u128::MAX, |at| now.since(at).as_millis() / INTERVAL.as_millis());
        if intervals == 0 {
            return;
        }
        // An idle server calls this seldom. The capacity may have been the old one until just now.
        let skipped = if self.sampled_at.is_some() { self.samples[SAMPLES - 1] } else { capacity };
        let count = usize::try_from(intervals).map_or(SAMPLES, |count| count.min(SAMPLES));
        self.samples.rotate_left(count);
        self.samples[SAMPLES - count..].fill(skipped);
        self.samples[SAMPLES - 1] = capacity;
        let mut sorted = self.samples;
        (self.sampled_at, self.median) = (Some(now), *sorted.select_nth_unstable(SAMPLES / 2).1);
    }

    /// How many bytes other programs have taken in the last second, if the disk now has this `capacity`.
    pub(super) fn fallen_bytes(&self, capacity: u64) -> u64 {
        self.median.saturating_sub(capacity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The falls that are seen with two measurements a second.
    fn falls<const N: usize>(capacities: [u64; N]) -> [u64; N] {
        let (mut filling, mut now) = (Filling::default(), Time::ZERO);
        capacities.map(|capacity| {
            filling.note(now, capacity);
            now = now + Duration::from_millis(500);
            filling.fallen_bytes(capacity)
        })
    }

    #[test]
    fn a_steady_fall_is_seen_without_a_gap_and_ends_after_a_second() {
        assert_eq!(falls([90, 90, 80, 70, 60, 50, 50, 50]), [0, 0, 10, 20, 20, 20, 10, 0]);
    }

    #[test]
    fn a_wrong_measurement_has_no_lasting_effect_and_hides_no_fall() {
        assert_eq!(falls([90, 90, 120, 90, 90, 90, 90]), [0; 7]);
        assert_eq!(falls([90, 90, 60, 90, 90, 90, 80]), [0, 0, 30, 0, 0, 0, 10]);
    }
}
