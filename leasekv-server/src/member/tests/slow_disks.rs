//! Tests of elections on slow disks. Votes and entries must be synced, so a slower disk means a longer outage. The
//! tests check that the outage grows only in proportion to the sync time.

use std::time::Duration;

use super::client::WriteOutcome;
use super::event::Event;
use super::world::{Plan, World};
use leasekv::linearizability::Kind;

/// The longest allowed outage, measured in disk syncs.
///
/// A failover syncs four times in a row: to save the candidate's vote, the other votes, the new leader's first entry,
/// and a client's write. Each of these may first wait for a sync in progress, which makes eight. Four more allow for
/// one failed election.
pub(super) const MAX_OUTAGE_SYNCS: u32 = 12;

/// Creates a cluster without faults. `syncs` has the duration of a sync for each member, in milliseconds.
fn cluster(seed: u64, syncs: &[u64]) -> World {
    let plan = Plan { members: syncs.len(), has_faults: false, ..Plan::default() };
    let mut world = World::new(seed, &plan);
    for (node, &sync) in world.cluster.nodes.iter_mut().zip(syncs) {
        node.disk.set_sync_duration(Duration::from_micros(1_000 * sync + 300));
    }
    world
}

/// Waits until another write is acknowledged.
pub(super) fn await_write(world: &mut World) {
    let acknowledged = |world: &World| {
        let values = world.clients.all.iter().flat_map(|it| &it.operations);
        let values = values.filter(|it| it.kind == Kind::Put && it.returned_ns.is_some());
        let elements = world.clients.all.iter().flat_map(|it| &it.pushed);
        let elements = elements.filter(|it| it.outcome == WriteOutcome::Done);
        let things = world.clients.once_keys.iter().filter(|it| it.outcome == WriteOutcome::Done);
        values.count() + elements.count() + things.count()
    };
    // Let replies that are already in flight arrive, so that a reply from the previous leader does not end the wait.
    world.run_until(world.cluster.now + Duration::from_millis(1));
    let before = acknowledged(world);
    while acknowledged(world) == before {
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
    let needed = Duration::from_millis(syncs[world.cluster.nodes.len() / 2]);
    let began = world.cluster.now;
    await_write(world);
    let outage = world.cluster.now - began;
    println!("{syncs:?}, {what}: {outage:?}");
    let longest = Duration::from_secs(1) + MAX_OUTAGE_SYNCS * needed;
    assert!(outage <= longest, "{syncs:?}, {what}: {outage:?}");
}

pub(super) fn term(world: &mut World) -> u64 {
    let leader = world.cluster.leader();
    let member = world.cluster.nodes[leader].member.as_ref();
    member.expect("it leads").consensus().term().0
}

/// Checks that the cluster soon accepts writes after startup, after a leader crash, and after a power loss. Also checks
/// that slow disks alone cause no election.
fn assert_serves(syncs: &[u64]) {
    for seed in 0..3 {
        let mut world = cluster(seed, syncs);
        assert_short_outage(&mut world, syncs, "start");
        let before = term(&mut world);
        world.run_until(world.cluster.now + Duration::from_secs(20));
        assert_eq!(term(&mut world), before, "{syncs:?}: elected without need");

        let leader = world.cluster.leader();
        world.cluster.crash(leader);
        let mut others = syncs.to_vec();
        others.remove(leader);
        assert_short_outage(&mut world, &others, "leader's crash");

        for index in 0..syncs.len() {
            if world.cluster.nodes[index].member.is_some() {
                world.cluster.crash(index);
            }
            let life = world.cluster.nodes[index].life;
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
fn outages_last_no_longer_than_the_disks_of_a_quorum_need() {
    assert_serves(&[0, 0, 1_000]);
    assert_serves(&[0, 1_000, 1_000]);
    assert_serves(&[0, 3_000, 0]);
    assert_serves(&[100, 1_000, 3_000]);
    assert_serves(&[0, 0, 0, 3_000, 3_000]);
    assert_serves(&[0, 0, 3_000, 3_000, 3_000]);
}
