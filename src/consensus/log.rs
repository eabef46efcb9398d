//! The Raft log: its entries, their arrival times, and the commit index. An entry's arrival time is when this replica
//! created or received it.
//!
//! Compaction removes entries from the front once a snapshot covers them. The last compacted entry is called the
//! *base*. The log still remembers where each recent term began, and the arrival time of the base.
//!
//! The log asserts Raft's structural rules: terms never decrease along the log, and a committed entry is only removed
//! if a snapshot covers it. This module must not depend on roles or messages.

mod fingerprint;

use super::configuration::Configuration;
use super::durable::LogWriteTracker;
use super::entry::{Command, Entry, Payload};
use super::options::Limits;
use super::queue::Queue;
use super::snapshot::Snapshot;
use super::term_starts::TermStarts;
use super::time::Time;
use super::types::{Index, LogId};
use crate::id::Id;

/// The log of one replica. All entries that have not been compacted are in memory.
#[derive(Clone, Debug)]
pub struct Log<C> {
    base: Base,
    /// The entries that have not been compacted yet.
    entries: Queue<TimedEntry<C>>,
    /// An upper bound for the total encoded size of the entries, in bytes.
    bytes: usize,
    /// Entries that a received snapshot has replaced. They are freed a few at a time.
    replaced: Vec<Queue<TimedEntry<C>>>,
    commit: Index,
    /// The cluster configurations with their log indices: first the latest compacted one, if any, then those in
    /// `entries`.
    configurations: Vec<(Index, Configuration)>,
    /// The lowest index after which the log was truncated, if any. [`Log::take_truncation`] resets it.
    truncated_after: Option<Index>,
    /// The record of how far the log has been submitted to storage, and how far it is durable; `None` if the log is
    /// only kept in memory.
    write_tracker: Option<LogWriteTracker>,
}

/// An entry, and the time at which this replica created or received it.
#[derive(Clone, Debug)]
struct TimedEntry<C> {
    entry: Entry<C>,
    held_since: Time,
    /// An upper bound for the entry's encoded size, in bytes.
    bytes: usize,
}

/// The last compacted entry. The log in memory begins right after it.
#[derive(Clone, Debug, Default)]
struct Base {
    /// The term and index of the last compacted entry. Both are 0 before the first compaction.
    id: LogId,
    /// The time at which this replica created or received the last compacted entry. This time is kept because a new
    /// leader uses the age of its last entry to tell when the old leader's lease expires.
    held_since: Time,
    /// The terms of the compacted entries.
    term_starts: TermStarts,
}

impl<C> Default for Log<C> {
    fn default() -> Self {
        Log {
            base: Base::default(),
            entries: Queue::default(),
            bytes: 0,
            replaced: Vec::new(),
            commit: Index::ZERO,
            configurations: Vec::new(),
            truncated_after: None,
            write_tracker: None,
        }
    }
}

impl<C> Log<C> {
    /// Whether the log is kept on stable storage.
    pub fn is_stored(&self) -> bool {
        self.write_tracker.is_some()
    }

    /// The index of the last entry that is safely on disk. For a memory-only log, this is simply the last index.
    pub fn durable_index(&self) -> Index {
        let write_tracker = self.write_tracker.as_ref();
        write_tracker.map_or(self.last_index(), LogWriteTracker::durable)
    }

    /// The record of how far the log has been submitted to storage, and how far it is durable; `None` if the log is
    /// only kept in memory.
    pub(super) fn write_tracker_mut(&mut self) -> Option<&mut LogWriteTracker> {
        self.write_tracker.as_mut()
    }

    /// Whether the log has changes that were not yet submitted to storage.
    pub(super) fn has_unwritten(&self) -> bool {
        let write_tracker = self.write_tracker.as_ref();
        write_tracker.is_some_and(|it| it.has_unwritten(self.last_index()))
    }

    /// The term and index of the last entry. Both are 0 if there is no entry yet.
    pub fn last(&self) -> LogId {
        let last = self.entries.last();
        last.map_or(self.base.id, |held| LogId { term: held.entry.term, index: self.last_index() })
    }

    /// The index of the last entry; 0 if there is none.
    pub fn last_index(&self) -> Index {
        Index(self.base.id.index.0 + self.entries.len() as u64)
    }

    /// The term and index of the last compacted entry. Both are 0 before the first compaction.
    pub fn base(&self) -> LogId {
        self.base.id
    }

    /// An upper bound for the encoded size of the entries in memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the index at which each term begins, for the log up to `last`. If there are too many terms, the oldest
    /// are left out.
    pub(super) fn term_starts_through(&self, last: Index) -> TermStarts {
        let mut term_starts = self.base.term_starts.clone();
        let mut position = 0;
        while let Some(held) = self.entries.get(position) {
            let index = Index(self.base.id.index.0 + 1 + position as u64);
            if index > last {
                break;
            }
            let term = held.entry.term;
            term_starts.note(LogId { term, index });
            position = self.entries.partition_point(|held| held.entry.term <= term);
        }
        term_starts
    }

    /// The index of the last entry known to be committed.
    pub fn commit_index(&self) -> Index {
        self.commit
    }

    /// The latest configuration, committed or not; `None` if there is none.
    pub fn configuration(&self) -> Option<&Configuration> {
        self.configuration_at(self.last_index())
    }

    /// The cluster configuration in effect at `index`. The index must not be before the last compacted entry.
    pub fn configuration_at(&self, index: Index) -> Option<&Configuration> {
        let found = self.configurations.iter().rfind(|(at, _)| *at <= index);
        found.map(|(_, configuration)| configuration)
    }

    /// The log index of the latest configuration; 0 if there is none. If the configuration came from a snapshot, this
    /// is the snapshot's last index.
    pub fn configuration_index(&self) -> Index {
        self.configurations.last().map_or(Index::ZERO, |(at, _)| *at)
    }

    /// Whether the removal of the member `id` is committed.
    pub fn has_removed(&self, id: Id) -> bool {
        self.configuration_at(self.commit).is_some_and(|it| it.removed.contains(&id))
    }

    /// The entries from `start` on, as many as fit into one append.
    pub(super) fn batch(&self, start: Index, limits: &Limits) -> Vec<Entry<C>>
    where
        C: Command,
    {
        let mut bytes = 0;
        self.held_from(start)
            .take(limits.max_append_entries)
            .enumerate()
            .take_while(|(position, held)| {
                bytes += held.bytes;
                *position == 0 || bytes <= limits.max_append_bytes
            })
            .map(|(_, held)| held.entry.clone())
            .collect()
    }

    /// The estimated size of the `count` entries from `start` on.
    pub(super) fn bytes_from(&self, start: Index, count: usize) -> usize {
        let entries = self.held_from(start).take(count);
        entries.map(|held| held.bytes).sum()
    }

    /// The entry at `index`, if the log has it.
    pub fn entry(&self, index: Index) -> Option<&Entry<C>> {
        self.held(index).map(|held| &held.entry)
    }

    /// The term and index of the entry at `index`. Index 0 has term 0. Returns `None` if `index` is past the end of the
    /// log, or if the entry was compacted so long ago that its term is forgotten.
    pub fn id_at(&self, index: Index) -> Option<LogId> {
        if index == Index::ZERO {
            return Some(LogId::default());
        }
        let term = match index <= self.base.id.index {
            true => self.base.term_starts.term_at(index)?,
            false => self.entry(index)?.term,
        };
        Some(LogId { term, index })
    }

    /// Whether the entry at `index` was compacted so long ago that its term is no longer known.
    pub fn has_forgotten(&self, index: Index) -> bool {
        index <= self.base.id.index && self.id_at(index).is_none()
    }

    /// Whether this log contains the entry `id`. By log matching, it then also contains all entries before that one.
    pub fn holds(&self, id: LogId) -> bool {
        self.id_at(id.index) == Some(id)
    }

    /// The time at which this replica created or received the entry at `index`; `None` if there is no such entry. All
    /// compacted entries share the time of the newest one, so they may appear younger than they are.
    pub fn held_since(&self, index: Index) -> Option<Time> {
        if index > Index::ZERO && index <= self.base.id.index {
            return Some(self.base.held_since);
        }
        self.held(index).map(|held| held.held_since)
    }

    /// The entries from `start` on.
    ///
    /// # Panics
    ///
    /// If the entry at `start` has been removed.
    pub fn entries_from(&self, start: Index) -> impl Iterator<Item = &Entry<C>> {
        self.held_from(start).map(|held| &held.entry)
    }

    fn held_from(&self, start: Index) -> impl Iterator<Item = &TimedEntry<C>> {
        let first = self.base.id.index.next();
        assert!(start >= first, "entries from {start} on were requested, but the log begins at {first}");
        let skipped = (start.0 - first.0).min(self.entries.len() as u64) as usize;
        self.entries.iter_from(skipped)
    }

    /// The entries in memory, each with its index.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = (Index, &Entry<C>)> {
        let first = self.base.id.index.next().0;
        let entries = self.entries.iter_from(0).enumerate();
        entries.map(move |(position, held)| (Index(first + position as u64), &held.entry))
    }

    /// Finds the entry from which the leader should retry after this follower has rejected an append (Raft §5.3).
    /// `previous` is that append's `prevLogTerm` and `prevLogIndex`.
    ///
    /// The search goes backwards from `previous.index`. It skips entries with a term above `previous.term`, because
    /// they cannot match the leader's log.
    pub fn conflict_hint(&self, previous: LogId) -> LogId {
        let start = previous.index.min(self.last_index()).0;
        (self.base.id.index.0..=start)
            .rev()
            .filter_map(|index| self.id_at(Index(index)))
            .find(|ours| ours.term <= previous.term && *ours != previous)
            .unwrap_or(self.base.id)
    }
}

impl<C: Command> Log<C> {
    /// An empty log that is kept on stable storage.
    pub(super) fn stored() -> Log<C> {
        Log { write_tracker: Some(LogWriteTracker::default()), ..Log::default() }
    }

    /// Creates a log from stable storage: an optional snapshot, and the entries after it. Arrival times are not stored,
    /// so all entries count as received at `now`. Entries in the snapshot are committed.
    ///
    /// # Panics
    ///
    /// If terms decrease along the log.
    pub(super) fn restored(snapshot: Option<&Snapshot>, entries: Vec<Entry<C>>, now: Time) -> Log<C> {
        let mut log = Log::default();
        if let Some(snapshot) = snapshot {
            log.begin_after(now, snapshot);
        }
        for entry in entries {
            log.append(now, entry);
        }
        log.write_tracker = Some(LogWriteTracker::restored(log.last_index()));
        log
    }

    /// Appends an entry and returns its log ID.
    ///
    /// # Panics
    ///
    /// If its term is lower than that of the previous entry.
    pub fn append(&mut self, now: Time, entry: Entry<C>) -> LogId {
        assert!(
            entry.term >= self.last().term,
            "terms must not decrease along the log: {} after {}",
            entry.term,
            self.last()
        );
        if let Payload::Configuration(configuration) = &entry.payload {
            let index = self.last_index().next();
            self.configurations.push((index, (**configuration).clone()));
        }
        let bytes = entry.size_bound();
        self.bytes += bytes;
        self.entries.push_back(TimedEntry { entry, held_since: now, bytes });
        self.last()
    }

    /// Removes every entry after `index`.
    ///
    /// # Panics
    ///
    /// If that would remove a committed entry.
    pub fn truncate_after(&mut self, index: Index) {
        assert!(
            index >= self.commit,
            "a committed entry must never be removed: truncating after {index}, committed through {}",
            self.commit
        );
        while self.last_index() > index
            && let Some(held) = self.entries.pop_back()
        {
            self.bytes -= held.bytes;
        }
        self.configurations.retain(|(at, _)| *at <= index);
        let lowest = self.truncated_after.map_or(index, |before| before.min(index));
        self.truncated_after = Some(lowest);
        if let Some(write_tracker) = &mut self.write_tracker {
            write_tracker.truncate_after(index);
        }
    }

    /// Removes the oldest entry from memory. The caller must ensure that a snapshot covers the entry.
    ///
    /// # Panics
    ///
    /// If the entry is not committed.
    pub fn compact_first(&mut self) {
        let first = self.base.id.index.next();
        assert!(
            first <= self.commit,
            "only what is committed may be compacted: {first}, committed through {}",
            self.commit
        );
        let held = self.entries.pop_front();
        let held = held.expect("committed entries are in the log");
        self.bytes -= held.bytes;
        self.base.id = LogId { term: held.entry.term, index: first };
        self.base.term_starts.note(self.base.id);
        if self.configurations.get(1).is_some_and(|(at, _)| *at == first) {
            self.configurations.remove(0);
        }
        // The log remembers only one arrival time for all compacted entries: that of the newest one.
        self.base.held_since = held.held_since;
    }

    /// Replaces the log with an empty one that starts right after the snapshot's last entry. The entries that the
    /// snapshot covers count as committed, and as received at `now`.
    ///
    /// If the log is on disk, the next disk write must store the snapshot first.
    ///
    /// # Panics
    ///
    /// If the log already contains the snapshot's last entry, or is committed through that entry's index.
    pub fn reset_to_snapshot(&mut self, now: Time, snapshot: &Snapshot) {
        let base = snapshot.last;
        assert!(
            base.index > self.commit && !self.holds(base),
            "a snapshot through {base} must not replace a newer log, committed through {}",
            self.commit
        );
        let mut replaced = std::mem::take(&mut self.replaced);
        replaced.push(std::mem::take(&mut self.entries));
        let mut write_tracker = self.write_tracker.take();
        if let Some(write_tracker) = &mut write_tracker {
            write_tracker.replace(base.index);
        }
        *self = Log { replaced, write_tracker, ..Log::default() };
        self.begin_after(now, snapshot);
    }

    /// Makes an empty log start right after the snapshot's last entry.
    fn begin_after(&mut self, now: Time, snapshot: &Snapshot) {
        let base = snapshot.last;
        self.base = Base { id: base, held_since: now, term_starts: snapshot.term_starts.clone() };
        self.configurations.extend(snapshot.configuration.clone().map(|it| (base.index, it)));
        self.commit = base.index;
    }

    /// Frees up to `count` entries that a snapshot has replaced. Freeing a million entries in a single step would take
    /// too long.
    pub(super) fn free_replaced(&mut self, count: usize) {
        for _ in 0..count {
            let Some(entries) = self.replaced.last_mut() else {
                return;
            };
            if entries.pop_back().is_none() {
                self.replaced.pop();
            }
        }
    }
}

impl<C> Log<C> {
    /// If the log was truncated since the last call, returns the last index that survived all these truncations. New
    /// entries may have been appended since.
    pub fn take_truncation(&mut self) -> Option<Index> {
        self.truncated_after.take()
    }

    /// Records that all entries through `index` are committed.
    ///
    /// # Panics
    ///
    /// If the commit index would decrease or exceed the last index.
    pub fn commit_through(&mut self, index: Index) {
        assert!(
            index >= self.commit && index <= self.last_index(),
            "the commit index must rise and stay within the log: {} -> {index}, last {}",
            self.commit,
            self.last_index()
        );
        self.commit = index;
    }

    fn held(&self, index: Index) -> Option<&TimedEntry<C>> {
        let position = index.0.checked_sub(self.base.id.index.0 + 1)?;
        self.entries.get(usize::try_from(position).ok()?)
    }
}
