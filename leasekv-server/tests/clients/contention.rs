//! Tests of limiters, locks and semaphores for which 50 connections at three members compete.
//!
//! Only concurrent requests share a log entry, and the slower the syncs are, the more of them do. `contention.py` and
//! `contention.js` have the checks.

use std::path::Path;
use std::time::{Duration, Instant};

use libtest_mimic::Trial;

use super::standalone::{self, Members};
use super::{interpreter, path_of};
use crate::child;
use crate::client::Value;
use crate::needs::Need;

/// The source of a C library that delays `fsync` and `fdatasync` by `SYNC_MS`.
const SLOW_SYNCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/slow_syncs.c");

pub(super) fn trials(python: &Need, node: &Need) -> Vec<Trial> {
    let mut trials = Vec::new();
    for (program, script, need) in [("python3", "contention.py", python), ("node", "contention.js", node)] {
        trials.push(need.trial(&format!("slow_syncs/{script}"), move || with_slow_syncs(program, script)));
        trials.push(need.trial(script, move || contend(&Members::start(), program, script)));
    }
    trials
}

fn with_slow_syncs(program: &str, script: &str) {
    let (directory, delay) = (tempfile::tempdir().expect("a directory"), Duration::from_millis(20));
    let members = Members::start_after(&slow_syncs_prelude(directory.path(), delay));
    let start = Instant::now();
    assert_eq!(members.cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
    assert!(start.elapsed() >= delay, "the syncs are not delayed");
    contend(&members, program, script);
}

/// Compiles [`SLOW_SYNCS`] into `directory`, and returns the shell commands that make a server use it.
fn slow_syncs_prelude(directory: &Path, delay: Duration) -> String {
    let library = directory.join("slow.so");
    let status = child::command("cc").args(["-shared", "-fPIC", SLOW_SYNCS, "-ldl", "-o"]).arg(&library).status();
    assert!(status.expect("a C compiler").success());
    format!("export LD_PRELOAD='{}' SYNC_MS={}; ", library.display(), delay.as_millis())
}

fn contend(members: &Members, program: &str, script: &str) {
    let mut command = interpreter(program);
    command.arg(path_of(script)).args(members.standalone.iter().map(|address| address.port().to_string()));
    command.env("REDIS_URL", standalone::url(members.standalone[0]));
    super::run(command);
}
