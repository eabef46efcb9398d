//! Benchmarks one leasekv-server against one Redis with its append-only file enabled. Both hold millions of keys.
//! Measures throughput, memory and startup time.
//!
//! This takes some minutes and gigabytes, so it only runs if it is requested by name.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use crate::load::{Load, Until};
use crate::systems::{Kind, System};
use crate::table::Table;
use crate::{compare, figures};

const MILLION: u64 = 1_000_000;
/// The number of keys for the startup benchmark.
const STARTUP_KEYS: u64 = 3 * MILLION;
/// The number of keys for the memory and throughput benchmarks.
const MAX_KEYS: u64 = 10 * MILLION;
/// A pause in which the servers finish their work in the background.
const IDLE_PAUSE: Duration = Duration::from_secs(5);

pub(crate) fn measure(systems: &mut [System], seconds: Duration, table: &mut Table) {
    let rates = |systems: &mut [System], keys: u64| -> Vec<(Kind, f64)> {
        let kinds: Vec<Kind> = systems.iter().map(|system| system.kind).collect();
        let load = puts(keys, Until::Elapsed(seconds));
        figures(&compare(systems, &kinds, &load), |it| it.per_second)
    };
    fill(systems, MILLION);
    let few = rates(systems, MILLION);
    table.plain("puts/s in pipelines, 1 million keys", &few);

    fill(systems, STARTUP_KEYS);
    wait_until_idle();
    let (mut times, mut peaks) = (Vec::new(), Vec::new());
    for system in systems.iter_mut() {
        let before = system.memory(0);
        system.kill(0);
        let began = Instant::now();
        system.restart(0);
        system.wait_until_it_serves();
        times.push((system.kind, began.elapsed().as_secs_f64()));
        peaks.push((system.kind, system.peak_memory(0) as f64 / before as f64));
    }
    let others = [(Kind::RedisLogged, 1.0)];
    table.ratio_at_most("start with 3 million keys, s", &times, &others);
    let what = "  its peak of memory, over that in use before";
    table.value_at_most(what, &peaks, 1.3);

    fill(systems, MAX_KEYS);
    wait_until_idle();
    let sizes: Vec<(Kind, f64)> =
        systems.iter().map(|system| (system.kind, system.memory(0) as f64 / f64::from(1 << 20))).collect();
    let others = [(Kind::RedisLogged, 1.2)];
    table.ratio_at_most("memory with 10 million keys, MiB", &sizes, &others);
    let many = rates(systems, MAX_KEYS);
    table.plain("puts/s in pipelines, 10 million keys", &many);
    let shares: Vec<(Kind, f64)> = many.iter().zip(&few).map(|((kind, many), (_, few))| (*kind, many / few)).collect();
    table.value_at_least("  over those with 1 million", &shares, 0.7);
}

fn puts(keys: u64, until: Until) -> Load {
    Load { is_put: true, connections: 64, pipeline: 16, keys, until }
}

/// Waits until background work is done and the disk is synced, so that leftover writes do not slow down the next
/// measurement.
fn wait_until_idle() {
    thread::sleep(IDLE_PAUSE);
    // Ignore errors. The benchmark also works without `sync`, just less precisely.
    let _ = Command::new("sync").status();
}

fn fill(systems: &mut [System], keys: u64) {
    for system in systems {
        system.load(&puts(keys, Until::EachKey));
    }
}
