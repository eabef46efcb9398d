//! Runs each config with many seeds in virtual time, and reports the results on the terminal and in files.

use std::io::{self, IsTerminal, Write};
use std::sync::Mutex;
use std::time::Instant;

use super::batch_outputs::Summary;
use super::output_files::{IncrementalFile, Written};
use super::plan::{BatchOutputs, Plan, ReplicaMode, Task};
use super::runner::{BatchStatus, Outcome};
use super::seeds::Seeds;
use super::sweep::sweep;
use crate::drivers::real::signals::Signals;
use crate::record::history;
use crate::show::paint::Paint;
use crate::show::progress::{self, ProgressLog, ProgressState};
use crate::show::summary;
use crate::show::terminal::columns;
use crate::show::wrap::fitted;
use crate::trace::results;
use crate::verdict::samples::{RunMode, Sample, Sweep};
use leasekv::replica::Options;

/// Runs every config of the plan with every seed, until a signal requests a stop.
///
/// # Errors
///
/// A one-line message if no run can be started, or if the plan uses an external replica program.
pub(crate) fn run(plan: Plan, seeds: &Seeds) -> Result<Outcome, String> {
    let ReplicaMode::Embedded(options) = &plan.replicas else {
        return Err("only embedded replicas can be swept".to_owned());
    };
    let signals = Signals::install().map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let threads = rayon::ThreadPoolBuilder::new()
        .num_threads(plan.jobs)
        .thread_name(|_| "run".to_owned())
        .build()
        .map_err(|error| format!("cannot start a thread: {error}"))?;
    let runs = seeds.count() * plan.tasks.len() as u64;
    // Ignore a write error here. If stdout is closed, the error comes up again when the results are printed.
    let heading = plan.heading(Paint::new(false));
    let _ = io::stdout().write_all(fitted(&heading, columns()).as_bytes());
    let bar = progress::of_sweeps(runs);
    let log = (!io::stderr().is_terminal()).then(|| Mutex::new(ProgressLog::new()));
    let count_run = || {
        bar.inc(1);
        if let Some(Ok(mut log)) = log.as_ref().map(Mutex::try_lock) {
            let (done, total) = (bar.position() as usize, runs as usize);
            log.show(&ProgressState::Runs { done, total, at_a_time: plan.jobs });
        }
    };
    let started = Instant::now();
    let mut written = Written::default();
    let mut outputs = plan.outputs;
    let mut json = outputs.json.take().map(IncrementalFile::new);
    let mut sweeps = Vec::with_capacity(plan.tasks.len());
    for mut task in plan.tasks {
        bar.set_prefix(task.config.name.clone());
        let way = RunMode { is_virtual: true, jobs: 1 };
        let mut swept = Sweep::new(&task.config, task.command(&plan.replicas), way);
        let keep_json = json.is_some();
        swept.samples = threads.install(|| play(&task, &swept.command, options, seeds, keep_json, count_run, &signals));
        if let Some(json) = &mut json {
            let lines = swept.samples.iter_mut().filter_map(|it| it.json.take());
            json.append(&lines.collect::<String>(), &mut written);
        }
        if let (Some(target), [only]) = (task.history.take(), swept.samples.as_slice()) {
            let events = only.history.as_deref().unwrap_or_default();
            written.note("history", target.write(|to| history::write(events, to)));
        }
        sweeps.push(swept);
    }
    bar.finish_and_clear();
    if let Some(json) = json {
        json.close("results", &mut written);
    }
    let signal = signals.stop_signal();
    let batch = Summary { sweeps: &sweeps, planned: runs, took: started.elapsed(), was_interrupted: signal.is_some() };
    Ok(report_summary(&batch, outputs, signal, written))
}

/// Reports the results of many runs: prints tables, writes the HTML page, and compares the results with a baseline. If
/// the page cannot be written, the rest is still reported.
pub(crate) fn report_summary(
    batch: &Summary<'_>,
    outputs: BatchOutputs,
    signal: Option<u8>,
    mut written: Written,
) -> Outcome {
    let failures: String = batch.sweeps.iter().map(summary::failures).collect();
    let mut text = format!("{}\n{failures}{}{}", summary::tables(batch.sweeps), outputs.caveat, batch.last_line());
    let mut is_worse = false;
    if let Some(baseline) = outputs.baseline {
        let diff = baseline.diff(batch.sweeps);
        text += &diff.text;
        is_worse = diff.is_worse;
    }
    if let Some(target) = outputs.report {
        written.note("report", batch.write_page(target));
    }
    batch.write_grades(outputs.grades, &mut written);
    text += &written.summary();
    let mut errors = written.errors;
    match io::stdout().lock().write_all(fitted(&text, columns()).as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            errors.push(format!("stdout: {error}"));
        }
        _ => {}
    }
    let status = match signal {
        Some(signal) => BatchStatus::Interrupted(signal),
        None if batch.violations() == 0 && !is_worse => BatchStatus::Passed,
        None => BatchStatus::Failed,
    };
    Outcome { status, errors }
}

fn play(
    task: &Task,
    command: &str,
    options: &Options,
    seeds: &Seeds,
    keep_json: bool,
    count_run: impl Fn() + Sync,
    signals: &Signals,
) -> Vec<Sample> {
    let only_one = seeds.count() == 1;
    let is_over = || signals.stop_requested();
    let command_of = |seed: u64| format!("{command} --seed {seed}");
    let mut samples = sweep(&task.config, seeds, options, is_over, |run| {
        count_run();
        let mut sample = Sample::of(&run.report, run.violation.as_ref());
        if keep_json {
            let command = command_of(sample.seed);
            let violation = sample.violation.as_deref();
            sample.json = Some(results::json_line(&run.report, true, &command, violation));
        }
        if only_one && task.history.is_some() {
            sample.history.clone_from(&run.report.history);
        }
        sample
    });
    if keep_json {
        for sample in samples.iter_mut().filter(|sample| sample.json.is_none()) {
            let command = command_of(sample.seed);
            let violation = sample.violation.as_deref();
            let line = results::json_line_of_panic(&task.config, sample.seed, &command, violation);
            sample.json = Some(line);
        }
    }
    samples
}
