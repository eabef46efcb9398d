//! Measures whether virtual time predicts how often a Python replica fails in real time.
//!
//! Run `cargo bench --bench chance [-- RUNS]` on an idle machine.
//!
//! It uses three replica programs, each with a bug that shows only now and then. Each program goes through two tests:
//! 100 times in virtual time, and RUNS times in real time (default 20, ten in parallel).
//!
//! The failure rate in virtual time should lie within the 95 % Wilson confidence interval of the rate in real time. The
//! most frequent cause of failure should also match.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, ExitCode};

use serde_json::Value;

const TESTS: [&str; 2] = ["crash-3", "advanced-1"];
/// The names of the classes in `replica.py` to measure. Each implements a replica with one deliberate bug.
const MISTAKES: [&str; 3] = ["EarlyAnswers", "QuorumOfTwo", "VotesForAnybody"];

/// Failure statistics from running one test repeatedly.
struct Runs {
    count: usize,
    failed: usize,
    /// The most frequent cause of failures.
    cause: String,
}

fn main() -> ExitCode {
    let runs = std::env::args().skip(1).find(|text| text != "--bench");
    let runs = runs.map_or(Ok(20), |text| text.parse());
    let Ok(runs @ 1..=1000) = runs else {
        eprintln!("error: expected a number of runs, 1000 at most");
        return ExitCode::from(2);
    };
    println!(
        "{:<12} {:<16} {:>8} {:>10} {:>14}   most frequent cause",
        "test", "mistake", "virtual", "real", "95 % interval"
    );
    let mut all_agree = true;
    for test in TESTS {
        for mistake in MISTAKES {
            let simulated = play(test, mistake, &["--virtual", "--seeds", "100"]);
            let real = play(test, mistake, &["--runs", &runs.to_string(), "--jobs", "10"]);
            let (simulated, real) = match (simulated, real) {
                (Ok(simulated), Ok(real)) => (simulated, real),
                (Err(error), _) | (_, Err(error)) => {
                    eprintln!("error: {test}, {mistake}: {error}");
                    return ExitCode::from(2);
                }
            };
            let share = simulated.failed as f64 / simulated.count as f64;
            let [least, most] = wilson_interval(real.failed, real.count);
            let agrees = (least..=most).contains(&share)
                && (simulated.cause == real.cause || simulated.failed == 0 || real.failed == 0);
            all_agree &= agrees;
            println!(
                "{test:<12} {mistake:<16} {:>6.0} % {:>3} of {:>3} {:>4.0} to {:>3.0} %   {} / {}{}",
                share * 100.0,
                real.failed,
                real.count,
                least * 100.0,
                most * 100.0,
                simulated.cause,
                real.cause,
                if agrees { "" } else { "   DIFFERENT" }
            );
        }
    }
    ExitCode::from(u8::from(!all_agree))
}

/// Runs `test` repeatedly on the Python replica that has the bug `mistake`. `extra_args` holds extra simulator
/// arguments.
fn play(test: &str, mistake: &str, extra_args: &[&str]) -> Result<Runs, String> {
    let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
    let json = folder.path().join("results.jsonl");
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let output = Command::new(env!("CARGO_BIN_EXE_leasekv-sim"))
        .arg(package.join(format!("../configs/{test}.json")))
        .arg("-r")
        .arg(package.join("benches/chance/replica.py"))
        .args(extra_args)
        .arg("--json")
        .arg(&json)
        .env("MISTAKE", mistake)
        .current_dir(&folder)
        .output()
        .map_err(|error| error.to_string())?;
    let results = std::fs::read_to_string(&json).map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?;
    let mut causes: BTreeMap<String, usize> = BTreeMap::new();
    let (mut count, mut failed) = (0, 0);
    for line in results.lines() {
        let run: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
        count += 1;
        // A run counts as a success only if it passed the test or is excused, and the clients saw no wrong values.
        if (run["passed"] == true || run["excused"] == true) && run["violation"].is_null() {
            continue;
        }
        failed += 1;
        let cause = run["causes"][0]["kind"].as_str().unwrap_or("unknown");
        *causes.entry(cause.to_owned()).or_default() += 1;
    }
    let most = causes.into_iter().max_by_key(|(_, runs)| *runs);
    Ok(Runs { count, failed, cause: most.map_or_else(|| "-".to_owned(), |(cause, _)| cause) })
}

/// The 95 % Wilson confidence interval for the failure rate.
fn wilson_interval(failed: usize, count: usize) -> [f64; 2] {
    const Z: f64 = 1.96;
    let (n, share) = (count as f64, failed as f64 / count as f64);
    let middle = share + Z * Z / (2.0 * n);
    let half = Z * (share * (1.0 - share) / n + Z * Z / (4.0 * n * n)).sqrt();
    [-half, half].map(|half| ((middle + half) / (1.0 + Z * Z / n)).clamp(0.0, 1.0))
}
