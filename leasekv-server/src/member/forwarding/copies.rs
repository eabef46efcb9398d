//! Tells how many members have a committed entry on their disks. Only the leader knows that, so the others ask it.

use super::{Forwarding, Message};
use crate::member::clients::Clients;
use crate::member::core::Core;
use leasekv::consensus::Index;
use leasekv::id::Id;

impl Forwarding {
    pub(in crate::member) fn copies_elsewhere(
        &self,
        index: Index,
        reachable: impl Fn(Id) -> bool,
        core: &Core,
    ) -> usize {
        let (members, log) = (core.consensus.members(), core.consensus.log());
        let counts = |(id, stored): &(Id, Index)| *stored >= index && members.is_peer(*id) && reachable(*id);
        let reported = match core.consensus.is_leader() {
            true => core.consensus.match_indices().filter(counts).count(),
            false => self.copies.iter().copied().filter(counts).count(),
        };
        // During a change of the voters, the entry may have been committed by a smaller quorum.
        let is_settled = log.configuration_index() <= log.commit_index() && !members.voters().is_empty();
        let promised = if is_settled { members.quorum() - usize::from(members.is_voter(core.id())) } else { 0 };
        reported.max(promised)
    }

    pub(in crate::member) fn ask_for_copies(&mut self, core: &Core) {
        let leader = core.consensus.leader().filter(|id| *id != core.id() && core.version().has_forwarding());
        self.outbox.extend(leader.map(|leader| (leader, Message::Survey)));
    }

    /// Answers a [`Message::Survey`]. Entries that are not committed are left out, because others may replace them.
    pub(super) fn report_copies(&mut self, to: Id, core: &Core, clients: &mut Clients) {
        if core.consensus.is_leader() {
            let log = core.consensus.log();
            let all = core.consensus.match_indices().chain([(core.id(), log.durable_index())]);
            let copies = all.map(|(id, stored)| (id, stored.min(log.commit_index()))).collect();
            self.send(to, Message::Copies(copies), core, clients);
        }
    }
}
