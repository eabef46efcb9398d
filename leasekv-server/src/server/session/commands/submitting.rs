//! Passes reads and writes to the member, which produces their replies.
//!
//! A request is first checked against the server's state, and may be refused with an error such as `CLUSTERDOWN`.
//! Otherwise it joins the client's queue of unanswered requests, with an estimate of its reply's size. That estimate
//! counts towards `--max-buffers` until the reply exists, so that a pipeline of short requests with long replies is
//! slowed down before it exhausts the memory.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A request's *interest* says what the member must record for `CLIENT TRACKING` and `MONITOR` while it runs the
//!   request.

use super::caller::Caller;
use super::{sizes, tracking};
use crate::member;
use crate::member::peers::split_brain::STOPPED_REPLY;
use crate::member::tracking::Interest;
use crate::redis::channels::ChannelKind;
use crate::redis::database::{split_prefix, with_prefix};
use crate::redis::keyspace::Estimate;
use crate::redis::op::Op;
use crate::redis::transaction::CATCH_UP;
use crate::redis::{Class, Error, Kind, Spec};
use crate::server::session::client::transaction::discarded;
use crate::server::session::client::{Client, PendingRequest};
use crate::server::session::client_budget::waiter_bytes;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// The dummy read that [`catch_up`] submits.
const CATCH_UP_ARGS: &[&[u8]] = &[b"exists", b""];

const LOST_FILES: Error = Error::constant(
    "MISCONF files of this server's data directory were removed, so it stores nothing more; see its log",
);

/// The reply of a server that has stopped serving, because its data may be wrong.
const STOPPED: Error = Error::constant(STOPPED_REPLY);

/// Returns the error reply, such as `CLUSTERDOWN`, if the server must refuse this read or write right now. Also records
/// in `client` whether the request needs the leader and is being redirected.
pub(crate) fn refusal(client: &mut Client, spec: &Spec, args: &[&[u8]], shared: &Shared, now: Time) -> Option<Error> {
    let needs_leader = client.needs_leader_for(spec);
    client.needs_leader |= needs_leader;
    let is_redirected = needs_leader && shared.member().is_following();
    client.is_redirected_again = is_redirected && client.redirected_since.is_some();
    client.redirected_since = is_redirected.then(|| client.redirected_since.unwrap_or(now));
    current_refusal(client, spec, args, shared, now)
}

/// Like [`refusal`], but does not update the client's state.
fn current_refusal(client: &Client, spec: &Spec, args: &[&[u8]], shared: &Shared, now: Time) -> Option<Error> {
    let member = shared.member();
    // `may_hold_last_copy` means that files were removed from this member's data directory, and that the other members
    // cannot commit without this one. Such a member stores no more entries, so it refuses writes. It may fall behind,
    // so it also refuses reads that must be up to date. A sole voter cannot fall behind, so it still answers reads.
    let needs_commit = || spec.kind == Kind::Write || !client.is_readonly && !member.is_sole_voter();
    let refusal = if shared.node.may_hold_last_copy() && needs_commit() {
        Some(LOST_FILES)
    } else if shared.node.is_stopped() {
        return Some(if client.needs_leader_for(spec) || member.is_leader() { STOPPED } else { Error::LOADING });
    } else if client.needs_leader_for(spec) && shared.node.is_down(now) {
        return Some(Error::CLUSTER_DOWN);
    } else if member.keyspace().refuses_flushes() && spec.inner(args).0.is_flush() {
        // The leader refuses a script's flush when the script calls it.
        Some(Error::FLUSH_REFUSED)
    } else {
        member.refusal_at(client.port(), spec, args)
    };
    refusal.map(|error| match spec.op {
        Op::Exec => discarded(&error),
        _ => error,
    })
}

/// Submits a read or write to the Raft layer, which produces the reply.
///
/// # Errors
///
/// If the request cannot be run now.
pub(super) fn submit(
    caller: &mut Caller<'_>,
    spec: &'static Spec,
    args: &[&[u8]],
    shared: &mut Shared,
    now: Time,
) -> Result<(), Error> {
    sizes::check(spec, args)?;
    submit_with(caller, spec, args, tracking::interest(caller.client, shared), shared, now)
}

/// Like [`submit`], but takes the `interest` as an argument, and does not check the sizes of values.
pub(super) fn submit_with(
    caller: &mut Caller<'_>,
    spec: &'static Spec,
    args: &[&[u8]],
    interest: Interest,
    shared: &mut Shared,
    now: Time,
) -> Result<(), Error> {
    if let Some(error) = refusal(caller.client, spec, args, shared, now) {
        return Err(error);
    }
    enqueue_and_submit(caller, spec, args, interest, shared, now);
    Ok(())
}

/// Whether the member would accept the read of [`catch_up`] now.
pub(crate) fn can_catch_up(client: &Client, shared: &Shared, now: Time) -> bool {
    current_refusal(client, &CATCH_UP, CATCH_UP_ARGS, shared, now).is_none()
}

/// Submits a catch-up read: a dummy read that serves as a barrier, and whose reply is dropped. Once it is answered,
/// this member has applied every entry that was committed when the read was submitted.
pub(crate) fn catch_up(caller: &mut Caller<'_>, shared: &mut Shared, now: Time) {
    (caller.client.command, caller.client.is_catching_up) = (CATCH_UP.number, true);
    enqueue_and_submit(caller, &CATCH_UP, CATCH_UP_ARGS, Interest::default(), shared, now);
}

/// Adds a request to the client's unanswered requests, and submits it to the member.
fn enqueue_and_submit(
    caller: &mut Caller<'_>,
    spec: &'static Spec,
    args: &[&[u8]],
    interest: Interest,
    shared: &mut Shared,
    now: Time,
) {
    let client = &mut *caller.client;
    let returns_values = spec.returns_values(args);
    let prefixed;
    let args = match client.database {
        0 => args,
        database => {
            prefixed = with_prefix(database, args);
            &prefixed
        }
    };
    let is_write = spec.kind == Kind::Write;
    let keyspace = shared.keyspace();
    // A read that the member answers at once needs no estimate, because the actual size of its reply is counted right
    // away. A read behind unanswered writes may return one of their values, so its estimate is at least the size of the
    // longest write.
    let needs_estimate = match is_write {
        true => returns_values,
        false => client.longest_write() > 0 || !shared.member().can_read_now(),
    };
    let Estimate { reply_bytes, value_bytes, has_script } = match spec.op {
        Op::Exec if is_write => keyspace.estimate_transaction(split_prefix(args).1),
        _ => Estimate {
            reply_bytes: if needs_estimate { keyspace.reply_bytes(spec, args) } else { 0 },
            value_bytes: if is_write { keyspace.value_bytes(spec, args) } else { 0 },
            has_script: spec.has_script(args),
        },
    };
    let reply_bytes = if needs_estimate { reply_bytes.max(client.longest_write()) } else { 0 };
    let request_bytes = args.iter().map(|arg| arg.len()).sum();
    let blocking_bytes = member::may_wait(spec, args).then_some(request_bytes);
    let pending = PendingRequest { blocking_bytes, at: now, is_write, reply_bytes };
    client.add_pending(pending, value_bytes.max(request_bytes));
    if blocking_bytes.is_some() {
        let args = split_prefix(args).1;
        client.note_blocking(args, waiter_bytes(spec, args));
    }
    let request = member::Request {
        connection: member::ConnectionId(caller.connection_id),
        protocol: client.protocol,
        is_readonly: client.is_readonly,
        spec,
        arrived_at: now,
    };
    let requester = has_script.then(|| client.requester(caller.from));
    let (class, work) =
        shared.node.member.submit_with(request, interest, requester, !client.reply_mode.is_silent(), args);
    client.note_work(work);
    // After a change of `notify-keyspace-events`, hold later requests until the change is applied. Otherwise a
    // pipelined `CONFIG GET`, which the server answers at once, would return the old value.
    client.must_drain = spec.op == Op::SetEvents;
    if client.is_standalone && class == Class::ExpensiveRead && shared.member().has_waiting(request.connection) {
        client.note_expensive_read();
    }
    // Counting costs as much as matching the patterns, and only a pipeline must be slowed down. So its second request
    // also counts for the first.
    if let (Op::Publish | Op::Spublish, [.., channel, _], waiting @ 2..) = (spec.op, args, client.waiting()) {
        let receivers = shared.keyspace().channels().receivers_anywhere(ChannelKind::named_by(spec.op), channel);
        client.note_deliveries(if waiting == 2 { 2 * receivers } else { receivers });
    }
}
