//! The driver that runs replicas as real processes, in real time, over UDP.
//!
//! The driver tells the simulation about datagrams, process exits and the time. The simulation makes all decisions, and
//! the driver must only carry them out. Routing must be fast, because the driver's delays add to every measured
//! latency.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::children::{Arguments, Children, ExitEvent};
use super::load_monitor::LoadMonitor;
use super::printed::Outputs;
use super::reading::Reader;
use super::signals::Signals;
use super::sockets::Sockets;
use super::state_lines::StateLines;
use super::watchdog::Watchdog;
use crate::config::Config;
use crate::drivers::virtual_time::queue::Queue;
use crate::fault::{FaultKind, KillMode};
use crate::protocol::datagram::{self, DecodeError};
use crate::protocol::message::Body;
use crate::protocol::roster::Roster;
use crate::record::host_delays::HostDelays;
use crate::record::journal::{Fate, MessageNumber};
use crate::record::run_data::RunData;
use crate::show::progress::ProgressState;
use crate::show::terminal::Terminal;
use crate::trace::recording::to_raw_json;
use crate::trace::shorten::{remove_storms, shorten_payload};
use crate::trace::{Recording, State};
use crate::verdict::report::Report;
use crate::world::interface::{Action, Input};
use crate::world::simulation::Simulation;

/// How long the simulator keeps checking its sockets without sleeping (busy-polls) after it has sent a datagram. Most
/// replies arrive faster than a thread can wake up, so sleeping would inflate the measured latencies. At a few dozen
/// requests per second, this costs about 1 % of a core.
const BUSY_POLL_TIME: Duration = Duration::from_micros(300);
/// The maximum time that the main loop sleeps. It must wake up regularly to notice that stdout was closed, or that
/// another thread has asked it to stop.
const LONGEST_SLEEP: Duration = Duration::from_millis(500);
/// How late a sleeping thread may wake up on an idle machine. To deliver a delayed datagram on time, the simulator
/// wakes up this much earlier and then busy-polls.
const WAKE_UP_MARGIN: Duration = Duration::from_micros(200);
/// The pause between client requests that are due at the same time. It imitates the university course's simulator,
/// which takes 0.1 to 0.4 ms to create a request.
///
/// The course's tests demand a minimum number of messages as proof of replication. Without the pause, a leader could
/// batch so many puts per message that it would miss that minimum.
const REQUEST_GAP: Duration = Duration::from_micros(200);
/// Parallel runs start their replicas one run at a time. If a run takes longer than this to start, the next one goes
/// ahead anyway.
const LONGEST_START: Duration = Duration::from_secs(2);
/// An iteration of the main loop is reported as slow if it starts at least this late, or takes at least this long.
const LATE: Duration = Duration::from_millis(5);
/// The time between two updates of the progress bar.
const PROGRESS_EVERY: Duration = Duration::from_millis(100);
/// The largest number of datagrams that are held back at the same time. Further ones are lost, as in a real network.
const MAX_DELAYED: usize = 100_000;

/// The resources that runs share, in real and in virtual time.
#[derive(Debug)]
pub(crate) struct RunContext<'s> {
    /// The watchdog, which kills the replicas if the simulator is killed.
    pub watchdog: &'s Watchdog,
    /// The signals that request a stop or report the death of a child process.
    pub signals: &'s mut Signals,
    pub terminal: &'s mut Terminal,
}

#[derive(Clone, Debug)]
pub(crate) struct RunSpec<'o> {
    pub program: &'o Path,
    pub config: Arc<Config>,
    pub seed: u64,
    /// The parent directory for the replicas' data, which is then kept after the run. With `None`, replicas that need a
    /// disk get temporary directories.
    pub directories: Option<&'o Path>,
    /// Whether to record all messages and state changes, for the trace file and the HTML report.
    pub keep_recording: bool,
    /// Whether to show the simulator's own messages.
    pub show_notes: bool,
    pub show_output: bool,
    /// The number of other runs that execute in parallel with this one.
    pub other_runs: usize,
    /// A lock that lets only one run at a time start its replicas. Starting all runs at once would delay some replicas
    /// so much that their peers would consider them dead.
    pub start_lock: &'o Mutex<()>,
}

/// Runs one test. Returns its report and its recording. No replica process outlives the call.
///
/// The run cannot be repeated, so messages and output are always recorded. Only `keep_recording` asks for the replicas'
/// states, because printing them slows the replicas down.
///
/// If the simulator is interrupted or its output is closed, the run ends early with an incomplete report.
///
/// # Errors
///
/// If the replicas cannot be started, or the sockets cannot be created.
pub(crate) fn run(spec: &RunSpec<'_>, context: &mut RunContext<'_>) -> Result<(Report, Option<Recording>), String> {
    let system_error = |error: io::Error| format!("the run cannot be set up: {error}");
    let program_error = |error: io::Error| format!("replica {}: cannot be started: {error}", spec.program.display());
    let roster = spec.config.roster();
    let sockets = Sockets::bind(roster.replicas()).map_err(system_error)?;
    let ports: Vec<u16> = (0..roster.replicas()).map(|at| sockets.port(at)).collect();
    let start = spec.start_lock.lock().unwrap_or_else(PoisonError::into_inner);
    let started = Instant::now();
    let mut children =
        Children::new(context.watchdog, spec.directories, spec.config.has_disks()).map_err(system_error)?;
    let states = spec.keep_recording.then(StateLines::default);
    let lines = spec.show_output.then(|| context.terminal.lines());
    let ids = (0..roster.replicas()).map(|at| roster.replica(at));
    let outputs = Outputs::new(ids, lines.as_ref(), true);
    let mut processes = Vec::with_capacity(ports.len());
    for (index, &port) in ports.iter().enumerate() {
        let others = (0..roster.replicas()).filter(|&other| other != index);
        let arguments = Arguments {
            program: spec.program.to_owned(),
            port,
            id: roster.replica(index),
            peers: others.map(|other| roster.replica(other)).collect(),
        };
        let reader = Reader {
            id: arguments.id,
            began: started,
            output: outputs.of(index),
            states: states.as_ref().map(|states| states.sender(index)),
        };
        let process = children.start(arguments, reader);
        processes.push((roster.replica(index), process.map_err(program_error)?));
    }
    let mut simulation = Simulation::new(Arc::clone(&spec.config), spec.seed, true);
    simulation.keep_payloads();
    simulation.enable_journal();
    if let Some(journal) = simulation.journal().filter(|_| !spec.keep_recording) {
        journal.shorten = shorten_payload;
        journal.prune = remove_storms;
    }
    let mut driver = Driver {
        simulation,
        roster,
        started,
        start_guard: Some(start),
        sockets,
        last_traffic: None,
        delayed: Queue::new(),
        children,
        outputs,
        exit_events: Vec::new(),
        restarts: vec![PendingRestart::default(); roster.replicas()],
        monitor: LoadMonitor::start(&processes),
        lateness: HostDelays { concurrent_runs: spec.other_runs, ..HostDelays::default() },
        terminal: context.terminal,
        show_notes: spec.show_notes,
        in_bursts: !spec.config.punctual,
    };
    if spec.show_notes && spec.config.faults.clock_drift_ppm > 0 {
        let text = "processes share one clock: clock drift only has an effect in virtual time";
        driver.note(text);
    }
    let result = driver.play(context.signals);
    // The thread that monitors delays inspects the replicas' processes and sockets, so stop that thread first.
    driver.monitor.finish(&ports, &mut driver.lateness);
    let endings = driver.children.stop_all();
    driver.exit_events.extend(endings);
    driver.report_exits(|_| true);
    for said in driver.outputs.truncation_notices() {
        driver.note(&said);
    }
    driver.terminal.end_progress();
    result.map_err(system_error)?;
    let states = states.map_or_default(|states| states.into_states(&roster));
    let (ended, recording) = conclude(driver.simulation, driver.outputs, states, driver.lateness);
    Ok((Report::of(ended), recording))
}

/// The planned restart of a replica.
#[derive(Clone, Copy, Debug, Default)]
struct PendingRestart {
    /// Whether the replica is to be restarted as soon as its earlier process is gone.
    is_due: bool,
    /// Whether the replica restarts with an empty data directory.
    wiped: bool,
}

struct Driver<'s> {
    simulation: Simulation<Rc<[u8]>>,
    roster: Roster,
    started: Instant,
    /// The lock that keeps other runs from starting their replicas. It is held until this run's replicas have all
    /// started, or a timeout expires.
    start_guard: Option<MutexGuard<'s, ()>>,
    sockets: Sockets,
    /// The time at which the last datagram was sent to a replica.
    last_traffic: Option<Duration>,
    /// Datagrams that the simulated network is delaying, as (receiver, bytes, message number).
    delayed: Queue<(usize, Rc<[u8]>, MessageNumber)>,
    children: Children<'s>,
    outputs: Outputs,
    /// Exit events that have not been reported to the simulation yet, each with the replica's index.
    exit_events: Vec<(usize, ExitEvent)>,
    /// The planned restart of each replica.
    restarts: Vec<PendingRestart>,
    monitor: LoadMonitor,
    lateness: HostDelays,
    terminal: &'s mut Terminal,
    show_notes: bool,
    /// Whether client requests may be late and come in bursts, as in the course's simulator; the opposite of the
    /// config's `punctual`. The requests of a burst are sent `REQUEST_GAP` apart.
    in_bursts: bool,
}

impl Driver<'_> {
    fn play(&mut self, signals: &mut Signals) -> io::Result<()> {
        let mut last_progress: Option<Instant> = None;
        loop {
            let asked_to_stop = signals.stop_requested() || self.terminal.is_closed();
            if self.simulation.is_finished() || asked_to_stop {
                return Ok(());
            }
            if last_progress.is_none_or(|last| last.elapsed() >= PROGRESS_EVERY) {
                self.terminal.progress(ProgressState::Run(self.simulation.status()));
                last_progress = Some(Instant::now());
            }
            let deadline = self.simulation.next_deadline();
            let timeout = match self.expects_reply() {
                true => Duration::ZERO,
                false => self.time_to_sleep(deadline),
            };
            if timeout.is_zero() {
                // Let other processes run: the replica that has to answer may share this core with the driver.
                std::thread::yield_now();
            }
            let signalled = self.sockets.wait(signals.fd(), timeout)?;
            let awake = self.started.elapsed();
            if signalled {
                signals.drain();
            }
            if signalled || self.children.next_poll_in().is_some() {
                let endings = self.children.poll(Instant::now());
                self.exit_events.extend(endings);
            }
            if self.sockets.all_sent_hello() || awake >= LONGEST_START {
                self.start_guard = None;
            }
            let any_readable = self.sockets.any_readable();
            // Report a replica's death only once its socket is drained. The simulation must first see what the replica
            // sent, especially its `hello`.
            self.report_exits(|sockets_readable| !sockets_readable);
            if any_readable {
                self.route_one_of_each();
            }
            if any_readable || awake >= deadline {
                self.fire();
                self.outputs.keep_around(self.simulation.likely_failure());
                let late = awake.saturating_sub(deadline);
                let took = self.started.elapsed().saturating_sub(awake);
                let worst = late.max(took);
                if worst >= LATE {
                    self.lateness.note_stall(worst);
                }
            }
            self.start_due_restarts();
            self.send_delayed();
        }
    }

    /// Sends the client requests that are due, and triggers the planned events that are due, such as kills.
    fn fire(&mut self) {
        while self.simulation.fire(self.started.elapsed()) {
            self.carry_out();
            let fired = self.started.elapsed();
            if self.in_bursts && self.simulation.has_more_due(fired) {
                while self.started.elapsed() < fired + REQUEST_GAP {
                    std::hint::spin_loop();
                }
            }
        }
        self.carry_out();
    }

    /// Whether a datagram was just sent, so that a reply is likely and busy-polling is worthwhile.
    fn expects_reply(&self) -> bool {
        self.last_traffic.is_some_and(|last| self.started.elapsed().saturating_sub(last) < BUSY_POLL_TIME)
    }

    fn time_to_sleep(&self, deadline: Duration) -> Duration {
        let mut timeout = deadline.saturating_sub(self.started.elapsed()).min(LONGEST_SLEEP);
        if let Some(soon) = self.children.next_poll_in() {
            timeout = timeout.min(soon);
        }
        if self.terminal.has_progress_bar() {
            timeout = timeout.min(PROGRESS_EVERY);
        }
        let left = self.delayed.next_at().saturating_sub(self.started.elapsed());
        timeout.min(left.saturating_sub(WAKE_UP_MARGIN))
    }

    /// Takes one datagram from each replica that has sent any, and routes it.
    fn route_one_of_each(&mut self) {
        for replica in 0..self.roster.replicas() {
            if self.simulation.is_finished() {
                return;
            }
            let Some((bytes, source)) = self.sockets.receive(replica) else {
                continue;
            };
            let now = self.started.elapsed();
            let input = match datagram::decode(bytes, &self.roster) {
                Err(DecodeError::Unreadable(why)) => Input::Unreadable(replica, why),
                Err(DecodeError::Malformed(why)) => Input::Malformed(replica, why),
                Ok(envelope) => Input::Message(replica, envelope),
            };
            let says_hello = matches!(&input, Input::Message(_, it) if it.body == Body::Hello);
            self.simulation.step(now, input);
            if says_hello {
                self.sockets.set_address(replica, source);
                self.monitor.set_port(replica, source.port());
            }
            self.carry_out();
        }
    }

    /// Tells the simulation which replicas have exited. For each of them, `may_report` is passed whether the replica's
    /// socket still has unread datagrams. If it returns `false`, the report is postponed to a later call.
    fn report_exits(&mut self, may_report: impl Fn(bool) -> bool) {
        let endings = std::mem::take(&mut self.exit_events);
        for (replica, ending) in endings {
            if !may_report(self.sockets.is_readable(replica)) {
                self.exit_events.push((replica, ending));
                continue;
            }
            self.simulation.step(self.started.elapsed(), ending.into_input(replica));
            self.carry_out();
        }
    }

    /// Carries out pending restarts. Each restart waits until the replica's old process is gone.
    fn start_due_restarts(&mut self) {
        for replica in 0..self.restarts.len() {
            if !(self.restarts[replica].is_due && self.children.has_exited(replica)) {
                continue;
            }
            let PendingRestart { wiped, .. } = std::mem::take(&mut self.restarts[replica]);
            self.sockets.reopen(replica);
            match self.children.restart(replica, wiped) {
                Ok(process) => self.monitor.set_pid(replica, process),
                Err(error) => {
                    let how = format!("it cannot be restarted: {error}");
                    self.exit_events.push((replica, ExitEvent::Died(how)));
                }
            }
        }
    }

    fn send_delayed(&mut self) {
        while let Some((to, payload, number)) = self.delayed.pop_if(|due, _| due <= self.started.elapsed()) {
            self.send(to, &payload, number);
        }
    }

    fn carry_out(&mut self) {
        while let Some((action, number)) = self.simulation.next_action() {
            match action {
                Action::Deliver { to, payload, delay } if delay > Duration::ZERO => {
                    if self.delayed.len() < MAX_DELAYED {
                        self.delayed.push(self.started.elapsed() + delay, (to, payload, number));
                    }
                }
                Action::Deliver { to, payload, .. } => self.send(to, &payload, number),
                Action::Request { to, request } => {
                    let bytes = datagram::encode(&request, self.roster.replica(to));
                    self.send(to, &bytes, number);
                }
                Action::Fault(replica, fault) => match fault {
                    FaultKind::Kill { how: KillMode::Forever, .. } => {
                        self.sockets.close(replica);
                        self.children.terminate(replica, Instant::now());
                    }
                    FaultKind::Kill { how, .. } => {
                        self.restarts[replica].is_due = false;
                        self.sockets.disconnect(replica);
                        match how {
                            KillMode::Restart => self.children.terminate(replica, Instant::now()),
                            _ => self.children.kill(replica),
                        }
                    }
                    FaultKind::Start { wiped, .. } => {
                        let restart = &mut self.restarts[replica];
                        restart.is_due = true;
                        restart.wiped |= wiped;
                    }
                    FaultKind::Pause { .. } => self.children.pause(replica),
                    FaultKind::Resume { .. } => self.children.resume(replica),
                    _ => unreachable!("not a fault of a process"),
                },
                Action::Note(text) => {
                    if self.show_notes {
                        self.note(&text);
                    }
                }
            }
        }
    }

    fn send(&mut self, to: usize, bytes: &[u8], number: MessageNumber) {
        if !self.sockets.is_reachable(to) {
            // The receiver was stopped while the datagram was delayed.
            if let Some(journal) = self.simulation.journal() {
                journal.note_undelivered(number, Fate::Dead);
            }
            return;
        }
        let now = self.started.elapsed();
        self.last_traffic = Some(now);
        // Record the arrival before sending, because the receiver may answer before the `send` call returns.
        if let Some(journal) = self.simulation.journal() {
            journal.note_arrived(number, now);
        }
        self.sockets.send(to, bytes);
    }

    fn note(&mut self, text: &str) {
        let time = self.simulation.elapsed().as_secs_f64();
        self.terminal.line(format!("[{time:.4}  Simulator]: {text}"));
    }
}

/// Collects the data of a run of processes that has ended. There is a recording if the simulation kept a journal.
pub(in crate::drivers) fn conclude(
    mut simulation: Simulation<Rc<[u8]>>,
    outputs: Outputs,
    states: Vec<State>,
    host_delays: HostDelays,
) -> (RunData, Option<Recording>) {
    let printed = outputs.printed();
    let recording = simulation.take_journal().map(|journal| {
        let (output, output_left_out) = outputs.into_kept();
        Recording { output, output_left_out, ..Recording::new(journal, states, |_, _, payload| to_raw_json(payload)) }
    });
    let mut ended = RunData { host_delays, ..simulation.finish() };
    for (replica, printed) in ended.observed.replicas.iter_mut().zip(printed) {
        replica.printed = printed;
    }
    (ended, recording)
}
