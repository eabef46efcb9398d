//! Remembers the terms of compacted log entries, so that an `(index, term)` pair can still be checked against the log.

use super::types::{Index, LogId, Term};

/// The maximum number of terms for which the first entry is remembered. Older terms are forgotten to keep the list
/// short: when a leader sends a snapshot, the whole list must fit into the last message of the transfer.
pub const MAX_TERM_STARTS: usize = 32;

/// The ID of the first entry of each recent term, in ascending order. For example, if term 2 starts at index 5 and term
/// 3 at index 9, then entry 7 has term 2.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TermStarts(Vec<LogId>);

impl TermStarts {
    /// Validates a list that came from the leader or from storage. `firsts` holds the first entry of each term. `last`
    /// is the last entry that the list covers.
    ///
    /// # Errors
    ///
    /// A description of what is wrong with the list.
    pub fn new(firsts: Vec<LogId>, last: LogId) -> Result<TermStarts, String> {
        let ascends = |pair: &[LogId]| pair[0].term < pair[1].term && pair[0].index < pair[1].index;
        let ends_so = firsts.last().is_some_and(|first| first.term == last.term && first.index <= last.index);
        let begins_so = firsts.first().is_some_and(|first| first.index > Index::ZERO);
        match firsts.windows(2).all(ascends) && begins_so && ends_so && firsts.len() <= MAX_TERM_STARTS {
            true => Ok(TermStarts(firsts)),
            false => Err(format!("{firsts:?} are not the first entries of terms up to {last}")),
        }
    }

    /// The first entry of each term.
    pub fn firsts(&self) -> &[LogId] {
        &self.0
    }

    /// Records the term of entry `id`. Entries must be recorded in log order.
    pub(super) fn note(&mut self, id: LogId) {
        if self.0.last().is_some_and(|first| first.term == id.term) {
            return;
        }
        if self.0.len() == MAX_TERM_STARTS {
            self.0.remove(0);
        }
        self.0.push(id);
    }

    /// The term of the entry at `index`; `None` if the entry is too old to be remembered. `index` must not be beyond
    /// the last recorded entry.
    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        let after = self.0.partition_point(|first| first.index <= index);
        Some(self.0.get(after.checked_sub(1)?)?.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId { term: Term(term), index: Index(index) }
    }

    #[test]
    fn the_terms_of_the_last_elections_are_remembered() {
        let mut term_starts = TermStarts::default();
        let terms = MAX_TERM_STARTS as u64 + 1;
        for term in 1..=terms {
            term_starts.note(id(term, 2 * term));
            term_starts.note(id(term, 2 * term + 1));
        }
        assert_eq!(term_starts.term_at(Index(3)), None);
        assert_eq!(term_starts.term_at(Index(4)), Some(Term(2)));
        assert_eq!(term_starts.term_at(Index(5)), Some(Term(2)));
        assert_eq!(term_starts.term_at(Index(2 * terms + 1)), Some(Term(terms)));
        assert_eq!(TermStarts::new(term_starts.firsts().to_vec(), id(terms, 2 * terms + 1)), Ok(term_starts));
    }

    #[test]
    fn what_cannot_be_is_refused() {
        for (firsts, last) in [
            (vec![], id(1, 1)),
            (vec![id(1, 0)], id(1, 1)),
            (vec![id(1, 2)], id(1, 1)),
            (vec![id(1, 1)], id(2, 3)),
            (vec![id(2, 1), id(1, 2)], id(1, 3)),
            (vec![id(1, 2), id(2, 2)], id(2, 3)),
        ] {
            assert!(TermStarts::new(firsts.clone(), last).is_err(), "{firsts:?}");
        }
    }
}
