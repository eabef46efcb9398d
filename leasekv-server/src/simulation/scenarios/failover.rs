//! Tests of failover time, and of adapting the lease duration to `--reads` and to the speed of the disks.

use std::time::Duration;

use super::calm_world_of;
use super::changes::{join, reach_goal};
use super::reads::time_of;
use super::slow_disks::{await_write, term};
use crate::member::goal::Goal;
use crate::server::process::node::Node;
use crate::simulation::SECOND;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::id;
use crate::simulation::system::network::Speed;
use crate::simulation::system::{enter, with_network};
use crate::simulation::world::{Plan, World};

fn cluster(seed: u64, has_quorum_reads: bool) -> World {
    let mut world = calm_world_of(seed, Plan { has_changes: true, has_quorum_reads, ..Plan::default() });
    set_sync_time(&mut world, 1);
    world.run_for(SECOND);
    world
}

fn set_sync_time(world: &mut World, ms: u64) {
    (0..3).for_each(|index| world.cluster.set_sync(index, Duration::from_millis(ms)));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn writes_are_back_soon_after_a_leaders_crash() {
    for (has_quorum_reads, seeds, median_ms) in [(true, 20, 60), (false, 6, 120)] {
        let outage = |seed| {
            let mut world = cluster(seed, has_quorum_reads);
            let (leader, began) = (world.cluster.leader(), world.cluster.now);
            world.cluster.crash(leader);
            await_write(&mut world);
            (world.cluster.now - began).as_millis()
        };
        let mut outages: Vec<u128> = (0..seeds).map(outage).collect();
        outages.sort_unstable();
        println!("outages in ms: {outages:?}");
        assert!(outages[outages.len() / 2] <= median_ms && outages.iter().all(|ms| *ms < 350), "{outages:?}");
    }
}

fn lease_ms(world: &mut World) -> u128 {
    let leader = world.cluster.leader();
    world.cluster.member(leader).consensus().lease_duration().as_millis()
}

/// Restarts the followers with the given `--reads`, and crashes the leader right after a write. Returns the time until
/// the next write is answered. The former leader then starts again.
fn pause_before_leader_with(world: &mut World, has_quorum_reads: bool) -> Duration {
    let leader = world.cluster.leader();
    world.cluster.plan.has_quorum_reads = has_quorum_reads;
    for follower in [1, 2].map(|step| (leader + step) % 3) {
        world.cluster.crash(follower);
        world.cluster.start(follower);
        world.settle_down();
    }
    world.run_for(4 * SECOND);
    let client = world.connect_standalone((leader + 1) % 3);
    time_of(world, client, &["INCR n"], 1);
    world.cluster.crash(leader);
    let pause = time_of(world, client, &["INCR n"], 1);
    world.cluster.start(leader);
    world.settle_down();
    assert_eq!(world.cluster.violation, None);
    pause
}

#[test]
fn a_failover_waits_for_a_lease_only_if_the_old_leader_had_lease_reads() {
    let mut world = quiet_world(1, Plan { lease: Some(2 * SECOND), ..Plan::default() });
    for (new_has_quorum_reads, waits) in [(true, false), (false, false), (false, true), (true, true), (true, false)] {
        let pause = pause_before_leader_with(&mut world, new_has_quorum_reads);
        let expected = if waits { SECOND * 19 / 10..SECOND * 21 / 10 } else { Duration::ZERO..SECOND / 20 };
        assert!(expected.contains(&pause), "{pause:?} instead of {expected:?}");
        assert_eq!(lease_ms(&mut world), if new_has_quorum_reads { 1 } else { 2_000 });
    }
}

#[test]
fn a_single_server_shortens_its_lease_once_a_second_member_votes() {
    let mut world = quiet_world(1, Plan { members: 1, has_changes: true, ..Plan::default() });
    let new = join(&mut world);
    world.run_for(SECOND);
    assert_eq!(lease_ms(&mut world), 350);
    reach_goal(&mut world, &Goal::Add(new));
    world.run_for(SECOND / 10);
    assert_eq!(lease_ms(&mut world), 1);
}

#[test]
fn readonly_clients_are_served_at_once_by_all_members_while_no_lease_lasts() {
    for sync_ms in [1, 200] {
        let mut world = quiet_world(1, Plan::default());
        set_sync_time(&mut world, sync_ms);
        let clients = [0, 1, 2].map(|index| world.connect(index));
        clients.into_iter().for_each(|client| _ = time_of(&mut world, client, &["READONLY"], 1));
        // This covers two of the idle leader's entries.
        for _ in 0..120 {
            world.run_for(SECOND / 10);
            for client in clients {
                let took = time_of(&mut world, client, &["GET k"], 1);
                assert!(took < SECOND / 100, "{took:?} with syncs of {sync_ms} ms");
                assert_eq!(world.replies(client).last().expect("a reply"), "$-1\r\n");
            }
        }
    }
}

#[test]
fn a_one_way_link_to_one_voter_leaves_the_others_ready_after_a_failover() {
    let mut world = quiet_world(1, Plan { members: 5, ..Plan::default() });
    let leader = world.cluster.leader();
    let [blocked, others @ ..] = [1, 2, 3, 4].map(|step| (leader + step) % 5);
    with_network(|network| network.defects.blocked_port = Some(blocked));
    world.run_for(4 * SECOND);
    world.cluster.crash(leader);
    world.run_for(3 * SECOND);
    for index in others {
        let machine = &world.cluster.machines[index];
        let node = machine.node().expect("it runs");
        assert_eq!(node.peers.half_linked_voter(), Some(id(blocked)));
        assert_eq!(enter(machine.host, || node.problem()).0, None);
    }
}

#[test]
#[ignore = "slow"]
fn a_frozen_leader_is_replaced_within_a_second() {
    for seed in 0..20 {
        let mut world = cluster(seed, true);
        let (leader, before) = (world.cluster.leader(), term(&mut world));
        world.cluster.freeze(leader, 2 * SECOND);
        world.run_for(SECOND);
        let mut all = world.cluster.machines.iter().filter_map(|it| Some(it.member()?.consensus()));
        assert!(all.any(|it| it.is_leader() && it.term().0 > before && it.is_up_to_date()), "seed {seed}");
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn slow_disks_lengthen_only_a_lease_that_serves_reads_and_cause_no_election() {
    for (seed, has_quorum_reads) in [(0, false), (1, false), (2, true)] {
        let mut world = cluster(seed, has_quorum_reads);
        let (leader, before) = (world.cluster.leader(), term(&mut world));
        for (sync_ms, lease_ms) in [(1, 80), (100, 350), (200, 350), (1, 80)] {
            set_sync_time(&mut world, sync_ms);
            world.run_for(4 * SECOND);
            let member = world.cluster.machines[leader].member().expect("it runs");
            let found = (member.consensus().lease_duration().as_millis(), term(&mut world));
            assert_eq!(
                found,
                (if has_quorum_reads { 1 } else { lease_ms }, before),
                "seed {seed}, syncs of {sync_ms} ms"
            );
        }
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_distant_member_takes_over_in_one_election_while_clients_write() {
    for (seed, one_way_ms) in (0..).zip([20, 50, 50, 100, 100, 200]) {
        // A snapshot in the simulation's tiny parts would take the distant member many round trips.
        let plan = Plan { has_changes: true, has_standalone: true, keeps_log: true, ..Plan::default() };
        let mut world = calm_world_of(seed, plan);
        let (leader, before) = (world.cluster.leader(), term(&mut world));
        let far = (leader + 1) % 3;
        let speed = Speed { bytes_a_second: 100 << 20, latency: Duration::from_millis(one_way_ms) };
        let ways = (0..3).filter(|near| *near != far).flat_map(|near| [((near, far), speed), ((far, near), speed)]);
        with_network(|network| network.speeds.extend(ways));
        world.run_for(SECOND);
        let begun = |node: &mut Node| node.member.begin_transfer(Some(id(far)));
        while world.cluster.with_node(leader, begun).is_none() {
            world.run_for(SECOND / 10_000);
        }
        world.run_for(3 * SECOND);
        assert_eq!((world.cluster.leader(), term(&mut world)), (far, before + 1), "{one_way_ms} ms");
    }
}
