//! Keys must never expire early, and late only as the manual says, whatever a new leader knows about the time.

use std::ops::Range;
use std::time::Duration;

use crate::simulation::SECOND;
use crate::simulation::clients::connection::request;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::{Plan, World};

const TTL: Duration = Duration::from_secs(60);
const TOLERANCE: Duration = Duration::from_millis(500);
/// What the clocks' usual rates and the wait for a reply may take off a TTL.
const DRIFT: Duration = Duration::from_millis(250);

/// A quiet cluster whose wall clocks agree.
fn cluster(seed: u64, log_bytes: usize) -> World {
    let mut world = World::new(seed, &Plan { has_faults: false, has_changes: true, ..Plan::default() });
    (world.cluster.options.log_bytes, world.cluster.options.entry_bytes) = (log_bytes, 64);
    world.cluster.machines.iter_mut().for_each(|machine| machine.host.wall_clock.ahead_ms = 0);
    world.settle_down();
    world
}

/// Sets the key, as the test's first request. Returns when it must expire.
fn set_key(world: &mut World, leader: usize) -> Duration {
    let client = world.connect(leader);
    world.send(client, &format!("SET key value PX {}", TTL.as_millis()));
    world.await_replies(1);
    world.cluster.now + TTL
}

/// Replaces the leader, and checks the time that the key has left. Returns the new leader.
fn fail_over(world: &mut World, leader: usize, spare: usize, end: Duration) -> usize {
    world.cluster.crash(leader);
    world.cluster.start(spare);
    assert_ends(world, end..end + TOLERANCE)
}

/// Waits for an election, and checks when the key will expire. Returns the leader.
#[track_caller]
fn assert_ends(world: &mut World, end: Range<Duration>) -> usize {
    world.run_for(2 * SECOND);
    let leader = world.cluster.leader();
    let (client, asked_at) = (world.connect(leader), world.cluster.now);
    world.send(client, "PTTL key");
    world.run_for(SECOND * 2 / 5);
    let reply = world.replies(client).concat();
    let reported = reply.trim_start_matches(':').trim_end().parse().map(Duration::from_millis);
    let is_right = reported.is_ok_and(|reported| (end.start - DRIFT..end.end).contains(&(asked_at + reported)));
    assert!(is_right, "{reply:?} at {asked_at:?}, but the key must end in {end:?}");
    leader
}

/// Starts a follower, and runs until it has the leader's log, but no commit has made the leader log anything else.
fn catch_up(world: &mut World, follower: usize, leader: usize) {
    world.cluster.set_sync(follower, SECOND / 10);
    world.cluster.start(follower);
    let waited = world.wait_for("the last entry", 3 * SECOND, |it| {
        let [own, other] = [leader, follower].map(|index| it.cluster.member(index).consensus().log().last());
        own == other && !it.cluster.member(leader).is_logging_outcome()
    });
    assert_eq!(waited, Ok(()));
}

#[test]
fn keys_expire_in_time_after_an_entry_has_waited_for_an_election() {
    let mut world = cluster(1, usize::MAX);
    let first = world.cluster.leader();
    let (second, third) = ((first + 1) % 3, (first + 2) % 3);
    world.cluster.crash(third);
    let end = set_key(&mut world, first);
    world.run_for(SECOND / 5);
    world.cluster.crash(first);
    world.run_for(3 * SECOND);
    catch_up(&mut world, third, second);
    assert_eq!(fail_over(&mut world, second, first, end), third);
}

#[test]
fn keys_expire_in_time_after_an_entry_has_waited_for_a_link() {
    let outcome_of_several_parts = "for i = 1, 50 do redis.call('SET', 'other' .. i, 'value') end";
    for write in [request(&["SET", "other", "value"]), request(&["EVAL", outcome_of_several_parts, "0"])] {
        let mut world = cluster(1, usize::MAX);
        let leader = world.cluster.leader();
        let (follower, spare, end) = ((leader + 1) % 3, (leader + 2) % 3, set_key(&mut world, leader));
        let client = world.connect_standalone(leader);
        world.run_for(SECOND / 10);
        [follower, spare].into_iter().for_each(|index| world.cluster.crash(index));
        world.run_for(SECOND / 20);
        world.send_all(client, &[write]);
        world.run_for(SECOND * 5 / 2);
        catch_up(&mut world, follower, leader);
        assert_eq!(fail_over(&mut world, leader, spare, end), follower);
    }
}

#[test]
fn keys_are_late_by_the_time_that_the_last_entry_has_waited_for_a_frozen_member() {
    let mut world = cluster(1, usize::MAX);
    let leader = world.cluster.leader();
    let (follower, spare, end) = ((leader + 1) % 3, (leader + 2) % 3, set_key(&mut world, leader));
    world.run_for(SECOND / 5);
    world.cluster.crash(spare);
    world.run_for(SECOND / 5);
    world.cluster.freeze(follower, 4 * SECOND);
    let client = world.connect(leader);
    world.send(client, "SET other value");
    world.run_for(SECOND / 10);
    world.cluster.freeze(leader, 10 * SECOND);
    world.run_for(4 * SECOND);
    world.cluster.crash(leader);
    world.cluster.start(spare);
    assert_eq!(assert_ends(&mut world, end..end + 4 * SECOND + TOLERANCE), follower);
}

#[test]
fn a_clock_that_was_fast_at_a_follower_ends_no_key_early() {
    let mut world = cluster(1, usize::MAX);
    let leader = world.cluster.leader();
    let follower = (leader + 1) % 3;
    world.cluster.slew_clock(follower, 1_083, 24 * SECOND);
    world.run_for(30 * SECOND);
    let end = set_key(&mut world, leader);
    let operator = world.connect(leader);
    world.send(operator, &format!("LEASEKV.MEMBER TRANSFER {follower}"));
    assert_eq!(assert_ends(&mut world, end..end + TOLERANCE), follower);
}

/// The member that never stops has the key's entry, or only an entry of the same term, or only one of an earlier term.
#[test]
fn a_restarted_leaders_time_of_day_ends_no_key_while_a_member_has_never_stopped() {
    for (is_witness_cut_off, has_later_term) in [(false, false), (true, false), (true, true)] {
        let mut world = cluster(1, usize::MAX);
        let first = world.cluster.leader();
        let (second, witness) = ((first + 1) % 3, (first + 2) % 3);
        if is_witness_cut_off {
            world.cluster.cut_off(witness);
        }
        if has_later_term {
            world.cluster.crash_for(first, SECOND / 10);
            world.run_for(3 * SECOND);
        }
        let leader = world.cluster.leader();
        let (restarted, end) = (first + second - leader, set_key(&mut world, leader));
        world.cluster.cut_off(witness);
        let client = world.connect(leader);
        world.send(client, "SET other value");
        world.run_for(SECOND / 10);
        [leader, restarted].into_iter().for_each(|index| world.cluster.crash(index));
        // The witness closes its silent connections, so the last entry never reaches it.
        world.run_for(5 * SECOND);
        world.cluster.heal();
        world.cluster.machines[restarted].host.wall_clock.ahead_ms = 3_600_000;
        world.cluster.start(restarted);
        let downtime = if has_later_term { 5 * SECOND } else { Duration::ZERO };
        assert_eq!(assert_ends(&mut world, end..end + downtime + TOLERANCE), restarted);
    }
}

#[test]
fn the_earliest_time_of_day_measures_the_time_in_which_all_were_down() {
    for seed in 0..4 {
        let mut world = cluster(seed, usize::MAX);
        let leader = world.cluster.leader();
        let end = set_key(&mut world, leader);
        (0..3).for_each(|index| world.cluster.crash(index));
        world.run_for(10 * SECOND);
        (0..2).for_each(|index| world.cluster.machines[index].host.wall_clock.ahead_ms = 3_600_000);
        (0..3).for_each(|index| world.cluster.start(index));
        assert_ends(&mut world, end..end + TOLERANCE);
    }
}

#[test]
fn keys_do_not_expire_early_at_a_member_that_has_only_a_snapshot() {
    let is_elected = |seed| {
        let mut world = cluster(seed, 0);
        let leader = world.cluster.leader();
        let (follower, spare) = ((leader + 1) % 3, (leader + 2) % 3);
        world.cluster.crash(follower);
        let end = set_key(&mut world, leader);
        world.run_for(SECOND / 10);
        world.cluster.crash(spare);
        world.cluster.machines[follower].host.wall_clock.ahead_ms = 3_600_000;
        world.cluster.start(follower);
        while world.cluster.machines[follower].duty.snapshot_at.is_none() {
            world.run_for(SECOND / 100_000);
            assert!(world.cluster.now < end, "no snapshot comes");
        }
        fail_over(&mut world, leader, spare, end) == follower
    };
    assert!((0..5).filter(|seed| is_elected(*seed)).count() > 0);
}

#[test]
fn an_idle_cluster_frees_tokens_after_five_minutes_even_if_its_leader_fails() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let client = world.connect(leader);
    // The last two replies do not fit into 16 MiB together.
    let lines = ["SETRANGE k 9000000 x", "CLIENT REPLY OFF", "ONCE a GETEX k", "ONCE b GETEX k", "CLIENT REPLY ON"];
    let sent_at = world.cluster.now;
    lines.into_iter().for_each(|line| world.send(client, line));
    world.await_replies(2);
    let answered_at = world.cluster.now;
    world.run_for(SECOND);
    world.cluster.crash_for(leader, 5 * SECOND);
    let counts = |world: &World| [0, 1, 2].map(|index| world.cluster.member(index).keyspace().token_count());
    world.run_until(sent_at + 298 * SECOND);
    assert_eq!(counts(&world), [2; 3]);
    world.run_until(answered_at + 304 * SECOND);
    assert_eq!(counts(&world), [1; 3]);
}
