//! Runs one simulation with Python replicas in virtual time.
//!
//! Replicas take turns: each one runs until it blocks. A datagram that arrives during a replica's turn waits for that
//! replica's next turn. Starting up, receiving datagrams and waiting take virtual time; computation takes none.

use std::collections::VecDeque;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt;

use super::pace::{Machine, Pace};
use super::process::{self, Next, Process, Settings, Turn};
use crate::config::Config;
use crate::drivers::real::directories::Directories;
use crate::drivers::real::printed::Outputs;
use crate::drivers::real::processes::{Stage, keep};
use crate::drivers::real::state_lines::{StateLines, StateSender};
use crate::drivers::real::strays::Mark;
use crate::drivers::virtual_time::inboxes::Inboxes;
use crate::drivers::virtual_time::queue::Queue;
use crate::drivers::virtual_time::waits::Waits;
use crate::fault::FaultKind;
use crate::protocol::datagram::{self, Refused};
use crate::protocol::roster::Roster;
use crate::record::ended::Ended;
use crate::record::journal::{Fate, Number};
use crate::record::lateness::Lateness;
use crate::trace::Recording;
use crate::trace::recording::raw;
use crate::verdict::report::Report;
use crate::world::border::{Action, Input};
use crate::world::random::{Stream, StreamRng};
use crate::world::simulation::Simulation;

/// The shortest and the longest time that a datagram takes between a replica and the simulator.
const HOP: [Duration; 2] = [Duration::from_micros(20), Duration::from_micros(50)];
/// The largest number of datagrams that wait for a replica. Further ones are lost, as with a socket on Linux.
const MAX_WAITING: usize = 300;
/// The number of lines of stderr that are kept for the report of a crash.
const TAIL_LINES: usize = 60;
/// The limit on the total number of replica wake-ups in a run. Beyond it, the replicas are assumed to be busy-polling,
/// and the run is aborted.
const MAX_TURNS: u64 = 5_000_000;
/// The interval, in real time, at which signals are checked and the progress bar is updated.
const LOOK_EVERY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct Order<'o> {
    pub program: &'o Path,
    pub config: Arc<Config>,
    pub seed: u64,
    /// The speed of the simulated machine.
    pub machine: Machine,
    /// Whether to record all messages and changes of state.
    pub keep_recording: bool,
    /// Whether to show the simulator's own log lines.
    pub show_notes: bool,
    pub show_output: bool,
}

/// Runs one simulation. Returns its report, and its recording if that was requested. If the simulator is asked to stop,
/// this returns early with an incomplete report.
///
/// # Errors
///
/// A one-line message if the program cannot run in virtual time, or the run cannot be set up.
pub fn run(
    order: &Order<'_>,
    stage: &mut Stage<'_>,
) -> Result<(Report, Option<Recording>), String> {
    let mark = stage.watchdog.mark_of_next_run();
    let directories = Directories::temporary(stage.watchdog.mark(), &mark);
    let directories = directories.map_err(|error| error.to_string())?;
    let module = directories.path().join("sitecustomize.py");
    fs::write(&module, process::MODULE)
        .map_err(|error| format!("{}: {error}", module.display()))?;
    let mut driver = Driver::new(order, mark, directories, stage)?;
    let result = driver.play(stage);
    stage.terminal.end_progress();
    result?;
    let (mut report, recording) = driver.finish();
    // If the user pressed Ctrl-C, mark the run as interrupted. The signal may have killed a replica during its startup,
    // and that must not count as a failed run.
    report.complete &= !stage.signals.stop_requested();
    Ok((report, recording))
}

struct Replica {
    /// The process; `None` after its end.
    process: Option<Process>,
    /// How many times this replica has been started so far.
    life: u32,
    /// The virtual time until which the replica is busy. Datagrams that arrive earlier have to wait.
    busy_until: Duration,
    /// The time at which the replica wakes up, unless a datagram arrives first.
    waits_until: Duration,
    /// The next simulated stall of the process, as `(start, duration)`.
    standstill: Option<(Duration, Duration)>,
    /// Datagrams that the replica has not read yet, each with its sequence number within the run.
    waiting: VecDeque<(Rc<[u8]>, Number)>,
    is_paused: bool,
    /// The arrival time of the last datagram to this replica, used to keep datagrams in order. Only an injected network
    /// delay can reorder them.
    last_in: Duration,
    /// The last lines that the replica has printed on stderr.
    tail: VecDeque<String>,
    /// Forwards the replica's reported Raft state to the trace; `None` if states are not recorded.
    states: Option<StateSender>,
}

/// A scheduled event: a datagram reaches a replica, or the simulation learns that a replica has died.
enum Event {
    Datagram(Rc<[u8]>, Number),
    /// The process has ended by itself, with this exit status.
    Died(String),
}

struct Driver<'o> {
    order: &'o Order<'o>,
    simulation: Simulation<Rc<[u8]>>,
    roster: Roster,
    mark: Mark,
    replicas: Vec<Replica>,
    outputs: Outputs,
    states: Option<StateLines>,
    directories: Directories,
    queue: Queue<(usize, Event)>,
    inboxes: Inboxes<Vec<u8>>,
    hops: StreamRng,
    rates: StreamRng,
    pace: Pace,
    /// Makes the simulator wake up slightly late for client requests and planned faults, as on a real machine.
    /// `None` if the config sets `punctual`.
    waits: Option<Waits>,
    now: Duration,
}

impl<'o> Driver<'o> {
    fn new(
        order: &'o Order<'o>,
        mark: Mark,
        directories: Directories,
        stage: &Stage<'_>,
    ) -> Result<Driver<'o>, String> {
        let roster = order.config.roster();
        let mut simulation = Simulation::new(Arc::clone(&order.config), order.seed, true);
        if order.keep_recording {
            simulation.keep_journal();
        }
        let lines = order.show_output.then(|| stage.terminal.lines());
        let ids = (0..roster.replicas()).map(|index| roster.replica(index));
        let mut driver = Driver {
            order,
            simulation,
            roster,
            mark,
            replicas: Vec::new(),
            outputs: Outputs::new(ids, lines.as_ref(), order.keep_recording),
            states: order.keep_recording.then(StateLines::new),
            directories,
            queue: Queue::new(),
            inboxes: Inboxes::new(roster.replicas()),
            hops: Stream::Hops.rng(order.seed),
            rates: Stream::ClockRates.rng(order.seed),
            pace: Pace::new(order.machine, order.seed),
            waits: (!order.config.punctual).then(|| Waits::new(order.seed)),
            now: Duration::ZERO,
        };
        for index in 0..roster.replicas() {
            driver.replicas.push(Replica {
                process: None,
                life: 0,
                busy_until: Duration::ZERO,
                waits_until: Duration::ZERO,
                standstill: driver.pace.standstill(),
                waiting: VecDeque::new(),
                is_paused: false,
                last_in: Duration::ZERO,
                tail: VecDeque::new(),
                states: driver.states.as_ref().map(|states| states.sender(index)),
            });
            driver.start(index, true)?;
        }
        // Wait for the processes in a separate loop, so that they all start up in parallel.
        for index in 0..roster.replicas() {
            driver.listen(index)?;
        }
        Ok(driver)
    }

    /// Executes the run to its end, or until the simulator is asked to stop.
    fn play(&mut self, stage: &mut Stage<'_>) -> Result<(), String> {
        let mut turns = 0;
        let mut looked = Instant::now();
        while !self.simulation.is_finished() {
            if looked.elapsed() >= LOOK_EVERY {
                looked = Instant::now();
                if stage.signals.stop_requested() || stage.terminal.is_closed() {
                    return Ok(());
                }
                stage.terminal.progress(self.simulation.status());
            }
            let event_at = self.queue.next_at();
            let heard_at = self.inboxes.next_at();
            let deadline = self.simulation.next_deadline();
            let fires_at = match &self.waits {
                Some(waits) => waits.end(deadline),
                None => deadline,
            };
            let (replica_at, replica) = self.next_replica();
            let next = event_at.min(heard_at).min(fires_at).min(replica_at);
            self.now = self.now.max(next);
            if event_at == next {
                self.arrive();
            } else if heard_at == next {
                for replica in 0..self.roster.replicas() {
                    if let Some(bytes) = self.inboxes.take(replica, self.now) {
                        self.hear(replica, &bytes, stage)?;
                    }
                }
                self.fire(stage)?;
            } else if fires_at == next {
                self.fire(stage)?;
                if let Some(waits) = &mut self.waits {
                    waits.draw();
                }
            } else {
                turns += 1;
                if turns > MAX_TURNS {
                    return Err(self.refusal("it never waits for longer than a moment"));
                }
                self.take_turn(replica)?;
            }
        }
        Ok(())
    }

    /// Finds the replica that runs next. Returns its wake-up time and its index.
    fn next_replica(&self) -> (Duration, usize) {
        let replicas = self.replicas.iter().enumerate();
        let able = replicas.filter(|(_, it)| it.process.is_some() && !it.is_paused);
        let turns = able.map(|(index, it)| {
            let at = match it.waiting.is_empty() {
                true => it.waits_until,
                false => self.now,
            };
            (at.max(it.busy_until), index)
        });
        turns.min().unwrap_or((Duration::MAX, 0))
    }

    /// Triggers the client requests and planned faults whose time has come.
    fn fire(&mut self, stage: &mut Stage<'_>) -> Result<(), String> {
        while self.simulation.fire(self.now) {
            self.carry_out(stage)?;
        }
        self.carry_out(stage)
    }

    /// Processes the next event in the queue.
    fn arrive(&mut self) {
        let Some((index, event)) = self.queue.pop() else {
            return;
        };
        let replica = &mut self.replicas[index];
        match event {
            Event::Datagram(bytes, number) => {
                if replica.process.is_none() {
                    if let Some(journal) = self.simulation.journal() {
                        journal.failed(number, Fate::Dead);
                    }
                } else if replica.waiting.len() < MAX_WAITING {
                    replica.waiting.push_back((bytes, number));
                }
            }
            Event::Died(how) => {
                let words = std::mem::take(&mut replica.tail);
                self.simulation.step(self.now, Input::Died(index, how));
                let words = Input::LastWords(index, words.into());
                self.simulation.step(self.now, words);
            }
        }
    }

    /// Lets a replica run until it waits again.
    fn take_turn(&mut self, index: usize) -> Result<(), String> {
        let replica = &mut self.replicas[index];
        if let Some((start, lasts)) = replica.standstill
            && self.now >= start
        {
            replica.busy_until = self.now + lasts;
            let next = self.pace.standstill();
            replica.standstill = next.map(|(after, lasts)| (replica.busy_until + after, lasts));
            return Ok(());
        }
        let received: Vec<(Rc<[u8]>, Number)> = replica.waiting.drain(..).collect();
        let mut now = self.now;
        for (_, number) in &received {
            now += self.pace.datagram();
            if let Some(journal) = self.simulation.journal() {
                journal.arrived(*number, self.now);
            }
        }
        let datagrams: Vec<_> = received.into_iter().map(|(bytes, _)| bytes).collect();
        let Some(process) = &mut replica.process else {
            return Ok(());
        };
        let turn = process.go_on(now, &datagrams);
        self.note_turn(index, turn)
    }

    /// Lets a newly started replica run until it first waits, and handles what it has sent and printed.
    fn listen(&mut self, index: usize) -> Result<(), String> {
        let replica = &mut self.replicas[index];
        let Some(process) = &mut replica.process else {
            return Ok(());
        };
        let turn = process.listen(replica.busy_until);
        self.note_turn(index, turn)
    }

    fn note_turn(&mut self, index: usize, turn: Result<Turn, String>) -> Result<(), String> {
        let turn = turn.map_err(|why| self.refusal(&why))?;
        for (time, datagram) in turn.sent {
            let hop = self.draw_hop();
            self.inboxes.put(index, time + hop, datagram);
        }
        let output = self.outputs.of(index);
        let replica = &mut self.replicas[index];
        // Tracebacks name files in the run's directory, whose path is different in each run. Replace this path, so that
        // a repeated run has the same output.
        let directory = self.directories.path().to_string_lossy();
        for mut printed in turn.printed {
            if printed.text.contains(&*directory) {
                printed.text = printed.text.replace(&*directory, "leasekv");
            }
            let is_stderr = printed.stream == "stderr";
            let states = replica.states.as_ref().filter(|_| is_stderr);
            if states.is_some_and(|states| states.take(printed.time, &printed.text)) {
                continue;
            }
            output.take(printed.time, printed.stream, &printed.text);
            if is_stderr {
                if replica.tail.len() == TAIL_LINES {
                    replica.tail.pop_front();
                }
                replica.tail.push_back(printed.text);
            }
        }
        replica.busy_until = turn.now;
        match turn.next {
            Next::Waits(until) if until > turn.now => {
                replica.waits_until = until.saturating_add(self.pace.waking());
            }
            Next::Waits(until) => replica.waits_until = until,
            Next::Ends => {
                let how = replica.process.take().map(Process::end);
                // Report the exit with a delay, so that the replica's last datagrams arrive first.
                let known_at = turn.now + 2 * HOP[1];
                let died = Event::Died(how.unwrap_or_default());
                self.queue.push(known_at, (index, died));
            }
        }
        Ok(())
    }

    fn draw_hop(&mut self) -> Duration {
        self.hops.random_range(HOP[0]..=HOP[1])
    }

    fn refusal(&self, why: &str) -> String {
        let program = self.order.program.display();
        format!("replica {program} cannot be played in virtual time: {why}")
    }

    fn hear(&mut self, from: usize, bytes: &[u8], stage: &mut Stage<'_>) -> Result<(), String> {
        let input = match datagram::read(bytes, &self.roster) {
            Err(Refused::Unreadable(why)) => Input::Unreadable(from, why),
            Err(Refused::Malformed(why)) => Input::Malformed(from, why),
            Ok(envelope) => Input::Message(from, keep(envelope)),
        };
        self.simulation.step(self.now, input);
        self.carry_out(stage)
    }

    /// Starts a replica's process, with an empty directory if `wiped` is set.
    fn start(&mut self, index: usize, wiped: bool) -> Result<(), String> {
        let own = self.roster.replica(index);
        if wiped && self.order.config.has_disks() {
            let made = self.directories.empty(own);
            made.map_err(|error| error.to_string())?;
        }
        let at = self.now + self.pace.start();
        let others = (0..self.roster.replicas()).filter(|&other| other != index);
        let drift_ppb = i64::from(self.order.config.faults.clock_drift_ppm) * 1_000;
        let life = self.replicas[index].life;
        let process = Process::start(&Settings {
            program: self.order.program,
            index,
            own,
            peers: others.map(|other| self.roster.replica(other)).collect(),
            // Each process has its own seed, so that a restarted replica does not repeat its random numbers.
            seed: (self.order.seed << 16) + (u64::from(life) << 8) + index as u64,
            start: at,
            rate_ppb: self.rates.random_range(-drift_ppb..=drift_ppb),
            module: self.directories.path(),
            directory: self
                .order
                .config
                .has_disks()
                .then(|| self.directories.of(own)),
            reports_state: self.order.keep_recording,
            mark: self.mark.replica(own, life),
        });
        let process = process.map_err(|error| {
            let program = self.order.program.display();
            format!("replica {program}: cannot be started: {error}")
        })?;
        let replica = &mut self.replicas[index];
        replica.process = Some(process);
        replica.life += 1;
        replica.busy_until = at;
        replica.is_paused = false;
        Ok(())
    }

    fn carry_out(&mut self, stage: &mut Stage<'_>) -> Result<(), String> {
        while let Some((action, number)) = self.simulation.next_action() {
            match action {
                Action::Deliver { to, payload, after } => self.post(to, payload, number, after),
                Action::Request { to, request } => {
                    let bytes = datagram::write(&request, self.roster.replica(to));
                    self.post(to, bytes.into(), number, Duration::ZERO);
                }
                Action::Fault(replica, fault) => match fault {
                    FaultKind::Kill { .. } => {
                        self.replicas[replica].process = None;
                        self.replicas[replica].waiting.clear();
                        self.inboxes.close(replica);
                    }
                    FaultKind::Start { wiped, .. } => {
                        self.start(replica, wiped)?;
                        let states = &mut self.replicas[replica].states;
                        *states = states.take().map(|states| states.of_next_life(self.now));
                        self.listen(replica)?;
                    }
                    FaultKind::Pause { .. } => self.replicas[replica].is_paused = true,
                    FaultKind::Resume { .. } => self.replicas[replica].is_paused = false,
                    _ => unreachable!("not a fault of a process"),
                },
                Action::Note(text) => {
                    if self.order.show_notes {
                        let time = self.now.as_secs_f64();
                        stage
                            .terminal
                            .line(format!("[{time:.4}  Simulator]: {text}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Sends a datagram to a replica, with an extra network delay of `after`. Datagrams without an extra delay arrive
    /// in order. Delayed ones may be reordered.
    fn post(&mut self, to: usize, bytes: Rc<[u8]>, number: Number, after: Duration) {
        let hop = self.draw_hop();
        let last_in = &mut self.replicas[to].last_in;
        let at = match after.is_zero() {
            true => {
                *last_in = (*last_in).max(self.now + hop);
                *last_in
            }
            false => self.now + hop + after,
        };
        self.queue.push(at, (to, Event::Datagram(bytes, number)));
    }

    /// Ends all processes, and judges the run.
    fn finish(self) -> (Report, Option<Recording>) {
        drop(self.replicas);
        let mut simulation = self.simulation;
        let recording = simulation.take_journal().zip(self.states);
        let printed = self.outputs.printed();
        let recording = recording.map(|(journal, states)| {
            let states = states.into_states(&self.roster);
            let (output, output_left_out) = self.outputs.into_kept();
            Recording {
                output,
                output_left_out,
                ..Recording::new(journal, states, |_, _, payload| raw(payload))
            }
        });
        let mut ended = Ended {
            lateness: Lateness {
                is_estimated: true,
                ..Lateness::default()
            },
            ..simulation.into_ended()
        };
        for (replica, printed) in ended.observed.replicas.iter_mut().zip(printed) {
            replica.printed = printed;
        }
        (Report::of(ended), recording)
    }
}
