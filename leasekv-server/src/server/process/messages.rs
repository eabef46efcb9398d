//! Passes messages between the [`Node`] (this server's Raft member with its data directory) and its connections to the
//! other members. This member sends on its [`Links`], the connections that it has opened.
//!
//! There are three kinds of messages:
//!
//! - Raft messages.
//! - *Forwarding* messages, which carry the client requests that a follower passes on to the leader, and related data
//!   such as the number of subscribers.
//! - *Status updates*, which report facts that Raft does not track, such as how far the sender's data directory has
//!   been written.
//!
//! A member neither sends nor accepts Raft messages unless it *takes part* in Raft. It does not take part while it
//! waits for its peers' handshake responses at startup, or while a peer rejects it, for example for having lost data.

use std::sync::Mutex;

use super::frames::{self, Frame};
use super::keep_alive::lock;
use super::links::Links;
use super::node::Node;
use crate::member::peers::LinkState;
use leasekv::consensus::Time;
use leasekv::id::Id;

impl Node {
    /// Processes a frame from another member. `now` must not be earlier than the frame's arrival.
    pub(crate) fn receive(&mut self, now: Time, from: Id, frame: Frame) {
        match frame {
            Frame::StatusUpdate(notice) => self.peers.receive_status(now, from, notice),
            Frame::Ping => {}
            Frame::Busy => self.member.note_peer_busy(),
            Frame::Forwarded(message) => self.member.receive_forwarded(now, from, message),
            Frame::Message(message) => {
                if self.peers.takes_part(now) {
                    self.member.receive(now, from, message);
                }
            }
        }
    }

    /// Sends Raft messages and status updates to the other members. Must be called after each [`step`](Self::step).
    pub(crate) fn send_messages(&mut self, links: &Mutex<Links>) {
        let now = self.now();
        // Send the status update before any vote. The update reports how far this data directory has been written, so
        // the peers can later recognize and refuse an older backup of the directory. Such a backup lacks the vote, and
        // would let this member vote twice in one term.
        if let Some(notice) = self.peers.take_status_update(now) {
            lock(links).broadcast_status(&notice);
        }
        let takes_part = self.peers.takes_part(now);
        let mut send = |to: Id, write: &dyn Fn(&mut Vec<u8>)| {
            let is_sent = takes_part && self.peers.is_reachable(to) && lock(links).has_room(to);
            if is_sent {
                // Encode without the lock, so that a long message does not hold up the keep-alives.
                write(&mut self.frame);
                lock(links).send_frame(to, &mut self.frame);
            }
            is_sent
        };
        for envelope in self.member.take_messages() {
            send(envelope.to, &|frame| frames::write_message(&envelope.message, frame));
        }
        // Most forwarding messages are repeated or safe to lose. The messages with the number of Pub/Sub subscribers,
        // however, are normally resent only when a new link opens. So the member must learn of each message that was
        // dropped while its link stayed open, for example because the link's buffer was full.
        let mut dropped = Vec::new();
        for (to, message) in self.member.take_forwarded() {
            if !send(to, &|frame| frames::write_forwarded(&message, frame)) && self.peers.link(to) == LinkState::Open {
                dropped.push((to, message));
            }
        }
        dropped.iter().for_each(|(to, message)| self.member.note_dropped(*to, message));
    }
}
