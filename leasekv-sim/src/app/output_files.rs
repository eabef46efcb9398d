//! Opens and writes the simulator's output files. This module must not depend on their formats.
//!
//! Each error message is one line and includes the path.

use std::fs::{File, Metadata};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::overwriting;
use crate::input;

/// An output file that is created only when there is something to write. An aborted run therefore leaves no empty file,
/// and destroys no old one. The path is still checked up front, to report a mistake early.
#[derive(Debug)]
pub(crate) struct OutputFile {
    /// The path as the user has written it, or a name for the standard output.
    pub path: PathBuf,
    /// The open handle, kept only for special files such as pipes, which cannot be opened twice.
    opened: Option<File>,
    /// Whether the file may contain a program's source code and variables.
    pub(super) allows_source: bool,
}

impl OutputFile {
    /// Checks that the file can be written. The path `-` means stdout; all other output is then redirected to stderr.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub(crate) fn check_writable(path: &Path) -> Result<OutputFile, String> {
        let opened = match std::fs::metadata(path) {
            _ if input::is_stdio(path) => take_stdout().map(Some),
            _ if let Some(stream) = redirected_stream(path) => Ok(Some(stream)),
            // There is no such file: create it as a trial, and remove it again. The path may be a dangling symbolic
            // link, so resolve it before the removal. That removes the new file and keeps the link.
            Err(_) => File::create(path)
                .and_then(|_| std::fs::canonicalize(path))
                .and_then(std::fs::remove_file)
                .map(|()| None),
            Ok(it) if it.is_file() => File::options().write(true).open(path).map(|_| None),
            Ok(_) => File::create(path).map(Some),
        };
        let opened = opened.map_err(|error| format!("{} cannot be written: {error}", path.display()))?;
        let path = match input::is_stdio(path) {
            true => Path::new("standard output"),
            false => path,
        };
        Ok(OutputFile { path: path.to_owned(), opened, allows_source: true })
    }

    /// Returns a second handle of this output. A named pipe stays open until both are dropped.
    pub(super) fn try_clone(&self) -> io::Result<OutputFile> {
        let opened = self.opened.as_ref().map(File::try_clone).transpose()?;
        Ok(OutputFile { path: self.path.clone(), opened, allows_source: self.allows_source })
    }

    /// Creates the file, or empties an earlier output.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened for writing, or if the user has saved a file of that name during the runs.
    pub(crate) fn open(&mut self) -> io::Result<File> {
        self.opened.take().map_or_else(|| overwriting::create(&self.path), Ok)
    }

    /// Writes the file, and returns its path. Returns `None` for a special file such as a pipe.
    ///
    /// # Errors
    ///
    /// An error message in one line that names the path.
    pub(crate) fn write(
        mut self,
        write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
    ) -> Result<Option<PathBuf>, String> {
        let is_file = self.opened.is_none();
        let written = self.open().and_then(|file| {
            let mut writer = BufWriter::new(file);
            write(&mut writer)?;
            writer.flush()
        });
        match written {
            Ok(()) => Ok(is_file.then_some(self.path)),
            // A closed pipe is not an error: a reader such as `head` may stop early.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(None),
            Err(error) => Err(format!("{}: {error}", self.path.display())),
        }
    }
}

/// Returns the original stdout as a file, and redirects all further output on stdout to stderr.
fn take_stdout() -> io::Result<File> {
    let stdout = io::stdout().as_fd().try_clone_to_owned()?;
    rustix::stdio::dup2_stdout(io::stderr())?;
    Ok(File::from(stdout))
}

/// Returns the standard output or error if `path` leads to the file into which it is redirected, as `/dev/stdout` does
/// after `>> log`. Opening that path would empty the file.
pub(super) fn redirected_stream(path: &Path) -> Option<File> {
    let target = inode(path.metadata())?;
    let streams = [io::stdout().as_fd().try_clone_to_owned(), io::stderr().as_fd().try_clone_to_owned()];
    streams.into_iter().flatten().map(File::from).find(|stream| inode(stream.metadata()) == Some(target))
}

/// Whether `path` leads to `/dev/null`, which any number of outputs may share.
pub(super) fn is_discarded(path: &Path) -> bool {
    !input::is_stdio(path) && are_same(path, Path::new("/dev/null"))
}

/// Whether `path` leads to a standard stream, a pipe or a device. Files beside it are not what the user has asked for.
pub(super) fn is_stream(path: &Path) -> bool {
    input::is_stdio(path)
        || redirected_stream(path).is_some()
        || path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir())
}

/// Identifies a regular file, under whichever name.
fn inode(metadata: io::Result<Metadata>) -> Option<(u64, u64)> {
    metadata.ok().filter(Metadata::is_file).map(|it| (it.dev(), it.ino()))
}

/// An output file to which lines are appended as runs finish. It is created on the first write.
#[derive(Debug)]
pub(crate) struct IncrementalFile {
    target: OutputFile,
    is_file: bool,
    file: Option<File>,
    /// Whether an error has occurred. The file may then end with an incomplete line, so nothing more is written.
    is_broken: bool,
}

impl IncrementalFile {
    /// Wraps `target`. The file is not created until the first write.
    pub(crate) fn new(target: OutputFile) -> IncrementalFile {
        IncrementalFile { is_file: target.opened.is_none(), target, file: None, is_broken: false }
    }

    pub(super) fn allows_source(&self) -> bool {
        self.target.allows_source
    }

    /// Appends `lines`, which must end with a newline. A write error is recorded in `written`.
    pub(crate) fn append(&mut self, lines: &str, written: &mut Written) {
        if lines.is_empty() || self.is_broken {
            return;
        }
        if let Err(error) = self.write(lines) {
            self.is_broken = true;
            // A closed pipe is not reported as an error, because its reader may stop at any time.
            if error.kind() != ErrorKind::BrokenPipe {
                let path = self.target.path.display();
                written.note("", Err(format!("{path}: {error}")));
            }
        }
    }

    fn write(&mut self, lines: &str) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(self.target.open()?),
        };
        file.write_all(lines.as_bytes())
    }

    /// Closes the file, and records it in `written`. A file that got no lines or had a write error is not recorded.
    pub(crate) fn close(self, what: &'static str, written: &mut Written) {
        if self.file.is_some() && !self.is_broken {
            written.note(what, Ok(self.is_file.then_some(self.target.path)));
        }
    }
}

/// The results of writing files.
#[derive(Debug, Default)]
pub(crate) struct Written {
    /// One line for each file that could not be written.
    pub errors: Vec<String>,
    /// The kind and the path of each file that was written.
    files: Vec<(&'static str, PathBuf)>,
}

impl Written {
    /// Records the path or the error that [`OutputFile::write`] returned. `what` labels the file, for example "trace".
    pub(crate) fn note(&mut self, what: &'static str, result: Result<Option<PathBuf>, String>) {
        match result {
            Ok(path) => self.files.extend(path.map(|path| (what, path))),
            Err(error) => self.errors.push(error),
        }
    }

    /// Whether the file at `path` was written.
    pub(super) fn has(&self, path: &Path) -> bool {
        self.files.iter().any(|(_, it)| it == path)
    }

    /// Merges the files and errors of `other` into `self`.
    pub(crate) fn merge(&mut self, other: Written) {
        self.errors.extend(other.errors);
        self.files.extend(other.files);
    }

    /// A report with one line for each kind of file that was written.
    pub(crate) fn summary(&self) -> String {
        let mut kinds: Vec<&str> = self.files.iter().map(|(what, _)| *what).collect();
        kinds.sort_unstable();
        kinds.dedup();
        let line = |kind: &str| {
            let paths = self.files.iter().filter(|(what, _)| *what == kind);
            let paths: Vec<_> = paths.map(|(_, path)| path.display()).collect();
            match &paths[..] {
                [first, .., last] => {
                    format!("Wrote {} files ({kind}): {first} to {last}\n", paths.len())
                }
                _ => format!("Wrote {} ({kind})\n", paths[0]),
            }
        };
        kinds.into_iter().map(line).collect()
    }
}

/// Whether two paths lead to the same file, even if the file does not exist yet. `-` stands for the standard input or
/// output, and is equal only to `-`.
pub(crate) fn are_same(one: &Path, other: &Path) -> bool {
    if input::is_stdio(one) || input::is_stdio(other) {
        return one == other;
    }
    let resolved = |path: &Path| -> Option<PathBuf> {
        std::fs::canonicalize(path).ok().or_else(|| {
            let path = std::path::absolute(path).ok()?;
            Some(std::fs::canonicalize(path.parent()?).ok()?.join(path.file_name()?))
        })
    };
    // Hard links have different paths, and the same inode.
    one == other
        || inode(one.metadata()).is_some_and(|it| inode(other.metadata()) == Some(it))
        || resolved(one).is_some_and(|path| resolved(other) == Some(path))
}

/// Inserts a config's name into `path`. For example, `out.json` becomes `out.simple-1.json`.
pub(crate) fn with_name(path: &Path, name: &str) -> PathBuf {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let named = match path.extension() {
        Some(extension) => format!("{stem}.{name}.{}", extension.to_string_lossy()),
        None => format!("{stem}.{name}"),
    };
    path.with_file_name(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_of_all_has_a_file_for_each_config() {
        let named = |path: &str| with_name(Path::new(path), "crash-1");
        assert_eq!(named("a/h.jsonl"), Path::new("a/h.crash-1.jsonl"));
        assert_eq!(named("h"), Path::new("h.crash-1"));
    }

    #[test]
    fn a_growing_file_is_made_with_its_first_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("results");
        let mut written = Written::default();
        let mut file = IncrementalFile::new(OutputFile::check_writable(&path).unwrap());
        file.append("", &mut written);
        assert!(!path.exists());
        file.append("one\n", &mut written);
        file.append("two\n", &mut written);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "one\ntwo\n");
        file.close("results", &mut written);
        assert!(written.summary().ends_with("results (results)\n"));
    }

    #[test]
    fn a_file_that_the_user_saves_during_the_runs_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notes");
        let file = OutputFile::check_writable(&path).unwrap();
        std::fs::write(&path, "mine").unwrap();
        let error = file.write(|to| to.write_all(b"results")).unwrap_err();
        assert!(error.ends_with("notes: it is a file that the bench has not written"), "{error}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "mine");
    }

    #[test]
    fn two_ways_to_a_file_are_the_same_even_before_it_is_there() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::create_dir(path("d")).unwrap();
        assert!(are_same(&path("a"), &path("d/../a")));
        assert!(!are_same(&path("a"), &path("b")));
        std::fs::write(path("a"), "").unwrap();
        std::os::unix::fs::symlink(path("a"), path("b")).unwrap();
        assert!(are_same(&path("a"), &path("b")));
        assert!(!are_same(&path("no/a"), &path("no/b")));
        assert!(!are_same(Path::new("-"), Path::new("./-")));
    }

    #[test]
    fn trying_out_a_dangling_link_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let [link, file] = ["link", "file"].map(|name| directory.path().join(name));
        std::os::unix::fs::symlink(&file, &link).unwrap();
        OutputFile::check_writable(&link).unwrap();
        assert!(link.is_symlink() && !file.exists());
    }
}
