//! A property of the [`Writer`], over any order of its jobs and compactions, and any delay of its thread:
//!
//! - The thread never fails on a sound disk, and finishes all jobs and the last snapshot.
//! - Whenever power is lost, the disk has the result of the first n jobs, which include all that were reported as
//!   durable. Its snapshot is at least as new as the reported one, and never ahead of that result's log.
//! - Once the writer reports no old segments, none has an entry from before a durable batch that began a segment.
//!
//! The thread pauses each time that it wakes its caller, and the test acts only during these pauses. So a seed
//! determines what is queued when the thread takes its next turn.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::formats::format;
use super::model::{Change, State, batch};
use super::writing::{TIMEOUT, open, start_stepwise};
use crate::disk::directory::ValidLog;
use crate::disk::files::Files;
use crate::disk::header::{FIRST_FORMAT, LATEST_FORMAT};
use crate::disk::item::HardState;
use crate::disk::recovered::SnapshotMeta;
use crate::disk::simulated::SimulatedDisk;
use crate::disk::writer::{Job, Pieces, Writer};

const SEEDS: u64 = 300;
const STEPS: usize = 30;
/// Two pieces of this size fill a turn of the thread, so a compaction with three stays unfinished while it pauses.
const LONG_PIECE_BYTES: usize = 256 << 10;

struct Run {
    seed: u64,
    rng: Xoshiro256PlusPlus,
    disk: SimulatedDisk,
    /// Precedes `writer`, so that a failed test releases the thread before it waits for its end.
    resume: Sender<()>,
    pauses: Receiver<()>,
    writer: Writer,
    /// The directory's contents and format after each job, as if there were no compactions.
    results: Vec<(State, u32)>,
    /// For each sequence number, the position in `results` after its last job.
    ends: Vec<usize>,
    compactions: BTreeMap<u64, (SnapshotMeta, Vec<u8>)>,
    /// The index of the newest snapshot of either kind. As in Raft, no entry up to it is replaced.
    snapshot_index: u64,
    /// The position in `results` of each batch that begins a segment.
    segment_starts: Vec<usize>,
    checked_erasures: usize,
}

impl Run {
    fn start(seed: u64) -> Run {
        let disk = SimulatedDisk::new(seed);
        let (writer, pauses, resume) = start_stepwise(&disk);
        let mut run = Run {
            seed,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            disk,
            resume,
            pauses,
            writer,
            results: vec![(State::default(), FIRST_FORMAT)],
            ends: vec![0],
            compactions: BTreeMap::new(),
            snapshot_index: 0,
            segment_starts: Vec::new(),
            checked_erasures: 0,
        };
        run.submit(0);
        run.pauses.recv_timeout(TIMEOUT).expect("the first sync");
        run
    }

    fn last_index(&self) -> u64 {
        self.results.last().expect("there is one from the start").0.last_index()
    }

    /// Adds the result of the next job.
    fn expect(&mut self, change: impl FnOnce(&mut State, &mut u32)) {
        let (mut state, mut format) = self.results.last().expect("there is one from the start").clone();
        change(&mut state, &mut format);
        self.results.push((state, format));
    }

    /// Appends or replaces some entries. Each write has its own term, so that no two results are equal.
    fn write(&mut self) -> Job {
        let (term, end) = (self.results.len() as u64, self.last_index());
        let kept = if self.rng.random_bool(0.2) { self.rng.random_range(self.snapshot_index..=end) } else { end };
        let mut changes =
            vec![Change::HardState(HardState { term, vote: None, incarnation: 0 }), Change::TruncateAfter(kept)];
        for index in kept + 1..kept + self.rng.random_range(1..5) {
            changes.push(Change::Entry(index, term, vec![term as u8; self.rng.random_range(0..2_000)]));
        }
        self.expect(|state, _| changes.iter().for_each(|change| state.apply(change)));
        let mut batch = batch(&changes);
        if self.rng.random_bool(0.1) {
            batch.begin_segment();
            self.segment_starts.push(term as usize);
        }
        Job::Write(batch)
    }

    fn raise_format(&mut self) -> Job {
        let (_, present) = self.results.last().expect("there is one from the start");
        let raised = LATEST_FORMAT.min(present + 1);
        self.expect(|_, format| *format = raised);
        Job::RaiseFormat(raised)
    }

    /// A snapshot from the leader, which may end before or after the log's last entry.
    fn install_snapshot(&mut self) -> Job {
        let (meta, bytes, pieces) = self.next_snapshot(self.last_index() + 3, 10);
        self.expect(|state, _| state.snapshot(meta.clone(), bytes, ValidLog::Nothing));
        Job::InstallSnapshot(meta, pieces)
    }

    fn compact(&mut self) {
        if self.snapshot_index < self.last_index() {
            let piece_bytes = if self.rng.random_bool(0.2) { LONG_PIECE_BYTES } else { 10 };
            let (meta, bytes, pieces) = self.next_snapshot(self.last_index(), piece_bytes);
            self.compactions.insert(meta.index, (meta.clone(), bytes));
            self.writer.compact(meta, pieces);
        }
    }

    fn next_snapshot(&mut self, max_index: u64, piece_bytes: usize) -> (SnapshotMeta, Vec<u8>, Box<dyn Pieces>) {
        self.snapshot_index = self.rng.random_range(self.snapshot_index + 1..=max_index);
        let meta = SnapshotMeta { index: self.snapshot_index, term: 1, extra: Vec::new() };
        let pieces = vec![vec![meta.index as u8; piece_bytes]; 3];
        (meta, pieces.concat(), Box::new(pieces.into_iter()))
    }

    /// Submits `count` jobs of any kind, and the write that must follow them.
    fn submit(&mut self, count: usize) {
        let kinds = [Run::write, Run::raise_format, Run::install_snapshot];
        let mut jobs = Vec::new();
        for _ in 0..count {
            let kind = kinds[self.rng.random_range(0..kinds.len())];
            jobs.push(kind(self));
        }
        jobs.push(self.write());
        self.writer.submit(self.ends.len() as u64, jobs);
        self.ends.push(self.results.len() - 1);
    }

    /// Lets the thread run until its next pause. Returns `false` if it has nothing to do.
    fn advance(&mut self) -> bool {
        let progress = self.writer.progress();
        if progress.durable + 1 == self.ends.len() as u64 && !progress.is_compacting {
            return false;
        }
        self.resume.send(()).expect("the thread waits");
        assert!(self.pauses.recv_timeout(TIMEOUT).is_ok(), "seed {}: it stays at {progress:?}", self.seed);
        self.check_power_loss();
        self.check_erasure();
        true
    }

    fn check_erasure(&mut self) {
        let durable = self.ends[self.writer.progress().durable as usize];
        let start = self.segment_starts.iter().rfind(|start| **start <= durable);
        let (Some(&start), None) = (start, self.writer.old_segments()) else { return };
        for name in self.disk.list().expect("a sound disk").iter().filter(|name| name.starts_with("log-")) {
            // An entry repeats its term, which is its position in `results`.
            let is_old = |run: &[u8]| run.len() > 32 && (1..start).contains(&run[0].into());
            let bytes = self.disk.read(name).expect("a sound disk");
            assert!(!bytes.chunk_by(u8::eq).any(is_old), "seed {}: {name} has an old entry", self.seed);
        }
        self.checked_erasures += 1;
    }

    fn check_power_loss(&mut self) {
        let (seed, progress) = (self.seed, self.writer.progress());
        assert_eq!(progress.failure, None, "seed {seed}");
        let copy = self.disk.copy(self.rng.random());
        copy.lose_power();
        let (found, found_format) = (open(&copy).1, format(&copy).expect("a header"));
        assert!(found.snapshot_index() >= progress.snapshot.unwrap_or(0), "seed {seed}: the snapshot is lost");
        let is_found = |(state, format): &(State, u32)| {
            let mut state = state.clone();
            if let Some((meta, bytes)) = self.compactions.get(&found.snapshot_index())
                && (state.snapshot_index() + 1..=state.last_index()).contains(&meta.index)
            {
                state.snapshot(meta.clone(), bytes.clone(), ValidLog::EntriesAfter);
            }
            // A format may be raised before the jobs that precede it.
            state == found && *format <= found_format
        };
        let possible = &self.results[self.ends[progress.durable as usize]..];
        assert!(possible.iter().any(is_found), "seed {seed}: no jobs have this result at {progress:?}");
    }
}

#[test]
fn in_any_order_of_jobs_and_compactions_all_finish_and_the_disk_has_a_prefix() {
    let mut checked_erasures = 0;
    for seed in 0..SEEDS {
        let mut run = Run::start(seed);
        for _ in 0..STEPS {
            match run.rng.random_range(0..10) {
                0..2 => run.submit(0),
                kind @ 2..4 => run.submit(kind - 1),
                4..6 => run.compact(),
                _ => _ = run.advance(),
            }
        }
        while run.advance() {}
        assert_eq!(run.writer.progress().snapshot.unwrap_or(0), run.snapshot_index, "seed {seed}");
        checked_erasures += run.checked_erasures;
    }
    assert!(checked_erasures > 50, "{checked_erasures}");
}
