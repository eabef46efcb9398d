//! Fast comparison of logs. Each distinct log prefix gets a numeric ID, so prefixes of any length can be compared by
//! their IDs.

use crate::consensus::log::Log;
use crate::consensus::{Command, Entry, Index, LogId, Term};

/// An ID for a log prefix. Equal prefixes have equal IDs. 0 is the empty log.
pub(super) type PrefixId = u64;

/// All entries that any log has ever contained.
#[derive(Clone, Debug)]
pub(super) struct Entries<C> {
    /// For each log index, all entries seen there. An index has several only if leaders of different terms wrote to it.
    seen: Vec<Vec<Seen<C>>>,
    last_prefix_id: PrefixId,
}

#[derive(Clone, Debug)]
struct Seen<C> {
    entry: Entry<C>,
    before: PrefixId,
    prefix_id: PrefixId,
}

impl<C> Default for Entries<C> {
    fn default() -> Self {
        Entries { seen: Vec::new(), last_prefix_id: 0 }
    }
}

impl<C: Command> Entries<C> {
    /// Records `entry` at `index`. `before` identifies the log prefix before the entry. Returns the ID of the prefix
    /// that includes the entry.
    ///
    /// Returns `None` if Raft's Log Matching property is violated: an entry with this index and term was seen before,
    /// but with different content or different predecessors.
    fn record(&mut self, index: Index, before: PrefixId, entry: &Entry<C>) -> Option<PrefixId> {
        let position = index.0 as usize - 1;
        if self.seen.len() <= position {
            self.seen.resize_with(position + 1, Vec::new);
        }
        let here = &mut self.seen[position];
        if let Some(seen) = here.iter().find(|seen| seen.entry.term == entry.term) {
            // Comparing the entries is usually fast, because both point to the same command in memory.
            return (seen.before == before && seen.entry == *entry).then_some(seen.prefix_id);
        }
        self.last_prefix_id += 1;
        here.push(Seen { entry: entry.clone(), before, prefix_id: self.last_prefix_id });
        Some(self.last_prefix_id)
    }

    /// Looks up an entry by its index. Different logs can have different entries there, so `prefix_id` says which log
    /// is meant: it identifies the log's contents up to and including `index`.
    pub(super) fn find(&self, index: Index, prefix_id: PrefixId) -> Option<&Entry<C>> {
        let here = self.seen.get(index.0 as usize - 1)?;
        let seen = here.iter().find(|seen| seen.prefix_id == prefix_id)?;
        Some(&seen.entry)
    }
}

/// The invariant checker's own, uncompacted copy of a replica's log. For each entry, it holds the term and the ID of
/// the log prefix that ends with this entry.
#[derive(Clone, Debug, Default)]
pub(super) struct Mirror(Vec<(Term, PrefixId)>);

impl Mirror {
    pub(super) fn last(&self) -> Index {
        Index(self.0.len() as u64)
    }

    /// The term of the entry at `index`, and the ID of the log prefix that ends with this entry.
    pub(super) fn at(&self, index: Index) -> Option<(Term, PrefixId)> {
        let position = index.0.checked_sub(1)?;
        self.0.get(position as usize).copied()
    }

    /// Whether this copy contains the last entry that was compacted out of `log`. `true` if `log` was never compacted.
    pub(super) fn holds_base<C: Command>(&self, log: &Log<C>) -> bool {
        let base = log.base();
        let own = self.at(base.index).map(|(term, _)| term);
        base.index == Index::ZERO || own == Some(base.term)
    }

    /// Resets this copy of the log after the replica has installed a snapshot. The copy then holds only `covered`, the
    /// committed entries that the snapshot replaces.
    pub(super) fn install(&mut self, covered: &[(Term, PrefixId)]) {
        self.0 = covered.to_vec();
    }

    /// Brings this copy up to date with the replica's real `log`.
    ///
    /// # Errors
    ///
    /// The index and term of the first entry that violates Raft's Log Matching property.
    pub(super) fn update<C: Command>(&mut self, log: &Log<C>, entries: &mut Entries<C>) -> Result<(), LogId> {
        let length = log.last_index();
        self.0.truncate(length.0 as usize);
        let base = log.base().index;
        while let Some(&(term, _)) = self.0.last()
            && self.last() > base
            && log.id_at(self.last()).map(|id| id.term) != Some(term)
        {
            self.0.pop();
        }
        while self.last() < length {
            let index = self.last().next();
            let entry = log.entry(index).expect("an index within the log");
            let before = self.0.last().map_or(0, |&(_, chain)| chain);
            let term = entry.term;
            match entries.record(index, before, entry) {
                Some(chain) => self.0.push((term, chain)),
                None => return Err(LogId { term, index }),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::consensus::Payload;
    use crate::id::Id;
    use crate::kv::{Command, Put};

    fn noop(term: u64) -> Entry<Command> {
        Entry { term: Term(term), payload: Payload::Noop }
    }

    fn put(term: u64, value: &str) -> Entry<Command> {
        Entry {
            term: Term(term),
            payload: Payload::Command(Command::Put(Arc::new(Put {
                key: "k".to_owned(),
                value: value.to_owned(),
                client: Id(0x15),
                mid: "m".to_owned(),
                answerer: Id(1),
            }))),
        }
    }

    #[test]
    fn beginnings_of_logs_have_the_same_number_only_if_they_are_the_same() {
        let mut entries = Entries::default();
        let first = entries.record(Index(1), 0, &noop(1)).unwrap();
        let second = entries.record(Index(2), first, &put(2, "v")).unwrap();
        assert_ne!(first, second);
        assert_eq!(entries.record(Index(1), 0, &noop(1)), Some(first));
        assert_eq!(entries.record(Index(2), first, &put(2, "v")), Some(second));
        // An entry with the same index but a different term gets a different prefix ID.
        let other = entries.record(Index(1), 0, &noop(2)).unwrap();
        assert!(![first, second].contains(&other));
    }

    #[test]
    fn a_place_and_a_term_have_one_entry_and_one_past() {
        let mut entries = Entries::default();
        let first = entries.record(Index(1), 0, &noop(1)).unwrap();
        let other = entries.record(Index(1), 0, &noop(2)).unwrap();
        entries.record(Index(2), first, &put(2, "v")).unwrap();
        assert_eq!(entries.record(Index(2), first, &put(2, "w")), None);
        assert_eq!(entries.record(Index(2), first, &noop(2)), None);
        assert_eq!(entries.record(Index(2), other, &put(2, "v")), None);
    }
}
