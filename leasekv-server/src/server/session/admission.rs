//! Decides whether a request runs, is held or is refused, from its [`Client`] and from [`Facts`] about the server.
//! Nothing here changes any state.
//!
//! [`decide`] is asked once for each parsed request. A held request stays in the input, and its reason is recorded in
//! the [`Client`]. [`admit`] tells from those fields, and from the load, whether it is worth parsing the next request.

use std::time::Duration;

use super::client::Client;
use super::commands::versions::Verdict;
use super::commands::{channels, monitor, standalone, submitting, transactions};
use super::connections::Connection;
use super::facts::Facts;
use super::places;
use super::shared::Shared;
use crate::budget::Budget;
use crate::member::{ConnectionId, REPLY_BYTES_PER_TURN, SHORT_REPLY_BYTES};
use crate::redis::database::with_prefix;
use crate::redis::op::Op;
use crate::redis::rights::Denial;
use crate::redis::{self, Error, Kind, Spec};
use leasekv::consensus::Time;

/// The server pauses reading from a client that has this many requests in flight. Requests from all clients are batched
/// into shared log entries, and this limit keeps one client from filling a whole batch.
const MAX_WAITING: Budget = Budget { usual: 8_192, least: 2 };
/// The server pauses reading from a client when the estimated size of its outstanding replies reaches this many bytes.
const MAX_EXPECTED_BYTES: Budget = Budget { usual: 16 << 20, least: 256 };
/// The most reads of a client among which a costly one may be.
const MAX_COSTLY_READS: Budget = Budget { usual: 32, least: 2 };
/// If a client's reply buffer is full and the client stalls for this long, the server refuses its further requests.
///
/// This breaks a deadlock: the server waits for the client to read replies, while the client wants to finish sending
/// its pipeline first.
const REFUSED_AFTER: Duration = Duration::from_secs(1);

/// A parsed request.
#[derive(Debug)]
pub(super) struct Request<'a> {
    /// The words that the client has sent.
    pub sent: &'a [&'a [u8]],
    /// The words to run. They differ if a script's source has replaced its SHA-1, or a user's token that of `ONCE`.
    pub args: &'a [&'a [u8]],
    /// Its command, or the error if the client's port has no such command, or the number of arguments is wrong.
    pub spec: Result<&'static Spec, Error>,
    /// Whether the member has [caught up](Hold::CatchUp) since the request arrived.
    pub has_caught_up: bool,
}

#[derive(Debug)]
pub(super) enum Decision<'a> {
    Run(&'static Spec),
    /// The request is parsed and decided again later.
    Hold(Hold),
    /// The request gets an error.
    Refuse(Refusal<'a>),
}

/// What a request needs before it can run.
#[derive(Clone, Copy, Debug)]
pub(super) enum Hold {
    /// Memory for its long reply.
    Memory { reply_bytes: usize },
    /// The databases of a new cluster.
    Databases,
    /// The end of the server's [start](Facts::is_starting).
    Start,
    /// That this leader applies its switch to a later log version.
    Switch,
    /// That this member applies all that is committed by now.
    CatchUp,
    /// The replies to the client's earlier requests.
    EarlierReplies,
}

#[derive(Debug)]
pub(super) enum Refusal<'a> {
    /// The unread replies take too much memory.
    NoRoom,
    /// The client has an operator's place, and this is an application's request.
    NoPlace,
    /// It is not a command that this client can send. This also aborts its transaction.
    Invalid(Error),
    /// Its user has no right to it. This also aborts its transaction.
    Denied(Denial<'a>, Error),
    /// The client must first authenticate, or end its subscriptions.
    NotNow(Error),
}

/// The replies that wait to be read or produced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// The size of those for this client.
    pub own_bytes: usize,
    /// The size of those for all other clients.
    pub others_bytes: usize,
    /// The time at which the client's connection [stalled](Connection::stuck_since), if it has.
    pub stuck_since: Option<Time>,
    /// Whether the member has paused reads of this client.
    pub has_paused_reads: bool,
}

impl Load {
    fn of(connection: &Connection, shared: &Shared) -> Load {
        let (own_bytes, stuck_since) = (connection.measured_usage.replies, connection.stuck_since);
        let others_bytes = shared.connections.buffer_usage.replies - own_bytes;
        Load {
            own_bytes,
            others_bytes,
            stuck_since,
            has_paused_reads: shared.member().is_paused(ConnectionId(connection.id)),
        }
    }

    fn is_full(self, server: &impl Facts) -> bool {
        self.own_bytes + self.others_bytes >= server.max_buffer_bytes()
    }
}

/// Decides what becomes of a request. `admission` is what [`admit`] has said before it was parsed.
pub(super) fn decide<'a>(
    client: &Client,
    request: &Request<'a>,
    admission: Admission,
    load: Load,
    server: &impl Facts,
    now: Time,
) -> Decision<'a> {
    let sent = request.sent;
    if admission == Admission::Refuse {
        return Decision::Refuse(Refusal::NoRoom);
    }
    if !client.is_counted && !places::is_for_operators(sent) {
        return Decision::Refuse(Refusal::NoPlace);
    }
    if let (Some(user), Ok(spec)) = (client.user(), &request.spec) {
        // The right to `EVALSHA` is not that to `EVAL`, which may have replaced it.
        let spec = if std::ptr::eq(sent, request.args) { spec } else { redis::look_up(sent).unwrap_or(spec) };
        if let Err(denial) = user.rights.check(spec, sent) {
            let mistake = if spec.op == Op::Once { redis::look_up(&sent[2..]).err() } else { None };
            return Decision::Refuse(
                mistake.map_or_else(|| Refusal::Denied(denial, denial.error(&user.rights)), Refusal::Invalid),
            );
        }
        // A new cluster gets its databases and the check of rights by the same switch.
        if server.needs_rights(client, spec, sent)
            && client.awaits_databases_until.is_none()
            && server.awaits_databases()
        {
            return Decision::Hold(Hold::Databases);
        }
    }
    if load.is_full(server)
        && client.wanted_bytes == 0
        && let Some(reply_bytes) = long_reply_bytes(client, sent, server)
    {
        return Decision::Hold(Hold::Memory { reply_bytes });
    }
    if client.awaits_databases_until.is_none() && server.selects_awaited(sent) {
        return Decision::Hold(Hold::Databases);
    }
    if !request.has_caught_up
        && standalone::must_catch_up(client, sent, || server.is_leader())
        && server.can_catch_up(client, now)
    {
        return Decision::Hold(Hold::CatchUp);
    }
    let spec = match &request.spec {
        Ok(spec) => *spec,
        Err(error) => return Decision::Refuse(Refusal::Invalid(error.clone())),
    };
    // At the standalone port, even a balancer's `PING` waits.
    if server.is_starting() && (client.is_standalone || spec.kind != Kind::Connection) {
        return Decision::Hold(Hold::Start);
    }
    let spec = match server.verdict(client, spec, request.args, request.has_caught_up, now) {
        Verdict::Run(spec) => spec,
        Verdict::AwaitSwitch => return Decision::Hold(Hold::Switch),
        Verdict::CatchUp(_) if server.can_catch_up(client, now) => return Decision::Hold(Hold::CatchUp),
        Verdict::CatchUp(error) | Verdict::Refuse(error) => return Decision::Refuse(Refusal::Invalid(error)),
    };
    if client.is_monitor && spec.kind != Kind::Connection {
        return Decision::Refuse(Refusal::Invalid(monitor::NO_KEYS));
    }
    if client.awaits_costly_read()
        && (client.waiting_reads() >= MAX_COSTLY_READS.get() || !submitting::is_costly_read(spec, request.args))
    {
        return Decision::Hold(Hold::EarlierReplies);
    }
    if transactions::is_queued(client, spec) {
        return Decision::Run(spec);
    }
    if !client.is_authenticated && !spec.needs_no_login() {
        return Decision::Refuse(Refusal::NotNow(Error::NO_AUTH));
    }
    if let Some(error) = channels::refusal(client, spec) {
        return Decision::Refuse(Refusal::NotNow(error));
    }
    if spec.kind == Kind::Connection && client.waiting() > 0 && follows_earlier_requests(spec, client) {
        return Decision::Hold(Hold::EarlierReplies);
    }
    Decision::Run(spec)
}

/// Estimates the length of the reply to a request; `None` if it is short.
fn long_reply_bytes(client: &Client, args: &[&[u8]], server: &impl Facts) -> Option<usize> {
    let spec = redis::look_up(args).ok().filter(|_| client.is_authenticated)?;
    let bytes = match &client.transaction {
        Some(transaction) if spec.op == Op::Exec => {
            let (spec, args) = transaction.request(&[]).ok()?;
            server.reply_bytes(spec, &args)
        }
        None if spec.kind == Kind::Read || spec.kind == Kind::Write && spec.returns_values(args) => {
            server.reply_bytes(spec, &with_prefix(client.database, args))
        }
        _ => 0,
    };
    (bytes > SHORT_REPLY_BYTES).then_some(bytes)
}

/// Whether this command about the server or the connection must wait for the connection's earlier reads and writes.
/// Either it must see their effects, or they and the messages that they publish must not see its own.
fn follows_earlier_requests(spec: &Spec, client: &Client) -> bool {
    use Op::*;
    match spec.op {
        Auth | ClientKill | ClientTracking | ConfigResetstat | ConfigSet | Hello | Info | Latency => true,
        Monitor | Reset | Shutdown | SlowlogGet | SlowlogLen | SlowlogReset => true,
        Ping => client.subscriptions.count() > 0,
        op => channels::changes_subscriptions(op),
    }
}

/// Whether a client's next request may be parsed, whatever it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The request is parsed, and then runs unless it has a reason of its own not to.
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
    /// The switch to a later log version.
    Switch,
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
fn awaited(client: &Client, load: Load, server: &impl Facts, now: Time) -> Option<Awaited> {
    if client.blocking_bytes().is_some() {
        Some(Awaited::Data)
    } else if client.wait.is_some() {
        Some(Awaited::Copies)
    } else if client.must_drain || client.next_database.is_some() {
        Some(Awaited::EarlierReplies)
    } else if !client.killed.is_empty() {
        Some(Awaited::Kills)
    } else if client.is_standalone && !server.serves_standalone()
        || client.is_readonly && server.is_catching_up(now)
        || client.awaits_start && server.is_starting()
    {
        Some(Awaited::CatchingUp)
    } else if client.awaits_databases_until.is_some_and(|until| now < until) && server.awaits_databases() {
        Some(Awaited::Databases)
    } else if client.awaits_switch && server.is_switching() {
        Some(Awaited::Switch)
    } else if load.is_full(server) && load.own_bytes + client.wanted_bytes >= share(server) {
        Some(Awaited::Memory)
    } else if client.waiting() >= MAX_WAITING.get()
        || client.expected_bytes() >= MAX_EXPECTED_BYTES.get()
        || load.has_paused_reads
        || !server.has_room()
    {
        Some(Awaited::Room)
    } else {
        None
    }
}

pub(super) fn admit(client: &Client, load: Load, server: &impl Facts, now: Time) -> Admission {
    if client.is_refused() {
        return Admission::Refuse;
    }
    match awaited(client, load, server, now) {
        None => Admission::Run,
        Some(Awaited::Memory) if load.stuck_since.is_some_and(|since| now.since(since) >= REFUSED_AFTER) => {
            Admission::Refuse
        }
        Some(_) => Admission::Wait,
    }
}

/// Whether a [paused](Connection::is_paused) client connection must stay paused.
pub fn must_wait(connection: &Connection, shared: &Shared, now: Time) -> bool {
    let load = Load::of(connection, shared);
    connection.client().is_some_and(|client| admit(client, load, shared, now) == Admission::Wait)
}

/// The bytes of replies that each client may have once all room is used.
fn share(server: &impl Facts) -> usize {
    server.max_buffer_bytes() / server.client_count().max(1)
}

/// Whether a client must take replies before further reads of it may run.
pub(crate) fn lacks_room(connection: &Connection, shared: &Shared) -> bool {
    let is_full = shared.connections.buffer_usage.replies >= shared.settings.max_buffer_bytes;
    is_full && connection.output.len() > share(shared)
}

/// Whether the reads that the member has paused may go on. A client that is still sending may use all room, because it may
/// read nothing before it has finished.
pub(crate) fn may_resume(connection: &Connection, shared: &Shared) -> bool {
    !lacks_room(connection, shared)
        && (connection.is_paused || connection.output.len() < REPLY_BYTES_PER_TURN.get())
        && (!connection.is_standalone || shared.serves_standalone())
        && shared.member().can_resume()
}

#[cfg(test)]
mod tests;
