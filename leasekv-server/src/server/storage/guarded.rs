//! Guards the files of a data directory: links each into the [history], and puts it back from there if
//! somebody removes it. Writes to a removed file still succeed, but its data is lost when the process exits.
//!
//! The disk's thread works through [`GuardedFiles`]. The thread that watches the free space calls the [`Guard`].

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use log::{error, warn};

use super::history::{self, Extent, HISTORY, History};
use super::read_only::LOCK;
use crate::server::config::safeguards::Retention;
use leasekv::disk::Files;
use leasekv::disk::real::RealFiles;

/// How soon it is noticed that somebody else has removed or linked files of the history.
const LISTING_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Guard {
    data: PathBuf,
    /// `None` if the history is switched off. Lock it before `live`. Removing its files takes long, so the disk's thread
    /// locks it only if the disk is full.
    history: Option<Mutex<History>>,
    live: Mutex<Live>,
    /// The first file that is gone for good.
    lost: OnceLock<String>,
}

#[derive(Debug, Default)]
struct Live {
    /// The files that the directory must have.
    names: BTreeSet<String>,
    /// When the history was last listed; `None` if `names` has changed since.
    listed_at: Option<Instant>,
    has_warned_of_links: bool,
    /// Replaces the lock whose file was removed.
    new_lock: Option<RealFiles>,
}

pub(super) fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_missing(path: &Path) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

fn is_temporary(name: &str) -> bool {
    name.ends_with(".tmp")
}

impl Guard {
    /// Whether a file is gone that the next start would need, and cannot be put back. That is final.
    pub(crate) fn has_lost_files(&self) -> bool {
        self.lost.get().is_some()
    }

    /// Puts back what was removed from the directory or from its history, as far as that is possible.
    pub(super) fn check(&self) {
        self.repair(&mut lock(&self.live));
    }

    fn repair(&self, live: &mut Live) {
        if self.has_lost_files() {
            return;
        }
        let (history, mut restored) = (self.data.join(HISTORY), Vec::new());
        for name in live.names.iter().filter(|name| is_missing(&self.data.join(name))) {
            if self.history.is_some() && fs::hard_link(history.join(name), self.data.join(name)).is_ok() {
                restored.push(name.as_str());
            } else if !is_temporary(name) && self.lost.set(name.clone()).is_ok() {
                error!("{} was removed, and cannot be put back", self.data.join(name).display());
            }
        }
        if !restored.is_empty() {
            warn!("files were removed from {}, and are put back: {}", self.data.display(), restored.join(", "));
            if let Err(error) = File::open(&self.data).and_then(|it| it.sync_all()) {
                error!("cannot sync {}: {error}", self.data.display());
                self.lost.get_or_init(|| restored[0].to_owned());
            }
        }
        if self.has_lost_files() {
            return;
        }
        if !live.names.is_empty() && is_missing(&self.data.join(LOCK)) && self.data.exists() {
            live.new_lock = RealFiles::lock(&self.data).ok();
        }
        let unlinked = live.names.iter().filter(|name| self.history.is_some() && is_missing(&history.join(name)));
        for name in unlinked.cloned().collect::<Vec<_>>() {
            self.add(name, live);
        }
    }

    fn add(&self, name: String, live: &mut Live) {
        match self.history.as_ref().map(|_| history::link(&self.data, &name)) {
            // A file that has just been removed is noticed by the next check.
            Some(Err(error)) if error.kind() != ErrorKind::NotFound && !live.has_warned_of_links => {
                warn!("the history is incomplete: cannot link {}: {error}", self.data.join(&name).display());
                live.has_warned_of_links = true;
            }
            Some(Ok(())) => live.listed_at = None,
            _ => {}
        }
        live.names.insert(name);
    }

    /// Forgets a file that the directory no longer has. The history keeps it, unless it was unfinished.
    fn retire(&self, name: &str, live: &mut Live) {
        if is_temporary(name) {
            // It has no link if the history is switched off.
            let _ = fs::remove_file(self.data.join(HISTORY).join(name));
        }
        live.names.remove(name);
        live.listed_at = None;
    }

    /// Returns the history as it is now, and a lock under which no file is retired.
    fn listed(&self) -> (Option<MutexGuard<'_, History>>, MutexGuard<'_, Live>) {
        let (mut history, mut live) = (self.history.as_ref().map(lock), lock(&self.live));
        if let Some(history) = &mut history
            && live.listed_at.is_none_or(|at| at.elapsed() >= LISTING_INTERVAL)
        {
            history.list(&live.names);
            live.listed_at = Some(Instant::now());
        }
        (history, live)
    }

    /// See [`History::prune`]. After a loss of files, the history is left for the operator.
    pub(super) fn prune(&self, missing_bytes: u64) -> bool {
        let (history, live) = self.listed();
        drop(live);
        !self.has_lost_files() && history.is_some_and(|mut it| it.prune(SystemTime::now(), missing_bytes))
    }

    /// Calls `measure` while no file passes from the directory to the history, or leaves that.
    pub(super) fn with_extent(&self, measure: impl FnOnce(Extent)) {
        let (history, _live) = self.listed();
        measure(history.as_ref().map(|it| it.extent()).unwrap_or_default());
    }
}

/// The files of a locked data directory.
#[derive(Debug)]
pub(crate) struct GuardedFiles {
    files: RealFiles,
    guard: Arc<Guard>,
    /// `Some` until the first change.
    retention: Option<Retention>,
}

impl GuardedFiles {
    /// Locks or creates a directory.
    ///
    /// # Errors
    ///
    /// An error message: the directory cannot be used.
    pub(crate) fn lock(data: &Path, retention: Retention) -> Result<GuardedFiles, String> {
        let files = RealFiles::lock(data).map_err(|error| error.to_string())?;
        let history = (!retention.time.is_zero()).then(|| Mutex::new(History::new(data, retention)));
        let guard = Arc::new(Guard { data: data.to_owned(), history, live: Mutex::default(), lost: OnceLock::new() });
        Ok(GuardedFiles { files, guard, retention: Some(retention) })
    }

    pub(crate) fn guard(&self) -> Arc<Guard> {
        Arc::clone(&self.guard)
    }

    /// Takes charge of the files and the history. That waits for the first change, because a start that is refused must
    /// change nothing.
    fn begin_changes(&mut self) -> io::Result<()> {
        if let Some(retention) = self.retention.take() {
            let data = &self.guard.data;
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            if let Err(error) = history::prepare(data, retention, now) {
                return Err(io::Error::new(error.kind(), format!("{}: {error}", data.join(HISTORY).display())));
            }
            let mut live = lock(&self.guard.live);
            history::data_files(data).into_iter().for_each(|name| self.guard.add(name, &mut live));
        }
        Ok(())
    }

    /// Repeats `change` for as long as it lacks space that the history can free. A quota does not show in the free
    /// space. A sync is never repeated.
    fn with_room<T>(&mut self, mut change: impl FnMut(&mut RealFiles) -> io::Result<T>) -> io::Result<T> {
        loop {
            let result = change(&mut self.files);
            let is_full = |error: &io::Error| matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
            if !result.as_ref().is_err_and(is_full) {
                return result;
            }
            // The watcher may just have removed the last generation.
            if !self.guard.prune(1) {
                return change(&mut self.files);
            }
        }
    }
}

impl Files for GuardedFiles {
    type File = File;

    fn display_path(&self, name: &str) -> String {
        self.files.display_path(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.files.list()
    }

    fn read_part(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        self.files.read_part(name, offset, length)
    }

    fn create(&mut self, name: &str) -> io::Result<File> {
        self.begin_changes()?;
        let file = self.with_room(|files| files.create(name))?;
        self.guard.add(name.to_owned(), &mut lock(&self.guard.live));
        Ok(file)
    }

    fn open(&mut self, name: &str) -> io::Result<File> {
        self.begin_changes()?;
        self.files.open(name)
    }

    fn write(&mut self, file: &mut File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with_room(|files| files.write(file, offset, bytes))
    }

    fn set_length(&mut self, file: &mut File, length: u64) -> io::Result<()> {
        self.with_room(|files| files.set_length(file, length))
    }

    fn sync(&mut self, file: &mut File) -> io::Result<()> {
        self.files.sync(file)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let mut live = lock(&self.guard.live);
        self.guard.repair(&mut live);
        self.files.rename(from, to)?;
        self.guard.add(to.to_owned(), &mut live);
        self.guard.retire(from, &mut live);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.begin_changes()?;
        let mut live = lock(&self.guard.live);
        match self.files.remove(name) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => self.guard.retire(name, &mut live),
        }
        Ok(())
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        self.files.sync_directory()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasekv::disk::{Batch, Directory, DirectoryOwner, Settings, SnapshotMeta, ValidLog};
    use leasekv::id::Id;

    const DAY: Duration = Duration::from_secs(86_400);

    /// A directory in which each entry has a segment of its own, and each third one a snapshot.
    struct Store {
        directory: Directory<GuardedFiles>,
        guard: Arc<Guard>,
        last: u64,
    }

    impl Store {
        fn open(data: &Path, time: Duration, max_bytes: Option<u64>, last: u64) -> Store {
            let files = GuardedFiles::lock(data, Retention { time, max_bytes }).expect("a directory");
            let (guard, owner) = (files.guard(), DirectoryOwner { cluster: 1, replica: Id(1), seed: None });
            let opened = Directory::open_in(files, owner, Settings::with_segment_bytes(10_000), |_| Ok(()));
            Store { directory: opened.expect("it is whole").0, guard, last }
        }

        fn write(&mut self, entries: u64) {
            for _ in 0..entries {
                self.last += 1;
                let mut batch = Batch::new();
                batch.append_entry(self.last, 1, &[7; 20_000]);
                self.directory.write([&batch]).expect("a disk");
                if self.last.is_multiple_of(3) {
                    self.begin_snapshot();
                    self.directory.finish_snapshot(ValidLog::EntriesAfter).expect("a disk");
                }
            }
        }

        fn begin_snapshot(&mut self) {
            let meta = SnapshotMeta { index: self.last, term: 1, extra: Vec::new() };
            self.directory.begin_snapshot(&meta).expect("a disk");
        }

        fn extent(&self) -> Extent {
            let mut extent = Extent::default();
            lock(&self.guard.live).listed_at = None;
            self.guard.with_extent(|it| extent = it);
            extent
        }
    }

    fn files(directory: &Path) -> String {
        let names =
            history::data_files(directory).into_iter().map(|name| name.replace("00000000000", "").replace("-0", "-"));
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn whole_generations_give_way_from_the_oldest_on() {
        let data = tempfile::tempdir().expect("a directory");
        let (history, mut store) = (data.path().join(HISTORY), Store::open(data.path(), DAY, None, 0));
        store.write(8);
        assert_eq!(files(data.path()), "header log-6 log-7 log-8 snapshot-6");
        assert!(!store.guard.prune(0));
        assert_eq!(files(&history), "header log-1 log-2 log-3 log-4 log-5 log-6 log-7 log-8 snapshot-3 snapshot-6");
        assert!(store.guard.prune(1));
        assert_eq!(files(&history), "header log-4 log-5 log-6 log-7 log-8 snapshot-3 snapshot-6");
        assert!(store.guard.prune(u64::MAX) && !store.guard.prune(u64::MAX));
        assert_eq!((files(&history), store.extent().bytes), (files(data.path()), 0));
    }

    #[test]
    fn a_generation_goes_when_it_has_ended_long_ago_or_is_too_large() {
        let data = tempfile::tempdir().expect("a directory");
        let (history, mut store) = (data.path().join(HISTORY), Store::open(data.path(), DAY, None, 0));
        store.write(9);
        let first = File::options().write(true).open(history.join("snapshot-000000000003")).expect("it is kept");
        first.set_modified(SystemTime::now() - 2 * DAY).expect("a file");
        store.guard.prune(0);
        assert!(files(&history).starts_with("header log-4 "));
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("a clock");
        assert_eq!(store.extent().reach(now).as_secs() / DAY.as_secs(), 2);
        let bytes = store.extent().bytes;
        drop(store);
        Store::open(data.path(), DAY, Some(bytes - 1), 9).guard.prune(0);
        assert_eq!(files(&history), "header log-7 log-8 log-9 snapshot-6 snapshot-9");
        Store::open(data.path(), Duration::ZERO, None, 9);
        assert!(!history.exists());
    }

    #[test]
    fn the_files_of_a_saved_copy_do_not_count_as_free() {
        let data = tempfile::tempdir().expect("a directory");
        let mut store = Store::open(data.path(), DAY, None, 0);
        store.write(3);
        let before = store.extent();
        assert!(before.bytes >= 40_000 && before.reclaimable_bytes == before.bytes);
        fs::hard_link(data.path().join("history/log-000000000001"), data.path().join("saved")).expect("a link");
        assert_eq!(store.extent().reclaimable_bytes, before.bytes / 2);
    }

    #[test]
    fn an_unfinished_snapshot_is_put_back_too() {
        let data = tempfile::tempdir().expect("a directory");
        let mut store = Store::open(data.path(), DAY, None, 0);
        store.write(4);
        store.begin_snapshot();
        let entries = fs::read_dir(data.path()).expect("a directory").flatten();
        entries.filter(|it| it.path().is_file()).for_each(|it| fs::remove_file(it.path()).expect("a file"));
        store.directory.finish_snapshot(ValidLog::EntriesAfter).expect("it is put back");
        assert!(!store.guard.has_lost_files() && data.path().join(LOCK).exists());
        assert_eq!(files(data.path()), "header log-4 snapshot-4");
    }
}
