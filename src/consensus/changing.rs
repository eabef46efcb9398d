//! Changes of the [configuration](super::configuration) by the leader (thesis §4.1).
//!
//! Three rules keep the quorums of all possible leaders overlapping:
//! - The previous change must be committed.
//! - The leader must have committed an entry of its own term. Otherwise an uncommitted change of an earlier leader
//!   could still be committed later, and the two configurations could differ in two voters (Ongaro's correction of
//!   2015).
//! - A leader does not remove itself. It hands the leadership over, and its successor removes it.

use super::configuration::Configuration;
use super::entry::{Command, Payload};
use super::mistakes::Mistake;
use super::node::Consensus;
use super::role::Role;
use super::types::LogId;

impl<C: Command> Consensus<C> {
    /// Whether this replica leads and may change the configuration now.
    pub fn may_configure(&self) -> bool {
        let (core, log) = (&self.core, &self.core.log);
        let has_committed = core.is_of_this_term(log.commit())
            || core.options.makes(Mistake::ChangeBeforeOwnCommit);
        let is_settled =
            log.configured_at() <= log.commit() || core.options.makes(Mistake::OverlappingChanges);
        core.options.members_change && self.leads() && has_committed && is_settled
    }

    /// Appends a configuration to the log. It is in force immediately.
    ///
    /// # Panics
    ///
    /// If [`may_configure`](Self::may_configure) is `false`, the configuration is invalid, it differs from the present
    /// one in more than one voter, or this replica is not one of its voters.
    pub fn configure(&mut self, next: Configuration) -> LogId {
        assert!(self.may_configure(), "no change is allowed now");
        assert_eq!(next.check(), Ok(()));
        let core = &mut self.core;
        let before = core.members.clone();
        let id = core.append(Payload::Configuration(Box::new(next)));
        core.follow_configuration();
        let after = &core.members;
        let all = before.voters().iter().chain(after.voters());
        let changed = all.filter(|id| before.is_voter(**id) != after.is_voter(**id));
        assert!(changed.count() <= 1, "one voter changes at a time");
        assert!(after.is_voter(core.own()), "a leader is a voter");
        if let Role::Leader(leader) = &mut self.role {
            leader.replicator.follow_members(core);
        }
        id
    }
}
