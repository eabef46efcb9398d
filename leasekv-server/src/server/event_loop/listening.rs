//! Listens for connections, and accepts them.

use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;

use log::warn;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Poll, Token};
use rustix::net::{AddressFamily, SocketType};

use super::standalone::Port;
use super::{FIRST_CONNECTION, HTTP, STANDALONE, Server};
use crate::server::process::machine;
use crate::server::process::stream::Stream;
use crate::server::session::connections::{Connections, Remote};
use crate::server::session::{Shared, greeting};

/// The backlog passed to `listen`. The operating system may lower it.
const LISTEN_BACKLOG: i32 = 4_096;
/// The number of extra connections allowed above the client limit, so that other members can still connect. Members and
/// clients look alike until they send their first bytes.
const SPARE_CONNECTIONS: usize = 32;

/// Binds a socket to `address` without listening yet. Connections are refused until [`listen`] is called.
pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let socket = rustix::net::socket(family, SocketType::STREAM, None)?;
    rustix::net::sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::io::ioctl_fionbio(&socket, true)?;
    rustix::net::bind(&socket, &address)?;
    Ok(TcpListener::from_std(socket.into()))
}

pub(super) fn listen(mut listener: TcpListener, poll: &Poll, token: Token) -> io::Result<TcpListener> {
    rustix::net::listen(&listener, LISTEN_BACKLOG)?;
    poll.registry().register(&mut listener, token, Interest::READABLE)?;
    Ok(listener)
}

impl Server {
    /// Accepts all connections that wait at a listener.
    pub(super) fn accept(&mut self, listener: Token) {
        loop {
            let accepted = match (listener, &self.http) {
                (HTTP, Some(http)) => http.accept(),
                (STANDALONE, _) => self.standalone.as_ref().map_or(Err(ErrorKind::WouldBlock.into()), Port::accept),
                _ => self.listener.accept(),
            };
            match accepted {
                Ok((socket, from)) => {
                    if let Err(problem) = self.add_connection(socket, from, listener) {
                        warn!("refusing a connection from {from}: {problem}");
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    // Give up for now. `do_housekeeping` tries again.
                    return warn!("cannot accept connections: {error}");
                }
            }
        }
    }

    fn add_connection(&mut self, mut socket: TcpStream, from: SocketAddr, listener: Token) -> Result<(), String> {
        let Shared { settings, node, connections, metrics, .. } = &mut self.shared;
        let allowed = settings.max_clients + node.peers.ids().count() + 1;
        let count = connections.count();
        if count >= (allowed + SPARE_CONNECTIONS).min(Connections::MAX) {
            // Write errors are ignored: the client may have disconnected.
            let _ = socket.write(greeting::TOO_MANY);
            metrics.rejected_connections += 1;
            return Err("too many connections".to_owned());
        }
        let set_up = socket.set_nodelay(true);
        set_up.and_then(|()| machine::keep_alive(&socket)).map_err(|error| error.to_string())?;
        let mut stream = match &self.tls {
            Some(tls) if listener != HTTP => tls.accept(socket).map_err(|error| error.to_string())?,
            _ => Stream::Plain(socket),
        };
        let index = connections.next_index();
        let token = Token(FIRST_CONNECTION + index);
        let both = Interest::READABLE | Interest::WRITABLE;
        let registered = self.poll.registry().register(stream.socket(), token, both);
        registered.map_err(|error| error.to_string())?;
        let is_over_limit = count >= allowed;
        let remote = match listener {
            HTTP => Remote::Http,
            _ => Remote::Unknown { is_over_limit },
        };
        connections.add(from, stream, remote, node.now());
        connections.get_mut(index).expect("it was just added").is_standalone = listener == STANDALONE;
        Ok(())
    }
}
