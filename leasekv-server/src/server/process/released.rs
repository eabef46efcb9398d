//! Deprecated methods. They are kept so that code written for earlier releases still compiles.

use std::sync::Mutex;

use mio::Token;

use super::frames::{self, Frame, Supplement};
use super::links::Links;
use super::node::Node;
use super::tls::{Tls, Usage};
use crate::member::peers::handshake::{DiskState, StatusUpdate};
use crate::member::{Batch, Peers};
use crate::server::config::safeguards::Safeguards;
use crate::server::config::settings::{Settings, TlsFiles};
use crate::server::storage::identity;
use leasekv::consensus::{Message, Time};
use leasekv::id::Id;

impl Node {
    #[deprecated = "use `event_loop::run_server` for a whole server, or `Member::start`"]
    pub fn start(settings: &Settings, wake: impl Fn() + Send + 'static) -> Result<Node, String> {
        Node::start_with(settings, Safeguards::default(), |_| Ok(()), wake)
            .map_err(|error| identity::with_remedy(error, &settings.data).into())
    }

    #[deprecated = "the server's event loop passes the frames on; with a `Member` alone, use `Member::receive`"]
    pub fn receive(&mut self, now: Time, from: Id, frame: Frame) {
        self.receive_with(now, from, frame, Supplement::None);
    }

    /// Sends Raft messages and status updates to the other members.
    #[deprecated(note = "the server's event loop sends them; with a `Member` alone, use `Member::take_messages`")]
    pub fn send_messages(&mut self, links: &mut Links) {
        self.send_messages_shared(&Mutex::new(links));
    }
}

impl Links {
    /// Sends a message to a member, unless its link has no room.
    #[deprecated = "the server's event loop sends the messages"]
    pub fn send(&mut self, to: Id, message: &Message<Batch>) {
        if self.has_room(to) {
            let mut frame = Vec::new();
            frames::write_message(message, &mut frame);
            self.send_frame(to, &mut frame);
        }
    }

    #[deprecated = "it always reports a working disk"]
    pub fn broadcast_status(&mut self, update: &StatusUpdate) {
        self.broadcast_status_and_disk(update, DiskState::Works);
    }

    #[deprecated = "it does not report that a link has opened"]
    pub fn handle_event(&mut self, token: Token, now: Time, peers: &mut Peers) {
        self.receive(token, now, peers);
    }

    #[deprecated = "it counts a long turn as the peers' silence"]
    pub fn advance(&mut self, now: Time, peers: &mut Peers) {
        self.flush_and_reconnect(now, now, peers);
    }
}

impl Tls {
    /// Reads the certificates and keys again. Only new connections use them.
    ///
    /// # Errors
    ///
    /// As for [`read`](Self::read). The previous certificates and keys then stay in use.
    #[deprecated = "it blocks while it reads; send the server SIGHUP"]
    pub fn reload(&self, files: &TlsFiles) -> Result<(), String> {
        self.adopt(Tls::read(files)?, None)
    }

    /// Like [`reload`](Self::reload), but first checks the certificate as [`check_member`](Self::check_member) does.
    ///
    /// # Errors
    ///
    /// Also if the server has peers, and these would certainly refuse the certificate.
    #[deprecated = "it blocks while it reads; send the server SIGHUP"]
    pub fn reload_for(&self, files: &TlsFiles, usage: &Usage<'_>) -> Result<(), String> {
        self.adopt(Tls::read(files)?, Some(usage))
    }
}
