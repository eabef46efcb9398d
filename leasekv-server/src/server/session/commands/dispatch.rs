//! Queues a request in a transaction, submits it to the member, or answers it.

use super::caller::Caller;
use super::submitting::submit;
use super::{answering, channels, config, exec, monitor, scripts, standalone, transactions};
use crate::redis::table::Tag;
use crate::redis::transaction::{SCRIPT_READ, SET_EVENTS};
use crate::redis::{self, Command, Error, Kind, Spec};
use crate::server::session::client::Client;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// What follows from a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Continue,
    /// The connection ends after the reply.
    Close,
    /// It was not run, and must be read again when the earlier requests are answered.
    Repeat,
}

/// Runs `args`, which is the request that the client has `sent`, or a replacement.
pub(crate) fn request(mut caller: Caller<'_>, args: &[&[u8]], sent: &[&[u8]], shared: &mut Shared, now: Time) -> Next {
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
        (_, Command::Exec) => exec::run(&mut caller, shared, now),
        (_, Command::Watch) => transactions::watch(&mut caller, spec, args, shared, now),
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
fn reject(caller: &mut Caller<'_>, args: &[&[u8]], error: &Error, shared: &Shared) -> Next {
    caller.reply(|reply| reply.error(error));
    caller.client.error = Vec::new();
    shared.statistics().note_rejected(args, error.text());
    Next::Continue
}

/// Runs a command that the server answers itself.
fn run_own(caller: &mut Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &mut Shared, now: Time) -> Next {
    let timer = shared.statistics().start(spec);
    let ends =
        answering::run(Caller { client: caller.client, output: caller.output, ..*caller }, spec, args, shared, now);
    shared.statistics().stop(timer, spec, args, Some(caller.connection_id));
    if ends { Next::Close } else { Next::Continue }
}

/// Runs a `CONFIG SET` that has these `letters` for `notify-keyspace-events`, which is a write.
fn set_events(
    caller: &mut Caller<'_>,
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
