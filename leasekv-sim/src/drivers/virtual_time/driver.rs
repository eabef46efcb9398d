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
use super::clocked::Core;
use super::inboxes::Inboxes;
use super::order::Order;
use super::queue::Queue;
use super::recorder::Recorder;
use super::speaker;
use super::transcript::Transcript;
use super::translate::{self, Posted};
use super::waits::Waits;
use crate::config::USUAL_DISK;
use crate::fault::{FaultKind, Stop};
use crate::protocol::message::{Body, Envelope};
use crate::protocol::roster::Roster;
use crate::record::journal::{Fate, Number};
use crate::world::border::{Action, Input};
use crate::world::random::{Stream, StreamRng};
use crate::world::simulation::Simulation;
use leasekv::consensus::mistakes::Mistake;
use leasekv::consensus::{Index, Members, Storage, Time};
use leasekv::id::Id;
use leasekv::kv::store::Store;
use leasekv::machine::disk::{Disk, Found, Work};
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
const PATIENCE: Duration = Duration::from_secs(60);

/// A message in flight to a replica: (receiver's index, message, sequence number within the run).
struct Parcel(usize, CoreInput, Number);

pub(super) struct Driver {
    pub(super) simulation: Simulation<Posted>,
    roster: Roster,
    cores: Vec<Core>,
    /// A cache of the earliest replica timer, as (time, replica index). Cleared when a replica runs, pauses or dies.
    next_core: Option<(Duration, usize)>,
    /// A cache of the earliest disk event, as (time, replica index). Cleared when a disk operation starts or finishes.
    next_disk: Option<(Duration, usize)>,
    queue: Queue<Parcel>,
    inboxes: Inboxes<Output>,
    /// A buffer for the outputs of a step. Empty between steps.
    outputs: Vec<Output>,
    /// A reusable buffer for messages that reach a replica at the same moment. Empty between steps.
    together: Vec<CoreInput>,
    hops: StreamRng,
    disks: StreamRng,
    hop: Uniform<Duration>,
    /// Random delays that make the simulator wake up late, like a real process. `None` if the config sets `punctual`.
    waits: Option<Waits>,
    pub(super) now: Duration,
    pub(super) steps: u64,
    pub(super) checks: Checks,
    pub(super) trace: Transcript,
    /// The trace recorder; `None` if no trace is needed.
    pub(super) recorder: Option<Recorder>,
}

impl Driver {
    pub(super) fn new(order: &Order) -> Driver {
        let roster = order.config.roster();
        let mut starts = Stream::Clocks.rng(order.seed);
        let mut rates = Stream::ClockRates.rng(order.seed);
        let mut disks = Stream::Disks.rng(order.seed);
        let options = options_of(order);
        let drift_ppb = u64::from(order.config.faults.clock_drift_ppm) * 1_000;
        let ids: Vec<_> = (0..roster.replicas())
            .map(|index| roster.replica(index))
            .collect();
        let cores = ids
            .iter()
            .map(|&id| {
                let peers: Vec<_> = ids.iter().copied().filter(|&peer| peer != id).collect();
                let mut core = Core::start(
                    id,
                    &peers,
                    options.clone(),
                    drift_ppb,
                    &mut starts,
                    &mut rates,
                );
                if options.consensus.storage == Storage::Stable {
                    let faults = order.config.disk.unwrap_or(USUAL_DISK);
                    let members = Members::new(id, &peers);
                    let settings = order.directories.clone();
                    core.disk = Some(Disk::new(members, faults, settings, &mut disks));
                }
                core
            })
            .collect();
        let mut simulation =
            Simulation::new(Arc::clone(&order.config), order.seed, order.keep_history);
        if order.keep_recording {
            simulation.keep_journal();
        }
        for (index, &id) in ids.iter().enumerate() {
            simulation.step(Duration::ZERO, Input::Message(index, hello(id)));
        }
        Driver {
            simulation,
            roster,
            cores,
            next_core: None,
            next_disk: None,
            queue: Queue::new(),
            inboxes: Inboxes::new(ids.len()),
            outputs: Vec::new(),
            together: Vec::new(),
            hops: Stream::Hops.rng(order.seed),
            disks,
            hop: Uniform::new_inclusive(HOP_MIN, HOP_MAX).expect("a range"),
            waits: (!order.config.punctual).then(|| Waits::new(order.seed)),
            now: Duration::ZERO,
            steps: 0,
            checks: Checks::new(order.check_steps, options.consensus.storage, ids.len()),
            trace: Transcript::new(order.keep_trace),
            recorder: order.keep_recording.then(|| Recorder::new(roster)),
        }
    }

    pub(super) fn play(&mut self) {
        while !self.simulation.is_finished() && !self.checks.have_failed() && self.steps < MAX_STEPS
        {
            let parcel_at = self.queue.next_at();
            let heard_at = self.inboxes.next_at();
            let simulation_at = self.wait_ends_at();
            let (core_at, core) = self.next_core();
            let (disk_at, disk) = self.next_disk();
            let next = parcel_at.min(heard_at).min(simulation_at).min(core_at);
            let next = next.min(disk_at);
            self.now = self.now.max(next);
            if disk_at == next {
                self.step_disk(disk);
            } else if parcel_at == next {
                self.arrive();
            } else if heard_at == next {
                self.take_turn();
            } else if simulation_at == next {
                self.fire();
                if let Some(waits) = &mut self.waits {
                    waits.draw();
                }
            } else {
                self.step_core(core, None);
            }
        }
    }

    /// Runs one iteration of the simulator's main loop: handles at most one datagram from each replica, then triggers
    /// the client requests and faults that are due.
    fn take_turn(&mut self) {
        for replica in 0..self.roster.replicas() {
            if let Some(output) = self.inboxes.take(replica, self.now) {
                self.hear(replica, output);
            }
        }
        self.fire();
    }

    /// Returns the time at which the simulator wakes up if no datagram arrives. Like a real process, it may oversleep
    /// its deadline.
    fn wait_ends_at(&self) -> Duration {
        let deadline = self.simulation.next_deadline();
        match &self.waits {
            Some(waits) => waits.end(deadline),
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
    fn next_core(&mut self) -> (Duration, usize) {
        *self.next_core.get_or_insert_with(|| {
            let acting = self.cores.iter().enumerate();
            acting
                .filter(|(_, core)| core.acts())
                .map(|(index, core)| (core.deadline, index))
                .min()
                .unwrap_or((Duration::MAX, 0))
        })
    }

    /// Delivers the next message to its replica. Messages that arrive at the same moment are delivered as one batch,
    /// just as a real process would read them.
    fn arrive(&mut self) {
        let Some(Parcel(to, input, number)) = self.queue.pop() else {
            return;
        };
        self.note_arrival(to, number);
        let core = &mut self.cores[to];
        if !core.alive {
            return self.trace.missed(self.now, to, &input);
        }
        if let Some(waiting) = &mut core.paused {
            match waiting.len() < MAX_WAITING {
                true => waiting.push_back(input),
                false => self.trace.missed(self.now, to, &input),
            }
            return;
        }
        let mut together = std::mem::take(&mut self.together);
        together.push(input);
        let now = self.now;
        let same = |at: Duration, parcel: &Parcel| at == now && parcel.0 == to;
        while let Some(Parcel(_, input, number)) = self.queue.pop_if(same) {
            self.note_arrival(to, number);
            together.push(input);
        }
        self.step_core(to, together.drain(..));
        self.together = together;
    }

    fn pause(&mut self, index: usize) {
        self.next_core = None;
        let core = &mut self.cores[index];
        if !core.alive {
            // There is nothing to pause: a disk fault has already stopped the replica.
            return;
        }
        core.paused = Some(VecDeque::new());
        let options = core.replica.view().consensus().options();
        // A deliberate bug for tests: the replica reads its clock before the pause, and trusts that reading after it.
        if options.makes(Mistake::ClockReadTooEarly) {
            core.clock_read_at = Some(self.now);
        }
    }

    /// Records in the trace, if there is one, whether an arriving message is delivered, queued or dropped.
    fn note_arrival(&mut self, to: usize, number: Number) {
        if let Some(recorder) = &mut self.recorder {
            let core = &self.cores[to];
            let fate = match &core.paused {
                _ if !core.alive => Fate::Dead,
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
        self.next_core = None;
        let mut waiting = self.cores[index].paused.take().unwrap_or_default();
        while !waiting.is_empty() {
            let together = waiting.len().min(MAX_RECEIVED_AT_ONCE);
            if let Some(recorder) = &mut self.recorder {
                recorder.takes_waiting((index, self.now), together, self.simulation.journal());
            }
            self.step_core(index, waiting.drain(..together));
        }
        self.cores[index].clock_read_at = None;
    }

    /// Runs one step of replica `index`. `inputs` is empty if a timer triggered the step.
    fn step_core(&mut self, index: usize, inputs: impl IntoIterator<Item = CoreInput>) {
        self.steps += 1;
        self.next_core = None;
        let now = self.now;
        let core = &mut self.cores[index];
        let read_at = core.clock_read_at.take().unwrap_or(now);
        let clock = core.clock.shows(read_at);
        speaker::set(Some((now, self.roster.replica(index))));
        let mut received = false;
        for input in inputs {
            received = true;
            self.trace.input(now, index, &input);
            speaker::hears(&input);
            core.replica.receive(clock, input);
        }
        if !received {
            self.trace.timer(now, index);
        }
        core.replica.advance(clock);
        core.note_deadline();
        let mut outputs = std::mem::take(&mut self.outputs);
        outputs.extend(core.replica.outputs());
        outputs.iter().for_each(speaker::says);
        speaker::set(None);
        self.checks.stepped(now, core, &outputs);
        if let Some(disk) = &mut core.disk {
            let replica = &mut core.replica;
            let write = replica.writes();
            let write = write.map(|it| (it.consensus, codec::write_index(it.settled)));
            let snapshot = || replica.snapshot_to_store();
            disk.take(now, write, snapshot, &mut self.disks);
            self.next_disk = None;
        }
        if let Some(recorder) = &mut self.recorder {
            let passed = |shown: Duration| core.clock.reached(Time::from_epoch(shown));
            recorder.stepped((index, now), &core.replica.view(), outputs.len(), passed);
            if self.checks.have_failed() {
                self.note_unheard(index, &outputs);
            }
        }
        for output in outputs.drain(..) {
            self.trace.output(now, index, &output);
            let hop = self.hop.sample(&mut self.hops);
            self.inboxes.put(index, now + hop, output);
        }
        self.outputs = outputs;
    }

    /// Sends a message to a replica. `after` is added to the normal latency. Messages arrive in order only if they have
    /// no such extra delay.
    fn post(&mut self, parcel: Parcel, after: Duration) {
        let hop = self.hop.sample(&mut self.hops);
        let link = &mut self.cores[parcel.0].last_in;
        let at = if after.is_zero() {
            *link = (*link).max(self.now + hop);
            *link
        } else {
            self.now + hop + after
        };
        self.queue.push(at, parcel);
    }

    /// Processes a replica's output when it reaches the simulator.
    fn hear(&mut self, from: usize, output: Output) {
        self.trace.heard(self.now, from, &output);
        let src = self.roster.replica(from);
        let envelope = translate::envelope(&self.roster, src, output);
        let first = self.simulation.journal().map(|it| it.next_number());
        self.simulation
            .step(self.now, Input::Message(from, envelope));
        if let (Some(recorder), Some(journal), Some(first)) =
            (&mut self.recorder, self.simulation.journal(), first)
            && let Some(sent) = recorder.heard(from)
        {
            journal.sent(first, src, sent);
        }
        self.carry_out();
    }

    /// Records the messages sent by a replica that has just broken an invariant. The run ends before the simulator
    /// receives them, so they would otherwise be missing from the trace.
    fn note_unheard(&mut self, index: usize, outputs: &[Output]) {
        let (from, now) = (self.roster.replica(index), self.now);
        let Some(journal) = self.simulation.journal() else {
            return;
        };
        for output in outputs {
            journal.note(translate::unheard(now, from, output));
        }
    }

    fn carry_out(&mut self) {
        while let Some((action, number)) = self.simulation.next_action() {
            self.trace.action(self.now, &action);
            match action {
                Action::Deliver { to, payload, after } => {
                    let Posted { from, letter } = payload;
                    let input = CoreInput::Letter { from, letter };
                    self.post(Parcel(to, input, number), after);
                }
                Action::Request { to, request } => {
                    let input = CoreInput::Request(translate::request(&request));
                    self.post(Parcel(to, input, number), Duration::ZERO);
                }
                Action::Fault(replica, fault) => match fault {
                    FaultKind::Kill {
                        how: Stop::Restart, ..
                    } => self.end(replica),
                    FaultKind::Kill { .. } => self.crash(replica),
                    FaultKind::Start { wiped, .. } => {
                        self.start_again(replica, wiped);
                        // The simulation expects every restarted replica to announce itself with `hello`. Send that on
                        // the replica's behalf, whether or not the restart succeeded.
                        let hello = hello(self.roster.replica(replica));
                        self.simulation
                            .step(self.now, Input::Message(replica, hello));
                    }
                    FaultKind::Pause { .. } => self.pause(replica),
                    FaultKind::Resume { .. } => self.resume(replica),
                    _ => unreachable!("not a fault of a process"),
                },
                // A note is only a log message, and `trace.action` above has already logged it.
                Action::Note(_) => {}
            }
        }
    }

    // The next functions simulate the disks, and stop and restart replicas.

    /// Returns the earliest pending disk event, as (time, replica index).
    fn next_disk(&mut self) -> (Duration, usize) {
        *self.next_disk.get_or_insert_with(|| {
            let disks = self.cores.iter().enumerate();
            let disks =
                disks.filter_map(|(index, core)| Some((core.disk.as_ref()?.next_at(), index)));
            disks.min().unwrap_or((Duration::MAX, 0))
        })
    }

    /// Finishes a disk's pending sync, or restarts a replica that a disk fault has stopped. If the replica is paused,
    /// it learns of the sync only when it resumes.
    fn step_disk(&mut self, index: usize) {
        let now = self.now;
        self.next_disk = None;
        let Some(disk) = &mut self.cores[index].disk else {
            return;
        };
        if disk.is_to_start() {
            return self.start_again(index, false);
        }
        let works = match disk.end_sync(now, &mut self.disks) {
            Ok(works) => works,
            Err(failure) => {
                self.trace.disk(now, index, &failure.to_string());
                return self.stop(index);
            }
        };
        self.checks.synced(self.roster.replica(index), &works);
        let number = works.iter().rev().find_map(|work| match work {
            Work::Write(write, _) => Some(write.number),
            _ => None,
        });
        let Some(number) = number else {
            return;
        };
        let input = CoreInput::Durable(number);
        match &mut self.cores[index].paused {
            Some(waiting) => waiting.push_back(input),
            None => self.step_core(index, [input]),
        }
    }

    /// Kills a replica. Its messages that have not reached the simulator are lost. Unsynced data may be lost as well.
    fn crash(&mut self, index: usize) {
        self.stop(index);
        if let Some(disk) = &mut self.cores[index].disk {
            disk.crash(&mut self.disks);
        }
    }

    /// Shuts a replica down cleanly, syncing all of its data to disk.
    fn end(&mut self, index: usize) {
        self.stop(index);
        if let Some(disk) = &mut self.cores[index].disk {
            let works = disk.end_all();
            self.checks.synced(self.roster.replica(index), &works);
        }
    }

    fn stop(&mut self, index: usize) {
        let core = &mut self.cores[index];
        core.alive = false;
        core.paused = None;
        self.inboxes.close(index);
        self.next_core = None;
        self.next_disk = None;
    }

    /// Restarts a replica from its disk. If `wiped`, erases the disk first. The replica stays down if the disk is
    /// unusable.
    fn start_again(&mut self, index: usize, wiped: bool) {
        let now = self.now;
        self.next_disk = None;
        let core = &mut self.cores[index];
        let options = core.options();
        let mut restored = None;
        if let Some(disk) = &mut core.disk {
            if wiped {
                disk.wipe(&mut self.disks);
                core.is_wiped = true;
            }
            let store = Store::new(options.kv.limits.max_remembered_puts);
            restored = match disk.start(now, store, &mut self.disks) {
                Found::Memory(memory, _) => memory.map(|memory| Restored {
                    consensus: memory.consensus,
                    store: memory.store,
                    settled: codec::read_index(&memory.beside).expect("a replica wrote it"),
                }),
                Found::Refused(problem) => return self.trace.disk(now, index, &problem),
                Found::Broken(what) => {
                    let promise = "what is durable is there after a crash";
                    return self.checks.fail(promise, now, what);
                }
            };
        }
        let found = restored.as_ref().map(|it| it.consensus.clone());
        core.start_again(now, restored);
        self.checks.restarted(now, core, found.as_ref());
        self.next_core = None;
        if let Some(recorder) = &mut self.recorder {
            let core = &self.cores[index];
            let passed = |shown: Duration| core.clock.reached(Time::from_epoch(shown));
            recorder.starts_again((index, now), &core.replica.view(), passed);
        }
    }

    // The next functions check durability at the end of a run: they restart all replicas from disk, and verify that no
    // committed entry is lost.

    /// Restarts all replicas from their disks, in a network without faults. Does nothing if the run has no disks or has
    /// already broken an invariant. Also does nothing if half or more of the disks were wiped, because recovery needs a
    /// majority.
    pub(super) fn start_once_more(&mut self) {
        let has_disks = self.cores.iter().all(|core| core.disk.is_some());
        let kept = self.cores.iter().filter(|core| !core.is_wiped).count();
        if !has_disks || 2 * kept <= self.cores.len() || self.checks.have_failed() {
            return;
        }
        let recorder = self.recorder.take();
        self.queue = Queue::new();
        for index in 0..self.cores.len() {
            if self.cores[index].alive {
                self.crash(index);
            }
            if let Some(disk) = &mut self.cores[index].disk {
                disk.calm();
            }
            self.start_again(index, false);
        }
        self.come_to_rest();
        self.recorder = recorder;
    }

    /// Runs the cluster until every replica has all committed entries.
    ///
    /// If any disk was wiped, waits only for a majority. A wiped replica has forgotten its votes, so peers that knew it
    /// before the wipe ignore its messages. If it becomes the leader, those peers never catch up.
    fn come_to_rest(&mut self) {
        let (through, end) = (self.checks.committed(), self.now + PATIENCE);
        while !self.checks.have_failed() && !self.enough_hold(through) {
            let parcel_at = self.queue.next_at();
            let heard_at = self.inboxes.next_at();
            let (core_at, core) = self.next_core();
            let (disk_at, disk) = self.next_disk();
            let next = parcel_at.min(heard_at).min(core_at).min(disk_at);
            if next > end {
                let promise = "what is committed is there after a restart of all";
                let what = format!(
                    "{} s after all replicas have started again, too few hold the log through {through}",
                    PATIENCE.as_secs()
                );
                return self.checks.fail(promise, end, what);
            }
            self.now = self.now.max(next);
            if disk_at == next {
                self.step_disk(disk);
            } else if parcel_at == next {
                self.arrive();
            } else if heard_at == next {
                self.pass_on();
            } else {
                self.step_core(core, None);
            }
        }
    }

    /// Delivers the replicas' messages to each other without any loss or delay. Discards answers to clients.
    fn pass_on(&mut self) {
        for index in 0..self.cores.len() {
            while let Some(output) = self.inboxes.take(index, self.now) {
                let Output::Send { to, letter } = output else {
                    continue;
                };
                let from = self.roster.replica(index);
                if let Some(to) = self.roster.replica_index(to) {
                    let input = CoreInput::Letter { from, letter };
                    self.queue.push(self.now, Parcel(to, input, 0));
                }
            }
        }
    }

    fn enough_hold(&self, through: Index) -> bool {
        let holds = |core: &&Core| core.replica.view().commit() >= through;
        let needed = match self.cores.iter().any(|core| core.is_wiped) {
            true => self.cores.len() / 2 + 1,
            false => self.cores.len(),
        };
        self.cores.iter().filter(holds).count() >= needed
    }
}

/// Builds the `hello` that a replica sends to the simulator at startup. In virtual time, it arrives immediately.
fn hello<P>(id: Id) -> Envelope<'static, P> {
    Envelope {
        src: id,
        leader: Id::UNKNOWN,
        kind: Cow::Borrowed("hello"),
        body: Body::Hello,
    }
}

/// Returns the replicas' options, such as timeouts. Replicas have stable storage if the config requires disks.
fn options_of(order: &Order) -> Options {
    let mut options = order.options.clone();
    if order.config.has_disks() {
        options.consensus.storage = Storage::Stable;
    }
    options
}

#[cfg(test)]
mod tests;
