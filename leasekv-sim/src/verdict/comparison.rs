//! Compares runs with earlier runs of the same configs, and finds the metrics that have become better or worse.
//!
//! A change is reported only if it passes two tests:
//! - It is statistically significant. [`SIGNIFICANCE_LEVEL`] is the significance level for all comparisons together.
//! - The mean has moved by a minimum percentage. Otherwise, with enough runs, even tiny changes would be reported.
//!
//! This module must not depend on where the runs come from.

use std::collections::HashMap;
use std::time::Duration;

use super::noise::{self, TestResult};
use super::samples::{Sample, Sweep};
use super::scoring;

/// The overall significance level: the accepted risk of reporting noise as a change. It is divided evenly among all
/// compared metrics (Bonferroni correction).
pub(crate) const SIGNIFICANCE_LEVEL: f64 = 0.01;
/// A metric's mean must change by at least this fraction to be reported.
const MIN_EFFECT: f64 = 0.01;
/// A latency measured in real time must change by at least this fraction to be reported. The threshold is high because
/// such latencies vary with the machine's load.
const MIN_REAL_TIME_EFFECT: f64 = 0.10;

/// The metrics to compare, each as (name, whether it is a time, how to read it from a run). Lower values are better.
const METRICS: [(&str, bool, MetricFn); 9] = [
    ("failed runs", false, |it| Some(f64::from(u8::from(it.has_failed())))),
    ("lost tiers", false, |it| Some(lost_tiers(it))),
    ("messages", false, |it| it.values[0]),
    ("failures", false, |it| it.values[1]),
    ("duplicates", false, |it| it.values[2]),
    ("median latency (ms)", true, |it| Some(it.values[3]? * 1e3)),
    ("request p99 (ms)", true, |it| Some(ms(it.request_latency?[1]))),
    ("longest request (ms)", true, |it| Some(ms(it.request_latency?[2]))),
    ("longest outage (ms)", true, |it| it.outages.iter().max().copied().map(ms)),
];

/// Replaces the first two of [`METRICS`] if the runs were judged by different rules. Failed runs cannot be compared
/// then, and neither can the tiers that they have lost by failing.
const ACROSS_RULES: [(&str, bool, MetricFn); 1] =
    [("lost tiers", false, |it| (!it.has_failed()).then(|| lost_tiers(it)))];

/// Extracts a metric's value from a run.
type MetricFn = fn(&Sample) -> Option<f64>;

/// A change in a metric that is both statistically significant and large enough to report.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Change {
    /// The config's name.
    pub config: String,
    /// The metric's name, with its unit.
    pub metric: &'static str,
    /// The number of earlier runs and the number of new runs that were compared.
    pub runs: [usize; 2],
    /// Whether the comparison paired each new run with the earlier run of the same seed.
    pub is_paired: bool,
    /// The metric's mean in the earlier runs, and its mean in the new runs.
    pub means: [f64; 2],
    /// The p-value: the probability of a difference at least this large if nothing has really changed.
    pub p: f64,
}

impl Change {
    /// Whether the metric has become worse.
    pub(crate) fn is_worse(&self) -> bool {
        self.means[1] > self.means[0]
    }
}

/// The result of comparing new runs with earlier ones.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Comparison {
    /// The significant changes, ordered by config and then by metric.
    pub changes: Vec<Change>,
    /// The number of comparisons that were made. Each compares one metric of one config.
    pub compared: usize,
    /// The configs that have no earlier runs to compare with.
    pub without_baseline: Vec<String>,
    /// The configs whose latencies were not compared, because the earlier and the new runs differ in their clock (real
    /// or virtual) or in how many ran in parallel.
    pub without_latencies: Vec<String>,
    /// The configs that have too few runs to show a significant change, and how many runs each would need.
    pub too_few_runs: Option<(Vec<String>, usize)>,
}

#[cfg(test)]
pub(crate) fn compare(before: &[Sweep], now: &[Sweep]) -> Comparison {
    compare_across_rules(before, now, &[])
}

/// Compares the runs in `now` with those in `before`, config by config. If `before` has all the seeds of `now`, or vice
/// versa, runs with the same seed are compared in pairs.
/// `judged_differently` names the configs whose runs were not all judged by the same rules.
pub(crate) fn compare_across_rules(before: &[Sweep], now: &[Sweep], judged_differently: &[String]) -> Comparison {
    let mut result = Comparison::default();
    let mut found: Vec<Change> = Vec::new();
    let mut run_counts: Vec<(String, usize)> = Vec::new();
    for sweep in now {
        let Some(earlier) = before.iter().find(|it| it.config == sweep.config) else {
            result.without_baseline.push(sweep.config.clone());
            continue;
        };
        let has_times = earlier.run_mode == sweep.run_mode;
        if !has_times {
            result.without_latencies.push(sweep.config.clone());
        }
        let pairs = pairs(&earlier.samples, &sweep.samples);
        let fewest = earlier.samples.len().min(sweep.samples.len());
        run_counts.push((sweep.config.clone(), fewest));
        let (verdicts, measured) = METRICS.split_at(2);
        let verdicts = if judged_differently.contains(&sweep.config) { &ACROSS_RULES } else { verdicts };
        for &(metric, is_time, value) in verdicts.iter().chain(measured) {
            if is_time && !has_times {
                continue;
            }
            let change = change(earlier, sweep, pairs.as_deref(), value);
            let Some((runs, means, difference)) = change else {
                continue;
            };
            result.compared += 1;
            let least = match is_time && !sweep.run_mode.is_virtual {
                true => MIN_REAL_TIME_EFFECT,
                false => MIN_EFFECT,
            };
            let [was, is] = means;
            let is_large = (is - was).abs() >= least * was.abs() && is != was;
            // The significance test uses ranks, so it can find a decrease while a few outliers raise the mean. Report a
            // change only if the test and the mean agree on the direction.
            if is_large && difference.increased == (is > was) {
                found.push(Change {
                    config: sweep.config.clone(),
                    metric,
                    runs,
                    is_paired: pairs.is_some(),
                    means,
                    p: difference.p,
                });
            }
        }
    }
    let level = SIGNIFICANCE_LEVEL / result.compared.max(1) as f64;
    found.retain(|change| change.p < level);
    result.changes = found;
    let needed = noise::pairs_needed(level);
    // Warn about configs that have too few runs to show a change reliably, unless a change was found anyway.
    let has_changed = |config: &String| result.changes.iter().any(|it| it.config == *config);
    run_counts.retain(|(config, runs)| *runs < needed && !has_changed(config));
    if !run_counts.is_empty() {
        let configs = run_counts.into_iter().map(|(config, _)| config).collect();
        result.too_few_runs = Some((configs, needed));
    }
    result
}

/// Pairs the runs with the same seed. Returns `None` if a run in the smaller list has no partner, or if a list repeats
/// a seed.
fn pairs<'s>(before: &'s [Sample], now: &'s [Sample]) -> Option<Vec<(&'s Sample, &'s Sample)>> {
    let by_seed: HashMap<u64, &Sample> = before.iter().map(|it| (it.seed, it)).collect();
    let pair = |it: &'s Sample| Some((*by_seed.get(&it.seed)?, it));
    let pairs: Vec<_> = now.iter().filter_map(pair).collect();
    let seeds: std::collections::HashSet<u64> = now.iter().map(|it| it.seed).collect();
    let is_each_once = by_seed.len() == before.len() && seeds.len() == now.len();
    (is_each_once && pairs.len() == before.len().min(now.len())).then_some(pairs)
}

/// Compares one metric between `before` and `now`, skipping runs that lack the metric. Returns the sample sizes, the
/// means and the result of the significance test, or `None` if either sample is empty.
fn change(
    before: &Sweep,
    now: &Sweep,
    pairs: Option<&[(&Sample, &Sample)]>,
    value: MetricFn,
) -> Option<([usize; 2], [f64; 2], TestResult)> {
    let (was, is, difference) = match pairs {
        Some(pairs) => {
            let both = |(was, is): &(&Sample, &Sample)| value(was).zip(value(is));
            let both: Vec<(f64, f64)> = pairs.iter().filter_map(both).collect();
            let difference = noise::signed_rank_test(&both);
            let (was, is): (Vec<f64>, Vec<f64>) = both.into_iter().unzip();
            (was, is, difference)
        }
        None => {
            let values = |sweep: &Sweep| sweep.samples.iter().filter_map(value).collect();
            let (was, is): (Vec<f64>, Vec<f64>) = (values(before), values(now));
            let difference = noise::rank_sum_test(&was, &is);
            (was, is, difference)
        }
    };
    if was.is_empty() || is.is_empty() {
        return None;
    }
    let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len() as f64;
    Some(([was.len(), is.len()], [mean(&was), mean(&is)], difference))
}

/// Returns how far a run's grades fall short of the best possible ones, in steps on the scale `bonus`, `full`,
/// `partial`, `none`. The steps are summed over messages, failures and duplicates. Latency is compared separately.
fn lost_tiers(sample: &Sample) -> f64 {
    let pairs = sample.tiers.iter().zip(sample.reachable).take(3);
    let lost = pairs.map(|(tier, best)| scoring::lost_tiers(*tier, best));
    lost.map(f64::from).sum()
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;
    use crate::verdict::samples::RunMode;
    use serde_json::json;

    /// Creates one fake run per seed. `messages` maps the seed to the run's message count. `latency_ms` is the median
    /// latency in milliseconds.
    fn sweep(seeds: std::ops::Range<u64>, messages: impl Fn(u64) -> f64, latency_ms: f64) -> Sweep {
        let way = RunMode { is_virtual: false, jobs: 1 };
        let sample = |seed: u64| Sample {
            values: [Some(messages(seed)), Some(0.0), Some(0.0), Some(0.001 * latency_ms)],
            passed: true,
            violation: None,
            ..Sample::of_panic(seed, String::new())
        };
        Sweep { samples: seeds.map(sample).collect(), ..Sweep::new(&config(json!({})), "./run f".to_owned(), way) }
    }

    /// Returns a fake message count that varies widely with the seed, as in real runs.
    fn spread(seed: u64) -> f64 {
        1000.0 + (seed * 7919 % 500) as f64
    }

    #[test]
    fn the_same_runs_and_other_seeds_of_them_are_no_change() {
        let before = [sweep(0..40, spread, 1.0)];
        assert_eq!(compare(&before, &before).changes, []);
        let others = compare(&before, &[sweep(40..80, spread, 1.0)]);
        assert_eq!(others.changes, []);
        assert_eq!((others.compared, others.too_few_runs), (6, None));
    }

    #[test]
    fn with_the_same_seeds_a_small_change_shows_and_its_direction_decides() {
        let before = [sweep(0..40, spread, 1.0)];
        let more = |seed| spread(seed) + 30.0 + (seed % 3) as f64;
        for (now, worse) in [(sweep(0..40, more, 1.0), true)]
            .into_iter()
            .chain([(sweep(0..40, |seed| 2.0 * spread(seed) - more(seed), 1.0), false)])
        {
            let found = compare(&before, &[now]);
            let [change] = &found.changes[..] else { panic!("{found:?}") };
            assert!(change.is_paired && change.metric == "messages");
            assert_eq!(change.is_worse(), worse);
        }
        // With different seeds, runs cannot be paired, and the 30 extra messages disappear in the noise.
        let apart = compare(&before, &[sweep(100..140, more, 1.0)]);
        assert_eq!(apart.changes, []);
    }

    #[test]
    fn a_sure_change_that_is_too_small_does_not_count() {
        let before = [sweep(0..40, spread, 1.0)];
        let barely = sweep(0..40, |seed| spread(seed) + 2.0, 1.0);
        assert_eq!(compare(&before, &[barely]).changes, []);
        // For latencies in real time, a slowdown of 5 % is ignored, and one of 20 % is reported.
        assert_eq!(compare(&before, &[sweep(0..40, spread, 1.05)]).changes, []);
        let slow = sweep(0..40, spread, 1.2);
        let found = compare(&before, std::slice::from_ref(&slow));
        assert_eq!(found.changes[0].metric, "median latency (ms)");
        let crowded = Sweep { run_mode: RunMode { is_virtual: false, jobs: 8 }, ..slow };
        let found = compare(&before, &[crowded]);
        assert_eq!((found.changes.len(), found.without_latencies.len()), (0, 1));
    }

    #[test]
    fn few_runs_that_show_a_change_are_not_called_too_few() {
        let before = [sweep(0..8, spread, 1.0)];
        let found = compare(&before, &[sweep(100..160, |seed| 9.0 * spread(seed), 1.0)]);
        assert_eq!((found.changes.len(), found.too_few_runs), (1, None));
    }

    #[test]
    fn too_few_runs_and_unknown_configs_are_told() {
        let before = [sweep(0..5, spread, 1.0)];
        let found = compare(&before, &[sweep(0..5, |seed| 9.0 * spread(seed), 1.0)]);
        assert_eq!(found.changes, []);
        assert!(found.too_few_runs.is_some_and(|(_, needed)| needed > 5));
        let mut other = sweep(0..5, spread, 1.0);
        other.config = "other".to_owned();
        assert_eq!(compare(&before, &[other]).without_baseline, ["other"]);
    }
}
