//! Measures how a cluster behaves as the request rate rises.
//!
//! Usage: `cargo bench --bench busy [-- virtual|real [RATE...]]`.
//!
//! There are five replicas and 64 clients, and no messages are lost. Clients send only puts, because gets need no
//! replication. The rates range from 50 to 20,000 requests per second.
//!
//! Each rate runs for five seconds in virtual time, where computation is free, and again with real processes. Every run
//! is checked for linearizability.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use serde::Deserialize;
use serde_json::{Value, json};

const RATES: [u64; 8] = [50, 200, 1_000, 2_000, 5_000, 10_000, 15_000, 20_000];
const SECONDS: u64 = 5;
/// The time before the first request. There must be a leader by then.
const START_WAIT_SECONDS: f64 = 8.0;

fn main() -> ExitCode {
    // `cargo bench` adds the argument `--bench`.
    let arguments = std::env::args().skip(1).filter(|text| text != "--bench");
    let mut modes = vec!["virtual", "real"];
    let mut rates = Vec::new();
    for argument in arguments {
        match (argument.as_str(), argument.parse()) {
            ("virtual", _) => modes = vec!["virtual"],
            ("real", _) => modes = vec!["real"],
            (_, Ok(rate)) if rate > 0 => rates.push(rate),
            _ => {
                eprintln!("error: {argument:?}: expected virtual, real or requests a second");
                return ExitCode::from(2);
            }
        }
    }
    if rates.is_empty() {
        rates = RATES.to_vec();
    }
    for mode in modes {
        println!("{mode} time; latency per request, from its first attempt to its ok");
        println!(
            "{:>9} {:>8} {:>10} {:>10} {:>7} {:>7} {:>9} {:>10} {:>9} {:>9}",
            "offered/s", "ok/s", "p50", "p99", "fail", "lost", "redirects", "duplicates", "msgs/put", "honest"
        );
        for &rate in &rates {
            match play(mode, rate) {
                Ok(row) => println!("{row}"),
                Err(message) => {
                    eprintln!("error: {rate} requests a second: {message}");
                    return ExitCode::from(2);
                }
            }
        }
    }
    ExitCode::SUCCESS
}

/// One line of the simulator's `--history` output, which lists the clients' requests and answers.
#[derive(Deserialize)]
struct Event {
    time_ns: u64,
    event: String,
}

/// Runs the simulator once, and formats the results as a table row.
fn play(mode: &str, rate: u64) -> Result<String, String> {
    let directory = tempfile::tempdir().map_err(|error| format!("a directory: {error}"))?;
    let config = directory.path().join("busy.json");
    let text = json!({
        "lifetime": SECONDS, "start_wait": START_WAIT_SECONDS, "end_wait": 2, "replicas": 5,
        "requests": rate * SECONDS, "mix": 0, "clients": 64, "max_packets": 10_000_000,
        "punctual": true,
        "tests": {"benchmarks": {
            "total_msgs": [1e9, 2e9, 3e9], "failures": [1e9, 2e9, 3e9],
            "duplicates": [1e9, 2e9, 3e9], "median_latency": [100, 200, 300],
        }},
    });
    std::fs::write(&config, text.to_string()).map_err(|error| error.to_string())?;
    let (results, history) = (config.with_extension("results"), config.with_extension("history"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_leasekv-sim"));
    if mode == "virtual" {
        command.arg("--virtual");
    }
    let output = command
        .args(["--silence", "--seed", "1", "--json"])
        .arg(&results)
        .arg("--history")
        .arg(&history)
        .arg(&config)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("the simulator: {error}"))?;
    if !matches!(output.status.code(), Some(0 | 1)) {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let result = std::fs::read_to_string(&results).map_err(|error| error.to_string())?;
    let result: Value = serde_json::from_str(&result).map_err(|error| error.to_string())?;
    row(rate, &result, &history)
}

fn row(rate: u64, result: &Value, history: &Path) -> Result<String, String> {
    let file = std::fs::File::open(history).map_err(|error| error.to_string())?;
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    let (mut first, mut last) = (u64::MAX, 0);
    for line in BufReader::new(file).lines() {
        let line = line.map_err(|error| error.to_string())?;
        let event: Event = serde_json::from_str(&line).map_err(|error| error.to_string())?;
        first = first.min(event.time_ns);
        if event.event == "ok" {
            last = last.max(event.time_ns);
        }
        *counts.entry(event.event).or_default() += 1;
    }
    let count = |event: &str| counts.get(event).copied().unwrap_or(0);
    let seconds = last.saturating_sub(first) as f64 / 1e9;
    let metrics = &result["metrics"];
    let latency = |share: &str| match result["request_latency_ms"][share].as_f64() {
        Some(ms) => format!("{ms:.3} ms"),
        None => "-".to_owned(),
    };
    let lost = count("invoke") - count("ok") - count("redirect") - count("fail");
    Ok(format!(
        "{rate:>9} {:>8.0} {:>10} {:>10} {:>7} {lost:>7} {:>9} {:>10} {:>9.3} {:>9}",
        count("ok") as f64 / seconds,
        latency("p50"),
        latency("p99"),
        count("fail"),
        count("redirect"),
        metrics["duplicates"],
        metrics["total_msgs"].as_f64().unwrap_or(f64::NAN) / count("ok") as f64,
        result["linearizable"],
    ))
}
