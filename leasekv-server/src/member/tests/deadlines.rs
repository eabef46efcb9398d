//! Runs with lasting faults, in which requests must end in time.
//!
//! While a member and a majority are up and connected, each request at that member that does not block ends within one
//! second and twelve syncs, and its standalone port is open. The time counts from the last fault. All of this is judged
//! from the injected faults alone, because a member's own state would repeat its mistakes.

use std::env;
use std::time::Duration;

use rand::RngExt;

use super::coverage::{Case, Coverage};
use super::scenarios::SECOND;
use super::slow_disks::MAX_OUTAGE_SYNCS;
use super::world::{Plan, World};
use super::{assert_no_violations, find_failures, members_from_env, seeds_from_env};
use crate::member::forwarding::{Availability, Mistake};

const FAULTS: usize = 6;
/// The durations of a sync. No lease outlasts the last two.
const SYNCS_MS: [u64; 6] = [1, 1, 30, 150, 400, 1_000];
/// How long a member's links may take to open after its start, or after a cut.
const RECONNECT_TIME: Duration = Duration::from_secs(2);
/// How long a server that was asked to stop goes on at most.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(700);

/// What has been done to a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    /// It counts as up and connected from this time on.
    Well(Duration),
    Down,
    CutOff,
    /// It is frozen until this time.
    Frozen(Duration),
    /// It was asked to stop at this time.
    Stopping(Duration),
}

/// The injected faults.
struct Faults {
    conditions: Vec<Condition>,
    syncs: Vec<Duration>,
    last_at: Duration,
}

impl Faults {
    fn time_limit(&self) -> Duration {
        SECOND + MAX_OUTAGE_SYNCS * *self.syncs.iter().max().expect("there is a member")
    }

    /// The time from which the member `index` has to serve its clients; `None` if it need not.
    fn must_serve_since(&self, index: usize) -> Option<Duration> {
        let since = |condition: &Condition| match *condition {
            Condition::Well(since) => Some(since),
            Condition::Frozen(until) => Some(until + RECONNECT_TIME),
            // It needs no successor to answer what it has read.
            Condition::Stopping(since) if self.conditions.len() == 1 => Some(since),
            _ => None,
        };
        let mut all: Vec<Duration> = self.conditions.iter().filter_map(since).collect();
        all.sort_unstable();
        let majority_since = *all.get(self.conditions.len() / 2)?;
        Some(since(&self.conditions[index])?.max(majority_since).max(self.last_at))
    }

    fn inject(&mut self, world: &mut World) {
        let cluster = &mut world.cluster;
        let (now, size) = (cluster.now, self.conditions.len());
        let index = if cluster.rng.random() { cluster.leader() } else { cluster.any_machine() };
        let kind = cluster.rng.random_range(0..8);
        self.last_at = self.last_at.max(now);
        if kind < 3 {
            let sync = Duration::from_millis(SYNCS_MS[cluster.rng.random_range(0..SYNCS_MS.len())]);
            let disks = if kind == 0 { index..index + 1 } else { 0..size };
            cluster.log(|| format!("syncs take {sync:?} at {disks:?}"));
            for index in disks {
                // A sync that has begun takes its time, with a jitter of a fifth.
                self.last_at = self.last_at.max(now + self.syncs[index] * 6 / 5);
                self.syncs[index] = sync;
                cluster.nodes[index].disk.set_sync_duration(sync);
            }
            return;
        }
        if !matches!(self.conditions[index], Condition::Well(_)) {
            return;
        }
        self.conditions[index] = match kind {
            3 => {
                cluster.crash(index);
                Condition::Down
            }
            4 => {
                cluster.sides[index] = false;
                Condition::CutOff
            }
            5 => {
                let until = now + Duration::from_millis(cluster.rng.random_range(1..6_000));
                cluster.nodes[index].paused_until = until;
                Condition::Frozen(until)
            }
            6 => {
                cluster.with_member(index, |member, now| member.resign(now));
                Condition::Stopping(now)
            }
            _ => {
                cluster.log(|| format!("the connections of {index} are reset"));
                cluster.break_connections(index);
                self.conditions[index]
            }
        };
        cluster.log(|| format!("{:?}", self.conditions));
    }

    /// Repairs each machine with the given probability.
    fn repair(&mut self, world: &mut World, probability: f64) {
        let cluster = &mut world.cluster;
        for (index, condition) in self.conditions.iter_mut().enumerate() {
            *condition = match *condition {
                Condition::Frozen(until) if until <= cluster.now => Condition::Well(until + RECONNECT_TIME),
                Condition::Down | Condition::CutOff if cluster.rng.random_bool(probability) => {
                    cluster.log(|| format!("{index} is repaired"));
                    cluster.sides[index] = true;
                    cluster.start(index);
                    Condition::Well(cluster.now + RECONNECT_TIME)
                }
                unchanged => unchanged,
            };
        }
    }

    /// Ends the processes that were asked to stop, at the moment when a server would.
    fn end_stopped(&mut self, world: &mut World) {
        for (index, condition) in self.conditions.iter_mut().enumerate() {
            let Condition::Stopping(since) = *condition else {
                continue;
            };
            let has_resigned = world.cluster.nodes[index].member.as_ref().is_some_and(|it| it.has_resigned());
            if has_resigned && oldest_request(world, index).is_none() || world.cluster.now >= since + SHUTDOWN_TIMEOUT {
                world.cluster.crash(index);
                (*condition, self.last_at) = (Condition::Down, self.last_at.max(world.cluster.now));
            }
        }
    }

    fn check(&self, world: &mut World) -> Result<(), String> {
        let (now, limit) = (world.cluster.now, self.time_limit());
        for (index, node) in world.cluster.nodes.iter().enumerate() {
            let Some(since) = self.must_serve_since(index).filter(|since| now > *since + limit) else {
                continue;
            };
            let problem = match oldest_request(world, index) {
                Some(at) if now > at + limit => format!("has not answered a request of {at:?}"),
                _ if node.member.as_ref().is_none_or(|it| it.availability() != Availability::Open) => {
                    "does not serve its standalone port".to_owned()
                }
                _ => continue,
            };
            let Faults { conditions, syncs, .. } = self;
            return Err(format!("at {now:?}, {index} {problem}; since {since:?}: {conditions:?}, syncs of {syncs:?}"));
        }
        if (0..self.conditions.len()).any(|index| self.must_serve_since(index).is_some_and(|at| now > at + limit)) {
            if self.syncs.iter().all(|sync| *sync > world.cluster.options.consensus.timing.lease) {
                world.cluster.coverage.count(Case::DeadlineWithoutLease);
            }
            if self.conditions.iter().any(|it| matches!(it, Condition::Down | Condition::CutOff)) {
                world.cluster.coverage.count(Case::DeadlineWithoutMember);
            }
        }
        world.cluster.violation.clone().map_or(Ok(()), Err)
    }

    fn watch_until(&mut self, world: &mut World, end: Duration) -> Result<(), String> {
        while world.cluster.now < end {
            world.run_until(world.cluster.now + CHECK_INTERVAL);
            self.end_stopped(world);
            self.check(world)?;
        }
        Ok(())
    }
}

/// The time since which a client of the member `index` has been waiting longest.
fn oldest_request(world: &World, index: usize) -> Option<Duration> {
    let clients = world.clients.all.iter().zip(&world.cluster.client_links);
    clients.filter(|(_, link)| link.member == index).filter_map(|(client, _)| client.waiting_since()).min()
}

/// Plays a run, up to the final checks. Some faults follow each other closely; the others last beyond the time limit.
pub(super) fn play(world: &mut World) -> Result<(), String> {
    let size = world.cluster.nodes.len();
    let mut faults = Faults {
        conditions: vec![Condition::Well(RECONNECT_TIME); size],
        syncs: vec![Duration::from_millis(1); size],
        last_at: Duration::ZERO,
    };
    world.clients.longest_pause = LONGEST_PAUSE;
    faults.watch_until(world, SECOND)?;
    for _ in 0..FAULTS {
        faults.repair(world, 0.6);
        faults.inject(world);
        let end = match world.cluster.rng.random_bool(0.4) {
            true => world.cluster.now + Duration::from_millis(world.cluster.rng.random_range(1..600)),
            false => faults.last_at + RECONNECT_TIME + faults.time_limit() + SECOND / 2,
        };
        faults.watch_until(world, end)?;
    }
    let calm_at = world.cluster.nodes.iter().map(|node| node.paused_until).fold(world.cluster.now, Duration::max);
    faults.watch_until(world, calm_at)?;
    world.cluster.end_faults();
    world.run_until(world.cluster.now + RECONNECT_TIME + 2 * SECOND);
    world.wait_for("a reply to each client", 8 * SECOND, |it| {
        it.clients.all.iter().all(|client| client.served_at > it.cluster.now - SECOND * 3 / 2)
    })
}

pub(super) fn plan(members: usize) -> Plan {
    Plan { members, has_deadlines: true, has_standalone: true, has_faults: false, has_changes: true, ..Plan::default() }
}

/// Plays the seeds up to `count`, with one, three and five members.
fn play_mix(count: u64) {
    let mut coverage = Coverage::default();
    for (tenths, members) in [(0..2, 1), (2..8, 3), (8..10, 5)] {
        coverage.add(&assert_no_violations(count * tenths.start / 10..count * tenths.end / 10, &plan(members)));
    }
    assert!(coverage.has(Case::DeadlineWithoutLease) && coverage.has(Case::DeadlineWithoutMember));
}

#[test]
fn requests_end_in_time_during_faults() {
    play_mix(20);
}

#[test]
fn a_read_that_waits_for_a_lease_is_found() {
    let found = find_failures(0..200, 1, &Plan { forwarding_mistake: Some(Mistake::WaitForLease), ..plan(1) });
    let (seed, what) = found.first().expect("the mistake is found");
    assert!(what.contains("has not answered a request"), "{what}");
    assert_no_violations(*seed..*seed + 1, &plan(1));
}

/// Plays 10,000 runs, or `COUNT=N`. To choose others, set `SEEDS=A..B` and `MEMBERS=N`.
#[test]
#[ignore = "slow: .ci/long simulation"]
fn thousands_of_seeds_with_the_oracle_of_deadlines() {
    match seeds_from_env() {
        Some(seeds) => _ = assert_no_violations(seeds, &plan(members_from_env())),
        None => play_mix(env::var("COUNT").map_or(10_000, |it| it.parse().expect("COUNT=N"))),
    }
}
