//! How the leader changes the cluster's configuration: the members, their addresses, and the lease duration.

use std::time::Duration;

use ::log::info;

use super::goal::{Goal, GoalError, Health, Step};
use super::{Leadership, Member, Peers};
use crate::redis::keyspace::clock::MEMBERSHIP_VERSION;
use leasekv::consensus::{Change, Configuration};
use leasekv::id::Id;

impl Member {
    /// Takes the next step towards `goal`, a requested membership change. Once the change is complete, returns the ID
    /// of the member that was added or removed.
    ///
    /// # Errors
    ///
    /// The change is still in progress, or was refused. The error says why.
    pub fn pursue(&mut self, goal: &Goal, peers: &Peers) -> Result<Id, GoalError> {
        let waiting = |reason: &str| Err(GoalError::Waiting(reason.to_owned()));
        self.update_leadership();
        if !self.consensus.is_leader() || self.resigns_at.is_some() {
            return waiting("a leader has to be elected");
        }
        if !self.consensus.may_configure() {
            return waiting("a majority has to store the last change");
        }
        let Some(present) = self.consensus.log().configuration() else {
            if let Some(old) =
                peers.below_version(MEMBERSHIP_VERSION).filter(|_| self.log_time.version() < MEMBERSHIP_VERSION)
            {
                return Err(GoalError::Refused(format!(
                    "member {old} runs an older release, or with --hold-version: upgrade it first"
                )));
            }
            // The log format is too old for membership changes, so upgrade it. Do not wait for all members to confirm
            // that they support the new format: a dead member would block its own replacement.
            self.required_version = MEMBERSHIP_VERSION;
            return waiting("the cluster switches to the present data format");
        };
        // A lost member makes a removal fail for good. A missing link alone is no proof: a new leader may not have
        // opened it yet.
        let is_silent = |id| self.consensus.is_silent(id, self.health_timeout());
        let health = |id| match self.health(id, peers) {
            Health::Lost if matches!(goal, Goal::Remove(_)) && !is_silent(id) => Health::Behind,
            health => health,
        };
        match goal.step(present, health) {
            Ok(Step::Reached(id)) => Ok(id),
            Ok(Step::Configure(next)) if next.removed.contains(&self.id()) => {
                let now = self.consensus.now();
                self.resigns_at = Some(now);
                self.steps_down_at = Some(now + 2 * self.health_timeout());
                waiting("the leader hands over to another member")
            }
            Ok(Step::Configure(next)) => {
                self.consensus.propose_configuration(next);
                waiting("a majority has to store the last change")
            }
            Err(unreached) => {
                // Append an entry to find out which followers are alive, since the membership change may depend on
                // that. A heartbeat would not do: unlike in standard Raft, followers normally do not answer heartbeats.
                self.requests.needs_entry = true;
                Err(unreached)
            }
        }
    }

    /// Corrects the address of a learner that the leader cannot reach. Returns `Ok` once the address is stored.
    ///
    /// # Errors
    ///
    /// The change is still in progress, or was refused. The error says why.
    pub fn move_learner(&mut self, id: Id, address: &str, peers: &Peers) -> Result<(), GoalError> {
        self.update_leadership();
        let present = self.consensus.log().configuration();
        let Some(present) = present.filter(|_| self.may_configure()) else {
            return Err(GoalError::Waiting("a leader with a majority is needed".to_owned()));
        };
        let change = Change::Move(id, address.to_owned());
        if present.with_change(&change).map_err(GoalError::Refused)? == *present {
            return Ok(());
        }
        if self.consensus.members().is_voter(id) {
            return Err(GoalError::Refused(format!("member {id} has a vote")));
        }
        if self.health(id, peers) == Health::Lost {
            self.change(&change);
        }
        Err(GoalError::Waiting(format!("member {id} has another address")))
    }

    /// How long a follower may take to acknowledge an entry and still count as healthy.
    pub(super) fn health_timeout(&self) -> Duration {
        self.consensus.options().timing.quorum_doubt + 4 * self.commit_latency.commit_time
    }

    /// The health of the member `id`. Only meaningful on the leader.
    pub fn health(&self, id: Id, peers: &Peers) -> Health {
        let (consensus, log) = (&self.consensus, self.consensus.log());
        let is_recent = |index| {
            let age = log.held_since(index).map(|since| consensus.now().since(since));
            index >= log.base().index && age.is_some_and(|age| age < self.health_timeout())
        };
        if id == self.id() {
            Health::Current
        } else if !peers.is_reachable(id) || consensus.is_silent(id, self.health_timeout()) {
            Health::Lost
        } else if consensus.match_indices().any(|(other, index)| other == id && is_recent(index)) {
            Health::Current
        } else {
            Health::Behind
        }
    }

    /// Appends the cluster's first configuration entry if there is none yet. After that, keeps the configured lease
    /// duration in line with the commit latency. Does nothing if the log format predates configuration entries.
    pub(super) fn maintain_configuration(&mut self) {
        if self.version() < MEMBERSHIP_VERSION || !self.may_configure() {
            return;
        }
        let (present, longest) = (self.consensus.lease_duration(), self.options.consensus.timing.lease);
        let lease = match self.consensus.members().is_sole_voter() {
            // With a single voter there is no failover that a long lease could delay. Use the longest lease, because
            // each renewal costs a disk sync.
            true => longest,
            false => self.commit_latency.choose_lease(present, self.options.shortest_lease, longest),
        };
        if self.consensus.log().configuration().is_none() {
            let initial_members = self.consensus.members().voters().iter();
            let addresses = initial_members.map(|id| (*id, self.addresses[id].clone()));
            self.consensus.propose_configuration(Configuration::initial(addresses, lease));
        } else if lease != present {
            self.change(&Change::Lease(lease));
        }
    }

    /// Records the addresses that the members report for themselves. If a member is reachable at a new address, the
    /// leader writes that address into the cluster's configuration.
    pub(super) fn update_addresses(&mut self, peers: &Peers) {
        for (id, address, works) in peers.announced() {
            self.addresses.entry(id).or_insert_with(|| address.to_owned());
            let member = self.consensus.log().configuration().and_then(|it| it.seats.get(&id));
            if works && member.is_some_and(|seat| seat.address != address) && self.may_configure() {
                self.change(&Change::Move(id, address.to_owned()));
            }
        }
    }

    fn may_configure(&self) -> bool {
        matches!(self.leadership, Leadership::Leading(_)) && self.consensus.may_configure()
    }

    fn change(&mut self, change: &Change) {
        if let Some(Ok(next)) = self.consensus.log().configuration().map(|it| it.with_change(change)) {
            info!("changing the configuration: {next}");
            self.consensus.propose_configuration(next);
        }
    }

    /// The address of a member, as "host:port"; `None` if it is unknown.
    pub fn address(&self, id: Id) -> Option<&str> {
        let member = self.consensus.log().configuration().and_then(|it| it.seats.get(&id));
        member.map(|seat| &seat.address).or_else(|| self.addresses.get(&id)).map(String::as_str)
    }
}
