//! Requests that wait for a leader with a majority.

use crate::simulation::SECOND;
use crate::simulation::clients::connection::words;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::{Plan, World};

#[test]
fn nothing_runs_behind_the_requests_that_a_closing_has_dropped() {
    for count in [10, 12] {
        let mut world = World::new(1, &Plan { has_faults: false, has_changes: true, ..Plan::default() });
        world.cluster.options.max_held_bytes = 100;
        world.settle_down();
        let leader = world.cluster.leader();
        let (client, followers) = (world.connect(leader), [(leader + 1) % 3, (leader + 2) % 3]);
        followers.into_iter().for_each(|index| world.cluster.crash(index));
        world.send(client, "APPEND key logged");
        world.run_for(SECOND);
        // The first of these cannot be refused before the logged write is answered.
        world.send_all(client, &vec![words("APPEND key held"); count]);
        world.run_for(SECOND / 10);
        assert_eq!(world.replies(client), ["closed"]);
        followers.into_iter().for_each(|index| world.cluster.start(index));
        world.run_for(2 * SECOND);
        let reader = world.connect(leader);
        world.send(reader, "GET key");
        world.await_replies(1);
        assert_eq!(world.replies(reader), ["$6\r\nlogged\r\n"]);
    }
}

#[test]
fn nothing_runs_behind_a_request_that_has_timed_out_after_its_connection_has_ended() {
    let mut world = World::new(1, &Plan { has_faults: false, has_changes: true, ..Plan::default() });
    // The first request must time out before the leader counts as cut off, and ends its sessions.
    world.cluster.options.leader_wait_timeout = SECOND;
    world.settle_down();
    let leader = world.cluster.leader();
    let [doubter, client] = [(); 2].map(|()| world.connect(leader));
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.into_iter().for_each(|index| world.cluster.crash(index));
    world.send(doubter, "INCR n");
    world.run_for(SECOND * 7 / 10);
    world.send(client, "APPEND key first");
    world.run_for(SECOND * 8 / 10);
    world.send(client, "APPEND key second");
    world.run_for(SECOND / 10);
    assert_eq!(world.cluster.member(leader).stats().held, 2);
    world.cluster.reset(client);
    world.run_for(SECOND / 5);
    followers.into_iter().for_each(|index| world.cluster.start(index));
    world.run_for(2 * SECOND);
    let leader = world.cluster.leader();
    let reader = world.connect(leader);
    world.send(reader, "GET key");
    world.run_for(SECOND);
    assert_eq!(world.replies(reader), ["$-1\r\n"]);
}

#[test]
fn a_request_that_is_held_behind_a_blocked_one_times_out_on_time() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let [worker, first, second, held] = [(); 4].map(|()| world.connect(leader));
    world.send(worker, "BLPOP jobs 0");
    world.run_for(SECOND / 10);
    (0..3).filter(|index| *index != leader).for_each(|index| world.cluster.crash(index));
    // The first two writes are in flight when the leader begins to doubt.
    for client in [first, second, held] {
        world.send(client, "INCR n");
        world.run_for(SECOND / 100);
    }
    world.run_for(world.cluster.options.leader_wait_timeout);
    assert!(world.replies(held).first().is_some_and(|it| it.starts_with("-CLUSTERDOWN")), "{:?}", world.replies(held));
}
