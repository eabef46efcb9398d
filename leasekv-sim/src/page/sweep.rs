//! Builds the JSON data for the HTML report on a batch of runs. `assets/sweep.js` reads the data.

use serde_json::{Value, json};

use crate::config::Metric;
use crate::verdict::samples::{Sample, Sweep};

/// The maximum number of data points per metric in the HTML report. A longer series is sorted and then sampled evenly,
/// keeping its minimum and maximum.
const MAX_VALUES: usize = 2_000;
/// The number of worst seeds that are listed for each metric.
const WORST_SEEDS: usize = 5;
const MAX_FAILURES: usize = 50;
/// The longest description of a failure, in characters.
const MAX_FAILURE_CHARACTERS: usize = 2_000;

/// Converts the results of a batch of runs to JSON. `planned` is the number of runs that were requested.
pub(super) fn to_json(sweeps: &[Sweep], planned: u64) -> String {
    let sweeps: Vec<Value> = sweeps.iter().map(sweep).collect();
    json!({ "planned": planned, "sweeps": sweeps }).to_string()
}

fn sweep(sweep: &Sweep) -> Value {
    let command = |seed: u64| format!("{} --seed {seed} --report report.html", sweep.command);
    let mut metrics: Vec<Value> = Vec::new();
    for (index, metric) in Metric::ALL.into_iter().enumerate() {
        let (unit, scale) = match metric {
            Metric::MedianLatency => ("ms", 1e3),
            _ => ("", 1.0),
        };
        let value = |sample: &Sample| sample.values[index].map(|value| value * scale);
        let thresholds = sweep.benchmarks[index].map(|threshold| threshold * scale);
        metrics.push(json!({
            "name": metric.name(),
            "unit": unit,
            "thresholds": thresholds,
            "tiers": sweep.tiers(index),
            "values": distribution(sweep.samples.iter().filter_map(value).collect()),
            "worst": worst(sweep, value, command),
        }));
    }
    let ms = |time: std::time::Duration| time.as_secs_f64() * 1e3;
    let longest = |sample: &Sample| sample.request_latency.map(|[_, _, longest]| ms(longest));
    let outage = |sample: &Sample| sample.outages.iter().max().copied().map(ms);
    let outages = sweep.samples.iter().flat_map(|sample| &sample.outages);
    metrics.push(json!({
        "name": "longest request",
        "unit": "ms",
        "values": distribution(sweep.samples.iter().filter_map(longest).collect()),
        "worst": worst(sweep, longest, command),
    }));
    metrics.push(json!({
        "name": "outage after a kill",
        "unit": "ms",
        "values": distribution(outages.copied().map(ms).collect()),
        "worst": worst(sweep, outage, command),
    }));
    let failures: Vec<Value> = sweep
        .samples
        .iter()
        .filter_map(|sample| {
            let kind = match &sample.violation {
                Some(_) => "violation",
                None if sample.has_failed() => "failed",
                None => return None,
            };
            Some(json!({"seed": sample.seed, "kind": kind, "text": why(sample), "incomplete": sample.incomplete,
                "command": command(sample.seed)}))
        })
        .collect();
    let violations = sweep.violations().count();
    let excused = sweep.samples.iter().filter(|sample| sample.is_excused());
    let skipped = sweep
        .skipped_faults()
        .next()
        .map(|(seed, text)| json!({"runs": sweep.skipped_faults().count(), "seed": seed.to_string(), "text": text}));
    let seeds = || sweep.samples.iter().map(|sample| sample.seed);
    // Only the first failures are shown, so put the most serious kind first: correctness violations.
    let mut shown_failures = failures.clone();
    shown_failures.sort_by_key(|failure| failure["kind"] != "violation");
    shown_failures.truncate(MAX_FAILURES);
    json!({
        "config": sweep.config,
        "virtual": sweep.run_mode.is_virtual,
        "at_a_time": sweep.run_mode.jobs,
        "seeds": sweep.samples.len(),
        "first": seeds().min(),
        "last": seeds().max(),
        "passed": sweep.samples.iter().filter(|sample| sample.passed).count(),
        "excused": sweep.excused(),
        "excused_seeds": excused.take(MAX_FAILURES).map(|sample| sample.seed).collect::<Vec<_>>(),
        "incomplete": sweep.incomplete(),
        "skipped": skipped,
        "violations": violations,
        "failures": shown_failures,
        "failed": failures.len(),
        "metrics": metrics,
    })
}

/// Says why a run failed. A long text is cut, and ends with an ellipsis.
pub(super) fn why(sample: &Sample) -> String {
    let text = sample.why();
    match text.char_indices().nth(MAX_FAILURE_CHARACTERS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns the seeds of the runs in which a metric has the highest values.
fn worst(sweep: &Sweep, value: impl Fn(&Sample) -> Option<f64>, command: impl Fn(u64) -> String) -> Vec<Value> {
    let mut values: Vec<(f64, u64)> =
        sweep.samples.iter().filter_map(|sample| Some((value(sample)?, sample.seed))).collect();
    values.sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)));
    let worst = values.into_iter().take(WORST_SEEDS);
    worst.map(|(value, seed)| json!({"seed": seed, "value": value, "command": command(seed)})).collect()
}

/// Describes a distribution as JSON: the count, a sorted sample of the values, the median and the 99th percentile.
fn distribution(mut values: Vec<f64>) -> Value {
    values.sort_unstable_by(f64::total_cmp);
    let count = values.len();
    let at = |share: f64| {
        let rank = (share * count as f64).ceil() as usize;
        values.get(rank.saturating_sub(1)).copied()
    };
    let (median, p99) = (values.get(count / 2).copied(), at(0.99));
    let sorted: Vec<f64> = match count {
        0..=MAX_VALUES => values.clone(),
        _ => (0..MAX_VALUES).map(|position| values[position * (count - 1) / (MAX_VALUES - 1)]).collect(),
    };
    json!({"count": count, "sorted": sorted, "median": median, "p99": p99})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_value_is_explained_by_its_cause_and_a_broken_invariant_by_itself() {
        let sample = |violation: &str| Sample {
            violation: Some(violation.to_owned()),
            main_cause: "the cause".to_owned(),
            ..Sample::of_panic(1, String::new())
        };
        assert_eq!(sample("incorrect: expected a, got b").why(), "the cause");
        assert_eq!(sample("not linearizable:\nput a, get b").why(), "the cause");
        assert_eq!(sample("Log Matching at 1 s").why(), "Log Matching at 1 s");
    }

    #[test]
    fn a_reason_that_is_cut_says_so() {
        let sample = |length| Sample { violation: Some("é".repeat(length)), ..Sample::of_panic(1, String::new()) };
        assert_eq!(why(&sample(2_000)), "é".repeat(2_000));
        assert_eq!(why(&sample(2_001)), "é".repeat(2_000) + "…");
    }

    #[test]
    fn of_many_values_the_ends_stay() {
        let values = distribution((0..5_001).rev().map(f64::from).collect());
        let sorted = values["sorted"].as_array().unwrap();
        assert_eq!(sorted.len(), MAX_VALUES);
        assert_eq!((&sorted[0], sorted.last()), (&json!(0.0), Some(&json!(5000.0))));
        assert_eq!(values["median"], json!(2500.0));
        assert_eq!(values["p99"], json!(4950.0));
        assert_eq!(distribution(Vec::new())["median"], Value::Null);
    }
}
