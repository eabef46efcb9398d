//! The standalone port (`--listen-standalone`), at which the cluster looks like a single Redis server.
//!
//! The port listens only while this member can serve clients. Otherwise it refuses connections, so a load balancer
//! needs only a TCP health check to route around the member.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use log::{info, warn};

use super::output::Output;
use super::tokens::STANDALONE;
use crate::member::forwarding::Availability;
use crate::server::config::fatal::Fatal;
use crate::server::process::system::{Poll, TcpListener, TcpStream, bind, listen};
use crate::server::session::Shared;

/// The listening socket of the standalone port. The port is *open* while the socket listens.
#[derive(Debug)]
pub(super) struct Port {
    address: SocketAddr,
    /// While the port is closed, the socket is bound but not listening, which keeps the address reserved. `None` if
    /// binding has failed.
    socket: Option<TcpListener>,
    is_open: bool,
    /// Whether the last attempt to listen has failed. Only the first of several failures in a row is logged.
    has_failed: bool,
}

impl Port {
    /// Reserves `address`. If its port is 0, replaces the 0 by the port that the system has chosen.
    pub(super) fn bind(address: &mut SocketAddr) -> Result<Port, Fatal> {
        let bound = bind(*address).and_then(|socket| Ok((socket.local_addr()?, socket)));
        let (bound, socket) =
            bound.map_err(|error| Fatal::of_option(format!("--listen-standalone {address}"), &error))?;
        *address = bound;
        Ok(Port { address: bound, socket: Some(socket), is_open: false, has_failed: false })
    }

    pub(super) fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.socket.as_ref().filter(|_| self.is_open).ok_or(ErrorKind::WouldBlock)?.accept()
    }

    /// Opens or closes the port, depending on whether the member can serve clients. Closing the port also ends the
    /// sessions of its clients.
    pub(super) fn update(&mut self, poll: &Poll, shared: &mut Shared, output: &mut Output) {
        let is_available = shared.node.member.availability() != Availability::Closed
            && !shared.node.is_stopped()
            && !shared.is_shutdown_requested;
        match (self.is_open, is_available) {
            (false, true) => self.open(poll),
            (true, false) => {
                self.close();
                shared.connections.iter_mut().filter(|it| it.is_standalone).for_each(|it| output.end_session(it));
            }
            _ => {}
        }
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
        // Stop listening by dropping the socket. That must happen before the address can be bound again.
        (self.socket, self.is_open) = (None, false);
        self.socket = bind(self.address).ok();
    }
}
