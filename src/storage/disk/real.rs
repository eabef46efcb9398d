//! The operating system's file system.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use super::errors::OpenError;
use super::files::Files;
use super::names;

/// The mode of a new file, before the umask is applied. Other users get no permission, because the files hold all keys.
pub const FILE_MODE: u32 = 0o660;
/// Like [`FILE_MODE`], for a new directory. It still inherits its parent's setgid bit.
const DIRECTORY_MODE: u32 = 0o770;

/// A directory on a real disk.
#[derive(Debug)]
pub struct RealFiles {
    path: PathBuf,
    /// The lock on the directory, held while this file is open. `None` if the directory was opened for reading only.
    lock: Option<File>,
}

impl RealFiles {
    /// Opens a directory and locks it exclusively until the returned value is dropped. Creates the directory if it does
    /// not exist.
    ///
    /// # Errors
    ///
    /// If another process uses the directory, or if it cannot be created or locked.
    pub fn lock(path: &Path) -> Result<RealFiles, OpenError> {
        let lock_path = path.join(names::LOCK).display().to_string();
        let io_error = |operation: &'static str, path: String| {
            move |error: io::Error| OpenError::Io { operation, path, kind: error.kind(), message: error.to_string() }
        };
        create_dir_durably(path).map_err(io_error("create the directory", path.display().to_string()))?;
        let file = create_for_owner(path, names::LOCK)
            .or_else(|_| for_writing().create(true).open(path.join(names::LOCK)))
            .map_err(io_error("create it", lock_path.clone()))?;
        match file.try_lock() {
            Ok(()) => Ok(RealFiles { path: path.to_owned(), lock: Some(file) }),
            Err(TryLockError::WouldBlock) => Err(OpenError::InUse { path: lock_path }),
            Err(TryLockError::Error(error)) => Err(io_error("lock it", lock_path)(error)),
        }
    }

    /// Opens a directory for reading only, even if another process uses it.
    pub(super) fn unlocked(path: &Path) -> RealFiles {
        RealFiles { path: path.to_owned(), lock: None }
    }
}

impl Drop for RealFiles {
    fn drop(&mut self) {
        // Closing is not enough while a child that another thread is starting still has a copy of the file.
        if let Some(lock) = &self.lock {
            let _ = lock.unlock();
        }
    }
}

/// The options for opening a file for writing. A file that they create has [`FILE_MODE`].
pub fn for_writing() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(FILE_MODE);
    options
}

/// Creates a directory like `mkdir`, without any permission for other users.
///
/// # Errors
///
/// If the directory exists, or its parent is missing or not writable.
pub fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(DIRECTORY_MODE).create(path)
}

/// Creates a file. Root gives it to the directory's owner, whose next start needs it.
fn create_for_owner(directory: &Path, name: &str) -> io::Result<File> {
    let (file, parent) = (for_writing().read(true).create_new(true).open(directory.join(name))?, directory.metadata()?);
    if parent.uid() != 0 && file.metadata()?.uid() == 0 {
        // Some mounted folders refuse this, and work all the same.
        let _ = fchown(&file, Some(parent.uid()), Some(parent.gid()));
    }
    Ok(file)
}

/// Like [`create_directory`], but as `mkdir -p`. Syncs the parent of each new directory, so that the new one survives a
/// crash.
///
/// # Errors
///
/// If a directory cannot be created or synced.
pub fn create_dir_durably(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    create_dir_durably(parent)?;
    create_directory(path)?;
    File::open(parent)?.sync_all()
}

/// Reads `length` bytes of a file, starting at `offset`, or fewer if the file ends before.
///
/// # Errors
///
/// If the file does not exist or cannot be read.
pub fn read_part(path: &Path, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let left = file.metadata()?.len().saturating_sub(offset);
    let length = usize::try_from(left).unwrap_or(usize::MAX).min(length);
    let mut bytes = Vec::with_capacity(length);
    file.seek(SeekFrom::Start(offset))?;
    file.take(length as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

impl Files for RealFiles {
    type File = File;

    fn display_path(&self, name: &str) -> String {
        let path = match name {
            "" => self.path.clone(),
            _ => self.path.join(name),
        };
        path.display().to_string()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.path)?.map(|entry| {
            // Lossy conversion is harmless, because all our own files have valid Unicode names.
            Ok(entry?.file_name().to_string_lossy().into_owned())
        });
        names.collect()
    }

    fn read_part(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        read_part(&self.path.join(name), offset, length)
    }

    fn create(&mut self, name: &str) -> io::Result<File> {
        create_for_owner(&self.path, name)
    }

    fn open(&mut self, name: &str) -> io::Result<File> {
        OpenOptions::new().write(true).open(self.path.join(name))
    }

    fn write(&mut self, file: &mut File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        file.write_all_at(bytes, offset)
    }

    fn set_length(&mut self, file: &mut File, length: u64) -> io::Result<()> {
        file.set_len(length)
    }

    fn sync(&mut self, file: &mut File) -> io::Result<()> {
        // `fdatasync` also syncs the file's length, since reading the file depends on it (fdatasync(2)).
        file.sync_data()
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }
}
