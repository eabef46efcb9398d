//! A replica's disk in the simulator. The real storage code runs on top of simulated files, which can lose data, tear
//! writes and fail.
//!
//! A sync takes some time, and takes effect when it ends. Writes that arrive meanwhile are batched into the next sync.
//! After a crash during a sync, only some of the writes are on the disk.
//!
//! Whenever the replica starts, the recovered data is checked. It must contain all synced writes. Beyond those, it may
//! contain only writes that were pending at the crash.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::{Rng, RngExt};

use crate::consensus::image::StorageImage;
use crate::consensus::snapshot::Snapshot;
use crate::consensus::{Members, Restored, Write};
use crate::disk::simulated::{Faults, SimulatedDisk};
use crate::disk::{Batch, Directory, DirectoryOwner, Failure, Job, OpenError, Settings, SnapshotMeta, ValidLog};
use crate::stored::codec::Storable;
use crate::stored::jobs;
use crate::stored::opening::{self, Recoverable, Recovered, RecoveryOptions};

type Millis = std::ops::RangeInclusive<f64>;

/// The usual duration of a sync, in milliseconds. It is typical of an SSD.
const SYNC: Millis = 0.1..=1.0;
/// The duration of a slow sync, in milliseconds.
const SLOW_SYNC: Millis = 5.0..=60.0;
/// The duration of a stuck sync, in milliseconds.
const STUCK_SYNC: Millis = 1_000.0..=4_000.0;
/// The delay before a replica is restarted after a fatal disk fault, in milliseconds. It simulates a process
/// supervisor.
const RESTART_DELAY: Millis = 100.0..=500.0;
/// The range of log segment sizes, in bytes. The sizes are small, so that even a short run rotates segments often.
const SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 2_000..=60_000;
/// How many bytes of committed entries a restarted replica keeps in its log. Older entries are compacted during
/// recovery. The value is small, so that simulations exercise this compaction.
const LOG_BYTES: usize = 500;
/// The probability that a replica crashes again during recovery.
const RECOVERY_CRASH_PROBABILITY: f64 = 0.1;

/// The probabilities of simulated disk faults. Each applies to one sync or to one startup.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct DiskFaults {
    /// The share of syncs that take 5 to 60 ms.
    pub slow: f64,
    /// The share of syncs that take 1 to 4 s.
    pub stuck: f64,
    /// The share of syncs that fail with an I/O error. The replica then exits.
    pub fail: f64,
    /// The share of syncs that find the disk full. The replica then exits.
    pub full: f64,
    /// The probability that a replica reads a flipped bit at startup. It may then fail to start.
    pub flip: f64,
}

/// A queued disk operation.
#[derive(Clone, Debug)]
pub enum DiskOp<C> {
    /// A write of Raft state, with the caller's own metadata (such as an encoded commit index).
    Write(Write<C>, Vec<u8>),
    /// A write of a snapshot that the replica took of its own state. Log entries at higher indexes are kept.
    Snapshot(Snapshot),
    /// Caller-defined metadata to store in the directory, as key-value pairs.
    Metadata(BTreeMap<u8, Vec<u8>>),
    /// An upgrade of the data directory to this format version.
    RaiseFormat(u32),
}

/// A simulated disk that holds one replica's data directory.
#[derive(Debug)]
pub struct Disk<C> {
    files: SimulatedDisk,
    members: Members,
    settings: Settings,
    faults: DiskFaults,
    /// The usual duration of a sync, in milliseconds.
    sync_ms: Millis,
    /// The replica's directory, while the replica runs.
    directory: Option<Directory<SimulatedDisk>>,
    /// The time at which the replica will restart, if it has exited because of a disk fault.
    restart_at: Option<Duration>,
    /// The sync in progress: when it will finish, and the writes that it makes durable.
    in_flight: Option<(Duration, Vec<DiskOp<C>>)>,
    waiting: Vec<DiskOp<C>>,
    /// The highest on-disk format version that the replica has requested since it started.
    format: u32,
    /// The data that is certainly durable.
    durable: StorageImage<C>,
    /// The writes that were pending at the last crash. Any prefix of this list may have reached the disk.
    maybe_durable: Vec<DiskOp<C>>,
}

/// A backup of a replica's data directory, used to simulate a restore of outdated data.
#[derive(Clone, Debug)]
pub struct OldCopy<C> {
    files: SimulatedDisk,
    durable: StorageImage<C>,
    maybe_durable: Vec<DiskOp<C>>,
}

/// The result of reading the directory when a replica starts.
#[derive(Debug)]
pub enum StartOutcome<C, S> {
    /// `Recovered(state, metadata)`: recovery succeeded. `state` is `None` if the replica had stored no Raft state.
    Recovered(Option<Box<Recovered<C, S>>>, BTreeMap<u8, Vec<u8>>),
    /// Opening the directory failed with this error message. The replica cannot start this time.
    Refused(String),
    /// Recovery revealed a bug: it lost durable data, found data that was never written, or failed although no read
    /// fault was injected.
    Broken(String),
}

impl<C: Storable> Disk<C> {
    /// Creates a disk with a new data directory. If `settings` is `None`, log segments are small, so that the run
    /// exercises segment rotation.
    pub fn new(members: Members, faults: DiskFaults, settings: Option<Settings>, rng: &mut impl Rng) -> Disk<C> {
        let files = SimulatedDisk::new(rng.random());
        let drawn = Settings::with_segment_bytes(rng.random_range(SEGMENT_BYTES));
        let settings = settings.unwrap_or(drawn);
        let mut disk = Disk {
            files,
            members,
            settings,
            faults,
            sync_ms: SYNC,
            directory: None,
            restart_at: None,
            in_flight: None,
            waiting: Vec::new(),
            format: 0,
            durable: StorageImage::default(),
            maybe_durable: Vec::new(),
        };
        let opened = disk.open_directory();
        disk.directory = Some(opened.expect("an empty disk can be used").0);
        disk
    }

    fn open_directory(&self) -> Result<(Directory<SimulatedDisk>, crate::disk::RecoveredMetadata), OpenError> {
        let (files, settings) = (self.files.clone(), self.settings.clone());
        Directory::open_in(files, self.owner(), settings, |_| Ok(()))
    }

    fn owner(&self) -> DirectoryOwner {
        opening::directory_owner(self.members.own_id(), self.members.peers())
    }

    /// Disables all faults and slow syncs from now on.
    pub fn clear_faults(&mut self) {
        self.faults = DiskFaults::default();
        self.sync_ms = SYNC;
    }

    /// Sets the probabilities of disk faults from now on.
    pub fn set_faults(&mut self, faults: DiskFaults) {
        self.faults = faults;
    }

    /// Sets the duration of a normal sync to `sync`, with 20 % jitter either way.
    pub fn set_sync_duration(&mut self, sync: Duration) {
        let ms = sync.as_secs_f64() * 1e3;
        self.sync_ms = ms * 0.8..=ms * 1.2;
    }

    /// Queues a write and a snapshot for the next sync. Both are optional.
    /// - `write`: changes to the Raft state, and encoded metadata to store with them, such as a commit index.
    /// - `snapshot`: returns the snapshot to save. It is not called while an earlier snapshot is still being saved.
    pub fn submit(
        &mut self,
        now: Duration,
        write: Option<(Write<C>, Vec<u8>)>,
        snapshot: impl FnOnce() -> Option<Snapshot>,
        rng: &mut impl Rng,
    ) {
        self.waiting.extend(write.map(|(write, attachment)| DiskOp::Write(write, attachment)));
        let is_copying = |work: &DiskOp<C>| matches!(work, DiskOp::Snapshot(_));
        let in_flight = self.in_flight.iter().flat_map(|(_, works)| works);
        if !in_flight.chain(&self.waiting).any(is_copying) {
            self.waiting.extend(snapshot().map(DiskOp::Snapshot));
        }
        self.start_sync(now, rng);
    }

    /// Queues an upgrade of the data directory's format version. It takes effect before any write that is queued later.
    pub fn raise_format(&mut self, format: u32) {
        if format > self.format {
            self.format = format;
            self.waiting.push(DiskOp::RaiseFormat(format));
        }
    }

    /// Queues caller-defined metadata for the sync of the next [`submit`](Self::submit). Each value overwrites the one
    /// stored under the same key.
    pub fn queue_metadata(&mut self, values: BTreeMap<u8, Vec<u8>>) {
        self.waiting.push(DiskOp::Metadata(values));
    }

    fn start_sync(&mut self, now: Duration, rng: &mut impl Rng) {
        if self.in_flight.is_some() || self.waiting.is_empty() || self.directory.is_none() {
            return;
        }
        let takes = match rng.random::<f64>() {
            chance if chance < self.faults.stuck => STUCK_SYNC,
            chance if chance < self.faults.stuck + self.faults.slow => SLOW_SYNC,
            _ => self.sync_ms.clone(),
        };
        let ops = std::mem::take(&mut self.waiting);
        self.in_flight = Some((now + draw(takes, rng), ops));
    }

    /// The time of the next event: the end of the current sync, or the replica's restart. [`Duration::MAX`] if there is
    /// none.
    pub fn next_event_at(&self) -> Duration {
        let ends_at = self.in_flight.as_ref().map(|(at, _)| *at);
        ends_at.or(self.restart_at).unwrap_or(Duration::MAX)
    }

    /// Whether the replica has exited because of a disk fault, and is waiting for its automatic restart.
    pub fn is_awaiting_restart(&self) -> bool {
        self.restart_at.is_some()
    }

    /// Completes the current sync. Returns the writes that it has made durable.
    ///
    /// # Errors
    ///
    /// If the disk has failed. The replica must then exit.
    pub fn end_sync(&mut self, now: Duration, rng: &mut impl Rng) -> Result<Vec<DiskOp<C>>, Failure> {
        let (_, ops) = self.in_flight.take().unwrap_or_default();
        let mut faults = Faults::default();
        let roll: f64 = rng.random();
        if roll < self.faults.fail {
            faults.fail_at = Some(rng.random_range(1..=3));
        } else if roll < self.faults.fail + self.faults.full {
            faults.capacity_bytes = Some(self.files.used() + rng.random_range(0..200));
        }
        self.files.set_faults(faults);
        let result = self.execute(&ops);
        self.files.set_faults(Faults::default());
        if let Err(failure) = result {
            self.maybe_durable = ops;
            self.maybe_durable.append(&mut self.waiting);
            self.close_abruptly(rng);
            self.restart_at = Some(now + draw(RESTART_DELAY, rng));
            return Err(failure);
        }
        apply_to_image(&mut self.durable, &ops);
        self.start_sync(now, rng);
        Ok(ops)
    }

    /// Executes the disk operations `ops`. Adjacent writes are combined into one batch.
    fn execute(&mut self, ops: &[DiskOp<C>]) -> Result<(), Failure> {
        let directory = self.directory.as_mut().expect("a running replica has an open directory");
        let mut batches: Vec<Batch> = Vec::new();
        for op in ops {
            let jobs = match op {
                DiskOp::Write(write, attachment) => jobs::jobs(write, attachment),
                DiskOp::Metadata(values) => {
                    values.iter().map(|(number, value)| jobs::set_metadata(*number, value)).collect()
                }
                DiskOp::RaiseFormat(format) => vec![Job::RaiseFormat(*format)],
                DiskOp::Snapshot(snapshot) => {
                    write_all(directory, &mut batches)?;
                    write_snapshot(
                        directory,
                        &jobs::snapshot_meta(snapshot),
                        jobs::pieces(snapshot),
                        ValidLog::EntriesAfter,
                    )?;
                    continue;
                }
            };
            for job in jobs {
                if !matches!(job, Job::Write(_)) {
                    write_all(directory, &mut batches)?;
                }
                match job {
                    Job::Write(batch) => batches.push(batch),
                    Job::InstallSnapshot(about, pieces) => {
                        write_snapshot(directory, &about, pieces, ValidLog::Nothing)?
                    }
                    Job::RaiseFormat(format) => directory.raise_format(format)?,
                }
            }
        }
        write_all(directory, &mut batches)
    }

    /// Simulates a clean shutdown of the replica. Returns the writes that were still pending, which are now durable.
    pub fn shut_down(&mut self) -> Vec<DiskOp<C>> {
        let (_, mut ops) = self.in_flight.take().unwrap_or_default();
        ops.append(&mut self.waiting);
        self.restart_at = None;
        if self.directory.is_some() {
            self.execute(&ops).expect("no disk faults are injected here");
            apply_to_image(&mut self.durable, &ops);
        }
        self.directory = None;
        self.files.kill();
        ops
    }

    /// Simulates a crash: at random, either the process is killed or the power fails. Any prefix of the pending writes
    /// may survive.
    pub fn crash(&mut self, rng: &mut impl Rng) {
        self.restart_at = None;
        let (_, mut ops) = self.in_flight.take().unwrap_or_default();
        ops.append(&mut self.waiting);
        if self.directory.is_some() {
            let calls = 4 * ops.len().min(4) as u64 + 2;
            self.files.set_faults(Faults { stop_at: Some(rng.random_range(1..=calls)), ..Faults::default() });
            // An error is expected here: the simulated crash may interrupt these writes.
            let _ = self.execute(&ops);
            self.maybe_durable = ops;
        }
        self.close_abruptly(rng);
    }

    /// Closes the directory abruptly. Half of the time this also simulates a power loss, which may lose unsynced data.
    fn close_abruptly(&mut self, rng: &mut impl Rng) {
        self.directory = None;
        match rng.random() {
            true => self.files.lose_power(),
            false => self.files.kill(),
        }
    }

    /// Empties the directory.
    pub fn wipe(&mut self, rng: &mut impl Rng) {
        self.files = SimulatedDisk::new(rng.random());
        self.durable = StorageImage::default();
        self.maybe_durable.clear();
    }

    /// Copies the directory. The replica must not be running.
    pub fn copy(&self, rng: &mut impl Rng) -> OldCopy<C> {
        OldCopy {
            files: self.files.copy(rng.random()),
            durable: self.durable.clone(),
            maybe_durable: self.maybe_durable.clone(),
        }
    }

    /// A handle to the directory's files as they change, and their owner.
    pub fn files(&self) -> (SimulatedDisk, DirectoryOwner) {
        (self.files.clone(), self.owner())
    }

    /// Replaces the directory by an old copy. The replica must not be running.
    pub fn restore(&mut self, copy: OldCopy<C>) {
        OldCopy { files: self.files, durable: self.durable, maybe_durable: self.maybe_durable } = copy;
    }

    /// Recovers the replica's state from its data directory, and rebuilds the state machine in `store`, which must be
    /// empty. Sometimes simulates a crash during recovery, and then recovers again.
    pub fn start<S: Recoverable<C>>(&mut self, now: Duration, store: S, rng: &mut impl Rng) -> StartOutcome<C, S> {
        self.restart_at = None;
        self.format = 0;
        while rng.random_bool(RECOVERY_CRASH_PROBABILITY) {
            self.files.set_faults(Faults { stop_at: Some(rng.random_range(1..=6)), ..Faults::default() });
            let _ = self.open_directory();
            self.close_abruptly(rng);
        }
        let may_be_misread = rng.random_bool(self.faults.flip);
        if may_be_misread {
            self.files.flip_a_read(rng.random_range(0..4));
        }
        let starting =
            RecoveryOptions { owner: self.owner(), members: self.members.clone(), store, log_bytes: LOG_BYTES };
        let opened = opening::read(self.files.clone(), self.settings.clone(), starting);
        let (directory, contents) = match opened {
            Ok(opened) => opened,
            // No read error was injected, so this failure is a bug: recovery must succeed after any crash.
            Err(problem) if !may_be_misread => return StartOutcome::Broken(problem),
            Err(problem) => {
                self.files.kill();
                self.restart_at = Some(now + draw(RESTART_DELAY, rng));
                return StartOutcome::Refused(problem);
            }
        };
        self.files.set_faults(Faults::default());
        self.directory = Some(directory);
        let found = contents.recovered.as_ref().map(|it| it.consensus.clone());
        let mut image = self.durable.clone();
        let maybe_durable = std::mem::take(&mut self.maybe_durable);
        let mut rest = maybe_durable.iter();
        while !is_same(&image, found.as_ref()) {
            match rest.next() {
                Some(op) => apply_to_image(&mut image, std::slice::from_ref(op)),
                None => return StartOutcome::Broken(self.difference(found.as_ref())),
            }
        }
        self.durable = image;
        StartOutcome::Recovered(contents.recovered.map(Box::new), contents.metadata)
    }

    fn difference(&self, found: Option<&Restored<C>>) -> String {
        let durable = self.durable.restored();
        let shown = |it: Option<&Restored<C>>| match it {
            Some(it) => {
                format!("{:?}, a log from {} through {}", it.hard_state, it.base().index.next(), it.last_index())
            }
            None => "nothing".to_owned(),
        };
        format!("{} starts with {}, and {} was durable", self.members.own_id(), shown(found), shown(durable.as_ref()))
    }
}

fn draw(range: Millis, rng: &mut impl Rng) -> Duration {
    Duration::from_secs_f64(rng.random_range(range) / 1e3)
}

fn write_all(directory: &mut Directory<SimulatedDisk>, batches: &mut Vec<Batch>) -> Result<(), Failure> {
    if batches.is_empty() {
        return Ok(());
    }
    let result = directory.write(&*batches);
    batches.clear();
    result
}

fn write_snapshot(
    directory: &mut Directory<SimulatedDisk>,
    meta: &SnapshotMeta,
    pieces: impl Iterator<Item = Vec<u8>>,
    valid: ValidLog,
) -> Result<(), Failure> {
    directory.begin_snapshot(meta)?;
    for piece in pieces {
        directory.add_piece(&piece)?;
    }
    directory.finish_snapshot(valid)
}

/// Whether the recovered state `found` equals the expected state `image`, ignoring any log compaction done by recovery.
fn is_same<C: Storable>(image: &StorageImage<C>, found: Option<&Restored<C>>) -> bool {
    let mut image = image.clone();
    if let Some(snapshot) = found.and_then(|found| found.snapshot.as_ref())
        && snapshot.last.index > image.base()
        && image.id_at(snapshot.last.index) == Some(snapshot.last)
    {
        image.store_snapshot(snapshot);
    }
    image.restored().as_ref() == found
}

/// Applies the disk operations `ops` to `image`, a model of what the disk should contain.
fn apply_to_image<C: Storable>(image: &mut StorageImage<C>, ops: &[DiskOp<C>]) {
    for op in ops {
        match op {
            DiskOp::Write(write, _) => image.store(write),
            DiskOp::Snapshot(snapshot) => image.store_snapshot(snapshot),
            DiskOp::Metadata(_) | DiskOp::RaiseFormat(_) => {}
        }
    }
}
