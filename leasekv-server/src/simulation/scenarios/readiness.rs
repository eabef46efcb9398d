//! What `/ready` says just before and just after the times that the manual states.

use std::time::Duration;

use crate::simulation::SECOND;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::system::enter;
use crate::simulation::world::{Plan, World};

fn reason(world: &World, index: usize) -> Option<String> {
    let machine = &world.cluster.machines[index];
    enter(machine.host, || machine.node().expect("it runs").problem()).0
}

fn has_hanging_disk(world: &World, index: usize) -> bool {
    reason(world, index).is_some_and(|reason| reason.starts_with("the disk hangs"))
}

fn write(world: &mut World, index: usize) {
    let client = world.connect_standalone(index);
    world.send(client, "INCR count");
}

#[test]
fn steady_writes_on_slow_disks_leave_all_members_ready() {
    for sync in [700, 1_500, 3_000].map(Duration::from_millis) {
        let mut world = quiet_world(1, Plan::default());
        let leader = world.cluster.leader();
        // Slow commits make the leader send its entries at even intervals. They then take the place of all heartbeats.
        for sync in [SECOND / 10, sync] {
            (0..3).for_each(|index| world.cluster.set_sync(index, sync));
            for _ in 0..80 {
                write(&mut world, leader);
                world.run_for(SECOND / 20);
                assert_eq!([0, 1, 2].map(|index| reason(&world, index)), [None, None, None], "syncs of {sync:?}");
            }
        }
    }
}

#[test]
fn a_disk_hangs_from_five_seconds_after_a_write_until_a_sync_completes() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    world.run_for(2 * SECOND);
    world.cluster.set_sync(0, 8 * SECOND);
    world.run_for(12 * SECOND);
    assert_eq!(reason(&world, 0), None, "an idle single server writes nothing");
    write(&mut world, 0);
    world.run_for(Duration::from_millis(4_950));
    assert_eq!(reason(&world, 0), None);
    world.run_for(SECOND / 5);
    assert!(has_hanging_disk(&world, 0));
    world.run_until(world.cluster.machines[0].disk_at - SECOND / 100);
    assert!(has_hanging_disk(&world, 0));
    world.run_for(SECOND / 50);
    assert_eq!(reason(&world, 0), None);
}

#[test]
fn an_idle_cluster_notices_a_hanging_disk_within_ten_seconds_and_the_others_stay_ready() {
    for idle_seconds in 0..5 {
        let mut world = quiet_world(1, Plan::default());
        world.run_for(idle_seconds * SECOND);
        let [leader, hanging, other] = [0, 1, 2].map(|step| (world.cluster.leader() + step) % 3);
        world.cluster.set_sync(hanging, 60 * SECOND);
        world.run_for(Duration::from_millis(4_950));
        assert_eq!(reason(&world, hanging), None);
        world.run_for(Duration::from_millis(5_050));
        assert!(has_hanging_disk(&world, hanging), "idle for {idle_seconds} s");
        assert_eq!([leader, other].map(|index| reason(&world, index)), [None, None]);
    }
}

#[test]
fn a_member_that_is_cut_off_is_unready_within_five_seconds() {
    for (is_leader, is_writing) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut world = quiet_world(1, Plan::default());
        let member = (world.cluster.leader() + usize::from(!is_leader)) % 3;
        assert_eq!(reason(&world, member), None);
        world.cluster.cut_off(member);
        if is_writing {
            write(&mut world, member);
        }
        world.run_for(5 * SECOND);
        assert_ne!(reason(&world, member), None, "leader: {is_leader}, writing: {is_writing}");
        world.cluster.heal();
        world.run_for(2 * SECOND);
        assert_eq!(reason(&world, member), None, "leader: {is_leader}, writing: {is_writing}");
    }
}
