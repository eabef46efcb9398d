//! The cluster for scripted tests. It writes a transcript of what happens.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

use leasekv::consensus::log::Log;
use leasekv::consensus::{Consensus, Index, RoleName, Term, Time};
use leasekv::id::Id;

use crate::cluster::{Clock, Cluster, Event, Step};
use crate::info_log;
use crate::machine::Machine;

/// The delay of a message, unless the script sets another one.
pub(crate) const HOP: Duration = Duration::from_micros(100);

pub(crate) struct Harness<M: Machine> {
    pub(crate) cluster: Cluster<M>,
    last_states: BTreeMap<Id, RaftState>,
    losses: Rc<RefCell<Losses>>,
    delay_rules: Rc<RefCell<DelayRules>>,
    /// The number of messages of each type since the test script last printed them with its command `count`.
    counts: BTreeMap<&'static str, usize>,
    pub(crate) shows_messages: bool,
    transcript: String,
}

/// The test script's rules for dropping messages.
#[derive(Default)]
struct Losses {
    /// How many upcoming messages to drop on each link, keyed by sender and receiver.
    next: BTreeMap<(Id, Id), usize>,
    /// The period of regular message loss: 10 drops every tenth message, and 0 drops none.
    every: usize,
    /// The number of messages since the last periodic drop.
    since: usize,
}

impl Losses {
    fn loses(&mut self, from: Id, to: Id) -> bool {
        if let Some(left) = self.next.get_mut(&(from, to)).filter(|left| **left > 0) {
            *left -= 1;
            return true;
        }
        self.since += 1;
        let is_turn = self.since == self.every;
        if is_turn {
            self.since = 0;
        }
        is_turn
    }

    /// Whether the script's output lists each lost message.
    fn are_logged(&self) -> bool {
        self.every == 0
    }
}

/// The message delays that a test script has set for each link: `(sender, receiver)` maps to `(count, delays)`. Each of
/// the next `count` messages is delivered once per delay, so two delays make a duplicate.
type DelayRules = BTreeMap<(Id, Id), (usize, Vec<Duration>)>;

fn delivery_delays(delay_rules: &mut DelayRules, from: Id, to: Id) -> Vec<Duration> {
    match delay_rules.get_mut(&(from, to)) {
        Some((left, copies)) if *left > 0 => {
            *left -= 1;
            copies.clone()
        }
        _ => vec![HOP],
    }
}

#[derive(Clone, PartialEq)]
struct RaftState {
    role: RoleName,
    term: Term,
    leader: Option<Id>,
    commit: Index,
}

impl RaftState {
    fn of<M: Machine>(machine: &M) -> RaftState {
        let consensus = machine.consensus();
        RaftState {
            role: consensus.role(),
            term: consensus.term(),
            leader: consensus.leader(),
            commit: consensus.log().commit_index(),
        }
    }
}

impl<M: Machine> Harness<M> {
    pub(crate) fn new(size: u16, options: &M::Options) -> Harness<M> {
        info_log::capture(false);
        // Start the clocks far apart, to expose any code that compares times from different replicas.
        let clock = |number: u16| Clock { start: Duration::from_secs((u64::from(number) + 1) * 1000), drift_ppm: 0 };
        let clocks: Vec<Clock> = (0..size).map(clock).collect();
        let delay_rules = Rc::new(RefCell::new(DelayRules::new()));
        let network_model = Rc::clone(&delay_rules);
        let network_model = Box::new(move |from, to| delivery_delays(&mut network_model.borrow_mut(), from, to));
        let cluster = Cluster::new(&clocks, options, network_model);
        let last_states = cluster.nodes.iter();
        Harness {
            last_states: last_states.map(|(&id, node)| (id, RaftState::of(&node.machine))).collect(),
            cluster,
            losses: Rc::default(),
            delay_rules,
            counts: BTreeMap::new(),
            shows_messages: false,
            transcript: String::new(),
        }
    }

    /// Returns the transcript written since the last call.
    pub(crate) fn take_transcript(&mut self) -> String {
        std::mem::take(&mut self.transcript)
    }

    pub(crate) fn record(&mut self, event: &str) {
        let ms = self.cluster.now.as_micros() as f64 / 1e3;
        writeln!(self.transcript, "{ms:.1}ms {event}").expect("memory");
    }

    /// Runs `action` without recording any text.
    pub(crate) fn quietly(&mut self, action: impl FnOnce(&mut Self)) {
        let text = std::mem::take(&mut self.transcript);
        action(self);
        self.transcript = text;
    }

    /// Runs the cluster for `duration`, and writes state changes and answers to the transcript.
    pub(crate) fn run(&mut self, duration: Duration, format_answer: &mut dyn FnMut(&M::Answer) -> String) {
        let end = self.cluster.now + duration;
        loop {
            let (losses, shows) = (Rc::clone(&self.losses), self.shows_messages);
            let mut arrivals = Vec::new();
            let step = self.cluster.next(end, &mut |now, from, to, peer_message| {
                let mut losses = losses.borrow_mut();
                let is_lost = losses.loses(from, to);
                if is_lost && losses.are_logged() || shows {
                    let word = if is_lost { "LOST " } else { "" };
                    let ms = now.as_micros() as f64 / 1e3;
                    arrivals.push(format!("{ms:.1}ms {from} → {to} {word}{peer_message}"));
                }
                !is_lost
            });
            for (at, id, number) in std::mem::take(&mut self.cluster.synced) {
                let ms = at.as_micros() as f64 / 1e3;
                arrivals.push(format!("{ms:.1}ms {id} has write {number} on its disk"));
            }
            for arrival in arrivals {
                writeln!(self.transcript, "{arrival}").expect("memory");
            }
            match step {
                Some(step) => self.observe(step, format_answer),
                None => return,
            }
        }
    }

    /// Advances the clock of replica `id` to its next deadline, so that its timer fires.
    pub(crate) fn time_out(&mut self, id: Id, format_answer: &mut dyn FnMut(&M::Answer) -> String) {
        self.cluster.time_out(id);
        let step = self.cluster.advance(id);
        self.observe(step, format_answer);
    }

    /// Schedules `call` on replica `id` without any delay. The next [`run`](Self::run) executes it.
    pub(crate) fn schedule_call(&mut self, id: Id, call: impl FnOnce(&mut M, Time) + 'static) {
        let event = Event::Call(Box::new(call));
        self.cluster.schedule(Duration::ZERO, id, event);
    }

    /// Injects a forged message that appears to come from replica `from`.
    pub(crate) fn forge(&mut self, from: Id, to: Id, peer_message: M::PeerMessage) {
        let event = Event::Peer { from, peer_message };
        self.cluster.schedule(Duration::ZERO, to, event);
    }

    pub(crate) fn lose(&mut self, from: Id, to: Id, count: usize) {
        self.losses.borrow_mut().next.insert((from, to), count);
    }

    pub(crate) fn lose_every(&mut self, every: usize) {
        let mut losses = self.losses.borrow_mut();
        (losses.every, losses.since) = (every, 0);
    }

    /// Delays or duplicates the next `count` messages on a link. Each is delivered once for every delay in `copies`.
    pub(crate) fn set_delays(&mut self, from: Id, to: Id, count: usize, copies: Vec<Duration>) {
        self.delay_rules.borrow_mut().insert((from, to), (count, copies));
    }

    pub(crate) fn kill(&mut self, id: Id) {
        self.cluster.node(id).alive = false;
        self.record(&format!("{id} is killed"));
    }

    pub(crate) fn forget(&mut self, id: Id) {
        self.cluster.restart_without_memory(id);
        let seen = RaftState::of(&self.cluster.nodes[&id].machine);
        self.last_states.insert(id, seen);
        self.record(&format!("{id} starts again without its memory"));
    }

    pub(crate) fn crash(&mut self, id: Id, parts: usize) {
        self.cluster.crash(id, parts);
        self.record(&format!("{id} crashes"));
    }

    pub(crate) fn restart(&mut self, id: Id) {
        self.cluster.restart(id);
        let seen = RaftState::of(&self.cluster.nodes[&id].machine);
        self.last_states.insert(id, seen);
        self.record(&format!("{id} starts again with its disk"));
    }

    pub(crate) fn pause(&mut self, id: Id) {
        self.cluster.pause(id);
        self.record(&format!("{id} stands still"));
    }

    pub(crate) fn resume(&mut self, id: Id) {
        self.cluster.resume(id);
        self.record(&format!("{id} goes on"));
    }

    pub(crate) fn cut_incoming(&mut self, id: Id) {
        self.cluster.cut_incoming(id);
        self.record(&format!("nothing reaches {id}"));
    }

    pub(crate) fn cut(&mut self, from: Id, to: Id) {
        self.cluster.cut_links.insert((from, to));
        self.record(&format!("nothing from {from} reaches {to}"));
    }

    pub(crate) fn partition(&mut self, group: &[Id]) {
        self.cluster.partition(group);
        let names: Vec<String> = group.iter().map(Id::to_string).collect();
        self.record(&format!("partition: {} | the others", names.join(" ")));
    }

    pub(crate) fn heal(&mut self) {
        self.cluster.cut_links.clear();
        self.record("healed");
    }

    /// Records how many messages of each type were sent since the last `count` command.
    pub(crate) fn count(&mut self) {
        let counts: Vec<String> =
            std::mem::take(&mut self.counts).iter().map(|(kind, count)| format!("{kind}={count}")).collect();
        writeln!(self.transcript, "{}", counts.join(" ")).expect("memory");
    }

    /// Writes the state of every replica to the transcript. `more` returns extra text for each one.
    pub(crate) fn status(&mut self, more: impl Fn(&M) -> String) {
        for (id, node) in &self.cluster.nodes {
            if !node.alive {
                writeln!(self.transcript, "{id} dead").expect("memory");
                continue;
            }
            let consensus = node.machine.consensus();
            let now = node.clock.reading_at(self.cluster.now);
            let mut line = status(*id, consensus, now);
            if node.machine.doubts_from().is_some_and(|from| now >= from) {
                line.push_str(" doubt");
            }
            writeln!(self.transcript, "{line}{}", more(&node.machine)).expect("memory");
        }
    }

    /// Writes a replica's state changes to the transcript, and sends its messages.
    fn observe(&mut self, step: Step<M>, format_answer: &mut dyn FnMut(&M::Answer) -> String) {
        let id = step.id;
        let seen = RaftState::of(&self.cluster.nodes[&id].machine);
        let before = self.last_states.insert(id, seen.clone());
        let before = before.expect("a member");
        if (before.role, before.term, before.leader) != (seen.role, seen.term, seen.leader) {
            let role = match (seen.role, seen.leader) {
                (RoleName::Follower, Some(leader)) => format!("Follower of {leader}"),
                (role, _) => format!("{role:?}"),
            };
            self.record(&format!("{id} {role} term={}", seen.term));
        }
        if before.commit != seen.commit {
            self.record(&format!("{id} commit={}", seen.commit));
        }
        for line in info_log::take() {
            self.record(&format!("{id} logs: {line}"));
        }
        for answer in &step.outputs.answers {
            let answer = format_answer(answer);
            self.record(&format!("{id} {answer}"));
        }
        for (_, peer_message) in &step.outputs.peer_messages {
            *self.counts.entry(M::kind(peer_message)).or_default() += 1;
        }
        self.cluster.send(id, step.outputs.peer_messages);
    }
}

/// Describes a replica's state for the transcript. The remaining lease time is computed as of `now`.
fn status<C: leasekv::consensus::Command>(id: Id, consensus: &Consensus<C>, now: Time) -> String {
    let log = consensus.log();
    let leader = consensus.leader().map_or("none".to_owned(), |id| id.to_string());
    let mut text = format!(
        "{id} {:?} term={} leader={leader} log=[{}] commit={}",
        consensus.role(),
        consensus.term(),
        terms(log),
        log.commit_index()
    );
    let lease = consensus.lease_left().unwrap_or_default();
    let lease = lease.saturating_sub(now.since(consensus.now()));
    if !lease.is_zero() {
        write!(text, " lease={lease:?}").expect("memory");
    }
    text
}

/// Formats a log as the terms of its entries, such as `1 1 2×30`. If there is a snapshot, its last entry comes first.
fn terms<C>(log: &Log<C>) -> String {
    const MANY: usize = 20;
    let terms: Vec<Term> = log.entries().map(|(_, entry)| entry.term).collect();
    let runs = terms.chunk_by(|one, other| one == other);
    let runs = runs.map(|run| match run.len() {
        many @ MANY.. => format!("{}×{many}", run[0]),
        _ => run.iter().map(Term::to_string).collect::<Vec<_>>().join(" "),
    });
    let covered = Some(log.base()).filter(|base| base.index > Index::ZERO);
    let covered = covered.map(|base| format!("through {base} in a snapshot"));
    covered.into_iter().chain(runs).collect::<Vec<_>>().join(" ")
}
