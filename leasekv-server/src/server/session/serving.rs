//! The path of a client's request. [`serve`] repeats these steps for each request of a pipeline:
//!
//! 1. `admit` checks whether the client must wait, whatever its next request is. If so, the connection is paused.
//! 2. The request is parsed. Where necessary, `EVALSHA` is rewritten to `EVAL`, and the token of `ONCE` is made
//!    specific to the user.
//! 3. `decide` determines whether the request runs, is held or is refused.
//! 4. The decision is carried out. A held request is not consumed: it stays in the input, and is parsed and decided
//!    again when the client no longer has to wait.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - `ONCE token command` is leasekv's wrapper that runs a write at most once. A retry with the same token gets the
//!   stored reply.

use std::mem::take;
use std::time::Duration;

use super::admission::{Decision, Hold, Load, Refusal, Request, admit, decide};
use super::client::{Client, NO_ROOM, no_room};
use super::commands::caller::Caller;
use super::commands::{dispatch, scripts, standalone, submitting, transactions};
use super::connections::{Connection, Remote};
use super::shared::Shared;
use super::{greeting, look_ahead, slots};
use crate::member::ConnectionId;
use crate::redis::op::Op;
use crate::redis::{self, Error, Kind, Limits};
use crate::server::process::system;
use leasekv::consensus::Time;

pub(crate) use super::admission::{Admission, must_wait};
pub(crate) use super::admission::{exceeds_reply_share, may_resume};

/// If all of a client's requests have been redirected for this long, the server disconnects it. This helps clients
/// without cluster support: they ignore `MOVED`, but look up the leader again when they reconnect.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(1);

/// If one read from the socket returns at least this many bytes, the client is probably still sending a pipeline.
const LONG_READ_BYTES: usize = 4 << 10;

/// Processes requests from the start of `bytes`, and returns the number of bytes consumed. If a request must wait,
/// reading from the connection is [paused](Connection::is_paused).
///
/// The caller must measure `now` after receiving the bytes. A leader answers reads locally while its lease is valid,
/// and an outdated `now` could make an expired lease look valid.
///
/// # Panics
///
/// If the connection is not a client's.
pub(crate) fn serve(connection: &mut Connection, bytes: &[u8], shared: &mut Shared, now: Time) -> usize {
    let others_bytes = shared.connections.buffer_usage.replies - connection.measured_usage.replies;
    let Connection { remote: Remote::Client(client), output, stream, .. } = connection else {
        panic!("only clients make requests");
    };
    // Move the parser out of `client`, so that `client` can be modified while parsed arguments borrow the parser.
    let mut parser = take(&mut client.parser);
    let caller =
        &mut Caller { connection_id: connection.id, from: connection.from, since: connection.since, client, output };
    let (mut at, mut prefetched) = (0, 0);
    let (mut is_closing, mut has_caught_up, mut failure) = (false, false, None);
    while at < bytes.len() && !is_closing {
        let own_bytes = caller.output.held_bytes() + caller.client.held_bytes();
        let has_paused_reads = shared.member().is_paused(ConnectionId(caller.connection_id));
        let load = Load { own_bytes, others_bytes, has_paused_reads, stuck_since: connection.stuck_since };
        let admission = admit(caller.client, load, shared, now);
        if admission == Admission::Wait {
            connection.is_paused = true;
            break;
        }
        // One catch-up read is enough for all requests in `bytes`, because they all arrived before the read was
        // submitted.
        has_caught_up |= caller.client.waiting() == 0 && take(&mut caller.client.is_catching_up);
        if at >= prefetched && caller.client.is_authenticated {
            prefetched = at + look_ahead::prefetch(&bytes[at..], caller.client.database, shared.keyspace());
        }

        let start = at;
        let parsed = parser.next(bytes, &mut at, &limits(caller.client, shared));
        let sent: &[&[u8]] = match &parsed {
            Ok(Some(words)) => words,
            Ok(None) => break,
            Err(error) => {
                (failure, is_closing) = (Some(error.clone()), true);
                break;
            }
        };
        let source = scripts::cached_source(sent, caller, shared);
        let token = per_user_token(caller.client, sent);
        let mut replaced = source.as_ref().map(|text| scripts::with_source(sent, text));
        if let Some(token) = &token {
            replaced.get_or_insert_with(|| sent.into())[1] = token;
        }
        let args = replaced.as_deref().unwrap_or(sent);
        let spec = redis::look_up(args).and_then(|spec| standalone::check(caller.client, spec, args));
        let request = Request { sent, args, spec, has_caught_up };
        // A client in an operator slot has sent an application's command. Move it to a client slot if one is free.
        // Otherwise `decide` refuses the request.
        if !caller.client.has_client_slot && admission != Admission::Refuse && !slots::is_for_operators(sent) {
            caller.client.has_client_slot = slots::count_as_client(caller.connection_id, shared);
        }

        let decision = decide(caller.client, &request, admission, load, shared, now);
        (caller.client.wanted_bytes, caller.client.awaits_room) = (0, false);
        match decision {
            Decision::Run(spec) => {
                caller.client.reply_mode.begin_request();
                note_command(caller.client, &request, now);
                is_closing = dispatch::run(caller, spec, args, sent, shared, now);
                shared.metrics.commands += 1;
                caller.client.totals.commands += 1;
                // For a blocking `XREAD`, the ID `$` refers to the moment at which the request reached the socket. If
                // this follower was busy, it may have applied new stream entries since then, which the client must not
                // miss. So tell the member how long the request has waited in the socket.
                if spec.may_block() && spec.kind == Kind::Read && !shared.member().is_leader() {
                    let (delay, now) = (system::time_since_input(stream.socket()), shared.node.now());
                    shared.node.member.note_socket_delay(ConnectionId(caller.connection_id), delay, now);
                }
            }
            Decision::Hold(reason) => {
                hold(caller, &request, reason, shared, now);
                at = start;
                continue;
            }
            Decision::Refuse(refusal) => is_closing = refuse(caller, &request, refusal, shared, now),
        }
        is_closing |= caller.client.closing_reason.is_some();
        if let Some(tracking) = &mut caller.client.tracking {
            tracking.note_request(sent[0], caller.client.transaction.is_some());
        }
    }
    if let Some(error) = failure {
        report_protocol_error(caller, &parser.explain(error, &limits(caller.client, shared)), shared);
    }
    caller.client.parser = parser;
    shared.metrics.input_bytes += at as u64;
    caller.client.totals.input_bytes += at as u64;
    if at < bytes.len() || bytes.len() >= LONG_READ_BYTES {
        caller.client.pipelined_at = Some(now);
    }
    // Check for ignored redirects only after the loop, so that every request in the pipeline still gets a reply.
    connection.is_closing |= is_closing || ignores_redirects(caller.client, now);
    at
}

/// If this is a `ONCE` request from a user of `--users-file`, returns the per-user token that replaces the one in the
/// request. This keeps one user from getting another user's stored reply by sending the same token.
fn per_user_token(client: &Client, sent: &[&[u8]]) -> Option<Vec<u8>> {
    client.user().filter(|_| sent[0].eq_ignore_ascii_case(b"once"))?.own_token(sent.get(1)?)
}

/// The parser's limits for this client's requests. The maximum number of arguments is the number of empty arguments
/// that fit into a request of the maximum size.
fn limits(client: &Client, shared: &Shared) -> Limits {
    Limits {
        request_bytes: shared.settings.max_request_bytes,
        is_authenticated: client.is_authenticated,
        args: shared.settings.max_request_bytes / b"$0\r\n\r\n".len(),
    }
}

/// Replies to a request that could not be parsed, and records the reason for closing the connection.
fn report_protocol_error(caller: &mut Caller<'_>, error: &Error, shared: &Shared) {
    shared.statistics().note_error(error.text());
    caller.client.reply_mode.begin_request();
    caller.client.closing_reason = Some(format!("it sent an invalid or oversized request: {error}"));
    match caller.client.is_refused() {
        true => caller.client.refuse(),
        false => caller.reply(|reply| reply.error(error)),
    }
}

/// Records the client's current command, for `CLIENT LIST` and the statistics.
fn note_command(client: &mut Client, request: &Request<'_>, now: Time) {
    if let Ok(spec) = request.spec {
        (client.last_command, client.command) = ((spec.name, now), spec.number);
    }
}

/// Records in the client's state what its held request is waiting for. [`admit`] reads that state, and makes the client
/// wait until the reason is gone.
fn hold(caller: &mut Caller<'_>, request: &Request<'_>, reason: Hold, shared: &mut Shared, now: Time) {
    match reason {
        Hold::Memory { reply_bytes } => caller.client.wanted_bytes = reply_bytes,
        Hold::Room => caller.client.awaits_room = true,
        Hold::Start => caller.client.awaits_start = true,
        Hold::CatchUp => {
            submitting::catch_up(caller, shared, now);
            caller.client.must_drain = true;
        }
        Hold::EarlierReplies => {
            note_command(caller.client, request, now);
            caller.client.must_drain = true;
        }
    }
}

/// Replies to a refused request with an error. Returns whether the connection must be closed after the reply.
fn refuse(
    caller: &mut Caller<'_>,
    request: &Request<'_>,
    refusal: Refusal<'_>,
    shared: &mut Shared,
    now: Time,
) -> bool {
    caller.client.reply_mode.begin_request();
    let error = match refusal {
        Refusal::NoRoom => {
            transactions::note_refusal(caller.client, request.sent[0]);
            shared.statistics().note_rejected(request.sent, NO_ROOM.text());
            let limit = shared.settings.max_buffer_bytes;
            // If replies are off (`CLIENT REPLY`), an unexpected error would make the client match all later replies to
            // the wrong requests. Refusing `CLIENT REPLY` itself would also break that matching. In both cases, close
            // the connection instead.
            match caller.client.reply_mode.is_silent()
                || request.spec.as_ref().is_ok_and(|spec| spec.op == Op::ClientReply)
            {
                true => caller.client.close_for_unseen_refusal(no_room(limit).to_string().as_bytes()),
                false => caller.client.refuse_with_limit(limit),
            }
            return false;
        }
        Refusal::NoMemoryForOnce => {
            caller.client.closing_reason = Some("the server has no memory left for its ONCE request".to_owned());
            return true;
        }
        Refusal::NoSlot => {
            caller.reply(|reply| reply.encoded(greeting::TOO_MANY));
            greeting::note_rejected(caller.from, shared);
            return true;
        }
        Refusal::Invalid(error) => {
            transactions::abort(caller.client, request.args[0], error, &mut shared.node.member, now)
        }
        Refusal::Denied(denial, error) => {
            let command = request.spec.as_ref().map_or("", |spec| spec.name);
            shared.statistics().audit().note_denial(caller.label(), command, denial);
            transactions::abort(caller.client, request.args[0], error, &mut shared.node.member, now)
        }
        Refusal::NotNow(error) => error,
    };
    note_command(caller.client, request, now);
    dispatch::reject(caller, request.args, &error, shared);
    shared.metrics.commands += 1;
    caller.client.totals.commands += 1;
    false
}

/// Whether the client keeps ignoring `MOVED`, and must be disconnected (see [`REDIRECT_TIMEOUT`]).
///
/// A single redirect does not count, because the client may have followed it on another connection. A client that is
/// still sending a pipeline gets ten times as long, because it may not have read any reply yet.
fn ignores_redirects(client: &Client, now: Time) -> bool {
    let is_amid_pipeline = client.pipelined_at.is_some_and(|at| now.since(at) < REDIRECT_TIMEOUT);
    let timeout = if is_amid_pipeline { 10 * REDIRECT_TIMEOUT } else { REDIRECT_TIMEOUT };
    client.is_redirected_again
        && !client.follows_redirects
        && client.redirected_since.is_some_and(|since| now.since(since) >= timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_redirects_end_a_connection_after_a_second_or_ten_amid_a_pipeline() {
        let at = |ms| Time::from_epoch(Duration::from_millis(ms));
        for (is_redirected_again, follows_redirects, pipelined_ms, now_ms, is_closed) in [
            (true, false, None, 999, false),
            (true, false, None, 1_000, true),
            (false, false, None, 60_000, false),
            (true, true, None, 60_000, false),
            (true, false, Some(4_001), 5_000, false),
            (true, false, Some(4_000), 5_000, true),
            (true, false, Some(9_999), 9_999, false),
            (true, false, Some(10_000), 10_000, true),
        ] {
            let mut client = Client::new(true, at(0));
            (client.redirected_since, client.pipelined_at) = (Some(at(0)), pipelined_ms.map(at));
            (client.is_redirected_again, client.follows_redirects) = (is_redirected_again, follows_redirects);
            assert_eq!(ignores_redirects(&client, at(now_ms)), is_closed, "{pipelined_ms:?}, {now_ms}");
        }
    }
}
