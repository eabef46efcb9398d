//! Decides whether this member may bootstrap a new cluster.
//!
//! A member with an empty log may be new, or may have lost its data directory. So it may bootstrap a new cluster only
//! if no other member has data.

use super::peer::{LinkState, Peer};
use super::state::Peers;
use leasekv::consensus::Time;
use leasekv::id::Id;

impl Peers {
    /// Whether members with empty logs may bootstrap a new cluster. That is safe only if no peer has data.
    ///
    /// So every reachable peer must have reported an empty log. Unreachable peers are assumed to be empty, unless this
    /// member has ever seen a peer with data, or [`await_all`](Self::await_all) was called.
    pub(crate) fn may_bootstrap(&self, now: Time) -> bool {
        self.peer_with_possible_data(now).is_none()
    }

    /// Returns a peer that may have data. While there is one, this member must not bootstrap a new cluster.
    pub(super) fn peer_with_possible_data(&self, now: Time) -> Option<(Id, &Peer)> {
        let is_in_startup_wait = self.is_in_startup_wait(now);
        let awaits_all = self.awaits_all || self.is_bootstrapped;
        let peers = self.peers.iter().map(|(id, peer)| (*id, peer));
        let mut awaited = peers.filter(|(_, peer)| match peer.link.state {
            LinkState::Open => peer.state.is_none_or(|state| state.has_log),
            LinkState::Unaccepted => true,
            LinkState::Connecting => awaits_all || is_in_startup_wait,
            LinkState::Unreachable => awaits_all,
        });
        awaited.next()
    }

    /// Forbids bootstrapping a cluster until every peer has reported an empty log. A server always calls this. The
    /// simulation does not, so that it also covers the clusters that earlier releases bootstrapped with a majority.
    pub(crate) fn await_all(&mut self) {
        self.awaits_all = true;
    }

    /// Records whether a peer has log entries. If the peer has any, this member remembers on disk that the cluster is
    /// bootstrapped.
    pub(super) fn note_peer_has_log(&mut self, has_log: bool) {
        if has_log && !self.is_bootstrapped {
            self.is_bootstrapped = true;
            self.save_schedule.has_new_history = true;
        }
    }
}
