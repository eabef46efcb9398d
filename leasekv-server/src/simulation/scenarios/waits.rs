//! Scenarios in which clients must neither wait nor be dropped without a reason.

use std::time::Duration;

use super::reads::time_of;
use crate::member::forwarding::Availability;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};

/// With its jitter, this is still longer than the longest lease.
const SLOW_SYNC: Duration = Duration::from_millis(450);

/// The number of entries in a member's log, without those that change the duration of the lease.
fn entries(world: &World, index: usize) -> usize {
    world.cluster.member(index).consensus().log().entries().filter(|(_, entry)| entry.command().is_some()).count()
}

fn slow_down(world: &mut World) {
    (0..world.cluster.machines.len()).for_each(|index| world.cluster.set_sync(index, SLOW_SYNC));
}

#[test]
fn a_read_takes_no_commit_if_no_lease_outlasts_a_sync() {
    for (members, has_quorum_reads) in [(1, true), (3, true), (1, false), (3, false)] {
        let mut world = quiet_world(1, Plan { members, has_quorum_reads, ..Plan::default() });
        slow_down(&mut world);
        for index in 0..members {
            world.run_for(SECOND / 2);
            let (client, leader) = (world.connect_standalone(index), world.cluster.leader());
            let before = entries(&world, leader);
            world.send(client, "GET key");
            let took = world.await_replies(index + 1);
            assert_eq!(world.replies(client), ["$-1\r\n"]);
            assert!(took < SLOW_SYNC / 10, "{took:?} at {index} of {members}");
            world.run_for(SECOND / 10);
            assert_eq!(entries(&world, leader), before);
        }
    }
}

#[test]
fn a_leader_that_never_has_a_lease_opens_its_port_and_rests_while_idle() {
    let mut world = quiet_world(1, Plan::default());
    (0..3).for_each(|index| world.cluster.crash(index));
    slow_down(&mut world);
    (0..3).for_each(|index| world.cluster.start(index));
    world.run_for(10 * SECOND);
    let before = entries(&world, 0);
    world.run_for(10 * SECOND);
    assert_eq!([0, 1, 2].map(|index| world.availability(index)), [Some(Availability::Open); 3]);
    let added = entries(&world, 0) - before;
    // Every five seconds, an entry shows that it still leads.
    assert!(added <= 2, "{added} entries in ten seconds");
}

#[test]
fn a_leader_that_is_cut_off_answers_no_read_by_an_earlier_entry() {
    let mut world = quiet_world(1, Plan { has_quorum_reads: false, ..Plan::default() });
    let leader = world.cluster.leader();
    // The followers' receipts for this write arrive, but the leader's own disk is slow, and its lease is long over.
    let (reader, writer) = (world.connect_standalone(leader), world.connect_standalone((leader + 1) % 3));
    let early = world.connect(leader);
    world.cluster.crash((leader + 2) % 3);
    world.run_for(SECOND / 2);
    world.cluster.set_sync(leader, SECOND * 7 / 4);
    world.send(early, "SET other 1");
    world.run_for(SECOND / 10);
    world.cluster.cut_off(leader);
    world.cluster.start((leader + 2) % 3);
    world.send(writer, "SET key new");
    world.await_replies(1);
    assert!(world.replies(early).is_empty());
    world.send(reader, "GET key");
    world.run_for(7 * SECOND);
    assert_eq!([&world.replies(writer)[0], &world.replies(early)[0]], ["+OK\r\n"; 2]);
    assert!(world.replies(reader).iter().all(|reply| reply == "closed"), "{:?}", world.replies(reader));
}

#[test]
fn the_only_voter_answers_what_it_has_read_and_ends() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    world.cluster.set_sync(0, SECOND / 20);
    let clients: Vec<ConnectionId> = (0..8).flat_map(|_| [world.connect(0), world.connect_standalone(0)]).collect();
    for (client, line) in clients.iter().zip(["INCR n", "INCR n", "EVAL return(1) 0"].iter().cycle()) {
        world.send(*client, line);
    }
    world.run_for(SECOND / 100);
    world.cluster.stop(0, None);
    world.run_for(SECOND / 2);
    assert!(world.cluster.machines[0].process.is_none());
    assert!(clients.iter().all(|it| matches!(&world.replies(*it)[..], [reply, _closed] if reply.starts_with(':'))));
}

#[test]
fn the_only_voter_answers_paused_reads_before_it_ends() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    world.cluster.set_sync(0, SECOND / 20);
    let (writer, client) = (world.connect(0), world.connect(0));
    world.send(writer, "SETRANGE k 1048576 v");
    world.run_for(SECOND / 100);
    // The reads are admitted while the key is still missing, and run when it is long.
    world.send_all(client, &[vec![words("INCR n")], vec![words("GET k"); 30]].concat());
    world.run_for(SECOND / 100);
    world.cluster.stop(0, None);
    world.run_for(3 * SECOND);
    assert!(world.cluster.machines[0].process.is_none());
    assert_eq!(world.replies(client).iter().filter(|reply| reply.len() > 1 << 20).count(), 30);
}

#[test]
fn expensive_reads_that_take_long_together_are_all_answered() {
    let mut world = quiet_world(1, Plan { members: 1, ticks_us: &[250_000], ..Plan::default() });
    world.run_for(SECOND);
    let clients: Vec<ConnectionId> = (0..40).map(|_| world.connect_standalone(0)).collect();
    clients.iter().for_each(|client| world.send(*client, "KEYS *"));
    assert!(world.await_replies(40) > 15 * SECOND);
    assert!(clients.iter().all(|client| world.replies(*client) == ["*0\r\n"]));
}

#[test]
fn a_restarted_member_refuses_clients_until_it_has_caught_up() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let (client, follower) = (world.connect(leader), (leader + 1) % 3);
    world.cluster.crash(follower);
    (0..40).for_each(|number| world.send(client, &format!("SET key{number} {}", "v".repeat(4_000))));
    world.await_replies(40);
    world.cluster.limit_bandwidth(20_000);
    world.cluster.start(follower);
    let (began, written) = (world.cluster.now, world.cluster.applied(leader));
    let waited = world.wait_for("the port", 30 * SECOND, |it| it.availability(follower) != Some(Availability::Closed));
    assert_eq!((waited, world.availability(follower)), (Ok(()), Some(Availability::Open)));
    assert!(world.cluster.applied(follower) >= written && world.cluster.now > began + 5 * SECOND);
}

#[test]
fn workers_at_different_members_get_jobs_in_the_order_of_their_arrival() {
    let mut world = quiet_world(2, Plan::default());
    let workers: Vec<ConnectionId> = (0..12).map(|number| world.connect_standalone(number % 3)).collect();
    // A worker's age is its member's applied index, and a member without clients hears of commits only with heartbeats.
    let greeters = [0, 1, 2].map(|index| world.connect_standalone(index));
    greeters.into_iter().for_each(|greeter| world.send(greeter, "PING"));
    world.await_replies(3);
    // It waits for another type, and must not hold up those behind it.
    let leader = world.cluster.leader();
    let stranger = world.connect(leader);
    world.send(stranger, "BZPOPMIN jobs 0");
    for worker in &workers {
        world.send(*worker, "BLPOP urgent jobs 0");
        world.run_for(SECOND / 50);
    }
    let (producer, mut served) = (world.connect_standalone(0), 0);
    for jobs in ["a", "b", "c d e f", "g", "h i j k l"] {
        world.send(producer, &format!("RPUSH jobs {jobs}"));
        world.run_for(SECOND / 2);
        served += jobs.split(' ').count();
        let have_job: Vec<bool> = workers.iter().map(|it| !world.replies(*it).is_empty()).collect();
        assert_eq!(have_job, Vec::from_iter((0..12).map(|number| number < served)), "after {jobs}");
    }
}

#[test]
fn one_job_wakes_only_the_oldest_of_the_workers_with_two_keys() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let follower = (leader + 1) % 3;
    // If both of the leader's workers were woken, the one at the cluster port would be quicker.
    let workers = [world.connect_standalone(follower), world.connect_standalone(leader), world.connect(leader)];
    for worker in workers {
        world.send(worker, "BLPOP urgent jobs 0");
        world.run_for(SECOND / 50);
    }
    // The frozen member's claim runs out on both keys at once.
    world.cluster.freeze(follower, 2 * SECOND);
    let producer = world.connect(leader);
    world.send(producer, "RPUSH jobs a");
    world.run_for(SECOND / 2);
    assert_eq!(workers.map(|it| world.replies(it).len()), [0, 1, 0]);
}

#[test]
fn reads_of_a_consumer_group_without_block_outlast_a_failover() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let client = world.connect_standalone((leader + 1) % 3);
    world.send(client, "XGROUP CREATE events all 0 MKSTREAM");
    (1..=5).for_each(|number| world.send(client, &format!("XADD events {number}-0 job x")));
    world.await_replies(6);
    world.cluster.crash(leader);
    world.run_for(SECOND / 500);
    (0..6).for_each(|_| world.send(client, "XREADGROUP GROUP all me COUNT 1 STREAMS events >"));
    world.await_replies(12);
    let replies = world.replies(client).split_off(6);
    assert!((1..=5).all(|number| replies[number - 1].contains(&format!("{number}-0"))), "{replies:?}");
    assert_eq!(replies[5], "*-1\r\n");
}

#[test]
fn a_transaction_at_a_follower_counts_the_subscription_before_it() {
    for seed in 0..30 {
        let mut world = quiet_world(seed, Plan::default());
        let follower = (world.cluster.leader() + 1) % 3;
        let client = world.connect_standalone(follower);
        // The leader may then take a turn between two messages.
        with_network(|network| network.split_probability = 0.9);
        world.send_all(client, &["HELLO 3", "SUBSCRIBE news", "MULTI", "PUBLISH news x", "EXEC"].map(words));
        world.await_replies(5);
        assert_eq!(world.replies(client)[4], "*1\r\n:1\r\n", "seed {seed}");
    }
}

#[test]
fn writes_in_flight_count_against_the_limit_for_memory() {
    const VALUE_BYTES: usize = 10_000;
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    let limit = world.cluster.member(0).keyspace().used_memory() + 5 * VALUE_BYTES;
    world.cluster.with_node(0, |node| node.member.max_memory = Some(limit)).expect("it is idle");
    world.cluster.set_sync(0, SECOND / 10);
    let client = world.connect(0);
    // Each pipeline fits by itself, and the second arrives before the first is applied.
    for pipeline in 0..2 {
        let set = |number| words(&format!("SET {pipeline}:{number} {}", "v".repeat(VALUE_BYTES)));
        world.send_all(client, &Vec::from_iter((0..4).map(set)));
        world.run_for(SECOND / 50);
    }
    world.await_replies(8);
    assert!(world.replies(client)[7].starts_with("-OOM"), "{:?}", world.replies(client));
    assert!(world.cluster.member(0).keyspace().used_memory() < limit + 2 * VALUE_BYTES);
}

#[test]
fn the_watches_of_clients_that_have_left_displace_no_others() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    let watch = |name: usize| format!("WATCH{}", String::from_iter((0..5_000).map(|key| format!(" {name}:{key}"))));
    let client = world.connect(0);
    world.send(client, &watch(0));
    // Together they watch more keys than a database has room for.
    for name in 1..30 {
        let other = if name % 2 == 0 { world.connect(0) } else { world.connect_standalone(0) };
        world.send(other, &watch(name));
        world.run_for(SECOND / 20);
        assert_eq!(world.replies(other), ["+OK\r\n"]);
        world.cluster.close(other);
    }
    world.send_all(client, &["MULTI", "INCR n", "EXEC"].map(words));
    world.run_for(SECOND / 20);
    assert_eq!(world.replies(client).last().map(String::as_str), Some("*1\r\n:1\r\n"));
}

#[test]
fn a_follower_redirects_all_of_a_pipeline_that_lasts_for_seconds() {
    let mut world = quiet_world(1, Plan::default());
    let follower = (world.cluster.leader() + 1) % 3;
    let client = world.connect(follower);
    for _ in 0..10 {
        world.send_all(client, &vec![words("INCR a"); 10_000]);
        world.run_for(SECOND / 2);
    }
    world.await_replies(100_000);
    let replies = world.replies(client);
    assert!(replies[0].starts_with("-MOVED 15495 "), "{}", replies[0]);
    assert_eq!(replies.iter().find(|it| **it != replies[0]), None);
}

/// A request of one consumer group examines only that group's blocked clients. That must not outlast the request.
#[test]
fn a_push_wakes_all_its_clients_whatever_another_consumer_group_has_just_done() {
    let mut world = quiet_world(1, Plan::default());
    let producer = world.connect_standalone(0);
    let lines = ["XGROUP CREATE events own $ MKSTREAM", "XGROUP CREATE events other $", "XADD events 1-1 job 1"];
    time_of(&mut world, producer, &lines, 3);
    time_of(&mut world, producer, &["XGROUP SETID events own $"], 1);
    for line in [
        "XREADGROUP GROUP other worker STREAMS events >",
        "XGROUP CREATE events other $",
        "XGROUP SETID events none 0",
        "XGROUP CREATECONSUMER events other new",
        "XGROUP DELCONSUMER events none new",
        "XACK events other invalid",
        "XACK events other 1-1",
        "XAUTOCLAIM events other new 0 0",
        "XGROUP DESTROY events other",
    ] {
        for (member, take) in (0..3).flat_map(|member| {
            ["XREADGROUP GROUP own worker BLOCK 0 STREAMS events >", "XREAD BLOCK 0 STREAMS events $"]
                .map(|take| (member, take))
        }) {
            let waiter = world.connect_standalone(member);
            world.send(waiter, take);
            world.run_for(SECOND / 20);
            time_of(&mut world, producer, &[line, "XADD events * job 2"], 2);
            world.run_for(SECOND / 20);
            assert!(world.replies(waiter).concat().contains("job"), "{take} at {member}, after {line}");
            time_of(&mut world, producer, &["XGROUP SETID events own $"], 1);
        }
    }
}
