//! The state that must be on stable storage, and the messages that wait for it.
//!
//! After each step, the driver takes the next [`Write`], if there is one. Writes are numbered. The driver stores them
//! in order, and reports the number of the last durable one. After a crash, the driver passes the stored state back as
//! [`Restored`]. A crash may leave only a prefix of a write on disk. That is safe, because no message that depends on
//! this write has been sent.
//!
//! Votes, requests for votes, and followers' receipts for entries are held back until the write that they depend on is
//! durable. So the driver may send every message in the outbox immediately. A leader sends entries before it has stored
//! them, but no replica counts its own copy of an entry before that copy is durable.
//!
//! This module must not depend on files, storage formats or roles.

use std::collections::VecDeque;
use std::time::Duration;

use super::entry::{Command, Entry, Payload};
use super::fingerprint::Measure;
use super::members::Members;
use super::message::Receipt;
use super::snapshot::Snapshot;
use super::time::Time;
use super::types::{Incarnation, Index, LogId, Term};
use crate::id::Id;

/// Raft's persistent state apart from the log (Raft, Figure 2), with the identities of this replica and its peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The latest term that the replica has seen.
    pub term: Term,
    /// The candidate that the replica voted for in `term`; `None` if it has not voted.
    pub voted_for: Option<Id>,
    /// The random ID of the replica's stored state. It changes only if that state is lost.
    pub incarnation: Incarnation,
    /// Whether the replica started empty and has not caught up yet, so that it may have forgotten earlier votes.
    pub is_newcomer: bool,
    /// The ID of each peer's stored state. A peer with a different ID has lost its state, and is ignored.
    pub known: Vec<(Id, Incarnation)>,
}

/// A set of changes to stable storage. They are stored in this order: first a snapshot that replaces the whole log, or
/// the removal of entries at the log's end; then the new entries; then the hard state. So after a crash in the middle,
/// the stored hard state never refers to entries that are missing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write<C> {
    /// The number of this write. Numbers start at 1 and have no gaps.
    pub number: u64,
    /// A snapshot received from the leader. It replaces the whole stored log, which then begins after the snapshot's
    /// last entry.
    pub snapshot: Option<Snapshot>,
    /// The index after which all stored entries are removed, if there are any to remove.
    pub truncate_after: Option<Index>,
    /// The index of the first new entry.
    pub first: Index,
    /// New entries, in order.
    pub entries: Vec<Entry<C>>,
    /// The hard state, if it has changed.
    pub hard_state: Option<HardState>,
}

/// The stored state found at a restart: all durable writes, and possibly a prefix of the writes after them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Restored<C> {
    /// The last stored hard state. It is always present: a replica that never stored one has sent no messages, so it
    /// simply starts afresh and is not restored.
    pub hard_state: HardState,
    /// The snapshot that replaces the beginning of the log, if there is one.
    pub snapshot: Option<Snapshot>,
    /// The log entries after the snapshot, or from index 1 if there is no snapshot.
    pub entries: Vec<Entry<C>>,
}

impl<C> Restored<C> {
    /// The last entry that the snapshot covers; the zero log ID without a snapshot.
    pub fn base(&self) -> LogId {
        let snapshot = self.snapshot.as_ref();
        snapshot.map_or(LogId::default(), |snapshot| snapshot.last)
    }

    /// The index of the last entry.
    pub fn last_index(&self) -> Index {
        Index(self.base().index.0 + self.entries.len() as u64)
    }
}

impl<C: Command> Restored<C> {
    /// Checks the stored state for a cluster with fixed members: the hard state must name only `members`, and neither
    /// the snapshot nor the log may contain a configuration.
    ///
    /// # Errors
    ///
    /// A description of the first problem found.
    pub fn check_fixed(&self, members: &Members) -> Result<(), String> {
        let HardState {
            voted_for, known, ..
        } = &self.hard_state;
        if let Some(id) = voted_for.filter(|&id| !members.contains(id)) {
            return Err(format!("the stored vote is for {id}, which is no member"));
        }
        if let Some((id, _)) = known.iter().find(|(id, _)| !members.is_peer(*id)) {
            return Err(format!("the stored peer {id} is no other member"));
        }
        let is_configured = self.snapshot.iter().any(|it| it.configuration.is_some())
            || self
                .entries
                .iter()
                .any(|it| matches!(it.payload, Payload::Configuration(_)));
        match is_configured {
            true => Err("the stored log changes the members, which only servers do".to_owned()),
            false => Ok(()),
        }
    }

    /// Checks that a correct replica could have stored these entries.
    ///
    /// # Errors
    ///
    /// A description of the first problem found.
    pub fn check(&self, members: &Members) -> Result<(), String> {
        let mut last = self.base();
        for entry in &self.entries {
            let (index, term) = (last.index.next(), entry.term);
            if term < last.term {
                return Err(format!(
                    "the stored entry {index} is of term {term}, behind one of {}",
                    last.term
                ));
            }
            last = LogId { term, index };
            let checked = entry.check(index, members);
            checked.map_err(|problem| format!("the stored entry {index}: {problem}"))?;
        }
        Ok(())
    }
}

/// Tracks how much of the log has been submitted to storage, and how much is already durable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Extent {
    /// The last index of the current log that has been submitted to storage.
    handed: Index,
    /// A pending truncation: the next write must remove the stored entries after this index.
    cut_after: Option<Index>,
    /// Whether a received snapshot has replaced the log since the last write.
    is_replaced: bool,
    /// The writes in flight, as (write number, last log index covered).
    under_way: VecDeque<(u64, Index)>,
    /// The last durable index.
    durable: Index,
}

impl Extent {
    /// The initial state after a restart. The log was read from storage, so all entries through `last` are durable.
    pub(super) fn restored(last: Index) -> Extent {
        Extent {
            handed: last,
            durable: last,
            ..Extent::default()
        }
    }

    pub(super) fn durable(&self) -> Index {
        self.durable
    }

    /// Hashes the log's storage progress for the model checker. Write numbers affect nothing, so they are left out.
    pub(super) fn fingerprint(&self, hasher: &mut impl std::hash::Hasher) {
        use std::hash::Hash;
        let Extent {
            handed,
            cut_after,
            is_replaced,
            under_way,
            durable,
        } = self;
        (handed, cut_after, is_replaced, durable, under_way.len()).hash(hasher);
        for (_, through) in under_way {
            through.hash(hasher);
        }
    }

    /// Records that a snapshot through `base` has replaced the log. The snapshot is not stored yet, and the log that
    /// was stored before is no longer valid.
    pub(super) fn replace(&mut self, base: Index) {
        *self = Extent {
            handed: base,
            is_replaced: true,
            ..Extent::default()
        };
    }

    /// Records that all entries after `index` were removed from the log.
    pub(super) fn truncate_after(&mut self, index: Index) {
        if index < self.handed {
            let before = self.cut_after.unwrap_or(index);
            self.cut_after = Some(before.min(index));
            self.handed = index;
        }
        self.durable = self.durable.min(index);
        for (_, through) in &mut self.under_way {
            *through = index.min(*through);
        }
    }

    /// Whether a log that ends at `last` has changes that were not yet submitted to storage.
    pub(super) fn is_behind(&self, last: Index) -> bool {
        self.is_replaced || self.cut_after.is_some() || self.handed < last
    }

    /// Starts write `number`, which stores the log up to index `last`. Returns what has changed since the previous
    /// write.
    pub(super) fn begin_write(&mut self, number: u64, last: Index) -> News {
        let first = self.handed.next();
        self.handed = last;
        self.under_way.push_back((number, last));
        News {
            is_replaced: std::mem::take(&mut self.is_replaced),
            truncate_after: self.cut_after.take(),
            first,
        }
    }

    /// Records that all writes through `number` are durable.
    pub(super) fn note_durable(&mut self, number: u64) {
        while let Some((_, through)) = self.under_way.pop_front_if(|(write, _)| *write <= number) {
            self.durable = self.durable.max(through);
        }
    }
}

/// Changes to a log since the last write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct News {
    /// Whether a received snapshot has replaced the whole log.
    pub is_replaced: bool,
    /// The index after which stored entries must be removed; `None` if there are none to remove.
    pub truncate_after: Option<Index>,
    /// The index of the first new entry.
    pub first: Index,
}

/// An acknowledgement of an append or a snapshot. It may be sent only when the data is durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct OwedReceipt {
    /// The only term in which the receipt may be sent.
    pub term: Term,
    /// The leader to which the receipt is sent.
    pub leader: Id,
    /// The index through which this log equals the leader's.
    pub matched: Index,
    /// The acknowledgements collected while the append was forwarded from follower to follower. The last follower sends
    /// them to the leader together with its own. Empty on all other followers.
    pub receipts: Vec<Receipt>,
    /// Whether this follower may commit the entries without waiting for the leader. It still needs a quorum, counting
    /// itself and the followers in `receipts`.
    pub counts: bool,
    /// Whether the leader requires a response even if the append succeeded.
    pub response_wanted: bool,
    /// The time on the leader's clock at which it sent the append, or the last part of the snapshot.
    pub sent_at: Time,
}

impl OwedReceipt {
    /// Creates a plain Raft acknowledgement of all entries through `matched`.
    pub(super) fn new(term: Term, leader: Id, matched: Index, sent_at: Time) -> OwedReceipt {
        OwedReceipt {
            term,
            leader,
            matched,
            receipts: Vec::new(),
            counts: false,
            response_wanted: true,
            sent_at,
        }
    }
}

/// The maximum number of acknowledgements that wait for a sync. Further ones are dropped; consensus tolerates lost
/// messages.
const MAX_OWED: usize = 16_384;

/// The state of the replica's writes to stable storage. With `Storage::Memory` there are none.
#[derive(Clone, Debug, Default)]
pub(super) struct Port {
    /// Whether this replica was restored from stable storage.
    was_here: bool,
    /// The sequence number of the latest write submitted to storage.
    handed: u64,
    /// The sequence number of the latest durable write. All earlier writes are durable too.
    durable: u64,
    /// The hard state as last written, used to detect changes.
    written: Option<Changeable>,
    /// The write whose duration is being measured, and the time at which it was passed to the driver.
    timed: Option<(u64, Time)>,
    /// The duration of the last measured write.
    sync_time: Duration,
    /// The postponed acknowledgements in order, each with the number of the disk write that it waits for.
    owed: VecDeque<(u64, OwedReceipt)>,
}

/// A summary of the hard state, used to detect changes: (term, vote, `is_newcomer`, number of known peers).
pub(super) type Changeable = (Term, Option<Id>, bool, usize);

impl Port {
    /// The initial state after a restart from stable storage. `written` describes the hard state found there.
    pub(super) fn restored(written: Changeable) -> Port {
        Port {
            was_here: true,
            written: Some(written),
            ..Port::default()
        }
    }

    /// Whether this replica has ever made its hard state durable. Before that, no message may be sent.
    pub(super) fn has_identity(&self) -> bool {
        self.was_here || self.durable > 0
    }

    /// Whether the hard state has changed since it was last written.
    pub(super) fn is_news(&self, present: Changeable) -> bool {
        self.written != Some(present)
    }

    /// The number of the write that will make the current state durable; `None` if the state is durable already.
    /// `is_behind` means that some changes have not been submitted to storage yet.
    pub(super) fn last_write(&self, is_behind: bool) -> Option<u64> {
        match is_behind {
            true => Some(self.handed + 1),
            false => Some(self.handed).filter(|_| self.durable < self.handed),
        }
    }

    /// Starts the next write, which contains the hard state `present`, and returns its number.
    pub(super) fn begin_write(&mut self, now: Time, present: Changeable) -> u64 {
        self.written = Some(present);
        self.handed += 1;
        self.timed.get_or_insert((self.handed, now));
        self.handed
    }

    /// How long the last measured write took to become durable.
    pub(super) fn sync_time(&self) -> Duration {
        self.sync_time
    }

    /// Records that all writes through `number` are durable.
    ///
    /// # Panics
    ///
    /// If no write with this number was passed to the driver. Otherwise votes could count as durable that a crash can
    /// still lose.
    pub(super) fn note_durable(&mut self, now: Time, number: u64) {
        assert!(
            number <= self.handed,
            "write {number} cannot be durable: the last one was {}",
            self.handed
        );
        self.durable = self.durable.max(number);
        if let Some((_, handed_at)) = self.timed.take_if(|(write, _)| *write <= number) {
            self.sync_time = now.since(handed_at);
        }
    }

    /// The number of writes that must still become durable, up to and including write `number`.
    pub(super) fn distance(&self, number: u64) -> u64 {
        number.saturating_sub(self.durable)
    }

    pub(super) fn owe(&mut self, write: u64, receipt: OwedReceipt) {
        if self.owed.len() < MAX_OWED {
            self.owed.push_back((write, receipt));
        }
    }

    /// Removes and returns the next postponed acknowledgement whose data is now durable.
    pub(super) fn take_sendable(&mut self) -> Option<OwedReceipt> {
        let durable = self.durable;
        let (_, owed) = self.owed.pop_front_if(|(write, _)| *write <= durable)?;
        Some(owed)
    }

    /// Hashes the state of the writes for the model checker. Writes are numbered relative to the last durable one.
    pub(super) fn fingerprint(&self, measure: Measure, hasher: &mut impl std::hash::Hasher) {
        use std::hash::Hash;
        let Port {
            was_here,
            handed,
            durable,
            written,
            timed,
            sync_time,
            owed,
        } = self;
        let timed = timed.map(|(write, at)| (self.distance(write), measure.age(at, Duration::MAX)));
        (timed, sync_time).hash(hasher);
        let has_identity = *was_here || *durable > 0;
        (handed - durable, has_identity, written, owed.len()).hash(hasher);
        for (after, owed) in owed {
            let OwedReceipt {
                term,
                leader,
                matched,
                receipts,
                counts,
                response_wanted,
                sent_at,
            } = owed;
            (self.distance(*after), term, leader, matched, receipts).hash(hasher);
            (counts, response_wanted, sent_at).hash(hasher);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn news(cut: Option<u64>, first: u64) -> News {
        News {
            is_replaced: false,
            truncate_after: cut.map(Index),
            first: Index(first),
        }
    }

    #[test]
    fn what_is_cut_is_not_durable_any_more_though_its_write_ends_later() {
        let mut extent = Extent::default();
        assert_eq!(extent.begin_write(1, Index(5)), news(None, 1));
        extent.truncate_after(Index(3));
        assert!(extent.is_behind(Index(3)));
        // The entry at index 4 has been replaced by another one, which is part of the second write.
        assert_eq!(extent.begin_write(2, Index(4)), news(Some(3), 4));
        extent.note_durable(1);
        assert_eq!(extent.durable(), Index(3));
        extent.note_durable(2);
        assert_eq!(extent.durable(), Index(4));
        extent.truncate_after(Index(1));
        assert_eq!(extent.durable(), Index(1));
    }

    #[test]
    fn what_was_never_handed_over_need_not_be_cut_on_the_disk() {
        let mut extent = Extent::restored(Index(2));
        extent.truncate_after(Index(2));
        assert!(!extent.is_behind(Index(2)));
        assert_eq!(extent.begin_write(1, Index(3)), news(None, 3));
    }

    #[test]
    fn a_snapshot_in_the_place_of_the_log_is_durable_with_its_own_write() {
        let mut extent = Extent::default();
        extent.begin_write(1, Index(5));
        extent.replace(Index(9));
        assert!(extent.is_behind(Index(9)));
        let news = extent.begin_write(2, Index(9));
        assert!(news.is_replaced);
        assert_eq!(news.first, Index(10));
        extent.note_durable(1);
        assert_eq!(extent.durable(), Index::ZERO);
        extent.note_durable(2);
        assert_eq!(extent.durable(), Index(9));
        assert!(!extent.is_behind(Index(9)));
    }
}
