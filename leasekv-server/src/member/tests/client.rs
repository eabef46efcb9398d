//! Simulated clients. Each has one connection, pipelines some requests, follows redirects, and connects to another
//! member when its connection breaks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;

use super::cluster::Cluster;
use super::event::{Event, Request};
use super::locks::{self, Locker};
use super::once_keys::{KeyRead, OnceKey};
use super::scripts::{Expected, Scripts};
use super::short_runs::BUSY_PAUSE;
use super::standalone::{self, Doings};
use super::world::Plan;
use crate::member::ConnectionId;
use crate::redis::keyspace::clock::FIRST_VERSION;
use crate::redis::pack;
use leasekv::id::Id;
use leasekv::linearizability::{Kind, Operation};

pub(super) const CLIENTS: usize = 6;

/// The number of string keys that clients set and read, and also the number of lists that they append to.
const KEYS: u32 = 3;

/// The keys of two lists that must always be equal. Clients append each element to both lists in one transaction.
pub(super) const PAIR: (&str, &str) = ("pair0", "pair1");

/// The key of the list for testing `WATCH`. Clients watch the list, read its length, and append that length. If `WATCH`
/// works, the list is always 0, 1, 2, and so on.
pub(super) const WATCHED_LIST: &str = "counted";

/// Returns the transaction that appends an element to both lists of the [`PAIR`].
fn push_to_pair(element: &str) -> Request {
    let push = |list| request(&["RPUSH", list, element]);
    vec![b"exec".to_vec(), packed(&[push(PAIR.0), push(PAIR.1)])]
}

pub(super) fn request(words: &[&str]) -> Request {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

pub(super) fn packed(requests: &[Request]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for request in requests {
        let args: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
        pack(&args, &mut bytes);
    }
    bytes
}

/// A request that was sent and not answered yet.
#[derive(Clone, Debug)]
pub(super) enum PendingRequest {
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
    /// Sends `WATCH` for a list, in preparation for a transaction on that list.
    Watch,
    /// Reads the length of the watched list. Holds the `WATCH` request, because the member expects a copy of it with
    /// the later `EXEC`.
    ReadLength(Request),
    /// Appends the length that `ReadLength` returned to `WATCHED_LIST`, in a transaction. The transaction must abort if
    /// the list has changed since the `WATCH`.
    PushLength,
    AcquireLock,
    ReleaseLock,
    /// A request of the runs with scripts.
    Script(Expected),
    Standalone(standalone::Expected),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Done,
    NotDone,
    /// A script has not appended, because its client no longer held the lock.
    Fenced,
    Unknown,
}

/// An element that a client has tried to append to a list, and the connection on which it was sent.
pub(super) struct Pushed {
    pub(super) list: String,
    pub(super) element: String,
    pub(super) connection: ConnectionId,
    pub(super) outcome: WriteOutcome,
}

pub(super) struct Client {
    id: Id,
    connection: ConnectionId,
    /// Whether the client uses Redis's `READONLY` mode, in which followers serve reads. Such a client sends only reads,
    /// except at the very start of a run.
    pub(super) is_readonly: bool,
    waiting: VecDeque<PendingRequest>,
    /// When the client last sent requests or got a reply.
    active_at: Duration,
    /// What the client's next transaction needs: the length of `WATCHED_LIST` as last read (in decimal), and the
    /// `WATCH` request that preceded the read.
    watched: Option<(String, Request)>,
    unique_count: u32,
    /// The time of the last successful reply.
    pub(super) served_at: Duration,
    pub(super) operations: Vec<Operation>,
    pub(super) pushed: Vec<Pushed>,
    pub(super) locker: Locker,
    pub(super) doings: Doings,
}

impl Client {
    pub(super) fn new(number: usize, is_readonly: bool) -> Client {
        Client {
            id: Id(0x100 + number as u16),
            connection: ConnectionId(0),
            is_readonly,
            waiting: VecDeque::new(),
            active_at: Duration::ZERO,
            watched: None,
            unique_count: 0,
            served_at: Duration::ZERO,
            operations: Vec::new(),
            pushed: Vec::new(),
            locker: Locker::default(),
            doings: Doings::default(),
        }
    }

    /// Returns a string that is unique across all clients.
    pub(super) fn unique_string(&mut self) -> String {
        self.unique_count += 1;
        format!("{}:{}", self.id, self.unique_count)
    }

    /// Since when the next reply has been due; `None` if there is no request, or the next one may block.
    pub(super) fn waiting_since(&self) -> Option<Duration> {
        let is_blocking = matches!(self.waiting.front()?, PendingRequest::Standalone(standalone::Expected::Dequeue));
        (!is_blocking).then_some(self.active_at)
    }

    /// Records a sent request as waiting for its reply.
    pub(super) fn add_pending(&mut self, pending: PendingRequest) {
        self.waiting.push_back(pending);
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

    /// Handles a broken connection. Requests without a reply may or may not have taken effect.
    pub(super) fn lose_connection(&mut self) {
        for pending in std::mem::take(&mut self.waiting) {
            self.record_outcome(pending, WriteOutcome::Unknown);
        }
    }

    fn record_outcome(&mut self, pending: PendingRequest, outcome: WriteOutcome) {
        match pending {
            // A follower's reply may be stale, so it is no part of the linearizable history.
            PendingRequest::Register(operation) if self.is_readonly && operation.kind == Kind::Get => {}
            PendingRequest::Register(operation) if outcome != WriteOutcome::NotDone => self.operations.push(operation),
            PendingRequest::AcquireLock | PendingRequest::ReleaseLock => self.locker.is_waiting = false,
            PendingRequest::Standalone(standalone::Expected::Dequeue) if outcome == WriteOutcome::Unknown => {
                self.doings.lost_pops += 1;
            }
            PendingRequest::Push { list, element } => {
                let connection = self.connection;
                self.pushed.push(Pushed { list, element, connection, outcome });
            }
            _ => {}
        }
    }
}

/// Whether the client is connected to a member that uses log format 2 or later. Transactions and scripts need that
/// format.
fn supports_transactions(cluster: &Cluster, client: usize) -> bool {
    let node = &cluster.nodes[cluster.client_links[client].member];
    node.member.as_ref().is_some_and(|it| it.version() > FIRST_VERSION)
}

/// All clients of a run, and the keys that they have written.
pub(super) struct Clients {
    pub(super) all: Vec<Client>,
    pub(super) once_keys: Vec<OnceKey>,
    /// `None` unless the run has scripts.
    pub(super) scripts: Option<Scripts>,
    /// Whether the clients have stopped sending requests.
    pub(super) is_idle: bool,
    /// The longest pause between two turns of a client.
    pub(super) longest_pause: Duration,
    /// The time at which a write was last acknowledged.
    pub(super) written_at: Duration,
    /// Whether the workload includes values of several megabytes.
    has_large: bool,
    checks_follower_reads: bool,
    has_locks: bool,
}

impl Clients {
    pub(super) fn new(plan: &Plan, has_large: bool) -> Clients {
        let client = |number| Client::new(number, number == 0 && !plan.has_locks);
        Clients {
            all: (0..CLIENTS).map(client).collect(),
            once_keys: Vec::new(),
            scripts: plan.has_scripts.then(Scripts::default),
            is_idle: false,
            longest_pause: match plan {
                Plan { is_short: true, .. } => BUSY_PAUSE,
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
    pub(super) fn written_since(&self, since: Duration) -> usize {
        let once_keys = self.once_keys.iter();
        let written = once_keys.filter(|it| it.sent_at >= since && it.outcome == WriteOutcome::Done);
        written.count()
    }

    fn connect(&mut self, cluster: &mut Cluster, client: usize, member: usize) {
        let (connection, old) = (ConnectionId(cluster.next_number()), cluster.client_links[client]);
        cluster.leave_standalone(old.member, old.connection);
        let link = &mut cluster.client_links[client];
        (link.member, link.connection) = (member, connection);
        let client = &mut self.all[client];
        client.connection = connection;
        client.watched = None;
        client.doings.count = 0;
    }

    /// Sends a pipeline of random requests, unless the client is still waiting for replies.
    pub(super) fn send_requests(&mut self, cluster: &mut Cluster, client: usize) {
        let longest = self.longest_pause.as_micros() as u64;
        let next = Duration::from_micros(cluster.rng.random_range(1_000..longest));
        cluster.schedule(next, Event::ClientTurn { client });
        if !self.all[client].waiting.is_empty() {
            return;
        }
        self.all[client].active_at = cluster.now;
        let member = cluster.client_links[client].member;
        // Clients open a new connection now and then.
        let reconnects = self.all[client].connection.0 == 0 || cluster.rng.random_bool(0.05);
        if cluster.nodes[member].member.is_none() || reconnects {
            let member = cluster.ready_member();
            self.connect(cluster, client, member);
        }
        let length = match cluster.rng.random_range(0..200) {
            0 => cluster.rng.random_range(5..300),
            _ => cluster.rng.random_range(1..5),
        };
        let mut requests: Vec<Request> = (0..length).map(|_| self.make_request(cluster, client)).collect();
        requests.extend(self.script_requests(cluster, client));
        requests.extend(self.watch_requests(cluster, client));
        requests.extend(standalone::next_requests(&mut self.all[client], cluster, client));
        let (index, connection) = (cluster.client_links[client].member, self.all[client].connection);
        let life = cluster.nodes[index].life;
        if cluster.nodes[index].member.is_none() {
            return self.on_answer(cluster, client, connection, None);
        }
        let asked = Event::Requests { index, life, connection, is_readonly: self.all[client].is_readonly, requests };
        let delay = cluster.network_delay();
        cluster.schedule(delay, asked);
    }

    /// Returns some requests with scripts, now and then, if the run has scripts.
    fn script_requests(&mut self, cluster: &mut Cluster, client: usize) -> Vec<Request> {
        let node = &cluster.nodes[cluster.client_links[client].member];
        let version = node.member.as_ref().map_or(FIRST_VERSION, |it| it.version());
        let client = &mut self.all[client];
        let may_send = version > FIRST_VERSION && !client.is_readonly;
        let scripts = self.scripts.as_mut();
        let Some(scripts) = scripts.filter(|_| may_send && cluster.rng.random_bool(0.2)) else {
            return Vec::new();
        };
        let requests = scripts.next_requests(version, cluster.next_number(), &mut cluster.rng);
        let (requests, expected): (_, Vec<_>) = requests.into_iter().unzip();
        (client.waiting).extend(expected.into_iter().map(PendingRequest::Script));
        requests
    }

    /// Returns the client's next requests for testing `WATCH`. Calls alternate between two steps:
    /// 1. Watch a list, and read its length.
    /// 2. Append that length to the list, in a transaction.
    ///
    /// Returns no requests if this run or this client does not test `WATCH`.
    fn watch_requests(&mut self, cluster: &mut Cluster, client: usize) -> Vec<Request> {
        let is_readonly = self.all[client].is_readonly;
        if !cluster.plan.has_faults || is_readonly || !supports_transactions(cluster, client) {
            return Vec::new();
        }
        let number = cluster.next_number().to_le_bytes().to_vec();
        let client = &mut self.all[client];
        if let Some((length, watch)) = client.watched.take() {
            client.waiting.push_back(PendingRequest::PushLength);
            let push = request(&["RPUSH", WATCHED_LIST, &length]);
            return vec![vec![b"exec".to_vec(), packed(&[push]), packed(&[watch])]];
        }
        let mut watch = request(&["watch", WATCHED_LIST]);
        watch.push(number);
        client.waiting.push_back(PendingRequest::Watch);
        client.waiting.push_back(PendingRequest::ReadLength(watch.clone()));
        vec![watch, request(&["LLEN", WATCHED_LIST])]
    }

    fn make_request(&mut self, cluster: &mut Cluster, client: usize) -> Request {
        if self.has_locks
            && supports_transactions(cluster, client)
            && let Some(request) = locks::next_request(&mut self.all[client], cluster)
        {
            return request;
        }
        // Kinds 0 and 1 are `SET` and `GET` of a small value; the others use lists and write-once keys. Runs that test
        // locks leave out the others, to stay fast.
        let kinds = if self.has_locks { 2 } else { 5 };
        let key = cluster.rng.random_range(0..KEYS);
        let kind = cluster.rng.random_range(0..kinds);
        let (now, is_readonly) = (cluster.now, self.all[client].is_readonly);
        if (kind > 2 || is_readonly) && !self.once_keys.is_empty() {
            // Most reads are for keys that were written recently.
            let ago = cluster.rng.random_range(0..self.once_keys.len().min(40));
            let position = match cluster.rng.random_bool(0.9) {
                true => self.once_keys.len() - 1 - ago,
                false => cluster.rng.random_range(0..self.once_keys.len()),
            };
            self.all[client].waiting.push_back(PendingRequest::ReadOnce(KeyRead {
                position,
                sent_at: now,
                is_readonly,
            }));
            return self.once_keys[position].read_request();
        }
        if kind > 1 && cluster.rng.random() {
            let number = self.once_keys.len();
            let once_key = OnceKey::random(format!("thing{number}"), now, self.has_large, &mut cluster.rng);
            let request = once_key.write_request();
            self.once_keys.push(once_key);
            self.all[client].waiting.push_back(PendingRequest::WriteOnce(number));
            return request;
        }
        let has_transactions = supports_transactions(cluster, client);
        let client = &mut self.all[client];
        let (pending, request) = match kind {
            0 => {
                let put = client.operation(Kind::Put, key, now);
                let request = ["SET", &*put.key, &*put.value].map(str::to_owned).to_vec();
                (PendingRequest::Register(put), request)
            }
            1 => {
                let get = client.operation(Kind::Get, key, now);
                let request = ["GET", &*get.key].map(str::to_owned).to_vec();
                (PendingRequest::Register(get), request)
            }
            _ => {
                let list = format!("list{key}");
                let element = client.unique_string();
                if key == 0 && has_transactions {
                    let request = push_to_pair(&element);
                    let list = PAIR.0.to_owned();
                    client.waiting.push_back(PendingRequest::Push { list, element });
                    return request;
                }
                let request = ["RPUSH", &*list, &*element].map(str::to_owned).to_vec();
                (PendingRequest::Push { list, element }, request)
            }
        };
        client.waiting.push_back(pending);
        request.into_iter().map(String::into_bytes).collect()
    }

    /// Handles a reply, or the loss of the connection if `reply` is `None`.
    pub(super) fn on_answer(
        &mut self,
        cluster: &mut Cluster,
        client: usize,
        connection: ConnectionId,
        reply: Option<Vec<u8>>,
    ) {
        if self.all[client].connection != connection {
            return;
        }
        let Some(reply) = reply else {
            self.all[client].lose_connection();
            let member = cluster.ready_member();
            return self.connect(cluster, client, member);
        };
        let now = cluster.now;
        let it = &mut self.all[client];
        it.active_at = now;
        let mut pending = it.waiting.pop_front().expect("one answer a request");
        if let (PendingRequest::Script(expected), Some(scripts)) = (&pending, &mut self.scripts) {
            let refusals = ["-MOVED", "-CLUSTERDOWN"];
            if !refusals.iter().any(|it| reply.starts_with(it.as_bytes())) {
                let checked = scripts.check_reply(client, expected, &reply, &mut cluster.coverage);
                return checked.unwrap_or_else(|what| cluster.record_violation(what));
            }
            scripts.note_refusal(client, expected);
        }
        if let Some(error) = reply.strip_prefix(b"-") {
            let error = String::from_utf8_lossy(error);
            if let PendingRequest::WriteOnce(position) = pending {
                self.once_keys[position].outcome = WriteOutcome::NotDone;
            }
            it.record_outcome(pending, WriteOutcome::NotDone);
            if let Some(moved) = error.strip_prefix("MOVED ") {
                let (_, address) = moved.trim_end().split_once(' ').expect("an address");
                let leader: Id = address.parse().expect("addresses are IDs here");
                if it.waiting.is_empty() {
                    self.connect(cluster, client, usize::from(leader.0));
                }
            } else if !error.starts_with("CLUSTERDOWN") && !error.starts_with("LOADING") {
                let error = format!("client {client} got {error:?}");
                cluster.record_violation(error);
            } else if it.waiting.is_empty() {
                let member = cluster.ready_member();
                self.connect(cluster, client, member);
            }
            return;
        }
        it.served_at = now;
        match &pending {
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
                    let reply = String::from_utf8_lossy(&reply);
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
                let checked = once_key.check(*look, &reply, now, cluster.trusted_since);
                let is_judged = self.checks_follower_reads || !look.is_readonly;
                if let Err(what) = checked
                    && is_judged
                {
                    let member = cluster.client_links[client].member;
                    cluster.record_violation(format!("{member} answers {look:?}: {what}"));
                }
            }
            PendingRequest::ReadLength(watch) => {
                let length = String::from_utf8_lossy(&reply[1..]).trim_end().to_owned();
                self.all[client].watched = Some((length, std::mem::take(watch)));
            }
            PendingRequest::AcquireLock => {
                if let Err(what) = it.locker.note_reply(&reply, now, cluster.trusted_since) {
                    cluster.record_violation(what);
                }
            }
            PendingRequest::ReleaseLock => it.locker.note_release(),
            PendingRequest::Standalone(expected) => {
                it.doings.check_reply(expected, &reply).unwrap_or_else(|what| cluster.record_violation(what));
            }
            PendingRequest::Push { .. }
            | PendingRequest::Watch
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
