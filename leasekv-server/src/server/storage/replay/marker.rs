//! Records which log entry is being replayed. If the process crashes or is killed while it applies that entry, the next
//! process can report the entry's index to the operator.
//!
//! The record is the first line of the data directory's file `lock`. That is safe for downgrades, because releases
//! without this module ignore the file's contents. The line lists the indexes of the entries that the operator has
//! skipped with `--skip-entry`, followed by the index of the entry that is being applied. For example, `5 20` means
//! that entry 5 was skipped, and that the process was applying entry 20. The record is not synced, because it only has
//! to survive the end of the process, not a power loss.
//!
//! An entry is recorded only if it was already on disk when the process started, and may be expensive to apply. So a
//! server that is killed while it serves clients leaves no record, and normal operation has no overhead.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use log::info;

use crate::member::batch::Record;
use crate::member::{ApplyObserver, Batch};
use crate::redis::database::split_prefix;
use crate::redis::op::Op;
use crate::redis::table::find_write;
use crate::server::config::settings::Settings;
use crate::server::storage::read_only::{LOCK, ReadOnly};
use leasekv::consensus::Index;
use leasekv::disk::header;

/// Keeps the record up to date. Errors are ignored, because the record is only a hint: the directory may be read-only.
#[derive(Debug)]
pub(crate) struct Marker {
    path: PathBuf,
    /// The file, once it has been written.
    file: Option<File>,
    /// The record that an earlier process has left. This process overwrites that record while it applies an expensive
    /// entry, and restores it afterwards. The record is dropped once a server has successfully applied the entry that
    /// it names.
    previous_record: Vec<Index>,
    /// The entries that this process skips.
    skipped: BTreeSet<Index>,
    /// The last entry that was on disk at the start. Later entries are not recorded.
    last: Index,
    /// Whether the file names the entry that is being applied.
    is_entry_recorded: bool,
    /// The file's original contents and modification time. Only set for a command-line tool, which must leave the file
    /// as it found it.
    original: Option<(Vec<u8>, SystemTime)>,
}

impl Marker {
    /// Creates a marker for a server. It removes an earlier process's record once the entry in that record has been
    /// applied.
    pub(crate) fn for_server(directory: &Path) -> Marker {
        Marker {
            path: directory.join(LOCK),
            file: None,
            previous_record: read(directory),
            skipped: BTreeSet::new(),
            last: Index(u64::MAX),
            is_entry_recorded: false,
            original: None,
        }
    }

    /// Creates a marker for `--dump` or `member recover`. It restores the file when it is dropped.
    pub(crate) fn for_command(settings: &Settings) -> Marker {
        let path = settings.data.join(LOCK);
        let modified = fs::metadata(&path).and_then(|it| it.modified());
        let mut marker = Marker::for_server(&settings.data);
        marker.skipped.clone_from(&settings.skipped_entries);
        marker.original = fs::read(&path).ok().zip(modified.ok());
        marker
    }

    /// Makes the marker record no entry after `last`.
    pub(crate) fn stop_after(&mut self, last: Index) {
        self.last = last;
    }

    /// Removes the record, and does not restore the original file.
    pub(crate) fn clear(mut self) {
        self.original = None;
        let _ = self.file().map(|file| file.set_len(0));
    }

    fn file(&mut self) -> Option<&File> {
        if self.file.is_none() {
            self.file = File::options().write(true).open(&self.path).ok();
        }
        self.file.as_ref()
    }

    fn write(&mut self, record: &[Index]) {
        let words: Vec<String> = record.iter().map(|index| index.0.to_string()).collect();
        let line = words.join(" ") + "\n";
        let _ = self.file().map(|file| file.write_all_at(line.as_bytes(), 0));
    }
}

impl ApplyObserver for Marker {
    fn before(&mut self, index: Index, batch: &Batch) {
        if index <= self.last && is_expensive(batch) {
            let skipped = self.skipped.iter().copied();
            self.write(&skipped.chain([index]).collect::<Vec<_>>());
            self.is_entry_recorded = true;
        }
    }

    fn after(&mut self, index: Index) {
        // If the entry at which the earlier process stopped has now been applied, its record is obsolete. Only a server
        // removes the record, because a tool must leave the file unchanged.
        let replayed = self.previous_record.last().copied();
        let replayed = replayed.filter(|it| *it <= index && self.original.is_none());
        if let Some(replayed) = replayed {
            info!("entry {} was replayed successfully, so it does not need to be skipped", replayed.0);
            self.previous_record.clear();
        }
        if std::mem::take(&mut self.is_entry_recorded) || replayed.is_some() {
            self.write(&self.previous_record.clone());
        }
    }
}

impl Drop for Marker {
    fn drop(&mut self) {
        // If `is_entry_recorded` is still true, applying the entry has panicked. Then keep the record instead of
        // restoring the file.
        if let (Some(file), Some((bytes, modified))) = (&self.file, &self.original)
            && !self.is_entry_recorded
        {
            let _ = file.write_all_at(bytes, 0);
            let _ = file.set_len(bytes.len() as u64);
            let _ = file.set_modified(*modified);
        }
    }
}

/// Whether an entry may take far more time or memory than its length suggests. That includes the last entry of a large
/// script or transaction that is split over several entries, because all of its writes are applied there.
fn is_expensive(batch: &Batch) -> bool {
    let is_expensive_request = |args: &[&[u8]]| {
        find_write(args[0]).is_some_and(|spec| {
            let (inner, _) = spec.inner(args);
            spec.class(args).is_expensive() || matches!(inner.op, Op::Append | Op::Setrange | Op::Spop)
        })
    };
    matches!(batch.part(), Some((Record::LastPart(_), _)))
        || batch.requests().any(|args| is_expensive_request(split_prefix(&args).1))
}

/// Reads the record from the lock file. The result is empty if there is no valid record.
fn read(directory: &Path) -> Vec<Index> {
    let text = fs::read_to_string(directory.join(LOCK)).unwrap_or_default();
    let line = text.split_once('\n').unwrap_or_default().0;
    let record = line.split(' ').map(|word| word.parse().ok().map(Index));
    record.collect::<Option<_>>().unwrap_or_default()
}

/// Returns a warning if the last replay of this directory stopped while it was applying an entry, unless `settings`
/// skips that entry. The warning has the entry's index and the commands that skip it.
pub(crate) fn warning(settings: &Settings) -> Option<String> {
    let record = read(&settings.data);
    let failed = record.last()?;
    // If the file is locked, the process that wrote the record is still running, so the record does not indicate a
    // failure.
    let lock = File::open(settings.data.join(LOCK)).ok()?;
    if settings.skipped_entries.contains(failed) || lock.try_lock_shared().is_err() {
        return None;
    }
    let data = std::path::absolute(&settings.data).ok()?;
    let mut options = format!("--data {}", quoted(&data.to_string_lossy()));
    // In an early disk format, the header does not identify the cluster's initial members. The suggested commands then
    // need the same `--peers` and `--cluster` as the server.
    if header::read_owner(ReadOnly(&data)).is_ok_and(|owner| owner.seed.is_none()) {
        let peers = settings.peers.iter();
        let peers: Vec<String> = peers.map(|(id, at)| format!("{id}={at}")).collect();
        if !peers.is_empty() {
            options += &format!(" --peers {}", quoted(&peers.join(",")));
        }
        if let Some(cluster) = settings.cluster {
            options += &format!(" --cluster {cluster:x}");
        }
    }
    let all: BTreeSet<&Index> = record.iter().chain(&settings.skipped_entries).collect();
    for index in all {
        options += &format!(" --skip-entry {}", index.0);
    }
    Some(format!(
        "the last replay of this log ended within entry {}. If this replay also fails to get past that entry, \
         stop all members. Then `leasekv-server --dump {options}` prints the keys without that entry, and \
         `leasekv-server member recover {options}` drops it and makes this member a new cluster",
        failed.0
    ))
}

/// Quotes a word for a shell, if that is needed.
fn quoted(word: &str) -> String {
    shlex::try_quote(&leasekv::text::printable(word)).unwrap_or_default().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::pack;

    fn batch(words: &[&[u8]]) -> Batch {
        let mut requests = Vec::new();
        pack(words, &mut requests);
        Batch { at_ms: 1, requests: requests.into() }
    }

    fn directory(record: &str) -> tempfile::TempDir {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join(LOCK), record).expect("a file");
        directory
    }

    #[test]
    fn only_expensive_entries_of_the_replay_are_recorded() {
        let directory = directory("");
        let mut marker = Marker::for_server(directory.path());
        marker.stop_after(Index(1_000));
        let script: &[&[u8]] = &[b"#3", b"once", b"token", b"eval", b"return 1", b"0"];
        for (index, words, is_recorded) in [
            (8, &[&b"set"[..], b"a", b"1"][..], false),
            (9, &[b"zunionstore", b"a", b"1", b"b"], true),
            (1_000, script, true),
            (1_001, script, false),
        ] {
            marker.before(Index(index), &batch(words));
            let expected = Vec::from_iter(is_recorded.then_some(Index(index)));
            assert_eq!(read(directory.path()), expected);
            marker.after(Index(index));
            assert_eq!(read(directory.path()), []);
        }
    }

    #[test]
    fn an_earlier_record_stays_until_its_entry_is_applied() {
        let directory = directory("5 20\n");
        let mut marker = Marker::for_server(directory.path());
        marker.before(Index(10), &batch(&[b"eval", b"return 1", b"0"]));
        marker.after(Index(10));
        assert_eq!(read(directory.path()), [Index(5), Index(20)]);
        marker.after(Index(20));
        assert_eq!(read(directory.path()), []);
    }

    #[test]
    fn other_contents_are_no_record() {
        for text in ["12", "x\n", "1  2\n", "-1\n", "99999999999999999999\n", "\n7\n"] {
            assert_eq!(read(directory(text).path()), [], "{text:?}");
        }
    }
}
