//! Copies of files in memory, so that a reload parses exactly the bytes that it has compared.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

/// Where the parsers of passwords, users and certificates get a file from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    Disk,
    Memory(&'a Copies),
}

impl Source<'_> {
    pub(crate) fn read(self, path: &Path) -> io::Result<Vec<u8>> {
        let Source::Memory(copies) = self else {
            return std::fs::read(path);
        };
        match copies.0.get(path) {
            Some(Found::Bytes(bytes)) => Ok(bytes.clone()),
            Some(Found::Error(text)) => Err(io::Error::other(text.clone())),
            Some(Found::NotRegular) | None => Err(io::ErrorKind::InvalidInput.into()),
        }
    }
}

/// What one read of some files has found. Its debug output has only their paths.
#[derive(PartialEq, Eq)]
pub(crate) struct Copies(BTreeMap<PathBuf, Found>);

#[derive(PartialEq, Eq)]
enum Found {
    Bytes(Vec<u8>),
    /// A pipe or a device gives its contents only once, and may block.
    NotRegular,
    Error(String),
}

impl Copies {
    /// Follows symbolic links anew at each call. A file with more than `max_bytes` counts as unreadable.
    pub(crate) fn read<'a>(paths: impl IntoIterator<Item = &'a PathBuf>, max_bytes: u64) -> Copies {
        let found = |path| find(path, max_bytes).unwrap_or_else(|error| Found::Error(error.to_string()));
        Copies(paths.into_iter().map(|path| (path.clone(), found(path))).collect())
    }

    /// Refuses pipes, devices and directories.
    pub(crate) fn source(&self) -> Result<Source<'_>, String> {
        match self.0.iter().find(|(_, found)| **found == Found::NotRegular) {
            Some((path, _)) => Err(format!("{path:?} is not a regular file")),
            None => Ok(Source::Memory(self)),
        }
    }
}

fn find(path: &Path, max_bytes: u64) -> io::Result<Found> {
    // Merely opening a pipe would release its writer.
    if !path.metadata()?.is_file() {
        return Ok(Found::NotRegular);
    }
    // A pipe may have taken the file's place since.
    let file = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(path)?;
    let (metadata, mut bytes) = (file.metadata()?, Vec::new());
    if !metadata.is_file() {
        return Ok(Found::NotRegular);
    }
    if metadata.len() > max_bytes || file.take(max_bytes.saturating_add(1)).read_to_end(&mut bytes)? as u64 > max_bytes
    {
        return Ok(Found::Error(format!("it has more than {max_bytes} bytes")));
    }
    Ok(Found::Bytes(bytes))
}

impl std::fmt::Debug for Copies {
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
        let copies = [6, 5].map(|max_bytes| Copies::read([&path], max_bytes));
        std::fs::write(&path, "other").expect("a file");
        let found = copies.each_ref().map(|it| Source::Memory(it).read(&path).map_err(|error| error.to_string()));
        assert_eq!(found, [Ok(b"secret".to_vec()), Err("it has more than 5 bytes".to_owned())]);
        assert_eq!(format!("{:?}", copies[0]), format!("[{path:?}]"));
    }
}
