//! Simulates the life of a data directory, from fixed seeds, with the real rules for snapshots, disk space and pruning.
//! Files are modelled only by their sizes, and time is virtual. The checker knows each generation's true age, and which
//! generation is needed to undo an operator's mistake.
//!
//! It checks the manual's promises. A generation that is within `--keep-history` and `--max-history` is kept, unless
//! its space is needed for a write or for a small margin. A large history also leaves room for other programs, but does
//! not give up the generation that undoes a flush. And no server exits because the history has filled its disk.

use std::collections::VecDeque;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::server::storage::disk_space::DiskSpace;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);
const SEEDS: u64 = 500;

/// A wrong rule that the checker must detect. The first three are those of 0.4.0, and the fourth is that of 0.5.0.
#[derive(Clone, Copy, Debug)]
enum Flaw {
    OwnSizeCounts,
    TenthOfDiskStaysFree,
    TimeOfDayIsBelieved,
    TwiceTheNeededSpaceStaysFree,
    NoRoomBeforeWrites,
    OnlyNewestIsSpared,
    ShrinkingSnapshotsCount,
    NothingGoes,
    OthersGetOnlyTheMargin,
    QuarterOfDiskStaysFree,
    OnlySnapshotsShowFlushes,
}

#[derive(Clone, Copy, Debug)]
struct Generation {
    bytes: u64,
    end: Snapshot,
    ended_at: Instant,
    /// Whether the time of day was wrong at its end.
    is_misdated: bool,
    /// Whether it has seen the deletion of a tenth of the keys.
    has_flush: bool,
}

type Verdict = Result<(), &'static str>;

struct Life {
    random: StdRng,
    flaw: Option<Flaw>,
    retention: Retention,
    rules: Rules,
    space: DiskSpace,
    reserve: Option<u64>,
    /// Whether the disk reports that it is full only at a sync, which cannot be repeated.
    fails_at_sync: bool,
    disk_bytes: u64,
    /// What other programs leave of the disk.
    usable_bytes: u64,
    keyspace_bytes: u64,
    log_bytes: u64,
    /// The first stands for the empty store until its generation is removed. The last is live.
    snapshots: Vec<Snapshot>,
    retired: VecDeque<Generation>,
    /// During a mistake, the index that ends the generation with the state before it.
    way_back: Option<u64>,
    peak: Peak,
    shrunk_at: u64,
    /// The ends of the generations with the last flush, and with the last deletion or restart.
    flushed_at: u64,
    disturbed_at: u64,
    now: Instant,
    started_at: Instant,
    snapshot_at: Option<Instant>,
    true_time: SystemTime,
    wrong_time: Option<SystemTime>,
    clock_right_since: Instant,
}

impl Life {
    fn play(seed: u64, flaw: Option<Flaw>) -> Verdict {
        let mut random = StdRng::seed_from_u64(seed);
        let size = (40 * MIB) << random.random_range(0..10);
        let limit = [0, size / 8, size / 2, size * 3][random.random_range(0..4)];
        let time = [HOUR / 6, DAY, DAY, 7 * DAY][random.random_range(0..4)];
        let retention = Retention { time, max_bytes: random.random_bool(0.5).then_some(limit) };
        let usable_bytes = size << random.random_range(1..9);
        let disk_bytes = usable_bytes << random.random_range(0..6);
        let reserve = random.random_bool(0.6).then(|| usable_bytes >> random.random_range(1..12));
        let fails_at_sync = random.random();
        let (now, true_time) = (Instant::now(), SystemTime::UNIX_EPOCH + 20_000 * DAY);
        let mut life = Life {
            random,
            flaw,
            retention,
            rules: Rules::new(retention),
            space: DiskSpace::unwatched(disk_bytes, reserve),
            reserve,
            fails_at_sync,
            disk_bytes,
            usable_bytes,
            keyspace_bytes: 0,
            log_bytes: 0,
            snapshots: vec![Snapshot { index: 0, bytes: 0, written_at: true_time }],
            retired: VecDeque::new(),
            way_back: None,
            peak: Peak::default(),
            shrunk_at: 0,
            flushed_at: 0,
            disturbed_at: 0,
            now,
            started_at: now,
            snapshot_at: None,
            true_time,
            wrong_time: None,
            clock_right_since: now,
        };
        life.prune()?;
        (0..30).try_for_each(|_| life.episode(size))
    }

    fn episode(&mut self, size: u64) -> Verdict {
        let (step, steps) = (size / 32, self.random.random_range(1..64));
        match self.random.random_range(0..9) {
            0..=2 => (0..steps).try_for_each(|_| self.set(step, step)),
            3 => (0..steps * 3).try_for_each(|_| self.set(step, 0)),
            4 => self.delete(1, 100),
            5 => {
                // The deletion of a small key takes more log than the key takes in a snapshot.
                let percent = [1, 30, 100, 200][self.random.random_range(0..4)];
                self.delete(64, self.keyspace_bytes / 64 * percent / 100)
            }
            6 => (0..steps).try_for_each(|_| self.wait(HOUR / 2)),
            7 => {
                let times = [self.true_time + 2 * DAY, self.true_time + 400 * DAY, self.true_time - 2 * DAY];
                self.wrong_time = Some(times[self.random.random_range(0..3)]);
                if self.random.random_bool(0.3) {
                    self.restart()?;
                }
                (0..steps).try_for_each(|_| self.set(step, 0))?;
                self.wrong_time = None;
                self.wait(SECOND)
            }
            _ => self.restart(),
        }
    }

    fn restart(&mut self) -> Verdict {
        (self.rules, self.space) = (Rules::new(self.retention), DiskSpace::unwatched(self.disk_bytes, self.reserve));
        (self.started_at, self.snapshot_at) = (self.now, None);
        (self.shrunk_at, self.disturbed_at) = (self.live().index + 1, self.live().index + 1);
        self.peak = Peak(self.keyspace_bytes);
        self.wait(Duration::ZERO)
    }

    fn set(&mut self, log_bytes: u64, new_bytes: u64) -> Verdict {
        let is_low = self.measure();
        if is_low || log_bytes + new_bytes > self.space.room(is_low).for_growth as u64 {
            return self.wait(SECOND);
        }
        self.keyspace_bytes += new_bytes;
        self.write(log_bytes)
    }

    /// Deletes all keys, or a part of them, as a `FLUSHDB` may.
    fn delete(&mut self, steps: u64, log_bytes: u64) -> Verdict {
        // A slow deletion of a part is like any other load: it can fill `--max-history`.
        let kept = if steps == 1 { self.keyspace_bytes / 4 * self.random.random_range(0..4) } else { 0 };
        // The log of a deletion counts, and its snapshots do not.
        let is_protected = self.retention.max_bytes.is_none_or(|limit| limit > (steps - 1) * log_bytes);
        self.way_back = is_protected.then(|| self.live().index + 1);
        let (before, end) = (self.keyspace_bytes, self.live().index + 1);
        for left in (1..=steps).rev() {
            let is_low = self.measure();
            self.keyspace_bytes -= (self.keyspace_bytes - kept) / left;
            self.disturbed_at = self.live().index + 1;
            if self.keyspace_bytes < before / 10 * 9 && self.disturbed_at == end {
                self.flushed_at = end;
            }
            self.write(log_bytes.min(self.space.room(is_low).for_others as u64))?;
        }
        self.way_back = None;
        Ok(())
    }

    fn write(&mut self, bytes: u64) -> Verdict {
        if self.peak.note(self.keyspace_bytes) {
            self.shrunk_at = self.live().index + 1;
        }
        self.make_room(bytes)?;
        self.log_bytes += bytes;
        self.measure();
        let (stored, since) = (self.stored_bytes(), self.snapshot_at.map(|at| self.now - at));
        let logged = if since.is_some() { self.log_bytes } else { stored };
        if self.space.is_snapshot_due(self.keyspace_bytes as usize, stored as usize, logged as usize, since) {
            self.make_room(self.keyspace_bytes)?;
            let end =
                Snapshot { index: self.live().index + 1, bytes: self.keyspace_bytes, written_at: self.wall_clock() };
            let (is_misdated, has_flush) = (self.wrong_time.is_some(), self.flushed_at == end.index);
            self.retired.push_back(Generation { bytes: stored, end, ended_at: self.now, is_misdated, has_flush });
            self.snapshots.push(end);
            (self.log_bytes, self.snapshot_at) = (0, Some(self.now));
        }
        self.wait(SECOND)
    }

    fn make_room(&mut self, bytes: u64) -> Verdict {
        if !matches!(self.flaw, Some(Flaw::NoRoomBeforeWrites)) {
            while let Some(reason) = self.decide(self.real_space().missing_for(bytes) > 0) {
                self.judge_removal(reason, bytes)?;
                self.remove_oldest();
            }
        }
        while self.free_bytes() < bytes {
            self.decide(true).ok_or("a write finds the disk full")?;
            if self.fails_at_sync {
                return Err("the server ends for the history's sake");
            }
            self.remove_oldest();
        }
        Ok(())
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        self.now += time;
        self.true_time += time;
        if self.wrong_time.is_some() {
            self.clock_right_since = self.now;
        }
        self.measure();
        self.prune()
    }

    fn prune(&mut self) -> Verdict {
        while let Some(reason) = self.decide(self.real_space().missing_bytes() > 0) {
            self.judge_removal(reason, 0)?;
            self.remove_oldest();
        }
        self.judge_bounds()
    }

    fn decide(&mut self, lacks_space: bool) -> Option<Reason> {
        let (bytes, wall_clock, oldest) = (self.history_bytes(), self.wall_clock(), self.retired.front().copied());
        let candidate = oldest.map(|it| Candidate {
            end: it.end.index,
            is_usable: true,
            later_bytes: bytes - it.bytes,
            reclaimable_bytes: bytes,
            lacks_space,
            space: (!matches!(self.flaw, Some(Flaw::OthersGetOnlyTheMargin))).then(|| self.real_space()),
            may_precede_mass_deletion: match self.flaw {
                Some(Flaw::OnlySnapshotsShowFlushes) => shrinks(self.snapshots[0].bytes, it.end.bytes),
                _ => self.snapshots[0].index < self.shrunk_at,
            },
        });
        let (decision, oldest) = (self.rules.decide(candidate, &self.snapshots, self.now, wall_clock), oldest?);
        let looks_old = wall_clock > oldest.end.written_at + self.retention.time;
        match self.flaw {
            Some(Flaw::OwnSizeCounts) if bytes > self.limit() => Some(Reason::Size),
            Some(Flaw::TenthOfDiskStaysFree) if self.free_bytes() < self.disk_bytes / 10 => Some(Reason::Space),
            Some(Flaw::TimeOfDayIsBelieved) if looks_old => Some(Reason::Age),
            Some(Flaw::TwiceTheNeededSpaceStaysFree) if self.free_bytes() < 2 * self.space.needed_bytes() => {
                Some(Reason::Space)
            }
            Some(Flaw::OnlyNewestIsSpared) if bytes > self.limit() && self.retired.len() > 1 => Some(Reason::Size),
            Some(Flaw::ShrinkingSnapshotsCount) if bytes - oldest.bytes >= self.limit() => Some(Reason::Size),
            Some(Flaw::QuarterOfDiskStaysFree) if self.is_rather_full() && !oldest.has_flush => Some(Reason::Space),
            Some(Flaw::NothingGoes) => None,
            _ => decision,
        }
    }

    /// `writing` is the size of the snapshot or the log entries that are about to be stored.
    fn judge_removal(&self, reason: Reason, writing: u64) -> Verdict {
        let oldest = self.retired[0];
        // After a restart, a file's date is all that is known of its age.
        let is_age_unknown = oldest.is_misdated && oldest.ended_at <= self.started_at;
        let may_be_old =
            self.now - oldest.ended_at > self.retention.time || (is_age_unknown && self.now - self.started_at >= HOUR);
        let is_cramped = self.free_bytes() < writing + (64 * MIB).min(self.disk_bytes / 16);
        match reason {
            _ if may_be_old || is_cramped => Ok(()),
            Reason::Age => Err("a young generation goes for its age"),
            Reason::Space if self.crowds_others(oldest.has_flush) => Ok(()),
            _ if self.way_back == Some(oldest.end.index) => Err("a mistake removes its own way back"),
            _ if self.history_bytes() - oldest.bytes < self.limit() => Err("a generation goes early"),
            _ => Ok(()),
        }
    }

    fn judge_bounds(&self) -> Verdict {
        let Some(oldest) = self.retired.front() else { return Ok(()) };
        let shrinking = self.snapshots[1..].windows(2).take_while(|pair| pair[1].bytes < pair[0].bytes);
        let exempt = shrinking.map(|pair| pair[0].bytes).sum::<u64>().min(10 * oldest.end.bytes);
        if (self.history_bytes() - oldest.bytes).saturating_sub(exempt) >= self.limit() {
            return Err("the history is too large");
        }
        let due_at = match oldest.is_misdated {
            true => oldest.ended_at.max(self.started_at) + self.retention.time,
            false => (oldest.ended_at + self.retention.time).max(self.started_at).max(self.clock_right_since),
        };
        if self.now > due_at + 2 * HOUR {
            return Err("the history is too old");
        }
        if self.crowds_others(oldest.end.index <= self.disturbed_at) {
            return Err("the history leaves no room for others");
        }
        let margin = (16 * MIB).min(self.disk_bytes / 32);
        if self.free_bytes() < margin { Err("the history takes the log's margin") } else { Ok(()) }
    }

    fn is_rather_full(&self) -> bool {
        self.free_bytes() < GIB.min(self.disk_bytes / 4)
    }

    /// After a flush, only the later generations count, and only once the keys have stopped shrinking.
    fn crowds_others(&self, has_flush: bool) -> bool {
        let is_deleting = self.snapshots[1..].windows(2).all(|pair| shrinks(pair[0].bytes, pair[1].bytes));
        let counted = match (has_flush, is_deleting) {
            (true, true) => 0,
            (true, false) => self.history_bytes() - self.retired[0].bytes,
            (false, _) => self.history_bytes(),
        };
        self.is_rather_full() && counted > self.free_bytes()
    }

    fn remove_oldest(&mut self) {
        self.retired.pop_front();
        self.snapshots.remove(0);
    }

    /// Returns whether the disk is low on space.
    fn measure(&mut self) -> bool {
        self.space.record(self.free_bytes() + self.history_bytes(), self.log_bytes, self.live().bytes);
        self.space.update(self.keyspace_bytes as usize);
        self.space.is_low_on_space()
    }

    fn limit(&self) -> u64 {
        self.retention.max_bytes.unwrap_or_else(|| 4 * self.snapshots.iter().map(|it| it.bytes).fold(GIB, u64::max))
    }

    fn live(&self) -> Snapshot {
        *self.snapshots.last().expect("the live one stays")
    }

    fn stored_bytes(&self) -> u64 {
        self.live().bytes + self.log_bytes
    }

    fn history_bytes(&self) -> u64 {
        self.retired.iter().map(|it| it.bytes).sum()
    }

    fn free_bytes(&self) -> u64 {
        self.usable_bytes - self.stored_bytes() - self.history_bytes()
    }

    fn real_space(&self) -> Space {
        Space { free: self.free_bytes(), total: self.disk_bytes }
    }

    fn wall_clock(&self) -> SystemTime {
        self.wrong_time.unwrap_or(self.true_time)
    }
}

#[test]
fn the_way_back_stays_and_the_history_is_bounded() {
    for seed in 0..SEEDS {
        assert_eq!(Life::play(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn the_judge_finds_wrong_rules() {
    for (flaw, finding) in [
        (Flaw::OwnSizeCounts, "a mistake removes its own way back"),
        (Flaw::TenthOfDiskStaysFree, "a mistake removes its own way back"),
        (Flaw::TimeOfDayIsBelieved, "a young generation goes for its age"),
        (Flaw::TwiceTheNeededSpaceStaysFree, "a mistake removes its own way back"),
        (Flaw::NoRoomBeforeWrites, "the server ends for the history's sake"),
        (Flaw::OnlyNewestIsSpared, "a generation goes early"),
        (Flaw::ShrinkingSnapshotsCount, "a mistake removes its own way back"),
        (Flaw::NothingGoes, "the history is too large"),
        (Flaw::NothingGoes, "the history is too old"),
        (Flaw::OthersGetOnlyTheMargin, "the history leaves no room for others"),
        (Flaw::QuarterOfDiskStaysFree, "a generation goes early"),
        (Flaw::OnlySnapshotsShowFlushes, "a mistake removes its own way back"),
    ] {
        assert!((0..SEEDS).any(|seed| Life::play(seed, Some(flaw)) == Err(finding)), "{flaw:?}: {finding}");
    }
}

#[test]
fn a_snapshot_would_prune_a_history_that_is_full_or_whose_disk_is() {
    const MIB: u64 = 1 << 20;
    for (hours, retired, live, free, expected) in [
        (24, 0, 200, 5_000, false),
        (24, 60, 39, 5_000, false),
        (24, 60, 40, 5_000, true),
        (24, 0, 1, 64, false),
        (24, 0, 1, 63, true),
        (24, 0, 1_025, 1_024, false),
        (24, 0, 1_025, 1_023, true),
        (0, 0, 1_025, 63, false),
    ] {
        let retention = Retention { time: Duration::from_hours(hours), max_bytes: Some(100 * MIB) };
        assert_eq!(would_prune(retention, retired * MIB, live * MIB, free * MIB), expected, "{retired} {live} {free}");
    }
}
