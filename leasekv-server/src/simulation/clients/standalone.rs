//! Runs in which most clients use the standalone port of any member, with the requests that only they send.

use std::collections::BTreeSet;

use rand::RngExt;

use super::connection::{ConnectionId, Port, request};
use super::{Client, PendingRequest};
use crate::member::forwarding::Availability;
use crate::redis::Keyspace;
use crate::simulation::SECOND;
use crate::simulation::cluster::Cluster;
use crate::simulation::judge::read;
use crate::simulation::scenarios::calm_world_of;
use crate::simulation::world::{Plan, World};

/// The list to which clients push, and from which they pop with `BLMOVE`.
const QUEUE: &str = "queue";

/// A request that only standalone clients send.
#[derive(Clone, Debug)]
pub(crate) enum Expected {
    /// A read or a write of a counter that only this connection uses. It must have this value afterwards.
    Count(u32),
    Enqueue(String),
    /// A move to this list, which no other request uses.
    Dequeue(String),
}

/// What a standalone client has done.
#[derive(Default)]
pub(crate) struct Doings {
    /// The value of the present connection's counter.
    pub(crate) count: u32,
    enqueued: Vec<String>,
    dequeued: Vec<String>,
    /// The destinations of the pops whose connection was lost.
    pub(crate) lost_pops: Vec<String>,
}

/// Adds further requests to the end of a standalone client's pipeline.
pub(crate) fn add_requests(client: &mut Client, cluster: &mut Cluster, id: ConnectionId) {
    let connection = &cluster.connections[id];
    if connection.port != Port::Standalone {
        return;
    }
    let (counter, mut all) = (format!("count{}", id.0), Vec::new());
    for _ in 0..cluster.rng.random_range(0..4) {
        let (is_write, words): (_, &[&str]) = match cluster.rng.random_range(0..6) {
            0 => (true, &["EVAL", "return redis.call('INCR', KEYS[1])", "1", &counter]),
            1 => (false, &["EVAL_RO", "return redis.call('GET', KEYS[1])", "1", &counter]),
            2 | 3 => (true, &["INCR", &counter]),
            _ => (false, &["GET", &counter]),
        };
        client.doings.count += u32::from(is_write);
        all.push((request(words), Expected::Count(client.doings.count)));
    }
    match cluster.rng.random_range(0..8) {
        0 => {
            let list = client.unique_string();
            all.push((request(&["BLMOVE", QUEUE, &list, "LEFT", "LEFT", "0.3"]), Expected::Dequeue(list)));
        }
        1 => {
            let element = client.unique_string();
            all.push((request(&["RPUSH", QUEUE, &element]), Expected::Enqueue(element)));
        }
        _ => {}
    }
    all.into_iter().for_each(|(request, expected)| client.add(request, PendingRequest::Standalone(expected)));
}

impl Doings {
    pub(crate) fn check_reply(&mut self, expected: &Expected, reply: &[u8]) -> Result<(), String> {
        let text = String::from_utf8_lossy(reply);
        let last = text.lines().last().unwrap_or_default().trim_start_matches(':');
        match expected {
            Expected::Count(count) if last == count.to_string() || *count == 0 && last == "$-1" => {}
            Expected::Count(count) => return Err(format!("a connection's counter is {text:?} instead of {count}")),
            Expected::Enqueue(element) => self.enqueued.push(element.clone()),
            Expected::Dequeue(_) if last == "*-1" => {}
            Expected::Dequeue(_) => self.dequeued.push(last.to_owned()),
        }
        Ok(())
    }
}

/// Checks that each element of the queue was delivered at most once, or is in the destination of a pop that has lost its client.
pub(crate) fn check_queue(clients: &[Client], keyspace: &Keyspace) -> Result<(), String> {
    let all = || clients.iter().map(|client| &client.doings);
    let lists = all().flat_map(|it| &it.lost_pops).map(String::as_str).chain([QUEUE]);
    let replies = lists.map(|list| String::from_utf8(read(keyspace, 0, &request(&["LRANGE", list, "0", "-1"]))));
    let replies: Vec<String> = replies.map(|it| it.expect("a text")).collect();
    let left = replies.iter().flat_map(|it| it.lines().skip(2).step_by(2));
    let mut seen = BTreeSet::new();
    for element in all().flat_map(|it| &it.dequeued).map(String::as_str).chain(left) {
        if !seen.insert(element) {
            return Err(format!("{element} has been in the queue twice"));
        }
    }
    let missing: Vec<&String> = all().flat_map(|it| &it.enqueued).filter(|it| !seen.contains(it.as_str())).collect();
    match missing.is_empty() {
        true => Ok(()),
        false => Err(format!("{missing:?} were popped, but not delivered")),
    }
}

fn calm_world(seed: u64) -> World {
    let plan = Plan { has_standalone: true, has_changes: true, keeps_log: true, ..Plan::default() };
    let mut world = calm_world_of(seed, plan);
    world.run_for(SECOND);
    world
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_leader_that_is_frozen_for_long_closes_its_clients_and_no_other_member_does() {
    for seed in 0..3 {
        let mut world = calm_world(seed);
        let leader = world.cluster.leader();
        let idle = [0, 1, 2].map(|step| world.connect_standalone((leader + step) % 3));
        world.cluster.freeze(leader, 12 * SECOND);
        world.run_for(14 * SECOND);
        assert_eq!(idle.map(|id| world.cluster.connections[id].has_ended), [true, false, false]);
        assert!(world.clients.all.iter().all(|client| client.served_at > world.cluster.now - SECOND));
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_member_that_is_cut_off_closes_its_port_and_opens_it_again() {
    let mut world = calm_world(1);
    let leader = world.cluster.leader();
    for index in [(leader + 1) % 3, leader] {
        world.cluster.cut_off(index);
        world.run_for(4 * SECOND);
        assert_eq!(world.availability(index), Some(Availability::Open));
        world.run_for(5 * SECOND);
        assert_eq!(world.availability(index), Some(Availability::Closed));
        world.cluster.heal();
        world.run_for(3 * SECOND);
        assert_eq!(world.availability(index), Some(Availability::Open));
    }
}
