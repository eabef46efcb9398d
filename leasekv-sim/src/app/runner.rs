//! Executes the planned runs, and shows each result as it arrives.
//!
//! If an output file cannot be written, the error is reported at the end. It must never affect a run's result.

use std::time::Instant;

use super::again;
use super::ends::Summary;
use super::jobs::{How, Made, make_all};
use super::kept::Kept;
use super::narrator;
use super::places::{GrowingFile, Written};
use super::plan::{Plan, Replicas, Task};
use super::program;
use crate::drivers::real::processes::Stage;
use crate::drivers::real::signals::Signals;
use crate::drivers::real::watchdog::Watchdog;
use crate::show::paint::Paint;
use crate::show::terminal::Terminal;
use crate::show::{output, strip, summary, table};
use crate::trace::{file, results};
use crate::verdict::report::Report;
use crate::verdict::samples::{Sample, Sweep, Way};

/// The outcome of all planned runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Whether all tests passed, or the reason why the runs ended early.
    pub end: End,
    /// One line for each file that could not be written.
    pub trouble: Vec<String>,
}

/// The overall result of the planned runs, or the reason why they ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// All tests have passed, without a violation, and nothing is worse than the baseline. One exception: with
    /// `--seeds` or `--merge`, in-process replicas may fail a test, as long as there is no violation.
    Passed,
    /// A test has failed, has a violation, or is worse than the baseline.
    Failed,
    /// A signal with this number has ended the runs early.
    Interrupted(u8),
    /// The runs ended early because the reader of the output has gone, as with `leasekv-sim | head`.
    Unread,
}

/// Executes all planned runs, and shows their results.
///
/// # Errors
///
/// An error message in one line, if no more runs can be made.
pub fn run(plan: Plan) -> Result<Outcome, String> {
    let itself = program::own()?;
    let mut signals =
        Signals::install().map_err(|error| format!("signals cannot be handled: {error}"))?;
    let watchdog = Watchdog::start(&itself)
        .map_err(|error| format!("the watchdog does not start: {error}"))?;
    let mut terminal =
        Terminal::open().map_err(|error| format!("the terminal thread does not start: {error}"))?;
    let mut stage = Stage {
        watchdog: &watchdog,
        signals: &mut signals,
        terminal: &mut terminal,
    };
    let mut outcome = perform(plan, &mut stage)?;
    if let Some(error) = terminal.close() {
        outcome.trouble.push(format!("stdout: {error}"));
    }
    Ok(outcome)
}

fn perform(plan: Plan, stage: &mut Stage<'_>) -> Result<Outcome, String> {
    let started = Instant::now();
    let total = plan.tasks.len();
    let is_python = matches!(plan.replicas, Replicas::Python(..));
    if plan.is_suite || plan.is_repeated {
        let paint = Paint::new(stage.terminal.colour());
        stage.terminal.text(plan.heading(paint));
    }
    let how = How {
        replicas: &plan.replicas,
        at_a_time: plan.jobs.clamp(1, total.max(1)),
        show_notes: !plan.is_suite && !plan.is_repeated,
        show_output: plan.show_output,
        keep_failed: plan.is_repeated || is_python,
        directories: plan.directories.as_deref(),
    };
    let mut gathering = Gathering {
        paint: Paint::new(stage.terminal.colour()),
        is_suite: plan.is_suite,
        is_repeated: plan.is_repeated,
        shows_output: plan.show_output,
        headings: headings(&plan),
        way: Way {
            is_virtual: !matches!(plan.replicas, Replicas::Processes(_)),
            at_a_time: if is_python { 1 } else { how.at_a_time },
        },
        replicas: &plan.replicas,
        json: plan.ends.json.map(GrowingFile::new),
        kept: Kept::new(plan.keep),
        failed: Vec::new(),
        complete: 0,
        all_good: true,
        reports: Vec::new(),
        sweeps: Vec::new(),
        written: Written::default(),
    };
    if gathering.way.is_virtual && plan.show_output {
        narrator::start(stage.terminal.lines());
    }
    gathering.announce(stage.terminal);
    make_all(plan.tasks, how, stage, |terminal, made| {
        gathering.take(made, terminal);
    })?;
    let Gathering {
        paint,
        json,
        kept,
        mut failed,
        complete,
        mut all_good,
        reports,
        sweeps,
        mut written,
        ..
    } = gathering;
    if let Some(json) = json {
        json.end("results", &mut written);
    }
    let signal = stage.signals.stop_signal();
    if plan.is_suite && !plan.is_repeated {
        let table = table::table(&reports, total, paint, stage.terminal.columns());
        stage.terminal.text(format!("\n{table}"));
        if complete < total {
            let note = format!("Interrupted: {complete} tests were run.\n");
            stage.terminal.text(note);
        }
    }
    let many = Summary {
        sweeps: &sweeps,
        planned: total as u64,
        took: started.elapsed(),
        was_interrupted: complete < total,
    };
    if plan.is_repeated {
        stage.terminal.text(summary::tables(&sweeps));
        stage.terminal.text(kept.table(&sweeps));
        if is_python {
            stage.terminal.text(again::commands(&sweeps));
        }
        stage.terminal.text(many.last_line());
        failed.retain(|run| kept.is_worst(&run.task.config.name, run.task.seed));
    }
    if is_python && complete == total {
        let text = again::play(failed, how, stage)?;
        stage.terminal.text(text);
    }
    if let Some(target) = plan.ends.report {
        written.note("report", many.draw(target));
    }
    many.grade(plan.ends.grades, &mut written);
    if let Some(baseline) = plan.ends.baseline {
        let held = baseline.against(&sweeps);
        stage.terminal.text(held.text);
        all_good &= !held.is_worse;
    }
    stage.terminal.text(written.told());
    let end = match signal {
        _ if complete == total && all_good => End::Passed,
        _ if complete == total => End::Failed,
        Some(signal) => End::Interrupted(signal),
        // The output was closed, but a failure before that takes priority.
        None if !all_good => End::Failed,
        None => End::Unread,
    };
    Ok(Outcome {
        end,
        trouble: written.trouble,
    })
}

/// Returns the heading, if any, to print above each planned run. A single test gets its own heading, and the test suite
/// gets one per group of tests. There are no headings if tests are repeated.
fn headings(plan: &Plan) -> Vec<Option<Heading>> {
    let mut last_group = "";
    let heading = |task: &Task| match task.test {
        _ if plan.is_repeated => None,
        Some(test) if test.group == last_group => None,
        Some(test) => {
            last_group = test.group;
            Some(Heading::Group(test.group))
        }
        None => Some(Heading::Single {
            shown: task.shown.clone(),
            program: plan.replicas.shown(),
            seed: task.seed,
            purpose: output::purpose(&task.config),
        }),
    };
    plan.tasks.iter().map(heading).collect()
}

/// A heading above a run.
enum Heading {
    Group(&'static str),
    Single {
        shown: String,
        program: String,
        seed: u64,
        purpose: String,
    },
}

/// Collects the results of the runs, and shows them.
struct Gathering<'p> {
    paint: Paint,
    is_suite: bool,
    is_repeated: bool,
    /// Whether the terminal shows the replicas' output.
    shows_output: bool,
    /// The heading to print above each run. `None` if the run has no heading, or if it is already printed.
    headings: Vec<Option<Heading>>,
    way: Way,
    replicas: &'p Replicas,
    json: Option<GrowingFile>,
    kept: Kept,
    /// Failed runs of Python replicas. They are rerun later, to check that the failures are reproducible.
    failed: Vec<again::Failed>,
    /// The number of runs that have a result, that is, were not interrupted.
    complete: usize,
    /// Whether all runs so far have passed without a violation.
    all_good: bool,
    /// The reports for the table at the end of a suite.
    reports: Vec<Report>,
    sweeps: Vec<Sweep>,
    written: Written,
}

impl Gathering<'_> {
    /// Prints the next run's heading, if that run has one.
    fn announce(&mut self, terminal: &mut Terminal) {
        let next = self.headings.get_mut(self.complete);
        match next.and_then(Option::take) {
            None => {}
            Some(Heading::Group(name)) => terminal.text(output::group(name, self.paint)),
            Some(Heading::Single {
                shown,
                program,
                seed,
                purpose,
            }) => {
                terminal.text(output::heading(&shown, &program, Some(seed), self.paint));
                terminal.text(purpose);
            }
        }
    }

    /// Prints a finished run, and records its results for the summary and the output files.
    fn take(&mut self, made: Made, terminal: &mut Terminal) {
        let violation = made.violation();
        let was_interrupted = made.was_interrupted();
        self.show(&made, terminal);
        let Made {
            task,
            report,
            broken,
            found,
            circumstances,
            written,
            trace,
            aborted,
        } = made;
        self.written.add(written);
        self.all_good &= violation.is_none();
        // An interrupted run is left out of the output files and the summary.
        if was_interrupted {
            return;
        }
        self.complete += 1;
        self.all_good &= report.passed();
        if let Some(json) = &mut self.json {
            let command = &circumstances.command;
            let line = results::line(&report, self.way.is_virtual, command, violation.as_deref());
            json.add(&line, &mut self.written);
        }
        if let Some(trace) = &trace
            && matches!(self.replicas, Replicas::Python(..))
        {
            self.failed.push(again::Failed {
                task: task.with_seed(task.seed),
                digest: file::digest(trace),
            });
        }
        if let Some(trace) = trace.filter(|_| self.is_repeated) {
            let cause = output::cause(&report, found.first());
            self.kept.take(&report, &cause, &trace, &mut self.written);
        }
        let mut sample = Sample::of(&report, broken.as_ref());
        if let Some(why) = aborted {
            why.clone_into(&mut sample.why);
        }
        self.sweep_of(&task).samples.push(sample);
        if self.is_suite && !self.is_repeated {
            self.reports.push(report);
        }
        self.announce(terminal);
    }

    fn sweep_of(&mut self, task: &Task) -> &mut Sweep {
        let mut sweeps = self.sweeps.iter();
        let place = sweeps.position(|sweep| sweep.config == task.config.name);
        let place = place.unwrap_or_else(|| {
            let command = task.command(self.replicas);
            self.sweeps
                .push(Sweep::new(&task.config, command, self.way));
            self.sweeps.len() - 1
        });
        &mut self.sweeps[place]
    }

    fn show(&self, made: &Made, terminal: &mut Terminal) {
        let (report, paint) = (&made.report, self.paint);
        if let Some(what) = &made.broken {
            terminal.text(format!("VIOLATION {what}\n"));
        }
        if made.was_interrupted() && self.way.at_a_time > 1 {
            terminal.text(output::interrupted_line(report));
            return;
        }
        let description = made.task.test.map_or("", |test| test.description);
        terminal.text(match (made.task.test, made.aborted) {
            (Some(_), Some(why)) => output::aborted_line(report, why, paint),
            (None, Some(why)) => output::aborted_report(report, why, paint),
            _ if self.is_repeated && report.complete => {
                output::test_line(description, report, paint)
            }
            (Some(_), None) if report.complete => output::test_line(description, report, paint),
            _ => output::report(report, self.shows_output, paint),
        });
        if made.task.test.is_none() && !self.is_repeated {
            let look = strip::Look {
                columns: terminal.columns(),
                unicode: strip::knows_unicode(),
                paint,
            };
            terminal.text(strip::chart(report, look));
        }
        let command = &made.circumstances.command;
        terminal.text(output::why(report, made.found.first(), command, paint));
    }
}
