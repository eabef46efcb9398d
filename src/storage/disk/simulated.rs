//! A simulated disk that can fail, fill up, flip bits and lose power. A power loss keeps a random subset of the
//! unsynced data, so writes can be torn. All randomness comes from a seed, so runs are reproducible.
//!
//! File contents must stay opaque to this module.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::files::Files;
use super::frame::SECTOR_BYTES;

/// A simulated disk with one directory. Clones share the same disk, so a test can keep a clone to inject faults.
#[derive(Clone, Debug)]
pub struct SimulatedDisk(Arc<Mutex<Disk>>);

/// The faults to inject into a simulated disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// `Some(n)` halts the machine partway through the nth call that modifies the disk. Later modifications fail until
    /// [`SimulatedDisk::lose_power`] or [`SimulatedDisk::kill`] simulates a restart.
    pub stop_at: Option<u64>,
    /// `Some(n)` injects an I/O error partway through the nth call that modifies the disk. If that call is a sync, some
    /// data stays readable but is not durable. Later syncs report success without writing that data.
    pub fail_at: Option<u64>,
    /// The number of bytes that the files can occupy before the disk is full; `None` for no limit.
    pub capacity_bytes: Option<u64>,
}

/// An open file of a [`SimulatedDisk`].
#[derive(Debug)]
pub struct SimulatedFile(u64);

#[derive(Clone, Debug)]
struct Disk {
    files: BTreeMap<u64, File>,
    last_file_id: u64,
    /// The current directory entries: each file name with its key in `files`.
    names: BTreeMap<String, u64>,
    /// The directory entries that certainly survive a power loss.
    durable_names: BTreeMap<String, u64>,
    /// The changes of file names since the last sync of the directory.
    changes: Vec<Change>,
    rng: Xoshiro256PlusPlus,
    faults: Faults,
    calls: u64,
    is_stopped: bool,
    /// A countdown of reads. At zero, the next read returns a flipped bit. `None` if no such fault is planned.
    reads_until_flip: Option<u64>,
}

#[derive(Clone, Debug, Default)]
struct File {
    /// The contents that reads return.
    visible: Vec<u8>,
    /// The contents that certainly survive a power loss. Some of the dirty sectors may survive as well, by chance.
    durable: Vec<u8>,
    /// The sectors that the next sync makes durable.
    dirty: BTreeSet<usize>,
    /// The offset up to which the file has been written. Beyond it, the file is sparse and takes no space.
    written: usize,
}

#[derive(Clone, Debug)]
enum Change {
    Link(String, u64),
    Rename(String, String),
    Remove(String),
}

impl Change {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        match self {
            Change::Link(name, file) => {
                names.insert(name.clone(), *file);
            }
            Change::Rename(from, to) => {
                if let Some(file) = names.remove(from) {
                    names.insert(to.clone(), file);
                }
            }
            Change::Remove(name) => {
                names.remove(name);
            }
        }
    }
}

/// Like [`Vec::resize`] with zeros, which goes byte by byte in a build for tests.
fn resize(bytes: &mut Vec<u8>, length: usize) {
    bytes.truncate(length);
    bytes.append(&mut vec![0; length - bytes.len()]);
}

impl File {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        if self.visible.len() < end {
            resize(&mut self.visible, end);
        }
        self.visible[offset..end].copy_from_slice(bytes);
        self.written = self.written.max(end);
        if offset < end {
            self.dirty.extend(offset / SECTOR_BYTES..=(end - 1) / SECTOR_BYTES);
        }
    }

    fn set_length(&mut self, length: usize) {
        let before = self.visible.len();
        resize(&mut self.visible, length);
        self.written = self.written.min(length);
        // Mark the added or removed sectors as dirty. Otherwise, truncating and then extending a file would leave old
        // data on the disk instead of zeros.
        let changed = before.min(length) / SECTOR_BYTES..=before.max(length) / SECTOR_BYTES;
        self.dirty.extend(changed);
    }

    /// Resizes the file's durable copy to `length`, and writes the dirty sectors to it. A sector is skipped if
    /// `reaches_disk()` returns false, but is still marked clean.
    fn flush_dirty(&mut self, length: usize, mut reaches_disk: impl FnMut() -> bool) {
        resize(&mut self.durable, length);
        for sector in std::mem::take(&mut self.dirty) {
            let start = sector * SECTOR_BYTES;
            let end = (start + SECTOR_BYTES).min(length);
            if start >= end || !reaches_disk() {
                continue;
            }
            self.durable[start..end].fill(0);
            let seen = self.visible.get(start..end.min(self.visible.len()));
            if let Some(seen) = seen {
                self.durable[start..start + seen.len()].copy_from_slice(seen);
            }
        }
    }
}

impl SimulatedDisk {
    pub fn new(seed: u64) -> SimulatedDisk {
        SimulatedDisk(Arc::new(Mutex::new(Disk {
            files: BTreeMap::new(),
            last_file_id: 0,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            changes: Vec::new(),
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            faults: Faults::default(),
            calls: 0,
            is_stopped: false,
            reads_until_flip: None,
        })))
    }

    /// Copies the disk in its present state. The copy gets its own random numbers from `seed`.
    #[must_use]
    pub fn copy(&self, seed: u64) -> SimulatedDisk {
        let mut disk = self.disk().clone();
        disk.rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        SimulatedDisk(Arc::new(Mutex::new(disk)))
    }

    /// Sets the faults to inject. Also restarts the count of disk-modifying calls, so `stop_at: Some(1)` hits the next
    /// such call.
    pub fn set_faults(&self, faults: Faults) {
        let mut disk = self.disk();
        disk.faults = faults;
        disk.calls = 0;
    }

    /// How many calls have tried to modify the disk since the faults were set. Failed calls count too.
    #[cfg(test)]
    pub(super) fn calls(&self) -> u64 {
        self.disk().calls
    }

    /// Whether a simulated crash has halted the disk; see [`Faults::stop_at`].
    #[cfg(test)]
    pub(super) fn is_stopped(&self) -> bool {
        self.disk().is_stopped
    }

    /// Simulates a power loss and a restart. Each unsynced change survives or is lost at random. This applies to
    /// sectors, file lengths and directory entries. All planned faults are cleared.
    pub fn lose_power(&self) {
        let mut disk = self.disk();
        let Disk { files, names, durable_names, changes, rng, .. } = &mut *disk;
        // The probability that an unsynced change survives. It varies, so that sometimes nothing survives and sometimes
        // nearly everything.
        let odds = [0.0, 0.5, 0.8, 0.95, 1.0][rng.random_range(0..5)];
        for change in std::mem::take(changes) {
            if rng.random_bool(odds) {
                change.apply(durable_names);
            }
        }
        names.clone_from(durable_names);
        files.retain(|file, _| names.values().any(|kept| kept == file));
        for file in files.values_mut() {
            let lengths = [file.durable.len(), file.visible.len()];
            let [least, most] = [*lengths.iter().min().expect("two"), *lengths.iter().max().expect("two")];
            let length = match rng.random_range(0..4) {
                _ if file.dirty.is_empty() => file.durable.len(),
                0..2 => file.visible.len(),
                2 => file.durable.len(),
                _ => rng.random_range(least..=most),
            };
            file.flush_dirty(length, || rng.random_bool(odds));
            file.visible.clone_from(&file.durable);
            file.written = file.written.min(file.visible.len());
        }
        disk.restart();
    }

    /// Simulates killing and restarting the process. All written data can still be read, durable or not. All planned
    /// faults are cleared.
    pub fn kill(&self) {
        self.disk().restart();
    }

    /// Plans a read error: the next `after` reads are correct, and then one read returns a flipped bit. Reads of empty
    /// files do not count. The data on the disk stays correct.
    pub fn flip_a_read(&self, after: u64) {
        self.disk().reads_until_flip = Some(after);
    }

    /// Flips bits in one byte of a file on the disk.
    ///
    /// # Panics
    ///
    /// If the file has no such byte.
    #[cfg(test)]
    pub(super) fn flip(&self, name: &str, byte: usize, bits: u8) {
        let mut disk = self.disk();
        let file = disk.names[name];
        let file = disk.files.get_mut(&file).expect("a name refers to an existing file");
        file.visible[byte] ^= bits;
        // Flip the durable copy too, if this byte has one.
        if let Some(byte) = file.durable.get_mut(byte) {
            *byte ^= bits;
        }
    }

    /// The names and lengths in bytes of all files.
    #[cfg(test)]
    pub(super) fn lengths(&self) -> Vec<(String, usize)> {
        let disk = self.disk();
        let length = |(name, file): (&String, &u64)| (name.clone(), disk.files[file].visible.len());
        disk.names.iter().map(length).collect()
    }

    /// The space in bytes that all files take together. Parts that were never written take none.
    pub fn used(&self) -> u64 {
        self.disk().used()
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }
}

impl Disk {
    fn restart(&mut self) {
        self.faults = Faults::default();
        self.calls = 0;
        self.is_stopped = false;
        self.reads_until_flip = None;
    }

    fn find(&self, name: &str) -> io::Result<u64> {
        let found = self.names.get(name).copied();
        found.ok_or_else(|| io::Error::new(ErrorKind::NotFound, "no such file (simulated)"))
    }

    fn used(&self) -> u64 {
        self.files.values().map(|file| file.written as u64).sum()
    }

    /// Counts one disk-modifying operation, and decides whether an injected fault interrupts it. Every such operation
    /// must call this first. Returns `Err` if a simulated crash has already halted the disk. Otherwise, the inner result
    /// is the operation's outcome: it completes, or fails partway with this error.
    fn begin_call(&mut self) -> io::Result<io::Result<()>> {
        if self.is_stopped {
            return Err(halted_error());
        }
        self.calls += 1;
        let calls = Some(self.calls);
        if self.faults.stop_at == calls {
            self.is_stopped = true;
            return Ok(Err(halted_error()));
        }
        if self.faults.fail_at == calls {
            let error = io::Error::other("input/output error (simulated)");
            return Ok(Err(error));
        }
        Ok(Ok(()))
    }

    /// Atomically creates, renames or removes a directory entry.
    fn change(&mut self, change: Change) -> io::Result<()> {
        let completion = self.begin_call()?;
        let is_made = completion.is_ok() || self.rng.random();
        if is_made {
            change.apply(&mut self.names);
            self.changes.push(change);
            // Keep a deleted file's contents as long as a power loss could bring the file back.
            let linked = self.changes.iter().filter_map(|change| match change {
                Change::Link(_, file) => Some(file),
                _ => None,
            });
            let names = self.names.values().chain(self.durable_names.values());
            let kept: BTreeSet<u64> = names.chain(linked).copied().collect();
            self.files.retain(|file, _| kept.contains(file));
        }
        completion
    }
}

fn halted_error() -> io::Error {
    io::Error::other("the machine has stopped (simulated)")
}

impl Files for SimulatedDisk {
    type File = SimulatedFile;

    fn display_path(&self, name: &str) -> String {
        format!("disk/{name}")
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.disk().names.keys().cloned().collect())
    }

    fn read_part(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut disk = self.disk();
        let file = disk.find(name)?;
        let seen = &disk.files[&file].visible;
        let start = usize::try_from(offset).map_or(seen.len(), |start| start.min(seen.len()));
        let mut seen = seen[start..start.saturating_add(length).min(seen.len())].to_vec();
        if let Some(right) = disk.reads_until_flip.filter(|_| !seen.is_empty()) {
            disk.reads_until_flip = right.checked_sub(1);
            if right == 0 {
                let byte = disk.rng.random_range(0..seen.len());
                seen[byte] ^= 1 << disk.rng.random_range(0..8);
            }
        }
        Ok(seen)
    }

    fn create(&mut self, name: &str) -> io::Result<SimulatedFile> {
        let mut disk = self.disk();
        if disk.names.contains_key(name) {
            return Err(io::Error::new(ErrorKind::AlreadyExists, "the file exists (simulated)"));
        }
        disk.last_file_id += 1;
        let file = disk.last_file_id;
        disk.files.insert(file, File::default());
        disk.change(Change::Link(name.to_owned(), file))?;
        Ok(SimulatedFile(file))
    }

    fn open(&mut self, name: &str) -> io::Result<SimulatedFile> {
        self.disk().find(name).map(SimulatedFile)
    }

    fn write(&mut self, file: &mut SimulatedFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut disk = self.disk();
        let mut completion = disk.begin_call()?;
        let mut written = bytes.len();
        if completion.is_err() {
            written = disk.rng.random_range(0..=written);
        }
        let offset = usize::try_from(offset).expect("a file fits into memory");
        if let Some(capacity) = disk.faults.capacity_bytes {
            let free = usize::try_from(capacity.saturating_sub(disk.used())).unwrap_or(usize::MAX);
            let taken = disk.files[&file.0].written.saturating_sub(offset);
            let room = taken.saturating_add(free);
            if written > room {
                written = room;
                let full = "no space left on the disk (simulated)";
                completion = Err(io::Error::new(ErrorKind::StorageFull, full));
            }
        }
        let it = disk.files.get_mut(&file.0).expect("an open file exists");
        it.write(offset, &bytes[..written]);
        completion
    }

    fn set_length(&mut self, file: &mut SimulatedFile, length: u64) -> io::Result<()> {
        let mut disk = self.disk();
        let completion = disk.begin_call()?;
        let is_made = completion.is_ok() || disk.rng.random();
        if is_made {
            let length = usize::try_from(length).expect("a file fits into memory");
            let it = disk.files.get_mut(&file.0).expect("an open file exists");
            it.set_length(length);
        }
        completion
    }

    fn sync(&mut self, file: &mut SimulatedFile) -> io::Result<()> {
        let mut disk = self.disk();
        let completion = disk.begin_call()?;
        let Disk { files, rng, is_stopped, .. } = &mut *disk;
        let it = files.get_mut(&file.0).expect("an open file exists");
        match completion {
            Ok(()) => it.flush_dirty(it.visible.len(), || true),
            // A simulated crash interrupted the sync. The sectors stay dirty, so a power loss may keep or lose them.
            Err(_) if *is_stopped => {}
            Err(_) => {
                // A failed sync saves a random subset of the dirty sectors, but the durable length stays the same. Skip
                // the sector in which that length ends: only its first part would be saved, but a real disk writes a
                // sector completely or not at all.
                it.dirty.remove(&(it.durable.len() / SECTOR_BYTES));
                it.flush_dirty(it.durable.len(), || rng.random());
            }
        }
        completion
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.find(from)?;
        disk.change(Change::Rename(from.to_owned(), to.to_owned()))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.find(name)?;
        disk.change(Change::Remove(name.to_owned()))
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        let mut disk = self.disk();
        let completion = disk.begin_call()?;
        if completion.is_ok() {
            disk.changes.clear();
            disk.durable_names = disk.names.clone();
        }
        completion
    }
}
