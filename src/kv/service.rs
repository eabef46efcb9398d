//! The key-value service on top of Raft. It applies committed entries to the store, and handles clients' requests
//! in `handle_put` and `handle_get`.
//!
//! This module uses Raft through [`Consensus`], and must not depend on Raft's messages.

use std::hash::Hash;
use std::sync::Arc;

use ::log::{Level, debug, info, log_enabled};

use super::client::{Answer, Operation, Outcome, Request};
use super::command::{Command, Put, text_size_bound};
use super::first_puts::FirstPuts;
use super::long_waits::LongWaits;
use super::options::Options;
use super::reads::ReadPoint;
use super::redirects::Redirects;
use super::replies::{AnswerReport, Replies};
use super::store::Store;
use super::waiting::Waiting;
use crate::consensus::log::Log;
use crate::consensus::snapshot::SnapshotState;
use crate::consensus::{Compactor, Consensus, Index, Term, Time};
use crate::id::Id;
use crate::routes::Routes;

/// The maximum number of entries to apply in one step. Applying this many takes 1 to 2 ms. The limit matters only when
/// a replica has a backlog, for example after a restart.
const MAX_APPLIED_PER_STEP: u64 = 512;

/// One replica's store, and its state for serving clients.
#[derive(Clone, Debug)]
pub struct Service {
    pub(super) options: Options,
    pub(super) store: Store,
    pub(super) compactor: Compactor<Store>,
    /// A snapshot that has been taken but not yet handed to Raft, as (last applied index, copy of the store).
    pub(super) next_snapshot: Option<(Index, Arc<dyn SnapshotState>)>,
    /// The index of the last entry that has been applied to the store.
    pub(super) applied: Index,
    /// Whether the last step hit the limit `MAX_APPLIED_PER_STEP` and left committed entries unapplied. If so, the next
    /// step must run immediately.
    pub(super) has_apply_backlog: bool,
    /// The commit index at the last call of `redirect_overwritten`, which looks for proposed puts that can no longer be
    /// committed. Only a new commit can rule out a put, so that call does nothing while the commit index is unchanged.
    pub(super) checked_commit: Index,
    pub(super) replies: Replies,
    /// Requests that have arrived since the last step.
    pub(super) inbox: Vec<Request>,
    pub(super) waiting: Waiting,
    pub(super) first_puts: FirstPuts,
    pub(super) redirects: Redirects,
    pub(super) leadership: Leadership,
    pub(super) answers: Vec<Answer>,
    pub(super) long_waits: LongWaits,
}

/// This replica's relation to the leader: it leads, follows, or knows no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Leadership {
    Leading(Term),
    Following(Id),
    Leaderless,
}

impl Service {
    /// The service of a new replica.
    ///
    /// # Panics
    ///
    /// If the options are inconsistent ([`Options::check`]).
    pub fn new(id: Id, options: Options, now: Time) -> Service {
        if let Err(constraint) = options.check() {
            panic!("inconsistent options: {constraint}");
        }
        Service {
            store: Store::new(options.limits.max_remembered_puts),
            compactor: Compactor::default(),
            next_snapshot: None,
            applied: Index::ZERO,
            has_apply_backlog: false,
            checked_commit: Index::ZERO,
            replies: Replies::new(id),
            inbox: Vec::new(),
            waiting: Waiting::new(now),
            first_puts: FirstPuts::default(),
            redirects: Redirects::default(),
            leadership: Leadership::Leaderless,
            answers: Vec::new(),
            long_waits: LongWaits::new(now),
            options,
        }
    }

    /// Creates the service after a restart from disk.
    ///
    /// - `store`: the contents of the snapshot.
    /// - `log`: the entries that follow the snapshot.
    /// - `settled`: the index up to which all puts were answered before the restart.
    ///
    /// # Panics
    ///
    /// For the same reasons as [`new`](Self::new).
    pub fn restore(id: Id, options: Options, store: Store, log: &Log<Command>, settled: Index, now: Time) -> Service {
        let mut service = Service::new(id, options, now);
        let base = log.base().index;
        service.store = store;
        service.applied = base;
        service.checked_commit = base;
        service.replies.note_restart(log.last_index(), settled);
        if base > Index::ZERO {
            service.replies.on_snapshot_installed(log);
        }
        service
    }

    /// Handles a peer's report on which puts have been answered. Replicas exchange these reports because followers
    /// answer clients too.
    pub fn receive_report(&mut self, from: Id, report: AnswerReport) {
        self.replies.receive_report(from, report);
    }

    /// Returns a report on which puts have been answered. Peers need it because followers answer clients too. The
    /// caller should attach it to every message to a peer.
    pub fn report(&self) -> AnswerReport {
        self.replies.report()
    }

    /// Takes the answers to send to clients, in order.
    pub fn drain_answers(&mut self) -> std::vec::Drain<'_, Answer> {
        self.answers.drain(..)
    }

    /// Queues a client's request for the next [`advance`](Self::advance).
    ///
    /// Queueing lets the replica read its peers' messages first. If the process was paused, those messages may announce
    /// a new leader.
    pub fn submit(&mut self, request: Request) {
        if self.inbox.len() < self.options.limits.max_held_requests {
            return self.inbox.push(request);
        }
        debug!("failing the request of client {}: more than max_held_requests have arrived at once", request.client);
        self.answer(request.client, request.mid, Id::UNKNOWN, Outcome::Fail);
    }

    /// Runs one step of the service: applies committed entries, serves waiting requests, and proposes puts.
    pub fn advance(&mut self, consensus: &mut Consensus<Command>, routes: &mut Routes) {
        // Compact before applying, so that no entry is applied and discarded in the same step. The invariant checks run
        // between steps, and need to see each applied entry.
        self.compact(consensus);
        if self.compactor.install(consensus, &mut self.store).is_some() {
            self.next_snapshot = None;
            self.applied = consensus.snapshot_last().index;
            self.replies.on_snapshot_installed(consensus.log());
        }
        self.sync_with_consensus(consensus, routes);
        self.apply(consensus);
        self.redirect_overwritten(consensus);
        let mut inbox = std::mem::take(&mut self.inbox);
        for request in inbox.drain(..) {
            self.handle_request(consensus, routes, request);
        }
        self.inbox = inbox;
        if consensus.is_leader() {
            self.take_over(consensus, routes);
            self.serve_reads(consensus);
            self.admit_puts(consensus, routes);
            self.sync_with_consensus(consensus, routes);
            let awaited = self.replies.awaited_answerer(consensus, routes);
            let has_first_put = self.first_puts.is_waiting(consensus.log().commit_index());
            routes.set_awaited(consensus, awaited, self.waiting.reads.len() + usize::from(has_first_put));
            routes.set_owing(self.replies.owing(consensus));
            self.long_waits.log(consensus, routes, &self.replies, self.waiting.len() > 0, &self.options.timing);
        }
        self.assert_invariants(consensus);
    }

    /// Passes a client's request to its handler.
    fn handle_request(&mut self, consensus: &mut Consensus<Command>, routes: &mut Routes, request: Request) {
        self.suspect_leader_if_repeated(consensus, routes, &request);
        match request.operation {
            Operation::Put { .. } => self.handle_put(consensus, routes, request),
            Operation::Get { .. } => self.handle_get(consensus, request),
        }
    }

    /// Serves, redirects or queues a put. The leader serves it by appending it to the log. The client gets its `ok`
    /// later, when the committed entry is [applied](Self::apply).
    fn handle_put(&mut self, consensus: &mut Consensus<Command>, routes: &mut Routes, put: Request) {
        let Some(leader) = consensus.leader() else {
            return self.queue_until_leader_is_known(consensus, put);
        };
        if !consensus.is_leader() {
            return self.redirect(consensus.now(), put, leader);
        }
        if self.is_too_large(&put) {
            debug!("failing the put of client {}: it exceeds max_put_bytes", put.client);
            return self.answer_request(consensus, put, Outcome::Fail);
        }
        // The puts in the queue go first, so that this one does not overtake them.
        self.admit_puts(consensus, routes);
        if let Some(reason) = self.reason_to_hold_puts(consensus, routes) {
            debug!("keeping the put of client {} out of the log: {reason}", put.client);
            self.enqueue(consensus, put, None);
        } else {
            self.propose(consensus, routes, put);
        }
    }

    /// Serves, redirects or queues a get. The leader serves it from its store, without asking the other replicas, if
    /// the value cannot be stale: it has a lease, and has applied the earlier puts to the key (`reads.rs`). Otherwise
    /// the get waits for [`serve_reads`](Self::serve_reads).
    fn handle_get(&mut self, consensus: &mut Consensus<Command>, get: Request) {
        let Some(leader) = consensus.leader() else {
            return self.queue_until_leader_is_known(consensus, get);
        };
        if !consensus.is_leader() {
            return self.redirect(consensus.now(), get, leader);
        }
        let point = ReadPoint::new(&get, consensus, &self.replies);
        let has_lease = consensus.lease_left().is_some();
        if !self.has_apply_backlog && point.is_reached(&get, self.applied, has_lease, &self.replies) {
            log_served(consensus, &get, "get");
            return self.answer_get(consensus, get);
        }
        debug!(
            "holding the get of client {}: {}",
            get.client,
            point.reasons_to_wait(&get, consensus, self.applied, self.has_apply_backlog, &self.replies)
        );
        if self.enqueue(consensus, get, Some(point)) {
            self.renew_lease_for_reads(consensus);
        }
    }

    /// Takes a snapshot if the log has grown too long, and removes the entries that the latest snapshot covers.
    ///
    /// A follower may have the job of answering a put, and does so when it applies the put's entry. Installing a
    /// snapshot would skip that entry. So a snapshot may be sent to followers only once all puts in it are answered.
    fn compact(&mut self, consensus: &mut Consensus<Command>) {
        let limits = &self.options.limits;
        let share = u64::from(limits.log_percent) * self.store.bytes() as u64 / 100;
        let limit = limits.log_floor.max(usize::try_from(share).unwrap_or(usize::MAX));
        if self.compactor.is_due(consensus, limit)
            && self.applied > consensus.snapshot_last().index
            && self.next_snapshot.is_none()
        {
            self.next_snapshot = Some((self.applied, self.compactor.copy(&self.store)));
        }
        let settled = self.replies.settled_through();
        if let Some((through, state)) = self.next_snapshot.take_if(|(through, _)| *through <= settled) {
            self.compactor.set_snapshot(consensus, through, state);
        }
        self.compactor.compact(consensus, limit);
    }

    /// Reacts to changes in the Raft state, such as a new leader or a truncated log.
    fn sync_with_consensus(&mut self, consensus: &mut Consensus<Command>, routes: &mut Routes) {
        let truncated_after = consensus.take_truncation();
        self.replies.sync_with_log(consensus, truncated_after);
        let leadership = match consensus.leader() {
            Some(_) if consensus.is_leader() => Leadership::Leading(consensus.term()),
            Some(leader) => Leadership::Following(leader),
            None => Leadership::Leaderless,
        };
        if leadership != Leadership::Leaderless && !routes.doubts_quorum(consensus) {
            self.waiting.leader_known_at = consensus.now();
        }
        let before = std::mem::replace(&mut self.leadership, leadership);
        if before == leadership {
            return;
        }
        self.redirects.clear();
        match leadership {
            Leadership::Leading(_) => {
                let term_start = consensus.log().last_index();
                self.replies.begin_leading(term_start);
                self.long_waits = LongWaits::new(consensus.now());
                if !self.waiting.held.is_empty() {
                    debug!("serving {} that waited for a leader", requests(self.waiting.held.len()));
                }
            }
            Leadership::Following(leader) if !self.waiting.held.is_empty() => {
                debug!("redirecting {} to leader {leader}", requests(self.waiting.held.len()));
            }
            // The clients of a deposed leader wait until it hears from its successor, which answers a campaign.
            Leadership::Leaderless if matches!(before, Leadership::Leading(_)) && self.has_waiting_clients() => {
                consensus.seek_leader();
            }
            Leadership::Leaderless if self.replies.pending_proposals() > 0 => consensus.hurry_election(),
            Leadership::Following(_) | Leadership::Leaderless => {}
        }
        // Handle the waiting requests again as if they had just arrived. That is safe because none is in the log yet.
        for request in self.waiting.take_all() {
            self.handle_request(consensus, routes, request);
        }
    }

    fn has_waiting_clients(&self) -> bool {
        self.replies.pending_proposals() > 0 || self.waiting.len() > 0
    }

    /// Applies the next batch of committed entries, and answers the puts that this replica is responsible for.
    ///
    /// Stops early at a put that is not yet safe to answer, for example because its entry is not yet on disk.
    fn apply(&mut self, consensus: &Consensus<Command>) {
        // Apply nothing until this replica has caught up with the leader's commit index. Applying a put answers its
        // client if this replica is the answerer. But a committed entry that is still missing here could be a
        // `TakeOver`, after which the leader answers that put, and the client would get two answers.
        if !consensus.has_reached_leader_commit() {
            self.has_apply_backlog = false;
            return;
        }
        let log = consensus.log();
        let before = self.applied;
        let end = log.commit_index().min(Index(before.0 + MAX_APPLIED_PER_STEP));
        self.has_apply_backlog = end < log.commit_index();
        while self.applied < end {
            let index = self.applied.next();
            if self.replies.must_delay_apply(log, index) {
                self.has_apply_backlog = false;
                break;
            }
            let entry = log.entry(index).expect("committed entries are in the log");
            let took_effect = match entry.command() {
                Some(Command::Put(put)) => {
                    self.first_puts.note_applied(index, put.client);
                    self.store.apply(put)
                }
                Some(Command::TakeOver(_)) | None => true,
            };
            self.applied = index;
            // Only now may a client get its `ok`: a committed entry survives every change of leader (§5.4).
            for put in self.replies.on_applied(log, index) {
                if took_effect {
                    self.answer_put(consensus, &put);
                }
            }
        }
        if self.applied > before {
            self.replies.sync_with_log(consensus, None);
        }
    }

    /// Finds puts that this replica appended as leader but that can no longer be committed. Redirects their clients, so
    /// that they retry.
    fn redirect_overwritten(&mut self, consensus: &Consensus<Command>) {
        let commit = consensus.log().commit_index();
        if std::mem::replace(&mut self.checked_commit, commit) == commit {
            return;
        }
        for put in self.replies.take_overwritten(consensus.log()) {
            let leader = match consensus.leader() {
                Some(leader) => leader,
                None => self.waiting.next_redirect_target(consensus, put.client),
            };
            self.answer(put.client, put.mid.clone(), leader, Outcome::Redirect);
        }
    }

    /// Suspects that the leader has failed if `request` has just been redirected to it: the client could not reach it.
    /// This replica then knows no leader, until it hears from one.
    fn suspect_leader_if_repeated(
        &mut self,
        consensus: &mut Consensus<Command>,
        routes: &mut Routes,
        request: &Request,
    ) {
        let window = self.options.timing.suspicion_window;
        if let Some(leader) = consensus.leader()
            && !consensus.is_leader()
            && self.redirects.was_just_redirected(consensus.now(), request, window)
        {
            info!("client {} came back after a redirect to leader {leader}: suspecting the leader", request.client);
            consensus.suspect_leader();
            self.sync_with_consensus(consensus, routes);
        }
    }

    fn redirect(&mut self, now: Time, request: Request, leader: Id) {
        debug!("redirecting client {}: {leader} leads", request.client);
        let limit = self.options.limits.max_remembered_clients;
        self.redirects.note(now, &request, limit);
        self.answer(request.client, request.mid, leader, Outcome::Redirect);
    }

    /// Queues a request, and asks for an early election. The request is handled again once there is a leader.
    fn queue_until_leader_is_known(&mut self, consensus: &mut Consensus<Command>, request: Request) {
        debug!("holding the request of client {}: no leader is known", request.client);
        if self.enqueue(consensus, request, None) {
            consensus.hurry_election();
        }
    }

    /// Queues a request. If the queue is full, answers the request with `fail` and returns `false`.
    fn enqueue(&mut self, consensus: &Consensus<Command>, request: Request, point: Option<ReadPoint>) -> bool {
        let Err(request) = self.waiting.add(consensus.now(), request, point, &self.options) else {
            return true;
        };
        debug!("failing the request of client {}: it would exceed max_held_requests or max_held_bytes", request.client);
        self.answer_request(consensus, *request, Outcome::Fail);
        false
    }

    /// Answers the waiting gets that can be answered now.
    fn serve_reads(&mut self, consensus: &mut Consensus<Command>) {
        // While there is a backlog of committed entries to apply, a get could return a stale value.
        if self.waiting.reads.is_empty() || self.has_apply_backlog {
            return;
        }
        let has_lease = consensus.lease_left().is_some();
        let ready = self
            .waiting
            .reads
            .take_ready(|held| held.extra.is_reached(&held.request, self.applied, has_lease, &self.replies));
        for held in ready {
            log_served(consensus, &held.request, "held get");
            self.answer_get(consensus, held.request);
        }
        self.renew_lease_for_reads(consensus);
    }

    /// If reads are waiting and the leader has no lease, starts to renew the lease by replicating an entry.
    fn renew_lease_for_reads(&mut self, consensus: &mut Consensus<Command>) {
        if consensus.lease_left().is_none() && !self.waiting.reads.is_empty() {
            ensure_pending_entry(consensus, "the lease has expired: renewing it");
        }
    }

    /// Whether no datagram could carry the put's entry to the followers.
    fn is_too_large(&self, put: &Request) -> bool {
        let Operation::Put { key, value } = &put.operation else {
            unreachable!("only puts enter the log");
        };
        text_size_bound([key, value, &put.mid]) > self.options.limits.max_put_bytes
    }

    /// Why the leader must not append a put now; `None` if it may.
    ///
    /// A leader that may have lost its quorum keeps new puts out of the log, so that it can still redirect their
    /// clients. Redirecting is unsafe once a put is in the log, because the put might yet be committed.
    fn reason_to_hold_puts(&self, consensus: &Consensus<Command>, routes: &Routes) -> Option<&'static str> {
        if routes.doubts_quorum(consensus) {
            return Some("this leader doubts its quorum");
        }
        if routes.is_idle(consensus) {
            return Some("this leader has replicated nothing lately, so it first confirms its quorum");
        }
        (self.replies.count_unsettled() >= self.options.limits.max_unsettled)
            .then_some("max_unsettled puts may be unanswered")
    }

    /// Adds waiting puts to the log, in the order of arrival. A leader that has replicated nothing for a while may
    /// have lost its quorum unnoticed, so it first replicates a no-op.
    fn admit_puts(&mut self, consensus: &mut Consensus<Command>, routes: &mut Routes) {
        if !self.waiting.held.is_empty() && routes.is_idle(consensus) {
            ensure_pending_entry(consensus, "confirming the quorum with an empty entry, for the puts that wait");
        }
        while !self.waiting.held.is_empty() && self.reason_to_hold_puts(consensus, routes).is_none() {
            if let Some(held) = self.waiting.held.pop_first() {
                self.propose(consensus, routes, held.request);
            }
        }
    }

    fn propose(&mut self, consensus: &mut Consensus<Command>, routes: &mut Routes, request: Request) {
        let Request { client, mid, operation: Operation::Put { key, value } } = request else {
            unreachable!("only puts enter the log");
        };
        // In the paper, the leader answers (§5.3). Here the entry names the one replica that does, so that the client
        // gets one answer, and all know whose answer may be missing after a failure. In order of preference, it is:
        // 1. The replica that still owes this client an answer for this key, or that earlier put would never get one.
        // 2. On routes, the answerer of the latest unanswered put, unless it seems away. That keeps answers in order.
        // 3. The replica that is the first to know of the commit: the last on the route, or without routes the
        //    leader. The leader also stands in for a follower that has just restarted.
        let last_on_route = self.replies.unless_restarting(routes.end_of_next_route(consensus));
        let answerer = self.replies.answerer_of_key(client, &key).or_else(|| self.replies.answerer(consensus, routes));
        let put = Arc::new(Put { key, value, client, mid, answerer: answerer.unwrap_or(last_on_route) });
        let at = consensus.propose(Command::Put(Arc::clone(&put))).expect("only a leader accepts puts");
        debug!("the put of client {client} is entry {at}; {} is to answer it", put.answerer);
        self.replies.sync_with_log(consensus, None);
        self.replies.note_proposed(at, &put);
        self.first_puts.note_proposed(at.index, client);
    }

    /// Proposes a `TakeOver` entry for each follower that has the job of answering puts but seems to have failed. Once
    /// that entry is committed, the leader answers those puts itself.
    fn take_over(&mut self, consensus: &mut Consensus<Command>, routes: &Routes) {
        while let Some(take_over) = self.replies.due_take_over(consensus, routes, &self.options) {
            consensus.propose(Command::TakeOver(take_over)).expect("only a leader takes over");
            // A paused answerer finds this entry together with the polls, and then does not answer as well.
            if routes.surely_dead_at(consensus, take_over.from).is_some() {
                routes.send(consensus, &[take_over.from], false);
            }
            self.replies.sync_with_log(consensus, None);
        }
    }

    /// Redirects clients that have waited too long: this replica may be partitioned, so they should try another one. A
    /// leader does this only if it suspects that it has lost its quorum.
    pub fn redirect_overdue(&mut self, consensus: &Consensus<Command>, routes: &Routes) {
        if consensus.is_leader() && !routes.doubts_quorum(consensus) {
            return;
        }
        while let Some(request) = self.waiting.take_overdue(consensus, &self.options) {
            let to = self.waiting.next_redirect_target(consensus, request.client);
            let reason = if consensus.is_leader() { "no quorum" } else { "no leader" };
            debug!("{reason}: redirecting client {} to {to}", request.client);
            self.answer(request.client, request.mid, to, Outcome::Redirect);
        }
    }

    /// The time at which the service next has work to do, even if no message arrives; `None` if there is no such time.
    pub fn deadline(&self, consensus: &Consensus<Command>, routes: &Routes) -> Option<Time> {
        if self.has_apply_backlog {
            return Some(consensus.now());
        }
        let next_deadline = self.waiting.next_deadline();
        if !consensus.is_leader() {
            return next_deadline;
        }
        let redirects_at = next_deadline.and_then(|end| Some(end.max(routes.doubts_quorum_at(consensus)?)));
        let takes_over_at = self.replies.take_over_at(consensus, routes, &self.options);
        [redirects_at, takes_over_at].into_iter().flatten().min()
    }

    fn answer_get(&mut self, consensus: &Consensus<Command>, request: Request) {
        let Operation::Get { key } = &request.operation else {
            unreachable!("only gets are answered from the store");
        };
        let value = self.store.get(key).unwrap_or_default().to_owned();
        self.answer_request(consensus, request, Outcome::Value(value));
    }

    fn answer_put(&mut self, consensus: &Consensus<Command>, put: &Put) {
        let leader = consensus.leader().unwrap_or(Id::UNKNOWN);
        self.answer(put.client, put.mid.clone(), leader, Outcome::Stored);
    }

    /// Answers a request, naming the leader that this replica knows.
    fn answer_request(&mut self, consensus: &Consensus<Command>, request: Request, outcome: Outcome) {
        let leader = consensus.leader().unwrap_or(Id::UNKNOWN);
        self.answer(request.client, request.mid, leader, outcome);
    }

    fn answer(&mut self, client: Id, mid: String, leader: Id, outcome: Outcome) {
        self.answers.push(Answer { client, mid, leader, outcome });
    }

    fn assert_invariants(&self, consensus: &Consensus<Command>) {
        assert!(self.applied <= consensus.log().commit_index());
        match self.leadership {
            Leadership::Leading(_) => {}
            Leadership::Following(_) => {
                assert!(self.waiting.len() == 0, "requests are held although there is a leader to send them to")
            }
            Leadership::Leaderless => {
                assert!(self.waiting.reads.is_empty(), "gets wait at leaders only")
            }
        }
    }

    /// The key-value store with all puts that this replica has applied.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The last index that has been applied to the store.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The number of puts that this replica proposed as leader and that are still pending. A put is pending until the
    /// replica applies it or finds it overwritten.
    pub fn pending_proposals(&self) -> usize {
        self.replies.pending_proposals()
    }

    /// The number of requests that are waiting for a leader, a quorum or a lease. Puts already in the log do not count.
    pub fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// The message IDs of the gets that wait at this leader.
    pub(crate) fn waiting_gets(&self) -> impl Iterator<Item = &str> {
        self.waiting.reads.by_arrival.values().map(|held| held.request.mid.as_str())
    }

    /// The settings for serving clients, such as timeouts and size limits.
    pub fn options(&self) -> &Options {
        &self.options
    }
}

/// Makes sure that the leader has an entry to commit. If that takes a no-op, logs `line`.
fn ensure_pending_entry(consensus: &mut Consensus<Command>, line: &str) {
    let last = consensus.log().last_index();
    consensus.renew_lease().expect("only a leader serves requests");
    if consensus.log().last_index() > last {
        debug!("{line}");
    }
}

/// "1 request", "2 requests" and so on.
fn requests(count: usize) -> String {
    format!("{count} request{}", if count == 1 { "" } else { "s" })
}

/// Logs why the leader may answer a get from its store. `what` tells whether the get has waited.
fn log_served(consensus: &Consensus<Command>, get: &Request, what: &str) {
    if !log_enabled!(Level::Debug) {
        return;
    }
    let client = get.client;
    match consensus.lease_left() {
        Some(left) => debug!("serving the {what} of client {client} under the lease: {} ms left", left.as_millis()),
        None => debug!("serving the {what} of client {client} without a lease: a majority has stored a later entry"),
    }
}
