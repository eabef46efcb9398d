//! Passes messages between the node and its connections to the other members.

use std::borrow::BorrowMut;
use std::sync::Mutex;

use super::frames::{self, Frame, Supplement};
use super::keep_alive::lock;
use super::links::Links;
use super::node::Node;
use crate::member::Batch;
use crate::member::peers::LinkState;
use leasekv::consensus::message::Body;
use leasekv::consensus::{LogId, Message, Time};
use leasekv::id::Id;

impl Node {
    /// Processes a frame from another member. `now` must not be earlier than the frame's arrival.
    pub(crate) fn receive_with(&mut self, now: Time, from: Id, frame: Frame, supplement: Supplement) {
        match supplement {
            Supplement::None => {}
            Supplement::Disk(disk) => self.peers.note_disk(from, disk),
        }
        match frame {
            Frame::StatusUpdate(notice) => self.peers.receive_status(now, from, notice),
            Frame::Ping => {}
            Frame::Busy => self.member.note_peer_busy(),
            Frame::Forwarded(message) => self.member.receive_forwarded(now, from, message),
            Frame::Message(message) => {
                if let Some(has_log) = has_log(&message) {
                    self.peers.note_message(from, has_log);
                }
                if self.peers.takes_part(now) {
                    self.member.receive(now, from, message);
                }
            }
        }
    }

    /// Sends Raft messages and status updates to the other members. Must be called after each [`step`](Self::step).
    pub(crate) fn send_messages_shared(&mut self, links: &Mutex<impl BorrowMut<Links>>) {
        let now = self.now();
        // Send the status update before any vote. It tells the peers how recent this data directory is. If an older
        // backup is restored later, they can refuse it: it lacks the vote, and would let this member vote twice.
        if let Some(notice) = self.peers.take_status_update(now) {
            (*lock(links)).borrow_mut().broadcast_status_with(&notice, self.peers.disk(self.identity.id));
        }
        let takes_part = self.peers.takes_part(now);
        let mut send = |to: Id, write: &dyn Fn(&mut Vec<u8>)| {
            let is_sent = takes_part && self.peers.is_reachable(to) && (*lock(links)).borrow().has_room(to);
            if is_sent {
                // Encode without the lock, so that a long message does not hold up the keep-alives.
                write(&mut self.frame);
                (*lock(links)).borrow_mut().send_frame(to, &mut self.frame);
            }
            is_sent
        };
        for envelope in self.member.take_messages() {
            send(envelope.to, &|frame| frames::write_message(&envelope.message, frame));
        }
        // Most messages are repeated or safe to lose, but subscriber counts are only resent on a new link. So report
        // the messages that were dropped although their link stays open, for example because its buffer is full.
        let mut dropped = Vec::new();
        for (to, message) in self.member.take_forwarded() {
            if !send(to, &|frame| frames::write_forwarded(&message, frame)) && self.peers.link(to) == LinkState::Open {
                dropped.push((to, message));
            }
        }
        dropped.iter().for_each(|(to, message)| self.member.note_dropped(*to, message));
    }
}

/// Whether the sender of a message has entries in its log. `None` if the message does not show it.
fn has_log(message: &Message<Batch>) -> Option<bool> {
    let last = match &message.body {
        // The log of a leader is never empty, because each leader first appends an entry of its own.
        Body::Append(_) | Body::Snapshot(_) => return Some(true),
        Body::PreVote(request) | Body::Vote(request) => request.last,
        Body::PreVoteResponse(response) | Body::VoteResponse(response) => response.last,
        Body::AppendResponse(_) | Body::SnapshotResponse(_) | Body::TimeoutNow => return None,
    };
    Some(last != LogId::default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasekv::consensus::message::{VoteRequest, VoteResponse};
    use leasekv::consensus::{Incarnation, Index, Term};

    #[test]
    fn a_vote_shows_by_its_last_entry_whether_the_sender_has_a_log() {
        let shown = |body| has_log(&Message { term: Term(1), leader: Id(1), incarnation: Incarnation(1), body });
        for (last, expected) in [(LogId::default(), false), (LogId { term: Term(1), index: Index(1) }, true)] {
            let request = || VoteRequest { last, leader_suspected: false };
            let response = || VoteResponse { last, granted: false };
            let bodies = [
                Body::PreVote(request()),
                Body::Vote(request()),
                Body::PreVoteResponse(response()),
                Body::VoteResponse(response()),
            ];
            assert_eq!(bodies.map(shown), [Some(expected); 4]);
        }
        assert_eq!(shown(Body::TimeoutNow), None);
    }
}
