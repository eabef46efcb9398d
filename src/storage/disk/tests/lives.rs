//! Crashes and restarts a replica several times on one simulated disk. A seed determines all writes and faults.
//!
//! After each restart, the directory must contain all data that was reported as durable, and no data that was never
//! written.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::model::{self, Change, State, batch};
use crate::disk::batch::Batch;
use crate::disk::directory::{Directory, ValidLog};
use crate::disk::errors::OpenError;
use crate::disk::item::HardState;
use crate::disk::recovered::SnapshotMeta;
use crate::disk::settings::Settings;
use crate::disk::simulated::{Faults, SimulatedDisk};

const LIVES: u64 = 6;
const MAX_STEPS: u64 = 25;

/// Event counters for the whole test.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) opened: u64,
    pub(super) torn: u64,
    /// The number of times that opening the directory failed because of an injected bit flip.
    pub(super) refused: u64,
    pub(super) writes: u64,
    /// The number of times that a write survived a crash although it had not been reported as durable.
    pub(super) survived: u64,
    pub(super) snapshots: u64,
    pub(super) full: u64,
    pub(super) failed: u64,
    pub(super) cut_segments: u64,
}

struct Lives {
    rng: Xoshiro256PlusPlus,
    disk: SimulatedDisk,
    settings: Settings,
    /// The state that is certainly durable.
    durable: State,
    /// The state to expect after a crash if the interrupted write did reach the disk. If it did not, expect `durable`.
    maybe_durable: Option<State>,
    /// The snapshot that is being written.
    writing: Option<(SnapshotMeta, Vec<u8>)>,
    counts: Counts,
}

/// Runs one random test: repeatedly opens a data directory, writes to it, and crashes. `seed` determines all choices.
///
/// # Errors
///
/// If data was lost, if data appeared that was never written, or if a healthy directory could not be opened.
pub(super) fn play(seed: u64) -> Result<Counts, String> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let settings = Settings::with_segment_bytes(rng.random_range(200..6_000));
    let mut lives = Lives {
        disk: SimulatedDisk::new(rng.random()),
        rng,
        settings,
        durable: State::default(),
        maybe_durable: None,
        writing: None,
        counts: Counts::default(),
    };
    for life in 0..LIVES {
        let at = |message: String| format!("seed {seed}, life {life}: {message}");
        let directory = lives.open().map_err(at)?;
        lives.live(directory);
        match lives.rng.random_bool(0.7) {
            true => lives.disk.lose_power(),
            false => lives.disk.kill(),
        }
    }
    let last = lives.open();
    last.map_err(|message| format!("seed {seed}, at the end: {message}"))?;
    Ok(lives.counts)
}

impl Lives {
    /// Opens the directory and checks its contents. Random disk faults are injected here too; if one makes the attempt
    /// fail, tries again.
    fn open(&mut self) -> Result<Directory<SimulatedDisk>, String> {
        loop {
            let mut faults = Faults::default();
            match self.rng.random_range(0..8) {
                0 => faults.stop_at = Some(self.rng.random_range(1..10)),
                1 => faults.fail_at = Some(self.rng.random_range(1..10)),
                _ => {}
            }
            self.disk.set_faults(faults);
            let flips = self.rng.random_bool(0.1);
            if flips {
                self.disk.flip_a_read(self.rng.random_range(0..4));
            }
            let opened = model::open(&self.disk, self.settings.clone());
            match opened {
                Ok((directory, found, torn)) => {
                    self.disk.set_faults(Faults::default());
                    self.counts.opened += 1;
                    self.counts.torn += u64::from(torn.is_some());
                    if self.maybe_durable.as_ref() == Some(&found) {
                        self.counts.survived += 1;
                        self.durable = found;
                    } else if self.durable != found {
                        return Err(self.difference(&found));
                    }
                    self.maybe_durable = None;
                    return Ok(directory);
                }
                Err(OpenError::Io { .. }) if faults != Faults::default() => {}
                Err(OpenError::Damaged(_) | OpenError::Foreign { .. }) if flips => {
                    self.counts.refused += 1;
                }
                Err(error) => return Err(error.to_string()),
            }
            match self.rng.random() {
                true => self.disk.lose_power(),
                false => self.disk.kill(),
            }
        }
    }

    fn difference(&self, found: &State) -> String {
        let shown = |state: &State| {
            let entries: Vec<(u64, usize)> =
                (state.log.iter()).map(|(&index, (_, bytes))| (index, bytes.len())).collect();
            let snapshot = state.snapshot.as_ref().map(|(about, _)| about.index);
            let State { hard_state, metadata, .. } = state;
            format!("{hard_state:?}, kept {metadata:?}, snapshot {snapshot:?}, {entries:?}")
        };
        let maybe = self.maybe_durable.as_ref().map(shown);
        format!("found {}\n  expected {}\n  or {maybe:?}", shown(found), shown(&self.durable))
    }

    /// Writes random changes and snapshots, for a random number of steps or until a write fails.
    fn live(&mut self, mut directory: Directory<SimulatedDisk>) {
        self.writing = None;
        let mut faults = Faults::default();
        match self.rng.random_range(0..6) {
            0 => faults.fail_at = Some(self.rng.random_range(1..60)),
            1 => {
                let free = self.rng.random_range(0..20_000);
                faults.capacity_bytes = Some(self.disk.used() + free);
            }
            2 => {}
            _ => faults.stop_at = Some(self.rng.random_range(1..60)),
        }
        self.disk.set_faults(faults);
        for _ in 0..self.rng.random_range(0..MAX_STEPS) {
            let segments = self.segments();
            let result = match self.rng.random_range(0..10) {
                0..7 => self.write(&mut directory),
                _ => self.step_snapshot(&mut directory),
            };
            self.counts.cut_segments += u64::from(self.segments() < segments);
            if let Err(failure) = result {
                let is_full = failure.kind == std::io::ErrorKind::StorageFull;
                self.counts.full += u64::from(is_full);
                self.counts.failed += u64::from(!is_full && !self.disk.is_stopped());
                return;
            }
        }
    }

    fn segments(&self) -> usize {
        let lengths = self.disk.lengths();
        lengths.iter().filter(|(name, _)| name.starts_with("log-")).count()
    }

    fn write(&mut self, directory: &mut Directory<SimulatedDisk>) -> Result<(), crate::disk::Failure> {
        let mut state = self.durable.clone();
        let mut batches: Vec<Batch> = Vec::new();
        for _ in 0..self.rng.random_range(1..4) {
            let changes: Vec<Change> = (0..self.rng.random_range(1..5))
                .map(|_| {
                    let change = self.random_change(&state);
                    state.apply(&change);
                    change
                })
                .collect();
            batches.push(batch(&changes));
        }
        self.maybe_durable = Some(state.clone());
        directory.write(&batches)?;
        self.counts.writes += 1;
        self.durable = state;
        self.maybe_durable = None;
        Ok(())
    }

    fn random_change(&mut self, state: &State) -> Change {
        let rng = &mut self.rng;
        let (through, last) = (state.snapshot_index(), state.last_index());
        match rng.random_range(0..11) {
            10 => {
                let length = rng.random_range(0..20);
                let bytes = bytes(rng, length);
                Change::Metadata(rng.random_range(0..3), bytes)
            }
            0 => Change::HardState(HardState {
                term: rng.random_range(0..1_000),
                vote: rng.random_bool(0.7).then(|| rng.random()),
                incarnation: rng.random(),
            }),
            1 => Change::TruncateAfter(rng.random_range(through..=last)),
            kind => {
                let index = match kind {
                    2 => rng.random_range(through + 1..=last + 1),
                    _ => last + 1,
                };
                let length = match rng.random_range(0..4) {
                    0 => rng.random_range(0..2_000),
                    _ => rng.random_range(0..60),
                };
                let bytes = bytes(rng, length);
                Change::Entry(index, rng.random_range(0..1_000), bytes)
            }
        }
    }

    /// Begins, continues or finishes a snapshot.
    fn step_snapshot(&mut self, directory: &mut Directory<SimulatedDisk>) -> Result<(), crate::disk::Failure> {
        let rng = &mut self.rng;
        let Some((_, written)) = &mut self.writing else {
            let length = rng.random_range(0..30);
            let through = self.durable.snapshot_index();
            let meta = SnapshotMeta {
                // The index may be past the end of the log, as happens when a snapshot comes from the leader.
                index: rng.random_range(through + 1..=self.durable.last_index() + 3),
                term: rng.random_range(0..1_000),
                extra: bytes(rng, length),
            };
            self.writing = Some((meta.clone(), Vec::new()));
            return directory.begin_snapshot(&meta);
        };
        match rng.random_range(0..5) {
            0 => {
                self.writing = None;
                directory.abort_snapshot()
            }
            1..3 => {
                let length = rng.random_range(0..3_000);
                let piece = bytes(rng, length);
                written.extend_from_slice(&piece);
                directory.add_piece(&piece)
            }
            kind => {
                let valid = match kind {
                    3 => ValidLog::Nothing,
                    _ => ValidLog::EntriesAfter,
                };
                let mut state = self.durable.clone();
                let (meta, written) = self.writing.take().expect("it was begun");
                state.snapshot(meta, written, valid);
                self.maybe_durable = Some(state.clone());
                directory.finish_snapshot(valid)?;
                self.counts.snapshots += 1;
                self.durable = state;
                self.maybe_durable = None;
                Ok(())
            }
        }
    }
}

/// Returns random bytes. Sometimes the result ends in a run of zeros, to test that recovery does not mistake such data
/// for unwritten space.
fn bytes(rng: &mut Xoshiro256PlusPlus, length: usize) -> Vec<u8> {
    let mut bytes: Vec<u8> = (0..length).map(|_| rng.random()).collect();
    if length > 0 && rng.random_bool(0.3) {
        let start = rng.random_range(0..length);
        bytes[start..].fill(0);
    }
    bytes
}
