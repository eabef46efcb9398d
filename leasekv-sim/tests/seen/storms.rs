//! Tests that a slowed storm of retries has the verdict that it has in real time.

use super::*;

pub(super) fn trials() -> Vec<libtest_mimic::Trial> {
    Vec::from(trials!(
        Need::python(),
        [
            a_slowed_storm_keeps_select_from_timing_out,
            a_slowed_storm_ends_with_the_outage,
            a_slowed_storm_reaches_a_candidate,
            fails_during_an_election_are_not_blamed
        ]
    ))
}

/// Kills the leader, and returns the results.
fn after_kill(edits: &[(&str, &str)]) -> Value {
    let student = Student::new(CLASS, edits);
    let output = student.play(&json!({"requests": 100, "mix": 0.0, "events": events(&[("kill_leader", 0.5)])}));
    assert_says(&output, &["A storm of retries was slowed down"], &[]);
    serde_json::from_slice(&fs::read(student.folder.path().join("run.json")).unwrap()).unwrap()
}

fn a_slowed_storm_keeps_select_from_timing_out() {
    let results = after_kill(&[
        ("max(0, self.deadline - time.time())", "0.005"),
        ("if time.time() >= self.deadline", "elif time.time() >= self.deadline"),
        ("\"redirect\"", "\"fail\""),
    ]);
    assert_eq!(results["unended_outages"], 1, "{results:#}");
    assert!(results["put_failures"].as_u64().unwrap() < 24_000, "{results:#}");
}

fn a_slowed_storm_reaches_a_candidate() {
    let crash = "self.queued.append(request); assert self.role != 'candidate' or len(self.queued) < 3";
    let results = after_kill(&[("uniform(0.5, 0.9)", "uniform(2.5, 3)"), ("self.queued.append(request)", crash)]);
    assert_eq!(results["causes"][0]["kind"], "crash", "{results:#}");
}

fn fails_during_an_election_are_not_blamed() {
    let refusal = "'fail' if time.time() > self.deadline - 0.2 else 'redirect'";
    let student = Student::new(CLASS, &[("\"redirect\"", refusal), ("[-self.majority]", "[0]")]);
    let output = student.play(&json!({"requests": 60, "mix": 0.0, "events": events(&[("kill_leader", 0.5)])}));
    assert_says(why(&output), &["did not recover", "values()])[0]"], &["`fail`", refusal]);
}

fn a_slowed_storm_ends_with_the_outage() {
    let results = after_kill(&[("uniform(0.5, 0.9)", "uniform(2.5, 3)")]);
    assert_eq!(results["passed"], true, "{results:#}");
    let [longest, outage] =
        [&results["request_latency_ms"]["max"], &results["outages_ms"][0]].map(|time| time.as_f64().unwrap());
    assert!(longest < outage + 100.0, "{results:#}");
}
