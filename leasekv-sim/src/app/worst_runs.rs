//! Saves traces of failed runs. For each kind of failure, only the worst run's trace is kept.
//!
//! Trace files are written atomically.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};

use super::output_files::Written;
use super::replay;
use crate::config::Metric;
use crate::show::failure_kinds::{self, FailureKind};
use crate::trace::{Trace, file};
use crate::verdict::report::Report;
use crate::verdict::samples::Sweep;

/// The maximum number of kinds of failure that are told apart. Further kinds are counted as "something else".
const MAX_KINDS: usize = 100;

/// Groups failed runs by kind of failure, and saves the trace of each group's worst run in a directory.
#[derive(Debug)]
pub struct WorstRuns {
    directory: PathBuf,
    /// Each kind of failure, and how bad its worst run was: `[failed requests, messages sent]`.
    kinds: Vec<(FailureKind, [f64; 2])>,
}

impl WorstRuns {
    /// Starts with no failures recorded. `directory` is not created until the first trace is saved.
    pub fn new(directory: PathBuf) -> WorstRuns {
        WorstRuns { directory, kinds: Vec::new() }
    }

    /// Records a run that failed with the error message `message`. Among runs that fail in the same way, saves the
    /// trace of the one with the most failed requests. In a tie, the run with more messages is chosen.
    pub fn record(&mut self, report: &Report, message: &str, trace: &Trace, written: &mut Written) {
        let mut description = failure_kinds::normalize(message);
        let mut group_key = report.main_cause().map_or_else(|| description.clone(), failure_kinds::group_key);
        let config = &report.config.name;
        let is_of = |group_key: &str, kind: &FailureKind| kind.config == *config && kind.group_key == group_key;
        let mut position = self.kinds.iter().position(|(kind, _)| is_of(&group_key, kind));
        if position.is_none() && self.kinds.len() >= MAX_KINDS {
            description = "something else".to_owned();
            group_key.clone_from(&description);
            position = self.kinds.iter().position(|(kind, _)| is_of(&group_key, kind));
        }
        let value = |metric| {
            let position = Metric::ALL.iter().position(|it| *it == metric);
            position.and_then(|position| report.verdict.values[position]).unwrap_or(0.0)
        };
        let badness = [value(Metric::Failures), value(Metric::TotalMsgs)];
        let position = position.unwrap_or_else(|| {
            let kind = FailureKind {
                config: config.clone(),
                group_key,
                description,
                runs: 0,
                worst_seed: report.seed,
                trace: None,
            };
            self.kinds.push((kind, [-1.0; 2]));
            self.kinds.len() - 1
        });
        let (kind, worst) = &mut self.kinds[position];
        kind.runs += 1;
        if badness <= *worst {
            return;
        }
        (*worst, kind.worst_seed) = (badness, report.seed);
        let path = self.directory.join(format!("{config}.seed-{}.jsonl", report.seed));
        match save_atomically(&self.directory, &path, trace) {
            Ok(()) => {
                let before = kind.trace.replace(path);
                // Ignore an error: a trace that cannot be removed only takes up space.
                before.into_iter().for_each(|it| drop(fs::remove_file(it)));
            }
            Err(error) => written.note("", Err(format!("{}: {error}", path.display()))),
        }
    }

    /// Whether the run with this config and seed is the worst among the runs that failed in the same way.
    pub fn is_worst(&self, config: &str, seed: u64) -> bool {
        let mut kinds = self.kinds.iter();
        kinds.any(|(kind, _)| kind.config == config && kind.worst_seed == seed)
    }

    /// Returns a table of the failures and their frequencies. It is empty if there were none.
    pub fn table(&self, sweeps: &[Sweep]) -> String {
        let kinds: Vec<&FailureKind> = self.kinds.iter().map(|(kind, _)| kind).collect();
        failure_kinds::table(&kinds, sweeps, replay::report_command)
    }
}

/// Saves a trace atomically, so that `path` never holds a partial file.
fn save_atomically(directory: &Path, path: &Path, trace: &Trace) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let temporary = path.with_extension("part");
    let written = File::create(&temporary)
        .and_then(|to| file::write(trace, &mut BufWriter::new(to)))
        .and_then(|()| fs::rename(&temporary, path));
    if written.is_err() {
        drop(fs::remove_file(&temporary));
    }
    written
}
