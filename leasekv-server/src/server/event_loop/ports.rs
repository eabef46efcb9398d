//! Listens on the server's ports, and accepts connections.
//!
//! There are up to three ports. The *cluster port* (`--listen`) serves Redis clients and the other members. The
//! *standalone port* (`--listen-standalone`) makes the cluster look like a single Redis server. The HTTP port
//! (`--http`) serves health probes and metrics. It is only bound here, because [a thread](super::http_port) serves it.
//!
//! Each accepted connection takes a *slot*, and each kind of slot has its own limit:
//!
//! - There are `--max-clients` *client* slots.
//! - Once those are taken, a new connection at the cluster port gets an *operator* slot. That keeps the server
//!   reachable for operators and other members.
//! - At the standalone port, a connection beyond `--max-clients` gets a *surplus* slot instead. That slot is held only
//!   so that the client can be sent the error that there are too many clients.
//!
//! If all operator slots are taken, a new connection evicts an old connection whose *grace period* is over. The grace
//! period is the short time that a connection gets to send its request. If no connection can be evicted, the new
//! connection stays in the listen backlog, and accepting is retried shortly.

use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use log::{info, warn};
use mio::{Interest, Token};

use super::closing::close_now;
use super::http_port::HttpListener;
use super::lingering::Lingering;
use super::output::Output;
use super::standalone::Port;
use super::tokens::{FIRST_CONNECTION, LISTENER, STANDALONE, WAKER};
use crate::server::config::fatal::Fatal;
use crate::server::config::settings::Settings;
use crate::server::process::stream::Stream;
use crate::server::process::system::{self, Poll, TcpListener, TcpStream, Waker, bind, listen};
use crate::server::process::tls::Tls;
use crate::server::session::connections::{Connection, Connections, Remote, SlotKind};
use crate::server::session::unsent::UnsentBytes;
use crate::server::session::{Shared, greeting, slots};
use leasekv::consensus::Time;

/// The pause before accepting is retried, if all slots are taken and no connection can be evicted yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The server's ports, and the poll that watches them and all their connections.
#[derive(Debug)]
pub(crate) struct Ports {
    pub(crate) poll: Poll,
    pub(crate) waker: Arc<Waker>,
    listener: TcpListener,
    /// The HTTP port, until its thread has taken it.
    pub(super) http: Option<HttpListener>,
    standalone: Option<Port>,
    tls: Option<Tls>,
    /// When to call [`accept_all`](Self::accept_all) again, because connections may be waiting for a free slot.
    pub(super) retry_at: Option<Time>,
}

impl Ports {
    /// Binds all addresses. If a port in `settings` is 0, replaces it by the port that the system has chosen. Only the
    /// HTTP port starts listening here. The other ports refuse connections until the server has started.
    pub(crate) fn bind(settings: &mut Settings) -> Result<Ports, Fatal> {
        let poll = Poll::new().map_err(Fatal::transient)?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER).map_err(Fatal::transient)?);
        let listener =
            bind(settings.listen).map_err(|error| Fatal::of_option(format!("--listen {}", settings.listen), &error))?;
        let http = settings.http.map(|address| {
            HttpListener::bind(address).map_err(|error| Fatal::of_option(format!("--http {address}"), &error))
        });
        let http = http.transpose()?;
        if settings.listen.port() == 0 {
            settings.listen = listener.local_addr().map_err(Fatal::transient)?;
        }
        let standalone = settings.listen_standalone.as_mut().map(Port::bind).transpose()?;
        Ok(Ports { poll, waker, listener, http, standalone, tls: None, retry_at: None })
    }

    /// Begins to listen at the address of `--listen`.
    pub(super) fn listen(self, settings: &Settings, tls: Option<Tls>) -> Result<Ports, Fatal> {
        let listener = listen(self.listener, &self.poll, LISTENER);
        let listener = listener.map_err(|error| Fatal::of_option(format!("--listen {}", settings.listen), &error))?;
        info!("listening on {}", settings.listen);
        Ok(Ports { listener, tls, ..self })
    }

    /// Opens or closes the standalone port, depending on whether this member can serve clients.
    pub(super) fn update_standalone(&mut self, shared: &mut Shared, output: &mut Output) {
        if let Some(port) = &mut self.standalone {
            port.update(&self.poll, shared, output);
        }
    }

    /// Accepts the connections that wait at any listener.
    pub(super) fn accept_all(&mut self, shared: &mut Shared, lingering: &mut Lingering) {
        self.retry_at = None;
        self.accept(LISTENER, shared, lingering);
        self.accept(STANDALONE, shared, lingering);
    }

    /// Accepts the connections that wait at one listener, until none is left or no slot is available.
    pub(super) fn accept(&mut self, listener: Token, shared: &mut Shared, lingering: &mut Lingering) {
        loop {
            let kind = match listener {
                _ if SlotKind::Client.is_free(shared) => SlotKind::Client,
                STANDALONE => SlotKind::Surplus,
                _ => SlotKind::Operator,
            };
            let mut evicted = None;
            if kind != SlotKind::Surplus && !kind.is_free(shared) {
                evicted = find_evictable(kind, shared);
                if evicted.is_none() {
                    self.retry_at.get_or_insert(shared.node.now() + RETRY_INTERVAL);
                    return;
                }
            }
            let accepted = match listener {
                STANDALONE => self.standalone.as_ref().map_or(Err(ErrorKind::WouldBlock.into()), Port::accept),
                _ => self.listener.accept(),
            };
            match accepted {
                Ok((socket, from)) => {
                    let from = system::unmapped(from);
                    if let Some(index) = evicted {
                        close_now(index, shared);
                    }
                    lingering.limit(shared);
                    if let Err(problem) = self.add_connection(socket, from, listener, kind, shared) {
                        warn!("refusing a connection from {from}: {problem}");
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    // Give up for now. The checks that run once a second call `accept_all`, which tries again.
                    return warn!("cannot accept connections: {error}");
                }
            }
        }
    }

    /// Sets up an accepted socket, and adds it to the table of connections. If no slot of the given kind is free, sends
    /// the error that there are too many clients, and closes the socket.
    fn add_connection(
        &self,
        mut socket: TcpStream,
        from: SocketAddr,
        listener: Token,
        kind: SlotKind,
        shared: &mut Shared,
    ) -> Result<(), String> {
        let is_free = kind.is_free(shared);
        let Shared { node, connections, .. } = shared;
        if !is_free || connections.count() >= Connections::MAX {
            // Write errors are ignored: the client may have disconnected.
            let _ = socket.write(greeting::TOO_MANY);
            greeting::note_rejected(from, shared);
            return Ok(());
        }
        let set_up = socket.set_nodelay(true);
        set_up.and_then(|()| system::keep_alive(&socket)).map_err(|error| error.to_string())?;
        if connections.unsent_bytes != UnsentBytes::USUAL {
            system::limit_unsent_bytes(&socket, connections.unsent_bytes.option_value());
        }
        let mut stream = match &self.tls {
            Some(tls) if listener == STANDALONE => tls.accept_application(socket).map_err(|error| error.to_string())?,
            Some(tls) => tls.accept(socket).map_err(|error| error.to_string())?,
            None => Stream::Plain(socket),
        };
        let index = connections.next_index();
        let token = Token(FIRST_CONNECTION + index);
        let both = Interest::READABLE | Interest::WRITABLE;
        let registered = self.poll.registry().register(stream.socket(), token, both);
        registered.map_err(|error| error.to_string())?;
        let remote = Remote::Unknown { is_over_limit: kind != SlotKind::Client };
        connections.add(from, stream, remote, node.now());
        let connection = connections.get_mut(index).expect("it was just added");
        connection.is_standalone = listener == STANDALONE;
        let id = connection.id;
        connections.slots.assign(id, kind);
        Ok(())
    }
}

/// Chooses a connection to evict from a slot of this kind, and returns its index. The choice is the connection whose
/// grace period ended first. Returns `None` if all connections are still in their grace period.
fn find_evictable(kind: SlotKind, shared: &mut Shared) -> Option<usize> {
    let (connections, now) = (&mut shared.connections, shared.node.now());
    let indices = connections.slots.of(kind).iter().map(|id| Connections::index_of(*id));
    let mut due: Vec<_> =
        indices.filter_map(|index| Some((slots::evictable_at(connections.get(index)?), index))).collect();
    due.retain(|(at, _)| *at <= now);
    due.sort_unstable();
    // Do not evict a new connection whose first bytes have arrived but are still unread. It only seems silent because
    // the server has been slow.
    let is_unread = |connection: &mut Connection| {
        connection.client().is_none()
            && !connection.is_closing
            && connection.stream.socket().peek(&mut [0]).is_ok_and(|count| count > 0)
    };
    due.into_iter().map(|(_, index)| index).find(|index| !connections.get_mut(*index).is_some_and(is_unread))
}
