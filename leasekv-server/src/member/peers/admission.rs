//! Decides whether this member accepts the handshake on an incoming connection.
//!
//! The network can delay a handshake, so it may arrive after a newer one from the same peer. The decision therefore
//! applies only to the connection that carried the handshake. Closing a rejected connection does not mark the peer as
//! disconnected. After a handshake is accepted, the peer's earlier connection stays open until a further message
//! arrives on the new one.
//!
//! A member that restarts with an empty or outdated directory has forgotten votes and log entries, so it is rejected:
//!
//! - Each directory has a version stamp that changes with restarts and writes (see [`history`](super::history)).
//! - A member stores the last stamp that each peer has reported. If the peer comes back with an older or unrelated
//!   stamp, the member rejects it.
//! - A leader also rejects a follower that has lost entries after acknowledging them.
//!
//! A *stranger*, which is a member of another cluster with the same member IDs, is rejected too. Strangers are
//! recognized by the [*lineage*](super::lineage) in their handshake: the random ID of their cluster, and the origins of
//! the data directories that they know. A directory's *origin* is the random ID of its first startup.

use super::handshake::{DiskState, Handshake, HandshakeResponse, Refusal};
use super::lineage::Relation;
use super::peer::Process;
use super::state::Peers;
use leasekv::consensus::Time;
use leasekv::consensus::members::MAX_MEMBERS;
use leasekv::id::Id;

impl Peers {
    /// Whether the sender `from` could be a current or former member. Check this before calling
    /// [`receive_handshake`](Self::receive_handshake).
    ///
    /// A sender that is not in this member's configuration may have just joined. It counts as a possible member if its
    /// handshake has an address. A server sends its address only if it is a member of some cluster, as a joined server
    /// is. Whether the sender belongs to this cluster is checked later, by `receive_handshake`. Once `2 * MAX_MEMBERS`
    /// peers are known, no more such senders are admitted.
    pub(crate) fn may_be_member(&self, from: Id, handshake: &Handshake) -> bool {
        let is_other = from != self.members.own_id() && !from.is_unknown();
        let has_room = self.peers.len() < 2 * MAX_MEMBERS;
        self.knows(from) || self.removed.contains(&from) || is_other && has_room && handshake.address.is_some()
    }

    /// Accepts or rejects a peer's handshake, and returns the answer to send.
    pub(crate) fn receive_handshake(&mut self, from: Id, handshake: &Handshake) -> HandshakeResponse {
        let refusal = self.refusal_reason(from, handshake);
        let is_stale_handshake = self.is_stale_handshake(from, handshake);
        match (refusal, self.peers.get_mut(&from)) {
            (None, _) => self.accept(from, handshake),
            (Some(_), None) => {}
            // Do not record the rejection of a delayed handshake. A recorded rejection has no effect while the peer is
            // connected, but it would take effect as soon as the peer's working connection ended.
            (Some(_), Some(peer)) if is_stale_handshake && peer.is_connected => {}
            (Some(_), Some(peer)) => peer.rejected = refusal,
        }
        if refusal != Some(Refusal::Removed) {
            self.note_peer_has_log(handshake.state.has_log);
        }
        HandshakeResponse { refusal, lineage: self.lineage() }
    }

    /// Returns the reason to refuse a member; `None` if it is accepted.
    fn refusal_reason(&self, from: Id, handshake: &Handshake) -> Option<Refusal> {
        let is_foreign = match self.relation(from, &handshake.lineage) {
            Relation::Strangers => return Some(Refusal::Stranger),
            // A single server may run on an old copy of its directory from before its cluster grew, and may have
            // committed a new cluster ID since. Its former peers then look forked: they have another cluster ID, but
            // know its directory. Only their answers can tell the server that its directory is outdated. A stranger's
            // answer is ignored, so the former peers must not count as strangers.
            Relation::Forked => !self.is_single(),
            _ if self.removed.contains(&from) => return Some(Refusal::Removed),
            Relation::Unknown => self.committed_id.is_some() && !self.may_be_lagging_member(from, handshake),
            Relation::SameCluster => false,
        };
        self.lost_data(from, handshake).or(is_foreign.then_some(Refusal::Stranger))
    }

    /// Whether this server's log names no other member.
    pub(super) fn is_single(&self) -> bool {
        self.members.is_sole_voter() && self.members.peers().is_empty()
    }

    /// Whether a sender without this cluster's committed ID may be a member that has not received it yet.
    fn may_be_lagging_member(&self, from: Id, handshake: &Handshake) -> bool {
        let knows_its_stamp = self.peers.get(&from).is_some_and(|peer| peer.directory.stamp.is_some());
        let is_peer_without_later_term = self.members.is_peer(from) && handshake.log.term <= self.log.term;
        // The sender may be a member if its log is empty, if it has taken part here before, or if it is in the
        // configuration and its term is not ahead of this member's.
        !handshake.state.has_log || knows_its_stamp || is_peer_without_later_term
    }

    /// Returns `OldCopy` or `Emptied` if the handshake shows that its sender has lost data; otherwise `None`.
    fn lost_data(&self, from: Id, handshake: &Handshake) -> Option<Refusal> {
        let peer = self.peers.get(&from)?;
        // Both logs are empty, so there is no sign that the cluster ever had data that the peer could have lost.
        if !self.status.has_log && !handshake.state.has_log {
            return None;
        }
        let history_lacks_stamp = peer.directory.stamp.is_some_and(|stamp| !handshake.history.includes(&stamp));
        // The peer has lost data if its log lacks entries that it has acknowledged. The exception is a peer that has
        // seen a later term: a new leader may have truncated its log.
        let lacks_entries = handshake.log.term <= peer.directory.acknowledged.term
            && handshake.log.index < peer.directory.acknowledged.index;
        (history_lacks_stamp || lacks_entries).then_some(match handshake.state.has_log {
            true => Refusal::OldCopy,
            false => Refusal::Emptied,
        })
    }

    /// Whether a handshake only seems to show lost data because it is stale: the process that sent it has since
    /// reported a newer state on another connection.
    ///
    /// Usually the network has delayed such a handshake, and its sender has already abandoned the connection. The
    /// handshake is rejected anyway, because a virtual machine that was rolled back together with its memory looks the
    /// same.
    pub(crate) fn is_stale_handshake(&self, from: Id, handshake: &Handshake) -> bool {
        let stamps = self.peers.get(&from).and_then(|peer| peer.directory.stamp).zip(handshake.history.stamp());
        stamps.is_some_and(|(known, sent)| known.is_of_same_start(&sent))
            && matches!(self.refusal_reason(from, handshake), Some(Refusal::OldCopy | Refusal::Emptied))
    }

    /// Whether this handshake would be accepted in place of another process of `from` that is still connected.
    pub(crate) fn would_displace(&self, from: Id, handshake: &Handshake) -> bool {
        let connected = self.peers.get(&from).filter(|peer| peer.is_connected && peer.process.start.is_some());
        connected.is_some_and(|peer| handshake.history.stamp().is_some_and(|stamp| !peer.process.has_sent(&stamp)))
            && self.refusal_reason(from, handshake).is_none()
    }

    fn accept(&mut self, from: Id, handshake: &Handshake) {
        let peer = self.peers.entry(from).or_default();
        (peer.rejected, peer.stranger_called_at) = (None, None);
        let was_connected = std::mem::replace(&mut peer.is_connected, true);
        let process = Process {
            start: handshake.history.stamp(),
            address: handshake.address.clone(),
            version: Some(handshake.version),
        };
        if was_connected && process.start.is_some_and(|stamp| peer.process.has_sent(&stamp)) {
            // The same process is already connected, so this handshake may be a delayed one with an outdated status.
            // Ignore that status. If the handshake is current, a status update follows it.
            peer.process.address = process.address.or(peer.process.address.take());
            return;
        }
        let before = std::mem::replace(&mut peer.process, process);
        peer.displaced = was_connected.then_some(before);
        (peer.state, peer.disk) = (Some(handshake.state), DiskState::Works);
        let origin = handshake.history.origin();
        if origin.is_some() && origin != peer.directory.origin {
            // The peer has a different directory than before. Its handshake was accepted nevertheless, so the peer must
            // have lost the old directory before the cluster had a log. Forget the stamp of the old directory.
            if peer.directory.origin.is_some() {
                peer.directory.stamp = None;
                let is_new_cluster = !self.status.has_log && !handshake.state.has_log;
                self.emptied.extend(is_new_cluster.then_some(from));
            }
            peer.directory.origin = origin;
            self.save_schedule.schedule_stamps_and_lineage(Time::ZERO);
        }
    }

    /// Records that no accepted connection from a peer is left.
    pub(crate) fn note_disconnected(&mut self, from: Id) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.is_connected = false;
        }
    }
}
