//! The simulated cluster: machines with their members, the connections to them, and the queue of events.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::client::CLIENTS;
use super::coverage::{Case, Coverage, LogReader};
use super::event::{Event, Request};
use super::node::{KEYSPACE_SEED, Node, start_peers};
use super::scripts;
use super::world::Plan;
use crate::member::peers::LinkState as Contact;
use crate::member::peers::handshake::{self, Handshake};
use crate::member::{self, Answer, Batch, ConnectionId, Member, Options};
use crate::redis::keyspace::clock::{FIRST_VERSION, LATEST_VERSION, SCRIPT_FIXES_VERSION};
use crate::redis::{Protocol, find, find_write};
use leasekv::consensus::{Body, Configuration, Index, Members, RoleName};
use leasekv::id::Id;
use leasekv::machine::disk::{DiskOp, StartOutcome};
use leasekv::promises::raft::{CheckResult, RaftChecker, Step};

/// The maximum number of machines in a run, including those of removed members.
pub(super) const MAX_MACHINES: usize = 16;

/// A connection from one member to another.
#[derive(Clone, Copy)]
struct Link {
    link_id: u64,
    /// Whether the other member has accepted the connection.
    is_open: bool,
    /// The arrival time of the last message on the connection.
    last_arrival: Duration,
}

/// A client's connection to a member.
#[derive(Clone, Copy)]
pub(super) struct ClientLink {
    pub(super) member: usize,
    pub(super) connection: ConnectionId,
    /// The arrival time of the latest reply that was sent to the client.
    last_arrival: Duration,
}

impl ClientLink {
    const NONE: ClientLink = ClientLink {
        member: 0,
        connection: ConnectionId(0),
        last_arrival: Duration::ZERO,
    };
}

/// The members and their network, in virtual time. Raft's invariants are checked after each step of a member.
pub(super) struct Cluster {
    pub(super) now: Duration,
    pub(super) rng: Xoshiro256PlusPlus,
    events: BTreeMap<(Duration, u64), Event>,
    /// A counter that generates unique IDs for events, connections and partitions.
    last_number: u64,
    /// The machines. A machine's index is also its member ID.
    pub(super) nodes: Vec<Node>,
    /// The number of founding members.
    pub(super) initial_members: usize,
    /// The time since which the members' clock for key expiry has been correct; `None` while it may be wrong. The tests
    /// check expiry times only for keys written since then.
    ///
    /// Members learn that clock from timestamps in new log entries. A leader that has seen no such entry since its
    /// startup uses its own wall clock instead, which the simulation deliberately sets wrong.
    pub(super) trusted_since: Option<Duration>,
    /// The time at which members are allowed to use the latest version of the log format.
    upgrades_at: Duration,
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
    pub(super) partition_id: u64,
    pub(super) has_faults: bool,
    pub(super) is_calm: bool,
    /// The number of events handled since simulated time last advanced. Used to detect a livelock.
    events_this_instant: u32,
    promises: RaftChecker<Batch>,
    /// A description of the first failed check, including when it failed.
    pub(super) violation: Option<String>,
    has_scripts: bool,
    log_reader: LogReader,
    pub(super) coverage: Coverage,
    is_verbose: bool,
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
        if plan.has_scripts && rng.random_bool(0.8) {
            options.entry_bytes = rng.random_range(64..300);
            options.max_full_in_flight = rng.random_range(2..=8);
        }
        if let Some(lease) = plan.lease {
            options.consensus.timing.lease = lease;
            options.shortest_lease = lease;
        }
        Cluster {
            now: Duration::ZERO,
            events: BTreeMap::new(),
            last_number: 0,
            nodes: (0..plan.members)
                .map(|index| {
                    Node::new(
                        Members::new(id(index), &peers(index, plan.members)),
                        &mut rng,
                    )
                })
                .collect(),
            client_links: [ClientLink::NONE; CLIENTS],
            initial_members: plan.members,
            trusted_since: None,
            // Most clusters use the latest version of the log format from the beginning.
            upgrades_at: match rng.random_bool(0.8) || plan.has_changes {
                true => Duration::ZERO,
                false => Duration::from_millis(rng.random_range(0..8_000)),
            },
            options,
            bandwidth: None,
            snapshot_bytes: 0,
            links: BTreeMap::new(),
            sides: vec![true; MAX_MACHINES],
            partition_id: 0,
            has_faults: plan.has_faults,
            is_calm: false,
            events_this_instant: 0,
            promises: RaftChecker::with_disks(MAX_MACHINES),
            violation: None,
            has_scripts: plan.has_scripts,
            log_reader: LogReader::default(),
            coverage: Coverage::default(),
            is_verbose: plan.is_verbose,
            rng,
        }
    }

    pub(super) fn node(&self, id: Id) -> &Node {
        &self.nodes[usize::from(id.0)]
    }

    /// The latest committed membership. Its own ID is `Id::UNKNOWN`, so its `peers()` are all members, not all but one.
    pub(super) fn members(&self) -> Members {
        let initial_members = (0..self.initial_members).map(|index| (id(index), String::new()));
        let first = Configuration::initial(initial_members, Duration::ZERO);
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

    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn schedule(&mut self, delay: Duration, event: Event) {
        let number = self.next_number();
        self.events.insert((self.now + delay, number), event);
    }

    /// Returns a random network delay for a message.
    pub(super) fn network_delay(&mut self) -> Duration {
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
            self.events_this_instant = if at > self.now {
                0
            } else {
                self.events_this_instant + 1
            };
            assert!(
                self.events_this_instant < 10_000,
                "time stands still at {at:?}"
            );
            self.now = at;
            // Events for a paused process are delayed until the pause ends, as if they waited in its sockets.
            let paused_until = event
                .handling_member()
                .map(|it| self.nodes[it].paused_until);
            match paused_until.filter(|until| *until > at) {
                Some(until) => {
                    // When the pause ends, the process should handle its waiting input before its timer fires. So delay
                    // the timer by an extra microsecond.
                    let is_due = matches!(event, Event::Timer { .. });
                    let at = until + Duration::from_micros(u64::from(is_due));
                    self.events.insert((at, number), event);
                }
                None => return Some(event),
            }
        }
        self.now = end;
        None
    }

    pub(super) fn handle_event(&mut self, event: Event) {
        match event {
            Event::Message {
                from,
                to,
                link_id,
                message,
            } if self.reaches(from, to, link_id) && self.nodes[to].takes_part(self.now) => {
                self.with_member(to, |member, now| member.receive(now, id(from), message));
            }
            Event::Message { .. } => {}
            Event::Connect { from, to, link_id } => self.send_handshake(from, to, link_id),
            Event::Handshake {
                from,
                to,
                link_id,
                handshake,
            } => self.receive_handshake(from, to, link_id, &handshake),
            Event::HandshakeAnswer {
                from,
                to,
                link_id,
                answer,
            } => self.receive_handshake_answer(from, to, link_id, &answer),
            Event::Notice {
                from,
                to,
                link_id,
                notice,
            } if self.reaches(from, to, link_id) => {
                let node = &mut self.nodes[to];
                match node.peers.knows(id(from)) {
                    true => node
                        .peers
                        .receive_status(node.clock.read(self.now), id(from), notice),
                    // The sender has been removed from the cluster. Drop its connection, as the real server does. The
                    // sender then tries to reconnect.
                    false => self.connect_members(from, to),
                }
                self.with_member(to, |_, _| {});
            }
            Event::ConnectionLost { index, life, peer } if self.nodes[index].life == life => {
                self.with_member(index, |member, now| {
                    member.note_peer_disconnected(now, id(peer))
                });
            }
            Event::Disk { index } if self.nodes[index].disk.next_event_at() == self.now => {
                self.on_disk(index)
            }
            Event::Durable {
                index,
                life,
                number,
            } if self.nodes[index].life == life => {
                self.with_member(index, |member, now| member.note_durable(now, number));
            }
            Event::Timer { index, alarm } if self.nodes[index].alarm.1 == alarm => self.step(index),
            Event::Requests {
                index,
                life,
                connection,
                is_readonly,
                requests,
            } if self.nodes[index].life == life => {
                self.submit(index, connection, is_readonly, &requests)
            }
            Event::Start { index, life } if self.nodes[index].life == life => self.start(index),
            Event::Heal { partition_id } if self.partition_id == partition_id => {
                self.sides.fill(true)
            }
            _ => {}
        }
    }

    pub(super) fn start(&mut self, index: usize) {
        if self.nodes[index].member.is_some() || self.nodes[index].is_off {
            return;
        }
        let (size, now) = (self.nodes.len(), self.now);
        let initial_members = if index < self.initial_members {
            self.initial_members
        } else {
            0
        };
        let addresses = (0..initial_members)
            .map(|index| (id(index), id(index).to_string()))
            .collect();
        let seed = self.rng.random();
        let node = &mut self.nodes[index];
        let found = node.recover(now, &mut self.rng);
        let (recovered, kept) = match found {
            StartOutcome::Recovered(recovered, kept) => (recovered.map(|memory| *memory), kept),
            StartOutcome::Refused(_) => return self.schedule_disk(index),
            StartOutcome::Broken(what) => {
                return self.record_violation(what);
            }
        };
        let restored = recovered.as_ref().map(|memory| memory.consensus.clone());
        let (clock, options) = (node.now(now), self.options.clone());
        let member = Member::start(
            id(index),
            addresses,
            KEYSPACE_SEED,
            options,
            recovered,
            seed,
            clock,
        );
        let mut member = member.expect("it has left that itself");
        if self.has_scripts {
            member.set_limits(scripts::limits());
        }
        if member.keyspace().has_parts() {
            self.coverage.count(Case::RestoredBetweenParts);
        }
        if node.has_lost_data {
            self.promises.note_state_lost(id(index));
        }
        let checked = match restored {
            Some(restored) => self.promises.restarted(member.consensus(), &restored),
            None => {
                if node.life > 0 {
                    self.promises.note_state_lost(id(index));
                }
                Ok(())
            }
        };
        let version = match self.upgrades_at <= now {
            true => LATEST_VERSION,
            false if self.has_scripts => SCRIPT_FIXES_VERSION,
            false => FIRST_VERSION,
        };
        let mut peers = start_peers(member.consensus().members(), version, &kept, clock);
        peers.record_start(self.rng.random());
        self.nodes[index].start_process(member, peers, kept);
        self.nodes[index].linked = self.nodes[index].wanted_links();
        self.note_check(checked);
        for peer in (0..size).filter(|peer| *peer != index) {
            self.connect_members(index, peer);
            self.connect_members(peer, index);
        }
        self.log(|| format!("{index} starts"));
        self.step(index);
    }

    /// Crashes a member's process or its whole machine.
    pub(super) fn crash(&mut self, index: usize) {
        self.nodes[index].disk.crash(&mut self.rng);
        self.end_process(index);
    }

    /// Crashes a machine, which then stays out of use.
    pub(super) fn switch_off(&mut self, index: usize) {
        self.crash(index);
        self.nodes[index].is_off = true;
    }

    /// Ends a member's process, which breaks all its connections.
    fn end_process(&mut self, index: usize) {
        self.log(|| format!("{index} ends"));
        let member = self.nodes[index].member.as_ref();
        if member.is_some_and(|it| it.keyspace().has_parts()) {
            self.coverage.count(Case::CrashBetweenParts);
        }
        self.nodes[index].end_process();
        if self.nodes.iter().all(|node| !node.knows_time) {
            // Suspend the checks of expiry times. No running member has learned the clock for key expiry from a new log
            // entry, so the next leader will use its wall clock, which may be wrong.
            self.trusted_since = None;
        }
        self.break_connections(index);
        self.links
            .retain(|(from, to), _| *from != index && *to != index);
        for client in 0..self.client_links.len() {
            if self.client_links[client].member == index {
                let connection = self.client_links[client].connection;
                let delay = self.network_delay();
                let closed = Event::Reply {
                    client,
                    connection,
                    reply: None,
                };
                self.schedule(delay, closed);
            }
        }
    }

    /// Breaks all connections between a member and the others. Running members open new connections immediately.
    pub(super) fn break_connections(&mut self, index: usize) {
        for peer in (0..self.nodes.len()).filter(|peer| *peer != index) {
            for (index, peer) in [(index, peer), (peer, index)] {
                self.connect_members(index, peer);
                let life = self.nodes[index].life;
                let delay = self.network_delay();
                self.schedule(delay, Event::ConnectionLost { index, life, peer });
            }
        }
    }

    /// Opens and closes a member's connections as its peers change.
    fn update_links(&mut self, index: usize) {
        let wanted = self.nodes[index].wanted_links();
        if wanted == self.nodes[index].linked {
            return;
        }
        let before = std::mem::replace(&mut self.nodes[index].linked, wanted.clone());
        for peer in 0..self.nodes.len() {
            match (before.contains(&id(peer)), wanted.contains(&id(peer))) {
                (false, true) => self.connect_members(index, peer),
                (true, false) => {
                    self.links.remove(&(index, peer));
                    self.connect_members(peer, index);
                    let (life, delay) = (self.nodes[peer].life, self.network_delay());
                    self.schedule(
                        delay,
                        Event::ConnectionLost {
                            index: peer,
                            life,
                            peer: index,
                        },
                    );
                }
                _ => {}
            }
        }
    }

    /// Replaces the connection from one member to another by a new one, which opens after a delay.
    fn connect_members(&mut self, from: usize, to: usize) {
        let link_id = self.next_number();
        let link = Link {
            link_id,
            is_open: false,
            last_arrival: self.now,
        };
        self.links.insert((from, to), link);
        if self.nodes[from].linked.contains(&id(to)) {
            self.nodes[from]
                .peers
                .note_link(id(to), Contact::Connecting);
        }
        let delay = self.network_delay();
        let seeks = Event::Connect { from, to, link_id };
        self.schedule(delay, seeks);
    }

    /// Whether a message on the given connection arrives: the connection still exists, and no partition separates the
    /// members.
    fn reaches(&self, from: usize, to: usize, link_id: u64) -> bool {
        let link = self.links.get(&(from, to));
        link.is_some_and(|link| link.link_id == link_id) && self.sides[from] == self.sides[to]
    }

    /// Sends a handshake on a new connection, and schedules retries until the receiver accepts it.
    fn send_handshake(&mut self, from: usize, to: usize, link_id: u64) {
        let link = self.links.get(&(from, to)).copied();
        let is_wanted = link.is_some_and(|link| link.link_id == link_id && !link.is_open);
        if !is_wanted || !self.nodes[from].linked.contains(&id(to)) {
            return;
        }
        let is_there = self.nodes[to].may_send && self.sides[from] == self.sides[to];
        let node = &mut self.nodes[from];
        if !is_there {
            node.peers.note_link(id(to), Contact::Unreachable);
        } else if node.may_send {
            node.peers.note_link(id(to), Contact::Unaccepted);
            let handshake = node.peers.handshake();
            let delay = self.network_delay();
            let introduced = Event::Handshake {
                from,
                to,
                link_id,
                handshake,
            };
            self.schedule(delay, introduced);
        }
        self.with_member(from, |_, _| {});
        let again = Duration::from_millis(self.rng.random_range(20..200));
        let seeks = Event::Connect { from, to, link_id };
        self.schedule(again, seeks);
    }

    fn receive_handshake(&mut self, from: usize, to: usize, link_id: u64, handshake: &Handshake) {
        if !self.reaches(from, to, link_id) || !self.nodes[to].may_send {
            return;
        }
        let node = &mut self.nodes[to];
        if !node.peers.may_be_member(id(from), Some(handshake)) {
            return;
        }
        let answer = node.peers.receive_handshake(id(from), Some(handshake));
        let answer = answer.expect("a handshake is answered");
        if let Some(refusal) = answer.refusal {
            self.log(|| format!("{to} refuses {from}: {refusal:?}"));
        }
        self.with_member(to, |_, _| {});
        let delay = self.network_delay();
        let greeted = Event::HandshakeAnswer {
            from,
            to,
            link_id,
            answer,
        };
        self.schedule(delay, greeted);
    }

    fn receive_handshake_answer(
        &mut self,
        from: usize,
        to: usize,
        link_id: u64,
        answer: &handshake::HandshakeResponse,
    ) {
        if !self.reaches(from, to, link_id) {
            return;
        }
        let node = &mut self.nodes[from];
        if node.peers.receive_response(id(to), Some(answer)).is_ok() {
            node.peers.note_link(id(to), Contact::Open);
            node.peers.note_reached_address(id(to), &id(to).to_string());
            let link = self.links.get_mut(&(from, to));
            link.expect("it reaches the other").is_open = true;
        }
        self.with_member(from, |_, _| {});
    }

    /// Passes an input to a member through a closure, and wakes the member shortly afterwards. The delay lets it
    /// process several inputs as a batch. With an empty closure, this only wakes the member.
    pub(super) fn with_member(
        &mut self,
        index: usize,
        act: impl FnOnce(&mut Member, leasekv::consensus::Time),
    ) {
        let node = &mut self.nodes[index];
        let now = node.now(self.now);
        if let Some(member) = &mut node.member {
            act(member, now);
            let soon = self.now + Duration::from_micros(self.rng.random_range(0..40));
            if soon < self.nodes[index].alarm.0 {
                self.wake_at(index, soon);
            }
        }
    }

    /// Schedules the disk's next event.
    fn schedule_disk(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let next = node.disk.next_event_at();
        if next != std::mem::replace(&mut node.disk_at, next) && next < Duration::MAX {
            self.schedule(next - self.now, Event::Disk { index });
        }
    }

    fn on_disk(&mut self, index: usize) {
        let disk = &mut self.nodes[index].disk;
        if disk.is_awaiting_restart() {
            return self.start(index);
        }
        let Ok(works) = disk.end_sync(self.now, &mut self.rng) else {
            self.end_process(index);
            return self.schedule_disk(index);
        };
        let mut last = None;
        for work in &works {
            match work {
                DiskOp::Write(write, _) => {
                    self.promises.synced(id(index), write);
                    last = Some(write.number);
                }
                DiskOp::Snapshot(snapshot) => self.promises.snapshot_synced(id(index), snapshot),
                DiskOp::Metadata(kept) => self.nodes[index].note_metadata_durable(self.now, kept),
                DiskOp::RaiseFormat(_) => {}
            }
        }
        self.schedule_disk(index);
        if let Some(number) = last {
            let life = self.nodes[index].life;
            self.schedule(
                Duration::ZERO,
                Event::Durable {
                    index,
                    life,
                    number,
                },
            );
        }
    }

    fn wake_at(&mut self, index: usize, time: Duration) {
        let alarm = self.next_number();
        self.nodes[index].alarm = (time, alarm);
        self.schedule(time - self.now, Event::Timer { index, alarm });
    }

    fn submit(
        &mut self,
        index: usize,
        connection: ConnectionId,
        is_readonly: bool,
        requests: &[Request],
    ) {
        self.with_member(index, |member, now| {
            for request in requests {
                let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
                let request = member::Request {
                    connection,
                    protocol: Protocol::Resp2,
                    is_readonly,
                    spec: find_write(args[0]).or(find(args[0])).expect("a command"),
                    arrived_at: now,
                };
                member.submit(request, &args);
            }
        });
    }

    fn step(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let (clock, wall_ms) = (node.clock, node.wall_clock.read(self.now));
        let now = clock.read(self.now);
        let Some(member) = &mut node.member else {
            return;
        };
        member.sync_with_peers(now, &mut node.peers);
        member.advance(now, wall_ms);
        let read = self.log_reader.read(member, &mut self.coverage);
        // A server takes a snapshot whenever its disk needs one.
        if member.keyspace().has_parts() && self.has_scripts && self.rng.random_bool(0.002) {
            member.store.take_snapshot(&mut member.consensus);
            self.coverage.count(Case::SnapshotBetweenParts);
        }
        let is_in_outcome = member.keyspace().has_parts() && member.requests.unfinished().is_some();
        let consensus = member.consensus();
        let present = (consensus.role(), member.version(), consensus.leader());
        let before = std::mem::replace(&mut node.last_logged, present);
        let mut answers = Vec::new();
        member.drain_replies(|connection, answer| {
            let reply = match answer {
                Answer::Reply(bytes) => Some(bytes.to_vec()),
                Answer::Close => None,
            };
            answers.push((connection, reply));
        });
        let mut messages: Vec<_> = member.take_messages().collect();
        if !node.peers.takes_part(now) {
            messages.clear();
        }
        let consensus = member.consensus();
        let lease_left = consensus.lease_left();
        let mut checked = self.promises.check(&Step {
            time: self.now,
            consensus,
            applied: member.stats().applied,
            lease_end: lease_left.map(|left| clock.true_time_at(now + left)),
        });
        for envelope in &messages {
            let (to, message) = (envelope.to, &envelope.message);
            checked = checked.and_then(|()| self.promises.check_message(consensus, to, message));
        }
        let due = member.deadline();
        node.store(self.now, &mut self.rng);
        let due = due.min(node.peers.deadline(now).unwrap_or(due));
        let due = clock.true_time_at(due).max(self.now);
        let notice = node.peers.take_status_update(now).filter(|_| node.may_send);
        self.schedule_disk(index);
        self.note_check(checked);
        read.unwrap_or_else(|what| self.record_violation(what));
        if is_in_outcome && self.has_scripts && self.has_faults && self.rng.random_bool(0.01) {
            self.schedule(Duration::ZERO, Event::Interruption { index });
        }
        if before != present {
            let (role, version, leader) = present;
            self.log(|| format!("{index} is {role:?} below {leader:?}, with version {version}"));
        }
        let leads_anew = present.0 == RoleName::Leader && before.0 != RoleName::Leader;
        if leads_anew && !self.nodes[index].knows_time {
            // Suspend the checks of expiry times. This leader has not learned the clock for key expiry from a log entry
            // since its startup, so it uses its wall clock, which may be wrong.
            self.trusted_since = None;
        }
        self.update_links(index);
        self.nodes[index].note_voters();
        self.nodes[index].note_time();
        if present.0 == RoleName::Leader && present.1 == LATEST_VERSION {
            self.trusted_since.get_or_insert(self.now);
        }
        self.wake_at(index, due);
        for (connection, reply) in answers {
            let client = self
                .client_links
                .iter()
                .position(|it| it.connection == connection);
            if let Some(client) = client {
                let arrives = self.reply_delay(client);
                let answered = Event::Reply {
                    client,
                    connection,
                    reply,
                };
                self.schedule(arrives, answered);
            }
        }
        for to in (0..self.nodes.len()).filter(|to| *to != index) {
            if let Some(notice) = notice
                && let Some((delay, link_id)) = self.send(index, to, 0)
            {
                let notice = Event::Notice {
                    from: index,
                    to,
                    link_id,
                    notice,
                };
                self.schedule(delay, notice);
            }
        }
        for envelope in messages {
            let to = usize::from(envelope.to.0);
            let bytes = match &envelope.message.body {
                Body::Snapshot(part) => part.items.len(),
                _ => 0,
            };
            self.snapshot_bytes += bytes;
            if let Some((delay, link_id)) = self.send(index, to, bytes) {
                let message = Event::Message {
                    from: index,
                    to,
                    link_id,
                    message: envelope.message,
                };
                self.schedule(delay, message);
            }
        }
        if self.nodes[index].peers.is_removed() {
            self.end_removed(index);
        }
    }

    /// Computes how long a message of size `bytes` takes to arrive. Returns that delay and the connection's ID, or
    /// `None` if no connection is open.
    fn send(&mut self, from: usize, to: usize, bytes: usize) -> Option<(Duration, u64)> {
        let travel = self.network_delay();
        let bandwidth = self.bandwidth.map_or(f64::INFINITY, f64::from);
        let link = self.links.get_mut(&(from, to))?;
        let begins = (self.now + travel).max(link.last_arrival);
        link.last_arrival = begins + Duration::from_secs_f64(bytes as f64 / bandwidth);
        link.is_open
            .then_some((link.last_arrival - self.now, link.link_id))
    }

    /// Records a violation if a Raft safety check has failed.
    fn note_check(&mut self, checked: CheckResult) {
        if let Err(broken) = checked {
            self.record_violation(broken.to_string());
        }
    }

    pub(super) fn record_violation(&mut self, what: String) {
        let now = self.now;
        self.violation.get_or_insert(format!("at {now:?}, {what}"));
    }

    /// Prints an event with its time, if verbose output is on.
    pub(super) fn log(&self, what: impl FnOnce() -> String) {
        if self.is_verbose {
            println!("{:>12.3} ms  {}", self.now.as_secs_f64() * 1e3, what());
        }
    }

    /// The delay until a reply that is sent now reaches the client. Replies arrive in order.
    fn reply_delay(&mut self, client: usize) -> Duration {
        let travel = self.network_delay();
        let client = &mut self.client_links[client];
        client.last_arrival = client.last_arrival.max(self.now + travel);
        client.last_arrival - self.now
    }

    /// Picks a member for a client to connect to. Prefers one that is running and takes part in Raft, as a real client
    /// would.
    pub(super) fn ready_member(&mut self) -> usize {
        let size = self.nodes.len();
        let first = self.rng.random_range(0..size);
        let mut members = (first..first + size).map(|index| index % size);
        let ready = members.find(|index| self.nodes[*index].takes_part(self.now));
        ready.unwrap_or(first)
    }

    pub(super) fn crash_for(&mut self, index: usize, down: Duration) {
        if self.nodes[index].member.is_some() {
            self.crash(index);
            let life = self.nodes[index].life;
            self.schedule(down, Event::Start { index, life });
        }
    }

    /// Returns the leader, or a random member if there is none.
    pub(super) fn leader(&mut self) -> usize {
        let leads = |node: &Node| {
            let member = node.member.as_ref();
            member.is_some_and(|member| member.consensus().is_leader())
        };
        let leader = self.nodes.iter().position(leads);
        leader.unwrap_or(self.any_machine())
    }

    /// Returns a random machine that is in use.
    pub(super) fn any_machine(&mut self) -> usize {
        let used: Vec<usize> = (0..self.nodes.len())
            .filter(|index| !self.nodes[*index].is_off)
            .collect();
        used[self.rng.random_range(0..used.len())]
    }

    /// Stops a member that has learned of its removal, and sometimes restarts it.
    fn end_removed(&mut self, index: usize) {
        if !self.is_removed(id(index)) {
            self.record_violation(format!("{index} ends, but its removal is not committed"));
        }
        if self.has_faults && !self.is_calm && self.rng.random_bool(0.4) {
            let down = Duration::from_millis(self.rng.random_range(1..3_000));
            self.crash_for(index, down);
        } else {
            self.switch_off(index);
        }
    }

    /// The last entry that a member has applied.
    pub(super) fn applied(&self, index: usize) -> Index {
        let member = self.nodes[index].member.as_ref();
        member.expect("it runs").stats().applied
    }

    /// Whether a member's data is recent enough to serve reads on `READONLY` connections.
    pub(super) fn is_fresh(&self, index: usize) -> bool {
        let node = &self.nodes[index];
        let member = node.member.as_ref().expect("it runs");
        member.is_fresh(node.clock.read(self.now))
    }

    pub(super) fn leader_count(&self) -> usize {
        let members = self.nodes.iter().filter_map(|node| node.member.as_ref());
        members
            .filter(|member| member.consensus().is_leader())
            .count()
    }

    /// Ends all faults, and starts all members that do not run. In 30 % of the runs, all members crash once more first.
    pub(super) fn end_faults(&mut self) {
        self.is_calm = true;
        self.sides.fill(true);
        let lose_power = self.rng.random_bool(0.3);
        self.log(|| format!("nothing breaks any more; all lose power first: {lose_power}"));
        for index in 0..self.nodes.len() {
            self.nodes[index].disk.clear_faults();
            // Also crash a member that is in an orderly shutdown, so that the loop below restarts it. Only
            // `inject_fault` completes a shutdown, so the member would otherwise stay in that state, in which it
            // accepts no writes.
            let member = self.nodes[index].member.as_ref();
            if member.is_some_and(|member| {
                lose_power || member.resigns_at.is_some() && member.steps_down_at.is_none()
            }) {
                self.crash(index);
            }
        }
        for index in 0..self.nodes.len() {
            self.start(index);
        }
    }
}

pub(super) fn id(index: usize) -> Id {
    Id(index as u16)
}

fn peers(index: usize, size: usize) -> Vec<Id> {
    (0..size).filter(|peer| *peer != index).map(id).collect()
}
