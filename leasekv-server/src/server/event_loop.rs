//! The event loop. Each iteration waits for events, reads from all connections that have data, and processes the input
//! as one batch. Then it sends Raft messages and client replies.
//!
//! All write commands of one iteration share one log entry, and thus one disk sync.
//!
//! A slow socket never stalls the loop, because output is buffered. Disk writes are queued for a separate thread, so a
//! slow disk stalls the loop only when that queue is full.
//!
//! An iteration is called a *turn*. A costly command makes its turn long. [`keep_alive`] then keeps in touch with the
//! other members, and the time does not count against those who were not heard meanwhile.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use log::{debug, error, info, warn};
use mio::event::Event;
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token, Waker};
use rustix::net::{AddressFamily, SocketType};

use super::Shared;
use super::commands::{channels, transactions};
use super::connections::{Connection, Connections, Remote, mark_dirty};
use super::frames::Frame;
use super::keep_alive::{self, KeepAlive, LONG_TURN, lock};
use super::links::Links;
use super::metrics::Metrics;
use super::node::Node;
use super::settings::Settings;
use super::signals::Signals;
use super::stream::Stream;
use super::tls::{Tls, Usage};
use super::{export, frames, greeting, http, identity, machine, members, serving};
use crate::buffer;
use crate::member::{self, Outgoing, peers::REJOIN};
use leasekv::consensus::Time;
use leasekv::disk::Failure;
use leasekv::id::Id;

const LISTENER: Token = Token(0);
const WAKER: Token = Token(1);
const SIGNALS: Token = Token(2);
const HTTP: Token = Token(3);
const FIRST_LINK: usize = 4;
const FIRST_CONNECTION: usize = 1_024;

/// The backlog passed to `listen`. The operating system may lower it.
const LISTEN_BACKLOG: i32 = 4_096;
/// The number of extra connections allowed above the client limit, so that other members can still connect. Members and
/// clients look alike until they send their first bytes.
const SPARE_CONNECTIONS: usize = 32;
/// The maximum number of bytes to read from one connection per iteration of the event loop.
const READ_BYTES: usize = 256 << 10;
/// The maximum number of reads from each member's connection after a long turn.
const CATCH_UP_READS: usize = 256;
/// A connection with unsent output is closed if no bytes move in either direction for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// When reply buffers exceed the memory limit, a client that has neither read nor sent anything for this long may be
/// disconnected.
const LOW_MEMORY_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// When the client limit is reached, a new connection has this long to identify itself as a cluster member. Otherwise
/// it is closed.
const SPARE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request may wait at a member that is cut off. One that is not in the log has been refused by then.
const STRANDED_TIMEOUT: Duration = Duration::from_millis(4_500);
/// The time between two checks for connections that must be closed.
const TICK: Duration = Duration::from_secs(1);
/// The longest wait for pending replies at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why the server could not start or has stopped, as an error message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The server cannot start: an address, a file or a directory cannot be used.
    Unusable(String),
    /// The disk has failed while the server was running.
    Failed(String),
}

/// Runs a server until it is stopped by a signal or by `SHUTDOWN`, or is removed from its cluster.
///
/// # Errors
///
/// If the server cannot start, or its disk fails.
pub fn serve(settings: Settings) -> Result<(), Problem> {
    let mut server = Server::open(settings).map_err(Problem::Unusable)?;
    let served = server.run();
    server.shared.node.close();
    served.map_err(|failure| Problem::Failed(failure.to_string()))
}

#[derive(Debug)]
struct Server {
    poll: Poll,
    listener: TcpListener,
    http: Option<TcpListener>,
    signals: Signals,
    tls: Option<Tls>,
    links: Arc<Mutex<Links>>,
    keep_alive: KeepAlive,
    shared: Shared,
    /// The read buffer, shared by all connections.
    buffer: Vec<u8>,
    /// The indices of connections that may have data to read.
    ready: Vec<usize>,
    /// The indices of connections that may have to be written to or closed.
    dirty: Vec<usize>,
    /// The indices of connections from which reading is suspended.
    paused: Vec<usize>,
    next_tick: Time,
    /// The shutdown deadline. `None` until a shutdown is requested.
    shutdown_deadline: Option<Time>,
}

/// Binds a socket to `address` without listening yet. Connections are refused until [`listen`] is called.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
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

fn listen(mut listener: TcpListener, poll: &Poll, token: Token) -> io::Result<TcpListener> {
    rustix::net::listen(&listener, LISTEN_BACKLOG)?;
    poll.registry()
        .register(&mut listener, token, Interest::READABLE)?;
    Ok(listener)
}

/// Cancels a blocking command such as BLPOP if the client has disconnected, so that no element is popped and then lost.
fn unblock_if_closed(connection: &Connection, node: &mut Node) {
    if (connection.is_half_closed || connection.is_closing) && connection.is_blocking() {
        node.member.unblock(member::ConnectionId(connection.id));
    }
}

/// Whether to read from a paused connection anyway. If a blocked client disconnects, the end of its connection arrives
/// only behind all that it has sent. The bytes count towards `--max-buffers`.
fn must_read_ahead(connection: &Connection, node: &Node) -> bool {
    !connection.is_drained
        && connection.is_blocking()
        && node.member.is_blocked(member::ConnectionId(connection.id))
}

impl Server {
    fn open(mut settings: Settings) -> Result<Server, String> {
        let system = |error: io::Error| error.to_string();
        if settings.ends_with_parent {
            machine::end_with_parent()?;
        }
        settings.max_clients = machine::raise_file_limit(settings.max_clients);
        let poll = Poll::new().map_err(system)?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER).map_err(system)?);
        let tls = settings.tls.as_ref().map(Tls::read).transpose()?;
        let address = settings.listen;
        let unusable = |error: io::Error| format!("--listen {address}: {error}");
        let listener = bind(address).map_err(unusable)?;
        let http = settings
            .http
            .map(|address| {
                let http = bind(address).and_then(|http| listen(http, &poll, HTTP));
                http.map_err(|error| format!("--http {address}: {error}"))
            })
            .transpose()?;
        if settings.listen.port() == 0 {
            settings.listen = listener.local_addr().map_err(system)?;
        }
        let has_joined = identity::exists(&settings);
        if !settings.join.is_empty() && !has_joined {
            if let Some(tls) = &tls {
                let address = settings.advertise.clone();
                tls.check_joiner(&address.unwrap_or_else(|| settings.listen.to_string()))?;
            }
            members::asking::join(&settings)?;
        }
        let signals = Signals::listen(poll.registry(), SIGNALS).map_err(system)?;
        let disk_waker = Arc::clone(&waker);
        let node = Node::start(&settings, move || {
            if let Err(error) = disk_waker.wake() {
                warn!("the loop cannot be woken: {error}");
            }
        })?;
        if let Some(tls) = &tls {
            tls.check_member(&Usage::of(&node))?;
        }
        if has_joined && !settings.join.is_empty() && node.awaits_first_entry() {
            members::asking::announce(&settings, &node).map_err(system)?;
        }
        let registry = poll.registry().try_clone().map_err(system)?;
        let mut links = Links::new(
            &settings,
            &node.identity,
            tls.clone(),
            registry,
            FIRST_LINK,
            waker,
        );
        links.update_members(&node);
        let links = Arc::new(Mutex::new(links));
        let hang_timeout = keep_alive::hang_timeout(settings.max_request_time);
        let keep_alive = KeepAlive::start(Arc::clone(&links), hang_timeout).map_err(system)?;
        // Do not listen any earlier. The steps above can take seconds, and a client that is refused meanwhile can try
        // another member instead of waiting.
        let listener = listen(listener, &poll, LISTENER).map_err(unusable)?;
        info!("listening on {}", settings.listen);
        Ok(Server {
            next_tick: node.now(),
            poll,
            listener,
            http,
            signals,
            tls,
            links,
            keep_alive,
            shared: Shared {
                settings,
                node,
                metrics: Metrics::default(),
                connections: Connections::default(),
                is_shutdown_requested: false,
            },
            buffer: vec![0; READ_BYTES],
            ready: Vec::new(),
            dirty: Vec::new(),
            paused: Vec::new(),
            shutdown_deadline: None,
        })
    }

    fn run(&mut self) -> Result<(), Failure> {
        let mut events = Events::with_capacity(1_024);
        let mut was_long = false;
        loop {
            self.keep_alive.end_turn();
            self.wait(&mut events, was_long);
            self.keep_alive.begin_turn();
            let polled_at = self.shared.node.now();
            for event in &events {
                self.handle_event(event);
            }
            if was_long {
                self.read_members();
            }
            self.shared.node.begin_turn(polled_at);
            for index in std::mem::take(&mut self.ready) {
                self.read(index);
            }
            let before = self.shared.node.known_leader();
            self.shared
                .node
                .step_with(|node| self.keep_alive.prepare(node))?;
            let removed = lock(&self.links).update_members(&self.shared.node);
            for removed in removed {
                // Disconnect the removed member. When it tries to reconnect, it is told that it was removed.
                self.disconnect(removed, "the member was removed", |_| true);
            }
            self.shared.node.send_messages_shared(&self.links);
            lock(&self.links).ping(&self.shared.node);
            // Start replicating and saving new log entries before replying to clients, so that the entries commit
            // sooner.
            let now = self.shared.node.now();
            lock(&self.links).advance_as_of(now, polled_at, &mut self.shared.node.peers);
            self.keep_alive.while_storing(|| self.shared.node.store());
            let is_replaced = self.shared.node.take_replaced();
            self.answer(is_replaced);
            if is_replaced {
                self.disconnect_leader_clients();
            }
            if let Some(before) = before
                && before != self.shared.node.leader()
            {
                channels::announce(before, &self.shared);
            }
            for index in channels::deliver(&mut self.shared, &mut self.dirty) {
                self.cut_off(index);
            }
            for index in std::mem::take(&mut self.dirty) {
                self.send(index);
            }
            let length = self.shared.node.now().since(polled_at);
            was_long = length >= LONG_TURN;
            if was_long {
                self.note_long_turn(length);
            }
            self.resume();
            if self.shared.node.now() >= self.next_tick {
                self.disconnect_silent_members(polled_at);
            }
            self.do_housekeeping();
            if self.shared.node.peers.is_removed() {
                let id = self.shared.node.identity.id;
                error!(
                    "member {id} was removed from its cluster, so this process ends. To join again, {REJOIN}"
                );
                return Ok(());
            }
            if self.drive_shutdown() {
                info!("ending");
                return Ok(());
            }
        }
    }

    /// Makes allowance for a long turn, in which nobody was served.
    fn note_long_turn(&mut self, length: Duration) {
        self.shared.node.note_long_turn(length);
        let now = self.shared.node.now();
        for connection in self.shared.connections.iter_mut() {
            if let Some(since) = &mut connection.stuck_since {
                *since = now.min(*since + length);
            }
        }
    }

    /// Reads what the other members have sent during a long turn. This comes before any timeout is checked and any
    /// client is served.
    fn read_members(&mut self) {
        let connections = self.shared.connections.iter();
        let members = connections.filter(|it| matches!(it.remote, Remote::Member(_)));
        let members: Vec<usize> = members.map(|it| Connections::index_of(it.id)).collect();
        for index in members {
            for _ in 0..CATCH_UP_READS {
                self.ready.retain(|other| *other != index);
                self.read(index);
                let connection = self.shared.connections.get(index);
                if !connection.is_some_and(|it| it.is_ready) {
                    break;
                }
            }
        }
    }

    /// Waits for an event or the next deadline. `is_behind` means that there is no time to wait.
    fn wait(&mut self, events: &mut Events, is_behind: bool) {
        let now = self.shared.node.now();
        let wait = match self.ready.is_empty() && !is_behind {
            false => Duration::ZERO,
            true => {
                let deadlines = [
                    Some(self.shared.node.member.deadline()),
                    self.shared.node.peers.deadline(now),
                    lock(&self.links).deadline(),
                ];
                let next = deadlines
                    .into_iter()
                    .flatten()
                    .fold(self.next_tick, Time::min);
                next.since(now)
            }
        };
        if let Err(error) = self.poll.poll(events, Some(wait))
            && error.kind() != ErrorKind::Interrupted
        {
            warn!("waiting for events: {error}");
        }
    }

    fn handle_event(&mut self, event: &Event) {
        match event.token() {
            LISTENER | HTTP => self.accept(event.token()),
            WAKER => {}
            SIGNALS => self.handle_signals(),
            Token(token) if token < FIRST_CONNECTION => {
                let now = self.shared.node.now();
                let peers = &mut self.shared.node.peers;
                if let Some(opened) = lock(&self.links).receive(event.token(), now, peers) {
                    self.shared.node.member.note_link_opened(opened);
                }
            }
            Token(token) => {
                let index = token - FIRST_CONNECTION;
                let Some(connection) = self.shared.connections.get_mut(index) else {
                    return;
                };
                connection.is_half_closed |= event.is_read_closed();
                connection.is_drained = false;
                unblock_if_closed(connection, &mut self.shared.node);
                if !connection.is_ready && !connection.is_paused {
                    connection.is_ready = true;
                    self.ready.push(index);
                }
                if connection.stuck_since.is_some() {
                    mark_dirty(connection, &mut self.dirty);
                }
            }
        }
    }

    /// Handles the signals that have arrived: stops the server or reloads files.
    fn handle_signals(&mut self) {
        let requested = self.signals.take();
        self.shared.is_shutdown_requested |= requested.shutdown;
        if requested.reload {
            self.reload();
        }
    }

    /// Reads the TLS certificates and keys again.
    fn reload(&self) {
        let (Some(tls), Some(files)) = (&self.tls, &self.shared.settings.tls) else {
            return info!("SIGHUP: there are no TLS files to read again");
        };
        match tls.reload_for(files, &Usage::of(&self.shared.node)) {
            Ok(()) => info!("SIGHUP: new connections use the TLS files as they are now"),
            Err(problem) => {
                warn!("SIGHUP: the TLS files that were read before stay in use: {problem}")
            }
        }
    }

    /// Accepts all connections that wait at a listener.
    fn accept(&mut self, listener: Token) {
        loop {
            let accepted = match (listener, &self.http) {
                (HTTP, Some(http)) => http.accept(),
                _ => self.listener.accept(),
            };
            match accepted {
                Ok((socket, from)) => {
                    if let Err(problem) = self.add_connection(socket, from, listener) {
                        warn!("a connection from {from}: {problem}");
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    // Give up for now. `do_housekeeping` tries again.
                    return warn!("no connection can be accepted: {error}");
                }
            }
        }
    }

    fn add_connection(
        &mut self,
        mut socket: TcpStream,
        from: SocketAddr,
        listener: Token,
    ) -> Result<(), String> {
        let Shared {
            settings,
            node,
            connections,
            ..
        } = &mut self.shared;
        let allowed = settings.max_clients + node.peers.ids().count() + 1;
        let count = connections.count();
        if count >= (allowed + SPARE_CONNECTIONS).min(Connections::MAX) {
            // Write errors are ignored: the client may have disconnected.
            let _ = socket.write(greeting::TOO_MANY);
            return Err("there are too many".to_owned());
        }
        let set_up = socket.set_nodelay(true);
        set_up
            .and_then(|()| machine::keep_alive(&socket))
            .map_err(|error| error.to_string())?;
        let mut stream = match &self.tls {
            Some(tls) if listener == LISTENER => {
                tls.accept(socket).map_err(|error| error.to_string())?
            }
            _ => Stream::Plain(socket),
        };
        let token = Token(FIRST_CONNECTION + connections.next_index());
        let both = Interest::READABLE | Interest::WRITABLE;
        let registered = self.poll.registry().register(stream.socket(), token, both);
        registered.map_err(|error| error.to_string())?;
        let is_over_limit = count >= allowed;
        let remote = match listener {
            HTTP => Remote::Http,
            _ => Remote::Unknown { is_over_limit },
        };
        connections.add(from, stream, remote, node.now());
        Ok(())
    }

    /// Reads once from a connection, and processes the input.
    fn read(&mut self, index: usize) {
        let Some(mut connection) = self.shared.connections.take(index) else {
            return;
        };
        connection.is_ready = false;
        if let Err(reason) = self.read_from(&mut connection) {
            return self.close(&connection, &reason);
        }
        unblock_if_closed(&connection, &mut self.shared.node);
        if connection.is_paused {
            self.paused.push(index);
        }
        if !connection.output.is_empty() || connection.is_closing {
            mark_dirty(&mut connection, &mut self.dirty);
        }
        self.shared.connections.put_back(connection);
    }

    /// Reads once from a connection, and processes the input. Input that was left over when reading was suspended is
    /// processed first.
    ///
    /// # Errors
    ///
    /// The reason to close the connection.
    fn read_from(&mut self, connection: &mut Connection) -> Result<(), String> {
        if connection.is_closing {
            return Ok(());
        }
        if std::mem::take(&mut connection.is_paused) {
            self.feed(connection, 0)?;
            if connection.is_closing
                || connection.is_paused && !must_read_ahead(connection, &self.shared.node)
            {
                return Ok(());
            }
        }
        let count = match connection.stream.read(&mut self.buffer) {
            Ok(0) if connection.is_paused => {
                (connection.is_half_closed, connection.is_drained) = (true, true);
                return Ok(());
            }
            Ok(0) if connection.is_done() => return Err("it was closed".to_owned()),
            // EOF. The other side may only have half-closed the connection, so still send the pending replies.
            Ok(0) => {
                connection.is_closing = true;
                return Ok(());
            }
            Ok(count) => {
                if let Some(since) = &mut connection.stuck_since {
                    *since = self.shared.node.now();
                }
                count
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                connection.is_drained = true;
                return Ok(());
            }
            Err(error) => return Err(error.to_string()),
        };
        if connection.is_paused {
            buffer::append(&mut connection.input, &self.buffer[..count]);
            return Ok(());
        }
        if connection.is_half_closed || connection.stream.may_have_more(count, READ_BYTES) {
            connection.is_ready = true;
            self.ready.push(Connections::index_of(connection.id));
        }
        self.feed(connection, count)
    }

    /// Processes the `count` bytes that were just read into `self.buffer`. Leftover input from earlier reads goes
    /// first. Whatever cannot be processed yet is saved in `connection.input`.
    fn feed(&mut self, connection: &mut Connection, count: usize) -> Result<(), String> {
        let buffer = std::mem::take(&mut self.buffer);
        let fresh = &buffer[..count];
        let mut kept = std::mem::take(&mut connection.input);
        let served = match kept.is_empty() {
            true => self.process(connection, fresh).map(|used| {
                connection.input = fresh[used..].to_vec();
            }),
            false => {
                buffer::append(&mut kept, fresh);
                self.process(connection, &kept).map(|used| {
                    kept.drain(..used);
                    // Free the memory that a long request has used.
                    kept.shrink_to(2 * kept.len());
                    connection.input = kept;
                })
            }
        };
        self.buffer = buffer;
        served
    }

    /// Processes bytes that a connection has sent. Returns the number of processed bytes.
    fn process(&mut self, connection: &mut Connection, bytes: &[u8]) -> Result<usize, String> {
        // Read the clock now that the requests have arrived. With an older timestamp, a leader could serve a read after
        // its lease has expired.
        let now = self.shared.node.now();
        let mut at = 0;
        if let Remote::Unknown { .. } = connection.remote {
            at = greeting::identify(connection, bytes, &mut self.shared, now)?;
            if let Remote::Member(from) = connection.remote {
                lock(&self.links).reset_backoff(from, now);
            }
        }
        match connection.remote {
            Remote::Unknown { .. } => Ok(at),
            Remote::Client(_) => {
                let rest = &bytes[at..];
                Ok(at + serving::serve(connection, rest, &mut self.shared, now))
            }
            Remote::Member(from) if !self.shared.node.peers.knows(from) => {
                Err("the member was removed".to_owned())
            }
            Remote::Member(_) if at == bytes.len() => Ok(at),
            Remote::Member(from) => Ok(at + self.receive(connection, from, &bytes[at..], now)?),
            Remote::Http => {
                if http::answer(
                    bytes,
                    &self.shared,
                    &lock(&self.links),
                    connection.output.buffer_mut(),
                ) {
                    connection.is_closing = true;
                    at = bytes.len();
                }
                Ok(at)
            }
        }
    }

    /// Processes bytes that a member has sent after its handshake. Returns the number of processed bytes.
    fn receive(
        &mut self,
        connection: &mut Connection,
        from: Id,
        bytes: &[u8],
        now: Time,
    ) -> Result<usize, String> {
        if !connection.liveness.is_in_use() {
            // The peer has reconnected. Its handshake alone did not show that, because it may have been a late one.
            let is_old =
                |other: &Connection| other.liveness.is_in_use() || other.id < connection.id;
            self.disconnect(from, "the member has opened another one", is_old);
        }
        let (mut at, mut has_ping, mut has_answer) = (0, false, false);
        while let Some(frame) = frames::next_frame(bytes, &mut at)? {
            has_ping |= matches!(frame, Frame::Ping);
            has_answer |= frame.is_answer();
            if matches!(frame, Frame::Busy) {
                lock(&self.links).note_busy(from, now);
            }
            self.shared.node.receive(now, from, frame);
        }
        if at < bytes.len() {
            self.shared.node.member.note_receiving(now, from);
        }
        if has_answer || at < bytes.len() {
            lock(&self.links).note_echo(from, now);
        }
        if connection.liveness.note_bytes(now, has_ping) && connection.output.is_empty() {
            connection.output.buffer_mut().push(frames::ACK);
        }
        Ok(at)
    }

    /// Closes the connections from members on which nothing has arrived for long. `polled_at` is when the event loop
    /// last looked for input.
    fn disconnect_silent_members(&mut self, polled_at: Time) {
        let node = &self.shared.node;
        let is_dead = |it: &&Connection| {
            let Remote::Member(id) = it.remote else {
                return false;
            };
            let sends_echoes = node.echo_request(id, polled_at).is_some();
            it.liveness.is_dead(it.since, polled_at, sends_echoes)
        };
        let dead = self.shared.connections.iter().filter(is_dead);
        let dead: Vec<usize> = dead.map(|it| Connections::index_of(it.id)).collect();
        for index in dead {
            if let Some(mut connection) = self.shared.connections.take(index) {
                connection.stream.abort();
                self.close(&connection, "nothing arrives on it");
            }
        }
    }

    /// Closes those connections from another member that `is_meant` selects, without reporting that member as failed.
    fn disconnect(&mut self, member: Id, reason: &str, is_meant: impl Fn(&Connection) -> bool) {
        let old = self.shared.connections.iter();
        let old = old
            .filter(|it| matches!(it.remote, Remote::Member(id) if id == member) && is_meant(it));
        let old: Vec<usize> = old.map(|it| Connections::index_of(it.id)).collect();
        for index in old {
            let Some(mut old) = self.shared.connections.take(index) else {
                continue;
            };
            // For a member's connection, `close` would tell Raft that the member may have failed. Avoid that by making
            // the connection anonymous.
            old.remote = Remote::Unknown {
                is_over_limit: false,
            };
            self.close(&old, reason);
        }
    }

    /// Copies finished replies to the clients' output buffers.
    ///
    /// `is_replaced` means that this member has just learned who replaced it as the leader. A client that would get
    /// `MOVED` is then disconnected instead, unless it is `READONLY`. See
    /// [`disconnect_leader_clients`](Self::disconnect_leader_clients) for the reason.
    fn answer(&mut self, is_replaced: bool) {
        let Shared {
            node,
            metrics,
            connections,
            settings,
            ..
        } = &mut self.shared;
        let now = node.now();
        for duration in node.directory.sync_latencies.drain(..) {
            metrics.note_sync(duration);
        }
        node.member.drain_outgoing(|to, outgoing| {
            let Some(connection) = connections.by_id(to.0) else {
                return;
            };
            let Remote::Client(client) = &mut connection.remote else {
                return;
            };
            let unread = connection.output.len();
            let fits =
                |reply: &[u8]| unread == 0 || unread + reply.len() <= settings.max_unread_bytes();
            let reply = match outgoing {
                Outgoing::Reply(bytes) => Some(bytes),
                Outgoing::Redirect(bytes) if !is_replaced || client.is_readonly => {
                    Some(bytes.into())
                }
                Outgoing::Redirect(_) | Outgoing::Close => None,
            };
            match reply.filter(|bytes| fits(bytes)) {
                Some(bytes) => {
                    if let Some(request) = client.answer_with(bytes, &mut connection.output)
                        && request.blocking_bytes.is_none()
                    {
                        metrics.note_answer(request.is_write, now.since(request.at));
                    }
                }
                None => {
                    client.drop_pending();
                    connection.is_closing = true;
                }
            }
            mark_dirty(connection, &mut self.dirty);
        });
    }

    /// Disconnects clients after another member has taken over as the leader. Some clients cannot follow redirects, and
    /// look for the new leader only when their connection closes.
    ///
    /// Pending replies are sent first. A client stays connected if it is `READONLY` or has never accessed a key.
    fn disconnect_leader_clients(&mut self) {
        for connection in self.shared.connections.iter_mut() {
            let client = connection.client();
            if client.is_some_and(|client| client.needs_leader && !client.is_readonly) {
                connection.is_closing = true;
                mark_dirty(connection, &mut self.dirty);
            }
        }
    }

    /// Disconnects the clients that would wait in vain at a member that is cut off, so that they try another one:
    /// subscribers, and those who take this member for the leader. Others get `CLUSTERDOWN`.
    fn disconnect_stranded_clients(&mut self, now: Time) {
        let node = &self.shared.node;
        // A write may still commit on slow disks. Without connections to a majority, waiting for that is no use.
        let is_hopeless =
            |since: Time| now.since(since) >= STRANDED_TIMEOUT && !node.peers.reaches_majority();
        for connection in self.shared.connections.iter_mut() {
            let Remote::Client(client) = &mut connection.remote else {
                continue;
            };
            let is_misled = node.has_led() && client.needs_leader && !client.is_readonly;
            if is_misled || client.subscriptions.count() > 0 {
                if client.waiting_since().is_some_and(is_hopeless) {
                    client.drop_pending();
                }
                connection.is_closing = true;
                mark_dirty(connection, &mut self.dirty);
            }
        }
        for index in std::mem::take(&mut self.dirty) {
            self.send(index);
        }
    }

    /// Sends the output of a connection. Closes the connection if it is ending and all replies are sent.
    fn send(&mut self, index: usize) {
        let Some(mut connection) = self.shared.connections.take(index) else {
            return;
        };
        connection.is_dirty = false;
        let before = connection.output.len();
        let sent = loop {
            match connection.output.send(&mut connection.stream) {
                Ok(true) if connection.write_refusals() => {}
                sent => break sent,
            }
        };
        match sent {
            Err(error) => return self.close(&connection, &error.to_string()),
            Ok(true) => connection.stuck_since = None,
            Ok(false) => {
                // Free memory if most of the buffer is unused.
                let bytes = connection.output.buffer_mut();
                if bytes.capacity() > 4 * bytes.len() {
                    bytes.shrink_to(2 * bytes.len());
                }
                let now = self.shared.node.now();
                let has_moved = connection.output.len() < before;
                let since = connection.stuck_since.filter(|_| !has_moved);
                connection.stuck_since = since.or(Some(now));
            }
        }
        if connection.is_closing && connection.is_done() {
            self.close(&connection, "it has ended");
            return export::send(*connection, self.poll.registry());
        }
        self.shared.connections.put_back(connection);
    }

    /// Releases the state of a closed connection. If the connection came from a peer, reports the loss to Raft. The
    /// caller must already have [taken](Connections::take) the connection out of the table.
    fn close(&mut self, connection: &Connection, reason: &str) {
        let Shared {
            node, connections, ..
        } = &mut self.shared;
        match &connection.remote {
            Remote::Client(client) => {
                debug!("client {}: {reason}", connection.from);
                connections.clients -= 1;
                client
                    .subscriptions
                    .unsubscribe_all(connection.id, &node.member);
                node.member
                    .note_client_disconnected(member::ConnectionId(connection.id));
                let now = node.now();
                transactions::unwatch(&client.watches, &mut node.member, now);
            }
            Remote::Member(id) => {
                info!("the connection from member {id} is closed: {reason}");
                let now = node.now();
                let is_other =
                    |it: &Connection| matches!(it.remote, Remote::Member(other) if other == *id);
                if !connections.iter().any(is_other) {
                    node.peers.note_disconnected(*id);
                }
                if connection.liveness.is_in_use() {
                    node.member.note_peer_disconnected(now, *id);
                }
            }
            Remote::Unknown { .. } | Remote::Http => debug!("{}: {reason}", connection.from),
        }
        connections.remove(connection);
    }

    /// Resumes reading from clients that were paused for backpressure and need not wait any longer. If client buffers
    /// exceed the memory limit, also disconnects the clients with the largest buffers.
    fn resume(&mut self) {
        let now = self.shared.node.now();
        // Rotate the paused clients for fairness: whichever is resumed first may use up all the free buffer space.
        let mut paused = std::mem::take(&mut self.paused);
        let first = 1.min(paused.len());
        paused.rotate_left(first);
        for index in paused {
            let Some(connection) = self.shared.connections.get(index) else {
                continue;
            };
            let must_wait = serving::must_wait(connection, &self.shared, now);
            match must_wait && !must_read_ahead(connection, &self.shared.node) {
                true => self.paused.push(index),
                false => self.ready.push(index),
            }
        }
        let limit = self.shared.settings.max_buffer_bytes;
        while self.shared.connections.buffer_usage.requests > limit
            && self.cut_off_largest(|connection| connection.measured_usage.requests)
        {}
        while self.has_too_many_replies() && self.cut_off_largest(|it| it.measured_usage.replies) {}
        // If unsent replies exceed the memory limit, disconnect a client that is not reading its replies at all. Slow
        // readers can stay, because backpressure keeps their buffers from growing.
        if self.shared.connections.buffer_usage.replies > limit && now >= self.next_tick {
            let is_stuck = |since: Time| now.since(since) >= LOW_MEMORY_STALL_TIMEOUT;
            self.cut_off_largest(|connection| match connection.stuck_since {
                Some(since) if is_stuck(since) => connection.measured_usage.replies,
                _ => 0,
            });
        }
    }

    /// Whether replies that were far longer than their estimates have piled up. The client with the most is not
    /// counted, because a single reply may exceed the limit.
    fn has_too_many_replies(&self) -> bool {
        let (connections, limit) = (
            &self.shared.connections,
            self.shared.settings.max_unread_bytes(),
        );
        let largest = || connections.iter().map(|it| it.measured_usage.replies).max();
        let total = connections.buffer_usage.replies;
        total > limit && total - largest().unwrap_or(0) > limit
    }

    /// Disconnects the client that uses the most memory, as measured by `bytes`. Returns `false` if no client uses any.
    fn cut_off_largest(&mut self, bytes: impl Fn(&Connection) -> usize) -> bool {
        let connections = self.shared.connections.iter();
        let sizes = connections.map(|it| (bytes(it), it.id, it.from));
        let Some((bytes @ 1.., number, from)) = sizes.max() else {
            return false;
        };
        warn!("closing {from}: it holds {bytes} bytes, and all clients together too many");
        self.cut_off(Connections::index_of(number));
        true
    }

    fn cut_off(&mut self, index: usize) {
        if let Some(connection) = self.shared.connections.take(index) {
            self.close(&connection, "it was cut off");
        }
    }

    /// Does the housekeeping, once per [`TICK`]: closes stalled connections, and retries `accept` in case it has
    /// failed.
    fn do_housekeeping(&mut self) {
        let now = self.shared.node.now();
        if now < self.next_tick {
            return;
        }
        self.next_tick = now + TICK;
        if self.shared.node.is_cut_off(now) {
            self.disconnect_stranded_clients(now);
        }
        let late = self.shared.connections.iter().filter(|connection| {
            let is_stuck = |since: Time| now.since(since) > STALL_TIMEOUT;
            let is_spare = matches!(
                connection.remote,
                Remote::Unknown {
                    is_over_limit: true
                }
            );
            connection.stuck_since.is_some_and(is_stuck)
                || is_spare && now.since(connection.since) > SPARE_CONNECTION_TIMEOUT
        });
        let late: Vec<u64> = late.map(|connection| connection.id).collect();
        for number in late {
            self.cut_off(Connections::index_of(number));
        }
        self.accept(LISTENER);
        if self.http.is_some() {
            self.accept(HTTP);
        }
    }

    /// Drives a graceful shutdown, if one was requested, and returns whether the server can exit now. The server gets
    /// up to [`SHUTDOWN_TIMEOUT`] to hand over leadership and send its pending replies.
    fn drive_shutdown(&mut self) -> bool {
        let node = &mut self.shared.node;
        let now = node.now();
        let Some(ends_at) = self.shutdown_deadline else {
            if self.shared.is_shutdown_requested {
                info!("a stop was requested");
                node.member.resign(now);
                self.shutdown_deadline = Some(now + SHUTDOWN_TIMEOUT);
                self.next_tick = now;
            }
            return false;
        };
        let mut connections = self.shared.connections.iter();
        let is_done = node.member.has_resigned()
            && connections.all(|it| it.is_done() || it.is_blocking() && it.output.is_empty());
        is_done || now >= ends_at
    }
}
