//! Reads the `--json` files of earlier runs, either to compare them with new results (`--baseline`) or to combine
//! several files (`--merge`).

use std::path::{Path, PathBuf};

use crate::input;
use crate::show::changes;
use crate::trace::run_results::RunResults;
use crate::verdict::comparison::compare;
use crate::verdict::samples::Sweep;

/// Earlier results, and the file from which they were read.
#[derive(Debug)]
pub struct Baseline {
    path: PathBuf,
    sweeps: Vec<Sweep>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BaselineDiff {
    /// The differences from the earlier results, formatted for the user.
    pub text: String,
    /// Whether any metric has become worse.
    pub is_worse: bool,
}

impl Baseline {
    /// Reads earlier results. This must happen before the first run, because the new results may replace the same file.
    ///
    /// # Errors
    ///
    /// An error message in one line that names the file.
    pub fn read(path: &Path) -> Result<Baseline, String> {
        Ok(Baseline { path: path.to_owned(), sweeps: read(&[path])? })
    }

    /// Compares new results with the earlier ones.
    pub fn diff(&self, sweeps: &[Sweep]) -> BaselineDiff {
        let comparison = compare(&self.sweeps, sweeps);
        BaselineDiff {
            text: changes::text(&comparison, &input::name(&self.path)),
            is_worse: comparison.changes.iter().any(|change| change.is_worse()),
        }
    }
}

/// Reads the results from all files, and groups them by config.
///
/// # Errors
///
/// An error message in one line that names the file.
pub fn read(files: &[impl AsRef<Path>]) -> Result<Vec<Sweep>, String> {
    let mut played = RunResults::default();
    for path in files {
        let path = path.as_ref();
        played.read(input::open(path)?).map_err(|what| format!("{}: {what}", input::name(path)))?;
    }
    Ok(played.sweeps)
}
