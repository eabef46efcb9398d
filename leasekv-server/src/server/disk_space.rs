//! Watches the free disk space, and whether the data directory still exists.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use log::{info, warn};

use leasekv::disk::Failure;

/// The interval between checks of the free disk space.
const INTERVAL: Duration = Duration::from_millis(100);

/// How many bytes of disk space the server keeps free by default. This reserve leaves room for the data that is written
/// before the server notices a shortage.
const RESERVE_BYTES: u64 = 128 << 20;
/// The divisor that limits the default reserve on small disks: the server keeps `RESERVE_BYTES` or `disk size /
/// RESERVE_PER_DISK` free, whichever is less.
const RESERVE_PER_DISK: u64 = 8;

/// The free space on the disk that contains the data directory.
#[derive(Debug)]
pub struct DiskSpace {
    reserve_bytes: u64,
    directory: PathBuf,
    measured: Arc<Measurement>,
    was_low: bool,
}

/// What the background thread found when it last checked the data directory and its disk.
#[derive(Debug)]
struct Measurement {
    /// The disk space that is available for the next snapshot, in bytes. It includes the space of an unfinished
    /// snapshot, and of obsolete snapshots that are about to be removed.
    free_bytes: AtomicU64,
    /// Whether the directory is empty or does not exist.
    is_emptied: AtomicBool,
}

impl DiskSpace {
    /// Starts a thread that regularly measures the free disk space and checks that `directory` still has files. Both
    /// can block, so they must not run on the event loop.
    ///
    /// `reserve_bytes` is how much space must remain free after writing the next snapshot. `None` selects the default.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub fn watch(directory: &Path, reserve_bytes: Option<u64>) -> Result<DiskSpace, String> {
        let (free, disk) = free_and_total_bytes(directory);
        let reserve_bytes = reserve_bytes.unwrap_or(RESERVE_BYTES.min(disk / RESERVE_PER_DISK));
        let measured = Arc::new(Measurement {
            free_bytes: AtomicU64::new(free),
            is_emptied: AtomicBool::new(false),
        });
        let (watched, shared) = (directory.to_owned(), Arc::downgrade(&measured));
        let watch = move || watch(&watched, &shared);
        let thread = std::thread::Builder::new().name("room".to_owned());
        thread.spawn(watch).map_err(|error| error.to_string())?;
        Ok(DiskSpace {
            reserve_bytes,
            directory: directory.to_owned(),
            measured,
            was_low: false,
        })
    }

    /// Checks that nobody has deleted the data files. Writes to a deleted file still succeed, but the data is lost when
    /// the process exits.
    ///
    /// # Errors
    ///
    /// If the directory is empty or does not exist.
    pub fn check_files_exist(&self) -> Result<(), Failure> {
        match self.measured.is_emptied.load(Ordering::Relaxed) {
            true => Err(Failure {
                operation: "go on",
                path: self.directory.display().to_string(),
                kind: ErrorKind::NotFound,
                message: "the files in it were removed".to_owned(),
            }),
            false => Ok(()),
        }
    }

    /// Whether writing a snapshot of `snapshot_bytes` would leave less free disk space than `--disk-reserve` requires.
    pub fn is_low(&mut self, snapshot_bytes: usize) -> bool {
        let free = self.measured.free_bytes.load(Ordering::Relaxed);
        let mut needed = self.reserve_bytes.saturating_add(snapshot_bytes as u64);
        if self.was_low {
            // Hysteresis: after a shortage, require a little extra space, so that the result does not flap.
            needed = needed.saturating_add(self.reserve_bytes / 8);
        }
        let is_short = free < needed;
        if is_short != self.was_low {
            self.was_low = is_short;
            match is_short {
                true => warn!(
                    "the disk is short of room: {free} bytes are free, and {needed} should be"
                ),
                false => info!("the disk has room again: {free} bytes are free"),
            }
        }
        is_short
    }
}

fn watch(directory: &Path, shared: &Weak<Measurement>) {
    while let Some(seen) = shared.upgrade() {
        let is_emptied = match fs::read_dir(directory) {
            Ok(mut entries) => entries.next().is_none(),
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        seen.is_emptied.store(is_emptied, Ordering::Relaxed);
        let (free_bytes, _) = free_and_total_bytes(directory);
        seen.free_bytes.store(free_bytes, Ordering::Relaxed);
        drop(seen);
        std::thread::sleep(INTERVAL);
    }
}

/// Returns (free bytes, total bytes) for the file system that holds `directory`. Both are `u64::MAX` if unknown.
fn free_and_total_bytes(directory: &Path) -> (u64, u64) {
    let system = match rustix::fs::statvfs(directory) {
        Ok(system) if system.f_blocks > 0 => system,
        _ => return (u64::MAX, u64::MAX),
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        Some((name, entry.metadata().ok()?.len()))
    });
    let snapshots = files.filter(|(name, _)| name.starts_with("snapshot-"));
    let (unfinished, mut whole): (Vec<_>, Vec<_>) =
        snapshots.partition(|(name, _)| name.ends_with(".tmp"));
    // Count old snapshots as free space, because they will soon be removed. Count an unfinished snapshot as free space
    // too, or it would be counted twice: the server always demands room for a complete new snapshot.
    whole.sort_unstable();
    whole.pop();
    let passing = unfinished.iter().chain(&whole).map(|(_, bytes)| bytes);
    let [free, all] =
        [system.f_bavail, system.f_blocks].map(|it| it.saturating_mul(system.f_frsize));
    (free.saturating_add(passing.sum()), all)
}
