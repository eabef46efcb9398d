//! Scenarios in which the clients of one member queue slow scripts, most of which run until the time limit.

use std::time::Duration;

use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, request};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::link_faults;
use crate::simulation::world::{Plan, World};

const TIME_LIMIT: Duration = Duration::from_millis(500);
/// One time limit, and the commits around it.
const ONE_SCRIPT: Duration = Duration::from_millis(800);
const SCRIPTS: usize = 20;

/// Returns a cluster with [`TIME_LIMIT`], its leader and its followers.
fn world(seed: u64) -> (World, [usize; 3]) {
    let mut world = quiet_world(seed, Plan { has_scripts: true, ticks_us: &[5_000], ..Plan::default() });
    let leader = world.cluster.leader();
    assert_eq!(world.cluster.settings(leader).max_request_time, TIME_LIMIT);
    (world, [leader, (leader + 1) % 3, (leader + 2) % 3])
}

/// Lets new clients send an endless script each, and runs until the leader is busy with the first ones.
fn send_scripts(world: &mut World, connect: impl Fn(&mut World) -> ConnectionId) -> Vec<ConnectionId> {
    let clients: Vec<ConnectionId> = (0..SCRIPTS).map(|_| connect(world)).collect();
    clients.iter().for_each(|client| world.send_all(*client, &[request(&["EVAL", "while true do end", "0"])]));
    world.run_for(TIME_LIMIT * 3 / 2);
    clients
}

/// Sends a request, and returns how long its reply takes.
fn wait(world: &mut World, client: ConnectionId, line: &str) -> Duration {
    let (began, replies) = (world.cluster.now, world.replies(client).len());
    world.send(client, line);
    assert_eq!(world.wait_for("the reply", 60 * SECOND, |it| it.replies(client).len() > replies), Ok(()));
    assert!(!world.replies(client)[replies].starts_with(['-', 'c']), "{:?}", world.replies(client));
    world.cluster.now - began
}

/// The longest input that waits at the member of a new `client`.
fn most_buffered(world: &mut World, client: ConnectionId) -> usize {
    wait(world, client, "CLIENT LIST");
    let list = world.replies(client).remove(0);
    list.split(' ').filter_map(|field| field.strip_prefix("qbuf=")?.parse().ok()).max().expect("it lists itself")
}

#[test]
fn a_request_waits_for_one_script_of_the_clients_at_other_members_or_ports() {
    let connect = |world: &mut World, members: [usize; 3], place: usize| match members.get(place) {
        Some(member) => world.connect_standalone(*member),
        None => world.connect(members[0]),
    };
    for crowded in [&[0][..], &[1], &[3], &[1, 3], &[0, 1, 3]] {
        let (mut world, members) = world(1);
        let places = (0..4).filter(|place| !crowded.contains(place));
        let others: Vec<ConnectionId> = places.map(|place| connect(&mut world, members, place)).collect();
        let crowds: Vec<Vec<ConnectionId>> =
            crowded.iter().map(|place| send_scripts(&mut world, |it| connect(it, members, *place))).collect();
        world.run_for(2 * TIME_LIMIT);
        for (client, line) in
            others.iter().flat_map(|it| ["SET key 1", "GET key", "EVAL return(1) 0"].map(|line| (*it, line)))
        {
            let took = wait(&mut world, client, line);
            assert!(took < ONE_SCRIPT, "{line} takes {took:?} beside crowds at {crowded:?}");
        }
        // The crowds take turns, too.
        let answered = |world: &World, crowd: &[ConnectionId]| crowd.iter().flat_map(|it| world.replies(*it)).count();
        let before: Vec<usize> = crowds.iter().map(|crowd| answered(&world, crowd)).collect();
        world.run_for(7 * TIME_LIMIT);
        for (crowd, before) in crowds.iter().zip(before) {
            assert!((before + 1..SCRIPTS).contains(&answered(&world, crowd)), "crowds at {crowded:?}");
        }
    }
}

#[test]
fn a_pipeline_of_slow_requests_lets_other_connections_take_turns_and_runs_to_its_end() {
    const COUNT: usize = 300;
    let slow = |name: &str, call: &str| request(&[name, &format!("for i = 1, 5000 do end return {call}"), "0"]);
    let write = slow("EVAL", "redis.call('INCR', 'n')");
    for (place, leaves, request) in [
        (0, false, &write),
        (1, false, &write),
        (1, true, &write),
        (3, true, &write),
        (3, false, &slow("EVAL_RO", "1")),
    ] {
        let (mut world, members) = world(1);
        let [hog, other] = [(); 2].map(|()| match members.get(place) {
            Some(member) => world.connect_standalone(*member),
            None => world.connect(members[0]),
        });
        world.send_all(hog, &vec![request.clone(); COUNT]);
        world.run_for(SECOND / 100);
        if leaves {
            world.cluster.close(hog);
        }
        // The first 32 requests are sent before their cost is known.
        let waits = [(); 6].map(|()| wait(&mut world, other, "SET key 1"));
        assert!(waits[0] < 4 * SECOND && waits[1..].iter().all(|it| *it < SECOND / 2), "{place}: {waits:?}");
        assert!(world.replies(hog).len() < COUNT / 2);
        world.run_for(40 * SECOND);
        wait(&mut world, other, "INCRBY n 0");
        let count = if request == &write { COUNT } else { 0 };
        assert_eq!(world.replies(other).last(), Some(&format!(":{count}\r\n")), "{place}, {leaves}");
    }
}

#[test]
fn a_pipeline_that_waits_for_its_turn_is_read_so_that_a_reset_cannot_drop_it() {
    let (mut world, [_, origin, _]) = world(1);
    let [hog, other] = [(); 2].map(|()| world.connect_standalone(origin));
    let slow = request(&["EVAL", "for i = 1, 5000 do end", "0", &"x".repeat(2_000)]);
    world.send_all(hog, &vec![slow; 500]);
    world.run_for(SECOND);
    let buffered = most_buffered(&mut world, other);
    assert!(buffered > 400 * 2_000 && world.replies(hog).len() < 100, "{buffered}");
}

#[test]
fn pipelines_that_wait_for_their_turn_leave_half_of_the_budget_for_requests_to_others() {
    let mut world =
        World::new(1, &Plan { has_scripts: true, ticks_us: &[5_000], has_faults: false, ..Plan::default() });
    // Requests get half of this.
    world.cluster.limits.buffer_bytes = Some(8 << 20);
    world.settle_down();
    let [hog, other] = [(); 2].map(|()| world.connect_standalone(0));
    let slow = request(&["EVAL", "for i = 1, 5000 do end", "0", &"x".repeat(2_000)]);
    world.send_all(hog, &vec![slow; 2_500]);
    world.run_for(3 * SECOND);
    let buffered = most_buffered(&mut world, other);
    assert!((1 << 20..=2 << 20).contains(&buffered), "{buffered}");
}

#[test]
fn a_script_that_changes_nothing_does_not_wait_for_all_slow_reads_of_its_member() {
    for place in 0..2 {
        let (mut world, members) = world(1);
        let client = world.connect_standalone(members[place]);
        wait(&mut world, client, "EVAL return(1) 0");
        for _ in 0..SCRIPTS {
            let reader = world.connect_standalone(members[place]);
            world.send_all(reader, &[request(&["EVAL_RO", "while true do end", "0"])]);
        }
        world.run_for(TIME_LIMIT / 2);
        let took = wait(&mut world, client, "EVAL return(1) 0");
        assert!(took < 6 * ONE_SCRIPT, "{place}: {took:?}");
    }
}

/// Together they take longer than a request may wait for a commit, and no entry is applied meanwhile.
#[test]
fn slow_reads_that_wait_for_each_other_are_all_answered() {
    for place in 0..2 {
        let plan = Plan { has_scripts: true, ticks_us: &[5_000], has_faults: false, ..Plan::default() };
        let mut world = World::new(1, &plan);
        world.cluster.options.commit_timeout = 2 * SECOND;
        world.settle_down();
        let member = (world.cluster.leader() + place) % 3;
        let readers = [(); 200].map(|()| world.connect_standalone(member));
        let slow = request(&["EVAL_RO", "for i = 1, 5000 do end return 1", "0"]);
        readers.iter().for_each(|it| world.send_all(*it, std::slice::from_ref(&slow)));
        let took = world.await_replies(200);
        assert!(took > 4 * SECOND, "{took:?}");
        assert!(readers.iter().all(|it| world.replies(*it) == [":1\r\n"]), "{place}");
    }
}

#[test]
fn the_scripts_of_a_member_that_has_ended_are_dropped() {
    for restarts in [false, true] {
        let (mut world, [_, origin, other]) = world(1);
        let client = world.connect_standalone(other);
        send_scripts(&mut world, |it| it.connect_standalone(origin));
        world.cluster.crash(origin);
        if restarts {
            world.cluster.start(origin);
        }
        assert!(wait(&mut world, client, "SET key 1") < ONE_SCRIPT);
        world.run_for(4 * SECOND);
        let work = world.cluster.disturbance.work;
        world.run_for(2 * SECOND);
        assert!(world.cluster.disturbance.work - work < TIME_LIMIT);
    }
}

#[test]
fn an_origin_whose_link_is_reset_sends_its_requests_again_once_and_in_order() {
    for seed in 0..4 {
        let (mut world, [leader, origin, _]) = world(seed);
        let (client, leaving) = (world.connect_standalone(origin), world.connect_standalone(origin));
        let crowd = send_scripts(&mut world, |it| it.connect_standalone(origin));
        world.send(leaving, "APPEND left once");
        for digit in 0..5 {
            world.send(client, &format!("APPEND digits {digit}"));
            world.run_for(2 * TIME_LIMIT);
            world.cluster.close(leaving);
            link_faults::reset(&mut world.cluster, origin, leader);
            world.run_for(TIME_LIMIT);
        }
        world.send(client, "MGET digits left");
        world.await_replies(SCRIPTS + 6);
        assert_eq!(world.replies(client)[5], "*2\r\n$5\r\n01234\r\n$4\r\nonce\r\n", "seed {seed}");
        assert!(crowd.iter().all(|it| matches!(&world.replies(*it)[..], [reply] if reply.starts_with('-'))));
    }
}
