//! What the leader learns from its followers about their clients and their keys.

use std::time::Duration;

use super::set_round_trip;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::Cluster;
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};

/// Sends a pipeline, and returns the last reply as soon as all have come.
fn ask(world: &mut World, client: ConnectionId, lines: &[&str]) -> String {
    let (wanted, began) = (world.replies(client).len() + lines.len(), world.cluster.now);
    world.send_all(client, &Vec::from_iter(lines.iter().map(|line| words(line))));
    while world.replies(client).len() < wanted {
        world.run_for(Duration::from_micros(100));
        assert!(world.cluster.now < began + 30 * SECOND, "{lines:?}");
    }
    world.replies(client).pop().expect("it has come")
}

#[test]
fn after_a_wait_for_all_connected_followers_each_shows_the_write() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let followers = [1, 2].map(|step| (leader + step) % 3);
    let (writer, readers) = (world.connect(leader), followers.map(|it| world.connect(it)));
    readers.iter().for_each(|reader| drop(ask(&mut world, *reader, &["READONLY"])));
    set_round_trip(Duration::from_millis(20));
    for connected in [2, 1] {
        for number in 0..5 {
            let value = format!("{connected}{number}");
            let copies = ask(&mut world, writer, &[&format!("SET k {value}"), &format!("WAIT {connected} 0")]);
            assert_eq!(copies, format!(":{connected}\r\n"));
            for reader in &readers[..connected] {
                assert_eq!(ask(&mut world, *reader, &["GET k"]), format!("$2\r\n{value}\r\n"));
            }
        }
        world.cluster.crash(followers[connected - 1]);
        world.run_for(SECOND);
    }
}

#[test]
fn other_waits_take_no_further_round_trip() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let (direct, standalone) = (world.connect(leader), world.connect_standalone(leader));
    let round_trip = Duration::from_millis(40);
    set_round_trip(round_trip);
    world.run_for(SECOND);
    for (client, wait, trips) in
        [(direct, "WAIT 1 0", 1), (direct, "WAITAOF 0 2 0", 1), (standalone, "WAIT 2 0", 1), (direct, "WAIT 2 0", 2)]
    {
        let began = world.cluster.now;
        ask(&mut world, client, &["SET k v", wait]);
        assert_eq!((world.cluster.now - began).div_duration_f64(round_trip).round(), f64::from(trips), "{wait}");
    }
}

#[test]
fn subscribers_count_until_their_member_must_have_closed_them() {
    // Each fault comes with whether the subscriber's connection outlasts it.
    type Fault = fn(&mut Cluster, usize);
    let faults: [(Fault, bool); 4] = [
        (|cluster, index| cluster.freeze(index, 3_900 * SECOND / 1_000), true),
        (Cluster::break_connections, true),
        (Cluster::cut_off, false),
        (|cluster, index| cluster.freeze(index, 14 * SECOND), false),
    ];
    for (number, (fault, stays)) in faults.into_iter().enumerate() {
        let mut world = quiet_world(1, Plan::default());
        let leader = world.cluster.leader();
        let (subscriber, asker) = (world.connect_standalone((leader + 1) % 3), world.connect_standalone(leader));
        ask(&mut world, subscriber, &["SUBSCRIBE lock"]);
        world.run_for(SECOND);
        fault(&mut world.cluster, (leader + 1) % 3);
        let (began, mut is_counted) = (world.cluster.now, true);
        while world.cluster.now < began + 16 * SECOND {
            is_counted = ask(&mut world, asker, &["PUBSUB NUMSUB lock"]).ends_with(":1\r\n");
            let may_be_gone =
                world.cluster.connections[subscriber].has_ended || world.cluster.now > began + 10 * SECOND;
            assert!(is_counted || may_be_gone, "fault {number}, after {:?}", world.cluster.now - began);
            world.run_for(SECOND / 50);
        }
        assert_eq!((is_counted, !world.cluster.connections[subscriber].has_ended), (stays, stays), "fault {number}");
    }
}

#[test]
fn the_subscribers_of_a_member_whose_process_has_ended_count_no_longer() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let (subscriber, asker) = (world.connect_standalone((leader + 1) % 3), world.connect_standalone(leader));
    ask(&mut world, subscriber, &["SUBSCRIBE lock"]);
    world.run_for(SECOND);
    assert!(ask(&mut world, asker, &["PUBSUB NUMSUB lock"]).ends_with(":1\r\n"));
    world.cluster.crash((leader + 1) % 3);
    world.run_for(2 * SECOND);
    assert!(ask(&mut world, asker, &["PUBSUB NUMSUB lock"]).ends_with(":0\r\n"));
}

#[test]
fn the_leader_drops_a_followers_scripts_of_closed_connections_after_the_time_limit() {
    let mut world = quiet_world(1, Plan { has_deadlines: true, ticks_us: &[5_000], ..Plan::default() });
    let leader = world.cluster.leader();
    let follower = (leader + 1) % 3;
    with_network(|network| network.buffer_bytes = 4 << 20);
    let endless = vec![b"EVAL".to_vec(), b"while true do end".to_vec(), b"0".to_vec()];
    let [first, closed, open] = [(); 3].map(|()| world.connect_standalone(follower));
    world.send_all(first, std::slice::from_ref(&endless));
    world.run_for(SECOND / 20);
    world.send_all(closed, &[words("INCR before"), endless, words("INCR behind")]);
    world.send(open, "EVAL return(7) 0");
    world.run_for(SECOND / 20);
    world.cluster.half_close(closed);
    world.run_for(3 * SECOND);
    assert!(world.replies(first)[0].contains("time limit"));
    assert_eq!(world.replies(closed), [":1\r\n", "closed"]);
    assert_eq!(world.replies(open), [":7\r\n"]);
    assert_eq!(ask(&mut world, open, &["EXISTS behind"]), ":0\r\n");
}
