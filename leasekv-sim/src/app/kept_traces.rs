//! Saves the traces of failed runs in the directory of `--keep`.
//!
//! The user has not asked for these files, so Git ignores them, and a failure to write one is only a warning.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use super::overwriting;
use crate::trace::{Trace, file, shorten};
use crate::verdict::report::Report;

/// How many recent traces are kept, unless one command has more tests.
const MAX_RECENT: usize = 20;
const GITIGNORE: &str = "/.gitignore\n*.seed-*.jsonl\n*.seed-*.part\n";

/// Saves a shortened trace in the subdirectory `recent`, and removes the oldest ones there. `tests` is the number of
/// tests in this command, whose traces must all remain.
pub(super) fn save_recent(directory: &Path, report: &Report, trace: Trace, tests: usize) -> Option<PathBuf> {
    let recent = directory.join("recent");
    // `save` reports the error.
    let _ = create_directory(directory);
    let path = save(&recent, report, &shorten::shortened(trace))?;
    let mut others: Vec<PathBuf> = fs::read_dir(recent).into_iter().flatten().flatten().map(|it| it.path()).collect();
    others.retain(|other| *other != path && is_trace(other));
    others.sort_by_cached_key(|other| Reverse(fs::metadata(other).and_then(|it| it.modified()).ok()));
    others.iter().skip(MAX_RECENT.max(tests) - 1).for_each(|old| remove(old));
    Some(path)
}

/// Removes a trace, unless the file only has the name of one. An error is ignored, because the trace only takes up space.
pub(super) fn remove(path: &Path) {
    if path.is_file() {
        drop(overwriting::refuse_foreign(path).and_then(|()| fs::remove_file(path)));
    }
}

fn is_trace(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.contains(".seed-") && (name.ends_with(".jsonl") || name.ends_with(".part"))
}

/// Saves a trace atomically, and returns its path. Returns `None` after a warning.
pub(super) fn save(directory: &Path, report: &Report, trace: &Trace) -> Option<PathBuf> {
    let path = directory.join(format!("{}.seed-{}.jsonl", report.config.name, report.seed));
    let temporary = path.with_extension(format!("{}.part", std::process::id()));
    let written = create_directory(directory)
        .and_then(|()| overwriting::refuse_foreign(&path))
        .and_then(|()| overwriting::create(&temporary))
        .and_then(|to| file::write(trace, &mut BufWriter::new(to)))
        .and_then(|()| fs::rename(&temporary, &path));
    if let Err(error) = &written {
        remove(&temporary);
        let _ = writeln!(io::stderr(), "warning: the trace is not kept (see --keep): {}: {error}", path.display());
    }
    written.is_ok().then_some(path)
}

/// Creates a directory in which Git ignores traces. An existing one with another name than the default may be the user's
/// own, so it gets no `.gitignore`.
pub(super) fn create_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() && !directory.ends_with("failed-runs") {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    match File::create_new(directory.join(".gitignore")) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created?.write_all(GITIGNORE.as_bytes()),
    }
}
