//! Tests that a run in virtual time depends only on the build, the config and the seed. The thread, the process and
//! other activity in the process must not matter.
//!
//! Each run logs all its events, and the tests compare the MD5 sums of these logs. The file `golden` pins some of the
//! sums. `UPDATE_GOLDENFILES=1 cargo test --test sim determinism` updates it.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use leasekv_sim::config::Config;
use leasekv_sim::drivers::virtual_time::run::run;
use leasekv_sim::drivers::virtual_time::run_spec::RunSpec;
use leasekv_sim::world::random::md5hex;
use rayon::prelude::*;

use crate::child;

/// The runs to compare, as (config, seed). Together they cover many kinds of faults:
///
/// - `advanced-4` has message loss, partitions and a crash.
/// - `extra/chaos` has delays, duplicates, clock drift, pauses, lost requests and answers, and shared keys.
const RUNS: [(&str, u64); 3] = [("advanced-4", 7), ("advanced-4", 8), ("extra/chaos", 7)];

/// The prefix of the line on which the test's child process prints the checksums of its simulations.
const SUMS_PREFIX: &str = "sums of this process: ";
/// The environment variable that marks the test's child process. The child only prints a checksum of each simulation.
const SHOW_SUMS: &str = "LEASEKV_TEST_SHOW_SUMS";

fn in_repository(path: &str) -> PathBuf {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).join(path)
}

/// Simulates a config with a seed, and returns the MD5 sum of the run's full event log.
fn trace_md5(name: &str, seed: u64) -> String {
    let file = in_repository("configs").join(format!("{name}.json"));
    let config = Config::load(&file).expect("a config of this repository");
    let order = RunSpec { keep_transcript: true, ..RunSpec::new(Arc::new(config), seed) };
    let trace = run(&order).transcript.expect("it was asked for");
    assert!(trace.lines().count() > 1_000, "most of the run is missing");
    md5hex(&trace)
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_run_is_the_same_on_any_number_of_threads_and_in_any_process() {
    let expected = RUNS.map(|(name, seed)| trace_md5(name, seed));
    if std::env::var_os(SHOW_SUMS).is_some() {
        println!("{SUMS_PREFIX}{}", expected.join(" "));
        return;
    }
    assert_ne!(expected[0], expected[1], "every seed has a run of its own");

    // Repeat the runs on thread pools of several sizes, and vary the order in which they start.
    for threads in [1, 2, 7] {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().expect("threads");
        let mut order: Vec<_> = RUNS.into_iter().enumerate().collect();
        order.rotate_left(threads % RUNS.len());
        let played: Vec<(usize, String)> = pool
            .install(|| order.par_iter().map(|&(position, (name, seed))| (position, trace_md5(name, seed))).collect());
        for (position, sum) in played {
            assert_eq!(sum, expected[position], "run {position} of {threads} threads");
        }
    }

    let process = child::command(std::env::current_exe().expect("this test is a program"))
        .args(["--nocapture", "--test-threads=1", "a_run_is_the_same"])
        .env(SHOW_SUMS, "1")
        .output()
        .expect("this test can be started");
    let text = String::from_utf8_lossy(&process.stdout);
    let shown = text.split_once(SUMS_PREFIX).map(|(_, rest)| rest.lines().next());
    assert_eq!(shown, Some(Some(&*expected.join(" "))), "{text}");
}

/// Executes the commands in the golden file. `trace CONFIG seed=N` runs a simulation, and outputs the MD5 sum of its
/// event log.
struct Traces;

impl goldenscript::Runner for Traces {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &goldenscript::Command, _: &goldenscript::Context) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        let name = arguments.next_pos().ok_or("which config?")?;
        let seed = arguments.take_key("seed").ok_or("which seed?")?.parse()?;
        arguments.reject_next()?;
        Ok(trace_md5(name, seed))
    }
}

#[test]
fn the_trace_is_the_one_of_the_golden_file() {
    goldenscript::run(&mut Traces, in_repository("leasekv-sim/tests/determinism/golden"))
        .expect("the file can be read");
}
