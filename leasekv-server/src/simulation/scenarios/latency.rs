//! Measures the latency of writes on slow disks and between distant members, beside the rule of 0.6.0.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::reads::set_round_trip;
use crate::member::PACES_ONLY_IDLE_DISKS;
use crate::simulation::clients::connection::ConnectionId;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::{Plan, World};

/// The time in which the leader learns its commit latency, in [`Point::commit_time`]s.
const WARM_UP: u32 = 60;
/// How often the clients look for replies during a commit.
const STEPS_PER_COMMIT: u32 = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Layout {
    Single,
    Three,
    DeadFollower,
    SlowLeader,
    SlowFollower,
    StallingLeader,
    StallingFollower,
}

#[derive(Clone, Copy, Debug)]
enum Load {
    /// On average, this many writes arrive in the time of a commit.
    Random(u32),
    /// This many clients each send a write when they have the last reply.
    Waiting(usize),
}

#[derive(Clone, Copy, Debug)]
struct Point {
    layout: Layout,
    sync_ms: u64,
    round_trip_ms: u64,
    load: Load,
}

impl Point {
    fn sync(self) -> Duration {
        Duration::from_millis(self.sync_ms).max(Duration::from_micros(50))
    }

    /// About the latency of a lone write.
    fn commit_time(self) -> Duration {
        Duration::from_millis(self.sync_ms + self.round_trip_ms).max(Duration::from_millis(1))
    }

    fn world(self, seed: u64) -> World {
        let members = if self.layout == Layout::Single { 1 } else { 3 };
        let mut world = quiet_world(seed, Plan { members, ticks_us: &[1], ..Plan::default() });
        let leader = world.cluster.leader();
        (0..members).for_each(|index| world.cluster.set_sync(index, self.sync()));
        set_round_trip(Duration::from_millis(self.round_trip_ms));
        let slow = 4 * self.sync() + Duration::from_millis(2);
        match self.layout {
            Layout::DeadFollower => world.cluster.switch_off((leader + 1) % 3),
            Layout::SlowLeader => world.cluster.set_sync(leader, slow),
            Layout::SlowFollower => world.cluster.set_sync((leader + 1) % 3, slow),
            Layout::Single | Layout::Three | Layout::StallingLeader | Layout::StallingFollower => {}
        }
        world
    }

    /// The latencies of the writes that end within the time of 200 commits.
    fn latencies(self, seed: u64) -> Vec<Duration> {
        let (mut world, mut rng) = (self.world(seed), Xoshiro256PlusPlus::seed_from_u64(seed));
        let leader = world.cluster.leader();
        let count = if let Load::Waiting(count) = self.load { count } else { 64 };
        let mut idle: Vec<ConnectionId> = (0..count).map(|_| world.connect_standalone(leader)).collect();
        let (mut waiting, mut latencies) = (Vec::new(), Vec::new());
        for commit in 0..WARM_UP + 200 {
            let sync = if commit % 50 < 3 { 20 * self.commit_time() } else { self.sync() };
            match self.layout {
                Layout::StallingLeader => world.cluster.set_sync(leader, sync),
                Layout::StallingFollower => world.cluster.set_sync((leader + 1) % 3, sync),
                _ => {}
            }
            for _ in 0..STEPS_PER_COMMIT {
                let arrivals = match self.load {
                    Load::Random(rate) => usize::from(rng.random_ratio(rate, STEPS_PER_COMMIT)),
                    Load::Waiting(_) => idle.len(),
                };
                for _ in 0..arrivals {
                    let client = idle.pop().unwrap_or_else(|| world.connect_standalone(leader));
                    world.send(client, "set key value");
                    waiting.push((client, world.cluster.now));
                }
                world.run_for(self.commit_time() / STEPS_PER_COMMIT);
                waiting.retain(|&(client, sent_at)| {
                    let Some(reply) = world.cluster.connections[client].replies.pop_front() else { return true };
                    assert_eq!(reply, b"+OK\r\n");
                    latencies.extend((commit >= WARM_UP).then(|| world.cluster.now - sent_at));
                    idle.push(client);
                    false
                });
            }
        }
        latencies
    }

    /// The mean latency, its 99th percentile, and the time per write.
    fn costs(self, seeds: u32) -> [Duration; 3] {
        let mut latencies: Vec<_> = (0..seeds).flat_map(|seed| self.latencies(seed.into())).collect();
        latencies.sort_unstable();
        let (count, total) = (latencies.len() as u32, latencies.iter().sum::<Duration>());
        [total / count, latencies[latencies.len() * 99 / 100], 200 * seeds * self.commit_time() / count]
    }

    /// The costs over those of 0.6.0.
    fn ratios(self, seeds: u32) -> [f64; 3] {
        let [old, new] = [true, false].map(|is_old| {
            PACES_ONLY_IDLE_DISKS.set(is_old);
            self.costs(seeds)
        });
        std::array::from_fn(|figure| new[figure].div_duration_f64(old[figure]))
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_write_waits_for_the_running_sync_and_its_own() {
    for (layout, most) in
        [(Layout::Single, 1.7), (Layout::Three, 1.8), (Layout::SlowLeader, 1.95), (Layout::StallingLeader, 1.95)]
    {
        let point = Point { layout, sync_ms: 10, round_trip_ms: 0, load: Load::Random(10) };
        let [mean, p99, _] = point.costs(1).map(|time| time.div_duration_f64(point.sync()));
        println!("{layout:?}: {mean:.2} syncs, p99 {p99:.2}");
        assert!(mean < most && p99 < 2.6, "{layout:?}: {mean} syncs, p99 {p99}");
    }
}

#[test]
#[ignore = "slow"]
fn no_point_of_the_grid_is_worse_than_with_the_old_rule() {
    use {Layout::*, Load::*};
    let is_good = |ratios: &[f64; 3]| ratios.iter().all(|ratio| *ratio <= 1.05);
    let mut failures = Vec::new();
    for layout in [Single, Three, DeadFollower, SlowLeader, SlowFollower, StallingLeader, StallingFollower] {
        let times = [0, 2, 10, 40].into_iter().flat_map(|sync_ms| [0, 2, 10, 40].map(|trip_ms| (sync_ms, trip_ms)));
        for (sync_ms, round_trip_ms) in times.filter(|(_, trip_ms)| layout != Single || *trip_ms == 0) {
            for load in [Random(1), Random(10), Waiting(1), Waiting(4), Waiting(16), Waiting(64)] {
                let point = Point { layout, sync_ms, round_trip_ms, load };
                // One run can differ by chance, above all in its percentile.
                let ratios = Some(point.ratios(1)).filter(is_good).unwrap_or_else(|| point.ratios(8));
                println!("{point:?}: {ratios:.3?}");
                failures.extend((!is_good(&ratios)).then_some((point, ratios)));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:.3?}");
}
