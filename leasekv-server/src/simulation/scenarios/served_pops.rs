//! A leader serves blocked clients with a push, but loses its majority at that moment, or reaches a limit.

use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::Cluster;
use crate::simulation::world::{Plan, World};

/// Blocks a worker at each of the leader's ports, calls `fault` with the leader, and pushes two jobs there.
fn push_after(fault: impl FnOnce(&mut Cluster, usize)) -> (World, usize, [ConnectionId; 2]) {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let workers = [world.connect(leader), world.connect_standalone(leader)];
    for worker in workers {
        world.send(worker, "BLPOP jobs 0");
        world.run_for(SECOND / 10);
    }
    fault(&mut world.cluster, leader);
    world.run_for(SECOND / 50);
    let producer = world.connect(leader);
    world.send(producer, "RPUSH jobs a b");
    (world, leader, workers)
}

fn jobs_left(world: &mut World) -> String {
    let client = world.connect_standalone(0);
    world.send(client, "LLEN jobs");
    world.run_for(SECOND);
    world.replies(client).concat()
}

#[test]
fn workers_get_their_jobs_when_frozen_followers_return() {
    for seconds in [2, 8, 25] {
        let (mut world, _, workers) = push_after(|cluster, leader| cluster.freeze_others(leader, seconds * SECOND));
        world.run_for((seconds + 5) * SECOND);
        let jobs = ["a", "b"].map(|job| format!("*2\r\n$4\r\njobs\r\n$1\r\n{job}\r\n"));
        assert_eq!(workers.map(|it| world.replies(it).remove(0)), jobs, "after {seconds} s");
        assert_eq!(jobs_left(&mut world), ":0\r\n");
    }
}

#[test]
fn a_leader_whose_followers_have_crashed_pops_nothing() {
    let followers = |leader: usize| [(leader + 1) % 3, (leader + 2) % 3];
    let (mut world, leader, _) =
        push_after(|cluster, leader| followers(leader).into_iter().for_each(|it| cluster.crash(it)));
    world.run_for(60 * SECOND);
    // With only one follower, the old leader's log prevails.
    for follower in followers(leader) {
        world.cluster.start(follower);
        world.run_for(5 * SECOND);
    }
    assert_eq!(jobs_left(&mut world), ":2\r\n");
}

#[test]
fn workers_are_disconnected_after_thirty_seconds_of_a_partition() {
    let (mut world, _, workers) = push_after(Cluster::cut_off);
    world.run_for(31 * SECOND);
    assert_eq!(workers.map(|it| world.replies(it)), [["closed"]; 2]);
}

#[test]
fn workers_are_disconnected_as_soon_as_the_push_is_known_to_be_lost() {
    let (mut world, _, workers) = push_after(Cluster::cut_off);
    world.run_for(12 * SECOND);
    world.cluster.heal();
    world.run_for(5 * SECOND);
    assert_eq!(workers.map(|it| world.replies(it)), [["closed"]; 2]);
    assert_eq!(jobs_left(&mut world), ":0\r\n");
}

/// The leader leaves the job for the follower's worker, so the job is still in the log when the leader doubts its quorum.
/// That makes it route the pop at its `--listen` port again.
#[test]
fn the_youngest_worker_keeps_its_place_while_the_leader_has_no_majority() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let workers = [world.connect_standalone((leader + 1) % 3), world.connect_standalone(leader), world.connect(leader)];
    for worker in workers {
        world.send(worker, "BLPOP jobs 0");
        world.run_for(SECOND / 10);
    }
    world.cluster.freeze_others(leader, 2 * SECOND);
    let producer = world.connect(leader);
    world.send(producer, "RPUSH jobs a");
    world.run_for(5 * SECOND);
    assert_eq!(world.replies(workers[2]), [""; 0]);

    world.send(producer, "RPUSH jobs b c");
    world.run_for(SECOND);
    assert_eq!(world.replies(workers[2]), ["*2\r\n$4\r\njobs\r\n$1\r\nc\r\n"]);
    assert_eq!(jobs_left(&mut world), ":0\r\n");
}

const WORKERS: usize = 60;

/// Pushes a job for each of [`WORKERS`], and returns how many are served before the producer's next request. In the end,
/// all must have their jobs, in order.
fn served_with_the_push(key: &str, ticks_us: &'static [u64]) -> usize {
    let mut world = quiet_world(1, Plan { ticks_us, ..Plan::default() });
    let leader = world.cluster.leader();
    let workers = [(); WORKERS].map(|()| {
        let worker = world.connect(leader);
        world.send(worker, &format!("BLPOP {key} 0"));
        world.run_for(SECOND / 10);
        worker
    });
    let (producer, jobs) = (world.connect(leader), Vec::from_iter((0..WORKERS).map(|job| job.to_string())));
    let push = format!("RPUSH {key} {}", jobs.join(" "));
    world.send_all(producer, &[words(&push), words(&format!("LLEN {key}"))]);
    world.await_replies(WORKERS + 2);
    assert_eq!(jobs, workers.map(|it| world.replies(it)[0].lines().last().expect("a job").to_owned()));
    WORKERS - world.replies(producer)[1][1..].trim().parse::<usize>().expect("a length")
}

#[test]
fn a_push_serves_all_workers_within_the_limits() {
    assert_eq!(served_with_the_push("jobs", &[1]), WORKERS);
}

#[test]
fn workers_beyond_fifty_milliseconds_of_work_are_served_afterwards() {
    let served = served_with_the_push("jobs", &[2_000]);
    assert!((1..=25).contains(&served), "{served}");
}

#[test]
fn workers_beyond_a_mebibyte_of_log_are_served_afterwards() {
    // Each pop logs its key.
    let served = served_with_the_push(&"k".repeat(32 << 10), &[1]);
    assert!((1..=32).contains(&served), "{served}");
}
