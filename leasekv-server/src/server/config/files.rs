//! In-memory copies of the files with passwords, users and certificates.
//!
//! A reload compares the files with their previous contents, and then parses them. If each step read the files itself,
//! a file could change in between. So the reload reads each file once into [`FileContents`], and uses those bytes for
//! both steps.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::OFlags;

/// Why files cannot be used. `text` may quote a secret, so only `file` is shown outside the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileError {
    /// `None` if no single file is known to be the cause.
    pub file: Option<PathBuf>,
    pub text: String,
}

impl From<String> for FileError {
    fn from(text: String) -> FileError {
        FileError { file: None, text }
    }
}

impl From<FileError> for String {
    fn from(error: FileError) -> String {
        error.text
    }
}

/// Where the parsers of passwords, users and certificates get a file from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    Disk,
    Memory(&'a FileContents),
}

impl Source<'_> {
    pub(crate) fn read(self, path: &Path) -> io::Result<Vec<u8>> {
        let Source::Memory(copies) = self else {
            return std::fs::read(path);
        };
        match copies.0.get(path) {
            Some(ReadResult::Bytes(bytes)) => Ok(bytes.clone()),
            Some(ReadResult::Error(text)) => Err(io::Error::other(text.clone())),
            Some(ReadResult::NotRegular) | None => Err(io::ErrorKind::InvalidInput.into()),
        }
    }
}

/// Distinguishes a file that was rewritten in place, which keeps its ID, from one that has replaced it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileId {
    device: u64,
    inode: u64,
    /// Needed because inode numbers are reused. `None` if the file system does not record it.
    created: Option<SystemTime>,
}

impl FileId {
    /// Follows symbolic links. Returns `None` if the file cannot be found.
    pub(crate) fn of(path: &Path) -> Option<FileId> {
        let metadata = path.metadata().ok()?;
        Some(FileId { device: metadata.dev(), inode: metadata.ino(), created: metadata.created().ok() })
    }
}

/// The contents of several files, or the errors from reading them. The debug output shows only the paths, because the
/// contents are secret.
#[derive(PartialEq, Eq)]
pub(crate) struct FileContents(BTreeMap<PathBuf, ReadResult>);

#[derive(PartialEq, Eq)]
enum ReadResult {
    Bytes(Vec<u8>),
    /// The path is not a regular file, and was not read. A pipe or a device yields its contents only once, and reading
    /// it may block.
    NotRegular,
    Error(String),
}

impl FileContents {
    /// Reads all `paths`. Symbolic links are resolved again at each call. A file with more than `max_bytes` is recorded
    /// as unreadable.
    pub(crate) fn read<'a>(paths: impl IntoIterator<Item = &'a PathBuf>, max_bytes: u64) -> FileContents {
        let found =
            |path| read_regular_file(path, max_bytes).unwrap_or_else(|error| ReadResult::Error(error.to_string()));
        FileContents(paths.into_iter().map(|path| (path.clone(), found(path))).collect())
    }

    pub(crate) fn ends_with_newline(&self, path: &Path) -> bool {
        matches!(self.0.get(path), Some(ReadResult::Bytes(bytes)) if bytes.ends_with(b"\n"))
    }

    /// Returns the copies as a [`Source`] for the parsers. Fails if any path was not a regular file, such as a pipe, a
    /// device or a directory.
    pub(crate) fn source(&self) -> Result<Source<'_>, FileError> {
        match self.0.iter().find(|(_, found)| **found == ReadResult::NotRegular) {
            Some((path, _)) => {
                Err(FileError { file: Some(path.clone()), text: format!("{path:?} is not a regular file") })
            }
            None => Ok(Source::Memory(self)),
        }
    }
}

fn read_regular_file(path: &Path, max_bytes: u64) -> io::Result<ReadResult> {
    // Check the type before opening, because merely opening a named pipe would unblock a process that waits to write to
    // it.
    if !path.metadata()?.is_file() {
        return Ok(ReadResult::NotRegular);
    }
    // The file may have been replaced by a pipe since that check. So open it without blocking, and check again.
    let file = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(path)?;
    let (metadata, mut bytes) = (file.metadata()?, Vec::new());
    if !metadata.is_file() {
        return Ok(ReadResult::NotRegular);
    }
    if metadata.len() > max_bytes || file.take(max_bytes.saturating_add(1)).read_to_end(&mut bytes)? as u64 > max_bytes
    {
        return Ok(ReadResult::Error(format!("it has more than {max_bytes} bytes")));
    }
    Ok(ReadResult::Bytes(bytes))
}

impl std::fmt::Debug for FileContents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_keeps_its_bytes_up_to_the_limit_and_does_not_show_them() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        std::fs::write(&path, "secret").expect("a file");
        let copies = [6, 5].map(|max_bytes| FileContents::read([&path], max_bytes));
        std::fs::write(&path, "other").expect("a file");
        let found = copies.each_ref().map(|it| Source::Memory(it).read(&path).map_err(|error| error.to_string()));
        assert_eq!(found, [Ok(b"secret".to_vec()), Err("it has more than 5 bytes".to_owned())]);
        assert_eq!(format!("{:?}", copies[0]), format!("[{path:?}]"));
    }
}
