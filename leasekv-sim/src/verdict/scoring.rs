//! Grades a run: pass or fail, plus a grade for each metric. The rules come from the university course CS 3700.
//!
//! The verdict must depend only on the config, the draw of requests, and the run's `Counters` and `Evidence`.

use super::causes::plural;
use super::draw::Draw;
use crate::config::Config;
use crate::record::run_data::Evidence;
use crate::record::stats::Counters;

/// The version of the rules, as stored with results. In version 1, which results do not name, gets that had to become
/// puts counted only if a put went unanswered.
pub(crate) const VERDICT_VERSION: u32 = 2;
/// The beginning of the error that is excused.
pub(crate) const UNPASSABLE: &str = "no replica can pass this draw";
/// Ends a list of incorrect messages that is not complete.
pub(crate) const MORE_INCORRECT: &str = "  and more like these";

/// The grade that a run earns for one metric, such as latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// Extra credit: the value is strictly below the lowest of the metric's three thresholds.
    Bonus = 0,
    /// Full credit: the metric is strictly below the second of its three thresholds.
    Full = 1,
    /// Partial credit: the metric is strictly below the highest of its three thresholds.
    Partial = 2,
    /// No credit: the metric has missed all three thresholds, or was not graded.
    None = 3,
}

impl Tier {
    /// The grade as a number, from 0 for the best to 3 for the worst.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// The grade's name as shown to the user. The wording is that of the CS 3700 course's simulator.
    pub fn title(self) -> &'static str {
        match self {
            Tier::Bonus => "Bonus!",
            Tier::Full => "Full credit",
            Tier::Partial => "Partial credit",
            Tier::None => "No credit",
        }
    }

    /// Grades a metric's value against its thresholds. A missing value gets [`Tier::None`].
    pub fn of(value: Option<f64>, thresholds: [f64; 3]) -> Tier {
        let Some(value) = value else {
            return Tier::None;
        };
        let [bonus, full, partial] = thresholds;
        if value < bonus {
            Tier::Bonus
        } else if value < full {
            Tier::Full
        } else if value < partial {
            Tier::Partial
        } else {
            Tier::None
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    /// The errors of the run. A run without errors has passed.
    pub errors: Vec<String>,
    /// The metrics' values, in the order of [`Metric::ALL`](crate::config::Metric::ALL). The latency is `None` if no
    /// request was answered.
    pub values: [Option<f64>; 4],
    /// Each metric's grade. All are [`Tier::None`] if the run has failed, unless it is excused.
    pub tiers: [Tier; 4],
    /// For each metric, the grade that an ideal implementation would have earned in this run.
    pub reachable: [Tier; 4],
}

/// Returns the distance between the earned grade `tier` and the best possible grade `reachable`. For example, `Partial`
/// is 2 grades below `Bonus`.
///
/// # Panics
///
/// If `tier` is better than `reachable`, which means that `reachable` was miscalculated.
pub(crate) fn lost_tiers(tier: Tier, reachable: Tier) -> u8 {
    assert!(tier >= reachable, "{tier:?} is better than the best reachable tier, {reachable:?}");
    tier.number() - reachable.number()
}

impl Verdict {
    pub fn passed(&self) -> bool {
        self.errors.is_empty()
    }

    /// Whether the only error is one that no replica could have avoided.
    pub(super) fn is_excused(&self, counters: &Counters, draw: Draw) -> bool {
        self.errors.len() == 1 && draw.has_failed(counters)
    }

    /// Gives the run the tiers that its metrics have reached, in spite of its errors.
    pub(super) fn grant_tiers(&mut self, config: &Config) {
        self.tiers = std::array::from_fn(|index| Tier::of(self.values[index], config.benchmarks[index]));
    }

    /// Adds the error of the rule on gets that had to become puts, if the run breaks it. `draw` is `None` if it is not
    /// known.
    pub(super) fn with_rule_on_gets(mut self, config: &Config, counters: &Counters, draw: Option<Draw>) -> Verdict {
        let (replaced, planned) = (counters.failed_to_generate_get, counters.generated_get);
        let fraction = config.maximum_get_generation_fail_fraction;
        if replaced as f64 <= planned as f64 * fraction {
            return self;
        }
        let limit = format!("the limit is {} of the {planned} gets planned", percent(fraction));
        self.errors.push(match draw.filter(|draw| draw.is_unpassable()) {
            Some(Draw { forced, .. }) => format!(
                "{UNPASSABLE}: {} {} with a get, which has to become a put because nothing is stored yet; {limit}",
                plural(forced, "client"),
                if forced == 1 { "begins" } else { "begin" },
            ),
            None => {
                format!("{replaced} gets had to become puts, because their clients had stored nothing yet: {limit}")
            }
        });
        self.tiers = [Tier::None; 4];
        self
    }
}

#[cfg(test)]
pub(crate) fn judge(config: &Config, counters: &Counters, evidence: &Evidence) -> Verdict {
    judge_by_other_rules(config, counters, evidence).with_rule_on_gets(config, counters, None)
}

/// The metric `failures`: answers with `fail`, and attempts without an answer.
pub(crate) fn failure_count(counters: &Counters, evidence: &Evidence) -> u64 {
    counters.get_failures + counters.put_failures + evidence.unanswered_get + evidence.unanswered_put
}

/// Judges a run by all rules but the one on gets that had to become puts.
pub(super) fn judge_by_other_rules(config: &Config, counters: &Counters, evidence: &Evidence) -> Verdict {
    let failures = failure_count(counters, evidence);
    let median = crate::record::stats::median(&counters.answer_latencies);
    let values = [
        Some(counters.total_msgs as f64),
        Some(failures as f64),
        Some(counters.duplicates as f64),
        median.map(|time| time.as_secs_f64()),
    ];
    let errors = errors(config, counters, evidence);
    let mut verdict =
        Verdict { errors, values, tiers: [Tier::None; 4], reachable: reachable(config, counters, evidence) };
    if verdict.passed() {
        verdict.grant_tiers(config);
    }
    verdict
}

/// Returns the grades that ideal replicas would have earned in this run, or all `Tier::None` if even they would fail.
/// Ideal replicas never answer twice, cause no avoidable failures, and send only the minimum number of messages that a
/// run needs to pass.
fn reachable(config: &Config, counters: &Counters, evidence: &Evidence) -> [Tier; 4] {
    let least = min_messages(config).ceil();
    let best = Counters {
        total_msgs: least as u64,
        generated_get: counters.generated_get,
        generated_put: counters.generated_put,
        ..Counters::default()
    };
    let stored = Evidence { any_put_acknowledged: true, has_leader: true, ..Evidence::default() };
    if !errors(config, &best, &stored).is_empty() {
        return [Tier::None; 4];
    }
    let values = [least, evidence.doomed as f64, 0.0, 0.0];
    std::array::from_fn(|index| Tier::of(Some(values[index]), config.benchmarks[index]))
}

/// The minimum number of messages that the replicas must exchange for the run to pass: one for each replica and each
/// expected put, less the share that batching is allowed to save.
pub(super) fn min_messages(config: &Config) -> f64 {
    f64::from(config.requests)
        * config.replicas as f64
        * (1.0 - config.mix)
        * (1.0 - config.maximum_appends_batched_fraction)
}

pub(crate) fn incorrect_count(counters: &Counters) -> String {
    format!("{} incorrect messages or values", counters.incorrect)
}

fn errors(config: &Config, counters: &Counters, evidence: &Evidence) -> Vec<String> {
    let mut errors = evidence.deaths.clone();
    if counters.incorrect > 0 {
        errors.push(incorrect_count(counters) + ":");
        errors.extend(evidence.incorrect.iter().map(|text| format!("  {text}")));
        if counters.incorrect > evidence.incorrect.len() as u64 {
            errors.push(MORE_INCORRECT.to_owned());
        }
    }
    if config.requests == 0 {
        if !evidence.has_leader {
            errors.push("nobody leads: no replica named a leader in its messages".to_owned());
        }
    } else if !evidence.any_put_acknowledged {
        errors.push("no state was stored: no put was answered with ok".to_owned());
    }
    // If a replica has died, that explains why the run ended early, and no other error is needed.
    if evidence.unsent > 0 && evidence.deaths.is_empty() {
        errors.push(format!(
            "the run was cut off: {} of the {} requests were never made",
            evidence.unsent, config.requests
        ));
    }
    // `excess` explains how `number` can be larger than `of`.
    let mut at_most = |what: &str, number: u64, of: u64, fraction: f64, made: &str, excess: &str| {
        if number as f64 > of as f64 * fraction {
            let most = percent(fraction);
            let excess = if number > of { excess } else { "" };
            errors.push(format!("{number} {what}: the limit is {most} of the {of} {made}{excess}"));
        }
    };
    at_most(
        "gets unanswered",
        evidence.unanswered_get,
        counters.generated_get,
        config.maximum_get_fail_fraction,
        "gets planned",
        " (every attempt counts)",
    );
    at_most(
        "puts unanswered",
        evidence.unanswered_put,
        counters.generated_put,
        config.maximum_put_fail_fraction,
        "puts planned",
        " (every attempt counts, also for gets that had to become puts)",
    );
    let min_messages = min_messages(config);
    if evidence.any_put_acknowledged && (counters.total_msgs as f64) < min_messages {
        errors.push(format!(
            "{} messages between replicas: replication takes at least {}",
            counters.total_msgs,
            // Round up, because the number of messages is an integer.
            min_messages.ceil()
        ));
    }
    errors
}

/// Formats a fraction in per cent, with one decimal if needed.
pub(crate) fn percent(fraction: f64) -> String {
    format!("{}%", (fraction * 1000.0).round() / 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;
    use serde_json::json;
    use std::time::Duration;

    /// A test fixture: a run with 5 gets, 5 puts and just enough messages to pass.
    fn flawless() -> (Config, Counters, Evidence) {
        let config = config(json!({"mix": 0.5, "tests": {
            "maximum_get_fail_fraction": 0.2, "maximum_put_fail_fraction": 0.4,
            "benchmarks": {"total_msgs": [13, 20, 30]}
        }}));
        let counters = Counters {
            total_msgs: 13,
            generated_get: 5,
            generated_put: 5,
            answer_latencies: vec![Duration::from_millis(1)],
            ..Counters::default()
        };
        let evidence = Evidence { any_put_acknowledged: true, ..Evidence::default() };
        (config, counters, evidence)
    }

    #[test]
    fn without_requests_it_is_enough_that_somebody_leads() {
        let config = config(json!({"requests": 0}));
        let errors = |has_leader| {
            let evidence = Evidence { has_leader, ..Evidence::default() };
            judge(&config, &Counters::default(), &evidence).errors
        };
        assert_eq!(errors(true), [""; 0]);
        assert_eq!(errors(false), ["nobody leads: no replica named a leader in its messages"]);
    }

    fn error_of(change: impl Fn(&mut Counters, &mut Evidence)) -> String {
        let (config, mut counters, mut evidence) = flawless();
        change(&mut counters, &mut evidence);
        let verdict = judge(&config, &counters, &evidence);
        assert_eq!(verdict.passed(), verdict.errors.is_empty());
        if !verdict.passed() {
            assert_eq!(verdict.tiers, [Tier::None; 4], "performance needs correctness");
        }
        verdict.errors.join("\n")
    }

    #[test]
    fn a_value_is_judged_strictly_below_each_threshold() {
        let tier = |value| Tier::of(Some(value), [1.0, 2.0, 5.0]).number();
        assert_eq!([0.0, 0.9, 1.0, 1.9, 2.0, 4.9, 5.0].map(tier), [0, 0, 1, 1, 2, 2, 3]);
        assert_eq!(Tier::of(Some(0.0), [0.0, 1.0, 2.0]), Tier::Full, "a bonus out of reach");
        assert_eq!(Tier::of(None, [1.0, 2.0, 3.0]), Tier::None);
    }

    #[test]
    fn a_run_that_keeps_every_rule_passes_with_its_tiers() {
        let (config, counters, evidence) = flawless();
        let verdict = judge(&config, &counters, &evidence);
        assert_eq!(verdict.errors, Vec::<String>::new());
        assert_eq!(verdict.values, [Some(13.0), Some(0.0), Some(0.0), Some(0.001)]);
        assert_eq!(verdict.tiers, [Tier::Full; 4]);
    }

    #[test]
    fn each_rule_of_correctness_fails_just_beyond_its_limit() {
        assert!(error_of(|counters, _| counters.incorrect = 1).contains("1 incorrect"));
        assert!(error_of(|_, evidence| evidence.deaths = vec!["died".into()]).contains("died"));
        assert!(error_of(|_, evidence| evidence.any_put_acknowledged = false).contains("no state"));
        // With 5 gets and 5 puts, the limits are:
        // - at most 1 unanswered get (0.2 × 5)
        // - at most 2 unanswered puts (0.4 × 5)
        // - no get replaced by a put for lack of a key to read (0.1 × 5, rounded down)
        // - at least 12.5 messages (5 puts × 5 replicas, halved because puts may be batched)
        assert_eq!(error_of(|_, evidence| evidence.unanswered_get = 1), "");
        assert!(error_of(|_, evidence| evidence.unanswered_get = 2).contains("the limit is 20% of"));
        assert_eq!(error_of(|_, evidence| evidence.unanswered_put = 2), "");
        assert!(error_of(|_, evidence| evidence.unanswered_put = 3).contains("3 puts unanswered"));
        assert_eq!(
            error_of(|_, evidence| evidence.unanswered_put = 6),
            "6 puts unanswered: the limit is 40% of the 5 puts planned (every attempt counts, also for gets that had to become puts)"
        );
        assert_eq!(
            error_of(|counters, _| counters.failed_to_generate_get = 1),
            "1 gets had to become puts, because their clients had stored nothing yet: the limit is 10% of the 5 gets planned"
        );
        let ten = |counters: &mut Counters, _: &mut Evidence| {
            counters.generated_get = 10;
            counters.failed_to_generate_get = 1;
        };
        assert_eq!(error_of(ten), "");
        assert_eq!(error_of(|counters, _| counters.total_msgs = 13), "");
        assert!(error_of(|counters, _| counters.total_msgs = 12).contains("at least 13"));
    }

    #[test]
    fn what_could_be_had_leaves_out_the_doomed_and_what_the_clients_drew() {
        let (mut config, mut counters, mut evidence) = flawless();
        config.benchmarks[1] = [1.0, 2.0, 10.0];
        let reachable =
            |counters: &Counters, evidence: &Evidence| judge(&config, counters, evidence).reachable.map(Tier::number);
        // The bonus grade is out of reach: it requires fewer than 13 messages, but a run needs at least 13 to pass.
        assert_eq!(reachable(&counters, &evidence)[0], 1);
        for (doomed, best) in [(0, 0), (1, 1), (2, 2), (10, 3)] {
            evidence.doomed = doomed;
            assert_eq!(reachable(&counters, &evidence)[1], best, "{doomed} doomed");
        }
        counters.total_msgs = 0;
        assert_eq!(reachable(&counters, &evidence)[0], 1, "whatever was reached");
        assert_eq!(lost_tiers(Tier::None, Tier::None), 0);
        assert_eq!(lost_tiers(Tier::Partial, Tier::Bonus), 2);
    }

    #[test]
    fn failures_are_fail_answers_and_unanswered_attempts() {
        let (config, mut counters, mut evidence) = flawless();
        counters.get_failures = 1;
        counters.put_failures = 2;
        evidence.unanswered_get = 1;
        evidence.unanswered_put = 2;
        assert_eq!(judge(&config, &counters, &evidence).values[1], Some(6.0));
    }
}
