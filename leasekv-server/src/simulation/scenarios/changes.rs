//! Tests of membership changes: single scenarios, and runs with random changes and faults.

use super::calm_world_of;
use crate::member::goal::{Goal, GoalError};
use crate::simulation::cluster::id;
use crate::simulation::operators::{RETRY_PAUSE, add_machine};
use crate::simulation::world::{Plan, World};
use crate::simulation::{
    SECOND, assert_mistake_found_in, assert_no_violations, judge, members_from_env, seeds_from_env,
};
use leasekv::consensus::mistakes::Mistake;
use leasekv::id::Id;

fn plan_with_changes(members: usize) -> Plan {
    Plan { members, has_changes: true, ..Plan::default() }
}

#[test]
fn members_come_and_go_whatever_breaks() {
    assert_no_violations(0..2, &plan_with_changes(1));
    assert_no_violations(0..6, &plan_with_changes(3));
    assert_no_violations(0..2, &plan_with_changes(5));
}

#[test]
#[ignore = "slow"]
fn members_come_and_go_whatever_breaks_with_more_seeds() {
    assert_no_violations(2..8, &plan_with_changes(1));
    assert_no_violations(6..20, &plan_with_changes(3));
    assert_no_violations(2..4, &plan_with_changes(5));
}

/// Runs many simulations with random membership changes. The environment variable `SEEDS=A..B` selects the seeds. Add
/// `MEMBERS=N` to set the initial cluster size.
#[test]
#[ignore = "slow: .ci/long simulation"]
fn thousands_of_seeds_with_changes() {
    if let Some(seeds) = seeds_from_env() {
        assert_no_violations(seeds, &plan_with_changes(members_from_env()));
        return;
    }
    assert_no_violations(0..2_000, &plan_with_changes(1));
    assert_no_violations(0..6_000, &plan_with_changes(3));
    assert_no_violations(0..2_000, &plan_with_changes(5));
}

/// Injects deliberate bugs into membership changes. The simulation must detect each of them.
#[test]
fn mistakes_in_changes_are_found() {
    for mistake in [Mistake::LearnersCount, Mistake::ChangeBeforeOwnCommit, Mistake::OverlappingChanges] {
        assert_mistake_found_in(plan_with_changes(3), mistake, 300);
    }
}

/// Requests a membership change repeatedly until it is complete.
fn reach_goal(world: &mut World, goal: &Goal) -> Id {
    let until = world.cluster.now + 3 * SECOND;
    loop {
        match world.operators.attempt(&mut world.cluster, goal) {
            Ok(id) => return id,
            Err(GoalError::Waiting(_)) if world.cluster.now < until => world.run_for(RETRY_PAUSE),
            Err(unreached) => panic!("{goal:?}: {unreached:?}"),
        }
    }
}

pub(super) fn join(world: &mut World) -> Id {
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
