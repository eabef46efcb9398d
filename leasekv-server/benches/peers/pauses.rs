//! Measures how a snapshot, a restart, deletions and a flush disturb three members with millions of small hashes, beside an earlier
//! release. One cluster runs after the other, because each needs gigabytes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use comfy_table::Table;

use crate::costs::{SMALL_HASHES, connect, fill};
use crate::standalone::{Comparison, Figures};
use crate::systems::{Kind, System};

const HASHES: usize = 5_000_000;
/// How long the cluster is watched after an event, while it frees memory.
const AFTERMATH: Duration = Duration::from_secs(15);
const EVENTS: [&str; 4] =
    ["a snapshot under writes", "a follower's restart", "deleting a third, and defragmenting", "FLUSHALL"];

/// Runs `event` while a client writes to the leader. Returns that client's longest wait in milliseconds, the number of
/// elections, and the seconds that `event` has taken.
fn watch(system: &mut System, event: impl FnOnce(&mut System)) -> [f64; 3] {
    let (term, is_over) = (system.term(), AtomicBool::new(false));
    let client = redis::Client::open(format!("redis://{}", system.standalone_addresses()[system.leader()]));
    let mut connection = client.and_then(|it| it.get_connection()).expect("a connection");
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            while !is_over.load(Ordering::Relaxed) {
                let sent_at = Instant::now();
                redis::cmd("INCR").arg("probe").exec(&mut connection).expect("a reply");
                longest = longest.max(sent_at.elapsed());
                thread::sleep(Duration::from_millis(1));
            }
            longest
        });
        let began = Instant::now();
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| event(system)));
        let seconds = began.elapsed().as_secs_f64();
        thread::sleep(AFTERMATH);
        is_over.store(true, Ordering::Relaxed);
        outcome.expect("the event works");
        [writer.join().expect("it works").as_secs_f64() * 1e3, (system.term() - term) as f64, seconds]
    })
}

/// Returns the figures of [`watch`] for each of the [`EVENTS`].
fn disturb(program: &str, hashes: usize) -> [[f64; 3]; 4] {
    let mut system = System::start_with_standalone_ports(Kind::Leasekv, program);
    fill(&system, SMALL_HASHES, 0..hashes, false);
    // A snapshot begins once the log is long enough. Long values get it there sooner.
    let (mut connection, ballast, term) = (connect(&system), "x".repeat(100_000), system.term());
    for is_writing in [true, false] {
        let leader = system.leader();
        while system.writes_snapshot(leader) == is_writing {
            redis::cmd("SET").arg("ballast").arg(&ballast).exec(&mut connection).expect("a reply");
        }
    }
    let mut snapshot = watch(&mut system, |system| {
        let leader = system.leader();
        for first in (0..hashes).step_by(100).cycle().take_while(|_| system.writes_snapshot(leader)) {
            fill(system, SMALL_HASHES, first..first + 100, false);
        }
    });
    snapshot[1] = (system.term() - term) as f64;
    let restart = watch(&mut system, |system| {
        let follower = (system.leader() + 1) % system.addresses.len();
        system.kill(follower);
        system.restart(follower);
        system.wait_until_ready(follower);
    });
    let thinning = watch(&mut system, |_| {
        for first in (0..hashes).step_by(3000) {
            let keys: Vec<_> = (first..first + 3000).step_by(3).map(|number| format!("tiny:{number:012}")).collect();
            redis::cmd("DEL").arg(keys).exec(&mut connection).expect("a reply");
        }
    });
    let flush = watch(&mut system, |system| redis::cmd("FLUSHALL").exec(&mut connect(system)).expect("a reply"));
    [snapshot, restart, thinning, flush]
}

/// The part `pauses`. With a duration below a second, there are fewer hashes.
pub(crate) fn measure(duration: Duration) -> Table {
    let mut results = Comparison::new(None);
    let hashes = (HASHES as f64 * duration.as_secs_f64().min(1.0)) as usize;
    let all: Vec<_> = results.programs().map(|program| disturb(program, hashes)).collect();
    for (event, name) in EVENTS.iter().enumerate() {
        let rows = [&format!("{hashes} hashes, {name}: longest wait of a write, ms"), "  elections", "  seconds"];
        for (figure, what) in rows.iter().enumerate() {
            results.add(what, &Figures(all.iter().map(|it| vec![it[event][figure]]).collect()), "");
        }
    }
    results.table
}
