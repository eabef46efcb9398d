//! Reads the `--json` files of earlier runs, either to compare them with new results (`--baseline`) or to combine
//! several files (`--merge`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::input;
use crate::show::changes;
use crate::trace::run_results::{RunResults, VerdictVersions};
use crate::verdict::comparison::compare_across_rules;
use crate::verdict::samples::Sweep;
use crate::verdict::scoring::VERDICT_VERSION;

/// Earlier results, and the file from which they were read.
#[derive(Debug)]
pub(crate) struct Baseline {
    path: PathBuf,
    earlier: RunResults,
    /// The rules by which the new results were judged, if they too were read from files.
    versions_now: VerdictVersions,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BaselineDiff {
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
    pub(crate) fn read(path: &Path) -> Result<Baseline, String> {
        Ok(Baseline { path: path.to_owned(), earlier: read_results(&[path])?, versions_now: VerdictVersions::new() })
    }

    /// Prepares a comparison with stored results, which were judged by these versions of the rules.
    pub(super) fn for_stored(self, versions_now: VerdictVersions) -> Baseline {
        Baseline { versions_now, ..self }
    }

    /// Whether the earlier and the new runs of a config were not all judged by the same rules.
    fn is_judged_differently(&self, config: &str) -> bool {
        let current = BTreeSet::from([VERDICT_VERSION]);
        let now = self.versions_now.get(config).unwrap_or(&current);
        self.earlier.versions.get(config).is_some_and(|before| before.union(now).count() > 1)
    }

    /// Compares new results with the earlier ones.
    pub(crate) fn diff(&self, sweeps: &[Sweep]) -> BaselineDiff {
        let configs = sweeps.iter().map(|sweep| sweep.config.clone());
        let differing: Vec<String> = configs.filter(|config| self.is_judged_differently(config)).collect();
        let comparison = compare_across_rules(&self.earlier.sweeps, sweeps, &differing);
        BaselineDiff {
            text: changes::text(&comparison, &input::name(&self.path)) + &changes::judged_differently(&differing),
            is_worse: comparison.changes.iter().any(|change| change.is_worse()),
        }
    }
}

/// Reads the results from all files, and groups them by config. An error names the file.
pub(super) fn read_results(files: &[impl AsRef<Path>]) -> Result<RunResults, String> {
    let mut played = RunResults::default();
    for path in files {
        let path = path.as_ref();
        played.read(input::open(path)?).map_err(|what| format!("{}: {what}", input::name(path)))?;
    }
    Ok(played)
}
