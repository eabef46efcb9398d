//! The history of a data directory, which keeps old snapshots and log segments for point-in-time recovery.
//!
//! A new snapshot makes the previous snapshot and the older log segments obsolete, and the server removes them from the
//! data directory. We call such files *retired*. To keep their data without copying it, the subdirectory `history` has
//! a hard link to the `header` file (which holds the member's identity), to each segment and to each snapshot. A link
//! takes extra space only after its file is retired.
//!
//! The history is divided into *generations*. A generation is a snapshot and the log up to the next snapshot, which is
//! enough to restore any moment in between. The very first generation starts from an empty keyspace, so it has no
//! snapshot. For example:
//!
//! ```text
//! log-1 .. log-3                 the first generation, retired
//! snapshot-300, log-4 .. log-6   retired
//! snapshot-600, log-7 ..         the newest generation, still in the data directory
//! ```
//!
//! Both the log and the snapshots count towards the history's size. With 100,000 keys of 1,000 bytes, each `SET` adds
//! 1,500 to 2,500 bytes, so the default limit of 4 GiB covers about 5 minutes at 10,000 `SET`s a second, and 4 hours at
//! 100 a second.
//!
//! Generations are removed whole, oldest first, so pruning leaves no gap. The newest one is never removed. This module
//! lists and removes the files, and [`Rules`] decides when to do so.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use log::{Level, info, log, warn};

use super::pruning::{Candidate, DEFAULT_BYTES, DEFAULT_SNAPSHOTS, Reason, Rules, Snapshot, Space};
use super::read_only::ReadOnly;
use crate::server::config::safeguards::Retention;
use leasekv::disk::log::index_before;

/// The name of the subdirectory.
pub(crate) const HISTORY: &str = "history";
const HEADER: &str = "header";
const SEGMENT: &str = "log-";
const SNAPSHOT: &str = "snapshot-";
/// The name prefix for a file that somebody else has put into the history in place of one of the server's links.
const FOREIGN: &str = "foreign-";
/// The maximum number of such files. See [`set_aside`].
const MAX_FOREIGN: usize = 16;

/// How far back a history reaches, and how much space it takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HistorySummary {
    /// The earliest time that the history covers; `None` if there is no history.
    pub since: Option<SystemTime>,
    /// The disk space that the retired files take.
    pub bytes: u64,
    /// The part of `bytes` that removing the files would free. The remaining files have other hard links, for example
    /// in a copy of the history that an operator has saved.
    pub reclaimable_bytes: u64,
}

impl HistorySummary {
    /// How far back the history reaches at the Unix time `now`.
    pub(crate) fn reach(&self, now: Duration) -> Duration {
        let since = self.since.and_then(|it| it.duration_since(SystemTime::UNIX_EPOCH).ok());
        now.saturating_sub(since.unwrap_or(now))
    }
}

/// A segment or a snapshot in the history.
#[derive(Debug)]
struct HistoryFile {
    name: String,
    metadata: Metadata,
    is_retired: bool,
}

impl HistoryFile {
    /// The extra disk space that the history takes for this file. It is 0 while the data directory has the file too.
    fn bytes(&self) -> u64 {
        if self.is_retired { self.metadata.blocks() * 512 } else { 0 }
    }

    /// The space that removing this link would free.
    fn reclaimable_bytes(&self) -> u64 {
        if self.metadata.nlink() == 1 { self.bytes() } else { 0 }
    }
}

/// The retired files of the oldest generation.
struct Generation {
    /// The index of the snapshot with which the next generation begins.
    next: u64,
    snapshot: Option<u64>,
    segments: Vec<u64>,
}

/// The files of a history, as of the last call of [`list`](Self::list).
#[derive(Debug)]
pub(super) struct History {
    path: PathBuf,
    rules: Rules,
    /// The snapshots, by the last log index that each covers.
    snapshots: BTreeMap<u64, HistoryFile>,
    /// The log segments, by their number.
    segments: BTreeMap<u64, HistoryFile>,
    /// For each segment number, the index of the last log entry before that segment. This caches [`index_before`],
    /// which has to read from the segment.
    indexes_before: BTreeMap<u64, u64>,
    /// Whether the last logged removal was for lack of space. Only the first of a series of such removals is logged as
    /// a warning.
    was_pruned_for_space: bool,
}

impl History {
    pub(super) fn new(data: &Path, retention: Retention) -> History {
        let (snapshots, segments, indexes_before) = Default::default();
        let rules = Rules::new(retention);
        History { path: data.join(HISTORY), rules, snapshots, segments, indexes_before, was_pruned_for_space: false }
    }

    /// Lists the files in the history. `live` has the names of those that are still in the data directory; all others
    /// are retired.
    pub(super) fn list(&mut self, live: &BTreeSet<String>) {
        let kept = |(number, name): (u64, String)| {
            let metadata = fs::metadata(self.path.join(&name)).ok()?;
            Some((number, HistoryFile { is_retired: !live.contains(&name), name, metadata }))
        };
        self.snapshots = numbered(&self.path, SNAPSHOT).into_iter().filter_map(kept).collect();
        self.segments = numbered(&self.path, SEGMENT).into_iter().filter_map(kept).collect();
        self.indexes_before.retain(|number, _| self.segments.contains_key(number));
    }

    pub(super) fn summary(&self) -> HistorySummary {
        let all = || self.snapshots.values().chain(self.segments.values());
        // With the very first segment, the history reaches back to the creation of the directory. Otherwise it begins
        // at its oldest snapshot.
        let since = match self.segments.get(&1) {
            Some(first) => {
                let header = fs::metadata(self.path.join(HEADER)).and_then(|it| it.modified());
                [first.metadata.created(), header].into_iter().flatten().min()
            }
            None => self.snapshots.values().next().and_then(|it| it.metadata.modified().ok()),
        };
        HistorySummary {
            since,
            bytes: all().map(HistoryFile::bytes).sum(),
            reclaimable_bytes: all().map(HistoryFile::reclaimable_bytes).sum(),
        }
    }

    /// Removes generations, oldest first, for as long as the [`Rules`] call for it. Returns whether any was removed.
    ///
    /// `missing_bytes` is how much space the caller needs to have freed. `mass_deletion_index` is the log index at
    /// which the keyspace was last seen to shrink sharply, as after a flush. A generation that begins before that index
    /// may be needed to undo the deletion, so the rules keep it longer.
    pub(super) fn prune(&mut self, mut missing_bytes: u64, mut space: Option<Space>, mass_deletion_index: u64) -> bool {
        let mut has_removed = false;
        while let Some((oldest, reason)) = self.next_removal(missing_bytes > 0, space, mass_deletion_index) {
            self.log_removal(oldest.next, reason);
            let freed = self.remove(&oldest);
            missing_bytes = missing_bytes.saturating_sub(freed);
            space = space.map(|space| Space { free: space.free.saturating_add(freed), ..space });
            has_removed = true;
        }
        has_removed
    }

    fn next_removal(
        &mut self,
        lacks_space: bool,
        space: Option<Space>,
        mass_deletion_index: u64,
    ) -> Option<(Generation, Reason)> {
        let (oldest, summary, wall_clock) = (self.oldest(), self.summary(), SystemTime::now());
        let candidate = oldest.as_ref().map(|oldest| {
            let segments = oldest.segments.iter().map(|number| &self.segments[number]);
            let files = segments.chain(oldest.snapshot.map(|index| &self.snapshots[&index]));
            Candidate {
                end: oldest.next,
                is_usable: oldest.snapshot.is_some() || oldest.segments.contains(&1),
                later_bytes: summary.bytes - files.map(HistoryFile::bytes).sum::<u64>(),
                reclaimable_bytes: summary.reclaimable_bytes,
                lacks_space,
                space,
                may_precede_mass_deletion: oldest.snapshot.unwrap_or(0) < mass_deletion_index,
            }
        });
        let snapshots = self.snapshots.iter().map(|(&index, HistoryFile { metadata, .. })| Snapshot {
            index,
            bytes: metadata.len(),
            written_at: metadata.modified().unwrap_or(wall_clock),
        });
        oldest.zip(self.rules.decide(candidate, &snapshots.collect::<Vec<_>>(), Instant::now(), wall_clock))
    }

    /// Finds the retired files of the oldest generation. Returns `None` if no file can be removed.
    fn oldest(&mut self) -> Option<Generation> {
        let mut indexes = self.snapshots.keys().copied();
        let (first, second) = (indexes.next()?, indexes.next());
        // Segments before the first snapshot belong to the very first generation, or to one whose snapshot is gone.
        let segments = self.segments_before(first);
        if !segments.is_empty() {
            return Some(Generation { next: first, snapshot: None, segments });
        }
        let next = second.filter(|_| self.snapshots[&first].is_retired)?;
        Some(Generation { next, snapshot: Some(first), segments: self.segments_before(next) })
    }

    /// The retired segments that the snapshot with this `index` makes obsolete, because it covers all their entries.
    fn segments_before(&mut self, index: u64) -> Vec<u64> {
        let is_newest = self.snapshots.keys().next_back() == Some(&index);
        let mut found = Vec::new();
        for ((number, segment), following) in self.segments.iter().zip(self.segments.keys().skip(1)) {
            // A segment's last entry is the one before the following segment.
            let mut is_covered = || {
                let known = self.indexes_before.get(following).copied();
                let last = known.or_else(|| index_before(&ReadOnly(&self.path), *following));
                self.indexes_before.extend(last.map(|last| (*following, last)));
                last.is_some_and(|last| last <= index)
            };
            // The newest snapshot covers every retired segment, so no segment has to be read in that case.
            if !segment.is_retired || !(is_newest || is_covered()) {
                break;
            }
            found.push(*number);
        }
        found
    }

    /// Removes a generation's files, and returns the space that this frees. The snapshot is removed first, so that a
    /// crash in between cannot leave a partial generation that looks usable.
    fn remove(&mut self, generation: &Generation) -> u64 {
        let snapshot = generation.snapshot.and_then(|index| self.snapshots.remove(&index));
        let segments = generation.segments.iter().filter_map(|number| self.segments.remove(number));
        let remove =
            |file: HistoryFile| fs::remove_file(self.path.join(&file.name)).map_or(0, |()| file.reclaimable_bytes());
        snapshot.into_iter().chain(segments).map(remove).sum()
    }

    fn log_removal(&mut self, index: u64, reason: Reason) {
        let (level, why) = match reason {
            Reason::Unusable => return,
            Reason::Age => (Level::Info, ", because it is older than --keep-history"),
            Reason::Size => (Level::Info, ", because newer files have reached --max-history"),
            Reason::Space if self.was_pruned_for_space => (Level::Info, " early, to free disk space"),
            Reason::Space => (Level::Warn, " early, because the disk has little free space"),
        };
        log!(level, "removing the history before entry {index}{why}");
        self.was_pruned_for_space = reason == Reason::Space;
    }
}

/// Logs the limits of the history's age and size.
pub(super) fn log_limits(Retention { time, max_bytes }: Retention) {
    let size = match max_bytes {
        _ if time.is_zero() => return,
        Some(0) => {
            return warn!(
                "--max-history 0 keeps no replaced files, so it may be impossible to undo a flush. 0 does not mean \
                 unlimited"
            );
        }
        Some(bytes) => format!("{bytes} bytes"),
        None => format!("{} GiB or {DEFAULT_SNAPSHOTS} times the largest snapshot", DEFAULT_BYTES >> 30),
    };
    info!(
        "the history keeps replaced files for {time:?} (--keep-history), up to {size} (--max-history), plus the \
         oldest snapshot and its log"
    );
}

/// Warns about subdirectories of `data` that have retired files, such as a saved copy of the history, because the
/// server cannot free their space. Also warns if the history's files have hard links anywhere else.
pub(super) fn warn_of_copies(data: &Path, summary: HistorySummary) {
    let (live_names, mut linked_bytes) = (data_files(data), summary.bytes - summary.reclaimable_bytes);
    let folders = fs::read_dir(data).into_iter().flatten().flatten().filter(|it| it.file_name() != HISTORY);
    for folder in folders.map(|it| it.path()) {
        let sizes = data_files(&folder).into_iter().filter(|name| !live_names.contains(name));
        let bytes: u64 = sizes.filter_map(|name| Some(fs::metadata(folder.join(name)).ok()?.blocks() * 512)).sum();
        if bytes > 0 {
            warn!(
                "links or copies in {} hold {bytes} bytes that the server cannot free: remove that directory if you \
                 no longer need it",
                folder.display()
            );
            linked_bytes = linked_bytes.saturating_sub(bytes);
        }
    }
    if linked_bytes > 0 {
        warn!("other hard links to the history's files hold {linked_bytes} bytes that the server cannot free");
    }
}

/// Renames a file that somebody else has put into the history under `name`, so that the server can create its own link
/// again without destroying that file. Returns the new path. Fails if [`MAX_FOREIGN`] files were already set aside.
pub(super) fn set_aside(history: &Path, name: &str, inode: u64) -> io::Result<PathBuf> {
    let others = fs::read_dir(history)?.flatten().filter(|it| it.file_name().to_string_lossy().starts_with(FOREIGN));
    if others.count() >= MAX_FOREIGN {
        return Err(io::Error::other(format!(
            "the history already has a different file with that name. Remove the files {FOREIGN}* from the history"
        )));
    }
    let aside = history.join(format!("{FOREIGN}{inode}-{name}"));
    fs::rename(history.join(name), &aside).map(|()| aside)
}

/// The files in a directory whose names consist of `prefix` and a number, by that number.
fn numbered(directory: &Path, prefix: &str) -> BTreeMap<u64, String> {
    let names =
        fs::read_dir(directory).into_iter().flatten().flatten().filter_map(|it| it.file_name().into_string().ok());
    names.filter_map(|name| Some((name.strip_prefix(prefix)?.parse().ok()?, name))).collect()
}

/// When the oldest segment in `data` was created, if it has entries that the snapshot covers.
pub(super) fn covered_entries_since(data: &Path) -> Option<SystemTime> {
    let ((number, name), (index, _)) = (numbered(data, SEGMENT).pop_first()?, numbered(data, SNAPSHOT).pop_last()?);
    let file = fs::metadata(data.join(name)).ok().filter(|_| index_before(&ReadOnly(data), number) < Some(index))?;
    file.created().or(file.modified()).ok()
}

/// The names of the header, the segments and the finished snapshots in a directory.
pub(super) fn data_files(directory: &Path) -> BTreeSet<String> {
    let header = directory.join(HEADER).exists().then(|| HEADER.to_owned());
    [SEGMENT, SNAPSHOT].into_iter().flat_map(|prefix| numbered(directory, prefix).into_values()).chain(header).collect()
}

/// Hard-links the data file `name` into the history, replacing any other file with that name there. Creates the
/// history's directory if it is missing.
pub(super) fn link(data: &Path, name: &str) -> io::Result<()> {
    let (file, history) = (data.join(name), data.join(HISTORY));
    let link = history.join(name);
    match fs::hard_link(&file, &link) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            leasekv::disk::real::create_directory(&history)?;
            // A server that runs as root gives the new directory to the owner of the data directory, as it does with
            // the data files. Some file systems do not allow that, so errors are ignored.
            if rustix::process::geteuid().is_root() {
                let _ = data.metadata().and_then(|it| lchown(history, Some(it.uid()), Some(it.gid())));
            }
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists && is_same_file(&file, &link) => return Ok(()),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => fs::remove_file(&link)?,
        done => return done,
    }
    fs::hard_link(file, link)
}

/// The device and the inode of a file.
pub(super) type FileId = (u64, u64);

pub(super) fn file_id(path: &Path) -> Option<FileId> {
    fs::metadata(path).ok().map(|it| (it.dev(), it.ino()))
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    file_id(one).is_some_and(|it| Some(it) == file_id(other))
}

/// Prepares an existing history when the server starts.
///
/// The history belongs to the current log if its newest segment is also in the data directory. Otherwise, for example
/// after the data directory was emptied, the history may be the last copy of the earlier data. It is then renamed to
/// `history-N`, and the server never changes it again.
///
/// If the history does belong to the current log, this removes the links to unfinished (`.tmp`) files. With
/// `--keep-history 0`, it removes all of the server's links.
pub(super) fn prepare(data: &Path, retention: Retention, now: Duration) -> io::Result<()> {
    let history = data.join(HISTORY);
    let belongs_to_current_log = match numbered(&history, SEGMENT).pop_last() {
        // Also compare the contents, because copying a directory with `cp -r` turns hard links into separate files.
        Some((_, name)) => {
            let (live, kept) = (data.join(&name), history.join(&name));
            is_same_file(&live, &kept) || fs::read(live).is_ok_and(|live| fs::read(kept).is_ok_and(|kept| live == kept))
        }
        None => numbered(&history, SNAPSHOT).is_empty(),
    };
    if !belongs_to_current_log {
        let mut names = (now.as_secs()..).map(|number| data.join(format!("{HISTORY}-{number}")));
        let aside = names.find(|it| !it.exists()).expect("the numbers do not end");
        fs::rename(&history, &aside)?;
        warn!(
            "the history in {} belongs to a different log, and may be the last copy of earlier data. It was renamed \
             to {}: read it with --dump --until, and remove it when you no longer need it",
            data.display(),
            aside.display()
        );
        return Ok(());
    }
    // Remove only files with names that the server uses. Any others belong to the operator.
    for entry in fs::read_dir(&history).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_data_file = [HEADER, SEGMENT, SNAPSHOT].iter().any(|prefix| name.starts_with(prefix));
        if is_data_file && (retention.time.is_zero() || name.ends_with(".tmp")) {
            fs::remove_file(entry.path())?;
        }
    }
    if retention.time.is_zero() {
        // This fails harmlessly if the directory does not exist, or still has files of the operator.
        let _ = fs::remove_dir(history);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_sets_aside_a_history_that_the_log_does_not_continue() {
        for (own, hours, expected) in [
            (Some("same"), 1, vec!["history/log-1", "history/notes"]),
            (Some("same"), 0, vec!["history/notes"]),
            (Some("other"), 0, vec!["history-9/log-1"]),
            (None, 1, vec!["history-9/log-1"]),
        ] {
            let data = tempfile::tempdir().expect("a directory");
            let (data, mut names) = (data.path(), vec!["history/log-1", "history/log-2.tmp", "history/notes"]);
            fs::create_dir(data.join("history")).expect("a directory");
            let files = names.iter().map(|name| (*name, "same")).chain(own.map(|text| ("log-1", text)));
            files.for_each(|(name, text)| fs::write(data.join(name), text).expect("it is written"));
            let retention = Retention { time: Duration::from_secs(hours * 3_600), max_bytes: None };
            prepare(data, retention, Duration::from_secs(9)).expect("it is prepared");
            names.push("history-9/log-1");
            names.retain(|name| data.join(name).exists());
            assert_eq!(names, expected, "{own:?}, {hours}");
        }
    }

    #[test]
    fn only_retired_files_without_other_links_can_free_space() {
        let data = tempfile::tempdir().expect("a directory");
        let (data, names) = (data.path(), ["log-1", "log-2", "log-3"]);
        for name in names {
            fs::write(data.join(name), [1; 8_192]).and_then(|()| link(data, name)).expect("it is linked");
        }
        fs::remove_file(data.join("log-1"))
            .and_then(|()| fs::rename(data.join("log-2"), data.join("saved")))
            .expect("they are retired");
        let mut history = History::new(data, Retention::default());
        history.list(&data_files(data));
        let bytes = |number| history.segments[&number].metadata.blocks() * 512;
        assert_eq!((history.summary().bytes, history.summary().reclaimable_bytes), (bytes(1) + bytes(2), bytes(1)));
        let summary = HistorySummary {
            since: Some(SystemTime::UNIX_EPOCH + Duration::from_secs(5)),
            ..HistorySummary::default()
        };
        assert_eq!([summary, HistorySummary::default()].map(|it| it.reach(Duration::from_secs(7)).as_secs()), [2, 0]);
    }

    #[test]
    fn up_to_16_foreign_files_are_kept() {
        let history = tempfile::tempdir().expect("a directory");
        let keep = |inode| {
            fs::write(history.path().join("log-1"), "").and_then(|()| set_aside(history.path(), "log-1", inode))
        };
        assert_eq!((0..20).filter(|inode| keep(*inode).is_ok()).count(), 16);
    }
}
