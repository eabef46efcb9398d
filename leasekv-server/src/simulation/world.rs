//! A run of the simulation: a cluster, and the clients, operators and faults that act on it.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::SECOND;
use super::clients::Clients;
use super::clients::caches::{CACHES, Cache};
use super::clients::connection::{ConnectionId, Owner};
use super::clients::probes::Probes;
use super::clients::twins::Twins;
use super::cluster::{Cluster, id};
use super::event::Event;
use super::faults::{self, Faults};
use super::health::Condition;
use super::machine::Machine;
use super::operators::{OPERATORS, Operators, outlives_removal};
use crate::member::forwarding;
use crate::server::process::links::REFUSED_BACKOFF;

/// The first `members` offer only the previous log version if they start before `until`, as the last release does, or this
/// one with `--hold-version`. So later faults and restarts make a rolling upgrade.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hold {
    pub(crate) members: usize,
    pub(crate) until: Duration,
}

/// The settings of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) members: usize,
    pub(crate) forwarding_mistake: Option<forwarding::Mistake>,
    /// The duration of the lease with `--reads lease`. With `None`, it adapts to the commit latency.
    pub(crate) lease: Option<Duration>,
    /// Whether all members run with the default for `--reads`, and not with `lease`.
    pub(crate) has_quorum_reads: bool,
    /// Without `has_quorum_reads`: whether each start of a member picks its `--reads` at random.
    pub(crate) mixes_reads: bool,
    /// Whether clocks stand still in pauses, so that leases may overlap.
    pub(crate) stops_clocks: bool,
    /// Whether there are random faults.
    pub(crate) has_faults: bool,
    /// Whether the run may change the cluster's members. If `has_faults` is also set, simulated operators request changes
    /// at random.
    pub(crate) has_changes: bool,
    pub(crate) hold: Option<Hold>,
    /// Whether a wrong reply to a follower read (on a `READONLY` connection) fails the test.
    pub(crate) checks_follower_reads: bool,
    /// Whether clients also use keys as distributed locks.
    pub(crate) has_locks: bool,
    /// Whether clients also send scripts, and members have low limits and small entries.
    pub(crate) has_scripts: bool,
    /// Whether the connections between members are also slow, stall, are reset, or have late handshakes.
    pub(crate) has_connection_faults: bool,
    /// Whether most clients use the [standalone](super::clients::standalone) port, and there are [`Twins`].
    pub(crate) has_standalone: bool,
    /// Whether there are clients with [`caches`](super::clients::caches). Without `has_standalone`, there are no others.
    pub(crate) has_caches: bool,
    /// Whether the seed also picks small [`limits`](super::limits), the clients' habits, and which faults take part.
    pub(crate) is_varied: bool,
    /// Whether there is only one client, which sends one request at a time.
    pub(crate) is_quiet: bool,
    /// Whether this is one of the [`short_runs`](super::short_runs).
    pub(crate) is_short: bool,
    /// Whether this is a run with [`deadlines`](super::deadlines).
    pub(crate) has_deadlines: bool,
    /// Whether this is a run with [`freezes`](super::freezes).
    pub(crate) has_long_freezes: bool,
    /// The condition in a run of [`health`](super::health).
    pub(crate) condition: Option<Condition>,
    /// Whether members guess that a write changes nothing wherever they may.
    pub(crate) guesses_always: bool,
    /// The choices for the work between two readings of a server's stopwatch, in microseconds.
    pub(crate) ticks_us: &'static [u64],
    /// Whether logs are never compacted, so that no member needs a snapshot.
    pub(crate) keeps_log: bool,
    /// Whether events are printed.
    pub(crate) is_verbose: bool,
}

impl Default for Plan {
    fn default() -> Self {
        Plan {
            members: 3,
            forwarding_mistake: None,
            lease: None,
            has_quorum_reads: true,
            mixes_reads: false,
            stops_clocks: false,
            has_faults: true,
            has_changes: false,
            hold: None,
            checks_follower_reads: false,
            has_locks: false,
            has_scripts: false,
            has_connection_faults: false,
            has_standalone: false,
            has_caches: false,
            is_varied: false,
            is_quiet: false,
            is_short: false,
            has_deadlines: false,
            has_long_freezes: false,
            condition: None,
            guesses_always: false,
            ticks_us: &[10, 30],
            keeps_log: false,
            is_verbose: false,
        }
    }
}

pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) clients: Clients,
    pub(crate) operators: Operators,
    pub(crate) probes: Probes,
    faults: Faults,
    twins: Twins,
    caches: [Cache; CACHES],
}

impl World {
    pub(crate) fn new(seed: u64, plan: &Plan) -> World {
        forwarding::MISTAKE.set(plan.forwarding_mistake);
        forwarding::GUESSES_ALWAYS.set(plan.guesses_always);
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let has_large = rng.random_bool(0.04) && !plan.has_scripts && !plan.has_deadlines && !plan.is_short;
        let mut cluster = Cluster::new(plan, has_large, rng);
        let (clients, faults) = (Clients::new(plan, has_large, &mut cluster.rng), Faults::new(plan, &mut cluster.rng));
        cluster
            .log(|| format!("{plan:?}\n{:?}\n{:?}\n{:?}\n{faults:?}", cluster.options, cluster.limits, clients.habits));
        for index in 0..plan.members {
            cluster.schedule(Duration::ZERO, Event::Start { index, life: 0 });
        }
        for client in 0..clients.all.len() {
            let begins = Duration::from_millis(cluster.rng.random_range(0..50));
            cluster.schedule(begins, Event::ClientTurn { client });
        }
        cluster.schedule(Duration::ZERO, Event::Watch);
        for number in (0..CACHES).filter(|_| plan.has_caches) {
            cluster.schedule(Duration::from_millis(300), Event::CacheTurn { number });
        }
        if plan.is_varied {
            cluster.schedule(Duration::ZERO, Event::Drift);
        }
        if plan.has_standalone && !plan.is_quiet {
            cluster.schedule(Duration::from_millis(500), Event::Twins { number: 0 });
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
        World {
            probes: if plan.is_varied && !plan.is_quiet { Probes::start(&mut cluster) } else { Probes::default() },
            cluster,
            clients,
            faults,
            operators: Operators::default(),
            twins: Twins::default(),
            caches: Default::default(),
        }
    }

    pub(crate) fn run_until(&mut self, end: Duration) {
        let cluster = &mut self.cluster;
        while let Some(event) = cluster.next_event(end) {
            match event {
                Event::Socket(id) => {
                    exchange(cluster, id, &mut self.clients, &mut self.twins, &mut self.caches, &mut self.probes)
                }
                Event::Probe { number } => {
                    self.probes.on_event(cluster, number, self.clients.is_idle || self.clients.is_silent)
                }
                Event::CacheTurn { number } if self.clients.is_silent => {
                    cluster.schedule(SECOND, Event::CacheTurn { number })
                }
                Event::CacheTurn { .. } if self.clients.is_idle && cluster.plan.has_standalone => {}
                Event::CacheTurn { number } => self.caches[number].take_turn(cluster, number),
                Event::Twins { number } => {
                    self.twins.on_event(cluster, number, self.clients.is_idle || self.clients.is_silent)
                }
                Event::ClientTurn { .. } if self.clients.is_idle => {}
                Event::ClientTurn { client } => self.clients.send_requests(cluster, client),
                Event::OperatorTurn { operator } => self.operators.operate(cluster, operator),
                Event::Fault | Event::Interruption { .. } if cluster.is_calm => {}
                // Another fault could repair what a quiet client waits for in vain.
                Event::Fault if cluster.plan.is_quiet && is_anybody_kept_waiting(cluster) => {
                    cluster.schedule(SECOND / 10, Event::Fault)
                }
                Event::NewLeader { index } if cluster.leader_term(index).is_some() => {
                    self.probes.on_new_leader(cluster, index)
                }
                Event::Alarm => self.probes.on_alarm(cluster),
                Event::Interruption { index } => faults::interrupt_outcome(cluster, index),
                Event::Fault => faults::inject_fault(cluster, &self.faults, &mut self.operators),
                _ => cluster.handle_event(event),
            }
            cluster.watch_swap();
        }
    }

    /// Checks that the changes of members are complete. Meanwhile, [`Cluster::watch`] holds each removed member to its own
    /// deadline.
    pub(crate) fn finish_changes(&mut self) -> Result<(), String> {
        if self.operators.is_idle() {
            let limit = REFUSED_BACKOFF + Duration::from_secs(1);
            self.wait_for("the end of a refused, removed member", limit, |it| {
                !(0..it.cluster.machines.len()).any(|index| outlives_removal(&it.cluster, index))
            })?;
            // After its last turn, a process has five seconds to deliver its replies.
            self.wait_for("the exit of a removed member", Duration::from_secs(6), |it| {
                let lingers = |machine: &Machine| machine.process.is_some() && machine.node().is_none();
                let mut machines = it.cluster.machines.iter().enumerate();
                !machines.any(|(index, machine)| it.cluster.is_removed(id(index)) && lingers(machine))
            })?;
        }
        self.operators.finish_changes(&mut self.cluster);
        Ok(())
    }

    /// Stops the clients, and runs until all members have applied the same entries, so that they can be compared.
    pub(crate) fn settle(&mut self) {
        self.clients.is_idle = true;
        // While keys expire one after the other, the followers hear of each commit only with the next entry.
        for _ in 0..700 {
            self.run_until(self.cluster.now + Duration::from_millis(10));
            let machines = self.cluster.machines.iter().filter(|it| !it.has_lost_data);
            let members = machines.filter_map(Machine::member);
            let applied: Vec<_> = members.map(|member| member.stats().applied).collect();
            if applied.iter().min() == applied.iter().max() {
                return;
            }
        }
        let what = "the clients are idle, but a member stays behind".to_owned();
        self.cluster.record_violation(what);
    }

    /// Runs until `has_come` holds. Fails at a violation, or if `what` has not come within `limit`.
    pub(crate) fn wait_for(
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

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.cluster.now + time;
        self.run_until(end);
        assert_eq!(self.cluster.violation, None);
    }
}

fn is_anybody_kept_waiting(cluster: &Cluster) -> bool {
    cluster.connections.open().filter_map(|it| it.waiting_since()).any(|(since, _)| since + SECOND / 50 < cluster.now)
}

/// Lets a connection send and read, and passes the news to its owner.
fn exchange(
    cluster: &mut Cluster,
    id: ConnectionId,
    clients: &mut Clients,
    twins: &mut Twins,
    caches: &mut [Cache],
    probes: &mut Probes,
) {
    cluster.exchange(id);
    match cluster.connections[id].owner {
        Owner::Client(client) => clients.on_news(cluster, client, id),
        Owner::Twins => twins.on_news(cluster),
        Owner::Cache(number) => caches[number].on_news(cluster, id),
        Owner::Probe(number) => probes.on_news(cluster, number, id),
        Owner::Crowd if !cluster.connections[id].replies.is_empty() => cluster.close(id),
        Owner::Crowd | Owner::Test | Owner::Tracker => {}
    }
}
