//! The guards against a split brain: whether this member may take part in Raft, and whether it may serve clients.
//!
//! This file records the signs of a second cluster, and gathers the facts from which [`split_brain`](super::split_brain)
//! decides.

use super::handshake::{Handshake, Refusal};
use super::peer::{LinkState, Peer};
use super::problem::Problem;
use super::split_brain::{CALLER_TIMEOUT, Situation, Standing};
use super::state::Peers;
use leasekv::consensus::Time;
use leasekv::id::Id;

impl Peers {
    /// Whether this member may send and accept Raft messages.
    ///
    /// At startup, it must first wait a limited time for its peers to answer its handshakes. It must also stay out of
    /// Raft while a peer rejects it for having lost data or having been removed, and once its log has diverged.
    pub fn takes_part(&self, now: Time) -> bool {
        let is_awaited = |peer: &Peer| {
            !peer.link.has_accepted && matches!(peer.link.state, LinkState::Connecting | LinkState::Unaccepted)
        };
        let awaits_answer = self.is_in_startup_wait(now) && self.peers.values().any(is_awaited);
        !awaits_answer && self.refused().is_none() && self.evidence.divergence.is_none()
    }

    pub(crate) fn standing(&self, now: Time, was_always_alone: bool) -> Standing {
        let situation = Situation {
            was_always_alone,
            is_sole_voter: self.members.is_sole_voter(),
            is_in_startup_wait: self.is_in_startup_wait(now),
            takes_part: self.takes_part(now),
            refused: self.refused(),
        };
        self.evidence.standing(now, situation)
    }

    /// Records that a caller was rejected as a stranger. One without data proves nothing.
    pub(crate) fn note_stranger_call(&mut self, now: Time, from: Id, handshake: &Handshake) {
        if !handshake.state.has_log {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.stranger_called_at = Some(now);
        }
        if handshake.caller_lineage().recognizes(self.members.own_id(), &self.lineage()) == Some(false) {
            self.evidence.forgotten_peer = Some((from, now));
        }
    }

    /// Returns a founder that has never taken part in this cluster, and keeps calling with the data of another one. That
    /// is probably the older cluster, whose other members have lost their directories and founded this one.
    ///
    /// A cluster with a committed ID has met all its founders, so no stranger is its rival.
    pub(crate) fn rival(&self, now: Time) -> Option<Id> {
        let calls = |peer: &Peer| peer.stranger_called_at.is_some_and(|at| now.since(at) < CALLER_TIMEOUT);
        let mut callers = self.peers.iter().filter(|(_, peer)| calls(peer)).map(|(id, _)| *id);
        callers.find(|id| self.committed_id.is_none() && self.members.is_voter(*id) && !self.has_met(*id))
    }

    /// Whether a caller whose header names another `cluster` was in one with this member before `member recover`. If so, it
    /// must get the [`dismissal`](super::former::dismissal).
    pub(crate) fn is_former_member(&self, from: Id, cluster: u128, handshake: &Handshake) -> bool {
        self.former_clusters.include(self.members.own_id(), from, cluster, handshake)
    }

    /// The peer that has dismissed this member, because it has become a new cluster by `member recover`.
    pub(crate) fn recovered_peer(&self) -> Option<Id> {
        self.peers.iter().find_map(|(id, peer)| peer.answer.is_recovered.then_some(*id))
    }

    /// Returns the problem, if any, that keeps this member from taking part in Raft or from bootstrapping a cluster.
    pub fn problem(&self, now: Time) -> Option<Problem> {
        if let Some(refused) = self.refused() {
            return Some(refused);
        }
        if self.state.has_log {
            let stranger = self.peers.iter().find_map(|(id, peer)| {
                let has_called = peer.shut_out() == Some(Refusal::Stranger);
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
    pub fn refused_peer_without_majority(&self) -> Option<Id> {
        let mut peers = self.peers.iter();
        let refused = peers.find(|(_, peer)| peer.shut_out().is_some_and(|it| it != Refusal::Stranger));
        refused.map(|(id, _)| *id).filter(|_| !self.reaches_majority())
    }
}
