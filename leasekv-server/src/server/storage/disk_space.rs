//! The rules for disk space: when writes are refused, when a snapshot is due, and how far the log may grow. No I/O;
//! `watcher.rs` measures the disk.
//!
//! # The problem
//!
//! Only a snapshot frees the log, and a snapshot needs as much free space as the keys take. If the log grows into that
//! space, the directory is stuck: no snapshot fits, even after other programs have removed their files.
//!
//! # Terms
//!
//! - *free*: the free space, including what the server can free at once (the history, the spare file, obsolete files).
//!   Files with further hard links, as in a saved history, free nothing, so they count like another program's files.
//! - *headroom* = free − keys: what is left after the next snapshot.
//! - *capacity* = free + snapshot + log. The server's own writes do not change it; other programs do.
//! - *R*: the reserve. Fractions of it that are less than one refer to at most 128 MiB.
//!
//! # States
//!
//! | state | headroom | writes | spare file |
//! | --- | --- | --- | --- |
//! | enough | at least R | all | none |
//! | low | less than R | none that add data | keys + R/2 |
//! | low, and the snapshot does not fit | less than R/32 | deletions and small ones | keeps what it has, at least R/2 |
//!
//! The disk stops being low at 9/8 R, so that the state does not flap. See `Level::Borderline` for a disk that never
//! gets there. The leader refuses writes only if no majority has enough space, so a low follower still gets all of them.
//!
//! While the disk is low, the log lives on the reserve:
//!
//! - A snapshot begins when the log has taken a fifth of the headroom. Meanwhile the log takes half as much again at most.
//! - A snapshot cannot free the log's last segment. That is R/8.
//! - A single request must leave R/4, or 3/4 R if it adds data.
//!
//! # Recovery from a full disk (ext4 and XFS)
//!
//! The *recoverable capacity* is the capacity that the disk had when a snapshot last fit. The disk has it again once the
//! files that came since are removed. The invariant is:
//!
//! ```text
//! snapshot + log + keys + R/8 <= recoverable capacity
//! ```
//!
//! So the next snapshot fits after that removal, however many steps it takes. Three rules keep the invariant:
//!
//! 1. While a snapshot fits, a write that would take its room waits until a snapshot has freed the log.
//! 2. While none fits, the log may grow up to the invariant's bound. Deletions raise the bound. Near it, a leader refuses
//!    all other requests. At it, the member exits.
//! 3. After an exit for lack of space, the next start stores a snapshot before it writes anything else. If none fits and
//!    the log is at the bound, the start fails, so that a loop of restarts takes no space either.
//!
//! The spare file (`spare.rs`) carries the recoverable capacity across restarts. The space that it holds is not
//! needed for the invariant. It keeps the member running while another program fills the disk.
//!
//! Two cases are outside the guarantee:
//!
//! - A follower's keys can outgrow its disk, because the majority decides what is accepted. If even the empty disk would
//!   be too small, the log has no bound. The server cannot tell which other files will stay, so until then it has one.
//! - Servers that share a disk each count all of its free space as theirs, so their logs together can exceed the bound.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::Thread;
use std::time::Duration;

use log::{info, warn};

use super::guarded::{Guard, lock, space_of};
use super::history::Extent;
use super::spare::{Holding, SPARE};
use super::watcher::{self, Measurement, SpareOrder, Watcher};
use crate::redis::DiskRoom;
use crate::server::config::fatal::Fatal;
use leasekv::consensus::{Members, Time};
use leasekv::disk::Failure;

#[cfg(test)]
mod tests;

/// What the log and `status` say if the inodes have run out.
pub(crate) const NO_INODES: &str = "the file system has no free inodes: remove files from it (see `df -i`)";

/// For how long a low disk must have its reserve free before it is [`Level::Borderline`].
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// For how long the next snapshot must not fit before the log says so. XFS frees removed files with a short delay.
const REPORT_DELAY: Duration = Duration::from_millis(500);
/// Snapshots whose only purpose is to end the low state write at most this much per second, on average.
const EXTRA_SNAPSHOT_BYTES_PER_SECOND: u64 = 32 << 20;

/// How many bytes of disk space the server keeps free by default. This reserve leaves room for the data that is written
/// before the server notices a shortage.
const RESERVE_BYTES: u64 = 128 << 20;
/// The divisor that limits the default reserve on small disks: the server keeps `RESERVE_BYTES` or `disk size /
/// RESERVE_PER_DISK` free, whichever is less.
const RESERVE_PER_DISK: u64 = 8;

/// The least reserve, whatever `--disk-reserve` says: `MIN_RESERVE_BYTES` or `disk size / MIN_RESERVE_PER_DISK`,
/// whichever is less. Deletions need it for their log entries.
const MIN_RESERVE_BYTES: u64 = 16 << 20;
const MIN_RESERVE_PER_DISK: u64 = 32;
/// The length up to which a request that adds no data is logged although there is no headroom.
const SMALL_REQUEST_BYTES: usize = 4 << 10;

/// A snapshot is due when the stored snapshot and log together exceed the keyspace's size by this many bytes, or by 75%
/// if that is more. A lower value causes more snapshots. A higher one leaves more log to replay at startup.
const MIN_EXCESS_BYTES: usize = 64 << 20;
/// For this long after a snapshot has begun, [`BUSY_EXCESS_BYTES`] replaces [`MIN_EXCESS_BYTES`]. Otherwise a small
/// keyspace under a heavy load would be stored every second.
const BUSY_INTERVAL: Duration = Duration::from_secs(60);
const BUSY_EXCESS_BYTES: usize = 256 << 20;
/// On a nearly full disk, a snapshot is due sooner: when the stored snapshot and log together exceed the keyspace's
/// size by this many bytes, or by 12.5% if that is more.
const SHORT_EXCESS_BYTES: usize = 4 << 20;

/// The disk space to keep free in addition to the next snapshot, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Reserve(u64);

impl Reserve {
    /// Chooses the reserve for a directory, which need not exist yet. `wanted` is the value of `--disk-reserve`.
    pub fn of(directory: &Path, wanted: Option<u64>) -> Reserve {
        let mut paths = directory.ancestors().chain([Path::new(".")]);
        Reserve::for_disk(paths.find_map(space_of).map_or(u64::MAX, |it| it.total), wanted)
    }

    fn for_disk(disk: u64, wanted: Option<u64>) -> Reserve {
        let wanted = wanted.unwrap_or(RESERVE_BYTES.min(disk / RESERVE_PER_DISK));
        Reserve(wanted.max(MIN_RESERVE_BYTES.min(disk / MIN_RESERVE_PER_DISK)).max(4 << 10))
    }

    /// The part of the reserve that the server relies on. A larger reserve only stops growth sooner.
    fn margin(self) -> u64 {
        self.0.min(RESERVE_BYTES)
    }

    /// How much of the spare file is released at a time.
    pub(super) fn step_bytes(self) -> u64 {
        self.margin() / 32
    }

    /// The size of the log's segments.
    pub fn segment_bytes(self) -> u64 {
        self.margin() / 8
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Enough,
    Low,
    /// Not low, although the headroom is less than 9/8 of the reserve, or even a little less than the reserve.
    ///
    /// A disk of twice the keys plus the reserve must take writes again. But it can never reach 9/8 of the reserve, and
    /// the end of the log takes a part even of the reserve. So on ext4 and XFS, a low disk gets this level once its
    /// reserve has been free for [`SETTLING_TIME`], with up to a quarter of it taken by the log.
    Borderline,
}

/// The free space on the disk that contains the data directory.
#[derive(Debug)]
pub struct DiskSpace {
    reserve: Reserve,
    pub(super) directory: PathBuf,
    watcher: Arc<Watcher>,
    thread: Thread,
    /// Whether the rules for the recovery from a full disk apply, as on ext4 and XFS.
    is_protected: bool,
    /// The bytes of log that were passed to the disk thread since the start.
    queued_bytes: u64,
    /// The bytes of log that wait for a snapshot before they are passed on.
    pub(super) waiting_bytes: u64,
    /// The size of the keys, as of the last [`update`](Self::update).
    key_bytes: u64,
    /// The part of `key_bytes` that exceeds the snapshot and the log, because short commands have created much data, or
    /// because the keys are short and their size includes some overhead for each.
    unstored_bytes: u64,
    level: Level,
    /// Since when a low disk has had enough space for [`Level::Borderline`].
    settling_since: Option<Time>,
    /// The recoverable capacity; `None` without a note from the last process, until the log is replayed.
    recoverable_bytes: Option<u64>,
    order: SpareOrder,
    /// Since when the next snapshot has not fit.
    unfit_since: Option<Time>,
    /// The [missing bytes](Self::missing_bytes) that the log has last named; 0 if it is not missing any.
    reported_bytes: u64,
    has_reported_inodes: bool,
}

/// The disk as it will be once the queued log is written.
#[derive(Clone, Copy, Debug)]
struct Usage {
    free: u64,
    /// The size of the snapshot and the log.
    stored: u64,
}

impl Usage {
    fn capacity(self) -> u64 {
        self.free.saturating_add(self.stored)
    }
}

impl DiskSpace {
    /// Starts a thread that regularly measures the free disk space. That can block, so it must not run on the event
    /// loop.
    ///
    /// `reserve_bytes` is how much space must remain free after writing the next snapshot. `None` selects the default.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub fn watch(directory: &Path, reserve_bytes: Option<u64>) -> Result<DiskSpace, String> {
        DiskSpace::watch_guarded(directory, Reserve::of(directory, reserve_bytes), None, || ())
    }

    /// The thread calls `wake` when it has measured a new snapshot.
    pub(super) fn watch_guarded(
        directory: &Path,
        reserve: Reserve,
        guard: Option<Arc<Guard>>,
        wake: impl Fn() + Send + 'static,
    ) -> Result<DiskSpace, String> {
        let watcher = Arc::new(Watcher { guard, ..Watcher::default() });
        watcher.examine(directory);
        let recoverable_bytes = watcher.spare().and_then(|spare| spare.note().recoverable_bytes);
        let (watched, shared) = (directory.to_owned(), Arc::downgrade(&watcher));
        let watch = move || watcher::watch(&watched, &shared, wake);
        let thread = std::thread::Builder::new().name("room".to_owned());
        let thread = thread.spawn(watch).map_err(Fatal::no_thread)?;
        let space = DiskSpace::new(reserve, directory.to_owned(), watcher, thread.thread().clone());
        Ok(DiskSpace { recoverable_bytes, ..space })
    }

    fn new(reserve: Reserve, directory: PathBuf, watcher: Arc<Watcher>, thread: Thread) -> DiskSpace {
        DiskSpace {
            reserve,
            directory,
            is_protected: watcher.spare().is_some(),
            watcher,
            thread,
            queued_bytes: 0,
            waiting_bytes: 0,
            key_bytes: 0,
            unstored_bytes: 0,
            level: Level::Enough,
            settling_since: None,
            recoverable_bytes: None,
            order: SpareOrder::Keep,
            unfit_since: None,
            reported_bytes: 0,
            has_reported_inodes: false,
        }
    }

    /// The failure with which a member ends after its files were removed.
    pub(crate) fn loss_of_files(&self) -> Failure {
        Failure {
            operation: "continue",
            path: self.directory.display().to_string(),
            kind: ErrorKind::NotFound,
            message: "the files in it were removed".to_owned(),
        }
    }

    /// The failure with which a member ends if its log must not grow any further.
    pub(super) fn log_at_limit(&self) -> Failure {
        Failure {
            operation: "extend the log",
            path: self.directory.display().to_string(),
            kind: ErrorKind::StorageFull,
            message: "No space left on device".to_owned(),
        }
    }

    /// Prepares the exit after `failure`. If that is for lack of space, adds what the operator must do, and tells the next
    /// start. This waits for the disk.
    pub(super) fn before_exit(&self, mut failure: Failure) -> Failure {
        if matches!(failure.kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            self.measure_now();
            // A user's quota does not show in the free space, so every start would fail at a snapshot that seems to fit.
            let is_disk_full = failure.kind == ErrorKind::StorageFull || self.is_low_on_space();
            if let Some(spare) = self.watcher.spare().filter(|_| is_disk_full) {
                spare.note_run_out(self.recoverable(self.usage()));
            }
            if self.is_out_of_inodes() {
                failure.message += &format!("; {NO_INODES}");
            } else if let missing @ 1.. = self.missing_bytes() {
                failure.message += &format!("; {}", advice_to_free(missing));
            }
        }
        failure
    }

    /// Measures the disk on this thread.
    pub(super) fn measure_now(&self) {
        self.watcher.examine(&self.directory);
    }

    pub(crate) fn history(&self) -> Extent {
        self.watcher.measurement().history
    }

    pub(crate) fn is_out_of_inodes(&self) -> bool {
        self.watcher.measurement().is_out_of_inodes
    }

    /// Records that `bytes` of log were passed to the disk thread. They count as used from now on.
    pub fn note_queued(&mut self, bytes: usize) {
        self.queued_bytes += bytes as u64;
    }

    /// Records that `bytes` of the queued log are on the disk.
    pub fn note_written(&self, bytes: usize) {
        let before = self.watcher.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        // On a small disk, several snapshots may free space within one interval.
        let step = self.reserve.step_bytes();
        if before / step != (before + bytes as u64) / step {
            self.thread.unpark();
        }
    }

    fn usage_in(&self, measured: &Measurement) -> Usage {
        let unmeasured = self.queued_bytes.saturating_sub(measured.written_bytes);
        let stored = measured.files.snapshot_bytes + measured.files.log_bytes + unmeasured;
        Usage { free: measured.free_bytes.saturating_sub(unmeasured), stored }
    }

    fn usage(&self) -> Usage {
        self.usage_in(&self.watcher.measurement())
    }

    /// The space that is free for the log and the next snapshot.
    pub fn free_bytes(&self) -> u64 {
        self.usage().free
    }

    /// The free space that the next snapshots need. If the next one takes more space than it frees, it must still leave
    /// room for the one after it.
    fn snapshot_room(&self) -> u64 {
        self.key_bytes + self.unstored_bytes
    }

    /// The free space below which the disk is low.
    pub fn needed_bytes(&self) -> u64 {
        self.needed_at(self.level, self.usage())
    }

    fn needed_at(&self, level: Level, usage: Usage) -> u64 {
        let reserve = match level {
            Level::Enough => self.reserve.0,
            Level::Low => self.reserve.0.saturating_add(self.reserve.0 / 8),
            Level::Borderline => self.reserve.0 - self.obsolete_bytes(usage).min(self.reserve.margin() / 4),
        };
        reserve.saturating_add(self.snapshot_room())
    }

    /// By how much the snapshot and the log exceed the stored part of the keys. Short keys take less space in a snapshot
    /// than their size, so the log can be obsolete although all files together are smaller than the keys.
    fn obsolete_bytes(&self, usage: Usage) -> u64 {
        usage.stored.saturating_sub(self.key_bytes - self.unstored_bytes)
    }

    /// Whether the disk was low on space at the last [`update`](Self::update).
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.level == Level::Low
    }

    /// Records the size of the keys, decides whether the disk is low on space, and logs a change.
    pub(crate) fn update(&mut self, key_bytes: usize) {
        let measured = self.watcher.measurement();
        let (usage, keys) = (self.usage_in(&measured), key_bytes as u64);
        // Only a snapshot makes up for unstored keys. Further log does not, because it may be newer than the snapshot.
        let unstored = self.unstored_bytes.max(keys.saturating_sub(usage.stored));
        (self.key_bytes, self.unstored_bytes) =
            (keys, unstored.min(keys.saturating_sub(measured.files.snapshot_bytes)));
        if usage.free < self.needed_at(self.level, usage) {
            self.set_level(Level::Low, usage);
        } else if usage.free >= self.needed_at(Level::Low, usage) {
            self.set_level(Level::Enough, usage);
        }
    }

    fn set_level(&mut self, level: Level, usage: Usage) {
        let (free, needed) = (usage.free, self.needed_at(self.level, usage));
        match (self.is_low_on_space(), level == Level::Low) {
            (false, true) => {
                warn!("the disk is low on space: {free} bytes are free, but {needed} are needed");
                self.watcher.has_become_low.store(true, Ordering::Relaxed);
            }
            (true, false) => info!("the disk has enough space again: {free} bytes are free"),
            _ => {}
        }
        self.level = level;
    }

    /// Does what depends on time, after an [`update`](Self::update). Until the log is replayed, the size of the keys is
    /// not the true one, so what the last process has left in the spare file stays valid.
    pub(super) fn advance(&mut self, now: Time, is_replayed: bool) {
        let measured = self.watcher.measurement();
        let usage = self.usage_in(&measured);
        if self.is_protected && is_replayed {
            let is_settling = self.is_low_on_space() && usage.free >= self.needed_at(Level::Borderline, usage);
            self.settling_since = is_settling.then(|| self.settling_since.unwrap_or(now));
            if self.settling_since.is_some_and(|since| now.since(since) >= SETTLING_TIME) {
                self.set_level(Level::Borderline, usage);
            }
            let recoverable_bytes = self.track_recoverable(usage);
            self.order_spare(usage, recoverable_bytes);
        }
        self.report_missing(now, usage);
        if measured.is_out_of_inodes && !self.has_reported_inodes {
            warn!("{NO_INODES}");
        }
        self.has_reported_inodes = measured.is_out_of_inodes;
    }

    /// The capacity that a disk has at least if it is not low.
    fn least_capacity(&self, usage: Usage) -> u64 {
        usage.stored + self.key_bytes + self.reserve.margin() / 4 * 3
    }

    /// The recoverable capacity. If the last process has left no note, the disk was not low when that process ended.
    fn recoverable(&self, usage: Usage) -> u64 {
        self.recoverable_bytes.unwrap_or(self.least_capacity(usage).saturating_sub(self.queued_bytes))
    }

    /// Updates and returns the recoverable capacity.
    fn track_recoverable(&mut self, usage: Usage) -> u64 {
        let before = self.recoverable(usage);
        // Other programs' files that leave room for a snapshot may stay for good, so they lower the value. But a
        // measurement just before the snapshot stops fitting must not leave the log without any allowance.
        let kept = if self.fits(usage) { before.min(self.least_capacity(usage)) } else { before };
        *self.recoverable_bytes.insert(kept.max(usage.capacity()))
    }

    /// Writes the recoverable capacity to the spare file on this thread, before the log can take the last free block.
    /// Otherwise each start would have a new allowance.
    pub(super) fn save_recoverable(&mut self) {
        let recoverable_bytes = self.track_recoverable(self.usage());
        if let Some(spare) = self.watcher.spare() {
            spare.hold(Holding { wanted_bytes: 0, most_bytes: u64::MAX, recoverable_bytes });
        }
    }

    fn order_spare(&mut self, usage: Usage, recoverable_bytes: u64) {
        let for_log = self.reserve.margin() / 2;
        let whole = self.snapshot_room() + for_log;
        // A part of a snapshot's room is of no use. Servers that share a disk would keep it from each other.
        let wanted_bytes = if self.fits(usage) { whole } else { for_log };
        let holding = Holding { wanted_bytes, most_bytes: whole + self.reserve.step_bytes(), recoverable_bytes };
        let order = if self.is_low_on_space() { SpareOrder::Hold(holding) } else { SpareOrder::Remove };
        let before = std::mem::replace(&mut self.order, order);
        if order != before {
            *lock(&self.watcher.order) = order;
        }
        if self.is_low_on_space() && !matches!(before, SpareOrder::Hold(_)) {
            info!(
                "while the disk is low on space, the server holds up to {whole} bytes of it in {SPARE}, for its next snapshot"
            );
            self.thread.unpark();
        }
    }

    /// Logs the missing bytes, and again whenever the last figure has become too low.
    fn report_missing(&mut self, now: Time, usage: Usage) {
        let missing = self.missing_in(usage);
        self.unfit_since = (missing > 0).then(|| self.unfit_since.unwrap_or(now));
        let is_news =
            self.reported_bytes == 0 || missing > self.reported_bytes.saturating_add(self.reserve.margin() / 8);
        match self.unfit_since {
            None => self.reported_bytes = 0,
            Some(since) if is_news && now.since(since) >= REPORT_DELAY => {
                warn!("{}", advice_to_free(missing));
                (self.reported_bytes, self.unfit_since) = (missing, Some(now));
            }
            Some(_) => {}
        }
    }

    /// How much must be freed so that the next snapshot fits, and the disk is no longer low after it. 0 if it fits.
    pub(crate) fn missing_bytes(&self) -> u64 {
        self.missing_in(self.usage())
    }

    fn missing_in(&self, usage: Usage) -> u64 {
        if self.fits(usage) {
            return 0;
        }
        // The log goes on growing while the operator acts, and the snapshot cannot free its last segment.
        let slack = self.reserve.margin() / 4;
        let for_snapshot = self.key_bytes + slack;
        let for_writes = self.needed_at(Level::Low, usage).saturating_add(slack);
        for_snapshot.max(for_writes.saturating_sub(self.obsolete_bytes(usage))) - usage.free
    }

    /// The disk space that a leader's requests may use. `is_cluster_short` says whether too few members have their
    /// reserve free.
    pub fn room(&self, is_cluster_short: bool) -> DiskRoom {
        let (usage, margin) = (self.usage(), self.reserve.margin());
        let free = usage.free.saturating_sub(self.waiting_bytes);
        let headroom = free.saturating_sub(self.snapshot_room());
        // The majority's disks decide. If this one is not like them, assume that they have the same reserve.
        let (free, headroom) = match (self.is_low_on_space(), is_cluster_short) {
            (true, false) => (margin, margin),
            (false, true) => (free, margin / 2),
            (true, true) if !self.fits(usage) => (free.min(self.log_allowance()), headroom),
            _ => (free, headroom),
        };
        DiskRoom {
            for_growth: to_usize(headroom.saturating_sub(margin / 4 * 3)),
            for_others: to_usize(headroom.saturating_sub(margin / 4)),
            small_bytes: if free > margin / 8 { SMALL_REQUEST_BYTES } else { 0 },
            free_bytes: to_usize(free),
        }
    }

    /// How much log may be written before it reaches the bound of the invariant.
    pub(super) fn log_allowance(&self) -> u64 {
        let measured = self.watcher.measurement();
        let usage = self.usage_in(&measured);
        let demand = usage.stored + self.key_bytes;
        // If even an otherwise empty disk would be too small, the bound protects nothing, and would only stop deletions.
        let is_hopeless = demand.max(2 * self.key_bytes + self.reserve.margin() / 2) > measured.total_bytes;
        match self.is_protected && !is_hopeless {
            true => self.recoverable(usage).saturating_sub(demand + self.reserve.margin() / 8),
            false => u64::MAX,
        }
    }

    /// Decides on a write of `bytes` to the log, which has grown by `logged_bytes` since the last snapshot began.
    pub(super) fn admit(&self, bytes: u64, logged_bytes: u64) -> Admission {
        let (usage, margin) = (self.usage(), self.reserve.margin());
        let headroom = usage.free.saturating_sub(self.key_bytes);
        // The write may add as much to the keys as to the log.
        if !self.is_protected || 2 * bytes + margin / 8 <= headroom {
            return Admission::Store;
        }
        let fits = self.fits(usage);
        Admission::Tight {
            needs_snapshot: fits && logged_bytes + bytes > margin / 64,
            is_within_bound: bytes + margin / 16 <= headroom || bytes <= self.log_allowance(),
        }
    }

    /// How long the log may become before the disk needs a snapshot of `key_bytes`. At least 2.
    pub fn log_budget(&self, key_bytes: usize) -> usize {
        let headroom = self.free_bytes().saturating_sub(key_bytes as u64 + self.unstored_bytes);
        let spare = headroom.saturating_sub(self.reserve.0);
        to_usize(spare.max(headroom / 4).max(self.reserve.margin() / 64))
    }

    /// Whether there is room for a snapshot of `key_bytes`, and for the log meanwhile. Without it, a snapshot would fill
    /// the disk and end the process.
    pub fn fits_snapshot(&self, key_bytes: usize) -> bool {
        self.free_bytes() >= key_bytes as u64 + self.reserve.margin() / 32
    }

    fn fits(&self, usage: Usage) -> bool {
        usage.free >= self.key_bytes + self.reserve.margin() / 32
    }

    /// Whether the last measurement includes the snapshot through `index`.
    pub(super) fn has_measured(&self, index: u64) -> bool {
        self.watcher.measurement().files.snapshot_index >= index
    }

    /// Has the disk measured now, instead of at the next interval.
    pub(super) fn request_measurement(&self) {
        self.thread.unpark();
    }

    /// Whether the free space must be measured again before another snapshot begins. `stored` is the index of the last one.
    ///
    /// A snapshot usually frees as much as it takes, so an earlier measurement stays valid. With shared files it does not.
    pub(super) fn is_outdated_by(&self, stored: u64) -> bool {
        let files = self.watcher.measurement().files;
        files.has_shared_files && files.snapshot_index < stored
    }

    /// Whether to begin a snapshot. `logged_bytes` is the part of `stored_bytes` that came after the last one began.
    pub(super) fn is_snapshot_due(
        &self,
        key_bytes: usize,
        stored_bytes: usize,
        logged_bytes: usize,
        since_snapshot: Option<Duration>,
    ) -> bool {
        let is_wasteful = stored_bytes > key_bytes + allowed_excess(key_bytes, self.is_low_on_space(), since_snapshot);
        (is_wasteful || logged_bytes > self.log_budget(key_bytes)) && self.fits_snapshot(key_bytes)
    }

    /// Whether to begin an extra snapshot, because the disk is low only through the log. Refused writes add no log, so
    /// no other rule would ever begin the snapshot that ends their refusal.
    pub(super) fn would_snapshot_end_low(&self, since_snapshot: Option<Duration>) -> bool {
        if !self.is_protected || !self.is_low_on_space() || self.settling_since.is_some() {
            return false;
        }
        let (usage, pause) = (self.usage(), Duration::from_secs(self.key_bytes / EXTRA_SNAPSHOT_BYTES_PER_SECOND));
        self.fits(usage)
            && !self.watcher.measurement().files.has_shared_files
            && usage.capacity() >= self.reserve.0.saturating_add(2 * self.key_bytes)
            && since_snapshot.is_none_or(|time| time >= pause.max(SETTLING_TIME))
    }
}

/// Whether a write may go to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Store,
    /// It may take the next snapshot's room, or that is already gone.
    Tight {
        /// Whether a snapshot fits and would free enough to be worth waiting for.
        needs_snapshot: bool,
        /// Whether the write keeps the invariant without a snapshot.
        is_within_bound: bool,
    },
}

/// What the log and `status` say if the next snapshot does not fit. In smaller steps, the log may take the space.
pub(crate) fn advice_to_free(missing_bytes: u64) -> String {
    format!("the next snapshot does not fit: free {missing_bytes} bytes on this disk in one step")
}

/// By how many bytes of log a member takes its first snapshot early, at most a third of the usual distance.
///
/// All members have the same log, so they would otherwise write their snapshots together, and leave no majority with idle
/// disks. The later snapshots follow at the usual distance, which keeps the members apart.
pub(super) fn head_start(
    key_bytes: usize,
    members: &Members,
    is_low_on_space: bool,
    since_snapshot: Option<Duration>,
) -> usize {
    if is_low_on_space || since_snapshot.is_some() {
        return 0;
    }
    let rank = members.peers().iter().filter(|peer| **peer < members.own_id()).count();
    allowed_excess(key_bytes, false, None) / 3 / (members.peers().len() + 1) * rank
}

/// By how much the stored snapshot and log may exceed the keyspace's size before a snapshot is due.
fn allowed_excess(key_bytes: usize, is_low_on_space: bool, since_snapshot: Option<Duration>) -> usize {
    let is_busy = since_snapshot.is_some_and(|time| time < BUSY_INTERVAL);
    match (is_low_on_space, is_busy) {
        (true, _) => SHORT_EXCESS_BYTES.max(key_bytes / 8),
        (false, true) => BUSY_EXCESS_BYTES.max(key_bytes / 4 * 3),
        (false, false) => MIN_EXCESS_BYTES.max(key_bytes / 4 * 3),
    }
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
