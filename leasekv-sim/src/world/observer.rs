//! Collects observations that help to explain why a run went as it did.
//!
//! The simulation reports everything that it does to the observer, which keeps counts and examples. The observer
//! decides nothing, so a run is the same with and without it.

use std::time::Duration;

use rustc_hash::FxHashMap;

use super::client::WrongGet;
use super::informed::Puts;
use crate::protocol::message::{AnswerKind, Mid, Op};
use crate::protocol::roster::Roster;
use crate::record::journal::Fate;
use crate::record::observed::{
    BUSY, Death, Deposed, Duplicate, EarlyAnswer, KNOWN_DEAD, MAX_EXAMPLES, MAX_HOPS, Misdirected,
    Observed, Phase, Redirected, SeenReplica, SeenType, TwoLeaders, Unanswered, WrongValue, push,
};
use leasekv::id::Id;

/// The largest number of message types that are counted separately. All others are counted as [`OTHER`].
const MAX_TYPES: usize = 50;
/// The longest name of a message type, in bytes. Longer ones are counted as [`OTHER`].
const MAX_TYPE_BYTES: usize = 160;
/// The label in the message statistics for all message types that are not counted separately.
const OTHER: &str = "(other)";
/// The grace period after a fault. Leader changes are normal during this time, and are not reported.
const SETTLING: Duration = Duration::from_secs(2);
/// The observer reports two simultaneous leaders if their claims to lead alternate (A, B, A) within this time.
const IN_TURNS: Duration = Duration::from_secs(1);
/// The messages-per-second histogram covers this many seconds. All later messages share one extra bucket.
const MAX_SECONDS: usize = 10_000;

/// Collects the observations of a run.
#[derive(Debug)]
pub struct Observer {
    roster: Roster,
    seen: Observed,
    /// The requests that clients have sent, by message ID. A request stays here after its `ok`, so that a duplicate
    /// answer can be matched to it.
    asked: FxHashMap<Mid, Asked>,
    /// For each request, how often it was redirected, and its latest redirects.
    redirected: Vec<Redirected>,
    /// For each unacknowledged put, the replicas that it may have reached so far.
    puts: Puts,
    /// The replica that claimed the leadership most recently.
    leads: Option<usize>,
    disturbed: Duration,
    still: Vec<bool>,
    busy: Option<Duration>,
}

/// One transmission of a client's request, and what became of it.
#[derive(Debug)]
struct Asked {
    time: Duration,
    request: u32,
    op: Op,
    to: Option<usize>,
    fate: Fate,
    answered: Option<(Duration, Id)>,
}

/// The state of the cluster at the moment when a message is sent.
#[derive(Clone, Copy, Debug)]
pub struct Circumstance {
    /// Whether the network is partitioned, or a link is cut.
    pub split: bool,
    /// Whether the simulator knows of a leader, and that leader is alive.
    pub led: bool,
}

impl Observer {
    pub fn new(roster: Roster) -> Observer {
        let replicas = roster.replicas();
        let ids = (0..replicas).map(|at| roster.replica(at));
        Observer {
            seen: Observed {
                replicas: ids.map(SeenReplica::new).collect(),
                ..Observed::default()
            },
            roster,
            asked: FxHashMap::default(),
            redirected: Vec::new(),
            puts: Puts::default(),
            leads: None,
            disturbed: Duration::ZERO,
            still: vec![false; replicas],
            busy: None,
        }
    }

    pub fn disturb(&mut self, now: Duration) {
        self.disturbed = now;
    }

    pub fn stands_still(&mut self, replica: usize, still: bool) {
        self.still[replica] = still;
    }

    pub fn greet(&mut self, replica: usize, now: Duration) {
        self.seen.replicas[replica].hello.get_or_insert(now);
    }

    /// Records that a replica sends a message before it has sent its `hello`. `why` describes the message.
    pub fn no_greeting(&mut self, replica: usize, why: String) {
        let seen = &mut self.seen.replicas[replica];
        seen.no_greeting.get_or_insert(why);
    }

    /// Handles a message that a replica addressed to itself. Records it only if it is an answer such as `ok`, because
    /// that was probably meant for a client.
    pub fn speaks_to_itself(&mut self, replica: usize, kind: &str, now: Duration) {
        if AnswerKind::ALL.iter().any(|it| it.name() == kind) {
            self.seen.misdirected.get_or_insert(Misdirected {
                time: now,
                by: self.roster.replica(replica),
                kind: kind.to_owned(),
            });
        }
    }

    /// Records that `by` sent a message to `replica` before that replica had announced itself with `hello`.
    pub fn too_early(&mut self, replica: usize, by: Id, now: Duration) {
        let first = &mut self.seen.replicas[replica].too_early;
        first.get_or_insert((now, by));
    }

    /// Records that a planned event killed a replica.
    pub fn killed(&mut self, replica: usize, now: Duration) {
        self.seen.replicas[replica].killed.get_or_insert(now);
    }

    /// Records that a replica restarts after a planned kill. The replica must send `hello` again.
    pub fn started(&mut self, replica: usize, now: Duration) {
        let seen = &mut self.seen.replicas[replica];
        (seen.started, seen.hello, seen.killed) = (now, None, None);
    }

    /// Records that a replica had to be killed because it did not exit when asked to.
    pub fn had_to_be_killed(&mut self, replica: usize, now: Duration) {
        let stubborn = &mut self.seen.replicas[replica].stubborn;
        stubborn.get_or_insert(now);
    }

    /// Records the unplanned death of a replica. `closed` is `true` if the simulator killed it for sending an
    /// unreadable datagram, and `false` if it died by itself.
    pub fn died(&mut self, replica: usize, how: &str, closed: bool, now: Duration) {
        self.seen.replicas[replica].death.get_or_insert(Death {
            time: now,
            how: how.to_owned(),
            closed,
            last_words: Vec::new(),
        });
    }

    /// Records the last lines of a dead replica's stderr.
    pub fn last_words(&mut self, replica: usize, words: &[String]) {
        if let Some(death) = &mut self.seen.replicas[replica].death {
            death.last_words = words.to_vec();
        }
    }

    /// Records that replica `from` sends `count` messages of type `kind` to other replicas. `leader` is the replica
    /// that these messages name as the leader.
    pub fn sent(
        &mut self,
        (from, leader): (usize, Id),
        kind: &str,
        count: u64,
        now: Duration,
        circumstance: Circumstance,
    ) {
        let busy = self.busy.is_some_and(|last| now <= last + BUSY);
        let phase = match circumstance {
            Circumstance { split: true, .. } => Phase::Partition,
            Circumstance { led: false, .. } => Phase::Election,
            _ if busy => Phase::Steady,
            _ => Phase::Idle,
        };
        let seen = self.type_of(kind);
        seen.phases[phase as usize] += count;
        seen.senders[from] += count;
        let second = (now.as_secs() as usize).min(MAX_SECONDS);
        if self.seen.per_second.len() <= second {
            self.seen.per_second.resize(second + 1, 0);
        }
        self.seen.per_second[second] += count;
        self.note_leader(from, leader, now, circumstance.split);
        self.seen.replicas[from].last_message = Some(now);
    }

    fn type_of(&mut self, kind: &str) -> &mut SeenType {
        let types = &mut self.seen.types;
        let place = |types: &[SeenType], kind: &str| types.iter().position(|it| it.kind == kind);
        let known = place(types, kind);
        let kind = match known {
            None if types.len() >= MAX_TYPES || kind.len() > MAX_TYPE_BYTES => OTHER,
            _ => kind,
        };
        let at = known.or_else(|| place(types, kind)).unwrap_or(types.len());
        if at == types.len() {
            types.push(SeenType {
                kind: kind.to_owned(),
                senders: vec![0; self.roster.replicas()],
                ..SeenType::default()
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
        let settled = !split && now >= self.disturbed + SETTLING;
        if let Some(before) = self.leads.filter(|&before| before != from)
            && settled
        {
            let id = self.roster.replica(before);
            let seen = &self.seen.replicas[before];
            let alive = seen.death.is_none() && seen.killed.is_none() && !self.still[before];
            let silence = now.saturating_sub(seen.last_led.unwrap_or_default());
            // The sender is taking over from another leader. If both had already claimed to lead a moment ago, their
            // claims alternate, so report two simultaneous leaders.
            let recent = |time: Option<Duration>| time.is_some_and(|at| now < at + IN_TURNS);
            if alive && recent(self.seen.replicas[from].last_led) && recent(seen.last_led) {
                self.seen.two_leaders.add(TwoLeaders {
                    time: now,
                    one: own,
                    other: id,
                });
            } else if alive {
                self.seen.deposed.add(Deposed {
                    time: now,
                    from: id,
                    to: own,
                    silence,
                });
            }
        }
        self.leads = Some(from);
        self.seen.replicas[from].last_led = Some(now);
    }

    /// Records that the network lets a message from one replica through to another. It may arrive later.
    pub fn passed_on(&mut self, from: usize, to: usize) {
        self.puts.pass_on(from, to);
    }

    /// Records that a client sends or resends a request. `fate` says what became of the message.
    pub fn asks(
        &mut self,
        (mid, request, op): (Mid, u32, Op),
        to: Option<usize>,
        fate: Fate,
        now: Duration,
    ) {
        self.busy = Some(now);
        if let Some(to) = to.filter(|_| fate == Fate::UnderWay) {
            self.seen.replicas[to].requests += 1;
            if op == Op::Put {
                self.puts.ask(request, to, self.roster.replicas());
            }
        }
        let asked = Asked {
            time: now,
            request,
            op,
            to,
            fate,
            answered: None,
        };
        self.asked.insert(mid, asked);
    }

    /// Records that a replica answers with `ok`.
    pub fn completes(&mut self, by: usize, mid: &str, now: Duration) {
        self.answers(by, now);
        let id = self.roster.replica(by);
        let Some(asked) = Mid::read(mid).and_then(|mid| self.asked.get_mut(&mid)) else {
            return;
        };
        asked.answered = Some((now, id));
        if asked.op != Op::Put {
            return;
        }
        self.seen.last_put = Some(now);
        let request = asked.request;
        let Some(had) = self.puts.acknowledge(request, by) else {
            return;
        };
        let replicas = self.roster.replicas();
        if (had.count_ones() as usize) <= replicas / 2 {
            let had = (0..replicas).filter(|at| had >> at & 1 == 1);
            self.seen.early.add(EarlyAnswer {
                time: now,
                by: id,
                request,
                had: had.map(|at| self.roster.replica(at)).collect(),
            });
        }
    }

    /// Records that replica `by` answered a get with a wrong value, and gave `named` as its leader. `is_first` says
    /// whether this is the run's first incorrect message or value.
    pub fn wrong_value(
        &mut self,
        (by, named): (usize, Id),
        wrong: WrongGet,
        now: Duration,
        is_first: bool,
    ) {
        if self.seen.wrong_value.is_some() {
            return;
        }
        let WrongGet {
            request,
            origin,
            current,
        } = wrong;
        let mut attempts = self.asked.values().filter(|it| it.request == current);
        self.seen.wrong_value = Some(WrongValue {
            time: now,
            by: self.roster.replica(by),
            request,
            origin,
            current,
            acknowledged: attempts.find_map(|it| it.answered),
            named,
            leader: self.leads.map(|at| self.roster.replica(at)),
            is_first,
        });
    }

    pub fn duplicates(&mut self, by: usize, mid: &str, now: Duration) {
        self.answers(by, now);
        let known = Mid::read(mid).and_then(|mid| Some((mid, self.asked.get(&mid)?)));
        if let Some((mid, asked)) = known
            && let Some(first) = asked.answered
        {
            let duplicate = Duplicate {
                time: now,
                by: self.roster.replica(by),
                first,
                request: asked.request,
                mid,
                op: asked.op,
            };
            push(&mut self.seen.duplicates, duplicate);
        }
    }

    /// Records that a replica answers a client with `redirect` or `fail`. `to` is the target of a redirect.
    pub fn sends_away(&mut self, by: usize, mid: &str, to: Option<Id>, now: Duration) {
        self.answers(by, now);
        let asked = Mid::read(mid).and_then(|mid| self.asked.remove(&mid));
        let (Some(asked), Some(to)) = (asked, to) else {
            return;
        };
        let by = self.roster.replica(by);
        let target = self.roster.replica_index(to);
        // If the redirect does not point to a replica, record its target as unknown.
        let to = target.map_or(Id::UNKNOWN, |at| self.roster.replica(at));
        let dead = target.and_then(|at| {
            let seen = &self.seen.replicas[at];
            seen.killed.or(seen.death.as_ref().map(|death| death.time))
        });
        let redirects = self.seen.redirects.entry((by, to)).or_default();
        redirects.count += 1;
        if dead.is_some_and(|since| now >= since + KNOWN_DEAD) {
            redirects.to_the_dead += 1;
            redirects
                .first_to_the_dead
                .get_or_insert((now, asked.request));
        }
        let place = asked.request as usize;
        if self.redirected.len() <= place {
            self.redirected.resize_with(place + 1, Redirected::default);
        }
        let all = &mut self.redirected[place];
        if all.times == 0 {
            (all.request, all.first) = (asked.request, now);
        }
        all.times += 1;
        all.last = now;
        if all.hops.len() == MAX_HOPS {
            all.hops.remove(0);
        }
        all.hops.push((by, to));
    }

    fn answers(&mut self, by: usize, now: Duration) {
        self.busy = Some(now);
        let seen = &mut self.seen.replicas[by];
        seen.answers += 1;
        seen.last_answer = Some(now);
    }

    /// Records that a replica is cut off from the majority at the end of the run.
    pub fn ends_cut_off(&mut self, replica: usize) {
        self.seen.replicas[replica].cut_off = true;
    }

    /// Returns all observations. `unended` lists the leader kills from which the cluster never recovered, as
    /// `(time, killed leader)`.
    pub fn into_observed(mut self, unended: Vec<(Duration, Id)>) -> Observed {
        let open = self.asked.iter().filter(|(_, it)| it.answered.is_none());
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
        open.truncate(MAX_EXAMPLES);
        self.seen.unanswered = open;
        self.seen.unended_outages = unended;
        let worst = self.redirected.into_iter().max_by_key(|it| it.times);
        self.seen.most_redirected = worst.filter(|it| it.times > 0);
        self.seen
    }
}
