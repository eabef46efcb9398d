//! State that a replica has in every role: term, vote, log, clock, random number generator and outgoing messages.
//!
//! This module must not depend on the roles (follower, candidate, leader). Their handlers borrow the `Core`, and return
//! the next role if it changes.

mod fingerprint;

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use ::log::{error, info};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::durable::{HardState, HardStateSummary, LogChanges, Restored, Write, WriteTracker};
use super::entry::{Command, Entry, Payload};
use super::log::Log;
use super::members::{MAX_MEMBERS, Members};
use super::message::{Body, Message, VoteResponse};
use super::options::{Options, Storage};
use super::snapshot::{IncomingSnapshot, Snapshot};
use super::time::Time;
use super::timers::Timers;
use super::types::{Incarnation, Index, LogId, Term};
use crate::id::Id;

/// An outgoing message with its receiver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Envelope<C> {
    pub to: Id,
    pub message: Message<C>,
}

/// The facts about a peer that a replica records in every role.
#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    /// The time of the last message from the peer.
    heard_at: Option<Time>,
    /// Whether the peer was the leader when it was last heard from.
    was_leading: bool,
    /// The random ID of the peer's storage, as first seen by this replica. A peer that loses its data comes back with a
    /// new ID, and its messages are then ignored.
    incarnation: Option<Incarnation>,
}

/// State that a replica has in every role.
#[derive(Clone, Debug)]
pub(super) struct Core<C> {
    /// The current cluster members: those of the latest configuration entry, or the initial members if there is no such
    /// entry.
    pub members: Members,
    initial_members: Members,
    pub options: Options,
    rng: Xoshiro256PlusPlus,
    /// The current time, which is the latest one that was passed to `set_clock`.
    pub now: Time,
    /// The time through which the caller has read its input; `None` if the caller does not report it.
    pub input_read_at: Option<Time>,
    /// The last time at which `now` was a heartbeat interval or more ahead of `input_read_at`.
    pub busy_at: Time,
    pub timers: Timers,

    // Raft's persistent state (Figure 2 of the paper). The latest changes may not be on disk yet.
    pub term: Term,
    pub voted_for: Option<Id>,
    pub log: Log<C>,

    /// The leader of this term, if it is known and not suspected to have failed.
    pub leader: Option<Id>,
    /// Whether links are like TCP connections; see `server/links.rs`. Each policy that follows has its own
    /// predicate below.
    pub has_reliable_links: bool,
    /// The latest commit index received from a leader, with the time at which it was sent (on the leader's clock).
    leader_commit: (Time, Index),
    /// The first commit index received from the leader of this term.
    first_leader_commit: Option<Index>,
    incarnation: Incarnation,
    /// The state for each peer. A peer can be here before it is in `members`, because a new member may send messages
    /// before this replica learns that it has joined.
    peers: BTreeMap<Id, Peer>,
    /// The number of peers whose random storage ID (incarnation) is known. A change of this count triggers a disk
    /// write, so that the IDs survive a restart.
    known_incarnations: usize,
    /// Whether this replica started with empty storage and has not caught up yet. Such a replica may have lost earlier
    /// votes and entries, so it must not vote. As an exception, it may vote for a candidate with an empty log, so that
    /// a new cluster can elect its first leader.
    pub is_newcomer: bool,
    /// Whether this replica may help to bootstrap a new cluster, by voting or campaigning while its log is empty.
    pub may_bootstrap: bool,
    /// Whether the caller has the state that the applied entries produce. Without it, this replica could not lead.
    pub has_state: bool,
    /// Whether the caller has memory for more entries and parts of snapshots.
    pub takes_data: bool,
    /// The latest snapshot, if there is one. It covers all compacted entries, and may also cover entries that are still
    /// in the log. It is dropped when the log is compacted beyond it.
    pub snapshot: Option<Snapshot>,
    /// Whether `snapshot` has yet to be handed to the caller, which writes it to disk.
    pub is_snapshot_new: bool,
    /// The term of the last leader that transferred leadership to this replica. A transfer ends the old leader's lease,
    /// so this replica need not wait for that lease to expire.
    pub transfer_term: Option<Term>,
    /// A snapshot that is being received.
    pub incoming: Option<IncomingSnapshot>,
    pub outbox: Vec<Envelope<C>>,
    pub write_tracker: WriteTracker,
    /// Outgoing messages that wait for a disk write to become durable, each with that write's sequence number.
    held_messages: VecDeque<(u64, Envelope<C>)>,
    /// The sequence number of the pending disk write that stores this replica's vote. `None` once the vote is durable.
    vote_write: Option<u64>,
}

impl<C: Command> Core<C> {
    pub(super) fn new(members: Members, options: Options, seed: u64, now: Time) -> Core<C> {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let incarnation = Incarnation(rng.random());
        let peers = members.peers().iter().map(|id| (*id, Peer::default())).collect();
        // A voter that starts empty may have lost its disk, and with it the record of its vote. Flag it, so that it
        // does not vote twice in one term. A non-voter needs no flag: it joins under a new ID, so it has never voted.
        let is_newcomer = members.is_voter(members.own_id());
        let log = match options.storage {
            Storage::Memory => Log::default(),
            Storage::Stable => Log::stored(),
        };
        Core {
            initial_members: members.clone(),
            members,
            options,
            rng,
            now,
            input_read_at: None,
            busy_at: Time::ZERO,
            timers: Timers::default(),
            term: Term(0),
            voted_for: None,
            log,
            leader: None,
            has_reliable_links: false,
            leader_commit: (Time::ZERO, Index::ZERO),
            first_leader_commit: None,
            incarnation,
            peers,
            known_incarnations: 0,
            is_newcomer,
            may_bootstrap: true,
            has_state: true,
            takes_data: true,
            snapshot: None,
            is_snapshot_new: false,
            transfer_term: None,
            incoming: None,
            outbox: Vec::new(),
            write_tracker: WriteTracker::default(),
            held_messages: VecDeque::new(),
            vote_write: None,
        }
    }

    /// Rebuilds the state from stable storage after a restart. The commit index starts at the snapshot's last entry.
    pub(super) fn restored(members: Members, options: Options, restored: Restored<C>, seed: u64, now: Time) -> Core<C> {
        let mut core = Core::new(members, options, seed, now);
        let Restored { hard_state, snapshot, entries } = restored;
        // Times of arrival are not stored. A later time is safe: it only lengthens the wait for an old lease.
        core.log = Log::restored(snapshot.as_ref(), entries, now);
        core.snapshot = snapshot;
        core.term = hard_state.term;
        core.voted_for = hard_state.voted_for;
        core.incarnation = hard_state.incarnation;
        core.is_newcomer = hard_state.is_newcomer;
        core.known_incarnations = hard_state.peer_incarnations.len();
        for (id, incarnation) in hard_state.peer_incarnations {
            core.peers.entry(id).or_default().incarnation = Some(incarnation);
        }
        core.apply_configuration();
        core.write_tracker = WriteTracker::restored(core.hard_state_summary());
        let last = core.log.last().term;
        if last > core.term {
            // The replica crashed after storing entries of a new term, but before storing the term itself. Adopt that
            // term. The replica cannot have sent a vote in it, because it stores the term before sending a vote.
            core.term = last;
            core.voted_for = None;
        }
        core
    }

    /// Adopts the latest cluster configuration in the log. Call this after changing the log.
    pub(super) fn apply_configuration(&mut self) {
        if !self.options.members_change {
            return;
        }
        let configuration = self.log.configuration();
        let members = configuration.map_or_else(|| self.initial_members.clone(), |it| it.members(self.own_id()));
        if members != self.members {
            if let Some(configuration) = configuration {
                info!("the configuration is now: {configuration}");
            }
            self.members = members;
            self.peers.retain(|id, _| !self.log.has_removed(*id));
        }
    }

    /// Whether to accept messages from `id`. Known peers are always accepted. If membership changes are enabled, a
    /// limited number of unknown senders are accepted too, because they may have just joined.
    pub(super) fn accepts_from(&self, id: Id) -> bool {
        let may_be_member = || id != self.own_id() && !id.is_unknown() && !self.log.has_removed(id);
        let has_room = || self.peers.contains_key(&id) || self.peers.len() < 4 * MAX_MEMBERS;
        self.members.is_peer(id) || self.options.members_change && may_be_member() && has_room()
    }

    /// Whether this replica may become a candidate. It must be a voter, and have its state. If its log is empty, it must
    /// also be allowed to bootstrap a new cluster.
    pub(super) fn may_campaign(&self) -> bool {
        self.has_state
            && self.members.is_voter(self.own_id())
            && (self.may_bootstrap || self.log.last() != LogId::default())
    }

    /// Whether a campaign begins without pre-votes: in term 0, there is no leader that it could disrupt. A server asks
    /// all the same: while one member syncs its vote, the others would become candidates too, and split the votes.
    pub(super) fn skips_pre_votes(&self) -> bool {
        self.term == Term(0) && !self.has_reliable_links
    }

    /// Whether a leader sends each entry only once, unless the follower refuses an append. Refusals of the appends that
    /// were already on their way are then no news.
    pub(super) fn sends_entries_once(&self) -> bool {
        self.has_reliable_links
    }

    /// Whether a follower keeps only the last of several equal acknowledgements that wait for one sync.
    pub(super) fn merges_repeated_receipts(&self) -> bool {
        self.has_reliable_links
    }

    /// Whether a follower in a long sync also answers new entries with a sign of life. A leader that sends entries only
    /// once may send nothing else, because a steady stream of them leaves no pause for a heartbeat.
    pub(super) fn reports_long_syncs(&self) -> bool {
        self.has_reliable_links
    }

    /// Whether the first commit index from a leader was surely sent after this process started. A connection, unlike a
    /// datagram, cannot be older than the process that receives on it.
    fn trusts_first_leader_commit(&self) -> bool {
        self.has_reliable_links
    }

    pub(super) fn own_id(&self) -> Id {
        self.members.own_id()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.leader == Some(self.own_id())
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    pub(super) fn set_clock(&mut self, now: Time) {
        assert!(now >= self.now, "time must not go back: {} -> {now}", self.now);
        self.now = now;
        if now.since(self.listened_until()) >= self.options.timing.heartbeat_interval {
            self.busy_at = now;
        }
    }

    /// The time up to which a peer's silence is measured. Messages that arrived later may be waiting unread.
    pub(super) fn listened_until(&self) -> Time {
        self.input_read_at.map_or(self.now, |at| at.min(self.now))
    }

    /// Enters a later term, without a vote or a known leader (Raft §5.1).
    pub(super) fn enter_term(&mut self, term: Term) {
        assert!(term > self.term, "a term must not be entered again");
        self.term = term;
        self.voted_for = None;
        self.vote_write = None;
        self.leader = None;
        // This timestamp is from the old leader's clock. Reset it, because the next leader's clock is unrelated.
        self.leader_commit.0 = Time::ZERO;
        self.first_leader_commit = None;
    }

    /// Votes for `candidate` in the current term.
    pub(super) fn vote_for(&mut self, candidate: Id) {
        if self.voted_for != Some(candidate) {
            self.voted_for = Some(candidate);
            self.vote_write = self.awaited_write();
        }
    }

    /// Whether this replica has cast a vote that is not durable yet. Until it is, the replica starts no new election
    /// and grants no pre-vote, because that could disrupt the election that is waiting for this vote.
    pub(super) fn is_storing_vote(&self) -> bool {
        self.vote_write.is_some()
    }

    /// Adds the duration of two disk syncs to a timeout. An election needs two in a row: the candidate syncs its vote,
    /// and then the voters sync theirs. All disks are assumed to be as fast as the local one.
    pub(super) fn plus_two_syncs(&self, time: Duration) -> Duration {
        time + 2 * self.write_tracker.sync_time()
    }

    /// Records the commit index from a leader's message, unless a newer message has already arrived. `sent_at` is the
    /// send time on the leader's clock.
    pub(super) fn note_leader_commit(&mut self, sent_at: Time, commit: Index) {
        if sent_at >= self.leader_commit.0 {
            self.leader_commit = (sent_at, commit);
        }
        self.first_leader_commit.get_or_insert(commit);
    }

    /// Lets a newcomer vote once it has all that was committed before it started, even if it never reaches a busy
    /// leader's latest commit index.
    ///
    /// A committed entry of this term follows all that earlier terms have committed. The leader's first commit index
    /// covers the rest.
    pub(super) fn admit_if_caught_up(&mut self) {
        if self.is_newcomer && self.trusts_first_leader_commit() {
            let commit = self.log.commit_index();
            let has_reached = self.first_leader_commit.is_some_and(|it| it <= commit);
            self.is_newcomer = !(has_reached && self.is_of_this_term(commit));
        }
    }

    /// Whether this replica is the leader, or has received the leader's commit index in the current term.
    pub(super) fn knows_leader_commit(&self) -> bool {
        self.is_leader() || self.leader_commit.0 > Time::ZERO
    }

    /// Whether this replica's commit index has caught up with the last one received from a leader. Always true on the
    /// leader.
    pub(super) fn has_reached_leader_commit(&self) -> bool {
        self.is_leader() || self.log.commit_index() >= self.leader_commit.1
    }

    /// Appends an entry of the current term to the log.
    pub(super) fn append(&mut self, payload: Payload<C>) -> LogId {
        let term = self.term;
        self.log.append(self.now, Entry { term, payload })
    }

    /// Raises the commit index to `index`, unless it is higher already.
    pub(super) fn commit_at_least(&mut self, index: Index) {
        if index > self.log.commit_index() {
            self.log.commit_through(index);
        }
    }

    pub(super) fn is_of_this_term(&self, index: Index) -> bool {
        self.log.id_at(index).map(|id| id.term) == Some(self.term)
    }

    pub(super) fn envelope(&self, to: Id, body: Body<C>) -> Envelope<C> {
        let message = Message {
            term: self.term,
            leader: self.leader.unwrap_or(Id::UNKNOWN),
            incarnation: self.incarnation,
            body,
        };
        Envelope { to, message }
    }

    pub(super) fn send(&mut self, to: Id, body: Body<C>) {
        let envelope = self.envelope(to, body);
        // Vote requests and vote responses must wait until this replica's term and vote are durable. Otherwise it could
        // restart, and vote again in the same term (Figure 2).
        let is_vote_message = matches!(envelope.message.body, Body::Vote(_) | Body::VoteResponse(_));
        let awaited = match is_vote_message || !self.write_tracker.is_incarnation_durable() {
            true => self.awaited_write(),
            false => None,
        };
        match awaited {
            None => self.outbox.push(envelope),
            Some(number) if is_vote_message => self.held_messages.push_back((number, envelope)),
            // This replica is new, and its random storage ID is not durable yet. Peers must not see an ID that a crash
            // could still change, so drop the message. Raft tolerates message loss.
            Some(_) => {}
        }
    }

    /// The sequence number of the disk write that will make the current state durable; `None` if it is durable already.
    pub(super) fn awaited_write(&self) -> Option<u64> {
        match self.options.storage {
            Storage::Memory => None,
            Storage::Stable => {
                let is_changed = self.write_tracker.has_changed(self.hard_state_summary());
                self.write_tracker.awaited_write(is_changed || self.log.has_unwritten())
            }
        }
    }

    /// Collects all unwritten changes to the persistent state into one disk write. Returns `None` if there is nothing
    /// to write.
    pub(super) fn take_write(&mut self) -> Option<Write<C>> {
        let summary = self.hard_state_summary();
        let is_changed = self.write_tracker.has_changed(summary);
        if self.options.storage == Storage::Memory || !is_changed && !self.log.has_unwritten() {
            return None;
        }
        let number = self.write_tracker.begin_write(self.now, summary);
        let last = self.log.last_index();
        let extent = self.log.write_tracker_mut().expect("a node with storage tracks its writes");
        let LogChanges { is_replaced, truncate_after, first } = extent.begin_write(number, last);
        Some(Write {
            number,
            snapshot: self.snapshot.clone().filter(|_| is_replaced),
            truncate_after,
            first,
            entries: self.log.entries_from(first).cloned().collect(),
            hard_state: is_changed.then(|| self.hard_state()),
        })
    }

    /// Records that the disk writes with sequence numbers up to `number` are durable, and sends the messages that
    /// waited for them. Returns `true` if this replica's vote has just become durable.
    pub(super) fn note_durable(&mut self, number: u64) -> bool {
        self.write_tracker.stop_timing_before(self.busy_at);
        self.write_tracker.note_durable(self.now, number);
        if let Some(extent) = self.log.write_tracker_mut() {
            extent.note_durable(number);
        }
        while let Some((_, envelope)) = self.held_messages.pop_front_if(|(write, _)| *write <= number) {
            self.outbox.push(envelope);
        }
        let vote_write = self.vote_write.take_if(|write| *write <= number);
        vote_write.is_some()
    }

    fn hard_state_summary(&self) -> HardStateSummary {
        (self.term, self.voted_for, self.is_newcomer, self.known_incarnations)
    }

    pub(super) fn hard_state(&self) -> HardState {
        let peers = self.peers.iter();
        HardState {
            term: self.term,
            voted_for: self.voted_for,
            incarnation: self.incarnation,
            is_newcomer: self.is_newcomer,
            peer_incarnations: peers.filter_map(|(&id, peer)| Some((id, peer.incarnation?))).collect(),
        }
    }

    pub(super) fn vote_response(&self, granted: bool) -> VoteResponse {
        VoteResponse { granted, last: self.log.last() }
    }

    /// Accepts `peer` without regard to its incarnation, if its message of `term` comes before any vote. The peer has
    /// nothing to forget yet. Returns whether that is so. A fixed group keeps the stricter rule.
    pub(super) fn meet_before_votes(&mut self, peer: Id, term: Term) -> bool {
        let is_early = self.options.members_change && term == Term::default() && self.term == term;
        if is_early {
            self.peers.entry(peer).or_default();
        }
        is_early
    }

    /// The peers from which this replica has accepted a message, also before a restart.
    pub(super) fn known_peers(&self) -> impl Iterator<Item = Id> {
        let known = self.peers.iter().filter(|(_, it)| it.incarnation.is_some());
        known.map(|(id, _)| *id)
    }

    /// Checks that `peer` has not lost its data. A peer picks a new random `incarnation` whenever it starts with empty
    /// storage. The first call records this value, and later calls return `false` if it differs.
    pub(super) fn check_incarnation(&mut self, peer: Id, incarnation: Incarnation) -> bool {
        if !self.accepts_from(peer) {
            return false;
        }
        // While no member has a log, a peer cannot have lost one.
        let is_new_cluster = self.options.members_change && self.may_bootstrap && self.log.last() == LogId::default();
        let known = &mut self.peers.entry(peer).or_default().incarnation;
        known.take_if(|known| is_new_cluster && *known != incarnation);
        self.known_incarnations += usize::from(known.is_none());
        let known = *known.get_or_insert(incarnation);
        if known != incarnation {
            error!("ignoring {peer}, which has restarted without its state (incarnation {incarnation}, was {known})");
        }
        known == incarnation
    }

    /// The incarnation of `peer` whose messages this replica accepts; `None` if it has accepted none yet.
    pub(super) fn known_incarnation(&self, peer: Id) -> Option<Incarnation> {
        self.peers.get(&peer)?.incarnation
    }

    /// Makes the next [`check_incarnation`](Self::check_incarnation) for `peer` count as the first one.
    pub(super) fn forget_incarnation(&mut self, peer: Id) {
        let known = self.peers.get_mut(&peer).and_then(|it| it.incarnation.take());
        self.known_incarnations += usize::from(known.is_some());
    }

    /// Records that a message from the peer has arrived.
    pub(super) fn note_heard(&mut self, peer: Id) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.heard_at = Some(self.now);
            peer.was_leading = false;
        }
    }

    /// Records that an append of the peer has arrived, directly or along a route.
    pub(super) fn note_heard_as_leader(&mut self, peer: Id) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.was_leading = true;
        }
    }

    pub(super) fn was_last_heard_as_leader(&self, peer: Id) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.was_leading)
    }

    /// The time of the last message from the peer.
    pub(super) fn heard_at(&self, peer: Id) -> Option<Time> {
        self.peers.get(&peer)?.heard_at
    }

    /// A random duration from `low` to `high`, both included.
    pub(super) fn random_duration(&mut self, low: Duration, high: Duration) -> Duration {
        let nanos = self.rng.random_range(low.as_nanos() as u64..=high.as_nanos() as u64);
        Duration::from_nanos(nanos)
    }
}
