//! What reads wait for, by default and with `--reads lease`.

use std::time::Duration;

use rand::RngExt;

use crate::simulation::clients::connection::{ConnectionId, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::system::network::Speed;
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};
use crate::simulation::{SECOND, pick};

/// A write takes longer than any lease lasts.
pub(super) const SLOW_SYNC: Duration = Duration::from_millis(400);
pub(super) const NO_DISK: Duration = Duration::from_millis(10);

/// Returns the leader, and a client at each of its ports and at a follower's standalone port.
pub(super) fn clients(world: &mut World) -> (usize, [ConnectionId; 3]) {
    let leader = world.cluster.leader();
    (leader, [world.connect(leader), world.connect_standalone(leader), world.connect_standalone((leader + 1) % 3)])
}

fn world_with_lease_reads() -> World {
    quiet_world(1, Plan { has_quorum_reads: false, ..Plan::default() })
}

pub(super) fn entries(world: &World, leader: usize) -> u64 {
    world.cluster.member(leader).consensus().log().last_index().0
}

pub(crate) fn set_round_trip(time: Duration) {
    let speed = Speed { bytes_a_second: 100 << 20, latency: time / 2 };
    let ways = (0..3).flat_map(|from| [1, 2].map(|step| ((from, (from + step) % 3), speed)));
    with_network(|network| network.speeds.extend(ways));
}

/// Sends a pipeline, and returns the time until `count` further replies have come.
pub(super) fn time_of(world: &mut World, client: ConnectionId, lines: &[&str], count: usize) -> Duration {
    let (began, wanted) = (world.cluster.now, world.replies(client).len() + count);
    world.send_all(client, &lines.iter().map(|line| words(line)).collect::<Vec<_>>());
    while world.cluster.connections[client].replies.len() < wanted {
        world.run_for(Duration::from_micros(200));
        assert!(world.cluster.now < began + 10 * SECOND, "{lines:?}: {:?}", world.replies(client));
    }
    world.cluster.now - began
}

#[test]
fn a_read_waits_for_no_disk_while_other_clients_write() {
    let mut world = quiet_world(1, Plan::default());
    let (leader, readers) = clients(&mut world);
    let writer = world.connect(leader);
    (0..3).for_each(|index| world.cluster.set_sync(index, SLOW_SYNC));
    world.run_for(SECOND);
    for turn in 0..30 {
        world.send(writer, "INCR n");
        world.run_for(SLOW_SYNC / 3);
        assert_eq!(world.cluster.member(leader).consensus().lease_left(), None);
        let took = time_of(&mut world, readers[turn % 3], &["GET a", "GET n"], 2);
        assert!(took < NO_DISK, "read {turn}: {took:?}");
    }
}

#[test]
fn a_read_waits_for_a_disk_only_if_it_meets_an_expired_key_itself() {
    let script = "return(redis.call('GET',ARGV[1]))";
    for number in 0..3 {
        let mut world = quiet_world(1, Plan::default());
        let ([client, other], leader) = ([(); 2].map(|()| clients(&mut world).1[number]), world.cluster.leader());
        time_of(&mut world, client, &["SET lasting v", "SET brief v PX 20"], 2);
        (0..3).for_each(|index| world.cluster.set_sync(index, SLOW_SYNC));
        world.run_for(Duration::from_millis(25));
        assert_eq!(world.cluster.member(leader).keyspace().len(), 2);
        world.send(other, &format!("EVAL_RO {script} 0 brief"));
        world.send(other, "GET lasting");
        world.run_for(NO_DISK);
        let took = time_of(&mut world, client, &[&format!("EVAL_RO {script} 0 lasting"), "GET lasting"], 2);
        assert!(took < NO_DISK && world.replies(other).is_empty(), "client {number}: {took:?}");
        world.await_replies(6);
        assert_eq!(world.replies(other), ["$-1\r\n", "$1\r\nv\r\n"]);
    }
}

#[test]
fn a_read_of_a_key_that_has_just_expired_gets_its_entry_although_another_read_follows() {
    for number in 0..3 {
        let mut world = quiet_world(1, Plan::default());
        let client = clients(&mut world).1[number];
        time_of(&mut world, client, &["SET brief v PX 5"], 1);
        world.run_for(Duration::from_millis(10));
        let took = time_of(&mut world, client, &["GET brief", "GET other"], 2);
        assert!(took < Duration::from_millis(10), "client {number} waits {took:?} for one commit");
        assert_eq!(world.replies(client), ["+OK\r\n", "$-1\r\n", "$-1\r\n"]);
    }
}

#[test]
fn a_pipeline_keeps_its_order_and_only_reads_behind_its_write_wait() {
    let mut world = quiet_world(1, Plan::default());
    let (_, all) = clients(&mut world);
    (0..3).for_each(|index| world.cluster.set_sync(index, SLOW_SYNC));
    for (number, client) in all.into_iter().enumerate() {
        world.run_for(SECOND);
        let (get, set) = (format!("GET k{number}"), format!("SET k{number} v"));
        assert!(time_of(&mut world, client, &[&get, &set, &get], 1) < NO_DISK);
        assert_eq!(world.replies(client), ["$-1\r\n"]);
        world.run_for(4 * SLOW_SYNC);
        assert_eq!(world.replies(client), ["$-1\r\n", "+OK\r\n", "$1\r\nv\r\n"]);
    }
}

#[test]
fn occasional_reads_add_nothing_to_an_idle_leaders_one_entry_in_five_seconds() {
    for has_quorum_reads in [true, false] {
        let mut world = quiet_world(1, Plan { has_quorum_reads, ..Plan::default() });
        let (leader, readers) = clients(&mut world);
        world.run_for(20 * SECOND);
        let (before, began) = (entries(&world, leader), world.cluster.now);
        for turn in 1..=100 {
            time_of(&mut world, readers[turn as usize % 3], &["GET a"], 1);
            world.run_until(began + turn * SECOND * 3 / 10);
        }
        let added = entries(&world, leader) - before;
        assert!((5..=6).contains(&added), "{added} entries in 30 s");
    }
}

#[test]
fn frequent_reads_get_a_lease_and_keep_it() {
    for port in 0..3 {
        let mut world = world_with_lease_reads();
        let (leader, readers) = clients(&mut world);
        (0..3).for_each(|index| world.cluster.set_sync(index, Duration::from_millis(1)));
        world.run_for(SECOND);
        for turn in 0..500 {
            time_of(&mut world, readers[port], &["GET a"], 1);
            world.run_for(Duration::from_millis(2));
            assert!(
                turn < 10 || world.cluster.member(leader).consensus().lease_left().is_some(),
                "{port}: read {turn}"
            );
        }
    }
}

#[test]
fn one_reader_gets_a_lease_again_after_each_pause_although_rounds_are_slow() {
    for (port, round_trip_ms) in [(0, 70), (0, 200), (1, 200)] {
        let mut world = world_with_lease_reads();
        let (_, readers) = clients(&mut world);
        set_round_trip(Duration::from_millis(round_trip_ms));
        let counts = [(); 3].map(|()| {
            world.run_for(SECOND);
            let (end, mut count) = (world.cluster.now + 3 * SECOND, 0);
            while world.cluster.now < end {
                time_of(&mut world, readers[port], &["GET a"], 1);
                world.run_for(Duration::from_millis(5));
                count += 1;
            }
            count
        });
        // A lease that is shorter than a round trip must grow first.
        assert!(
            counts[usize::from(round_trip_ms > 80)..].iter().all(|count| *count > 100),
            "{port}, {round_trip_ms} ms: {counts:?}"
        );
    }
}

#[test]
fn a_read_does_not_wait_for_the_round_of_an_earlier_one() {
    let mut world = quiet_world(1, Plan::default());
    let (leader, [first, ..]) = clients(&mut world);
    let (second, round_trip) = (world.connect(leader), Duration::from_millis(40));
    set_round_trip(round_trip);
    for _ in 0..5 {
        world.run_for(SECOND);
        world.send(first, "GET a");
        world.run_for(round_trip / 4);
        let took = time_of(&mut world, second, &["GET a"], 1);
        assert!(took < round_trip * 5 / 4, "{took:?}");
    }
}

#[test]
fn an_idle_follower_applies_a_write_at_once() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let (writer, reader) = (world.connect(leader), world.connect((leader + 1) % 3));
    time_of(&mut world, reader, &["READONLY"], 1);
    for number in 1..10 {
        time_of(&mut world, writer, &["INCR n"], 1);
        world.run_for(NO_DISK);
        time_of(&mut world, reader, &["GET n"], 1);
        assert_eq!(world.replies(reader)[number], format!("$1\r\n{number}\r\n"));
    }
}

#[test]
fn a_frozen_follower_does_not_take_old_heartbeats_for_new_ones() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let follower = (leader + 1) % 3;
    let (writer, reader) = (world.connect(leader), world.connect(follower));
    time_of(&mut world, writer, &["SET k old"], 1);
    time_of(&mut world, reader, &["READONLY"], 1);
    world.cluster.freeze(follower, 4 * SECOND);
    world.run_for(SECOND / 2);
    world.cluster.cut_off(follower);
    time_of(&mut world, writer, &["SET k new"], 1);

    world.run_for(SECOND * 9 / 2);
    time_of(&mut world, reader, &["GET k"], 1);
    assert_eq!(world.replies(reader)[1], "$3\r\nold\r\n", "the last heartbeat is recent enough");
    world.run_for(SECOND * 6 / 10);
    time_of(&mut world, reader, &["GET k"], 1);
    assert!(world.replies(reader)[2].starts_with("-LOADING"), "{:?}", world.replies(reader));
}

/// Pauses a leader with its clock, and lets its successor take a write. Returns whether a later read misses that.
fn is_stale_after_a_pause(seed: u64, has_quorum_reads: bool) -> bool {
    const READS: [&[&str]; 3] = [&["GET k"], &["MULTI", "GET k", "EXEC"], &["EVAL_RO return(redis.call('GET','k')) 0"]];
    let members = if seed.is_multiple_of(2) { 3 } else { 5 };
    let mut world = quiet_world(seed, Plan { members, has_quorum_reads, stops_clocks: true, ..Plan::default() });
    let leader = world.cluster.leader();
    // Among five, a follower is paused too.
    let paused = Vec::from_iter((0..members / 2).map(|step| (leader + step) % members));
    let mut readers = vec![world.connect(leader)];
    readers.extend(paused.iter().map(|index| world.connect_standalone(*index)));
    let writer = world.connect_standalone((leader + 2) % members);
    time_of(&mut world, writer, &["SET k old"], 1);
    let rng = &mut world.cluster.rng;
    let (reader, lines) = (pick(&readers, rng), pick(&READS, rng));
    let [delay, pause] = [0..100, 2_000..6_000].map(|ms| Duration::from_millis(rng.random_range(ms)));
    world.run_for(delay);

    let end = world.cluster.now + pause;
    for index in &paused {
        world.cluster.freeze(*index, pause + NO_DISK);
        world.cluster.cut_off(*index);
    }
    time_of(&mut world, writer, &["SET k new"], 1);
    lines.iter().for_each(|line| world.send(reader, line));
    world.run_until(end);
    paused.iter().for_each(|index| world.cluster.machines[*index].host.clock.start -= pause);
    world.run_for(delay + 2 * NO_DISK);
    world.cluster.heal();
    world.run_for(8 * SECOND);
    let replies = world.replies(reader).concat();
    assert!(
        ["old", "new", "MOVED", "CLUSTERDOWN", "closed"].iter().any(|it| replies.contains(it)),
        "{seed}: {replies:?}"
    );
    replies.contains("old")
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn only_a_lease_lets_a_paused_clock_make_a_read_stale() {
    assert_eq!((0..30).find(|seed| is_stale_after_a_pause(*seed, true)), None);
    assert!((0..30).any(|seed| is_stale_after_a_pause(seed, false)));
}

#[test]
fn a_leader_that_is_cut_off_answers_no_read() {
    for has_quorum_reads in [true, false] {
        let mut world = quiet_world(1, Plan { has_quorum_reads, ..Plan::default() });
        let (leader, [direct, standalone, _]) = clients(&mut world);
        world.run_for(SECOND);
        world.cluster.cut_off(leader);
        [direct, standalone].into_iter().for_each(|client| world.send(client, "GET a"));
        world.run_for(15 * SECOND);
        assert!(world.replies(direct)[0].starts_with("-CLUSTERDOWN"), "{:?}", world.replies(direct));
        assert_eq!(world.replies(standalone), ["closed"]);
    }
}

#[test]
fn transactions_of_reads_pass_through_a_pipeline() {
    let mut world = quiet_world(1, Plan::default());
    let (_, [.., follower]) = clients(&mut world);
    // The round trip must outweigh the simulated work for 300 transactions.
    set_round_trip(Duration::from_millis(20));
    let mut time_for = |lines: &[&str]| time_of(&mut world, follower, &lines.repeat(300), 300 * lines.len());
    let plain = time_for(&["PTTL k", "GET k"]);
    let cheap = time_for(&["MULTI", "PTTL k", "GET k", "EXEC"]);
    let expensive = time_for(&["MULTI", "KEYS *", "GET k", "EXEC"]);
    assert!(cheap < 2 * plain && expensive < 2 * plain, "{plain:?}, {cheap:?}, {expensive:?}");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_read_that_arrives_with_a_commit_waits_for_no_further_one() {
    let mut world = quiet_world(1, Plan::default());
    let (leader, [reader, ..]) = clients(&mut world);
    let writer = world.connect(leader);
    (0..3).for_each(|index| world.cluster.set_sync(index, 2 * NO_DISK));
    world.run_for(SECOND);
    for turn in 0..3_000 {
        world.send(writer, "INCR n");
        let took = time_of(&mut world, reader, &["GET n"], 1);
        assert!(took < NO_DISK, "read {turn}: {took:?}");
    }
}

#[test]
fn watches_behind_a_read_end_with_their_unwatch_and_displace_no_others() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let [client, other] = [(); 2].map(|()| world.connect(leader));
    let watch = |name: usize| format!("WATCH{}", String::from_iter((0..5_000).map(|key| format!(" {name}:{key}"))));
    world.send(client, &watch(0));
    // Together they watch more keys than a database has room for.
    for name in 1..20 {
        world.run_for(SECOND / 2);
        time_of(&mut world, other, &["GET a", &watch(name), "UNWATCH"], 3);
    }
    time_of(&mut world, client, &["MULTI", "INCR n", "EXEC"], 3);
    assert_eq!(world.replies(client).last().map(String::as_str), Some("*1\r\n:1\r\n"));
}
