//! Newtypes for terms, log indices and other identifiers, so that they cannot be confused.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A term: Raft's logical clock. Each term has at most one leader (Raft §5.1). Term 0 is before the first election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term(pub u64);

/// The index of a log entry. The first entry has index 1; 0 is the position before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Index(pub u64);

impl Index {
    /// The position before the first entry.
    pub const ZERO: Index = Index(0);

    pub fn next(self) -> Index {
        Index(self.0.saturating_add(1))
    }

    /// The previous index.
    ///
    /// # Panics
    ///
    /// If this is [`Index::ZERO`].
    pub fn previous(self) -> Index {
        Index(self.0.checked_sub(1).expect("only an index above 0 has a predecessor"))
    }
}

/// The index and term of an entry. By the log matching property (Raft §5.3), two logs that contain the same log ID
/// are identical up to that entry.
///
/// Log IDs are ordered as in Raft's up-to-date check (§5.4.1): first by term, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogId {
    /// The term in which the entry was created.
    pub term: Term,
    pub index: Index,
}

/// A random ID that a replica chooses whenever it starts without stored state. If a peer's incarnation changes, that
/// peer has lost its log and its votes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u32);

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for LogId {
    /// Writes `index@term`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Display for Incarnation {
    /// Writes eight hexadecimal digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}
