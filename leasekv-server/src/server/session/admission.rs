//! Admission control: decides whether a request runs, is held or is refused. The decision depends only on the
//! [`Client`] and on [`Facts`] about the server, and nothing here changes any state.
//!
//! A request may have to wait because the server lacks memory for its reply, because this member is not up to date, or
//! because it must not overtake the client's earlier requests. There is no separate queue for such requests. They stay
//! in the connection's input, and the server stops reading from the connection. This keeps the client's requests in
//! order, and applies backpressure through TCP.
//!
//! There are two checks:
//!
//! 1. [`admit`] runs before a request is parsed. It checks the reasons to wait that apply to any request of this
//!    client.
//! 2. [`decide`] runs after parsing, and checks the reasons that depend on the command. If it holds the request, the
//!    caller records the reason in the [`Client`], and `admit` returns [`Admission::Wait`] until that reason is gone.
//!
//! For example, in the pipeline `SET`, `INFO`, the `INFO` must see the effect of the `SET`. So `decide` returns
//! [`Hold::EarlierReplies`], and the caller sets [`Client::must_drain`]. The reply to `SET` clears that flag. `INFO` is
//! then parsed again, and runs.
//!
//! Once the replies to all clients have used up [their budget](super::client_budget), each client is limited to an equal share of it. But
//! some replies must be buffered even beyond that share: replies to writes that are already in the log, to reads sent
//! before such writes, and to blocked readers that a write wakes. If unread replies pile up to twice `--max-buffers`
//! plus 32 MiB, the event loop disconnects the clients with the most unread data.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::time::Duration;

use super::client::Client;
use super::commands::{channels, monitor, standalone, transactions};
use super::connections::{Connection, SHORT_BYTES};
use super::facts::Facts;
use super::shared::Shared;
use super::{client_budget, slots};
use crate::member::{ConnectionId, REPLY_BYTES_PER_TURN, SHORT_REPLY_BYTES, may_wait};
use crate::redis::budget::Budget;
use crate::redis::database::with_prefix;
use crate::redis::keyspace::COPIES_OF_A_WRITE;
use crate::redis::op::Op;
use crate::redis::request_limits::{ALWAYS_ALLOWED_BYTES, Threshold};
use crate::redis::rights::Denial;
use crate::redis::{self, Error, Kind, Spec};
use leasekv::consensus::Time;

/// The server pauses reading from a client that has this many requests in flight. (A real server uses the `usual` value
/// of a [`Budget`]; the simulation also tries values down to `least`.) Requests from all clients are batched into
/// shared log entries, and this limit keeps one client from filling a whole batch.
const MAX_WAITING: Budget = Budget { usual: 8_192, least: 2 };
/// The server pauses reading from a client when the estimated size of its outstanding replies reaches this many bytes.
const MAX_EXPECTED_BYTES: Budget = Budget { usual: 16 << 20, least: 256 };
/// If a client's reply buffer is full and the client stalls for this long, the server refuses its further requests.
///
/// This breaks a deadlock: the server waits for the client to read replies, while the client wants to finish sending
/// its pipeline first.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A request that takes less memory runs without a check. The process's reserve covers it.
const LONG_REQUEST_BYTES: usize = 3 << 20;
/// The memory that each argument of a request takes while it is parsed, passed on and answered.
const ARGUMENT_BYTES: usize = 64;

/// A parsed request.
#[derive(Debug)]
pub(super) struct Request<'a> {
    /// The command name and arguments as the client sent them.
    pub sent: &'a [&'a [u8]],
    /// The command name and arguments to run. They differ from `sent` if `EVALSHA` was rewritten to `EVAL`, or if the
    /// token of `ONCE` (leasekv's at-most-once wrapper) was replaced by a per-user token.
    pub args: &'a [&'a [u8]],
    /// The request's command. It is an error if the command does not exist at the client's port, or if the number of
    /// arguments is wrong.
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

/// What a held request waits for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Hold {
    /// Enough memory for a long reply of this estimated size.
    Memory { reply_bytes: usize },
    /// [Capacity](Facts::has_room) in the member.
    Room,
    /// The end of the [startup check](Facts::is_starting). In that check, a sole voter waits for up to a second, in
    /// case another server reports that the voter's data is outdated.
    Start,
    /// This member must first apply all entries that are committed at this moment.
    CatchUp,
    /// The replies to the client's earlier requests.
    EarlierReplies,
}

#[derive(Debug)]
pub(super) enum Refusal<'a> {
    /// The unread replies take too much memory.
    NoRoom,
    /// The process lacks the memory for a long `ONCE`. An error would deny that an earlier attempt has run, so the connection
    /// is closed.
    NoMemoryForOnce,
    /// The client occupies an operator slot and sent an application's command, but no client slot is free.
    NoSlot,
    /// The command is unknown, malformed or not available to this client. This also aborts the client's transaction.
    Invalid(Error),
    /// The client's user lacks the permission for this request. This also aborts the client's transaction.
    Denied(Denial<'a>, Error),
    /// The client must first authenticate, or end its subscriptions.
    NotNow(Error),
}

/// The memory used by replies that are unsent or still expected, and other signs that a client must slow down.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// The size of the replies to this client, in bytes.
    pub own_bytes: usize,
    /// The size of the replies to all other clients, in bytes.
    pub others_bytes: usize,
    /// The time at which the client's connection [stalled](Connection::stuck_since), if it has.
    pub stuck_since: Option<Time>,
    /// Whether the member has paused some of this client's reads. Later requests must not overtake them.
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

    /// Whether the replies to all clients have used up their budget.
    fn is_full(self, server: &impl Facts) -> bool {
        self.own_bytes + self.others_bytes >= server.max_buffer_bytes()
    }

    /// Whether the client may add a reply of `wanted_bytes` although the budget is used up.
    ///
    /// The first clients may have taken the whole budget, so equal shares for the others would double it. Hence what a client
    /// holds must also be within an equal share of what is left up to the ceiling, which stops slow readers early. A client
    /// that has read its replies is exempt, because one long reply to another client can exceed the ceiling for minutes.
    fn has_share_for(self, wanted_bytes: usize, server: &impl Facts) -> bool {
        let left = server.ceiling_bytes().saturating_sub(self.own_bytes + self.others_bytes);
        self.own_bytes + wanted_bytes < share(server)
            && (self.own_bytes < SHORT_BYTES || self.own_bytes * server.client_count() + wanted_bytes < left)
    }
}

/// Decides whether a parsed request runs, is held or is refused. `admission` is the result of [`admit`] from before the
/// request was parsed. The first check that applies determines the result.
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
    if admission == Admission::RunShortRead && !is_short_read(request) {
        return Decision::Hold(Hold::Room);
    }
    if !client.has_client_slot && !slots::is_for_operators(sent) {
        return Decision::Refuse(Refusal::NoSlot);
    }
    if let (Some(user), Ok(spec)) = (client.user(), &request.spec) {
        // Check the command that the client sent. `EVALSHA` may have been rewritten to `EVAL`, and the two have
        // separate permissions.
        let spec = if std::ptr::eq(sent, request.args) { spec } else { redis::look_up(sent).unwrap_or(spec) };
        if let Err(denial) = user.rights.check(spec, sent) {
            // If `ONCE` wraps an invalid command, report that error instead of a missing permission.
            let inner_error = if spec.op == Op::Once { redis::look_up(&sent[2..]).err() } else { None };
            return Decision::Refuse(
                inner_error.map_or_else(|| Refusal::Denied(denial, denial.error(&user.rights)), Refusal::Invalid),
            );
        }
    }
    // If the memory for replies is used up, a long reply must fit into the client's share. `admit` checks that, but it
    // runs before parsing and cannot estimate the reply. So hold the request once, which stores the estimate in
    // `wanted_bytes`. If that field is nonzero here, `admit` has already accepted the estimate.
    if load.is_full(server)
        && client.wanted_bytes == 0
        && let Some(reply_bytes) = long_reply_bytes(client, sent, server)
    {
        return Decision::Hold(Hold::Memory { reply_bytes });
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
    // During startup, commands on keys wait. At the standalone port all commands wait, so that a load balancer's `PING`
    // does not report the server as healthy too early.
    if server.is_starting() && (client.is_standalone || spec.kind != Kind::Connection) {
        return Decision::Hold(Hold::Start);
    }
    if client.is_monitor && spec.kind != Kind::Connection {
        return Decision::Refuse(Refusal::Invalid(monitor::KEY_ACCESS_FORBIDDEN));
    }
    if client.awaits_expensive_read() && !may_follow_expensive_read(spec, request.args, client) {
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
    if let Some(error) = lack_of_memory(client, spec, request.args, server) {
        return match client.waiting() {
            0 if spec.op == Op::Once => Decision::Refuse(Refusal::NoMemoryForOnce),
            0 => Decision::Refuse(Refusal::Invalid(error)),
            _ => Decision::Hold(Hold::EarlierReplies),
        };
    }
    Decision::Run(spec)
}

/// Whether a request is short, and is answered without a log entry.
fn is_short_read(request: &Request<'_>) -> bool {
    let is_read = |spec: &&Spec| spec.kind != Kind::Write && !matches!(spec.op, Op::Exec | Op::Watch);
    request.spec.as_ref().is_ok_and(is_read) && request.args.iter().map(|arg| arg.len()).sum::<usize>() <= SHORT_BYTES
}

/// Whether a request submits nothing to the member, or only a read that does not block.
fn may_follow_expensive_read(spec: &Spec, args: &[&[u8]], client: &Client) -> bool {
    match spec.op {
        _ if transactions::is_queued(client, spec) => true,
        Op::Echo | Op::Multi | Op::Ping | Op::Select => true,
        Op::Exec => client.watches.is_empty() && client.transaction.as_ref().is_some_and(|it| it.only_reads()),
        _ => spec.kind == Kind::Read && !may_wait(spec, args),
    }
}

/// The reply to a request whose copies, or whose waiter, this member has no memory for.
fn lack_of_memory(client: &Client, spec: &Spec, args: &[&[u8]], server: &impl Facts) -> Option<Error> {
    let waiter_bytes = client_budget::waiter_bytes(spec, args);
    if waiter_bytes > 0 && waiter_bytes > server.room_for_waiters() {
        return Some(Error::constant("OOM the server has no memory left to wait for so many keys"));
    }
    long_request(client, spec, args).and_then(|(bytes, threshold)| server.lack_of_room(threshold, bytes))
}

/// If a request is long, the memory for its copies at this member, and the threshold up to which it may take that. The leader
/// decides on what a write adds, but a follower that forwards much data must also leave room for its workers.
fn long_request(client: &Client, spec: &Spec, args: &[&[u8]]) -> Option<(usize, Threshold)> {
    let transaction = client.transaction.as_ref().filter(|_| spec.op == Op::Exec);
    let length = transaction.map_or_else(|| args.iter().map(|arg| arg.len()).sum(), |it| it.bytes());
    let bytes = COPIES_OF_A_WRITE * length + ARGUMENT_BYTES * args.len();
    let may_add = || transaction.is_some() || spec.kind == Kind::Write && (spec.may_add(args) || spec.has_script(args));
    match bytes >= LONG_REQUEST_BYTES {
        true if client.is_standalone && spec.op != Op::Once && may_add() => Some((bytes, Threshold::Adding)),
        true if bytes > ALWAYS_ALLOWED_BYTES => Some((bytes, Threshold::Last)),
        _ => None,
    }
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

/// Whether a command that the server answers itself must wait until the connection's earlier reads and writes are
/// answered. Without the wait, the command would run before them.
///
/// Some commands, such as `INFO`, must see the effects of the earlier requests. Others must not affect those requests:
/// for example, `SUBSCRIBE` must not receive the message of an earlier `PUBLISH` in the same pipeline.
fn follows_earlier_requests(spec: &Spec, client: &Client) -> bool {
    use Op::*;
    match spec.op {
        Auth | ClientKill | ClientTracking | ConfigResetstat | ConfigSet | Hello | Info | Latency => true,
        Bgrewriteaof | Monitor | Reset | Shutdown | SlowlogGet | SlowlogLen | SlowlogReset => true,
        Ping => client.subscriptions.count() > 0,
        op => channels::changes_subscriptions(op),
    }
}

/// Whether a client's next request may be processed, regardless of its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The request is parsed. It runs unless a check that depends on its command holds or refuses it.
    Run,
    /// The member is full of requests, which may be writes that wait for long. The request is parsed, and held unless it is a
    /// short read. This is only for a client without unanswered requests, so `--max-clients` bounds the sum.
    RunShortRead,
    /// The request stays unread for now, which applies backpressure to the client.
    Wait,
    /// The request is answered with an error.
    Refuse,
}

/// What a client's next request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    /// The end of a blocking request, such as `BLPOP`.
    BlockingRequest,
    /// The end of `WAIT` or `WAITAOF`.
    WaitCommand,
    /// The replies to the client's earlier requests.
    EarlierReplies,
    /// The connections that the client's `CLIENT KILL` matched must be closed first.
    Kills,
    /// This member must first finish its startup, or catch up far enough to serve the standalone port or a `READONLY`
    /// client.
    CatchingUp,
    /// Memory for replies, which is freed when this client or others read their replies.
    Memory,
    /// The number, size or expected work of unanswered requests must fall below the limit for this client.
    RequestCapacity,
}

/// Returns why a client's next request cannot run now; `None` if it can.
///
/// The reply buffers of all clients share one memory budget. A single client may use the whole budget, because clients
/// often send a long pipeline before reading any replies. Once the budget is used up, a client is served only if it
/// uses less than `budget / number of clients`. The [estimated reply](Client::wanted_bytes) to its held request counts
/// as used.
fn awaited(client: &Client, load: Load, server: &impl Facts, now: Time) -> Option<Awaited> {
    if client.blocking_bytes().is_some() {
        Some(Awaited::BlockingRequest)
    } else if client.wait.is_some() {
        Some(Awaited::WaitCommand)
    } else if client.must_drain || client.next_database.is_some() {
        Some(Awaited::EarlierReplies)
    } else if !client.killed.is_empty() {
        Some(Awaited::Kills)
    } else if client.is_standalone && !server.serves_standalone()
        || client.is_readonly && server.is_catching_up(now)
        || client.awaits_start && server.is_starting()
    {
        Some(Awaited::CatchingUp)
    } else if load.is_full(server) && !load.has_share_for(client.wanted_bytes, server) {
        Some(Awaited::Memory)
    } else if client.waiting() >= MAX_WAITING.get()
        || client.expected_bytes() >= MAX_EXPECTED_BYTES.get()
        || client.has_full_window()
        || load.has_paused_reads
    {
        Some(Awaited::RequestCapacity)
    } else {
        None
    }
}

/// Decides whether a client's next request may be parsed. A client that waits for memory and has been stalled for
/// [`STALL_TIMEOUT`] is refused instead of paused.
pub(super) fn admit(client: &Client, load: Load, server: &impl Facts, now: Time) -> Admission {
    if client.is_refused() {
        return Admission::Refuse;
    }
    match awaited(client, load, server, now) {
        None if server.has_room() => Admission::Run,
        None if client.waiting() == 0 && !client.awaits_room && server.has_room_for_read() => Admission::RunShortRead,
        Some(Awaited::Memory) if load.stuck_since.is_some_and(|since| now.since(since) >= STALL_TIMEOUT) => {
            Admission::Refuse
        }
        _ => Admission::Wait,
    }
}

/// Whether a [paused](Connection::is_paused) client connection must stay paused.
pub(crate) fn must_wait(connection: &Connection, shared: &Shared, now: Time) -> bool {
    let load = Load::of(connection, shared);
    connection.client().is_some_and(|client| admit(client, load, shared, now) == Admission::Wait)
}

/// Each client's fair share of the memory for replies, in bytes. It applies only once that memory is used up.
fn share(server: &impl Facts) -> usize {
    server.max_buffer_bytes() / server.client_count().max(1)
}

/// Whether a client must receive some of its replies before more of its read commands may run. This is the case if the
/// memory for replies is used up, and the client's unsent output exceeds its fair share.
pub(crate) fn exceeds_reply_share(connection: &Connection, shared: &Shared) -> bool {
    let is_full = shared.connections.buffer_usage.replies >= shared.reply_budget();
    is_full && connection.output.len() > share(shared)
}

/// Whether the member may resume this client's paused reads.
///
/// Normally they stay paused while the client has [`REPLY_BYTES_PER_TURN`] of unsent output. That limit does not apply
/// if the connection itself is paused. The client may then be blocked in sending its pipeline, and may not read any
/// replies until it has finished.
pub(crate) fn may_resume(connection: &Connection, shared: &Shared) -> bool {
    !exceeds_reply_share(connection, shared)
        && (connection.is_paused || connection.output.len() < REPLY_BYTES_PER_TURN.get())
        && (!connection.is_standalone || shared.serves_standalone())
        && shared.member().can_resume()
        && shared.member().has_room_for_paused(ConnectionId(connection.id))
}

#[cfg(test)]
mod tests;
