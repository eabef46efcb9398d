//! Scenarios in which a member is cut off: a distant one, or one together with the leader, so that it goes on getting heartbeats.

use std::time::Duration;

use super::changes::join;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, Owner, Port, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::id;
use crate::simulation::system::network::Speed;
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};

/// The manual's bound for the age of a cached value.
const MAX_CACHE_AGE: Duration = Duration::from_secs(7);

/// Returns an idle cluster with a learner beside three voters, or with five voters, and the learner or a follower.
fn world(seed: u64, is_learner: bool) -> (World, usize) {
    let mut world = quiet_world(seed, Plan { members: if is_learner { 3 } else { 5 }, ..Plan::default() });
    let member = if is_learner { usize::from(join(&mut world).0) } else { (world.cluster.leader() + 1) % 5 };
    world.run_for(3 * SECOND);
    (world, member)
}

fn has_working_leader(world: &World, member: usize) -> bool {
    world.cluster.machines[member].node().expect("it runs").has_working_leader()
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_member_that_is_cut_off_with_the_leader_closes_caches_in_time_and_stays_unready() {
    for (seed, is_learner) in (0..6).flat_map(|seed| [(seed, true), (seed, false)]) {
        let (mut world, member) = world(seed, is_learner);
        let (leader, cache) = (world.cluster.leader(), world.cluster.connect(Owner::Tracker, member, Port::Standalone));
        world.send_all(cache, &["HELLO 3", "CLIENT TRACKING ON", "SET key old", "GET key"].map(words));
        // The cut comes at different times between the idle leader's renewals.
        world.run_for(SECOND / 20 + Duration::from_millis(900 * seed));
        assert_eq!(world.replies(cache)[3..], ["$3\r\nold\r\n"]);
        world.cluster.cut_off(leader);
        world.cluster.cut_off(member);
        let (began, mut states) = (world.cluster.now, Vec::new());
        while world.cluster.now < began + 14 * SECOND {
            world.run_for(SECOND / 50);
            states.push(has_working_leader(&world, member));
            let is_closed = world.cluster.connections[cache].has_ended;
            assert!(is_closed || world.cluster.now < began + MAX_CACHE_AGE, "seed {seed}, learner: {is_learner}");
        }
        states.dedup();
        assert_eq!(states, [true, false], "seed {seed}, learner: {is_learner}");
        world.cluster.heal();
        world.run_for(4 * SECOND);
        assert!(has_working_leader(&world, member) && world.cluster.is_fresh(member));
    }
}

/// Returns a connection that has read a key into its cache.
fn open_cache(world: &mut World, member: usize) -> ConnectionId {
    let cache = world.cluster.connect(Owner::Tracker, member, Port::Listen);
    world.send_all(cache, &["HELLO 3", "READONLY", "CLIENT TRACKING ON", "GET key"].map(words));
    world.run_for(SECOND / 20);
    assert_eq!(world.replies(cache)[3..], ["_\r\n"]);
    cache
}

#[test]
fn a_follower_that_is_connected_but_far_behind_tells_caches_to_drop_all_keys() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let follower = (leader + 1) % 3;
    let (cache, writer) = (open_cache(&mut world, follower), world.connect(leader));
    let speed = Speed { bytes_a_second: 5_000, latency: Duration::ZERO };
    with_network(|network| network.speeds.insert((leader, follower), speed));
    world.send(writer, &format!("SET key {}", "v".repeat(60_000)));
    world.run_for(4 * SECOND);
    assert_eq!(world.replies(writer), ["+OK\r\n"]);
    assert_eq!(world.replies(cache)[4..], [""; 0]);
    world.run_for(MAX_CACHE_AGE - 4 * SECOND);
    let mut news = world.replies(cache).split_off(4);
    news.dedup();
    assert_eq!(news, [">2\r\n$10\r\ninvalidate\r\n_\r\n"]);
}

#[test]
fn a_learner_that_is_cut_off_with_the_leader_closes_its_caches() {
    let mut world = quiet_world(1, Plan::default());
    let (leader, learner) = (world.cluster.leader(), usize::from(join(&mut world).0));
    world.settle_down();
    let cache = open_cache(&mut world, learner);
    [leader, learner].into_iter().for_each(|index| world.cluster.cut_off(index));
    world.run_for(MAX_CACHE_AGE);
    assert!(world.cluster.connections[cache].has_ended && !has_working_leader(&world, learner));
}

#[test]
fn a_distant_member_reconnects_after_a_partition() {
    for (seed, round_trip_ms) in (0..).zip([650, 750, 1_200]) {
        let mut world = quiet_world(seed, Plan::default());
        let leader = world.cluster.leader();
        let far = (leader + 1) % 3;
        let speed = Speed { bytes_a_second: 100 << 20, latency: Duration::from_millis(round_trip_ms / 2) };
        let ways = (0..3).filter(|near| *near != far).flat_map(|near| [((near, far), speed), ((far, near), speed)]);
        with_network(|network| network.speeds.extend(ways));
        world.cluster.cut_off(far);
        world.run_for(8 * SECOND);
        let is_linked =
            |world: &World| world.cluster.machines[far].node().expect("it runs").peers.is_linked(id(leader));
        assert!(!is_linked(&world));
        world.cluster.heal();
        world.run_for(15 * SECOND);
        assert!(is_linked(&world), "{round_trip_ms} ms");
    }
}
