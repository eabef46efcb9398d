//! Counts how many members have a committed entry on their disks. Only the leader knows that, so the others ask it.
//!
//! A follower may store an entry before it learns of the commit, and its `READONLY` clients see the entry only once it
//! is applied. Raft does not report that to the leader, so the leader asks its followers while a `WAIT` needs to know.

use std::collections::{BTreeMap, BTreeSet};

use crate::member::log::Core;
use crate::member::message::Message;
use leasekv::consensus::Index;
use leasekv::id::Id;

/// The leader's last response to a [`Message::Survey`]: for each member, the last committed entry on its disk.
#[derive(Debug, Default)]
pub(crate) struct Copies(pub(super) Vec<(Id, Index)>);

impl Copies {
    /// The number of other members that are known to have the committed entry `index` on their disks. This is the
    /// larger of two numbers: the `reachable` members that are reported to have the entry, and the other voters that
    /// must have it because it is committed.
    pub(crate) fn elsewhere(&self, index: Index, reachable: impl Fn(Id) -> bool, core: &Core) -> usize {
        let (members, log) = (core.consensus.members(), core.consensus.log());
        let has_copy = |(id, stored): &(Id, Index)| *stored >= index && members.is_peer(*id) && reachable(*id);
        let reported = match core.consensus.is_leader() {
            true => core.consensus.match_indices().filter(has_copy).count(),
            false => self.0.iter().copied().filter(has_copy).count(),
        };
        // A committed entry is on the disks of a quorum, which may include this member. Do not rely on that during a
        // membership change, because the entry may have been committed by a smaller quorum.
        let is_membership_stable = log.configuration_index() <= log.commit_index() && !members.voters().is_empty();
        let guaranteed =
            if is_membership_stable { members.quorum() - usize::from(members.is_voter(core.id())) } else { 0 };
        reported.max(guaranteed)
    }

    /// The leader's response to a survey. Uncommitted entries are left out, because a later leader may replace them.
    pub(super) fn report(core: &Core) -> Message {
        let log = core.consensus.log();
        let all = core.consensus.match_indices().chain([(core.id(), log.durable_index())]);
        Message::Copies(all.map(|(id, stored)| (id, stored.min(log.commit_index()))).collect())
    }
}

/// What the members tell each other about the entries that they have applied.
#[derive(Debug, Default)]
pub(crate) struct AppliedReports {
    /// The last report on each peer's present connection.
    pub(super) received: BTreeMap<Id, Index>,
    /// The peers that have had a report on the present link, and have not asked for another. The first report only
    /// shows the peer that this member answers such questions.
    pub(super) informed: BTreeSet<Id>,
}

impl AppliedReports {
    /// Adds the reports that are due to `outbox`.
    pub(super) fn send(&mut self, core: &Core, outbox: &mut Vec<(Id, Message)>) {
        for peer in core.consensus.members().peers().iter().filter(|peer| self.informed.insert(**peer)) {
            outbox.push((*peer, Message::Applied(core.applied())));
        }
    }

    /// Whether `peer` reports what it has applied, and has not reported the entry `index` yet.
    pub(crate) fn is_behind(&self, peer: Id, index: Index) -> bool {
        self.received.get(&peer).is_some_and(|applied| *applied < index)
    }
}
