//! The part `startup`: the time that one server with millions of keys needs to accept writes again after `kill -9`.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use comfy_table::Table;

use crate::standalone::{Comparison, take_turns};
use crate::systems::Kind;

const KEYS: u64 = 3_000_000;
const ROUNDS: usize = 3;
/// A pause in which the servers finish their work in the background.
const IDLE_PAUSE: Duration = Duration::from_secs(5);

pub(crate) fn measure() -> Table {
    let mut results = Comparison::new(None);
    let mut systems = results.start(Kind::LeasekvAlone, KEYS);
    thread::sleep(IDLE_PAUSE);
    // Leftover writes would slow down the start. Without `sync`, the result is only less precise.
    let _ = Command::new("sync").status();
    let [seconds] = take_turns(&mut systems, ROUNDS, |_, system| {
        system.kill(0);
        let began = Instant::now();
        system.restart(0);
        system.wait_until_it_serves();
        [began.elapsed().as_secs_f64()]
    });
    results.add(&format!("start with {KEYS} keys, s"), &seconds, "");
    results.table
}
