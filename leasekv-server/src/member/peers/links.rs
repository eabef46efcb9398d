//! Which peers this member reaches, and at which addresses.
//!
//! A *link* is the outgoing connection from this member to a peer. Each peer also opens a connection in the other
//! direction.

use super::peer::{LinkState, Peer};
use super::state::Peers;
use leasekv::id::Id;

impl Peers {
    pub(crate) fn note_link(&mut self, to: Id, link: LinkState) {
        let peer = self.peer(to);
        peer.link.state = link;
        peer.link.has_accepted |= link == LinkState::Open;
    }

    /// Records why the link to the peer `to` has failed.
    pub(crate) fn note_link_problem(&mut self, to: Id, problem: &str) {
        problem.clone_into(&mut self.peer(to).link.problem);
    }

    /// Records that this member has reached the peer `to` at `address`.
    pub(crate) fn note_reached_address(&mut self, to: Id, address: &str) {
        address.clone_into(&mut self.peer(to).link.reached_address);
    }

    /// The state of this member's link to the peer `to`.
    pub(crate) fn link(&self, to: Id) -> LinkState {
        let peer = self.peers.get(&to);
        peer.map_or(LinkState::Unreachable, |peer| peer.link.state)
    }

    /// Whether the connection to a peer is open, and this member has not rejected the peer's handshake.
    pub(crate) fn is_reachable(&self, peer: Id) -> bool {
        self.peers.get(&peer).is_some_and(Peer::is_reachable)
    }

    /// Whether this member and a peer are connected in both directions.
    pub(crate) fn is_linked(&self, peer: Id) -> bool {
        let peer = self.peers.get(&peer);
        peer.is_some_and(|peer| peer.is_reachable() && peer.is_connected)
    }

    /// Returns a voter that is running, but is connected with this member in only one direction.
    pub(crate) fn half_linked_voter(&self) -> Option<Id> {
        let mut voters = (self.peers.iter()).filter(|(id, _)| self.members.is_voter(**id));
        voters.find_map(|(id, peer)| (peer.is_reachable() != peer.is_connected).then_some(*id))
    }

    /// Whether this member and its reachable peers form a majority.
    pub(crate) fn reaches_majority(&self) -> bool {
        self.members.is_quorum(|id| id == self.members.own_id() || self.is_reachable(id))
    }

    /// The learners to which no link is open, each with the reason.
    pub(crate) fn unlinked_learners(&self) -> impl Iterator<Item = (Id, &str)> {
        self.peers.iter().filter_map(|(id, peer)| {
            let has_failed = peer.link.state != LinkState::Open && !peer.link.problem.is_empty();
            (has_failed && !self.members.is_voter(*id)).then_some((*id, &*peer.link.problem))
        })
    }

    /// Returns the address that each member, including this one, has announced for itself. The `bool` is `true` if the
    /// member is known to be reachable at that address.
    pub(crate) fn announced(&self) -> impl Iterator<Item = (Id, &str, bool)> {
        let others = self.peers.iter().filter_map(|(id, peer)| {
            let address = peer.process.address.as_deref()?;
            Some((*id, address, peer.is_reachable() && peer.link.reached_address == address))
        });
        others.chain([(self.members.own_id(), self.own_address(), true)])
    }
}
