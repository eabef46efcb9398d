//! Snapshots (Raft §7). A snapshot holds the state machine's state at some log index, and replaces the entries up to
//! that index.
//!
//! To consensus, the state is a numbered sequence of opaque items. Reading can start at any item, so a snapshot can be
//! sent in parts. Replicas that have applied the same entries produce the same items.

use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::mem;
use std::sync::Arc;

use super::configuration::Configuration;
use super::message::SnapshotPart;
use super::spans::Spans;
use super::time::Time;
use super::types::{LogId, Term};

/// An immutable copy of the replicated state.
pub trait State: Debug + Send + Sync {
    /// The number of items (such as key-value pairs) that make up the state.
    fn items(&self) -> u64;

    /// Encodes as many items as fit into `max_bytes`, starting at the zero-based item `start`. At least one item is
    /// encoded if any is left. Returns the bytes and the number of the next item.
    fn part(&self, start: u64, max_bytes: usize) -> (Vec<u8>, u64);

    /// Frees a little of this state's memory, and returns whether more is left to free. After the first call, the state
    /// must not be read.
    fn dismantle(&mut self) -> bool;
}

/// A store that can be copied for a snapshot, and restored from the items of one.
pub trait Restorable {
    /// An immutable copy of the store. Copying is cheap for any number of keys.
    fn state(&self) -> Arc<dyn State>;

    /// An empty store with the same settings.
    fn empty(&self) -> Self;

    /// Loads the next chunk of a snapshot into the store. Start with an empty store, and pass the chunks in order.
    ///
    /// # Errors
    ///
    /// A description of the first invalid item. The store must not be used after an error.
    fn take_in(&mut self, items: &[u8]) -> Result<(), String>;
}

/// A copy of the state machine's state, with metadata about the log entries that it replaces.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The last log entry that the snapshot covers.
    pub last: LogId,
    /// The terms of the log entries up to `last`.
    pub spans: Spans,
    /// The cluster configuration as of `last`. `None` if the log had no configuration entry up to there.
    pub configuration: Option<Configuration>,
    /// The state machine's state after applying all entries through `last`.
    pub state: Arc<dyn State>,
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
        // Hashing `last` is enough: snapshots that end at the same committed entry have equal states.
        self.last.hash(hasher);
    }
}

/// A snapshot of which a follower has received some parts.
#[derive(Clone, Debug, Hash)]
pub(super) struct Incoming {
    /// The term of the leader that sends the snapshot.
    term: Term,
    last: LogId,
    /// The number of items received.
    have: u64,
    /// The terms of the entries that the snapshot covers. `None` until the snapshot's last part has arrived.
    whole: Option<Spans>,
    /// The cluster configuration in the snapshot. The leader sends it with the last part.
    pub configuration: Option<Configuration>,
    /// The time on the leader's clock at which it sent the latest part.
    sent_at: Time,
    /// Received items that `take_parts` has not returned yet.
    fresh: Vec<Vec<u8>>,
    /// Whether `take_parts` has returned any items of this snapshot.
    is_begun: bool,
}

/// The items of a snapshot received since the last call of [`Incoming::take_parts`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Parts {
    /// The last log entry that the snapshot covers.
    pub last: LogId,
    /// Whether these are the first items of the snapshot.
    pub are_first: bool,
    /// The encoded items, in order.
    pub items: Vec<Vec<u8>>,
    /// Whether the snapshot is complete with these items.
    pub are_last: bool,
}

impl Incoming {
    /// Starts receiving a snapshot from the leader of `term`. `last` is the last entry that the snapshot covers.
    pub(super) fn begin(term: Term, last: LogId) -> Incoming {
        Incoming {
            term,
            last,
            have: 0,
            whole: None,
            configuration: None,
            sent_at: Time::ZERO,
            fresh: Vec::new(),
            is_begun: false,
        }
    }

    pub(super) fn last(&self) -> LogId {
        self.last
    }

    pub(super) fn have(&self) -> u64 {
        self.have
    }

    pub(super) fn term(&self) -> Term {
        self.term
    }

    pub(super) fn sent_at(&self) -> Time {
        self.sent_at
    }

    pub(super) fn whole(&self) -> Option<&Spans> {
        self.whole.as_ref()
    }

    /// Whether to abandon this partly received snapshot for a new one, which ends at `last` and was sent in `term`. The
    /// new one wins if it covers more entries. It also wins if it comes from a later leader, unless it is the same
    /// snapshot.
    pub(super) fn gives_way_to(&self, term: Term, last: LogId) -> bool {
        last.index > self.last.index || term > self.term && last != self.last
    }

    /// Adds a part if it starts where the received items end. Any other part is ignored.
    ///
    /// # Errors
    ///
    /// A description of what is wrong with the part.
    pub(super) fn take(&mut self, term: Term, part: &SnapshotPart) -> Result<(), String> {
        self.term = term;
        self.sent_at = part.sent_at;
        if part.start != self.have || self.whole.is_some() {
            return Ok(());
        }
        if part.end < part.start || part.end == part.start && part.whole.is_none() {
            return Err(format!("items {} to {}", part.start, part.end));
        }
        part.configuration
            .as_deref()
            .map_or(Ok(()), Configuration::check)?;
        self.configuration = part.configuration.as_deref().cloned();
        self.whole = match &part.whole {
            Some(firsts) => Some(Spans::new(firsts.clone(), self.last)?),
            None => None,
        };
        self.have = part.end;
        self.fresh.push(part.items.clone());
        Ok(())
    }

    /// The items received since the last call, if there are any.
    pub(super) fn take_parts(&mut self) -> Option<Parts> {
        if self.fresh.is_empty() {
            return None;
        }
        Some(Parts {
            last: self.last,
            are_first: !mem::replace(&mut self.is_begun, true),
            items: mem::take(&mut self.fresh),
            are_last: self.whole.is_some(),
        })
    }
}
