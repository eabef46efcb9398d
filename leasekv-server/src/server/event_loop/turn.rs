//! The running server, and the order of the steps in one *turn* (one iteration of the event loop).
//!
//! A turn has three phases. `Input` waits for socket events, and passes requests and messages to the member. `Step`
//! lets the member process them. `Output` sends Raft messages, queues disk writes, replies to clients, and runs timers.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - The [`Links`] are this server's outgoing connections to the other members.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use log::warn;
use mio::Token;

use super::budgeting::Budgeting;
use super::config_file::ConfigFile;
use super::copies::Waiters;
use super::housekeeping::{self, Housekeeping};
use super::http_port::HttpPort;
use super::input::Input;
use super::inquiry::Inquiry;
use super::output::Output;
use super::ports::Ports;
use super::reloading::Reloaders;
use super::shutdown::{Ending, Shutdown};
use super::tokens::{FIRST_CONNECTION, FIRST_LINK, LISTENER, SIGNALS, STANDALONE, WAKER};
use super::{clients, members, resuming};
use crate::server::config::fatal::Fatal;
use crate::server::config::settings::Settings;
use crate::server::config::users::UsersFile;
use crate::server::process::keep_alive::{self, KeepAlive, LONG_TURN, lock};
use crate::server::process::links::Links;
use crate::server::process::max_memory::MaxMemory;
use crate::server::process::node::Node;
use crate::server::process::signals::Requested;
use crate::server::process::system::{self, Event, Events, Signals};
use crate::server::process::tls::Tls;
use crate::server::session::Shared;
use crate::server::session::client_budget::ClientBudget;
use crate::server::session::commands::channels;
use crate::server::session::connections::Connections;
use crate::server::session::metrics::Metrics;
use leasekv::consensus::Time;
use leasekv::disk::Failure;
use leasekv::id::Id;

/// A running server: the parts of the event loop, and the state that they share.
#[derive(Debug)]
pub(crate) struct Server {
    ports: Ports,
    http: Option<HttpPort>,
    signals: Signals,
    pub(crate) links: Arc<Mutex<Links>>,
    keep_alive: KeepAlive,
    pub(crate) shared: Shared,
    input: Input,
    output: Output,
    budgeting: Budgeting,
    /// The clients that are blocked in `WAIT` or `WAITAOF`.
    waiters: Waiters,
    /// The checks that run once a second.
    housekeeping: Housekeeping,
    /// For a single server, polls the other addresses in `--members` to detect a split brain. `None` if that is not
    /// needed.
    inquiry: Option<Inquiry>,
    reloaders: Reloaders,
    shutdown: Shutdown,
    turn: Turn,
}

/// The state that is passed from one phase of a turn to the next.
#[derive(Clone, Copy, Debug, Default)]
struct Turn {
    /// When this turn polled the sockets. Input that arrived later may not have been read yet.
    polled_at: Time,
    /// The last known leader before this turn's `Step` phase.
    old_leader: Option<Id>,
    /// Whether the last complete turn took [`LONG_TURN`] or longer.
    was_long: bool,
}

/// The phases of a turn, in order. `Input` waits up to `pause` for events. The phases are separate calls so that the
/// simulation in the unit tests can run other events between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Input { pause: Duration },
    Step,
    Output,
}

impl Phase {
    pub(crate) const FIRST: Phase = Phase::Input { pause: Duration::ZERO };
}

impl Server {
    /// Opens the ports for a node that has started.
    pub(crate) fn new(
        max_memory: MaxMemory,
        settings: Settings,
        ports: Ports,
        signals: Signals,
        tls: Option<Tls>,
        users: Option<UsersFile>,
        node: Node,
    ) -> Result<Server, Fatal> {
        let registry = || ports.poll.registry().try_clone().map_err(Fatal::transient);
        let mut output = Output::new(registry()?);
        let mut links =
            Links::new(&settings, &node.identity, tls.clone(), registry()?, FIRST_LINK, Arc::clone(&ports.waker));
        links.update_members(&node);
        let links = Arc::new(Mutex::new(links));
        let hang_timeout = keep_alive::hang_timeout(settings.max_request_time);
        let keep_alive = KeepAlive::start(Arc::clone(&links), hang_timeout).map_err(Fatal::no_thread)?;
        // Listen only now, because startup can take seconds. A client whose connection is refused during startup can
        // try another member instead of waiting.
        let mut ports = ports.listen(&settings, tls.clone())?;
        let http = ports.http.take().map(|http| http.serve(keep_alive.pulse(), Arc::clone(&ports.waker)));
        let http = http.transpose().map_err(Fatal::no_thread)?;
        let (metrics, connections) = (Metrics::default(), Connections::starting_at(system::random()));
        let inquiry = node.peers.evidence.awaits_listed.then(|| Inquiry::new(&settings, Arc::clone(&ports.waker)));
        let housekeeping = Housekeeping::new(node.now());
        let budget = ClientBudget::UNLIMITED;
        let mut shared =
            Shared { settings, max_memory, node, metrics, connections, budget, is_shutdown_requested: false };
        let reloaders = Reloaders::new(tls.clone(), users.as_ref(), Arc::clone(&links));
        shared.connections.users = users.map(|file| file.users);
        shared.metrics.max_clients = shared.settings.max_clients;
        shared.metrics.tls = tls;
        // Commands that were replayed from the log at startup must not show in the statistics.
        shared.metrics.reset_all(&shared.node, &shared.connections);
        // Loading a snapshot sets a flag which says that subscribers may have missed messages. Clear the flag, because
        // there are no subscribers yet.
        shared.node.member.take_skipped();
        let mut budgeting = Budgeting::new();
        budgeting.update(shared.node.now(), &mut shared);
        ports.update_standalone(&mut shared, &mut output);
        Ok(Server {
            ports,
            http,
            signals,
            keep_alive,
            shared,
            input: Input::new(Arc::clone(&links)),
            output,
            budgeting,
            waiters: Waiters::default(),
            housekeeping,
            inquiry,
            reloaders,
            links,
            shutdown: Shutdown::default(),
            turn: Turn::default(),
        })
    }

    /// Runs one phase of a turn. Returns the next phase, or `None` if the server has shut down. The caller must then
    /// call [`end`](Self::end).
    pub(crate) fn run(&mut self, phase: Phase, events: &mut Events) -> Result<Option<Phase>, Failure> {
        match phase {
            Phase::Input { pause } => {
                self.wait(events, pause);
                self.begin_turn();
                self.handle_events(events);
                self.reloaders.advance(&mut self.shared, &mut self.output);
                self.read_input();
                self.http.iter().for_each(|http| http.answer(&self.shared, &self.links));
                self.budgeting.update(self.turn.polled_at, &mut self.shared);
                Ok(Some(Phase::Step))
            }
            Phase::Step => {
                self.notice_freeze();
                self.step()?;
                Ok(Some(Phase::Output))
            }
            Phase::Output => {
                self.notice_freeze();
                // Start replicating and saving new log entries before replying to clients, so that the entries commit
                // sooner.
                self.replicate();
                self.reply();
                self.allow_for_long_turn();
                self.run_timers();
                self.apply_backpressure();
                if self.shutdown.advance(&mut self.shared, &mut self.housekeeping) {
                    return Ok(None);
                }
                self.keep_alive.end_turn();
                Ok(Some(Phase::Input { pause: self.pause() }))
            }
        }
    }

    /// Waits up to `pause` for socket events, and stores them in `events`.
    fn wait(&mut self, events: &mut Events, pause: Duration) {
        let mut result = self.ports.poll.poll(events, Some(pause));
        // SIGSTOP followed by SIGCONT interrupts the poll without returning events. Poll again, or the messages that
        // arrived meanwhile would stay unread, and the peers would seem to have been silent.
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Interrupted) {
            result = self.ports.poll.poll(events, Some(Duration::ZERO));
        }
        if let Err(error) = result
            && error.kind() != ErrorKind::Interrupted
        {
            warn!("cannot wait for events: {error}");
        }
    }

    fn begin_turn(&mut self) {
        self.keep_alive.begin_turn();
        self.turn.polled_at = self.shared.node.now();
        self.shared.node.member.note_poll(self.turn.polled_at);
    }

    /// Dispatches each event by its token: to a listener, the signal handling, a link or an accepted connection.
    fn handle_events(&mut self, events: &Events) {
        // Handle the listeners last. A new connection may evict another one and reuse its token, and must not receive
        // the events that were meant for the evicted one.
        let is_listener = |event: &&Event| matches!(event.token(), LISTENER | STANDALONE);
        for event in events.iter().filter(|event| !is_listener(event)).chain(events.iter().filter(is_listener)) {
            let Server { ports, links, shared, input, output, .. } = self;
            match event.token() {
                LISTENER | STANDALONE => ports.accept(event.token(), shared, &mut output.lingering),
                WAKER => {}
                SIGNALS => self.obey_signals(Requested::default()),
                Token(token) if token < FIRST_CONNECTION => {
                    members::handle_event(links, event.token(), &mut shared.node)
                }
                Token(token) => {
                    if let Some(connection) = shared.connections.get_mut(token - FIRST_CONNECTION) {
                        input.note_event(event, connection, &mut shared.node);
                        if connection.stuck_since.is_some() {
                            output.mark_dirty(connection);
                        }
                    }
                }
            }
        }
    }

    /// Requests a shutdown or a reload as the pending signals demand. `earlier` holds the signals that were caught
    /// during startup, before the event loop existed.
    pub(super) fn obey_signals(&mut self, earlier: Requested) {
        let requested = self.signals.take();
        self.shared.is_shutdown_requested |= requested.shutdown || earlier.shutdown;
        if requested.reload || earlier.reload {
            self.reloaders.request();
        }
    }

    /// From now on, reloads files when they change.
    pub(super) fn watch_files(&mut self) {
        self.reloaders.watch(&self.shared.settings);
    }

    /// From now on, SIGHUP also reads this file.
    pub(super) fn add_config_file(&mut self, file: ConfigFile) {
        self.reloaders.add_config_file(file);
    }

    /// Replaces the users as a reload would, but without reading a file or starting a thread.
    #[cfg(test)]
    pub(crate) fn replace_users(&mut self, file: UsersFile) {
        use super::reloading::{Trigger, replace_users};
        replace_users(file.users, Trigger::Signal, &mut self.shared, &mut self.output);
    }

    /// Reads from the connections, and passes their requests and messages to the member.
    fn read_input(&mut self) {
        let Server { shared, input, output, waiters, turn, .. } = self;
        if turn.was_long {
            input.read_members(shared, output, waiters);
        }
        shared.node.begin_turn(turn.polled_at);
        input.read_ready(shared, output, waiters);
        resuming::advance(shared);
    }

    /// Checks whether the process has just resumed after a long freeze, such as a paused VM.
    ///
    /// After a freeze, the client writes that this server has already received must not be forwarded to the leader.
    /// Their clients may have timed out and continued at another member, so the old writes could overwrite newer ones.
    /// The member drops those writes in its next step, and no link reopens before that step.
    fn notice_freeze(&mut self) {
        let Server { keep_alive, links, shared: Shared { node, .. }, .. } = self;
        if keep_alive.take_resumed_after_freeze() {
            node.member.note_long_freeze();
            // Such writes may already be in the member's outbox or in a link's send buffer. The leader has normally
            // closed the connection during the freeze. But a leader that was busy may not have, and would accept the
            // writes. So close the links and discard their buffers.
            if !node.member.consensus().is_leader() {
                lock(links).suspend(node.now(), &mut node.peers);
            }
        }
    }

    /// Lets the member process this turn's input and any timeouts that have expired.
    fn step(&mut self) -> Result<(), Failure> {
        self.inquiry.take_if(|inquiry| inquiry.advance(&mut self.shared));
        self.turn.old_leader = self.shared.node.known_leader();
        self.shared.node.step(|node| self.keep_alive.prepare(node))
    }

    /// Sends messages to the other members, and passes writes to the disk.
    fn replicate(&mut self) {
        let Server { links, keep_alive, shared, waiters, turn, .. } = self;
        members::update(links, shared);
        waiters.survey(&mut shared.node);
        members::send(links, turn.polled_at, &mut shared.node);
        keep_alive.while_storing(|| shared.node.store());
    }

    /// Delivers the results of the step to the clients: first replies, then disconnects, then published messages.
    /// Because of this order, a subscriber that has missed messages is disconnected before it gets later ones.
    fn reply(&mut self) {
        let Server { ports, shared, output, waiters, turn, .. } = self;
        // Whether this member was the leader, and has just learned that another member now leads.
        let is_replaced = shared.node.take_replaced();
        output.deliver_replies(is_replaced, shared);
        waiters.answer(shared, output);

        if is_replaced {
            clients::disconnect_leader_clients(shared, output);
        }
        // A snapshot has replaced log entries that this member never applied, so subscribers may have missed messages.
        if shared.node.member.take_skipped() {
            clients::disconnect_subscribers(shared, output);
        }
        ports.update_standalone(shared, output);

        // If the leader has changed, publish that on the Pub/Sub channels on which Redis Sentinel announces a failover.
        if let Some(before) = turn.old_leader.filter(|leader| *leader != shared.node.leader()) {
            channels::announce(before, shared);
        }
        output.deliver_messages(shared);
        output.send_all(shared);
    }

    /// If this turn was long, extends the timeouts of peers and clients, because the server neither read from them nor
    /// wrote to them during that time.
    fn allow_for_long_turn(&mut self) {
        let length = self.shared.node.now().since(self.turn.polled_at);
        self.turn.was_long = length >= LONG_TURN;
        if self.turn.was_long {
            self.shared.node.note_long_turn(length);
            housekeeping::discount_long_turn(length, &mut self.shared);
        }
    }

    /// Disconnects the clients that buffer too much, and resumes those for which there is room now. Call this after all else
    /// that can free memory.
    fn apply_backpressure(&mut self) {
        clients::limit_buffers(&mut self.shared);
        self.budgeting.update(self.turn.polled_at, &mut self.shared);
        self.input.resume(&mut self.shared, self.turn.polled_at);
    }

    /// Runs the work that is triggered by timers rather than by socket events. [`pause`](Self::pause) must include each
    /// of these timers, or the event loop would sleep past it.
    fn run_timers(&mut self) {
        let Server { ports, shared, output, housekeeping, turn, .. } = self;
        output.lingering.advance();
        housekeeping.advance(turn.polled_at, shared, output, ports);
        if ports.retry_at.is_some_and(|at| at <= shared.node.now()) {
            ports.accept_all(shared, &mut output.lingering);
        }
    }

    /// How long the next turn may wait for an event.
    pub(crate) fn pause(&self) -> Duration {
        if self.input.is_any_ready() || self.turn.was_long || resuming::is_due(&self.shared) {
            return Duration::ZERO;
        }
        let now = self.shared.node.now();
        let deadlines = [
            Some(self.shared.node.member.deadline()),
            self.shared.node.peers.deadline(now),
            lock(&self.links).deadline(),
            self.waiters.deadline,
            self.ports.retry_at,
            self.inquiry.as_ref().and_then(Inquiry::deadline),
        ];
        let next = deadlines.into_iter().flatten().fold(self.housekeeping.next_tick, Time::min);
        let pauses = self.reloaders.time_until_due().into_iter().chain(self.output.lingering.pause());
        pauses.fold(next.since(now), Duration::min)
    }

    /// Closes the ports and the connections. Client connections with undelivered replies stay open in the returned
    /// [`Ending`].
    pub(crate) fn end(mut self) -> (Node, Ending) {
        drop((self.ports, self.http));
        let ending = self.shutdown.end(self.output.lingering, &mut self.shared);
        (self.shared.node, ending)
    }
}
