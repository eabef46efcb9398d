//! The reports between members: version stamps of their directories, the state of their disks, the log time, and
//! requests for a failover.
//!
//! While a peer rejects this member's handshake, this member reports no stamp in its status updates. So all peers keep
//! the stamp of the member's original directory. An operator who has restored an old copy by mistake can therefore put
//! the right directory back.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A *failover* here is a voluntary transfer of the leadership to another voter.

use std::time::Duration;

use smallvec::SmallVec;

use super::handshake::{DiskState, Status, StatusUpdate, TimeReport};
use super::state::Peers;
use crate::redis::request_limits::KeyCapacity;
use leasekv::consensus::Time;
use leasekv::id::Id;

/// How long this member may put off saving the version stamp that a peer reports for its data directory. The first
/// stamp after a peer's restart is saved at once.
const STORING_INTERVAL: Duration = Duration::from_secs(1);

impl Peers {
    /// Returns a status update to send to all peers, if this member's status has changed or a connection has opened
    /// since the last call.
    pub(crate) fn take_status_update(&mut self, now: Time) -> Option<StatusUpdate> {
        let update = StatusUpdate {
            moment: self.history.stamp().filter(|_| self.takes_part(now)),
            state: self.status,
            failover_term: self.failover_to_send.take(),
            disk: self.disk,
            key_capacity: self.key_capacity,
        };
        let has_changed = self.last_sent_status != Some(update);
        self.last_sent_status = Some(update);
        has_changed.then_some(update)
    }

    /// Handles a status update from another member.
    pub(crate) fn receive_status(&mut self, now: Time, from: Id, update: StatusUpdate) {
        let peer = self.peer(from);
        (peer.state, peer.disk, peer.key_capacity) = (Some(update.state), update.disk, update.key_capacity);
        self.note_peer_has_log(update.state.has_log);
        self.failover_received = self.failover_received.max(update.failover_term);
        // Before the first election, a peer has no vote or entry that it could lose, so its stamp is not recorded.
        let has_raft_state = self.log.term > 0 || self.status.has_log || update.state.has_log;
        let Some(stamp) = update.moment.filter(|_| has_raft_state) else {
            return;
        };
        let peer = self.peer(from);
        // A handshake from another process of the peer has displaced the connected process. If the displaced process is
        // still sending, that handshake was an old, delayed one, so undo the replacement.
        if let Some(process) = peer.displaced.take_if(|it| it.has_sent(&stamp)) {
            peer.displaced = Some(std::mem::replace(&mut peer.process, process));
        }
        let before = peer.directory.stamp.replace(stamp);
        if before.is_none_or(|before| !before.is_of_same_start(&stamp)) {
            self.save_schedule.schedule_stamps_and_lineage(now);
        } else if before != Some(stamp) {
            self.save_schedule.schedule_stamps_and_lineage(now + STORING_INTERVAL);
        }
    }

    /// Sets the status that this member reports to its peers.
    pub(crate) fn set_state(&mut self, state: Status) {
        self.status = state;
    }

    /// Whether writes must be refused because disks are nearly full: the reachable voters with enough space are not a
    /// majority, and at least one reachable voter is low on space. Without the second condition, a mere loss of
    /// connections would be reported as full disks.
    pub(crate) fn lacks_disk_space(&self) -> bool {
        let is_low_on_space = |id: Id| match self.peers.get(&id) {
            Some(peer) => peer.is_reachable().then(|| peer.state.is_some_and(|state| state.lacks_room)),
            None => Some(self.status.lacks_room),
        };
        self.members.voters().iter().any(|id| is_low_on_space(*id) == Some(true))
            && !self.members.is_quorum(|id| is_low_on_space(id) == Some(false))
    }

    /// How large the keys may become, so that the reachable voters that hold them are a majority. This member does not
    /// limit the result, because it measures itself more precisely. Nor does a lack of reachable voters.
    pub(crate) fn majority_capacity(&self) -> KeyCapacity {
        let capacity = |id: Id| match self.peers.get(&id) {
            Some(peer) => peer.is_reachable().then(|| peer.key_capacity.unwrap_or(KeyCapacity::UNLIMITED)),
            None => Some(KeyCapacity::UNLIMITED),
        };
        let voters =
            SmallVec::<_, 8>::from_iter(self.members.voters().iter().filter_map(|id| Some((*id, capacity(*id)?))));
        KeyCapacity(std::array::from_fn(|at| {
            let holds = |id: Id, mib: u32| voters.iter().any(|(voter, it)| *voter == id && it.0[at] >= mib);
            let sizes = voters.iter().map(|(_, it)| it.0[at]);
            sizes.filter(|mib| self.members.is_quorum(|id| holds(id, *mib))).max().unwrap_or(u32::MAX)
        }))
    }

    /// Sets the state of this member's disk, which the next status update reports.
    pub(crate) fn set_disk(&mut self, disk: DiskState) {
        self.disk = disk;
    }

    /// The state of the disk of any member, this one included.
    pub(crate) fn disk(&self, id: Id) -> DiskState {
        match id == self.members.own_id() {
            true => self.disk,
            false => self.peers.get(&id).map_or(DiskState::Works, |peer| peer.disk),
        }
    }

    /// Whether the cluster could continue without this member: the other voters that are connected to it in both
    /// directions, have a log and have a working disk form a majority.
    pub(crate) fn are_others_a_majority(&self) -> bool {
        let has_log = |id| self.peers[&id].state.is_some_and(|it| it.has_log);
        self.members.is_quorum(|id| self.is_linked(id) && has_log(id) && self.disk(id) == DiskState::Works)
    }

    /// Records the time report that came with a peer's acceptance of this member's handshake. A peer that has restarted
    /// can report only its wall clock. That report does not replace the peer's earlier report of the log time, which is
    /// still valid.
    pub(crate) fn note_time(&mut self, now: Time, from: Id, report: TimeReport) {
        let known = &mut self.peer(from).time;
        if !matches!((*known, report), (Some((TimeReport::Counted { .. }, _)), TimeReport::TimeOfDay { .. })) {
            *known = Some((report, now));
        }
    }

    pub(crate) fn time_reports(&self) -> impl Iterator<Item = (TimeReport, Time)> {
        self.peers.values().filter_map(|peer| peer.time)
    }

    /// The wall-clock times that peers with an empty log have reported, in Unix milliseconds, and when each report
    /// arrived.
    pub(crate) fn wall_clocks_of_empty(&self) -> impl Iterator<Item = (u64, Time)> {
        self.peers.values().filter_map(|peer| match peer.time? {
            (TimeReport::TimeOfDay { unix_ms }, at) if !peer.state?.has_log => Some((unix_ms, at)),
            _ => None,
        })
    }

    /// Asks the leader of the current term to hand over its leadership, with the next status update. Returns `false` if
    /// such a request is already pending.
    pub(crate) fn request_failover(&mut self) -> bool {
        self.failover_to_send.replace(self.log.term).is_none()
    }

    /// Takes the latest term for which a peer has requested a failover.
    pub(in crate::member) fn take_failover_request(&mut self) -> Option<u64> {
        self.failover_received.take()
    }
}
