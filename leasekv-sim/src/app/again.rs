//! Repeats the worst runs of a series of Python replicas, to watch them and to check that they are reproducible.
//!
//! A seed normally determines the whole run. But a program may depend on things that the simulator does not control,
//! such as object addresses or files.

use std::collections::HashMap;

use super::jobs::{News, RunSettings, run_all};
use super::plan::Task;
use crate::drivers::python::run::Look;
use crate::drivers::real::processes::RunContext;
use crate::show::output;
use crate::trace::{Trace, file};
use crate::verdict::report::Report;
use crate::verdict::samples::Sweep;
use crate::world::simulation::STORM_RETRIES;

/// The maximum number of seeds in a rerun command that is suggested to the user.
const MAX_SEEDS: usize = 50;

/// Whether a run can be repeated. A hang or a storm would take its time again.
pub(crate) fn is_cheap(report: &Report) -> bool {
    !report.ended_early() && report.counters.retries() < STORM_RETRIES as u64
}

/// A failed run that will be repeated to check that it is reproducible.
#[derive(Debug)]
pub(crate) struct FailedRun {
    /// The run's settings, such as its config and seed. Output files are turned off.
    pub task: Task,
    pub digest: u64,
}

/// A digest of what happened in a run. It leaves out the results, whose causes depend on whether the run was watched.
pub(super) fn digest(trace: &Trace) -> u64 {
    let mut trace = trace.clone();
    trace.end.results.take();
    file::digest(&trace)
}

/// Returns shell commands for rerunning the failed seeds, one command per config.
pub(crate) fn rerun_commands(sweeps: &[Sweep]) -> String {
    let mut text = String::new();
    for sweep in sweeps {
        let failed = sweep.samples.iter().filter(|sample| sample.has_failed() || sample.violation.is_some());
        let seeds: Vec<String> = failed.map(|sample| sample.seed.to_string()).collect();
        if !seeds.is_empty() {
            let shown = &seeds[..seeds.len().min(MAX_SEEDS)];
            // A single seed needs a trailing comma: `--seeds 17` would mean the seeds 0 to 16.
            let comma = if shown.len() == 1 { "," } else { "" };
            let list = shown.join(",") + comma;
            text += &format!("  {} --seeds {list}\n", sweep.command);
        }
    }
    match text.is_empty() {
        true => text,
        false => format!("Run the failed seeds again, for example after a fix:\n{text}"),
    }
}

/// Checks that failed runs are reproducible, by repeating them with the same seeds. Returns one line of text for each
/// run whose trace has changed. With [`Look::Variables`], the text also explains each failure.
pub(super) fn repeat(
    failed: Vec<FailedRun>,
    settings: RunSettings<'_>,
    look: Look,
    context: &mut RunContext<'_>,
) -> Result<String, String> {
    let paint = context.terminal.paint();
    let settings = RunSettings { show_notes: false, show_output: false, ..settings };
    let key = |task: &Task| (task.config.name.clone(), task.seed);
    let before: HashMap<_, u64> = failed.iter().map(|run| (key(&run.task), run.digest)).collect();
    let tasks = failed.into_iter().map(|run| run.task).collect();
    let mut text = String::new();
    run_all(tasks, settings, look, context, |_, news| {
        let News::Finished(finished) = news else { return };
        let (config, seed) = key(&finished.task);
        let now = finished.trace.as_ref().map(digest);
        if finished.report.complete && now.as_ref() != before.get(&(config.clone(), seed)) {
            let line = format!(
                "Note: {config} with seed {seed} behaved differently when it was run again. The program depends on \
                 something that the seed does not decide, such as the order of a set of objects, or a file.\n"
            );
            text.push_str(&line);
        } else if finished.report.complete && look == Look::Variables {
            let (found, command) = (finished.violations.first(), &finished.circumstances.command);
            text += &format!("\n{config} with seed {seed}, played again with its variables watched:");
            text += &output::failure_explanation(&finished.report, found, command, paint);
        }
    })?;
    Ok(text)
}
