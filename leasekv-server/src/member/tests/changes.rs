//! Tests of membership changes: single scenarios, and runs with random changes and faults.

use super::cluster::id;
use super::operators::{PAUSE, new_machine};
use super::scenarios::{SECOND, calm_world_of};
use super::world::{Plan, World};
use super::{assert_found_in, assert_kept, judge, members, seeds};
use crate::member::goal::{Goal, Unreached};
use leasekv::consensus::mistakes::Mistake;
use leasekv::id::Id;

fn changing(members: usize) -> Plan {
    Plan {
        members,
        has_changes: true,
        ..Plan::default()
    }
}

#[test]
fn members_come_and_go_whatever_breaks() {
    assert_kept(0..8, &changing(1));
    assert_kept(0..20, &changing(3));
    assert_kept(0..4, &changing(5));
}

/// Runs many simulations with random membership changes. The environment variable `SEEDS=A..B` selects the seeds. Add
/// `MEMBERS=N` to set the initial cluster size.
#[test]
#[ignore = "takes long; for changes of the protocol: see CONTRIBUTING.md"]
fn thousands_of_seeds_with_changes() {
    if let Some(seeds) = seeds() {
        return assert_kept(seeds, &changing(members()));
    }
    assert_kept(0..2_000, &changing(1));
    assert_kept(0..6_000, &changing(3));
    assert_kept(0..2_000, &changing(5));
}

/// Injects deliberate bugs into membership changes. The simulation must detect each of them.
#[test]
fn mistakes_in_changes_are_found() {
    for mistake in [
        Mistake::LearnersCount,
        Mistake::ChangeBeforeOwnCommit,
        Mistake::OverlappingChanges,
    ] {
        assert_found_in(changing(3), mistake, 300);
    }
}

/// Requests a membership change repeatedly until it is complete.
fn reach(world: &mut World, goal: &Goal) -> Id {
    let until = world.cluster.now + 3 * SECOND;
    loop {
        match world.operators.attempt(&mut world.cluster, goal) {
            Ok(id) => return id,
            Err(Unreached::Waiting(_)) if world.cluster.now < until => world.run_for(PAUSE),
            Err(unreached) => panic!("{goal:?}: {unreached:?}"),
        }
    }
}

fn join(world: &mut World) -> Id {
    let goal = new_machine(&mut world.cluster);
    reach(world, &goal)
}

/// Asserts that the cluster works with this many voters, and that no other member is still running.
fn assert_works_with(mut world: World, voters: usize) {
    world.run_for(3 * SECOND);
    assert_eq!(world.cluster.members().voters().len(), voters);
    assert_eq!(
        world
            .cluster
            .nodes
            .iter()
            .filter(|it| it.member.is_some())
            .count(),
        voters
    );
    assert_eq!(judge::judge(&mut world), Ok(()));
}

#[test]
fn one_server_grows_to_three_and_shrinks_by_removing_its_leaders() {
    for seed in 0..3 {
        let mut world = calm_world_of(seed, changing(1));
        for _ in 0..2 {
            let new = join(&mut world);
            reach(&mut world, &Goal::Add(new));
        }
        assert_eq!(world.cluster.members().voters().len(), 3);
        for _ in 0..2 {
            let leader = id(world.cluster.leader());
            reach(&mut world, &Goal::Remove(leader));
        }
        assert_works_with(world, 1);
    }
}

#[test]
fn all_members_are_replaced_whether_lost_or_living() {
    for is_lost in [false, true] {
        let mut world = calm_world_of(1, changing(3));
        for old in 0..3 {
            if is_lost {
                world.cluster.switch_off(old);
            }
            let new = join(&mut world);
            reach(&mut world, &Goal::Replace { old: id(old), new });
        }
        assert_works_with(world, 3);
    }
}

#[test]
fn a_founder_that_never_started_is_replaced() {
    let mut world = World::new(
        1,
        &Plan {
            has_faults: false,
            ..changing(3)
        },
    );
    world.cluster.switch_off(2);
    world.run_for(2 * SECOND);
    let new = join(&mut world);
    reach(&mut world, &Goal::Replace { old: id(2), new });
    // Starting the removed member does no harm: it learns of its removal and exits.
    world.cluster.nodes[2].is_off = false;
    world.cluster.start(2);
    assert_works_with(world, 3);
}
