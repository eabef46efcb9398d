//! Short runs with the faults of the course's tests: lost messages, kills and partitions.
//!
//! Each scenario is played with processes at the course's highest rate of requests, and in virtual time at 2.4 times
//! that rate. At the higher rate, so many puts share an append that the number of messages is close to the course's
//! minimum. In real time it would sometimes fall below, because the size of the bursts depends on the machine.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};

use crate::child;

/// How many times as long a scenario takes in real time: 200 requests in 12 s are the course's 500 in 30 s.
const REAL_TIME_STRETCH: f64 = 2.4;
/// The number of seeds for each scenario in virtual time.
const VIRTUAL_SEEDS: u32 = 10;

/// What the simulator has written about a run.
struct Run {
    result: Value,
    history: Vec<Value>,
    trace: Vec<Value>,
}

/// Returns the config for a 5 s run with 200 requests, half of them puts. Keys in `changes` are added or overridden.
fn config(changes: &Value) -> Value {
    let mut config = json!({
        "start_wait": 2,
        "lifetime": 5,
        "end_wait": 2,
        "replicas": 5,
        "requests": 200,
        "mix": 0.5,
        "tests": {
            // The limits are generous, so that a slow machine still passes.
            "benchmarks": {
                "total_msgs": [5000, 10000, 20000],
                "failures": [1, 3, 10],
                "duplicates": [1, 2, 10],
                "median_latency": [0.5, 1, 2]
            },
            // A client with no key to read yet sends a put instead of a get. Allow that for any number of gets.
            "maximum_get_generation_fail_fraction": 1.0
        }
    });
    for (key, value) in changes.as_object().expect("an object") {
        config[key] = value.clone();
    }
    config
}

/// Returns `config` with the same requests and events, spread over [`REAL_TIME_STRETCH`] times the lifetime.
fn stretched(mut config: Value) -> Value {
    let stretch = |seconds: &mut Value| *seconds = json!(seconds.as_f64().expect("seconds") * REAL_TIME_STRETCH);
    stretch(&mut config["lifetime"]);
    for event in config.get_mut("events").and_then(Value::as_array_mut).into_iter().flatten() {
        stretch(&mut event["time"]);
    }
    config
}

/// Plays `config(changes)` in virtual time, and then in real time.
fn runs(changes: &Value) -> Vec<Run> {
    let config = config(changes);
    let in_virtual_time = |seed: u32| run(&config, &["--virtual", "--seed", &seed.to_string()]);
    let mut runs: Vec<Run> = (0..VIRTUAL_SEEDS).map(in_virtual_time).collect();
    runs.push(run(&stretched(config), &["--seed", "1"]));
    runs
}

/// Runs the simulator, and checks what must hold in every scenario.
fn run(config: &Value, arguments: &[&str]) -> Run {
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str| directory.path().join(name);
    fs::write(file("config.json"), config.to_string()).expect("a file");
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .args(arguments)
        .arg("--json")
        .arg(file("run.json"))
        .arg("--history")
        .arg(file("history.jsonl"))
        .arg("--trace")
        .arg(file("trace.jsonl"))
        .arg(file("config.json"))
        .output()
        .expect("the simulator is built");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "{text}");
    let read = |name: &str| fs::read_to_string(file(name)).expect("written");
    let result: Value = serde_json::from_str(&read("run.json")).expect("JSON");
    assert_eq!(result["passed"], true, "{result:#}");
    assert_eq!(result["incorrect"], 0, "{result:#}");
    assert_eq!(result["linearizable"], true, "{result:#}");
    let lines = |name: &str| -> Vec<Value> {
        let text = read(name);
        let lines = text.lines().map(serde_json::from_str);
        lines.map(|line| line.expect("JSON")).collect()
    };
    let (history, trace) = (lines("history.jsonl"), lines("trace.jsonl"));
    check_trace(&trace, &result, &history);
    assert!(!text.contains("@leasekv-state"), "{text}");
    Run { result, history, trace }
}

/// Checks that the trace agrees with the results and the history, and that it contains state reports from every
/// replica.
fn check_trace(trace: &[Value], result: &Value, history: &[Value]) {
    let count = |test: &dyn Fn(&Value) -> bool| trace.iter().filter(|line| test(line)).count();
    let is_between = |line: &Value| line["event"] == "message" && line["MID"].is_null();
    let between = count(&is_between);
    assert_eq!(result["metrics"]["total_msgs"], between);
    for (fate, counted) in [("lost", "lost"), ("cut", "cut")] {
        let found = count(&|line| is_between(line) && line["fate"] == fate);
        assert_eq!(result[counted], found);
    }
    let ok = count(&|line| line["type"] == "ok" && line["effect"] == "completed");
    assert_eq!(ok, count_ok(history));
    for replica in ["0000", "0001", "0002", "0003", "0004"] {
        let of = |line: &&Value| line["event"] == "state" && line["replica"] == replica;
        let reports: Vec<&Value> = trace.iter().filter(of).collect();
        // Require only a few state reports, because the replica may have been killed early.
        assert!(reports.len() > 3, "{replica}: {}", reports.len());
        assert!(reports.is_sorted_by_key(|line| line["time_ns"].as_u64()));
        let commit = reports.iter().filter_map(|line| line["commit"].as_u64());
        assert!(commit.is_sorted(), "{replica}");
    }
    let led = count(&|line| line["role"] == "leader");
    assert!(led >= 1);
}

/// Returns the number of `ok` events in a history. Each of them is a successful answer to a request.
fn count_ok(history: &[Value]) -> usize {
    history.iter().filter(|event| event["event"] == "ok").count()
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn without_faults_every_request_is_answered() {
    for Run { result, history, .. } in runs(&json!({})) {
        assert_eq!(result["unanswered"], 0, "{result:#}");
        assert_eq!(result["metrics"]["failures"], 0);
        assert_eq!(result["metrics"]["duplicates"], 0);
        assert_eq!(count_ok(&history), 200, "{result:#}");
    }
}

#[test]
#[ignore = "slow"]
fn with_a_fifth_of_the_messages_lost_every_request_is_answered() {
    for Run { result, history, .. } in runs(&json!({"drops": 0.2})) {
        assert!(result["lost"].as_u64() > Some(0), "{result:#}");
        assert_eq!(result["unanswered"], 0, "{result:#}");
        assert_eq!(count_ok(&history), 200, "{result:#}");
    }
}

/// The longest time that a request took to be answered before `end_ns`.
fn slowest_answer_ns(history: &[Value], end_ns: u64) -> u64 {
    let (mut sent, mut slowest) = (BTreeMap::new(), 0);
    for event in history {
        let time = event["time_ns"].as_u64().expect("a time");
        let sent_at = *sent.entry(event["request"].as_u64()).or_insert(time);
        if event["event"] == "ok" && time <= end_ns {
            slowest = slowest.max(time - sent_at);
        }
    }
    slowest
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_killed_leader_is_replaced() {
    for Run { result, history, trace } in runs(&json!({"events": [{"type": "kill_leader", "time": 2}]})) {
        let outages = result["outages_ms"].as_array().expect("a list");
        assert_eq!(outages.len(), 1, "{result:#}");
        // A request is doomed if it reached the leader too shortly before the kill to be answered. How short that is
        // depends on the machine, so the earlier answers tell it. Apart from those, at most 2 of the 200 requests may
        // be lost, in flight between replicas.
        let kill = trace.iter().find(|line| line["event"] == "fault" && line["kind"] == "kill").expect("a kill");
        let killed_ns = kill["time_ns"].as_u64().expect("a time");
        let too_late_ns = killed_ns - slowest_answer_ns(&history, killed_ns);
        let is_doomed = |attempt: &&Value| {
            attempt["to"] == kill["replica"]
                && attempt["time_s"].as_f64().is_some_and(|it| it * 1e9 >= too_late_ns as f64)
        };
        let doomed = result["unanswered_attempts"].as_array().into_iter().flatten().filter(is_doomed).count();
        assert!(count_ok(&history) + doomed >= 198, "{result:#}");
    }
}

#[test]
#[ignore = "slow"]
fn killed_followers_are_not_missed() {
    let events = json!([
        {"type": "kill_non_leader", "time": 1}, {"type": "kill_non_leader", "time": 3}
    ]);
    // `start_wait` is long so that every follower gets a heartbeat before the first request, despite message loss.
    //
    // `end_wait` is long because some answers come late. Unlike in textbook Raft, a follower may be in charge of
    // answering a put. If that follower is killed, the leader sends the answer only after a timeout.
    let changes = json!({"events": events, "drops": 0.05, "start_wait": 6, "end_wait": 6});
    for Run { result, history, trace } in runs(&changes) {
        assert_eq!(trace.iter().filter(|line| line["event"] == "fault" && line["kind"] == "kill").count(), 2);
        assert_eq!(result["unanswered"], 0, "{result:#}");
        assert_eq!(count_ok(&history), 200, "{result:#}");
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn partitions_delay_but_lose_nothing() {
    let events = json!([
        {"type": "part_hard", "time": 1}, {"type": "part_end", "time": 2.5},
        {"type": "part_easy", "time": 3}, {"type": "part_end", "time": 4.5}
    ]);
    // A follower that was cut off may owe answers, and needs a heartbeat after the last partition. So the run goes on for two
    // seconds more, without further requests.
    for Run { result, history, .. } in runs(&json!({"events": events, "drops": 0.05, "lifetime": 7, "end_wait": 4})) {
        assert!(result["cut"].as_u64() > Some(0), "{result:#}");
        assert_eq!(count_ok(&history), 200, "{result:#}");
    }
}
