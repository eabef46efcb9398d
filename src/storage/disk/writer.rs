//! A background thread that writes the log and snapshots, so that clients can be served while the disk is busy.
//!
//! The caller submits numbered jobs. Most jobs write a *batch*: a list of changes to the Raft state. Batches that queue
//! up are written together and synced once (group commit). The thread then wakes the caller, and [`Writer::progress`]
//! tells which jobs are durable.
//!
//! Snapshots are encoded and written a little at a time, between writes to the log. The first failed write or sync ends
//! the thread.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io::ErrorKind;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};

use super::batch::Batch;
use super::directory::{Directory, ValidLog};
use super::errors::Failure;
use super::files::Files;
use super::recovered::SnapshotMeta;

/// [`Writer::submit`] blocks once this many bytes are queued. So a replica with a slow disk pauses instead of running
/// out of memory. If the pause is long, the other replicas regard it as failed.
pub const MAX_WAITING_BYTES: usize = 256 << 20;
/// The size limit for one group commit, in bytes. A batch that exceeds the limit is written on its own.
const MAX_GROUP_COMMIT_BYTES: usize = 16 << 20;
/// How many bytes of a snapshot to write before returning to the log. This amount takes about as long as one sync.
const SNAPSHOT_BYTES_PER_TURN: usize = 512 << 10;
/// During a compaction, each write of n bytes to the log is followed by at least this many times n bytes of the
/// snapshot. So the snapshot is completed before the log has grown much, even under heavy load.
const SNAPSHOT_TO_LOG_RATIO: usize = 3;

/// The pieces of a snapshot. Each one is produced only when it is written.
pub trait Pieces: Iterator<Item = Vec<u8>> + Debug + Send {}

impl<T: Iterator<Item = Vec<u8>> + Debug + Send> Pieces for T {}

/// A background thread that writes a replica's log and snapshots to disk.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    /// The highest job sequence number that has been reported to the caller as durable.
    reported: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The sequence number up to which all submitted jobs are durable.
    pub durable: u64,
    /// The log index of the last snapshot that this writer has made durable, or `None` if there is none.
    pub snapshot: Option<u64>,
    /// Whether a snapshot for log compaction is queued or being written.
    pub is_compacting: bool,
    /// The failure that has ended the writer.
    pub failure: Option<Failure>,
    /// The number of times that batches were synced to the disk.
    pub syncs: u64,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Signalled when a job is submitted, or the thread is asked to stop.
    has_work: Condvar,
    /// Signalled when jobs are taken from a full queue, or the writer has failed.
    has_room: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The queued jobs, each with the sequence number to report as durable once it is done. Jobs that are submitted
    /// together share a number, which must not be reported until all are done. So only the last of them has that
    /// number here; the others have the number of the previous submission.
    jobs: VecDeque<(u64, Job)>,
    /// The total length of the waiting batches, in bytes.
    bytes: usize,
    /// A snapshot for log compaction that the thread has not started to write yet.
    compaction: Option<Compaction>,
    last_number: u64,
    should_stop: bool,
    progress: Progress,
    /// See [`Writer::old_segments`].
    old_segments: Option<u64>,
}

/// A job for the writing thread. Jobs run in the order of submission.
#[derive(Debug)]
pub enum Job {
    /// Make a batch durable.
    Write(Batch),
    /// Raise the format version of the directory. Programs that do not know this version then refuse the directory.
    RaiseFormat(u32),
    /// Write a snapshot that replaces everything written before.
    InstallSnapshot(SnapshotMeta, Box<dyn Pieces>),
}

impl Job {
    /// The length of the job's batch; 0 if it has none.
    pub fn bytes(&self) -> usize {
        match self {
            Job::Write(batch) => batch.bytes(),
            Job::RaiseFormat(_) | Job::InstallSnapshot(..) => 0,
        }
    }
}

/// A snapshot for log compaction. The thread writes it a few pieces at a time, between writes to the log.
#[derive(Debug)]
struct Compaction {
    meta: SnapshotMeta,
    pieces: Box<dyn Pieces>,
    /// The sequence number of the last log write queued before this snapshot. The snapshot is completed only once that
    /// write is durable. Otherwise the snapshot on disk could be ahead of the log.
    after: u64,
    /// The least number of bytes of the snapshot to write for each byte of the log.
    ratio: usize,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics while it holds the lock")
    }

    /// Wakes the writing thread. The lock is released first, because the thread would otherwise wake up only to wait
    /// for the lock.
    fn wake_thread(&self, state: MutexGuard<'_, State>) {
        drop(state);
        self.has_work.notify_one();
    }
}

impl Writer {
    /// Starts the writing thread, which calls `wake` after every change of its [`Progress`], and after every sync of an
    /// unfinished snapshot.
    ///
    /// # Panics
    ///
    /// If the system cannot start another thread.
    pub fn start<F>(directory: Directory<F>, wake: impl Fn() + Send + 'static) -> Writer
    where
        F: Files + Send + 'static,
        F::File: Send,
    {
        Writer::try_start(directory, wake).expect("a thread can be started")
    }

    /// Like [`start`](Self::start).
    ///
    /// # Errors
    ///
    /// If the system cannot start another thread.
    pub fn try_start<F>(directory: Directory<F>, wake: impl Fn() + Send + 'static) -> std::io::Result<Writer>
    where
        F: Files + Send + 'static,
        F::File: Send,
    {
        let shared = Arc::new(Shared::default());
        let thread_shared = Arc::clone(&shared);
        let run = move || {
            let worker = Worker { shared: thread_shared, wake };
            worker.work(directory);
        };
        let thread = thread::Builder::new().name("disk".to_owned()).spawn(run)?;
        Ok(Writer { shared, thread: Some(thread), reported: 0 })
    }

    /// Queues jobs for the writing thread. `number` is their sequence number: `Progress::durable` reaches it once they
    /// are all done.
    ///
    /// Blocks while the queue is full ([`MAX_WAITING_BYTES`]). Does nothing if the writer has failed.
    ///
    /// # Panics
    ///
    /// If the number is not higher than all earlier ones, the last job is not a write, or a batch is longer than
    /// [`Batch::MAX_BYTES`].
    pub fn submit(&self, number: u64, jobs: Vec<Job>) {
        assert!(matches!(jobs.last(), Some(Job::Write(_))));
        assert!(jobs.iter().all(|job| job.bytes() <= Batch::MAX_BYTES));
        let is_full = |it: &mut State| it.bytes >= MAX_WAITING_BYTES && it.progress.failure.is_none();
        let mut state = self.shared.state();
        if is_full(&mut state) {
            log::warn!(target: "leasekv::disk::writer", "pausing: {} MiB are waiting to be written to disk", state.bytes >> 20);
        }
        let state = self.shared.has_room.wait_while(state, is_full);
        let mut state = state.expect("no thread panics while it holds the lock");
        if state.progress.failure.is_some() {
            return;
        }
        let before = std::mem::replace(&mut state.last_number, number);
        assert!(number > before, "number {number} comes after {before}");
        let last = jobs.len() - 1;
        for (at, job) in jobs.into_iter().enumerate() {
            if matches!(job, Job::InstallSnapshot(..)) {
                state.compaction = None;
            }
            state.bytes += job.bytes();
            state.jobs.push_back((if at == last { number } else { before }, job));
        }
        self.shared.wake_thread(state);
    }

    /// Queues a snapshot for log compaction, cancelling any earlier one that is unfinished. The snapshot is written a
    /// few pieces at a time, between writes to the log.
    pub fn compact(&self, meta: SnapshotMeta, pieces: Box<dyn Pieces>) {
        self.compact_with_ratio(meta, pieces, SNAPSHOT_TO_LOG_RATIO);
    }

    /// Like [`compact`](Self::compact), but writes at least `ratio` bytes of the snapshot for each byte of the log. This
    /// slows down the log if the disk has little room for it.
    pub fn compact_with_ratio(&self, meta: SnapshotMeta, pieces: Box<dyn Pieces>, ratio: usize) {
        let mut state = self.shared.state();
        state.progress.is_compacting = true;
        state.compaction =
            Some(Compaction { meta, pieces, after: state.last_number, ratio: ratio.max(SNAPSHOT_TO_LOG_RATIO) });
        self.shared.wake_thread(state);
    }

    /// Returns the sequence number up to which all jobs are durable, or `None` if it is unchanged since the last call.
    ///
    /// # Errors
    ///
    /// If the writer has failed. Any job not yet reported as durable may be lost.
    pub fn newly_durable(&mut self) -> Result<Option<u64>, Failure> {
        let progress = self.progress();
        let is_new = std::mem::replace(&mut self.reported, progress.durable) < progress.durable;
        progress.failure.map_or(Ok(is_new.then_some(progress.durable)), Err)
    }

    pub fn progress(&self) -> Progress {
        self.shared.state().progress.clone()
    }

    /// `None` once the segments before the last durable batch with [`Batch::begin_segment`] are removed. Until then, the
    /// index that a snapshot must cover for that, or 0 if the stored snapshot is enough.
    pub fn old_segments(&self) -> Option<u64> {
        self.shared.state().old_segments
    }

    /// Waits until all submitted jobs are durable or a write fails, and stops the thread. An unfinished snapshot for
    /// log compaction is discarded.
    pub fn close(mut self) -> Progress {
        self.stop();
        self.progress()
    }

    fn stop(&mut self) {
        self.shared.state().should_stop = true;
        self.shared.has_work.notify_one();
        if let Some(thread) = self.thread.take() {
            // `join` fails only if the thread panicked, and a panic has already been recorded as the writer's failure.
            let _ = thread.join();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The writing thread's handle to the shared state. If the thread panics, dropping the handle reports a failure, so
/// that no other thread waits forever.
struct Worker<W: Fn()> {
    shared: Arc<Shared>,
    wake: W,
}

impl<W: Fn()> Drop for Worker<W> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.fail(Failure {
                operation: "continue",
                path: "the data directory".to_owned(),
                kind: ErrorKind::Other,
                message: "the disk writer has panicked".to_owned(),
            });
        }
    }
}

/// The jobs for one iteration of the writer's loop.
#[derive(Debug, Default)]
struct Turn {
    /// The directory's new format version, if it is being upgraded. The version is written first.
    format: Option<u32>,
    /// A snapshot that replaces the log, if any. It is written before the batches.
    snapshot: Option<(SnapshotMeta, Box<dyn Pieces>)>,
    batches: Vec<Batch>,
    /// The sequence number to report as durable once `batches` are synced.
    number: u64,
    /// The total length of the batches, in bytes.
    bytes: usize,
    /// A snapshot for log compaction, if the thread should start writing one in this iteration.
    compaction: Option<Compaction>,
}

impl Turn {
    fn has_room_for(&self, job: &Job) -> bool {
        let may_follow = matches!(job, Job::Write(batch) if !batch.begins_segment);
        self.batches.is_empty() || may_follow && self.bytes + job.bytes() <= MAX_GROUP_COMMIT_BYTES
    }
}

impl State {
    /// Dequeues the jobs for the next group commit.
    fn next_turn(&mut self) -> Turn {
        let mut turn = Turn::default();
        while let Some((number, job)) = self.jobs.pop_front_if(|(_, job)| turn.has_room_for(job)) {
            turn.bytes += job.bytes();
            turn.number = number;
            match job {
                Job::Write(batch) => turn.batches.push(batch),
                Job::RaiseFormat(format) => turn.format = Some(format),
                Job::InstallSnapshot(meta, pieces) => turn.snapshot = Some((meta, pieces)),
            }
        }
        self.bytes -= turn.bytes;
        // Do not start a compaction while a snapshot from the leader (`Job::InstallSnapshot`) is still queued. That job
        // would cancel the compaction, although the compaction's snapshot is the newer one.
        let is_replace = |(_, job): &(u64, Job)| matches!(job, Job::InstallSnapshot(..));
        turn.compaction = self.compaction.take_if(|_| !self.jobs.iter().any(is_replace));
        turn
    }

    fn has_jobs(&self) -> bool {
        !self.jobs.is_empty() || self.compaction.is_some()
    }
}

/// A batch that repeats in the log what a leader's snapshot through `index` says: all earlier entries are void. Recovery
/// does not need it. But a link to the open segment, as in a copy of the [history](super::history), shows the later
/// writes without that snapshot, and their commit index would seem to confirm the void entries.
fn discard_log(index: u64) -> Batch {
    let mut batch = Batch::new();
    batch.truncate_after(0);
    // This one only tells the directory where the log ends.
    batch.truncate_after(index);
    batch
}

impl<W: Fn()> Worker<W> {
    fn work<F: Files>(&self, mut directory: Directory<F>) {
        let mut compaction = None;
        // Whether all obsolete files have been deleted. Deleting a file takes about as long as a write to the log, so
        // each iteration deletes at most one.
        let mut is_tidy = true;
        while let Some(turn) = self.wait(compaction.is_some() || !is_tidy) {
            let bytes = turn.bytes;
            let done = self.take_turn(turn, &mut directory, &mut compaction);
            let done = done.and_then(|()| self.continue_compaction(bytes, &mut directory, &mut compaction));
            match done.and_then(|()| directory.remove_one_obsolete()) {
                Ok(was_any) => is_tidy = !was_any,
                Err(failure) => return self.fail(failure),
            }
            self.shared.state().old_segments = directory.old_segments();
        }
    }

    /// Waits for the next jobs. Returns `None` once the thread has been asked to stop and the queue is empty.
    ///
    /// With `is_busy`, returns at once even without jobs, so that the thread can continue a snapshot or delete files.
    fn wait(&self, is_busy: bool) -> Option<Turn> {
        let mut state = self.shared.state();
        loop {
            if state.should_stop && state.jobs.is_empty() {
                return None;
            }
            if state.has_jobs() || is_busy {
                if state.bytes >= MAX_WAITING_BYTES {
                    self.shared.has_room.notify_all();
                }
                return Some(state.next_turn());
            }
            let woken = self.shared.has_work.wait(state);
            state = woken.expect("no thread panics while it holds the lock");
        }
    }

    fn take_turn<F: Files>(
        &self,
        turn: Turn,
        directory: &mut Directory<F>,
        compaction: &mut Option<Compaction>,
    ) -> Result<(), Failure> {
        if let Some(format) = turn.format {
            directory.raise_format(format)?;
        }
        let begins_segment = turn.batches.first().is_some_and(|batch| batch.begins_segment);
        let mut discarding = turn.snapshot.as_ref().map(|(meta, _)| discard_log(meta.index));
        discarding.iter_mut().for_each(|batch| batch.begins_segment = begins_segment);
        if let Some((meta, pieces)) = turn.snapshot {
            *compaction = None;
            directory.begin_snapshot(&meta)?;
            for piece in pieces {
                self.add_piece(directory, &piece)?;
            }
            directory.commit_snapshot(ValidLog::Nothing)?;
            self.report_snapshot(directory, turn.compaction.is_some());
        }
        if !turn.batches.is_empty() {
            directory.write(discarding.iter().chain(&turn.batches))?;
            if begins_segment {
                self.shared.state().old_segments = directory.old_segments();
            }
            self.report(|progress| {
                progress.durable = turn.number;
                progress.syncs += 1;
            });
        }
        if let Some(next) = turn.compaction {
            directory.begin_snapshot(&next.meta)?;
            *compaction = Some(next);
        }
        Ok(())
    }

    /// Continues writing the snapshot for log compaction, if there is one. The amount grows with `log_bytes`, the size
    /// of the latest log write, so that compaction keeps up.
    fn continue_compaction<F: Files>(
        &self,
        log_bytes: usize,
        directory: &mut Directory<F>,
        compaction: &mut Option<Compaction>,
    ) -> Result<(), Failure> {
        let Some(Compaction { pieces, after, ratio, .. }) = compaction else {
            return Ok(());
        };
        let share = SNAPSHOT_BYTES_PER_TURN.max(ratio.saturating_mul(log_bytes));
        let mut written = 0;
        while written < share {
            if let Some(piece) = pieces.next() {
                written += piece.len();
                self.add_piece(directory, &piece)?;
                continue;
            }
            if self.shared.state().progress.durable >= *after {
                directory.commit_snapshot(ValidLog::EntriesAfter)?;
                *compaction = None;
                self.report_snapshot(directory, false);
            }
            break;
        }
        Ok(())
    }

    /// Wakes the caller after a sync, so that it can tell a long snapshot from a disk that hangs.
    fn add_piece<F: Files>(&self, directory: &mut Directory<F>, piece: &[u8]) -> Result<(), Failure> {
        directory.add_piece(piece)?;
        if directory.has_synced_pieces() {
            (self.wake)();
        }
        Ok(())
    }

    fn report_snapshot<F: Files>(&self, directory: &Directory<F>, is_compacting: bool) {
        let through = directory.snapshot_index();
        let mut state = self.shared.state();
        state.progress.snapshot = Some(through);
        state.progress.is_compacting = is_compacting || state.compaction.is_some();
        drop(state);
        (self.wake)();
    }

    fn report(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.shared.state().progress);
        (self.wake)();
    }

    fn fail(&self, failure: Failure) {
        self.report(|progress| progress.failure = Some(failure));
        self.shared.has_room.notify_all();
    }
}
