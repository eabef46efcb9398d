//! Measures how fast the simulator runs in virtual time with all checks enabled, and prints where the time goes.
//!
//! Run it with `cargo bench --bench virtual_time`. Each run records the clients' history, checks the replicas'
//! invariants after every step, computes the verdict and checks linearizability, all on one thread.
//!
//! Each seed is run several times and the shortest time counts, because other work on the machine can only slow a run
//! down. The table shows medians over many seeds.

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasekv::consensus::Storage;
use leasekv_sim::config::Config;
use leasekv_sim::drivers::virtual_time::run::{Run, run};
use leasekv_sim::drivers::virtual_time::run_spec::RunSpec;
use leasekv_sim::verdict::history_check::Linearizability;
use leasekv_sim::verdict::samples::Sample;
use leasekv_sim::verdict::scoring::judge;

const CONFIGS: [&str; 6] = ["advanced-4", "advanced-2", "simple-2", "crash-4", "extra/contention", "extra/chaos"];
/// The number of seeds for each config.
const SEEDS: u64 = 100;
/// The number of runs for each seed. The shortest time counts.
const REPETITIONS: usize = 5;

/// The timings and counts from simulating one seed.
struct Timings {
    total: Duration,
    without_checks: Duration,
    without_history: Duration,
    with_disks: Duration,
    linearizability: Duration,
    verdict: Duration,
    steps: u64,
    messages: u64,
}

/// Measures the time that a function takes. Also returns its result.
fn timed<T>(what: impl FnOnce() -> T) -> (Duration, T) {
    let start = Instant::now();
    let result = black_box(what());
    (start.elapsed(), result)
}

fn measure(config: &Arc<Config>, seed: u64) -> Timings {
    let order = RunSpec::new(Arc::clone(config), seed);
    let without_checks = RunSpec { check_steps: false, ..order.clone() };
    let without_history = RunSpec { keep_history: false, ..order.clone() };
    let mut with_disks = order.clone();
    with_disks.options.consensus.storage = Storage::Stable;
    let Run { report, steps, .. } = run(&order);
    let history = report.history.as_deref().expect("it was asked for");
    let mut timings = Timings {
        total: Duration::MAX,
        without_checks: Duration::MAX,
        without_history: Duration::MAX,
        with_disks: Duration::MAX,
        linearizability: Duration::MAX,
        verdict: Duration::MAX,
        steps,
        messages: report.counters.total_msgs,
    };
    for _ in 0..REPETITIONS {
        let play = |order: &RunSpec| {
            let (time, sample) = timed(|| {
                let run = run(order);
                Sample::of(&run.report, run.violation.as_ref())
            });
            assert_eq!(sample.violation, None, "{} seed {seed}", config.name);
            time
        };
        let verdict = || judge(&report.config, &report.counters, &report.evidence);
        let measured = [
            (&mut timings.total, play(&order)),
            (&mut timings.without_checks, play(&without_checks)),
            (&mut timings.without_history, play(&without_history)),
            (&mut timings.with_disks, play(&with_disks)),
            (&mut timings.linearizability, timed(|| Linearizability::of(history)).0),
            (&mut timings.verdict, timed(verdict).0),
        ];
        for (fastest, time) in measured {
            *fastest = time.min(*fastest);
        }
    }
    timings
}

fn median<T: Ord + Copy>(timings: &[Timings], what: impl Fn(&Timings) -> T) -> T {
    let mut values: Vec<T> = timings.iter().map(what).collect();
    *values.select_nth_unstable(timings.len() / 2).1
}

fn main() {
    println!(
        "{:<18}{:>8}{:>11}{:>10}{:>8}{:>10}{:>9} | {:>10}{:>9}{:>17}{:>9}{:>21} | {:>16}",
        "config",
        "lasts",
        "a run takes",
        "ratio",
        "steps",
        "messages",
        "a step",
        "invariants",
        "history",
        "linearizability",
        "verdict",
        "cores and simulation",
        "speed with disks"
    );
    for name in CONFIGS {
        let file = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).join("configs").join(format!("{name}.json"));
        let config = Arc::new(Config::load(&file).expect("a config of this repository"));
        // Warm up the caches, and discard the result.
        measure(&config, 0);
        let timings: Vec<Timings> = (0..SEEDS).map(|seed| measure(&config, seed)).collect();
        let whole = median(&timings, |taken| taken.total);
        let steps = median(&timings, |taken| taken.steps);
        let share = |part: fn(&Timings) -> Duration| 100.0 * median(&timings, part).as_secs_f64() / whole.as_secs_f64();
        let parts = [
            share(|taken| taken.total.saturating_sub(taken.without_checks)),
            // The time spent recording the clients' history. Turning the history off also turns off the linearizability
            // check, so that check's time must be subtracted.
            share(|taken| {
                let more = taken.total.saturating_sub(taken.without_history);
                more.saturating_sub(taken.linearizability)
            }),
            share(|taken| taken.linearizability),
            share(|taken| taken.verdict),
        ];
        println!(
            "{:<18}{:>6} s{:>8.3} ms{:>9.0}x{:>8}{:>10}{:>6.0} ns | {:>9.1}%{:>8.1}%{:>16.1}%{:>8.1}%{:>20.1}% | {:>15.2}x",
            config.name,
            config.total().as_secs(),
            whole.as_secs_f64() * 1e3,
            config.total().as_secs_f64() / whole.as_secs_f64(),
            steps,
            median(&timings, |taken| taken.messages),
            whole.as_nanos() as f64 / steps as f64,
            parts[0],
            parts[1],
            parts[2],
            parts[3],
            100.0 - parts.iter().sum::<f64>(),
            100.0 / share(|taken| taken.with_disks),
        );
    }
}
