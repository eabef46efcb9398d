//! Public functions that the server no longer calls. They are kept because earlier releases offered them.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use super::directory::Directory;
use super::disk_space::DiskSpace;
use super::identity::Identity;
use crate::member::Recovered;
use crate::server::config::safeguards::Retention;
use leasekv::disk::Failure;

impl Directory {
    /// Opens the data directory, and returns it with the recovered state (`None` for a new member). The disk thread
    /// calls `wake` when data has become durable or the disk has failed.
    ///
    /// # Errors
    ///
    /// An error message: the reason why the directory cannot be used.
    #[deprecated = "it ignores --disk-reserve and the limits of the history"]
    pub fn open(
        path: &Path,
        identity: &Identity,
        wake: impl Fn() + Send + 'static,
    ) -> Result<(Directory, Option<Recovered>), String> {
        Ok(Directory::open_with_limits(path, None, Retention::default(), identity, wake)?)
    }
}

impl DiskSpace {
    /// Decides whether the disk is low on space for a keyspace of `keyspace_bytes`, and logs a change.
    pub fn is_low(&mut self, keyspace_bytes: usize) -> bool {
        self.update(keyspace_bytes);
        self.is_low_on_space()
    }

    /// Checks that nobody has deleted the data files. Writes to a deleted file still succeed, but the data is lost when
    /// the process exits.
    ///
    /// # Errors
    ///
    /// If the directory is empty or does not exist.
    #[deprecated = "it reads the directory, and notices only the loss of all files"]
    pub fn check_files_exist(&self) -> Result<(), Failure> {
        let is_emptied = match fs::read_dir(&self.directory) {
            Ok(mut entries) => entries.next().is_none(),
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        if is_emptied { Err(self.loss_of_files()) } else { Ok(()) }
    }
}
