//! Decides when the oldest generation of the [history](super::history) is removed. No I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use crate::server::config::safeguards::Retention;

#[cfg(test)]
mod tests;

/// The default of `--max-history` is this, or [`DEFAULT_SNAPSHOTS`] times the largest kept snapshot if that is more. The
/// size of the present keys would not do, because a flush empties them.
pub(super) const DEFAULT_BYTES: u64 = 4 << 30;
pub(super) const DEFAULT_SNAPSHOTS: u64 = 4;
/// For how long the time of day must say that a snapshot is old before that is believed.
const CONFIRMATION: Duration = Duration::from_secs(3_600);
/// The history leaves this much of the disk free, or the disk's size divided by [`MARGIN_PER_DISK`] if that is less.
const MARGIN_BYTES: u64 = 64 << 20;
const MARGIN_PER_DISK: u64 = 16;
/// Likewise, what a large history leaves to other programs.
const SHARE_BYTES: u64 = 1 << 30;
const SHARE_PER_DISK: u64 = 4;

/// The space on a disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    pub free: u64,
    pub total: u64,
}

impl Space {
    /// How much the history must free in the background.
    pub(super) fn missing_bytes(self) -> u64 {
        self.margin().saturating_sub(self.free)
    }

    /// How much it must free before `bytes` are written. Some disks report only at the next sync that they are full, and
    /// that ends the process. Half of the margin is enough here, so that a write seldom has to wait for a removal.
    pub(super) fn missing_for(self, bytes: u64) -> u64 {
        (bytes + self.margin() / 2).saturating_sub(self.free)
    }

    fn margin(self) -> u64 {
        MARGIN_BYTES.min(self.total / MARGIN_PER_DISK)
    }
}

/// The largest size of the keys since they last shrank. Snapshots do not show the keys that came and went between them.
#[derive(Debug, Default)]
pub(super) struct Peak(u64);

impl Peak {
    /// Records the size of the keys. Returns whether they have shrunk, as by a flush.
    pub(super) fn note(&mut self, key_bytes: u64) -> bool {
        let has_shrunk = shrinks(self.0, key_bytes);
        self.0 = if has_shrunk { key_bytes } else { self.0.max(key_bytes) };
        has_shrunk
    }
}

fn shrinks(before: u64, after: u64) -> bool {
    before > 0 && after <= before / 10 * 9
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Snapshot {
    pub index: u64,
    pub bytes: u64,
    pub written_at: SystemTime,
}

/// The oldest generation, and what else its removal depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    /// The index of the snapshot with which it ends.
    pub end: u64,
    /// Whether it still has its beginning.
    pub is_usable: bool,
    /// The size of the retired files of all later generations.
    pub later_bytes: u64,
    /// What removing the whole history would free.
    pub reclaimable_bytes: u64,
    pub lacks_space: bool,
    pub space: Option<Space>,
    /// Whether the keys may have [shrunk](Peak) since its beginning.
    pub may_undo_flush: bool,
}

impl Candidate {
    /// Whether the history takes more than it leaves of a rather full disk. The way back from a flush does not count
    /// itself, and stays for as long as the deletion goes on.
    fn crowds_others(self, snapshots: &[Snapshot]) -> bool {
        let Some(Space { free, total }) = self.space else { return false };
        let mut later = snapshots.windows(2).skip_while(|pair| pair[0].index < self.end);
        let is_spared = self.may_undo_flush
            && (self.later_bytes <= free || later.all(|pair| shrinks(pair[0].bytes, pair[1].bytes)));
        free < SHARE_BYTES.min(total / SHARE_PER_DISK) && self.reclaimable_bytes > free && !is_spared
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    Unusable,
    Age,
    Size,
    Space,
}

#[derive(Clone, Copy, Debug)]
struct Age {
    first_seen_at: Instant,
    /// Whether the snapshot is from before the start. Only then is the time of day consulted.
    is_inherited: bool,
    looks_old_since: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Rules {
    retention: Retention,
    /// By the snapshot's index; `None` before the first decision.
    ages: Option<BTreeMap<u64, Age>>,
}

impl Rules {
    pub(super) fn new(retention: Retention) -> Rules {
        Rules { retention, ages: None }
    }

    /// Why `oldest` must go; `None` if it stays. `snapshots` are all in the history, in ascending order. Call this
    /// regularly from the start on, even without a candidate, because it also tracks their ages.
    pub(super) fn decide(
        &mut self,
        oldest: Option<Candidate>,
        snapshots: &[Snapshot],
        now: Instant,
        time_of_day: SystemTime,
    ) -> Option<Reason> {
        self.track_ages(snapshots, now, time_of_day);
        let oldest = oldest?;
        let age = self.ages.as_ref()?.get(&oldest.end)?;
        let is_old = now - age.first_seen_at > self.retention.time
            || age.looks_old_since.is_some_and(|since| now - since >= CONFIRMATION);
        let max_bytes = self.retention.max_bytes.unwrap_or_else(|| default_max_bytes(snapshots));
        let counted_bytes = oldest.later_bytes.saturating_sub(shrinking_bytes(snapshots, oldest.end));
        let rules = [
            (!oldest.is_usable, Reason::Unusable),
            (is_old, Reason::Age),
            // Its own size does not count: a flush retires all data as one generation.
            (counted_bytes >= max_bytes, Reason::Size),
            (oldest.lacks_space && oldest.reclaimable_bytes > 0, Reason::Space),
            (oldest.crowds_others(snapshots), Reason::Space),
        ];
        rules.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    fn track_ages(&mut self, snapshots: &[Snapshot], now: Instant, time_of_day: SystemTime) {
        let new = Age { first_seen_at: now, is_inherited: self.ages.is_none(), looks_old_since: None };
        let known = self.ages.take().unwrap_or_default();
        let ages = snapshots.iter().map(|snapshot| {
            let age = *known.get(&snapshot.index).unwrap_or(&new);
            let looks_old = time_of_day.duration_since(snapshot.written_at).is_ok_and(|it| it > self.retention.time);
            let looks_old_since = (age.is_inherited && looks_old).then(|| age.looks_old_since.unwrap_or(now));
            (snapshot.index, Age { looks_old_since, ..age })
        });
        self.ages = Some(ages.collect());
    }
}

fn default_max_bytes(snapshots: &[Snapshot]) -> u64 {
    snapshots.iter().map(|it| DEFAULT_SNAPSHOTS * it.bytes).fold(DEFAULT_BYTES, u64::max)
}

/// The size of the snapshots from `first` on that do not count towards `--max-history`.
///
/// A loop that deletes small keys causes many snapshots, which alone could fill the limit. So snapshots do not count for
/// as long as each is followed by one that is a tenth smaller. Together, they are at most ten times the first.
fn shrinking_bytes(snapshots: &[Snapshot], first: u64) -> u64 {
    let later = snapshots.windows(2).skip_while(|pair| pair[0].index < first);
    let shrinking = later.take_while(|pair| shrinks(pair[0].bytes, pair[1].bytes));
    shrinking.map(|pair| pair[0].bytes).sum()
}
