//! Watches the free disk space. Its thread also prunes the history, and has the files checked.
//!
//! Only a snapshot frees disk space, so there must always be room for the next one. The *headroom* is the free space
//! beyond that room. Once it is less than the reserve, the disk is *short*, and no data may be added. Other writes go on,
//! and share the reserve as follows:
//!
//! - A snapshot begins when the log has taken a fifth of the headroom. Meanwhile the log takes half as much again at most.
//! - A snapshot cannot free the log's last segment. That is an eighth of the reserve.
//! - A single request must leave a quarter of the reserve, or three quarters if it adds data.
//!
//! The history gives way to every write, so the space that only it holds counts as free. A snapshot frees nothing of
//! a file that has further hard links, as in a saved history.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread::Thread;
use std::time::Duration;

use log::{info, warn};

use super::guarded::{Guard, lock, space_of};
use super::history::{self, Extent};
use super::pruning::Space;
use super::read_only::ReadOnly;
use crate::redis::DiskRoom;
use crate::server::config::fatal::Fatal;
use leasekv::consensus::Members;
use leasekv::disk::Failure;
use leasekv::disk::log::index_before;

/// The interval between checks of the free disk space.
const INTERVAL: Duration = Duration::from_millis(100);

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

    /// The size of the log's segments.
    pub fn segment_bytes(self) -> u64 {
        self.margin() / 8
    }
}

/// The free space on the disk that contains the data directory.
#[derive(Debug)]
pub struct DiskSpace {
    reserve: Reserve,
    pub(super) directory: PathBuf,
    measured: Arc<Measurement>,
    watcher: Thread,
    /// The bytes of log that were passed to the disk thread since the start.
    queued_bytes: u64,
    /// The free space that the next snapshots need, as of the last call of [`is_low`](Self::is_low).
    snapshot_bytes: u64,
    /// The size of the keys that no stored bytes stand for.
    unstored_bytes: u64,
    is_low: bool,
}

/// What the background thread found when it last checked the data directory and its disk.
#[derive(Debug, Default)]
struct Measurement {
    /// The bytes of log that were written since the start. The event loop sets this.
    written_bytes: AtomicU64,
    /// The disk space that is available for the next snapshot, plus `written_bytes` at that time. It includes the space
    /// of an unfinished snapshot, and of obsolete files that are about to be removed.
    free_and_written_bytes: AtomicU64,
    /// The free space plus the size of the snapshots and the log.
    capacity_bytes: AtomicU64,
    /// The size of the newest whole snapshot.
    snapshot_bytes: AtomicU64,
    /// Whether a snapshot or a segment has hard links besides the server's own.
    has_shared_files: AtomicBool,
    /// The index of the newest whole snapshot.
    snapshot_index: AtomicU64,
    /// Set by the event loop when the disk becomes short, and reset once the log has named the copies that take space.
    has_become_low: AtomicBool,
    /// The index of the newest snapshot, and the number of the first segment that is needed with it.
    log_start: Mutex<(u64, u64)>,
    history: Mutex<Extent>,
    guard: Option<Arc<Guard>>,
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
        DiskSpace::watch_guarded(directory, reserve_bytes, None)
    }

    pub(super) fn watch_guarded(
        directory: &Path,
        reserve_bytes: Option<u64>,
        guard: Option<Arc<Guard>>,
    ) -> Result<DiskSpace, String> {
        let reserve = Reserve::of(directory, reserve_bytes);
        let measured = Arc::new(Measurement { guard, ..Measurement::default() });
        measured.update(directory);
        let (watched, shared) = (directory.to_owned(), Arc::downgrade(&measured));
        let watch = move || watch(&watched, &shared);
        let thread = std::thread::Builder::new().name("room".to_owned());
        let thread = thread.spawn(watch).map_err(Fatal::no_thread)?;
        Ok(DiskSpace::new(reserve, directory.to_owned(), measured, thread.thread().clone()))
    }

    fn new(reserve: Reserve, directory: PathBuf, measured: Arc<Measurement>, watcher: Thread) -> DiskSpace {
        DiskSpace {
            reserve,
            directory,
            measured,
            watcher,
            queued_bytes: 0,
            snapshot_bytes: 0,
            unstored_bytes: 0,
            is_low: false,
        }
    }

    /// A disk that is never short of space.
    #[cfg(test)]
    pub(crate) fn endless() -> DiskSpace {
        let [free_and_written_bytes, capacity_bytes] = [u64::MAX; 2].map(AtomicU64::new);
        let measured = Measurement { free_and_written_bytes, capacity_bytes, ..Measurement::default() };
        DiskSpace::new(Reserve(RESERVE_BYTES), PathBuf::new(), Arc::new(measured), std::thread::current())
    }

    /// Measures the disk as if it had `free` bytes left.
    #[cfg(test)]
    pub(super) fn measure_as(&self, free: u64) {
        self.measured.measure(&self.directory, 0, |_| Some(Space { free, total: u64::MAX }));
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

    pub(crate) fn history(&self) -> Extent {
        *lock(&self.measured.history)
    }

    /// Records that `bytes` of log were passed to the disk thread. They count as used from now on.
    pub fn note_queued(&mut self, bytes: usize) {
        self.queued_bytes += bytes as u64;
    }

    /// Records that `bytes` of the queued log are on the disk.
    pub fn note_written(&self, bytes: usize) {
        let written = &self.measured.written_bytes;
        let before = written.fetch_add(bytes as u64, Ordering::Relaxed);
        // On a small disk, several snapshots may free space within one interval.
        let step = self.reserve.margin() / 32;
        if before / step != (before + bytes as u64) / step {
            self.watcher.unpark();
        }
    }

    /// The space that is free for the log and the next snapshot.
    pub fn free_bytes(&self) -> u64 {
        let measured = self.measured.free_and_written_bytes.load(Ordering::Relaxed);
        measured.saturating_sub(self.queued_bytes)
    }

    /// The free space below which the disk is short.
    pub fn needed_bytes(&self) -> u64 {
        // Hysteresis: after a shortage, require a little extra space, so that the result does not flap.
        let extra = if self.is_low { self.reserve.0 / 8 } else { 0 };
        let reserve = self.reserve.0.saturating_add(extra);
        reserve.saturating_add(self.snapshot_bytes)
    }

    /// Decides whether the disk is short of space for a keyspace of `key_bytes`, and logs a change.
    pub fn is_low(&mut self, key_bytes: usize) -> bool {
        let newest_snapshot = self.measured.snapshot_bytes.load(Ordering::Acquire);
        let (free, keys) = (self.free_bytes(), key_bytes as u64);
        // Short commands can create much data. The next snapshot then takes more space than it frees, and must still
        // leave room for the one after it.
        let capacity = self.measured.capacity_bytes.load(Ordering::Relaxed);
        let unstored = keys.saturating_sub(capacity.saturating_sub(free));
        // Only a snapshot makes up for that. Further log does not, because it may be newer than the snapshot.
        self.unstored_bytes = self.unstored_bytes.max(unstored).min(keys.saturating_sub(newest_snapshot));
        self.snapshot_bytes = keys + self.unstored_bytes;
        let needed = self.needed_bytes();
        if (free < needed) != self.is_low {
            self.is_low = free < needed;
            self.measured.has_become_low.fetch_or(self.is_low, Ordering::Relaxed);
            match self.is_low {
                true => warn!("the disk is low on space: {free} bytes are free, but {needed} are needed"),
                false => info!("the disk has enough space again: {free} bytes are free"),
            }
        }
        self.is_low
    }

    /// The disk space that a leader's requests may use. `is_cluster_short` says whether too few members have their
    /// reserve free.
    pub fn room(&self, is_cluster_short: bool) -> DiskRoom {
        let (free, margin) = (self.free_bytes(), self.reserve.margin());
        let headroom = free.saturating_sub(self.snapshot_bytes);
        // The majority's disks decide. If this one is not like them, assume that they have the same reserve.
        let (free, headroom) = match (self.is_low, is_cluster_short) {
            (true, false) => (margin, margin),
            (false, true) => (free, margin / 2),
            _ => (free, headroom),
        };
        DiskRoom {
            for_growth: to_usize(headroom.saturating_sub(margin / 4 * 3)),
            for_others: to_usize(headroom.saturating_sub(margin / 4)),
            small_bytes: if free > margin / 8 { SMALL_REQUEST_BYTES } else { 0 },
            free_bytes: to_usize(free),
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

    /// Whether the free space must be measured again before another snapshot begins. `stored` is the index of the last one.
    ///
    /// A snapshot usually frees as much as it takes, so an earlier measurement stays valid. With shared files it does not.
    pub(super) fn is_outdated_by(&self, stored: u64) -> bool {
        let is_shared = self.measured.has_shared_files.load(Ordering::Acquire);
        is_shared && self.measured.snapshot_index.load(Ordering::Acquire) < stored
    }

    /// Whether to begin a snapshot. `logged_bytes` is the part of `stored_bytes` that came after the last one began.
    pub(super) fn is_snapshot_due(
        &self,
        key_bytes: usize,
        stored_bytes: usize,
        logged_bytes: usize,
        since_snapshot: Option<Duration>,
    ) -> bool {
        let is_wasteful = stored_bytes > key_bytes + allowed_excess(key_bytes, self.is_low, since_snapshot);
        (is_wasteful || logged_bytes > self.log_budget(key_bytes)) && self.fits_snapshot(key_bytes)
    }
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

/// A file in the data directory.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Listed {
    name: String,
    bytes: u64,
    /// Whether it has hard links besides the server's own, so that removing it frees nothing.
    is_shared: bool,
}

impl Listed {
    /// `None` if the name is not the server's own, such as `snapshot-saved` or `log-7`.
    fn number(&self) -> Option<u64> {
        let (kind, digits) = self.name.strip_suffix(".tmp").unwrap_or(&self.name).split_once('-')?;
        digits.parse().ok().filter(|number| matches!(kind, "snapshot" | "log") && format!("{number:012}") == digits)
    }
}

impl Measurement {
    fn update(&self, directory: &Path) {
        let Some(guard) = &self.guard else {
            return self.measure(directory, 0, space_of);
        };
        guard.check();
        guard.prune(|| space_of(directory).map_or(0, Space::missing_bytes));
        guard.with_extent(|history| {
            self.measure(directory, history.reclaimable_bytes, space_of);
            *lock(&self.history) = history;
        });
        if self.has_become_low.swap(false, Ordering::Relaxed) {
            let extent = *lock(&self.history);
            history::warn_of_copies(directory, extent);
        }
    }

    /// Measures the free space. If that is unknown, it counts as endless.
    fn measure(&self, directory: &Path, reclaimable_bytes: u64, space_of: impl Fn(&Path) -> Option<Space>) {
        let written = self.written_bytes.load(Ordering::Relaxed);
        let free = space_of(directory).map_or(u64::MAX, |it| it.free);
        let own_links = self.guard.as_ref().map_or(1, |guard| guard.own_links());
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| {
            let (name, metadata) = (entry.file_name().into_string().ok()?, entry.metadata().ok()?);
            Some(Listed { name, bytes: metadata.len(), is_shared: metadata.nlink() > own_links })
        });
        let (snapshots, mut log): (Vec<_>, Vec<_>) =
            files.filter(|it| it.number().is_some()).partition(|it| it.name.starts_with("snapshot-"));
        let has_shared_files = snapshots.iter().chain(&log).any(|it| it.is_shared);
        // Files grow and go while they are listed. Their space must not count both as free and as theirs.
        let free = space_of(directory).map_or(free, |after| after.free.min(free));
        let (unfinished, mut whole): (Vec<_>, Vec<_>) = snapshots.into_iter().partition(|it| it.name.ends_with(".tmp"));
        // Count replaced files as free space, because they will soon be removed. Count an unfinished snapshot as free
        // space too, or it would be counted twice: the server always demands room for a complete new snapshot.
        whole.sort_unstable();
        let newest = whole.pop();
        log.sort_unstable();
        let index = newest.as_ref().and_then(Listed::number);
        let replaced = index.and_then(|index| self.replaced_segments(directory, index, &log));
        let (replaced, log) = log.split_at(replaced.unwrap_or(0));
        let passing = whole.iter().chain(replaced).filter(|it| !it.is_shared).chain(&unfinished);
        let free = free.saturating_add(passing.map(|it| it.bytes).sum()).saturating_add(reclaimable_bytes);
        self.record(free, written, log.iter().map(|it| it.bytes).sum(), newest.map_or(0, |it| it.bytes));
        // Store these after the free space, because they permit the next snapshot.
        self.snapshot_index.store(index.unwrap_or(0), Ordering::Release);
        self.has_shared_files.store(has_shared_files, Ordering::Release);
    }

    /// How many of the sorted segments `log` the snapshot through `index` has replaced. Reads a few frames once for each snapshot.
    fn replaced_segments(&self, directory: &Path, index: u64, log: &[Listed]) -> Option<usize> {
        let mut start = lock(&self.log_start);
        if start.0 != index {
            let last_before = |segment: &Listed| index_before(&ReadOnly(directory), segment.number()?);
            let count = log.get(1..)?.partition_point(|it| last_before(it).is_some_and(|last| last <= index));
            *start = (index, log[count].number()?);
        }
        log.iter().position(|it| it.number() == Some(start.1))
    }

    fn record(&self, free: u64, written: u64, log_bytes: u64, snapshot_bytes: u64) {
        self.capacity_bytes.store(free.saturating_add(log_bytes + snapshot_bytes), Ordering::Relaxed);
        self.free_and_written_bytes.store(free.saturating_add(written), Ordering::Relaxed);
        // Store this last, so that a new snapshot never counts before the space that it has taken.
        self.snapshot_bytes.store(snapshot_bytes, Ordering::Release);
    }
}

fn watch(directory: &Path, shared: &Weak<Measurement>) {
    while let Some(seen) = shared.upgrade() {
        seen.update(directory);
        drop(seen);
        std::thread::park_timeout(INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::config::safeguards::Retention;
    use crate::server::storage::guarded::GuardedFiles;
    use leasekv::disk::{Batch, Directory, DirectoryOwner, Settings, SnapshotMeta, ValidLog};
    use leasekv::id::Id;

    impl DiskSpace {
        /// A disk whose measurements come from [`record`](Self::record).
        pub(crate) fn unwatched(disk_bytes: u64, reserve: Option<u64>) -> DiskSpace {
            DiskSpace::new(
                Reserve::for_disk(disk_bytes, reserve),
                PathBuf::new(),
                Arc::default(),
                std::thread::current(),
            )
        }

        pub(crate) fn record(&self, free: u64, log_bytes: u64, snapshot_bytes: u64) {
            self.measured.record(free, 0, log_bytes, snapshot_bytes);
        }
    }

    #[test]
    fn segments_count_as_free_as_soon_as_a_snapshot_has_replaced_them() {
        let data = tempfile::tempdir().expect("a directory");
        let owner = DirectoryOwner { cluster: 1, replica: Id(1), seed: None };
        let opened = Directory::open(data.path(), owner, Settings::with_segment_bytes(10_000), |_| Ok(()));
        let (mut directory, _) = opened.expect("it is new");
        for index in 1..=5 {
            let mut batch = Batch::new();
            batch.append_entry(index, 1, &[7; 20_000]);
            directory.write([&batch]).expect("a disk");
        }
        directory.begin_snapshot(&SnapshotMeta { index: 3, term: 1, extra: Vec::new() }).expect("a disk");
        directory.commit_snapshot(ValidLog::EntriesAfter).expect("a disk");
        let space = DiskSpace { directory: data.path().to_owned(), ..DiskSpace::endless() };
        for left in (0..=3).rev() {
            space.measure_as(0);
            assert_eq!(space.free_bytes() / 20_000, left);
            assert_eq!(directory.remove_one_obsolete().expect("a disk"), left > 0);
        }

        directory.begin_snapshot(&SnapshotMeta { index: 4, term: 1, extra: Vec::new() }).expect("a disk");
        directory.commit_snapshot(ValidLog::EntriesAfter).expect("a disk");
        directory.begin_snapshot(&SnapshotMeta { index: 5, term: 1, extra: Vec::new() }).expect("a disk");
        assert!(!directory.remove_one_obsolete().expect("a disk"), "what counts as free is free for the next snapshot");
    }

    #[test]
    fn replaced_files_do_not_count_as_free_while_a_copy_has_links_of_them() {
        for time in [Duration::ZERO, Duration::from_secs(60)] {
            let data = tempfile::tempdir().expect("a directory");
            let files = GuardedFiles::lock(data.path(), Retention { time, max_bytes: None }).expect("a directory");
            let measured = Arc::new(Measurement { guard: Some(files.guard()), ..Measurement::default() });
            let space = DiskSpace { directory: data.path().to_owned(), measured, ..DiskSpace::endless() };
            let owner = DirectoryOwner { cluster: 1, replica: Id(1), seed: None };
            let opened = Directory::open_in(files, owner, Settings::with_segment_bytes(10_000), |_| Ok(()));
            let (mut directory, _) = opened.expect("it is new");
            for index in 1..=3 {
                let mut batch = Batch::new();
                batch.append_entry(index, 1, &[7; 20_000]);
                directory.write([&batch]).expect("a disk");
            }
            for index in 1..=2 {
                directory.begin_snapshot(&SnapshotMeta { index, term: 1, extra: Vec::new() }).expect("a disk");
                directory.add_piece(&[7; 40_000]).expect("a disk");
                directory.commit_snapshot(ValidLog::EntriesAfter).expect("a disk");
            }
            let free = || {
                space.measure_as(0);
                space.free_bytes() / 20_000
            };
            for name in ["snapshot-saved", "snapshot-20270104", "snapshot-000000000002.bak", "copy-000000000001"] {
                fs::write(data.path().join(name), [7; 100_000]).expect("a file");
            }
            assert_eq!(free(), 3, "{time:?}");
            for (name, left) in [("log-000000000002", 2), ("snapshot-000000000001", 0)] {
                fs::hard_link(data.path().join(name), data.path().join(format!("saved-{name}"))).expect("a link");
                assert_eq!(free(), left, "{time:?}");
            }
        }
    }

    #[test]
    fn members_take_their_first_snapshots_apart_and_a_single_server_as_usual() {
        let mib = |own, peers: &[Id]| head_start(1_200 << 20, &Members::new(Id(own), peers), false, None) >> 20;
        assert_eq!([mib(1, &[Id(4), Id(7)]), mib(4, &[Id(1), Id(7)]), mib(7, &[Id(1), Id(4)])], [0, 100, 200]);
        assert_eq!(mib(7, &[]), 0);
        for (is_low, since) in [(true, None), (false, Some(Duration::from_secs(3_600)))] {
            assert_eq!(head_start(1_200 << 20, &Members::new(Id(7), &[Id(1), Id(4)]), is_low, since), 0);
        }
    }

    #[test]
    fn a_recent_snapshot_delays_the_next_one_only_for_few_keys_and_with_room_on_the_disk() {
        let (recent, old) = (Some(Duration::from_millis(59_999)), Some(Duration::from_secs(60)));
        let mib = |key_mib: usize, is_low, since| allowed_excess(key_mib << 20, is_low, since) >> 20;
        assert_eq!([None, recent, old].map(|since| mib(30, false, since)), [64, 256, 64]);
        assert_eq!([None, recent, old].map(|since| mib(30, true, since)), [4; 3]);
        assert_eq!([None, recent, old].map(|since| mib(1_000, false, since)), [750; 3]);
    }

    const MIB: u64 = 1 << 20;
    const KEY_BYTES: usize = 800 << 20;

    /// A large disk with a snapshot of [`KEY_BYTES`], room for the next one, and `headroom` bytes more.
    fn with_headroom(headroom: u64) -> DiskSpace {
        let mut space = DiskSpace::unwatched(1 << 40, None);
        space.record(800 * MIB + headroom, 0, 800 * MIB);
        space.is_low(KEY_BYTES);
        space
    }

    #[test]
    fn the_reserve_is_128_mib_and_at_least_16_but_less_on_a_small_disk() {
        for (disk_mib, wanted_mib, reserve_mib, segment_mib) in [
            (100_000, None, 128, 16),
            (512, None, 64, 8),
            (100_000, Some(0), 16, 2),
            (256, Some(0), 8, 1),
            (256, Some(1_000), 1_000, 16),
        ] {
            let reserve = Reserve::for_disk(disk_mib * MIB, wanted_mib.map(|it| it * MIB));
            assert_eq!((reserve.0, reserve.segment_bytes()), (reserve_mib * MIB, segment_mib * MIB), "{disk_mib}");
        }
    }

    #[test]
    fn a_disk_is_short_below_its_reserve_until_it_has_an_eighth_more() {
        let mut space = with_headroom(200 * MIB);
        let are_low = [128 * MIB, 128 * MIB - 1, 144 * MIB - 1, 144 * MIB, 128 * MIB].map(|headroom| {
            space.record(800 * MIB + headroom, 0, 800 * MIB);
            space.is_low(KEY_BYTES)
        });
        assert_eq!(are_low, [false, true, true, false, false]);
        space.note_queued(1);
        assert!(space.is_low(KEY_BYTES));
    }

    #[test]
    fn keys_that_take_no_disk_space_yet_need_room_for_two_snapshots() {
        let mut space = with_headroom(10_000 * MIB);
        let needed_mib = [(0, 800), (100, 800), (0, 900)].map(|(log_mib, snapshot_mib)| {
            space.record(10_000 * MIB, log_mib * MIB, snapshot_mib * MIB);
            space.is_low(900 << 20);
            space.needed_bytes() / MIB
        });
        assert_eq!(needed_mib, [128 + 1_000, 128 + 1_000, 128 + 900]);
    }

    #[test]
    fn a_request_leaves_a_quarter_of_the_majoritys_reserve_or_three_if_it_adds_data() {
        for (headroom_mib, is_cluster_short, expected_mib) in [
            (200, false, [104, 168, 1_000]),
            (200, true, [0, 32, 1_000]),
            (100, true, [4, 68, 900]),
            (100, false, [32, 96, 128]),
        ] {
            let room = with_headroom(headroom_mib * MIB).room(is_cluster_short);
            assert_eq!([room.for_growth, room.for_others, room.free_bytes], expected_mib.map(|it| it << 20));
        }
        let space = with_headroom(0);
        let small_bytes = [16 * MIB + 1, 16 * MIB].map(|free| {
            space.record(free, 0, 0);
            space.room(true).small_bytes
        });
        assert_eq!(small_bytes, [4_096, 0]);
    }

    #[test]
    fn a_snapshot_is_due_for_waste_or_a_long_log_if_it_fits() {
        for (headroom_mib, most_stored_mib, most_logged_mib) in [(1_000, 1_400, 872), (160, 1_400, 40), (4, 900, 2)] {
            let space = with_headroom(headroom_mib * MIB);
            let (stored, logged) = (most_stored_mib << 20, most_logged_mib << 20);
            let are_due = [(stored, logged), (stored + 1, logged), (stored, logged + 1)]
                .map(|(stored, logged)| space.is_snapshot_due(KEY_BYTES, stored, logged, None));
            assert_eq!(are_due, [false, true, true], "{headroom_mib} MiB");
        }
        assert!(!with_headroom(4 * MIB - 1).is_snapshot_due(KEY_BYTES, usize::MAX, usize::MAX, None));
    }
}
