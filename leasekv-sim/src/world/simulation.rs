//! The core of the simulator, without any I/O: it forwards messages, generates client requests and injects faults.
//!
//! The caller, a *driver*, runs the replicas, either as real processes or in virtual time. It reports what they do, and
//! carries out the actions that this module returns. Messages between replicas are opaque payloads of type `P`.

use std::sync::Arc;
use std::time::Duration;

use log::info;
use rand::seq::SliceRandom;

use super::LOG_TARGET;
use super::client::{Clients, Dispatch, Reaction, Workload};
use super::failures::{Failures, SentAnswer, describe_slowest};
use super::interface::{Action, Input};
use super::message_faults::MessageFaults;
use super::network::Network;
use super::observer::ClusterState;
use super::output::Output;
use super::random::{Stream, StreamRng};
use super::replica_states::ReplicaStates;
use super::schedule::{Due, Schedule};
use super::storm;
use super::turn::Turn;
use crate::config::{Config, PlannedEvent};
use crate::fault::{FaultKind, KillMode, Sides, Who};
use crate::protocol::message::{Answer, AnswerKind, Body, Envelope, Mid, Op};
use crate::protocol::roster::Roster;
use crate::record::host_delays::HostDelays;
use crate::record::journal::{Fate, Journal, MessageNumber};
use crate::record::observed::{Death, Hang};
use crate::record::run_data::{Evidence, RunData};
use crate::record::stats::Counters;
use crate::record::status::Status;
use leasekv::id::Id;
use leasekv::text::printable;

/// A run ends early after this many client retries. Otherwise a redirect loop among the replicas could use up all
/// memory.
const MAX_RETRIES: usize = if cfg!(test) { 10_000 } else { 1_000_000 };
/// A storm is hopeless after this many retries in a run that has already failed.
const RETRIES_AFTER_FAILURE: usize = 5_000;
/// A storm is also hopeless after this many retries and [`STALL`] without a completed request or a fault, if the
/// requests that wait are enough to fail the run.
const RETRIES_IN_STALL: usize = if cfg!(test) { 500 } else { 5_000 };
const STALL: Duration = Duration::from_secs(10);
/// No storm is slowed down before a run has this many retries.
pub(crate) const STORM_RETRIES: usize = if cfg!(test) { 200 } else { 20_000 };

/// What is needed to tell that a storm of retries is hopeless.
#[derive(Clone, Copy, Debug, Default)]
struct StormWatch {
    /// The number of retries when the run was first certain to fail.
    retries_at_failure: Option<usize>,
    /// The numbers of completed requests and of faults.
    progress: (u64, usize),
    /// Since when requests have been open without `progress`, and the number of retries from which those of the stall
    /// are counted.
    stalled_since: (Duration, usize),
}

/// The state of a simulated run.
///
/// Each iteration of the main loop passes its inputs to [`step`](Simulation::step), then calls
/// [`fire`](Simulation::fire) to trigger the client requests and faults that are due. Both methods queue actions, which
/// the loop fetches with [`next_action`](Simulation::next_action).
#[derive(Debug)]
pub(crate) struct Simulation<P> {
    config: Arc<Config>,
    seed: u64,
    roster: Roster,
    schedule: Schedule,
    turn: Turn,
    clients: Clients,
    failures: Failures,
    network: Network,
    message_faults: MessageFaults,
    states: ReplicaStates,
    /// The current leader according to the replicas' messages, or [`Id::UNKNOWN`].
    leader: Id,
    /// The reasons why the run ended early.
    warnings: Vec<String>,
    finished: bool,
    /// `None` if only [`MAX_RETRIES`] ends a storm of retries.
    storm_watch: Option<StormWatch>,
    hang: Option<Hang>,
    output: Output<P>,
    /// Gives the text of a payload, if payloads are JSON.
    text_of: Option<fn(&P) -> &[u8]>,
}

impl<P: Clone> Simulation<P> {
    /// Sets up a new run. If `keep_history` is set, the clients' requests and answers are recorded.
    pub(crate) fn new(config: Arc<Config>, seed: u64, keep_history: bool) -> Self {
        let roster = config.roster();
        let clients = Clients::new(roster, Workload::of(&config), seed, keep_history);
        let gets = clients.planned_gets(config.requests);
        let counters = Counters {
            generated_get: u64::from(gets),
            generated_put: u64::from(config.requests - gets),
            ..Counters::default()
        };
        Simulation {
            seed,
            roster,
            schedule: Schedule::new(&config),
            turn: Turn::default(),
            clients,
            failures: Failures::default(),
            network: Network::new(roster, config.drops, seed),
            message_faults: MessageFaults::new(config.faults.clone(), seed),
            states: ReplicaStates::new(config.replicas),
            leader: Id::UNKNOWN,
            warnings: Vec::new(),
            finished: false,
            storm_watch: None,
            hang: None,
            output: Output::new(roster, counters),
            text_of: None,
            config,
        }
    }

    /// Keeps the payloads, which are JSON, so that a failure can be explained from them.
    pub(crate) fn keep_payloads(&mut self)
    where
        P: AsRef<[u8]>,
    {
        self.text_of = Some(P::as_ref);
        self.output.observer.keep_exchange();
    }

    /// Records all messages from now on, for [`Simulation::take_journal`].
    pub(crate) fn enable_journal(&mut self) {
        self.output.journal = Some(Journal::default());
    }

    /// Makes the run end early if clients retry without end and the run can no longer be expected to pass. In virtual
    /// time, each retry of an external replica costs real time.
    pub(crate) fn end_hopeless_storms(&mut self) {
        self.storm_watch = Some(StormWatch::default());
    }

    /// Whether the request of the attempt `mid` belongs to a storm of retries.
    pub(crate) fn is_in_storm(&self, mid: Mid) -> bool {
        storm::is_storm(self.retries() as u64, self.config.requests) && self.clients.refusals(mid) >= storm::REFUSALS
    }

    /// Records that a retry has been held back until now, so that its replica is not blamed for the wait.
    pub(crate) fn note_still_held(&mut self, mid: Mid) {
        self.output.observer.note_still_held(mid, self.output.now);
    }

    fn retries(&self) -> usize {
        self.clients.attempt_count().saturating_sub(self.clients.request_count() as usize)
    }

    /// Fails and ends the run, because a replica has been stuck from `since` on. `how` continues the words "0000
    /// hangs".
    pub(crate) fn end_for_hang(&mut self, now: Duration, replica: usize, since: Duration, how: &str) {
        self.output.now = self.output.now.max(now);
        let id = self.roster.replica(replica);
        self.hang = Some(Hang { replica: id, time: since, text: format!("{id} hangs{}", printable(how)) });
        self.end_early(format!("replica {id} hangs, the run ends early and is incomplete"));
    }

    /// Gives access to the recorded messages, so that the caller can add details such as arrival times. `None` if
    /// recording is off.
    pub(crate) fn journal(&mut self) -> Option<&mut Journal<P>> {
        self.output.journal.as_mut()
    }

    /// Stops recording messages, and returns the recording. `None` if recording was off.
    pub(crate) fn take_journal(&mut self) -> Option<Journal<P>> {
        self.output.journal.take()
    }

    /// Processes one input. `now` is the time since the start of the run; it is clamped so that time never goes
    /// backwards. Once the run is over, all inputs except replica deaths are ignored.
    pub(crate) fn step(&mut self, now: Duration, input: Input<'_, P>) {
        self.output.now = self.output.now.max(now);
        match input {
            Input::Died(replica, how) => self.note_exit(replica, &how, None),
            Input::Exited(replica, code) => self.note_exit(replica, &format!("exit status {code}"), Some(code)),
            Input::StderrTail(replica, words) => self.output.observer.note_stderr_tail(replica, &words),
            _ if self.finished => return,
            Input::HadToBeKilled(replica) => self.note_ignored_sigterm(replica),
            Input::Message(from, envelope) => self.receive(from, envelope),
            Input::Malformed(from, why) => self.receive_malformed(from, &why),
            Input::Unreadable(from, why) => self.kill_for_unreadable(from, &why),
        }
        if self.finished {
            return;
        }
        if self.output.counters.total_msgs >= self.config.max_packets {
            let limit = self.config.max_packets;
            self.end_early(format!("packet storm: {limit} messages reached, the run ends early"));
        }
        if self.clients.attempt_count() >= self.config.requests as usize + MAX_RETRIES {
            self.end_early(format!("request storm: {MAX_RETRIES} retries, the run ends early"));
        }
        if let Some(why) = self.hopeless_storm() {
            self.end_early(format!("request storm: {why}, the run ends early and is incomplete"));
        }
    }

    /// Describes the storm of retries, if there is one that is not worth playing to its end.
    fn hopeless_storm(&mut self) -> Option<String> {
        let retries = self.retries();
        let watch = self.storm_watch.as_mut()?;
        let Output { now, counters, timeline, .. } = &self.output;
        let has_failed = counters.incorrect > 0 || (0..self.config.replicas).any(|it| self.states.has_died(it));
        if has_failed && retries >= *watch.retries_at_failure.get_or_insert(retries) + RETRIES_AFTER_FAILURE {
            return Some(format!("{RETRIES_AFTER_FAILURE} retries after the run had failed"));
        }
        let progress = (counters.completed, timeline.faults.len());
        if progress != watch.progress || self.network.is_split() {
            (watch.progress, watch.stalled_since) = (progress, (*now, retries));
        }
        let (since, retries_before) = watch.stalled_since;
        if *now < since + STALL || retries < retries_before + RETRIES_IN_STALL {
            return None;
        }
        // Counting the waiting requests is slow, so look again only after as many further retries. A slowed storm takes
        // as long for far fewer.
        let is_slowed = storm::is_storm(retries as u64, self.config.requests);
        watch.stalled_since.1 = if is_slowed { retries - RETRIES_IN_STALL * 19 / 20 } else { retries };
        let waiting = self.clients.unanswered();
        let would_fail = !self.clients.any_put_acknowledged()
            || waiting.gets as f64 > counters.generated_get as f64 * self.config.maximum_get_fail_fraction
            || waiting.puts as f64 > counters.generated_put as f64 * self.config.maximum_put_fail_fraction;
        would_fail.then(|| format!("only retries and no completed request for {} s", (*now - since).as_secs()))
    }

    /// Executes the next item on the run's schedule, such as a client request or a fault. Returns `false` if nothing is
    /// due.
    ///
    /// Call this in a loop after handling the replicas' messages, and at [`Simulation::next_deadline`]. Extra calls are
    /// harmless.
    pub(crate) fn fire(&mut self, now: Duration) -> bool {
        self.output.now = self.output.now.max(now);
        if self.finished {
            return false;
        }
        self.resume_due();
        self.restart_due();
        let now = self.output.now;
        if !(self.config.punctual || self.turn.may_fire(now)) {
            return false;
        }
        match self.schedule.take_due(now) {
            None => {
                self.end_turn();
                return false;
            }
            Some(Due::End) => {
                self.end_turn();
                self.finished = true;
            }
            Some(Due::Event(index)) => {
                self.turn.count_event();
                self.execute_event(index);
            }
            Some(Due::Request(_)) => {
                self.turn.count_request();
                // The time in which no request was open, such as `start_wait`, is not part of a stall.
                if let Some(watch) = &mut self.storm_watch
                    && self.output.counters.completed == self.clients.request_count()
                {
                    watch.stalled_since.0 = now;
                }
                let alive = self.states.alive();
                let counters = &mut self.output.counters;
                let made = self.clients.make_request(now, alive, counters);
                self.dispatch(made);
            }
        }
        true
    }

    /// Returns the next action that the caller must carry out. For a message delivery, `MessageNumber` is the message's
    /// sequence number. After `step` or `fire`, call this until it returns `None`.
    pub(crate) fn next_action(&mut self) -> Option<(Action<P>, MessageNumber)> {
        self.output.next_action()
    }

    /// Whether another request, an event or the end of the run is due at `now`.
    pub(crate) fn has_more_due(&self, now: Duration) -> bool {
        !self.finished && self.schedule.peek().0 <= now
    }

    /// When to call [`Simulation::fire`] next, unless a datagram arrives first. The deadline is relative to the start
    /// of the run, and may have passed already.
    pub(crate) fn next_deadline(&self) -> Duration {
        let fires = match self.config.punctual {
            true => self.schedule.peek().0,
            false => self.turn.wait_deadline(),
        };
        fires.min(self.states.next_resumption()).min(self.states.next_restart())
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.finished
    }

    /// Whether a replica has sent an incorrect message or value.
    pub(crate) fn has_incorrect(&self) -> bool {
        self.output.counters.incorrect > 0
    }

    /// The time since the start of the run, as last passed to `step` or `fire`.
    pub(crate) fn elapsed(&self) -> Duration {
        self.output.now
    }

    /// When the run has failed, if it has, as far as that is known before its end: at the first incorrect message or value,
    /// or else when puts were last acknowledged.
    pub(crate) fn likely_failure(&self) -> Duration {
        let incorrect = self.output.timeline.incorrect().next();
        incorrect.map(|(time, _)| time).or(self.output.observer.last_put()).unwrap_or(self.config.start_wait)
    }

    /// A summary of the run so far, for the progress bar.
    pub(crate) fn status(&self) -> Status {
        Status {
            config: self.config.name.clone(),
            elapsed: self.output.now,
            total: self.config.total(),
            completed: self.output.counters.completed,
            requests: self.config.requests,
            leader: Some(self.leader).filter(|leader| !leader.is_unknown()),
            is_partitioned: self.network.is_split(),
            dead: self.config.replicas - self.states.count_alive(),
        }
    }

    /// Ends the run and returns its results, such as the counters and the timeline.
    pub(crate) fn finish(mut self) -> RunData {
        self.end_turn();
        for replica in 0..self.config.replicas {
            if !self.network.is_on_majority_side(self.roster.replica(replica)) {
                self.output.observer.note_cut_off(replica);
            }
        }
        let Output { now, mut counters, observer, mut timeline, outages, has_malformed, .. } = self.output;
        // If no put was acknowledged after the kill of a leader, the outage lasts until the end of the run.
        let lasted = outages.iter().map(|(since, _)| now - *since);
        counters.outages.extend(lasted);
        let unanswered = self.clients.unanswered();
        timeline.requests = self.clients.request_times();
        let mut deaths = self.states.into_deaths(self.roster);
        deaths.extend(self.hang.iter().map(|hang| format!("replica {}", hang.text)));
        let mut observed = observer.into_observed(outages);
        observed.hang = self.hang;
        let has_incorrect = counters.incorrect > 0;
        let failures = self.failures.describe(&self.clients, &observed.unanswered, &timeline.faults, has_incorrect);
        timeline.note_requests(failures, describe_slowest(&self.clients));
        let evidence = Evidence {
            unanswered_get: unanswered.gets,
            unanswered_put: unanswered.puts,
            doomed: unanswered.doomed,
            unsent: match self.finished {
                true => u64::from(self.config.requests).saturating_sub(self.clients.request_count()),
                false => 0,
            },
            any_put_acknowledged: self.clients.any_put_acknowledged(),
            has_leader: !self.leader.is_unknown(),
            deaths,
            incorrect: timeline.incorrect.iter().map(|it| it.text.clone()).collect(),
            has_malformed,
        };
        RunData {
            config: self.config,
            seed: self.seed,
            duration: now,
            complete: self.finished,
            leader: self.leader,
            counters,
            evidence,
            observed,
            warnings: self.warnings,
            history: self.clients.into_history(),
            host_delays: HostDelays::default(),
            timeline,
        }
    }

    fn end_turn(&mut self) {
        let fired = self.turn.end(self.output.now);
        let counters = &mut self.output.counters;
        for (count, turns) in [(fired.requests, &mut counters.bursts), (fired.all, &mut counters.bursts_with_events)] {
            if count > 0 {
                *turns.entry(count).or_default() += 1;
            }
        }
    }

    fn end_early(&mut self, why: String) {
        if !self.finished {
            self.output.note(why.clone());
            self.warnings.push(why);
            self.finished = true;
        }
    }

    fn set_leader(&mut self, leader: Id) {
        if self.leader != leader {
            self.leader = leader;
            self.output.timeline.note_leader(self.output.now, leader);
        }
    }

    fn forget_leader(&mut self) {
        self.set_leader(Id::UNKNOWN);
        self.clients.forget_leader();
    }

    // The next functions process messages of replicas.

    /// Processes a replica's message. The message is ignored if the replica was killed or stopped.
    fn receive(&mut self, from: usize, envelope: Envelope<'_, P>) {
        if self.states.is_silenced(from) {
            return;
        }
        self.turn.note_input();
        let Envelope { src, leader, kind, body } = envelope;
        if matches!(body, Body::Hello) {
            self.states.note_hello(from);
            self.output.observer.note_hello(from, self.output.now);
            return;
        }
        let (claims, sender) = (&mut self.output.timeline.claims, self.roster.replica(from));
        match &body {
            Body::Answer(it) => claims.note_answer(self.output.now, sender, leader, it.kind == AnswerKind::Ok),
            _ => claims.note(self.output.now, sender, leader),
        }
        // The simulator learns who leads from the `leader` field of each message, unless the sender is cut off from the
        // majority. The field counts even if the rest of the message is invalid, or if it says that no leader is known.
        if self.network.is_on_majority_side(src) {
            self.set_leader(leader);
        }
        if !self.states.is_ready(from) {
            let what = format!("a `{kind}`, not a `hello`");
            self.output.observer.note_missing_hello(from, what);
        }
        match body {
            Body::Hello => {}
            Body::Unicast(to, payload) => {
                if to == from {
                    self.output.observer.note_self_addressed(from, &kind, self.output.now);
                }
                self.count_messages((from, leader), &kind, 1);
                self.forward((from, src), &kind, to, payload);
            }
            Body::Broadcast(payload) => {
                self.count_messages((from, leader), &kind, self.config.replicas as u64 - 1);
                let own = self.roster.replica_index(src).unwrap_or(from);
                for to in (0..self.config.replicas).filter(|&to| to != own) {
                    self.forward((from, src), &kind, to, payload.clone());
                }
            }
            Body::Answer(answer) => self.deliver_answer((from, src), leader, &answer),
            Body::Invalid(why) => self.note_malformed(from, &why),
        }
    }

    fn receive_malformed(&mut self, from: usize, why: &str) {
        if !self.states.is_silenced(from) {
            self.turn.note_input();
            self.note_malformed(from, why);
        }
    }

    fn note_malformed(&mut self, from: usize, why: &str) {
        if !self.states.is_ready(from) {
            self.output.observer.note_missing_hello(from, format!("malformed: {why}"));
        }
        let from = self.roster.replica(from);
        self.output.has_malformed = true;
        self.output.note_incorrect(format!("malformed message from {from}: {why}"));
    }

    /// Adds `count` replica-to-replica messages to the statistics. `who` holds the sender's index and the ID of the
    /// replica that the sender regards as the leader.
    fn count_messages(&mut self, who: (usize, Id), kind: &str, count: u64) {
        let leader = self.roster.replica_index(self.leader);
        let cluster = ClusterState {
            is_partitioned: self.network.is_split(),
            has_leader: leader.is_some_and(|leader| !self.states.is_dead(leader)),
        };
        let output = &mut self.output;
        output.counters.count_messages(kind, count);
        let now = output.now;
        output.observer.note_sent(who, kind, count, now, cluster);
    }

    /// Passes a message on to another replica, unless the message is lost or blocked.
    fn forward(&mut self, (from, src): (usize, Id), kind: &str, to: usize, payload: P) {
        let fate = match self.network.fate(src, to) {
            Fate::UnderWay if self.states.is_dead(to) => Fate::Dead,
            Fate::UnderWay if !self.states.is_ready(to) => Fate::NotReady,
            fate => fate,
        };
        match fate {
            Fate::Cut => self.output.counters.cut += 1,
            Fate::Lost => self.output.counters.lost += 1,
            Fate::NotReady => self.presume_dead(to, src),
            Fate::UnderWay => self.output.observer.note_forwarded(from, to),
            _ => {}
        }
        if let Some(text_of) = self.text_of {
            self.output.observer.note_datagram((from, to), fate, text_of(&payload), self.output.now);
        }
        let message = ((src, self.roster.replica(to)), kind, fate);
        let number = self.output.record_peer_message(message, &payload, None);
        if fate != Fate::UnderWay {
            return;
        }
        let delays = self.message_faults.next_delays();
        let copy = delays.duplicate_delay.map(|after| (payload.clone(), after));
        let delay = delays.delay;
        let deliver = Action::Deliver { to, payload, delay };
        self.output.push_delivery(deliver, number);
        if let Some((payload, delay)) = copy {
            let number = self.output.record_peer_message(message, &payload, Some(number));
            let deliver = Action::Deliver { to, payload, delay };
            self.output.push_delivery(deliver, number);
        }
    }

    /// Marks a replica as dead because it started too slowly: `by` sent it a message before it had announced itself
    /// with `hello`. Clients and randomly aimed faults no longer choose it, but it can still talk to other replicas.
    fn presume_dead(&mut self, replica: usize, by: Id) {
        let output = &mut self.output;
        output.observer.note_contact_before_hello(replica, by, output.now);
        if self.states.presume_dead(replica) {
            let id = self.roster.replica(replica);
            output.note(format!("treats replica {id} as dead from now on: it was sent something before its hello"));
        }
    }

    // The next functions process clients' requests and their answers.

    /// Delivers a replica's answer to the client, unless the simulated network drops the answer.
    fn deliver_answer(&mut self, (from, src): (usize, Id), leader: Id, answer: &Answer<'_>) {
        let fate = match self.message_faults.drops_client_message() {
            true => Fate::Lost,
            false => Fate::Delivered,
        };
        let output = &mut self.output;
        let ends = (src, self.roster.client(answer.client));
        let number = output.record_answer(ends, leader, answer, fate);
        let sent = SentAnswer { time: output.now, by: self.roster.replica(from), kind: answer.kind };
        if fate == Fate::Lost {
            output.counters.client_lost += 1;
            self.failures.note_lost(&answer.mid, sent, &self.clients);
            return;
        }
        let (now, alive) = (output.now, self.states.alive());
        let counters = &mut output.counters;
        let reaction = self.clients.receive(answer, leader, now, alive, counters);
        if let Some(journal) = &mut output.journal {
            journal.note_effect(number, reaction.effect());
        }
        match reaction {
            Reaction::Completed(op) => {
                output.observer.note_ok(from, &answer.mid, now);
                if op == Op::Put {
                    output.end_outages();
                } else if let Some(value) = &answer.value {
                    output.observer.note_result(&answer.mid, leader, value);
                }
            }
            Reaction::Wrong(why, details) => {
                output.observer.note_ok(from, &answer.mid, now);
                if let Some(wrong) = details {
                    let is_first = output.counters.incorrect == 0;
                    let observer = &mut output.observer;
                    observer.note_wrong_value((from, leader), wrong, now, is_first);
                }
                output.note_incorrect(format!("answer of {src}: {why}"));
            }
            Reaction::Duplicate => {
                let (time, client, mid) = (now.as_secs_f64(), ends.1, answer.mid.escape_debug());
                info!(
                    target: LOG_TARGET,
                    "[{time:.4}  Simulator]: duplicate answer from replica {src}: client {client} already has an ok for MID {mid}"
                );
                output.observer.note_duplicate(from, &answer.mid, now);
            }
            Reaction::Retry(dispatch) => {
                let to = (answer.kind == AnswerKind::Redirect).then_some(leader);
                output.observer.note_refusal(from, &answer.mid, to, now);
                self.failures.note_refusal(&answer.mid, sent);
                self.dispatch(dispatch);
            }
            Reaction::Unexpected(why) => output.note_incorrect(format!("answer of {src}: {why}")),
        }
    }

    /// Sends or resends a client's request to the replica that the client has chosen.
    fn dispatch(&mut self, dispatch: Dispatch) {
        let ready = dispatch.to.filter(|&to| self.states.is_ready(to));
        let fate = match ready {
            _ if self.message_faults.drops_client_message() => Fate::Lost,
            None => Fate::NotReady,
            Some(_) => Fate::UnderWay,
        };
        let to = dispatch.to.map(|to| self.roster.replica(to));
        let output = &mut self.output;
        let number = output.record_request(&dispatch, to.unwrap_or(Id::UNKNOWN), fate);
        let request = dispatch.request;
        let what = (request.mid, dispatch.number, request.op);
        output.observer.note_contents(dispatch.number, &request, output.now);
        output.observer.note_request(what, dispatch.to, fate, output.now);
        match (fate, dispatch.to) {
            (Fate::Lost, _) => output.counters.client_lost += 1,
            (Fate::UnderWay, Some(to)) => {
                self.turn.note_request_sent(to, request.mid);
                output.push_delivery(Action::Request { to, request }, number);
            }
            // The replica is still starting. A replica that is not ready for its first request counts as dead.
            (_, Some(to)) => self.presume_dead(to, request.client),
            (_, None) => {}
        }
    }

    // The next functions execute the config's events.

    /// Executes the event with this index in the config's list.
    fn execute_event(&mut self, index: usize) {
        let PlannedEvent { kind, duration, .. } = self.config.events[index].clone();
        let rng = &mut Stream::Fault(index).rng(self.seed);
        match kind {
            FaultKind::Kill { replica, how } => match duration {
                Some(down) => self.kill_temporarily(replica, how, down, rng),
                None => self.kill_forever(replica, rng),
            },
            FaultKind::Pause { replica } => self.pause(replica, duration, rng),
            FaultKind::Resume { replica: Who::Replica(replica) } => self.resume(replica),
            FaultKind::Resume { .. } => (0..self.config.replicas).for_each(|it| self.resume(it)),
            FaultKind::Split(sides) => self.split(sides, rng),
            FaultKind::Cut { cut: (from, to) } => self.cut(from, to, rng),
            FaultKind::Heal => {
                self.network.heal();
                let text = "heals the partition".to_owned();
                self.output.note_fault(FaultKind::Heal, text);
            }
            FaultKind::Died { .. } | FaultKind::Start { .. } => unreachable!("not in configs"),
        }
    }

    fn kill_forever(&mut self, who: Who, rng: &mut StreamRng) {
        if who == Who::Leader {
            let leader = self.roster.replica_index(self.leader);
            match leader.filter(|&leader| !self.states.is_dead(leader)) {
                Some(leader) => {
                    let text = format!("kills the leader, replica {}", self.leader);
                    self.kill(leader, text, KillMode::Forever);
                }
                None => self.output.skip_fault("kill", true, "kills no leader: none is known to be alive"),
            }
            self.forget_leader();
        } else if let Some(victim) = self.pick_target(who, None, rng) {
            let text = format!("kills replica {}", self.roster.replica(victim));
            self.kill(victim, text, KillMode::Forever);
        } else {
            self.output.skip_fault("kill", false, "kills no replica: only one is alive");
        }
    }

    fn kill_temporarily(&mut self, who: Who, how: KillMode, down: Duration, rng: &mut StreamRng) {
        if who == Who::All {
            self.output.note("the power fails");
            for replica in 0..self.config.replicas {
                if self.states.is_running(replica) {
                    self.stop(replica, how, down);
                }
            }
        } else if let Some(replica) = self.pick_target(who, None, rng) {
            self.stop(replica, how, down);
        } else {
            let text = "stops nobody: no such replica is known to be alive";
            self.output.skip_fault("kill", who == Who::Leader, text);
        }
    }

    fn split(&mut self, sides: Sides, rng: &mut StreamRng) {
        match (sides, self.roster.replica_index(self.leader)) {
            (Sides::LeaderInMajority, Some(leader)) => {
                self.network.split(Some(leader), rng);
                self.note_split();
            }
            (Sides::LeaderInMajority | Sides::Random, _) => {
                self.network.split(None, rng);
                self.note_split();
                self.forget_leader();
            }
            (Sides::LeaderAlone, Some(leader)) => {
                self.network.isolate(leader);
                let text = format!("isolates the leader, replica {}", self.leader);
                self.output.note_fault(self.network.partition(), text);
                self.forget_leader();
            }
            (Sides::LeaderAlone, None) => {
                self.output.skip_fault("partition", true, "isolates no leader: none is known")
            }
            (Sides::Listed(sides), _) => {
                self.network.split_into(&sides);
                self.note_split();
                if !self.network.is_on_majority_side(self.leader) {
                    self.forget_leader();
                }
            }
        }
    }

    fn cut(&mut self, from: Who, to: Who, rng: &mut StreamRng) {
        // If one end of the link is random, pick it last, so that it can avoid the replica at the other end.
        let (from, to) = if from == Who::Random {
            let to = self.pick_target(to, None, rng);
            (self.pick_target(from, to, rng), to)
        } else {
            let from = self.pick_target(from, None, rng);
            (from, self.pick_target(to, from, rng))
        };
        match (from, to) {
            (Some(from), Some(to)) if from != to => {
                self.network.cut(from, to);
                let (from, to) = (self.roster.replica(from), self.roster.replica(to));
                let text = format!("cuts messages from {from} to {to}");
                self.output.note_fault(FaultKind::Cut { cut: (from, to) }, text);
            }
            (Some(_), Some(_)) => self.output.skip_fault("cut", false, "cuts nothing: both ends are the leader"),
            _ => {
                let text = "cuts nothing: no such replica is known to be alive";
                self.output.skip_fault("cut", false, text);
            }
        }
    }

    fn pause(&mut self, who: Who, duration: Option<Duration>, rng: &mut StreamRng) {
        let Some(replica) = self.pick_target(who, None, rng) else {
            let text = "pauses nobody: no such replica is known to be alive";
            return self.output.skip_fault("pause", who == Who::Leader, text);
        };
        let output = &mut self.output;
        let end = duration.map_or(Duration::MAX, |duration| output.now + duration);
        let id = self.roster.replica(replica);
        if self.states.pause(replica, end) {
            output.note(format!("pauses replica {id}, which is already paused"));
        } else {
            output.observer.set_paused(replica, true);
            let text = format!("pauses replica {id}");
            output.inject_fault(replica, FaultKind::Pause { replica: id }, false, text);
        }
    }

    fn resume(&mut self, replica: usize) {
        self.output.observer.set_paused(replica, false);
        if self.states.resume(replica) && !self.states.is_dead(replica) {
            let id = self.roster.replica(replica);
            let text = format!("resumes replica {id}");
            self.output.inject_fault(replica, FaultKind::Resume { replica: id }, false, text);
        }
    }

    /// Resumes the replicas whose pause is over.
    fn resume_due(&mut self) {
        for replica in 0..self.config.replicas {
            if self.states.is_pause_over(replica, self.output.now) {
                self.resume(replica);
            }
        }
    }

    /// Stops a replica, and restarts it after `down`.
    fn stop(&mut self, replica: usize, how: KillMode, down: Duration) {
        let id = self.roster.replica(replica);
        let does = match how {
            KillMode::Forever | KillMode::Crash => "kills",
            KillMode::Restart => "stops",
            KillMode::Wipe => "kills and wipes",
        };
        let what = match self.leader == id {
            true => "the leader, replica",
            false => "replica",
        };
        let seconds = down.as_secs_f64();
        self.kill(replica, format!("{does} {what} {id}, for {seconds} s"), how);
        let start = self.output.now + down;
        self.states.schedule_restart(replica, start, how == KillMode::Wipe);
    }

    fn restart_due(&mut self) {
        for replica in 0..self.config.replicas {
            let now = self.output.now;
            let Some(wiped) = self.states.restart_if_due(replica, now) else {
                continue;
            };
            let id = self.roster.replica(replica);
            let with = match wiped {
                true => "without its directory",
                false => "again",
            };
            let text = format!("starts replica {id} {with}");
            let start = FaultKind::Start { replica: id, wiped };
            self.output.inject_fault(replica, start, false, text);
            self.output.observer.note_restart(replica, now);
        }
    }

    /// Takes a replica down. If it is the leader, starts timing the outage, which ends with the next acknowledged put.
    fn kill(&mut self, replica: usize, text: String, how: KillMode) {
        let id = self.roster.replica(replica);
        let leader = self.leader == id;
        let now = self.output.now;
        let fault = FaultKind::Kill { replica: id, how };
        self.output.inject_fault(replica, fault, leader, text);
        self.output.observer.note_kill(replica, now);
        self.silence(replica);
        if leader {
            self.output.outages.push((now, id));
            self.forget_leader();
        }
    }

    /// Ignores all further messages from a replica that is being killed. The replica had no time to answer the requests
    /// that reached it in this iteration of the main loop, so they are marked as doomed.
    fn silence(&mut self, replica: usize) {
        for attempt in self.turn.requests_sent_to(replica) {
            self.clients.doom(attempt);
            self.output.observer.note_doomed(attempt, replica);
        }
        self.states.kill(replica);
    }

    /// Picks the live replica that a fault should hit. If the choice is random, the replica given in `except` is
    /// excluded.
    fn pick_target(&self, who: Who, except: Option<usize>, rng: &mut StreamRng) -> Option<usize> {
        let lives = |replica: &usize| self.states.is_alive(*replica);
        match who {
            Who::Leader => self.roster.replica_index(self.leader).filter(lives),
            Who::Replica(replica) => Some(replica).filter(lives),
            Who::NonLeader => {
                let other = self.pick_target(Who::Random, self.roster.replica_index(self.leader), rng);
                other.filter(|_| self.states.count_alive() > 1)
            }
            Who::All => unreachable!("not a single replica"),
            Who::Random => {
                let mut order = self.random_order(rng).into_iter();
                order.find(|replica| lives(replica) && Some(*replica) != except)
            }
        }
    }

    /// Returns the indices of all replicas in random order. Dead replicas are included, so that a seed gives the same
    /// order whichever replicas have died.
    fn random_order(&self, rng: &mut StreamRng) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.config.replicas).collect();
        order.shuffle(rng);
        order
    }

    fn note_split(&mut self) {
        let majority = self.network.majority().unwrap_or_default();
        let names: Vec<String> = majority.iter().map(Id::to_string).collect();
        let names = match names.is_empty() {
            true => "none".to_owned(),
            false => names.join(" "),
        };
        let text = format!("splits the network, majority {names}");
        self.output.note_fault(self.network.partition(), text);
    }

    // The next functions handle replicas that die unexpectedly.

    /// Handles a replica whose process has ended by itself.
    fn note_exit(&mut self, replica: usize, how: &str, code: Option<i32>) {
        if self.states.has_died(replica) {
            return;
        }
        let id = self.roster.replica(replica);
        let started = self.states.is_ready(replica);
        let when = match started {
            true => "on its own",
            false => "before its hello",
        };
        self.states.note_exit(replica);
        let death = Death { time: self.output.now, reason: how.to_owned(), exit_code: code, ..Death::default() };
        self.note_death(replica, death, format!("replica {id} died {when}: {how}"));
        if !started {
            self.end_early(format!("replica {id} did not start, the run ends early"));
        }
    }

    /// Kills a replica for sending a datagram that is empty or not UTF-8. The datagram counts as an incorrect message.
    fn kill_for_unreadable(&mut self, replica: usize, why: &str) {
        if self.states.is_silenced(replica) {
            return;
        }
        self.turn.note_input();
        let id = self.roster.replica(replica);
        self.output.has_malformed = true;
        self.output.note_incorrect(format!("unreadable datagram from {id}: {why}"));
        let text = format!("replica {id} is closed and counts as dead, because its datagram is {why}");
        let death = Death { time: self.output.now, reason: why.to_owned(), sent_unreadable: true, ..Death::default() };
        self.note_death(replica, death, text);
        self.silence(replica);
        let how = KillMode::Forever;
        let kill = FaultKind::Kill { replica: id, how };
        self.output.push_action(Action::Fault(replica, kill));
    }

    fn note_death(&mut self, replica: usize, death: Death, text: String) {
        let id = self.roster.replica(replica);
        self.output.note_fault(FaultKind::Died { replica: id }, text.clone());
        self.output.observer.note_death(replica, death);
        self.states.note_death(replica, text);
    }

    /// Records that a replica did not exit when it was stopped for a restart, and had to be killed.
    fn note_ignored_sigterm(&mut self, replica: usize) {
        if !self.states.is_restarting(replica) {
            return;
        }
        let id = self.roster.replica(replica);
        self.output.note(format!("replica {id} did not exit on SIGTERM, and was killed"));
        let now = self.output.now;
        self.output.observer.note_ignored_sigterm(replica, now);
    }
}

#[cfg(test)]
mod tests;
