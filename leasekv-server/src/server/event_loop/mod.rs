//! The event loop. Each iteration waits for events, reads from all connections that have data, and processes the input
//! as one batch. Then it sends Raft messages and client replies.
//!
//! All write commands of one iteration share one log entry, and thus one disk sync.
//!
//! A slow socket never stalls the loop, because output is buffered. Disk writes are queued for a separate thread, so a
//! slow disk stalls the loop only when that queue is full.
//!
//! An iteration is called a *turn*, and has three parts: `read_input`, `step` and
//! `send_output`. The simulation calls the same three.
//!
//! A costly command makes its turn long. [`keep_alive`] then keeps in touch with the
//! other members, and the time does not count against those who were not heard meanwhile.
//!
//! | file | contents |
//! | --- | --- |
//! | this one | the start, the turns, and the shutdown |
//! | `waiting` | the time before a server with `--members` or `--join` has an identity |
//! | `listening` | accepts connections |
//! | `standalone` | opens and closes the port for applications |
//! | `input` | reads from connections |
//! | `members` | serves the connections of other members |
//! | `output` | sends replies, and closes connections |
//! | `lingering` | keeps closed connections until their last replies have arrived |
//! | `copies` | answers `WAIT` and `WAITAOF` |
//! | `clients` | resumes paused clients, and disconnects clients |
//! | `reloading` | reads files again after SIGHUP |

mod clients;
mod copies;
mod input;
mod lingering;
mod listening;
mod members;
mod output;
mod reloading;
mod standalone;
mod waiting;

use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use log::{error, info, warn};
use mio::Token;

use crate::member::peers::REJOIN;
use crate::server::config::safeguards::Safeguards;
use crate::server::config::settings::Settings;
use crate::server::process::keep_alive::{self, KeepAlive, LONG_TURN, lock};
use crate::server::process::links::Links;
use crate::server::process::machine;
use crate::server::process::node::Node;
use crate::server::process::signals::Requested;
use crate::server::process::system::{self, Event, Events, Poll, Signals, TcpListener, listen};
use crate::server::process::tls::{Tls, Usage};
use crate::server::session::commands::channels;
use crate::server::session::connections::{Connections, mark_dirty};
use crate::server::session::metrics::Metrics;
use crate::server::session::{Shared, places};
use crate::server::storage::identity;
use crate::server::tools::members::{asking, enrolling};
use input::unblock_if_closed;
use leasekv::consensus::Time;
use leasekv::disk::Failure;
use leasekv::id::Id;
use lingering::Lingering;
use reloading::{Group, Reloader};
use waiting::EarlySignals;

pub(crate) use lingering::Ending;
pub(crate) use listening::Ports;

const LISTENER: Token = Token(0);
const WAKER: Token = Token(1);
pub(crate) const SIGNALS: Token = Token(2);
const HTTP: Token = Token(3);
const STANDALONE: Token = Token(4);
const FIRST_LINK: usize = 5;
const FIRST_CONNECTION: usize = 1_024;

/// The maximum number of bytes to read from one connection per iteration of the event loop.
const READ_BYTES: usize = 256 << 10;
/// A connection with unsent output is closed if no bytes move in either direction for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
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
    serve_with(settings, Safeguards::default())
}

/// Like [`serve`], with other safeguards than the default ones.
///
/// # Errors
///
/// If the server cannot start, or its disk fails.
pub fn serve_with(settings: Settings, safeguards: Safeguards) -> Result<(), Problem> {
    let signals = EarlySignals::catch().map_err(|error| Problem::Unusable(error.to_string()))?;
    settings.password_warnings().for_each(|warning| warn!("{warning}"));
    let Some(mut server) = Server::open(settings, safeguards, &signals).map_err(Problem::Unusable)? else {
        info!("ending");
        return Ok(());
    };
    let requested = server.signals.take();
    server.obey(Requested {
        shutdown: requested.shutdown || signals.wants_stop(),
        reload: requested.reload || signals.wants_reload(),
    });
    let served = server.run();
    let (node, mut ending) = server.end();
    node.close();
    while let Some(pause) = ending.advance() {
        std::thread::sleep(pause);
    }
    served.map_err(|failure| Problem::Failed(failure.to_string()))
}

#[derive(Debug)]
pub(crate) struct Server {
    poll: Poll,
    listener: TcpListener,
    http: Option<TcpListener>,
    standalone: Option<standalone::Port>,
    signals: Signals,
    tls: Option<Tls>,
    reloaders: [Reloader; Group::ALL.len()],
    pub(crate) links: Arc<Mutex<Links>>,
    keep_alive: KeepAlive,
    pub(crate) shared: Shared,
    turn: Turn,
    /// The read buffer, shared by all connections.
    buffer: Vec<u8>,
    /// The indices of connections that may have data to read.
    ready: Vec<usize>,
    /// The indices of connections that may have to be written to or closed.
    dirty: Vec<usize>,
    /// The indices of connections from which reading is suspended.
    paused: Vec<usize>,
    waiters: copies::Waiters,
    lingering: Lingering,
    next_tick: Time,
    /// Whether this member was cut off or far behind at the last tick.
    are_caches_at_risk: bool,
    /// When to accept the connections that have found no place.
    accept_at: Option<Time>,
    /// The shutdown deadline. `None` until a shutdown is requested.
    shutdown_deadline: Option<Time>,
}

/// What the parts of a turn tell each other.
#[derive(Clone, Copy, Debug, Default)]
struct Turn {
    /// When the turn has looked for events.
    polled_at: Time,
    /// The last known leader before the step.
    old_leader: Option<Id>,
    /// Whether the last complete turn was long.
    was_long: bool,
}

impl Server {
    /// Starts the server. `None` if a stop is requested before it has an identity.
    fn open(mut settings: Settings, safeguards: Safeguards, early: &EarlySignals) -> Result<Option<Server>, String> {
        let system = |error: io::Error| error.to_string();
        if settings.ends_with_parent {
            machine::end_with_parent()?;
        }
        waiting::wait_for_identity(&settings, early)?;
        if early.wants_stop() {
            return Ok(None);
        }
        settings.max_clients = machine::raise_file_limit(settings.max_clients);
        if let Some(bytes) = machine::memory_limit() {
            settings.fit_buffers_into(bytes);
        }
        let tls = waiting::read_tls(&settings, early)?;
        if early.wants_stop() {
            return Ok(None);
        }
        let ports = Ports::bind(&mut settings)?;
        let has_joined = identity::exists(&settings);
        if !settings.join.is_empty() && !has_joined {
            if let Some(tls) = &tls {
                let address = settings.advertise.clone();
                tls.check_joiner(&address.unwrap_or_else(|| settings.listen.to_string()))?;
            }
            waiting::wait_to_join(&settings, ports.http.as_ref(), early)?;
            if early.wants_stop() {
                return Ok(None);
            }
        }
        let signals = Signals::listen(ports.poll.registry(), SIGNALS).map_err(system)?;
        let disk_waker = Arc::clone(&ports.waker);
        let node = Node::start_with(&settings, safeguards, move || {
            if let Err(error) = disk_waker.wake() {
                warn!("cannot wake the event loop: {error}");
            }
        })?;
        if let Some(tls) = &tls {
            tls.check_member(&Usage::of(&node))?;
        }
        if has_joined && !settings.join.is_empty() && node.awaits_first_entry() {
            asking::announce(&settings, &node).map_err(system)?;
        }
        enrolling::claim_vote(&settings, &node).map_err(system)?;
        Server::new(settings, ports, signals, tls, node).map(Some)
    }

    /// Opens the ports for a node that has started.
    pub(crate) fn new(
        settings: Settings,
        ports: Ports,
        signals: Signals,
        tls: Option<Tls>,
        node: Node,
    ) -> Result<Server, String> {
        let Ports { poll, waker, listener, http, standalone } = ports;
        let system = |error: io::Error| error.to_string();
        let registry = poll.registry().try_clone().map_err(system)?;
        let mut links = Links::new(&settings, &node.identity, tls.clone(), registry, FIRST_LINK, waker);
        links.update_members(&node);
        let links = Arc::new(Mutex::new(links));
        let hang_timeout = keep_alive::hang_timeout(settings.max_request_time);
        let keep_alive = KeepAlive::start(Arc::clone(&links), hang_timeout).map_err(system)?;
        // Do not listen any earlier. The start can take seconds, and a client that is refused meanwhile can try
        // another member instead of waiting.
        let listener =
            listen(listener, &poll, LISTENER).map_err(|error| format!("--listen {}: {error}", settings.listen))?;
        info!("listening on {}", settings.listen);
        let mut metrics = Metrics::default();
        metrics.max_clients = settings.max_clients;
        let mut server = Server {
            turn: Turn::default(),
            next_tick: node.now(),
            are_caches_at_risk: false,
            accept_at: None,
            poll,
            listener,
            http,
            standalone,
            signals,
            tls,
            reloaders: Group::ALL.map(Reloader::new),
            links,
            keep_alive,
            shared: Shared {
                settings,
                node,
                metrics,
                connections: Connections::starting_at(system::random()),
                is_shutdown_requested: false,
            },
            buffer: vec![0; READ_BYTES],
            ready: Vec::new(),
            dirty: Vec::new(),
            paused: Vec::new(),
            waiters: copies::Waiters::default(),
            lingering: Lingering::default(),
            shutdown_deadline: None,
        };
        // What has happened while the log was replayed does not count.
        server.shared.metrics.reset_all(&server.shared.node, &server.shared.connections);
        server.update_standalone();
        Ok(server)
    }

    fn run(&mut self) -> Result<(), Failure> {
        let mut events = Events::with_capacity(1_024);
        loop {
            self.read_input(&mut events, self.pause());
            self.step()?;
            if self.send_output().is_break() {
                return Ok(());
            }
        }
    }

    /// How long the next turn may wait for an event.
    pub(crate) fn pause(&self) -> Duration {
        if !self.ready.is_empty() || self.turn.was_long {
            return Duration::ZERO;
        }
        let now = self.shared.node.now();
        let deadlines = [
            Some(self.shared.node.member.deadline()),
            self.shared.node.peers.deadline(now),
            lock(&self.links).deadline(),
            self.waiters.deadline,
            self.accept_at,
        ];
        let next = deadlines.into_iter().flatten().fold(self.next_tick, Time::min);
        let pauses = self.reloaders.iter().filter_map(Reloader::pause).chain(self.lingering.pause());
        pauses.fold(next.since(now), Duration::min)
    }

    /// Begins a turn: waits up to `pause` for events, and reads once from each connection that has data.
    pub(crate) fn read_input(&mut self, events: &mut Events, pause: Duration) {
        if let Err(error) = self.poll.poll(events, Some(pause))
            && error.kind() != ErrorKind::Interrupted
        {
            warn!("cannot wait for events: {error}");
        }
        self.keep_alive.begin_turn();
        self.turn.polled_at = self.shared.node.now();
        // Accept last: a new connection may get the token of one that it displaces, but must not get its events.
        let is_listener = |event: &&Event| matches!(event.token(), LISTENER | HTTP | STANDALONE);
        for event in events.iter().filter(|it| !is_listener(it)).chain(events.iter().filter(is_listener)) {
            self.handle_event(event);
        }
        if self.turn.was_long {
            self.read_members();
        }
        self.shared.node.begin_turn(self.turn.polled_at);
        for index in std::mem::take(&mut self.ready) {
            self.read(index);
        }
    }

    /// Lets the member process the input, and its timeouts.
    pub(crate) fn step(&mut self) -> Result<(), Failure> {
        self.turn.old_leader = self.shared.node.known_leader();
        self.shared.node.step_with(|node| self.keep_alive.prepare(node))
    }

    /// Ends a turn: sends messages and replies, and passes writes to the disk. Breaks if the server is to end.
    pub(crate) fn send_output(&mut self) -> ControlFlow<()> {
        let Turn { polled_at, old_leader, .. } = self.turn;
        let removed = lock(&self.links).update_members(&self.shared.node);
        for removed in removed {
            // Disconnect the removed member. When it tries to reconnect, it is told that it was removed.
            self.disconnect(removed, "the member was removed", |_| true);
        }
        self.survey_copies();
        self.shared.node.send_messages_shared(&self.links);
        lock(&self.links).ping(&self.shared.node);
        // Start replicating and saving new log entries before replying to clients, so that the entries commit
        // sooner.
        let now = self.shared.node.now();
        lock(&self.links).advance_as_of(now, polled_at, &mut self.shared.node.peers);
        self.keep_alive.while_storing(|| self.shared.node.store());
        let is_replaced = self.shared.node.take_replaced();
        self.answer(is_replaced);
        self.drop_abandoned_waits();
        self.answer_waiters();
        if is_replaced {
            self.disconnect_leader_clients();
        }
        self.update_standalone();
        if let Some(before) = old_leader
            && before != self.shared.node.leader()
        {
            channels::announce(before, &self.shared);
        }
        for index in channels::deliver(&mut self.shared, &mut self.dirty) {
            self.cut_off(index);
        }
        self.send_all();
        let length = self.shared.node.now().since(polled_at);
        self.turn.was_long = length >= LONG_TURN;
        if self.turn.was_long {
            self.note_long_turn(length);
        }
        self.resume();
        self.lingering.advance(&mut self.buffer);
        if self.shared.node.now() >= self.next_tick {
            self.disconnect_silent_members(polled_at);
        }
        self.do_housekeeping();
        self.advance_reloads();
        if self.accept_at.is_some_and(|at| at <= self.shared.node.now()) {
            self.accept_all();
        }
        if self.shared.node.peers.is_removed() {
            let id = self.shared.node.identity.id;
            error!("member {id} was removed from its cluster, so this process exits. To join again, {REJOIN}");
            return ControlFlow::Break(());
        }
        if self.drive_shutdown() {
            info!("ending");
            return ControlFlow::Break(());
        }
        self.keep_alive.end_turn();
        ControlFlow::Continue(())
    }

    /// Closes the ports and the connections, except those whose replies are still on their way.
    pub(crate) fn end(mut self) -> (Node, Ending) {
        let left = self.shutdown_deadline.map_or(SHUTDOWN_TIMEOUT, |at| at.since(self.shared.node.now()));
        let deadline = system::now() + left;
        drop((self.listener, self.http, self.standalone));
        let connections = &mut self.shared.connections;
        let clients: Vec<u64> = connections.iter().filter(|it| it.client().is_some()).map(|it| it.id).collect();
        for connection in clients.into_iter().filter_map(|id| connections.take(Connections::index_of(id))) {
            self.lingering.add(connection.stream, &mut self.buffer);
        }
        (self.shared.node, Ending { lingering: self.lingering, deadline, buffer: self.buffer })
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

    fn handle_event(&mut self, event: &Event) {
        match event.token() {
            LISTENER | HTTP | STANDALONE => self.accept(event.token()),
            WAKER => {}
            SIGNALS => {
                let requested = self.signals.take();
                self.obey(requested);
            }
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
    fn obey(&mut self, requested: Requested) {
        self.shared.is_shutdown_requested |= requested.shutdown;
        if requested.reload {
            self.request_reload();
        }
    }

    /// Does the housekeeping, once per [`TICK`]: closes stalled connections, and retries `accept` in case it has
    /// failed.
    fn do_housekeeping(&mut self) {
        let now = self.shared.node.now();
        if now < self.next_tick {
            return;
        }
        self.protect_caches(now);
        self.next_tick = now + TICK;
        self.shared.metrics.note_tick(&self.shared.connections, now);
        if self.shared.node.is_cut_off(now) {
            self.disconnect_stranded_clients(now);
        }
        let late = self.shared.connections.iter().filter(|connection| {
            let is_stuck = |since: Time| now.since(since) > STALL_TIMEOUT;
            connection.stuck_since.is_some_and(is_stuck) || places::is_overdue(connection, now)
        });
        let late: Vec<u64> = late.map(|connection| connection.id).collect();
        for number in late {
            self.cut_off(Connections::index_of(number));
        }
        self.accept_all();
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
