//! The tests with random seeds. A seed picks the kind of its run, the cluster, and what takes part, so that the seed alone
//! repeats a run.
//!
//! Most runs leave out many kinds of clients and faults. One kind often hides the damage of another: a second client's
//! write repairs what the first one waits for, and so does a crash.

use std::env;
use std::ops::Range;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::coverage::{Case, Coverage};
use super::health::Condition;
use super::world::{Hold, Plan};
use super::{pick, play, play_many, seeds_from_env, system};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// One of the [`short_runs`](super::short_runs).
    Dense,
    /// The same, with one client that sends one request at a time.
    Quiet,
    /// A short run in which all clients have [caches](super::clients::caches).
    Caches,
    /// A run with lasting faults and [`deadlines`](super::deadlines).
    Deadlines,
    /// A run with many requests, and faults that last for seconds.
    Long,
    /// A run with a degraded member or a strained cluster: see [`health`](super::health).
    Health,
    /// A run with [`freezes`](super::freezes), and clients that give up.
    Freezes,
}

impl Kind {
    pub(super) fn of(seed: u64) -> Kind {
        match seed % 10 {
            _ if seed % 50 == 49 => Kind::Long,
            _ if seed % 100 == 98 => Kind::Health,
            _ if seed % 20 == 8 => Kind::Freezes,
            0 | 3 | 5 => Kind::Quiet,
            1 => Kind::Caches,
            6 => Kind::Deadlines,
            _ => Kind::Dense,
        }
    }
}

pub(super) fn plan(seed: u64) -> Plan {
    // The run has a generator of its own with this seed.
    let rng = &mut Xoshiro256PlusPlus::seed_from_u64(!seed);
    let base = Plan {
        members: pick(&[1, 3, 3, 3, 3, 3, 3, 5, 5], rng),
        has_changes: rng.random_bool(0.25),
        checks_follower_reads: true,
        is_varied: true,
        has_quorum_reads: seed % 7 > 2,
        mixes_reads: matches!(seed % 7, 1 | 2),
        guesses_always: seed.is_multiple_of(3),
        ..Plan::default()
    };
    let short = Plan { is_short: true, has_connection_faults: true, ..base };
    let (has_standalone, has_scripts) = (rng.random_bool(0.6), rng.random_bool(0.5));
    let has_locks = !has_scripts && rng.random_bool(0.3);
    let plan = match Kind::of(seed) {
        Kind::Dense => Plan {
            has_standalone,
            has_scripts,
            has_locks,
            has_caches: has_standalone && rng.random(),
            ticks_us: &[10, 100, 1_000],
            ..short
        },
        Kind::Quiet => Plan { is_quiet: true, has_standalone: rng.random_bool(0.85), ..short },
        Kind::Caches => Plan { has_caches: true, ..short },
        Kind::Deadlines => Plan {
            // The only voter has rules of its own for reads and for its end.
            members: pick(&[1, 1, 3, 3, 3, 5], rng),
            has_deadlines: true,
            has_faults: false,
            has_changes: true,
            has_standalone: true,
            has_caches: rng.random_bool(0.7),
            ticks_us: &[10, 1_000, 5_000],
            ..base
        },
        Kind::Health => Condition::of_run(seed / 100).plan(base.members.max(3), base.has_quorum_reads),
        Kind::Freezes => Plan {
            has_long_freezes: true,
            stops_clocks: true,
            has_faults: false,
            has_changes: true,
            is_varied: false,
            keeps_log: true,
            ..base
        },
        Kind::Long => {
            let has_connection_faults = rng.random_bool(0.3);
            let lease = (!has_connection_faults && rng.random_bool(0.3)).then_some(Duration::from_millis(1_500));
            let has_quorum_reads = base.has_quorum_reads && lease.is_none();
            Plan { has_standalone, has_scripts, has_locks, has_connection_faults, lease, has_quorum_reads, ..base }
        }
    };
    let hold =
        Hold { members: pick(&[1, 1, plan.members], rng), until: Duration::from_millis(rng.random_range(1..2_500)) };
    Plan { hold: (plan.is_varied && rng.random_bool(0.25)).then_some(hold), ..plan }
}

/// Asserts that no run has a violation. Returns the cases that they have met.
pub(super) fn assert_no_violations(seeds: impl Iterator<Item = u64> + Send) -> Coverage {
    let (broken, coverage) = play_many(seeds, usize::MAX, plan);
    let describe = |(seed, what): &(u64, String)| format!("SEED={seed} ({:?}): {what}", Kind::of(*seed));
    let lines: Vec<String> = broken.iter().map(describe).collect();
    assert!(lines.is_empty(), "{} broken; the test `one_seed` repeats them\n{}", lines.len(), lines.join("\n"));
    coverage
}

/// The seeds of `SEEDS=A..B`, or else the `usual` ones. With `KIND=long`, for example, only those of that kind.
pub(super) fn chosen_seeds(usual: Range<u64>) -> impl Iterator<Item = u64> + Send {
    let kind = env::var("KIND").ok().filter(|kind| !kind.is_empty());
    let is_meant =
        move |seed: &u64| kind.as_ref().is_none_or(|kind| format!("{:?}", Kind::of(*seed)).eq_ignore_ascii_case(kind));
    assert!((0..100).any(|seed| is_meant(&seed)), "KIND is dense, quiet, caches, deadlines, long, health or freezes");
    seeds_from_env().unwrap_or(usual).filter(is_meant)
}

#[test]
fn clients_get_what_was_promised_whatever_breaks() {
    const USUAL: u64 = 250;
    let mut coverage = assert_no_violations(0..USUAL);
    // Any change shifts the runs, so these may lack a rare case.
    for first in (USUAL..20 * USUAL).step_by(10) {
        if coverage.is_complete() {
            break;
        }
        let needs_deadlines = !coverage.has(Case::CleanStop) || !coverage.has(Case::DeadlineWithoutLease);
        let seeds = (first..first + 10).filter(|seed| !needs_deadlines || Kind::of(*seed) == Kind::Deadlines);
        coverage.add(&assert_no_violations(seeds));
    }
    println!("{coverage:?}");
    assert!(coverage.is_complete(), "a case is missing");
}

#[test]
#[ignore = "slow"]
fn clients_get_what_was_promised_in_more_long_runs() {
    assert_no_violations((0..).filter(|seed| Kind::of(*seed) == Kind::Long).take(200));
}

#[test]
#[ignore = "slow: .ci/long simulation"]
fn thousands_of_seeds() {
    println!("{:?}", assert_no_violations(chosen_seeds(0..10_000)));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_seed_always_gives_the_same_run() {
    let traces = || (0..8).map(|seed| play(seed, &plan(seed)).expect("no violation").1).collect::<Vec<_>>();
    let first = traces();
    assert_eq!(first, traces());
    assert!(first.windows(2).all(|pair| pair[0] != pair[1]), "{first:x?}");
}

/// Prints a hash of the traffic of each run. A change that only moves code must print the same before and after.
#[test]
#[ignore = "for a person who moves code"]
fn print_traces() {
    for seed in chosen_seeds(0..1_000) {
        println!("seed {seed}: {:x?}", play(seed, &plan(seed)).map(|(_, trace)| trace));
    }
}

/// Prints the settings and the events of a run: `SEED=7 cargo test --lib one_seed -- --ignored --nocapture`.
/// `RUST_LOG=info` adds the servers' logs, and `debug` the clients' traffic.
#[test]
#[ignore = "for a person who looks for the reason of a failure"]
fn one_seed() {
    system::print_logs();
    let seed = env::var("SEED").map_or(0, |seed| seed.parse().expect("SEED=N"));
    assert_eq!(play(seed, &Plan { is_verbose: true, ..plan(seed) }).err(), None);
}
