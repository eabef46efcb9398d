//! Measures the latency of writes on slow disks.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::reads::set_round_trip;
use crate::simulation::clients::connection::ConnectionId;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::Plan;

/// The duration of a sync, which is about the latency of a lone write.
const SYNC: Duration = Duration::from_millis(10);
/// The time in which the leader learns its commit latency, in [`SYNC`]s.
const WARM_UP: u32 = 60;
/// How often the clients look for replies during a sync.
const STEPS_PER_SYNC: u32 = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Layout {
    Single,
    Three,
    SlowLeader,
    StallingLeader,
}

/// The latencies of the writes that end within the time of 200 syncs. On average, ten writes arrive during each.
fn latencies(layout: Layout) -> Vec<Duration> {
    let members = if layout == Layout::Single { 1 } else { 3 };
    let mut world = quiet_world(0, Plan { members, ticks_us: &[1], ..Plan::default() });
    let (leader, mut rng) = (world.cluster.leader(), Xoshiro256PlusPlus::seed_from_u64(0));
    (0..members).for_each(|index| world.cluster.set_sync(index, SYNC));
    set_round_trip(Duration::ZERO);
    if layout == Layout::SlowLeader {
        world.cluster.set_sync(leader, 4 * SYNC + Duration::from_millis(2));
    }
    let mut idle: Vec<ConnectionId> = (0..64).map(|_| world.connect_standalone(leader)).collect();
    let (mut waiting, mut latencies) = (Vec::new(), Vec::new());
    for round in 0..WARM_UP + 200 {
        if layout == Layout::StallingLeader {
            world.cluster.set_sync(leader, if round % 50 < 3 { 20 * SYNC } else { SYNC });
        }
        for _ in 0..STEPS_PER_SYNC {
            if rng.random_ratio(10, STEPS_PER_SYNC) {
                let client = idle.pop().unwrap_or_else(|| world.connect_standalone(leader));
                world.send(client, "set key value");
                waiting.push((client, world.cluster.now));
            }
            world.run_for(SYNC / STEPS_PER_SYNC);
            waiting.retain(|&(client, sent_at)| {
                let Some(reply) = world.cluster.connections[client].replies.pop_front() else { return true };
                assert_eq!(reply, b"+OK\r\n");
                latencies.extend((round >= WARM_UP).then(|| world.cluster.now - sent_at));
                idle.push(client);
                false
            });
        }
    }
    latencies
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_write_waits_for_the_running_sync_and_its_own() {
    for (layout, most) in
        [(Layout::Single, 1.7), (Layout::Three, 1.8), (Layout::SlowLeader, 1.95), (Layout::StallingLeader, 1.95)]
    {
        let mut all = latencies(layout);
        all.sort_unstable();
        let figures = [all.iter().sum::<Duration>() / all.len() as u32, all[all.len() * 99 / 100]];
        let [mean, p99] = figures.map(|time| time.div_duration_f64(SYNC));
        println!("{layout:?}: {mean:.2} syncs, p99 {p99:.2}");
        assert!(mean < most && p99 < 2.6, "{layout:?}: {mean} syncs, p99 {p99}");
    }
}
