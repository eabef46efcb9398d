//! Tests of `--shrink`, with the faulty Python replicas of `mistakes/replica.py`.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::child;
use crate::needs::{self, Need, trials};

pub(crate) fn trials() -> Vec<libtest_mimic::Trial> {
    let python = Need::python();
    let mut all = Vec::from(trials!(python, [a_crash_is_cut_to_the_event_that_causes_it, nothing_to_shrink_is_said]));
    all.extend(trials!(python, [a_wrong_value_is_shrunk_and_a_sweep_suggests_that]).map(needs::slow));
    all
}

/// A directory with the config `my test.json`, in which only the kill of the leader matters.
struct Bench(TempDir);

impl Bench {
    fn new() -> Bench {
        let config = json!({
            "lifetime": 12, "start_wait": 2, "end_wait": 1, "replicas": 3, "requests": 48, "mix": 0.5,
            "events": [
                {"type": "part_end", "time": 1}, {"type": "kill_leader", "time": 6}, {"type": "part_end", "time": 11}
            ],
            "tests": {"maximum_get_generation_fail_fraction": 1, "benchmarks": {
                "total_msgs": [300, 1000, 5000], "failures": [1, 2, 5],
                "duplicates": [1, 2, 5], "median_latency": [0.001, 0.005, 0.05]
            }}
        });
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("my test.json"), config.to_string()).unwrap();
        Bench(folder)
    }

    /// Runs a shell command with the replica's `mistake` selected. Returns the exit status and all output.
    fn shell(&self, mistake: &str, command: &str) -> (i32, String) {
        let output = child::command("sh")
            .args(["-c", &format!("{command} 2>&1")])
            .env("BENCH", env!("CARGO_BIN_EXE_leasekv-sim"))
            .env("REPLICA", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mistakes/replica.py"))
            .env("MISTAKE", mistake)
            .current_dir(&self.0)
            .output()
            .unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        // These lines appear only on a slow machine.
        let lines = text.split_inclusive('\n').filter(|line| !line.starts_with("Progress after "));
        (output.status.code().unwrap(), lines.collect())
    }

    fn run(&self, mistake: &str, arguments: &str) -> (i32, String) {
        self.shell(mistake, &format!(r#""$BENCH" -r "$REPLICA" --virtual {arguments}"#))
    }

    /// Checks that the command at the end of `output` fails as `output` says, and passes without the mistake. Returns
    /// the shrunk config.
    fn check_command(&self, mistake: &str, output: &str) -> Value {
        let command = output.lines().last().unwrap();
        let (status, repeated) = self.shell(mistake, command);
        assert_eq!(status, 1, "{repeated}");
        for label in ["Why:", "When:"] {
            let line = |text: &str| text.lines().find(|line| line.starts_with(label)).expect(label).to_owned();
            assert_eq!(line(&repeated), line(output));
        }
        let (status, corrected) = self.shell("Raft", command);
        assert_eq!(status, 0, "{corrected}");
        let file = command.split('\'').find(|word| word.ends_with(".shrunk.json")).expect(command);
        serde_json::from_slice(&fs::read(self.0.path().join(file)).unwrap()).unwrap()
    }
}

fn a_crash_is_cut_to_the_event_that_causes_it() {
    let bench = Bench::new();
    let (status, output) = bench.run("ErrorInSecondElection", "'my test.json' --seed 1 --shrink");
    assert_eq!(status, 1, "{output}");
    assert!(output.contains("  run  1: lifetime 12 s, 48 requests, 3 events\n  run  2: lifetime "), "{output}");
    assert!(output.lines().any(|line| line.starts_with("Why:") && line.contains("KeyError: 'lastTerm'")), "{output}");
    let config = bench.check_command("ErrorInSecondElection", &output);
    assert_eq!(config["lifetime"], 5.0);
    assert_eq!(config["events"].as_array().unwrap().len(), 1);
    assert_eq!(config["events"][0]["type"], "kill_leader");
    assert!(config["requests"].as_u64() < Some(5), "{config}");
}

fn a_wrong_value_is_shrunk_and_a_sweep_suggests_that() {
    let bench = Bench::new();
    let (_, sweep) = bench.run("ForgetsLog", "'my test.json' --seeds 2");
    let command = sweep.lines().find(|line| line.ends_with(" --shrink")).expect(&sweep);
    let (status, output) = bench.shell("ForgetsLog", command);
    assert_eq!(status, 1, "{output}");
    let config = bench.check_command("ForgetsLog", &output);
    assert!(config["requests"].as_u64() < Some(24), "{config}");
}

fn nothing_to_shrink_is_said() {
    let bench = Bench::new();
    for (mistake, test, expected, says) in [
        ("Raft", "'my test.json'", 0, "Nothing to shrink: the run passes"),
        ("HelloWithNull", "'my test.json'", 1, "Nothing to shrink: --shrink is for wrong answers and crashes"),
        ("Raft", "all", 2, "--shrink needs a single test"),
    ] {
        let (status, output) = bench.run(mistake, &format!("{test} --seed 1 --shrink"));
        assert!(status == expected && output.contains(says), "{status}: {output}");
    }
    assert!(!bench.0.path().join("failed-runs").exists());
}
