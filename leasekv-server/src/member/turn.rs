//! A member's *turn*: one iteration of the event loop, in which it processes the inputs and the time that has passed
//! since the previous turn.
//!
//! [`Member::advance_timed`] lists the phases, and the reasons for their order. [`Member::deadline`] computes when the
//! next turn is needed if no input arrives.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::time::Duration;

use super::answering::{Answering, Readers};
use super::clients::{Clients, SERVED_TIMEOUT};
use super::forwarding::Forwarding;
use super::log::{Core, Leadership};
use super::options::{APPLIED_BYTES_PER_TURN, WORK_PER_TURN};
use super::proposing::{Agenda, Sources, Step, has_queued};
use super::state::Member;
use crate::redis::RequestLimits;
use crate::redis::packed::unpack_own;
use leasekv::consensus::Time;

/// For how many turns after a request has reached the time limit the scripts of closed connections are dropped. The
/// driver needs these turns to read what has arrived meanwhile: it accepts connections in the first, and reads from
/// them in the second.
const TURNS_DROPPING_SCRIPTS: u8 = 2;

impl Member {
    /// Takes a turn: handles expired timers, applies committed entries, and proposes the queued writes.
    ///
    /// `clock` is read again after work that can take long. Otherwise a new entry would be dated before that work, and
    /// would look overdue as soon as it is sent. `wall_ms` is the system clock's Unix time in milliseconds, which may
    /// be wrong or jump.
    pub fn advance_timed(&mut self, clock: impl Fn() -> Time, wall_ms: u64) {
        // Advance the time first: it may end a lease or a term, and everything else depends on who leads.
        self.tick(clock(), wall_ms);
        // Then apply entries, because waiting reads, blocked requests and trials must see everything that is committed.
        let has_applied = self.catch_up(&clock);
        // Resume requests before proposing, so that a request that is woken or forwarded now can still join this turn's
        // entry.
        self.resume_requests();
        self.lead(has_applied, &clock);
        // Prepare messages last, so that one message to each member covers the whole turn.
        self.flush(&clock);
        self.assert_invariants();
    }

    /// Advances the clocks for elections, leases and key expiry, and resets the time budget for reads.
    fn tick(&mut self, now: Time, wall_ms: u64) {
        let Member { core, lost_leader, reads, .. } = self;
        core.set_clock(now);
        *lost_leader = lost_leader.and_then(|it| it.advance(&mut core.consensus));
        core.consensus.advance(core.now());
        // If reads used up the last turn's time budget, this member has itself delayed the requests that wait for a
        // commit. Restart their timeouts.
        if reads.begin_turn() {
            core.progress.note(core.now());
        }
        core.update_log_time(wall_ms);
    }

    /// Installs a received snapshot, and applies committed entries. Returns whether the applied index has advanced.
    fn catch_up(&mut self, clock: &impl Fn() -> Time) -> bool {
        // `max_memory` is a public field, so the driver may have changed it without calling `set_limits`.
        if self.max_memory != self.keyspace().limits().max_memory {
            self.set_limits(RequestLimits { max_memory: self.max_memory, ..self.keyspace().limits().clone() });
        }
        let before = self.core.applied();
        self.core.compact();
        let has_skipped = self.core.install_snapshot();
        if has_skipped {
            self.clients.note_snapshot(self.core.keyspace_mut());
            self.freshness.note_snapshot();
        }
        // A deposed leader gives up its proposals before it applies the entries that may have replaced them.
        self.update_leadership();
        self.forwarding.begin_turn(has_skipped, &mut self.core, &mut self.clients);
        // If a long read used up the last turn's time budget, the driver has read no client requests since. A follower
        // then applies nothing in this turn. The reason is that an `XREAD` with `$` may be waiting in a socket, and
        // would miss the stream entries that are applied before the driver reads the request.
        if self.core.consensus.is_leader() || !self.forwarding.has_read_used_up_last_turn() {
            self.apply_committed(clock);
        }
        let has_applied = self.core.applied() != before;
        if matches!(self.core.leadership, Leadership::Switching(_)) {
            self.update_leadership();
        }
        if has_applied && self.awaits_trial() {
            // Free the last outcome now, so that it is not in memory at the same time as the next trial's.
            self.core.compact();
        }
        has_applied
    }

    /// Continues the requests that were waiting for data, a round of heartbeats, the leader or an entry. Timeouts are
    /// handled afterwards, so that only requests which still have to wait can time out.
    fn resume_requests(&mut self) {
        let mut ready = self.clients.take_ready(&self.core, self.defers_pops());
        ready.retain(|(request, args)| self.clients.may_wake(request, &unpack_own(args), self.core.keyspace()));
        self.wake(ready);
        self.resume_confirmed();
        let drops_scripts = self.turns_dropping_scripts > 0;
        if drops_scripts {
            self.requests.drop_gathered(&mut self.clients, |it, args, clients| clients.is_abandoned_script(it, args));
            self.forwarding.origin.drop_reading_scripts_of_closed(&mut self.clients);
        }
        let Forwarding { given_up, origin, .. } = &mut self.forwarding;
        let is_after_stall = given_up.is_after_stall();
        if is_after_stall {
            self.requests.drop_gathered(&mut self.clients, |request, _, _| given_up.drops(request));
            origin.drop_unsent(given_up, &mut self.clients);
        }
        self.forwarding.advance(&mut self.core, &mut self.clients, &mut self.reads);
        if drops_scripts || is_after_stall {
            self.forwarding.inbox.drop_writes_of_closed(drops_scripts, is_after_stall);
        }
        let Forwarding { given_up, inbox, .. } = &self.forwarding;
        self.requests.settle_stalled_trial(inbox.last_tried.map(|last| last.has_given_up), given_up, &mut self.clients);
        self.handle_timeouts();
        // A candidate that learns of a later term falls back to a full election timeout. If requests are still waiting
        // for a leader, shorten that timeout again.
        let Core { consensus, hurried_in, .. } = &self.core;
        if self.requests.awaits_leader() && consensus.leader().is_none() && *hurried_in < consensus.term() {
            self.core.hurry_election();
        }
    }

    /// Does the leader's work. The order matters for a leadership transfer. The transfer begins before entries are
    /// proposed, because it needs one last entry with the current time. The successor is asked to take over only after
    /// entries are proposed, because the successor must have the whole log.
    fn lead(&mut self, has_applied: bool, clock: &impl Fn() -> Time) {
        self.succession.continue_failover(self.configurator.handover_timeout(&self.core), &self.core);
        self.configurator.maintain(&mut self.core);
        self.configurator.continue_probing(&self.core, &mut self.proposer);
        self.reads.count_turn(self.core.now(), self.awaits_round());
        self.propose(has_applied, clock);
        self.succession.advance(&mut self.core, &self.requests);
        self.configurator.measure_commits(&self.core);
    }

    /// Prepares what the driver sends: Raft's messages, those about forwarded requests, and the remaining invalidations
    /// for client-side caches.
    fn flush(&mut self, clock: &impl Fn() -> Time) {
        if let Some(arrived_at) = self.requests.latest_unconfirmed() {
            self.core.consensus.request_round(arrived_at);
        }
        // A round confirms only the reads that arrived strictly before it was sent. A waiting read may have the same
        // arrival time as this turn, so read the clock again to give the round a later time.
        if self.awaits_round() {
            self.core.set_clock(clock());
        }
        self.pacing.flush(&mut self.core.consensus, clock);
        // Check again who leads: while sending Raft's messages, a leader may have begun to suspect that it has lost its
        // quorum.
        self.update_leadership();
        let Member { core, clients, requests, forwarding, freshness, .. } = self;
        freshness.update(&core.consensus, core.is_behind());
        forwarding.end_turn(core, clients, requests, freshness);
        clients.end_turn();
        self.turns_dropping_scripts = match core.keyspace_mut().take_has_reached_time_limit() {
            true => TURNS_DROPPING_SCRIPTS,
            false => self.turns_dropping_scripts.saturating_sub(1),
        };
    }

    /// Applies committed entries in order. Stops early after [`APPLIED_BYTES_PER_TURN`] bytes of requests, or after
    /// [`WORK_PER_TURN`].
    fn apply_committed(&mut self, clock: &impl Fn() -> Time) {
        let Member { core, clients, requests, forwarding, freshness, format, observer, last_at_start, .. } = self;
        let (started, has_caught_up) = (core.now(), freshness.has_caught_up());
        let (mut bytes, mut work, mut has_undone_pops) = (0, Duration::ZERO, false);
        while core.is_behind()
            && bytes < APPLIED_BYTES_PER_TURN.get()
            && work < WORK_PER_TURN
            && !core.must_wait_for_copy()
        {
            let (entry, version, now_ms) = (core.next_to_apply(), core.version(), core.log_ms());
            // `has_caught_up` means that the entry is new, and is not being replayed after a restart. A leader's
            // entries of its own term are always new, even in the turn of its first commit, before `freshness` is
            // updated.
            let has_caught_up = has_caught_up || core.leadership.term() == Some(entry.term);
            let (proposal, origin) = (requests.take_proposed(entry, clients), &mut forwarding.origin);
            requests.resolve_stream_starts(core);
            origin.reads.resolve_stream_starts(core);
            clients.returns.begin_entry(entry);
            let predates_start = entry.index <= last_at_start.index && entry.term <= last_at_start.term;
            let readers = Readers::default();
            let mut answering = Answering { clients, origin, proposal, now_ms, has_caught_up, predates_start, readers };
            bytes += core.apply(&mut answering, observer);
            core.store.log_flushes(entry.index, predates_start);
            has_undone_pops |= clients.settle_served(entry, core.keyspace());
            if core.version() != version {
                format.log_switch(entry, core.version());
            }
            core.set_clock(clock());
            work = core.now().since(started);
            // The followers apply the same entries after the leader, and may be slower. Postpone the commit timeouts.
            core.progress.note(core.now() + 2 * work);
        }
        core.apply_time += work;
        // As the leader, this member had run blocked pops in a trial, but another leader's entry has replaced the
        // outcome. So those pops are blocked again. Route the direct ones again, because their clients must be
        // redirected to the new leader.
        if has_undone_pops {
            let direct = self.clients.take_blocked_direct();
            self.wake(direct);
        }
    }

    /// Whether a direct read, or a follower's ReadIndex request, waits for a round.
    fn awaits_round(&self) -> bool {
        self.requests.latest_unconfirmed().is_some() || self.forwarding.inbox.has_read_index_requests()
    }

    /// Whether the next entry has an expensive request, such as a script, and so needs a trial.
    fn awaits_trial(&self) -> bool {
        let Member { core, requests, forwarding: Forwarding { inbox, .. }, .. } = self;
        let (.., forwarded) = inbox.plan(0, core.options.entry_bytes);
        forwarded.is_expensive || requests.gathered().front().is_some_and(|next| next.is_expensive)
    }

    /// Times out blocked requests, and requests that have waited too long for a leader or a commit.
    fn handle_timeouts(&mut self) {
        let is_awaited = self.waiting_for_log() > 0;
        let Core { consensus, progress, options, .. } = &mut self.core;
        progress.note(consensus.follower_busy_at());
        progress.note_turn(consensus.now(), is_awaited);
        self.clients.time_out_blocked(consensus.now());
        let is_late = |tried_at| progress.timeout_at(tried_at, SERVED_TIMEOUT) <= consensus.now();
        // `served` has the pops that got their element in a trial. If the entry with that outcome does not commit in
        // time, their connections are closed.
        if self.clients.served.oldest_trial_time().is_some_and(is_late) {
            self.clients.close_served(|request| is_late(request.arrived_at));
        }
        self.requests.handle_timeouts(consensus.now(), options, progress, &mut self.clients);
    }

    /// Creates log entries from the queued requests, until too many entries are in flight. An entry may also be created
    /// without requests: to renew the lease, to log the current time, or to upgrade the log format.
    ///
    /// `has_applied` means that this turn has applied entries. The replies for those entries must be sent before a slow
    /// trial begins. So must the reply to a slow read, or one turn could take two time limits.
    fn propose(&mut self, has_applied: bool, clock: &impl Fn() -> Time) {
        let (last, has_read_long) = (self.core.last_index(), self.forwarding.has_read_used_up_last_turn());
        while !self.forwarding.given_up.is_stalling(clock) && !self.requests.has_stalled_trial() {
            let mut agenda = self.agenda();
            let Member {
                core, clients, requests, forwarding: Forwarding { inbox, .. }, proposer, space, reads, ..
            } = self;
            // Entries for slow and for quick requests alternate. `is_slow` means that the slow requests are next.
            let is_slow = inbox.is_next_entry_slow(!requests.gathered().is_empty());
            agenda.may_run_trial &= !(has_applied && is_slow || has_read_long);
            // A trial can start before the earlier entries are applied, by *redoing* them: it runs their writes before
            // its own requests. Forbid that in two cases. First, the trial is known to be slow, and would delay the
            // replies for the earlier entries. Second, this turn has already created entries: any trial may turn out to
            // be slow, and would delay sending those entries.
            agenda.redo_at.take_if(|_| is_slow || core.last_index() > last);
            match proposer.next_step(agenda, core, requests, inbox, space) {
                Step::AppendPart => requests.propose_part(|it| core.propose(it)),
                Step::Append if proposer.append(agenda, core, Sources { clients, requests, inbox }, space, clock) => {
                    reads.note_entry()
                }
                Step::Read => {
                    for proposal in requests.take_gathered(&mut self.clients) {
                        proposal.each_read().for_each(|(request, args)| self.serve(request.clone(), &args));
                    }
                    // `serve` queues a read again if it needs a log entry first, for example because its key has expired.
                    if !self.proposer.needs_entry {
                        break;
                    }
                }
                Step::Append | Step::Idle => break,
            }
            if let Some(last) = self.requests.proposed().next_back().filter(|_| self.requests.unfinished().is_none()) {
                self.clients.served.note_logged(last);
                self.clients.returns.note_logged(last);
                if !has_queued(&self.requests, &self.forwarding.inbox) {
                    self.clients.blocked.note_all_logged();
                }
            }
        }
        // Writes that were held back may have been dropped or redirected since.
        if !(self.core.is_behind() || self.core.is_leading() && has_queued(&self.requests, &self.forwarding.inbox)) {
            self.core.note_waiting(false);
        }
        self.proposer.end_turn(last, &mut self.core, &mut self.requests);
    }

    /// Collects the conditions that decide whether and when the next entry is created.
    fn agenda(&self) -> Agenda {
        let core = &self.core;
        let next_entry_at = self.configurator.next_entry_at(core);
        Agenda {
            upgrade: self.format.upgrade(core),
            must_inform_successor: self.succession.must_inform_successor(core),
            must_renew: self.reads.must_renew(core) || self.freshness.must_renew(&core.consensus),
            may_read: self.reads.may_run(core),
            may_run_trial: self.clients.replies.bytes() < core.options.max_gathered_bytes,
            // Run blocked pops in a trial only while connected to a majority. Otherwise the entry may commit long after
            // the client has gone, and the popped element would be missing until then.
            may_run_pops: self.clients.blocked.has_pops() && self.forwarding.is_linked && !self.defers_pops(),
            next_entry_at,
            // `next_entry_at` is `None` if commits are fast. A trial then waits until the earlier entries are applied,
            // which costs less than redoing them.
            redo_at: next_entry_at.map(|_| self.proposer.next_redo_at),
        }
    }

    fn assert_invariants(&self) {
        assert!(self.core.applied() <= self.commit_index());
        assert!(!(self.has_freed_keys() && self.is_leader()), "a leader has its keys");
        assert!(!self.keyspace().has_savepoint(), "between turns, the keys hold only committed data");
        let Member { core: Core { leadership, .. }, requests, .. } = self;
        assert!(!requests.has_proposed() || leadership.term().is_some(), "only a leader's requests are in the log");
        let is_known = matches!(leadership, Leadership::Leading(_) | Leadership::Following(_));
        assert!(requests.held() == 0 || !is_known, "no request is held while it is known which member serves clients");
        let is_queued = !requests.gathered().is_empty() || requests.latest_unconfirmed().is_some();
        assert!(!is_queued || self.core.is_leading(), "the refusal of a held request could pass a queued one");
    }

    /// The time of the next [turn](Self::advance_timed) if no input arrives first.
    pub fn deadline(&self) -> Time {
        let Member {
            core,
            clients: Clients { blocked, served, .. },
            requests,
            forwarding: Forwarding { inbox, .. },
            ..
        } = self;
        let agenda = self.agenda();
        if core.is_behind() && core.next_check_of_copy().is_none()
            || core.store.has_garbage()
            || blocked.has_changes()
            || requests.has_confirmed(core)
            || agenda.is_urgent(core, requests, inbox)
            || self.turns_dropping_scripts > 0
        {
            return core.now();
        }
        let times = [
            requests.next_timeout(&core.options, &core.progress),
            core.progress.deadline(),
            core.next_check_of_copy(),
            blocked.next_timeout(),
            blocked.next_idle_ms().map(|ms| core.now() + Duration::from_millis(ms.saturating_sub(core.log_ms()))),
            served.oldest_trial_time().map(|at| core.progress.timeout_at(at, SERVED_TIMEOUT)),
            agenda.next_entry_wakeup(core, requests, inbox),
            agenda.next_expiry_wakeup(core, requests, inbox),
            self.forwarding.deadline(core, &self.clients),
            self.succession.deadline(core, requests),
            self.lost_leader.and_then(|it| it.failed_at()),
        ];
        times.into_iter().flatten().fold(core.consensus.deadline(), Time::min)
    }
}
