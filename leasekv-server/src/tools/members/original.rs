//! The copy of a directory that `member recover` keeps before it skips entries (`--skip-entry`).
//!
//! The copy is a subdirectory, which servers ignore. It is a data directory itself, with one more file that lists the
//! skipped entries.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::server::storage::read_only::LOCK;
use leasekv::consensus::Index;
use leasekv::disk::real::{create_directory, for_writing};

const PREFIX: &str = "original-";
/// The name of a copy until it is complete.
const UNFINISHED: &str = "original.tmp";
const SKIPPED: &str = "skipped";

/// Copies the files of the directory `data`, whose log ends with the entry `last`. Returns the copy's path.
pub(super) fn keep(data: &Path, last: Index, skipped: &BTreeSet<Index>) -> io::Result<PathBuf> {
    let copy = data.join(format!("{PREFIX}{}", last.0));
    // An interrupted run may have made the copy already.
    if !copy.exists() {
        let unfinished = data.join(UNFINISHED);
        if unfinished.exists() {
            fs::remove_dir_all(&unfinished)?;
        }
        copy_files(data, &unfinished).inspect_err(|_| drop(fs::remove_dir_all(&unfinished)))?;
        fs::rename(unfinished, &copy)?;
    }
    let lines: String = skipped.iter().map(|it| format!("{}\n", it.0)).collect();
    create(&copy.join(SKIPPED))?.write_all(lines.as_bytes())?;
    for path in [&copy.join(SKIPPED), &copy, data] {
        File::open(path)?.sync_all()?;
    }
    Ok(copy)
}

fn create(path: &Path) -> io::Result<File> {
    for_writing().create(true).truncate(true).open(path)
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    create_directory(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let is_data = |prefix: &&str| name.to_string_lossy().starts_with(prefix);
        let is_temporary = name.to_string_lossy().ends_with(".tmp");
        if ["header", "log-", "snapshot-"].iter().any(is_data) && !is_temporary && from.join(&name).is_file() {
            // `fs::copy` would also copy the mode, and all users may read the files of earlier releases.
            let mut copy = create(&to.join(&name))?;
            io::copy(&mut File::open(from.join(&name))?, &mut copy)?;
            copy.sync_all()?;
        }
    }
    create(&to.join(LOCK))?;
    File::open(to)?.sync_all()
}

/// Returns the copy that an earlier run has made before it skipped the entry `index`.
pub(super) fn find(data: &Path, index: Index) -> Option<PathBuf> {
    let entries = fs::read_dir(data).ok()?.flatten();
    let copies = entries.filter(|it| it.file_name().to_string_lossy().starts_with(PREFIX));
    copies.map(|it| it.path()).find(|copy| {
        let skipped = fs::read_to_string(copy.join(SKIPPED)).unwrap_or_default();
        skipped.lines().any(|line| line.parse() == Ok(index.0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_copy_stays_and_is_found_by_its_skipped_entries() {
        let data = tempfile::tempdir().expect("a directory");
        let (data, names) = (data.path(), ["header", "log-1", "snapshot-2", "notes"]);
        for text in ["first", "changed"] {
            names.iter().for_each(|name| fs::write(data.join(name), text).expect("it is written"));
            keep(data, Index(40), &BTreeSet::from([Index(12), Index(30)])).expect("it is copied");
        }
        let copy = data.join("original-40");
        assert_eq!(
            names.map(|name| fs::read_to_string(copy.join(name)).unwrap_or_default()),
            ["first", "first", "first", ""]
        );
        assert_eq!([1, 30, 40].map(|index| find(data, Index(index))), [None, Some(copy), None]);
    }
}
