//! Executes simulation runs, in parallel if requested, and passes each result to the caller.
//!
//! Each thread executes one run at a time, with its own sockets and replicas, and stops those replicas before its next
//! run. Grading and displaying the results belong in other modules.

use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{thread, vec};

use super::places::Written;
use super::plan::{Replicas, Task};
use crate::drivers::real::processes::{self, RunError, Stage};
use crate::drivers::{python, virtual_time};
use crate::record::history;
use crate::show::terminal::Terminal;
use crate::trace::compile::{Circumstances, compile};
use crate::trace::{self, Trace};
use crate::verdict::report::Report;
use crate::verdict::violation::{Violation, violation};

/// The time between two updates of the progress bar.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// Settings for all runs.
#[derive(Clone, Copy, Debug)]
pub struct How<'p> {
    /// The replicas' program, and whether it runs in real or in virtual time.
    pub replicas: &'p Replicas,
    /// How many runs may execute in parallel. At least 1.
    pub at_a_time: usize,
    /// Whether to print the simulator's notes about what happens during a run.
    pub show_notes: bool,
    pub show_output: bool,
    /// Whether to keep the traces of failed runs.
    pub keep_failed: bool,
    /// Where to keep the replicas' data directories. With `None`, they are deleted after the run.
    pub directories: Option<&'p Path>,
}

#[derive(Debug)]
pub struct Made {
    pub task: Task,
    pub report: Report,
    /// The first invariant violation, if any. Invariants are checked only for replicas that run in-process.
    pub broken: Option<Violation>,
    /// Why the simulator has cut the run short, if it has. Unlike an interrupted run, such a run counts as failed.
    pub aborted: Option<&'static str>,
    /// The run's violations, earliest first: a broken invariant, wrong answers, or a history that is not linearizable.
    pub found: Vec<trace::Violation>,
    /// How the run was started, for example with which replica program.
    pub circumstances: Circumstances,
    /// The files that were written, and errors while writing.
    pub written: Written,
    /// The run's trace. Present only if the run failed and `How::keep_failed` is set.
    pub trace: Option<Trace>,
}

impl Made {
    /// Whether the run was stopped from outside, for example by Ctrl-C. It then has no result.
    pub fn was_interrupted(&self) -> bool {
        !self.report.complete && self.aborted.is_none()
    }

    /// Describes the run's safety violation, if any: a broken invariant, a wrong answer, or a history that is not
    /// linearizable.
    pub fn violation(&self) -> Option<String> {
        violation(&self.report, self.broken.as_ref())
    }
}

/// Runs all tasks, and passes their results to `hand_over` in task order. Stops early if a signal arrives or stdout is
/// closed. Interrupted runs are reported as incomplete.
///
/// # Errors
///
/// A one-line message, if a run cannot be executed.
pub fn make_all(
    tasks: Vec<Task>,
    how: How<'_>,
    stage: &mut Stage<'_>,
    mut hand_over: impl FnMut(&mut Terminal, Made),
) -> Result<(), String> {
    let total = tasks.len();
    let indexed: Vec<(usize, Task)> = tasks.into_iter().enumerate().collect();
    let queue = Mutex::new(indexed.into_iter());
    let starts = Mutex::new(());
    // Runs finish in any order. Buffer their results by task index, so that they can be reported in task order.
    let mut made: Vec<Option<Made>> = (0..total).map(|_| None).collect();
    let mut result = Ok(());
    thread::scope(|scope| {
        let (tell, told) = channel();
        for _ in 0..how.at_a_time {
            let signals = stage.signals.for_another_thread();
            let signals = signals.map_err(|error| format!("signals cannot be handled: {error}"))?;
            let terminal = stage.terminal.for_another_thread(how.at_a_time == 1);
            let watchdog = stage.watchdog;
            let (queue, starts, tell) = (&queue, &starts, tell.clone());
            let work = move || {
                let (mut signals, mut terminal) = (signals, terminal);
                let mut stage = Stage {
                    watchdog,
                    signals: &mut signals,
                    terminal: &mut terminal,
                };
                make_some(queue, starts, how, &mut stage, &tell);
            };
            let started = thread::Builder::new()
                .name("run".to_owned())
                .spawn_scoped(scope, work);
            started.map_err(|error| format!("a thread does not start: {error}"))?;
        }
        drop(tell);
        let (mut next, mut done) = (0, 0);
        loop {
            if how.at_a_time > 1 {
                let terminal = &mut *stage.terminal;
                terminal.progress_of_runs(done, total, how.at_a_time);
            }
            match told.recv_timeout(PROGRESS_EVERY) {
                Ok((_, Err(error))) => result = result.and(Err(error)),
                Ok((number, Ok(one))) => {
                    made[number] = Some(one);
                    done += 1;
                }
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => break,
            }
            while let Some(one) = made.get_mut(next).and_then(Option::take) {
                next += 1;
                hand_over(stage.terminal, one);
            }
        }
        if how.at_a_time > 1 {
            stage.terminal.end_progress();
        }
        // After an early stop, some results may still be buffered, waiting for an earlier run that never finished.
        // Report them now.
        let rest = made.iter_mut().filter_map(Option::take);
        rest.for_each(|one| hand_over(stage.terminal, one));
        result
    })
}

/// Takes tasks from `queue` and runs them, until none is left or a stop is requested. The `starts` mutex keeps two
/// threads from launching replicas at the same time.
fn make_some(
    queue: &Mutex<vec::IntoIter<(usize, Task)>>,
    starts: &Mutex<()>,
    how: How<'_>,
    stage: &mut Stage<'_>,
    tell: &Sender<(usize, Result<Made, String>)>,
) {
    while !stage.signals.stop_requested() && !stage.terminal.is_closed() {
        let next = queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        let Some((number, task)) = next else { return };
        let made = make(task, starts, how, stage);
        if made.is_err() {
            // The run could not be executed. The other runs would hit the same error, so stop them.
            stage.signals.abandon();
        }
        // Take no more tasks if this run was interrupted.
        let is_last = made.as_ref().is_ok_and(Made::was_interrupted);
        // Flush the terminal, so that everything the run has printed appears above its result.
        stage.terminal.text(String::new());
        if tell.send((number, made)).is_err() || is_last {
            return;
        }
    }
}

/// Executes one run, and writes its output files.
fn make(
    mut task: Task,
    starts: &Mutex<()>,
    how: How<'_>,
    stage: &mut Stage<'_>,
) -> Result<Made, String> {
    let keep_recording = how.keep_failed || task.pictures.are_wanted();
    let mut written = Written::default();
    let mut aborted = None;
    let (report, recording, broken) = match how.replicas {
        Replicas::Processes(program) => {
            let name = format!("{}.seed-{}", task.config.name, task.seed);
            let directories = how.directories.map(|all| all.join(name));
            let order = processes::Order {
                program,
                config: Arc::clone(&task.config),
                seed: task.seed,
                directories: directories.as_deref(),
                keep_recording,
                show_notes: how.show_notes,
                show_output: how.show_output,
                others: how.at_a_time - 1,
                starts,
            };
            let run = processes::run(&order, stage);
            let (report, recording) = run.map_err(|error| match error {
                RunError::Program(_) => format!("replica {}: {error}", program.display()),
                RunError::System(_) => error.to_string(),
            })?;
            written.note("the replicas' directories", Ok(directories));
            (report, recording, None)
        }
        Replicas::Python(program, machine) => {
            let order = python::run::Order {
                program,
                config: Arc::clone(&task.config),
                seed: task.seed,
                machine: *machine,
                keep_recording,
                show_notes: how.show_notes,
                show_output: how.show_output,
            };
            let run = python::run::run(&order, stage);
            let (report, recording) = run.map_err(|why| task.refused(&why, program))?;
            (report, recording, None)
        }
        Replicas::Embedded(options) => {
            let order = virtual_time::order::Order {
                options: options.as_ref().clone(),
                keep_recording,
                ..virtual_time::order::Order::new(Arc::clone(&task.config), task.seed)
            };
            let run = virtual_time::run::run_whatever_happens(&order);
            aborted = run.aborted();
            (run.report, run.recording, run.violation)
        }
    };
    let found = trace::compile::violations(&report, broken.as_ref());
    let circumstances = task.circumstances(how.replicas);
    if let (Some(target), Some(events)) = (task.history.take(), &report.history) {
        written.note("history", target.write(|to| history::write(events, to)));
    }
    let went_wrong = report.complete && !(report.passed() && found.is_empty());
    let keep = how.keep_failed && went_wrong;
    let mut trace = None;
    if keep || task.pictures.are_wanted() {
        let compiled = compile(&report, recording, found.clone(), &circumstances);
        std::mem::take(&mut task.pictures).save(&compiled, &mut written);
        trace = keep.then_some(compiled);
    }
    Ok(Made {
        task,
        report,
        broken,
        aborted,
        found,
        circumstances,
        written,
        trace,
    })
}
