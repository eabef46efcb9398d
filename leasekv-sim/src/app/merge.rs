//! `--merge`: combines the results of several `--json` files.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Instant;

use super::baseline;
use super::batch_outputs::Summary;
use super::configs;
use super::output_files::Written;
use super::perform::report_summary;
use super::plan::BatchOutputs;
use super::replay;
use super::runner::{BatchStatus, Outcome};
use crate::trace::run_results::RunResults;

/// The note on results of the first version of the verdict.
const MILDER_RULE: &str = "Results of release 0.2.0 or earlier keep their verdict. The course may fail more of them, \
                           for gets that had to become puts.\n";

/// Reads the files and reports the results of all their runs.
///
/// # Errors
///
/// A one-line message in these cases:
/// - A file cannot be read, or is not a results file.
/// - The same config was run under different conditions.
/// - Two virtual-time runs of a config have the same seed.
pub(crate) fn merge(files: &[PathBuf], mut outputs: BatchOutputs) -> Result<Outcome, String> {
    let started = Instant::now();
    let RunResults { sweeps, versions, .. } = baseline::read_results(files)?;
    if versions.values().any(|versions| versions.contains(&1)) {
        outputs.caveat = MILDER_RULE;
    }
    outputs.baseline = outputs.baseline.map(|baseline| baseline.for_stored(versions));
    for sweep in sweeps.iter().filter(|sweep| sweep.run_mode.is_virtual) {
        let mut seen = HashSet::with_capacity(sweep.samples.len());
        if let Some(twice) = sweep.samples.iter().find(|it| !seen.insert(it.seed)) {
            let (config, seed) = (&sweep.config, twice.seed);
            return Err(format!("{config}: seed {seed} occurs twice"));
        }
    }
    if let Some((_, points)) = &outputs.grades.gradescope {
        let mut tests = configs::all_names(None);
        tests.extend(sweeps.iter().map(|sweep| sweep.config.clone()));
        points.check_names(&tests)?;
    }
    let planned = sweeps.iter().map(|sweep| sweep.samples.len() as u64).sum();
    let batch = Summary { sweeps: &sweeps, planned, took: started.elapsed(), was_interrupted: false };
    let mut outcome = report_summary(&batch, outputs, None, Written::default());
    // One failed run fails the whole batch, unless it is a run of the built-in replica in virtual time.
    // `report_summary` looks only for safety violations and regressions, so check for failed runs here.
    let mut failed = sweeps.iter().filter(|sweep| sweep.failed() > 0);
    if failed.any(|sweep| !sweep.run_mode.is_virtual || replay::names_other_replica(&sweep.command)) {
        outcome.status = BatchStatus::Failed;
    }
    Ok(outcome)
}
