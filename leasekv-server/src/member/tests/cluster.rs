//! The simulated cluster: machines with their members, the connections to them, and the queue of events.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::client::CLIENTS;
use super::coverage::{Case, Coverage, LogReader};
use super::event::{Event, Request};
use super::links::Traffic;
use super::network::Network;
use super::node::{KEYSPACE_SEED, Node, start_peers};
use super::world::Plan;
use super::{scripts, standalone};
use crate::member::{self, Answer, Batch, ConnectionId, Member, Options};
use crate::redis::keyspace::clock::{FIRST_VERSION, LATEST_VERSION, SCRIPT_FIXES_VERSION};
use crate::redis::{Args, Protocol, find, find_write};
use leasekv::consensus::{Configuration, Index, Members, RoleName, Time};
use leasekv::id::Id;
use leasekv::machine::disk::{DiskOp, StartOutcome};
use leasekv::promises::raft::{CheckResult, RaftChecker, Step};

/// The maximum number of machines in a run, including those of removed members.
pub(super) const MAX_MACHINES: usize = 16;

/// A client's connection to a member.
#[derive(Clone, Copy)]
pub(super) struct ClientLink {
    pub(super) member: usize,
    pub(super) connection: ConnectionId,
    /// The arrival time of the latest reply that was sent to the client.
    last_arrival: Duration,
}

impl ClientLink {
    const NONE: ClientLink = ClientLink { member: 0, connection: ConnectionId(0), last_arrival: Duration::ZERO };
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
    /// The total bytes of snapshot data that members have sent.
    pub(super) snapshot_bytes: usize,
    /// The entries that were sent to each member.
    pub(super) traffic: BTreeMap<usize, Traffic>,
    pub(super) network: Network,
    /// How long the next handshake takes, by sender and receiver.
    pub(super) handshake_delays: BTreeMap<(usize, usize), Duration>,
    pub(super) client_links: [ClientLink; CLIENTS],
    /// The replies on each [direct](super::direct) connection. The end of the connection is "closed".
    pub(super) direct: BTreeMap<ConnectionId, Vec<String>>,
    /// The standalone connections that members have closed.
    pub(super) closed: BTreeSet<ConnectionId>,
    /// For each member, its side of the network partition. All are `true` if there is no partition.
    pub(super) sides: Vec<bool>,
    /// The ID of the latest network partition. Events that would heal an earlier partition are ignored.
    pub(super) partition_id: u64,
    pub(super) plan: Plan,
    pub(super) is_calm: bool,
    /// The number of events handled since simulated time last advanced. Used to detect a livelock.
    events_this_instant: u32,
    promises: RaftChecker<Batch>,
    /// A description of the first failed check, including when it failed.
    pub(super) violation: Option<String>,
    log_reader: LogReader,
    pub(super) coverage: Coverage,
}

impl Cluster {
    pub(super) fn new(plan: &Plan, has_large: bool, mut rng: Xoshiro256PlusPlus) -> Cluster {
        let log_bytes = match has_large {
            true => rng.random_range(1 << 20..4 << 20),
            false => rng.random_range(500..20_000),
        };
        let mut options = Options { log_bytes, ..Options::default() };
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
                .map(|index| Node::new(Members::new(id(index), &peers(index, plan.members)), &mut rng))
                .collect(),
            client_links: [ClientLink::NONE; CLIENTS],
            direct: BTreeMap::new(),
            closed: BTreeSet::new(),
            initial_members: plan.members,
            trusted_since: None,
            // Most clusters use the latest version of the log format from the beginning.
            upgrades_at: match rng.random_bool(0.8) || plan.has_changes {
                true => Duration::ZERO,
                false if plan.is_short => Duration::from_millis(rng.random_range(0..3_000)),
                false => Duration::from_millis(rng.random_range(0..8_000)),
            },
            options,
            snapshot_bytes: 0,
            traffic: BTreeMap::new(),
            network: Network::new(plan.has_connection_faults),
            handshake_delays: BTreeMap::new(),
            sides: vec![true; MAX_MACHINES],
            partition_id: 0,
            plan: *plan,
            is_calm: false,
            events_this_instant: 0,
            promises: RaftChecker::with_disks(MAX_MACHINES),
            violation: None,
            log_reader: LogReader::default(),
            coverage: Coverage::default(),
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
        self.promises.configuration().unwrap_or(&first).members(Id::UNKNOWN)
    }

    /// The present members that have never lost data.
    pub(super) fn sound_members(&self) -> Vec<usize> {
        let members = self.members();
        let indices = members.peers().iter().map(|id| usize::from(id.0));
        indices.filter(|it| !self.nodes[*it].has_lost_data).collect()
    }

    /// Whether the removal of a member is committed.
    pub(super) fn is_removed(&self, id: Id) -> bool {
        self.promises.configuration().is_some_and(|it| it.removed.contains(&id))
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
            self.events_this_instant = if at > self.now { 0 } else { self.events_this_instant + 1 };
            assert!(self.events_this_instant < 10_000, "time stands still at {at:?}");
            self.now = at;
            // Events for a paused process are delayed until the pause ends, as if they waited in its sockets.
            let paused_until = event.handling_member().map(|it| self.nodes[it].paused_until);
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
            // A step takes time. The checks rely on that to tell which step has read a message.
            Event::Arrival { socket, .. } if self.nodes[socket.machine].stepped_at == self.now => {
                self.schedule(Duration::from_micros(1), event)
            }
            Event::Arrival { socket, number } => {
                if let Some(input) = self.take_arrival(socket, number) {
                    self.receive(socket, input);
                }
            }
            Event::Disk { index } if self.nodes[index].disk.next_event_at() == self.now => self.on_disk(index),
            Event::Durable { index, life, number } if self.nodes[index].life == life => {
                self.with_member(index, |member, now| member.note_durable(now, number));
            }
            Event::Timer { index, alarm } if self.nodes[index].alarm.1 == alarm => self.step(index),
            Event::Requests { index, life, connection, is_readonly, requests } if self.nodes[index].life == life => {
                match self.is_standalone(connection) {
                    true => self.receive_standalone(index, connection, requests),
                    false => self.submit(index, connection, is_readonly, &requests),
                }
            }
            Event::Start { index, life } if self.nodes[index].life == life => self.start(index),
            Event::Heal { partition_id } if self.partition_id == partition_id => self.sides.fill(true),
            _ => {}
        }
    }

    pub(super) fn start(&mut self, index: usize) {
        if self.nodes[index].member.is_some() || self.nodes[index].is_off {
            return;
        }
        let now = self.now;
        let initial_members = if index < self.initial_members { self.initial_members } else { 0 };
        let addresses = (0..initial_members).map(|index| (id(index), id(index).to_string())).collect();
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
        let member = Member::start(id(index), addresses, KEYSPACE_SEED, options, recovered, seed, clock);
        let mut member = member.expect("it has left that itself");
        if self.plan.has_scripts {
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
            false if self.plan.has_scripts => SCRIPT_FIXES_VERSION,
            false => FIRST_VERSION,
        };
        let mut peers = start_peers(member.consensus().members(), version, &kept, clock);
        peers.record_start(self.rng.random());
        self.nodes[index].start_process(member, peers, kept);
        self.note_check(checked);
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
        self.drop_connections(index);
        self.nodes[index].end_process();
        if self.nodes.iter().all(|node| !node.knows_time) {
            // Suspend the checks of expiry times. No running member has learned the clock for key expiry from a new log
            // entry, so the next leader will use its wall clock, which may be wrong.
            self.trusted_since = None;
        }
        for client in 0..self.client_links.len() {
            if self.client_links[client].member == index {
                let connection = self.client_links[client].connection;
                let delay = self.network_delay();
                let closed = Event::Reply { client, connection, reply: None };
                self.schedule(delay, closed);
            }
        }
    }

    /// Passes an input to a member through a closure, and wakes the member shortly afterwards. The delay lets it
    /// process several inputs as a batch. With an empty closure, this only wakes the member.
    pub(super) fn with_member(&mut self, index: usize, act: impl FnOnce(&mut Member, leasekv::consensus::Time)) {
        let node = &mut self.nodes[index];
        let now = node.now(self.now);
        if let Some(member) = &mut node.member {
            act(member, now);
            let soon = self.now + Duration::from_micros(self.rng.random_range(0..40));
            self.wake_by(index, soon);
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
                DiskOp::Metadata(kept) => {
                    self.nodes[index].note_metadata_durable(self.now, kept);
                    self.with_member(index, |_, _| {});
                }
                DiskOp::RaiseFormat(_) => {}
            }
        }
        self.schedule_disk(index);
        if let Some(number) = last {
            let life = self.nodes[index].life;
            self.schedule(Duration::ZERO, Event::Durable { index, life, number });
        }
    }

    /// Makes a member take its next step at `time`, unless it does so earlier.
    fn wake_by(&mut self, index: usize, time: Duration) {
        if self.nodes[index].alarm.0 <= time {
            return;
        }
        let alarm = self.next_number();
        self.nodes[index].alarm = (time, alarm);
        self.schedule(time - self.now, Event::Timer { index, alarm });
    }

    fn submit(&mut self, index: usize, connection: ConnectionId, is_readonly: bool, requests: &[Request]) {
        self.with_member(index, |member, now| {
            for request in requests {
                let (request, args) = to_member(connection, is_readonly, request, now);
                member.submit(request, &args);
            }
        });
    }

    /// Whether a client's present connection is to a standalone port.
    pub(super) fn is_standalone(&self, connection: ConnectionId) -> bool {
        self.plan.has_standalone
            && self.client_links[standalone::FIRST_CLIENT..].iter().any(|it| it.connection == connection)
    }

    /// Sends a reply to a client, or closes its connection if `reply` is `None`.
    pub(super) fn reply(&mut self, connection: ConnectionId, reply: Option<Vec<u8>>) {
        if let Some(replies) = self.direct.get_mut(&connection) {
            replies.push(reply.map_or("closed".to_owned(), |it| String::from_utf8_lossy(&it).into_owned()));
        } else if let Some(client) = self.client_links.iter().position(|it| it.connection == connection) {
            let arrives = self.reply_delay(client);
            self.schedule(arrives, Event::Reply { client, connection, reply });
        }
    }

    fn step(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let (clock, wall_ms) = (node.clock, node.wall_clock.read(self.now));
        let now = clock.read(self.now);
        let Some(member) = &mut node.member else {
            return;
        };
        node.stepped_at = self.now;
        member.sync_with_peers(now, &mut node.peers);
        member.advance(now, wall_ms);
        if self.plan.charges_reads {
            node.paused_until = self.now + member.reads.time;
        }
        let read = self.log_reader.read(member, &mut self.coverage);
        // A server takes a snapshot whenever its disk needs one.
        let density = if self.plan.is_short { 4.0 } else { 1.0 };
        if member.keyspace().has_parts() && self.plan.has_scripts && self.rng.random_bool(0.002 * density) {
            member.core.store.take_snapshot(&mut member.core.consensus);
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
        let mut forwarded: Vec<_> = member.take_forwarded().collect();
        if !node.peers.takes_part(now) {
            messages.clear();
            forwarded.clear();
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
        let notice = node.peers.take_status_update(now).filter(|_| node.may_send);
        self.schedule_disk(index);
        self.note_check(checked);
        read.unwrap_or_else(|what| self.record_violation(what));
        if is_in_outcome && self.plan.has_scripts && self.plan.has_faults && self.rng.random_bool(0.01 * density) {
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
        self.nodes[index].note_voters();
        self.nodes[index].note_time();
        if present.0 == RoleName::Leader && present.1 == LATEST_VERSION {
            self.trusted_since.get_or_insert(self.now);
        }
        self.check_standalone(index, &mut answers);
        answers.into_iter().for_each(|(connection, reply)| self.reply(connection, reply));
        self.update_links(index);
        self.send(index, notice, messages);
        self.send_forwarded(index, forwarded);
        self.nodes[index].alarm.0 = Duration::MAX;
        let due = due.min(self.advance_links(index));
        self.wake_by(index, clock.true_time_at(due).max(self.now));
        self.read_standalone(index);
        if self.nodes[index].peers.is_removed() {
            self.end_removed(index);
        }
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
        if self.plan.is_verbose {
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
        let used: Vec<usize> = (0..self.nodes.len()).filter(|index| !self.nodes[*index].is_off).collect();
        used[self.rng.random_range(0..used.len())]
    }

    /// Stops a member that has learned of its removal, and sometimes restarts it.
    fn end_removed(&mut self, index: usize) {
        if !self.is_removed(id(index)) {
            self.record_violation(format!("{index} ends, but its removal is not committed"));
        }
        if self.plan.has_faults && !self.is_calm && self.rng.random_bool(0.4) {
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
        members.filter(|member| member.consensus().is_leader()).count()
    }

    /// Ends all faults but stalls of connections, and starts all members that do not run. In 30 % of the runs, all members crash once more first.
    pub(super) fn end_faults(&mut self) {
        self.is_calm = true;
        self.sides.fill(true);
        self.network.speeds.clear();
        self.handshake_delays.clear();
        let lose_power = self.rng.random_bool(0.3);
        self.log(|| format!("nothing breaks any more; all lose power first: {lose_power}"));
        for index in 0..self.nodes.len() {
            self.nodes[index].disk.clear_faults();
            // Also crash a member that is in an orderly shutdown, so that the loop below restarts it. Only
            // `inject_fault` completes a shutdown, so the member would otherwise stay in that state, in which it
            // accepts no writes.
            let member = self.nodes[index].member.as_ref();
            if member.is_some_and(|member| lose_power || member.succession.is_stopping()) {
                self.crash(index);
            }
        }
        for index in 0..self.nodes.len() {
            self.start(index);
        }
    }
}

/// Converts a client's request to what a member takes.
pub(super) fn to_member(
    connection: ConnectionId,
    is_readonly: bool,
    words: &Request,
    now: Time,
) -> (member::Request, Args<'_>) {
    let args: Args = words.iter().map(Vec::as_slice).collect();
    let spec = find_write(args[0]).or(find(args[0])).expect("a command");
    (member::Request { connection, protocol: Protocol::Resp2, is_readonly, spec, arrived_at: now }, args)
}

pub(super) fn id(index: usize) -> Id {
    Id(index as u16)
}

fn peers(index: usize, size: usize) -> Vec<Id> {
    (0..size).filter(|peer| *peer != index).map(id).collect()
}
