//! `--merge`: combines the results of several `--json` files.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Instant;

use super::baseline;
use super::ends::Summary;
use super::perform::conclude;
use super::places::Written;
use super::plan::Ends;
use super::replay;
use super::runner::{End, Outcome};

/// Reads the files and reports the results of all their runs.
///
/// # Errors
///
/// A one-line message in these cases:
/// - A file cannot be read, or is not a results file.
/// - The same config was run under different conditions.
/// - Two virtual-time runs of a config have the same seed.
pub fn merge(files: &[PathBuf], ends: Ends) -> Result<Outcome, String> {
    let started = Instant::now();
    let sweeps = baseline::read(files)?;
    for sweep in sweeps.iter().filter(|sweep| sweep.way.is_virtual) {
        let mut seen = HashSet::with_capacity(sweep.samples.len());
        if let Some(twice) = sweep.samples.iter().find(|it| !seen.insert(it.seed)) {
            let (config, seed) = (&sweep.config, twice.seed);
            return Err(format!("{config}: seed {seed} is there twice"));
        }
    }
    let planned = sweeps.iter().map(|sweep| sweep.samples.len() as u64).sum();
    let many = Summary {
        sweeps: &sweeps,
        planned,
        took: started.elapsed(),
        was_interrupted: false,
    };
    let mut outcome = conclude(&many, ends, None, Written::default());
    // `conclude` tolerates runs that fail the course's test without a safety violation. That is meant only for the
    // built-in replica in virtual time. For any other replica, and in real time, one failed run fails the whole batch.
    let mut failed = sweeps.iter().filter(|sweep| sweep.failed() > 0);
    if failed.any(|sweep| !sweep.way.is_virtual || replay::names_other_replica(&sweep.command)) {
        outcome.end = End::Failed;
    }
    Ok(outcome)
}
