//! Leadership transfer (thesis §3.10). It causes no outage: the old leader gives up its lease, so the new leader need
//! not wait until the lease ends.

use super::entry::Command;
use super::node::Consensus;
use super::role::Role;
use super::role::transition::Transition;
use crate::id::Id;

impl<C: Command> Consensus<C> {
    /// Hands the leadership over to a voter that holds the whole log, if this replica leads and all its entries are
    /// committed. From then on this replica has no lease. Returns whether a follower was asked to take over; that
    /// follower may still fail to be elected.
    pub fn hand_over(&mut self) -> bool {
        match &mut self.role {
            Role::Leader(leader) => leader.hand_over(&mut self.core),
            _ => false,
        }
    }

    /// Stops leading without a successor, so that an ordinary election follows. Call this after a failed handover: the
    /// leader has given up its lease, and cannot get another one in this term.
    pub fn step_down(&mut self) {
        if self.leads() {
            self.core.leader = None;
            self.change(Some(Transition::StepBack));
        }
    }

    /// Handles the leader's request to take over: starts an election immediately. No pre-votes are needed, because
    /// they protect a working leader, and this leader has asked to be replaced.
    pub(super) fn on_timeout_now(&mut self, from: Id) {
        let core = &mut self.core;
        if core.leader != Some(from) || !matches!(self.role, Role::Follower(_)) {
            return;
        }
        core.released = Some(core.term);
        let voters = core.members.other_voters();
        self.change(Some(Transition::Stand {
            leader_suspected: true,
            voters,
            known: Default::default(),
        }));
    }
}
