//! The note: a file of one line, in which a server that is low on space passes state to its next start.
//! [`disk_space`](super::disk_space) explains how that state is used.
//!
//! The file never contains keys or log entries, so it has no effect on durability, and every operation is best effort.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::OFlags;

use super::guarded::lock;

/// The file's name. It looks like an unfinished snapshot, so that a release without notes removes the file after a
/// downgrade. It cannot clash with a real snapshot, because none has index 0.
pub(super) const NOTE: &str = "snapshot-000000000000.tmp";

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

/// The note of one data directory. The watcher thread and the event loop share this value.
#[derive(Debug)]
pub(super) struct NoteFile {
    directory: PathBuf,
    /// The smallest change of the recoverable capacity that is saved.
    step_bytes: u64,
    /// The note in the file; `None` if there is no file. The lock also serializes changes of the file.
    note: Mutex<Option<Note>>,
    /// Set when the process is about to exit for lack of space. The note must then stay as it is.
    is_exiting: AtomicBool,
}

/// Whether `directory` is on ext4 or XFS. Only there does the free space follow the files' sizes closely enough for a
/// bound on the log.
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

impl NoteFile {
    /// Reads the note that an earlier process has left, if any. Changes nothing.
    pub(super) fn new(directory: &Path, step_bytes: u64) -> NoteFile {
        let line = leasekv::disk::real::read_part(&directory.join(NOTE), 0, Note::default().line().len());
        let note = Mutex::new(line.ok().map(|line| Note::parse(&line)));
        NoteFile { directory: directory.to_owned(), step_bytes, note, is_exiting: false.into() }
    }

    /// Frees the space that release 0.11.0 has preallocated after the note's line.
    pub(super) fn release_space(&self) {
        let line = self.note().line();
        let length = line.len() as u64;
        if fs::symlink_metadata(self.directory.join(NOTE)).is_ok_and(|file| file.len() > length) {
            let _ = self.open().and_then(|file| {
                file.set_len(length)?;
                // `open` may have replaced the file with an empty one.
                file.write_all_at(line.as_bytes(), 0)?;
                // ext4 reuses freed blocks only after a journal commit, which the sync forces.
                file.sync_all()
            });
        }
    }

    pub(super) fn note(&self) -> Note {
        lock(&self.note).unwrap_or_default()
    }

    /// Opens the file, and creates it if it is missing. An existing file is removed first if it
    /// has other hard links, or if this user may not write to it. No handle is kept between calls, because an operator
    /// may remove the file at any time.
    fn open(&self) -> io::Result<File> {
        let path = self.directory.join(NOTE);
        let mut options = File::options();
        options
            .write(true)
            .create(true)
            .mode(leasekv::disk::real::FILE_MODE)
            .custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        match options.open(&path).and_then(|file| Ok((file.metadata()?.nlink(), file))) {
            Ok((1, file)) => Ok(file),
            Err(error) if error.kind() != ErrorKind::PermissionDenied => Err(error),
            _ => fs::remove_file(&path).and_then(|()| options.open(&path)),
        }
    }

    /// Creates the file, and keeps its note up to date.
    pub(super) fn save(&self, recoverable_bytes: u64) {
        let mut note = lock(&self.note);
        if !self.is_exiting.load(Ordering::Acquire) {
            // After an error, the next call tries again.
            let _ = self.open().and_then(|file| self.update_note(&file, &mut note, recoverable_bytes));
        }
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

    /// Removes the file.
    pub(super) fn remove(&self) {
        let mut note = lock(&self.note);
        if !self.is_exiting.load(Ordering::Acquire) && note.take().is_some() {
            let _ = fs::remove_file(self.directory.join(NOTE));
        }
    }

    /// Records in the note that this process is exiting for lack of space. After this call, the note is not changed and
    /// the file is not removed.
    pub(super) fn record_out_of_space(&self, recoverable_bytes: u64) {
        let _note = lock(&self.note);
        self.is_exiting.store(true, Ordering::Release);
        let line = Note { recoverable_bytes: Some(recoverable_bytes), ran_out_of_space: true }.line();
        let _ = self.open().and_then(|file| file.write_all_at(line.as_bytes(), 0));
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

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
    fn a_note_outlives_the_process_and_is_final_after_an_exit() {
        let data = tempfile::tempdir().expect("a directory");
        let next_start = || NoteFile::new(data.path(), 100);
        let file = next_start();
        let saved = [1_000, 1_100, 1_101].map(|bytes| {
            file.save(bytes);
            next_start().note().recoverable_bytes
        });
        assert_eq!(saved, [1_000, 1_000, 1_101].map(Some));
        file.record_out_of_space(5);
        file.save(9_000);
        file.remove();
        assert_eq!(next_start().note(), Note { recoverable_bytes: Some(5), ran_out_of_space: true });
        next_start().remove();
        assert!(!data.path().join(NOTE).exists());
    }

    #[test]
    fn preallocated_space_is_released_but_the_note_and_a_linked_copy_stay() {
        for is_linked in [false, true] {
            let data = tempfile::tempdir().expect("a directory");
            let (path, copy) = (data.path().join(NOTE), data.path().join("copy"));
            let line = b"00000000000001000000 1\n";
            let contents = [&line[..], &vec![0; 1 << 20]].concat();
            fs::write(&path, &contents).expect("a file");
            if is_linked {
                fs::hard_link(&path, &copy).expect("a link");
            }
            NoteFile::new(data.path(), 100).release_space();
            assert_eq!(fs::read(path).expect("a file"), line);
            assert!(fs::read(copy).ok() == is_linked.then_some(contents));
        }
    }
}
