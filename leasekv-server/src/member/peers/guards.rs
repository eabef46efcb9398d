//! The guards against a split brain: whether this member may take part in Raft, and whether it may serve clients.
//!
//! This file records the signs of a second cluster. [`split_brain`](super::split_brain) decides from them whether to
//! stop serving. A *stranger* is a member of another cluster with the same member IDs.
//!
//! More terms:
//!
//! - A member *takes part* in Raft if it may send and accept Raft messages.
//! - A stranger *calls* when it opens a connection to this member.
//! - `member recover` is the operator's command that turns one surviving member into a new cluster.

use super::handshake::{Handshake, Refusal};
use super::peer::{LinkState, Peer};
use super::problem::Problem;
use super::split_brain::{CALLER_TIMEOUT, ServingState, Situation};
use super::state::Peers;
use leasekv::consensus::Time;
use leasekv::id::Id;

impl Peers {
    /// Whether this member may send and accept Raft messages.
    ///
    /// At startup, it must first wait a limited time for its peers to answer its handshakes. It must also stay out of
    /// Raft while a peer rejects it for having lost data or having been removed, and once its log has diverged.
    pub(crate) fn takes_part(&self, now: Time) -> bool {
        let is_awaited = |peer: &Peer| {
            !peer.link.has_accepted && matches!(peer.link.state, LinkState::Connecting | LinkState::Unaccepted)
        };
        let awaits_answer = self.is_in_startup_wait(now) && self.peers.values().any(is_awaited);
        !awaits_answer && self.refused().is_none() && self.evidence.divergence.is_none()
    }

    /// Whether this member may serve clients. `was_always_alone` is set if its log has never named another member.
    pub(crate) fn serving_state(&self, now: Time, was_always_alone: bool) -> ServingState {
        let situation = Situation {
            was_always_alone,
            is_sole_voter: self.members.is_sole_voter(),
            is_in_startup_wait: self.is_in_startup_wait(now),
            takes_part: self.takes_part(now),
            refused: self.refused(),
        };
        self.evidence.serving_state(now, situation)
    }

    /// Records that an incoming handshake was rejected as a stranger's. A stranger with an empty log is ignored,
    /// because it is no sign of a second cluster with data.
    pub(crate) fn note_stranger_call(&mut self, now: Time, from: Id, handshake: &Handshake) {
        if !handshake.state.has_log {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.stranger_called_at = Some(now);
        }
        if handshake.lineage.recognizes(self.members.own_id(), &self.lineage()) == Some(false) {
            self.evidence.forgotten_peer = Some((from, now));
        }
    }

    /// Detects that this cluster was bootstrapped by mistake, by members that have lost their directories. The sign is
    /// an initial voter that has never taken part in this cluster, and keeps connecting with the data of another
    /// cluster. That other cluster is probably the original one. Returns such a voter.
    ///
    /// Returns `None` once this cluster has a committed ID. By then all its initial voters have taken part, so a
    /// stranger cannot be one of them.
    pub(crate) fn rival(&self, now: Time) -> Option<Id> {
        let calls = |peer: &Peer| peer.stranger_called_at.is_some_and(|at| now.since(at) < CALLER_TIMEOUT);
        let mut callers = self.peers.iter().filter(|(_, peer)| calls(peer)).map(|(id, _)| *id);
        callers.find(|id| self.committed_id.is_none() && self.members.is_voter(*id) && !self.has_met(*id))
    }

    /// Whether a connecting server was in the same cluster as this member before `member recover`. `cluster` is the
    /// cluster ID in the header of the server's connection, and differs from this member's cluster ID. If the result is
    /// `true`, the caller must send the [`removal_response`](super::former::removal_response), which makes the
    /// server exit.
    pub(crate) fn is_former_member(&self, from: Id, cluster: u128, handshake: &Handshake) -> bool {
        self.former_clusters.include(self.members.own_id(), from, cluster, handshake)
    }

    /// Returns a peer that has left this cluster by `member recover`, and has rejected this member for that reason.
    pub(crate) fn recovered_peer(&self) -> Option<Id> {
        self.peers.iter().find_map(|(id, peer)| peer.answer.is_recovered.then_some(*id))
    }

    /// Returns the problem, if any, that keeps this member from taking part in Raft or from bootstrapping a cluster.
    pub(crate) fn problem(&self, now: Time) -> Option<Problem> {
        if let Some(refused) = self.refused() {
            return Some(refused);
        }
        if self.status.has_log {
            let stranger = self.peers.iter().find_map(|(id, peer)| {
                let has_called = peer.active_rejection() == Some(Refusal::Stranger);
                (has_called || peer.answer.is_from_stranger).then_some(Problem::Stranger(*id))
            });
            return stranger.filter(|_| !self.reaches_majority());
        }
        let (awaited, _) = self.peer_with_possible_data(now)?;
        let mut peers = self.peers.iter();
        let other = peers.find(|(_, peer)| peer.state.is_some_and(|state| state.has_log));
        Some(match other {
            Some((id, _)) => Problem::Empty(*id),
            None => Problem::Unknown(awaited),
        })
    }

    /// If no majority is reachable, returns a peer that this member has rejected, as a possible cause.
    pub(crate) fn refused_peer_without_majority(&self) -> Option<Id> {
        let mut peers = self.peers.iter();
        let refused =
            peers.find(|(_, peer)| peer.active_rejection().is_some_and(|refusal| refusal != Refusal::Stranger));
        refused.map(|(id, _)| *id).filter(|_| !self.reaches_majority())
    }
}
