//! The file `results.json`, from which Gradescope reads the results of an autograder.
//!
//! A test's score is its points times the share of its runs that have passed.

use std::time::Duration;

use serde_json::{Value, json};

use super::points::Points;
use super::{description, good_runs};
use crate::verdict::samples::Sweep;

/// Returns the contents of `results.json` for these results. `note` is shown above the tests; it may be empty.
///
/// # Errors
///
/// If `points` has no entry for a test.
pub fn results(sweeps: &[Sweep], points: &Points, took: Duration, note: &str) -> Result<String, String> {
    let mut total = 0.0;
    let mut tests: Vec<Value> = Vec::with_capacity(sweeps.len());
    for sweep in sweeps {
        let max_score = points.of(&sweep.config)?;
        let (good, all) = (good_runs(sweep), sweep.samples.len());
        let score = rounded(max_score * good as f64 / all.max(1) as f64);
        total += score;
        tests.push(json!({
            "name": sweep.config,
            "name_format": "text",
            "score": score,
            "max_score": max_score,
            "status": if good == all && all > 0 { "passed" } else { "failed" },
            "output": description(sweep),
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

/// Returns the contents of `results.json` for a submission that cannot be tested at all: a score of 0, and the reason.
pub fn refusal(why: &str) -> String {
    file(json!({"score": 0, "output": why, "output_format": "text"}))
}

fn file(object: Value) -> String {
    format!("{object:#}\n")
}

/// Rounds to a hundredth of a point.
fn rounded(score: f64) -> f64 {
    (score * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grading::tests::examples;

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
