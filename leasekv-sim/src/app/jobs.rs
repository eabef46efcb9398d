//! Executes simulation runs, in parallel if requested, and passes each result to the caller.
//!
//! Each thread executes one run at a time, with its own sockets and replicas, and stops those replicas before its next
//! run. Grading and displaying the results belong in other modules.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{thread, vec};

use super::output_files::Written;
use super::plan::{ReplicaMode, Task};
use crate::drivers::python::run::Look;
use crate::drivers::real::processes::{self, RunContext};
use crate::drivers::{python, virtual_time};
use crate::page::Code;
use crate::record::history;
use crate::show::progress::ProgressState;
use crate::show::terminal::Terminal;
use crate::trace::compile::{Invocation, compile};
use crate::trace::{self, Trace};
use crate::verdict::causes::Diagnosis;
use crate::verdict::report::Report;
use crate::verdict::seen::explain;
use crate::verdict::violation::{Violation, violation};

/// The time between two updates of the progress bar.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// Settings for all runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunSettings<'p> {
    /// The replicas' program, and whether it runs in real or in virtual time.
    pub replicas: &'p ReplicaMode,
    /// How many runs may execute in parallel. At least 1.
    pub at_a_time: usize,
    /// Whether to print the simulator's notes about what happens during a run.
    pub show_notes: bool,
    pub show_output: bool,
    /// Whether to keep the traces of failed runs in virtual time, too, and to record the replicas' states for them.
    pub keep_failed: bool,
    /// Where to keep the replicas' data directories. With `None`, they are deleted after the run.
    pub directories: Option<&'p Path>,
}

#[derive(Debug)]
pub(crate) struct FinishedRun {
    pub task: Task,
    pub report: Report,
    /// The first invariant violation, if any. Invariants are checked only for replicas that run in-process.
    pub broken_invariant: Option<Violation>,
    /// Why the simulator has cut the run short, if it has. Unlike an interrupted run, such a run counts as failed.
    pub aborted: Option<&'static str>,
    /// The run's violations, earliest first: a broken invariant, wrong answers, or a history that is not linearizable.
    pub violations: Vec<trace::Violation>,
    /// How the run was started, for example with which replica program.
    pub circumstances: Invocation,
    /// The files that were written, and errors while writing.
    pub written: Written,
    /// The run's trace. Present only if the run failed, in real time or with `RunSettings::keep_failed`.
    pub trace: Option<Trace>,
}

impl FinishedRun {
    /// Whether the run was stopped from outside, for example by Ctrl-C. It then has no result.
    pub(crate) fn was_interrupted(&self) -> bool {
        !self.report.complete && self.aborted.is_none()
    }

    /// Describes the run's safety violation, if any: a broken invariant, a wrong answer, or a history that is not
    /// linearizable.
    pub(crate) fn violation(&self) -> Option<String> {
        violation(&self.report, self.broken_invariant.as_ref())
    }
}

/// What becomes known of a run.
pub(super) enum News {
    /// A run has failed, and its replay is about to look for the cause. It has the description of its test, if any.
    Failed(Box<Report>, Option<&'static str>),
    Finished(Box<FinishedRun>),
}

/// Runs all tasks, and passes their results to `on_news` in task order. Stops early if a signal arrives or stdout is
/// closed. Interrupted runs are reported as incomplete. `look` applies to Python replicas in virtual time.
pub(super) fn run_all(
    tasks: Vec<Task>,
    settings: RunSettings<'_>,
    look: Look,
    context: &mut RunContext<'_>,
    mut on_news: impl FnMut(&mut Terminal, News),
) -> Result<(), String> {
    let total = tasks.len();
    let indexed: Vec<(usize, Task)> = tasks.into_iter().enumerate().collect();
    let queue = Mutex::new(indexed.into_iter());
    let start_lock = Mutex::new(());
    // Runs finish in any order. Buffer their results by task index, so that they can be reported in task order.
    let mut waiting: Vec<VecDeque<News>> = (0..total).map(|_| VecDeque::new()).collect();
    let mut result = Ok(());
    // A bar can follow one run after the other, but the rare lines in a log say more if they count the runs.
    let counts_runs = settings.at_a_time > 1 || total > 1 && !context.terminal.has_progress_bar();
    thread::scope(|scope| {
        let (sender, receiver) = channel();
        for _ in 0..settings.at_a_time {
            let signals = context.signals.for_another_thread();
            let signals = signals.map_err(|error| format!("cannot install signal handlers: {error}"))?;
            let terminal = context.terminal.for_another_thread(!counts_runs);
            let watchdog = context.watchdog;
            let (queue, start_lock, sender) = (&queue, &start_lock, sender.clone());
            let work = move || {
                let (mut signals, mut terminal) = (signals, terminal);
                let mut context = RunContext { watchdog, signals: &mut signals, terminal: &mut terminal };
                run_worker(queue, start_lock, settings, look, &mut context, &sender);
            };
            let started = thread::Builder::new().name("run".to_owned()).spawn_scoped(scope, work);
            started.map_err(|error| format!("cannot start a thread: {error}"))?;
        }
        drop(sender);
        let (mut next, mut done) = (0, 0);
        loop {
            if counts_runs {
                context.terminal.progress(ProgressState::Runs { done, total, at_a_time: settings.at_a_time });
            }
            match receiver.recv_timeout(PROGRESS_EVERY) {
                Ok((_, Err(error))) => result = result.and(Err(error)),
                Ok((number, Ok(one))) => {
                    done += usize::from(matches!(one, News::Finished(..)));
                    waiting[number].push_back(one);
                }
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => break,
            }
            while let Some(one) = waiting.get_mut(next).and_then(VecDeque::pop_front) {
                next += usize::from(matches!(one, News::Finished(..)));
                on_news(context.terminal, one);
            }
        }
        if counts_runs {
            context.terminal.end_progress();
        }
        // After an early stop, some results may still be buffered, waiting for an earlier run that never finished.
        // Report them now.
        waiting.into_iter().flatten().for_each(|one| on_news(context.terminal, one));
        result
    })
}

/// Takes tasks from `queue` and runs them, until none is left or a stop is requested. The `start_lock` mutex keeps two
/// threads from launching replicas at the same time.
fn run_worker(
    queue: &Mutex<vec::IntoIter<(usize, Task)>>,
    start_lock: &Mutex<()>,
    settings: RunSettings<'_>,
    look: Look,
    context: &mut RunContext<'_>,
    sender: &Sender<(usize, Result<News, String>)>,
) {
    while !context.signals.stop_requested() && !context.terminal.is_closed() {
        let next = queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        let Some((number, task)) = next else { return };
        let finished = run_one(task, start_lock, settings, look, context, |news| _ = sender.send((number, Ok(news))));
        if finished.is_err() {
            // The run could not be executed. The other runs would hit the same error, so stop them.
            context.signals.cancel_all();
        }
        // Take no more tasks if this run was interrupted.
        let is_last = finished.as_ref().is_ok_and(FinishedRun::was_interrupted);
        // Flush the terminal, so that everything the run has printed appears above its result.
        context.terminal.text(String::new());
        let finished = finished.map(|run| News::Finished(Box::new(run)));
        if sender.send((number, finished)).is_err() || is_last {
            return;
        }
    }
}

/// Executes one run, and writes its output files.
fn run_one(
    mut task: Task,
    start_lock: &Mutex<()>,
    settings: RunSettings<'_>,
    look: Look,
    context: &mut RunContext<'_>,
    on_failure: impl FnOnce(News),
) -> Result<FinishedRun, String> {
    // A recording asks a replica for its state, which may change its run. So a Python replica is always recorded.
    let is_python = matches!(settings.replicas, ReplicaMode::Python(..));
    let keep_recording = is_python || settings.keep_failed || task.trace_files.are_wanted();
    let mut written = Written::default();
    let mut aborted = None;
    let mut sight = None;
    let (report, recording, broken_invariant) = match settings.replicas {
        ReplicaMode::Processes(program) => {
            let name = format!("{}.seed-{}", task.config.name, task.seed);
            let directories = settings.directories.map(|all| all.join(name));
            let spec = processes::RunSpec {
                program,
                config: Arc::clone(&task.config),
                seed: task.seed,
                directories: directories.as_deref(),
                keep_recording,
                show_notes: settings.show_notes,
                show_output: settings.show_output,
                other_runs: settings.at_a_time - 1,
                start_lock,
            };
            let (report, recording) = processes::run(&spec, context)?;
            written.note("the replicas' directories", Ok(directories));
            (report, recording, None)
        }
        ReplicaMode::Python(program, machine) => {
            let spec = python::run::RunSpec {
                program,
                config: Arc::clone(&task.config),
                seed: task.seed,
                machine: *machine,
                keep_recording,
                show_notes: settings.show_notes,
                show_output: settings.show_output,
            };
            let run = python::run::play(&spec, look, context);
            let mut played = run.map_err(|error| match error {
                python::run::Error::Refused(why) => task.refusal_message(&why, program),
                python::run::Error::NoBreak(why) => why,
            })?;
            if look == Look::Variables && played.report.main_cause().is_some() {
                context.terminal.text(String::new());
                let failed = Box::new(played.report.clone());
                on_failure(News::Failed(failed, task.test.map(|it| it.description)));
                python::run::watch(&spec, &mut played, context);
            }
            explain(&mut played.report, &played.sight);
            sight = Some(played.sight);
            (played.report, played.recording, None)
        }
        ReplicaMode::Embedded(options) => {
            let spec = virtual_time::run_spec::RunSpec {
                options: options.as_ref().clone(),
                keep_recording,
                ..virtual_time::run_spec::RunSpec::new(Arc::clone(&task.config), task.seed)
            };
            let run = virtual_time::run::run_catching_panics(&spec);
            aborted = run.aborted();
            (run.report, run.recording, run.violation)
        }
    };
    let violations = trace::compile::violations(&report, broken_invariant.as_ref());
    let circumstances = task.circumstances(settings.replicas);
    if let (Some(target), Some(events)) = (task.history.take(), &report.history) {
        written.note("history", target.write(|to| history::write(events, to)));
    }
    let went_wrong = report.complete && !(report.earns_credit() && violations.is_empty());
    let keep = went_wrong && (settings.keep_failed || !circumstances.is_virtual);
    let mut trace = None;
    if keep || task.trace_files.are_wanted() {
        let compiled = compile(&report, recording, violations.clone(), &circumstances);
        let moment_ns = report.causes.first().and_then(Diagnosis::seen_ns);
        let code = sight.as_ref().map(|sight| Code { sight, moment_ns });
        std::mem::take(&mut task.trace_files).save_with_code(&compiled, code, &mut written);
        trace = keep.then_some(compiled);
    }
    Ok(FinishedRun { task, report, broken_invariant, aborted, violations, circumstances, written, trace })
}
