//! Simulated clients. Each has one connection, pipelines some requests, follows redirects, and connects to another
//! member when its connection breaks.
//!
//! | file | contents |
//! | --- | --- |
//! | this one | the random clients, with their registers, lists and transactions |
//! | `habits` | which of them take part in a run, and what they send |
//! | `once_keys`, `locks`, `scripts`, `libraries`, `retries`, `standalone` | their further requests, and the checks of those |
//! | `twins` | compares pipelines with single requests |
//! | `caches` | clients that cache values until they are invalidated |
//! | `probes` | small clients that know exactly what must happen |
//! | `direct` | the connections of scenarios |
//! | `connection` | a client's socket, and RESP |
//! | `transcript` | a connection's requests and replies, for the description of a failure |

pub(super) mod caches;
pub(super) mod connection;
pub(super) mod direct;
mod habits;
mod libraries;
pub(super) mod locks;
pub(super) mod once_keys;
pub(super) mod probes;
mod retries;
pub(super) mod scripts;
pub(super) mod standalone;
mod transcript;
pub(super) mod twins;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::cluster::{Cluster, STANDALONE_PORT};
use super::coverage::Case;
use super::event::Event;
use super::short_runs::BUSY_PAUSE;
use super::system::network::{address, host_of};
use super::system::with_network;
use super::world::Plan;
use super::{SECOND, pick};
use crate::redis::keyspace::clock::LATEST_VERSION;
use connection::{Connection, ConnectionId, Manner, Owner, Port, Request, is_refusal, request};
use habits::{Habits, Role, Work};
use leasekv::consensus::Term;
use leasekv::id::Id;
use leasekv::linearizability::{Kind, Operation};
use locks::Locker;
use once_keys::{KeyRead, OnceKey};
use scripts::{Expected, Scripts};
use standalone::Doings;

/// The most clients of a run.
pub(crate) const CLIENTS: usize = 6;
/// A client that waits for this many replies sends no further pipeline.
const MAX_HURRIED: usize = 20;

/// The number of string keys that clients set and read, and also the number of lists that they append to.
const KEYS: u32 = 3;

/// The keys of two lists that must always be equal. Clients append each element to both lists in one transaction.
pub(crate) const PAIR: (&str, &str) = ("pair0", "pair1");

/// The key of the list for testing `WATCH`. Clients watch the list, read its length, and append that length. If `WATCH`
/// works, the list is always 0, 1, 2, and so on.
pub(crate) const WATCHED_LIST: &str = "counted";

/// A request that was sent and not answered yet.
#[derive(Clone, Debug)]
pub(crate) enum PendingRequest {
    /// Sets a key to a unique value, or reads a key. Checked for linearizability.
    Register(Operation),
    /// Appends a unique element to a list.
    Push {
        list: String,
        element: String,
    },
    /// Creates a new key that is never overwritten. Holds the key's position in the list of all such keys.
    WriteOnce(usize),
    ReadOnce(KeyRead),
    /// A request whose reply is `OK` or `QUEUED`, such as `WATCH` or one of a transaction.
    Preparation,
    /// Reads the length of the watched list.
    ReadLength,
    /// Appends the length that `ReadLength` returned to `WATCHED_LIST`, in a transaction. The transaction must abort if
    /// the list has changed since the `WATCH`.
    PushLength,
    AcquireLock,
    ReleaseLock,
    /// A request of the runs with scripts.
    Script(Expected),
    Standalone(standalone::Expected),
}

impl PendingRequest {
    /// What only this request writes.
    fn unique_value(&self) -> Option<&str> {
        match self {
            PendingRequest::Register(operation) if operation.kind == Kind::Put => Some(&operation.value),
            PendingRequest::Push { element, .. } => Some(element),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    Done,
    NotDone,
    /// A script has not appended, because its client no longer held the lock.
    Fenced,
    Unknown,
}

/// An element that a client has tried to append to a list, and the connection on which it was sent.
pub(crate) struct Pushed {
    pub(crate) list: String,
    pub(crate) element: String,
    pub(crate) connection: ConnectionId,
    pub(crate) outcome: WriteOutcome,
}

pub(crate) struct Client {
    id: Id,
    connection: Option<ConnectionId>,
    /// Whether the client uses Redis's `READONLY` mode, in which followers serve reads. Such a client sends only reads,
    /// except at the very start of a run.
    pub(crate) is_readonly: bool,
    port: Port,
    waiting: VecDeque<PendingRequest>,
    /// The requests of the pipeline that is being put together.
    pipeline: Vec<Request>,
    /// After a refusal, the member to which the client turns once it has all replies.
    next_member: Option<usize>,
    /// The length of `WATCHED_LIST` as read under the connection's watch, in decimal.
    watched: Option<String>,
    /// The term in which the member led when the last pipeline was sent, if it did.
    leader_term: Option<Term>,
    unique_count: u32,
    /// The time of the last successful reply.
    pub(crate) served_at: Duration,
    pub(crate) operations: Vec<Operation>,
    pub(crate) pushed: Vec<Pushed>,
    pub(crate) locker: Locker,
    pub(crate) doings: Doings,
}

impl Client {
    fn new(number: usize, role: Role) -> Client {
        Client {
            id: Id(0x100 + number as u16),
            connection: None,
            is_readonly: role == Role::Readonly,
            port: if role == Role::Standalone { Port::Standalone } else { Port::Listen },
            waiting: VecDeque::new(),
            pipeline: Vec::new(),
            next_member: None,
            watched: None,
            leader_term: None,
            unique_count: 0,
            served_at: Duration::ZERO,
            operations: Vec::new(),
            pushed: Vec::new(),
            locker: Locker::default(),
            doings: Doings::default(),
        }
    }

    /// Returns a string that is unique across all clients.
    pub(crate) fn unique_string(&mut self) -> String {
        self.unique_count += 1;
        format!("{}:{}", self.id, self.unique_count)
    }

    /// Adds a request to the next pipeline.
    pub(crate) fn add(&mut self, request: Request, pending: PendingRequest) {
        self.pipeline.push(request);
        self.waiting.push_back(pending);
    }

    /// Adds a transaction. `pending` stands for its `EXEC`.
    fn add_transaction(&mut self, commands: Vec<Request>, pending: PendingRequest) {
        for command in [request(&["MULTI"])].into_iter().chain(commands) {
            self.add(command, PendingRequest::Preparation);
        }
        self.add(request(&["EXEC"]), pending);
    }

    fn operation(&mut self, kind: Kind, key: u32, now: Duration) -> Operation {
        let unique = self.unique_string();
        let value = match kind {
            Kind::Put => unique,
            Kind::Get => String::new(),
        };
        Operation {
            client: self.id,
            request: self.unique_count,
            kind,
            key: Arc::from(format!("key{key}")),
            value: Arc::from(value),
            invoked_ns: now.as_nanos() as u64,
            returned_ns: None,
        }
    }

    /// Opens a new connection, in place of the present one.
    fn connect(&mut self, cluster: &mut Cluster, number: usize) -> ConnectionId {
        self.connection.into_iter().for_each(|old| cluster.close(old));
        let member = self.next_member.take().unwrap_or_else(|| cluster.ready_member());
        // The checks after the faults wait for each client, so none may try closed ports again and again.
        let is_open = |it: &usize| {
            !cluster.machines[*it].has_lost_data
                && with_network(|network| network.is_listening(address(*it, STANDALONE_PORT)))
        };
        let must_search = self.port == Port::Standalone && cluster.is_calm && !is_open(&member);
        let member = (0..cluster.machines.len()).find(|it| must_search && is_open(it)).unwrap_or(member);
        let id = cluster.connect(Owner::Client(number), member, self.port);
        (self.connection, self.watched, self.doings.count) = (Some(id), None, 0);
        if self.is_readonly {
            self.add(request(&["READONLY"]), PendingRequest::Preparation);
        }
        id
    }

    /// Handles the end of the connection. `outcome` is that of the requests without a reply.
    pub(crate) fn lose_connection(&mut self, outcome: WriteOutcome) {
        for pending in std::mem::take(&mut self.waiting) {
            self.record_outcome(pending, outcome);
        }
        self.connection = None;
    }

    fn record_outcome(&mut self, pending: PendingRequest, outcome: WriteOutcome) {
        match pending {
            // A follower's reply may be stale, so it is no part of the linearizable history.
            PendingRequest::Register(operation) if self.is_readonly && operation.kind == Kind::Get => {}
            PendingRequest::Register(operation) if outcome != WriteOutcome::NotDone => self.operations.push(operation),
            PendingRequest::AcquireLock | PendingRequest::ReleaseLock => self.locker.is_waiting = false,
            PendingRequest::Standalone(standalone::Expected::Dequeue(list)) if outcome == WriteOutcome::Unknown => {
                self.doings.lost_pops.push(list);
            }
            PendingRequest::Push { list, element } => {
                let connection = self.connection.expect("it was sent on one");
                self.pushed.push(Pushed { list, element, connection, outcome });
            }
            _ => {}
        }
    }
}

/// All clients of a run, and the keys that they have written.
pub(crate) struct Clients {
    pub(crate) all: Vec<Client>,
    pub(crate) habits: Habits,
    pub(crate) once_keys: Vec<OnceKey>,
    /// `None` unless the run has scripts.
    pub(crate) scripts: Option<Scripts>,
    /// Whether the clients have stopped sending requests.
    pub(crate) is_idle: bool,
    /// Whether they send none for a while.
    pub(crate) is_silent: bool,
    /// The longest pause between two turns of a client.
    pub(crate) longest_pause: Duration,
    /// The time at which a write was last acknowledged.
    pub(crate) written_at: Duration,
    /// Whether the workload includes values of several megabytes.
    has_large: bool,
    checks_follower_reads: bool,
    has_locks: bool,
}

impl Clients {
    pub(crate) fn new(plan: &Plan, has_large: bool, rng: &mut Xoshiro256PlusPlus) -> Clients {
        let habits = Habits::new(plan, rng);
        Clients {
            all: habits.roles.iter().enumerate().map(|(number, role)| Client::new(number, *role)).collect(),
            habits,
            once_keys: Vec::new(),
            scripts: plan.has_scripts.then(Scripts::default),
            is_idle: false,
            is_silent: false,
            longest_pause: match plan {
                Plan { is_short: true, .. } => pick(&[BUSY_PAUSE / 4, BUSY_PAUSE, BUSY_PAUSE], rng),
                // Some locks are to expire while they are held.
                Plan { has_locks: true, .. } => Duration::from_millis(200),
                _ => Duration::from_millis(40),
            },
            written_at: Duration::ZERO,
            has_large,
            checks_follower_reads: plan.checks_follower_reads,
            has_locks: plan.has_locks,
        }
    }

    /// The number of write-once keys whose write was sent at `since` or later, and was acknowledged.
    pub(crate) fn written_since(&self, since: Duration) -> usize {
        let once_keys = self.once_keys.iter();
        let written = once_keys.filter(|it| it.sent_at >= since && it.outcome == WriteOutcome::Done);
        written.count()
    }

    /// The connection on which a client sends in this turn; `None` if it sends nothing.
    fn connection_for_turn(&mut self, cluster: &mut Cluster, number: usize) -> Option<ConnectionId> {
        let client = &mut self.all[number];
        if self.is_silent {
            return None;
        }
        if client.waiting.is_empty() {
            // Clients open a new connection now and then.
            let stays = client.next_member.is_none() && !cluster.rng.random_bool(0.05);
            return Some(client.connection.filter(|_| stays).unwrap_or_else(|| client.connect(cluster, number)));
        }
        let connection = client.connection.expect("it waits on one");
        // A client that leaves hides a request that hangs, so none does after the faults.
        let may_leave = cluster.plan.has_faults && !cluster.is_calm && !cluster.connections[connection].may_block();
        // But a member that has lost its data owes nothing, and may keep its clients waiting for seconds.
        let must_leave = cluster.is_calm && cluster.machines[cluster.connections[connection].member].has_lost_data;
        if must_leave || may_leave && cluster.rng.random_bool(self.habits.leaving) {
            pick(&[Cluster::close, Cluster::reset], &mut cluster.rng)(cluster, connection);
            client.lose_connection(WriteOutcome::Unknown);
            return None;
        }
        // A transaction would end the watch.
        let is_watching = client.waiting.iter().any(|it| matches!(it, PendingRequest::ReadLength));
        let may_hurry = client.next_member.is_none() && !is_watching && client.waiting.len() < MAX_HURRIED;
        (may_hurry && !cluster.is_calm && cluster.rng.random_bool(self.habits.hurrying)).then_some(connection)
    }

    /// Takes a client's turn, in which it may send a pipeline of random requests.
    pub(crate) fn send_requests(&mut self, cluster: &mut Cluster, number: usize) {
        let longest = self.longest_pause.as_micros() as u64;
        let next = Duration::from_micros(cluster.rng.random_range(1_000..longest));
        cluster.schedule(next, Event::ClientTurn { client: number });
        let Some(connection) = self.connection_for_turn(cluster, number) else {
            return;
        };
        let client = &mut self.all[number];
        let is_behind_others = cluster.connections[connection].is_waiting();
        let member = cluster.connections[connection].member;
        let term = cluster.leader_term(member);
        client.leader_term = term.filter(|_| !is_behind_others || term == client.leader_term);
        // The transaction comes first, because any other would end the watch.
        if let Some(length) = client.watched.take() {
            client.add_transaction(vec![request(&["RPUSH", WATCHED_LIST, &length])], PendingRequest::PushLength);
        }
        let may_watch = !client.is_readonly && client.pipeline.is_empty();
        let must_watch = may_watch && cluster.rng.random_bool(self.habits.watching);
        let length = match cluster.rng.random_range(0..200) {
            _ if cluster.plan.is_quiet => 1,
            0 => cluster.rng.random_range(5..300),
            _ => cluster.rng.random_range(1..5),
        };
        for position in 0..length {
            // The checks after the faults wait for a write.
            let must_write = position == 0 && cluster.is_calm && cluster.now > self.written_at + SECOND;
            let work = if must_write { Work::Set } else { pick(&self.habits.work, &mut cluster.rng) };
            self.add_request(cluster, number, work);
        }
        let client = &mut self.all[number];
        if let Some(scripts) = &mut self.scripts
            && !client.is_readonly
            && cluster.rng.random_bool(0.2)
        {
            let is_upgraded = cluster.machines[member].member().is_some_and(|it| it.version() == LATEST_VERSION);
            scripts.add_requests(client, is_upgraded, cluster.next_number(), &mut cluster.rng);
        }
        if must_watch {
            client.add(request(&["WATCH", WATCHED_LIST]), PendingRequest::Preparation);
            client.add(request(&["LLEN", WATCHED_LIST]), PendingRequest::ReadLength);
        }
        if !cluster.plan.is_quiet {
            standalone::add_requests(client, cluster, connection);
        }
        let manner = match cluster.rng.random_range(0..20) {
            0..3 => Manner::Split,
            _ if is_behind_others => Manner::Whole,
            3..9 if cluster.plan.has_deadlines => Manner::Lazy,
            3 if cluster.plan.is_short => Manner::Lazy,
            _ => Manner::Whole,
        };
        cluster.send(connection, &std::mem::take(&mut client.pipeline), manner);
        // A leader logs only the first few requests after it has lost its quorum. Sometimes these are among them.
        let may_hurry = self.habits.hurrying > 0.0 && client.port == Port::Listen && client.leader_term.is_some();
        if may_hurry && cluster.plan.has_faults && !cluster.is_calm && cluster.rng.random_bool(0.015) {
            let duration = Duration::from_millis(cluster.rng.random_range(600..1_200));
            cluster.freeze_others(member, duration);
        }
    }

    fn add_request(&mut self, cluster: &mut Cluster, client: usize, work: Work) {
        if self.has_locks && locks::add_request(&mut self.all[client], cluster) {
            return;
        }
        let key = cluster.rng.random_range(0..KEYS);
        let (now, is_readonly) = (cluster.now, self.all[client].is_readonly);
        if (work == Work::ReadOnce || is_readonly) && !self.once_keys.is_empty() {
            // Most reads are for keys that were written recently.
            let ago = cluster.rng.random_range(0..self.once_keys.len().min(40));
            let position = match cluster.rng.random_bool(0.9) {
                true => self.once_keys.len() - 1 - ago,
                false => cluster.rng.random_range(0..self.once_keys.len()),
            };
            let pending = PendingRequest::ReadOnce(KeyRead { position, sent_at: now, is_readonly });
            return self.all[client].add(self.once_keys[position].read_request(), pending);
        }
        if matches!(work, Work::Add | Work::ReadOnce) && cluster.rng.random() {
            let number = self.once_keys.len();
            let once_key = OnceKey::random(format!("thing{number}"), now, self.has_large, &mut cluster.rng);
            self.all[client].add(once_key.write_request(), PendingRequest::WriteOnce(number));
            return self.once_keys.push(once_key);
        }
        let client = &mut self.all[client];
        match work {
            Work::Set => {
                let put = client.operation(Kind::Put, key, now);
                client.add(request(&["SET", &put.key, &put.value]), PendingRequest::Register(put));
            }
            Work::Get => {
                let get = client.operation(Kind::Get, key, now);
                client.add(request(&["GET", &get.key]), PendingRequest::Register(get));
            }
            _ if key == 0 => {
                let element = client.unique_string();
                let pushes = [PAIR.0, PAIR.1].map(|list| request(&["RPUSH", list, &element]));
                client.add_transaction(pushes.into(), PendingRequest::Push { list: PAIR.0.to_owned(), element });
            }
            _ => {
                let (list, element) = (format!("list{key}"), client.unique_string());
                client.add(request(&["RPUSH", &list, &element]), PendingRequest::Push { list, element });
            }
        }
    }

    /// Handles the new replies on a connection, and its end.
    pub(crate) fn on_news(&mut self, cluster: &mut Cluster, client: usize, id: ConnectionId) {
        if self.all[client].connection != Some(id) {
            return;
        }
        while let Some(reply) = cluster.connections[id].replies.pop_front() {
            self.on_reply(cluster, client, id, &reply);
        }
        let connection = &cluster.connections[id];
        if connection.has_ended {
            let (was_refused, is_clean) = (connection.cause.is_none(), cluster.was_stopped_cleanly(connection));
            if is_clean {
                cluster.coverage.count(Case::CleanStop);
            }
            self.all[client].lose_connection(if was_refused || is_clean {
                WriteOutcome::NotDone
            } else {
                WriteOutcome::Unknown
            });
        }
    }

    fn on_reply(&mut self, cluster: &mut Cluster, client: usize, id: ConnectionId, reply: &[u8]) {
        let it = &mut self.all[client];
        let Some(pending) = it.waiting.pop_front() else {
            return;
        };
        if is_refusal(reply) || reply.starts_with(b"-EXECABORT") && it.next_member.is_some() {
            if pending.unique_value().is_some_and(|value| cluster.has_logged(cluster.connections[id].member, value)) {
                cluster.blame(id, format!("{pending:?} is refused, but is in the log"));
            }
            match (&pending, &mut self.scripts) {
                (PendingRequest::Script(expected), Some(scripts)) => scripts.note_refusal(client, expected),
                (PendingRequest::WriteOnce(position), _) => self.once_keys[*position].outcome = WriteOutcome::NotDone,
                _ => {}
            }
            let text = String::from_utf8_lossy(reply);
            let moved = text.strip_prefix("-MOVED ").and_then(|it| it.trim_end().split_once(' '));
            let leader = moved.map(|(_, address)| host_of(address.parse().expect("an address")));
            it.next_member = leader.or(it.next_member).or_else(|| Some(cluster.ready_member()));
            return it.record_outcome(pending, WriteOutcome::NotDone);
        }
        if let (PendingRequest::Script(expected), Some(scripts)) = (&pending, &mut self.scripts) {
            // At `--listen`, only a leader passes `SCRIPT LOAD` on.
            let Connection { member, port, .. } = cluster.connections[id];
            let has_led = it.leader_term.is_some() && it.leader_term == cluster.leader_term(member);
            if matches!(expected, Expected::Loaded(_)) && port == Port::Listen && !has_led {
                scripts.note_refusal(client, expected);
            }
            let checked = scripts.check_reply(client, expected, reply, &mut cluster.coverage);
            return checked.unwrap_or_else(|what| cluster.blame(id, what));
        }
        match pending {
            PendingRequest::Preparation if reply.starts_with(b"+") => return,
            PendingRequest::Preparation => {}
            _ if reply.starts_with(b"-") => {}
            _ => return self.on_success(cluster, client, id, pending, reply),
        }
        cluster.blame(id, format!("client {client} got {:?} for {pending:?}", String::from_utf8_lossy(reply)));
    }

    fn on_success(
        &mut self,
        cluster: &mut Cluster,
        client: usize,
        id: ConnectionId,
        mut pending: PendingRequest,
        reply: &[u8],
    ) {
        let (now, it) = (cluster.now, &mut self.all[client]);
        it.served_at = now;
        match &pending {
            // A reply that is read after its server has restarted does not show that the cluster has recovered.
            _ if cluster.connections[id].life != cluster.machines[cluster.connections[id].member].life => {}
            PendingRequest::Register(operation) if operation.kind == Kind::Get => {}
            PendingRequest::Register(_) | PendingRequest::Push { .. } | PendingRequest::WriteOnce(_) => {
                self.written_at = now
            }
            _ => {}
        }
        match &mut pending {
            PendingRequest::Register(operation) => {
                operation.returned_ns = Some(now.as_nanos() as u64);
                if operation.kind == Kind::Get {
                    let reply = String::from_utf8_lossy(reply);
                    let value = reply.lines().nth(1).unwrap_or_default();
                    operation.value = Arc::from(value);
                }
            }
            PendingRequest::WriteOnce(position) => {
                let once_key = &mut self.once_keys[*position];
                once_key.outcome = WriteOutcome::Done;
                once_key.exists_since.get_or_insert(now);
            }
            PendingRequest::ReadOnce(look) => {
                let once_key = &mut self.once_keys[look.position];
                let checked = once_key.check(*look, reply, now, &cluster.expiry);
                let is_judged = self.checks_follower_reads || !look.is_readonly;
                if let Err(what) = checked
                    && is_judged
                {
                    cluster.blame(id, format!("{look:?}: {what}"));
                }
            }
            PendingRequest::ReadLength => {
                let length = String::from_utf8_lossy(&reply[1..]).trim_end().to_owned();
                self.all[client].watched = Some(length);
            }
            PendingRequest::AcquireLock => {
                if let Err(what) = it.locker.note_reply(reply, now) {
                    cluster.blame(id, what);
                }
            }
            PendingRequest::ReleaseLock => it.locker.note_release(),
            PendingRequest::Standalone(expected) => {
                it.doings.check_reply(expected, reply).unwrap_or_else(|what| cluster.blame(id, what));
            }
            PendingRequest::Push { .. }
            | PendingRequest::Preparation
            | PendingRequest::PushLength
            | PendingRequest::Script(_) => {}
        }
        // Lock tests use a script that appends to a list only if the client still holds its lock. The script returns 0
        // if it did not append.
        let outcome = match reply == b":0\r\n" {
            true => WriteOutcome::Fenced,
            false => WriteOutcome::Done,
        };
        let it = &mut self.all[client];
        it.record_outcome(pending, outcome);
    }
}
