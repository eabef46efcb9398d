//! Decides when a member saves the data that reveals a rolled-back data directory.
//!
//! Each member keeps a *write counter*, which grows as the member writes to its directory. If the directory is replaced
//! by an old copy, the counter goes down, and the peers notice.
//!
//! Each member saves:
//! - its own *history*: a list of its startups, each with a write counter
//! - each peer's *version stamp* (`Moment`): the latest startup and write counter that the peer has reported

use std::time::Duration;

use leasekv::consensus::Time;

/// The minimum interval between increments of the write counter. This counter lets peers detect that a member was
/// restored from an old backup. A backup from the last interval may have the same counter, and go undetected.
const COUNTING_INTERVAL: Duration = Duration::from_millis(100);
/// Limits saves of the counter to one tenth of the disk's time. For example, if a save takes 50 ms, saves are at least
/// 500 ms apart.
const COUNTING_SHARE: u32 = 10;

/// The schedule for saving the version stamps of data directories: this member's own stamp, and those of its peers.
#[derive(Debug)]
pub(super) struct Storing {
    /// Whether the member's list of startups (`History`) must be saved. Set at startup, and when the member first
    /// learns that a peer has data.
    pub(super) has_new_history: bool,
    /// Whether the member has written to its directory since the last increment of `count`.
    pub(super) has_written: bool,
    /// The deadline for saving the version stamps of the peers' directories; `None` if no stamp has changed.
    moments_at: Option<Time>,
    /// A counter that grows as this member writes to disk. The latest increment may not be durable yet.
    count: u64,
    /// The earliest time at which `count` may be incremented again.
    counts_at: Time,
    /// The start time of the disk write in progress; `None` if there is none.
    under_way_since: Option<Time>,
}

/// The parts of the member's state that are due to be saved.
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

    /// Makes sure that the version stamps of the peers' directories are saved by the given time.
    pub(super) fn store_moments_at(&mut self, at: Time) {
        self.moments_at = Some(self.moments_at.map_or(at, |before| before.min(at)));
    }

    /// Decides which state to save now. Returns `None` if nothing is due, or if a save is still in progress.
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

    /// Records that the pending save has finished. Returns `self.count`, which is now durable.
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
