//! A minimal file system interface, so that the storage code can run on either a real or a simulated disk.
//!
//! All files are in one directory, so a name is enough to identify a file. File contents must stay opaque to this
//! module.

use std::io;

/// The file operations on one directory.
///
/// Written data is durable only after [`Files::sync`]. Creating, renaming or removing a file is durable only after
/// [`Files::sync_directory`].
///
/// The disk module never retries a failed call. After a failed sync the state of the disk is unknown, and a second sync
/// may succeed without having written anything.
pub trait Files {
    /// An open file that can be written to.
    type File;

    /// The full path of a file, to show in error messages.
    fn display_path(&self, name: &str) -> String;

    /// Lists the names of all files, in any order.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Reads a whole file.
    ///
    /// # Errors
    ///
    /// If the file does not exist or cannot be read.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.read_part(name, 0, usize::MAX)
    }

    /// Reads `length` bytes of a file, starting at `offset`, or fewer if the file ends before.
    ///
    /// # Errors
    ///
    /// If the file does not exist or cannot be read.
    fn read_part(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>>;

    /// Creates an empty file.
    ///
    /// # Errors
    ///
    /// If a file of this name exists, or the file cannot be created.
    fn create(&mut self, name: &str) -> io::Result<Self::File>;

    /// Opens an existing file for writing.
    ///
    /// # Errors
    ///
    /// If the file does not exist or cannot be opened for writing.
    fn open(&mut self, name: &str) -> io::Result<Self::File>;

    /// Writes bytes at an offset. Writing past the end makes the file longer.
    ///
    /// # Errors
    ///
    /// If not all bytes could be written. Some of them may have been.
    fn write(&mut self, file: &mut Self::File, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Truncates or extends a file to `length` bytes. Any added bytes are zeros.
    ///
    /// # Errors
    ///
    /// If the length cannot be changed.
    fn set_length(&mut self, file: &mut Self::File, length: u64) -> io::Result<()>;

    /// Waits until the file's contents and length are durable.
    ///
    /// # Errors
    ///
    /// If a part of them may not be durable.
    fn sync(&mut self, file: &mut Self::File) -> io::Result<()>;

    /// Renames a file. An existing file with the new name is replaced.
    ///
    /// # Errors
    ///
    /// If the file cannot be renamed.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    ///
    /// If the file cannot be removed.
    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Waits until all changes of file names are durable.
    ///
    /// # Errors
    ///
    /// If some of them may not be durable.
    fn sync_directory(&mut self) -> io::Result<()>;
}
