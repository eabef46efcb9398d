//! Decides when the oldest generation of the [history](super::history) is removed. This module does no I/O.
//!
//! The history keeps the snapshots and log segments that the server no longer needs (*retired* files). It lets an
//! operator undo a mistake such as `FLUSHALL`, but it must not grow without bound or fill the disk. A generation is a
//! snapshot and the log up to the next snapshot. Only the oldest generation is ever removed, and [`Rules::decide`]
//! removes it if any of these rules applies:
//!
//! 1. **Unusable:** its snapshot is missing (or, for the very first generation, the first log segment), so nothing can
//!    be restored from it.
//! 2. **Age:** it ended more than `--keep-history` ago.
//! 3. **Size:** the later generations alone fill `--max-history`.
//! 4. **Space:** the server needs the space for a write, other members that may share the disk need it, or less than
//!    the *minimum free space* (at most 64 MiB) is left.
//! 5. **Space for other programs:** the disk is fairly full, and the history is larger than the free space.
//!
//! A mistake must not remove the very generation that is needed to undo it. For example, after a flush of 10 GB of
//! keys, the next snapshot is empty, and the old 10 GB snapshot moves into the history all at once. With `--max-history
//! 4gb`, a plain size limit would remove that snapshot immediately. This is why rule 3 does not count the oldest
//! generation itself, and why rules 3 and 5 make exceptions during a *mass deletion*, in which the keyspace shrinks by
//! 10% or more. Similarly, rule 2 uses the monotonic clock where it can, so that a jump of the wall clock does not
//! empty the history.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use crate::server::config::safeguards::Retention;

#[cfg(test)]
mod tests;

/// The default of `--max-history` is this many bytes, or [`DEFAULT_SNAPSHOTS`] times the largest snapshot in the
/// history if that is more. The default does not depend on the current size of the keyspace, because a flush would then
/// lower the limit just when the history is needed.
pub(super) const DEFAULT_BYTES: u64 = 4 << 30;
pub(super) const DEFAULT_SNAPSHOTS: u64 = 4;
/// How long the wall clock must continuously show a snapshot as too old before the generation that ends with this
/// snapshot is removed. The delay protects the history from a clock that is briefly wrong, for example after a boot.
const WALL_CLOCK_DELAY: Duration = Duration::from_secs(3_600);
/// The minimum free space, below which the history is pruned: this many bytes, or the disk's size divided by
/// [`MIN_FREE_DIVISOR`] if that is less.
const MIN_FREE_BYTES: u64 = 64 << 20;
const MIN_FREE_DIVISOR: u64 = 16;
/// The free space that a large history leaves for other programs: this many bytes, or the disk's size divided by
/// [`FREE_FOR_OTHERS_DIVISOR`] if that is less.
const FREE_FOR_OTHERS_BYTES: u64 = 1 << 30;
const FREE_FOR_OTHERS_DIVISOR: u64 = 4;

/// The space on a disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    pub free: u64,
    pub total: u64,
}

impl Space {
    /// How many bytes background pruning must free to restore the minimum free space.
    pub(super) fn missing_bytes(self) -> u64 {
        self.min_free_bytes().saturating_sub(self.free)
    }

    /// How many bytes must be pruned from the history before `bytes` are written.
    ///
    /// The space is freed in advance because some file systems report a full disk only at the next sync, and a failed
    /// sync ends the process. Only half of the minimum free space is required here. Background pruning maintains the
    /// full amount, so a write seldom has to wait for a removal.
    pub(super) fn missing_for(self, bytes: u64) -> u64 {
        (bytes + self.min_free_bytes() / 2).saturating_sub(self.free)
    }

    fn min_free_bytes(self) -> u64 {
        MIN_FREE_BYTES.min(self.total / MIN_FREE_DIVISOR)
    }
}

/// Whether a new snapshot may make rules 3 to 5 remove a generation. The history has `retired_bytes`, the snapshot would
/// retire `live_bytes` more, and `free_bytes` would be left on the disk.
pub(super) fn would_prune(retention: Retention, retired_bytes: u64, live_bytes: u64, free_bytes: u64) -> bool {
    let bytes = retired_bytes + live_bytes;
    // Without retired files, the present generation becomes the oldest, whose size does not count.
    let is_full = retired_bytes > 0 && bytes >= retention.max_bytes.unwrap_or(DEFAULT_BYTES);
    !retention.time.is_zero() && (is_full || free_bytes < bytes.clamp(MIN_FREE_BYTES, FREE_FOR_OTHERS_BYTES))
}

/// Detects mass deletions by tracking the peak size of the keyspace since the last mass deletion. Comparing the sizes
/// of snapshots would not be enough, because that would miss keys that were both created and deleted between two
/// snapshots.
#[derive(Debug, Default)]
pub(super) struct Peak(u64);

impl Peak {
    /// Records the current size of the keyspace. Returns whether it is at least 10% below the peak, as after a flush.
    /// In that case, the current size becomes the new peak.
    pub(super) fn note(&mut self, keyspace_bytes: u64) -> bool {
        let has_shrunk = shrinks(self.0, keyspace_bytes);
        self.0 = if has_shrunk { keyspace_bytes } else { self.0.max(keyspace_bytes) };
        has_shrunk
    }
}

/// Whether `after` is at least 10% less than `before`.
fn shrinks(before: u64, after: u64) -> bool {
    before > 0 && after <= before / 10 * 9
}

/// A snapshot file in the history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Snapshot {
    pub index: u64,
    pub bytes: u64,
    pub written_at: SystemTime,
}

/// The oldest generation, together with the other facts that decide whether it is removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    /// The index of the snapshot at which this generation ends and the next one begins.
    pub end: u64,
    /// Whether the generation still has its starting point: its snapshot, or the very first log segment.
    pub is_usable: bool,
    /// The size of the retired files of all later generations.
    pub later_bytes: u64,
    /// The space that removing the whole history would free.
    pub reclaimable_bytes: u64,
    /// Whether space must be freed, for a write or to restore the minimum free space.
    pub lacks_space: bool,
    /// The space on the disk; `None` if it is unknown.
    pub space: Option<Space>,
    /// Whether there may have been a [mass deletion](Peak) since this generation began.
    pub may_precede_mass_deletion: bool,
}

impl Candidate {
    /// Whether this generation must be removed to leave room for other programs. That is the case if less than
    /// [`FREE_FOR_OTHERS_BYTES`] (or a quarter of the disk) is free, and the history is larger than the free space.
    ///
    /// A generation that may be needed to undo a mass deletion is exempt in two cases:
    ///
    /// - The later generations alone are no larger than the free space.
    /// - The deletion may still be running. That is assumed if every snapshot after this generation's end is at least
    ///   10% smaller than the previous one.
    fn must_make_room_for_others(self, snapshots: &[Snapshot]) -> bool {
        let Some(Space { free, total }) = self.space else { return false };
        let mut later = snapshots.windows(2).skip_while(|pair| pair[0].index < self.end);
        let is_exempt = self.may_precede_mass_deletion
            && (self.later_bytes <= free || later.all(|pair| shrinks(pair[0].bytes, pair[1].bytes)));
        free < FREE_FOR_OTHERS_BYTES.min(total / FREE_FOR_OTHERS_DIVISOR) && self.reclaimable_bytes > free && !is_exempt
    }
}

/// Why a generation is removed. `Space` stands for both rule 4 and rule 5.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    Unusable,
    Age,
    Size,
    Space,
}

/// What is known about the age of a snapshot.
#[derive(Clone, Copy, Debug)]
struct Age {
    /// When this process first saw the snapshot, by the monotonic clock. The snapshot is at least that old.
    first_seen_at: Instant,
    /// Whether the snapshot was written before this process started. The wall clock is used only for such snapshots,
    /// because the monotonic clock does not give their full age.
    predates_process: bool,
    /// Since when the wall clock has continuously shown the snapshot as older than `--keep-history`.
    looks_old_since: Option<Instant>,
}

/// The limits from `--keep-history` and `--max-history`, and the snapshots' ages, which the age rule needs.
#[derive(Debug)]
pub(super) struct Rules {
    retention: Retention,
    /// The age of each snapshot, by its index. `None` before the first decision.
    ages: Option<BTreeMap<u64, Age>>,
}

impl Rules {
    pub(super) fn new(retention: Retention) -> Rules {
        Rules { retention, ages: None }
    }

    /// Returns the reason to remove the generation `oldest`, or `None` to keep it. `snapshots` lists all snapshots in
    /// the history, in ascending order.
    ///
    /// Call this regularly from the start of the process, even without a candidate, because it also tracks the ages of
    /// the snapshots.
    pub(super) fn decide(
        &mut self,
        oldest: Option<Candidate>,
        snapshots: &[Snapshot],
        now: Instant,
        wall_clock: SystemTime,
    ) -> Option<Reason> {
        self.track_ages(snapshots, now, wall_clock);
        let oldest = oldest?;
        // A generation's age is that of the snapshot with which the next generation begins.
        let age = self.ages.as_ref()?.get(&oldest.end)?;
        let is_old = now - age.first_seen_at > self.retention.time
            || age.looks_old_since.is_some_and(|since| now - since >= WALL_CLOCK_DELAY);
        let max_bytes = self.retention.max_bytes.unwrap_or_else(|| default_max_bytes(snapshots));
        let counted_bytes = oldest.later_bytes.saturating_sub(shrinking_bytes(snapshots, oldest.end));
        let rules = [
            (!oldest.is_usable, Reason::Unusable),
            (is_old, Reason::Age),
            // The oldest generation's own size does not count. After a flush it holds all the deleted data, which alone
            // may exceed the limit.
            (counted_bytes >= max_bytes, Reason::Size),
            (oldest.lacks_space && oldest.reclaimable_bytes > 0, Reason::Space),
            (oldest.must_make_room_for_others(snapshots), Reason::Space),
        ];
        rules.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    fn track_ages(&mut self, snapshots: &[Snapshot], now: Instant, wall_clock: SystemTime) {
        let new = Age { first_seen_at: now, predates_process: self.ages.is_none(), looks_old_since: None };
        let known = self.ages.take().unwrap_or_default();
        let ages = snapshots.iter().map(|snapshot| {
            let age = *known.get(&snapshot.index).unwrap_or(&new);
            let looks_old = wall_clock.duration_since(snapshot.written_at).is_ok_and(|age| age > self.retention.time);
            let looks_old_since = (age.predates_process && looks_old).then(|| age.looks_old_since.unwrap_or(now));
            (snapshot.index, Age { looks_old_since, ..age })
        });
        self.ages = Some(ages.collect());
    }
}

fn default_max_bytes(snapshots: &[Snapshot]) -> u64 {
    snapshots.iter().map(|snapshot| DEFAULT_SNAPSHOTS * snapshot.bytes).fold(DEFAULT_BYTES, u64::max)
}

/// The total size of the snapshots, starting at the index `first`, that do not count towards `--max-history`.
///
/// A client that deletes many small keys one by one causes a series of shrinking snapshots. These alone could fill the
/// limit, and push out the generation that is needed to undo the deletion. So a snapshot is exempt if the next one is
/// at least 10% smaller. The exemption ends at the first snapshot whose successor is not that much smaller. The exempt
/// size is bounded: if the first snapshot has size S, the sum is at most S × (1 + 0.9 + 0.9² + …) = 10 × S.
fn shrinking_bytes(snapshots: &[Snapshot], first: u64) -> u64 {
    let later = snapshots.windows(2).skip_while(|pair| pair[0].index < first);
    let shrinking = later.take_while(|pair| shrinks(pair[0].bytes, pair[1].bytes));
    shrinking.map(|pair| pair[0].bytes).sum()
}
