//! Records the file operations of real processes with `strace`, and checks them against the rules of `disk-format.md`.
//!
//! All processes append to one file, and so does the test. `strace` writes a call's line before it lets the caller go on.
//! So a sync comes before every acknowledgement that has waited for it, and no clock is needed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// A pattern, because the names differ between architectures.
const CALLS: &str =
    "/^(open|mkdir|link|unlink|rename|p?write|ftruncate|copy_file_range|fsync|fdatasync|sync_file_range)";

/// The file that bounds the log while the disk is low on space.
pub(super) const NOTE: &str = "snapshot-000000000000.tmp";

pub(super) struct Trace {
    file: NamedTempFile,
    /// The parent of the data directories.
    root: PathBuf,
}

impl Trace {
    pub(super) fn new(root: &Path) -> Trace {
        Trace { file: tempfile::Builder::new().append(true).tempfile().expect("a file"), root: root.to_owned() }
    }

    /// Shell commands after which `exec "$@"` is traced, with this value of `--inject`. The program keeps its process ID.
    pub(super) fn prelude(&self, injection: &str) -> String {
        format!(
            "set -- strace --daemonize --follow-forks --successful-only --decode-fds=path --string-limit=700 --quiet=all \
             --signal=none --trace='{CALLS}' --inject={injection} --output-append-mode --output='{}' \"$@\"; ",
            self.file.path().display()
        )
    }

    /// Records that the write with this `label` was acknowledged, so that it must now be durable in this many directories.
    pub(super) fn note_acknowledged(&self, label: &str, copies: usize) {
        let line = format!("0 acknowledged(\"{label}\", \"{copies}\") = 0\n");
        self.file.as_file().write_all(line.as_bytes()).expect("a file");
    }

    /// Replays the calls so far. Panics at the first one that breaks a rule.
    pub(super) fn check(&self) -> Disk {
        let text = fs::read_to_string(self.file.path()).expect("a file");
        // The paths of descriptors have their symbolic links resolved.
        let resolved = self.root.canonicalize().expect("a directory");
        let text = text.replace(&*resolved.to_string_lossy(), &self.root.to_string_lossy());
        let mut disk = Disk { root: self.root.clone(), ..Disk::default() };
        text.split_inclusive('\n').filter(|line| line.ends_with('\n')).for_each(|line| disk.replay(line));
        disk
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Created,
    Renamed,
    Removed,
    /// Its writeback was started, which makes nothing durable.
    WrittenBack,
}

/// What a power loss would keep, and what it may undo.
#[derive(Default)]
pub(super) struct Disk {
    root: PathBuf,
    /// For each file, the lines of its writes since its last sync, and of those before.
    unsynced_data: BTreeMap<PathBuf, String>,
    synced_data: BTreeMap<PathBuf, String>,
    /// The names that have changed since the last sync of their directory.
    unsynced_names: BTreeMap<PathBuf, Change>,
    /// For each file, the position up to which its writeback was started since it was created.
    written_back: BTreeMap<PathBuf, u64>,
    changes: Vec<(Change, PathBuf)>,
}

fn has_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
}

fn parent(path: &Path) -> &Path {
    path.parent().expect("it is below the root")
}

impl Disk {
    /// How often a name in `directory` that begins with `prefix` has had this change.
    pub(super) fn count(&self, change: Change, directory: &Path, prefix: &str) -> usize {
        let is_meant = |path: &Path| parent(path) == directory && has_prefix(path, prefix);
        self.changes.iter().filter(|(it, path)| *it == change && is_meant(path)).count()
    }

    /// A finished file in or below `directory` whose name or data is not durable.
    pub(super) fn unsynced(&self, directory: &Path) -> Option<&PathBuf> {
        let is_finished = |rest: &Path| !rest.to_string_lossy().contains(".tmp");
        let mut paths = self.unsynced_names.keys().chain(self.unsynced_data.keys());
        paths.find(|path| path.strip_prefix(directory).is_ok_and(is_finished))
    }

    /// Whether a start needs this path. It does not need the history, the lock, the boot clock, the note, or the server's output.
    fn is_data(&self, path: &Path) -> bool {
        let is_data = |rest: &Path| {
            !["history", "lock", "boot-clock", NOTE, ".log"].iter().any(|it| rest.to_string_lossy().contains(it))
        };
        path.strip_prefix(&self.root).is_ok_and(is_data)
    }

    /// Replays a line such as `71 fsync(5</data/1>) = 0` or `71 unlink("/data/1/header") = 0`.
    fn replay(&mut self, line: &str) {
        let (call, arguments) = line.split_once('(').unwrap_or_default();
        let call = call.rsplit(' ').next().unwrap_or_default();
        let string = |number: usize| arguments.split('"').nth(2 * number + 1).expect(line);
        let descriptor = |number: usize| arguments.split(['<', '>']).nth(2 * number + 1).unwrap_or_default();
        let call = call.trim_end_matches(char::is_numeric).trim_end_matches("at");
        let path = Path::new(match call {
            "acknowledged" => return self.acknowledge(string(0), string(1).parse().expect(line)),
            "open" | "mkdir" | "unlink" => string(0),
            "link" | "rename" => string(1),
            "copy_file_range" => descriptor(1),
            _ => descriptor(0),
        });
        match call {
            _ if !self.is_data(path) => {}
            "open" if arguments.contains("O_CREAT") => self.change(Change::Created, path),
            "open" if arguments.contains("O_RDONLY") => {}
            "open" => self.reopen(path),
            "mkdir" | "link" => self.change(Change::Created, path),
            "unlink" => self.change(Change::Removed, path),
            "rename" => self.rename(Path::new(string(0)), path),
            "fsync" | "fdatasync" => self.sync(path),
            "sync_file_range" => self.write_back(path, arguments),
            "ftruncate" => self.write(path, ""),
            _ => self.write(path, line),
        }
    }

    /// A start cannot know what the last process has synced, so it must sync the last segment and the directory.
    fn reopen(&mut self, segment: &Path) {
        self.unsynced_names.retain(|path, _| parent(path) != parent(segment));
        self.unsynced_names.insert(segment.to_owned(), Change::Created);
        self.unsynced_data.insert(segment.to_owned(), String::new());
    }

    fn write(&mut self, file: &Path, line: &str) {
        for (path, change) in self.unsynced_names.iter().filter(|(path, _)| parent(path) == parent(file)) {
            assert!(*change == Change::Created, "{file:?} is written before {path:?} is durably {change:?}");
        }
        let unsynced = self.unsynced_data.entry(file.to_owned()).or_default();
        let is_frame = has_prefix(file, "log-") && line.contains(" pwrite");
        assert!(!is_frame || unsynced.is_empty(), "{file:?} gets a frame before the last one is synced");
        unsynced.push_str(line);
    }

    fn sync(&mut self, path: &Path) {
        self.synced_data.entry(path.to_owned()).or_default().extend(self.unsynced_data.remove(path));
        self.unsynced_names.retain(|name, _| parent(name) != path);
    }

    /// Each step is written back once, without a wait, which could take an error from the next sync.
    fn write_back(&mut self, file: &Path, arguments: &str) {
        let [_, offset, length, flags] = Vec::from_iter(arguments.split(", "))[..] else { panic!("{arguments}") };
        let [offset, length] = [offset, length].map(|it| it.parse::<u64>().expect(arguments));
        assert!(flags.starts_with("SYNC_FILE_RANGE_WRITE)") && length > 0 && length % (512 << 10) == 0, "{arguments}");
        assert_eq!(self.written_back.insert(file.to_owned(), offset + length).unwrap_or(0), offset, "{arguments}");
        self.changes.push((Change::WrittenBack, file.to_owned()));
    }

    fn rename(&mut self, from: &Path, to: &Path) {
        self.unsynced_names.remove(from);
        let unsynced = self.unsynced_data.keys().chain(self.unsynced_names.keys()).find(|path| path.starts_with(from));
        assert_eq!(unsynced, None, "{from:?} is renamed before it is synced");
        self.change(Change::Renamed, to);
    }

    /// A rename or a removal relies on all that came before it: a header on its log, or a removal on a snapshot.
    fn change(&mut self, change: Change, path: &Path) {
        if change != Change::Created {
            assert_eq!(self.unsynced(parent(path)), None, "{path:?} is {change:?} before another file is durable");
        }
        self.unsynced_names.insert(path.to_owned(), change);
        self.written_back.remove(path);
        self.changes.push((change, path.to_owned()));
    }

    fn acknowledge(&self, label: &str, copies: usize) {
        let has_name = |file: &Path| file.ancestors().all(|path| !self.unsynced_names.contains_key(path));
        let files = self.synced_data.iter().filter(|(file, lines)| has_name(file) && lines.contains(label));
        let directories: BTreeSet<&Path> = files.map(|(file, _)| parent(file)).collect();
        assert!(directories.len() >= copies, "{label} is acknowledged, but durable only in {directories:?}");
    }
}
