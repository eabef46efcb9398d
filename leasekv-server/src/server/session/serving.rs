//! Reads and dispatches client requests. Requests that read or write keys go to the Raft layer. All others, such as
//! PING, are answered directly.

use std::time::Duration;

use super::admission::admit;
use super::client::{Client, NO_ROOM};
use super::commands::caller::Caller;
use super::commands::dispatch::{Next, request};
use super::commands::submitting::submit_with;
use super::commands::{databases, standalone, transactions};
use super::connections::{Connection, Remote};
use super::shared::Shared;
use super::{greeting, look_ahead, places};
use crate::member::{self, tracking::Interest};
use crate::redis::database::with_prefix;
use crate::redis::transaction::CATCH_UP;
use crate::redis::{self, Command, Kind, Limits};
use leasekv::consensus::Time;

pub use super::admission::{Admission, must_wait};
pub use super::commands::submitting::refusal;

/// If all of a client's requests have been redirected for this long, the server disconnects it. This helps clients
/// without cluster support: they ignore `MOVED`, but look up the leader again when they reconnect.
const REDIRECTED_FOR: Duration = Duration::from_secs(1);

/// How long `SELECT` waits for the other members of a new cluster. Some clients ignore a refusal, and go on in database 0.
const DATABASES_TIMEOUT: Duration = Duration::from_secs(3);

/// A read of this many bytes suggests that more of a pipeline follows.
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
pub fn serve(connection: &mut Connection, bytes: &[u8], shared: &mut Shared, now: Time) -> usize {
    let others_bytes = shared.connections.buffer_usage.replies - connection.measured_usage.replies;
    let Connection { remote: Remote::Client(client), output, stuck_since, .. } = connection else {
        panic!("only clients make requests");
    };
    // Move the parser out of `client`, so that `client` can be modified while parsed arguments borrow the parser.
    let mut parser = std::mem::take(&mut client.parser);
    let (mut at, mut prefetched) = (0, 0);
    let (mut is_closing, mut has_caught_up) = (false, false);
    while at < bytes.len() && !is_closing {
        let own_bytes = output.held_bytes() + client.held_bytes();
        let admission = admit(client, own_bytes, others_bytes, *stuck_since, shared, now);
        if admission == Admission::Wait {
            connection.is_paused = true;
            break;
        }
        if at >= prefetched && client.is_authenticated {
            prefetched = at + look_ahead::prefetch(&bytes[at..], client.database, shared.keyspace());
        }
        has_caught_up |= client.waiting() == 0 && std::mem::take(&mut client.is_catching_up);
        let limits = Limits {
            request_bytes: shared.settings.max_request_bytes,
            is_authenticated: client.is_authenticated,
            ..Limits::default()
        };
        let (start, has_waited) = (at, std::mem::take(&mut client.wanted_bytes) > 0);
        let is_full = own_bytes + others_bytes >= shared.settings.max_buffer_bytes;
        match parser.next(bytes, &mut at, &limits) {
            Ok(Some(args)) if admission == Admission::Refuse => {
                transactions::note_refusal(client, args[0]);
                shared.statistics().note_rejected(&args, NO_ROOM.text());
                client.refuse();
                end_request(client, args[0]);
            }
            Ok(Some(args)) if !client.is_counted && !places::admits(connection.id, client, &args, shared) => {
                client.reply(output, |reply| reply.encoded(greeting::TOO_MANY));
                shared.metrics.rejected_connections += 1;
                is_closing = true;
            }
            Ok(Some(args)) => {
                if is_full
                    && !has_waited
                    && let Some(bytes) = long_reply_bytes(client, &args, shared)
                {
                    // Decide again, with the reply's length.
                    (at, client.wanted_bytes) = (start, bytes);
                    continue;
                }
                if client.awaits_databases_until.is_none() && databases::selects_awaited(&args, shared) {
                    (at, client.awaits_databases_until) = (start, Some(now + DATABASES_TIMEOUT));
                    continue;
                }
                let must_catch_up = !has_caught_up && standalone::must_catch_up(client, &args, shared);
                let mut caller = Caller {
                    connection_id: connection.id,
                    from: connection.from,
                    since: connection.since,
                    client,
                    output,
                };
                if must_catch_up && catch_up(&mut caller, shared, now) {
                    at = start;
                    continue;
                }
                match request(caller, &args, &args, shared, now) {
                    Next::Repeat => (at, client.must_drain) = (start, true),
                    next => {
                        shared.metrics.commands += 1;
                        end_request(client, args[0]);
                        is_closing = next == Next::Close;
                    }
                }
            }
            Ok(None) => break,
            Err(error) => {
                shared.statistics().note_error(error.text());
                match client.is_refused() {
                    true => client.refuse(),
                    false => client.reply(output, |reply| reply.error(&error)),
                }
                is_closing = true;
            }
        }
    }
    client.parser = parser;
    shared.metrics.input_bytes += at as u64;
    // Disconnect a client that keeps ignoring `MOVED`. Do so after the loop, so that every request in its pipeline
    // still gets a reply.
    let since = client.redirected_since;
    if at < bytes.len() || bytes.len() >= LONG_READ_BYTES {
        client.pipelined_at = Some(now);
    }
    let is_amid_pipeline = client.pipelined_at.is_some_and(|at| now.since(at) < REDIRECTED_FOR);
    let patience = if is_amid_pipeline { 10 * REDIRECTED_FOR } else { REDIRECTED_FOR };
    is_closing |= since.is_some_and(|since| now.since(since) >= patience);
    connection.is_closing |= is_closing;
    at
}

fn end_request(client: &mut Client, name: &[u8]) {
    if let Some(tracking) = &mut client.tracking {
        tracking.note_request(name, client.transaction.is_some());
    }
}

/// Estimates the length of the reply to a request; `None` if it is short.
fn long_reply_bytes(client: &Client, args: &[&[u8]], shared: &Shared) -> Option<usize> {
    let spec = redis::look_up(args).ok().filter(|_| client.is_authenticated)?;
    let keyspace = shared.keyspace();
    let bytes = match &client.transaction {
        Some(transaction) if spec.command == Command::Exec => {
            let (spec, args) = transaction.request(&[]).ok()?;
            keyspace.reply_bytes(spec, &args)
        }
        None if spec.kind == Kind::Read || spec.kind == Kind::Write && spec.returns_values(args) => {
            keyspace.reply_bytes(spec, &with_prefix(client.database, args))
        }
        _ => 0,
    };
    (bytes > member::SHORT_REPLY_BYTES).then_some(bytes)
}

/// Holds a client back until this member has applied all that was committed before now. Returns whether it does.
fn catch_up(caller: &mut Caller<'_>, shared: &mut Shared, now: Time) -> bool {
    caller.client.command = CATCH_UP.number;
    let is_waiting = submit_with(caller, &CATCH_UP, &[b"exists", b""], Interest::default(), shared, now).is_ok();
    (caller.client.must_drain, caller.client.is_catching_up) = (is_waiting, is_waiting);
    is_waiting
}
