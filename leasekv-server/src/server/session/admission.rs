//! Decides whether a client's next request runs now, and if not, what it waits for.

use std::time::Duration;

use super::client::Client;
use super::commands::databases;
use super::connections::Connection;
use super::shared::Shared;
use crate::member::forwarding::Availability;
use leasekv::consensus::Time;

/// The server pauses reading from a client that has this many requests in flight. Requests from all clients are batched
/// into shared log entries, and this limit keeps one client from filling a whole batch.
const MAX_WAITING: usize = 8_192;
/// The server pauses reading from a client when the estimated size of its outstanding replies reaches this many bytes.
const MAX_EXPECTED_BYTES: usize = 16 << 20;
/// If a client's reply buffer is full and the client stalls for this long, the server refuses its further requests.
///
/// This breaks a deadlock: the server waits for the client to read replies, while the client wants to finish sending
/// its pipeline first.
const REFUSED_AFTER: Duration = Duration::from_secs(1);

/// The server's decision on a client's next request: run, delay or refuse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The request is run.
    Run,
    /// The request stays unread for now, which applies backpressure to the client.
    Wait,
    /// The request is answered with an error.
    Refuse,
}

/// What a client's next request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    /// The end of a blocking request, such as `BLPOP`.
    Data,
    /// The end of `WAIT` or `WAITAOF`.
    Copies,
    /// The replies to its earlier requests.
    EarlierReplies,
    /// The closing of the connections that its `CLIENT KILL` has named.
    Kills,
    /// A member that is up to date enough for the client's port, or for its `READONLY`.
    CatchingUp,
    /// The databases of a new cluster.
    Databases,
    /// Memory for replies, which other clients or this one must read first.
    Memory,
    /// Room for more unanswered requests: of this client, or in the member.
    Room,
}

/// Tells why a client's next request cannot run now; `None` if it can.
///
/// The reply buffers of all clients share one memory budget. A single client may use the whole budget, because clients
/// often send a long pipeline before reading any replies. Once the budget is used up, a client is served only if it
/// uses less than `budget / number of clients`, including the reply to a request that [waits](Client::wanted_bytes).
fn awaited(client: &Client, own_bytes: usize, others_bytes: usize, shared: &Shared, now: Time) -> Option<Awaited> {
    let room = shared.settings.max_buffer_bytes;
    let share = || room / shared.connections.clients.max(1);
    if client.blocking_bytes().is_some() {
        Some(Awaited::Data)
    } else if client.wait.is_some() {
        Some(Awaited::Copies)
    } else if client.must_drain || client.next_database.is_some() {
        Some(Awaited::EarlierReplies)
    } else if !client.killed.is_empty() {
        Some(Awaited::Kills)
    } else if client.is_standalone && shared.member().availability() != Availability::Open
        || client.is_readonly && shared.node.is_catching_up(now)
    {
        Some(Awaited::CatchingUp)
    } else if client.awaits_databases_until.is_some_and(|until| now < until) && databases::are_awaited(shared) {
        Some(Awaited::Databases)
    } else if own_bytes + others_bytes >= room && own_bytes + client.wanted_bytes >= share() {
        Some(Awaited::Memory)
    } else if client.waiting() >= MAX_WAITING
        || client.expected_bytes() >= MAX_EXPECTED_BYTES
        || !shared.member().has_room()
    {
        Some(Awaited::Room)
    } else {
        None
    }
}

/// Decides whether to run, delay or refuse a client's next request.
///
/// - `own_bytes`: the size of the replies buffered for this client.
/// - `others_bytes`: the size of the replies buffered for all other clients.
/// - `stuck_since`: the time at which the connection [stalled](Connection::stuck_since), if it has.
pub(super) fn admit(
    client: &Client,
    own_bytes: usize,
    others_bytes: usize,
    stuck_since: Option<Time>,
    shared: &Shared,
    now: Time,
) -> Admission {
    if client.is_refused() {
        return Admission::Refuse;
    }
    match awaited(client, own_bytes, others_bytes, shared, now) {
        None => Admission::Run,
        Some(Awaited::Memory) if stuck_since.is_some_and(|since| now.since(since) >= REFUSED_AFTER) => {
            Admission::Refuse
        }
        Some(_) => Admission::Wait,
    }
}

/// Whether a [paused](Connection::is_paused) client connection must stay paused.
pub fn must_wait(connection: &Connection, shared: &Shared, now: Time) -> bool {
    let (own_bytes, stuck_since) = (connection.measured_usage.replies, connection.stuck_since);
    let others_bytes = shared.connections.buffer_usage.replies - own_bytes;
    connection
        .client()
        .is_some_and(|client| admit(client, own_bytes, others_bytes, stuck_since, shared, now) == Admission::Wait)
}
