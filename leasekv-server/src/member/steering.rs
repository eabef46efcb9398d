//! The operator's commands to a member: membership changes, leadership transfers, shutdown, and checkpoints.
//!
//! A membership change or a transfer takes several steps. The caller repeats its call until the result is `Ok` or a
//! refusal. A *checkpoint* is a copy of each member's keys at one log index, which `member verify` compares.
//!
//! A leader has a *backlog* if its commits take longer than disk syncs can explain. A successor may then never catch
//! up, so a normal transfer can fail. In that case the leader *withdraws*: it steps down and disconnects, and the other
//! members elect a leader among themselves.

use std::time::Duration;

use super::cluster::goal::{Goal, GoalError};
use super::cluster::{commit_wait, successors_despite_backlog};
use super::log::Checkpoint;
use super::peers::Peers;
use super::state::Member;
use leasekv::consensus::Time;
use leasekv::id::Id;

impl Member {
    /// Takes the next step towards `goal`, a requested membership change. Once the change is complete, returns the ID
    /// of the member that was added or removed.
    ///
    /// # Errors
    ///
    /// The change is still in progress, or was refused. The error says why.
    pub(crate) fn pursue(&mut self, goal: &Goal, peers: &Peers) -> Result<Id, GoalError> {
        self.update_leadership();
        let Member { core, configurator, succession, proposer, .. } = self;
        configurator.pursue(goal, peers, core, succession, proposer)
    }

    /// Corrects the address of a learner that the leader cannot reach. Returns `Ok` once the address is stored.
    ///
    /// # Errors
    ///
    /// The change is still in progress, or was refused. The error says why.
    pub(crate) fn move_learner(&mut self, id: Id, address: &str, peers: &Peers) -> Result<(), GoalError> {
        self.update_leadership();
        self.configurator.move_learner(id, address, peers, &mut self.core)
    }

    /// Chooses a voter that could take over from this leader now.
    ///
    /// # Errors
    ///
    /// There is none, or none yet. The error says why.
    pub(crate) fn choose_successor(&mut self, peers: &Peers) -> Result<Id, GoalError> {
        if let Some((id, _)) = successors_despite_backlog(peers, &self.core).max_by_key(|(_, matched)| *matched) {
            return Ok(id);
        }
        self.succession.check_transfer(&self.core)?;
        let id = self.configurator.choose_successor(peers, &self.core)?;
        self.configurator.check_successor(id, peers, &self.core, &mut self.proposer).map(|()| id)
    }

    /// Takes the next step to make `to` the leader. Returns `Ok` only at that member, once it leads.
    ///
    /// # Errors
    ///
    /// The transfer is still in progress, or was refused. The error says why.
    pub(crate) fn transfer_to(&mut self, to: Id, peers: &Peers) -> Result<(), GoalError> {
        if successors_despite_backlog(peers, &self.core).any(|(id, _)| id == to) {
            // If a voter other than `to` is elected, the operator's command repeats its request to that voter.
            self.succession.hand_over_despite_backlog(to, &mut self.core);
            self.update_leadership();
            return Err(GoalError::Waiting("the leader has a backlog of writes to commit".to_owned()));
        }
        self.succession.check_transfer(&self.core)?;
        if to == self.id() {
            return Ok(());
        }
        self.configurator.check_successor(to, peers, &self.core, &mut self.proposer)?;
        self.begin_transfer(Some(to));
        Err(GoalError::Waiting(format!("the leader hands over to member {to}")))
    }

    /// The number of commits that took at least one second while this member was leader, for the metrics.
    pub(crate) fn slow_commits(&self) -> u64 {
        self.configurator.slow_commits()
    }

    /// The age of this leader's oldest uncommitted entry. See [`commit_wait`].
    pub(crate) fn commit_wait(&self, now: Time) -> Duration {
        commit_wait(&self.core, now)
    }

    /// Whether this member has stepped down because of a backlog. The driver must then keep its outgoing connections
    /// closed, so that the other members elect a new leader among themselves.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.succession.is_withdrawn()
    }

    /// Begins to hand over to `to`, or to any voter. If that voter does not catch up soon, this member goes on leading.
    /// Does nothing if this member does not lead, or if it is already handing over.
    pub fn begin_transfer(&mut self, to: Option<Id>) {
        self.succession.begin_transfer(to, self.configurator.handover_timeout(&self.core), &self.core);
    }

    /// Begins an orderly shutdown. A leader first answers the requests that it has already logged, and then hands over
    /// the leadership. A sole voter has no successor, so it answers all requests that were submitted, and reports that
    /// it has no [room](Self::has_room) for more.
    pub fn resign(&mut self, now: Time) {
        self.core.set_clock(now);
        self.succession.begin_shutdown(now);
    }

    /// Asks all members to keep a copy of their keys as of the same log index, so that the copies can be compared.
    /// Returns `false` unless this member leads. The request is lost if the leader changes, or if this function is
    /// called again before the request is logged.
    pub(crate) fn request_checkpoint(&mut self, id: u64) -> bool {
        self.proposer.request_checkpoint(id, &self.core)
    }

    /// Takes the last checkpoint that this member has applied.
    pub(crate) fn take_checkpoint(&mut self) -> Option<Checkpoint> {
        self.core.store.checkpoint.take()
    }
}
