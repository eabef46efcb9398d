//! The spare file, which holds free space while the disk is low, so that other programs cannot take it.
//!
//! The watcher grows the file with `fallocate`. The disk thread truncates it to make room for a snapshot or the log. No
//! data is ever stored in it, so it has no effect on durability. Every operation is best effort: see
//! [`disk_space`](super::disk_space) for why recovery from a full disk does not depend on the space being held.
//!
//! The file's first line is a [`Note`] for the next start.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::fs::OFlags;

use super::guarded::{is_full, lock, space_of};

/// The name of an unfinished snapshot, so that earlier releases remove the file when they start. No snapshot has index 0.
pub(super) const SPARE: &str = "snapshot-000000000000.tmp";
/// This much at the beginning of the file is for the note, and is never released.
const NOTE_BYTES: u64 = 4 << 10;

/// What a server that is low on space leaves for its next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Note {
    /// The [recoverable capacity](super::disk_space), in bytes.
    pub recoverable_bytes: Option<u64>,
    /// Whether the server has exited for lack of space.
    pub has_run_out: bool,
}

impl Note {
    /// The line has a fixed length, so that it can be overwritten on a full disk.
    fn line(self) -> String {
        format!("{:020} {}\n", self.recoverable_bytes.unwrap_or(0), u8::from(self.has_run_out))
    }

    /// A file without a valid line was created on a disk that had no block left for it.
    fn parse(line: &[u8]) -> Note {
        let fields = str::from_utf8(line).ok().and_then(|line| line.strip_suffix('\n')?.split_once(' '));
        let recoverable_bytes = fields.and_then(|(bytes, _)| bytes.parse().ok()).filter(|bytes| *bytes > 0);
        Note { recoverable_bytes, has_run_out: fields.is_none_or(|(_, flag)| flag != "0") }
    }
}

/// How much space to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Holding {
    /// The file grows to this size, as far as the disk has room.
    pub wanted_bytes: u64,
    /// A larger file is cut to this size.
    pub most_bytes: u64,
    pub recoverable_bytes: u64,
}

#[derive(Debug)]
pub(super) struct Spare {
    directory: PathBuf,
    /// How much is released at a time. Twice as much is left free when the file grows, so that the watcher does not take
    /// back what the disk thread has just released.
    step_bytes: u64,
    /// The space that the file holds. It is readable without the lock, which is held during slow calls.
    held_bytes: AtomicU64,
    /// The note in the file; `None` if there is no file. The lock also serializes changes of the file.
    note: Mutex<Option<Note>>,
    /// Set when the process is about to exit. The note must then stay as it is.
    is_final: AtomicBool,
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

/// The space that truncating the file would free. A copy of the directory may have made it sparse, or linked it.
fn releasable_bytes(metadata: &fs::Metadata) -> u64 {
    let is_whole = metadata.nlink() == 1 && metadata.blocks() * 512 + NOTE_BYTES >= metadata.len();
    if is_whole { metadata.len().saturating_sub(NOTE_BYTES) } else { 0 }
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
            is_final: false.into(),
        }
    }

    pub(super) fn note(&self) -> Note {
        lock(&self.note).unwrap_or_default()
    }

    pub(super) fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Acquire)
    }

    /// Opens the file. Removes it instead if it has further hard links, or belongs to another user. It is opened by name
    /// each time, because an operator may remove it.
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

    /// Records the size of the file, or that it is unusable.
    fn count(&self, file: Option<&File>) {
        let metadata = file.and_then(|file| file.metadata().ok());
        self.held_bytes.store(metadata.map_or(0, |metadata| releasable_bytes(&metadata)), Ordering::Release);
    }

    /// Creates, grows or shrinks the file, and keeps its note up to date.
    pub(super) fn hold(&self, holding: Holding) {
        let mut note = lock(&self.note);
        if self.is_final.load(Ordering::Acquire) {
            return;
        }
        let file = self.open(true).ok();
        if let Some(file) = &file {
            // After an error, the next call tries again.
            let _ =
                self.update_note(file, &mut note, holding.recoverable_bytes).and_then(|()| self.resize(file, holding));
        }
        self.count(file.as_ref());
    }

    fn update_note(&self, file: &File, note: &mut Option<Note>, recoverable_bytes: u64) -> io::Result<()> {
        // The capacity varies a little with each measurement, which is not worth a sync.
        let is_close = |noted: u64| noted.abs_diff(recoverable_bytes) <= self.step_bytes;
        let is_current = note.is_some_and(|note| !note.has_run_out && note.recoverable_bytes.is_some_and(is_close));
        if is_current && file.metadata()?.len() > 0 {
            return Ok(());
        }
        let new = Note { recoverable_bytes: Some(recoverable_bytes), has_run_out: false };
        // Until the write has succeeded, the file may have no valid line.
        *note = Some(Note::parse(&[]));
        file.write_all_at(new.line().as_bytes(), 0)?;
        *note = Some(new);
        file.sync_all()
    }

    fn resize(&self, file: &File, Holding { wanted_bytes, most_bytes, .. }: Holding) -> io::Result<()> {
        let metadata = file.metadata()?;
        let held = releasable_bytes(&metadata).min(most_bytes);
        if metadata.len() > NOTE_BYTES + held {
            self.held_bytes.store(held, Ordering::Release);
            file.set_len(NOTE_BYTES + held)?;
        }
        // This leaves ext4's reserved blocks alone, even if the server runs as root.
        let available = space_of(&self.directory).map_or(0, |space| space.free).saturating_sub(2 * self.step_bytes);
        let more = wanted_bytes.saturating_sub(held).min(available).next_multiple_of(NOTE_BYTES);
        if more == 0 {
            return Ok(());
        }
        // After a failure, XFS can leave blocks beyond the end of the file, where they would not be counted.
        allocate(file, NOTE_BYTES + held, more).or_else(|_| file.set_len(file.metadata()?.len()))
    }

    /// Frees the space and removes the file.
    pub(super) fn remove(&self) {
        let mut note = lock(&self.note);
        if !self.is_final.load(Ordering::Acquire) && note.take().is_some() {
            self.count(None);
            // XFS frees a removed file in the background, and the disk would seem low again meanwhile.
            let _ = self.open(false).and_then(|file| file.set_len(0));
            let _ = fs::remove_file(self.directory.join(SPARE));
        }
    }

    /// Frees up to `bytes`, and returns the file if it had any space. The caller holds the lock.
    fn truncate_by(&self, bytes: u64) -> Option<File> {
        let file = self.open(false).ok();
        self.count(file.as_ref());
        let held = Some(self.held_bytes()).filter(|held| *held > 0)?;
        let left = held.saturating_sub(bytes.next_multiple_of(NOTE_BYTES));
        // The space must never count as held and as free at once.
        self.held_bytes.store(left, Ordering::Release);
        file.filter(|file| file.set_len(NOTE_BYTES + left).is_ok())
    }

    /// Frees the space for a part of a snapshot before it is written, in whole steps. A write that finds the disk full
    /// is slow, because the file system first flushes its journal or its other files.
    pub(super) fn release_for_snapshot(&self, part: Range<u64>) {
        let bytes = part.end.next_multiple_of(self.step_bytes) - part.start.next_multiple_of(self.step_bytes);
        if bytes > 0 && self.held_bytes() > 0 {
            let _note = lock(&self.note);
            self.truncate_by(bytes);
        }
    }

    /// Repeats `change` for as long as it fails for lack of space and the file has some to give. `change` must not be a
    /// sync.
    pub(super) fn with_room<T>(&self, mut change: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut result = change();
        if !result.as_ref().is_err_and(is_full) {
            return result;
        }
        // The lock keeps the watcher from taking the space back.
        let (_note, mut bytes) = (lock(&self.note), self.step_bytes);
        while result.as_ref().is_err_and(is_full)
            && let Some(file) = self.truncate_by(bytes)
        {
            // ext4 reuses freed blocks only after their journal commit. If that fails, so does the change.
            let _ = file.sync_all();
            result = change();
            bytes = bytes.saturating_add(bytes / 2);
        }
        result
    }

    /// Tells the next start that this process exits for lack of space.
    pub(super) fn note_run_out(&self, recoverable_bytes: u64) {
        let _note = lock(&self.note);
        self.is_final.store(true, Ordering::Release);
        let line = Note { recoverable_bytes: Some(recoverable_bytes), has_run_out: true }.line();
        let _ = self.open(true).and_then(|file| file.write_all_at(line.as_bytes(), 0));
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    const STEP: u64 = 64 << 10;

    fn holding(steps: u64) -> Holding {
        Holding { wanted_bytes: steps * STEP, most_bytes: (steps + 1) * STEP, recoverable_bytes: 1 << 30 }
    }

    #[test]
    fn a_note_is_read_back_and_any_other_line_means_that_the_disk_was_full() {
        for recoverable_bytes in [None, Some(1), Some(u64::MAX)] {
            for note in [false, true].map(|has_run_out| Note { recoverable_bytes, has_run_out }) {
                assert_eq!((Note::parse(note.line().as_bytes()), note.line().len()), (note, 23));
            }
        }
        for line in [&b""[..], &[0; 23], b"\xff 0\n", b"7 0", b"70\n"] {
            assert_eq!(Note::parse(line), Note { recoverable_bytes: None, has_run_out: true });
        }
    }

    #[test]
    fn the_space_and_the_note_outlive_the_process_until_the_file_is_removed() {
        let data = tempfile::tempdir().expect("a directory");
        let spare = Spare::new(data.path(), STEP);
        let held = [8, 7, 3].map(|steps| {
            spare.hold(holding(steps));
            spare.held_bytes() / STEP
        });
        assert_eq!(held, [8, 8, 4]);
        assert_eq!(Spare::new(data.path(), STEP).note(), Note { recoverable_bytes: Some(1 << 30), has_run_out: false });
        spare.note_run_out(5);
        spare.hold(holding(9));
        spare.remove();

        let spare = Spare::new(data.path(), STEP);
        assert_eq!(
            (spare.held_bytes(), spare.note()),
            (4 * STEP, Note { recoverable_bytes: Some(5), has_run_out: true })
        );
        spare.remove();
        assert!(spare.held_bytes() == 0 && !data.path().join(SPARE).exists());
    }

    #[test]
    fn space_is_released_for_a_snapshot_and_for_a_full_disk_but_not_for_other_errors() {
        let data = tempfile::tempdir().expect("a directory");
        let spare = Spare::new(data.path(), STEP);
        spare.hold(holding(8));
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
        spare.hold(holding(8));
        fs::hard_link(data.path().join(SPARE), &saved).expect("a link");
        let before = fs::read(&saved).expect("a file");
        spare.release_for_snapshot(0..STEP);
        assert_eq!(spare.held_bytes(), 0);
        spare.hold(Holding { recoverable_bytes: 7, ..holding(2) });
        assert!(spare.held_bytes() == 2 * STEP && fs::read(saved).expect("a file") == before);
    }
}
