//! The simulated cluster: its machines, the clients' connections to them, and the queue of events.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::SECOND;
use super::clients::connection::{ConnectionId, Connections};
use super::clients::scripts;
use super::copies::Swap;
use super::coverage::{Case, Coverage, LogReader};
use super::event::Event;
use super::health::SCRIPT_TIME;
use super::limits::{Limits, pick_limits};
use super::machine::Machine;
use super::process::Process;
use super::service::Disturbance;
use super::system::network::{CLIENT_HOST, LARGE_BUFFER_BYTES, address};
use super::system::{self, System, with_network};
use super::timekeeping::Expiry;
use super::world::Plan;
use crate::member::{Batch, Member, Options};
use crate::server::config::options::GivenOptions;
use crate::server::config::settings::{Purpose, Settings};
use leasekv::consensus::{Body, Configuration, Index, Members, Term};
use leasekv::id::Id;
use leasekv::promises::raft::{CheckResult, RaftChecker, Step};

/// The maximum number of machines in a run, including those of removed members.
pub(crate) const MAX_MACHINES: usize = 16;
pub(crate) const LISTEN_PORT: u16 = 7001;
pub(crate) const STANDALONE_PORT: u16 = 6379;

/// The bytes of the entries that were sent to a member.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    highest: Index,
    pub(crate) new_bytes: usize,
    pub(crate) repeated_bytes: usize,
}

/// The servers in virtual time. Raft's invariants are checked after each step of a member.
///
/// A thread can have only one cluster at a time, because it has only one [`System`].
pub(crate) struct Cluster {
    pub(crate) now: Duration,
    pub(crate) rng: Xoshiro256PlusPlus,
    events: BTreeMap<(Duration, u64), Event>,
    /// The clients' connections that have an event.
    ready: VecDeque<ConnectionId>,
    /// A counter that generates unique IDs for events, keys and partitions.
    last_number: u64,
    /// A machine's index is also its member ID.
    pub(crate) machines: Vec<Machine>,
    pub(crate) connections: Connections,
    /// The number of founding members.
    pub(crate) initial_members: usize,
    pub(crate) expiry: Expiry,
    pub(crate) options: Options,
    /// The work between two readings of a server's stopwatch.
    pub(crate) tick: Duration,
    pub(crate) limits: Limits,
    /// The total bytes of snapshot data that members have sent.
    pub(crate) snapshot_bytes: usize,
    /// The entries that were sent to each member.
    pub(crate) traffic: BTreeMap<usize, Traffic>,
    /// The ID of the latest network partition. Events that would heal an earlier partition are ignored.
    pub(crate) partition_id: u64,
    pub(crate) disturbance: Disturbance,
    pub(crate) swap: Option<Swap>,
    pub(crate) plan: Plan,
    pub(crate) is_calm: bool,
    /// The number of events handled since simulated time last advanced. Used to detect a livelock.
    events_this_instant: u32,
    pub(crate) promises: RaftChecker<Batch>,
    /// A description of the first failed check, including when it failed.
    pub(crate) violation: Option<String>,
    log_reader: LogReader,
    pub(crate) coverage: Coverage,
}

impl Cluster {
    /// Whether a member runs, and has applied the switch that begins every log.
    pub(crate) fn has_switched(&self, index: usize) -> bool {
        self.machines[index].member().is_some_and(Member::has_served_version)
    }

    pub(crate) fn new(plan: &Plan, has_large: bool, mut rng: Xoshiro256PlusPlus) -> Cluster {
        let (mut options, limits) = pick_limits(plan, has_large, &mut rng);
        if let Some(lease) = plan.lease {
            options.consensus.timing.lease = lease;
            options.shortest_lease = lease;
        }
        let tick = Duration::from_micros(plan.ticks_us[rng.random_range(0..plan.ticks_us.len())]);
        let mut system = System::new(rng.random(), tick);
        if (plan.has_faults || plan.has_deadlines) && !has_large {
            system.network.buffer_bytes = [4 << 10, 32 << 10, LARGE_BUFFER_BYTES][rng.random_range(0..3)];
            system.network.split_probability = [0.0, 0.01, 0.1][rng.random_range(0..3)];
        }
        system::with(|present| *present = system);
        Cluster {
            now: Duration::ZERO,
            events: BTreeMap::new(),
            ready: VecDeque::new(),
            last_number: 0,
            machines: (0..plan.members)
                .map(|index| Machine::new(Members::new(id(index), &peers(index, plan.members)), &mut rng))
                .collect(),
            connections: Connections::default(),
            initial_members: plan.members,
            expiry: Expiry::default(),
            options,
            tick,
            limits,
            snapshot_bytes: 0,
            traffic: BTreeMap::new(),
            partition_id: 0,
            disturbance: Disturbance::default(),
            swap: None,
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

    /// The settings of a machine's server.
    pub(crate) fn settings(&self, index: usize) -> Settings {
        let (listen, standalone) = (address(index, LISTEN_PORT), address(index, STANDALONE_PORT));
        let file = format!("data = none\ninsecure = yes\nlisten = {listen}\nlisten-standalone = {standalone}");
        let mut given = GivenOptions::default();
        given.parse_file("server.conf", file.as_bytes()).expect("these are options");
        let mut settings = Settings::read(given, |_| None, Purpose::Serve).expect("they are valid");
        if self.plan.has_scripts || self.plan.has_deadlines {
            settings.max_request_time = self.tick * scripts::TIME_LIMIT_TICKS;
        }
        if self.plan.condition.is_some() {
            settings.max_request_time = SCRIPT_TIME;
        }
        if self.plan.has_scripts {
            (settings.max_memory, settings.max_outcome_bytes) = (Some(scripts::MAX_MEMORY), scripts::OUTCOME_BYTES);
        }
        settings.max_buffer_bytes = self.limits.buffer_bytes.unwrap_or(settings.max_buffer_bytes);
        settings
    }

    pub(crate) fn machine(&self, id: Id) -> &Machine {
        &self.machines[usize::from(id.0)]
    }

    /// The member of a machine whose server runs.
    pub(crate) fn member(&self, index: usize) -> &Member {
        self.machines[index].member().expect("it runs")
    }

    /// The latest committed membership. Its own ID is `Id::UNKNOWN`, so its `peers()` are all members, not all but one.
    pub(crate) fn members(&self) -> Members {
        match self.promises.configuration() {
            Some(configuration) => configuration.members(Id::UNKNOWN),
            None => {
                let initial_members = (0..self.initial_members).map(|index| (id(index), String::new()));
                Configuration::initial(initial_members, Duration::ZERO).members(Id::UNKNOWN)
            }
        }
    }

    /// The present members that have never lost data.
    pub(crate) fn sound_members(&self) -> Vec<usize> {
        let members = self.members();
        let indices = members.peers().iter().map(|id| usize::from(id.0));
        indices.filter(|it| !self.machines[*it].has_lost_data).collect()
    }

    /// Whether the removal of a member is committed.
    pub(crate) fn is_removed(&self, id: Id) -> bool {
        self.promises.configuration().is_some_and(|it| it.removed.contains(&id))
    }

    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(crate) fn schedule(&mut self, delay: Duration, event: Event) {
        let number = self.next_number();
        self.events.insert((self.now + delay, number), event);
    }

    /// Advances the clock to the next event, and returns that event. Returns `None` if no event is due by `end`, or if
    /// a check has failed.
    pub(crate) fn next_event(&mut self, end: Duration) -> Option<Event> {
        while self.violation.is_none() {
            let (woken, arrival) = with_network(|network| (network.woken.pop(), network.next_arrival()));
            match woken {
                Some(CLIENT_HOST) => with_network(|network| {
                    network.take_events(CLIENT_HOST, |token, _| self.ready.push_back(ConnectionId(token.0)));
                }),
                Some(index) => self.wake(index),
                None if !self.ready.is_empty() => return self.ready.pop_front().map(Event::Socket),
                None => {
                    let due = self.events.first_key_value().map_or(Duration::MAX, |((at, _), _)| *at);
                    if due.min(arrival) > end {
                        break;
                    }
                    self.advance_to(due.min(arrival));
                    if arrival <= due {
                        with_network(|network| network.deliver());
                        continue;
                    }
                    let ((_, number), event) = self.events.pop_first().expect("it is due");
                    match event.process().map(|it| self.machines[it].frozen_until).filter(|until| *until > due) {
                        Some(until) => _ = self.events.insert((until, number), event),
                        None => return Some(event),
                    }
                }
            }
        }
        self.advance_to(end);
        None
    }

    fn advance_to(&mut self, time: Duration) {
        self.events_this_instant = if time > self.now { 0 } else { self.events_this_instant + 1 };
        assert!(self.events_this_instant < 10_000, "time stands still at {time:?}");
        self.now = time;
        with_network(|network| network.now = time);
    }

    pub(crate) fn handle_event(&mut self, event: Event) {
        match event {
            Event::Turn { index, alarm } if self.machines[index].alarm.1 == alarm => self.run(index),
            Event::KeepAlive { index, life } if self.machines[index].life == life => self.run_keep_alive(index),
            Event::Disk { index } if self.machines[index].disk.next_event_at() == self.now => self.on_disk(index),
            Event::Start { index, life } if self.machines[index].life == life => self.start(index),
            Event::Heal { partition_id } if self.partition_id == partition_id => self.heal(),
            Event::CorrectRate { index } => self.correct_rate(index),
            Event::Disqualify { index, life } if self.machines[index].life == life => {
                self.crash_for(index, SECOND / 20)
            }
            Event::Drift => self.drift(),
            Event::SpeedUp => self.speed_up(),
            Event::Watch => self.watch(),
            _ => {}
        }
    }

    /// Checks a member after a step. `is_sending` says whether it is about to send its messages.
    pub(crate) fn check_step(&mut self, index: usize, is_sending: bool) {
        self.check_rejected(index);
        let machine = &self.machines[index];
        if machine.has_forked() {
            return;
        }
        let node = machine.node().expect("it has taken a step");
        let (member, consensus) = (&node.member, node.member.consensus());
        let read = self.log_reader.read(member, &mut self.coverage);
        let mut checked = self.promises.check(&Step {
            time: self.now,
            consensus,
            applied: member.stats().applied,
            lease_end: consensus
                .lease_left()
                .filter(|_| !self.plan.stops_clocks)
                .map(|left| machine.true_time(consensus.now() + left)),
        });
        let is_sending = is_sending && machine.takes_part(self.now);
        for envelope in consensus.outbox().iter().filter(|_| is_sending) {
            let (to, message) = (envelope.to, &envelope.message);
            checked = checked.and_then(|()| self.promises.check_message(consensus, to, message));
            match &message.body {
                _ if !node.peers.is_reachable(to) => {}
                Body::Snapshot(part) => self.snapshot_bytes += part.items.len(),
                Body::Append(append) => {
                    let traffic = self.traffic.entry(usize::from(to.0)).or_default();
                    for (index, entry) in (append.previous.index.0 + 1..).zip(&append.entries) {
                        match Index(index) > traffic.highest {
                            true => traffic.new_bytes += entry.size_bound(),
                            false => traffic.repeated_bytes += entry.size_bound(),
                        }
                        traffic.highest = traffic.highest.max(Index(index));
                    }
                }
                _ => {}
            }
        }
        let present = (consensus.role(), member.version(), consensus.leader());
        self.note_check(checked);
        read.unwrap_or_else(|what| self.record_violation(what));
        let before = std::mem::replace(&mut self.machines[index].last_logged, present);
        if before != present {
            let (role, version, leader) = present;
            self.log(|| format!("{index} is {role:?} below {leader:?}, with version {version}"));
        }
        self.machines[index].note_step();
        self.check_timekeeping(index);
        self.check_rounds(index);
    }

    /// Checks that no round confirms a read which arrives after the election of a later leader.
    fn check_rounds(&mut self, index: usize) {
        let Some(term) = self.leader_term(index) else {
            return;
        };
        for other in 0..self.machines.len() {
            if let Some(earlier) = self.leader_term(other).filter(|it| *it < term) {
                let machine = &mut self.machines[other];
                let deposed = machine.deposed.filter(|(led, _)| *led == earlier);
                machine.deposed = deposed.or(Some((earlier, machine.member_time(self.now))));
            }
        }
        if let Some((_, at)) = self.machines[index].deposed.filter(|(led, _)| *led == term)
            && self.member(index).consensus().has_confirmed(at)
        {
            self.record_violation(format!("{index} has confirmed a read of term {term} after a later election"));
        }
    }

    /// Takes note of a turn's end. Between the parts of an outcome, sometimes causes a snapshot or an interruption.
    pub(crate) fn note_turn(&mut self, index: usize) {
        self.note_service(index);
        self.note_keys(index);
        if self.member(index).has_paced_entries() {
            self.coverage.count(Case::PacedEntries);
        }
        if self.member(index).has_stacked_trials() {
            self.coverage.count(Case::StackedTrial);
        }
        if self.member(index).is_returning() {
            self.coverage.count(Case::JobReturned);
        }
        if self.member(index).running_blocked().1 > 0 {
            let is_leader = self.member(index).is_leader();
            self.coverage.count(if is_leader { Case::ServedWithPush } else { Case::ServedAcrossFailover });
        }
        let log = self.member(index).consensus().log();
        if self.plan.is_varied && log.id_at(log.commit_index()).map(|it| it.term) < self.leader_term(index) {
            self.schedule(Duration::ZERO, Event::NewLeader { index });
        }
        let density = if self.plan.is_short { 4.0 } else { 1.0 };
        if !self.plan.has_scripts || !self.member(index).keyspace().has_parts() {
            return;
        }
        // A server takes a snapshot whenever its disk needs one.
        if self.rng.random_bool(0.002 * density) && self.with_node(index, |it| it.member.keep_snapshot()).is_some() {
            self.coverage.count(Case::SnapshotBetweenParts);
        }
        if self.member(index).is_logging_outcome() && self.plan.has_faults && self.rng.random_bool(0.01 * density) {
            self.schedule(Duration::ZERO, Event::Interruption { index });
        }
    }

    /// Makes a member free its keys for each snapshot if the run says so, and lets one that has done so read its files.
    fn note_keys(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let member = &mut machine.process.as_mut().and_then(Process::node_mut).expect("it runs").member;
        if self.limits.frees_keys {
            member.always_free_keys();
        }
        if member.has_freed_keys() {
            self.coverage.count(Case::FreedKeys);
            system::with(|system| system.files.insert(index, machine.disk.files()));
        }
    }

    /// Records a violation if a Raft safety check has failed.
    pub(crate) fn note_check(&mut self, checked: CheckResult) {
        if let Err(broken) = checked {
            self.record_violation(broken.to_string());
        }
    }

    pub(crate) fn record_violation(&mut self, what: String) {
        let now = self.now;
        self.violation.get_or_insert(format!("at {now:?}, {what}"));
    }

    /// Prints an event with its time, if verbose output is on.
    pub(crate) fn log(&self, what: impl FnOnce() -> String) {
        if self.plan.is_verbose {
            println!("{:>12.3} ms  {}", self.now.as_secs_f64() * 1e3, what());
        }
    }

    /// Picks a member for a client to connect to. Prefers one that is running and takes part in Raft, as a real client
    /// would.
    pub(crate) fn ready_member(&mut self) -> usize {
        let size = self.machines.len();
        let first = self.rng.random_range(0..size);
        let mut members = (first..first + size).map(|index| index % size);
        let ready = members.find(|index| self.machines[*index].takes_part(self.now));
        ready.unwrap_or(first)
    }

    /// Returns the leader, or a random member if there is none.
    pub(crate) fn leader(&mut self) -> usize {
        let leader = (0..self.machines.len()).find(|index| self.leader_term(*index).is_some());
        leader.unwrap_or(self.any_machine())
    }

    /// Returns a random machine that is in use.
    pub(crate) fn any_machine(&mut self) -> usize {
        let used: Vec<usize> = (0..self.machines.len()).filter(|index| !self.machines[*index].is_off).collect();
        used[self.rng.random_range(0..used.len())]
    }

    /// The last entry that a member has applied.
    pub(crate) fn applied(&self, index: usize) -> Index {
        self.member(index).stats().applied
    }

    /// Whether one of a member's uncommitted entries has a request with this word.
    pub(crate) fn has_logged(&self, index: usize, word: &str) -> bool {
        self.machines[index].member().map(|it| it.consensus().log()).is_some_and(|log| {
            let entries = (log.commit_index().0 + 1..=log.last_index().0).filter_map(|it| log.entry(Index(it)));
            let mut requests = entries.filter_map(|entry| entry.command()).flat_map(Batch::requests);
            requests.any(|args| args.contains(&word.as_bytes()))
        })
    }

    /// Whether a member's data is recent enough to serve reads on `READONLY` connections.
    pub(crate) fn is_fresh(&self, index: usize) -> bool {
        self.member(index).is_fresh(self.machines[index].member_time(self.now))
    }

    /// The term in which a member leads; `None` if it does not.
    pub(crate) fn leader_term(&self, index: usize) -> Option<Term> {
        let consensus = self.machines[index].member()?.consensus();
        (consensus.is_leader() && !self.machines[index].has_forked()).then(|| consensus.term())
    }

    pub(crate) fn leader_count(&self) -> usize {
        self.machines.iter().filter_map(Machine::member).filter(|member| member.consensus().is_leader()).count()
    }
}

pub(crate) fn id(index: usize) -> Id {
    Id(index as u16)
}

fn peers(index: usize, size: usize) -> Vec<Id> {
    (0..size).filter(|peer| *peer != index).map(id).collect()
}
