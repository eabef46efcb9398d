//! The number of messages for a put while the cluster is busy: puts arrive much faster than messages travel, so some
//! entry always lacks a quorum, and messages overtake each other.

use std::time::Duration;

use leasekv::id::Id;
use leasekv::kv::{Operation, Outcome, Request};
use leasekv::replica::{Options, Replica};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Clock, Cluster, Event};
use crate::machine::submit;

const LEADER: Id = Id(0);
const PUTS_PER_SECOND: u32 = 800;
const SEEDS: u64 = 3;

struct BusyCluster {
    cluster: Cluster<Replica>,
    puts: u32,
}

#[derive(Debug, Default)]
struct Counts {
    messages: u32,
    answers_of_leader: u32,
    answers_of_followers: u32,
}

impl BusyCluster {
    /// A cluster with the default options, in which a message takes 10 to 20 ms, and is lost with probability `loss`.
    fn new(size: usize, loss: f64, seed: u64) -> BusyCluster {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let network = move |_, _| match rng.random_bool(loss) {
            true => Vec::new(),
            false => vec![Duration::from_micros(rng.random_range(10_000..20_000))],
        };
        let clocks = vec![Clock { start: Duration::ZERO, drift_ppm: 0 }; size];
        let mut cluster = Cluster::<Replica>::new(&clocks, &Options::default(), Box::new(network));
        cluster.time_out(LEADER);
        let step = cluster.advance(LEADER);
        cluster.send(LEADER, step.outputs.peer_messages);
        let mut busy = BusyCluster { cluster, puts: 0 };
        busy.run(Duration::from_millis(500), &mut Counts::default());
        assert!(busy.cluster.nodes[&LEADER].machine.view().consensus().is_leader());
        busy
    }

    fn run(&mut self, duration: Duration, counts: &mut Counts) {
        let end = self.cluster.now + duration;
        while let Some(step) = self.cluster.next(end, &mut |_, _, _, _| true) {
            let stored = step.outputs.answers.iter().filter(|it| it.outcome == Outcome::Stored).count() as u32;
            match step.id {
                LEADER => counts.answers_of_leader += stored,
                _ => counts.answers_of_followers += stored,
            }
            counts.messages += step.outputs.peer_messages.len() as u32;
            self.cluster.send(step.id, step.outputs.peer_messages);
        }
    }

    fn put_for(&mut self, seconds: u32) -> Counts {
        let mut counts = Counts::default();
        for _ in 0..seconds * PUTS_PER_SECOND {
            self.puts += 1;
            let operation = Operation::Put { key: self.puts.to_string(), value: "value".to_owned() };
            let request = Request { client: Id(0x15), mid: self.puts.to_string(), operation };
            let ask = move |replica: &mut Replica, now| submit(replica, now, request);
            self.cluster.schedule(Duration::ZERO, LEADER, Event::Call(Box::new(ask)));
            self.run(Duration::from_secs(1) / PUTS_PER_SECOND, &mut counts);
        }
        counts
    }

    /// Cuts all links between followers.
    fn separate_followers(&mut self) {
        let followers = || self.cluster.nodes.keys().copied().filter(|&id| id != LEADER);
        self.cluster.cut_links = followers().flat_map(|from| followers().map(move |to| (from, to))).collect();
    }
}

/// On routes, a follower answers the puts. Without them, the leader does.
#[test]
fn puts_keep_to_routes_while_routes_work() {
    for (size, dead, loss) in [(5, 0, 0.0), (7, 0, 0.0), (5, 2, 0.0), (9, 0, 0.1)] {
        for seed in 0..SEEDS {
            let mut busy = BusyCluster::new(size, loss, seed);
            for id in 1..=dead {
                busy.cluster.node(Id(id)).alive = false;
            }
            busy.put_for(1);
            let counts = busy.put_for(3);
            assert!(
                counts.answers_of_followers > 2 * PUTS_PER_SECOND && counts.answers_of_leader == 0,
                "{size} replicas, {dead} dead, loss {loss}, seed {seed}: {counts:?}"
            );
        }
    }
}

#[test]
fn puts_take_few_messages_again_once_the_followers_reach_each_other() {
    for seed in 0..SEEDS {
        let mut busy = BusyCluster::new(5, 0.0, seed);
        let before = busy.put_for(1);
        busy.separate_followers();
        busy.put_for(5);
        busy.cluster.cut_links.clear();
        busy.put_for(2);
        let after = busy.put_for(1);
        assert!(after.messages * 10 < before.messages * 12, "seed {seed}: {before:?}, then {after:?}");
    }
}
