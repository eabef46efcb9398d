//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`. The commands between `MULTI` and `EXEC` are queued here. `EXEC`
//! submits them as a single [request](crate::redis::transaction), together with the watched keys.
//!
//! As in Redis, the reply to a command that cannot be queued is an error, and then `EXEC` runs nothing.
//!
//! Watches are part of the replicated state, because every member must reach the same decision on whether a transaction
//! runs. So `WATCH` is a write, which stores its keys under a random ID. `EXEC` repeats the client's `WATCH` requests
//! with their IDs, and the keyspace checks that those watches are still intact.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use super::caller::Caller;
use super::{channels, submitting};
use crate::member::{self, Member};
use crate::redis::database::{parse_number, with_prefix};
use crate::redis::op::Op;
use crate::redis::transaction::{EXEC_WRITES, WATCH_WRITE};
use crate::redis::{Error, Kind, Protocol, Spec, pack};
use crate::server::process::system;
use crate::server::session::client::Client;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

pub(crate) use crate::server::session::client::transaction::{Transaction, discarded};

/// The maximum total length of one client's watched keys, in bytes. They are sent in the same Raft message as the
/// client's transaction.
const MAX_WATCHED_BYTES: usize = 1 << 20;
/// The maximum number of keys that one client may watch. It is half of the number of watched keys that a database
/// stores for all clients together.
const MAX_WATCHED_KEYS: usize = 32_768;

const NOT_ALLOWED: Error = Error::constant("ERR Command not allowed inside a transaction");
const NESTED: Error = Error::constant("ERR MULTI calls can not be nested");
const NO_WATCH_INSIDE: Error = Error::constant("ERR WATCH inside MULTI is not allowed");

fn runs_at_once(op: Op) -> bool {
    matches!(op, Op::Multi | Op::Exec | Op::Discard | Op::Watch | Op::Quit | Op::Reset)
}

/// Whether this command goes into the client's transaction.
pub(crate) fn is_queued(client: &Client, spec: &Spec) -> bool {
    client.transaction.is_some() && !runs_at_once(spec.op)
}

/// Runs `MULTI`.
///
/// # Errors
///
/// If a transaction has already begun. That transaction remains open.
pub(super) fn begin(client: &mut Client) -> Result<(), Error> {
    if client.transaction.is_some() {
        return Err(NESTED);
    }
    client.transaction = Some(Box::new(Transaction::new(client.database)));
    Ok(())
}

/// Runs `DISCARD`.
///
/// # Errors
///
/// If no transaction has begun.
pub(super) fn discard(client: &mut Client) -> Result<(), Error> {
    match client.transaction.take() {
        Some(_) => Ok(()),
        None => Err(Error::constant("ERR DISCARD without MULTI")),
    }
}

/// Ends a transaction for `EXEC`, and returns it.
///
/// # Errors
///
/// If no transaction has begun.
pub(crate) fn end(client: &mut Client) -> Result<Box<Transaction>, Error> {
    let transaction = client.transaction.take();
    transaction.ok_or(Error::constant("ERR EXEC without MULTI"))
}

/// Runs `WATCH`: records the watched keys in the log and in the client's state. If the client already watches all of
/// the keys, this only replies `OK`, and the earlier `WATCH` stays in force.
pub(super) fn watch(
    caller: &mut Caller<'_>,
    spec: &Spec,
    args: &[&[u8]],
    shared: &mut Shared,
    now: Time,
) -> Result<(), Error> {
    let has_new_keys = check_watch(caller.client, args)?;
    if let Some(moved) = shared.member().redirect(spec, args).filter(|_| !caller.client.is_standalone) {
        return Err(moved);
    }
    if !has_new_keys {
        caller.reply(|reply| reply.ok());
        return Ok(());
    }
    let watch_id = system::random::<u64>().to_le_bytes();
    let (keys, args) = (&args[1..], [args, &[&watch_id[..]]].concat());
    submitting::submit(caller, &WATCH_WRITE, &args, shared, now)?;
    let client = &mut *caller.client;
    pack(&with_prefix(client.database, &args), &mut client.watches);
    client.watched.0.extend(keys.iter().map(|key| (client.database, key.to_vec())));
    client.watched.1 += keys.len();
    Ok(())
}

/// Checks a `WATCH` request. Returns whether it has keys that the client does not watch yet.
///
/// # Errors
///
/// If a transaction has begun, or the client would watch too many keys.
pub(crate) fn check_watch(client: &Client, args: &[&[u8]]) -> Result<bool, Error> {
    if client.transaction.is_some() {
        return Err(NO_WATCH_INSIDE);
    }
    let ((watched, count), keys) = (&client.watched, &args[1..]);
    if keys.iter().all(|key| watched.contains(&(client.database, key.to_vec()))) {
        return Ok(false);
    }
    let bytes: usize = args.iter().map(|arg| arg.len() + 1).sum();
    match client.watches.len() + bytes > MAX_WATCHED_BYTES || count + keys.len() > MAX_WATCHED_KEYS {
        true => Err(Error::new(format!(
            "ERR a client can watch up to {MAX_WATCHED_KEYS} keys of {MAX_WATCHED_BYTES} bytes together until it sends EXEC \
             or UNWATCH (no option raises that)"
        ))),
        false => Ok(true),
    }
}

/// Removes a client's watches from the replicated state. There is no separate request for that. Instead, this submits a
/// transaction with these watches and no commands, because applying a transaction removes its watches.
pub(crate) fn unwatch(watches: &[u8], member: &mut Member, now: Time) {
    submit_unwatch(member::NOBODY_DIRECT, watches, member, now);
}

/// Like [`unwatch`], but for a client of the standalone port the request is forwarded to the leader, as that client's
/// own requests are.
pub(crate) fn unwatch_for(client: &Client, watches: &[u8], member: &mut Member, now: Time) {
    match client.is_standalone {
        true => submit_unwatch(member::forwarding::NOBODY, watches, member, now),
        false => unwatch(watches, member, now),
    }
}

/// Submits the empty transaction that removes `watches`. `connection` is a dummy ID, because no client waits for the
/// reply.
fn submit_unwatch(connection: member::ConnectionId, watches: &[u8], member: &mut Member, now: Time) {
    if watches.is_empty() {
        return;
    }
    let request = member::Request {
        connection,
        protocol: Protocol::Resp2,
        is_readonly: false,
        spec: &EXEC_WRITES,
        arrived_at: now,
    };
    member.submit(request, &[b"exec", b"", watches]);
}

/// Queues a command of a transaction.
///
/// # Errors
///
/// If the command is not allowed in a transaction, or if this member would refuse it now, for example because it is not
/// the leader. `EXEC` will then run nothing.
pub(crate) fn queue(client: &mut Client, spec: &Spec, args: &[&[u8]], shared: &Shared, now: Time) -> Result<(), Error> {
    let Some(mut transaction) = client.transaction.take() else {
        return Err(NOT_ALLOWED);
    };
    let queued = check(client, spec, args, shared, now).and_then(|()| {
        if spec.op == Op::Select {
            transaction.select(parse_number(args[1])?);
        }
        transaction.add(spec, args)
    });
    if queued.is_err() {
        transaction.abort();
    }
    client.transaction = Some(transaction);
    queued
}

/// Checks whether a command may be queued in a transaction.
fn check(client: &mut Client, spec: &Spec, args: &[&[u8]], shared: &Shared, now: Time) -> Result<(), Error> {
    if spec.kind == Kind::Connection {
        return match spec.op {
            // All commands of a transaction must run as the same user.
            Op::Auth if shared.connections.users.is_some() => Err(NOT_ALLOWED),
            // These commands change how replies are encoded, have no single reply, or act on the server or the cluster.
            Op::Hello | Op::Shutdown | Op::SentinelFailover | Op::LeasekvDump | Op::LeasekvMember => Err(NOT_ALLOWED),
            Op::Bgrewriteaof | Op::ClientReply | Op::Monitor => Err(NOT_ALLOWED),
            op if channels::changes_subscriptions(op) => Err(NOT_ALLOWED),
            // Most other commands, such as `INFO`, are run by the server at `EXEC`, and replaced by their replies.
            _ => Ok(()),
        };
    }
    let redirect = || shared.member().redirect(spec, args);
    let refusal = submitting::refusal(client, spec, args, shared, now);
    match refusal.or_else(|| client.needs_leader_for(spec).then(redirect)?) {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

/// Handles an invalid request: an unknown command, or a wrong number of arguments. Returns the error to reply with.
///
/// An invalid `EXEC` ends the transaction and all watches. Any other invalid request inside a transaction makes its
/// `EXEC` run nothing.
pub(crate) fn abort(client: &mut Client, name: &[u8], error: Error, member: &mut Member, now: Time) -> Error {
    if name.eq_ignore_ascii_case(b"exec") {
        client.transaction = None;
        let watches = client.take_watches();
        unwatch_for(client, &watches, member, now);
        return discarded(&error);
    }
    if let Some(transaction) = &mut client.transaction {
        transaction.abort();
    }
    error
}

/// Records that the command `name` was refused because the client has too many unread replies.
///
/// A transaction must not run with parts missing. So if the command was `WATCH` or `MULTI`, or was inside a
/// transaction, the next `EXEC` aborts.
pub(crate) fn note_refusal(client: &mut Client, name: &[u8]) {
    let ends = name.eq_ignore_ascii_case(b"exec") || name.eq_ignore_ascii_case(b"discard");
    match &mut client.transaction {
        Some(_) if ends => client.transaction = None,
        Some(transaction) => transaction.abort(),
        None if name.eq_ignore_ascii_case(b"multi") => {
            // Begin a transaction that is already aborted. The client may have pipelined commands after the refused
            // `MULTI`, and outside a transaction they would run one by one.
            client.transaction.insert(Box::new(Transaction::new(client.database))).abort();
        }
        None if name.eq_ignore_ascii_case(b"watch") => {
            // The keys of the refused `WATCH` could change unnoticed, so the next `EXEC` must abort. To force that, add
            // a watch (ID 0) that the keyspace does not have. `EXEC` treats a missing watch like a changed key.
            let mut unknown = Vec::new();
            pack(&[b"watch", b"", &[0; 8]], &mut unknown);
            if !client.watches.ends_with(&unknown) {
                client.watches.extend(unknown);
            }
        }
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::{Keyspace, Reply};
    use crate::server::session::client::transaction::ABORTED;

    #[test]
    fn the_commands_after_a_refused_multi_do_not_run() {
        let mut client = Client::new(true, Time::ZERO);
        note_refusal(&mut client, b"MULTI");
        let transaction = end(&mut client).expect("later commands are queued");
        assert_eq!(transaction.request(b"").err(), Some(ABORTED));
    }

    #[test]
    fn a_transaction_is_not_run_without_a_refused_request() {
        let mut client = Client::new(true, Time::ZERO);
        begin(&mut client).expect("the first one");
        note_refusal(&mut client, b"set");
        let transaction = end(&mut client).expect("it has begun");
        assert_eq!(transaction.request(b"").err(), Some(ABORTED));
        begin(&mut client).expect("the last one has ended");
        note_refusal(&mut client, b"Exec");
        assert!(client.transaction.is_none());

        for _ in 0..2 {
            note_refusal(&mut client, b"watch");
        }
        begin(&mut client).expect("the last one has ended");
        let transaction = end(&mut client).expect("it has begun");
        let request = transaction.request(&client.watches);
        let (spec, args) = request.expect("no command was refused");
        let mut reply = Vec::new();
        let mut to = Reply::new(Protocol::Resp2, &mut reply);
        Keyspace::new(0).write(spec, &args, &mut to);
        assert_eq!(reply, b"*-1\r\n");
    }
}
