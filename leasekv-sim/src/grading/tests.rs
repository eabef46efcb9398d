//! Test fixtures: example run results for the grading tests.

use crate::show::golden;
use crate::verdict::samples::{RunMode, Sample, Sweep};

/// Example results for two configs: `crash-3` passes both of its runs, and `put` passes two of three.
pub(super) fn examples() -> Vec<Sweep> {
    let report = golden::report();
    let way = RunMode { is_virtual: true, jobs: 1 };
    let sweep = |config: &str, passed: &[bool]| Sweep {
        config: config.to_owned(),
        samples: (passed.iter().zip(5..))
            .map(|(&passed, seed)| Sample {
                seed,
                passed,
                incomplete: false,
                main_cause: "replica 0001 said \u{1b}[31m<b>\"no\"</b> & left]]>".to_owned(),
                violation: None,
                values: [Some(7.0), Some(0.0), Some(0.0), Some(0.0005)],
                ..Sample::of(&report, None)
            })
            .collect(),
        ..Sweep::new(&report.config, format!("./run {config} --virtual"), way)
    };
    vec![sweep("crash-3", &[true, true]), sweep("put", &[true, false, true])]
}
