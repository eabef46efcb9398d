//! Reads and dispatches client requests. Requests that read or write keys go to the Raft layer. All others, such as
//! PING, are answered directly.

use std::time::Duration;

use super::admission::admit;
use super::client::{Client, NO_ROOM, PendingRequest};
use super::commands::{self, channels, config, databases, monitor, scripts, standalone, tracking, transactions};
use super::connections::{Connection, Remote};
use super::{Shared, greeting, look_ahead, places};
use crate::member::tracking::Interest;
use crate::member::{self, Member, Port};
use crate::redis::database::with_prefix;
use crate::redis::table::Tag;
use crate::redis::transaction::{CATCH_UP, SCRIPT_READ, SET_EVENTS, WATCH_WRITE};
use crate::redis::{self, Command, Error, Kind, Limits, Spec, pack};
use crate::server::process::system;
use leasekv::consensus::Time;

pub use super::admission::{Admission, must_wait};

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
                let mut caller = commands::Caller {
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

/// What follows from a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Continue,
    /// The connection ends after the reply.
    Close,
    /// It was not run, and must be read again when the earlier requests are answered.
    Repeat,
}

/// Runs `args`, which is the request that the client has `sent`, or a replacement.
fn request(mut caller: commands::Caller<'_>, args: &[&[u8]], sent: &[&[u8]], shared: &mut Shared, now: Time) -> Next {
    if let Some(text) = scripts::cached_source(args, &caller, shared) {
        return request(caller, &scripts::with_source(args, &text), sent, shared, now);
    }
    let client = &mut *caller.client;
    let spec = match redis::look_up(args).and_then(|spec| standalone::check(client, spec, args)) {
        Ok(spec) => spec,
        Err(error) => {
            let error = transactions::abort(client, args[0], error, &mut shared.node.member, now);
            return reject(&mut caller, args, &error, shared);
        }
    };
    (client.last_command, client.command) = ((spec.name, now), spec.number);
    if client.is_monitor && spec.kind != Kind::Connection {
        let error = transactions::abort(client, args[0], monitor::NO_KEYS, &mut shared.node.member, now);
        return reject(&mut caller, args, &error, shared);
    }
    if client.transaction.is_some() && !transactions::is_never_queued(spec.command) {
        match transactions::queue(client, spec, args, shared, now) {
            Ok(()) => caller.reply(|reply| reply.simple("QUEUED")),
            Err(error) => return reject(&mut caller, args, &error, shared),
        }
        return Next::Continue;
    }
    let needs_no_password = matches!(spec.command, Command::Auth | Command::Hello | Command::Quit | Command::Reset);
    if !client.is_authenticated && !needs_no_password {
        return reject(&mut caller, args, &Error::NO_AUTH, shared);
    }
    if let Some(error) = channels::refusal(client, spec) {
        return reject(&mut caller, args, &error, shared);
    }
    let (waiting, mut next) = (client.waiting(), Next::Continue);
    let submitted = match (spec.kind, spec.command) {
        (Kind::Read | Kind::Write, _) => submit(&mut caller, spec, args, shared, now),
        (_, Command::Exec) => exec(&mut caller, shared, now),
        (_, Command::Watch) => watch(&mut caller, spec, args, shared, now),
        _ if scripts::is_for_member(spec, &caller, shared) => submit(&mut caller, &SCRIPT_READ, args, shared, now),
        _ if waiting > 0 && follows_earlier_requests(spec, caller.client) => return Next::Repeat,
        _ => match config::new_event_setting(spec, args) {
            Some(letters) => set_events(&mut caller, args, letters, shared, now),
            None => {
                next = run_own(&mut caller, spec, args, shared, now);
                Ok(())
            }
        },
    };
    if let Err(error) = submitted {
        caller.reply(|reply| reply.error(&error));
    }
    if shared.connections.monitors.are_present() {
        monitor::show_request(&mut caller, spec, sent, shared);
    }
    // A submitted request is counted with its reply.
    if caller.client.waiting() == waiting {
        shared.statistics().note_reply(spec.number, &std::mem::take(&mut caller.client.error));
    }
    next
}

/// Whether this command about the server or the connection must wait for the connection's earlier reads and writes.
/// Either it must see their effects, or they and the messages that they publish must not see its own.
fn follows_earlier_requests(spec: &Spec, client: &Client) -> bool {
    use Command::{ClientKill, ConfigResetstat, ConfigSet, Hello, Info, Latency, Ping, Reset, Shutdown, Slowlog};
    match spec.command {
        ClientKill | ConfigResetstat | ConfigSet | Hello | Info | Latency | Reset | Shutdown | Slowlog => true,
        Ping => client.subscriptions.count() > 0,
        command => channels::changes_subscriptions(command) || matches!(spec.tag, Tag::ClientTracking | Tag::Monitor),
    }
}

/// Replies to a request that is not run.
fn reject(caller: &mut commands::Caller<'_>, args: &[&[u8]], error: &Error, shared: &Shared) -> Next {
    caller.reply(|reply| reply.error(error));
    caller.client.error = Vec::new();
    shared.statistics().note_rejected(args, error.text());
    Next::Continue
}

/// Runs a command that the server answers itself.
fn run_own(caller: &mut commands::Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &mut Shared, now: Time) -> Next {
    let timer = shared.statistics().start(spec);
    let ends = commands::run(
        commands::Caller { client: caller.client, output: caller.output, ..*caller },
        spec,
        args,
        shared,
        now,
    );
    shared.statistics().stop(timer, spec, args, Some(caller.connection_id));
    if ends { Next::Close } else { Next::Continue }
}

/// Runs a `CONFIG SET` that has these `letters` for `notify-keyspace-events`, which is a write.
fn set_events(
    caller: &mut commands::Caller<'_>,
    args: &[&[u8]],
    letters: &[u8],
    shared: &mut Shared,
    now: Time,
) -> Result<(), Error> {
    config::set(&args[2..], caller.client.is_standalone, shared)?;
    submit(caller, &SET_EVENTS, &[SET_EVENTS.name.as_bytes(), letters], shared, now)?;
    // A `CONFIG GET` behind it would not wait by itself.
    caller.client.must_drain = true;
    Ok(())
}

/// Holds a client back until this member has applied all that was committed before now. Returns whether it does.
fn catch_up(caller: &mut commands::Caller<'_>, shared: &mut Shared, now: Time) -> bool {
    caller.client.command = CATCH_UP.number;
    let is_waiting = submit_with(caller, &CATCH_UP, &[b"exists", b""], Interest::default(), shared, now).is_ok();
    (caller.client.must_drain, caller.client.is_catching_up) = (is_waiting, is_waiting);
    is_waiting
}

/// Runs `EXEC`: submits the transaction's queued commands to the Raft layer as a single request.
fn exec(caller: &mut commands::Caller<'_>, shared: &mut Shared, now: Time) -> Result<(), Error> {
    let mut transaction = transactions::end(caller.client)?;
    let shown = shared.connections.monitors.are_present().then(|| monitor::queued_lines(caller, &transaction));
    // The transaction may change the tracking between two reads. In doubt, a read is tracked.
    let was_tracked = tracking::interest(caller.client, shared).tracks_reads;
    transaction.answer_own_commands(caller, shared, now);
    let may_be_tracked = was_tracked || caller.client.has_changed_tracking;
    tracking::update_member(caller, shared);
    let mut interest = tracking::interest(caller.client, shared);
    interest.tracks_reads |= may_be_tracked && interest.is_of_tracker;
    let watches = std::mem::take(&mut caller.client.watches);
    let request = transaction.request(&watches);
    let submitted = request.and_then(|(spec, args)| match transaction.count() {
        0 if watches.is_empty() => {
            caller.reply(|reply| reply.array(0));
            Ok(())
        }
        _ => submit_with(caller, spec, &args, interest, shared, now),
    });
    match submitted {
        Ok(()) => {
            let selected = Some(transaction.database());
            caller.client.next_database = selected.filter(|it| *it != caller.client.database);
            if let Some(lines) = shown {
                monitor::show_queued(caller, lines, shared);
            }
        }
        Err(_) => transactions::unwatch_for(caller.client, &watches, &mut shared.node.member, now),
    }
    submitted
}

/// Runs `WATCH`: records the watched keys in the log and in the client's state. If the client already watches all of
/// the keys, this only replies `OK`, and the earlier `WATCH` stays in force.
fn watch(
    caller: &mut commands::Caller<'_>,
    spec: &Spec,
    args: &[&[u8]],
    shared: &mut Shared,
    now: Time,
) -> Result<(), Error> {
    let has_new_keys = transactions::check_watch(caller.client, args, shared)?;
    if let Some(moved) = shared.member().redirect(spec, args).filter(|_| !caller.client.is_standalone) {
        return Err(moved);
    }
    if !has_new_keys {
        caller.reply(|reply| reply.ok());
        return Ok(());
    }
    let number = system::random::<u64>().to_le_bytes();
    let args = [args, &[&number[..]]].concat();
    submit(caller, &WATCH_WRITE, &args, shared, now)?;
    let client = &mut *caller.client;
    pack(&with_prefix(client.database, &args), &mut client.watches);
    Ok(())
}

const LOST_FILES: Error = Error::constant(
    "MISCONF files of this server's data directory were removed, so it stores nothing more; see its log",
);

/// Returns the error reply, such as `CLUSTERDOWN`, if the server must refuse this read or write right now.
pub fn refusal(client: &mut Client, spec: &Spec, args: &[&[u8]], shared: &Shared, now: Time) -> Option<Error> {
    let member = shared.member();
    let needs_leader = !client.is_standalone && (spec.kind == Kind::Write || !client.is_readonly);
    client.needs_leader |= needs_leader;
    client.redirected_since = match needs_leader && member.is_following() {
        true => client.redirected_since.or(Some(now)),
        false => None,
    };
    // Without commits, only a sole voter can serve reads that are up to date.
    let needs_commit =
        || spec.kind == Kind::Write || !client.is_readonly && !shared.consensus().members().is_sole_voter();
    let refusal = if shared.node.may_hold_last_copy() && needs_commit() {
        Some(LOST_FILES)
    } else if needs_leader && shared.node.is_down(now) {
        return Some(Error::CLUSTER_DOWN);
    } else if databases::is_forbidden_flush(spec, args, shared) {
        Some(Error::FLUSH_REFUSED)
    } else {
        databases::flush_refusal(client, spec, args)
    };
    let port = if client.is_standalone { Port::Standalone } else { Port::Listen };
    let refusal = refusal.or_else(|| member.refusal_at(port, spec, args));
    refusal.map(|error| match spec.command {
        Command::Exec => transactions::discarded(&error),
        _ => error,
    })
}

/// Submits a read or write to the Raft layer, which produces the reply.
///
/// # Errors
///
/// If the request cannot be run now.
fn submit(
    caller: &mut commands::Caller<'_>,
    spec: &'static Spec,
    args: &[&[u8]],
    shared: &mut Shared,
    now: Time,
) -> Result<(), Error> {
    submit_with(caller, spec, args, tracking::interest(caller.client, shared), shared, now)
}

fn submit_with(
    caller: &mut commands::Caller<'_>,
    spec: &'static Spec,
    args: &[&[u8]],
    interest: Interest,
    shared: &mut Shared,
    now: Time,
) -> Result<(), Error> {
    let client = &mut *caller.client;
    if let Some(error) = refusal(client, spec, args, shared, now) {
        return Err(error);
    }
    let returns_values = spec.returns_values(args);
    let addressed;
    let args = match client.database {
        0 => args,
        database => {
            addressed = with_prefix(database, args);
            &addressed
        }
    };
    let is_write = spec.kind == Kind::Write;
    let keyspace = shared.keyspace();
    let has_long_reply = match is_write {
        true => returns_values,
        false => !reads_at_once(client, shared.member()),
    };
    let reply_bytes = match has_long_reply {
        true => keyspace.reply_bytes(spec, args).max(client.longest_write()),
        false => 0,
    };
    let value_bytes = match is_write {
        true => keyspace.value_bytes(spec, args),
        false => 0,
    };
    let request_bytes = args.iter().map(|arg| arg.len()).sum();
    let blocking_bytes = member::may_wait(spec, args).then_some(request_bytes);
    let pending = PendingRequest { blocking_bytes, at: now, is_write, reply_bytes };
    client.add_pending(pending, value_bytes.max(request_bytes));
    client.must_drain = client.is_standalone && !is_write && spec.command != Command::Script && spec.is_costly(args);
    let request = member::Request {
        connection: member::ConnectionId(caller.connection_id),
        protocol: client.protocol,
        is_readonly: client.is_readonly,
        spec,
        arrived_at: now,
    };
    shared.node.member.submit_with(request, interest, args);
    Ok(())
}

/// Whether a read from this client can be answered immediately, without waiting for a leader lease or an earlier write.
fn reads_at_once(client: &Client, member: &Member) -> bool {
    let consensus = member.consensus();
    client.longest_write() == 0
        && consensus.lease_left().is_some()
        && member.stats().applied == consensus.log().commit_index()
}
