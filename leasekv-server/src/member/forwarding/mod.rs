//! Lets any member serve clients, and hides a change of the leader from them.
//!
//! The member that has the client is the request's *origin*. It numbers its writes, and sends them to the leader in
//! *parcels*. The leader logs them behind [marks](crate::redis::marks). The origin answers when it applies them, so a
//! reply does not depend on the leader's survival. The leader is the origin of its own such clients.
//!
//! A write is never logged twice, for two reasons:
//!
//! - A leader accepts only parcels of its own term, and of those only the next one of each *run* of numbers.
//! - An origin begins a new run with its unanswered writes only when it has applied an entry of a later term. Terms
//!   never decrease along the log, so that entry is a *fence*: what has not been applied before it will never commit.
//!
//! For reads, the origin asks the leader for its commit index, and runs them when it has applied that index. A read
//! behind a write of its connection gets a place in the log instead.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | connects the others to the [`Member`] |
//! | `message` | the messages between members |
//! | `origin` | the requests of this member's clients |
//! | `inbox` | the requests that the leader has received |
//! | `questions` | decides when the leader may tell its commit index |
//! | `claims` | lets blocked clients at different members take turns |
//! | `subscribers` | tells the other members how many clients are subscribed here |
//! | `copies` | tells how many members have an entry on their disks |
//! | `availability` | decides when a member takes clients, and when it gives up on them |

mod availability;
mod claims;
mod copies;
mod inbox;
mod message;
mod origin;
mod questions;
mod subscribers;

use std::time::Duration;

use ::log::{info, warn};

use super::options::WORK_PER_TURN;
use super::{ConnectionId, Member, Peers, Request};
use crate::redis::keyspace::clock::OUTCOME_VERSION;
use availability::{Closing, Patience, Situation};
use leasekv::consensus::{Index, LogId, Term, Time};
use leasekv::id::Id;

pub use availability::Availability;
pub use claims::Claim;
pub(super) use claims::{Claims, GroupId, group_id};
pub(super) use inbox::Inbox;
pub use message::{Message, Parcel};
pub(super) use origin::{Origin, Out};

/// The connection for a request that the server makes for a standalone client, and whose reply is dropped.
pub const NOBODY: ConnectionId = ConnectionId(u64::MAX);

/// How often an origin sends a probe, and repeats an unanswered question.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// A deliberate bug, which the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// An origin sends its requests again as soon as it hears of a new term.
    NoFence,
    /// A leader accepts parcels of earlier terms, and keeps those that it had then.
    NoTermCheck,
    /// An origin sends its requests again after a snapshot, which may contain them.
    ResendAfterSnapshot,
    /// A leader accepts a parcel although an earlier one is missing.
    AcceptGaps,
    /// A leader answers questions only under its lease.
    WaitForLease,
}

#[cfg(test)]
thread_local! {
    /// The mistake that all members in this thread make.
    pub(super) static MISTAKE: std::cell::Cell<Option<Mistake>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
fn makes(mistake: Mistake) -> bool {
    MISTAKE.get() == Some(mistake)
}

#[cfg(not(test))]
fn makes(_: Mistake) -> bool {
    false
}

#[derive(Debug)]
pub(super) struct Forwarding {
    pub origin: Origin,
    pub inbox: Inbox,
    patience: Patience,
    informed: subscribers::Informed,
    outbox: Vec<(Id, Message)>,
    /// The last entry that a leader has reported as committed.
    reported: LogId,
    /// The term whose leader got the last probe.
    probed: Term,
    probe_at: Time,
    /// Whether this member has the links that it needs to its leader, or as the leader.
    is_linked: bool,
    /// The applied index in the last turn.
    applied: Index,
    /// Whether this or another member has been busy with a long command or message since the last turn.
    has_excuse: bool,
    /// Whether a snapshot has been installed since the driver last asked.
    has_skipped: bool,
    /// The last answer to a [`Message::Survey`].
    copies: Vec<(Id, Index)>,
}

impl Forwarding {
    /// `may_be_behind` says that the cluster may have gone on without this member for any length of time.
    pub(super) fn new(id: Id, seed: u64, may_be_behind: bool, now: Time) -> Forwarding {
        Forwarding {
            origin: Origin::new(id, seed),
            inbox: Inbox::default(),
            patience: Patience::new(if may_be_behind { Availability::Closed } else { Availability::Starting }, now),
            informed: subscribers::Informed::default(),
            outbox: Vec::new(),
            reported: LogId::default(),
            probed: Term(0),
            probe_at: now,
            is_linked: false,
            applied: Index::ZERO,
            has_excuse: false,
            has_skipped: false,
            copies: Vec::new(),
        }
    }

    /// Makes the next turn repair what may have been lost on the previous link to `peer`.
    pub(super) fn note_link_opened(&mut self, peer: Id) {
        self.informed.note_link_opened(peer);
        self.probe_at = Time::ZERO;
    }
}

impl Member {
    /// Makes this member serve `connection` itself, whoever leads, until its client
    /// [disconnects](Self::note_client_disconnected).
    ///
    /// The driver must [submit](Self::submit) requests only while the member is [`Open`](Availability::Open). After a
    /// [costly](crate::redis::Spec::is_costly) read, it must hold back the connection's later requests until that one is
    /// answered.
    pub fn open_standalone(&mut self, connection: ConnectionId) {
        self.forwarding.origin.open(connection);
        self.store.keyspace.channels().changed.get_or_insert_default();
    }

    pub fn availability(&self) -> Availability {
        self.forwarding.patience.availability
    }

    /// Whether this member has skipped entries by a snapshot since the last call, and with them maybe published messages.
    pub fn take_skipped(&mut self) -> bool {
        std::mem::take(&mut self.forwarding.has_skipped)
    }

    /// Records that another member is busy with a long command, which may delay commits.
    pub fn note_peer_busy(&mut self) {
        self.forwarding.has_excuse = true;
    }

    /// Takes the messages about forwarded requests, with their receivers. Send them behind those of
    /// [`take_messages`](Self::take_messages). Any of them may be lost.
    pub fn take_forwarded(&mut self) -> std::vec::Drain<'_, (Id, Message)> {
        self.forwarding.outbox.drain(..)
    }

    /// Handles a message about forwarded requests.
    pub fn receive_forwarded(&mut self, now: Time, from: Id, message: Message) {
        self.consensus.set_clock(now);
        self.update_inbox();
        // A learner could keep the only voter from ever finishing. It sends its requests again after the restart.
        let is_turned_away = self.is_stopping_alone() && from != self.id();
        let Forwarding { origin, inbox, reported, .. } = &mut self.forwarding;
        let is_for_leader = matches!(message, Message::Parcel(_) | Message::Probe { .. } | Message::Question { .. });
        if is_for_leader && (inbox.term.is_none() || is_turned_away) {
            return;
        }
        let has_missed_commits = is_for_leader && inbox.note_listener(from, now);
        match message {
            Message::Parcel(parcel) => inbox.accept(from, parcel),
            Message::Probe { run, sent } => {
                let expected = inbox.expected(run);
                if expected < sent {
                    self.send(from, Message::Resend { run, from: expected });
                }
            }
            Message::Resend { run, from } => origin.resend(run, from),
            Message::Question { serial } => inbox.questions.add(from, serial, self.consensus.log().last_index()),
            Message::Answer { serial, commit, at_ms } => {
                origin.note_answer(serial, commit.index, at_ms);
                *reported = commit.max(*reported);
            }
            Message::Committed(commit) => *reported = commit.max(*reported),
            Message::Durations(all) => origin.note_durations(&all),
            Message::Survey => self.report_copies(from),
            Message::Copies(copies) => self.forwarding.copies = copies,
            Message::Claim { position, claim } => self.requests.blocked.claims.add((from, position), claim),
            Message::Release { position } => self.requests.blocked.claims.remove((from, position)),
            Message::Subscribers { is_whole, counts } => {
                let mut channels = self.store.keyspace.channels();
                channels.elsewhere.retain(|member, _| !is_whole || *member != from.0);
                counts.into_iter().for_each(|(count, topic)| channels.set_count(from.0, topic, count));
            }
        }
        if has_missed_commits {
            self.send(from, Message::Committed(self.last_committed()));
        }
    }

    fn send(&mut self, to: Id, message: Message) {
        match to == self.id() {
            true => self.receive_forwarded(self.consensus.now(), to, message),
            false => self.forwarding.outbox.push((to, message)),
        }
    }

    fn last_committed(&self) -> LogId {
        let log = self.consensus.log();
        log.id_at(log.commit_index()).expect("the log begins at a committed entry")
    }

    /// Drops what was received for an earlier term. The origins send it again behind their fence.
    fn update_inbox(&mut self) {
        let term = self.consensus.is_leader().then(|| self.consensus.term());
        if makes(Mistake::NoTermCheck) {
            self.forwarding.inbox.term = term;
        } else if self.forwarding.inbox.term != term {
            self.forwarding.inbox = Inbox::new(term);
        }
    }

    /// Whether the requests of `connection` take the way through the origin. Before log version 5 they cannot, and
    /// afterwards they must not pass those that have taken the other way.
    pub(super) fn forwards(&self, connection: ConnectionId) -> bool {
        self.forwarding.origin.serves(connection)
            && self.version() >= OUTCOME_VERSION
            && !self.requests.has_any_of(connection)
    }

    pub(super) fn forward(&mut self, request: Request, args: &[&[u8]]) {
        let keyspace = &self.store.keyspace;
        let reads_at_once = !origin::needs_leader(&request)
            && self.can_read_locally()
            && self.forwarding.origin.may_read_at_once(&request, args, keyspace)
            && !keyspace.read_needs_entry(request.spec, args, self.log_ms());
        match reads_at_once {
            true => self.read(&request, args),
            false => self.forwarding.origin.add(request, args, keyspace),
        }
    }

    /// Forgets the blocked clients and the subscribers of a member whose connection has broken.
    pub(super) fn forget_clients_of(&mut self, peer: Id) {
        self.requests.blocked.claims.remove_all(|member| member == peer);
        self.store.keyspace.channels().elsewhere.remove(&peer.0);
    }

    pub(super) fn update_links(&mut self, peers: &Peers) {
        self.store.keyspace.channels().elsewhere.retain(|member, _| peers.knows(Id(*member)));
        self.forwarding.is_linked = match self.consensus.leader() {
            None => false,
            Some(leader) if leader == self.id() => peers.reaches_majority(),
            Some(leader) => {
                peers.is_linked(leader) && (peers.reaches_majority() || self.is_fresh(self.consensus.now()))
            }
        };
    }

    /// The part of a turn before entries are applied. `has_skipped` says that a snapshot was just installed.
    pub(super) fn prepare_forwarding(&mut self, has_skipped: bool) {
        self.consensus.note_committed(self.forwarding.reported);
        if has_skipped {
            self.forwarding.has_skipped = true;
            match makes(Mistake::ResendAfterSnapshot) {
                true => self.forwarding.origin.forget_run(),
                false => self.forwarding.origin.close_writers(&mut self.requests),
            }
        }
    }

    /// The part of a turn between applying and proposing.
    pub(super) fn advance_forwarding(&mut self) {
        self.update_inbox();
        self.send_requests();
        self.answer_questions();
        let Forwarding { origin, has_excuse, .. } = &mut self.forwarding;
        let keyspace = &self.store.keyspace;
        let out = &mut Out { requests: &mut self.requests, max_bytes: self.options.max_reply_bytes };
        origin.run_reads(self.store.applied, keyspace, out);
        let stopwatch = &keyspace.limits().stopwatch;
        while origin.has_costly_read() && self.reading_time < WORK_PER_TURN {
            let started = stopwatch.read();
            origin.run_costly_read(keyspace, out);
            *has_excuse = true;
            self.reading_time += stopwatch.read().saturating_sub(started);
        }
        // A read may have added a barrier.
        self.send_requests();
        self.forwarding.origin.end_turn();
    }

    fn send_requests(&mut self) {
        if !self.forwarding.origin.is_in_use() || self.version() < OUTCOME_VERSION {
            return;
        }
        let (now, term) = (self.consensus.now(), self.consensus.term());
        let mut is_probe_due = self.forwarding.probe_at <= now;
        if is_probe_due {
            self.forwarding.probe_at = now + PROBE_INTERVAL;
        }
        let Some(leader) = self.consensus.leader() else {
            if self.forwarding.origin.len() > 0 {
                self.consensus.hurry_election();
            }
            return;
        };
        let applied = self.consensus.log().id_at(self.store.applied).expect("only applied entries are removed");
        self.forwarding.origin.follow_term(term, if makes(Mistake::NoFence) { term } else { applied.term });
        is_probe_due |= std::mem::replace(&mut self.forwarding.probed, term) != term;
        if is_probe_due {
            self.send(leader, self.forwarding.origin.probe(term));
        }
        let max_bytes = self.options.entry_bytes;
        while let Some(parcel) = self
            .forwarding
            .origin
            .next_parcel(term, max_bytes, |connection| self.requests.blocked.is_wanted(connection))
        {
            self.send(leader, Message::Parcel(parcel));
        }
        if let Some(question) = self.forwarding.origin.question(is_probe_due) {
            self.send(leader, question);
        }
    }

    /// Answers the origins' questions as far as this leader may, and has an entry proposed for the others.
    fn answer_questions(&mut self) {
        if self.forwarding.inbox.questions.is_empty() {
            return;
        }
        let (commit, at_ms) = (self.last_committed(), self.log_ms());
        let questions = &mut self.forwarding.inbox.questions;
        let confirmed = if makes(Mistake::WaitForLease) { Index::ZERO } else { commit.index };
        let answerable = questions.take_answerable(confirmed, self.consensus.lease_left().is_some());
        // An entry that is on its way may bring a lease.
        let is_idle = self.requests.proposed().len() == 0;
        self.requests.needs_entry |= is_idle && questions.need_entry(self.consensus.log().last_index());
        self.has_readers |= !answerable.is_empty();
        for (member, serial) in answerable {
            self.send(member, Message::Answer { serial, commit, at_ms });
        }
    }

    /// The last part of a turn.
    pub(super) fn finish_forwarding(&mut self) {
        for (member, durations) in std::mem::take(&mut self.forwarding.inbox.durations) {
            self.send(member, Message::Durations(durations));
        }
        let (now, own, commit) = (self.consensus.now(), self.id(), self.last_committed());
        let has_switched = self.version() >= OUTCOME_VERSION;
        let Forwarding { inbox, outbox, informed, .. } = &mut self.forwarding;
        let peers = if has_switched { self.consensus.members().peers() } else { &[] };
        informed.inform(now, peers, &mut self.store.keyspace.channels(), outbox);
        let listeners = inbox.announce(commit.index, now).filter(|member| *member != own);
        outbox.extend(listeners.map(|member| (member, Message::Committed(commit))));
        for news in self.requests.blocked.claims.news.drain(..) {
            outbox.extend(self.consensus.members().peers().iter().map(|member| (*member, news.clone())));
        }
        self.update_availability();
    }

    fn update_availability(&mut self) {
        let now = self.consensus.now();
        let (has_switched, may_switch) = (self.version() >= OUTCOME_VERSION, self.allowed_version >= OUTCOME_VERSION);
        let has_moved = std::mem::replace(&mut self.forwarding.applied, self.store.applied) != self.store.applied;
        let has_excuse = std::mem::take(&mut self.forwarding.has_excuse);
        let seen = Situation {
            has_leader: self.forwarding.is_linked,
            // A member that is elected after its start has missed nothing.
            is_fresh: self.is_fresh(now) || self.consensus.is_leader() && self.staleness(now).is_none(),
            is_able: match has_switched {
                true => self.staleness(now).is_some(),
                false => self.consensus.is_leader() && !may_switch,
            },
            is_held_back: !has_switched && self.is_following(),
            is_stuck: self.forwarding.origin.len() > 0 && !has_moved && !has_excuse,
        };
        let Forwarding { origin, patience, .. } = &mut self.forwarding;
        let Some(closing) = patience.update(now, seen, self.options.commit_timeout) else {
            return;
        };
        match closing {
            _ if !origin.is_in_use() => {}
            Closing::All if seen.is_held_back => info!("closing the standalone connections: another member leads"),
            Closing::All if seen.has_leader => {
                warn!("closing the standalone connections: this member is not up to date")
            }
            Closing::All => warn!("closing the standalone connections: this member has had no leader for too long"),
            Closing::Unanswered => warn!("closing the standalone connections that wait: nothing is committed"),
        }
        origin.close_all(closing == Closing::All, &mut self.requests);
    }

    /// When forwarding needs the next turn at the latest.
    pub(super) fn forwarding_deadline(&self) -> Option<Time> {
        let Forwarding { origin, probe_at, .. } = &self.forwarding;
        if origin.has_costly_read() {
            return Some(self.consensus.now());
        }
        (origin.is_in_use() && self.version() >= OUTCOME_VERSION).then_some(*probe_at)
    }
}
