//! Listens for connections, and accepts them.

use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use log::warn;
use mio::{Interest, Token};

use super::standalone::Port;
use super::{FIRST_CONNECTION, HTTP, LISTENER, STANDALONE, Server, WAKER};
use crate::server::config::settings::Settings;
use crate::server::process::stream::Stream;
use crate::server::process::system::{self, Poll, TcpListener, TcpStream, Waker, bind, listen};
use crate::server::session::connections::{Connection, Connections, Remote};
use crate::server::session::places::{self, Place};
use crate::server::session::{Shared, greeting};

/// The pause before accepting again, while no connection has to leave its place yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The ports of a starting server. Only that for HTTP accepts connections yet.
pub(crate) struct Ports {
    pub(crate) poll: Poll,
    pub(crate) waker: Arc<Waker>,
    pub(super) listener: TcpListener,
    pub(super) http: Option<TcpListener>,
    pub(super) standalone: Option<Port>,
}

impl Ports {
    /// Reserves the addresses. Replaces port 0 in `settings` by the one that the system has chosen.
    pub(crate) fn bind(settings: &mut Settings) -> Result<Ports, String> {
        let text = |error: io::Error| error.to_string();
        let poll = Poll::new().map_err(text)?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER).map_err(text)?);
        let listener = bind(settings.listen).map_err(|error| format!("--listen {}: {error}", settings.listen))?;
        let http = settings.http.map(|address| {
            let http = bind(address).and_then(|http| listen(http, &poll, HTTP));
            http.map_err(|error| format!("--http {address}: {error}"))
        });
        let http = http.transpose()?;
        if settings.listen.port() == 0 {
            settings.listen = listener.local_addr().map_err(text)?;
        }
        let standalone = settings.listen_standalone.as_mut().map(Port::bind).transpose()?;
        Ok(Ports { poll, waker, listener, http, standalone })
    }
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
        set_up.and_then(|()| system::keep_alive(&socket)).map_err(|error| error.to_string())?;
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
