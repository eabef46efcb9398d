//! The state that must be on stable storage, and the messages that wait for it.
//!
//! Consensus does no I/O itself. Its caller, the *driver*, has these duties:
//! - After each step, take the next [`Write`], if there is one.
//! - Store the writes in order, and report the sequence number of the last durable one.
//! - After a crash, pass the stored state back as [`Restored`].
//!
//! Consensus holds back votes, vote requests and acknowledgements until their data is durable. So the driver may send
//! all outgoing messages immediately. A write that a crash cuts short is harmless: it was never acknowledged.
//!
//! A leader sends entries before it has stored them. But only durable copies count towards a quorum.
//!
//! This module must not depend on files, storage formats or roles.

mod fingerprint;

use std::collections::VecDeque;
use std::time::Duration;

use super::entry::{Command, Entry, Payload};
use super::members::Members;
use super::message::Receipt;
use super::snapshot::Snapshot;
use super::time::Time;
use super::types::{Incarnation, Index, LogId, Term};
use crate::id::Id;

/// Raft's persistent term and vote (Raft, Figure 2), plus the data needed to detect that a replica has lost its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The latest term that the replica has seen.
    pub term: Term,
    /// The candidate that the replica voted for in `term`; `None` if it has not voted.
    pub voted_for: Option<Id>,
    /// A random number, drawn whenever the replica starts without stored state. If it changes, the peers know that this
    /// replica has lost its data.
    pub incarnation: Incarnation,
    /// Whether the replica started with an empty disk and has not caught up yet. Such a replica may have lost an
    /// earlier log and vote, so until it has caught up, it votes only in the first election of a new cluster.
    pub is_newcomer: bool,
    /// Each peer's incarnation: a random ID that lasts as long as the peer's data. A peer that shows up with a
    /// different incarnation has forgotten its votes, so its messages are ignored.
    pub peer_incarnations: Vec<(Id, Incarnation)>,
}

/// A set of changes to stable storage. They must be stored in this order:
///
/// 1. the snapshot or the truncation, if any
/// 2. the new entries
/// 3. the hard state
///
/// Besides the term and vote, the hard state has a flag that says whether the replica has caught up with the leader. If
/// that flag were stored first, a crash could leave a replica that claims to have caught up but lacks the entries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write<C> {
    /// This write's sequence number: 1, 2, 3, and so on.
    pub number: u64,
    /// A snapshot received from the leader. Storing it discards all previously stored log entries.
    pub snapshot: Option<Snapshot>,
    /// If set, the index after which all stored entries must be removed.
    pub truncate_after: Option<Index>,
    /// The index of the first new entry.
    pub first: Index,
    /// New entries, in order.
    pub entries: Vec<Entry<C>>,
    /// The hard state, if it has changed.
    pub hard_state: Option<HardState>,
}

/// The state that a restarting replica reads from storage. It must include every write that was reported as durable.
/// Later writes may have survived too, but only in order and without gaps.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Restored<C> {
    /// The last stored hard state. A replica that crashed before storing any must start as a new replica instead. That
    /// is safe, because a replica sends no messages until its first write is durable.
    pub hard_state: HardState,
    /// The snapshot that replaces the beginning of the log, if there is one.
    pub snapshot: Option<Snapshot>,
    /// The log entries after the snapshot, or from index 1 if there is no snapshot.
    pub entries: Vec<Entry<C>>,
}

impl<C> Restored<C> {
    /// The ID of the snapshot's last entry. If there is no snapshot, the index and term are 0.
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
    /// Checks that the stored state fits a cluster with fixed membership. Every replica ID in the hard state must be in
    /// `members`, and neither the snapshot nor the log may contain a membership change.
    ///
    /// # Errors
    ///
    /// A description of the first problem found.
    pub fn check_fixed(&self, members: &Members) -> Result<(), String> {
        let HardState { voted_for, peer_incarnations, .. } = &self.hard_state;
        if let Some(id) = voted_for.filter(|&id| !members.contains(id)) {
            return Err(format!("the stored vote is for {id}, which is not a member"));
        }
        if let Some((id, _)) = peer_incarnations.iter().find(|(id, _)| !members.is_peer(*id)) {
            return Err(format!("the stored peer {id} is not one of the other members"));
        }
        let is_configured = self.snapshot.iter().any(|it| it.configuration.is_some())
            || self.entries.iter().any(|it| matches!(it.payload, Payload::Configuration(_)));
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
                    "the stored entry {index} has term {term}, but follows an entry of term {}",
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
pub(super) struct LogWriteTracker {
    /// The index up to which the log has been submitted to storage. Truncating the log can lower it.
    submitted: Index,
    /// A pending truncation: the next write must remove the stored entries after this index.
    pending_truncation: Option<Index>,
    /// Whether a received snapshot has replaced the log since the last write.
    is_replaced: bool,
    /// The writes in flight, as (write number, last log index covered).
    in_flight: VecDeque<(u64, Index)>,
    /// The last durable index.
    durable: Index,
}

impl LogWriteTracker {
    /// The initial state after a restart. The log was read from storage, so all entries through `last` are durable.
    pub(super) fn restored(last: Index) -> LogWriteTracker {
        LogWriteTracker { submitted: last, durable: last, ..LogWriteTracker::default() }
    }

    pub(super) fn durable(&self) -> Index {
        self.durable
    }

    /// Records that the whole log was replaced by a snapshot that ends at index `base`. Nothing counts as durable until
    /// that snapshot is stored.
    pub(super) fn replace(&mut self, base: Index) {
        *self = LogWriteTracker { submitted: base, is_replaced: true, ..LogWriteTracker::default() };
    }

    /// Records that all entries after `index` were removed from the log.
    pub(super) fn truncate_after(&mut self, index: Index) {
        if index < self.submitted {
            let before = self.pending_truncation.unwrap_or(index);
            self.pending_truncation = Some(before.min(index));
            self.submitted = index;
        }
        self.durable = self.durable.min(index);
        for (_, through) in &mut self.in_flight {
            *through = index.min(*through);
        }
    }

    /// Whether a log that ends at `last` has changes that were not yet submitted to storage.
    pub(super) fn has_unwritten(&self, last: Index) -> bool {
        self.is_replaced || self.pending_truncation.is_some() || self.submitted < last
    }

    /// Records the start of a disk write that stores the log up to index `last`. Returns the changes to write.
    pub(super) fn begin_write(&mut self, number: u64, last: Index) -> LogChanges {
        let first = self.submitted.next();
        self.submitted = last;
        self.in_flight.push_back((number, last));
        LogChanges {
            is_replaced: std::mem::take(&mut self.is_replaced),
            truncate_after: self.pending_truncation.take(),
            first,
        }
    }

    /// Records that all writes through `number` are durable.
    pub(super) fn note_durable(&mut self, number: u64) {
        while let Some((_, through)) = self.in_flight.pop_front_if(|(write, _)| *write <= number) {
            self.durable = self.durable.max(through);
        }
    }
}

/// Changes to a log since the last write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogChanges {
    /// Whether a received snapshot has replaced the whole log.
    pub is_replaced: bool,
    /// The index after which stored entries must be removed; `None` if there are none to remove.
    pub truncate_after: Option<Index>,
    /// The index of the first new entry.
    pub first: Index,
}

/// An acknowledgement of an append or a snapshot. It may be sent only when the data is durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingReceipt {
    /// The only term in which this acknowledgement may be sent.
    pub term: Term,
    /// The leader that gets the acknowledgement.
    pub leader: Id,
    /// The index up to which this follower's log matches the leader's.
    pub matched: Index,
    /// Other followers' acknowledgements, to be sent together with this one. When an append is relayed along a chain of
    /// followers, the last follower responds for the whole chain.
    pub receipts: Vec<Receipt>,
    /// Whether this follower may commit the entries on its own, if `receipts` shows that a quorum has them. This is
    /// `false` while an old leader may still hold a lease.
    pub may_commit: bool,
    /// Whether the leader requires a response even if the append succeeded.
    pub response_wanted: bool,
    /// When the leader sent the message that is being acknowledged, by the leader's clock.
    pub sent_at: Time,
}

impl PendingReceipt {
    /// Creates an acknowledgement of all entries through index `matched`.
    pub(super) fn new(term: Term, leader: Id, matched: Index, sent_at: Time) -> PendingReceipt {
        PendingReceipt {
            term,
            leader,
            matched,
            receipts: Vec::new(),
            may_commit: false,
            response_wanted: true,
            sent_at,
        }
    }
}

/// The maximum number of acknowledgements that wait for a sync. Further ones are dropped; consensus tolerates lost
/// messages.
const MAX_PENDING_RECEIPTS: usize = 16_384;

/// Tracks the replica's writes to stable storage, and holds back acknowledgements until their data is durable.
#[derive(Clone, Debug, Default)]
pub(super) struct WriteTracker {
    /// Whether this replica was restored from stable storage.
    is_restored: bool,
    /// The sequence number of the latest write submitted to storage.
    submitted: u64,
    /// The sequence number of the latest durable write. All earlier writes are durable too.
    durable: u64,
    /// The hard state as last written, used to detect changes.
    written: Option<HardStateSummary>,
    /// The write that is being timed to measure the disk's latency, as (write number, submission time).
    timed: Option<(u64, Time)>,
    /// The latest measurement of how long a write takes to become durable.
    sync_time: Duration,
    /// The postponed acknowledgements in order, each with the number of the disk write that it waits for.
    pending_receipts: VecDeque<(u64, PendingReceipt)>,
}

/// A summary of the hard state, used to detect changes cheaply: (term, vote, whether the replica has yet to catch up
/// after starting empty, number of known peers).
pub(super) type HardStateSummary = (Term, Option<Id>, bool, usize);

impl WriteTracker {
    /// The initial state after a restart from stable storage. `written` describes the hard state found there.
    pub(super) fn restored(written: HardStateSummary) -> WriteTracker {
        WriteTracker { is_restored: true, written: Some(written), ..WriteTracker::default() }
    }

    /// Whether this replica's incarnation (a random ID chosen at its first start) is on disk.
    ///
    /// No message may be sent until the ID is stored. Otherwise the replica could crash and return with a new ID. Its
    /// peers would conclude that it had lost its data, and would ignore it.
    pub(super) fn is_incarnation_durable(&self) -> bool {
        self.is_restored || self.durable > 0
    }

    /// Whether the hard state has changed since it was last written.
    pub(super) fn has_changed(&self, summary: HardStateSummary) -> bool {
        self.written != Some(summary)
    }

    /// The sequence number of the write that will make the current state durable; `None` if the state is durable
    /// already. `has_unwritten` says whether there are changes that have not been submitted to storage yet.
    pub(super) fn awaited_write(&self, has_unwritten: bool) -> Option<u64> {
        match has_unwritten {
            true => Some(self.submitted + 1),
            false => (self.durable < self.submitted).then_some(self.submitted),
        }
    }

    /// Records that a new write is being submitted, and returns its sequence number. `summary` summarises the current
    /// hard state.
    pub(super) fn begin_write(&mut self, now: Time, summary: HardStateSummary) -> u64 {
        self.written = Some(summary);
        self.submitted += 1;
        self.timed.get_or_insert((self.submitted, now));
        self.submitted
    }

    /// How long the last measured write took to become durable.
    pub(super) fn sync_time(&self) -> Duration {
        self.sync_time
    }

    /// Drops the running measurement if it began before `busy_at`. A busy replica notices the end of a write late.
    pub(super) fn stop_timing_before(&mut self, busy_at: Time) {
        self.timed.take_if(|(_, since)| *since < busy_at);
    }

    /// Records that all writes through `number` are durable.
    ///
    /// # Panics
    ///
    /// If write `number` has not been submitted yet. Without this check, a vote could be sent before it is on disk.
    pub(super) fn note_durable(&mut self, now: Time, number: u64) {
        assert!(number <= self.submitted, "write {number} cannot be durable: the last one was {}", self.submitted);
        self.durable = self.durable.max(number);
        if let Some((_, submitted_at)) = self.timed.take_if(|(write, _)| *write <= number) {
            self.sync_time = now.since(submitted_at);
        }
    }

    /// How far write `number` is ahead of the last durable write; 0 if it is durable itself.
    pub(super) fn distance(&self, number: u64) -> u64 {
        number.saturating_sub(self.durable)
    }

    pub(super) fn hold_receipt(&mut self, write: u64, receipt: PendingReceipt) {
        if self.pending_receipts.len() < MAX_PENDING_RECEIPTS {
            self.pending_receipts.push_back((write, receipt));
        }
    }

    /// When the leader of `term` sent the oldest message whose acknowledgement is postponed, by its clock.
    pub(super) fn oldest_unacknowledged(&self, term: Term) -> Option<Time> {
        self.pending_receipts.iter().find(|(_, receipt)| receipt.term == term).map(|(_, receipt)| receipt.sent_at)
    }

    /// Drops the last postponed acknowledgement if `next` says the same after the same write. Otherwise each round during
    /// a long sync would leave one.
    pub(super) fn drop_repeated_receipt(&mut self, write: u64, next: &PendingReceipt) {
        let is_repeated = |(number, last): &mut (u64, PendingReceipt)| {
            (*number, last.term, last.matched) == (write, next.term, next.matched)
        };
        self.pending_receipts.pop_back_if(is_repeated);
    }

    /// Removes and returns the next postponed acknowledgement whose data is now durable.
    pub(super) fn take_sendable(&mut self) -> Option<PendingReceipt> {
        let durable = self.durable;
        let (_, owed) = self.pending_receipts.pop_front_if(|(write, _)| *write <= durable)?;
        Some(owed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(cut: Option<u64>, first: u64) -> LogChanges {
        LogChanges { is_replaced: false, truncate_after: cut.map(Index), first: Index(first) }
    }

    #[test]
    fn what_is_cut_is_not_durable_any_more_though_its_write_ends_later() {
        let mut extent = LogWriteTracker::default();
        assert_eq!(extent.begin_write(1, Index(5)), changes(None, 1));
        extent.truncate_after(Index(3));
        assert!(extent.has_unwritten(Index(3)));
        // Write 1 contains the old entry 4, which was truncated. The new entry 4 is durable only after write 2.
        assert_eq!(extent.begin_write(2, Index(4)), changes(Some(3), 4));
        extent.note_durable(1);
        assert_eq!(extent.durable(), Index(3));
        extent.note_durable(2);
        assert_eq!(extent.durable(), Index(4));
        extent.truncate_after(Index(1));
        assert_eq!(extent.durable(), Index(1));
    }

    #[test]
    fn what_was_never_handed_over_need_not_be_cut_on_the_disk() {
        let mut extent = LogWriteTracker::restored(Index(2));
        extent.truncate_after(Index(2));
        assert!(!extent.has_unwritten(Index(2)));
        assert_eq!(extent.begin_write(1, Index(3)), changes(None, 3));
    }

    #[test]
    fn a_snapshot_in_the_place_of_the_log_is_durable_with_its_own_write() {
        let mut extent = LogWriteTracker::default();
        extent.begin_write(1, Index(5));
        extent.replace(Index(9));
        assert!(extent.has_unwritten(Index(9)));
        let changes = extent.begin_write(2, Index(9));
        assert!(changes.is_replaced);
        assert_eq!(changes.first, Index(10));
        extent.note_durable(1);
        assert_eq!(extent.durable(), Index::ZERO);
        extent.note_durable(2);
        assert_eq!(extent.durable(), Index(9));
        assert!(!extent.has_unwritten(Index(9)));
    }
}
