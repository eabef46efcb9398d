//! Reads the keys from the data directory of a stopped server. No data is modified.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::Path;

use crate::redis::Keyspace;
use crate::server::identity::{self, Identity};
use crate::server::replay::Replay;
use crate::server::replay::marker::Marker;
use crate::server::replay::skipping::Found;
use crate::server::settings::Settings;
use leasekv::disk::real::read_part;
use leasekv::disk::{self, Files};
use leasekv::stored::opening;

/// The file on which a running server holds a lock.
pub(crate) const LOCK: &str = "lock";

/// Reads all keys from the data directory. Returns `None` if a server is using the directory.
///
/// One member's files do not show which of the last log entries are committed. So the result may include writes that
/// were never acknowledged. Entries that are skipped are described on stderr.
///
/// # Errors
///
/// An error message: the directory contains no data of a server, cannot be read, or has no such entry to skip.
pub(super) fn open(settings: &Settings) -> Result<Option<Keyspace>, String> {
    let (path, skipped) = (&settings.data, &settings.skipped_entries);
    let problem = |problem: &dyn std::fmt::Display| format!("--data {}: {problem}", path.display());
    fs::read_dir(path).map_err(|error| problem(&error))?;
    if !identity::exists(settings) {
        return Err(problem(&"there is no store in this directory"));
    }
    // Take the lock, so that no server starts while the files are read. A copied directory may have no lock file; it is
    // read without locking.
    let lock = File::open(path.join(LOCK)).ok();
    match lock.as_ref().map(File::try_lock_shared) {
        None | Some(Ok(())) => {}
        Some(Err(TryLockError::WouldBlock)) if skipped.is_empty() => return Ok(None),
        Some(Err(TryLockError::WouldBlock)) => {
            return Err(problem(
                &"stop the server first: --skip-entry reads its files",
            ));
        }
        Some(Err(TryLockError::Error(error))) => return Err(problem(&error)),
    }
    let identity = Identity::read(settings)?;
    if !skipped.is_empty() {
        let found = Found::read(path, &identity, skipped)?;
        let dropped = skipped.iter().map(|index| found.describe(*index));
        let dropped: String = dropped.collect::<Result<_, _>>()?;
        let _ = io::stderr().write_all(dropped.as_bytes());
    }
    let mut marker = Marker::for_command(settings);
    let options = Replay::options(&identity, skipped, &mut marker);
    let (_, contents) =
        opening::read_and_apply(ReadOnly(path), disk::Settings::default(), options)?;
    Ok(Some(match contents.recovered {
        Some(recovered) => Replay::finish(recovered).store,
        None => Keyspace::new(identity.seed),
    }))
}

/// A view of a directory that ignores all writes. Recovery normally repairs files and removes old ones; with this view,
/// it changes nothing.
pub(crate) struct ReadOnly<'a>(pub &'a Path);

impl Files for ReadOnly<'_> {
    type File = ();

    fn display_path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(self.0)?;
        names
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn read_part(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        read_part(&self.0.join(name), offset, length)
    }

    fn create(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn open(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn write(&mut self, (): &mut (), _: u64, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn set_length(&mut self, (): &mut (), _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&mut self, (): &mut ()) -> io::Result<()> {
        Ok(())
    }

    fn rename(&mut self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        Ok(())
    }
}
