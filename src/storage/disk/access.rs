//! A wrapper around the file system that adds file names to errors, and becomes read-only once a modification fails.
//!
//! It treats files as plain bytes. File formats belong in other modules.

use std::io;

use super::errors::Failure;
use super::files::Files;
use super::settings::Settings;

/// Access to a directory's files. Once a change has failed, the state of the disk is unknown, so every later change is
/// refused with the same failure.
#[derive(Debug)]
pub(super) struct Access<F> {
    pub(super) files: F,
    pub(super) settings: Settings,
    failure: Option<Failure>,
}

/// An open file and its name. The file can be written to.
#[derive(Debug)]
pub(super) struct Handle<File> {
    file: File,
    name: String,
}

impl<F: Files> Access<F> {
    pub(super) fn new(files: F, settings: Settings) -> Access<F> {
        Access { files, settings, failure: None }
    }

    pub(super) fn display_path(&self, name: &str) -> String {
        self.files.display_path(name)
    }

    /// Lists the names of all files.
    pub(super) fn list(&self) -> Result<Vec<String>, Failure> {
        let listed = self.files.list();
        listed.map_err(|error| self.to_failure("list the files of the directory", "", &error))
    }

    pub(super) fn read(&self, name: &str) -> Result<Vec<u8>, Failure> {
        let read = self.files.read(name);
        read.map_err(|error| self.to_failure("read it", name, &error))
    }

    /// Reads `length` bytes of a file, starting at `offset`, or fewer if the file ends before.
    pub(super) fn read_part(&self, name: &str, offset: usize, length: usize) -> Result<Vec<u8>, Failure> {
        let read = self.files.read_part(name, offset as u64, length);
        read.map_err(|error| self.to_failure("read it", name, &error))
    }

    pub(super) fn create(&mut self, name: &str) -> Result<Handle<F::File>, Failure> {
        let file = self.modify("create it", name, |files| files.create(name))?;
        let name = name.to_owned();
        Ok(Handle { file, name })
    }

    /// Opens an existing file for writing.
    pub(super) fn open(&mut self, name: &str) -> Result<Handle<F::File>, Failure> {
        let file = self.modify("open it", name, |files| files.open(name))?;
        let name = name.to_owned();
        Ok(Handle { file, name })
    }

    pub(super) fn write(&mut self, to: &mut Handle<F::File>, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        self.modify("write to it", &to.name, |files| files.write(&mut to.file, offset, bytes))
    }

    /// Sets a file's length: cuts the file, or extends it with zeros.
    pub(super) fn set_length(&mut self, of: &mut Handle<F::File>, length: u64) -> Result<(), Failure> {
        self.modify("change its length", &of.name, |files| files.set_length(&mut of.file, length))
    }

    /// Waits until a file's contents are durable.
    pub(super) fn sync(&mut self, it: &mut Handle<F::File>) -> Result<(), Failure> {
        self.modify("sync it", &it.name, |files| files.sync(&mut it.file))
    }

    /// Renames a file and makes the new name durable.
    pub(super) fn rename(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        self.modify("rename it", from, |files| files.rename(from, to))?;
        self.sync_directory()
    }

    /// Removes a file and makes the removal durable.
    pub(super) fn remove(&mut self, name: &str) -> Result<(), Failure> {
        self.modify("remove it", name, |files| files.remove(name))?;
        self.sync_directory()
    }

    /// Waits until all changes of file names are durable.
    pub(super) fn sync_directory(&mut self) -> Result<(), Failure> {
        self.modify("sync the directory", "", F::sync_directory)
    }

    fn modify<T>(
        &mut self,
        operation: &'static str,
        name: &str,
        make: impl FnOnce(&mut F) -> io::Result<T>,
    ) -> Result<T, Failure> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        make(&mut self.files).map_err(|error| {
            let failure = self.to_failure(operation, name, &error);
            self.failure.insert(failure).clone()
        })
    }

    fn to_failure(&self, operation: &'static str, name: &str, error: &io::Error) -> Failure {
        Failure { operation, path: self.files.display_path(name), kind: error.kind(), message: error.to_string() }
    }
}
