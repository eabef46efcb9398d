//! Tests of limiters, locks and semaphores for which 50 connections at three members compete.
//!
//! Only concurrent requests share a log entry, and the slower the syncs are, the more of them do. `contention.py` and
//! `contention.js` have the checks.

use std::time::{Duration, Instant};

use libtest_mimic::Trial;

use super::standalone::{self, Members};
use super::{interpreter, path_of};
use crate::client::Value;
use crate::harness::slow_syncs::slow_syncs_prelude;
use crate::needs::Need;

pub(super) fn trials(python: &Need, node: &Need) -> Vec<Trial> {
    let mut trials = Vec::new();
    for (program, script, need) in [("python3", "contention.py", python), ("node", "contention.js", node)] {
        trials.push(need.trial(&format!("slow_syncs/{script}"), move || with_slow_syncs(program, script)));
        trials.push(need.trial(script, move || contend(&Members::start(), program, script)));
    }
    trials
}

fn with_slow_syncs(program: &str, script: &str) {
    let (directory, delay) = (tempfile::tempdir().expect("a directory"), 20);
    let members = Members::start_after(&slow_syncs_prelude(directory.path(), delay));
    let start = Instant::now();
    assert_eq!(members.cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
    assert!(start.elapsed() >= Duration::from_millis(delay.into()), "the syncs are not delayed");
    contend(&members, program, script);
}

fn contend(members: &Members, program: &str, script: &str) {
    let mut command = interpreter(program);
    command.arg(path_of(script)).args(members.standalone.iter().map(|address| address.port().to_string()));
    command.env("REDIS_URL", standalone::url(members.standalone[0]));
    super::run(command);
}
