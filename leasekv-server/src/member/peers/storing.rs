//! Decides when a member saves its own write progress and that of its peers.
//!
//! Members use this progress to notice that a data directory was replaced by an old copy. Each member saves its own
//! *history* (its starts, each with a write counter), and each peer's last reported *moment* (a position in that peer's
//! history).

use std::time::Duration;

use leasekv::consensus::Time;

/// The minimum interval between increments of the write counter. An old copy of a data directory is recognised by its
/// lower counter, so this check misses a copy made since the last increment.
const COUNTING_INTERVAL: Duration = Duration::from_millis(100);
/// The factor that keeps the write counter from hogging a slow disk. For example, if saving the counter takes 50 ms,
/// increments are at least 10 × 50 ms apart.
const COUNTING_SHARE: u32 = 10;

/// The schedule for saving this member's history and write counter, and its peers' write progress.
#[derive(Debug)]
pub(super) struct Storing {
    /// Whether the data directory's history has unsaved changes. Set at startup, and when the member first learns that
    /// a peer has data.
    pub(super) has_new_history: bool,
    /// Whether the member has written to its directory since the last increment of `count`.
    pub(super) has_written: bool,
    /// The deadline for storing the write progress that peers have reported; `None` if there is nothing new.
    moments_at: Option<Time>,
    /// The data directory's write counter, including an increment that is not durable yet.
    count: u64,
    /// The earliest time at which `count` may be incremented again.
    counts_at: Time,
    /// The start time of the disk write in progress; `None` if there is none.
    under_way_since: Option<Time>,
}

/// For each kind of value, whether it must be stored now.
#[derive(Debug)]
pub(super) struct Due {
    pub(super) history: bool,
    pub(super) count: Option<u64>,
    pub(super) moments: bool,
}

impl Storing {
    /// Creates a schedule with nothing to store.
    pub(super) fn new(now: Time) -> Storing {
        Storing {
            has_new_history: false,
            has_written: false,
            moments_at: None,
            count: 0,
            counts_at: now,
            under_way_since: None,
        }
    }

    /// Schedules the peers' reported write progress to be stored at `at`, unless it is already due earlier.
    pub(super) fn store_moments_at(&mut self, at: Time) {
        self.moments_at = Some(self.moments_at.map_or(at, |before| before.min(at)));
    }

    /// Returns the values that must be stored now; `None` if there are none, or the previous ones are not durable
    /// yet.
    pub(super) fn due(&mut self, now: Time) -> Option<Due> {
        if self.under_way_since.is_some() {
            return None;
        }
        let is_counted = self.has_written && self.counts_at <= now;
        if is_counted {
            self.has_written = false;
            self.counts_at = now + COUNTING_INTERVAL;
            self.count += 1;
        }
        let due = Due {
            history: std::mem::take(&mut self.has_new_history),
            count: is_counted.then_some(self.count),
            moments: self.moments_at.take_if(|at| *at <= now).is_some(),
        };
        let is_any = due.history || is_counted || due.moments;
        self.under_way_since = is_any.then_some(now);
        is_any.then_some(due)
    }

    /// Records that the disk write requested by `due` has finished. Returns the write counter, which is now durable.
    pub(super) fn note_durable(&mut self, now: Time) -> u64 {
        if let Some(since) = self.under_way_since.take() {
            let pause = COUNTING_SHARE * now.since(since);
            self.counts_at = self.counts_at.max(since + pause);
        }
        self.count
    }

    /// The time at which the next disk write is due. `None` if nothing is scheduled, or while a write is in progress.
    pub(super) fn deadline(&self) -> Option<Time> {
        let count = Some(self.counts_at).filter(|_| self.has_written);
        let next = [self.moments_at, count].into_iter().flatten().min();
        next.filter(|_| self.under_way_since.is_none())
    }
}
