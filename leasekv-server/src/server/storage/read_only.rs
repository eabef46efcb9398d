//! Reads a data directory without changing it.

use std::fs;
use std::io;
use std::path::Path;

use leasekv::disk::Files;
use leasekv::disk::real::read_part;

/// The file on which a running server holds a lock.
pub(crate) const LOCK: &str = "lock";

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
        names.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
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
