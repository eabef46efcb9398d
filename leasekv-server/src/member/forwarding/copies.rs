//! Counts how many members have a committed entry on their disks. Only the leader knows that, so the others ask it.

use crate::member::log::Core;
use crate::member::message::Message;
use leasekv::consensus::Index;
use leasekv::id::Id;

/// The leader's last response to a [`Message::Survey`]: for each member, the last committed entry on its disk.
#[derive(Debug, Default)]
pub(crate) struct Copies(pub(super) Vec<(Id, Index)>);

impl Copies {
    /// The number of other members that are known to have the committed entry `index` on their disks. This is the
    /// number of `reachable` members that are reported to have it. A committed entry is on a quorum of disks, so the
    /// result is at least a quorum, less this member.
    pub(crate) fn elsewhere(&self, index: Index, reachable: impl Fn(Id) -> bool, core: &Core) -> usize {
        let (members, log) = (core.consensus.members(), core.consensus.log());
        let counts = |(id, stored): &(Id, Index)| *stored >= index && members.is_peer(*id) && reachable(*id);
        let reported = match core.consensus.is_leader() {
            true => core.consensus.match_indices().filter(counts).count(),
            false => self.0.iter().copied().filter(counts).count(),
        };
        // A committed entry is on a quorum of disks. That is not relied on during a change of the voters, because the
        // entry may have been committed by a smaller quorum.
        let is_settled = log.configuration_index() <= log.commit_index() && !members.voters().is_empty();
        let promised = if is_settled { members.quorum() - usize::from(members.is_voter(core.id())) } else { 0 };
        reported.max(promised)
    }

    /// The leader's response to a survey. Uncommitted entries are left out, because a later leader may replace them.
    pub(super) fn report(core: &Core) -> Message {
        let log = core.consensus.log();
        let all = core.consensus.match_indices().chain([(core.id(), log.durable_index())]);
        Message::Copies(all.map(|(id, stored)| (id, stored.min(log.commit_index()))).collect())
    }
}
