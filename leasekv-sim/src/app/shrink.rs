//! `--shrink`: makes a failing run smaller, as long as it still fails for the same cause.
//!
//! The search is greedy, and makes one run at a time, so its result does not depend on the machine. Each candidate is
//! parsed from the very text that is saved if it fails. So the printed command plays the run that the search has seen.
//!
//! | file | contents |
//! | --- | --- |
//! | `cuts` | the smaller configs to try |
//! | `failure` | decides whether two runs fail for the same cause |

mod cuts;
mod failure;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::jobs::{FinishedRun, News, RunSettings, run_all};
use super::overwriting::refuse_unless_shrunk;
use super::plan::{Plan, ReplicaMode, Task};
use super::runner::{self, BatchStatus, Outcome};
use crate::config::Config;
use crate::drivers::python::run::Look;
use crate::drivers::real::processes::RunContext;
use crate::show::output;
use crate::show::paint::Paint;
use crate::verdict::report::Report;
use cuts::{CUTS, Scenario};
use failure::Failure;

/// The most runs that a search makes, including the original run and the repetition of the result.
const MAX_RUNS: usize = 100;
/// If no cut succeeds, a line of progress is printed after this many runs.
const PROGRESS_EVERY: usize = 10;

/// Whether `--shrink` can work on this run's failure.
pub(crate) fn applies_to(report: &Report) -> bool {
    Failure::of(report, None).is_some()
}

/// Plays the plan's run, shrinks it if it fails, and prints the command that repeats the smaller run.
///
/// # Errors
///
/// A one-line message if the plan has several tests, or the original run cannot be made.
pub(crate) fn run(plan: &Plan) -> Result<Outcome, String> {
    let [task] = plan.tasks.as_slice() else {
        return Err("--shrink needs a single test and a seed that fails in it, not `all` or several tests".to_owned());
    };
    let path = plan.failed_runs_directory.join(format!("{}.seed-{}.shrunk.json", task.config.name, task.seed));
    refuse_unless_shrunk(&path).map_err(|error| format!("{} cannot be written: {error}", path.display()))?;
    runner::with_context(|context| {
        let paint = Paint::new(context.terminal.colour());
        let heading = output::heading(&task.display_name, &plan.replicas.description(), Some(task.seed), paint);
        context.terminal.text(heading);
        let mut search = Search { task, replicas: &plan.replicas, path, context, paint, runs: 0, tried: Vec::new() };
        let mut errors = Vec::new();
        let status = search.perform(&mut errors)?;
        let status = match context.signals.stop_signal() {
            Some(signal) => BatchStatus::Interrupted(signal),
            None => status,
        };
        Ok(Outcome { status, errors })
    })
}

struct Search<'s, 'c> {
    /// The original run.
    task: &'s Task,
    replicas: &'s ReplicaMode,
    /// The file for the smallest config that fails.
    path: PathBuf,
    context: &'s mut RunContext<'c>,
    paint: Paint,
    runs: usize,
    tried: Vec<Scenario>,
}

/// The smallest run so far that fails for the original cause.
struct Smallest {
    scenario: Scenario,
    run: FinishedRun,
    failure: Failure,
}

/// Why a search has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    NoCutLeft,
    OutOfRuns,
    /// By a signal, a closed output or an error.
    Stopped,
}

impl Search<'_, '_> {
    /// Shrinks the run, and prints the result. An error during the search is added to `errors`, and does not discard
    /// what was found before it.
    fn perform(&mut self, errors: &mut Vec<String>) -> Result<BatchStatus, String> {
        let Some(run) = self.play(self.task.with_seed(self.task.seed))? else {
            return Ok(BatchStatus::OutputClosed);
        };
        if run.report.earns_credit() && run.violation().is_none() {
            let find = format!("{} --seeds 100", self.task.command(self.replicas));
            let why = match run.report.is_excused() {
                true => "the run is excused, because no replica can pass its draw",
                false => "the run passes",
            };
            self.say(format!("Nothing to shrink: {why}. Look for a seed that fails:\n  {find}"));
            return Ok(BatchStatus::Passed);
        }
        let Some(failure) = Failure::of(&run.report, run.broken_invariant.as_ref()) else {
            self.explain(&run);
            self.say(
                "\nNothing to shrink: --shrink is for wrong answers and crashes. This failure is judged over the \
                 whole run, so a shorter run would be another test."
                    .to_owned(),
            );
            return Ok(BatchStatus::Failed);
        };
        let original = Scenario::of(&self.task.config);
        self.say(format!("It fails: {}\n", output::cause(&run.report, run.violations.first())));
        self.say(format!("Shrinking, in at most {MAX_RUNS} runs. Ctrl-C keeps the smallest failure so far."));
        self.say(format!("  run  1: {original}"));
        let mut smallest = Smallest { scenario: original.clone(), run, failure };
        let end = self.shrink(&mut smallest).unwrap_or_else(|error| {
            errors.push(error);
            End::Stopped
        });
        if smallest.scenario == original {
            self.explain(&smallest.run);
            self.say(match end {
                End::Stopped => "\nStopped before a smaller failure was found.".to_owned(),
                _ => {
                    format!("\nNothing to shrink: no smaller run failed for the same cause ({} tried).", self.runs - 1)
                }
            });
        } else {
            self.conclude(&original, &smallest, end)?;
        }
        Ok(BatchStatus::Failed)
    }

    /// Applies each kind of cut for as long as it succeeds, and starts over until none does.
    fn shrink(&mut self, smallest: &mut Smallest) -> Result<End, String> {
        loop {
            let before = smallest.scenario.clone();
            for cut in CUTS {
                while let Some(scenario) = self.untried(cut(&smallest.scenario, self.failure_time(smallest))) {
                    // The last run is reserved for repeating the result.
                    if self.runs + 1 >= MAX_RUNS {
                        return Ok(End::OutOfRuns);
                    }
                    let Some(run) = self.play(self.task_of(&scenario)?)? else {
                        return Ok(End::Stopped);
                    };
                    self.tried.push(scenario.clone());
                    if let Some(failure) = smallest.failure.repeated_by(&run) {
                        self.save(&scenario)?;
                        self.say(format!("  run {:>2}: {scenario}", self.runs));
                        *smallest = Smallest { scenario, run, failure };
                    } else if self.runs.is_multiple_of(PROGRESS_EVERY) {
                        self.say(format!("  run {:>2}: still searching", self.runs));
                    }
                }
            }
            if smallest.scenario == before {
                return Ok(End::NoCutLeft);
            }
        }
    }

    fn untried(&self, candidates: Vec<Scenario>) -> Option<Scenario> {
        candidates.into_iter().find(|scenario| !self.tried.contains(scenario))
    }

    /// Returns the time of the failure as configs count it: from the first request.
    fn failure_time(&self, smallest: &Smallest) -> Duration {
        let time = smallest.failure.time.unwrap_or(smallest.run.report.duration);
        time.saturating_sub(self.task.config.start_wait)
    }

    /// Repeats the smallest run to check that it is reproducible, and prints the result.
    fn conclude(&mut self, original: &Scenario, smallest: &Smallest, end: End) -> Result<(), String> {
        let again = match end {
            End::Stopped => None,
            _ => self.play(self.task_of(&smallest.scenario)?)?,
        };
        self.explain(&smallest.run);
        let limit = match end {
            End::NoCutLeft => "",
            End::OutOfRuns => " That is the limit; add --shrink to the command below to go on.",
            End::Stopped => " The search was stopped; add --shrink to the command below to go on.",
        };
        let (runs, shrunk) = (self.runs, &smallest.scenario);
        self.say(format!("\nShrunk in {runs} runs.{limit}\n  from: {original}\n  to:   {shrunk}"));
        if again.is_some_and(|run| smallest.failure.repeated_by(&run).is_none()) {
            self.say(
                "Note: this run did not fail in the same way when it was run again. The program depends on something \
                 that the seed does not decide, such as the order of a set of objects, or a file."
                    .to_owned(),
            );
        }
        self.say(format!("Repeat it with:\n  {}", smallest.run.circumstances.command));
        Ok(())
    }

    fn task_of(&self, scenario: &Scenario) -> Result<Task, String> {
        let path = self.path.display().to_string();
        let name = self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let text = scenario.config_file(&self.task.config, self.task.seed);
        let config = Config::parse(text.as_bytes(), &path, name)?;
        Ok(Task {
            config: Arc::new(config),
            display_name: path.clone(),
            config_argument: path,
            ..self.task.with_seed(self.task.seed)
        })
    }

    fn save(&self, scenario: &Scenario) -> Result<(), String> {
        (self.path.parent().map_or(Ok(()), super::kept_traces::create_directory))
            .and_then(|()| refuse_unless_shrunk(&self.path))
            .and_then(|()| fs::write(&self.path, scenario.config_file(&self.task.config, self.task.seed)))
            .map_err(|error| format!("{} cannot be written: {error}", self.path.display()))
    }

    /// Makes a run. Returns `None` if it was interrupted.
    fn play(&mut self, task: Task) -> Result<Option<FinishedRun>, String> {
        let finished = self.play_looking(task, Look::Places)?;
        self.runs += usize::from(finished.is_some());
        Ok(finished)
    }

    fn play_looking(&mut self, task: Task, look: Look) -> Result<Option<FinishedRun>, String> {
        let settings = RunSettings {
            replicas: self.replicas,
            at_a_time: 1,
            show_notes: false,
            show_output: false,
            keep_failed: false,
            directories: None,
        };
        let mut finished = None;
        run_all(vec![task], settings, look, self.context, |_, news| {
            if let News::Finished(run) = news {
                finished = Some(*run);
            }
        })?;
        Ok(finished.filter(|run| !run.was_interrupted()))
    }

    /// Prints why a run fails. Only this run of a Python replica is watched.
    fn explain(&mut self, run: &FinishedRun) {
        let is_python = matches!(self.replicas, ReplicaMode::Python(..));
        let again = is_python.then(|| self.play_looking(run.task.with_seed(run.task.seed), Look::Variables));
        let kind = |run: &FinishedRun| run.report.main_cause().map(|cause| cause.kind);
        let again = again.and_then(|it| it.ok().flatten()).filter(|it| kind(it) == kind(run));
        let FinishedRun { report, violations, circumstances, .. } = again.as_ref().unwrap_or(run);
        let text = output::failure_explanation(report, violations.first(), &circumstances.command, self.paint);
        self.context.terminal.text(text);
    }

    fn say(&mut self, line: String) {
        self.context.terminal.text(line + "\n");
    }
}
