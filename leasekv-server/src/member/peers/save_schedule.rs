//! Decides when a member saves the data that reveals a rolled-back data directory.
//!
//! Each startup of a member has its own *write counter*, which begins at 0 and grows as the member writes to its
//! directory. An old copy of the directory lacks the latest startup, or has a lower counter for it, and the peers
//! notice.
//!
//! Each member saves:
//! - its own *history*: a list of its startups, each with a write counter
//! - each peer's *version stamp* (`VersionStamp`): the latest startup and write counter that the peer has reported

use std::time::Duration;

use leasekv::consensus::{Index, Time};

/// The minimum interval between increments of the write counter. Peers detect a restored backup when this counter goes
/// down, so they may miss a backup that lacks less than one interval of writes.
const COUNTING_INTERVAL: Duration = Duration::from_millis(100);
/// Saves of the member's write counter start at least this many times the duration of a save apart, so that they use at
/// most one tenth of the disk's time. For example, if a save takes 50 ms, saves start 500 ms apart. The same number of
/// log syncs ends the pause early, because they show that the disk is fast again.
const PAUSE_FACTOR: u32 = 10;

/// The schedule for saving write counters: this member's own, and those that its peers report.
///
/// A *write counter* is a number that a member increments as it writes to its data directory. If a member reports a
/// lower number than before for the same startup, its peers know that the directory was restored from an old backup.
#[derive(Debug, Default)]
pub(super) struct SaveSchedule {
    /// Whether the `History`, which has an entry for each start of this member, has changed and must be saved. Also set
    /// when `Peers::is_bootstrapped` changes, because that flag is saved with the history.
    pub(super) has_new_history: bool,
    /// Whether the member has written to disk since `count` was last incremented.
    pub(super) has_written: bool,
    /// The deadline for saving the write counters that peers have reported; `None` if there is nothing new to save.
    save_stamps_at: Option<Time>,
    /// This member's write counter: a number that grows with its disk writes, so that peers can recognise an old copy
    /// of its directory. The latest value may not be durable yet.
    count: u64,
    /// The earliest time at which `count` may be incremented again.
    next_count_at: Time,
    is_saving: bool,
    /// The start time of the save in progress, if it includes `count`. Only such a save is followed by a pause; see
    /// [`PAUSE_FACTOR`]. A peer with a faster disk can cause very frequent saves of only the peers' stamps. If each of
    /// those started a pause too, `count` might never be saved.
    counting_since: Option<Time>,
    /// The end of the pause after the last save of `count`; see [`PAUSE_FACTOR`].
    paused_until: Time,
    /// The number of log syncs since the last save of `count`.
    syncs: u32,
    durable_index: Index,
}

/// What to save now: the member's list of startups, its own write counter, or its peers' write counters (`stamps`).
#[derive(Debug)]
pub(super) struct Due {
    pub(super) history: bool,
    pub(super) count: Option<u64>,
    pub(super) stamps: bool,
}

impl SaveSchedule {
    /// Creates a schedule with nothing to store.
    pub(super) fn new(now: Time) -> SaveSchedule {
        SaveSchedule { next_count_at: now, paused_until: now, ..SaveSchedule::default() }
    }

    /// Schedules a save for `at`, unless an earlier save is already scheduled. The save covers the peers' version
    /// stamps and the [lineage](super::lineage): the cluster ID, and the IDs of the peers' directories.
    pub(super) fn schedule_stamps_and_lineage(&mut self, at: Time) {
        self.save_stamps_at = Some(self.save_stamps_at.map_or(at, |before| before.min(at)));
    }

    /// Begins a save, and increments the write counter if that is due. Returns what the caller must now write to disk;
    /// `None` if nothing is due, or if the previous save has not finished.
    pub(super) fn due(&mut self, now: Time) -> Option<Due> {
        if self.is_saving {
            return None;
        }
        let is_counted = self.has_written && self.count_due_at() <= now;
        if is_counted {
            self.has_written = false;
            self.next_count_at = now + COUNTING_INTERVAL;
            self.count += 1;
            self.counting_since = Some(now);
        }
        let due = Due {
            history: std::mem::take(&mut self.has_new_history),
            count: is_counted.then_some(self.count),
            stamps: self.save_stamps_at.take_if(|at| *at <= now).is_some(),
        };
        self.is_saving = due.history || is_counted || due.stamps;
        self.is_saving.then_some(due)
    }

    /// Records that the save in progress has finished. Returns this member's write counter, which is now durable.
    pub(super) fn note_durable(&mut self, now: Time) -> u64 {
        self.is_saving = false;
        if let Some(since) = self.counting_since.take() {
            (self.paused_until, self.syncs) = (since + PAUSE_FACTOR * now.since(since), 0);
        }
        self.count
    }

    /// Counts a sync of the log if its durable index has changed.
    pub(super) fn note_durable_index(&mut self, index: Index) {
        if std::mem::replace(&mut self.durable_index, index) != index {
            self.syncs = self.syncs.saturating_add(1);
        }
    }

    /// The earliest time at which the write counter may be incremented and saved again.
    fn count_due_at(&self) -> Time {
        if self.syncs < PAUSE_FACTOR { self.next_count_at.max(self.paused_until) } else { self.next_count_at }
    }

    /// The time at which the next disk write is due. `None` if nothing is scheduled, or while a write is in progress.
    pub(super) fn deadline(&self) -> Option<Time> {
        let count = self.has_written.then(|| self.count_due_at());
        let next = [self.save_stamps_at, count].into_iter().flatten().min();
        next.filter(|_| !self.is_saving)
    }
}
