//! Runs one simulation with Python replicas in virtual time.
//!
//! Replicas take turns: each one runs until it blocks. A datagram that arrives during a replica's turn waits for that
//! replica's next turn. Starting up, receiving datagrams and waiting take virtual time; computation takes none.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt;

use super::debugger::{Breakpoint, Console};
use super::process::{self, Next, Process, Settings, Turn};
use super::recorder::Recorder;
use super::replay::{self, Replay};
use super::timings::{MachineLoad, Timings};
use crate::config::Config;
use crate::drivers::real::directories::Directories;
use crate::drivers::real::printed::Outputs;
use crate::drivers::real::processes::{RunContext, conclude};
use crate::drivers::real::replica_process::ExitEvent;
use crate::drivers::real::state_lines::{StateLines, StateSender};
use crate::drivers::real::strays::{self, ProcessTag};
use crate::drivers::virtual_time::inboxes::Inboxes;
use crate::drivers::virtual_time::oversleep::Oversleep;
use crate::drivers::virtual_time::queue::Queue;
use crate::fault::FaultKind;
use crate::protocol::datagram::{self, DecodeError};
use crate::protocol::message::{AnswerKind, Body, Mid};
use crate::protocol::roster::Roster;
use crate::protocol::stderr::Tail;
use crate::record::host_delays::HostDelays;
use crate::record::journal::{Fate, MessageNumber};
use crate::record::sight::{Gap, Sight};
use crate::show::progress::ProgressState;
use crate::trace::Recording;
use crate::verdict::report::Report;
use crate::world::interface::{Action, Input};
use crate::world::random::{Stream, StreamRng};
use crate::world::simulation::Simulation;
use crate::world::storm::HeldRetries;
use leasekv::id::Id;

/// The shortest and the longest time that a datagram takes between a replica and the simulator.
const HOP: [Duration; 2] = [Duration::from_micros(20), Duration::from_micros(50)];
/// The largest number of datagrams that wait for a replica. Further ones are lost, as with a socket on Linux.
const MAX_WAITING: usize = 300;
/// The limit on the total number of replica wake-ups in a run. Beyond it, the replicas are assumed to be busy-polling,
/// and the run is aborted.
const MAX_TURNS: u64 = 5_000_000;
/// The run goes on for this long after a replica has begun to hang, so that its last datagrams arrive.
const AFTER_HANG: Duration = Duration::from_millis(1);
/// The interval, in real time, at which signals are checked and the progress bar is updated.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub(crate) struct RunSpec<'o> {
    pub program: &'o Path,
    pub config: Arc<Config>,
    pub seed: u64,
    /// The speed of the simulated machine.
    pub machine: MachineLoad,
    /// Whether to record all messages and changes of state.
    pub keep_recording: bool,
    /// Whether to show the simulator's own log lines.
    pub show_notes: bool,
    pub show_output: bool,
}

/// Why a run has no report. Each text is one line.
#[derive(Debug)]
pub(crate) enum Error {
    /// The program cannot run in virtual time, or the run cannot be set up.
    Refused(String),
    /// The replica of `--break` does not run at that time.
    NoBreak(String),
}

impl From<String> for Error {
    fn from(why: String) -> Error {
        Error::Refused(why)
    }
}

/// How closely the bench looks into the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Look {
    /// Only at the lines that send, read, wait and crash.
    Places,
    /// A failed run is also replayed, with its variables watched.
    Variables,
    /// One replica stops in the debugger.
    Break(Breakpoint),
}

/// Runs one simulation. Returns its report, and its recording if that was requested. If the simulator is asked to stop,
/// this returns early with an incomplete report.
/// It also returns what was seen inside the replicas.
///
/// # Errors
///
/// A one-line message if the program cannot run in virtual time, or the run cannot be set up.
pub(crate) fn play(spec: &RunSpec<'_>, look: Look, context: &mut RunContext<'_>) -> Result<Played, Error> {
    let console = match look {
        Look::Break(breakpoint) => Some(Console::new(breakpoint, context).map_err(|error| error.to_string())?),
        _ => None,
    };
    let console = console.map(|it| Rc::new(RefCell::new(it)));
    let mut played = drive(spec, None, console.clone(), context, Driver::finish)?;
    // If the user pressed Ctrl-C, mark the run as interrupted. The signal may have killed a replica during its startup,
    // and that must not count as a failed run.
    played.report.complete &= !context.signals.stop_requested() && !console.is_some_and(|it| it.borrow().has_quit);
    Ok(played)
}

/// Replays a failed run with its variables watched, and adds what is seen to its sight.
pub(crate) fn watch(spec: &RunSpec<'_>, played: &mut Played, context: &mut RunContext<'_>) {
    let until = replay::end(&played.report, played.report.causes.first(), &played.sight).min(played.repeatable_until);
    if until.is_zero() {
        return;
    }
    let silent = RunSpec { show_notes: false, show_output: false, ..spec.clone() };
    let replay = Replay::new(&played.sight, until, played.used).around(played.report.causes.first());
    let watched = drive(&silent, Some(replay), None, context, Driver::finish_replay);
    match watched.unwrap_or(Err(Gap::Lost(Duration::ZERO))) {
        Ok(seen) => replay::add_watched(&mut played.sight, seen),
        // Ctrl-C ends a replica that is still starting.
        Err(_) if context.signals.stop_requested() => played.sight.gaps.push(Gap::Interrupted(Duration::ZERO)),
        Err(gap) => played.sight.gaps.push(gap),
    }
}

/// Plays a run or a replay in a directory of its own, and returns what `finish` makes of it.
fn drive<'o, T>(
    spec: &'o RunSpec<'o>,
    replay: Option<Replay<'o>>,
    console: Option<Rc<RefCell<Console>>>,
    context: &mut RunContext<'_>,
    finish: impl FnOnce(Driver<'o>) -> T,
) -> Result<T, Error> {
    let tag = context.watchdog.next_run_tag();
    let directories = Directories::temporary(context.watchdog.tag(), &tag);
    let directories = directories.map_err(|error| error.to_string())?;
    for (name, source) in process::MODULES {
        let module = directories.path().join(name);
        fs::write(&module, source).map_err(|error| format!("{}: {error}", module.display()))?;
    }
    let result = Driver::new(spec, tag.clone(), directories, replay, console, context).map_err(Error::from).and_then(
        |mut driver| {
            driver.play(context)?;
            (0..driver.replicas.len()).for_each(|index| driver.stop(index));
            driver.check_breakpoint(driver.simulation.is_finished())?;
            Ok(finish(driver))
        },
    );
    context.terminal.end_progress();
    // Killing a shell script does not end the processes that it has started.
    strays::kill(&tag);
    result
}

/// The first play of a run.
pub(crate) struct Played {
    pub report: Report,
    pub recording: Option<Recording>,
    pub sight: Sight,
    /// The replicas' processor time.
    used: Duration,
    repeatable_until: Duration,
}

#[derive(Default)]
struct Replica {
    /// The process; `None` after its end.
    process: Option<Process>,
    /// When its process ended; `None` while it has one.
    ended_at: Option<Duration>,
    /// How many times this replica has been started so far.
    start_count: u32,
    /// The virtual time until which the replica is busy. Datagrams that arrive earlier have to wait.
    busy_until: Duration,
    /// The time at which the replica wakes up, unless a datagram arrives first.
    waits_until: Duration,
    /// The next simulated stall of the process, as `(start, duration)`.
    next_stall: Option<(Duration, Duration)>,
    /// Datagrams that the replica has not read yet, each with its sequence number within the run.
    waiting: VecDeque<(Rc<[u8]>, MessageNumber)>,
    is_paused: bool,
    /// The arrival time of the last datagram to this replica, used to keep datagrams in order. Only an injected network
    /// delay can reorder them.
    last_arrival: Duration,
    /// The last lines that the replica has printed on stderr.
    stderr_tail: Tail,
    /// Forwards the replica's reported Raft state to the trace; `None` if states are not recorded.
    states: Option<StateSender>,
}

/// A scheduled event: a datagram reaches a replica, or the simulation learns that a replica has died.
enum Event {
    Datagram(Rc<[u8]>, MessageNumber),
    /// The process has ended by itself, with this exit status.
    Died(ExitEvent),
    /// The replica hangs: since when, and where.
    Hung(Duration, String),
}

struct Driver<'o> {
    spec: &'o RunSpec<'o>,
    simulation: Simulation<Rc<[u8]>>,
    roster: Roster,
    tag: ProcessTag,
    replicas: Vec<Replica>,
    outputs: Outputs,
    states: Option<StateLines>,
    directories: Directories,
    queue: Queue<(usize, Event)>,
    /// Each datagram has its position among its replica's sends in the sight, if there was room for it.
    inboxes: Inboxes<(Vec<u8>, Option<usize>)>,
    held: HeldRetries<(Mid, Rc<[u8]>, MessageNumber)>,
    hop_rng: StreamRng,
    drift_rng: StreamRng,
    timings: Timings,
    /// Makes the simulator wake up slightly late for client requests and planned faults, as on a real machine.
    /// `None` if the config sets `punctual`.
    oversleep: Option<Oversleep>,
    now: Duration,
    /// Whether a replica hangs. No replica runs after that, because each further hang would cost real time.
    has_hang: bool,
    recorder: Recorder,
    /// `None` in the first play.
    replay: Option<Replay<'o>>,
    /// A replay must end before this time, at which a replica hangs or opens a debugger.
    repeatable_until: Duration,
    console: Option<Rc<RefCell<Console>>>,
}

impl<'o> Driver<'o> {
    fn new(
        spec: &'o RunSpec<'o>,
        tag: ProcessTag,
        directories: Directories,
        replay: Option<Replay<'o>>,
        console: Option<Rc<RefCell<Console>>>,
        context: &mut RunContext<'_>,
    ) -> Result<Driver<'o>, String> {
        let roster = spec.config.roster();
        let mut simulation = Simulation::new(Arc::clone(&spec.config), spec.seed, true);
        simulation.end_hopeless_storms();
        simulation.keep_payloads();
        if spec.keep_recording {
            simulation.enable_journal();
        }
        let lines = spec.show_output.then(|| context.terminal.lines());
        let ids = (0..roster.replicas()).map(|index| roster.replica(index));
        let mut driver = Driver {
            spec,
            simulation,
            roster,
            tag,
            replicas: Vec::new(),
            outputs: Outputs::new(ids, lines.as_ref(), spec.keep_recording),
            states: spec.keep_recording.then(StateLines::default),
            directories,
            queue: Queue::new(),
            inboxes: Inboxes::new(roster.replicas()),
            held: HeldRetries::new(roster.replicas()),
            hop_rng: Stream::LoopbackLatency.rng(spec.seed),
            drift_rng: Stream::ClockRates.rng(spec.seed),
            timings: Timings::new(spec.machine, spec.seed),
            oversleep: (!spec.config.punctual).then(|| Oversleep::new(spec.seed)),
            now: Duration::ZERO,
            has_hang: false,
            recorder: replay.as_ref().map_or_else(|| Recorder::new(roster.replicas()), Replay::recorder),
            replay,
            repeatable_until: Duration::MAX,
            console,
        };
        for index in 0..roster.replicas() {
            driver.replicas.push(Replica {
                next_stall: driver.timings.next_stall(),
                states: driver.states.as_ref().map(|states| states.sender(index)),
                ..Replica::default()
            });
            driver.start(index, true)?;
        }
        driver.show_progress(context);
        // Wait for the processes in a separate loop, so that they all start up in parallel.
        for index in 0..roster.replicas() {
            driver.run_first_turn(index)?;
        }
        Ok(driver)
    }

    /// Executes the run to its end, or until the simulator is asked to stop.
    fn play(&mut self, context: &mut RunContext<'_>) -> Result<(), Error> {
        let mut turns = 0;
        let mut looked: Option<Instant> = None;
        while !self.simulation.is_finished() {
            if looked.is_none_or(|it| it.elapsed() >= POLL_INTERVAL) {
                looked = Some(Instant::now());
                if context.signals.stop_requested() || context.terminal.is_closed() {
                    self.replay.iter_mut().for_each(|it| it.end(Gap::Interrupted(self.now)));
                    return Ok(());
                }
                self.show_progress(context);
            }
            let event_at = self.queue.next_at();
            let inbox_at = self.inboxes.next_at();
            let deadline = self.simulation.next_deadline();
            let fires_at = match &self.oversleep {
                Some(oversleep) => oversleep.wake_up_time(deadline),
                None => deadline,
            };
            let (replica_at, replica) = self.next_replica();
            let retry_at = self.held.next_due().map_or(Duration::MAX, |(due, _)| due);
            let next = event_at.min(inbox_at).min(fires_at).min(replica_at).min(retry_at);
            let is_replayed = self.replay.as_ref().is_some_and(|it| it.gap.is_some() || next.max(self.now) >= it.until);
            if is_replayed || self.console.as_ref().is_some_and(|it| it.borrow().has_quit) {
                return Ok(());
            }
            self.now = self.now.max(next);
            self.check_breakpoint(false)?;
            if event_at == next {
                self.handle_next_event();
                self.carry_out(context)?;
            } else if inbox_at == next {
                for replica in 0..self.roster.replicas() {
                    if let Some((bytes, position)) = self.inboxes.take(replica, self.now) {
                        self.receive(replica, &bytes, position, context)?;
                    }
                }
                self.fire(context)?;
            } else if fires_at == next {
                self.fire(context)?;
                if let Some(oversleep) = &mut self.oversleep {
                    oversleep.draw();
                }
            } else if retry_at == next {
                self.release_retries();
            } else {
                turns += 1;
                if turns > MAX_TURNS {
                    return Err(self.refusal("it never waits for longer than a moment").into());
                }
                self.take_turn(replica)?;
            }
        }
        Ok(())
    }

    /// Sends the held retries that are due.
    fn release_retries(&mut self) {
        while let Some((_, to)) = self.held.next_due().filter(|(due, _)| *due <= self.now)
            && let Some((mid, bytes, number)) = self.held.release(to, self.now)
        {
            self.simulation.note_still_held(mid);
            self.post(to, bytes, number, Duration::ZERO);
        }
    }

    fn show_progress(&self, context: &mut RunContext<'_>) {
        let mut status = self.simulation.status();
        if let Some(replay) = &self.replay {
            status.config += ": looking for the cause,";
            status.total = status.total.min(replay.until);
        }
        context.terminal.progress(ProgressState::Run(status));
    }

    /// Returns an error if the replica of `--break` can no longer stop at its moment.
    fn check_breakpoint(&self, has_ended: bool) -> Result<(), Error> {
        let Some(console) = self.console.as_ref().map(|it| it.borrow()).filter(|it| !it.has_stopped()) else {
            return Ok(());
        };
        let Breakpoint { replica, time } = console.breakpoint;
        let (what, end) = match self.replicas[console.breakpoint.index()].ended_at {
            Some(end) if self.now >= time => ("it is dead by then. Its process", end),
            _ if has_ended => ("the run", self.now),
            _ => return Ok(()),
        };
        let (time, end) = (time.as_secs_f64(), end.as_secs_f64());
        Err(Error::NoBreak(format!("--break: {replica} cannot stop at {time} s: {what} ends at {end:.6} s")))
    }

    /// Ends a replica's process, and takes its last notes.
    fn stop(&mut self, index: usize) {
        let replica = &mut self.replicas[index];
        if let Some(process) = replica.process.take() {
            replica.ended_at = Some(self.now);
            let has_quit = self.console.as_ref().is_some_and(|it| it.borrow().has_quit);
            let notes = if has_quit { Vec::new() } else { process.stop(self.now, self.recorder.lacks_syntax()) };
            self.recorder.note_turn(index, self.now, &notes, &[]);
        }
    }

    /// Finds the replica that runs next. Returns its wake-up time and its index.
    fn next_replica(&self) -> (Duration, usize) {
        let replicas = self.replicas.iter().enumerate();
        let able = replicas.filter(|(_, it)| it.process.is_some() && !it.is_paused && !self.has_hang);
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
    fn fire(&mut self, context: &mut RunContext<'_>) -> Result<(), String> {
        while self.simulation.fire(self.now) {
            self.carry_out(context)?;
        }
        self.carry_out(context)
    }

    /// Processes the next event in the queue.
    fn handle_next_event(&mut self) {
        let Some((index, event)) = self.queue.pop() else {
            return;
        };
        let replica = &mut self.replicas[index];
        match event {
            Event::Datagram(bytes, number) => {
                let fate = match replica.process {
                    None => Fate::Dead,
                    Some(_) if replica.waiting.len() >= MAX_WAITING => Fate::Overflow,
                    Some(_) => return replica.waiting.push_back((bytes, number)),
                };
                if let Some(journal) = self.simulation.journal() {
                    journal.note_undelivered(number, fate);
                }
            }
            Event::Died(how) => {
                let words = std::mem::take(&mut replica.stderr_tail);
                self.simulation.step(self.now, how.into_input(index));
                let words = Input::StderrTail(index, words.lines());
                self.simulation.step(self.now, words);
            }
            Event::Hung(since, how) => self.simulation.end_for_hang(self.now, index, since, &how),
        }
    }

    /// Lets a replica run until it waits again.
    fn take_turn(&mut self, index: usize) -> Result<(), String> {
        let replica = &mut self.replicas[index];
        if let Some((start, lasts)) = replica.next_stall
            && self.now >= start
        {
            replica.busy_until = self.now + lasts;
            let next = self.timings.next_stall();
            replica.next_stall = next.map(|(after, lasts)| (replica.busy_until + after, lasts));
            return Ok(());
        }
        let received: Vec<(Rc<[u8]>, MessageNumber)> = replica.waiting.drain(..).collect();
        let mut now = self.now;
        for (bytes, number) in &received {
            self.recorder.note_delivered(index, Rc::clone(bytes), self.spec.keep_recording.then_some(*number));
            now += self.timings.processing_time();
            if let Some(journal) = self.simulation.journal() {
                journal.note_arrived(*number, self.now);
            }
        }
        let datagrams: Vec<_> = received.into_iter().map(|(bytes, _)| bytes).collect();
        let Some(process) = &mut replica.process else {
            return Ok(());
        };
        let turn = process.resume(now, &datagrams);
        self.note_turn(index, turn)
    }

    /// Lets a newly started replica run until it first waits, and handles what it has sent and printed.
    fn run_first_turn(&mut self, index: usize) -> Result<(), String> {
        let replica = &mut self.replicas[index];
        let Some(process) = replica.process.as_mut().filter(|_| !self.has_hang) else {
            return Ok(());
        };
        let turn = process.wait_for_turn(replica.busy_until);
        self.note_turn(index, turn)
    }

    fn note_turn(&mut self, index: usize, turn: Result<Turn, String>) -> Result<(), String> {
        let turn = turn.map_err(|why| self.refusal(&why))?;
        let hangs = matches!(turn.next, Next::Hangs(_));
        if hangs || self.replicas[index].process.as_ref().is_some_and(|it| it.has_debugged) {
            self.repeatable_until = self.repeatable_until.min(self.now);
        }
        if let Some(replay) = self.replay.as_mut().filter(|_| hangs) {
            // This turn did not hang in the first play, so watching has made it too slow.
            replay.end(Gap::Time(self.now));
            self.has_hang = true;
            return Ok(());
        }
        let mut positions = self.recorder.note_turn(index, self.now, &turn.notes, &turn.sent);
        if let Some(replay) = &mut self.replay {
            replay.check_turn(&self.recorder, index, self.now, turn.notes.len());
        }
        for (time, datagram) in turn.sent {
            let hop = self.draw_hop();
            self.inboxes.put(index, time + hop, (datagram, positions.next()));
        }
        self.outputs.keep_around(self.simulation.likely_failure());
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
            if states.is_some_and(|states| states.try_record(printed.time, &printed.text)) {
                continue;
            }
            output.record(printed.time, printed.stream, &printed.text);
            if is_stderr {
                replica.stderr_tail.push(printed.text);
            } else {
                replica.stderr_tail.push_stdout(printed.text);
            }
        }
        replica.busy_until = turn.now;
        match turn.next {
            Next::Waits(until) if until > turn.now => {
                self.held.note_wait(index, turn.now, until);
                replica.waits_until = until.saturating_add(self.timings.wake_up_delay());
            }
            Next::Waits(until) => replica.waits_until = until,
            Next::Hangs(how) => {
                self.has_hang = true;
                self.queue.push(turn.now + AFTER_HANG, (index, Event::Hung(turn.now, how)));
            }
            Next::Ends(how) => {
                (replica.process, replica.ended_at) = (None, Some(turn.now));
                // Report the exit with a delay, so that the replica's last datagrams arrive first.
                let known_at = turn.now + 2 * HOP[1];
                self.queue.push(known_at, (index, Event::Died(how)));
            }
        }
        Ok(())
    }

    fn draw_hop(&mut self) -> Duration {
        self.hop_rng.random_range(HOP[0]..=HOP[1])
    }

    fn refusal(&self, why: &str) -> String {
        let program = self.spec.program.display();
        format!("replica {program} cannot run in virtual time: {why}")
    }

    fn receive(
        &mut self,
        from: usize,
        bytes: &[u8],
        position: Option<usize>,
        context: &mut RunContext<'_>,
    ) -> Result<(), String> {
        let decoded = datagram::decode(bytes, &self.roster);
        let header = decoded.as_ref().ok().and_then(|envelope| {
            let to = match &envelope.body {
                Body::Hello | Body::Broadcast(_) => Id::BROADCAST,
                Body::Unicast(to, _) => self.roster.replica(*to),
                Body::Answer(answer) => self.roster.client(answer.client),
                Body::Invalid(_) => return None,
            };
            Some((to, Arc::from(&*envelope.kind)))
        });
        if let Ok(envelope) = &decoded {
            self.held.note_message(from, envelope, self.now);
            if let Body::Answer(answer) = &envelope.body
                && answer.kind == AnswerKind::Ok
                && Mid::parse(&answer.mid).is_some_and(|mid| self.simulation.is_in_storm(mid))
            {
                self.held.pause_throttling();
            }
            // Without throttling, these retries would be ahead of the message.
            self.release_retries();
        }
        let input = match decoded {
            Err(DecodeError::Unreadable(why)) => Input::Unreadable(from, why),
            Err(DecodeError::Malformed(why)) => Input::Malformed(from, why),
            Ok(envelope) => Input::Message(from, envelope),
        };
        let (first, was_correct) = (self.next_number(), !self.simulation.has_incorrect());
        self.simulation.step(self.now, input);
        if let Some(position) = position {
            if was_correct && self.simulation.has_incorrect() {
                self.recorder.sight.first_incorrect = Some((self.roster.replica(from), position));
            }
            let numbers = first..self.next_number();
            self.recorder.note_handled((from, position), self.now, numbers, header);
        }
        self.carry_out(context)
    }

    fn next_number(&mut self) -> MessageNumber {
        self.simulation.journal().map_or(0, |journal| journal.next_number())
    }

    /// Starts a replica's process, with an empty directory if `wiped` is set.
    fn start(&mut self, index: usize, wiped: bool) -> Result<(), String> {
        let id = self.roster.replica(index);
        if wiped && self.spec.config.has_disks() {
            let made = self.directories.create_empty(id);
            made.map_err(|error| error.to_string())?;
        }
        let at = self.now + self.timings.startup_time();
        let others = (0..self.roster.replicas()).filter(|&other| other != index);
        let drift_ppb = i64::from(self.spec.config.faults.clock_drift_ppm) * 1_000;
        let start_count = self.replicas[index].start_count;
        let process = Process::start(&Settings {
            program: self.spec.program,
            index,
            id,
            peers: others.map(|other| self.roster.replica(other)).collect(),
            // Each process has its own seed, so that a restarted replica does not repeat its random numbers.
            seed: (self.spec.seed << 16) + (u64::from(start_count) << 8) + index as u64,
            start: at,
            drift_ppb: self.drift_rng.random_range(-drift_ppb..=drift_ppb),
            wake_up_delay: self.timings.mean_wake_up_delay(),
            module_directory: self.directories.path(),
            directory: self.spec.config.has_disks().then(|| self.directories.of(id)),
            reports_state: self.spec.keep_recording,
            tag: self.tag.for_replica(id, start_count),
            probes_from: self.replay.as_ref().map(|it| it.probes_from),
            console: self
                .console
                .clone()
                .filter(|it| it.borrow().breakpoint.replica == id && !it.borrow().has_stopped()),
        });
        let process = process.map_err(|error| {
            let program = self.spec.program.display();
            format!("replica {program}: cannot be started: {error}")
        })?;
        let replica = &mut self.replicas[index];
        (replica.process, replica.ended_at) = (Some(process), None);
        self.recorder.note_start(index, self.now);
        replica.start_count += 1;
        replica.busy_until = at;
        replica.is_paused = false;
        Ok(())
    }

    fn carry_out(&mut self, context: &mut RunContext<'_>) -> Result<(), String> {
        while let Some((action, number)) = self.simulation.next_action() {
            match action {
                Action::Deliver { to, payload, delay } if self.now < self.held.head_start_until => {
                    self.queue.push(self.held.head_start_until + delay, (to, Event::Datagram(payload, number)));
                }
                Action::Deliver { to, payload, delay } => self.post(to, payload, number, delay),
                Action::Request { to, request } => {
                    let bytes = datagram::encode(&request, self.roster.replica(to));
                    match self.simulation.is_in_storm(request.mid) {
                        true => self.held.hold(to, (request.mid, bytes.into(), number)),
                        false => self.post(to, bytes.into(), number, Duration::ZERO),
                    }
                }
                Action::Fault(replica, fault) => match fault {
                    FaultKind::Kill { .. } => {
                        self.stop(replica);
                        self.replicas[replica].waiting.clear();
                        self.inboxes.close(replica);
                        while let Some((_, bytes, number)) = self.held.release(replica, self.now) {
                            self.post(replica, bytes, number, Duration::ZERO);
                        }
                    }
                    FaultKind::Start { wiped, .. } => {
                        self.start(replica, wiped)?;
                        let states = &mut self.replicas[replica].states;
                        *states = states.take().map(|states| states.after_restart(self.now));
                        self.run_first_turn(replica)?;
                    }
                    FaultKind::Pause { .. } => self.replicas[replica].is_paused = true,
                    FaultKind::Resume { .. } => self.replicas[replica].is_paused = false,
                    _ => unreachable!("not a fault of a process"),
                },
                Action::Note(text) => {
                    if self.spec.show_notes {
                        let time = self.now.as_secs_f64();
                        context.terminal.line(format!("[{time:.4}  Simulator]: {text}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Sends a datagram to a replica, with an extra network delay of `after`. Datagrams without an extra delay arrive
    /// in order. Delayed ones may be reordered.
    fn post(&mut self, to: usize, bytes: Rc<[u8]>, number: MessageNumber, after: Duration) {
        let hop = self.draw_hop();
        let last_in = &mut self.replicas[to].last_arrival;
        let at = match after.is_zero() {
            true => {
                *last_in = (*last_in).max(self.now + hop);
                *last_in
            }
            false => self.now + hop + after,
        };
        self.queue.push(at, (to, Event::Datagram(bytes, number)));
    }

    fn finish_replay(self) -> Result<Sight, Gap> {
        let replay = self.replay.expect("this is a replay");
        replay.finish(self.recorder.finish(), self.now)
    }

    /// Judges the run.
    fn finish(self) -> Played {
        drop(self.replicas);
        let mut simulation = self.simulation;
        self.held.into_retries().for_each(|(mid, ..)| simulation.note_still_held(mid));
        let states = self.states.map_or_default(|states| states.into_states(&self.roster));
        let host_delays = HostDelays { is_estimated: true, ..HostDelays::default() };
        let (ended, recording) = conclude(simulation, self.outputs, states, host_delays);
        let used = self.recorder.used;
        let sight = Sight { exchange: ended.observed.exchange.clone(), ..self.recorder.finish() };
        let report = Report::of(ended);
        Played { report, recording, sight, used, repeatable_until: self.repeatable_until }
    }
}
