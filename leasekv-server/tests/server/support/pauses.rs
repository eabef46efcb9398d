//! Tells a failure of the servers from a pause of the machine, after which an election is the right result.

use std::collections::HashMap;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::child;
use crate::cluster::{Cluster, wait_until};

/// A shorter pause explains no election.
const LONG_PAUSE: Duration = Duration::from_millis(300);
/// A shorter freeze closes no standalone connection.
const CLOSING_FREEZE: Duration = Duration::from_secs(4);
const ATTEMPTS: usize = 5;

/// Runs `test` on a cluster from `start`. A failed run is repeated only if a server was seen to stand still during it.
pub(crate) fn without_pauses(start: impl Fn() -> Cluster, test: impl Fn(&mut Cluster)) {
    repeat_after(LONG_PAUSE, start, test);
}

/// The same for a test that freezes a server, and expects it to keep its clients. A slow machine prolongs the freeze.
pub(crate) fn with_short_freezes(start: impl Fn() -> Cluster, test: impl Fn(&mut Cluster)) {
    repeat_after(CLOSING_FREEZE, start, test);
}

fn repeat_after(long_pause: Duration, start: impl Fn() -> Cluster, test: impl Fn(&mut Cluster)) {
    for attempt in 1..=ATTEMPTS {
        let (mut cluster, (running, ended)) = (start(), channel());
        let processes = cluster.process_ids();
        let watcher = thread::spawn(move || longest_pause(&processes, &ended));
        let result = catch_unwind(AssertUnwindSafe(|| test(&mut cluster)));
        drop(running);
        let pause = watcher.join().expect("it does not panic");
        match result {
            Ok(()) => return,
            Err(panic) if pause < long_pause || attempt == ATTEMPTS => resume_unwind(panic),
            Err(_) => eprintln!("repeating the test, because a server stood still for {pause:?}"),
        }
    }
}

/// Returns a shell prelude for servers whose clocks can be [paused](Cluster::omit_freeze_from_clock) by files in `pauses`.
pub(crate) fn pausable_clock(pauses: &Path) -> String {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/paused_clock.c");
    let library = pauses.join("clock.so");
    let status = child::command("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
    assert!(status.expect("a C compiler").success());
    format!("export LD_PRELOAD='{}' PAUSES='{}'; ", library.display(), pauses.display())
}

impl Cluster {
    /// Lets the clock of a frozen server go on from its last reading, as in a paused virtual machine.
    pub(crate) fn omit_freeze_from_clock(&self, position: usize, pauses: &Path) {
        fs::write(pauses.join(self.process_ids()[position].to_string()), "").expect("a file");
    }

    /// Sends SIGSTOP, and waits until it has taken effect, if the system tells.
    pub(crate) fn freeze(&self, position: usize) {
        self.signal(position, Signal::STOP);
        let (_, id) = self.running().zip(self.process_ids()).find(|(it, _)| *it == position).expect("it runs");
        let is_running = || fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|it| !it.contains(") T "));
        wait_until("it is stopped", || (!is_running()).then_some(()));
    }
}

/// The longest time for which the machine stood still, a process was stopped, or a thread waited for a processor.
fn longest_pause(processes: &[u32], ended: &Receiver<()>) -> Duration {
    let (mut longest, mut all_ran_at, mut waits_ns) = (Duration::ZERO, Instant::now(), HashMap::new());
    while ended.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout) {
        let mut is_stopped = false;
        for thread in processes.iter().flat_map(|id| fs::read_dir(format!("/proc/{id}/task"))).flatten().flatten() {
            let read = |name| fs::read_to_string(thread.path().join(name)).unwrap_or_default();
            is_stopped |= read("stat").contains(") T ");
            let wait_ns: u64 = read("schedstat").split(' ').nth(1).and_then(|it| it.parse().ok()).unwrap_or(0);
            let before = waits_ns.insert(thread.path(), wait_ns).unwrap_or(wait_ns);
            longest = longest.max(Duration::from_nanos(wait_ns.saturating_sub(before)));
        }
        let now = Instant::now();
        longest = longest.max(now - all_ran_at);
        if !is_stopped {
            all_ran_at = now;
        }
    }
    longest.max(all_ran_at.elapsed())
}
