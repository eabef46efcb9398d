//! Read-only access to a replica's Raft state.

use std::time::Duration;

use super::durable::HardState;
use super::entry::Command;
use super::log::Log;
use super::members::Members;
use super::node::Consensus;
use super::options::Options;
use super::replication::progress::Progress;
use super::replication::replicator::{Replicator, is_far_behind};
use super::role::Role;
use super::time::Time;
use super::types::{Incarnation, Index, LogId, Term};
use crate::id::Id;

impl<C: Command> Consensus<C> {
    /// The latest time that the caller has passed in. The replica never reads a clock itself.
    pub fn now(&self) -> Time {
        self.core.now
    }

    pub fn members(&self) -> &Members {
        &self.core.members
    }

    /// This replica's incarnation: a random ID that changes whenever the replica restarts without its stored state.
    pub fn incarnation(&self) -> Incarnation {
        self.core.incarnation()
    }

    pub fn term(&self) -> Term {
        self.core.term
    }

    /// The candidate that this replica voted for in the current term.
    pub fn voted_for(&self) -> Option<Id> {
        self.core.voted_for
    }

    /// The leader of the current term, as far as this replica knows.
    pub fn leader(&self) -> Option<Id> {
        self.core.leader
    }

    pub fn is_leader(&self) -> bool {
        self.core.is_leader()
    }

    pub fn log(&self) -> &Log<C> {
        &self.core.log
    }

    /// The last entry that the snapshot covers; the zero log ID if there is no snapshot.
    pub fn snapshot_last(&self) -> LogId {
        let snapshot = self.core.snapshot.as_ref();
        snapshot.map_or(LogId::default(), |snapshot| snapshot.last)
    }

    /// The current snapshot, whether or not it is on the disk.
    pub fn snapshot(&self) -> Option<&super::snapshot::Snapshot> {
        self.core.snapshot.as_ref()
    }

    /// The last entry that the leader's snapshot covers, while this replica is receiving one.
    pub fn incoming_snapshot(&self) -> Option<LogId> {
        self.core.incoming.as_ref().map(|it| it.last())
    }

    /// Whether this replica has any log entries or a snapshot. If this is `false` on all members, the cluster has never
    /// committed anything.
    pub fn has_log(&self) -> bool {
        self.core.log.last_index() > Index::ZERO
    }

    /// Whether this replica has committed everything that a leader last reported as committed. Always `true` on the
    /// leader.
    pub fn has_reached_leader_commit(&self) -> bool {
        self.core.has_reached_leader_commit()
    }

    /// Whether this replica has committed everything that the current leader has reported as committed, including an
    /// entry of the current term. Without such an entry, the leader's own commit index could be stale.
    pub fn is_up_to_date(&self) -> bool {
        self.core.knows_leader_commit()
            && self.core.has_reached_leader_commit()
            && self.core.is_of_this_term(self.core.log.commit_index())
    }

    /// The replica's hard state, if it has no write left to wait for. Its disk must then have that state.
    pub(crate) fn settled_hard_state(&self) -> Option<HardState> {
        self.core.awaited_write().is_none().then(|| self.core.hard_state())
    }

    /// The replica's Raft settings, such as timeouts and size limits.
    pub fn options(&self) -> &Options {
        &self.core.options
    }

    /// The time until this replica's lease expires; `None` if it has no lease. With a lease, it may serve reads
    /// locally.
    pub fn lease_left(&self) -> Option<Duration> {
        match &self.role {
            Role::Leader(leader) => leader.lease_left(&self.core),
            _ => None,
        }
    }

    /// The duration of a leader's lease. A log entry can change this setting. Until that entry is committed, the
    /// shorter of the old and new durations applies.
    pub fn lease_duration(&self) -> Duration {
        super::lease::duration(&self.core)
    }

    /// Whether this leader has been waiting at least `timeout` for `follower` to respond. `false` on other replicas.
    pub fn is_silent(&self, follower: Id, timeout: Duration) -> bool {
        let progress = self.replicator().and_then(|it| it.find(follower));
        progress.is_some_and(|it| it.contact.is_silent(self.core.listened_until(), timeout))
    }

    /// The time at which this leader will suspect that it has lost its quorum, unless enough followers respond first.
    /// `None` if it is not waiting for a quorum, or is not the leader.
    pub fn doubts_quorum_at(&self) -> Option<Time> {
        self.replicator()?.doubts_quorum_at(&self.core)
    }

    /// Whether this replica is a leader that has waited too long for a quorum to respond, and so may be cut off.
    pub fn doubts_quorum(&self) -> bool {
        self.replicator().is_some_and(|it| it.doubts_quorum(&self.core))
    }

    /// The peers from which this replica has accepted a message, also before a restart.
    pub fn known_peers(&self) -> impl Iterator<Item = Id> {
        self.core.known_peers()
    }

    /// The time of the last message from a peer.
    pub fn heard_at(&self, peer: Id) -> Option<Time> {
        self.core.heard_at(peer)
    }

    /// How long the last measured write took to become durable.
    pub fn sync_time(&self) -> Duration {
        self.core.write_tracker.sync_time()
    }

    /// Raft's `matchIndex` for each follower. Empty if this replica is not the leader.
    pub fn match_indices(&self) -> impl Iterator<Item = (Id, Index)> {
        let followers = self.replicator().into_iter().flat_map(Replicator::followers);
        followers.map(|(id, progress)| (id, progress.matched))
    }

    /// The leader's replication state for its followers; `None` if this replica is not the leader.
    pub(crate) fn replicator(&self) -> Option<&Replicator> {
        match &self.role {
            Role::Leader(leader) => Some(&leader.replicator),
            _ => None,
        }
    }

    /// The last index that a quorum has, counting the leader's unsynced entries; 0 if this replica does not lead.
    pub(crate) fn held_by_quorum(&self) -> Index {
        let replicator = self.replicator();
        replicator.map_or(Index::ZERO, |it| it.held_by_quorum(&self.core))
    }

    /// How long to wait for a response before an append is regarded as lost; zero if this replica does not lead.
    pub(crate) fn response_timeout(&self) -> Duration {
        let replicator = self.replicator();
        replicator.map_or(Duration::ZERO, |it| it.response_timeout(&self.core.options.timing))
    }

    /// Whether a follower lacks more entries than fit into one append.
    pub(crate) fn is_far_behind(&self, progress: &Progress) -> bool {
        is_far_behind(&self.core, progress)
    }

    /// The time since this follower last heard from its leader; `None` if the leader is unknown or seems to have
    /// failed.
    pub fn leader_heard_ago(&self) -> Option<Duration> {
        match &self.role {
            Role::Follower(follower) => follower.leader_heard_ago(self.core.now),
            _ => None,
        }
    }

    pub fn role(&self) -> RoleName {
        match self.role {
            Role::Follower(_) => RoleName::Follower,
            Role::PreCandidate(_) => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }
}

/// A replica's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks for pre-votes.
    PreCandidate,
    /// Asks for votes in its term.
    Candidate,
    /// Leads its term.
    Leader,
}
