//! The simulated cluster: machines with their members, the connections to them, and the queue of events.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::client::CLIENTS;
use super::event::{Event, Request};
use super::node::{KEYSPACE_SEED, Node, start_peers};
use super::world::Plan;
use crate::member::peers::Link as Contact;
use crate::member::peers::introduction::{self, Introduction};
use crate::member::{self, Answer, Batch, Connection, Member, Options};
use crate::redis::keyspace::clock::{FIRST_VERSION, LATEST_VERSION};
use crate::redis::{Protocol, find, find_write};
use leasekv::consensus::{Body, Configuration, Index, Members, RoleName};
use leasekv::id::Id;
use leasekv::machine::disk::{Found, Work};
use leasekv::promises::raft::{Checked, Raft, Step};

/// The maximum number of machines in a run, including those of removed members.
pub(super) const MAX_MACHINES: usize = 16;

/// A connection from one member to another.
#[derive(Clone, Copy)]
struct Link {
    connected: u64,
    /// Whether the other member has accepted the connection.
    is_open: bool,
    /// The arrival time of the last message on the connection.
    arrives: Duration,
}

/// A client's connection to a member.
#[derive(Clone, Copy)]
pub(super) struct ClientLink {
    pub(super) member: usize,
    pub(super) connection: Connection,
    /// The arrival time of the latest reply that was sent to the client.
    arrives: Duration,
}

impl ClientLink {
    const NONE: ClientLink = ClientLink {
        member: 0,
        connection: Connection(0),
        arrives: Duration::ZERO,
    };
}

/// The members and their network, in virtual time. Raft's invariants are checked after each step of a member.
pub(super) struct Cluster {
    pub(super) now: Duration,
    pub(super) rng: Xoshiro256PlusPlus,
    events: BTreeMap<(Duration, u64), Event>,
    /// A counter that generates unique IDs for events, connections and partitions.
    numbers: u64,
    /// The machines. A machine's index is also its member ID.
    pub(super) nodes: Vec<Node>,
    /// The number of founding members.
    pub(super) founders: usize,
    /// The start of the current period in which the clock for key expiry is reliable; `None` while it may be wrong.
    /// Leaders pass that clock on in log entries. A leader that has not learned it falls back on its own wall clock,
    /// which the simulation sets wrong. The tests check expiry times only for keys written in this period.
    pub(super) trusted_since: Option<Duration>,
    /// The time at which members are allowed to use the latest version of the log format.
    switches_at: Duration,
    pub(super) options: Options,
    /// The bytes of snapshot data that a connection between members carries in a second; `None` if there is no limit.
    pub(super) bandwidth: Option<u32>,
    /// The total bytes of snapshot data that members have sent.
    pub(super) snapshot_bytes: usize,
    /// The connections between members, by sender and receiver.
    links: BTreeMap<(usize, usize), Link>,
    pub(super) client_links: [ClientLink; CLIENTS],
    /// For each member, its side of the network partition. All are `true` if there is no partition.
    pub(super) sides: Vec<bool>,
    /// The ID of the latest network partition. Events that would heal an earlier partition are ignored.
    pub(super) cut: u64,
    pub(super) has_faults: bool,
    pub(super) is_calm: bool,
    /// The number of events handled since simulated time last advanced. Used to detect a livelock.
    steps_at_once: u32,
    promises: Raft<Batch>,
    /// A description of the first failed check, including when it failed.
    pub(super) violation: Option<String>,
    is_told: bool,
}

impl Cluster {
    pub(super) fn new(plan: &Plan, has_large: bool, mut rng: Xoshiro256PlusPlus) -> Cluster {
        let log_bytes = match has_large {
            true => rng.random_range(1 << 20..4 << 20),
            false => rng.random_range(500..20_000),
        };
        let mut options = Options {
            log_bytes,
            ..Options::default()
        };
        options.consensus.limits.max_append_bytes = rng.random_range(200..5_000);
        options.consensus.mistake = plan.mistake;
        if let Some(lease) = plan.lease {
            options.consensus.timing.lease = lease;
            options.shortest_lease = lease;
        }
        Cluster {
            now: Duration::ZERO,
            events: BTreeMap::new(),
            numbers: 0,
            nodes: (0..plan.members)
                .map(|at| Node::new(Members::new(id(at), &peers(at, plan.members)), &mut rng))
                .collect(),
            client_links: [ClientLink::NONE; CLIENTS],
            founders: plan.members,
            trusted_since: None,
            // Most clusters use the latest version of the log format from the beginning.
            switches_at: match rng.random_bool(0.8) || plan.has_changes {
                true => Duration::ZERO,
                false => Duration::from_millis(rng.random_range(0..8_000)),
            },
            options,
            bandwidth: None,
            snapshot_bytes: 0,
            links: BTreeMap::new(),
            sides: vec![true; MAX_MACHINES],
            cut: 0,
            has_faults: plan.has_faults,
            is_calm: false,
            steps_at_once: 0,
            promises: Raft::with_disks(MAX_MACHINES),
            violation: None,
            is_told: plan.is_told,
            rng,
        }
    }

    pub(super) fn node(&self, id: Id) -> &Node {
        &self.nodes[usize::from(id.0)]
    }

    /// The latest committed membership, as seen from outside the cluster: every member counts as a peer.
    pub(super) fn members(&self) -> Members {
        let founders = (0..self.founders).map(|at| (id(at), String::new()));
        let first = Configuration::first(founders, Duration::ZERO);
        self.promises
            .configuration()
            .unwrap_or(&first)
            .members(Id::UNKNOWN)
    }

    /// Whether the removal of a member is committed.
    pub(super) fn is_removed(&self, id: Id) -> bool {
        self.promises
            .configuration()
            .is_some_and(|it| it.removed.contains(&id))
    }

    pub(super) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(super) fn after(&mut self, delay: Duration, event: Event) {
        let number = self.number();
        self.events.insert((self.now + delay, number), event);
    }

    /// Returns a random network delay for a message.
    pub(super) fn travel(&mut self) -> Duration {
        Duration::from_micros(self.rng.random_range(50..400))
    }

    /// Advances the clock to the next event, and returns that event. Returns `None` if no event is due by `end`, or if
    /// a check has failed.
    pub(super) fn next_event(&mut self, end: Duration) -> Option<Event> {
        while let Some(first) = self.events.first_entry()
            && first.key().0 <= end
            && self.violation.is_none()
        {
            let ((at, number), event) = first.remove_entry();
            self.steps_at_once = if at > self.now {
                0
            } else {
                self.steps_at_once + 1
            };
            assert!(self.steps_at_once < 10_000, "time stands still at {at:?}");
            self.now = at;
            // Events for a paused process are delayed until the pause ends, as if they waited in its sockets.
            let paused_until = event.place().map(|it| self.nodes[it].paused_until);
            match paused_until.filter(|until| *until > at) {
                Some(until) => {
                    // When the pause ends, the process should handle its waiting input before its timer fires. So delay
                    // the timer by an extra microsecond.
                    let is_due = matches!(event, Event::Due { .. });
                    let at = until + Duration::from_micros(u64::from(is_due));
                    self.events.insert((at, number), event);
                }
                None => return Some(event),
            }
        }
        self.now = end;
        None
    }

    pub(super) fn happen(&mut self, event: Event) {
        match event {
            Event::Message {
                from,
                to,
                connected,
                message,
            } if self.reaches(from, to, connected) && self.nodes[to].takes_part(self.now) => {
                self.act(to, |member, now| member.receive(now, id(from), message));
            }
            Event::Message { .. } => {}
            Event::Seeks {
                from,
                to,
                connected,
            } => self.seek(from, to, connected),
            Event::Introduced {
                from,
                to,
                connected,
                introduction,
            } => self.greet(from, to, connected, &introduction),
            Event::Greeted {
                from,
                to,
                connected,
                answer,
            } => self.hear_answer(from, to, connected, &answer),
            Event::Notice {
                from,
                to,
                connected,
                notice,
            } if self.reaches(from, to, connected) => {
                let node = &mut self.nodes[to];
                match node.peers.knows(id(from)) {
                    true => node
                        .peers
                        .hear(node.clock.shows(self.now), id(from), notice),
                    // The sender has been removed from the cluster. Drop its connection, as the real server does. The
                    // sender then tries to reconnect.
                    false => self.connect_members(from, to),
                }
                self.act(to, |_, _| {});
            }
            Event::Lost { at, life, peer } if self.nodes[at].life == life => {
                self.act(at, |member, now| member.lost(now, id(peer)));
            }
            Event::Disk { at } if self.nodes[at].disk.next_at() == self.now => self.on_disk(at),
            Event::Durable { at, life, number } if self.nodes[at].life == life => {
                self.act(at, |member, now| member.durable(now, number));
            }
            Event::Due { at, alarm } if self.nodes[at].alarm.1 == alarm => self.step(at),
            Event::Asked {
                at,
                life,
                connection,
                is_readonly,
                requests,
            } if self.nodes[at].life == life => self.ask(at, connection, is_readonly, &requests),
            Event::Starts { at, life } if self.nodes[at].life == life => self.start(at),
            Event::Heals { cut } if self.cut == cut => self.sides.fill(true),
            _ => {}
        }
    }

    pub(super) fn start(&mut self, at: usize) {
        if self.nodes[at].member.is_some() || self.nodes[at].is_off {
            return;
        }
        let (size, now) = (self.nodes.len(), self.now);
        let founders = if at < self.founders { self.founders } else { 0 };
        let addresses = (0..founders)
            .map(|at| (id(at), id(at).to_string()))
            .collect();
        let seed = self.rng.random();
        let node = &mut self.nodes[at];
        let found = node.open(now, &mut self.rng);
        let (memory, kept) = match found {
            Found::Memory(memory, kept) => (memory.map(|memory| *memory), kept),
            Found::Refused(_) => return self.await_disk(at),
            Found::Broken(what) => {
                return self.break_promise(what);
            }
        };
        let restored = memory.as_ref().map(|memory| memory.consensus.clone());
        let (clock, options) = (node.now(now), self.options.clone());
        let member = Member::start(
            id(at),
            addresses,
            KEYSPACE_SEED,
            options,
            memory,
            seed,
            clock,
        );
        let member = member.expect("it has left that itself");
        if node.has_forgotten {
            self.promises.forget(id(at));
        }
        let checked = match restored {
            Some(restored) => self.promises.restarted(member.consensus(), &restored),
            None => {
                if node.life > 0 {
                    self.promises.forget(id(at));
                }
                Ok(())
            }
        };
        let version = match self.switches_at <= now {
            true => LATEST_VERSION,
            false => FIRST_VERSION,
        };
        let mut peers = start_peers(member.consensus().members(), version, &kept, clock);
        peers.begin(self.rng.random());
        self.nodes[at].begin(member, peers, kept);
        self.nodes[at].linked = self.nodes[at].wanted_links();
        self.note(checked);
        for peer in (0..size).filter(|peer| *peer != at) {
            self.connect_members(at, peer);
            self.connect_members(peer, at);
        }
        self.tell(|| format!("{at} starts"));
        self.step(at);
    }

    /// Crashes a member's process or its whole machine.
    pub(super) fn crash(&mut self, at: usize) {
        self.nodes[at].disk.crash(&mut self.rng);
        self.end(at);
    }

    /// Crashes a machine, which then stays out of use.
    pub(super) fn switch_off(&mut self, at: usize) {
        self.crash(at);
        self.nodes[at].is_off = true;
    }

    /// Ends a member's process, which breaks all its connections.
    fn end(&mut self, at: usize) {
        self.tell(|| format!("{at} ends"));
        self.nodes[at].end();
        if self.nodes.iter().all(|node| !node.knows_time) {
            // Members learn the time for key expiry from new log entries, and no running member has received one. The
            // next leader must fall back on its wall clock, which may be wrong.
            self.trusted_since = None;
        }
        self.break_connections(at);
        self.links.retain(|(from, to), _| *from != at && *to != at);
        for client in 0..self.client_links.len() {
            if self.client_links[client].member == at {
                let connection = self.client_links[client].connection;
                let delay = self.travel();
                let closed = Event::Answered {
                    client,
                    connection,
                    reply: None,
                };
                self.after(delay, closed);
            }
        }
    }

    /// Breaks all connections between a member and the others. Running members open new connections immediately.
    pub(super) fn break_connections(&mut self, at: usize) {
        for peer in (0..self.nodes.len()).filter(|peer| *peer != at) {
            for (at, peer) in [(at, peer), (peer, at)] {
                self.connect_members(at, peer);
                let life = self.nodes[at].life;
                let delay = self.travel();
                self.after(delay, Event::Lost { at, life, peer });
            }
        }
    }

    /// Opens and closes a member's connections as its peers change.
    fn follow_links(&mut self, at: usize) {
        let wanted = self.nodes[at].wanted_links();
        if wanted == self.nodes[at].linked {
            return;
        }
        let before = std::mem::replace(&mut self.nodes[at].linked, wanted.clone());
        for peer in 0..self.nodes.len() {
            match (before.contains(&id(peer)), wanted.contains(&id(peer))) {
                (false, true) => self.connect_members(at, peer),
                (true, false) => {
                    self.links.remove(&(at, peer));
                    self.connect_members(peer, at);
                    let (life, delay) = (self.nodes[peer].life, self.travel());
                    self.after(
                        delay,
                        Event::Lost {
                            at: peer,
                            life,
                            peer: at,
                        },
                    );
                }
                _ => {}
            }
        }
    }

    /// Replaces the connection from one member to another by a new one, which opens after a delay.
    fn connect_members(&mut self, from: usize, to: usize) {
        let connected = self.number();
        let link = Link {
            connected,
            is_open: false,
            arrives: self.now,
        };
        self.links.insert((from, to), link);
        if self.nodes[from].linked.contains(&id(to)) {
            self.nodes[from].peers.note_link(id(to), Contact::Sought);
        }
        let delay = self.travel();
        let seeks = Event::Seeks {
            from,
            to,
            connected,
        };
        self.after(delay, seeks);
    }

    /// Whether a message on the given connection arrives: the connection still exists, and no partition separates the
    /// members.
    fn reaches(&self, from: usize, to: usize, connected: u64) -> bool {
        let link = self.links.get(&(from, to));
        link.is_some_and(|link| link.connected == connected) && self.sides[from] == self.sides[to]
    }

    /// Sends a handshake on a new connection, and schedules retries until the receiver accepts it.
    fn seek(&mut self, from: usize, to: usize, connected: u64) {
        let link = self.links.get(&(from, to)).copied();
        let is_wanted = link.is_some_and(|link| link.connected == connected && !link.is_open);
        if !is_wanted || !self.nodes[from].linked.contains(&id(to)) {
            return;
        }
        let is_there = self.nodes[to].may_speak && self.sides[from] == self.sides[to];
        let node = &mut self.nodes[from];
        if !is_there {
            node.peers.note_link(id(to), Contact::Absent);
        } else if node.may_speak {
            node.peers.note_link(id(to), Contact::Silent);
            let introduction = node.peers.introduction();
            let delay = self.travel();
            let introduced = Event::Introduced {
                from,
                to,
                connected,
                introduction,
            };
            self.after(delay, introduced);
        }
        self.act(from, |_, _| {});
        let again = Duration::from_millis(self.rng.random_range(20..200));
        let seeks = Event::Seeks {
            from,
            to,
            connected,
        };
        self.after(again, seeks);
    }

    fn greet(&mut self, from: usize, to: usize, connected: u64, introduction: &Introduction) {
        if !self.reaches(from, to, connected) || !self.nodes[to].may_speak {
            return;
        }
        let node = &mut self.nodes[to];
        if !node.peers.may_be_member(id(from), Some(introduction)) {
            return;
        }
        let answer = node.peers.greet(id(from), Some(introduction));
        let answer = answer.expect("an introduction is answered");
        if let Some(refusal) = answer.refusal {
            self.tell(|| format!("{to} refuses {from}: {refusal:?}"));
        }
        self.act(to, |_, _| {});
        let delay = self.travel();
        let greeted = Event::Greeted {
            from,
            to,
            connected,
            answer,
        };
        self.after(delay, greeted);
    }

    fn hear_answer(
        &mut self,
        from: usize,
        to: usize,
        connected: u64,
        answer: &introduction::Answer,
    ) {
        if !self.reaches(from, to, connected) {
            return;
        }
        let node = &mut self.nodes[from];
        if node.peers.hear_answer(id(to), Some(answer)).is_ok() {
            node.peers.note_link(id(to), Contact::Open);
            node.peers.note_linked_at(id(to), &id(to).to_string());
            let link = self.links.get_mut(&(from, to));
            link.expect("it reaches the other").is_open = true;
        }
        self.act(from, |_, _| {});
    }

    /// Passes an input to a member through a closure, and wakes the member shortly afterwards. The delay lets it
    /// process several inputs as a batch. With an empty closure, this only wakes the member.
    pub(super) fn act(
        &mut self,
        at: usize,
        act: impl FnOnce(&mut Member, leasekv::consensus::Time),
    ) {
        let node = &mut self.nodes[at];
        let now = node.now(self.now);
        if let Some(member) = &mut node.member {
            act(member, now);
            let soon = self.now + Duration::from_micros(self.rng.random_range(0..40));
            if soon < self.nodes[at].alarm.0 {
                self.wake_at(at, soon);
            }
        }
    }

    /// Schedules the disk's next event.
    fn await_disk(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let next = node.disk.next_at();
        if next != std::mem::replace(&mut node.disk_at, next) && next < Duration::MAX {
            self.after(next - self.now, Event::Disk { at });
        }
    }

    fn on_disk(&mut self, at: usize) {
        let disk = &mut self.nodes[at].disk;
        if disk.is_to_start() {
            return self.start(at);
        }
        let Ok(works) = disk.end_sync(self.now, &mut self.rng) else {
            self.end(at);
            return self.await_disk(at);
        };
        let mut last = None;
        for work in &works {
            match work {
                Work::Write(write, _) => {
                    self.promises.synced(id(at), write);
                    last = Some(write.number);
                }
                Work::Copy(snapshot) => self.promises.snapshot_synced(id(at), snapshot),
                Work::Keep(kept) => self.nodes[at].note_kept(self.now, kept),
                Work::Raise(_) => {}
            }
        }
        self.await_disk(at);
        if let Some(number) = last {
            let life = self.nodes[at].life;
            self.after(Duration::ZERO, Event::Durable { at, life, number });
        }
    }

    fn wake_at(&mut self, at: usize, time: Duration) {
        let alarm = self.number();
        self.nodes[at].alarm = (time, alarm);
        self.after(time - self.now, Event::Due { at, alarm });
    }

    fn ask(&mut self, at: usize, connection: Connection, is_readonly: bool, requests: &[Request]) {
        self.act(at, |member, now| {
            for request in requests {
                let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
                let request = member::Request {
                    connection,
                    protocol: Protocol::Resp2,
                    is_readonly,
                    spec: find_write(args[0]).or(find(args[0])).expect("a command"),
                    arrived_at: now,
                };
                member.ask(request, &args);
            }
        });
    }

    fn step(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let (clock, wall_ms) = (node.clock, node.day.shows(self.now));
        let now = clock.shows(self.now);
        let Some(member) = &mut node.member else {
            return;
        };
        member.consult(now, &mut node.peers);
        member.advance(now, wall_ms);
        let consensus = member.consensus();
        let present = (consensus.role(), member.version(), consensus.leader());
        let before = std::mem::replace(&mut node.told, present);
        let mut answers = Vec::new();
        member.replies(|connection, answer| {
            let reply = match answer {
                Answer::Reply(bytes) => Some(bytes.to_vec()),
                Answer::Close => None,
            };
            answers.push((connection, reply));
        });
        let mut messages: Vec<_> = member.messages().collect();
        if !node.peers.takes_part(now) {
            messages.clear();
        }
        let consensus = member.consensus();
        let lease_left = consensus.lease_left();
        let mut checked = self.promises.check(&Step {
            time: self.now,
            consensus,
            applied: member.numbers().applied,
            lease_end: lease_left.map(|left| clock.reached(now + left)),
        });
        for envelope in &messages {
            let (to, message) = (envelope.to, &envelope.message);
            checked = checked.and_then(|()| self.promises.check_message(consensus, to, message));
        }
        let due = member.deadline();
        node.store(self.now, &mut self.rng);
        let due = due.min(node.peers.deadline(now).unwrap_or(due));
        let due = clock.reached(due).max(self.now);
        let notice = node.peers.notice(now).filter(|_| node.may_speak);
        self.await_disk(at);
        self.note(checked);
        if before != present {
            let (role, version, leader) = present;
            self.tell(|| format!("{at} is {role:?} below {leader:?}, with version {version}"));
        }
        let leads_anew = present.0 == RoleName::Leader && before.0 != RoleName::Leader;
        if leads_anew && !self.nodes[at].knows_time {
            // Members learn the time for key expiry from new log entries, and this leader has received none since its
            // startup. It must fall back on its wall clock, which may be wrong.
            self.trusted_since = None;
        }
        self.follow_links(at);
        self.nodes[at].note_voters();
        self.nodes[at].note_time();
        if present.0 == RoleName::Leader && present.1 == LATEST_VERSION {
            self.trusted_since.get_or_insert(self.now);
        }
        self.wake_at(at, due);
        for (connection, reply) in answers {
            let client = self
                .client_links
                .iter()
                .position(|it| it.connection == connection);
            if let Some(client) = client {
                let arrives = self.arrival_at_client(client);
                let answered = Event::Answered {
                    client,
                    connection,
                    reply,
                };
                self.after(arrives, answered);
            }
        }
        for to in (0..self.nodes.len()).filter(|to| *to != at) {
            if let Some(notice) = notice
                && let Some((delay, connected)) = self.send(at, to, 0)
            {
                let notice = Event::Notice {
                    from: at,
                    to,
                    connected,
                    notice,
                };
                self.after(delay, notice);
            }
        }
        for envelope in messages {
            let to = usize::from(envelope.to.0);
            let bytes = match &envelope.message.body {
                Body::Snapshot(part) => part.items.len(),
                _ => 0,
            };
            self.snapshot_bytes += bytes;
            if let Some((delay, connected)) = self.send(at, to, bytes) {
                let message = Event::Message {
                    from: at,
                    to,
                    connected,
                    message: envelope.message,
                };
                self.after(delay, message);
            }
        }
        if self.nodes[at].peers.is_removed() {
            self.end_removed(at);
        }
    }

    /// Computes how long a message of size `bytes` takes to arrive. Returns that delay and the connection's ID, or
    /// `None` if no connection is open.
    fn send(&mut self, from: usize, to: usize, bytes: usize) -> Option<(Duration, u64)> {
        let travel = self.travel();
        let bandwidth = self.bandwidth.map_or(f64::INFINITY, f64::from);
        let link = self.links.get_mut(&(from, to))?;
        let begins = (self.now + travel).max(link.arrives);
        link.arrives = begins + Duration::from_secs_f64(bytes as f64 / bandwidth);
        link.is_open
            .then_some((link.arrives - self.now, link.connected))
    }

    /// Records a violation if a Raft safety check has failed.
    fn note(&mut self, checked: Checked) {
        if let Err(broken) = checked {
            self.break_promise(broken.to_string());
        }
    }

    pub(super) fn break_promise(&mut self, what: String) {
        let now = self.now;
        self.violation.get_or_insert(format!("at {now:?}, {what}"));
    }

    /// Prints an event with its time, if verbose output is on.
    pub(super) fn tell(&self, what: impl FnOnce() -> String) {
        if self.is_told {
            println!("{:>12.3} ms  {}", self.now.as_secs_f64() * 1e3, what());
        }
    }

    /// The delay until a reply that is sent now reaches the client. Replies arrive in order.
    fn arrival_at_client(&mut self, client: usize) -> Duration {
        let travel = self.travel();
        let client = &mut self.client_links[client];
        client.arrives = client.arrives.max(self.now + travel);
        client.arrives - self.now
    }

    /// Picks a member for a client to connect to. Prefers one that is running and takes part in Raft, as a real client
    /// would.
    pub(super) fn ready_member(&mut self) -> usize {
        let size = self.nodes.len();
        let first = self.rng.random_range(0..size);
        let mut members = (first..first + size).map(|at| at % size);
        let ready = members.find(|at| self.nodes[*at].takes_part(self.now));
        ready.unwrap_or(first)
    }

    pub(super) fn crash_for(&mut self, at: usize, down: Duration) {
        if self.nodes[at].member.is_some() {
            self.crash(at);
            let life = self.nodes[at].life;
            self.after(down, Event::Starts { at, life });
        }
    }

    /// Returns the leader, or a random member if there is none.
    pub(super) fn leader(&mut self) -> usize {
        let leads = |node: &Node| {
            let member = node.member.as_ref();
            member.is_some_and(|member| member.consensus().leads())
        };
        let leader = self.nodes.iter().position(leads);
        leader.unwrap_or(self.any_machine())
    }

    /// Returns a random machine that is in use.
    pub(super) fn any_machine(&mut self) -> usize {
        let used: Vec<usize> = (0..self.nodes.len())
            .filter(|at| !self.nodes[*at].is_off)
            .collect();
        used[self.rng.random_range(0..used.len())]
    }

    /// Stops a member that has learned of its removal, and sometimes restarts it.
    fn end_removed(&mut self, at: usize) {
        if !self.is_removed(id(at)) {
            self.break_promise(format!("{at} ends, but its removal is not committed"));
        }
        if self.has_faults && !self.is_calm && self.rng.random_bool(0.4) {
            let down = Duration::from_millis(self.rng.random_range(1..3_000));
            self.crash_for(at, down);
        } else {
            self.switch_off(at);
        }
    }

    /// The last entry that a member has applied.
    pub(super) fn applied(&self, at: usize) -> Index {
        let member = self.nodes[at].member.as_ref();
        member.expect("it runs").numbers().applied
    }

    /// Whether a member's data is recent enough to serve reads on `READONLY` connections.
    pub(super) fn is_fresh(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let member = node.member.as_ref().expect("it runs");
        member.is_fresh(node.clock.shows(self.now))
    }

    pub(super) fn leaders(&self) -> usize {
        let members = self.nodes.iter().filter_map(|node| node.member.as_ref());
        members.filter(|member| member.consensus().leads()).count()
    }

    /// Ends all faults, and starts all members that do not run. In 30 % of the runs, all members crash once more first.
    pub(super) fn calm(&mut self) {
        self.is_calm = true;
        self.sides.fill(true);
        let lose_power = self.rng.random_bool(0.3);
        self.tell(|| format!("nothing breaks any more; all lose power first: {lose_power}"));
        for at in 0..self.nodes.len() {
            self.nodes[at].disk.calm();
            // A member that is shutting down accepts no writes as leader, and only a fault would restart it. Crash it
            // now, so that the loop below restarts it.
            let member = self.nodes[at].member.as_ref();
            if member.is_some_and(|member| {
                lose_power || member.resigns_at.is_some() && member.steps_down_at.is_none()
            }) {
                self.crash(at);
            }
        }
        for at in 0..self.nodes.len() {
            self.start(at);
        }
    }
}

pub(super) fn id(at: usize) -> Id {
    Id(at as u16)
}

fn peers(at: usize, size: usize) -> Vec<Id> {
    (0..size).filter(|peer| *peer != at).map(id).collect()
}
