//! Single cases of a narrow link.

use super::sickness::Sickness;
use super::{Condition, routes_from};
use crate::member::forwarding::Mistake;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, request};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::id;
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};

/// Returns a cluster of three, and its leader.
fn cluster(sickness: Sickness, forwarding_mistake: Option<Mistake>) -> (World, usize) {
    let mut world = quiet_world(1, Plan { forwarding_mistake, ..Condition::Sick(sickness).plan(3, false) });
    world.run_for(SECOND);
    let leader = world.cluster.leader();
    (world, leader)
}

fn write(world: &mut World, index: usize, bytes: usize) {
    let client = world.connect_standalone(index);
    world.send_all(client, &[request(&["SET", "load", &"v".repeat(bytes)])]);
    world.run_for(SECOND / 20);
}

fn send(world: &mut World, index: usize, line: &str) -> ConnectionId {
    let client = world.connect_standalone(index);
    world.send(client, line);
    world.run_for(SECOND / 5);
    client
}

/// A follower with a blocked `pop` learns of a job four seconds late. Then its link stays full for `seconds`.
/// Returns what its worker gets, and whether the job is left for another member's client.
fn pop_at_late_member(pop: &str, seconds: usize, mistake: Option<Mistake>) -> (String, bool) {
    const BYTES_A_SECOND: usize = 20_000;
    let (mut world, leader) = cluster(Sickness::NarrowFollower, mistake);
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
        let (mut world, leader) = cluster(Sickness::NarrowLeader, None);
        (1..3).for_each(|step| world.cluster.set_sync((leader + step) % 3, 3 * SECOND));
        let reply = transfer_behind_write(&mut world, leader, (leader + 1) % 3, bytes);
        assert!(!reply.contains("backlog"), "{reply}");
    }
}

#[test]
fn a_backlog_begins_at_16_kib() {
    for (bytes, is_backlog) in [(15 << 10, false), (17 << 10, true)] {
        let (mut world, leader) = cluster(Sickness::NarrowLeader, None);
        with_network(|network| network.defects.narrow(routes_from(leader), 15_000));
        let reply = transfer_behind_write(&mut world, leader, (leader + 1) % 3, bytes);
        assert_eq!(reply.contains("backlog"), is_backlog, "{reply}");
    }
}

#[test]
fn a_leader_that_commits_its_backlog_hands_over_to_the_named_member() {
    for step in 1..3 {
        let (mut world, leader) = cluster(Sickness::NarrowLeader, None);
        let named = (leader + step) % 3;
        with_network(|network| network.defects.narrow(routes_from(leader), 100_000));
        let reply = transfer_behind_write(&mut world, leader, named, 120_000);
        assert!(reply.contains("backlog"), "{reply}");
        world.run_for(3 * SECOND);
        assert!(world.cluster.leader_term(named).is_some(), "{named} has not replaced {leader}");
    }
}
