//! A run of the simulation: a cluster, and the clients, operators and faults that act on it.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::client::{CLIENTS, Clients};
use super::cluster::Cluster;
use super::event::Event;
use super::faults;
use super::operators::{OPERATORS, Operators, outlives_removal};
use crate::member::forwarding;
use crate::server::process::links::REFUSED_BACKOFF;
use leasekv::consensus::mistakes::Mistake;

/// The settings of a run.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) members: usize,
    pub(super) mistake: Option<Mistake>,
    pub(super) forwarding_mistake: Option<forwarding::Mistake>,
    /// The duration of the leader's lease. With `None`, it adapts to the commit latency.
    pub(super) lease: Option<Duration>,
    /// Whether there are random faults.
    pub(super) has_faults: bool,
    /// Whether the run may change the cluster's members. If so, the latest log format is allowed from the start. If
    /// `has_faults` is also set, simulated operators request changes at random.
    pub(super) has_changes: bool,
    /// Whether a wrong reply to a follower read (on a `READONLY` connection) fails the test.
    pub(super) checks_follower_reads: bool,
    /// Whether clients also use keys as distributed locks.
    pub(super) has_locks: bool,
    /// Whether clients also send scripts, and members have low limits and small entries.
    pub(super) has_scripts: bool,
    /// Whether connections are also slow, stall, are reset, or have late handshakes, and partitions hold them up.
    pub(super) has_connection_faults: bool,
    /// Whether most clients use the [standalone](super::standalone) port.
    pub(super) has_standalone: bool,
    /// Whether this is one of the [`short_runs`](super::short_runs).
    pub(super) is_short: bool,
    /// Whether this is a run with [`deadlines`](super::deadlines).
    pub(super) has_deadlines: bool,
    /// Whether a member stands still for the time that its stopwatch shows for costly reads.
    pub(super) charges_reads: bool,
    /// Whether events are printed.
    pub(super) is_verbose: bool,
}

impl Default for Plan {
    fn default() -> Self {
        Plan {
            members: 3,
            mistake: None,
            forwarding_mistake: None,
            lease: None,
            has_faults: true,
            has_changes: false,
            checks_follower_reads: false,
            has_locks: false,
            has_scripts: false,
            has_connection_faults: false,
            has_standalone: false,
            is_short: false,
            has_deadlines: false,
            charges_reads: false,
            is_verbose: false,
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
        forwarding::MISTAKE.set(plan.forwarding_mistake);
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let has_large = rng.random_bool(0.04) && !plan.has_scripts && !plan.has_deadlines;
        let mut cluster = Cluster::new(plan, has_large, rng);
        for index in 0..plan.members {
            cluster.schedule(Duration::ZERO, Event::Start { index, life: 0 });
        }
        for client in 0..CLIENTS {
            let begins = Duration::from_millis(cluster.rng.random_range(0..50));
            cluster.schedule(begins, Event::ClientTurn { client });
        }
        if plan.has_faults {
            let first_ms = if plan.is_short { 700 } else { 1_000 };
            cluster.schedule(Duration::from_millis(first_ms), Event::Fault);
        }
        if plan.has_faults && plan.has_changes {
            for operator in 0..OPERATORS {
                cluster.schedule(Duration::from_millis(300), Event::OperatorTurn { operator });
            }
        }
        World { cluster, clients: Clients::new(plan, has_large), operators: Operators::default() }
    }

    pub(super) fn run_until(&mut self, end: Duration) {
        let cluster = &mut self.cluster;
        while let Some(event) = cluster.next_event(end) {
            match event {
                Event::Reply { client, connection, reply } => {
                    self.clients.on_answer(cluster, client, connection, reply)
                }
                Event::ClientTurn { .. } if self.clients.is_idle => {}
                Event::ClientTurn { client } => self.clients.send_requests(cluster, client),
                Event::OperatorTurn { operator } => self.operators.operate(cluster, operator),
                Event::Fault | Event::Interruption { .. } if cluster.is_calm => {}
                Event::Interruption { index } => faults::interrupt_outcome(cluster, index),
                Event::Fault => faults::inject_fault(cluster, &mut self.operators),
                _ => cluster.handle_event(event),
            }
        }
    }

    /// Checks that the changes of members are complete. A member that was refused for its lost data learns of its
    /// removal only with its next attempt to connect.
    pub(super) fn finish_changes(&mut self) -> Result<(), String> {
        if self.operators.is_done(&self.cluster) {
            let limit = REFUSED_BACKOFF + Duration::from_secs(1);
            self.wait_for("the end of a refused, removed member", limit, |it| {
                !(0..it.cluster.nodes.len()).any(|index| outlives_removal(&it.cluster, index))
            })?;
        }
        self.operators.finish_changes(&mut self.cluster);
        Ok(())
    }

    /// Stops the clients, and runs until all members have applied the same entries, so that they can be compared.
    pub(super) fn settle(&mut self) {
        self.clients.is_idle = true;
        for _ in 0..100 {
            self.run_until(self.cluster.now + Duration::from_millis(10));
            let nodes = self.cluster.nodes.iter().filter(|it| !it.has_lost_data);
            let members = nodes.filter_map(|node| node.member.as_ref());
            let applied: Vec<_> = members.map(|member| member.stats().applied).collect();
            if applied.iter().min() == applied.iter().max() {
                return;
            }
        }
        let what = "the clients are idle, but a member stays behind".to_owned();
        self.cluster.record_violation(what);
    }

    /// Runs until `has_come` holds. Fails at a violation, or if `what` has not come within `limit`.
    pub(super) fn wait_for(
        &mut self,
        what: &str,
        limit: Duration,
        has_come: impl Fn(&World) -> bool,
    ) -> Result<(), String> {
        let began = self.cluster.now;
        while self.cluster.violation.is_none() && !has_come(self) {
            if self.cluster.now >= began + limit {
                (self.cluster).record_violation(format!("{limit:?} have passed without {what}"));
            }
            self.run_until(self.cluster.now + Duration::from_millis(20));
        }
        self.cluster.log(|| format!("the wait for {what} ends"));
        self.cluster.violation.clone().map_or(Ok(()), Err)
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.cluster.now + time;
        self.run_until(end);
        assert_eq!(self.cluster.violation, None);
    }
}
