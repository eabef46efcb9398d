//! The spare file, which reserves free space while the disk is low on space, so that other programs cannot take it.
//!
//! The watcher thread, which measures the disk in the background, grows the file with `fallocate`. The disk thread,
//! which writes the log and the snapshots, truncates the file when it needs room for a snapshot or the log. The file
//! never contains keys or log entries, so it has no effect on durability. Every operation is best effort:
//! [`disk_space`](super::disk_space) explains why recovery from a full disk works even if the space could not be
//! reserved.
//!
//! The file's first line is a [`Note`], which passes state to the next start of the server.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::fs::OFlags;

use super::guarded::{is_full, lock, space_of};

/// The spare file's name. It looks like an unfinished snapshot, so that an earlier release removes the file after a
/// downgrade. It cannot clash with a real snapshot, because none has index 0.
pub(super) const SPARE: &str = "snapshot-000000000000.tmp";
/// The number of bytes at the beginning of the file that are set aside for the note. They are never released.
const NOTE_BYTES: u64 = 4 << 10;

/// The state that a server which is low on space saves for its next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Note {
    /// The [recoverable capacity](super::disk_space), in bytes: the space that the server will have again once other
    /// programs' recent files are removed. It limits how far the log may grow on a full disk.
    pub recoverable_bytes: Option<u64>,
    /// Whether the server has exited for lack of space. The next start then stores a snapshot first, to free the log.
    pub ran_out_of_space: bool,
}

impl Note {
    /// Formats the note. The line has a fixed length, so that it can be overwritten in place on a full disk.
    fn line(self) -> String {
        format!("{:020} {}\n", self.recoverable_bytes.unwrap_or(0), u8::from(self.ran_out_of_space))
    }

    /// Parses the file's first line. An invalid line means that the disk had no free block when the file was created,
    /// so it is read as "the server has run out of space".
    fn parse(line: &[u8]) -> Note {
        let fields = str::from_utf8(line).ok().and_then(|line| line.strip_suffix('\n')?.split_once(' '));
        let recoverable_bytes = fields.and_then(|(bytes, _)| bytes.parse().ok()).filter(|bytes| *bytes > 0);
        Note { recoverable_bytes, ran_out_of_space: fields.is_none_or(|(_, flag)| flag != "0") }
    }
}

/// How much space the spare file should reserve, and what its note should say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SpareTarget {
    /// The file grows to this size, as far as the disk has room.
    pub wanted_bytes: u64,
    /// The file is truncated to this size if it is larger.
    pub max_bytes: u64,
    /// The value to store in [`Note::recoverable_bytes`].
    pub recoverable_bytes: u64,
}

/// The spare file of one data directory. The watcher thread and the disk thread share this value.
#[derive(Debug)]
pub(super) struct Spare {
    directory: PathBuf,
    /// How many bytes are released at a time. When the file grows, it leaves twice this amount of the disk free, so
    /// that the watcher thread does not take back what the disk thread has just released.
    step_bytes: u64,
    /// The space that the file reserves. This is an atomic so that it can be read without the lock on `note`, which is
    /// held during slow system calls.
    held_bytes: AtomicU64,
    /// The note in the file; `None` if there is no file. The lock also serializes changes of the file.
    note: Mutex<Option<Note>>,
    /// Set when the process is about to exit for lack of space. The note must then stay as it is.
    is_exiting: AtomicBool,
}

/// Whether `directory` is on ext4 or XFS. On a copy-on-write file system, preallocation makes a full disk worse.
#[cfg(target_os = "linux")]
pub(super) fn is_supported(directory: &Path) -> bool {
    const EXT4_SUPER_MAGIC: u32 = 0xef53;
    const XFS_SUPER_MAGIC: u32 = 0x5846_5342;
    let kind = rustix::fs::statfs(directory).ok().and_then(|system| u32::try_from(system.f_type).ok());
    matches!(kind, Some(EXT4_SUPER_MAGIC | XFS_SUPER_MAGIC))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn is_supported(_: &Path) -> bool {
    false
}

#[cfg(target_os = "linux")]
fn allocate(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), offset, bytes)?)
}

#[cfg(not(target_os = "linux"))]
fn allocate(_: &File, _: u64, _: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// The space that truncating the file would free. It counts as 0 if the file is sparse or has other hard links, either
/// of which can result from copying the directory.
fn releasable_bytes(metadata: &fs::Metadata) -> u64 {
    let is_releasable = metadata.nlink() == 1 && metadata.blocks() * 512 + NOTE_BYTES >= metadata.len();
    if is_releasable { metadata.len().saturating_sub(NOTE_BYTES) } else { 0 }
}

impl Spare {
    /// Takes over the file that an earlier process has left, if any. Changes nothing.
    pub(super) fn new(directory: &Path, step_bytes: u64) -> Spare {
        let path = directory.join(SPARE);
        let line = leasekv::disk::real::read_part(&path, 0, Note::default().line().len());
        Spare {
            directory: directory.to_owned(),
            step_bytes,
            held_bytes: fs::symlink_metadata(&path).map_or(0, |metadata| releasable_bytes(&metadata)).into(),
            note: Mutex::new(line.ok().map(|line| Note::parse(&line))),
            is_exiting: false.into(),
        }
    }

    pub(super) fn note(&self) -> Note {
        lock(&self.note).unwrap_or_default()
    }

    pub(super) fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Acquire)
    }

    /// Opens the file, and creates it if it is missing and `may_create` is set. An existing file is removed first if it
    /// has other hard links, or if this user may not write to it. No handle is kept between calls, because an operator
    /// may remove the file at any time.
    fn open(&self, may_create: bool) -> io::Result<File> {
        let path = self.directory.join(SPARE);
        let mut options = File::options();
        options.write(true).create(may_create).custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        match options.open(&path).and_then(|file| Ok((file.metadata()?.nlink(), file))) {
            Ok((1, file)) => Ok(file),
            Err(error) if error.kind() != ErrorKind::PermissionDenied => Err(error),
            _ => fs::remove_file(&path).and_then(|()| options.open(&path)),
        }
    }

    /// Updates `held_bytes` from the file's size. `None` means that the file is unusable, and holds no space.
    fn update_held_bytes(&self, file: Option<&File>) {
        let metadata = file.and_then(|file| file.metadata().ok());
        self.held_bytes.store(metadata.map_or(0, |metadata| releasable_bytes(&metadata)), Ordering::Release);
    }

    /// Creates, grows or shrinks the file, and keeps its note up to date.
    pub(super) fn hold(&self, target: SpareTarget) {
        let mut note = lock(&self.note);
        if self.is_exiting.load(Ordering::Acquire) {
            return;
        }
        let file = self.open(true).ok();
        if let Some(file) = &file {
            // After an error, the next call tries again.
            let _ =
                self.update_note(file, &mut note, target.recoverable_bytes).and_then(|()| self.resize(file, target));
        }
        self.update_held_bytes(file.as_ref());
    }

    fn update_note(&self, file: &File, note: &mut Option<Note>, recoverable_bytes: u64) -> io::Result<()> {
        // The capacity varies a little with each measurement. A change of up to `step_bytes` is not worth a write and a
        // sync.
        let is_close = |noted: u64| noted.abs_diff(recoverable_bytes) <= self.step_bytes;
        let is_current =
            note.is_some_and(|note| !note.ran_out_of_space && note.recoverable_bytes.is_some_and(is_close));
        if is_current && file.metadata()?.len() > 0 {
            return Ok(());
        }
        let new = Note { recoverable_bytes: Some(recoverable_bytes), ran_out_of_space: false };
        // If the write fails, the file may have no valid line. So first set `note` to what an invalid line parses to,
        // which makes the next call write the note again.
        *note = Some(Note::parse(&[]));
        file.write_all_at(new.line().as_bytes(), 0)?;
        *note = Some(new);
        file.sync_all()
    }

    fn resize(&self, file: &File, SpareTarget { wanted_bytes, max_bytes, .. }: SpareTarget) -> io::Result<()> {
        let metadata = file.metadata()?;
        let held = releasable_bytes(&metadata).min(max_bytes);
        if metadata.len() > NOTE_BYTES + held {
            self.held_bytes.store(held, Ordering::Release);
            file.set_len(NOTE_BYTES + held)?;
        }
        // `space_of` does not count the blocks that ext4 reserves for root, so the file never takes them, even if the
        // server runs as root.
        let available = space_of(&self.directory).map_or(0, |space| space.free).saturating_sub(2 * self.step_bytes);
        let more = wanted_bytes.saturating_sub(held).min(available).next_multiple_of(NOTE_BYTES);
        if more == 0 {
            return Ok(());
        }
        // After a failed `fallocate`, XFS can leave allocated blocks beyond the end of the file, which `held_bytes`
        // would miss. Truncating the file to its current length frees them.
        allocate(file, NOTE_BYTES + held, more).or_else(|_| file.set_len(file.metadata()?.len()))
    }

    /// Frees the space and removes the file.
    pub(super) fn remove(&self) {
        let mut note = lock(&self.note);
        if !self.is_exiting.load(Ordering::Acquire) && note.take().is_some() {
            self.update_held_bytes(None);
            // Truncate first. XFS frees a removed file in the background, and until then the disk would appear to be
            // low on space again.
            let _ = self.open(false).and_then(|file| file.set_len(0));
            let _ = fs::remove_file(self.directory.join(SPARE));
        }
    }

    /// Shrinks the file by `bytes`, rounded up to whole blocks, or by all that it holds. Returns the file if any space
    /// was freed. The caller must hold the lock on `note`.
    fn truncate_by(&self, bytes: u64) -> Option<File> {
        let file = self.open(false).ok();
        self.update_held_bytes(file.as_ref());
        let held = Some(self.held_bytes()).filter(|held| *held > 0)?;
        let left = held.saturating_sub(bytes.next_multiple_of(NOTE_BYTES));
        // Update the counter before truncating, so that a concurrent measurement does not count the same space both as
        // reserved and as free.
        self.held_bytes.store(left, Ordering::Release);
        file.filter(|file| file.set_len(NOTE_BYTES + left).is_ok())
    }

    /// Releases the space for the byte range `part` of a snapshot, in multiples of `step_bytes`, before that range is
    /// written. Releasing space only after a failed write would be slow: before a file system reports that it is full,
    /// it flushes its journal or other files.
    pub(super) fn release_for_snapshot(&self, part: Range<u64>) {
        let bytes = part.end.next_multiple_of(self.step_bytes) - part.start.next_multiple_of(self.step_bytes);
        if bytes > 0 && self.held_bytes() > 0 {
            let _note = lock(&self.note);
            self.truncate_by(bytes);
        }
    }

    /// Runs `change`. If it fails because the disk is full, releases space from the file in growing steps and retries,
    /// until it succeeds or the file has no space left.
    ///
    /// `change` must not be a sync. After a failed sync the kernel may have dropped the data, so a retry could report
    /// success for data that is lost.
    pub(super) fn with_room<T>(&self, mut change: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut result = change();
        if !result.as_ref().is_err_and(is_full) {
            return result;
        }
        // The lock keeps the watcher thread from growing the file again meanwhile.
        let (_note, mut bytes) = (lock(&self.note), self.step_bytes);
        while result.as_ref().is_err_and(is_full)
            && let Some(file) = self.truncate_by(bytes)
        {
            // ext4 reuses freed blocks only after a journal commit, which the sync forces. An error of the sync can be
            // ignored, because `change` then fails too.
            let _ = file.sync_all();
            result = change();
            bytes = bytes.saturating_add(bytes / 2);
        }
        result
    }

    /// Records in the note that this process is exiting for lack of space. After this call, the note is not changed and
    /// the file is not removed.
    pub(super) fn record_out_of_space(&self, recoverable_bytes: u64) {
        let _note = lock(&self.note);
        self.is_exiting.store(true, Ordering::Release);
        let line = Note { recoverable_bytes: Some(recoverable_bytes), ran_out_of_space: true }.line();
        let _ = self.open(true).and_then(|file| file.write_all_at(line.as_bytes(), 0));
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    const STEP: u64 = 64 << 10;

    fn target(steps: u64) -> SpareTarget {
        SpareTarget { wanted_bytes: steps * STEP, max_bytes: (steps + 1) * STEP, recoverable_bytes: 1 << 30 }
    }

    #[test]
    fn a_note_is_read_back_and_any_other_line_means_that_the_disk_was_full() {
        for recoverable_bytes in [None, Some(1), Some(u64::MAX)] {
            for note in [false, true].map(|ran_out_of_space| Note { recoverable_bytes, ran_out_of_space }) {
                assert_eq!((Note::parse(note.line().as_bytes()), note.line().len()), (note, 23));
            }
        }
        for line in [&b""[..], &[0; 23], b"\xff 0\n", b"7 0", b"70\n"] {
            assert_eq!(Note::parse(line), Note { recoverable_bytes: None, ran_out_of_space: true });
        }
    }

    #[test]
    fn the_space_and_the_note_outlive_the_process_until_the_file_is_removed() {
        let data = tempfile::tempdir().expect("a directory");
        let spare = Spare::new(data.path(), STEP);
        let held = [8, 7, 3].map(|steps| {
            spare.hold(target(steps));
            spare.held_bytes() / STEP
        });
        assert_eq!(held, [8, 8, 4]);
        assert_eq!(
            Spare::new(data.path(), STEP).note(),
            Note { recoverable_bytes: Some(1 << 30), ran_out_of_space: false }
        );
        spare.record_out_of_space(5);
        spare.hold(target(9));
        spare.remove();

        let spare = Spare::new(data.path(), STEP);
        assert_eq!(
            (spare.held_bytes(), spare.note()),
            (4 * STEP, Note { recoverable_bytes: Some(5), ran_out_of_space: true })
        );
        spare.remove();
        assert!(spare.held_bytes() == 0 && !data.path().join(SPARE).exists());
    }

    #[test]
    fn space_is_released_for_a_snapshot_and_for_a_full_disk_but_not_for_other_errors() {
        let data = tempfile::tempdir().expect("a directory");
        let spare = Spare::new(data.path(), STEP);
        spare.hold(target(8));
        let held = [0..1, 1..STEP, STEP..3 * STEP].map(|part| {
            spare.release_for_snapshot(part);
            spare.held_bytes() / STEP
        });
        assert_eq!(held, [7, 7, 5]);
        let fail = |kind: ErrorKind| Err::<(), _>(io::Error::from(kind));
        assert!(spare.with_room(|| fail(ErrorKind::Other)).is_err() && spare.held_bytes() == 5 * STEP);
        let needs_a_step = || if spare.held_bytes() < 5 * STEP { Ok(()) } else { fail(ErrorKind::StorageFull) };
        assert!(spare.with_room(needs_a_step).is_ok() && spare.held_bytes() == 4 * STEP);
        assert!(spare.with_room(|| fail(ErrorKind::StorageFull)).is_err() && spare.held_bytes() == 0);
    }

    #[test]
    fn a_linked_copy_of_the_file_is_never_changed() {
        let data = tempfile::tempdir().expect("a directory");
        let (spare, saved) = (Spare::new(data.path(), STEP), data.path().join("saved"));
        spare.hold(target(8));
        fs::hard_link(data.path().join(SPARE), &saved).expect("a link");
        let before = fs::read(&saved).expect("a file");
        spare.release_for_snapshot(0..STEP);
        assert_eq!(spare.held_bytes(), 0);
        spare.hold(SpareTarget { recoverable_bytes: 7, ..target(2) });
        assert!(spare.held_bytes() == 2 * STEP && fs::read(saved).expect("a file") == before);
    }
}
