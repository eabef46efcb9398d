//! Saves traces of failed runs. For each kind of failure, only the worst run's trace is kept.

use std::path::PathBuf;

use super::{kept_traces, replay, shrink};
use crate::config::Metric;
use crate::show::failure_kinds::{self, FailureKind};
use crate::trace::Trace;
use crate::verdict::causes::CauseKind;
use crate::verdict::report::Report;
use crate::verdict::samples::Sweep;

/// The maximum number of kinds of failure that are told apart. Further kinds are counted as "something else".
const MAX_KINDS: usize = 100;

/// Groups failed runs by kind of failure, and saves the trace of each group's worst run in a directory.
#[derive(Debug)]
pub(crate) struct WorstRuns {
    directory: PathBuf,
    kinds: Vec<(FailureKind, WorstRun)>,
}

#[derive(Debug)]
struct WorstRun {
    /// `[failed requests, messages sent]`.
    badness: [f64; 2],
    can_shrink: bool,
}

impl WorstRuns {
    /// Starts with no failures recorded. `directory` is not created until the first trace is saved.
    pub(crate) fn new(directory: PathBuf) -> WorstRuns {
        WorstRuns { directory, kinds: Vec::new() }
    }

    /// Records a run that failed with the error message `message`. Among runs that fail in the same way, saves the
    /// trace of the one with the most failed requests. In a tie, the run with more messages is chosen.
    pub(crate) fn record(&mut self, report: &Report, message: &str, trace: &Trace) {
        let mut description = failure_kinds::describe(message);
        let cause = report.main_cause();
        let mut group_key = cause.map_or_else(|| failure_kinds::normalize(message), failure_kinds::group_key);
        // Wrong values whose texts begin alike may still get different advice.
        if let Some(wrong) = report.observed.wrong_value.as_ref().filter(|wrong| wrong.is_first)
            && cause.is_some_and(|cause| cause.kind == CauseKind::Incorrect)
        {
            group_key += &failure_kinds::wrong_value_key(wrong);
        }
        let config = &report.config.name;
        let is_of = |group_key: &str, kind: &FailureKind| kind.config == *config && kind.group_key == group_key;
        let mut position = self.kinds.iter().position(|(kind, _)| is_of(&group_key, kind));
        if position.is_none() && self.kinds.len() >= MAX_KINDS {
            description = "something else".to_owned();
            group_key.clone_from(&description);
            position = self.kinds.iter().position(|(kind, _)| is_of(&group_key, kind));
        }
        let value = |metric: Metric| report.verdict.values[metric as usize].unwrap_or(0.0);
        let badness = [value(Metric::Failures), value(Metric::TotalMsgs)];
        let position = position.unwrap_or_else(|| {
            let kind = FailureKind {
                config: config.clone(),
                group_key,
                description: String::new(),
                runs: 0,
                worst_seed: report.seed,
                trace: None,
            };
            self.kinds.push((kind, WorstRun { badness: [-1.0; 2], can_shrink: false }));
            self.kinds.len() - 1
        });
        let (kind, worst) = &mut self.kinds[position];
        kind.runs += 1;
        if badness <= worst.badness {
            return;
        }
        if report.ended_early() {
            description.insert_str(0, "(incomplete) ");
        }
        *worst = WorstRun { badness, can_shrink: shrink::applies_to(report) };
        (kind.worst_seed, kind.description) = (report.seed, description);
        if let Some(path) = kept_traces::save(&self.directory, report, trace) {
            kind.trace.replace(path).into_iter().for_each(|before| kept_traces::remove(&before));
        }
    }

    /// Whether the run with this config and seed is the worst among the runs that failed in the same way.
    pub(crate) fn is_worst(&self, config: &str, seed: u64) -> bool {
        let mut kinds = self.kinds.iter();
        kinds.any(|(kind, _)| kind.config == config && kind.worst_seed == seed)
    }

    /// Returns a table of the failures and their frequencies. It is empty if there were none.
    pub(crate) fn table(&self, sweeps: &[Sweep]) -> String {
        let kinds: Vec<&FailureKind> = self.kinds.iter().map(|(kind, _)| kind).collect();
        failure_kinds::table_within(crate::show::terminal::columns(), &kinds, sweeps, replay::report_command)
            + &self.shrink_commands(sweeps)
    }

    /// Suggests `--shrink` for each worst run to which it applies.
    fn shrink_commands(&self, sweeps: &[Sweep]) -> String {
        let command = |(kind, worst): &(FailureKind, WorstRun)| {
            let sweep = sweeps.iter().find(|sweep| sweep.config == kind.config)?;
            let applies = worst.can_shrink && sweep.run_mode.is_virtual;
            applies.then(|| format!("  {} --seed {} --shrink\n", sweep.command, kind.worst_seed))
        };
        let commands: String = self.kinds.iter().filter_map(command).collect();
        match commands.is_empty() {
            true => commands,
            false => format!("Find a smaller run that fails in the same way:\n{commands}"),
        }
    }
}
