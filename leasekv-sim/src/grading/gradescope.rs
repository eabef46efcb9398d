//! The file `results.json`, from which Gradescope reads the results of an autograder.
//!
//! A test's score is its points times the share of its runs that have passed or are excused. The points file can make
//! tiers, early acknowledgements and a cluster that never recovered count as well.

use std::time::Duration;

use serde_json::{Value, json};

use super::points::Points;
use super::{description, flaws, good_runs, is_good, rounded};
use crate::verdict::samples::Sweep;

/// Returns the contents of `results.json` for these results. `note` is shown above the tests; it may be empty.
///
/// # Errors
///
/// If `points` has no entry for a test.
pub(crate) fn results(sweeps: &[Sweep], points: &Points, took: Duration, note: &str) -> Result<String, String> {
    let mut total = 0.0;
    let mut tests: Vec<Value> = Vec::with_capacity(sweeps.len());
    for sweep in sweeps {
        let max_score = points.of(&sweep.config)?;
        let (good, all) = (good_runs(sweep), sweep.samples.len());
        let earned = sweep.samples.iter().fold(0.0, |sum, run| sum + points.share(run));
        let score = rounded(max_score * earned / all.max(1) as f64);
        let is_flawed = sweep.samples.iter().any(|run| points.flaw_factor(run) < 1.0);
        total += score;
        tests.push(json!({
            "name": sweep.config,
            "name_format": "text",
            "score": score,
            "max_score": max_score,
            "status": if good == all && all > 0 && !is_flawed { "passed" } else { "failed" },
            "output": description(sweep) + &tiers(sweep, points) + &flaws(sweep, points),
            "output_format": "text",
        }));
    }
    Ok(file(json!({
        "score": rounded(total),
        "execution_time": took.as_secs(),
        "output": note,
        "output_format": "text",
        "tests": tests,
    })))
}

/// Explains what tiers do to the points of the runs that have passed.
fn tiers(sweep: &Sweep, points: &Points) -> String {
    let good = sweep.samples.iter().filter(|run| is_good(run));
    let factors: Vec<f64> = good.filter_map(|run| points.tier_factor(run)).collect();
    if factors.is_empty() {
        return String::new();
    }
    let mean = rounded(factors.iter().sum::<f64>() / factors.len() as f64 * 100.0);
    format!("\nTiers count: on average, those of a run that passed are worth {mean} % of its points.\n")
}

/// Returns the contents of `results.json` for a submission that cannot be tested at all: a score of 0, and the reason.
pub(crate) fn refusal(why: &str) -> String {
    file(json!({"score": 0, "output": why, "output_format": "text"}))
}

fn file(object: Value) -> String {
    format!("{object:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grading::tests::examples;
    use crate::trace::without_source;
    use crate::verdict::recovery::DID_NOT_RECOVER;
    use crate::verdict::scoring::Tier;

    /// Grades two runs that have passed: one with each tier once, and one with full credit and an early answer.
    fn graded(rules: &str) -> Value {
        let mut sweeps = examples();
        let [mixed, early] = &mut sweeps[0].samples[..] else { panic!("two runs") };
        (mixed.tiers, mixed.early_answer) = ([Tier::Bonus, Tier::Full, Tier::Partial, Tier::None], None);
        (early.tiers, early.early_answer) = ([Tier::Full; 4], Some("too soon".to_owned()));
        let points = Points::read(format!(r#"{{"default": 10 {rules}}}"#).as_bytes()).unwrap();
        let text = results(&sweeps[..1], &points, Duration::ZERO, "").unwrap();
        serde_json::from_str::<Value>(&text).unwrap()["tests"][0].take()
    }

    #[test]
    fn tiers_and_early_acknowledgements_count_only_on_request() {
        let tiers = r#", "tiers": {"bonus": 1.1, "full": 1, "partial": 0.5, "none": 0"#;
        for (rules, score, status, said) in [
            (String::new(), 10.0, "passed", "2 of 2 runs passed."),
            (format!("{tiers}}}"), 8.25, "passed", "are worth 82.5 % of its points"),
            (format!(r#"{tiers}, "metrics": ["total_msgs"]}}"#), 10.5, "passed", "are worth 105 %"),
            (r#", "early_acknowledgements": 0"#.to_owned(), 5.0, "failed", "cost 100 % of the points of 1 run that"),
            (format!(r#"{tiers}}}, "early_acknowledgements": 0.5"#), 5.75, "failed", "\nSeed 6: too soon\nRepeat it: "),
        ] {
            let test = graded(&rules);
            assert_eq!((&test["score"], &test["status"]), (&json!(score), &json!(status)), "{rules}");
            assert!(test["output"].as_str().unwrap().contains(said), "{test}");
        }
    }

    #[test]
    fn flaws_are_shown_also_if_they_cost_nothing_and_an_excuse_does_not_hide_them() {
        let stuck = format!("{DID_NOT_RECOVER}: stuck");
        let mut sweeps = examples();
        let [passed, excused] = &mut sweeps[0].samples[..] else { panic!("two runs") };
        passed.no_recovery = Some(stuck.clone());
        passed.early_answer = Some("too soon".to_owned());
        (excused.passed, excused.has_excuse, excused.no_recovery) = (false, true, Some(stuck.clone()));
        for (rules, score, status, said) in [
            ("", 8.0, "passed", "never recovered, in 2 runs that passed. The course's rules allow it"),
            (r#", "no_recovery": 0.5"#, 4.0, "failed", "never recovered cost 50 % of the points of 2 runs"),
            (r#", "no_recovery": 0.5, "early_acknowledgements": 0.5"#, 3.0, "failed", "1 run excused"),
        ] {
            let points = Points::read(format!(r#"{{"default": 8 {rules}}}"#).as_bytes()).unwrap();
            let file: Value = serde_json::from_str(&results(&sweeps, &points, Duration::ZERO, "").unwrap()).unwrap();
            let test = &file["tests"][0];
            assert_eq!((&test["score"], &test["status"]), (&json!(score), &json!(status)), "{rules}");
            for part in [said, &format!("\nSeed 5: {stuck}\nRepeat it: "), "\nSeed 5: too soon\n"] {
                assert!(test["output"].as_str().unwrap().contains(part), "{part} in {test}");
            }
        }
    }

    #[test]
    fn a_failed_run_tells_once_that_the_cluster_never_recovered() {
        let stuck = format!("{DID_NOT_RECOVER}: stuck");
        for (main_cause, violation, said) in [
            ("a crash; seen: its source", None, format!("a crash\nAlso: {stuck}")),
            (stuck.as_str(), None, stuck.clone()),
            (stuck.as_str(), Some("a broken rule"), format!("a broken rule\nAlso: {stuck}")),
        ] {
            let mut sweeps = examples();
            let failed = &mut sweeps[1].samples[1];
            (failed.main_cause, failed.no_recovery) = (main_cause.to_owned(), Some(stuck.clone()));
            (failed.violation, failed.early_answer) = (violation.map(str::to_owned), Some("too soon".to_owned()));
            let file = results(&without_source::sweeps(&sweeps), &Points::default(), Duration::ZERO, "").unwrap();
            let output = serde_json::from_str::<Value>(&file).unwrap()["tests"][1]["output"].take();
            let said = format!("\nSeed 6: {said}\nAlso: too soon\nRepeat it: ");
            assert!(output.as_str().unwrap().contains(&said), "{said} in {output}");
        }
    }

    #[test]
    fn a_score_is_the_share_of_runs_that_passed() {
        let points = Points::read(br#"{"put": 10, "default": 2}"#).unwrap();
        let text = results(&examples(), &points, Duration::from_millis(7_900), "a note").unwrap();
        let file: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(file["score"], 8.67);
        assert_eq!(file["execution_time"], 7);
        assert_eq!(file["output"], "a note");
        let [crash, put] = &file["tests"].as_array().unwrap()[..] else { panic!("{text}") };
        assert_eq!(crash["name"], "crash-3");
        assert_eq!(
            (&crash["score"], &crash["max_score"], &crash["status"]),
            (&json!(2.0), &json!(2.0), &json!("passed"))
        );
        assert!(crash["output"].as_str().unwrap().starts_with("2 of 2 runs passed.\ntotal_msgs: 7 ("));
        assert_eq!((&put["score"], &put["max_score"], &put["status"]), (&json!(6.67), &json!(10.0), &json!("failed")));
        assert_eq!(
            put["output"],
            "2 of 3 runs passed.\n\n\
             Seed 6: replica 0001 said \u{1b}[31m<b>\"no\"</b> & left]]>\n\
             Repeat it: ./run put --virtual --seed 6\n"
        );
    }

    #[test]
    fn a_wrong_value_is_explained_by_its_cause() {
        let mut sweeps = examples();
        let run = &mut sweeps[0].samples[0];
        (run.violation, run.main_cause) = (Some("incorrect: a, not b".to_owned()), "a deposed leader".to_owned());
        let text = results(&sweeps, &Points::default(), Duration::ZERO, "").unwrap();
        assert!(text.contains("Seed 5: a deposed leader"), "{text}");
    }

    #[test]
    fn a_test_that_was_not_run_has_no_points() {
        let mut sweeps = examples();
        sweeps[0].samples.clear();
        let text = results(&sweeps, &Points::default(), Duration::ZERO, "").unwrap();
        let file: Value = serde_json::from_str(&text).unwrap();
        let test = &file["tests"][0];
        assert_eq!((&test["score"], &test["status"]), (&json!(0.0), &json!("failed")));
        assert_eq!(test["output"], "Not run.\n");
    }

    #[test]
    fn a_test_without_points_is_an_error() {
        let points = Points::read(br#"{"put": 10}"#).unwrap();
        let problem = results(&examples(), &points, Duration::ZERO, "").unwrap_err();
        assert!(problem.starts_with("no points for crash-3"), "{problem}");
    }
}
