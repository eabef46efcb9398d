//! Runs whole clusters of real servers in virtual time, with random faults. Sessions, turns, links and keep-alives are those
//! of the product; only the operating system is simulated. Clients speak RESP, and their connections break. Disks are slow,
//! fail, and lose data that was not synced. Clocks are wrong. Servers crash, stop, freeze and are cut off. In every run, the
//! guarantees of consensus and the guarantees to clients must hold.
//!
//! A run is determined by its seed. The test `one_seed` prints the events of a run. TLS, host names, dumps, digests,
//! enrolling and the disk's threads are left to the tests with processes.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | plays seeds; the long runs, and the planted mistakes of consensus |
//! | `system` | the simulated operating system |
//! | `world`, `cluster`, `event` | a run, its servers, and its queue of events |
//! | `machine`, `process` | a machine with its disk and clocks, and the server on it |
//! | `clients`, `operators` | those who use the cluster; the clients check their replies |
//! | `faults`, `link_faults` | what goes wrong |
//! | `service`, `judge` | the checks of deadlines and closings, and those at the end of a run |
//! | `due` | checks that a server which sleeps has nothing left to do |
//! | `timekeeping` | wrong rates of clocks, and when keys must expire on time |
//! | `coverage` | counts the rare cases that runs have met |
//! | `short_runs`, `deadlines` | runs with dense faults, and with lasting ones |
//! | `scenarios` | tests of single cases |

mod clients;
mod cluster;
mod coverage;
mod deadlines;
mod due;
mod event;
mod faults;
mod judge;
mod link_faults;
mod machine;
mod operators;
mod process;
mod scenarios;
mod service;
mod short_runs;
pub(crate) mod system;
mod timekeeping;
mod world;

use std::env;
use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use coverage::Coverage;
use leasekv::consensus::mistakes::Mistake;
use world::{Plan, World};

const SECOND: Duration = Duration::from_secs(1);

/// Runs the simulation with a seed. The error describes the first violation.
fn play(seed: u64, plan: &Plan) -> Result<(), String> {
    play_and_count(seed, plan).map(drop)
}

/// Returns the cases that a run has met, and a hash of its traffic.
fn play_and_count(seed: u64, plan: &Plan) -> Result<(Coverage, u64), String> {
    let play = || {
        let mut world = World::new(seed, plan);
        if plan.has_caches && !plan.has_standalone {
            clients::caches::play(&mut world)?;
            return Ok((world.cluster.coverage, system::with_network(|network| network.trace())));
        }
        match plan.is_short {
            _ if plan.has_deadlines => deadlines::play(&mut world)?,
            true => short_runs::play(&mut world)?,
            false => play_long(&mut world, plan)?,
        }
        world.cluster.violation.take().map_or(Ok(()), Err)?;
        judge::judge(&mut world)?;
        Ok((world.cluster.coverage, system::with_network(|network| network.trace())))
    };
    // Lua's state belongs to the thread, and would outlive the run.
    thread::scope(|scope| scope.spawn(play).join()).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        Err(format!("a panic: {}", text.unwrap_or("?")))
    })
}

fn play_long(world: &mut World, plan: &Plan) -> Result<(), String> {
    world.run_until(Duration::from_secs(6));
    world.cluster.end_faults();
    world.run_until(Duration::from_secs(8));
    // The rest only waits for the slowest repairs.
    world.clients.longest_pause = short_runs::BUSY_PAUSE;
    world.run_until(Duration::from_secs(14));
    if plan.has_changes {
        world.finish_changes()?;
        world.run_until(world.cluster.now + Duration::from_secs(1));
    }
    Ok(())
}

/// Simulates the seeds in parallel, and stops early once `max_failures` of them have failed. Returns each failed seed
/// with a description of its violation.
fn find_failures(seeds: Range<u64>, max_failures: usize, plan: &Plan) -> Vec<(u64, String)> {
    play_many(seeds, max_failures, plan).0
}

/// Like [`find_failures`], but also returns the cases that the other runs have met.
fn play_many(seeds: Range<u64>, max_failures: usize, plan: &Plan) -> (Vec<(u64, String)>, Coverage) {
    let coverage = Mutex::new(Coverage::default());
    let (next, broken) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            let has_enough = || broken.lock().expect("no panic").len() >= max_failures;
            if seed >= seeds.end || has_enough() {
                return;
            }
            match play_and_count(seed, plan) {
                Ok((met, _)) => coverage.lock().expect("no panic").add(&met),
                Err(what) => broken.lock().expect("no panic").push((seed, what)),
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let mut broken = broken.into_inner().expect("no panic");
    broken.sort_unstable();
    (broken, coverage.into_inner().expect("no panic"))
}

/// Runs the simulation of a cluster with these seeds, and asserts that there is no violation.
fn play_all(members: usize, seeds: Range<u64>) {
    let plan = Plan { members, ..Plan::default() };
    assert_no_violations(seeds, &plan);
}

/// Runs the simulation with each seed, and asserts that no run has a violation. Returns the cases that they met.
fn assert_no_violations(seeds: Range<u64>, plan: &Plan) -> Coverage {
    let members = plan.members;
    let (broken, coverage) = play_many(seeds, usize::MAX, plan);
    let broken: Vec<String> =
        broken.into_iter().map(|(seed, what)| format!("{members} members, seed {seed}: {what}")).collect();
    assert!(broken.is_empty(), "{} broken\n{}", broken.len(), broken.join("\n"));
    coverage
}

#[test]
fn a_seed_always_gives_the_same_run() {
    for plan in [clients::standalone::plan(3, true), deadlines::plan(3), clients::caches::plan(3, false)] {
        let [first, again, other] = [0, 0, 1].map(|seed| play_and_count(seed, &plan).expect("no violation").1);
        assert!(first == again && first != other, "{first:x}, {again:x}, {other:x}");
    }
}

/// Prints a hash of the traffic of each run, for the seeds `SEEDS=A..B`, which take the kinds of runs in turn. A change
/// that only moves code must print the same before and after.
#[test]
#[ignore = "for a person who moves code"]
fn print_traces() {
    let long = Plan::default();
    let plans = [
        short_runs::plan(3, false),
        clients::standalone::plan(3, false),
        clients::caches::plan(3, false),
        deadlines::plan(3),
        short_runs::plan(3, true),
        clients::standalone::plan(3, true),
        clients::caches::plan(5, true),
        deadlines::plan(1),
        clients::standalone::plan(5, false),
    ];
    let long_plans = [
        long,
        Plan { has_changes: true, ..long },
        Plan { has_scripts: true, ..long },
        Plan { has_locks: true, ..long },
        Plan { has_standalone: true, ..long },
        Plan { checks_follower_reads: true, ..long },
    ];
    for seed in seeds_from_env().unwrap_or(0..1_000) {
        let plan = plans.get(seed as usize % 10).unwrap_or(&long_plans[seed as usize / 10 % long_plans.len()]);
        println!("seed {seed}: {:x?}", play_and_count(seed, plan).map(|(_, trace)| trace));
    }
}

#[test]
fn clients_get_what_was_promised_whatever_breaks() {
    play_all(3, 0..16);
}

#[test]
#[ignore = "slow"]
fn clients_get_what_was_promised_whatever_breaks_with_more_seeds() {
    play_all(3, 16..40);
}

#[test]
fn a_cluster_of_five_and_a_single_member_keep_it_too() {
    play_all(1, 0..2);
    play_all(5, 0..4);
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_five_and_a_single_member_keep_it_too_with_more_seeds() {
    play_all(1, 2..5);
    play_all(5, 4..10);
}

/// Runs 10,000 simulations of clusters with 1, 3 or 5 members. To choose the seeds and the cluster size yourself, set
/// the environment variables `SEEDS=A..B` and `MEMBERS=N`.
#[test]
#[ignore = "slow: .ci/long simulation"]
fn thousands_of_seeds() {
    if let Some(seeds) = seeds_from_env() {
        return play_all(members_from_env(), seeds);
    }
    play_all(1, 0..1_000);
    play_all(3, 0..7_000);
    play_all(5, 0..2_000);
}

/// Prints the events of a run, and with `RUST_LOG=info` the servers' logs. `debug` adds the clients' traffic.
/// `SEED=N MEMBERS=3 cargo test --lib one_seed -- --ignored --nocapture`.
///
/// - `LEASE_MS=N` sets the lease duration. The tests with injected bugs use 1500.
/// - `LOCKS=1` makes the clients take locks.
/// - `SCRIPTS=1` makes the clients send scripts.
/// - `CHANGES=1` adds membership changes.
/// - `DENSE=1` plays a short run with dense faults, scripts and faults of connections.
/// - `STANDALONE=1` makes most clients use the standalone port.
/// - `CACHES=1` plays a short run in which all clients have caches.
/// - `DEADLINES=1` plays a run with lasting faults, in which requests must end in time.
#[test]
#[ignore = "for a person who looks for the reason of a failure"]
fn one_seed() {
    system::print_logs();
    let seed = env::var("SEED").ok().and_then(|seed| seed.parse().ok());
    let mut plan = Plan {
        members: members_from_env(),
        is_verbose: true,
        has_changes: env::var("CHANGES").is_ok(),
        has_scripts: env::var("SCRIPTS").is_ok(),
        has_locks: env::var("LOCKS").is_ok(),
        ..Plan::default()
    };
    if env::var("DENSE").is_ok() {
        plan = Plan { is_verbose: true, ..short_runs::plan(plan.members, plan.has_changes) };
    }
    plan.has_standalone = env::var("STANDALONE").is_ok();
    plan.has_caches = plan.has_standalone && plan.is_short;
    if env::var("CACHES").is_ok() {
        plan = Plan { is_verbose: true, ..clients::caches::plan(plan.members, plan.has_changes) };
    }
    if env::var("DEADLINES").is_ok() {
        plan = Plan { is_verbose: true, ..deadlines::plan(plan.members) };
    }
    if let Ok(ms) = env::var("LEASE_MS") {
        plan.lease = Some(Duration::from_millis(ms.parse().expect("LEASE_MS=N")));
    }
    assert_eq!(play(seed.unwrap_or(0), &plan), Ok(()));
}

/// Parses the environment variable `SEEDS=A..B`, if it is set.
pub(crate) fn seeds_from_env() -> Option<Range<u64>> {
    let seeds = env::var("SEEDS").ok()?;
    let (start, end) = seeds.split_once("..").expect("SEEDS=A..B");
    let number = |it: &str| it.parse().expect("SEEDS=A..B");
    Some(number(start)..number(end))
}

fn members_from_env() -> usize {
    let members = env::var("MEMBERS").ok();
    members.map_or(3, |members| members.parse().expect("MEMBERS=N"))
}

#[test]
fn followers_show_what_the_leader_had_some_seconds_ago() {
    let plan = Plan { checks_follower_reads: true, ..Plan::default() };
    assert_eq!(find_failures(0..8, 3, &plan), []);
}

#[test]
#[ignore = "slow"]
fn followers_show_what_the_leader_had_some_seconds_ago_with_more_seeds() {
    let plan = Plan { checks_follower_reads: true, ..Plan::default() };
    assert_eq!(find_failures(8..40, 3, &plan), []);
}

/// Tests that the simulation detects bugs that are deliberately injected into consensus.
#[test]
fn mistakes_are_found() {
    let mistakes = [Mistake::NoDeferral, Mistake::ReceiptBeforeSync, Mistake::LeaderCountsUnsynced];
    for mistake in mistakes {
        assert_mistake_found(mistake, 1_000);
    }
}

/// Injects consensus bugs that show up only in a few runs. The simulation must detect each of them.
#[test]
#[ignore = "takes a minute"]
fn rare_mistakes_are_found() {
    for mistake in [Mistake::CommitOlderTerms, Mistake::NoDriftMargin, Mistake::NoPreVoteRefusal] {
        assert_mistake_found(mistake, 2_000);
    }
    // These need many elections, which short runs have at a tenth of the cost.
    for mistake in [Mistake::VoteTwice, Mistake::NoUpToDateCheck] {
        assert_mistake_found_in(short_runs::plan(3, false), mistake, 5_000);
    }
}

/// Injects the consensus bugs that are hardest to find here, and prints the name of each one that the simulation
/// misses. A miss does not fail the test, because finding the bug may just take more seeds.
#[test]
#[ignore = "takes many minutes; for a person who changes what breaks by chance"]
fn search_for_the_rarest_mistakes() {
    let mistakes = [
        // This one needs an append that arrives after a later one, which is rare on connections.
        Mistake::TruncateMatching,
        Mistake::LeaseFromAnswer,
        Mistake::HeldSinceLost,
        Mistake::InstallOverNewer,
        Mistake::VoteBeforeSync,
        Mistake::LeaseSurvivesRestart,
        Mistake::RestoredTooOld,
    ];
    for mistake in mistakes {
        if catch_unwind(|| assert_mistake_found(mistake, 3_000)).is_err() {
            println!("{mistake:?} NOT FOUND");
        }
    }
}

/// Injects the bug `mistake`, and asserts that the simulation fails for at least one seed. That seed must pass without
/// the bug. The runs use a long leader lease, which makes bugs more likely to show.
fn assert_mistake_found(mistake: Mistake, seeds: u64) {
    let plan = Plan { lease: Some(Duration::from_millis(1_500)), ..Plan::default() };
    assert_mistake_found_in(plan, mistake, seeds);
}

fn assert_mistake_found_in(plan: Plan, mistake: Mistake, seeds: u64) {
    let plan = |mistake| Plan { mistake, ..plan };
    let found = find_failures(0..seeds, 1, &plan(Some(mistake)));
    let (seed, what) = found.first().unwrap_or_else(|| panic!("{mistake:?} was not found"));
    println!("{mistake:?}, seed {seed}: {what}");
    assert_eq!(play(*seed, &plan(None)), Ok(()), "without {mistake:?}, seed {seed}");
}
