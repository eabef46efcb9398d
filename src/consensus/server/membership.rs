//! The rules by which a leader changes the [configuration](super::configuration) (thesis §4.1).

use super::configuration::Configuration;
use crate::consensus::core::Core;
use crate::consensus::entry::{Command, Payload};
use crate::consensus::node::Consensus;
use crate::consensus::role::Role;
use crate::consensus::role::leader::Leader;
use crate::consensus::types::LogId;

impl<C: Command> Consensus<C> {
    /// Whether this replica leads and may change the configuration now.
    pub fn may_configure(&self) -> bool {
        self.is_leader() && Leader::may_configure(&self.core)
    }

    /// Appends a configuration to the log. It is in force immediately.
    ///
    /// # Panics
    ///
    /// If [`may_configure`](Self::may_configure) is `false`, the configuration is invalid, it differs from the present
    /// one in more than one voter, or this replica is not one of its voters.
    pub fn propose_configuration(&mut self, next: Configuration) -> LogId {
        match &mut self.role {
            Role::Leader(leader) => leader.propose_configuration(&mut self.core, next),
            _ => panic!("only a leader changes the configuration"),
        }
    }
}

impl Leader {
    /// Whether the membership may change now (thesis §4.1). There are two conditions:
    /// - The previous change is committed.
    /// - This leader has committed an entry in its own term (Ongaro's correction of 2015).
    ///
    /// Without them, two changes could be in progress at once, and their quorums might not overlap.
    fn may_configure<C: Command>(core: &Core<C>) -> bool {
        let (log, options) = (&core.log, &core.options);
        let has_committed = core.is_of_this_term(log.commit_index());
        let is_last_change_committed = log.configuration_index() <= log.commit_index();
        options.members_change && has_committed && is_last_change_committed
    }

    /// Appends the configuration `next`, which may add or remove at most one voter. It must not remove this leader:
    /// transfer the leadership first.
    fn propose_configuration<C: Command>(&mut self, core: &mut Core<C>, next: Configuration) -> LogId {
        assert!(Leader::may_configure(core), "no change is allowed now");
        assert_eq!(next.check(), Ok(()));
        let before = core.members.clone();
        let id = core.append(Payload::Configuration(Box::new(next)));
        core.apply_configuration();
        let after = &core.members;
        let all = before.voters().iter().chain(after.voters());
        let changed = all.filter(|id| before.is_voter(**id) != after.is_voter(**id));
        assert!(changed.count() <= 1, "one voter changes at a time");
        assert!(after.is_voter(core.own_id()), "a leader is a voter");
        self.replicator.update_followers(core);
        id
    }
}
