//! Executes the planned runs, and shows each result as it arrives.
//!
//! If an output file cannot be written, the error is reported at the end. It must never affect a run's result.

use std::path::PathBuf;
use std::time::Instant;

use super::again;
use super::batch_outputs::Summary;
use super::jobs::{FinishedRun, News, RunSettings, run_all};
use super::narrator;
use super::output_files::{IncrementalFile, Written};
use super::plan::{Plan, ReplicaMode, Task};
use super::worst_runs::WorstRuns;
use super::{kept_traces, program, replay};
use crate::drivers::python::debugger::Breakpoint;
use crate::drivers::python::run::Look;
use crate::drivers::real::processes::RunContext;
use crate::drivers::real::signals::Signals;
use crate::drivers::real::watchdog::Watchdog;
use crate::show::paint::Paint;
use crate::show::reasons::Told;
use crate::show::repeats::Repeats;
use crate::show::terminal::{self, Terminal};
use crate::show::{output, strip, summary, table, why};
use crate::trace::{results, without_source};
use crate::verdict::causes::Diagnosis;
use crate::verdict::report::Report;
use crate::verdict::samples::{RunMode, Sample, Sweep};
use leasekv::text::excerpt;

/// The characters of a config's purpose that fit into its line in a suite.
const MAX_PURPOSE: usize = 53;

/// The outcome of all planned runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// Whether all tests passed, or the reason why the runs ended early.
    pub status: BatchStatus,
    /// One line for each file that could not be written.
    pub errors: Vec<String>,
}

/// The overall result of the planned runs, or the reason why they ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchStatus {
    /// All tests have passed or are excused, without a violation, and nothing is worse than the baseline. For the
    /// built-in replica in virtual time, `--seeds` and `--merge` are more lenient: a run may fail its test, as long as
    /// it has no violation.
    Passed,
    /// A test has failed, has a violation, or is worse than the baseline.
    Failed,
    /// A signal with this number has ended the runs early.
    Interrupted(u8),
    /// The runs ended early because the reader of the output has gone, as with `leasekv-sim | head`.
    OutputClosed,
}

/// Executes all planned runs, and shows their results.
/// `keeps_source` tells whether the kept traces may quote the program.
///
/// # Errors
///
/// An error message in one line, if no more runs can be made.
pub(super) fn run_keeping(plan: Plan, keeps_source: bool) -> Result<Outcome, String> {
    // A series shows only the worst failure of each kind in full, and `again` watches those.
    let look = if plan.is_repeated { Look::Places } else { Look::Variables };
    with_context(|context| perform(plan, look, keeps_source, context))
}

/// Executes the planned run, and stops one of its replicas in the debugger.
pub(super) fn run_to_breakpoint(plan: Plan, breakpoint: Breakpoint) -> Result<Outcome, String> {
    with_context(|context| {
        let mut outcome = perform(plan, Look::Break(breakpoint), true, context)?;
        // The user has quit the debugger.
        if outcome.status == BatchStatus::OutputClosed && !context.terminal.is_closed() {
            outcome.status = BatchStatus::Passed;
        }
        Ok(outcome)
    })
}

/// Sets up the signal handlers, the watchdog and the terminal for `work`, and closes the terminal after it.
pub(super) fn with_context(
    work: impl FnOnce(&mut RunContext<'_>) -> Result<Outcome, String>,
) -> Result<Outcome, String> {
    let itself = program::simulator_path()?;
    let mut signals = Signals::install().map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let watchdog = Watchdog::start(&itself).map_err(|error| format!("cannot start the watchdog: {error}"))?;
    let mut terminal = Terminal::open().map_err(|error| format!("cannot start the terminal thread: {error}"))?;
    let mut context = RunContext { watchdog: &watchdog, signals: &mut signals, terminal: &mut terminal };
    let mut outcome = work(&mut context)?;
    if let Some(error) = terminal.close() {
        outcome.errors.push(format!("stdout: {error}"));
    }
    Ok(outcome)
}

fn perform(plan: Plan, look: Look, keeps_source: bool, context: &mut RunContext<'_>) -> Result<Outcome, String> {
    let started = Instant::now();
    let total = plan.tasks.len();
    let is_python = matches!(plan.replicas, ReplicaMode::Python(..));
    let paint = context.terminal.paint();
    if plan.is_suite || plan.is_repeated {
        context.terminal.text(plan.heading(paint));
    }
    let settings = RunSettings {
        replicas: &plan.replicas,
        at_a_time: plan.jobs.clamp(1, total.max(1)),
        show_notes: !plan.is_suite && !plan.is_repeated,
        show_output: plan.show_output,
        keep_failed: plan.is_repeated,
        directories: plan.directories.as_deref(),
    };
    let mut collector = ResultCollector {
        paint,
        is_suite: plan.is_suite,
        is_repeated: plan.is_repeated,
        shows_output: plan.show_output,
        caveat: plan.outputs.caveat,
        headings: headings(&plan, paint),
        way: RunMode {
            is_virtual: !matches!(plan.replicas, ReplicaMode::Processes(_)),
            jobs: if is_python { 1 } else { settings.at_a_time },
        },
        replicas: &plan.replicas,
        json: plan.outputs.json.map(IncrementalFile::new),
        worst_runs: WorstRuns::new(plan.failed_runs_directory.clone()),
        failed_runs_directory: plan.failed_runs_directory,
        total,
        keeps_source,
        failed: Vec::new(),
        complete: 0,
        told: None,
        repeats: Repeats::default(),
        all_good: true,
        reports: Vec::new(),
        sweeps: Vec::new(),
        written: Written::default(),
    };
    if plan.show_output {
        narrator::start(context.terminal.lines());
    }
    collector.print_next_heading(context.terminal);
    let is_debugged = matches!(look, Look::Break(_));
    run_all(plan.tasks, settings, look, context, |terminal, news| match news {
        News::Failed(run, description) => {
            collector.show_verdict((&*run, &run.causes), description, Told::Facts, terminal)
        }
        News::Finished(run) if is_debugged && run.was_interrupted() => {
            terminal.text("The run was ended in the debugger, without a verdict.\n".to_owned());
        }
        News::Finished(run) => collector.record(*run, terminal),
    })?;
    let ResultCollector {
        json,
        worst_runs,
        mut failed,
        complete,
        mut all_good,
        reports,
        repeats,
        sweeps,
        mut written,
        ..
    } = collector;
    if let Some(json) = json {
        json.close("results", &mut written);
    }
    let signal = context.signals.stop_signal();
    if plan.is_suite && !plan.is_repeated {
        let columns = terminal::columns();
        let table = table::table(&reports, total, paint, columns);
        context.terminal.text(format!("\n{}{table}{}", repeats.summary(), plan.outputs.caveat));
        // In a terminal, the table has pushed the explanations off the screen.
        if columns.is_some() {
            context.terminal.text(repeats.causes(paint));
        }
        if complete < total {
            let note =
                format!("Interrupted: {complete} {} run.\n", if complete == 1 { "test was" } else { "tests were" });
            context.terminal.text(note);
        }
    }
    let batch =
        Summary { sweeps: &sweeps, planned: total as u64, took: started.elapsed(), was_interrupted: complete < total };
    if plan.is_repeated {
        context.terminal.text(summary::tables(&sweeps));
        context.terminal.text(worst_runs.table(&sweeps));
        if is_python {
            context.terminal.text(again::rerun_commands(&sweeps));
        }
        context.terminal.text(format!("{}{}", plan.outputs.caveat, batch.last_line()));
        failed.retain(|run| worst_runs.is_worst(&run.task.config.name, run.task.seed));
    }
    if is_python && complete == total && plan.is_repeated {
        let text = again::repeat(failed, settings, Look::Variables, context)?;
        context.terminal.text(text);
    }
    if let Some(target) = plan.outputs.report {
        written.note("report", batch.write_page(target));
    }
    if let Some(index) = plan.outputs.index {
        index.write(&batch, &plan.replicas.description(), &mut written);
    }
    batch.write_grades(plan.outputs.grades, &mut written);
    if let Some(baseline) = plan.outputs.baseline {
        let diff = baseline.diff(&sweeps);
        context.terminal.text(diff.text);
        all_good &= !diff.is_worse;
    }
    context.terminal.text(written.summary());
    let status = match signal {
        _ if complete == total && all_good => BatchStatus::Passed,
        _ if complete == total => BatchStatus::Failed,
        Some(signal) => BatchStatus::Interrupted(signal),
        // The output was closed, but a failure before that takes priority.
        None if !all_good => BatchStatus::Failed,
        None => BatchStatus::OutputClosed,
    };
    Ok(Outcome { status, errors: written.errors })
}

/// Returns the heading, if any, to print above each planned run. A single test gets its own heading, and the test suite
/// gets one per group of tests. There are no headings if tests are repeated.
fn headings(plan: &Plan, paint: Paint) -> Vec<Option<String>> {
    let mut last_group = "";
    let heading = |task: &Task| match task.test.map_or("Other", |test| test.group) {
        _ if plan.is_repeated => None,
        group if group == last_group => None,
        group if plan.is_suite => {
            last_group = group;
            Some(output::group(group, paint))
        }
        _ => {
            let heading = output::heading(&task.display_name, &plan.replicas.description(), Some(task.seed), paint);
            Some(heading + &output::purpose(&task.config))
        }
    };
    plan.tasks.iter().map(heading).collect()
}

/// Collects the results of the runs, and shows them.
struct ResultCollector<'p> {
    paint: Paint,
    is_suite: bool,
    is_repeated: bool,
    /// Whether the terminal shows the replicas' output.
    shows_output: bool,
    /// A line to print below the verdict of a single run.
    caveat: &'static str,
    /// The heading to print above each run. `None` if the run has no heading, or if it is already printed.
    headings: Vec<Option<String>>,
    way: RunMode,
    replicas: &'p ReplicaMode,
    json: Option<IncrementalFile>,
    worst_runs: WorstRuns,
    failed_runs_directory: PathBuf,
    /// The number of planned runs.
    total: usize,
    /// Whether kept traces may quote the program.
    keeps_source: bool,
    /// Failed runs of Python replicas in a series. The worst ones are rerun later.
    failed: Vec<again::FailedRun>,
    /// The number of runs that have a result, that is, were not interrupted.
    complete: usize,
    /// What stands above the verdict of the present run; `None` until that is printed.
    told: Option<Told>,
    repeats: Repeats,
    /// Whether all runs so far have passed or are excused, without a violation.
    all_good: bool,
    /// The reports for the table at the end of a suite.
    reports: Vec<Report>,
    sweeps: Vec<Sweep>,
    written: Written,
}

impl ResultCollector<'_> {
    /// Prints the next run's heading, if that run has one.
    fn print_next_heading(&mut self, terminal: &mut Terminal) {
        if let Some(heading) = self.headings.get_mut(self.complete).and_then(Option::take) {
            terminal.text(heading);
        }
    }

    /// Prints a finished run, and records its results for the summary and the output files.
    fn record(&mut self, mut finished: FinishedRun, terminal: &mut Terminal) {
        let violation = finished.violation();
        let was_interrupted = finished.was_interrupted();
        let keeps_source = self.keeps_source;
        let allowed = |trace| if keeps_source { trace } else { without_source::trace(&trace) };
        let kept = finished.trace.take_if(|_| !self.is_repeated).and_then(|trace| {
            kept_traces::save_recent(&self.failed_runs_directory, &finished.report, allowed(trace), self.total)
        });
        self.show(&finished, kept, terminal);
        let FinishedRun { task, report, broken_invariant, violations, circumstances, written, trace, aborted } =
            finished;
        self.written.merge(written);
        self.all_good &= violation.is_none();
        // An interrupted run is left out of the output files and the summary.
        if was_interrupted {
            return;
        }
        if self.shows_output {
            narrator::warn_if_empty(self.replicas, &report);
        }
        self.complete += 1;
        self.all_good &= report.earns_credit();
        if let Some(json) = &mut self.json {
            let command = &circumstances.command;
            let mut object = results::json_object(&report, self.way.is_virtual, command, violation.as_deref());
            if !json.allows_source() {
                without_source::results(&mut object);
            }
            json.append(&format!("{object}\n"), &mut self.written);
        }
        if let Some(trace) = &trace
            && again::is_cheap(&report)
            && matches!(self.replicas, ReplicaMode::Python(..))
        {
            self.failed.push(again::FailedRun { task: task.with_seed(task.seed), digest: again::digest(trace) });
        }
        if let Some(trace) = trace.map(allowed) {
            let cause = output::cause(&report, violations.first());
            self.worst_runs.record(&report, &cause, &trace);
        }
        let mut sample = Sample::of(&report, broken_invariant.as_ref());
        if let Some(why) = aborted {
            (sample.main_cause, sample.no_recovery) = (why.to_owned(), None);
        }
        self.sweep_of(&task).samples.push(sample);
        if self.is_suite && !self.is_repeated {
            self.reports.push(report);
        }
        self.print_next_heading(terminal);
    }

    fn sweep_of(&mut self, task: &Task) -> &mut Sweep {
        let mut sweeps = self.sweeps.iter();
        let position = sweeps.position(|sweep| sweep.config == task.config.name);
        let position = position.unwrap_or_else(|| {
            let command = task.command(self.replicas);
            self.sweeps.push(Sweep::new(&task.config, command, self.way));
            self.sweeps.len() - 1
        });
        &mut self.sweeps[position]
    }

    /// `kept` is the path of the run's trace.
    fn show(&mut self, finished: &FinishedRun, kept: Option<PathBuf>, terminal: &mut Terminal) {
        let (report, causes, paint) = (&finished.report, &finished.report.causes[..], self.paint);
        if let Some(what) = &finished.broken_invariant {
            terminal.text(format!("VIOLATION {what}\n"));
        }
        if finished.was_interrupted() && self.way.jobs > 1 {
            terminal.text(output::interrupted_line(report));
            return;
        }
        match finished.aborted {
            Some(why) if self.is_suite => terminal.text(output::aborted_line(report, why, paint)),
            Some(why) => terminal.text(output::aborted_with_chart(report, why, &self.chart(report), paint)),
            None if self.told.is_some() => {}
            None => {
                self.show_verdict((report, causes), finished.task.test.map(|it| it.description), Told::All, terminal)
            }
        }
        let (found, told) = (finished.violations.first(), self.told.take().unwrap_or(Told::All));
        let is_grouped = self.is_suite && !self.is_repeated && finished.broken_invariant.is_none();
        let cause = report.main_cause().and(causes.first()).filter(|_| is_grouped);
        let load = kept.as_deref().map(replay::load_command);
        if let Some(first) = cause.and_then(|it| self.repeats.add(&report.config.name, it)) {
            let see = load.map_or_else(String::new, |command| why::see(&command, paint));
            return terminal.text(format!("{} as for {first}\n{see}", paint.bad("Why: ")));
        }
        let command = load.as_ref().unwrap_or(&finished.circumstances.command);
        terminal.text(why::explanation((report, causes), found, command, told, paint));
    }

    fn show_verdict(
        &mut self,
        run: (&Report, &[Diagnosis]),
        description: Option<&str>,
        told: Told,
        terminal: &mut Terminal,
    ) {
        let (report, paint) = (run.0, self.paint);
        self.told = Some(told);
        if (self.is_suite || self.is_repeated) && report.complete {
            let purpose = report.config.purpose.as_deref().filter(|_| self.is_suite).unwrap_or_default();
            let description = description.map_or_else(|| excerpt(purpose, MAX_PURPOSE), str::to_owned);
            let is_known = report.main_cause().and(run.1.first()).is_some_and(|it| self.repeats.knows(it));
            let run = if is_known { (report, &[][..]) } else { run };
            return terminal.text(output::line_of_test(&description, run, told, paint));
        }
        let mut end = [output::verdict(run, paint), self.chart(report)];
        // A failed run ends with what matters.
        if report.main_cause().is_some() {
            end.reverse();
        }
        terminal.text(output::checks(run, told, self.shows_output, paint) + &end.concat());
    }

    /// The caveat and the chart of a single run.
    fn chart(&self, report: &Report) -> String {
        if self.is_suite || self.is_repeated {
            return String::new();
        }
        let style =
            strip::ChartStyle { columns: terminal::columns(), unicode: strip::supports_unicode(), paint: self.paint };
        format!("{}{}", self.caveat, strip::chart(report, style))
    }
}
