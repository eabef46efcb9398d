//! Scenarios of membership changes.

use std::time::Duration;

use super::calm_world_of;
use crate::member::goal::{Goal, GoalError};
use crate::simulation::cluster::id;
use crate::simulation::operators::{RETRY_PAUSE, add_machine};
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};
use crate::simulation::{SECOND, judge};
use leasekv::id::Id;

fn plan_with_changes(members: usize) -> Plan {
    Plan { members, has_changes: true, ..Plan::default() }
}

/// Requests a membership change repeatedly until it is complete.
pub(super) fn reach_goal(world: &mut World, goal: &Goal) -> Id {
    let until = world.cluster.now + 3 * SECOND;
    loop {
        match world.operators.attempt(&mut world.cluster, goal) {
            Ok(id) => return id,
            Err(GoalError::Waiting(_)) if world.cluster.now < until => world.run_for(RETRY_PAUSE),
            Err(unreached) => panic!("{goal:?}: {unreached:?}"),
        }
    }
}

pub(crate) fn join(world: &mut World) -> Id {
    let goal = add_machine(&mut world.cluster);
    reach_goal(world, &goal)
}

/// Asserts that the cluster works with this many voters, and that no other member is still running.
fn assert_works_with(mut world: World, voters: usize) {
    world.run_for(3 * SECOND);
    assert_eq!(world.cluster.members().voters().len(), voters);
    assert_eq!(world.cluster.machines.iter().filter(|it| it.member().is_some()).count(), voters);
    assert_eq!(judge::judge(&mut world), Ok(()));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn one_server_grows_to_three_and_shrinks_by_removing_its_leaders() {
    for seed in 0..3 {
        let mut world = calm_world_of(seed, plan_with_changes(1));
        for _ in 0..2 {
            let new = join(&mut world);
            reach_goal(&mut world, &Goal::Add(new));
        }
        assert_eq!(world.cluster.members().voters().len(), 3);
        for _ in 0..2 {
            let leader = id(world.cluster.leader());
            reach_goal(&mut world, &Goal::Remove(leader));
        }
        assert_works_with(world, 1);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn all_members_are_replaced_whether_lost_or_living() {
    for is_lost in [false, true] {
        let mut world = calm_world_of(1, plan_with_changes(3));
        for old in 0..3 {
            if is_lost {
                world.cluster.switch_off(old);
            }
            let new = join(&mut world);
            reach_goal(&mut world, &Goal::Replace { old: id(old), new });
        }
        assert_works_with(world, 3);
    }
}

/// A server whose syncs take `sync` from now on, and a new member that is about to call it for the first time.
fn before_first_call(sync: Duration) -> (World, Id) {
    let mut world = calm_world_of(1, plan_with_changes(1));
    world.clients.is_idle = true;
    let new = join(&mut world);
    // The leader's handshake waits in the new member's socket until the removal is in the leader's log.
    world.run_for(SECOND / 500);
    world.cluster.freeze(usize::from(new.0), SECOND * 7 / 10);
    world.run_for(SECOND * 6 / 10);
    world.cluster.set_sync(0, sync);
    (world, new)
}

#[test]
fn a_new_member_exits_although_it_first_calls_while_its_removal_is_uncommitted() {
    let (mut world, new) = before_first_call(SECOND / 2);
    reach_goal(&mut world, &Goal::Remove(new));
    assert_eq!(world.wait_for("its exit", SECOND, |it| it.cluster.machine(new).member().is_none()), Ok(()));
}

#[test]
fn a_new_member_that_is_refused_for_a_minute_then_calls_only_every_ten_seconds() {
    let (mut world, new) = before_first_call(100 * SECOND);
    let removal = world.operators.attempt(&mut world.cluster, &Goal::Remove(new));
    assert!(matches!(removal, Err(GoalError::Waiting(_))), "{removal:?}");
    world.run_for(65 * SECOND);
    let last_call = || with_network(|network| network.last_link(usize::from(new.0), 0));
    let mut calls = 0;
    for _ in 0..20 {
        let before = last_call();
        world.run_for(SECOND);
        calls += usize::from(last_call() != before);
    }
    assert_eq!(calls, 2);
}

#[test]
fn an_idle_cluster_obeys_an_operator_who_asks_only_every_two_seconds() {
    let mut world = calm_world_of(1, plan_with_changes(3));
    world.clients.is_idle = true;
    let mut ask_slowly = |request: &dyn Fn(&mut World) -> bool| {
        // Earlier answers of the followers grow old.
        world.run_for(16 * SECOND);
        (0..3).any(|_| {
            world.run_for(2 * SECOND);
            request(&mut world)
        })
    };
    assert!(ask_slowly(&|world| {
        let leader = world.cluster.leader();
        world.cluster.with_node(leader, |node| node.member.choose_successor(&node.peers).is_ok()) == Some(true)
    }));
    assert!(ask_slowly(&|world| {
        let follower = id(usize::from(world.cluster.leader() == 0));
        world.operators.attempt(&mut world.cluster, &Goal::Remove(follower)).is_ok()
    }));

    world.run_for(11 * SECOND);
    let leader = world.cluster.leader();
    let entries = |world: &World| world.cluster.machines[leader].member().expect("it runs").commit_index().0;
    let before = entries(&world);
    world.run_for(4 * SECOND);
    assert!(entries(&world) <= before + 1, "the probing ends");
}

#[test]
fn a_founder_that_never_started_is_replaced() {
    let mut world = World::new(1, &Plan { has_faults: false, ..plan_with_changes(3) });
    world.cluster.switch_off(2);
    world.run_for(2 * SECOND);
    let new = join(&mut world);
    reach_goal(&mut world, &Goal::Replace { old: id(2), new });
    // Starting the removed member does no harm: it learns of its removal and exits.
    world.cluster.machines[2].is_off = false;
    world.cluster.start(2);
    assert_works_with(world, 3);
}

#[test]
fn a_follower_learns_from_a_snapshot_that_a_member_was_replaced() {
    let mut world = World::new(1, &Plan { has_faults: false, ..plan_with_changes(5) });
    world.cluster.options.log_bytes = 0;
    world.settle_down();
    let leader = world.cluster.leader();
    let [absent, old] = [1, 2].map(|step| (leader + step) % 5);
    world.cluster.crash(absent);
    let new = join(&mut world);
    reach_goal(&mut world, &Goal::Replace { old: id(old), new });
    let writer = world.connect(leader);
    for _ in 0..20 {
        world.send(writer, "INCR filler");
        world.run_for(SECOND / 8);
    }
    world.cluster.start(absent);
    let has_snapshot = |it: &World| it.cluster.machines[absent].duty.snapshot_at.is_some();
    assert_eq!(world.wait_for("a snapshot", 3 * SECOND, has_snapshot), Ok(()));
    let members = world.cluster.member(absent).members();
    assert!(members.is_voter(new) && !members.contains(id(old)), "{members:?}");
    assert_eq!(world.cluster.violation, None);
}
