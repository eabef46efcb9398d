//! Collects observations that help to explain why a run went as it did.
//!
//! The simulation reports everything that it does to the observer, which keeps counts and examples. The observer
//! decides nothing, so a run is the same with and without it.

use std::time::Duration;

use rustc_hash::FxHashMap;

use super::client::WrongGet;
use super::put_tracker::PutTracker;
use crate::protocol::message::{AnswerKind, ClientRequest, Mid, Op};
use crate::protocol::roster::Roster;
use crate::record::exchange::{Exchange, Request};
use crate::record::journal::Fate;
use crate::record::observed::{
    BUSY_PERIOD, DEATH_GRACE_PERIOD, Death, Deposed, Duplicate, EarlyAnswer, MAX_HOPS, MessageTypeCounts, Misdirected,
    Observed, ObservedReplica, Phase, Redirected, SkippedFault, TwoLeaders, Unanswered, WrongValue, push_example,
};
use leasekv::id::Id;

/// The largest number of message types that are counted separately. All others are counted as [`OTHER_TYPES`].
const MAX_TYPES: usize = 50;
/// The longest name of a message type, in bytes. Longer ones are counted as [`OTHER_TYPES`].
const MAX_TYPE_BYTES: usize = 160;
/// The label in the message statistics for all message types that are not counted separately.
const OTHER_TYPES: &str = "(other)";
/// The grace period after a fault. Leader changes are normal during this time, and are not reported.
const FAULT_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The observer reports two simultaneous leaders if their claims to lead alternate (A, B, A) within this time.
const TWO_LEADERS_WINDOW: Duration = Duration::from_secs(1);
/// The messages-per-second histogram covers this many seconds. All later messages share one extra bucket.
const MAX_SECONDS: usize = 10_000;

/// Collects the observations of a run.
#[derive(Debug)]
pub(crate) struct Observer {
    roster: Roster,
    observed: Observed,
    /// The requests that clients have sent, by message ID. A request stays here after its `ok`, so that a duplicate
    /// answer can be matched to it.
    attempts: FxHashMap<Mid, Attempt>,
    /// For each request, how often it was redirected, and its latest redirects.
    redirected: Vec<Redirected>,
    /// For each unacknowledged put, the replicas that it may have reached so far.
    puts: PutTracker,
    /// The replica that claimed the leadership most recently.
    last_claimant: Option<usize>,
    last_fault: Duration,
    paused: Vec<bool>,
    last_client_activity: Option<Duration>,
}

/// One transmission of a client's request, and what became of it.
#[derive(Debug)]
struct Attempt {
    time: Duration,
    request: u32,
    op: Op,
    to: Option<usize>,
    fate: Fate,
    answered: Option<(Duration, Id)>,
}

/// The state of the cluster at the moment when a message is sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterState {
    /// Whether the network is partitioned, or a link is cut.
    pub is_partitioned: bool,
    /// Whether the simulator knows of a leader, and that leader is alive.
    pub has_leader: bool,
}

impl Observer {
    pub(crate) fn new(roster: Roster) -> Observer {
        let replicas = roster.replicas();
        let ids = (0..replicas).map(|at| roster.replica(at));
        Observer {
            observed: Observed { replicas: ids.map(ObservedReplica::new).collect(), ..Observed::default() },
            roster,
            attempts: FxHashMap::default(),
            redirected: Vec::new(),
            puts: PutTracker::default(),
            last_claimant: None,
            last_fault: Duration::ZERO,
            paused: vec![false; replicas],
            last_client_activity: None,
        }
    }

    /// Keeps the contents of messages and requests from now on.
    pub(crate) fn keep_exchange(&mut self) {
        self.observed.exchange = Some(Exchange::default());
    }

    /// Records the text of a message between replicas.
    pub(crate) fn note_datagram(&mut self, (from, to): (usize, usize), fate: Fate, bytes: &[u8], now: Duration) {
        let ends = (self.roster.replica(from), self.roster.replica(to));
        self.observed.exchange.take_if(|exchange| !exchange.add_datagram(now, ends, fate, bytes));
    }

    /// Records the key and the value of a request. Call this before [`Observer::note_request`].
    pub(crate) fn note_contents(&mut self, number: u32, request: &ClientRequest, now: Duration) {
        if let Some(exchange) = &mut self.observed.exchange {
            exchange.add_request(now, number, request);
        }
    }

    /// Records the value that completed a get, and the leader that the answer named.
    pub(crate) fn note_result(&mut self, mid: &str, leader: Id, value: &str) {
        if self.observed.exchange.is_some()
            && let Some(attempt) = Mid::parse(mid).and_then(|mid| self.attempts.get(&mid))
        {
            self.update_request(attempt.request, |it| it.result = Some((leader, value.to_owned())));
        }
    }

    fn update_request(&mut self, number: u32, update: impl FnOnce(&mut Request)) {
        if let Some(request) = self.observed.exchange.as_mut().and_then(|it| it.requests.get_mut(number as usize)) {
            update(request);
        }
    }

    pub(crate) fn note_fault(&mut self, now: Duration) {
        self.last_fault = now;
    }

    pub(super) fn last_put(&self) -> Option<Duration> {
        self.observed.last_put
    }

    pub(super) fn note_skipped_fault(&mut self, fault: SkippedFault) {
        self.observed.skipped_faults.add(fault);
    }

    pub(crate) fn set_paused(&mut self, replica: usize, paused: bool) {
        self.paused[replica] = paused;
    }

    pub(crate) fn note_hello(&mut self, replica: usize, now: Duration) {
        self.observed.replicas[replica].hello.get_or_insert(now);
    }

    /// Records that a replica sends a message before it has sent its `hello`. `why` describes the message.
    pub(crate) fn note_missing_hello(&mut self, replica: usize, why: String) {
        let seen = &mut self.observed.replicas[replica];
        seen.instead_of_hello.get_or_insert(why);
    }

    /// Handles a message that a replica addressed to itself. Records it only if it is an answer such as `ok`, because
    /// that was probably meant for a client.
    pub(crate) fn note_self_addressed(&mut self, replica: usize, kind: &str, now: Duration) {
        if AnswerKind::ALL.iter().any(|it| it.name() == kind) {
            self.observed.misdirected.get_or_insert(Misdirected {
                time: now,
                by: self.roster.replica(replica),
                kind: kind.to_owned(),
            });
        }
    }

    /// Records that `by` sent a message to `replica` before that replica had announced itself with `hello`.
    pub(crate) fn note_contact_before_hello(&mut self, replica: usize, by: Id, now: Duration) {
        let first = &mut self.observed.replicas[replica].contacted_before_hello;
        first.get_or_insert((now, by));
    }

    /// Records that the simulator killed a replica on purpose, as one of the config's faults.
    pub(crate) fn note_kill(&mut self, replica: usize, now: Duration) {
        self.observed.replicas[replica].killed.get_or_insert(now);
    }

    /// Records that a replica restarts after the simulator killed it on purpose. The replica must send `hello` again.
    pub(crate) fn note_restart(&mut self, replica: usize, now: Duration) {
        let seen = &mut self.observed.replicas[replica];
        (seen.started, seen.hello, seen.killed) = (now, None, None);
    }

    /// Records that a replica had to be killed because it did not exit when asked to.
    pub(crate) fn note_ignored_sigterm(&mut self, replica: usize, now: Duration) {
        let stubborn = &mut self.observed.replicas[replica].ignored_sigterm;
        stubborn.get_or_insert(now);
    }

    /// Records the unplanned death of a replica. Only its first death is kept.
    pub(crate) fn note_death(&mut self, replica: usize, death: Death) {
        self.observed.replicas[replica].death.get_or_insert(death);
    }

    /// Records the last lines of a dead replica's stderr.
    pub(crate) fn note_stderr_tail(&mut self, replica: usize, lines: &[String]) {
        if let Some(death) = &mut self.observed.replicas[replica].death {
            death.stderr_tail = lines.to_vec();
        }
    }

    /// Records that replica `from` sends `count` messages of type `kind` to other replicas. `leader` is the replica
    /// that these messages name as the leader.
    pub(crate) fn note_sent(
        &mut self,
        (from, leader): (usize, Id),
        kind: &str,
        count: u64,
        now: Duration,
        cluster: ClusterState,
    ) {
        let busy = self.last_client_activity.is_some_and(|last| now <= last + BUSY_PERIOD);
        let phase = match cluster {
            ClusterState { is_partitioned: true, .. } => Phase::Partition,
            ClusterState { has_leader: false, .. } => Phase::Election,
            _ if busy => Phase::Steady,
            _ => Phase::Idle,
        };
        let seen = self.counts_for(kind);
        seen.phases[phase as usize] += count;
        seen.senders[from] += count;
        let second = (now.as_secs() as usize).min(MAX_SECONDS);
        if self.observed.per_second.len() <= second {
            self.observed.per_second.resize(second + 1, 0);
        }
        self.observed.per_second[second] += count;
        self.note_leader(from, leader, now, cluster.is_partitioned);
        self.observed.replicas[from].last_message = Some(now);
    }

    fn counts_for(&mut self, kind: &str) -> &mut MessageTypeCounts {
        let types = &mut self.observed.types;
        let position = |types: &[MessageTypeCounts], kind: &str| types.iter().position(|it| it.kind == kind);
        let known = position(types, kind);
        let kind = match known {
            None if types.len() >= MAX_TYPES || kind.len() > MAX_TYPE_BYTES => OTHER_TYPES,
            _ => kind,
        };
        let at = known.or_else(|| position(types, kind)).unwrap_or(types.len());
        if at == types.len() {
            types.push(MessageTypeCounts {
                kind: kind.to_owned(),
                senders: vec![0; self.roster.replicas()],
                ..MessageTypeCounts::default()
            });
        }
        &mut types[at]
    }

    /// Records a claim to leadership: a message that names its own sender as `leader`. Uses these claims to detect
    /// leader changes and simultaneous leaders.
    fn note_leader(&mut self, from: usize, leader: Id, now: Duration, split: bool) {
        let own = self.roster.replica(from);
        if leader != own {
            return;
        }
        let undisturbed = !split && now >= self.last_fault + FAULT_GRACE_PERIOD;
        if let Some(before) = self.last_claimant.filter(|&before| before != from)
            && undisturbed
        {
            let id = self.roster.replica(before);
            let seen = &self.observed.replicas[before];
            let alive = seen.death.is_none() && seen.killed.is_none() && !self.paused[before];
            let silence = now.saturating_sub(seen.last_leader_claim.unwrap_or_default());
            // The sender claims to lead, but the previous claim came from another replica. Usually that is a change of
            // leader. If the claims went "sender, other, sender" within a short time, report two simultaneous leaders.
            let recent = |time: Option<Duration>| time.is_some_and(|at| now < at + TWO_LEADERS_WINDOW);
            if alive && recent(self.observed.replicas[from].last_leader_claim) && recent(seen.last_leader_claim) {
                self.observed.two_leaders.add(TwoLeaders { time: now, one: own, other: id });
            } else if alive {
                self.observed.deposed.add(Deposed { time: now, from: id, to: own, silence });
            }
        }
        self.last_claimant = Some(from);
        self.observed.replicas[from].last_leader_claim = Some(now);
    }

    /// Records that the network lets a message from one replica through to another. It may arrive later.
    pub(crate) fn note_forwarded(&mut self, from: usize, to: usize) {
        self.puts.note_message(from, to);
    }

    /// Records that a client sends or resends a request. `fate` says what became of the message.
    pub(crate) fn note_request(
        &mut self,
        (mid, request, op): (Mid, u32, Op),
        to: Option<usize>,
        fate: Fate,
        now: Duration,
    ) {
        self.last_client_activity = Some(now);
        if let Some(to) = to.filter(|_| fate == Fate::UnderWay) {
            self.observed.replicas[to].requests += 1;
            let id = self.roster.replica(to);
            self.update_request(request, |it| (it.received, it.is_refused) = (Some((now, id)), false));
            if op == Op::Put {
                self.puts.note_request(request, to, self.roster.replicas());
            }
        }
        let attempt = Attempt { time: now, request, op, to, fate, answered: None };
        self.attempts.insert(mid, attempt);
    }

    /// Records that `replica` was killed in the turn in which the attempt `mid` was sent to it, and so did not get it.
    pub(super) fn note_doomed(&mut self, mid: Mid, replica: usize) {
        let is_open = |attempt: &&mut Attempt| attempt.fate == Fate::UnderWay && attempt.answered.is_none();
        if let Some(attempt) = self.attempts.get_mut(&mid).filter(is_open) {
            attempt.fate = Fate::Dead;
            let number = attempt.request;
            self.observed.replicas[replica].requests -= 1;
            self.update_request(number, |request| request.received = None);
        }
    }

    pub(super) fn note_still_held(&mut self, mid: Mid, now: Duration) {
        if let Some(number) = self.attempts.get(&mid).map(|attempt| attempt.request) {
            self.update_request(number, |request| request.received = request.received.map(|(_, id)| (now, id)));
        }
    }

    /// Records that a replica answers with `ok`.
    pub(crate) fn note_ok(&mut self, by: usize, mid: &str, now: Duration) {
        self.note_answer(by, now);
        let id = self.roster.replica(by);
        let Some(attempt) = Mid::parse(mid).and_then(|mid| self.attempts.get_mut(&mid)) else {
            return;
        };
        attempt.answered = Some((now, id));
        let (request, op) = (attempt.request, attempt.op);
        self.update_request(request, |it| it.ok = Some((now, id)));
        if let Some(exchange) = &mut self.observed.exchange {
            exchange.ok_mids.insert(request, mid.to_owned());
        }
        if op != Op::Put {
            return;
        }
        self.observed.last_put = Some(now);
        let Some(had) = self.puts.acknowledge(request, by) else {
            return;
        };
        let replicas = self.roster.replicas();
        if (had.count_ones() as usize) <= replicas / 2 {
            let had = (0..replicas).filter(|at| had >> at & 1 == 1);
            self.observed.early_answers.add(EarlyAnswer {
                time: now,
                by: id,
                request,
                holders: had.map(|at| self.roster.replica(at)).collect(),
            });
        }
    }

    /// Records that replica `by` answered a get with a wrong value, and gave `named_leader` as its leader. `is_first`
    /// says whether this is the run's first incorrect message or value.
    pub(crate) fn note_wrong_value(
        &mut self,
        (by, named_leader): (usize, Id),
        wrong: WrongGet,
        now: Duration,
        is_first: bool,
    ) {
        if self.observed.wrong_value.is_some() {
            return;
        }
        let WrongGet { request, origin, expected_put } = wrong;
        let mut attempts = self.attempts.values().filter(|it| it.request == expected_put);
        self.observed.wrong_value = Some(WrongValue {
            time: now,
            by: self.roster.replica(by),
            request,
            origin,
            expected_put,
            acknowledged: attempts.find_map(|it| it.answered),
            named_leader,
            leader: self.last_claimant.map(|at| self.roster.replica(at)),
            is_first,
        });
    }

    pub(crate) fn note_duplicate(&mut self, by: usize, mid: &str, now: Duration) {
        self.note_answer(by, now);
        let known = Mid::parse(mid).and_then(|mid| Some((mid, self.attempts.get(&mid)?)));
        if let Some((mid, attempt)) = known
            && let Some(first) = attempt.answered
        {
            let duplicate = Duplicate {
                time: now,
                by: self.roster.replica(by),
                first,
                request: attempt.request,
                mid,
                op: attempt.op,
            };
            push_example(&mut self.observed.duplicates, duplicate);
        }
    }

    /// Records that a replica answers a client with `redirect` or `fail`. `to` is the target of a redirect.
    pub(crate) fn note_refusal(&mut self, by: usize, mid: &str, to: Option<Id>, now: Duration) {
        self.note_answer(by, now);
        let attempt = Mid::parse(mid).and_then(|mid| self.attempts.remove(&mid));
        let Some(attempt) = attempt else {
            return;
        };
        let by = self.roster.replica(by);
        self.update_request(attempt.request, |it| it.is_refused = true);
        let Some(to) = to else {
            return self.update_request(attempt.request, |it| {
                it.fails += 1;
                it.first_fail.get_or_insert((now, by));
            });
        };
        let target = self.roster.replica_index(to);
        // If the redirect does not point to a replica, record its target as unknown.
        let to = target.map_or(Id::UNKNOWN, |at| self.roster.replica(at));
        let dead = target.and_then(|at| self.observed.replicas[at].down_since());
        let redirects = self.observed.redirects.entry((by, to)).or_default();
        redirects.count += 1;
        if dead.is_some_and(|since| now >= since + DEATH_GRACE_PERIOD) {
            redirects.to_dead += 1;
            redirects.first_to_dead.get_or_insert((now, attempt.request));
        }
        let position = attempt.request as usize;
        if self.redirected.len() <= position {
            self.redirected.resize_with(position + 1, Redirected::default);
        }
        let all = &mut self.redirected[position];
        if all.count == 0 {
            (all.request, all.first) = (attempt.request, now);
        }
        all.count += 1;
        all.last = now;
        if all.hops.len() == MAX_HOPS {
            all.hops.remove(0);
        }
        all.hops.push((by, to));
    }

    fn note_answer(&mut self, by: usize, now: Duration) {
        self.last_client_activity = Some(now);
        let seen = &mut self.observed.replicas[by];
        seen.answers += 1;
        seen.last_answer = Some(now);
    }

    /// Records that a replica is cut off from the majority at the end of the run.
    pub(crate) fn note_cut_off(&mut self, replica: usize) {
        self.observed.replicas[replica].cut_off = true;
    }

    /// Returns all observations. `unended` lists the leader kills from which the cluster never recovered, as
    /// `(time, killed leader)`.
    pub(crate) fn into_observed(mut self, unended: Vec<(Duration, Id)>) -> Observed {
        let open = self.attempts.iter().filter(|(_, it)| it.answered.is_none());
        let mut open: Vec<Unanswered> = open
            .map(|(mid, asked)| Unanswered {
                time: asked.time,
                request: asked.request,
                mid: *mid,
                op: asked.op,
                to: asked.to.map(|to| self.roster.replica(to)),
                fate: asked.fate,
            })
            .collect();
        open.sort_unstable_by_key(|it| (it.time, it.request));
        self.observed.unanswered = open;
        self.observed.unended_outages = unended;
        let worst = self.redirected.into_iter().max_by_key(|it| it.count);
        self.observed.most_redirected = worst.filter(|it| it.count > 0);
        self.observed
    }
}
