//! Replication with fewer messages than standard Raft. The Redis server does not use this module.
//!
//! By default, [`consensus`](crate::consensus) sends new entries to every follower. This module sends them along a
//! *route* instead: a chain of just enough followers for a quorum. Each follower forwards the entries to the next, and
//! the last one responds for all. The other followers get the entries later, with their heartbeats.
//!
//! Resending unacknowledged entries saves time but costs messages. The leader resends only if the gain outweighs the
//! cost.
//!
//! Each replica has one [`Routes`], and calls [`flush`](Routes::flush) in place of [`Consensus::flush`]. This module
//! must not decide what is committed, and must not depend on what the commands do.
//!
//! It uses nothing of [`kv`](crate::kv), but is made for it. It knows that a follower can be an *answerer*, which owes
//! clients their answers, and that reads can wait for a commit. `kv` tells it both
//! ([`set_awaited`](Routes::set_awaited)), so that it keeps the answerer on its routes, polls it, and retries sooner
//! for waiting reads. In turn, `kv` chooses and replaces answerers by `end_of_next_route`
//! and [`silence`](Routes::silence), and holds puts back while the leader [doubts its quorum](Routes::doubts_quorum).
//!
//! | file | content |
//! | --- | --- |
//! | `mod.rs` | sending new entries, and sending them again |
//! | [`options`] | all constants, with their units and reasons |
//! | `choice` | the followers for a route |
//! | `attempt` | the current attempt: what has been sent and still lacks a quorum |
//! | `worth` | whether sending again saves enough time for the messages that it costs |
//! | `silence` | polling silent answerers |
//! | `unanswered` | giving up routes while none of them works |
//! | `delivery` | the estimated rate of lost messages |
//! | `intervals` | measured intervals between entries |
//! | `fingerprint` | hashes of the state for the model checker |

mod attempt;
mod choice;
mod delivery;
mod fingerprint;
mod intervals;
pub mod options;
mod silence;
mod unanswered;
mod worth;

use std::time::Duration;

use ::log::{Level, debug, info, log_enabled};

use attempt::{Attempt, CopyLimits, RetryDecision};
use delivery::DeliveryRate;
use intervals::EntryIntervals;
use options::{MAX_IDLE, MAX_STALL, MAX_STALL_ON_LONG_ROUTES, MAX_STALL_ON_ROUTES};
pub use options::{Options, Plan};
pub(crate) use silence::Silence;
use silence::SilentFollower;
use unanswered::UnansweredRoutes;
use worth::{RetryEstimate, RetryModel};

use crate::consensus::{Body, Command, Consensus, Index, Message, Progress, State, Term, Time};
use crate::id::Id;

/// Decides which followers the leader sends entries to, and when it resends them. The state is reset for each term.
#[derive(Clone, Debug)]
pub struct Routes {
    options: Options,
    /// The term that this replica leads; `None` if it does not lead.
    term: Option<Term>,
    /// The last index that a quorum holds, according to the followers' acknowledgements.
    quorum_index: Index,
    /// The time at which a quorum last acknowledged new entries; initially the start of the term.
    progress_at: Time,
    /// The index of the last entry that the leader has sent at least once.
    dispatched: Index,
    /// Whether all followers have been sent the term's first entry.
    is_announced: bool,
    attempt: Option<Attempt>,
    delivery: DeliveryRate,
    intervals: EntryIntervals,
    unanswered: UnansweredRoutes,
    /// The follower to which the leader has delegated answering the pending puts, and the index of the first such put.
    awaited_answerer: Option<(Id, Index)>,
    /// The replicas that may still have to answer committed puts.
    owing: Vec<Id>,
    /// When the next of them is polled.
    poll_at: Option<Time>,
    /// The number of reads that wait for a lease or a commit.
    waiting_reads: usize,
    /// The end of the chain of followers along which the next append will be forwarded; `None` if not chosen yet.
    next_end: Option<Id>,
    /// The followers that owe the leader a response.
    silent: Vec<SilentFollower>,
    /// Whether the log has last said that this leader doubts its quorum.
    has_logged_doubt: bool,
}

/// The ways in which the leader can retry after a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryMethod {
    /// Send one append, to be forwarded along a chain of the followers that are most likely to respond.
    Route,
    /// Send the entries directly to each follower that lacks them. `reason` is for the log.
    Direct { reason: &'static str },
}

impl Routes {
    /// Creates the routing state. It stays idle until the replica becomes the leader.
    ///
    /// # Panics
    ///
    /// If the options are inconsistent ([`Options::check`]).
    pub fn new(options: Options) -> Routes {
        if let Err(constraint) = options.check() {
            panic!("inconsistent options: {constraint}");
        }
        let remembered = match options.plan {
            Plan::Route => options.remembered_attempts,
            // A leader that sends directly to every follower does not estimate message loss, so it remembers no
            // attempts.
            Plan::Star => 0,
        };
        Routes {
            options,
            term: None,
            quorum_index: Index::ZERO,
            progress_at: Time::ZERO,
            dispatched: Index::ZERO,
            is_announced: false,
            attempt: None,
            delivery: DeliveryRate::new(remembered),
            intervals: EntryIntervals::default(),
            unanswered: UnansweredRoutes::default(),
            awaited_answerer: None,
            owing: Vec::new(),
            poll_at: None,
            waiting_reads: 0,
            next_end: None,
            silent: Vec::new(),
            has_logged_doubt: false,
        }
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Resets the state if this replica has gained or lost leadership since the last call. Call this before proposing
    /// commands.
    pub fn sync_with_consensus<C: Command>(&mut self, consensus: &Consensus<C>) {
        let term = consensus.is_leader().then_some(consensus.term());
        if term != self.term {
            *self = Routes::new(self.options.clone());
            self.term = term;
            self.progress_at = consensus.now();
            // Start sending at the last entry, which a new leader has just appended to begin its term.
            self.dispatched = Index(consensus.log().last_index().0.saturating_sub(1));
        }
    }

    /// Updates the retry state. Call it once `consensus` has accepted a message of its term that
    /// [has receipts](has_receipts).
    pub fn on_append_response<C: Command>(&mut self, consensus: &Consensus<C>) {
        self.sync_with_consensus(consensus);
        if self.term.is_none() || self.options.plan == Plan::Star {
            return;
        }
        self.unanswered.note_response(consensus);
        let in_doubt = self.doubts_quorum(consensus);
        if let Some(attempt) = self.attempt.as_mut().filter(|_| !in_doubt) {
            // `failures` counts unanswered appends, and one has just been answered. But one follower ends no doubt.
            attempt.failures = attempt.failures.saturating_sub(1);
        }
        let quorum_index = consensus.held_by_quorum();
        if std::mem::replace(&mut self.quorum_index, quorum_index) < quorum_index {
            let now = consensus.now();
            self.progress_at = now;
            let attempt = self.attempt.replace(Attempt::new(now, consensus.response_timeout()));
            if attempt.is_none_or(|attempt| !attempt.has_failed) {
                self.delivery.note(true, self.options.remembered_attempts);
            }
        }
    }

    /// Records which client requests are pending, so that the leader can plan its appends and retries.
    ///
    /// - `awaited`: the follower that must answer the pending puts, and the index of the first such put. While this
    ///   follower seems alive, the leader sends it all new entries, and keeps asking how far it has applied the log.
    /// - `reads`: the number of reads that wait for a lease or a commit. A put that is as urgent counts as one.
    pub fn set_awaited<C: Command>(&mut self, consensus: &Consensus<C>, awaited: Option<(Id, Index)>, reads: usize) {
        // With a lease, reads wait only for earlier puts. No retry speeds those up while their answerer is away.
        let answerer = awaited.and_then(|(id, _)| consensus.replicator()?.find(id));
        let is_away = answerer.is_some_and(|it| choice::seems_dead(it, self.delivery));
        let reads = if is_away && consensus.lease_left().is_some() { 0 } else { reads };
        if reads > self.waiting_reads
            && let Some(attempt) = &mut self.attempt
        {
            // A new read is waiting, so a retry has become more urgent. If the retry timer was postponed, let it fire
            // as soon as the back-off allows.
            attempt.retry_at = attempt.retry_at.min(attempt.sent_at + attempt.delay);
        }
        (self.awaited_answerer, self.waiting_reads) = (awaited, reads);
        self.owing.clear();
        self.owing.extend(awaited.filter(|(_, from)| *from <= consensus.log().commit_index()).map(|(id, _)| id));
    }

    /// Names all replicas that may still have to answer committed puts. `set_awaited` names only the latest.
    pub(crate) fn set_owing(&mut self, owing: Vec<Id>) {
        self.owing = owing;
    }

    /// Whether the leader has replicated nothing for so long that it may have lost its quorum unnoticed. A new cluster
    /// is exempt, because the course fails a run whose first puts are late.
    pub(crate) fn is_idle<C: Command>(&self, consensus: &Consensus<C>) -> bool {
        self.quorum_index > Index(1) && consensus.now().since(self.progress_at) > MAX_IDLE
    }

    /// Whether the leader sends new entries along routes, and not to each follower.
    pub(crate) fn are_in_use(&self) -> bool {
        self.options.plan == Plan::Route && !self.unanswered.are_too_many()
    }

    /// Returns the replica that will be the first to know that the next entry is committed. If followers forward the
    /// entry along a chain, that is the last follower in the chain. Otherwise it is the leader.
    pub(crate) fn end_of_next_route<C: Command>(&mut self, consensus: &Consensus<C>) -> Id {
        let own = consensus.members().own_id();
        if !self.are_in_use() {
            return own;
        }
        let end = self.next_end.or(self.route_end(consensus).filter(|&id| !self.seems_away(consensus, id)));
        self.next_end = self.choose_route(consensus, end).last().copied();
        self.next_end.unwrap_or(own)
    }

    /// Whether `id` is a follower that seems dead, or has been silent for `retry_max`.
    pub(crate) fn seems_away<C: Command>(&self, consensus: &Consensus<C>, id: Id) -> bool {
        let progress = consensus.replicator().and_then(|it| it.find(id));
        let (now, longest) = (consensus.now(), consensus.options().timing.retry_max);
        progress.is_some_and(|it| choice::seems_away(it, now, self.delivery, longest))
    }

    /// Creates the replica's outgoing messages, such as new appends, retries and heartbeats.
    pub fn flush<C: Command>(&mut self, consensus: &mut Consensus<C>, now: Time) {
        self.sync_with_consensus(consensus);
        if self.term.is_none() || self.options.plan == Plan::Star {
            consensus.flush(now);
            // Even without routes, a former leader may have puts to answer.
            self.send_commit_to_answerer(consensus);
            return self.log_doubt(consensus);
        }
        consensus.set_clock(now);
        self.log_doubt(consensus);
        self.catch_up(consensus);
        let told = self.send_commit_to_answerer(consensus);
        self.dispatch(consensus);
        self.retry(consensus);
        if self.may_try_route(consensus) {
            self.send_route(consensus, None);
        }
        self.poll(consensus, told);
        let in_doubt = self.doubts_quorum(consensus);
        consensus.send_heartbeats(in_doubt);
        self.note_silence(consensus);
    }

    /// Whether to try a route, although none has worked lately. A trial follows a quorum's acknowledgement, so no client
    /// waits for it, and it replaces no heartbeat.
    fn may_try_route<C: Command>(&self, consensus: &Consensus<C>) -> bool {
        // Under load, some entry always lacks a quorum. The trial then needs an instant without other appends, because
        // its response is recognised by the time of sending.
        let is_sent_now = |(_, progress): (Id, &Progress)| progress.contact.sent_at == consensus.now();
        let has_sent_now = || consensus.replicator().is_some_and(|it| it.followers().any(is_sent_now));
        self.unanswered.is_trial_due(self.progress_at) && (self.attempt.is_none() || !has_sent_now())
    }

    fn log_doubt<C: Command>(&mut self, consensus: &Consensus<C>) {
        let in_doubt = self.doubts_quorum(consensus);
        match (std::mem::replace(&mut self.has_logged_doubt, in_doubt), in_doubt) {
            // With `Plan::Star`, unanswered heartbeats are enough.
            (false, true) if consensus.held_by_quorum() >= consensus.log().last_index() => {
                info!("doubting the quorum: no majority responds; redirecting new puts")
            }
            (false, true) => info!(
                "doubting the quorum: no majority has acknowledged index {}; redirecting new puts",
                first_unacknowledged(consensus)
            ),
            (true, false) => info!("no longer doubting the quorum: a majority has responded"),
            _ => {}
        }
    }

    /// The time at which the leader's retry timer expires. Call [`flush`](Self::flush) at this time or at
    /// `Consensus::deadline`, whichever comes first.
    pub fn deadline(&self) -> Option<Time> {
        self.attempt.map(|attempt| attempt.retry_at).into_iter().chain(self.poll_at).min()
    }

    /// The time from which the leader suspects that it has lost its quorum. Its messages then carry a flag, so that
    /// followers do not take them as proof of a working leader.
    ///
    /// With `Plan::Route`, more appends must have gone unanswered than message loss explains, and then a direct one.
    /// That avoids false alarms, but may take at most `MAX_STALL`. Only a quorum's acknowledgement ends the doubt.
    pub fn doubts_quorum_at<C: Command>(&self, consensus: &Consensus<C>) -> Option<Time> {
        if self.options.plan == Plan::Star {
            return consensus.doubts_quorum_at();
        }
        let attempt = self.attempt.as_ref().filter(|_| consensus.is_leader())?;
        let (since, timing) = (self.stalled_since(consensus)?, &consensus.options().timing);
        let latest = since + MAX_STALL;
        // Before the term's first round trip, the timeout is only a guess.
        let timeout_at = attempt.direct_timeout_at.filter(|_| self.quorum_index > Index::ZERO);
        Some(timeout_at.map_or(latest, |at| at.min(latest)).max(since + timing.quorum_doubt))
    }

    /// Whether this replica leads and suspects that it has lost its quorum.
    pub fn doubts_quorum<C: Command>(&self, consensus: &Consensus<C>) -> bool {
        let from = self.doubts_quorum_at(consensus);
        from.is_some_and(|from| consensus.now() >= from)
    }

    /// When replication stalled; `None` if a quorum holds all entries. This is the time at which a quorum last
    /// acknowledged new entries, or at which the oldest pending entry was appended, whichever is later.
    fn stalled_since<C: Command>(&self, consensus: &Consensus<C>) -> Option<Time> {
        let first_lacking = consensus.held_by_quorum().next();
        let created_at = consensus.log().held_since(first_lacking)?;
        Some(created_at.max(self.progress_at))
    }

    /// The leader sends directly if it is probably cut off, or if routes have failed for a while.
    fn method<C: Command>(&self, consensus: &Consensus<C>) -> RetryMethod {
        let longest = if consensus.members().quorum() > 3 { MAX_STALL_ON_LONG_ROUTES } else { MAX_STALL_ON_ROUTES };
        let is_long = |since| consensus.now() >= since + longest;
        let seems_cut_off = self.attempt.is_some_and(|attempt| self.delivery.is_probably_dead(attempt.failures));
        if seems_cut_off {
            RetryMethod::Direct { reason: "more appends are unanswered than message loss explains" }
        } else if self.stalled_since(consensus).is_some_and(is_long) {
            RetryMethod::Direct { reason: "routes have reached no quorum for too long" }
        } else if self.unanswered.are_too_many() {
            RetryMethod::Direct { reason: "no route has worked lately" }
        } else {
            RetryMethod::Route
        }
    }

    /// The follower that should come last when an append is forwarded along a chain: the one that has the job of
    /// answering the pending puts. A follower that is receiving a snapshot or seems to have failed does not qualify.
    fn route_end<C: Command>(&self, consensus: &Consensus<C>) -> Option<Id> {
        let (awaited, _) = self.awaited_answerer?;
        let progress = consensus.replicator()?.find(awaited)?;
        let can_hold = progress.transfer().is_none();
        (can_hold && !choice::seems_dead(progress, self.delivery)).then_some(awaited)
    }

    /// Chooses the chain of followers along which to forward the next append. If `end` is given, the chain ends there.
    fn choose_route<C: Command>(&self, consensus: &Consensus<C>, end: Option<Id>) -> Vec<Id> {
        let Some(replicator) = consensus.replicator() else {
            return Vec::new();
        };
        let count = consensus.members().quorum() - 1;
        let followers = replicator.followers();
        choice::route(followers, count, end, consensus.now(), self.delivery, consensus.options().timing.retry_max)
    }

    pub(crate) fn send<C: Command>(&self, consensus: &mut Consensus<C>, route: &[Id], response_wanted: bool) {
        let in_doubt = self.doubts_quorum(consensus);
        consensus.send_along(route, response_wanted, in_doubt);
    }

    fn send_route<C: Command>(&mut self, consensus: &mut Consensus<C>, end: Option<Id>) {
        let route = self.choose_route(consensus, end);
        let ids = || route.iter().map(Id::to_string).collect::<Vec<_>>().join(", ");
        match end.filter(|end| self.awaited_answerer.is_some_and(|(answerer, _)| answerer == *end)) {
            Some(end) => debug!("route {}: {end} answers the puts; the others are next in turn, or heard last", ids()),
            None => debug!("route {}: they are next in turn, or heard last", ids()),
        }
        self.send(consensus, &route, true);
        // A route of one follower is a direct append. With `remembered_attempts=0`, the leader learns nothing.
        if let [_, .., end] = route[..]
            && self.options.remembered_attempts > 0
        {
            self.unanswered.note_sent(consensus, end);
        }
    }

    fn send_to_lagging<C: Command>(&mut self, consensus: &mut Consensus<C>) {
        for id in self.lagging_followers(consensus) {
            self.send(consensus, &[id], true);
        }
        if let Some(attempt) = &mut self.attempt
            && self.delivery.is_probably_dead(attempt.failures.saturating_sub(1))
        {
            attempt.direct_timeout_at.get_or_insert(consensus.now() + consensus.response_timeout());
        }
    }

    fn lagging_followers<C: Command>(&self, consensus: &Consensus<C>) -> Vec<Id> {
        let Some(replicator) = consensus.replicator() else {
            return Vec::new();
        };
        // A follower may only seem dead because the routes to it were cut. So if one direct round has failed, ask all.
        let has_tried = self.attempt.is_some_and(|attempt| attempt.direct_timeout_at.is_some());
        let count = match has_tried || self.doubts_quorum(consensus) {
            false => consensus.members().quorum() - 1,
            true => consensus.members().peers().len(),
        };
        let last = consensus.log().last_index();
        choice::lagging_followers(replicator.followers(), last, count, self.delivery)
    }

    /// Sends the next batch of entries to each lagging follower that has responded to its previous batch.
    fn catch_up<C: Command>(&self, consensus: &mut Consensus<C>) {
        let Some(replicator) = consensus.replicator() else {
            return;
        };
        let lacks_quorum = consensus.held_by_quorum() < consensus.log().last_index();
        let is_due = |progress: &Progress| match progress.state {
            // If the follower rejected an append, resend at once only in urgent cases: some entries have not reached a
            // quorum, or the follower is far behind.
            State::Probe { is_refused } => is_refused && (lacks_quorum || consensus.is_far_behind(progress)),
            State::Replicate => progress.has_backlog && progress.contact.awaiting_since.is_none(),
            State::Snapshot(_) => false,
        };
        let due = replicator.followers().filter(|(_, it)| is_due(it));
        let due: Vec<Id> = due.map(|(id, _)| id).collect();
        for id in due {
            debug!("catching up {id}, which lacks earlier entries");
            self.send(consensus, &[id], true);
        }
    }

    /// If a follower has the job of answering clients, keeps its commit index up to date. The follower can answer a put
    /// only when it knows that the put is committed. Returns the follower if it is sent an append.
    fn send_commit_to_answerer<C: Command>(&self, consensus: &mut Consensus<C>) -> Option<Id> {
        let commit = consensus.log().commit_index();
        let (awaited, _) = self.awaited_answerer.filter(|(_, from)| *from <= commit)?;
        let replicator = consensus.replicator();
        let progress = replicator.and_then(|replicator| replicator.find(awaited));
        // A follower that is receiving a snapshot gets the commit index from the snapshot.
        let lacks_it = |it: &Progress| it.sent_commit < commit && it.transfer().is_none();
        if !progress.is_some_and(lacks_it) {
            return None;
        }
        debug!("telling {awaited} of the commit, so that it answers its puts");
        self.send(consensus, &[awaited], true);
        Some(awaited)
    }

    /// Sends the entries that were appended since the last call.
    ///
    /// - Normally, the append is forwarded along a chain of just enough followers for a quorum.
    /// - If the leader seems to be cut off, or no route works, it sends to the followers directly.
    /// - The first append of a term goes to all followers, to announce the new leader.
    fn dispatch<C: Command>(&mut self, consensus: &mut Consensus<C>) {
        let last = consensus.log().last_index();
        if self.dispatched >= last {
            return;
        }
        let count = last.0 - self.dispatched.0;
        self.dispatched = last;
        let (now, timeout) = (consensus.now(), consensus.response_timeout());
        self.intervals.note(now);
        let began = self.stalled_since(consensus).unwrap_or(now);
        // The new append doubles as a retry, because it repeats all entries that have not reached a quorum. So restart
        // the retry timer.
        let method = self.method(consensus);
        let attempt = self.attempt.get_or_insert(Attempt::new(now, timeout));
        attempt.began = began;
        attempt.failures = attempt.failures.saturating_add(1);
        attempt.newest_sends = 1;
        attempt.copies = 0;
        attempt.sent_at = now;
        attempt.delay = timeout;
        attempt.retry_at = now + timeout;
        let next_end = self.next_end.take();
        match method {
            RetryMethod::Direct { reason } => {
                debug!("sending to the followers directly: {reason}");
                self.send_to_lagging(consensus);
            }
            RetryMethod::Route => {
                let end = next_end.or(self.route_end(consensus));
                self.send_route(consensus, end);
                for _ in 1..count.min(u64::from(self.options.burst_routes)) {
                    if !self.has_unserved(consensus) {
                        break;
                    }
                    self.send_route(consensus, None);
                }
            }
        }
        if !std::mem::replace(&mut self.is_announced, true) {
            let Some(replicator) = consensus.replicator() else {
                return;
            };
            let others = replicator.followers();
            let others = others.filter(|(_, progress)| progress.contact.awaiting_since != Some(now));
            let others: Vec<Id> = others.map(|(id, _)| id).collect();
            for id in others {
                debug!("telling {id} of the new term");
                self.send(consensus, &[id], false);
            }
        }
    }

    /// Whether some follower that a route would prefer has not yet been sent a message at the current instant. If
    /// there is none, a further route would repeat an earlier one.
    fn has_unserved<C: Command>(&self, consensus: &Consensus<C>) -> bool {
        let is_unserved = |(id, progress): (Id, &Progress)| {
            progress.contact.sent_at != consensus.now()
                && progress.transfer().is_none()
                && !self.seems_away(consensus, id)
        };
        consensus.replicator().is_some_and(|it| it.followers().any(is_unserved))
    }

    /// Handles the retry timer: resends the entries that have not reached a quorum.
    ///
    /// To save messages, the leader may postpone the retry, or send the entries without asking for a response.
    fn retry<C: Command>(&mut self, consensus: &mut Consensus<C>) {
        if consensus.held_by_quorum() >= consensus.log().last_index() {
            self.attempt = None;
            return;
        }
        let (now, timeout) = (consensus.now(), consensus.response_timeout());
        let attempt = self.attempt.get_or_insert(Attempt::new(now, timeout));
        if now < attempt.retry_at {
            return;
        }
        if !std::mem::replace(&mut attempt.has_failed, true) {
            self.delivery.note(false, self.options.remembered_attempts);
        }
        let attempt = *attempt;
        let method = self.method(consensus);
        let price = self.options.message_price;
        let model = self.retry_model(consensus, attempt);
        let retry = self.estimate(consensus, &model, method);
        let receivers = consensus.replicator().map(|it| choice::for_copies(it.followers(), now, self.delivery));
        let receivers = receivers.unwrap_or_default();
        let per_entry = if method == RetryMethod::Route { consensus.members().peers().len() as u32 } else { 0 };
        let limits = CopyLimits { per_entry, at_once: receivers.len() };
        let (decision, after) = attempt.decide_retry(now, &model, retry, limits, price, timeout);
        self.attempt = Some(after);
        log_retry(consensus, &attempt, decision, method);
        log_wait(consensus, &after, decision, price);
        match (decision, method) {
            (RetryDecision::Wait { copies }, _) => {
                receivers[..copies].iter().for_each(|&id| self.send(consensus, &[id], false));
            }
            (_, RetryMethod::Route) => self.send_route(consensus, self.route_end(consensus)),
            (_, RetryMethod::Direct { .. }) => self.send_to_lagging(consensus),
        }
    }

    fn retry_model<C: Command>(&self, consensus: &Consensus<C>, attempt: Attempt) -> RetryModel {
        let log = consensus.log();
        let uncommitted = log.last_index().0 - log.commit_index().0;
        let route_len = u32::try_from(consensus.members().quorum() - 1).unwrap_or(u32::MAX);
        RetryModel {
            delivery: self.delivery,
            arrival_probability: self.delivery.arrival_probability(route_len + 1),
            route_len,
            failures: attempt.failures,
            newest_sends: attempt.newest_sends,
            copies: attempt.copies,
            entries: u32::try_from(uncommitted).unwrap_or(u32::MAX).max(1),
            reads: u32::try_from(self.waiting_reads).unwrap_or(u32::MAX),
            entry_interval: self.intervals.expected(),
            retry_max: consensus.options().timing.retry_max,
        }
    }

    fn estimate<C: Command>(&self, consensus: &Consensus<C>, model: &RetryModel, method: RetryMethod) -> RetryEstimate {
        match method {
            RetryMethod::Route => model.estimate_route(),
            RetryMethod::Direct { .. } => model.estimate_direct(self.lagging_followers(consensus).len()),
        }
    }
}

/// The first entry that a quorum may lack, for the log. A new leader has no acknowledgements, even of committed entries.
fn first_unacknowledged<C: Command>(consensus: &Consensus<C>) -> Index {
    let log = consensus.log();
    consensus.held_by_quorum().max(log.commit_index()).next().min(log.last_index())
}

fn log_retry<C: Command>(consensus: &Consensus<C>, attempt: &Attempt, decision: RetryDecision, method: RetryMethod) {
    if !log_enabled!(Level::Debug) {
        return;
    }
    let (action, reason) = match (decision, method) {
        (RetryDecision::Wait { copies: 0 }, _) => return,
        (RetryDecision::Wait { copies: 1 }, _) => ("one more copy", "in case this leader fails"),
        (RetryDecision::Wait { .. }, _) => ("more copies", "in case this leader fails"),
        (RetryDecision::RetryForCopies, _) => ("a new route", "more copies are due than there are followers for them"),
        (_, RetryMethod::Direct { reason }) => ("direct appends", reason),
        // The response was a refusal, came from too few followers, or acknowledged only earlier entries.
        (_, RetryMethod::Route) if attempt.failures == 0 => {
            ("a new route", "the last response did not complete that quorum")
        }
        (_, RetryMethod::Route) => ("a new route", "an append or its response seems lost"),
    };
    let (ms, index) = (consensus.now().since(attempt.began).as_millis(), first_unacknowledged(consensus));
    debug!("retry after {ms} ms without a quorum for index {index}: {action} ({reason})");
}

/// Explains a wait that is longer than the timeout for a response. `attempt` is the state after `decision`.
fn log_wait<C: Command>(consensus: &Consensus<C>, attempt: &Attempt, decision: RetryDecision, price: Duration) {
    let wait = attempt.retry_at.since(consensus.now());
    let (ms, index) = (wait.as_millis(), first_unacknowledged(consensus));
    if matches!(decision, RetryDecision::Wait { .. }) {
        debug!(
            "waiting {ms} ms to send index {index} again, or until the next entry or held get: an earlier retry would \
             save too little time for its messages (message_price={price:?})"
        );
    } else if wait > consensus.response_timeout() {
        debug!("waiting {ms} ms to send index {index} again: backing off, because followers may have failed");
    }
}

/// Whether `message` acknowledges or rejects an append.
pub fn has_receipts<C>(message: &Message<C>) -> bool {
    matches!(&message.body, Body::AppendResponse(response) if !response.receipts.is_empty())
}
