//! Tests of faults such as restarts and power loss, which the CS 3700 course's simulator lacks. The replicas run as
//! real processes, in real time.

use std::fs;

use serde_json::{Value, json};

use crate::child;

/// Runs the simulator for 5 s, with 200 requests on two keys that all clients share. `changes` holds extra config
/// fields, such as faults. Returns the JSON results, the terminal output and the trace.
fn run(changes: &Value) -> (Value, String, Vec<Value>) {
    let mut config = json!({
        "purpose": "shows real faults", "start_wait": 2, "lifetime": 5, "end_wait": 2,
        "replicas": 5, "requests": 200, "mix": 0.5, "shared_keys": 2,
        "tests": {
            // Grade performance leniently, so that the test also passes on a slow machine.
            "benchmarks": {
                "total_msgs": [20000, 20000, 20000], "failures": [1000, 1000, 1000],
                "duplicates": [1000, 1000, 1000], "median_latency": [2, 2, 2]
            },
            "maximum_appends_batched_fraction": 1
        }
    });
    for (key, value) in changes.as_object().expect("an object") {
        config[key] = value.clone();
    }
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str| directory.path().join(name);
    fs::write(file("config.json"), config.to_string()).expect("a file");
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .arg("--json")
        .arg(file("run.json"))
        .arg("--trace")
        .arg(file("trace.jsonl"))
        .arg(file("config.json"))
        .output()
        .expect("the simulator is built");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "{text}");
    let result = fs::read_to_string(file("run.json")).expect("written");
    let result: Value = serde_json::from_str(&result).expect("JSON");
    assert_eq!(result["linearizable"], true, "{text}");
    let trace = fs::read_to_string(file("trace.jsonl")).expect("written");
    (result, text, trace.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect())
}

fn time_ns(line: &Value) -> u64 {
    line["time_ns"].as_u64().expect("a time")
}

fn faults<'a>(trace: &'a [Value], kind: &str) -> Vec<&'a Value> {
    trace.iter().filter(|line| line["event"] == "fault" && line["kind"] == kind).collect()
}

/// The times at which each acknowledged put was sent and answered, counted from its last attempt.
fn acknowledged_puts(trace: &[Value]) -> Vec<(u64, u64)> {
    let puts = trace.iter().filter(|line| line["type"] == "put");
    let ok = |put: &Value| trace.iter().find(|line| line["effect"] == "completed" && line["MID"] == put["MID"]);
    puts.filter_map(|put| Some((time_ns(put), time_ns(ok(put)?)))).collect()
}

#[test]
fn a_leader_that_stands_still_is_replaced_and_one_that_never_goes_on_is_ended_with_the_run() {
    // A follower starts a campaign after at most 6 s. The second pause may hit the leader, so it follows the requests.
    let events = json!([
        {"type": "pause", "time": 1, "replica": "leader", "duration": 9},
        {"type": "pause", "time": 13.5, "replica": "random"}
    ]);
    let (_, text, trace) = run(&json!({"lifetime": 12, "events": events}));
    assert!(text.contains("shows real faults\n"), "{text}");
    let ([pause, _], [resume]) = (&faults(&trace, "pause")[..], &faults(&trace, "resume")[..]) else {
        panic!("{text}")
    };
    assert_eq!(pause["replica"], resume["replica"]);
    let roles = |role: &'static str| trace.iter().filter(move |line| line["event"] == "state" && line["role"] == role);
    let is_paused = |line: &Value| line["replica"] == pause["replica"];
    let during_pause = time_ns(pause)..time_ns(resume);
    assert!(roles("leader").any(|it| !is_paused(it) && during_pause.contains(&time_ns(it))), "no new leader: {text}");
    assert!(roles("follower").any(|it| is_paused(it) && time_ns(it) >= during_pause.end), "it still leads: {text}");
    assert!(acknowledged_puts(&trace).iter().any(|(sent, _)| *sent > during_pause.end), "{text}");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn late_and_doubled_messages_break_nothing() {
    let (result, text, trace) = run(&json!({
        "latency": {"type": "uniform", "min_ms": 5, "max_ms": 8},
        "duplicate": 0.5, "reorder": 0.1, "clock_drift_ppm": 100
    }));
    assert_eq!(result["unanswered"], 0, "{result}");
    // The slowest puts would prove nothing: they wait for the first election.
    let fastest_ns = acknowledged_puts(&trace).iter().map(|(sent, answered)| answered - sent).min();
    assert!(fastest_ns >= Some(10_000_000), "{fastest_ns:?}");
    assert!(trace.iter().any(|line| line["copy_of"].is_u64() && line["fate"] == "delivered"), "{text}");
    assert!(text.contains("drift only has an effect in virtual time"), "{text}");
}

#[test]
#[ignore = "slow"]
fn cuts_and_client_losses_break_nothing() {
    let events = json!([
        {"type": "cut", "time": 1, "from": "leader", "to": "random"},
        {"type": "isolate_leader", "time": 2}, {"type": "part_end", "time": 3},
        {"type": "split", "time": 4, "sides": [["0000", "0001", "0002"]]}
    ]);
    let (result, text, _) = run(&json!({"events": events, "client_drops": 0.05}));
    assert!(result["unanswered"].as_u64() > Some(0), "{result}");
    for note in ["cuts messages from", "isolates the leader", "majority 0000 0001 0002"] {
        assert!(text.contains(note), "{note}: {text}");
    }
    assert!(text.contains("Lost to and from clients:"), "{text}");
}

#[test]
#[ignore = "slow"]
fn replicas_that_start_again_are_taken_in_again() {
    let events = json!([
        {"type": "restart", "time": 1, "replica": "leader", "down": 0.2},
        {"type": "wipe", "time": 2.5, "replica": "0003", "down": 0},
        {"type": "power_loss", "time": 3.5, "down": 0.1}
    ]);
    let (result, text, trace) = run(&json!({"lifetime": 10, "events": events}));
    assert_eq!(text.matches("]: starts replica ").count(), 7, "{text}");
    assert!(text.contains("replica 0003 without its directory"), "{text}");
    // The cluster must recover from the power loss, and acknowledge new puts.
    assert_eq!(result["unended_outages"], 0, "{result}");
    let restarted = time_ns(faults(&trace, "start")[6]);
    assert!(acknowledged_puts(&trace).iter().any(|(sent, _)| *sent > restarted), "{text}");
    let commits = || trace.iter().filter(|line| line["event"] == "state" && line["commit"].is_u64());
    let before = commits().filter(|it| time_ns(it) < restarted).filter_map(|it| it["commit"].as_u64()).max();
    // The others do not trust 0003 after it has lost its directory.
    for replica in ["0000", "0001", "0002", "0004"] {
        assert!(commits().any(|it| it["replica"] == replica && it["commit"].as_u64() > before), "{replica}: {text}");
    }
}
