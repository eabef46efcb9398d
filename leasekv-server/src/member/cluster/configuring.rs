//! How the leader changes the cluster's configuration: the members, their addresses, and the lease duration.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A *hand-over* is a transfer of the leadership to another voter, the *successor*.
//! - The leader *probes* its followers by appending entries only to see which followers acknowledge them.

use std::collections::BTreeMap;
use std::time::Duration;

use ::log::info;

use super::commit_latency::CommitLatency;
use super::goal::{Goal, GoalError, HANDING_OVER, Health, Step};
use super::handover::Succession;
use crate::member::log::Core;
use crate::member::peers::Peers;
use crate::member::proposing::Proposer;
use leasekv::consensus::{Change, Configuration, Time};
use leasekv::id::Id;

/// How long an idle leader keeps probing its followers, after an operator's request could not be completed.
const PROBING_DURATION: Duration = Duration::from_secs(10);

/// The leader's state for changing the configuration, and for judging the health of its followers.
#[derive(Debug)]
pub(crate) struct Configurator {
    /// Fallback addresses for members that the Raft configuration does not list. They come from the cluster's initial
    /// member list, or were announced by peers.
    addresses: BTreeMap<Id, String>,
    commit_latency: CommitLatency,
    /// Until when an idle leader appends entries just to see which followers respond.
    probes_until: Time,
}

impl Configurator {
    pub(crate) fn new(addresses: BTreeMap<Id, String>) -> Configurator {
        Configurator { addresses, commit_latency: CommitLatency::default(), probes_until: Time::ZERO }
    }

    /// Takes the next step towards `goal`. Once the goal is reached, returns the ID of the member that it concerns.
    pub(crate) fn pursue(
        &mut self,
        goal: &Goal,
        peers: &Peers,
        core: &mut Core,
        succession: &mut Succession,
        proposer: &mut Proposer,
    ) -> Result<Id, GoalError> {
        let waiting = |reason: &str| Err(GoalError::Waiting(reason.to_owned()));
        if !core.consensus.is_leader() || succession.is_resigning() {
            return waiting("a leader has to be elected");
        }
        if !core.consensus.may_configure() {
            return waiting("a majority has to store the last change");
        }
        let Some(present) = core.consensus.log().configuration() else {
            return waiting("the cluster is switching to the current data format");
        };
        // If too many of the remaining voters are `Lost`, a removal is refused for good, while other goals are retried.
        // So a removal needs stronger evidence: a member counts as lost only if it has also stopped responding. A
        // missing link alone proves nothing, because a new leader may not have opened the link yet.
        let is_silent = |id| core.consensus.is_silent(id, self.health_timeout(core));
        let health = |id| match self.health(id, peers, core) {
            Health::Lost if matches!(goal, Goal::Remove(_)) && !is_silent(id) => Health::Behind,
            health => health,
        };
        match goal.step(present, health) {
            Ok(Step::Reached(id)) => Ok(id),
            // A leader does not remove itself. It hands over, and the operator's command repeats the request to the
            // successor.
            Ok(Step::Configure(next)) if next.removed.contains(&core.id()) => {
                succession.begin_removal(self.handover_timeout(core), core.now());
                waiting(HANDING_OVER)
            }
            Ok(Step::Configure(next)) => {
                core.consensus.propose_configuration(next);
                waiting("a majority has to store the last change")
            }
            Err(unreached) => {
                self.begin_probing(core, proposer);
                Err(unreached)
            }
        }
    }

    /// Changes the address of a learner, but only while the leader cannot reach it at the old one. Returns `Ok` once
    /// the configuration has the new address.
    pub(crate) fn move_learner(&self, id: Id, address: &str, peers: &Peers, core: &mut Core) -> Result<(), GoalError> {
        let present = core.consensus.log().configuration();
        let Some(present) = present.filter(|_| may_configure(core)) else {
            return Err(GoalError::Waiting("a leader with a majority is needed".to_owned()));
        };
        let change = Change::Move(id, address.to_owned());
        if present.with_change(&change).map_err(GoalError::Refused)? == *present {
            return Ok(());
        }
        if core.consensus.members().is_voter(id) {
            return Err(GoalError::Refused(format!("member {id} has a vote")));
        }
        if self.health(id, peers, core) == Health::Lost {
            propose(&change, core);
        }
        Err(GoalError::Waiting(format!("member {id} has another address")))
    }

    /// Chooses a voter to take over from this leader. Prefers one whose log is up to date.
    pub(crate) fn choose_successor(&self, peers: &Peers, core: &Core) -> Result<Id, GoalError> {
        let voters = core.consensus.members().other_voters();
        let with_health = |health| voters.iter().copied().find(|id| self.health(*id, peers, core) == health);
        let chosen = with_health(Health::Current).or(with_health(Health::Behind));
        chosen.ok_or_else(|| GoalError::Refused("no other member with a vote responds".to_owned()))
    }

    /// Checks that the member `id` could take over from this leader now.
    pub(crate) fn check_successor(
        &mut self,
        id: Id,
        peers: &Peers,
        core: &Core,
        proposer: &mut Proposer,
    ) -> Result<(), GoalError> {
        let members = core.consensus.members();
        let refusal = match self.health(id, peers, core) {
            _ if !members.contains(id) => format!("there is no member {id}"),
            _ if !members.is_voter(id) => {
                format!("member {id} is a learner, and cannot lead; `member add` gives it a vote")
            }
            Health::Lost => format!("member {id} does not respond"),
            Health::Behind => {
                self.begin_probing(core, proposer);
                return Err(GoalError::Waiting(format!("member {id} is catching up")));
            }
            Health::Current => return Ok(()),
        };
        Err(GoalError::Refused(refusal))
    }

    /// Appends an entry to find out which followers are alive. A heartbeat would not do: unlike in standard Raft,
    /// followers normally do not answer heartbeats.
    fn begin_probing(&mut self, core: &Core, proposer: &mut Proposer) {
        self.probes_until = core.now() + PROBING_DURATION;
        proposer.needs_entry = true;
    }

    /// Keeps appending entries while probing is active and the log is idle. A follower counts as current only if it has
    /// acknowledged a recent entry. One entry is not enough for that: if the operator's connection is slow, the entry
    /// is too old by the time that the request is repeated.
    pub(crate) fn continue_probing(&self, core: &Core, proposer: &mut Proposer) {
        let (log, now) = (core.consensus.log(), core.now());
        if now < self.probes_until && core.is_leading() && log.commit_index() == log.last_index() {
            let age = log.held_since(log.last_index()).map(|since| now.since(since));
            proposer.needs_entry |= age.is_some_and(|age| age >= self.health_timeout(core) / 4);
        }
    }

    pub(crate) fn measure_commits(&mut self, core: &Core) {
        self.commit_latency.measure(&core.consensus);
    }

    pub(crate) fn slow_commits(&self) -> u64 {
        self.commit_latency.slow_commits
    }

    /// See [`CommitLatency::next_entry_at`].
    pub(crate) fn next_entry_at(&self, core: &Core) -> Option<Time> {
        self.commit_latency.next_entry_at(&core.consensus)
    }

    /// How long a follower may take to acknowledge an entry and still count as healthy.
    fn health_timeout(&self, core: &Core) -> Duration {
        core.consensus.options().timing.quorum_doubt + 4 * self.commit_latency.commit_time
    }

    /// How long a hand-over may take, unless it is for a shutdown.
    pub(crate) fn handover_timeout(&self, core: &Core) -> Duration {
        2 * self.health_timeout(core)
    }

    /// The condition of the member `id`, as the leader sees it. A follower is current if the last entry that it has
    /// acknowledged is younger than the health timeout.
    pub(crate) fn health(&self, id: Id, peers: &Peers, core: &Core) -> Health {
        let (consensus, log) = (&core.consensus, core.consensus.log());
        let is_recent = |index| {
            let age = log.held_since(index).map(|since| consensus.now().since(since));
            index >= log.base().index && age.is_some_and(|age| age < self.health_timeout(core))
        };
        if id == core.id() {
            Health::Current
        } else if !peers.is_reachable(id) || consensus.is_silent(id, self.health_timeout(core)) {
            Health::Lost
        } else if consensus.match_indices().any(|(other, index)| other == id && is_recent(index)) {
            Health::Current
        } else {
            Health::Behind
        }
    }

    /// Appends the cluster's first configuration entry if there is none yet. After that, keeps the configured lease
    /// duration in line with this leader's `--reads`, and with the commit latency.
    ///
    /// The members may differ in `--reads`. That is safe, because a leader's lease and its successor's wait both
    /// follow the duration in the log, whatever either would choose itself (`consensus/lease.rs`).
    pub(crate) fn maintain(&self, core: &mut Core) {
        if !may_configure(core) {
            return;
        }
        let (present, longest) = (core.consensus.lease_duration(), core.options.consensus.timing.lease);
        let lease = if core.consensus.members().is_sole_voter() {
            // With a single voter there is no failover that a long lease could delay.
            longest
        } else if core.has_quorum_reads {
            core.options.unused_lease
        } else {
            self.commit_latency.choose_lease(present, core.options.shortest_lease, longest)
        };
        if core.consensus.log().configuration().is_none() {
            let initial_members = core.consensus.members().voters().iter();
            let addresses = initial_members.map(|id| (*id, self.addresses[id].clone()));
            core.consensus.propose_configuration(Configuration::initial(addresses, lease));
        } else if lease != present {
            propose(&Change::Lease(lease), core);
        }
    }

    /// Records the addresses that the members report for themselves. If a member is reachable at a new address, the
    /// leader writes that address into the cluster's configuration.
    pub(crate) fn update_addresses(&mut self, peers: &Peers, core: &mut Core) {
        for (id, address, works) in peers.announced() {
            self.addresses.entry(id).or_insert_with(|| address.to_owned());
            let member = core.consensus.log().configuration().and_then(|it| it.seats.get(&id));
            if works && member.is_some_and(|seat| seat.address != address) && may_configure(core) {
                propose(&Change::Move(id, address.to_owned()), core);
            }
        }
    }

    pub(crate) fn address<'a>(&'a self, id: Id, core: &'a Core) -> Option<&'a str> {
        let member = core.consensus.log().configuration().and_then(|it| it.seats.get(&id));
        member.map(|seat| &seat.address).or_else(|| self.addresses.get(&id)).map(String::as_str)
    }
}

fn may_configure(core: &Core) -> bool {
    core.is_leading() && core.consensus.may_configure()
}

fn propose(change: &Change, core: &mut Core) {
    if let Some(Ok(next)) = core.consensus.log().configuration().map(|it| it.with_change(change)) {
        info!("changing the configuration: {next}");
        core.consensus.propose_configuration(next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Member;
    use crate::member::tests::machines::upgraded_cluster;

    #[test]
    fn an_idle_leader_probes_for_ten_seconds_at_a_quarter_of_the_health_timeout() {
        let mut machines = upgraded_cluster(3);
        let position = machines.leader();
        let Member { configurator, core, proposer, .. } = machines.member_mut(position);
        configurator.commit_latency.commit_time = Duration::from_millis(25);
        assert_eq!(configurator.handover_timeout(core), Duration::from_millis(1_200));
        configurator.commit_latency.commit_time = Duration::from_millis(1_875);
        let (began, logged_at) = (core.now(), core.consensus.log().held_since(core.last_index()).expect("an entry"));
        configurator.begin_probing(core, proposer);
        assert!(proposer.needs_entry);
        let probes = [(logged_at, 1_999), (logged_at, 2_000), (began, 9_999), (began, 10_000)].map(|(since, ms)| {
            proposer.needs_entry = false;
            core.set_clock(since + Duration::from_millis(ms));
            configurator.continue_probing(core, proposer);
            proposer.needs_entry
        });
        assert_eq!(probes, [false, true, true, false]);
    }
}
