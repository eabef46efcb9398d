//! The course's rule on gets that had to become puts, and the draws of requests that no replica can pass.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::bench::{Bench, stdout};
use crate::child;

/// In this draw, more clients begin with a get than the rule allows.
const UNPASSABLE: &str = "11";
/// In this draw, the run passes if the first puts are answered at once.
const PASSABLE: &str = "6";

/// A test with about 30 gets, of which 3 may become puts. Its requests come 50 ms apart.
fn bench(mut changes: Value) -> Bench {
    changes["mix"] = json!(0.3);
    changes["punctual"] = json!(true);
    changes["start_wait"] = json!(3);
    changes["end_wait"] = json!(3);
    changes["tests"] = json!({"maximum_appends_batched_fraction": 1, "benchmarks": {
        "total_msgs": [100, 1000, 2000], "failures": [0, 1, 2], "duplicates": [0, 1, 2], "median_latency": [0, 1, 2]
    }});
    Bench::new(changes)
}

/// The same test, but no put is answered in the first second.
fn slow_bench() -> Bench {
    bench(json!({"events": [{"type": "pause", "replica": "leader", "time": 0, "duration": 1}]}))
}

/// Plays the built-in replica in virtual time, and returns the exit status and the output.
fn play(bench: &Bench, arguments: &[&str]) -> (i32, String) {
    let output = bench.run(Path::new("leasekv"), &[&["--virtual"], arguments].concat());
    (output.status.code().unwrap(), stdout(&output))
}

/// Runs the bench without a test, for `--merge`.
fn merge(bench: &Bench, arguments: &[&str]) -> (i32, String) {
    let mut command = child::command(super::bench::simulator());
    let output = command.current_dir(bench.directory.path()).arg("--merge").args(arguments).output().unwrap();
    (output.status.code().unwrap(), stdout(&output))
}

fn read(bench: &Bench, name: &str) -> String {
    fs::read_to_string(bench.path(name)).unwrap()
}

fn results(bench: &Bench, name: &str) -> Vec<Value> {
    read(bench, name).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn write_results(bench: &Bench, name: &str, runs: &[Value]) {
    bench.write(name, &runs.iter().map(|run| format!("{run}\n")).collect::<String>());
}

#[test]
fn passed_follows_the_courses_rule_and_the_seed_alone_excuses() {
    let [quick, slow] = [bench(json!({})), slow_bench()].map(|bench| {
        play(&bench, &["--seeds", "100", "--json", "r"]);
        results(&bench, "r")
    });
    let number = |run: &Value, key: &str| run[key].as_f64().unwrap();
    for run in quick.iter().chain(&slow) {
        let limit = number(run, "generated_get") * 0.1;
        assert_eq!(run["passed"], number(run, "failed_to_generate_get") <= limit, "{run}");
        assert_eq!(run["excused"], number(run, "failed_to_generate_get_forced") > limit, "{run}");
        assert_eq!(run["tiers"]["duplicates"] == 3, run["passed"] == false && run["excused"] == false, "{run}");
    }
    for (quick, slow) in quick.iter().zip(&slow) {
        assert_eq!(quick["failed_to_generate_get"], quick["failed_to_generate_get_forced"], "{quick}");
        assert_eq!(quick["unpassable_draw"], slow["unpassable_draw"]);
    }
    for (passed, excused) in [(true, false), (false, true), (false, false)] {
        assert!(slow.iter().any(|run| run["passed"] == passed && run["excused"] == excused), "{passed}, {excused}");
    }
}

#[test]
fn an_excused_run_has_not_passed_but_keeps_its_tiers_and_points() {
    let bench = bench(json!({}));
    let (status, text) = play(&bench, &["--seed", UNPASSABLE, "--json", "r", "--gradescope", "g", "--junit", "j"]);
    assert_eq!(status, 0, "{text}");
    for part in ["\nno replica can pass this draw: ", " clients begin with a get", "\nEXCUSED short", "Full credit"] {
        assert!(text.contains(part), "{part} in {text}");
    }
    for part in ["All correct", "PASSED", "FAILED", "Why:"] {
        assert!(!text.contains(part), "{part} in {text}");
    }
    let run = &results(&bench, "r")[0];
    assert_eq!([&run["passed"], &run["excused"], &run["unpassable_draw"]], [false, true, true]);
    let grades: Value = serde_json::from_str(&read(&bench, "g")).unwrap();
    assert_eq!(grades["score"], 1.0);
    assert!(grades["tests"][0]["output"].as_str().unwrap().starts_with("Excused.\n1 run excused"), "{grades}");
    let junit = read(&bench, "j");
    assert!(junit.contains("failures=\"0\"") && junit.contains("<skipped message=\"excused: "), "{junit}");

    let (status, text) = play(&bench, &["--seed", UNPASSABLE, "--shrink"]);
    assert!(status == 0 && text.contains("Nothing to shrink: the run is excused"), "{text}");
}

#[test]
fn a_run_with_late_first_puts_fails_and_loses_its_tiers() {
    assert_eq!(play(&bench(json!({})), &["--seed", PASSABLE]).0, 0);
    let bench = slow_bench();
    let (status, text) = play(&bench, &["--seed", PASSABLE, "--json", "r"]);
    assert!(status == 1 && text.contains("\nFAILED short") && text.contains("Not judged"), "{text}");
    let run = &results(&bench, "r")[0];
    assert_eq!([&run["passed"], &run["excused"], &run["unpassable_draw"]], [false; 3]);
    let cause = &run["causes"][0];
    let first = format!("#{} of ", cause["evidence"][0]["request"]);
    let why = text.lines().find(|line| line.starts_with("Why:")).unwrap();
    assert!(cause["kind"] == "late_puts" && why.contains("answered too late: ") && why.contains(&first), "{text}");
    let count = |key: &str| run[key].as_u64().unwrap();
    let avoidable = count("failed_to_generate_get") - count("failed_to_generate_get_forced");
    assert!(why.contains(&format!(", {avoidable} of them for this reason")), "{why}");
}

#[test]
fn no_other_error_is_excused_with_the_draw() {
    let bench = bench(json!({"max_packets": 150}));
    let (status, text) = play(&bench, &["--seed", UNPASSABLE, "--json", "r", "--gradescope", "g"]);
    let why = text.lines().find(|line| line.starts_with("Why:")).unwrap();
    assert!(status == 1 && text.contains("the run was cut off") && !why.contains("draw"), "{text}");
    let run = &results(&bench, "r")[0];
    assert_eq!([&run["passed"], &run["excused"], &run["unpassable_draw"]], [false, false, true]);
    assert_eq!(run["tiers"]["duplicates"], 3);
    assert_eq!(serde_json::from_str::<Value>(&read(&bench, "g")).unwrap()["score"], 0.0);
}

#[test]
fn with_shared_keys_every_draw_can_be_passed() {
    let bench = bench(json!({"shared_keys": 3}));
    play(&bench, &["--seed", UNPASSABLE, "--json", "r"]);
    let run = &results(&bench, "r")[0];
    assert_eq!([&run["passed"], &run["unpassable_draw"]], [true, false]);
}

#[test]
fn summaries_count_excused_runs_apart() {
    let bench = slow_bench();
    let (_, played) = play(&bench, &["--seeds", &format!("{UNPASSABLE},{PASSABLE}"), "--json", "r"]);
    let (_, merged) = merge(&bench, &["r", "--gradescope", "g"]);
    for text in [played, merged] {
        assert!(text.contains(" s, 1 failed, 0 with a violation, 1 excused ("), "{text}");
        assert!(text.contains("│ short  ┆      1 ┆       1 ┆        2 ┆  2 │"), "{text}");
        assert!(!text.contains(&format!("--seed {UNPASSABLE} ")) && !text.contains("keep their verdict"), "{text}");
    }
    assert_eq!(serde_json::from_str::<Value>(&read(&bench, "g")).unwrap()["score"], 0.5);
}

#[test]
fn earlier_results_keep_their_verdict_and_their_failed_runs_are_not_compared() {
    let bench = slow_bench();
    play(&bench, &["--seeds", "100", "--json", "now"]);
    let mut runs = results(&bench, "now");
    for run in runs.iter_mut().filter(|run| run["passed"] == false && run["excused"] == false) {
        (run["passed"], run["tiers"]) = (json!(true), run["reachable"].clone());
    }
    write_results(&bench, "better", &runs);
    for run in &mut runs {
        run["passed"] = json!(true);
        run.as_object_mut().unwrap().retain(|key, _| !["verdict_version", "excused"].contains(&key.as_str()));
    }
    write_results(&bench, "old", &runs);

    let (_, text) = merge(&bench, &["old"]);
    assert!(text.contains("keep their verdict") && text.contains(" 0 failed, 0 with a violation.\n"), "{text}");
    let (status, text) = play(&bench, &["--seeds", "100", "--baseline", "better"]);
    assert!(status == 1 && text.contains("┆ failed runs ┆"), "{text}");
    let note = "failed runs and their lost tiers are not compared: short.";
    for (status, text) in [
        play(&bench, &["--seeds", "100", "--baseline", "old"]),
        merge(&bench, &["now", "--baseline", "old"]),
        merge(&bench, &["old", "--baseline", "now"]),
    ] {
        assert!(status == 0 && text.contains(note) && text.contains(": 0 worse, 0 better"), "{text}");
    }
    assert!(!merge(&bench, &["old", "--baseline", "old"]).1.contains(note));
}

#[test]
fn the_sample_config_of_the_manual_can_be_passed() {
    let (_, sample) = include_str!("../../../docs/bench/configs.md").split_once("```json").unwrap();
    let bench = Bench::new(json!({}));
    bench.write("short.json", sample.split_once("```").unwrap().0);
    let results = stdout(&bench.run("leasekv".as_ref(), &["--virtual", "--seeds", "50", "--json", "-"]));
    let passed = results.lines().filter(|line| serde_json::from_str::<Value>(line).unwrap()["passed"] == true);
    assert_eq!(passed.count(), 50);
}
