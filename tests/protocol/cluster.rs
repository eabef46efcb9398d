//! A simulated cluster for scripted and randomized tests: machines with their own clocks and disks, joined by a
//! network. Checking the results is left to the tests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasekv::consensus::Time;
use leasekv::id::Id;

use crate::disk::Disk;
use crate::machine::{Machine, Outputs};

/// One simulated host: the state machine under test, with a disk and a clock.
pub(crate) struct Node<M: Machine> {
    pub(crate) machine: M,
    pub(crate) disk: Disk<M::Command>,
    pub(crate) clock: Clock,
    pub(crate) alive: bool,
    /// The time at which a paused process resumes. A pause simulates SIGSTOP.
    pub(crate) paused_until: Duration,
    /// The number of times that the machine was started.
    pub(crate) starts: u64,
}

/// A machine's clock, which may be offset from the cluster's time and may drift.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// The clock's reading when the cluster's time is zero.
    pub(crate) start: Duration,
    /// The drift in parts per million; positive if the clock is fast.
    pub(crate) drift_ppm: i64,
}

impl Clock {
    pub(crate) fn reading_at(&self, now: Duration) -> Time {
        let nanos = now.as_nanos() as i128;
        let drift = nanos * i128::from(self.drift_ppm) / 1_000_000;
        let passed = Duration::from_nanos((nanos + drift) as u64);
        Time::from_epoch(self.start + passed)
    }

    /// Converts a reading of this clock to the cluster's simulated time, rounded up.
    pub(crate) fn time_of_reading(&self, time: Time) -> Duration {
        let shown = time.since_epoch().saturating_sub(self.start).as_nanos() as i128;
        let rate = 1_000_000 + i128::from(self.drift_ppm);
        let passed = (shown * 1_000_000 + rate - 1) / rate;
        let late = if self.drift_ppm == 0 { 0 } else { 2 };
        Duration::from_nanos(passed as u64 + late)
    }
}

/// A test's callback. It receives a machine and that machine's local time.
type Call<M> = Box<dyn FnOnce(&mut M, Time)>;

/// A filter for arriving messages, called with `(time, sender, receiver, message)`. Returning `false` drops the
/// message.
pub(crate) type ArrivalFilter<'a, M> = dyn FnMut(Duration, Id, Id, &<M as Machine>::PeerMessage) -> bool + 'a;

/// An event that is scheduled for delivery to a machine.
pub(crate) enum Event<M: Machine> {
    Peer {
        from: Id,
        peer_message: M::PeerMessage,
    },
    /// A function that a test calls on the machine.
    Call(Call<M>),
    /// The disk has finished syncing its oldest pending write. Ignored if the machine has restarted since the write.
    Synced {
        life: u64,
    },
}

/// The outputs that machine `id` produced in one round of processing its inputs and timers.
pub(crate) struct Step<M: Machine> {
    pub(crate) id: Id,
    pub(crate) outputs: Outputs<M>,
}

/// A time after the end of every test.
const NEVER: Duration = Duration::from_secs(1_000_000_000);

/// The network model, called with each message's sender and receiver. It returns one delay for each copy to deliver: an
/// empty list drops the message, and two delays duplicate it.
pub(crate) type NetworkModel = Box<dyn FnMut(Id, Id) -> Vec<Duration>>;

pub(crate) struct Cluster<M: Machine> {
    pub(crate) nodes: BTreeMap<Id, Node<M>>,
    pub(crate) now: Duration,
    options: M::Options,
    /// Pending events, by the time at which they are due and the order in which they were created.
    events: BTreeMap<(Duration, u64), (Id, Event<M>)>,
    event_count: u64,
    network_model: NetworkModel,
    /// The links that lose all messages, as `(sender, receiver)`.
    pub(crate) cut_links: BTreeSet<(Id, Id)>,
    /// The machine that has unprocessed input, if any. Processing is put off so that inputs that arrive at the same
    /// instant form one batch.
    pending: Option<Id>,
    /// The completed disk writes, as `(time, machine, write number)`. A test may clear this list.
    pub(crate) synced: Vec<(Duration, Id, u64)>,
}

impl<M: Machine> Cluster<M> {
    /// Creates a cluster with one machine for each clock.
    pub(crate) fn new(clocks: &[Clock], options: &M::Options, network_model: NetworkModel) -> Cluster<M> {
        let ids: Vec<Id> = (0..clocks.len() as u16).map(Id).collect();
        let mut cluster = Cluster {
            nodes: BTreeMap::new(),
            now: Duration::ZERO,
            options: options.clone(),
            events: BTreeMap::new(),
            event_count: 0,
            network_model,
            cut_links: BTreeSet::new(),
            pending: None,
            synced: Vec::new(),
        };
        for (&id, &clock) in ids.iter().zip(clocks) {
            let machine = cluster.start(id, &ids, clock, 1);
            let node =
                Node { machine, disk: Disk::default(), clock, alive: true, paused_until: Duration::ZERO, starts: 1 };
            cluster.nodes.insert(id, node);
        }
        cluster
    }

    fn start(&self, id: Id, members: &[Id], clock: Clock, life: u64) -> M {
        let peers: Vec<Id> = members.iter().copied().filter(|&peer| peer != id).collect();
        let seed = life * 1_000 + u64::from(id.0);
        M::new(id, &peers, &self.options, seed, clock.reading_at(self.now))
    }

    /// Restarts a machine under its ID, without its memory and its disk.
    pub(crate) fn restart_without_memory(&mut self, id: Id) {
        let members: Vec<Id> = self.nodes.keys().copied().collect();
        let (clock, life) = (self.nodes[&id].clock, self.nodes[&id].starts + 1);
        let machine = self.start(id, &members, clock, life);
        let node = self.node(id);
        node.machine = machine;
        node.disk = Disk::default();
        node.alive = true;
        node.starts = life;
    }

    /// Kills a machine. Of its unsynced disk changes, only the first `parts` survive. A change is one snapshot,
    /// truncation, log entry, or update of the term and vote.
    pub(crate) fn crash(&mut self, id: Id, parts: usize) {
        let node = self.node(id);
        node.alive = false;
        node.disk.crash(parts);
    }

    /// Restarts a machine with its disk.
    pub(crate) fn restart(&mut self, id: Id) {
        let members: Vec<Id> = self.nodes.keys().copied().collect();
        let (clock, life) = (self.nodes[&id].clock, self.nodes[&id].starts + 1);
        let peers: Vec<Id> = members.iter().copied().filter(|&peer| peer != id).collect();
        let seed = life * 1_000 + u64::from(id.0);
        let now = clock.reading_at(self.now);
        let machine = match self.nodes[&id].disk.restored() {
            Some(stored) => M::restore(id, &peers, &self.options, stored, seed, now),
            None => self.start(id, &members, clock, life),
        };
        let node = self.node(id);
        node.machine = machine;
        node.alive = true;
        node.starts = life;
    }

    /// Stops a machine's process until it is resumed.
    pub(crate) fn pause(&mut self, id: Id) {
        self.node(id).paused_until = NEVER;
    }

    /// Resumes a machine's process. Everything that was due in the meantime arrives now, in the original order.
    pub(crate) fn resume(&mut self, id: Id) {
        self.node(id).paused_until = self.now;
        let waits = |&(at, _): &(Duration, u64), &mut (to, _): &mut (Id, Event<M>)| at == NEVER && to == id;
        let waiting: Vec<_> = self.events.extract_if(.., waits).collect();
        for (_, (to, event)) in waiting {
            self.schedule(Duration::ZERO, to, event);
        }
    }

    pub(crate) fn node(&mut self, id: Id) -> &mut Node<M> {
        self.nodes.get_mut(&id).expect("a member")
    }

    pub(crate) fn living(&self) -> Vec<Id> {
        let living = self.nodes.iter().filter(|(_, node)| node.alive);
        living.map(|(&id, _)| id).collect()
    }

    /// Schedules an event for machine `to`, with a delay of `after`.
    pub(crate) fn schedule(&mut self, after: Duration, to: Id, event: Event<M>) {
        self.event_count += 1;
        let key = (self.now + after, self.event_count);
        self.events.insert(key, (to, event));
    }

    /// Sends messages through the network.
    pub(crate) fn send(&mut self, from: Id, peer_messages: Vec<(Id, M::PeerMessage)>) {
        for (to, peer_message) in peer_messages {
            for after in (self.network_model)(from, to) {
                let peer_message = peer_message.clone();
                self.schedule(after, to, Event::Peer { from, peer_message });
            }
        }
    }

    /// Drops all pending events.
    pub(crate) fn lose_all(&mut self) {
        self.events.clear();
    }

    /// Cuts all links between the group and the other machines, and restores all other links.
    pub(crate) fn partition(&mut self, group: &[Id]) {
        self.cut_links.clear();
        for &one in self.nodes.keys() {
            for &other in self.nodes.keys() {
                if group.contains(&one) != group.contains(&other) {
                    self.cut_links.insert((one, other));
                }
            }
        }
    }

    /// Cuts a machine's incoming links. The machine can still send.
    pub(crate) fn cut_incoming(&mut self, id: Id) {
        let links = self.nodes.keys().map(|&other| (other, id));
        self.cut_links.extend(links);
    }

    /// The next time at which an event is delivered or a machine's timer fires.
    fn next_at(&self) -> Option<Duration> {
        let arrival = self.events.keys().next().map(|&(at, _)| at);
        let deadline = self.next_deadline().map(|(at, _)| at);
        arrival.into_iter().chain(deadline).min()
    }

    fn next_deadline(&self) -> Option<(Duration, Id)> {
        let acting = self.nodes.iter().filter(|(_, node)| node.alive);
        let due = acting.map(|(&id, node)| {
            let at = node.clock.time_of_reading(node.machine.deadline());
            (at.max(node.paused_until).max(self.now), id)
        });
        due.min()
    }

    /// Runs the next event or deadline, if it is due by `end`, and returns the outputs of the replica that handled it.
    pub(crate) fn next(&mut self, end: Duration, filter: &mut ArrivalFilter<'_, M>) -> Option<Step<M>> {
        loop {
            if let Some(id) = self.pending
                && !self.arrives_now(id)
            {
                self.pending = None;
                return Some(self.advance(id));
            }
            let at = self.next_at().filter(|&at| at <= end);
            let Some(at) = at else {
                self.now = end;
                return None;
            };
            self.now = self.now.max(at);
            let arrives = self.events.keys().next().is_some_and(|&(due, _)| due <= self.now);
            if !arrives {
                let (_, id) = self.next_deadline().expect("something is due");
                return Some(self.advance(id));
            }
            let (_, (to, event)) = self.events.pop_first().expect("just seen");
            self.deliver(to, event, filter);
        }
    }

    /// Whether the next event is due now and is addressed to machine `id`.
    fn arrives_now(&self, id: Id) -> bool {
        let next = self.events.iter().next();
        next.is_some_and(|(&(at, _), &(to, _))| at <= self.now && to == id)
    }

    fn deliver(&mut self, to: Id, event: Event<M>, filter: &mut ArrivalFilter<'_, M>) {
        let now = self.now;
        let node = &self.nodes[&to];
        let is_cut = matches!(&event, Event::Peer { from, .. } if self.cut_links.contains(&(*from, to)));
        if !node.alive || is_cut {
            return;
        }
        if now < node.paused_until {
            // The process is paused. Deliver the message when it resumes, as a socket buffer would.
            let after = node.paused_until - now;
            return self.schedule(after, to, event);
        }
        if let Event::Peer { from, peer_message } = &event
            && !filter(now, *from, to, peer_message)
        {
            return;
        }
        let node = self.node(to);
        let clock = node.clock.reading_at(now);
        match event {
            Event::Peer { from, peer_message } => node.machine.receive(clock, from, peer_message),
            Event::Call(call) => call(&mut node.machine, clock),
            Event::Synced { life } if life == node.starts => {
                let number = node.disk.end_sync();
                node.machine.durable(clock, number);
                self.synced.push((now, to, number));
            }
            Event::Synced { .. } => return,
        }
        self.pending = Some(to);
    }

    /// Runs one step of a machine, passes its writes to its disk, and returns its outputs.
    pub(crate) fn advance(&mut self, id: Id) -> Step<M> {
        let now = self.now;
        let node = self.node(id);
        let clock = node.clock.reading_at(now);
        let outputs = node.machine.advance(clock);
        assert!(
            node.machine.deadline() > clock,
            "{id} wants to be called at once, right after it was: time would stand still"
        );
        if let Some(snapshot) = node.machine.snapshot_to_store() {
            node.disk.store_snapshot(&snapshot);
        }
        if let Some(write) = node.machine.writes() {
            let (after, life) = (node.disk.start_write(now, write), node.starts);
            self.schedule(after, id, Event::Synced { life });
        }
        Step { id, outputs }
    }

    /// Sets one machine's clock forward to the machine's next deadline.
    pub(crate) fn time_out(&mut self, id: Id) {
        let now = self.now;
        let node = self.node(id);
        let due = node.clock.time_of_reading(node.machine.deadline());
        node.clock.start += due.saturating_sub(now);
    }
}
