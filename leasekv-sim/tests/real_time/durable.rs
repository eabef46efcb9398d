//! A cluster of real processes must survive `kill -9` at random moments. Usually one replica is killed, and every tenth
//! time all of them. After the run, all replicas are restarted and every key is read. The clients' history, including
//! these final reads, must be linearizable, so no acknowledged put may be lost.

#[allow(dead_code, reason = "the other tests use the rest")]
#[path = "../../../tests/net/mod.rs"]
mod net;

use std::fs::{self, File};
use std::io::BufReader;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use leasekv::id::Id;
use leasekv::linearizability::history::History;
use leasekv::linearizability::{Kind, Operation, Outcome, check};
use net::Net;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::child;

const REPLICAS: usize = 3;
const REQUESTS_PER_SECOND: f64 = 200.0;
/// The number of keys. With only a few keys, a lost put would often be overwritten before a get could detect the loss.
const KEYS: usize = 1_000;

/// Returns the command that starts a leasekv replica. The simulator's binary acts as one when it is invoked as
/// `leasekv`.
fn replica() -> Command {
    let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-sim"));
    command.arg0("leasekv");
    command
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn what_is_acknowledged_survives_twelve_kills() {
    survives(12);
}

#[test]
#[ignore = "takes three minutes: `cargo test --test sim real_time::durable -- --ignored --nocapture`"]
fn what_is_acknowledged_survives_two_hundred_kills() {
    survives(200);
}

/// A run proves something only if the cluster has acknowledged puts between the kills. If it has acknowledged few,
/// the bench must have measured that the machine was overloaded, and then another run follows. Every run is checked.
fn survives(kills: usize) {
    assert!((0..3).any(|_| is_conclusive_run(kills)), "the machine is too busy to acknowledge enough puts");
}

/// Checks a run, and returns whether it has acknowledged enough puts.
fn is_conclusive_run(kills: usize) -> bool {
    let seed: u32 = rand::random();
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed.into());
    let (events, lifetime) = events(kills, &mut rng);
    let directory = tempfile::tempdir().expect("a directory");
    let (results, text) = run(directory.path(), seed, &events, lifetime);
    let context = format!("seed {seed}: {text}");
    assert_eq!(results["linearizable"], true, "{context}");
    assert_eq!(results["incorrect"], 0, "{context}");
    assert_eq!(results["errors"], json!([]), "{context}");
    let killed = text.matches("]: kills ").count();
    assert!(killed >= kills, "{killed} kills; {context}");

    let file = File::open(directory.path().join("history.jsonl")).expect("a history");
    let history = History::read(BufReader::new(file)).expect("a history");
    let mut operations = history.operations;
    let is_put = |it: &&Operation| it.kind == Kind::Put && it.returned_ns.is_some();
    let acknowledged = operations.iter().filter(is_put).count();
    let is_conclusive = acknowledged > 10 * kills;
    assert!(is_conclusive || !results["late"].is_null(), "only {acknowledged} puts on an idle machine; {context}");
    let all = directory.path().join("replicas").join(format!("kills.seed-{seed}"));
    let keys = read_once_more(&all, &mut operations);
    match check(&operations) {
        Outcome::Linearizable { .. } => {}
        other => panic!("{other:?}; {context}"),
    }
    let outages = results["outages_ms"].as_array().expect("a list");
    let mut outages: Vec<f64> = outages.iter().filter_map(Value::as_f64).collect();
    outages.sort_by(f64::total_cmp);
    println!(
        "seed {seed}: {killed} replicas killed in {kills} events; {acknowledged} acknowledged puts on {keys} keys are there; \
         {} of {} requests answered; {} outages after kills of a leader, median {:.0} ms, longest {:.0} ms",
        results["completed"],
        results["requests"],
        outages.len(),
        outages.get(outages.len() / 2).unwrap_or(&0.0),
        outages.last().unwrap_or(&0.0),
    );
    is_conclusive
}

/// Returns a schedule that kills replicas at random times, and the schedule's length in seconds.
fn events(kills: usize, rng: &mut Xoshiro256PlusPlus) -> (Vec<Value>, f64) {
    let mut time: f64 = 0.5;
    let mut events = Vec::with_capacity(kills);
    for number in 1..=kills {
        let down = rng.random_range(0.0..0.3);
        events.push(match number % 10 {
            0 => json!({"type": "power_loss", "time": time, "down": down}),
            _ => {
                let who = if rng.random() { "leader" } else { "random" };
                json!({"type": "crash", "time": time, "replica": who, "down": down})
            }
        });
        time += down + rng.random_range(0.2..1.2);
        if number % 10 == 0 {
            // After all replicas were killed, it takes a while until they have elected a new leader.
            time += 0.5;
        }
    }
    (events, time.max(5.0))
}

/// Runs the cluster under the simulator, with all files in `directory`. Returns the results and the terminal output.
fn run(directory: &Path, seed: u32, events: &[Value], lifetime: f64) -> (Value, String) {
    let file = |name: &str| directory.join(name);
    let config = json!({
        "start_wait": 1, "lifetime": lifetime, "end_wait": 2, "replicas": REPLICAS, "mix": 0.3,
        "requests": (lifetime * REQUESTS_PER_SECOND) as u64, "shared_keys": KEYS, "punctual": true,
        "max_packets": 1_000_000_000, "events": events,
        "tests": {
            // Requests to a killed replica are never answered, so unanswered requests must not fail the run.
            "maximum_get_fail_fraction": 1, "maximum_put_fail_fraction": 1,
            "maximum_get_generation_fail_fraction": 1, "maximum_appends_batched_fraction": 1,
            "benchmarks": {
                "total_msgs": [1e9, 1e9, 1e9], "failures": [1e9, 1e9, 1e9],
                "duplicates": [1e9, 1e9, 1e9], "median_latency": [100, 100, 100]
            }
        }
    });
    fs::write(file("kills.json"), config.to_string()).expect("a file");
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .arg("--seed")
        .arg(seed.to_string())
        .arg("--directories")
        .arg(file("replicas"))
        .arg("--json")
        .arg(file("run.json"))
        .arg("--history")
        .arg(file("history.jsonl"))
        .arg(file("kills.json"))
        .output()
        .expect("the simulator is built");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "seed {seed}: {text}");
    let results = fs::read_to_string(file("run.json")).expect("results");
    (serde_json::from_str(&results).expect("JSON"), text)
}

/// Starts all replicas from their directories, and reads every key that a request has used. Adds these gets to
/// `operations`, and returns their number.
fn read_once_more(directories: &Path, operations: &mut Vec<Operation>) -> usize {
    let mut keys: Vec<Arc<str>> = operations.iter().map(|it| Arc::clone(&it.key)).collect();
    keys.sort_unstable();
    keys.dedup();
    let last = operations.iter().map(|it| it.returned_ns.unwrap_or(it.invoked_ns));
    let mut now = last.max().expect("there are operations");
    let mut net = Net::start(REPLICAS, "", Some(directories));
    for (number, key) in keys.iter().enumerate() {
        let value = net.get(key);
        now += 2;
        operations.push(Operation {
            client: Id(0x20),
            request: u32::MAX - number as u32,
            kind: Kind::Get,
            key: Arc::clone(key),
            value: value.into(),
            invoked_ns: now,
            returned_ns: Some(now + 1),
        });
    }
    keys.len()
}
