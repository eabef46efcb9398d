//! What subscriptions cost the links, and how their counts at other members survive faults.

use super::degradation::Degradation;
use super::scenarios::{cluster, send};
use super::{routes_from, routes_to};
use crate::simulation::SECOND;
use crate::simulation::clients::connection::words;
use crate::simulation::system::defects::Defects;
use crate::simulation::system::with_network;
use crate::simulation::world::World;

/// Subscribes to channels whose names have 1 kB each.
fn subscribe_to_many(world: &mut World, index: usize, count: usize) {
    let client = world.connect_standalone(index);
    world.send_all(client, &Vec::from_iter((0..count).map(|number| words(&format!("SUBSCRIBE {number:01000}")))));
    world.run_for(SECOND / 5);
}

/// The reply that has come within a fifth of a second.
fn ask(world: &mut World, index: usize, line: &str) -> String {
    let client = send(world, index, line);
    world.replies(client).concat()
}

#[test]
fn idle_channels_delay_no_write_and_hide_no_pattern() {
    let (mut world, leader) = cluster(Degradation::NarrowLeader, None);
    send(&mut world, leader, "PSUBSCRIBE n*");
    subscribe_to_many(&mut world, leader, 5_000);
    world.run_for(3 * SECOND);
    with_network(|network| network.defects.narrow(routes_from(leader), 1_000_000));
    for _ in 0..20 {
        assert_eq!(ask(&mut world, (leader + 1) % 3, "PUBSUB NUMPAT"), ":1\r\n");
        assert_eq!(ask(&mut world, leader, "SET key value"), "+OK\r\n");
        world.run_for(SECOND);
    }
}

#[test]
fn counts_are_right_after_a_partition_a_reset_and_a_restart() {
    let (mut world, leader) = cluster(Degradation::NarrowFollower, None);
    let follower = (leader + 1) % 3;
    let faults: [fn(&mut World, usize); 3] = [
        |world, index| world.cluster.cut_off(index),
        |world, index| world.cluster.break_connections(index),
        |world, index| world.cluster.stop(index, Some(SECOND)),
    ];
    for (fault, count) in faults.into_iter().zip(1..) {
        fault(&mut world, follower);
        send(&mut world, leader, &format!("PSUBSCRIBE {count}*"));
        world.run_for(4 * SECOND);
        world.cluster.heal();
        world.run_for(4 * SECOND);
        assert_eq!(ask(&mut world, follower, "PUBSUB NUMPAT"), format!(":{count}\r\n"));
    }
}

#[test]
fn counts_are_right_after_a_full_link_has_dropped_a_change() {
    let (mut world, leader) = cluster(Degradation::NarrowFollower, None);
    let (sender, receiver) = ((leader + 1) % 3, (leader + 2) % 3);
    world.cluster.limits.link_bytes = Some(50_000);
    world.cluster.stop(sender, Some(SECOND));
    world.run_for(5 * SECOND);
    with_network(|network| network.buffer_bytes = 128 << 10);
    with_network(|network| network.defects.narrow(routes_to(receiver), 200_000));
    subscribe_to_many(&mut world, sender, 500);
    send(&mut world, sender, "PSUBSCRIBE n*");
    with_network(|network| network.defects = Defects::default());
    world.run_for(3 * SECOND);
    assert_eq!(ask(&mut world, receiver, "PUBSUB NUMPAT"), ":1\r\n");
}
