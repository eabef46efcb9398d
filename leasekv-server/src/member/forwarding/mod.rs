//! Lets any member serve clients, by forwarding their requests to the leader. A change of the leader is hidden from the
//! clients.
//!
//! The difficulty is that a forwarded write must run exactly once, although messages can be lost and the leader can
//! fail before it responds.
//!
//! # Writes
//!
//! The member to which the client is connected is the request's *origin*. It numbers its writes, and sends them to the
//! leader in batches called *parcels*. A *run* is a sequence of such numbers, which has a random ID and belongs to one
//! term. Before the writes, the leader logs *marks*: pseudo-commands that change no data, and
//! name the run and the number. The origin recognizes its writes by these marks when it applies the log, and replies
//! then. So the reply does not depend on the leader staying alive. The leader is itself the origin for the clients of
//! its standalone port.
//!
//! A write is never logged twice, for two reasons:
//!
//! - A leader accepts only parcels of its own term, and only if they continue their run without a gap or an overlap. So
//!   within a term, the origin can safely resend a parcel.
//! - An origin resends its unanswered writes in a new run only after it has applied an entry of a later term. Terms
//!   never decrease along the log, so that entry is a *fence*: a write of the old run that was not applied before it
//!   will never commit.
//!
//! When an origin's link breaks, the leader drops that origin's requests that are not in the log yet, so that other
//! clients do not wait behind the scripts of a member that has crashed. If the origin is alive, it resends them.
//!
//! # Reads
//!
//! Reads use Raft's ReadIndex protocol. The origin sends a ReadIndex request ([`Message::Question`]). The leader
//! confirms that it still leads, and responds with its commit index ([`Message::Answer`]), without the entries that it
//! has created meanwhile. The origin runs the read once it has applied that index. A read that follows an unanswered
//! write of the same connection is instead numbered like a write, and runs at its own position in the log.
//!
//! A write that is expected to change nothing begins as such a read: see `guesses`.
//!
//! With three voters, a voting follower and the leader are a quorum, so the request is itself the confirmation
//! (`consensus/server/rounds.rs`). The leader's own requests, a learner's, and all in a larger cluster wait for a round.
//!
//! | module | contents |
//! | --- | --- |
//! | `mistakes` | deliberate bugs, which the simulation must find |
//! | `contention` | finds the locks for which several members' clients compete, whose attempts are logged |
//! | `guesses` | picks the writes that will probably change nothing, which then need no log entry |
//! | `unsettled` | keeps a connection's requests in order across the origin's queues |
//! | `origin` | the requests of this member's clients |
//! | `read_index` | the ReadIndex requests that wait until the leader has confirmed its leadership |
//! | `inbox` | the requests that the leader has received |
//! | `subscribers` | sends this member's Pub/Sub subscriber counts to the other members |
//! | `copies` | counts how many members have an entry on their disks, and which have applied it |
//! | `freezes` | detects that this member's process or machine was paused for a long time |
//! | `availability` | decides when the standalone port accepts clients, and when it closes their connections |
//! | this module | passes messages to the modules above, and calls them in each turn of a [`Member`](super::Member) |

mod availability;
mod contention;
mod copies;
mod freezes;
mod guesses;
mod inbox;
mod mistakes;
mod origin;
mod read_index;
mod subscribers;
mod unsettled;

use std::collections::BTreeMap;
use std::time::Duration;

use ::log::warn;

use super::clients::{Clients, ConnectionId, GivenUp, Request, Requests, Submitted};
use super::health::{HealthCheck, Turn};
use super::log::{Core, Freshness, Reads, confirm_request};
use super::peers::handshake::DiskState;
use super::peers::{LinkState, Peers};
use crate::redis::Protocol;
use crate::redis::transaction::EXEC_WRITES;
use availability::{Closing, PortState, Situation};
use copies::{AppliedReports, Copies};
use freezes::{FreezeDetector, is_time_settled};
use leasekv::consensus::{Incarnation, LogId, ReadIndexRequest, Term, Time};
use leasekv::id::Id;

pub use super::clients::{Claim, NOBODY};
pub use super::message::{Message, Parcel};
pub use availability::Availability;
pub(crate) use freezes::LONG_FREEZE;
#[cfg(test)]
pub(crate) use guesses::GUESSES_ALWAYS;
pub(super) use inbox::Inbox;
#[cfg(test)]
pub(crate) use mistakes::MISTAKE;
pub(crate) use mistakes::{Mistake, makes};
pub(super) use origin::Origin;

/// How often an origin sends a *probe*, and repeats an unanswered ReadIndex request. A probe says how many requests the
/// origin has sent, so that the leader can ask for lost parcels again.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// A flag in the serial number of a ReadIndex request that only asks for the leader's time. No read waits for the
/// response, so the leader need not confirm its leadership first.
const ONLY_TIME: u64 = 1 << 63;

/// Whether followers send probes to measure the [`health`](super::health) of their connection to the leader.
pub(super) fn has_probes() -> bool {
    !makes(Mistake::TrustsSignsOfLife)
}

/// A member's state for forwarding, both as an origin and as the leader.
#[derive(Debug)]
pub(super) struct Forwarding {
    pub origin: Origin,
    pub inbox: Inbox,
    pub health: HealthCheck,
    /// Whether the standalone port is open, and the timers that close it.
    port: PortState,
    freezes: FreezeDetector,
    sent_counts: subscribers::SentCounts,
    stale_counts: subscribers::StaleCounts,
    outbox: Vec<(Id, Message)>,
    /// The incarnation in the Raft messages on each peer's present connection. A ReadIndex request names none, but comes
    /// from the same process as those messages.
    incarnations: BTreeMap<Id, Incarnation>,
    /// The last entry that a leader has reported as committed, in a message of this module.
    reported_commit: LogId,
    /// The term in which the last probe was sent. The leader of a new term gets a probe at once.
    probed_term: Term,
    /// When the origin's next probe is due.
    probe_at: Time,
    /// Whether this member is connected well enough to serve clients: to its leader, or as the leader to a majority.
    pub is_linked: bool,
    /// Whether a snapshot has been installed since the last call of `take_skipped`.
    has_skipped: bool,
    /// The connection whose expensive read, such as `KEYS`, used up the time budget of the last turn. After such a
    /// turn, the event loop starts the next turn without reading new requests. That next turn therefore runs no
    /// expensive reads, so that the event loop gets to read other clients' requests after it.
    time_used_up_by: Option<ConnectionId>,
    pub copies: Copies,
    pub applied: AppliedReports,
    /// Whether a connection with unanswered requests has been closed since the leader was last told.
    pub has_closings: bool,
    /// The clients of both ports that have timed out, and whose writes may be dropped.
    pub given_up: GivenUp,
}

impl Forwarding {
    /// `may_be_behind` means that the cluster may have run without this member for any length of time. The standalone
    /// port then stays closed until the member has caught up.
    pub(super) fn new(id: Id, seed: u64, may_be_behind: bool, now: Time) -> Forwarding {
        Forwarding {
            origin: Origin::new(id, seed),
            inbox: Inbox::default(),
            health: HealthCheck::new(seed),
            port: PortState::new(if may_be_behind { Availability::Closed } else { Availability::Starting }, now),
            freezes: FreezeDetector::default(),
            sent_counts: subscribers::SentCounts::default(),
            stale_counts: subscribers::StaleCounts::default(),
            outbox: Vec::new(),
            incarnations: BTreeMap::new(),
            reported_commit: LogId::default(),
            probed_term: Term(0),
            probe_at: now,
            is_linked: false,
            has_skipped: false,
            time_used_up_by: None,
            copies: Copies::default(),
            applied: AppliedReports::default(),
            has_closings: false,
            given_up: GivenUp::default(),
        }
    }

    /// Handles a new link to `peer`. Messages on the previous link may have been lost, so the next turn sends a probe
    /// and the subscriber counts again.
    pub(super) fn note_link_opened(&mut self, peer: Id, now: Time) {
        self.sent_counts.note_link_opened(peer);
        self.applied.informed.remove(&peer);
        self.health.note_reconnect(peer);
        // The peer may have restarted without this member noticing that the old connection broke.
        self.inbox.drop_parcels(|origin| origin == peer);
        self.probe_at = Time::ZERO;
        self.freezes.note_link_opened(peer);
        if let Some((term, ms)) = self.freezes.former_time(now) {
            // Send the log time according to the previous term first, because the peer may need it to detect that it
            // was frozen (see `freezes`). The outbox may still hold a ReadIndex response for the peer, and that
            // response would let the peer forward requests from before the freeze.
            self.outbox.insert(0, (peer, Message::FormerTime { term, ms }));
        }
    }

    /// Records that `message` could not be sent. Only subscriber counts must be sent again because of this. All other
    /// messages are either repeated until they are answered, or are safe to lose.
    pub(super) fn note_dropped(&mut self, peer: Id, message: &Message) {
        if matches!(message, Message::Subscribers { .. }) {
            self.sent_counts.note_dropped(peer);
        }
    }

    /// Records a new connection from `peer`. The peer may have restarted unnoticed, even with another release, so it
    /// must send its incarnation, its subscriber counts and its applied index again.
    pub(super) fn note_peer_connected(&mut self, peer: Id, core: &Core) {
        self.incarnations.remove(&peer);
        self.freezes.make_time_request_due();
        self.health.note_reconnect(peer);
        self.applied.received.remove(&peer);
        self.stale_counts.note_connected(peer, core.now());
    }

    /// Records the incarnation in a Raft message from `peer`, whether or not consensus accepts it.
    pub(super) fn note_incarnation(&mut self, peer: Id, incarnation: Incarnation) {
        self.incarnations.insert(peer, incarnation);
    }

    /// Drops what was received from `peer`, which may have crashed: its health report, its requests, and its *claims*
    /// (the announcements of its blocked pops). Its subscriber counts stay for a while.
    pub(super) fn note_peer_disconnected(&mut self, peer: Id, core: &Core, clients: &mut Clients) {
        self.health.forget_report(peer);
        clients.blocked.claims.remove_all(|member| member == peer);
        self.inbox.drop_parcels(|origin| origin == peer);
        self.stale_counts.note_disconnected(peer, core.now());
    }

    /// Records that `peer` itself has closed the connection whose end was just reported.
    pub(super) fn note_peer_hung_up(&mut self, peer: Id) {
        self.stale_counts.note_hung_up(peer);
    }

    /// Records that a gap in this member's own clock shows a long [freeze](freezes).
    pub(super) fn note_long_freeze(&mut self) {
        self.freezes.has_detected_freeze = true;
    }

    /// Asks the leader which committed entries each member has on its disk. The response updates `copies`. The leader
    /// instead asks its followers which entries they have applied, and their responses update `applied`.
    pub(super) fn ask_for_copies(&mut self, core: &Core) {
        match core.consensus.leader() {
            Some(leader) if leader != core.id() => self.outbox.push((leader, Message::Survey)),
            Some(_) => self.outbox.extend(core.consensus.members().peers().iter().map(|it| (*it, Message::Survey))),
            None => {}
        }
    }

    pub(super) fn take_messages(&mut self) -> std::vec::Drain<'_, (Id, Message)> {
        self.outbox.drain(..)
    }

    pub(super) fn take_skipped(&mut self) -> bool {
        std::mem::take(&mut self.has_skipped)
    }

    /// Whether an expensive read used up the time budget of the last turn.
    pub(super) fn has_read_used_up_last_turn(&self) -> bool {
        self.time_used_up_by.is_some()
    }

    pub(super) fn has_uncounted_subscribers(&self) -> bool {
        self.sent_counts.is_truncated
    }

    pub(super) fn availability(&self) -> Availability {
        self.port.availability
    }

    /// Handles a message from the member `from`. Requests from origins are ignored unless this member leads, and
    /// `accepts_requests` is set.
    pub(super) fn receive(
        &mut self,
        from: Id,
        message: Message,
        accepts_requests: bool,
        core: &Core,
        clients: &mut Clients,
    ) {
        self.update_inbox(core);
        let Forwarding { origin, inbox, health, reported_commit, .. } = self;
        let accepts_requests = accepts_requests && inbox.term.is_some();
        match message {
            Message::Parcel(_) | Message::PaddedProbe { .. } | Message::Probe { .. } | Message::Question { .. }
                if !accepts_requests => {}
            Message::Parcel(parcel) => inbox.accept(from, parcel),
            Message::Accesses { all, .. } => origin.note_accesses(all),
            Message::HealthReport { term, has_delay } => health.note_report(from, term, has_delay, core.now()),
            Message::PaddedProbe { term, number } => self.outbox.push((from, Message::PaddedEcho { term, number })),
            Message::PaddedEcho { number, .. } => health.note_echo(from, number, core.now()),
            Message::FormerTime { term, ms } => self.freezes.note_time(term, ms, core.now()),
            Message::Applied(index) => _ = self.applied.received.insert(from, index),
            Message::OfClosed { run, writes, given_up } => inbox.note_closed(run, writes, given_up),
            Message::Probe { run, sent } => {
                let expected = inbox.expected(run);
                if expected < sent {
                    self.send(from, Message::Resend { run, from: expected }, core, clients);
                }
            }
            Message::Resend { run, from: number } => {
                // This message also serves as the echo of a health probe, whose number is in `run`.
                health.note_echo(from, run, core.now());
                origin.logged.resend(run, number);
            }
            Message::Question { serial } if serial & ONLY_TIME != 0 => {
                self.answer(from, serial, core.now(), core, clients);
            }
            Message::Question { serial } => {
                let incarnation = self.incarnations.get(&from).copied();
                let request = ReadIndexRequest { asker: from, incarnation, arrived_at: core.now() };
                inbox.read_index_requests.add(serial, request);
            }
            Message::Answer { serial, commit, at_ms } => {
                origin.reads.note_read_index(serial, commit.index, at_ms);
                *reported_commit = commit.max(*reported_commit);
                let serial = serial & !ONLY_TIME;
                if origin.has_issued(serial) && commit.term == core.consensus.term() {
                    self.freezes.note_answer(serial, commit.term, at_ms, core.now());
                }
            }
            Message::Committed(commit) => *reported_commit = commit.max(*reported_commit),
            Message::Durations(all) => origin.logged.note_durations(&all),
            Message::Survey if core.consensus.is_leader() => self.send(from, Copies::report(core), core, clients),
            Message::Survey => _ = self.applied.informed.remove(&from),
            Message::Copies(copies) => self.copies = Copies(copies),
            Message::Claim { position, claim } => clients.blocked.claims.add((from, position), claim),
            Message::Release { position } => clients.blocked.claims.remove((from, position)),
            Message::Subscribers { is_whole, counts } => {
                if is_whole {
                    self.stale_counts.note_list(from);
                }
                let mut channels = core.keyspace().channels();
                channels.forget_members(|member| is_whole && member == from.0);
                counts.into_iter().for_each(|(count, topic)| channels.set_count(from.0, topic, count));
            }
        }
    }

    /// Queues a message for `to`. A message to this member itself is handled at once instead.
    fn send(&mut self, to: Id, message: Message, core: &Core, clients: &mut Clients) {
        match to == core.id() {
            true => self.receive(to, message, true, core, clients),
            false => self.outbox.push((to, message)),
        }
    }

    /// Empties the inbox if the term in which this member leads has changed. The origins resend their requests once
    /// they have applied an entry of a later term.
    fn update_inbox(&mut self, core: &Core) {
        let term = core.consensus.is_leader().then(|| core.consensus.term());
        if makes(Mistake::NoTermCheck) {
            self.inbox.term = term;
        } else if self.inbox.term != term {
            self.inbox = Inbox::new(term);
        }
    }

    /// Whether the standalone port has connections, or unanswered requests are left from closed connections.
    fn is_in_use(&self, clients: &Clients) -> bool {
        clients.has_standalone() || self.origin.len() > 0
    }

    /// Drops the state of members that have left the cluster, and recomputes `is_linked`.
    pub(super) fn update_links(&mut self, peers: &Peers, core: &Core, freshness: &Freshness) {
        core.keyspace().channels().forget_members(|member| !peers.knows(Id(member)));
        let is_unreachable = |peer| peers.link(peer) == LinkState::Unreachable;
        self.stale_counts.expire(core.now(), is_unreachable, &mut core.keyspace().channels());
        self.inbox.drop_parcels(|origin| origin != core.id() && !peers.knows(origin));
        self.incarnations.retain(|peer, _| peers.knows(*peer));
        self.health.note_links(|id| peers.is_linked(id));
        self.freezes.note_reports(peers);
        self.is_linked = match core.consensus.leader() {
            None => false,
            Some(leader) if leader == core.id() && makes(Mistake::TrustsSignsOfLife) => peers.reaches_majority(),
            // Require links in both directions. A leader that can send but not receive would never learn that it was
            // replaced.
            Some(leader) if leader == core.id() => {
                core.consensus.members().is_quorum(|id| id == leader || peers.is_linked(id))
            }
            Some(leader) => {
                peers.is_linked(leader) && (peers.reaches_majority() || freshness.is_fresh(&core.consensus, core.now()))
            }
        };
    }

    /// The part of a turn before entries are applied. `has_skipped` says that a snapshot was just installed.
    pub(super) fn begin_turn(&mut self, has_skipped: bool, core: &mut Core, clients: &mut Clients) {
        core.consensus.note_committed(self.reported_commit);
        self.origin.move_to_log(clients);
        if has_skipped {
            self.has_skipped = true;
            match makes(Mistake::ResendAfterSnapshot) {
                true => self.origin.end_run(),
                false => self.origin.close_writers(clients),
            }
        }
    }

    /// The part of a turn after entries are applied, and before new ones are proposed: sends requests to the leader,
    /// answers ReadIndex requests, and runs the reads that are ready.
    pub(super) fn advance(&mut self, core: &mut Core, clients: &mut Clients, reads: &mut Reads) {
        // Send subscriber counts first. If a client subscribes and then publishes, the leader must count that
        // subscription in the reply that it computes for the publishing script or transaction.
        let peers = core.consensus.members().peers();
        self.sent_counts.send_updates(core.now(), peers, &mut core.keyspace().channels(), &mut self.outbox);
        self.update_inbox(core);
        self.freezes.note_turn(core);
        self.send_requests(core, clients);
        self.answer_read_index_requests(core, clients, reads);
        let keyspace = core.keyspace();
        // Reads wait while the keys are freed for the leader's snapshot.
        if !keyspace.has_freed_keys() {
            self.origin.answer_ready_reads(core.applied(), keyspace, clients);
        }
        if let Some(connection) = self.time_used_up_by.take() {
            self.origin.postpone_expensive_reads(connection);
        } else if !keyspace.has_freed_keys() {
            let mut was_guess = false;
            while let Some(connection) = self.origin.next_expensive_reader().filter(|_| reads.has_time()) {
                was_guess = reads.timed(true, keyspace, || self.origin.run_expensive_read(keyspace, clients));
                self.time_used_up_by = (!reads.has_time()).then_some(connection);
            }
            if !was_guess {
                self.origin.give_up_deferred_guesses();
            }
        }
        // Some requests have turned out to need an entry. Send those too.
        self.origin.move_to_log(clients);
        self.send_requests(core, clients);
        self.ask_for_time(core);
        self.origin.end_turn();
        self.inbox.assert_invariants();
        self.inbox.recorded_origin = self.origin.needs_calls().then(|| core.id());
    }

    /// Sends the leader the origin's new parcels, and any probe or ReadIndex request that is due.
    fn send_requests(&mut self, core: &mut Core, clients: &mut Clients) {
        if !self.is_in_use(clients) || !core.has_served_version() {
            return self.origin.free_spare_buffers();
        }
        let (now, term) = (core.now(), core.consensus.term());
        let mut is_probe_due = self.probe_at <= now;
        if is_probe_due {
            self.probe_at = now + PROBE_INTERVAL;
            self.origin.free_spare_buffers();
        }
        let Some(leader) = core.consensus.leader() else {
            if self.origin.len() > 0 {
                core.hurry_election();
            }
            return;
        };
        let applied = core.consensus.log().id_at(core.applied()).expect("only applied entries are removed");
        self.origin.logged.follow_term(term, if makes(Mistake::NoFence) { term } else { applied.term });
        is_probe_due |= std::mem::replace(&mut self.probed_term, term) != term;
        if is_probe_due {
            self.send(leader, self.origin.logged.probe(term), core, clients);
        }
        let max_bytes = core.options.entry_bytes;
        while self.freezes.may_send_to(leader, core)
            && !self.given_up.is_stalling(|| now)
            && let Some(parcel) =
                self.origin.logged.next_parcel(term, max_bytes, |connection| clients.awaits_pop(connection))
        {
            self.send(leader, Message::Parcel(parcel), core, clients);
        }
        // The report may get lost, and so may the parcels to which it refers. So each probe repeats it.
        if (std::mem::take(&mut self.has_closings) || is_probe_due)
            && let Some(report) = self.origin.logged.report_closed(&self.given_up, clients)
        {
            self.send(leader, report, core, clients);
        }
        if let Some(read_index_request) = self.origin.read_index_request(is_probe_due) {
            self.send(leader, read_index_request, core, clients);
        }
    }

    /// Periodically asks the leader for its time, in order to detect [`freezes`]. A follower does so even without
    /// clients, because clients can connect while it is frozen. This needs no timer of its own, because the leader's
    /// heartbeats wake the event loop often enough.
    fn ask_for_time(&mut self, core: &Core) {
        let is_due = self.is_linked && self.freezes.is_time_request_due(core.now()) && is_time_settled(core);
        if let Some(leader) = core.consensus.leader().filter(|id| is_due && *id != core.id()) {
            let (serial, has_reads) = self.origin.extra_read_index_request();
            self.freezes.note_time_request(serial, core.now());
            self.outbox
                .push((leader, Message::Question { serial: if has_reads { serial } else { serial | ONLY_TIME } }));
        }
    }

    /// Responds to the ReadIndex requests for which this member's leadership is confirmed, and requests a round of
    /// heartbeats to confirm it for the others.
    fn answer_read_index_requests(&mut self, core: &mut Core, clients: &mut Clients, reads: &mut Reads) {
        let answerable = self.inbox.read_index_requests.take_answerable(|request| confirm_request(request, core));
        reads.has_readers |= !answerable.is_empty();
        for (serial, request) in answerable {
            self.answer(request.asker, serial, request.arrived_at, core, clients);
        }
    }

    /// Sends the response to a ReadIndex request: the last committed entry, and the log time by which keys expire.
    /// Entries that were created while the request waited for a round are left out, or an `XREAD` with `$` would skip them.
    fn answer(&mut self, member: Id, serial: u64, arrived_at: Time, core: &Core, clients: &mut Clients) {
        let answer = Message::Answer { serial, commit: core.last_committed_as_of(arrived_at), at_ms: core.log_ms() };
        self.send(member, answer, core, clients);
    }

    /// The last part of a turn: queues the remaining messages, and updates the health check and the standalone port.
    pub(super) fn end_turn(
        &mut self,
        core: &Core,
        clients: &mut Clients,
        requests: &mut Requests,
        freshness: &Freshness,
    ) {
        for (member, durations) in std::mem::take(&mut self.inbox.durations) {
            self.send(member, Message::Durations(durations), core, clients);
        }
        // Send the keys that scripts have used before `Message::Committed`. The origin needs them for client-side
        // caching when it applies the scripts' entry.
        for (member, accesses) in std::mem::take(&mut self.inbox.accesses) {
            self.send(member, Message::Accesses { term: core.consensus.term(), all: accesses }, core, clients);
        }
        self.inbox.calls.drain(..).for_each(|(ticket, calls)| self.origin.logged.note_calls(ticket, calls));
        let (Forwarding { inbox, outbox, .. }, commit) = (&mut *self, core.last_committed());
        if inbox.announce(commit.index) {
            outbox.extend(core.consensus.members().peers().iter().map(|member| (*member, Message::Committed(commit))));
        }
        for (position, claim) in clients.blocked.claims.announcements.drain(..) {
            let announcement = claim.map_or(Message::Release { position }, |claim| Message::Claim { position, claim });
            outbox.extend(core.consensus.members().peers().iter().map(|member| (*member, announcement.clone())));
        }
        self.applied.send(core, &mut self.outbox);
        self.update_health(core, freshness);
        self.update_availability(core, clients, requests, freshness);
        self.queue_returns(core, clients);
    }

    /// Forwards the elements that were popped for clients that have gone, like the writes of a client.
    ///
    /// Closing the standalone port drops all forwarded requests. So this comes after that decision in a turn, and waits
    /// while there is no leader.
    fn queue_returns(&mut self, core: &Core, clients: &mut Clients) {
        if !self.is_linked {
            return;
        }
        for popped in clients.returns.take_unsent() {
            let (protocol, arrived_at) = (Protocol::Resp2, core.now());
            let request = Request { connection: NOBODY, protocol, is_readonly: false, spec: &EXEC_WRITES, arrived_at };
            let add = |args: &[&[u8]]| self.origin.add(Submitted::new(request, args), args, core.keyspace(), clients);
            popped.encode(core.applied().0, add);
            self.probe_at = core.now();
        }
    }

    /// Passes this turn's state to the health check, which may queue messages for the peers.
    fn update_health(&mut self, core: &Core, freshness: &Freshness) {
        let now = core.now();
        match core.consensus.leader().filter(|_| has_probes()) {
            Some(leader) if leader == core.id() => return self.health.lead(),
            Some(leader) => self.health.follow(leader, core.consensus.term(), now),
            None => {}
        }
        let turn = Turn {
            now,
            members: core.consensus.members(),
            is_fresh: freshness.is_fresh(&core.consensus, now),
            is_serving: self.availability() == Availability::Open && core.disk == DiskState::Works,
            request_bytes: self.origin.bytes(),
            request_age: self.origin.first_arrival().map_or(Duration::ZERO, |at| now.since(at)),
        };
        self.health.update(turn, &mut self.outbox);
    }

    /// Opens or closes the standalone port, and closes the connections that this member can no longer serve.
    fn update_availability(
        &mut self,
        core: &Core,
        clients: &mut Clients,
        requests: &mut Requests,
        freshness: &Freshness,
    ) {
        let now = core.now();
        let has_timed_out = |arrived_at| core.progress.has_timed_out(arrived_at, core.options.commit_timeout);
        let has_caught_up = freshness.has_caught_up();
        let is_fresh = freshness.is_fresh(&core.consensus, now);
        // A follower whose disk does not work stops getting entries, because the leader limits how many unacknowledged
        // entries it sends. Its data then becomes stale.
        let is_stale_from_disk = core.disk != DiskState::Works && !core.consensus.is_leader() && !is_fresh;
        let has_keys = !core.keyspace().has_freed_keys();
        let awaits_time = !core.consensus.is_leader() && !self.freezes.knows_time;
        let situation = Situation {
            has_leader: self.is_linked,
            // A follower must also know the leader's time, or it could not detect a freeze. A leader has all committed
            // entries, so it counts as fresh even before its first commit since startup.
            is_fresh: is_fresh && !awaits_time && core.has_served_version()
                || core.consensus.is_leader() && !has_caught_up,
            can_serve: has_caught_up && core.has_served_version() && !is_stale_from_disk && has_keys,
            has_stalled_request: self.origin.first_arrival().is_some_and(has_timed_out),
            is_degraded: self.health.leader_if_degraded().is_some(),
            must_close_after_freeze: self.freezes.must_close(core),
        };
        self.freezes.has_detected_freeze = false;
        let Some(closing) = self.port.update(now, situation) else {
            return;
        };
        match closing {
            _ if !self.is_in_use(clients) => {}
            Closing::All if situation.must_close_after_freeze => {
                warn!("closing the standalone connections: this member was frozen for too long")
            }
            Closing::All if situation.is_degraded => {
                warn!("closing the standalone connections: the link to the leader is too poor")
            }
            Closing::All if situation.has_leader => {
                warn!("closing the standalone connections: this member is not up to date")
            }
            Closing::All => warn!("closing the standalone connections: this member has had no leader for too long"),
            Closing::Unanswered => {
                warn!("closing the standalone connections with waiting requests: commits have stalled")
            }
        }
        // Skip the clients whose blocked pop is already in an uncommitted entry, so that they still get their elements.
        // The event loop closes those connections after their replies.
        let served = clients.served.connections();
        let others = clients.standalone().filter(|it| closing == Closing::All && !served.contains(it));
        let connections = self.origin.busy_connections().chain(others).collect();
        self.origin.logged.as_ended_run().into_iter().for_each(|run| clients.returns.note_ended_run(run));
        self.origin.drop_connections(&connections);
        requests.close(&connections, clients);
    }

    /// The latest time at which the next turn must run: now if an expensive read is waiting, and otherwise when the
    /// next probe is due. `None` if forwarding is idle.
    pub(super) fn deadline(&self, core: &Core, clients: &Clients) -> Option<Time> {
        let Forwarding { origin, probe_at, .. } = self;
        if origin.next_expensive_reader().is_some() && !core.keyspace().has_freed_keys() {
            return Some(core.now());
        }
        (self.is_in_use(clients) && core.has_served_version()).then_some(*probe_at)
    }
}
