//! Builds this member's handshake, and handles the peers' responses to it.
//!
//! If a peer rejects this member's handshake, this member stops taking part in Raft. But a rejection by a *stranger*, a
//! member of another cluster with the same member IDs, must not do that, or a wrong address could stop a healthy
//! cluster. So a stranger's response only makes that one connection fail.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - An *answer* is a peer's response to this member's handshake. It accepts or rejects this member.

use super::former;
use super::handshake::{Handshake, HandshakeResponse, Refusal};
use super::lineage::Relation;
use super::problem::Problem;
use super::state::Peers;
use leasekv::id::Id;

impl Peers {
    /// Returns the handshake message that this member sends on a new connection.
    pub(crate) fn handshake(&self) -> Handshake {
        Handshake {
            version: self.offered_version,
            history: self.history.clone(),
            state: self.status,
            log: self.log,
            address: self.announces_address().then(|| self.address.clone()),
            lineage: self.lineage(),
        }
    }

    /// Whether the handshake has this member's address. That is so once its log has a configuration, and after a restart:
    /// a member can stop before that entry reaches its disk, and come back at another address.
    ///
    /// A peer admits an unknown sender that has an address. With `--cluster` and a wrong `--id`, a server has the right
    /// cluster ID without being a member. It never sees a term, and must not announce its address.
    fn announces_address(&self) -> bool {
        let is_member = self.has_derived_cluster || self.log.term > 0;
        self.is_configured || self.history.has_restarted() && is_member
    }

    /// Handles a peer's answer to this member's handshake.
    ///
    /// # Errors
    ///
    /// The reason, if the peer has rejected this member or is a stranger.
    pub(crate) fn receive_response(&mut self, from: Id, answer: &HandshakeResponse) -> Result<(), String> {
        let (refusal, relation) = (answer.refusal, self.relation(from, &answer.lineage));
        // A joining member receives its first log entries before the entry with the cluster's ID. During that time, a
        // peer that does not know about the new member yet rejects it as a stranger. A retry will succeed.
        let is_joining = !self.members.is_voter(self.members.own_id());
        self.peer(from).answer.is_refusal_temporary = refusal == Some(Refusal::Stranger)
            && (relation == Relation::SameCluster || relation == Relation::Unknown && is_joining);
        let is_stranger = match relation {
            Relation::Strangers => true,
            Relation::Forked => !self.is_single(),
            Relation::SameCluster | Relation::Unknown => false,
        };
        let peer = self.peer(from);
        peer.answer.is_from_stranger = is_stranger || refusal == Some(Refusal::Stranger);
        if peer.answer.is_from_stranger {
            return Err(Problem::Stranger(from).to_string());
        }
        peer.answer.refusal = refusal;
        peer.answer.is_recovered = *answer == former::removal_response();
        if let Some(refusal) = refusal {
            return Err(Problem::Refused(from, refusal).to_string());
        }
        // The peer has just connected, so it has missed the last status update. Force a resend.
        self.last_sent_status = None;
        Ok(())
    }

    /// Records that a peer has refused the connection without responding to the handshake, because it does not know
    /// this member. If this is a new member that has no configuration yet, the refusal counts as temporary. The member
    /// may be in the middle of being removed: peers do not know it while that removal is uncommitted, and it must retry
    /// to learn whether the removal commits.
    pub(crate) fn note_unrecognised(&mut self, by: Id) {
        self.peer(by).answer.is_refusal_temporary = self.members.voters().is_empty();
    }

    /// Whether the peer's latest rejection is temporary, so that the caller must reconnect after the usual backoff.
    /// Returns `true` only once for each such rejection.
    pub(crate) fn take_temporary_refusal(&mut self, from: Id) -> bool {
        std::mem::take(&mut self.peer(from).answer.is_refusal_temporary)
    }

    /// If a peer has rejected this member's handshake, returns that peer and its reason.
    pub(crate) fn refused(&self) -> Option<Problem> {
        let mut peers = self.peers.iter();
        peers.find_map(|(id, peer)| Some(Problem::Refused(*id, peer.answer.refusal?)))
    }

    /// Whether this member was removed from the cluster. If so, the process must exit.
    pub(crate) fn is_removed(&self) -> bool {
        self.removed.contains(&self.members.own_id())
            || self.peers.values().any(|peer| peer.answer.refusal == Some(Refusal::Removed))
    }
}
