//! A state of the model checker: the replicas, the messages in flight, and the history needed to check invariants. A
//! state shares its unchanged parts with its predecessor.

mod disks;
mod election;
mod shown;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use leasekv::consensus::options::Storage;
use leasekv::consensus::{Body, Index, Time};
use leasekv::id::Id;
use leasekv::kv::{Command, Operation, Put, Request};
use leasekv::promises::{Broken, Promises, Step};
use leasekv::replica::{Options, Output, PeerMessage, Replica, View};

use super::action::{Action, Envelope, Kind};
use super::event::{self, Event};
use super::history::History;
use super::options::TICK;
use crate::disk::Disk;
use crate::machine::{Machine, submit};

const KEY: &str = "k";
const SEED: u64 = 7;

#[derive(Clone)]
pub(crate) struct State {
    nodes: Vec<Arc<Node>>,
    options: Arc<Options>,
    /// The messages in flight, sorted by hash. They can be delivered in any order.
    in_flight: Vec<(u64, Arc<Envelope>)>,
    /// The current time, if all replicas share one clock; `None` if each has its own.
    now: Option<Time>,
    /// The time on the shared clock at the start of the search; `None` if each replica has its own clock.
    began: Option<Time>,
    /// The replicas that are currently cut off from all other replicas.
    disconnected: Vec<Id>,
    /// The replicas with slow disks. On the others, writes are durable immediately.
    slow_disks: Vec<Id>,
    /// The replicas that have crashed at least once and recovered from disk.
    crashed: Vec<Id>,
    pub(crate) counts: Counts,
    promises: Arc<Promises>,
    promises_fingerprint: u64,
    pub(crate) history: History,
    /// The guarantee that was violated in the last step, if any.
    pub(crate) broken: Option<Broken>,
    /// The events in the last step. States that differ only in these events count as equal.
    pub(crate) events: Vec<Event>,
}

/// How often each kind of action has happened since the start of the search. The model limits these counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Counts {
    /// The number of timer events: timeouts, retries and heartbeats.
    pub(crate) timeouts: usize,
    pub(crate) elections: usize,
    pub(crate) duplicates: usize,
    pub(crate) puts: usize,
    pub(crate) gets: usize,
    pub(crate) wipes: usize,
    pub(crate) crashes: usize,
    /// The replicas that are or were cut off.
    pub(crate) ever_disconnected: Vec<Id>,
}

/// A replica and its disk, with a cached hash by which the model checker recognizes states that it has visited.
#[derive(Clone)]
struct Node {
    replica: Replica,
    /// The simulated disk. Unused if the replica keeps its state only in memory.
    disk: Disk<Command>,
    fingerprint: u64,
    /// The number of times that the replica was started.
    starts: u64,
}

impl Node {
    fn new(replica: Replica, disk: Disk<Command>, now: Time, starts: u64) -> Node {
        let mut hasher = DefaultHasher::new();
        replica.fingerprint(now, TICK, &mut hasher);
        disk.fingerprint(&mut hasher);
        Node { replica, disk, fingerprint: hasher.finish(), starts }
    }

    fn start(id: Id, size: u16, options: &Options, now: Time, starts: u64) -> Node {
        let peers: Vec<Id> = (0..size).map(Id).filter(|&peer| peer != id).collect();
        let replica = <Replica as Machine>::new(id, &peers, options, SEED + starts, now);
        Node::new(replica, Disk::default(), now, starts)
    }
}

enum Input {
    Peer(Arc<Envelope>),
    Request(Request),
    Durable(u64),
    Nothing,
}

impl State {
    /// The state of a cluster that has just started.
    pub(crate) fn new(size: u16, options: &Options, common_clock: bool) -> State {
        let now = Time::from_epoch(Duration::from_secs(1));
        let start = |id| Arc::new(Node::start(id, size, options, now, 1));
        let promises = match options.consensus.storage {
            Storage::Memory => Promises::new(usize::from(size)),
            Storage::Stable => Promises::with_disks(usize::from(size)),
        };
        State {
            nodes: (0..size).map(Id).map(start).collect(),
            options: Arc::new(options.clone()),
            in_flight: Vec::new(),
            now: common_clock.then_some(now),
            began: common_clock.then_some(now),
            disconnected: Vec::new(),
            slow_disks: Vec::new(),
            crashed: Vec::new(),
            counts: Counts::default(),
            promises_fingerprint: fingerprint(&promises),
            promises: Arc::new(promises),
            history: History::default(),
            broken: None,
            events: Vec::new(),
        }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = Id> + use<> {
        (0..self.nodes.len() as u16).map(Id)
    }

    fn node(&self, id: Id) -> &Node {
        &self.nodes[usize::from(id.0)]
    }

    pub(crate) fn view(&self, id: Id) -> View<'_> {
        self.node(id).replica.view()
    }

    pub(crate) fn views(&self) -> impl Iterator<Item = View<'_>> {
        self.nodes.iter().map(|node| node.replica.view())
    }

    pub(crate) fn in_flight(&self) -> impl Iterator<Item = &Arc<Envelope>> {
        self.in_flight.iter().map(|(_, envelope)| envelope)
    }

    pub(crate) fn is_disconnected(&self, id: Id) -> bool {
        self.disconnected.contains(&id)
    }

    /// The number of times that a replica has been started.
    pub(crate) fn starts(&self, id: Id) -> u64 {
        self.node(id).starts
    }

    pub(crate) fn has_common_clock(&self) -> bool {
        self.now.is_some()
    }

    /// The simulated time since the start of the search; zero if the replicas share no clock.
    pub(crate) fn elapsed(&self) -> Duration {
        self.now.zip(self.began).map_or(Duration::ZERO, |(now, began)| now.since(began))
    }

    /// Whether a replica's next timer can fire now. Always true if each replica has its own clock, because such a clock
    /// may run arbitrarily fast.
    pub(crate) fn is_due(&self, id: Id) -> bool {
        let deadline = Machine::deadline(&self.node(id).replica);
        self.now.is_none_or(|now| deadline <= now)
    }

    /// Makes this state the starting point of a search: drops all messages, and resets the counters.
    pub(crate) fn into_scene(mut self) -> State {
        assert_eq!(self.broken, None, "{self:?}");
        self.in_flight.clear();
        self.counts = Counts { ever_disconnected: self.disconnected.clone(), ..Counts::default() };
        self.began = self.now;
        self
    }

    pub(crate) fn with_in_flight(mut self, envelopes: Vec<Arc<Envelope>>) -> State {
        for envelope in envelopes {
            self.add_in_flight(envelope);
        }
        self
    }

    /// The next state after an action; `None` if the action is not possible.
    pub(crate) fn after(&self, action: &Action) -> Option<State> {
        let mut next = self.clone();
        next.events.clear();
        match action {
            Action::Deliver(envelope) => {
                next.lose(envelope);
                next.deliver(envelope);
            }
            Action::Duplicate(envelope) => {
                next.counts.duplicates += 1;
                next.deliver(envelope);
            }
            Action::Lose(envelopes) => envelopes.iter().for_each(|envelope| next.lose(envelope)),
            Action::Submit(kind, to) => next.submit(*kind, *to),
            Action::Wake(id) => {
                next.counts.timeouts += 1;
                next.wake(*id);
            }
            Action::WakeLate(id) => {
                next.counts.timeouts += 1;
                let time = next.time_at(*id) + 2 * TICK;
                next.call(*id, time, Input::Nothing);
            }
            Action::Elapse => next.elapse()?,
            Action::Elect(id, voters) => {
                next.counts.elections += 1;
                next.run_election(*id, voters)?;
            }
            Action::Disconnect(id) => {
                next.disconnected.push(*id);
                next.disconnected.sort_unstable();
                next.counts.ever_disconnected.push(*id);
                next.counts.ever_disconnected.sort_unstable();
                next.in_flight.retain(|(_, envelope)| envelope.to != *id);
            }
            Action::Reconnect(id) => next.disconnected.retain(|away| away != id),
            Action::Wipe(id) => next.wipe(*id),
            Action::Sync(id) => next.sync(*id),
            Action::Crash(id, parts) => next.crash(*id, *parts),
        }
        Some(next)
    }

    fn lose(&mut self, envelope: &Envelope) {
        self.in_flight.retain(|(_, other)| **other != *envelope);
    }

    fn deliver(&mut self, envelope: &Arc<Envelope>) {
        let to = envelope.to;
        self.call(to, self.time_at(to), Input::Peer(Arc::clone(envelope)));
    }

    fn wake(&mut self, id: Id) {
        let due = self.due_at(id).max(self.time_at(id));
        self.call(id, self.now.unwrap_or(due), Input::Nothing);
    }

    fn elapse(&mut self) -> Option<()> {
        let now = self.now?;
        let due = self.ids().map(|id| self.due_at(id));
        let then = due.filter(|&at| at > now).min()?;
        self.now = Some(then);
        for node in &mut self.nodes {
            let Node { replica, disk, starts, fingerprint: _ } = Node::clone(node);
            *node = Arc::new(Node::new(replica, disk, then, starts));
        }
        Some(())
    }

    fn wipe(&mut self, id: Id) {
        self.counts.wipes += 1;
        let (now, starts) = (self.time_at(id), self.node(id).starts + 1);
        let node = Node::start(id, self.nodes.len() as u16, &self.options, now, starts);
        self.nodes[usize::from(id.0)] = Arc::new(node);
        Arc::make_mut(&mut self.promises).note_state_lost(id);
        self.promises_fingerprint = fingerprint(&self.promises);
        self.events.push(Event::Forgot);
    }

    /// The current time for a replica: from the shared clock if there is one, and otherwise from its own.
    fn time_at(&self, id: Id) -> Time {
        self.now.unwrap_or_else(|| self.view(id).now())
    }

    /// The time of a replica's next deadline, rounded up to a multiple of `TICK`.
    fn due_at(&self, id: Id) -> Time {
        let tick = TICK.as_nanos() as u64;
        let deadline = Machine::deadline(&self.node(id).replica);
        let nanos = deadline.since_epoch().as_nanos() as u64;
        Time::from_epoch(Duration::from_nanos(nanos.next_multiple_of(tick)))
    }

    fn submit(&mut self, kind: Kind, to: Id) {
        let number = match kind {
            Kind::Put => {
                self.counts.puts += 1;
                self.history.note_put()
            }
            Kind::Get => {
                self.counts.gets += 1;
                self.history.note_get()
            }
        };
        let request = Request {
            // Use a new client for each request. If a redirected client sent the same request again, the replica would
            // conclude that the leader is unreachable.
            client: Id(0x10 + number as u16),
            mid: number.to_string(),
            operation: match kind {
                Kind::Get => Operation::Get { key: KEY.into() },
                Kind::Put => Operation::Put { key: KEY.into(), value: number.to_string() },
            },
        };
        self.call(to, self.time_at(to), Input::Request(request));
    }

    /// Passes an input to a replica, and syncs the resulting writes unless the replica has a slow disk.
    fn call(&mut self, id: Id, now: Time, input: Input) {
        self.call_once(id, now, input);
        while !self.slow_disks.contains(&id) && self.unsynced_parts(id) > 0 && self.broken.is_none() {
            self.sync(id);
        }
    }

    /// Passes one input to a replica, checks all invariants, and handles the replica's outputs.
    fn call_once(&mut self, id: Id, now: Time, input: Input) {
        let Node { mut replica, mut disk, starts, fingerprint: _ } = self.node(id).clone();
        let outputs = catch_unwind(AssertUnwindSafe(|| {
            replica.reseed(SEED);
            match input {
                Input::Peer(envelope) => {
                    let (from, peer_message) = (envelope.from, envelope.peer_message.clone());
                    Machine::receive(&mut replica, now, from, peer_message);
                }
                Input::Request(request) => submit(&mut replica, now, request),
                Input::Durable(number) => Machine::durable(&mut replica, now, number),
                Input::Nothing => {}
            }
            Machine::advance(&mut replica, now).into_list()
        }));
        let outputs = match outputs {
            Ok(outputs) => outputs,
            Err(panic) => return self.broken = Some(panic_as_violation(panic.as_ref())),
        };
        let mut events = std::mem::take(&mut self.events);
        event::detect_events(self, &replica.view(), &outputs, &mut |event| events.push(event));
        self.events = events;
        if let Err(broken) = self.check(&replica.view(), &outputs)
            && !self.is_tolerated(&broken)
        {
            self.broken.get_or_insert(broken);
        }
        while let Some(write) = Machine::writes(&mut replica) {
            disk.start_write(Duration::ZERO, write);
        }
        self.nodes[usize::from(id.0)] = Arc::new(Node::new(replica, disk, now, starts));
        for output in outputs {
            if let Output::Send { to, peer_message } = output {
                self.send(id, to, peer_message);
            }
        }
    }

    /// Whether to tolerate a violated guarantee. A replica that loses its data forgets which puts it has answered, so
    /// duplicate answers are tolerated after such a loss.
    fn is_tolerated(&self, broken: &Broken) -> bool {
        let answers = ["one answer an attempt", "a second ok only after a take-over"];
        self.counts.wipes > 0 && answers.contains(&broken.promise)
    }

    fn check(&mut self, view: &View<'_>, outputs: &[Output]) -> Result<(), Broken> {
        // Lease expiry times are comparable only on a shared clock. Without one, leave them out of the check.
        let lease_end = view.lease_left().map(|left| view.now() + left);
        let lease_end = lease_end.filter(|_| self.now.is_some());
        let promises = Arc::make_mut(&mut self.promises);
        promises.check(&Step {
            time: self.now.unwrap_or(Time::ZERO).since_epoch(),
            view: *view,
            lease_end: lease_end.map(Time::since_epoch),
            outputs,
        })?;
        self.promises_fingerprint = fingerprint(promises);
        for output in outputs {
            if let Output::Answer(answer) = output {
                self.history.check_answer(view, answer)?;
            }
        }
        // Each replica tracks the log index up to which all puts have been answered. Check that index against the
        // answers that were really sent. Answers owed by a replica that has crashed are exempt.
        self.history.check_settled(view, &self.crashed)
    }

    fn send(&mut self, from: Id, to: Id, mut peer_message: PeerMessage) {
        if self.is_disconnected(from) || self.is_disconnected(to) {
            return;
        }
        // Real send times would multiply the model checker's states, so replace them:
        // - In an append, by the commit index. Followers compare send times to tell which of the leader's commit
        //   indices is the newest. A commit index never decreases, so it gives the same order.
        // - In a response, by zero. The leader uses the time only to measure round trips, which the model ignores.
        match &mut peer_message.message.body {
            Body::Append(append) => append.sent_at = Time::ZERO + Duration::from_nanos(append.commit.0),
            Body::AppendResponse(response) => response.sent_at = Time::ZERO,
            _ => {}
        }
        self.add_in_flight(Arc::new(Envelope { from, to, peer_message }));
    }

    fn add_in_flight(&mut self, envelope: Arc<Envelope>) {
        let mut hasher = DefaultHasher::new();
        envelope.hash(&mut hasher);
        let hash = hasher.finish();
        if let Err(position) = self.in_flight.binary_search_by_key(&hash, |(hash, _)| *hash) {
            self.in_flight.insert(position, (hash, envelope));
        }
    }
}

/// Turns a replica's panic, such as a failed assertion, into a violation for the model checker to report.
fn panic_as_violation(panic: &(dyn std::any::Any + Send)) -> Broken {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or(panic.downcast_ref::<&str>().copied());
    Broken { promise: "the core's own assertions", what: text.unwrap_or("?").to_owned() }
}

fn fingerprint(promises: &Promises) -> u64 {
    let mut hasher = DefaultHasher::new();
    promises.fingerprint(&mut hasher);
    hasher.finish()
}

/// The puts in a replica's log, with their indices.
pub(crate) fn puts<'a>(view: &View<'a>) -> impl Iterator<Item = (Index, &'a Put)> + use<'a> {
    let entries = view.log().entries();
    entries.filter_map(|(index, entry)| match entry.command() {
        Some(Command::Put(put)) => Some((index, &**put)),
        Some(Command::TakeOver(_)) | None => None,
    })
}

/// Converts a message ID back into the request number from which it was made.
pub(crate) fn request_number(mid: &str) -> usize {
    mid.parse().expect("as it was asked")
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for node in &self.nodes {
            node.fingerprint.hash(hasher);
        }
        for (hash, _) in &self.in_flight {
            hash.hash(hasher);
        }
        (self.now, &self.disconnected, &self.counts).hash(hasher);
        (&self.slow_disks, &self.crashed).hash(hasher);
        (self.promises_fingerprint, &self.history).hash(hasher);
        self.broken.is_some().hash(hasher);
    }
}

impl PartialEq for State {
    fn eq(&self, other: &State) -> bool {
        let [one, two] = [self, other].map(|state| {
            let mut hasher = DefaultHasher::new();
            state.hash(&mut hasher);
            hasher.finish()
        });
        one == two
    }
}
