//! Drives a [`Simulation`] in virtual time. The replicas run inside this process.
//!
//! In-memory queues replace the sockets. Each datagram between a replica and the simulator gets a random latency,
//! determined by the run's seed. Computation takes no virtual time.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rand::distr::{Distribution, Uniform};

use super::checks::Checks;
use super::clocked::SimNode;
use super::inboxes::Inboxes;
use super::oversleep::Oversleep;
use super::queue::Queue;
use super::recorder::Recorder;
use super::run_spec::RunSpec;
use super::speaker;
use super::transcript::Transcript;
use super::translate::{self, PeerPayload};
use crate::config::DEFAULT_DISK_FAULTS;
use crate::fault::{FaultKind, KillMode};
use crate::protocol::message::{Body, Envelope};
use crate::protocol::roster::Roster;
use crate::record::journal::{Fate, MessageNumber};
use crate::world::interface::{Action, Input};
use crate::world::random::{Stream, StreamRng};
use crate::world::simulation::Simulation;
use leasekv::consensus::{Index, Members, Storage, Time};
use leasekv::id::Id;
use leasekv::kv::store::Store;
use leasekv::machine::disk::{Disk, DiskOp, StartOutcome};
use leasekv::replica::{Input as CoreInput, Options, Output, Restored};
use leasekv::stored::codec;

/// The minimum latency of a datagram between a replica and the simulator. For comparison, real processes on one machine
/// took about 34 µs per datagram.
const HOP_MIN: Duration = Duration::from_micros(20);
/// The maximum latency of a datagram between a replica and the simulator.
const HOP_MAX: Duration = Duration::from_micros(50);

/// The largest number of datagrams that wait for a paused replica. Further ones are lost. This is about the capacity of
/// a socket's buffer on Linux.
const MAX_WAITING: usize = 300;
/// The maximum number of queued inputs that a replica handles in one step after a pause. The real event loop has this
/// limit too.
const MAX_RECEIVED_AT_ONCE: usize = 512;

/// The maximum number of replica steps in a run. It ensures that a run ends even if the replicas never become idle.
pub(super) const MAX_STEPS: u64 = 20_000_000;

/// A run with disks ends by restarting all replicas. They must recover within this time, which is long enough for
/// several elections.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// A message in flight to a replica: (receiver's index, message, sequence number within the run).
struct Delivery(usize, CoreInput, MessageNumber);

pub(super) struct Driver {
    pub(super) simulation: Simulation<PeerPayload>,
    roster: Roster,
    nodes: Vec<SimNode>,
    /// A cache of the earliest replica timer, as (time, replica index). Cleared when a replica runs, pauses or dies.
    next_timer: Option<(Duration, usize)>,
    /// A cache of the earliest disk event, as (time, replica index). Cleared when a disk operation starts or finishes.
    next_disk: Option<(Duration, usize)>,
    queue: Queue<Delivery>,
    inboxes: Inboxes<Output>,
    /// A buffer for the outputs of a step. Empty between steps.
    outputs: Vec<Output>,
    /// A reusable buffer for messages that reach a replica at the same moment. Empty between steps.
    batch: Vec<CoreInput>,
    hop_rng: StreamRng,
    disk_rng: StreamRng,
    hop_latency: Uniform<Duration>,
    /// Random delays that make the simulator wake up late, like a real process. `None` if the config sets `punctual`.
    oversleep: Option<Oversleep>,
    pub(super) now: Duration,
    pub(super) steps: u64,
    pub(super) checks: Checks,
    pub(super) transcript: Transcript,
    /// The trace recorder; `None` if no trace is needed.
    pub(super) recorder: Option<Recorder>,
}

impl Driver {
    pub(super) fn new(spec: &RunSpec) -> Driver {
        let roster = spec.config.roster();
        let mut clock_rng = Stream::Clocks.rng(spec.seed);
        let mut drift_rng = Stream::ClockRates.rng(spec.seed);
        let mut disk_rng = Stream::Disks.rng(spec.seed);
        let options = options_of(spec);
        let drift_ppb = u64::from(spec.config.faults.clock_drift_ppm) * 1_000;
        let ids: Vec<_> = (0..roster.replicas()).map(|index| roster.replica(index)).collect();
        let nodes = ids
            .iter()
            .map(|&id| {
                let peers: Vec<_> = ids.iter().copied().filter(|&peer| peer != id).collect();
                let mut node = SimNode::start(id, &peers, options.clone(), drift_ppb, &mut clock_rng, &mut drift_rng);
                if options.consensus.storage == Storage::Stable {
                    let faults = spec.config.disk.unwrap_or(DEFAULT_DISK_FAULTS);
                    let members = Members::new(id, &peers);
                    let settings = spec.directories.clone();
                    node.disk = Some(Disk::new(members, faults, settings, &mut disk_rng));
                }
                node
            })
            .collect();
        let mut simulation = Simulation::new(Arc::clone(&spec.config), spec.seed, spec.keep_history);
        if spec.keep_recording {
            simulation.enable_journal();
        }
        for (index, &id) in ids.iter().enumerate() {
            simulation.step(Duration::ZERO, Input::Message(index, hello(id)));
        }
        Driver {
            simulation,
            roster,
            nodes,
            next_timer: None,
            next_disk: None,
            queue: Queue::new(),
            inboxes: Inboxes::new(ids.len()),
            outputs: Vec::new(),
            batch: Vec::new(),
            hop_rng: Stream::LoopbackLatency.rng(spec.seed),
            disk_rng,
            hop_latency: Uniform::new_inclusive(HOP_MIN, HOP_MAX).expect("HOP_MIN is at most HOP_MAX"),
            oversleep: (!spec.config.punctual).then(|| Oversleep::new(spec.seed)),
            now: Duration::ZERO,
            steps: 0,
            checks: Checks::new(spec.check_steps, options.consensus.storage, ids.len()),
            transcript: Transcript::new(spec.keep_transcript),
            recorder: spec.keep_recording.then(|| Recorder::new(roster)),
        }
    }

    pub(super) fn play(&mut self) {
        while !self.simulation.is_finished() && !self.checks.have_failed() && self.steps < MAX_STEPS {
            let delivery_at = self.queue.next_at();
            let inbox_at = self.inboxes.next_at();
            let simulation_at = self.wait_ends_at();
            let (timer_at, node) = self.next_timer();
            let (disk_at, disk) = self.next_disk();
            let next = delivery_at.min(inbox_at).min(simulation_at).min(timer_at);
            let next = next.min(disk_at);
            self.now = self.now.max(next);
            if disk_at == next {
                self.step_disk(disk);
            } else if delivery_at == next {
                self.deliver_next();
            } else if inbox_at == next {
                self.take_turn();
            } else if simulation_at == next {
                self.fire();
                if let Some(oversleep) = &mut self.oversleep {
                    oversleep.draw();
                }
            } else {
                self.step_node(node, None);
            }
        }
    }

    /// Runs one iteration of the simulator's main loop: handles at most one datagram from each replica, then triggers
    /// the client requests and faults that are due.
    fn take_turn(&mut self) {
        for replica in 0..self.roster.replicas() {
            if let Some(output) = self.inboxes.take(replica, self.now) {
                self.receive(replica, output);
            }
        }
        self.fire();
    }

    /// Returns the time at which the simulator wakes up if no datagram arrives. This is its next deadline, plus a small
    /// random delay like that of a real process. There is no delay if the config sets `punctual`.
    fn wait_ends_at(&self) -> Duration {
        let deadline = self.simulation.next_deadline();
        match &self.oversleep {
            Some(oversleep) => oversleep.wake_up_time(deadline),
            None => deadline,
        }
    }

    fn fire(&mut self) {
        while self.simulation.fire(self.now) {
            self.carry_out();
        }
        self.carry_out();
    }

    /// Returns the earliest timer deadline among the running replicas, and that replica's index.
    fn next_timer(&mut self) -> (Duration, usize) {
        *self.next_timer.get_or_insert_with(|| {
            let acting = self.nodes.iter().enumerate();
            acting
                .filter(|(_, node)| node.is_running())
                .map(|(index, node)| (node.deadline, index))
                .min()
                .unwrap_or((Duration::MAX, 0))
        })
    }

    /// Delivers the next message to its replica. Messages that arrive at the same moment are delivered as one batch,
    /// just as a real process would read them.
    fn deliver_next(&mut self) {
        let Some(Delivery(to, input, number)) = self.queue.pop() else {
            return;
        };
        self.note_arrival(to, number);
        let node = &mut self.nodes[to];
        if !node.alive {
            return self.transcript.missed(self.now, to, &input);
        }
        if let Some(waiting) = &mut node.paused {
            match waiting.len() < MAX_WAITING {
                true => waiting.push_back(input),
                false => self.transcript.missed(self.now, to, &input),
            }
            return;
        }
        let mut batch = std::mem::take(&mut self.batch);
        batch.push(input);
        let now = self.now;
        let same = |at: Duration, delivery: &Delivery| at == now && delivery.0 == to;
        while let Some(Delivery(_, input, number)) = self.queue.pop_if(same) {
            self.note_arrival(to, number);
            batch.push(input);
        }
        self.step_node(to, batch.drain(..));
        self.batch = batch;
    }

    fn pause(&mut self, index: usize) {
        self.next_timer = None;
        let node = &mut self.nodes[index];
        if !node.alive {
            // There is nothing to pause: a disk fault has already stopped the replica.
            return;
        }
        node.paused = Some(VecDeque::new());
    }

    /// Records in the trace, if there is one, whether an arriving message is delivered, queued or dropped.
    fn note_arrival(&mut self, to: usize, number: MessageNumber) {
        if let Some(recorder) = &mut self.recorder {
            let node = &self.nodes[to];
            let fate = match &node.paused {
                _ if !node.alive => Fate::Dead,
                None => Fate::Delivered,
                Some(waiting) if waiting.len() < MAX_WAITING => Fate::UnderWay,
                Some(_) => Fate::Overflow,
            };
            let journal = self.simulation.journal();
            recorder.arrives(number, (to, self.now), fate, journal);
        }
    }

    /// Continues a paused replica, and delivers the datagrams that have waited for it.
    fn resume(&mut self, index: usize) {
        self.next_timer = None;
        let mut waiting = self.nodes[index].paused.take().unwrap_or_default();
        while !waiting.is_empty() {
            let count = waiting.len().min(MAX_RECEIVED_AT_ONCE);
            if let Some(recorder) = &mut self.recorder {
                recorder.takes_waiting((index, self.now), count, self.simulation.journal());
            }
            self.step_node(index, waiting.drain(..count));
        }
    }

    /// Runs one step of replica `index`. `inputs` is empty if a timer triggered the step.
    pub(super) fn step_node(&mut self, index: usize, inputs: impl IntoIterator<Item = CoreInput>) {
        self.steps += 1;
        self.next_timer = None;
        let now = self.now;
        let node = &mut self.nodes[index];
        let clock = node.clock.read(now);
        speaker::set(Some((now, self.roster.replica(index))));
        let mut received = false;
        for input in inputs {
            received = true;
            self.transcript.input(now, index, &input);
            node.replica.receive(clock, input);
        }
        if !received {
            self.transcript.timer(now, index);
        }
        node.replica.advance(clock);
        node.update_deadline();
        let mut outputs = std::mem::take(&mut self.outputs);
        outputs.extend(node.replica.outputs());
        speaker::set(None);
        self.checks.stepped(now, node, &outputs);
        if let Some(disk) = &mut node.disk {
            let replica = &mut node.replica;
            let write = replica.take_write();
            let write = write.map(|it| (it.consensus, codec::write_index(it.settled)));
            let snapshot = || replica.snapshot_to_store();
            disk.submit(now, write, snapshot, &mut self.disk_rng);
            self.next_disk = None;
        }
        if let Some(recorder) = &mut self.recorder {
            let passed = |shown: Duration| node.clock.true_time_at(Time::from_epoch(shown));
            recorder.stepped((index, now), &node.replica.view(), outputs.len(), passed);
            if self.checks.have_failed() {
                self.note_in_flight(index, &outputs);
            }
        }
        for output in outputs.drain(..) {
            self.transcript.output(now, index, &output);
            let hop = self.hop_latency.sample(&mut self.hop_rng);
            self.inboxes.put(index, now + hop, output);
        }
        self.outputs = outputs;
    }

    /// Sends a message to a replica. `after` is an extra delay, which is added to the normal latency. Messages arrive
    /// in order only if they have no extra delay.
    fn post(&mut self, delivery: Delivery, after: Duration) {
        let hop = self.hop_latency.sample(&mut self.hop_rng);
        let link = &mut self.nodes[delivery.0].last_arrival;
        let at = if after.is_zero() {
            *link = (*link).max(self.now + hop);
            *link
        } else {
            self.now + hop + after
        };
        self.queue.push(at, delivery);
    }

    /// Processes a replica's output when it reaches the simulator.
    fn receive(&mut self, from: usize, output: Output) {
        self.transcript.reached_simulator(self.now, from, &output);
        let src = self.roster.replica(from);
        let envelope = translate::envelope(&self.roster, src, output);
        let first = self.simulation.journal().map(|it| it.next_number());
        self.simulation.step(self.now, Input::Message(from, envelope));
        if let (Some(recorder), Some(journal), Some(first)) = (&mut self.recorder, self.simulation.journal(), first)
            && let Some(sent) = recorder.pop_send_time(from)
        {
            journal.note_sent(first, src, sent);
        }
        self.carry_out();
    }

    /// Records the messages sent by a replica that has just broken an invariant. The run ends before the simulator
    /// receives them, so they would otherwise be missing from the trace.
    fn note_in_flight(&mut self, index: usize, outputs: &[Output]) {
        let (from, now) = (self.roster.replica(index), self.now);
        let Some(journal) = self.simulation.journal() else {
            return;
        };
        for output in outputs {
            journal.push(translate::in_flight_record(now, from, output));
        }
    }

    fn carry_out(&mut self) {
        while let Some((action, number)) = self.simulation.next_action() {
            self.transcript.action(self.now, &action);
            match action {
                Action::Deliver { to, payload, delay } => {
                    let PeerPayload { from, peer_message } = payload;
                    let input = CoreInput::Peer { from, peer_message };
                    self.post(Delivery(to, input, number), delay);
                }
                Action::Request { to, request } => {
                    let input = CoreInput::Request(translate::request(&request));
                    self.post(Delivery(to, input, number), Duration::ZERO);
                }
                Action::Fault(replica, fault) => match fault {
                    FaultKind::Kill { how: KillMode::Restart, .. } => self.shut_down(replica),
                    FaultKind::Kill { .. } => self.crash(replica),
                    FaultKind::Start { wiped, .. } => {
                        self.restart(replica, wiped);
                        // The simulation expects every restarted replica to announce itself with `hello`. Send that on
                        // the replica's behalf, whether or not the restart succeeded.
                        let hello = hello(self.roster.replica(replica));
                        self.simulation.step(self.now, Input::Message(replica, hello));
                    }
                    FaultKind::Pause { .. } => self.pause(replica),
                    FaultKind::Resume { .. } => self.resume(replica),
                    _ => unreachable!("not a fault of a process"),
                },
                Action::Note(text) => speaker::log_note(self.now, &text),
            }
        }
    }

    // The next functions simulate the disks, and stop and restart replicas.

    /// Returns the earliest pending disk event, as (time, replica index).
    fn next_disk(&mut self) -> (Duration, usize) {
        *self.next_disk.get_or_insert_with(|| {
            let disks = self.nodes.iter().enumerate();
            let disks = disks.filter_map(|(index, node)| Some((node.disk.as_ref()?.next_event_at(), index)));
            disks.min().unwrap_or((Duration::MAX, 0))
        })
    }

    /// Finishes a disk's pending sync, or restarts a replica that a disk fault has stopped. If the replica is paused,
    /// it learns of the sync only when it resumes.
    fn step_disk(&mut self, index: usize) {
        let now = self.now;
        self.next_disk = None;
        let Some(disk) = &mut self.nodes[index].disk else {
            return;
        };
        if disk.is_awaiting_restart() {
            return self.restart(index, false);
        }
        let works = match disk.end_sync(now, &mut self.disk_rng) {
            Ok(works) => works,
            Err(failure) => {
                self.transcript.disk(now, index, &failure.to_string());
                return self.stop(index);
            }
        };
        self.checks.synced(self.roster.replica(index), &works);
        let number = works.iter().rev().find_map(|work| match work {
            DiskOp::Write(write, _) => Some(write.number),
            _ => None,
        });
        let Some(number) = number else {
            return;
        };
        let input = CoreInput::Durable(number);
        match &mut self.nodes[index].paused {
            Some(waiting) => waiting.push_back(input),
            None => self.step_node(index, [input]),
        }
    }

    /// Kills a replica. Its messages that have not reached the simulator are lost. Unsynced data may be lost as well.
    fn crash(&mut self, index: usize) {
        self.stop(index);
        if let Some(disk) = &mut self.nodes[index].disk {
            disk.crash(&mut self.disk_rng);
        }
    }

    /// Shuts a replica down cleanly, syncing all of its data to disk.
    fn shut_down(&mut self, index: usize) {
        self.stop(index);
        if let Some(disk) = &mut self.nodes[index].disk {
            let works = disk.shut_down();
            self.checks.synced(self.roster.replica(index), &works);
        }
    }

    fn stop(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.alive = false;
        node.paused = None;
        self.inboxes.close(index);
        self.next_timer = None;
        self.next_disk = None;
    }

    /// Restarts a replica from its disk. If `wiped`, erases the disk first. The replica stays down if the disk is
    /// unusable.
    fn restart(&mut self, index: usize, wiped: bool) {
        let now = self.now;
        self.next_disk = None;
        let node = &mut self.nodes[index];
        let options = node.options();
        let mut restored = None;
        if let Some(disk) = &mut node.disk {
            if wiped {
                disk.wipe(&mut self.disk_rng);
                node.is_wiped = true;
            }
            let store = Store::new(options.kv.limits.max_remembered_puts);
            restored = match disk.start(now, store, &mut self.disk_rng) {
                StartOutcome::Recovered(recovered, _) => recovered.map(|memory| Restored {
                    consensus: memory.consensus,
                    store: memory.store,
                    settled: codec::read_index(&memory.attachment).expect("the replica stored a valid index"),
                }),
                StartOutcome::Refused(problem) => {
                    return self.transcript.disk(now, index, &problem);
                }
                StartOutcome::Broken(what) => {
                    let promise = "what is durable is there after a crash";
                    return self.checks.fail(promise, now, what);
                }
            };
        }
        let found = restored.as_ref().map(|it| it.consensus.clone());
        node.restart(now, restored);
        self.checks.restarted(now, node, found.as_ref());
        self.next_timer = None;
        if let Some(recorder) = &mut self.recorder {
            let node = &self.nodes[index];
            let passed = |shown: Duration| node.clock.true_time_at(Time::from_epoch(shown));
            recorder.restarted((index, now), &node.replica.view(), passed);
        }
    }

    // The next functions check durability at the end of a run: they restart all replicas from disk, and verify that no
    // committed entry is lost.

    /// Checks that no committed entry is lost when all replicas crash and restart from their disks. The restart happens
    /// in a network without faults.
    ///
    /// Does nothing if the run has no disks or has already broken an invariant. Also does nothing if half or more of
    /// the disks were wiped, because recovery needs a majority.
    pub(super) fn check_full_restart(&mut self) {
        let has_disks = self.nodes.iter().all(|node| node.disk.is_some());
        let kept = self.nodes.iter().filter(|node| !node.is_wiped).count();
        if !has_disks || 2 * kept <= self.nodes.len() || self.checks.have_failed() {
            return;
        }
        let recorder = self.recorder.take();
        self.queue = Queue::new();
        for index in 0..self.nodes.len() {
            if self.nodes[index].alive {
                self.crash(index);
            }
            if let Some(disk) = &mut self.nodes[index].disk {
                disk.clear_faults();
            }
            self.restart(index, false);
        }
        self.run_until_caught_up();
        self.recorder = recorder;
    }

    /// Runs the cluster until every replica has all committed entries.
    ///
    /// If any disk was wiped, waits only for a majority, because some replicas may never catch up. Peers that knew a
    /// replica before its wipe ignore its messages. The remaining replicas may still elect it, and then those peers
    /// receive no entries.
    fn run_until_caught_up(&mut self) {
        let (through, end) = (self.checks.committed(), self.now + RECOVERY_TIMEOUT);
        while !self.checks.have_failed() && !self.enough_have_committed(through) {
            let delivery_at = self.queue.next_at();
            let inbox_at = self.inboxes.next_at();
            let (timer_at, node) = self.next_timer();
            let (disk_at, disk) = self.next_disk();
            let next = delivery_at.min(inbox_at).min(timer_at).min(disk_at);
            if next > end {
                let promise = "what is committed is there after a restart of all";
                let what = format!(
                    "{} s after all replicas have restarted, too few hold the log through {through}",
                    RECOVERY_TIMEOUT.as_secs()
                );
                return self.checks.fail(promise, end, what);
            }
            self.now = self.now.max(next);
            if disk_at == next {
                self.step_disk(disk);
            } else if delivery_at == next {
                self.deliver_next();
            } else if inbox_at == next {
                self.forward_without_faults();
            } else {
                self.step_node(node, None);
            }
        }
    }

    /// Delivers the replicas' messages to each other without any loss or delay. Discards answers to clients.
    fn forward_without_faults(&mut self) {
        for index in 0..self.nodes.len() {
            while let Some(output) = self.inboxes.take(index, self.now) {
                let Output::Send { to, peer_message } = output else {
                    continue;
                };
                let from = self.roster.replica(index);
                if let Some(to) = self.roster.replica_index(to) {
                    let input = CoreInput::Peer { from, peer_message };
                    self.queue.push(self.now, Delivery(to, input, 0));
                }
            }
        }
    }

    fn enough_have_committed(&self, through: Index) -> bool {
        let holds = |node: &&SimNode| node.replica.view().commit_index() >= through;
        let needed = match self.nodes.iter().any(|node| node.is_wiped) {
            true => self.nodes.len() / 2 + 1,
            false => self.nodes.len(),
        };
        self.nodes.iter().filter(holds).count() >= needed
    }
}

/// Builds the `hello` that a replica sends to the simulator at startup. In virtual time, it arrives immediately.
fn hello<P>(id: Id) -> Envelope<'static, P> {
    Envelope { src: id, leader: Id::UNKNOWN, kind: Cow::Borrowed("hello"), body: Body::Hello }
}

/// Returns the replicas' options, such as timeouts. Replicas have stable storage if the config requires disks.
fn options_of(spec: &RunSpec) -> Options {
    let mut options = spec.options.clone();
    if spec.config.has_disks() {
        options.consensus.storage = Storage::Stable;
    }
    options
}

#[cfg(test)]
mod tests;
