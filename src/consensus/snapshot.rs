//! Snapshots (Raft §7). A snapshot holds the state machine's state at some log index, and replaces the entries up to
//! that index.
//!
//! The state is a sequence of *items*, such as key-value pairs, which this module does not interpret. A snapshot is
//! sent in *parts*, each with a range of items. Replicas that have applied the same entries produce the same items.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::mem;
use std::sync::Arc;

use super::configuration::Configuration;
use super::message::SnapshotPart;
use super::term_starts::TermStarts;
use super::time::Time;
use super::types::{LogId, Term};

/// An immutable copy of the replicated state.
pub trait SnapshotState: Debug + Send + Sync {
    /// The number of items (such as key-value pairs) that make up the state.
    fn item_count(&self) -> u64;

    /// Encodes as many items as fit into `max_bytes`, but at least one if any is left. `start` is the zero-based
    /// position of the first item. Returns the bytes and the position at which to continue.
    fn encode_part(&self, start: u64, max_bytes: usize) -> (Vec<u8>, u64);

    /// Frees a little of this state's memory, because dropping a large state at once would stall the replica. Returns
    /// whether more is left. After the first call, the state must not be read.
    fn free_some(&mut self) -> bool;
}

/// A store that can be saved to a snapshot and restored from one.
pub trait Restorable {
    /// An immutable copy of the store. Copying is cheap for any number of keys.
    fn snapshot_state(&self) -> Arc<dyn SnapshotState>;

    /// An empty store with the same settings.
    fn empty(&self) -> Self;

    /// Loads one part of a snapshot, as produced by `encode_part`, into the store. Start with an empty store, and pass
    /// the parts in order.
    ///
    /// # Errors
    ///
    /// A description of the first invalid item. The store must not be used after an error.
    fn load_part(&mut self, items: &[u8]) -> Result<(), String>;
}

/// A copy of the state machine's state, with metadata about the log entries that it replaces.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The last log entry that the snapshot covers.
    pub last: LogId,
    /// The terms of the log entries up to `last`.
    pub term_starts: TermStarts,
    /// The cluster configuration as of `last`. `None` if the log had no configuration entry up to there.
    pub configuration: Option<Configuration>,
    /// The state machine's state after applying all entries through `last`.
    pub state: Arc<dyn SnapshotState>,
}

impl PartialEq for Snapshot {
    fn eq(&self, other: &Snapshot) -> bool {
        // Two snapshots that end at the same entry cover the same committed entries, so their states are equal.
        self.last == other.last
    }
}

impl Eq for Snapshot {}

impl Hash for Snapshot {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // Snapshots that end at the same entry are equal, so the other fields need no hashing.
        self.last.hash(hasher);
    }
}

/// A snapshot that a follower is receiving. The leader sends it in several messages, called parts.
#[derive(Clone, Debug, Hash)]
pub(super) struct IncomingSnapshot {
    /// The term of the leader that sends the snapshot.
    term: Term,
    last: LogId,
    /// The number of items (such as key-value pairs) received so far.
    received_items: u64,
    /// The terms of the entries that the snapshot covers. `None` until the snapshot's last part has arrived.
    term_starts: Option<TermStarts>,
    /// The cluster configuration in the snapshot. The leader sends it with the last part.
    pub configuration: Option<Configuration>,
    /// The time on the leader's clock at which it sent the latest part.
    sent_at: Time,
    /// The snapshot data that has arrived, but has not been handed to the state machine yet.
    unloaded_parts: VecDeque<Vec<u8>>,
    /// Whether any of this snapshot's data has been handed to the state machine.
    is_begun: bool,
}

/// Newly received snapshot data, for the state machine to load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Parts {
    /// The last log entry that the snapshot covers.
    pub last: LogId,
    /// Whether this data is the beginning of the snapshot.
    pub are_first: bool,
    /// The data, in order. Each element is the content of one message from the leader, ready for `load_part`.
    pub items: Vec<Vec<u8>>,
    /// Whether this data completes the snapshot.
    pub are_last: bool,
}

/// A part of the leader's snapshot that has arrived, and is the next to be loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextPart {
    pub bytes: usize,
    pub is_first: bool,
    pub is_last: bool,
}

impl IncomingSnapshot {
    /// Starts receiving a snapshot from the leader of `term`. `last` is the last entry that the snapshot covers.
    pub(super) fn begin(term: Term, last: LogId) -> IncomingSnapshot {
        IncomingSnapshot {
            term,
            last,
            received_items: 0,
            term_starts: None,
            configuration: None,
            sent_at: Time::ZERO,
            unloaded_parts: VecDeque::new(),
            is_begun: false,
        }
    }

    pub(super) fn last(&self) -> LogId {
        self.last
    }

    pub(super) fn received_items(&self) -> u64 {
        self.received_items
    }

    pub(super) fn term(&self) -> Term {
        self.term
    }

    pub(super) fn sent_at(&self) -> Time {
        self.sent_at
    }

    pub(super) fn term_starts(&self) -> Option<&TermStarts> {
        self.term_starts.as_ref()
    }

    /// Whether to abandon this partly received snapshot for one that ends at `last`, sent by the leader of `term`. A
    /// different snapshot takes priority if it covers more entries or comes from a later leader.
    pub(super) fn gives_way_to(&self, term: Term, last: LogId) -> bool {
        last.index > self.last.index || term > self.term && last != self.last
    }

    /// Adds the next part of the snapshot. Duplicate and out-of-order parts are ignored.
    ///
    /// # Errors
    ///
    /// A description of what is wrong with the part.
    pub(super) fn add_part(&mut self, term: Term, part: &SnapshotPart) -> Result<(), String> {
        self.term = term;
        self.sent_at = part.sent_at;
        if part.start != self.received_items || self.term_starts.is_some() {
            return Ok(());
        }
        if part.end < part.start || part.end == part.start && part.whole.is_none() {
            return Err(format!("items {} to {}", part.start, part.end));
        }
        part.configuration.as_deref().map_or(Ok(()), Configuration::check)?;
        self.configuration = part.configuration.as_deref().cloned();
        self.term_starts = match &part.whole {
            Some(firsts) => Some(TermStarts::new(firsts.clone(), self.last)?),
            None => None,
        };
        self.received_items = part.end;
        self.unloaded_parts.push_back(part.items.clone());
        Ok(())
    }

    /// Whether some parts were [taken](Self::take_parts), and the last one has not arrived.
    pub(super) fn is_under_way(&self) -> bool {
        self.is_begun && self.term_starts.is_none()
    }

    /// The oldest part that was not [taken](Self::take_parts) yet.
    pub(super) fn next_part(&self) -> Option<NextPart> {
        let is_last = self.term_starts.is_some() && self.unloaded_parts.len() == 1;
        self.unloaded_parts.front().map(|items| NextPart { bytes: items.len(), is_first: !self.is_begun, is_last })
    }

    /// Removes and returns up to `count` of the parts that have arrived, if there are any.
    pub(super) fn take_parts(&mut self, count: usize) -> Option<Parts> {
        if self.unloaded_parts.is_empty() {
            return None;
        }
        Some(Parts {
            last: self.last,
            are_first: !mem::replace(&mut self.is_begun, true),
            items: self.unloaded_parts.drain(..count.min(self.unloaded_parts.len())).collect(),
            are_last: self.term_starts.is_some() && self.unloaded_parts.is_empty(),
        })
    }
}
