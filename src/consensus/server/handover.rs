//! Leadership transfer: a leader hands its role to another voter, for example before it stops (thesis §3.10).
//!
//! The successor's side is `handle_timeout_now` in `handlers.rs`.

use ::log::info;

use crate::consensus::core::Core;
use crate::consensus::entry::Command;
use crate::consensus::message::Body;
use crate::consensus::node::Consensus;
use crate::consensus::role::Role;
use crate::consensus::role::leader::Leader;
use crate::id::Id;

impl<C: Command> Consensus<C> {
    /// Starts a leadership transfer: asks a fully caught-up voter to take over, and gives up the lease. Does nothing
    /// unless this replica leads, has held a lease in this term, and has committed all its entries.
    ///
    /// Returns whether a voter was asked. That voter may still lose the election.
    pub fn transfer_leadership(&mut self) -> bool {
        match &mut self.role {
            Role::Leader(leader) => leader.transfer_leadership(&mut self.core, None),
            _ => false,
        }
    }

    /// Like [`transfer_leadership`](Self::transfer_leadership), but asks no other voter than `successor`.
    pub fn transfer_leadership_to(&mut self, successor: Id) -> bool {
        match &mut self.role {
            Role::Leader(leader) => leader.transfer_leadership(&mut self.core, Some(successor)),
            _ => false,
        }
    }

    /// Makes the leader step down, so that an ordinary election follows.
    ///
    /// Call this after a failed leadership transfer, which leaves the leader without a lease for the rest of its term.
    pub fn step_down(&mut self) {
        if self.is_leader() {
            info!("stepping down in term {}", self.core.term);
            self.core.leader = None;
            self.become_follower();
        }
    }
}

impl Leader {
    /// Transfers the leadership: asks a voter that holds the whole log to start an election immediately (thesis §3.10).
    /// This leader gives up its lease, so the successor need not wait for the lease to end. Returns whether a voter was
    /// asked. If `wanted` names a voter, no other is asked.
    fn transfer_leadership<C: Command>(&mut self, core: &mut Core<C>, wanted: Option<Id>) -> bool {
        let last = core.log.last_index();
        if !self.lease.was_held() || core.log.commit_index() < last {
            return false;
        }
        let followers = self.replicator.followers();
        let up_to_date = followers
            .filter(|(id, _)| wanted.is_none_or(|wanted| wanted == *id))
            .filter(|(id, progress)| core.members.is_voter(*id) && progress.matched == last);
        let successor = up_to_date.max_by_key(|(_, progress)| progress.contact.heard_at);
        let Some((successor, _)) = successor else {
            return false;
        };
        info!("handing the leadership over to {successor}");
        self.lease.give_up();
        core.send(successor, Body::TimeoutNow);
        true
    }
}
