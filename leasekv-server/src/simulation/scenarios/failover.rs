//! Tests of failover time, and of adapting the lease duration to the speed of the disks.

use std::time::Duration;

use super::calm_world_of;
use super::slow_disks::{await_write, term};
use crate::simulation::SECOND;
use crate::simulation::world::{Plan, World};

fn cluster(seed: u64) -> World {
    let mut world = calm_world_of(seed, Plan { has_changes: true, ..Plan::default() });
    set_sync_time(&mut world, 1);
    world.run_for(SECOND);
    world
}

fn set_sync_time(world: &mut World, ms: u64) {
    (0..3).for_each(|index| world.cluster.set_sync(index, Duration::from_millis(ms)));
}

#[test]
fn writes_are_back_soon_after_a_leaders_crash() {
    let outage = |seed| {
        let mut world = cluster(seed);
        let (leader, began) = (world.cluster.leader(), world.cluster.now);
        world.cluster.crash(leader);
        await_write(&mut world);
        (world.cluster.now - began).as_millis()
    };
    let mut outages: Vec<u128> = (0..20).map(outage).collect();
    outages.sort_unstable();
    println!("outages in ms: {outages:?}");
    assert!(outages[10] <= 120 && outages[19] < 350, "{outages:?}");
}

#[test]
fn a_frozen_leader_is_replaced_within_a_second() {
    for seed in 0..20 {
        let mut world = cluster(seed);
        let (leader, before) = (world.cluster.leader(), term(&mut world));
        world.cluster.freeze(leader, 2 * SECOND);
        world.run_for(SECOND);
        let mut all = world.cluster.machines.iter().filter_map(|it| Some(it.member()?.consensus()));
        assert!(all.any(|it| it.is_leader() && it.term().0 > before && it.is_up_to_date()), "seed {seed}");
    }
}

#[test]
fn slow_disks_lengthen_the_lease_and_cause_no_election() {
    for seed in 0..3 {
        let mut world = cluster(seed);
        let (leader, before) = (world.cluster.leader(), term(&mut world));
        for (sync_ms, lease_ms) in [(1, 80), (100, 350), (200, 350), (1, 80)] {
            set_sync_time(&mut world, sync_ms);
            world.run_for(4 * SECOND);
            let member = world.cluster.machines[leader].member().expect("it runs");
            let found = (member.consensus().lease_duration().as_millis(), term(&mut world));
            assert_eq!(found, (lease_ms, before), "seed {seed}, syncs of {sync_ms} ms");
        }
    }
}
