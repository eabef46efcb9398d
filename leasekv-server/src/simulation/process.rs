//! Runs the real server on a simulated machine: its start, the parts of its turns, its thread for keep-alives, and its end.
//!
//! Each part of a turn is one event, after which the process stays busy for the time that the part has taken. Keep-alives,
//! arrivals and faults happen in between.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;

use super::clients::probes::restricted;
use super::cluster::{Cluster, LISTEN_PORT, id};
use super::coverage::Case;
use super::event::Event;
use super::system::delays::Wait;
use super::system::network::address;
use super::system::{self, Directory, Events, Signals, Tick, Waker, enter, with_network};
use crate::redis::Keyspace;
use crate::server::config::settings::Settings;
use crate::server::event_loop::{Ending, Phase, Ports, SIGNALS, Server};
use crate::server::process::clock::Clock;
use crate::server::process::keep_alive::{LONG_TURN, lock};
use crate::server::process::max_memory::MaxMemory;
use crate::server::process::node::Node;
use crate::server::process::system::Pause;
use crate::server::session::Shared;
use crate::server::storage::directory::Ticket;
use crate::server::storage::identity::Identity;
use leasekv::consensus::Time;
use leasekv::machine::disk::{DiskOp, StartOutcome};

/// The seed for the hashes of keys.
const KEYSPACE_SEED: u64 = 7;

pub(crate) struct Process {
    stage: Stage,
    /// The reading of the machine's clock at which the member's time begins.
    pub(crate) started: Time,
    pub(crate) busy_until: Duration,
    signals: Signals,
    waker: Arc<Waker>,
    keep_alive: Option<Tick>,
    /// `None` unless the process was sent SIGTERM. Otherwise, how long after its end it is started again, if at all.
    stop: Option<Option<Duration>>,
}

enum Stage {
    /// The node waits until the record of its start is durable.
    Starting(Box<(Node, Ticket, Settings, Ports)>),
    /// The server is about to do this part of a turn.
    Serving(Box<Server>, Phase),
    /// The server has ended, and its last replies are on their way. It may have learned of its removal.
    Ending { ending: Ending, is_removed: bool },
}

impl Process {
    pub(crate) fn node(&self) -> Option<&Node> {
        match &self.stage {
            Stage::Starting(starting) => Some(&starting.0),
            Stage::Serving(server, _) => Some(&server.shared.node),
            Stage::Ending { .. } => None,
        }
    }

    pub(crate) fn node_mut(&mut self) -> Option<&mut Node> {
        match &mut self.stage {
            Stage::Starting(starting) => Some(&mut starting.0),
            Stage::Serving(server, _) => Some(&mut server.shared.node),
            Stage::Ending { .. } => None,
        }
    }

    pub(crate) fn is_between_turns(&self) -> bool {
        matches!(self.stage, Stage::Serving(_, Phase::Input { .. }))
    }

    /// The server, and the next phase of its turn.
    pub(crate) fn server(&self) -> Option<(&Server, Phase)> {
        match &self.stage {
            Stage::Serving(server, phase) => Some((server, *phase)),
            _ => None,
        }
    }

    pub(crate) fn shared(&self) -> Option<&Shared> {
        self.server().map(|(server, _)| &server.shared)
    }

    /// Whether the server is between two turns, and the next one at `alarm` does not follow at once.
    pub(crate) fn sleeps(&self, now: Duration, alarm: Duration) -> bool {
        self.is_between_turns() && self.busy_until <= now && alarm > now + Duration::from_micros(50)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.is_some() || matches!(self.stage, Stage::Ending { .. })
    }
}

impl Cluster {
    pub(crate) fn start(&mut self, index: usize) {
        let (now, machine) = (self.now, &mut self.machines[index]);
        if machine.process.is_some() || machine.is_off {
            return;
        }
        let empty = crate::member::RaftKeys(Keyspace::new(KEYSPACE_SEED));
        let (recovered, metadata) = match machine.disk.start(now, empty, &mut self.rng) {
            StartOutcome::Recovered(recovered, metadata) => (recovered, metadata),
            StartOutcome::Refused(_) => return self.schedule_disk(index),
            StartOutcome::Broken(what) => return self.record_violation(what),
        };
        let recovered = recovered.map(|it| crate::member::Recovered {
            consensus: it.consensus,
            store: it.store.0,
            attachment: it.attachment,
        });
        let restored = recovered.as_ref().map(|it| it.consensus.clone());
        let founders = if index < self.initial_members { self.initial_members } else { 0 };
        let initial_members = (0..founders).map(|it| (id(it), address(it, LISTEN_PORT).to_string())).collect();
        let identity = Identity { id: id(index), cluster: 1, seed: KEYSPACE_SEED, initial_members };
        let (mut settings, options) = (self.settings(index), self.options.clone());
        settings.holds_version = self.plan.hold.is_some_and(|hold| index < hold.members && now < hold.until);
        let has_quorum_reads = self.plan.has_quorum_reads || self.plan.mixes_reads && self.rng.random();
        let machine = &mut self.machines[index];
        let (process, _) = enter(machine.host, || {
            let (clock, directory) = (Clock::start(), Directory::new(metadata));
            let ports = Ports::bind(&mut settings).expect("the ports are free");
            let node = Node::new(&settings, clock, identity, directory, recovered, options);
            let mut node = node.expect("it has left that directory itself");
            let record = node.record_start();
            node.member.set_quorum_reads(has_quorum_reads);
            Process {
                started: machine.host.clock.read(now),
                busy_until: now + Duration::from_millis(1) / 20,
                signals: Signals::listen(ports.poll.registry(), SIGNALS).expect("it cannot fail"),
                waker: Arc::clone(&ports.waker),
                keep_alive: None,
                stop: None,
                stage: Stage::Starting(Box::new((node, record, settings, ports))),
            }
        });
        let member = &process.node().expect("it is starting").member;
        if member.keyspace().has_parts() {
            self.coverage.count(Case::RestoredBetweenParts);
        }
        if machine.has_lost_data || restored.is_none() && machine.life > 0 {
            self.promises.note_state_lost(id(index));
        }
        let checked = restored.map_or(Ok(()), |restored| self.promises.restarted(member.consensus(), &restored));
        machine.timekeeping.note_start(now, member.consensus().log().last());
        machine.process = Some(process);
        self.note_check(checked);
        self.note_start(index);
        self.log(|| format!("{index} starts"));
        self.store(index);
    }

    /// Makes a process that waits for events take a turn soon. The delay lets it handle several as a batch.
    pub(crate) fn wake(&mut self, index: usize) {
        if let Some(Process {
            stage: Stage::Starting(_) | Stage::Serving(_, Phase::Input { .. }), busy_until, ..
        }) = self.machines[index].process
        {
            let soon = self.now.max(busy_until) + Duration::from_micros(self.rng.random_range(1..40));
            self.schedule_turn(index, soon);
        }
    }

    /// Makes a process go on at `time`, unless it does so earlier.
    fn schedule_turn(&mut self, index: usize, time: Duration) {
        if time < self.machines[index].alarm.0 {
            let alarm = self.next_number();
            self.machines[index].alarm = (time, alarm);
            self.schedule(time - self.now, Event::Turn { index, alarm });
        }
    }

    /// Lets an operator or a fault act on a server between two turns. `None` if it is not serving, or is busy or frozen.
    pub(crate) fn with_node<R>(&mut self, index: usize, act: impl FnOnce(&mut Node) -> R) -> Option<R> {
        self.with_server(index, |server| act(&mut server.shared.node))
    }

    /// Reloads a server's users, with these `rules` for the user `worker`. Returns whether it could.
    pub(crate) fn reload_worker(&mut self, index: usize, rules: &str) -> bool {
        let reloaded = self.with_server(index, |server| server.replace_users(restricted::users(index, rules)));
        reloaded.inspect(|()| self.log(|| format!("{index} reloads: user worker {rules}"))).is_some()
    }

    fn with_server<R>(&mut self, index: usize, act: impl FnOnce(&mut Server) -> R) -> Option<R> {
        let machine = &mut self.machines[index];
        let process = machine.process.as_mut().filter(|_| machine.frozen_until <= self.now)?;
        let Stage::Serving(server, Phase::Input { .. }) = &mut process.stage else {
            return None;
        };
        let (result, _) = enter(machine.host, || act(server));
        // The act may have changed the members, and a keep-alive can announce a commit that needs those.
        self.check_step(index, false);
        self.wake(index);
        Some(result)
    }

    /// Runs a process up to its next pause.
    pub(crate) fn run(&mut self, index: usize) {
        self.machines[index].alarm.0 = Duration::MAX;
        match self.machines[index].process.as_ref().expect("its turns end with it").stage {
            Stage::Starting(_) => self.continue_start(index),
            Stage::Serving(_, part) => self.run_part(index, part),
            Stage::Ending { .. } => self.continue_end(index),
        }
    }

    fn continue_start(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let Some(Process { stage: Stage::Starting(starting), .. }) = &mut machine.process else { unreachable!() };
        let (node, record, ..) = &mut **starting;
        let (has_started, _) = enter(machine.host, || node.continue_start(*record).expect("its disk works"));
        self.check_step(index, false);
        self.store(index);
        if !has_started {
            return;
        }
        let machine = &mut self.machines[index];
        let mut process = machine.process.take().expect("it runs");
        let Stage::Starting(starting) = process.stage else { unreachable!() };
        let (node, _, settings, ports) = *starting;
        let (server, _) = enter(machine.host, || {
            Server::new(
                MaxMemory::new(&settings, true),
                settings,
                ports,
                process.signals.clone(),
                None,
                Some(restricted::users(index, restricted::WORKER)),
                node,
            )
        });
        let server = server.expect("the ports are free");
        if let Some(bytes) = self.limits.link_bytes {
            lock(&server.links).max_waiting_bytes = bytes;
            with_network(|network| network.link_bytes = Some(bytes));
        }
        if let Some(keys) = self.limits.tracked_keys {
            server.shared.member().max_tracked_keys().set(keys);
        }
        process.stage = Stage::Serving(Box::new(server), Phase::FIRST);
        process.keep_alive = system::with(|system| system.new_thread.take());
        process.busy_until = self.now + Duration::from_millis(1) / 20;
        machine.process = Some(process);
        let life = machine.life;
        self.schedule(LONG_TURN, Event::KeepAlive { index, life });
        self.wake(index);
    }

    fn run_part(&mut self, index: usize, part: Phase) {
        if part == Phase::Output {
            // A busy machine's clock runs ahead of the simulation, so a step is judged when its time has passed.
            self.check_step(index, true);
        }
        let machine = &mut self.machines[index];
        let Some(Process { stage: Stage::Serving(server, next), busy_until, .. }) = &mut machine.process else {
            unreachable!()
        };
        machine.duty.reply_bytes = server.shared.connections.buffer_usage.replies;
        let (following, work) = enter(machine.host, || server.run(part, &mut Events::with_capacity(0)));
        let following = following.expect("a failing disk ends the process by itself");
        *next = following.unwrap_or(Phase::FIRST);
        // The pause until the next part; `None` if the server is to end.
        let pause = following.map(|it| if let Phase::Input { pause } = it { pause } else { Duration::ZERO });
        *busy_until = self.now + work;
        self.note_work(index, work);
        self.note_delays(index, part, work);
        if part == Phase::Output {
            self.store(index);
            self.note_turn(index);
        }
        match pause {
            // epoll rounds its timeout up to milliseconds.
            Some(pause) => {
                let pause = Duration::from_millis(pause.as_nanos().div_ceil(1_000_000) as u64);
                self.schedule_turn(index, self.now + work + pause);
            }
            None => self.end_server(index),
        }
        if part == Phase::Output && with_network(|network| network.has_events(index)) {
            self.wake(index);
        }
        self.judge_hang_ups();
    }

    fn note_delays(&self, index: usize, part: Phase, work: Duration) {
        let (machine, turn, end) = (&self.machines[index], Wait::Turn(index), self.now + work);
        // A member sends nothing while it waits for its peers' handshakes, and a sole voter that stops answers no learner.
        let is_stopping_alone = machine.voter_count == 1 && machine.process.as_ref().is_some_and(Process::is_stopping);
        let drops_messages = !machine.takes_part(self.now) || is_stopping_alone;
        with_network(|network| {
            network.delays.begin(turn, self.now);
            if part == Phase::Output {
                network.delays.end(turn, end);
            }
            if drops_messages {
                network.delays.note_loss(turn, end);
            }
        });
    }

    pub(crate) fn run_keep_alive(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let Some(tick) = machine.process.as_mut().and_then(|it| it.keep_alive.as_mut()) else {
            return;
        };
        let pause = match enter(machine.host, tick).0 {
            Pause::For(pause) => pause + Duration::from_micros(50),
            Pause::UntilWoken => LONG_TURN,
            Pause::End => return,
        };
        let life = machine.life;
        self.schedule(pause, Event::KeepAlive { index, life });
    }

    /// Passes a process's new writes to its disk.
    fn store(&mut self, index: usize) {
        self.machines[index].store(self.now, &mut self.rng);
        self.schedule_disk(index);
    }

    /// Schedules the disk's next event.
    fn schedule_disk(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let next = machine.disk.next_event_at();
        if next != std::mem::replace(&mut machine.disk_at, next) && next < Duration::MAX {
            self.schedule(next - self.now, Event::Disk { index });
        }
    }

    pub(crate) fn on_disk(&mut self, index: usize) {
        let disk = &mut self.machines[index].disk;
        if disk.is_awaiting_restart() {
            return self.start(index);
        }
        match disk.end_sync(self.now, &mut self.rng) {
            Ok(ops) => self.note_synced(index, &ops),
            Err(_) => {
                self.disturb(Duration::ZERO);
                self.end_process(index);
            }
        }
        self.schedule_disk(index);
    }

    fn note_synced(&mut self, index: usize, ops: &[DiskOp<crate::member::Batch>]) {
        let machine = &mut self.machines[index];
        let process = machine.process.as_mut().expect("only a process writes");
        machine.backup.iter_mut().for_each(|backup| backup.note_synced(ops));
        for op in ops {
            match op {
                DiskOp::Write(write, _) => self.promises.synced(id(index), write),
                DiskOp::Snapshot(snapshot) => self.promises.snapshot_synced(id(index), snapshot),
                DiskOp::Metadata(_) | DiskOp::RaiseFormat(_) => {}
            }
            process.node_mut().into_iter().for_each(|node| node.directory.note_synced(op));
        }
        process.node_mut().into_iter().for_each(|node| node.has_synced.store(true, Ordering::Relaxed));
        process.waker.wake().expect("it cannot fail");
    }

    /// Sends SIGTERM. The server is started again `down` after its end, if that is given.
    pub(crate) fn stop(&mut self, index: usize, down: Option<Duration>) {
        if self.machines[index].process.as_ref().is_some_and(|it| !it.is_stopping()) {
            self.log(|| format!("{index} gets SIGTERM"));
            self.note_stop(index);
            let process = self.machines[index].process.as_mut().expect("it runs");
            process.stop = Some(down);
            process.signals.terminate();
        }
    }

    /// Does what `run_server` does after the last turn.
    fn end_server(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let mut process = machine.process.take().expect("it runs");
        let Stage::Serving(server, _) = process.stage else { unreachable!() };
        let ((node, ending), _) = enter(machine.host, || server.end());
        let is_removed = node.peers.is_removed();
        (process.stage, process.keep_alive) = (Stage::Ending { ending, is_removed }, None);
        machine.process = Some(process);
        let ops = machine.disk.shut_down();
        self.note_synced(index, &ops);
        if is_removed && !self.is_removed(id(index)) {
            self.record_violation(format!("{index} ends, but its removal is not committed"));
        }
        self.continue_end(index);
    }

    fn continue_end(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let Some(Process { stage: Stage::Ending { ending, is_removed }, stop, .. }) = &mut machine.process else {
            unreachable!()
        };
        if let (Some(pause), _) = enter(machine.host, || ending.advance()) {
            return self.schedule_turn(index, self.now + pause + Duration::from_micros(50));
        }
        let mut down = stop.flatten();
        if *is_removed {
            // Sometimes a removed member is started again.
            let is_restarted = self.plan.has_faults && !self.is_calm && self.rng.random_bool(0.4);
            down = is_restarted.then(|| Duration::from_millis(self.rng.random_range(1..3_000)));
            machine.is_off = !is_restarted;
        }
        self.end_process(index);
        if let Some(down) = down {
            self.schedule(down, Event::Start { index, life: self.machines[index].life });
        }
    }

    /// Crashes a server's process or its whole machine.
    pub(crate) fn crash(&mut self, index: usize) {
        self.machines[index].disk.crash(&mut self.rng);
        self.disturb(Duration::ZERO);
        if self.rng.random() {
            with_network(|network| network.reset_links(index));
        }
        self.end_process(index);
    }

    pub(crate) fn crash_for(&mut self, index: usize, down: Duration) {
        if self.machines[index].process.is_some() {
            self.crash(index);
            self.schedule(down, Event::Start { index, life: self.machines[index].life });
        }
    }

    /// Crashes a machine, which then stays out of use.
    pub(crate) fn switch_off(&mut self, index: usize) {
        self.crash(index);
        self.machines[index].is_off = true;
    }

    /// Drops a process, which closes all its sockets.
    fn end_process(&mut self, index: usize) {
        self.log(|| format!("{index} ends"));
        let machine = &mut self.machines[index];
        if machine.member().is_some_and(|it| it.keyspace().has_parts()) {
            self.coverage.count(Case::CrashBetweenParts);
        }
        (machine.process, machine.frozen_until) = (None, Duration::ZERO);
        (machine.life, machine.alarm) = (machine.life + 1, (Duration::MAX, 0));
        self.forget_time(index);
        self.unsettle(Duration::ZERO);
        self.judge_hang_ups();
    }
}
