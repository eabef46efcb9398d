//! A single server with a disk that syncs at once, and the allocator's figures for each phase of its turns.

use std::sync::atomic::Ordering;
use std::time::Duration;

use allocation_counter::measure;

use crate::member::Options;
use crate::redis::keyspace::COPIES_OF_A_WRITE;
use crate::server::config::options::GivenOptions;
use crate::server::config::settings::{Purpose, Settings};
use crate::server::event_loop::{Phase, Ports, SIGNALS, Server};
use crate::server::process::clock::Clock;
use crate::server::process::max_memory::MaxMemory;
use crate::server::process::node::Node;
use crate::server::process::stream::Stream;
use crate::server::process::tls::Tls;
use crate::server::session::connections::Connection;
use crate::server::storage::identity::Identity;
use crate::simulation::cluster::{LISTEN_PORT, STANDALONE_PORT, id};
use crate::simulation::system::network::address;
use crate::simulation::system::{Directory, Events, Host, Signals, deliver_all, enter, with_network};

const HOST: Host = Host { index: 0, ..Host::CLIENTS };
/// The longest sleep between two turns. The clients act only then.
const MAX_PAUSE: Duration = Duration::from_millis(100);
const REPLY_SLOT_BYTES: usize = 32;

/// The server's memory between two phases.
#[derive(Clone, Copy, Debug)]
pub(super) struct State {
    /// What it has allocated since its start, and not freed.
    pub live_bytes: usize,
    pub key_bytes: usize,
    pub log_bytes: usize,
    /// What the budget counts for the connections.
    pub client_bytes: usize,
    /// The unsent replies among that.
    pub output_bytes: usize,
    /// What it counts for tracked keys, and for messages that await delivery.
    pub held_bytes: usize,
    /// What it counts for the requests and replies that pass through the member, and their lines for `MONITOR`.
    pub member_bytes: usize,
    /// The replies among that, with their entries in the list of replies.
    pub reply_bytes: usize,
    /// The most that one connection counts.
    pub largest_bytes: usize,
    /// The length of the clients' `WATCH` requests.
    pub watch_bytes: usize,
    pub connections: usize,
    /// Those among them that are about to be closed.
    pub closing: usize,
    pub has_trackers: bool,
    /// The connections with TLS whose sockets accept no more.
    pub stalled_with_tls: usize,
    /// The requests that wait in the member.
    pub requests: usize,
}

impl State {
    pub(super) fn known_bytes(self) -> usize {
        self.key_bytes + self.log_bytes + self.client_bytes + COPIES_OF_A_WRITE * self.member_bytes + self.held_bytes
    }
}

/// The server's memory in one phase.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figures {
    pub phase: Phase,
    pub before: State,
    pub after: State,
    pub peak_bytes: usize,
    /// The most that the budget has counted for the connections. One may grow before another one shrinks.
    pub peak_client_bytes: usize,
    /// The output that was sent, or may have been discarded with a connection.
    pub sent_bytes: usize,
}

pub(super) struct Measured {
    server: Server,
    events: Events,
    live_bytes: i64,
    /// What the budget has for tracked keys while the member steps. Their invalidations keep that memory until `Output` sends them.
    tracked_bytes: usize,
}

impl Measured {
    pub(super) fn start(tls: Option<Tls>, budget_bytes: usize) -> Measured {
        let (listen, standalone) = (address(0, LISTEN_PORT), address(0, STANDALONE_PORT));
        let file = format!("data = none\ninsecure = yes\nlisten = {listen}\nlisten-standalone = {standalone}");
        let mut given = GivenOptions::default();
        given.parse_file("server.conf", file.as_bytes()).expect("these are options");
        let mut settings = Settings::read(given, |_| None, Purpose::Serve).expect("they are valid");
        let identity =
            Identity { id: id(0), cluster: 1, seed: 1, initial_members: [(id(0), listen.to_string())].into() };
        let mut server = on_host(|| {
            let ports = Ports::bind(&mut settings).expect("the ports are free");
            let (directory, options) =
                (Directory::new(Default::default()), Options { log_bytes: 0, ..Options::default() });
            let mut node = Node::new(&settings, Clock::start(), identity, directory, None, options).expect("it is new");
            let record = node.record_start();
            while !node.continue_start(record).expect("its disk works") {
                sync(&mut node);
            }
            let signals = Signals::listen(ports.poll.registry(), SIGNALS).expect("it cannot fail");
            Server::new(MaxMemory::new(&settings, true), settings, ports, signals, tls, None, node).expect("it listens")
        });
        server.shared.budget.bytes = budget_bytes;
        let mut measured = Measured { server, events: Events::with_capacity(0), live_bytes: 0, tracked_bytes: 0 };
        while !measured.server.shared.member().has_served_version() {
            measured.take_turn();
        }
        measured.take_turn();
        measured
    }

    pub(super) fn state(&self) -> State {
        let shared = &self.server.shared;
        let (member, usage) = (shared.member(), shared.connections.buffer_usage);
        let is_stalled_with_tls =
            |it: &&Connection| matches!(&it.stream, Stream::Accepted(it) if it.conn.wants_write());
        let unanswered: usize = shared.connections.iter().filter_map(|it| Some(it.client()?.waiting())).sum();
        State {
            live_bytes: self.live_bytes.max(0) as usize,
            key_bytes: shared.keyspace().key_footprint(),
            log_bytes: member.consensus().log().bytes(),
            client_bytes: usage.bytes() - usage.expected,
            output_bytes: usage.replies - usage.expected,
            member_bytes: member.buffered_bytes() + shared.connections.monitors.held_bytes,
            held_bytes: member.tracked_bytes().max(self.tracked_bytes) + member.keyspace().channels().message_bytes(),
            reply_bytes: member.reply_bytes() + REPLY_SLOT_BYTES * unanswered,
            largest_bytes: shared.connections.iter().map(|it| it.measured_usage.bytes()).max().unwrap_or(0),
            watch_bytes: shared.connections.iter().filter_map(|it| Some(it.client()?.watches.len())).sum(),
            connections: shared.connections.count(),
            closing: shared
                .connections
                .iter()
                .filter(|it| it.client().is_some_and(|it| it.closing_reason.is_some()))
                .count(),
            has_trackers: member.tracking_stats().clients > 0,
            stalled_with_tls: shared.connections.iter().filter(is_stalled_with_tls).count(),
            requests: member.stats().waiting,
        }
    }

    pub(super) fn budget_bytes(&self) -> usize {
        self.server.shared.budget.bytes
    }

    fn sent_bytes(&self) -> usize {
        let shared = &self.server.shared;
        let early: usize = shared.connections.iter().filter_map(|it| Some(it.client()?.sent_early)).sum();
        shared.metrics.output_bytes as usize + early
    }

    /// Takes a turn, and then sleeps unless there is more to do.
    pub(super) fn take_turn(&mut self) -> [Figures; 3] {
        deliver_all();
        let sent_before = self.sent_bytes();
        let figures = [Phase::FIRST, Phase::Step, Phase::Output].map(|phase| self.run(phase));
        let mut has_synced = false;
        self.live_bytes += measure(|| has_synced = sync(&mut self.server.shared.node)).bytes_current;
        let is_busy = has_synced || self.sent_bytes() > sent_before || self.events.iter().count() > 0;
        let pause = if is_busy { Duration::ZERO } else { on_host(|| self.server.pause()).min(MAX_PAUSE) };
        with_network(|network| network.now += pause + Duration::from_micros(100));
        deliver_all();
        figures
    }

    fn run(&mut self, phase: Phase) -> Figures {
        let (before, sent_before) = (self.state(), self.sent_bytes());
        self.server.shared.connections.most_bytes = 0;
        let allocated = measure(|| _ = on_host(|| self.server.run(phase, &mut self.events)).expect("its disk works"));
        self.live_bytes += allocated.bytes_current;
        if phase != Phase::Step {
            self.tracked_bytes = self.server.shared.member().tracked_bytes();
        }
        let after = self.state();
        let has_discarded = after.connections < before.connections || after.closing > before.closing;
        let discarded = if has_discarded { self.server.shared.budget.bytes } else { 0 };
        let sent_bytes = self.sent_bytes().saturating_sub(sent_before) + discarded;
        let peak_bytes = before.live_bytes + allocated.bytes_max as usize;
        let peak_client_bytes = self.server.shared.connections.most_bytes.max(after.client_bytes);
        Figures { phase, before, after, peak_bytes, peak_client_bytes, sent_bytes }
    }
}

/// Calls `work` on the server's machine, and lets its time pass.
fn on_host<R>(work: impl FnOnce() -> R) -> R {
    let (result, took) = enter(HOST, work);
    with_network(|network| network.now += took);
    result
}

/// Makes the node's writes durable. Returns whether there were any.
fn sync(node: &mut Node) -> bool {
    let writes = std::mem::take(&mut node.directory.queued);
    writes.iter().for_each(|write| node.directory.note_synced(write));
    node.has_synced.store(true, Ordering::Relaxed);
    !writes.is_empty()
}
