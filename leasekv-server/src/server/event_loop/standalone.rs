//! The port for applications. It listens only while the member can serve them, so that a balancer sees the difference.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use log::{info, warn};

use super::{STANDALONE, Server};
use crate::member::forwarding::Availability;
use crate::server::process::system::{Poll, TcpListener, TcpStream, bind, listen};
use crate::server::session::commands::tracking;
use crate::server::session::connections::{Remote, mark_dirty};

#[derive(Debug)]
pub(super) struct Port {
    address: SocketAddr,
    /// While the port is closed, this is a socket that is only bound. `None` if binding has failed.
    socket: Option<TcpListener>,
    is_open: bool,
    /// Whether the last attempt to listen has failed.
    has_failed: bool,
}

impl Port {
    /// Reserves `address`. If its port is 0, replaces that by the one that the system has chosen.
    pub(super) fn bind(address: &mut SocketAddr) -> Result<Port, String> {
        let bound = bind(*address).and_then(|socket| Ok((socket.local_addr()?, socket)));
        let (bound, socket) = bound.map_err(|error| format!("--listen-standalone {address}: {error}"))?;
        *address = bound;
        Ok(Port { address: bound, socket: Some(socket), is_open: false, has_failed: false })
    }

    pub(super) fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.socket.as_ref().filter(|_| self.is_open).ok_or(ErrorKind::WouldBlock)?.accept()
    }

    fn open(&mut self, poll: &Poll) {
        let socket = self.socket.take().map_or_else(|| bind(self.address), Ok);
        match socket.and_then(|socket| listen(socket, poll, STANDALONE)) {
            Ok(socket) => {
                info!("applications can connect to {}", self.address);
                (self.socket, self.is_open, self.has_failed) = (Some(socket), true, false);
            }
            Err(_) if self.has_failed => {}
            Err(error) => {
                warn!("--listen-standalone {}: {error}; trying again", self.address);
                self.has_failed = true;
            }
        }
    }

    fn close(&mut self) {
        info!("applications can no longer connect to {}", self.address);
        (self.socket, self.is_open) = (None, false);
        self.socket = bind(self.address).ok();
    }
}

impl Server {
    /// Opens or closes the port as the member's state requires, and ends the sessions that cannot go on. Call this
    /// before published messages are delivered.
    pub(super) fn update_standalone(&mut self) {
        if self.shared.node.member.take_skipped() {
            self.end_subscriptions();
        }
        let member = &self.shared.node.member;
        let Some(port) = &mut self.standalone else {
            return;
        };
        let is_available = member.availability() != Availability::Closed && !self.shared.is_shutdown_requested;
        match (port.is_open, is_available) {
            (false, true) => port.open(&self.poll),
            (true, false) => {
                port.close();
                self.end_standalone_sessions();
            }
            _ => {}
        }
    }

    /// Reads no more from the port's connections, and closes each once its requests are answered.
    fn end_standalone_sessions(&mut self) {
        for connection in self.shared.connections.iter_mut().filter(|it| it.is_standalone) {
            connection.is_closing = true;
            mark_dirty(connection, &mut self.dirty);
        }
    }

    /// Disconnects the subscribers at both ports, because they may have missed messages. They get no later ones.
    /// The channel of invalidations does not count: it has just told its subscribers to drop all keys.
    fn end_subscriptions(&mut self) {
        for connection in self.shared.connections.iter_mut() {
            if let Remote::Client(client) = &mut connection.remote
                && client.subscriptions.count() > usize::from(client.subscriptions.channels.contains(tracking::CHANNEL))
            {
                warn!("closing {}: a snapshot has replaced messages that it may have subscribed to", connection.from);
                client.subscriptions.unsubscribe_all(connection.id, &self.shared.node.member);
                connection.is_closing = true;
                mark_dirty(connection, &mut self.dirty);
            }
        }
    }
}
