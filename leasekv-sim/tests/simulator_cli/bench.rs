//! Tools for all tests here: a directory with a short config, scripts that take the place of replicas, and functions
//! that find processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::child;

/// The timeout for things that usually happen at once. It is generous, because the machine may be busy.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn simulator() -> PathBuf {
    env!("CARGO_BIN_EXE_leasekv-sim").into()
}

/// Returns the path of `echo_replica`, a minimal replica for tests. Cargo builds it along with the tests.
pub(crate) fn echo_replica() -> PathBuf {
    let echo = simulator().with_file_name("examples").join("echo_replica");
    assert!(echo.is_file(), "{} is missing: run `cargo test` as a whole", echo.display());
    echo
}

/// A test fixture: a temporary directory with the config for a short run.
pub(crate) struct Bench {
    pub(crate) directory: TempDir,
}

impl Bench {
    pub(crate) fn new(changes: Value) -> Bench {
        let mut config = json!({
            "lifetime": 5, "start_wait": 0.5, "end_wait": 0.5, "replicas": 5, "requests": 100,
            "mix": 0.5,
            "tests": {"benchmarks": {
                "total_msgs": [100, 200, 300], "failures": [0, 1, 2],
                "duplicates": [0, 1, 2], "median_latency": [0.001, 0.005, 0.05]
            }}
        });
        for (key, value) in changes.as_object().unwrap() {
            config[key] = value.clone();
        }
        let bench = Bench { directory: TempDir::new().unwrap() };
        bench.write("short.json", &config.to_string());
        bench
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// Creates a shell script to run instead of a replica. In the script, `$ECHO` is the path of a minimal test
    /// replica.
    pub(crate) fn script(&self, name: &str, text: &str) -> PathBuf {
        let echo = echo_replica();
        let path = self.path(name);
        crate::programs::write(&path, &format!("#!/bin/sh\nECHO='{}'\n{text}\n", echo.display()), 0o755);
        path
    }

    pub(crate) fn command(&self, replica: &Path) -> Command {
        let mut command = child::command(simulator());
        command
            .current_dir(self.directory.path())
            .env("LEASEKV_COMMAND", "./run")
            .arg("--replica")
            .arg(replica)
            .arg("short.json");
        command
    }

    pub(crate) fn run(&self, replica: &Path, arguments: &[&str]) -> Output {
        self.command(replica).args(arguments).output().unwrap()
    }
}

pub(crate) fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// Returns the processes whose command line contains `text`. Zombies are left out.
pub(crate) fn processes_with(text: &str) -> Vec<u32> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Ok(pid) = entry.file_name().to_string_lossy().parse() else {
            continue;
        };
        // Zombies never match, because their command line is empty.
        let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).into_owned();
        if pid != std::process::id() && line.contains(text) {
            found.push(pid);
        }
    }
    found
}

pub(crate) fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !done() {
        assert!(begin.elapsed() < TIMEOUT, "waited in vain: {what}");
        sleep(Duration::from_millis(20));
    }
}

/// Sends a signal such as `-9` to a process. A `target` that begins with `-` is a process group.
pub(crate) fn send_signal(signal: &str, target: &str) {
    let kill = child::command("bash").args(["-c", &format!("kill {signal} -- {target}")]).status();
    assert!(kill.unwrap().success(), "kill {signal} {target}");
}

/// Whether a process ignores a signal.
pub(crate) fn ignores_signal(pid: u32, signal: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = u64::from_str_radix(mask.unwrap_or("0").trim(), 16).unwrap();
    mask >> (signal - 1) & 1 == 1
}
