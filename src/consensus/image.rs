//! An in-memory model of a replica's stable storage, for simulated disks and durability checks.
//!
//! The caller decides when each write reaches storage.

use super::durable::{HardState, Restored, Write};
use super::entry::Entry;
use super::snapshot::Snapshot;
use super::types::{Index, LogId};

/// The stored state of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StorageImage<C> {
    hard_state: Option<HardState>,
    snapshot: Option<Snapshot>,
    /// The entries after the snapshot.
    entries: Vec<Entry<C>>,
}

impl<C> Default for StorageImage<C> {
    fn default() -> Self {
        StorageImage { hard_state: None, snapshot: None, entries: Vec::new() }
    }
}

impl<C: Clone> StorageImage<C> {
    /// Counts the atomic parts of `write`: the snapshot, the truncation, each entry, and the hard state. A simulated
    /// crash can happen between any two parts.
    pub fn count_parts(write: &Write<C>) -> usize {
        usize::from(write.snapshot.is_some())
            + usize::from(write.truncate_after.is_some())
            + write.entries.len()
            + usize::from(write.hard_state.is_some())
    }

    /// Stores a whole write.
    ///
    /// # Panics
    ///
    /// If the write leaves a gap in the log.
    pub fn store(&mut self, write: &Write<C>) {
        self.store_parts(write, usize::MAX);
    }

    /// Stores only the first `parts` parts of a write, as a crash might.
    ///
    /// # Panics
    ///
    /// If the write leaves a gap in the log.
    pub fn store_parts(&mut self, write: &Write<C>, parts: usize) {
        let mut left = parts;
        let mut take = || {
            let is_left = left > 0;
            left = left.saturating_sub(1);
            is_left
        };
        if let Some(snapshot) = &write.snapshot {
            if !take() {
                return;
            }
            self.entries.clear();
            self.snapshot = Some(snapshot.clone());
        }
        let base = self.base();
        if let Some(index) = write.truncate_after {
            if !take() {
                return;
            }
            self.entries.truncate(index.0.saturating_sub(base.0) as usize);
        }
        for (entry, index) in write.entries.iter().zip(write.first.0..) {
            if !take() {
                return;
            }
            if Index(index) <= base {
                // The stored snapshot already covers this entry.
                continue;
            }
            let last = self.last_index();
            assert!(
                Index(index) == last.next(),
                "write {} has an entry {index}, and the stored log ends at {last}",
                write.number,
            );
            self.entries.push(entry.clone());
        }
        if let Some(hard_state) = &write.hard_state
            && take()
        {
            self.hard_state = Some(hard_state.clone());
        }
    }

    /// Compacts the log: stores the replica's own snapshot, and removes the entries that the snapshot covers.
    pub fn store_snapshot(&mut self, snapshot: &Snapshot) {
        let covered = snapshot.last.index.0.saturating_sub(self.base().0) as usize;
        self.entries.drain(..covered.min(self.entries.len()));
        self.snapshot = Some(snapshot.clone());
    }

    /// The state that a restarting replica finds; `None` if no hard state was stored yet.
    pub fn restored(&self) -> Option<Restored<C>> {
        Some(Restored {
            hard_state: self.hard_state.clone()?,
            snapshot: self.snapshot.clone(),
            entries: self.entries.clone(),
        })
    }
}

impl<C> StorageImage<C> {
    /// The hard state, if one was stored.
    pub fn hard_state(&self) -> Option<&HardState> {
        self.hard_state.as_ref()
    }

    pub fn last_index(&self) -> Index {
        Index(self.base().0 + self.entries.len() as u64)
    }

    /// The index of the last entry that the snapshot covers; 0 without a snapshot.
    pub fn base(&self) -> Index {
        let snapshot = self.snapshot.as_ref();
        snapshot.map_or(Index::ZERO, |snapshot| snapshot.last.index)
    }

    /// The term and index of the entry at `index`; both are 0 for index 0. Returns `None` if `index` is past the end of
    /// the log, or if compaction has discarded the term.
    pub fn id_at(&self, index: Index) -> Option<LogId> {
        if index == Index::ZERO {
            return Some(LogId::default());
        }
        let term = match index.0.checked_sub(self.base().0 + 1) {
            Some(position) => self.entries.get(position as usize)?.term,
            None => self.snapshot.as_ref()?.term_starts.term_at(index)?,
        };
        Some(LogId { term, index })
    }
}

impl<C> From<Restored<C>> for StorageImage<C> {
    fn from(restored: Restored<C>) -> Self {
        let Restored { hard_state, snapshot, entries } = restored;
        StorageImage { hard_state: Some(hard_state), snapshot, entries }
    }
}
