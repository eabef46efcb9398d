//! Single cases of a narrow or broken link.

use std::time::Duration;

use super::degradation::Degradation;
use super::visitors::{Sign, Visitors, is_open};
use super::{Condition, routes_from, routes_to};
use crate::member::forwarding::Mistake;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, request};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::id;
use crate::simulation::system::network::Speed;
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};

/// Returns a cluster of three, and its leader.
pub(super) fn cluster(degradation: Degradation, forwarding_mistake: Option<Mistake>) -> (World, usize) {
    cluster_of(1, degradation, forwarding_mistake)
}

fn cluster_of(seed: u64, degradation: Degradation, forwarding_mistake: Option<Mistake>) -> (World, usize) {
    let mut world = quiet_world(seed, Plan { forwarding_mistake, ..Condition::Degraded(degradation).plan(3, true) });
    world.run_for(SECOND);
    let leader = world.cluster.leader();
    (world, leader)
}

fn write(world: &mut World, index: usize, bytes: usize) {
    let client = world.connect_standalone(index);
    world.send_all(client, &[request(&["SET", "load", &"v".repeat(bytes)])]);
    world.run_for(SECOND / 20);
}

fn set_latency(from: usize, to: usize, latency: Duration) {
    with_network(|network| network.speeds.insert((from, to), Speed { bytes_a_second: 100 << 20, latency }));
}

pub(super) fn send(world: &mut World, index: usize, line: &str) -> ConnectionId {
    let client = world.connect_standalone(index);
    world.send(client, line);
    world.run_for(SECOND / 5);
    client
}

#[test]
fn a_narrow_follower_serves_again_once_it_has_received_a_large_value() {
    for (bytes, bytes_a_second) in [(1_000_000, 60_000), (2_000_000, 60_000), (1_000_000, 30_000)] {
        let (mut world, leader) = cluster(Degradation::NarrowFollower, None);
        let follower = (leader + 1) % 3;
        for routes in [routes_from(follower), routes_to(follower)] {
            with_network(|network| network.defects.narrow(routes, bytes_a_second));
        }
        write(&mut world, leader, bytes);
        world.run_for(15 * SECOND);
        assert!(!is_open(follower));
        // The test messages take their share of the link. Recovery takes five seconds more.
        let limit = SECOND * (bytes / (bytes_a_second - 17_000) + 5 - 15) as u32;
        assert_eq!(world.wait_for("an open port", limit, |_| is_open(follower)), Ok(()));
        let mut visitors = Visitors::new(&mut world, 20, SECOND);
        (0..150).for_each(|_| assert_eq!(visitors.step(&mut world), Ok([].into())));
    }
}

#[test]
fn partitions_of_four_seconds_one_second_apart_close_nothing() {
    for phase in 0..4 {
        let (mut world, leader) = cluster_of(2, Degradation::NarrowFollower, None);
        let follower = (leader + 1) % 3;
        world.run_for(SECOND / 7 * phase);
        let mut visitors = Visitors::new(&mut world, 20, 6 * SECOND);
        for tenth in 0..400 {
            match tenth % 50 {
                0 => world.cluster.cut_off(follower),
                40 => world.cluster.heal(),
                _ => {}
            }
            let mut signs = visitors.step(&mut world).expect("no violation");
            signs.remove(&(follower, Sign::Unready));
            assert_eq!(signs, [].into(), "phase {phase}, after {tenth} tenths of a second");
        }
    }
}

/// A follower with a blocked `pop` learns of a job four seconds late. Then its link stays full for `seconds`.
/// Returns what its worker gets, and whether the job is left for another member's client.
fn pop_at_late_member(pop: &str, seconds: usize, mistake: Option<Mistake>) -> (String, bool) {
    const BYTES_A_SECOND: usize = 20_000;
    let (mut world, leader) = cluster(Degradation::NarrowFollower, mistake);
    let (late, healthy) = ((leader + 1) % 3, (leader + 2) % 3);
    let worker = send(&mut world, late, pop);
    with_network(|network| network.defects.narrow([(leader, late)].into(), BYTES_A_SECOND));
    (0..4).for_each(|_| write(&mut world, leader, BYTES_A_SECOND));
    send(&mut world, leader, "RPUSH jobs first");
    (0..seconds).for_each(|_| write(&mut world, leader, BYTES_A_SECOND));
    world.run_for(12 * SECOND);
    let other = send(&mut world, healthy, "LPOP jobs");
    (world.replies(worker).concat(), world.replies(other) == ["$5\r\nfirst\r\n"])
}

#[test]
fn a_member_that_steps_aside_leaves_a_job_to_the_others() {
    assert_eq!(pop_at_late_member("BLPOP jobs 0", 20, None), ("closed".to_owned(), true));
    assert_eq!(pop_at_late_member("BLPOP jobs 0", 20, Some(Mistake::WakesWhileLate)), ("closed".to_owned(), false));
}

#[test]
fn a_deferred_pop_times_out() {
    assert_eq!(pop_at_late_member("BLPOP jobs 7", 20, None), ("*-1\r\nclosed".to_owned(), true));
}

#[test]
fn a_pop_does_not_time_out_beside_a_job_that_its_late_member_has_missed() {
    for tenths in 5..40 {
        let (mut world, leader) = cluster(Degradation::NarrowFollower, None);
        let late = (leader + 1) % 3;
        let worker = send(&mut world, late, "PING");
        world.cluster.cut_off(late);
        let producer = send(&mut world, leader, "RPUSH jobs first");
        assert_eq!(world.replies(producer), [":1\r\n"]);
        world.send(worker, "BLPOP jobs 0.1");
        world.run_for(SECOND / 10 * tenths);
        world.cluster.heal();
        world.run_for(3 * SECOND);
        assert_eq!(
            world.replies(worker)[1],
            "*2\r\n$4\r\njobs\r\n$5\r\nfirst\r\n",
            "after {tenths} tenths of a second"
        );
    }
}

/// A follower's link is three seconds behind for `lag_seconds`, and stays so. Then a job is pushed, and a pop with a timeout
/// comes to that follower, where an older one waits. Returns whether the job has been taken after `seconds`.
fn is_popped_over_slow_link(lag_seconds: usize, seconds: usize) -> bool {
    const BYTES_A_SECOND: usize = 20_000;
    let (mut world, leader) = cluster(Degradation::NarrowFollower, None);
    let late = (leader + 1) % 3;
    let keep_full = |world: &mut World, seconds| {
        for _ in 0..5 * seconds {
            write(world, leader, BYTES_A_SECOND / 5);
            world.run_for(SECOND / 6);
        }
    };
    send(&mut world, late, "BLPOP jobs 0");
    with_network(|network| network.defects.narrow([(leader, late)].into(), BYTES_A_SECOND));
    write(&mut world, leader, 3 * BYTES_A_SECOND);
    keep_full(&mut world, lag_seconds);
    send(&mut world, leader, "RPUSH jobs first");
    send(&mut world, late, "BLPOP jobs 60");
    keep_full(&mut world, seconds);
    let observer = send(&mut world, leader, "LLEN jobs");
    world.replies(observer) == [":0\r\n"]
}

#[test]
fn a_new_pop_with_a_timeout_takes_one_round_trip_over_a_slow_link() {
    assert!(is_popped_over_slow_link(3, 1));
    assert!(is_popped_over_slow_link(18, 1), "the member no longer defers pops");
}

#[test]
fn a_pop_that_finds_a_job_as_its_link_becomes_slow_does_not_wait_for_its_timeout() {
    assert!(is_popped_over_slow_link(0, 5));
}

#[test]
fn a_pop_whose_timeout_is_shorter_than_two_round_trips_takes_only_one() {
    for round_trip in [700, 1_200, 1_600].map(Duration::from_millis) {
        let (mut world, leader) = cluster(Degradation::NarrowFollower, None);
        let distant = (leader + 1) % 3;
        for tenths in 1..=10 {
            set_latency(leader, distant, round_trip * tenths / 10);
            world.run_for(SECOND / 2);
        }
        for _ in 0..5 {
            world.run_for(3 * SECOND + SECOND / 23);
            send(&mut world, leader, "RPUSH jobs first");
            let worker = send(&mut world, distant, "BLPOP jobs 1");
            world.run_for(round_trip);
            assert_eq!(world.replies(worker), ["*2\r\n$4\r\njobs\r\n$5\r\nfirst\r\n"], "{round_trip:?}");
        }
    }
}

#[test]
fn a_pop_that_has_made_way_is_deferred_once_its_list_has_been_empty() {
    let (mut world, leader) = cluster(Degradation::NarrowFollower, None);
    let late = (leader + 1) % 3;
    let older = send(&mut world, late, "BLPOP jobs 120");
    // The newer pop looks at the list between the push and the older one's pop.
    set_latency(late, leader, SECOND / 3);
    let newer = send(&mut world, late, "BLPOP jobs 120");
    send(&mut world, leader, "RPUSH jobs first");
    world.run_for(2 * SECOND);
    assert_eq!([older, newer].map(|it| world.replies(it).len()), [1, 0]);

    with_network(|network| network.speeds.clear());
    with_network(|network| network.defects.narrow([(leader, late)].into(), 20_000));
    (0..4).for_each(|_| write(&mut world, leader, 20_000));
    send(&mut world, leader, "RPUSH jobs second");
    (0..20).for_each(|_| write(&mut world, leader, 20_000));
    world.run_for(12 * SECOND);
    let other = send(&mut world, leader, "LPOP jobs");
    assert_eq!(world.replies(other), ["$6\r\nsecond\r\n"]);
}

#[test]
fn a_deferred_pop_gets_its_job_when_the_link_has_drained() {
    let job = "*2\r\n$4\r\njobs\r\n$5\r\nfirst\r\n".to_owned();
    assert_eq!(pop_at_late_member("BLPOP jobs 0", 2, None), (job, false));
}

/// Asks once for a transfer, a second after a write of `bytes`. Returns the reply.
fn transfer_behind_write(world: &mut World, leader: usize, successor: usize, bytes: usize) -> String {
    write(world, leader, bytes);
    world.run_for(SECOND);
    let operator = world.connect(leader);
    world.send(operator, &format!("LEASEKV.MEMBER TRANSFER {}", id(successor)));
    world.run_for(SECOND / 5);
    world.replies(operator).remove(0)
}

#[test]
fn writes_that_wait_for_slow_disks_force_no_transfer() {
    for bytes in [15 << 10, 120_000] {
        let (mut world, leader) = cluster(Degradation::NarrowLeader, None);
        (1..3).for_each(|step| world.cluster.set_sync((leader + step) % 3, 3 * SECOND));
        let reply = transfer_behind_write(&mut world, leader, (leader + 1) % 3, bytes);
        assert!(!reply.contains("backlog"), "{reply}");
    }
}

#[test]
fn a_backlog_begins_at_16_kib() {
    for (bytes, is_backlog) in [(15 << 10, false), (17 << 10, true)] {
        let (mut world, leader) = cluster(Degradation::NarrowLeader, None);
        with_network(|network| network.defects.narrow(routes_from(leader), 15_000));
        let reply = transfer_behind_write(&mut world, leader, (leader + 1) % 3, bytes);
        assert_eq!(reply.contains("backlog"), is_backlog, "{reply}");
    }
}

#[test]
fn a_leader_that_commits_its_backlog_hands_over_to_the_named_member() {
    for step in 1..3 {
        let (mut world, leader) = cluster(Degradation::NarrowLeader, None);
        let named = (leader + step) % 3;
        with_network(|network| network.defects.narrow(routes_from(leader), 100_000));
        let reply = transfer_behind_write(&mut world, leader, named, 120_000);
        assert!(reply.contains("backlog"), "{reply}");
        world.run_for(3 * SECOND);
        assert!(world.cluster.leader_term(named).is_some(), "{named} has not replaced {leader}");
    }
}

#[test]
fn a_leader_whose_followers_have_stopped_exits_at_once_unless_a_write_waits() {
    for has_write in [false, true] {
        let (mut world, leader) = cluster(Degradation::NarrowLeader, None);
        (1..3).for_each(|step| world.cluster.stop((leader + step) % 3, None));
        if has_write {
            world.run_for(SECOND / 10);
            write(&mut world, leader, 1);
        }
        world.cluster.stop(leader, None);
        world.run_for(SECOND / 2);
        assert_eq!(world.cluster.machines[leader].node().is_some(), has_write);
    }
}
