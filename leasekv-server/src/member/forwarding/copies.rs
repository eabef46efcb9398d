//! Tells how many members have a committed entry on their disks. Only the leader knows that, so the others ask it.

use super::Message;
use crate::member::Member;
use crate::redis::keyspace::clock::OUTCOME_VERSION;
use leasekv::consensus::Index;
use leasekv::id::Id;

impl Member {
    /// The number of other members that are known to have the committed entry `index` on their disks. Beyond a quorum,
    /// only those count that are `reachable`.
    pub fn copies_elsewhere(&self, index: Index, reachable: impl Fn(Id) -> bool) -> usize {
        let (members, log) = (self.consensus.members(), self.consensus.log());
        let counts = |(id, stored): &(Id, Index)| *stored >= index && members.is_peer(*id) && reachable(*id);
        let reported = match self.consensus.is_leader() {
            true => self.consensus.match_indices().filter(counts).count(),
            false => self.forwarding.copies.iter().copied().filter(counts).count(),
        };
        // During a change of the voters, the entry may have been committed by a smaller quorum.
        let is_settled = log.configuration_index() <= log.commit_index() && !members.voters().is_empty();
        let promised = if is_settled { members.quorum() - usize::from(members.is_voter(self.id())) } else { 0 };
        reported.max(promised)
    }

    /// Asks the leader for the news that [`copies_elsewhere`](Self::copies_elsewhere) needs at other members.
    pub fn ask_for_copies(&mut self) {
        let leader = self.consensus.leader().filter(|id| *id != self.id() && self.version() >= OUTCOME_VERSION);
        leader.inspect(|leader| self.send(*leader, Message::Survey));
    }

    /// Answers a [`Message::Survey`]. Entries that are not committed are left out, because others may replace them.
    pub(super) fn report_copies(&mut self, to: Id) {
        if self.consensus.is_leader() {
            let log = self.consensus.log();
            let all = self.consensus.match_indices().chain([(self.id(), log.durable_index())]);
            let copies = all.map(|(id, stored)| (id, stored.min(log.commit_index()))).collect();
            self.send(to, Message::Copies(copies));
        }
    }
}
