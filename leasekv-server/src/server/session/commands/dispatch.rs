//! Routes an admitted request: queues it in the client's transaction, submits it to the member, or answers it directly.

use super::caller::Caller;
use super::submitting::submit;
use super::{answering, auditing, config, exec, monitor, scripts, transactions};
use crate::redis::op::Op;
use crate::redis::transaction::{SCRIPT_READ, SET_EVENTS};
use crate::redis::{Error, Kind, Spec};
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// Runs a request, and returns whether the connection must be closed after the reply. `sent` is the request as the
/// client sent it, and `args` is the request to run, which may have been rewritten, for example from `EVALSHA` to
/// `EVAL`.
pub(crate) fn run(
    caller: &mut Caller<'_>,
    spec: &'static Spec,
    args: &[&[u8]],
    sent: &[&[u8]],
    shared: &mut Shared,
    now: Time,
) -> bool {
    auditing::note_request(caller, spec, args, shared);
    if transactions::is_queued(caller.client, spec) {
        match transactions::queue(caller.client, spec, args, shared, now) {
            Ok(()) => caller.reply(|reply| reply.simple("QUEUED")),
            Err(error) => {
                if caller.client.reply_mode.is_silent() {
                    caller.client.close_for_unseen_refusal(error.to_string().as_bytes());
                }
                reject(caller, args, &error, shared);
            }
        }
        if scripts::was_rewritten_to_eval(args, sent) {
            caller.client.transaction.iter_mut().for_each(|transaction| transaction.note_rewritten_to_eval());
        }
        return false;
    }
    let (waiting_before, mut must_close) = (caller.client.waiting(), false);
    let submitted = match (spec.kind, spec.op) {
        (Kind::Read | Kind::Write, _) => submit(caller, spec, args, shared, now),
        (_, Op::Exec) => exec::run(caller, shared, now),
        (_, Op::Watch) => transactions::watch(caller, spec, args, shared, now),
        _ if scripts::is_for_member(spec, caller, shared) => submit(caller, &SCRIPT_READ, args, shared, now),
        _ => match config::new_event_setting(spec, args) {
            Some(letters) => set_events(caller, args, letters, shared, now),
            None => {
                must_close = run_server_command(caller, spec, args, shared, now);
                Ok(())
            }
        },
    };
    if let Err(error) = submitted {
        caller.reply(|reply| reply.error(&error));
    }
    if shared.connections.monitors.are_present() {
        monitor::show_request(caller, spec, sent, shared);
    }
    // If the request was answered here, count its reply now. A submitted request is counted when its reply arrives.
    if caller.client.waiting() == waiting_before {
        shared.statistics().note_reply(spec.number, &std::mem::take(&mut caller.client.error));
    }
    must_close
}

/// Replies with an error to a request that was refused before it ran, and counts it as rejected.
pub(crate) fn reject(caller: &mut Caller<'_>, args: &[&[u8]], error: &Error, shared: &Shared) {
    caller.reply(|reply| reply.error(error));
    caller.client.error = Vec::new();
    shared.statistics().note_rejected(args, error.text());
}

/// Runs a command that the server answers itself. Returns whether the connection must be closed after the reply.
fn run_server_command(caller: &mut Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &mut Shared, now: Time) -> bool {
    let timer = shared.statistics().start(spec);
    let must_close =
        answering::run(Caller { client: caller.client, output: caller.output, ..*caller }, spec, args, shared, now);
    shared.statistics().stop(timer, spec, args, Some(caller.connection_id));
    must_close
}

/// Runs a `CONFIG SET` that sets `notify-keyspace-events` to `letters`. That setting is replicated, so it is submitted
/// as a write.
fn set_events(
    caller: &mut Caller<'_>,
    args: &[&[u8]],
    letters: &[u8],
    shared: &mut Shared,
    now: Time,
) -> Result<(), Error> {
    config::set(&args[2..], caller.client.is_standalone, shared)?;
    submit(caller, &SET_EVENTS, &[SET_EVENTS.name.as_bytes(), letters], shared, now)
}
