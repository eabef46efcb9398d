//! Checks that four times the clients or elements cost about four times the work. Each scenario is played at two sizes,
//! and the allocations of the whole cluster stand for its work.

use std::ops::Range;

use rand::RngExt;

use crate::simulation::clients::connection::ConnectionId;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::{Plan, World};
use crate::simulation::{SECOND, seeds_from_env};

/// The smaller size.
const SIZE: usize = 32;
/// How much the allocations may grow with four times the size.
const MAX_GROWTH: f64 = 6.0;

/// A kind of job queue. In the requests, `#` stands for a number.
struct Queue {
    take: &'static str,
    add: &'static str,
}

const MOVES: Queue = Queue { take: "BLMOVE jobs work# LEFT RIGHT 0", add: "RPUSH jobs #" };
const QUEUES: [Queue; 4] = [
    MOVES,
    Queue { take: "BLPOP own# jobs 0", add: "RPUSH jobs #" },
    Queue { take: "BZPOPMIN jobs 1000#", add: "ZADD jobs # #" },
    Queue { take: "XREADGROUP GROUP all worker# COUNT 1 BLOCK 0 STREAMS events >", add: "XADD events * job #" },
];

type Scenario = fn(&mut World, &Queue, usize);

const SCENARIOS: [(&str, Scenario); 6] = [
    ("single jobs", single_jobs),
    ("a burst of jobs", burst_of_jobs),
    ("jobs beside a frozen member", jobs_beside_a_frozen_member),
    ("workers that leave", workers_that_leave),
    ("many clients", many_clients),
    ("a pipeline across a failover", pipeline_across_a_failover),
];

fn numbered(line: &str, number: usize) -> String {
    line.replace('#', &number.to_string())
}

/// Lets `count` workers block at `members` in turn, and returns them with a producer. Two replies have come by then.
fn start_workers(
    world: &mut World,
    queue: &Queue,
    count: usize,
    members: &[usize],
) -> (Vec<ConnectionId>, ConnectionId) {
    let leader = world.cluster.leader();
    let producer = world.connect_standalone(leader);
    world.send(producer, "DEL jobs");
    world.send(producer, "XGROUP CREATE events all $ MKSTREAM");
    world.await_replies(2);
    let start = |number: usize| {
        let worker = world.connect_standalone(members[number % members.len()]);
        world.send(worker, &numbered(queue.take, number));
        world.run_for(SECOND / 1_000);
        worker
    };
    let workers = (0..count).map(start).collect();
    world.run_for(SECOND / 50);
    (workers, producer)
}

/// Adds jobs, each when a worker has got the one before it.
fn add_single_jobs(world: &mut World, queue: &Queue, producer: ConnectionId, count: usize) {
    for job in 1..=count {
        world.send(producer, &numbered(queue.add, job));
        world.await_replies(2 + 2 * job);
    }
}

fn single_jobs(world: &mut World, queue: &Queue, size: usize) {
    let (_, producer) = start_workers(world, queue, size, &[0, 1, 2]);
    add_single_jobs(world, queue, producer, size / 2);
}

fn burst_of_jobs(world: &mut World, queue: &Queue, size: usize) {
    let (_, producer) = start_workers(world, queue, 2 * size, &[0, 1, 2]);
    (0..size).for_each(|job| world.send(producer, &numbered(queue.add, job)));
    world.await_replies(2 + 2 * size);
}

fn jobs_beside_a_frozen_member(world: &mut World, queue: &Queue, size: usize) {
    let (_, producer) = start_workers(world, queue, size, &[0, 1, 2]);
    let began = world.cluster.now;
    world.cluster.freeze((world.cluster.connections[producer].member + 1) % 3, 60 * SECOND);
    add_single_jobs(world, queue, producer, size / 2);
    assert!(world.cluster.now < began + SECOND, "jobs are left for the frozen member again and again");
}

fn workers_that_leave(world: &mut World, queue: &Queue, size: usize) {
    for worker in start_workers(world, queue, size, &[0, 1, 2]).0 {
        world.cluster.close(worker);
        world.run_for(SECOND / 1_000);
    }
}

const MIXED: [&str; 4] = ["INCR n#", "GET n#", "EVAL return(redis.call('INCR','n')) 0", "SET k# v PX 100000"];

fn many_clients(world: &mut World, _: &Queue, size: usize) {
    for number in 0..4 * size {
        let client = world.connect_standalone(number % 3);
        world.send(client, &numbered(MIXED[number % MIXED.len()], number));
    }
    world.await_replies(4 * size);
}

fn pipeline_across_a_failover(world: &mut World, _: &Queue, size: usize) {
    let leader = world.cluster.leader();
    let client = world.connect_standalone((leader + 1) % 3);
    (0..8 * size).for_each(|number| world.send(client, &numbered(MIXED[number % MIXED.len()], number)));
    world.cluster.crash(leader);
    world.await_replies(8 * size);
}

/// The number of the allocations that `play` causes in a cluster of three.
fn allocations(seed: u64, play: impl FnOnce(&mut World)) -> f64 {
    let mut world = quiet_world(seed, Plan::default());
    for index in 0..3 {
        let sync = SECOND / world.cluster.rng.random_range(1_000..4_000);
        world.cluster.set_sync(index, sync);
    }
    allocation_counter::measure(|| play(&mut world)).count_total as f64
}

/// Plays one scenario for each seed. Any 24 consecutive seeds have each scenario with each kind of queue.
fn assert_proportional(seeds: Range<u64>) {
    let mut broken = Vec::new();
    for seed in seeds {
        let (name, scenario) = SCENARIOS[seed as usize % SCENARIOS.len()];
        let queue = &QUEUES[seed as usize / SCENARIOS.len() % QUEUES.len()];
        let [small, large] = [SIZE, 4 * SIZE].map(|size| allocations(seed, |world| scenario(world, queue, size)));
        let result = format!("seed {seed}, {name}, {}: {small} and {large} allocations", queue.take);
        println!("{result}, {:.1} times", large / small);
        broken.extend((large > MAX_GROWTH * small).then_some(result));
    }
    assert!(broken.is_empty(), "{} broken\n{}", broken.len(), broken.join("\n"));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn four_times_the_size_costs_about_four_times_the_work() {
    assert_proportional(0..24);
}

/// Plays 10,000 seeds, or `SEEDS=A..B`.
#[test]
#[ignore = "slow: .ci/long simulation"]
fn thousands_of_seeds_with_the_oracle_of_work() {
    assert_proportional(seeds_from_env().unwrap_or(0..10_000));
}

/// Each of `size` consumer groups has a worker that is blocked in `take`. It gets an entry, sends `then`, and blocks again.
fn many_groups(world: &mut World, size: usize, take: &str, then: &str) {
    let (producer, reader) = (world.connect_standalone(0), world.connect_standalone(1));
    world.send(reader, "XREAD BLOCK 0 STREAMS events 9-9");
    let workers = Vec::from_iter((0..size).map(|number| world.connect_standalone(number % 3)));
    let send_in_turn = |world: &mut World, lines: [&str; 2]| {
        for (number, worker) in workers.iter().enumerate() {
            lines.iter().for_each(|line| world.send(*worker, &numbered(line, number)));
            world.run_for(SECOND / 500);
        }
        world.run_for(SECOND / 50);
    };
    send_in_turn(world, ["XGROUP CREATE events group# $ MKSTREAM", take]);
    world.send(producer, "XADD events 1-1 job 1");
    world.await_replies(2 * size + 1);
    send_in_turn(world, [then, take]);
    world.send(producer, "XADD events 2-1 job 2");
    world.await_replies(4 * size + 2);
}

#[test]
fn a_request_of_one_consumer_group_costs_the_same_however_many_others_are_blocked() {
    let take = "XREADGROUP GROUP group# worker BLOCK 0 STREAMS events >";
    for (take, then) in [
        (take, "XACK events group# 1-1"),
        (take, "XACKDEL events group# ACKED IDS 1 1-1"),
        (take, "XNACK events group# FAIL IDS 1 1-1"),
        ("XREADGROUP GROUP group# worker BLOCK 0 CLAIM 60000 STREAMS events >", "XAUTOCLAIM events group# other 0 0"),
    ] {
        let [small, large] = [24, 96].map(|size| allocations(0, |world| many_groups(world, size, take, then)));
        println!("{then}: {small} and {large} allocations");
        assert!(large <= 4.5 * small, "{then}: {small} and {large} allocations");
    }
}

#[test]
fn workers_at_three_members_cost_about_as_much_as_at_one() {
    let [spread, together] = [&[0, 1, 2][..], &[0]].map(|members| {
        allocations(0, |world| {
            let (_, producer) = start_workers(world, &MOVES, 150, members);
            add_single_jobs(world, &MOVES, producer, 30);
        })
    });
    assert!(spread <= 3.0 * together, "{spread} and {together} allocations");
}
