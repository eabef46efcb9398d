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
//! | this one | plays runs, and has the long ones |
//! | `seeds` | what a seed picks, and the tests with random seeds |
//! | `mistakes` | the deliberate bugs in forwarding that those must find |
//! | `searches` | choices of seeds that suit the bugs which are planted in consensus |
//! | `system` | the simulated operating system |
//! | `world`, `cluster`, `event` | a run, its servers, and its queue of events |
//! | `limits` | the small limits of a run |
//! | `machine`, `process` | a machine with its disk and clocks, and the server on it |
//! | `clients`, `operators` | those who use the cluster; the clients check their replies |
//! | `faults`, `link_faults` | what goes wrong |
//! | `copies` | older copies of directories, and when they must be rejected |
//! | `service`, `judge` | the checks of deadlines and closings, and those at the end of a run |
//! | `due` | checks that a server which sleeps has nothing left to do |
//! | `timekeeping` | wrong rates of clocks, and when keys must expire on time |
//! | `coverage` | counts the rare cases that runs have met |
//! | `short_runs`, `deadlines` | runs with dense faults, and with lasting ones |
//! | `freezes` | runs in which clients give up on a member that stands still |
//! | `health` | runs with one degraded member, and with strains that must raise no alarm |
//! | `memory` | runs of one server, which compare the clients' budget with the allocator |
//! | `scenarios` | tests of single cases |

mod clients;
mod cluster;
mod copies;
mod coverage;
mod deadlines;
mod due;
mod event;
mod faults;
mod freezes;
mod health;
mod judge;
mod limits;
mod link_faults;
mod machine;
mod memory;
mod mistakes;
mod operators;
mod process;
mod scenarios;
mod searches;
mod seeds;
mod service;
mod short_runs;
pub(crate) mod system;
mod timekeeping;
mod world;

use std::env;
use std::ops::Range;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;

use coverage::Coverage;
use world::{Plan, World};

const SECOND: Duration = Duration::from_secs(1);

/// Plays a run. Returns the cases that it has met and a hash of its traffic, or else its first violation.
fn play(seed: u64, plan: &Plan) -> Result<(Coverage, u64), String> {
    let play = || {
        let mut world = World::new(seed, plan);
        // One script writes a hash of the addresses of Lua's tables on purpose, and no seed determines those.
        system::with_network(|network| network.traces_bytes = !plan.has_scripts);
        match plan.condition {
            Some(condition) => condition.play(&mut world)?,
            None if plan.has_long_freezes => freezes::play(&mut world)?,
            None if plan.has_caches && !plan.has_standalone => clients::caches::play(&mut world)?,
            None => {
                match plan.is_short {
                    _ if plan.has_deadlines => deadlines::play(&mut world)?,
                    true => short_runs::play(&mut world)?,
                    false => play_long(&mut world, plan)?,
                }
                world.cluster.violation.take().map_or(Ok(()), Err)?;
                judge::judge(&mut world)?;
            }
        }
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

/// Plays the seeds in parallel, and stops early once `max_failures` of them have failed. Returns each failed seed with its
/// violation, and the cases that the other runs have met.
fn play_many(
    seeds: impl Iterator<Item = u64> + Send,
    max_failures: usize,
    plan_of: impl Fn(u64) -> Plan + Sync,
) -> (Vec<(u64, String)>, Coverage) {
    let (seeds, broken, coverage) = (Mutex::new(seeds), Mutex::new(Vec::new()), Mutex::new(Coverage::default()));
    let has_enough = || broken.lock().expect("no panic").len() >= max_failures;
    let next = || seeds.lock().expect("no panic").next().filter(|_| !has_enough());
    let work = || {
        while let Some(seed) = next() {
            match play(seed, &plan_of(seed)) {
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

/// Parses the environment variable `SEEDS=A..B`, if it is set.
pub(crate) fn seeds_from_env() -> Option<Range<u64>> {
    let seeds = env::var("SEEDS").ok()?;
    let (start, end) = seeds.split_once("..").expect("SEEDS=A..B");
    let number = |it: &str| it.parse().expect("SEEDS=A..B");
    Some(number(start)..number(end))
}

fn pick<T: Copy>(choices: &[T], rng: &mut Xoshiro256PlusPlus) -> T {
    *choices.choose(rng).expect("there are choices")
}

/// Picks a part of `all` that is not empty: sometimes one or two, and sometimes all.
fn pick_some<T: Copy>(all: &[T], rng: &mut Xoshiro256PlusPlus) -> Vec<T> {
    let (share, certain) = (pick(&[0.1, 0.3, 0.6, 1.0], rng), rng.random_range(0..all.len()));
    (0..all.len()).filter(|at| *at == certain || rng.random_bool(share)).map(|at| all[at]).collect()
}
