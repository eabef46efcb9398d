//! Builds the JSON data for the index of a suite's pages. `assets/index.js` reads the data.

use serde_json::{Map, Value, json};

use super::sweep::why;
use crate::config::Metric;
use crate::verdict::samples::Sample;

/// A test in the index.
#[derive(Debug)]
pub(crate) struct IndexEntry<'a> {
    pub name: &'a str,
    /// The file name of the test's page, which is in the folder of the index. `None` if this command has not written it.
    pub page: Option<&'a str>,
    /// `None` if the test was interrupted, or has not begun.
    pub result: Option<&'a Sample>,
}

/// `program` describes the replica. `at_a_time` is the number of runs that have shared the machine.
pub(super) fn to_json(tests: &[IndexEntry<'_>], program: &str, at_a_time: usize) -> String {
    let test = |it: &IndexEntry<'_>| json!({"name": it.name, "page": it.page, "result": it.result.map(result)});
    let tests: Vec<Value> = tests.iter().map(test).collect();
    json!({"program": program, "at_a_time": at_a_time, "tests": tests}).to_string()
}

fn result(run: &Sample) -> Value {
    let by_metric = |values: [Value; 4]| -> Map<String, Value> {
        Metric::ALL.iter().map(|metric| metric.name().to_owned()).zip(values).collect()
    };
    let has_failed = run.has_failed() || run.violation.is_some();
    json!({
        // A text, because JavaScript rounds numbers above 2^53.
        "seed": run.seed.to_string(),
        "passed": run.passed && !has_failed,
        "excused": run.is_excused(),
        "violated": run.violation.is_some(),
        "incomplete": run.incomplete,
        "metrics": by_metric(run.values.map(Value::from)),
        "tiers": by_metric(run.tiers.map(|tier| tier.number().into())),
        "skipped": run.skipped_fault,
        "why": has_failed.then(|| why(run)),
    })
}
