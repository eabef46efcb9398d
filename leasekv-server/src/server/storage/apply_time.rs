//! Calls for a snapshot when the log would take long to replay. This module does no I/O.
//!
//! A start applies all entries after the last snapshot again. The size of the log does not limit that work: a
//! `ZUNIONSTORE` of a few bytes can take a second. So a snapshot is also due once applying those entries has taken
//! [`FACTOR`] times as long as the last snapshot, and at least [`MIN_TIME`]. Such snapshots then add at most a tenth to
//! the work.

use std::time::Duration;

use leasekv::consensus::Time;

const FACTOR: u32 = 10;
const MIN_TIME: Duration = Duration::from_secs(10);

/// The time that the log has taken to apply, and the time that a snapshot takes.
#[derive(Debug)]
pub(super) struct ApplyTime {
    /// The time spent applying entries since the last snapshot began.
    since_snapshot: Duration,
    /// The argument of the last [`note_total`](Self::note_total).
    total: Duration,
    /// How long the last snapshot took to write. Until this process has written one, how long it took to load.
    snapshot_time: Duration,
    /// When the snapshot in progress began.
    snapshot_began_at: Option<Time>,
}

impl ApplyTime {
    /// The state after a start that took `load_time` for the snapshot, and `replay_time` for the log.
    pub(super) fn at_start(load_time: Duration, replay_time: Duration) -> ApplyTime {
        ApplyTime {
            since_snapshot: replay_time,
            total: Duration::ZERO,
            snapshot_time: load_time,
            snapshot_began_at: None,
        }
    }

    /// Records the `total` time that the member has spent applying entries.
    pub(super) fn note_total(&mut self, total: Duration) {
        self.since_snapshot += total.saturating_sub(std::mem::replace(&mut self.total, total));
    }

    /// Records that a snapshot covers all entries that were applied so far.
    pub(super) fn reset(&mut self) {
        self.since_snapshot = Duration::ZERO;
    }

    /// Like [`reset`](Self::reset), and times the snapshot.
    pub(super) fn begin_snapshot(&mut self, now: Time) {
        self.reset();
        self.snapshot_began_at = Some(now);
    }

    /// Records that no snapshot is in progress.
    pub(super) fn end_snapshot(&mut self, now: Time) {
        if let Some(began_at) = self.snapshot_began_at.take() {
            self.snapshot_time = now.since(began_at);
        }
    }

    pub(super) fn is_snapshot_due(&self) -> bool {
        self.since_snapshot >= MIN_TIME.max(self.snapshot_time * FACTOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are_due<const N: usize>(time: &mut ApplyTime, totals_ms: [u64; N]) -> [bool; N] {
        totals_ms.map(|ms| {
            time.note_total(Duration::from_millis(ms));
            time.is_snapshot_due()
        })
    }

    #[test]
    fn a_snapshot_is_due_after_ten_times_its_own_time_and_at_least_ten_seconds() {
        let mut time = ApplyTime::at_start(Duration::ZERO, Duration::ZERO);
        assert_eq!(are_due(&mut time, [9_999, 10_000]), [false, true]);
        time.begin_snapshot(Time::ZERO);
        for seconds in [3, 100] {
            time.end_snapshot(Time::ZERO + Duration::from_secs(seconds));
        }
        assert_eq!(are_due(&mut time, [39_999, 40_000]), [false, true]);
    }

    #[test]
    fn the_replay_at_the_start_counts() {
        let mut time = ApplyTime::at_start(Duration::from_secs(2), Duration::from_secs(15));
        assert_eq!(are_due(&mut time, [4_999, 5_000]), [false, true]);
    }
}
