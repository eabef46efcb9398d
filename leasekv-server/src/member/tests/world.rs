//! A run of the simulation: a cluster, and the clients, operators and faults that act on it.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::client::{CLIENTS, Clients};
use super::cluster::Cluster;
use super::event::Event;
use super::faults;
use super::operators::{OPERATORS, Operators};
use leasekv::consensus::mistakes::Mistake;

/// The settings of a run.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) members: usize,
    pub(super) mistake: Option<Mistake>,
    /// The duration of the leader's lease. With `None`, it adapts to the commit latency.
    pub(super) lease: Option<Duration>,
    /// Whether there are random faults.
    pub(super) has_faults: bool,
    /// Whether membership changes are enabled from the start. A run with random faults then also changes the membership
    /// at random.
    pub(super) has_changes: bool,
    /// Whether a wrong reply to a follower read (on a `READONLY` connection) fails the test.
    pub(super) judges_followers: bool,
    /// Whether clients also use keys as distributed locks.
    pub(super) has_locks: bool,
    /// Whether events are printed.
    pub(super) is_told: bool,
}

impl Default for Plan {
    fn default() -> Self {
        Plan {
            members: 3,
            mistake: None,
            lease: None,
            has_faults: true,
            has_changes: false,
            judges_followers: false,
            has_locks: false,
            is_told: false,
        }
    }
}

pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) clients: Clients,
    pub(super) operators: Operators,
}

impl World {
    pub(super) fn new(seed: u64, plan: &Plan) -> World {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let has_large = rng.random_bool(0.04);
        let mut cluster = Cluster::new(plan, has_large, rng);
        for at in 0..plan.members {
            cluster.after(Duration::ZERO, Event::Starts { at, life: 0 });
        }
        for client in 0..CLIENTS {
            let begins = Duration::from_millis(cluster.rng.random_range(0..50));
            cluster.after(begins, Event::Acts { client });
        }
        if plan.has_faults {
            cluster.after(Duration::from_secs(1), Event::Fault);
        }
        if plan.has_faults && plan.has_changes {
            for operator in 0..OPERATORS {
                cluster.after(Duration::from_millis(300), Event::Operates { operator });
            }
        }
        World {
            cluster,
            clients: Clients::new(plan, has_large),
            operators: Operators::default(),
        }
    }

    pub(super) fn run_until(&mut self, end: Duration) {
        let cluster = &mut self.cluster;
        while let Some(event) = cluster.next_event(end) {
            match event {
                Event::Answered {
                    client,
                    connection,
                    reply,
                } => self.clients.on_answer(cluster, client, connection, reply),
                Event::Acts { .. } if self.clients.is_idle => {}
                Event::Acts { client } => self.clients.send_requests(cluster, client),
                Event::Operates { operator } => self.operators.operate(cluster, operator),
                Event::Fault if cluster.is_calm => {}
                Event::Fault => faults::break_something(cluster, &mut self.operators),
                _ => cluster.happen(event),
            }
        }
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.cluster.now + time;
        self.run_until(end);
        assert_eq!(self.cluster.violation, None);
    }
}
