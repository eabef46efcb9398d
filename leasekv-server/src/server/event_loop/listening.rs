//! Listens for connections, and accepts them.

use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::time::Duration;

use log::warn;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Poll, Token};
use rustix::net::{AddressFamily, SocketType};

use super::standalone::Port;
use super::{FIRST_CONNECTION, HTTP, LISTENER, STANDALONE, Server};
use crate::server::process::machine;
use crate::server::process::stream::Stream;
use crate::server::session::connections::{Connection, Connections, Remote};
use crate::server::session::places::{self, Place};
use crate::server::session::{Shared, greeting};

/// The backlog passed to `listen`. The operating system may lower it.
const LISTEN_BACKLOG: i32 = 4_096;
/// The pause before accepting again, while no connection has to leave its place yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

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
    /// Accepts the connections that wait at any listener.
    pub(super) fn accept_all(&mut self) {
        self.accept_at = None;
        self.accept(LISTENER);
        self.accept(STANDALONE);
        if self.http.is_some() {
            self.accept(HTTP);
        }
    }

    /// Accepts the connections that wait at a listener, as far as there are places for them.
    pub(super) fn accept(&mut self, listener: Token) {
        loop {
            let place = match listener {
                HTTP => Place::Http,
                _ if Place::Client.is_free(&self.shared) => Place::Client,
                STANDALONE => Place::Surplus,
                _ => Place::Operator,
            };
            let mut yielding = None;
            if place != Place::Surplus && !place.is_free(&self.shared) {
                yielding = self.find_yielding(place);
                if yielding.is_none() {
                    self.accept_at.get_or_insert(self.shared.node.now() + RETRY_INTERVAL);
                    return;
                }
            }
            let accepted = match (listener, &self.http) {
                (HTTP, Some(http)) => http.accept(),
                (STANDALONE, _) => self.standalone.as_ref().map_or(Err(ErrorKind::WouldBlock.into()), Port::accept),
                _ => self.listener.accept(),
            };
            match accepted {
                Ok((socket, from)) => {
                    if let Some(index) = yielding {
                        self.cut_off(index);
                    }
                    if let Err(problem) = self.add_connection(socket, from, listener, place) {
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

    /// The index of the connection that has to leave its place of this kind to a new one, if any.
    fn find_yielding(&mut self, place: Place) -> Option<usize> {
        let (connections, now) = (&mut self.shared.connections, self.shared.node.now());
        let indices = connections.places.of(place).iter().map(|id| Connections::index_of(*id));
        let mut due: Vec<_> = indices.filter_map(|it| Some((places::yields_at(connections.get(it)?), it))).collect();
        due.retain(|(at, _)| *at <= now);
        due.sort_unstable();
        // A new connection is not to blame for bytes that the server has not read yet.
        let is_unread = |it: &mut Connection| {
            it.client().is_none() && !it.is_closing && it.stream.socket().peek(&mut [0]).is_ok_and(|count| count > 0)
        };
        due.into_iter().map(|(_, index)| index).find(|index| !connections.get_mut(*index).is_some_and(is_unread))
    }

    fn add_connection(
        &mut self,
        mut socket: TcpStream,
        from: SocketAddr,
        listener: Token,
        place: Place,
    ) -> Result<(), String> {
        self.limit_lingering();
        let is_free = place.is_free(&self.shared);
        let Shared { node, connections, metrics, .. } = &mut self.shared;
        if !is_free || connections.count() >= Connections::MAX {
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
        let remote = match listener {
            HTTP => Remote::Http,
            _ => Remote::Unknown { is_over_limit: place != Place::Client },
        };
        connections.add(from, stream, remote, node.now());
        let connection = connections.get_mut(index).expect("it was just added");
        connection.is_standalone = listener == STANDALONE;
        let id = connection.id;
        connections.places.assign(id, place);
        Ok(())
    }
}
