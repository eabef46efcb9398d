//! Tests of elections on slow disks. Votes and entries must be synced, so a slower disk means a longer outage. The
//! tests check that the outage grows only in proportion to the sync time.

use std::time::Duration;

use crate::simulation::SECOND;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::event::Event;
use crate::simulation::service::MAX_OUTAGE_SYNCS;
use crate::simulation::world::{Plan, World};
use leasekv::consensus::RoleName;

/// Creates a cluster without faults. `syncs` has the duration of a sync for each member, in milliseconds.
fn cluster(seed: u64, syncs: &[u64]) -> World {
    let plan = Plan { members: syncs.len(), has_faults: false, ..Plan::default() };
    let mut world = World::new(seed, &plan);
    for (index, sync) in syncs.iter().enumerate() {
        world.cluster.set_sync(index, Duration::from_micros(1_000 * sync + 300));
    }
    world
}

/// Waits until another write is acknowledged.
pub(crate) fn await_write(world: &mut World) {
    // Let replies that are already in flight arrive, so that a reply from the previous leader does not end the wait.
    world.run_until(world.cluster.now + Duration::from_millis(1));
    let before = world.clients.written_at;
    while world.clients.written_at == before {
        world.run_until(world.cluster.now + Duration::from_millis(2));
        assert_eq!(world.cluster.violation, None);
        assert!(world.cluster.now < Duration::from_secs(600), "no service");
    }
}

/// Asserts that the cluster soon acknowledges a write. `running_sync_ms` holds each running member's sync time, in
/// milliseconds.
///
/// A write needs only a majority, so the slowest disks do not count. With five members, for example, the third fastest
/// disk determines the time limit.
fn assert_short_outage(world: &mut World, running_sync_ms: &[u64], what: &str) {
    let mut syncs = running_sync_ms.to_vec();
    syncs.sort_unstable();
    let needed = Duration::from_millis(syncs[world.cluster.machines.len() / 2]);
    let began = world.cluster.now;
    await_write(world);
    let outage = world.cluster.now - began;
    println!("{syncs:?}, {what}: {outage:?}");
    let longest = Duration::from_secs(1) + MAX_OUTAGE_SYNCS * needed;
    assert!(outage <= longest, "{syncs:?}, {what}: {outage:?}");
}

pub(crate) fn term(world: &mut World) -> u64 {
    let leader = world.cluster.leader();
    let member = world.cluster.machines[leader].member();
    member.expect("it leads").consensus().term().0
}

/// Checks that the cluster soon accepts writes after startup, after a leader crash, and after a power loss. Also checks
/// that slow disks alone cause no election.
fn assert_serves(syncs: &[u64]) {
    for seed in 0..3 {
        let mut world = cluster(seed, syncs);
        assert_short_outage(&mut world, syncs, "start");
        let before = term(&mut world);
        // The load differs by seed.
        let usual_pause = world.clients.longest_pause;
        world.clients.longest_pause *= [1, 8, 16][seed as usize];
        world.run_until(world.cluster.now + Duration::from_secs(19));
        world.clients.longest_pause = usual_pause;
        world.run_until(world.cluster.now + Duration::from_secs(1));
        assert_eq!(term(&mut world), before, "{syncs:?}: elected without need");

        let leader = world.cluster.leader();
        world.cluster.crash(leader);
        let mut others = syncs.to_vec();
        others.remove(leader);
        assert_short_outage(&mut world, &others, "leader's crash");

        for index in 0..syncs.len() {
            if world.cluster.machines[index].member().is_some() {
                world.cluster.crash(index);
            }
            let life = world.cluster.machines[index].life;
            world.cluster.schedule(Duration::from_millis(10), Event::Start { index, life });
        }
        assert_short_outage(&mut world, syncs, "power loss");
    }
}

#[test]
#[ignore = "slow"]
fn outages_last_for_some_syncs_however_long_they_take() {
    for sync in [0, 100, 1_000, 3_000] {
        assert_serves(&[sync; 3]);
        assert_serves(&[sync; 5]);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn outages_last_no_longer_than_the_disks_of_a_quorum_need() {
    assert_serves(&[0, 3_000, 0]);
    assert_serves(&[100, 1_000, 3_000]);
}

#[test]
#[ignore = "slow"]
fn outages_are_as_short_with_other_mixes_of_disks() {
    assert_serves(&[0, 0, 1_000]);
    assert_serves(&[0, 1_000, 1_000]);
    assert_serves(&[0, 0, 0, 3_000, 3_000]);
    assert_serves(&[0, 0, 3_000, 3_000, 3_000]);
}

/// After a sync of 3 s, candidates allow for two more. The random factor of their timeout must not double that.
#[test]
fn a_split_vote_on_stalled_disks_ends_in_time() {
    for seed in 0..5 {
        let mut world = quiet_world(seed, Plan::default());
        let leader = world.cluster.leader();
        let others = [1, 2].map(|step| (leader + step) % 3);
        let candidates = |world: &World| {
            others.iter().filter(|it| world.cluster.member(**it).consensus().role() == RoleName::Candidate).count()
        };
        others.into_iter().for_each(|index| world.cluster.set_sync(index, 3 * SECOND));
        world.cluster.crash(leader);
        // The first candidate's requests are lost, so that it gets no vote.
        assert_eq!(world.wait_for("a candidate", 10 * SECOND, |it| candidates(it) > 0), Ok(()));
        world.cluster.cut_off(others[0]);
        let is_candidate = |world: &World, index| world.cluster.member(index).consensus().role() == RoleName::Candidate;
        let first = others.into_iter().find(|index| is_candidate(&world, *index)).expect("there is one");
        let is_synced = |world: &World| world.cluster.machines[first].disk.next_event_at() == Duration::MAX;
        assert_eq!(world.wait_for("the vote's sync", 12 * SECOND, is_synced), Ok(()));
        let two_syncs = 2 * Duration::from_millis(3_600);
        assert_eq!(world.wait_for("a new attempt", two_syncs + SECOND / 4, |it| !is_candidate(it, first)), Ok(()));
    }
}

#[test]
fn a_hand_over_on_slow_disks_takes_one_election() {
    for seed in 0..5 {
        let mut world = quiet_world(seed, Plan::default());
        (0..3).for_each(|index| world.cluster.set_sync(index, Duration::from_millis(150)));
        let (leader, before) = (world.cluster.leader(), term(&mut world));
        world.cluster.stop(leader, None);
        world.run_for(2 * SECOND);
        assert!(world.cluster.machines[leader].process.is_none(), "seed {seed}");
        assert_eq!((world.cluster.leader_count(), term(&mut world)), (1, before + 1), "seed {seed}");
    }
}

#[test]
fn a_new_cluster_syncs_its_version_with_its_first_entry() {
    for seed in 0..3 {
        let mut world = cluster(seed, &[1_000; 3]);
        let has_commit = |world: &World| {
            let mut members = world.cluster.machines.iter().filter_map(|it| it.member());
            members.any(|it| it.consensus().is_up_to_date())
        };
        assert_eq!(world.wait_for("the first commit", 20 * SECOND, has_commit), Ok(()));
        world.run_for(SECOND / 10);
        let leader = world.cluster.leader();
        assert!(world.cluster.member(leader).has_served_version(), "seed {seed}");
    }
}
