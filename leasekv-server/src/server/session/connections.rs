//! The connections that were opened by clients and other members.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A *slot* is a connection's place under one of the connection limits. It is unrelated to the connection's index in
//!   the table, and to Redis Cluster's hash slots.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::client::Client;
use super::closings::Closings;
use super::monitors::Monitors;
use super::unsent::UnsentBytes;
use crate::redis::buffer::{shrink, spare_bytes};
use crate::redis::rights::Users;
use crate::server::process::liveness::Incoming;
use crate::server::process::stream::{Output, Stream};
use leasekv::consensus::Time;
use leasekv::id::Id;

/// The number of low bits in `Connection::id` that hold the connection's index in the table.
const INDEX_BITS: u32 = 20;
/// The largest serial number. Connections are numbered consecutively, and the high bits of an ID hold that serial
/// number. This limit keeps IDs below 2^53, so that JavaScript clients can represent them exactly.
const MAX_SERIAL: u64 = (1 << (f64::MANTISSA_DIGITS - INDEX_BITS)) - 1;

/// A client may hold a request or subscriptions of this size, whatever the budget has left. `--max-clients` bounds the sum.
pub(crate) const SHORT_BYTES: usize = 4 << 10;
/// An output buffer shrinks to this capacity when everything is sent.
const IDLE_OUTPUT_CAPACITY: usize = 4 << 10;

/// An incoming connection, from a Redis client or another member.
#[derive(Debug)]
pub(crate) struct Connection {
    /// The connection's ID. It is reused only after more than eight billion further connections. The low bits are the
    /// connection's index in [`Connections`].
    pub id: u64,
    /// The address of the other side.
    pub from: SocketAddr,
    /// The time at which the connection was accepted.
    pub since: Time,
    /// The socket, with or without TLS.
    pub stream: Stream,
    /// Received bytes that were not processed yet.
    pub input: Vec<u8>,
    pub output: Output,
    /// The program on the other side, such as a Redis client or another member.
    pub remote: Remote,
    /// Whether the server runs no more requests from the connection, and will close it once all replies are sent.
    /// Further input is read and discarded.
    pub is_closing: bool,
    /// Whether the other side has closed its sending direction. Bytes that it sent before may still have to be read.
    pub is_half_closed: bool,
    /// Whether a read has found the socket empty, and no readiness event has arrived since.
    pub is_drained: bool,
    /// Whether the connection is in the event loop's list of connections to read from.
    pub is_ready: bool,
    /// Whether the connection is on the event loop's dirty list, because it may need flushing or closing.
    pub is_dirty: bool,
    /// Whether the server has paused reading from this connection, because too many requests or replies are pending.
    pub is_paused: bool,
    /// The time since which the connection has had unsent output, and no bytes have moved in either direction. `None`
    /// if all output is sent. The connection counts as stalled once this time is long ago.
    pub stuck_since: Option<Time>,
    /// The memory that the connection used when it was last measured.
    pub measured_usage: BufferUsage,
    /// Where the connection stands in the budget for requests.
    pub intake: Intake,
    /// Whether the connection was accepted at the standalone port.
    pub is_standalone: bool,
    /// For a connection from another member: the state of the pings and acknowledgements that detect a dead link.
    pub liveness: Incoming,
}

/// Decides how much the event loop may read from a client while memory for requests is short.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Intake {
    /// Whether the server reads nothing until the budget has room.
    pub is_waiting: bool,
    /// Whether this is the one connection that may exceed the budget, until its request or transaction is complete.
    pub is_finishing: bool,
    /// When bytes were last read.
    pub read_at: Time,
}

/// The memory that the buffers of a client's connection use, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BufferUsage {
    /// The memory for what the client has sent, such as unprocessed input, queued MULTI commands and subscriptions.
    pub requests: usize,
    /// The memory for unsent replies, plus an estimate for the replies to requests that are not answered yet.
    pub replies: usize,
    /// That estimate alone.
    pub expected: usize,
    /// The part of `replies` that a socket without [a limit](UnsentBytes) would have taken. `--max-buffers` does not count it.
    pub displaced: usize,
    /// The member's memory for a blocked request with many keys. `--max-buffers` does not count it.
    pub waiters: usize,
    /// The unused capacity of the buffers, and the buffers of TLS. `--max-buffers` does not count it.
    pub overhead: usize,
}

impl BufferUsage {
    pub(crate) fn bytes(self) -> usize {
        self.requests + self.replies + self.waiters + self.overhead
    }

    /// Replaces one connection's part of a total.
    fn replace(&mut self, before: BufferUsage, now: BufferUsage) {
        self.requests = self.requests - before.requests + now.requests;
        self.replies = self.replies - before.replies + now.replies;
        self.expected = self.expected - before.expected + now.expected;
        self.displaced = self.displaced - before.displaced + now.displaced;
        self.waiters = self.waiters - before.waiters + now.waiters;
        self.overhead = self.overhead - before.overhead + now.overhead;
        debug_assert!(self.expected + self.displaced <= self.replies, "both are parts of the replies");
    }
}

/// The kind of program that has opened a connection.
#[derive(Debug)]
pub(crate) enum Remote {
    /// The kind of connection is not known yet: no bytes have arrived, or only part of a member's handshake.
    Unknown {
        /// Whether the server was already at its client limit when it accepted the connection. If so, the connection is
        /// kept only for a member or an operator, or if a slot has become free.
        is_over_limit: bool,
    },
    Client(Box<Client>),
    Member(Id),
}

impl Connection {
    /// The client's state, or `None` if this connection is not from a Redis client.
    pub(crate) fn client(&self) -> Option<&Client> {
        match &self.remote {
            Remote::Client(client) => Some(client),
            _ => None,
        }
    }

    pub(crate) fn client_mut(&mut self) -> Option<&mut Client> {
        match &mut self.remote {
            Remote::Client(client) => Some(client),
            _ => None,
        }
    }

    /// The bytes that the client has sent, and that have not run: its input, and the commands since `MULTI`.
    pub(crate) fn begun_bytes(&self) -> usize {
        self.input.len() + self.client().map_or(0, Client::transaction_bytes)
    }

    /// Whether the client has an unanswered blocking request.
    pub(crate) fn is_blocking(&self) -> bool {
        self.client().and_then(Client::blocking_bytes).is_some()
    }

    /// Whether the client has an unanswered blocking request, although it has disconnected or is being disconnected.
    pub(crate) fn has_abandoned_request(&self) -> bool {
        (self.is_half_closed || self.is_closing) && self.is_blocking()
    }

    /// Whether all requests have a reply and all replies are sent.
    pub(crate) fn is_done(&self) -> bool {
        // With TLS, a stalled stream can still hold unsent bytes when `output` is empty.
        let is_sent = self.output.is_empty() && self.stuck_since.is_none();
        is_sent && self.client().is_none_or(Client::is_answered)
    }

    /// The connection's current memory use. Memory limits apply only to Redis clients, so other connections report 0.
    fn buffer_usage(&mut self, unsent_bytes: UnsentBytes) -> BufferUsage {
        let tls_bytes = self.stream.tls_bytes(self.begun_bytes() >= SHORT_BYTES);
        match &self.remote {
            Remote::Client(client) => BufferUsage {
                requests: self.input.len() + client.queued_bytes(),
                // Count the whole output buffer, including bytes that were sent but not yet freed.
                replies: self.output.held_bytes() + client.held_bytes(),
                expected: client.expected_bytes(),
                displaced: self.output.held_bytes().min(unsent_bytes.displaced()),
                waiters: client.waiter_bytes(),
                overhead: spare_bytes(&self.input) + self.output.spare_bytes() + client.spare_bytes() + tls_bytes,
            },
            _ => BufferUsage::default(),
        }
    }

    /// Frees the capacity of the buffers that are mostly unused.
    pub(crate) fn shrink(&mut self) {
        shrink(self.output.buffer_mut());
        self.client_mut().into_iter().for_each(Client::shrink);
    }

    /// Writes the error replies for requests that were refused for lack of memory, but only once all earlier replies
    /// are sent. Returns whether there is any output to send, whether or not it contains refusals.
    pub(crate) fn write_refusals(&mut self) -> bool {
        if let Remote::Client(client) = &mut self.remote {
            client.write_refusals(&mut self.output);
        }
        !self.output.is_empty()
    }
}

/// The kind of connection slot that a connection occupies. Each kind has its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotKind {
    /// One of the `--max-clients` slots, which `--listen` and the standalone port share.
    Client,
    /// An extra slot at `--listen`, so that members and operators can connect when all client slots are taken.
    Operator,
    /// An extra slot at the standalone port. It holds a connection until the server can reply that there are too many
    /// clients.
    Surplus,
}

/// The IDs of the connections that occupy each kind of slot.
#[derive(Debug, Default)]
pub(crate) struct SlotUsage([BTreeSet<u64>; 3]);

impl SlotUsage {
    pub(crate) fn of(&self, kind: SlotKind) -> &BTreeSet<u64> {
        &self.0[kind as usize]
    }

    /// Moves a connection to a slot of the given kind, and frees the slot that it had before.
    pub(crate) fn assign(&mut self, id: u64, kind: SlotKind) {
        self.release(id);
        self.0[kind as usize].insert(id);
    }

    pub(crate) fn release(&mut self, id: u64) {
        self.0.iter_mut().for_each(|ids| _ = ids.remove(&id));
    }
}

/// All connections that clients and other members have opened. Each has an index, which is used again after the
/// connection is closed. The struct also holds state that all connections share, such as the users and the monitors.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    table: Vec<Option<Box<Connection>>>,
    free: Vec<usize>,
    /// The number of connections accepted since the server started, including closed ones.
    pub total: u64,
    /// The number of open client connections, excluding those in operator slots.
    pub clients: usize,
    /// The serial number of the last connection.
    serial: u64,
    pub(crate) slots: SlotUsage,
    pub(crate) closings: Closings,
    /// The users who may log in; `None` without `--users-file`.
    pub(crate) users: Option<Users>,
    pub(crate) monitors: Monitors,
    /// The memory that the buffers of all clients use, as last measured.
    pub buffer_usage: BufferUsage,
    /// The peak of that memory, without the estimates.
    #[cfg(test)]
    pub most_bytes: usize,
    /// The limit that all sockets have.
    pub unsent_bytes: UnsentBytes,
    /// The limit for [`room_for_overhead`](Self::room_for_overhead), which follows the budget.
    pub max_overhead_bytes: usize,
}

impl Connections {
    pub(crate) const MAX: usize = 1 << INDEX_BITS;

    /// Creates an empty table whose serial numbers start at a random value. An ID that a client got from another
    /// member, or before a restart, is then very unlikely to match a connection here, for example in `CLIENT KILL ID`.
    pub(crate) fn starting_at(random: u32) -> Connections {
        Connections { serial: random.into(), ..Connections::default() }
    }

    /// The index that the next connection gets.
    pub(crate) fn next_index(&self) -> usize {
        self.free.last().copied().unwrap_or(self.table.len())
    }

    /// Adds a connection at the index [`next_index`](Self::next_index).
    ///
    /// # Panics
    ///
    /// If there are already [`MAX`](Self::MAX) connections.
    pub(crate) fn add(&mut self, from: SocketAddr, stream: Stream, remote: Remote, now: Time) {
        let index = self.free.pop().unwrap_or(self.table.len());
        assert!(index < Self::MAX, "too many connections");
        self.total += 1;
        self.serial = self.serial % MAX_SERIAL + 1;
        let connection = Box::new(Connection {
            id: self.serial << INDEX_BITS | index as u64,
            from,
            since: now,
            stream,
            input: Vec::new(),
            output: Output::with_idle_capacity(IDLE_OUTPUT_CAPACITY),
            remote,
            is_closing: false,
            is_half_closed: false,
            is_drained: false,
            is_ready: false,
            is_dirty: false,
            is_paused: false,
            stuck_since: None,
            measured_usage: BufferUsage::default(),
            intake: Intake::default(),
            is_standalone: false,
            liveness: Incoming::default(),
        });
        match index < self.table.len() {
            true => self.table[index] = Some(connection),
            false => self.table.push(Some(connection)),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.table.len() - self.free.len()
    }

    /// Extracts the table index from a `Connection::id`.
    pub(crate) fn index_of(id: u64) -> usize {
        (id & (Self::MAX as u64 - 1)) as usize
    }

    /// The connection at an index. `None` if it is closed or [taken out](Self::take).
    pub(crate) fn get(&self, index: usize) -> Option<&Connection> {
        self.table.get(index)?.as_deref()
    }

    /// Returns mutable access to the connection at an index. `None` if it is closed or [taken out](Self::take).
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut Connection> {
        self.table.get_mut(index)?.as_deref_mut()
    }

    /// Looks up a connection by its unique ID (`Connection::id`). Returns `None` if the connection has been closed.
    pub(crate) fn by_id(&mut self, id: u64) -> Option<&mut Connection> {
        let found = self.get_mut(Self::index_of(id));
        found.filter(|connection| connection.id == id)
    }

    /// Moves a connection out of the table, so that the caller can modify it while accessing other connections. Its
    /// index stays reserved until the caller calls [`put_back`](Self::put_back) or [`remove`](Self::remove).
    pub(crate) fn take(&mut self, index: usize) -> Option<Box<Connection>> {
        self.table.get_mut(index)?.take()
    }

    /// Updates the total memory use after a connection has changed in place.
    pub(crate) fn measure(&mut self, id: u64) {
        if let Some(connection) = self.take(Self::index_of(id)) {
            self.put_back(connection);
        }
    }

    /// The [overhead](BufferUsage::overhead) that the connections may still keep. A busy connection needs its buffers again in
    /// the next turn, so it keeps them while there is room. Those of idle ones are freed once a second.
    pub(crate) fn room_for_overhead(&self) -> usize {
        self.max_overhead_bytes.saturating_sub(self.buffer_usage.overhead)
    }

    /// Returns a connection to the table after `take`, and updates the total memory use of all clients.
    pub(crate) fn put_back(&mut self, mut connection: Box<Connection>) {
        if self.room_for_overhead() == 0 {
            connection.shrink();
        }
        let now = connection.buffer_usage(self.unsent_bytes);
        self.buffer_usage.replace(connection.measured_usage, now);
        connection.measured_usage = now;
        #[cfg(test)]
        (self.most_bytes = self.most_bytes.max(self.buffer_usage.bytes() - self.buffer_usage.expected));
        if let Some(Client { subscriptions, .. }) = connection.client_mut() {
            subscriptions.counted_bytes = now.requests;
        }
        let index = Self::index_of(connection.id);
        self.table[index] = Some(connection);
    }

    /// Frees the index and the slot of a closed connection. Call this after `take`, instead of `put_back`.
    pub(crate) fn remove(&mut self, connection: &Connection) {
        self.buffer_usage.replace(connection.measured_usage, BufferUsage::default());
        self.slots.release(connection.id);
        self.monitors.remove(connection.id, Self::index_of(connection.id));
        self.free.push(Self::index_of(connection.id));
    }

    /// Iterates mutably over the open connections. Skips any that a caller has borrowed with `take`.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        let entries = self.table.iter_mut().flatten();
        entries.map(|connection| &mut **connection)
    }

    /// Iterates over the open connections. Skips any that a caller has borrowed with `take`.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.table.iter().flatten().map(|connection| &**connection)
    }
}

/// Adds a connection to the `dirty` list, at most once. The event loop flushes or closes the connections on that list.
pub(crate) fn mark_dirty(connection: &mut Connection, dirty: &mut Vec<usize>) {
    if !std::mem::replace(&mut connection.is_dirty, true) {
        dirty.push(Connections::index_of(connection.id));
    }
}
