//! Tests of sending a large snapshot: its traffic, its duration, faults in the middle of it, and its receiver's clients.

use std::time::Duration;

use super::reads::set_round_trip;
use crate::member::Options;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::ConnectionId;
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};

const VALUES: usize = 12;
const VALUE_BYTES: usize = 1_000_000;
/// The size of a snapshot of many parts, which is twice what may be in flight.
const SNAPSHOT_BYTES: usize = 8_000_000;
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Returns a world, its leader, and a follower that is down and has missed `count` values.
fn world_with_absentee(count: usize, value_bytes: usize) -> (World, usize, usize) {
    let plan = Plan { has_faults: false, ..Plan::default() };
    let mut world = World::new(1, &plan);
    // Compact the log as far as possible, so that the follower can only catch up from a snapshot.
    world.cluster.options = Options { log_bytes: 0, ..Options::default() };
    world.run_until(SECOND);
    world.clients.is_idle = true;
    let leader = world.cluster.leader();
    let follower = (leader + 1) % 3;
    world.cluster.crash(follower);
    let client = world.connect(leader);
    for number in 0..count {
        let key = format!("large{number}").into_bytes();
        world.send_all(client, &[vec![b"SET".to_vec(), key, vec![b'v'; value_bytes]]]);
        world.run_until(world.cluster.now + SECOND * 6 / 5 / count as u32);
    }
    world.cluster.snapshot_bytes = 0;
    (world, leader, follower)
}

/// Sends a snapshot of 12 MB to a follower, and asserts that almost nothing is sent twice. `sync` is the follower's
/// fsync latency, and `bandwidth` is in bytes per second.
fn assert_sent_once(sync: Duration, bandwidth: Option<usize>) {
    let (mut world, leader, follower) = world_with_absentee(VALUES, VALUE_BYTES);
    if let Some(bandwidth) = bandwidth {
        world.cluster.limit_bandwidth(bandwidth);
    }
    world.cluster.set_sync(follower, sync);
    world.cluster.start(follower);
    let began = world.cluster.now;
    while world.cluster.applied(follower) < world.cluster.applied(leader) {
        world.run_until(world.cluster.now + SECOND / 100);
        assert_eq!(world.cluster.violation, None);
        assert!(world.cluster.now < began + 60 * SECOND, "it never arrives");
    }
    let took = world.cluster.now - began;
    // While the follower's disk is still storing the snapshot, the leader must not send parts of it again.
    world.run_until(world.cluster.now + 4 * sync);
    let factor = world.cluster.snapshot_bytes as f64 / (VALUES * VALUE_BYTES) as f64;
    println!("sync {sync:?}, bandwidth {bandwidth:?}: {factor:.2} times its size, {took:?}");
    assert!((0.9..1.1).contains(&factor), "{factor} times its size");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_large_snapshot_is_sent_once_to_a_slow_disk() {
    for sync_ms in [1, 200, 1_000] {
        assert_sent_once(Duration::from_millis(sync_ms), None);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_large_snapshot_is_sent_once_over_a_slow_network() {
    for megabytes in [50, 30, 2] {
        assert_sent_once(Duration::from_millis(1), Some(megabytes * 1_000_000));
    }
}

/// Calls `fault` with the leader and the receiver, when that has some parts and others are in flight. Asserts that it
/// gets the right keys. Returns the traffic as a multiple of the snapshot's size.
fn traffic_with(fault: impl FnOnce(&mut World, usize, usize)) -> f64 {
    let (mut world, leader, follower) = world_with_absentee(400, SNAPSHOT_BYTES / 400);
    let missed = world.cluster.applied(leader);
    world.cluster.limit_bandwidth(20_000_000);
    world.cluster.start(follower);
    let is_midway = |it: &World| it.cluster.snapshot_bytes > SNAPSHOT_BYTES * 3 / 4;
    assert_eq!(world.wait_for("a transfer", 5 * SECOND, is_midway), Ok(()));
    assert!(world.cluster.snapshot_bytes < SNAPSHOT_BYTES && world.cluster.applied(follower) < missed);
    fault(&mut world, leader, follower);
    assert_eq!(world.wait_for("the snapshot", 5 * SECOND, |it| it.cluster.applied(follower) >= missed), Ok(()));
    world.settle();
    let keys = |index| world.cluster.member(index).keyspace().freeze().encode_chunk(0, usize::MAX);
    let third = 3 - leader - follower;
    assert!(keys(follower) == keys(third), "the keys differ");
    assert_eq!(world.cluster.violation, None);
    world.cluster.snapshot_bytes as f64 / SNAPSHOT_BYTES as f64
}

#[test]
fn a_new_leader_finishes_the_job_of_one_that_crashes_in_a_transfer() {
    let traffic = traffic_with(|world, leader, _| world.cluster.crash(leader));
    assert!(traffic < 2.0, "{traffic}");
}

#[test]
fn a_receiver_that_restarts_in_a_transfer_gets_the_snapshot_once_more() {
    let traffic = traffic_with(|world, _, follower| {
        world.cluster.crash(follower);
        world.cluster.start(follower);
    });
    assert!(traffic < 2.0, "{traffic}");
}

#[test]
fn a_reset_in_a_transfer_costs_only_the_parts_in_flight() {
    let traffic = traffic_with(|world, _, follower| world.cluster.break_connections(follower));
    assert!(traffic < 1.6, "{traffic}");
}

#[test]
fn a_distant_follower_gets_megabytes_in_each_round_trip() {
    let (mut world, leader, follower) = world_with_absentee(400, SNAPSHOT_BYTES / 400);
    let missed = world.cluster.applied(leader);
    with_network(|network| network.buffer_bytes = 8 << 20);
    set_round_trip(ROUND_TRIP);
    world.cluster.start(follower);
    assert_eq!(world.wait_for("a transfer", 5 * SECOND, |it| it.cluster.snapshot_bytes > 0), Ok(()));
    assert_eq!(world.wait_for("the snapshot", 4 * ROUND_TRIP, |it| it.cluster.applied(follower) >= missed), Ok(()));
}

/// Connects a client for each list of requests to a follower. Then freezes that, and lets it miss so many writes that it
/// needs a snapshot. The first ones are `missed`. The follower resumes within three seconds.
fn skip_entries<const N: usize>(requests: [&[&str]; N], missed: &[&str]) -> (World, [ConnectionId; N]) {
    let mut world = World::new(1, &Plan { has_faults: false, has_changes: true, ..Plan::default() });
    world.cluster.options = Options { log_bytes: 0, ..Options::default() };
    world.settle_down();
    let leader = world.cluster.leader();
    let follower = (leader + 1) % 3;
    let clients = requests.map(|lines| {
        let client = world.connect_standalone(follower);
        lines.iter().for_each(|line| world.send(client, line));
        client
    });
    world.run_for(SECOND);
    world.cluster.freeze(follower, 3 * SECOND);
    world.cluster.break_connections(follower);
    let writer = world.connect_standalone(leader);
    for line in missed.iter().chain(&["INCR filler"; 20]) {
        world.send(writer, line);
        world.run_for(SECOND / 8);
    }
    (world, clients)
}

#[test]
fn a_member_that_gets_a_snapshot_closes_its_subscribers_and_keeps_its_blocked_clients() {
    let (mut world, [subscriber, blocked]) =
        skip_entries([&["SUBSCRIBE news"], &["BLPOP jobs 0"]], &["PUBLISH news skipped", "RPUSH jobs job"]);
    world.run_for(5 * SECOND);
    assert_eq!(world.replies(subscriber)[1..], ["closed"]);
    assert_eq!(world.replies(blocked), ["*2\r\n$4\r\njobs\r\n$3\r\njob\r\n"]);
}

#[test]
fn a_snapshot_invalidates_all_before_a_reply_shows_the_new_keys() {
    let (mut world, [cache]) = skip_entries([&["HELLO 3", "CLIENT TRACKING ON", "GET first"]], &["SET first changed"]);
    world.send(cache, "GET first");
    world.run_for(5 * SECOND);
    let writer = world.connect_standalone(0);
    world.send(writer, "DEL first");
    world.run_for(SECOND);
    let mut replies = world.replies(cache).split_off(3);
    replies.dedup();
    let [all, first] = ["_", "*1\r\n$5\r\nfirst"].map(|keys| format!(">2\r\n$10\r\ninvalidate\r\n{keys}\r\n"));
    assert_eq!(replies, [all, "$7\r\nchanged\r\n".to_owned(), first]);
}
