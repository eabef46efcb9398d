//! The public interface of a Raft replica: its inputs and outputs. Also handles changes of term and role.
//!
//! What a replica does with each kind of message is in `handlers.rs`.

use std::fmt;

use ::log::{info, warn};

use super::core::{Core, Envelope};
use super::durable::{Restored, Write};
use super::entry::{Command, Payload};
use super::members::Members;
use super::message::{Body, Message};
use super::options::Options;
use super::replication::receipts;
use super::role::Role;
use super::role::candidate::{Candidate, PreCandidate};
use super::role::follower::Follower;
use super::role::leader::Leader;
use super::role::transition::Transition;
use super::snapshot::Snapshot;
use super::time::Time;
use super::types::{Index, LogId, Term};
use crate::id::Id;

/// One replica of the replicated log. `examples/counter.rs` in the repository is a whole program with three of them.
///
/// **By default, a replica stores nothing, and cannot rejoin after a restart.** For one that can, set
/// [`Options::storage`] to [`Storage::Stable`](super::Storage::Stable), and start it with [`restore`](Self::restore)
/// if it has stored a state. The module `stored` keeps that state in files; [`durable`](super::durable) has the rules
/// for a storage of your own.
///
/// The caller's event loop repeats these steps whenever an input has arrived or the [`deadline`](Self::deadline) is
/// reached.
///
/// 1. Pass all inputs: [`receive`](Self::receive) for messages, [`on_durable`](Self::on_durable) for finished writes.
/// 2. Call [`advance`](Self::advance) once, and apply the committed entries of the [`log`](Self::log).
/// 3. If the replica leads, call [`propose`](Self::propose), [`propose_configuration`](Self::propose_configuration) or
///    [`transfer_leadership`](Self::transfer_leadership) as needed.
/// 4. Call [`flush`](Self::flush), which sends new entries to every follower. (A caller that uses
///    [`routes`](crate::routes) to save messages calls `Routes::flush` instead.)
/// 5. Send the messages from [`drain_outbox`](Self::drain_outbox), and store what [`take_write`](Self::take_write)
///    returns. Once that is synced, its number is an input for step 1.
///
/// A linearizable read of the applied state needs a [lease](Self::lease_left) or a [round](Self::request_round).
#[derive(Clone, Debug)]
pub struct Consensus<C> {
    pub(super) core: Core<C>,
    pub(super) role: Role,
}

/// The error for a command that was proposed to a replica which does not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotLeader;

impl fmt::Display for NotLeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this replica does not lead")
    }
}

impl std::error::Error for NotLeader {}

impl<C: Command> Consensus<C> {
    /// A new replica: a follower in term 0 with an empty log.
    ///
    /// `peers` are the other members of the cluster. `seed` is the only source of randomness. It determines the
    /// election timeouts and the incarnation (a random ID by which peers notice that a replica has lost its state).
    /// So outside of tests, draw a random seed at each start.
    ///
    /// # Panics
    ///
    /// If the options are inconsistent ([`Options::check`]), `peers` contains `id` or a duplicate, or there are too
    /// many peers.
    pub fn new(id: Id, peers: &[Id], options: Options, seed: u64, now: Time) -> Consensus<C> {
        Consensus::with_members(Members::new(id, peers), options, seed, now)
    }

    /// Like [`new`](Self::new), but takes the initial membership as `initial_members`. That membership applies until
    /// the log contains a configuration entry. To join an existing cluster, pass [`Members::unknown`].
    ///
    /// # Panics
    ///
    /// If the options are inconsistent.
    pub fn with_members(initial_members: Members, options: Options, seed: u64, now: Time) -> Consensus<C> {
        if let Err(constraint) = options.check() {
            panic!("inconsistent options: {constraint}");
        }
        let mut core = Core::new(initial_members, options, seed, now);
        let role = Role::Follower(Follower::at_start(&mut core));
        Consensus { core, role }
    }

    /// Restarts a replica as a follower, with its stored term, vote and log. As in standard Raft, the commit index is
    /// not stored and must be learned again.
    ///
    /// No times are stored either, so the replica makes cautious assumptions:
    /// - It holds no lease.
    /// - All its entries arrived at `now`. So if it is elected, it waits long enough for the old leader's lease to end.
    /// - It last heard from a leader at `now`. So it refuses pre-votes for a while.
    ///
    /// # Errors
    ///
    /// If `restored` is not a valid state for a replica of this cluster.
    ///
    /// # Panics
    ///
    /// For the same reasons as [`with_members`](Self::with_members).
    pub fn restore(
        initial_members: Members,
        options: Options,
        restored: Restored<C>,
        seed: u64,
        now: Time,
    ) -> Result<Consensus<C>, String> {
        if let Err(constraint) = options.check() {
            panic!("inconsistent options: {constraint}");
        }
        restored.check(&initial_members)?;
        if !options.members_change {
            restored.check_fixed(&initial_members)?;
        }
        let mut core = Core::restored(initial_members, options, restored, seed, now);
        info!("restarting in term {} with a log through index {}", core.term, core.log.last_index());
        let role = Role::Follower(Follower::at_restart(&mut core));
        Ok(Consensus { core, role })
    }

    /// Handles a message from a peer. `now` must be read from the clock after the message has arrived. Leases are
    /// checked against `now`, so a stale reading could make an expired lease look valid.
    ///
    /// Returns `false` if the message was ignored. That happens if the sender is not a member, the sender is known to
    /// have lost its data, or the term is implausibly high.
    pub fn receive(&mut self, now: Time, from: Id, message: Message<C>) -> bool {
        self.core.set_clock(now);
        let is_accepted = self.accepts(from, &message);
        if is_accepted && !self.core.takes_data && has_data(&message.body) {
            self.note_receiving(now, from);
        } else if is_accepted {
            self.handle_message(from, message);
            self.assert_invariants();
        }
        is_accepted
    }

    /// Tells the replica that write `number` and all earlier writes are durable. Call [`advance`](Self::advance) and
    /// [`flush`](Self::flush) afterwards.
    ///
    /// # Panics
    ///
    /// If no write with this number exists.
    pub fn on_durable(&mut self, now: Time, number: u64) {
        self.core.set_clock(now);
        let has_stored_vote = self.core.note_durable(number);
        receipts::on_durable(&mut self.core);
        if has_stored_vote {
            self.on_vote_stored();
        }
        self.assert_invariants();
    }

    /// Tells a follower that its leader seems to have failed. The suspicion lasts until the leader is heard from again.
    pub fn suspect_leader(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.suspect_leader(&mut self.core);
        }
    }

    /// Makes a follower start an election sooner. Call this when a client's request is waiting for a leader.
    pub fn hurry_election(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.hurry(&mut self.core);
        }
    }

    /// Makes a follower ask for pre-votes at once, because a leader responds to that with an append. Call this if there
    /// probably is a leader already. Its followers refuse the pre-votes, so it is not deposed. But if it is still being
    /// elected, they may grant them, which costs a further election.
    pub(crate) fn seek_leader(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.seek_leader(&mut self.core);
        }
    }

    /// Sets the current time without any other effect.
    pub fn set_clock(&mut self, now: Time) {
        self.core.set_clock(now);
    }

    /// Handles the timeouts that have expired by `now`. For example, a follower may start an election. On a leader,
    /// this also advances the commit index.
    ///
    /// Appends and heartbeats are sent separately, by [`flush`](Self::flush).
    pub fn advance(&mut self, now: Time) {
        self.core.set_clock(now);
        let transition = match &mut self.role {
            _ if self.core.is_storing_vote() => None,
            Role::Follower(follower) => follower.advance(&mut self.core),
            Role::PreCandidate(candidate) => candidate.advance(&mut self.core),
            Role::Candidate(candidate) => candidate.advance(&mut self.core),
            Role::Leader(leader) => {
                leader.advance(&mut self.core);
                None
            }
        };
        self.change_role(transition);
        self.assert_invariants();
    }

    /// Appends a command to the log, if this replica leads. A later leader may replace it: it has taken effect only if
    /// the entry that is committed at the returned index has the returned term.
    ///
    /// # Errors
    ///
    /// If this replica does not lead.
    pub fn propose(&mut self, command: C) -> Result<LogId, NotLeader> {
        match self.is_leader() {
            true => Ok(self.core.append(Payload::Command(command))),
            false => Err(NotLeader),
        }
    }

    /// Renews the leader's lease by appending a no-op. Does nothing if the log already has an uncommitted entry,
    /// because committing that entry will renew the lease.
    ///
    /// # Errors
    ///
    /// If this replica does not lead.
    pub fn renew_lease(&mut self) -> Result<(), NotLeader> {
        if !self.is_leader() {
            return Err(NotLeader);
        }
        if self.core.log.commit_index() == self.core.log.last_index() {
            self.core.append(Payload::Noop);
        }
        Ok(())
    }

    /// Puts the messages that are due into the outbox, such as appends for newly proposed entries.
    pub fn flush(&mut self, now: Time) {
        self.core.set_clock(now);
        if let Role::Leader(leader) = &mut self.role {
            leader.replicator.send_to_all(&mut self.core);
        }
        self.assert_invariants();
    }

    /// Sends an append to the first follower in `route`, which relays it to the second, and so on. The append has the
    /// entries that any of these followers lacks. `in_doubt` tells them that the leader may have lost its quorum.
    pub(crate) fn send_along(&mut self, route: &[Id], response_wanted: bool, in_doubt: bool) {
        if let Role::Leader(leader) = &mut self.role {
            let replicator = &mut leader.replicator;
            replicator.send_along(&mut self.core, route, response_wanted, in_doubt);
            // Two reasons can call for the same append at one instant, such as a refusal and a new entry.
            if self.core.outbox.split_last().is_some_and(|(last, earlier)| earlier.contains(last)) {
                self.core.outbox.pop();
            }
        }
    }

    /// Sends each follower a heartbeat or the next part of its snapshot, if one is due. `in_doubt` tells the followers
    /// that the leader may have lost its quorum.
    pub(crate) fn send_heartbeats(&mut self, in_doubt: bool) {
        if let Role::Leader(leader) = &mut self.role {
            leader.replicator.send_heartbeats(&mut self.core, false, in_doubt);
        }
    }

    /// The messages that [`drain_outbox`](Self::drain_outbox) would take.
    pub fn outbox(&self) -> &[Envelope<C>] {
        &self.core.outbox
    }

    /// Takes the messages to send, in order. Any of them may be lost.
    pub fn drain_outbox(&mut self) -> std::vec::Drain<'_, Envelope<C>> {
        self.core.outbox.drain(..)
    }

    /// Takes the state changes that must be written to disk, if there are any. Call it after each
    /// [`flush`](Self::flush). Writes must be stored in order; several may be made durable together. Always `None` with
    /// [`Storage::Memory`](super::Storage::Memory).
    pub fn take_write(&mut self) -> Option<Write<C>> {
        self.core.take_write()
    }

    /// Returns the latest snapshot for writing to disk, or `None` if there is no new one.
    ///
    /// Storing it is not urgent, because the log on disk keeps the covered entries until the snapshot is durable.
    pub fn snapshot_to_store(&mut self) -> Option<Snapshot> {
        let is_new = std::mem::take(&mut self.core.is_snapshot_new);
        self.core.snapshot.clone().filter(|_| is_new)
    }

    /// The latest time at which [`advance`](Self::advance) must be called next.
    pub fn deadline(&self) -> Time {
        let core = &self.core;
        let latest = core.now + core.options.timing.election_timeout;
        // Ignore the timers while this replica's vote is being written to disk. A timeout would start a new election,
        // although the current one may still succeed.
        if core.is_storing_vote() {
            return latest;
        }
        core.timers.next().unwrap_or(latest)
    }

    /// If the log was truncated since the last call, returns the last index that survived all those truncations.
    pub fn take_truncation(&mut self) -> Option<Index> {
        self.core.log.take_truncation()
    }

    /// Whether to accept a message. Returns `false` if the sender is not a member, the sender is known to have lost its
    /// data, or the term is implausibly high.
    fn accepts(&mut self, from: Id, message: &Message<C>) -> bool {
        let core = &mut self.core;
        if !core.accepts_from(from) {
            warn!("ignoring a message from {from}, which is not a member: {message}");
            return false;
        }
        let furthest = core.term.0.saturating_add(core.options.limits.max_term_jump);
        if message.term.0 > furthest {
            warn!("ignoring a message from {from} with an implausibly high term: {message}");
            return false;
        }
        let origin = message.origin(from);
        if !core.accepts_from(origin) {
            warn!("ignoring a message on behalf of {origin}, which is not one of the other members: {message}");
            return false;
        }
        core.meet_before_votes(from, message.term) || core.check_incarnation(from, message.incarnation)
    }

    fn on_vote_stored(&mut self) {
        match &mut self.role {
            Role::Candidate(candidate) => {
                let transition = candidate.request_votes(&mut self.core);
                self.change_role(transition);
            }
            Role::Follower(follower) => follower.on_vote_stored(&mut self.core),
            Role::PreCandidate(_) | Role::Leader(_) => {}
        }
    }

    /// Enters a later term as a follower that has not voted (Raft §5.1).
    pub(super) fn enter_term(&mut self, term: Term) {
        self.core.enter_term(term);
        match &mut self.role {
            Role::Follower(follower) => follower.forget_leader(),
            Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => self.become_follower(),
        }
    }

    pub(super) fn become_follower(&mut self) {
        self.change_role(Some(Transition::Follower));
    }

    /// Changes the role. One change can trigger the next: a sole voter, for example, wins its election at once.
    pub(super) fn change_role(&mut self, transition: Option<Transition>) {
        let mut next = transition;
        while let Some(transition) = next {
            next = self.enter_role(transition);
        }
    }

    fn enter_role(&mut self, transition: Transition) -> Option<Transition> {
        let core = &mut self.core;
        match transition {
            Transition::PreCandidate { .. } | Transition::Candidate { .. } if !core.may_campaign() => {
                core.leader = None;
                self.role = Role::Follower(Follower::begin(core));
                None
            }
            Transition::Follower => {
                self.role = Role::Follower(Follower::begin(core));
                None
            }
            Transition::PreCandidate { leader_suspected, .. } if core.skips_pre_votes() => {
                Some(Transition::Candidate {
                    leader_suspected,
                    voters: core.members.other_voters(),
                    last_log_ids: Default::default(),
                })
            }
            Transition::PreCandidate { leader_suspected, votes } => {
                core.leader = None;
                let mut candidate = PreCandidate::begin(core, leader_suspected, votes);
                let next = candidate.start_election_if_ready(core);
                self.role = Role::PreCandidate(candidate);
                next
            }
            Transition::Candidate { leader_suspected, voters, last_log_ids } => {
                let Some(term) = core.term.0.checked_add(1).map(Term) else {
                    warn!("the highest term has been reached: no further election is possible");
                    return None;
                };
                core.enter_term(term);
                let mut candidate = Candidate::begin(core, leader_suspected, voters, last_log_ids);
                let next = match core.is_storing_vote() {
                    true => None,
                    false => candidate.request_votes(core),
                };
                self.role = Role::Candidate(candidate);
                next
            }
            Transition::Leader { last_log_ids } => {
                self.role = Role::Leader(Box::new(Leader::begin(core, &last_log_ids)));
                None
            }
        }
    }

    /// Checks conditions that must hold after every step, whatever the inputs were. A replica that violates one has a
    /// bug and must stop instead of responding.
    fn assert_invariants(&self) {
        let core = &self.core;
        assert!(core.log.commit_index() <= core.log.last_index());
        assert!(core.log.last().term <= core.term, "the log has an entry of a later term than the current one");
        match &self.role {
            Role::Follower(_) => assert!(!core.is_leader(), "a node must not follow itself"),
            Role::PreCandidate(_) => assert_eq!(core.leader, None),
            Role::Candidate(_) => {
                assert_eq!((core.voted_for, core.leader), (Some(core.own_id()), None));
            }
            Role::Leader(leader) => {
                assert!(core.is_leader());
                leader.assert_invariants(core);
            }
        }
    }
}

/// Whether a message has entries, or items of a snapshot.
fn has_data<C>(body: &Body<C>) -> bool {
    match body {
        Body::Append(append) => !append.entries.is_empty(),
        Body::Snapshot(part) => !part.items.is_empty(),
        _ => false,
    }
}
