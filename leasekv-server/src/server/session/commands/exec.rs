//! `EXEC`: turns a client's queued commands into a single request, and submits it to the member.
//!
//! The keyspace cannot run *server commands*, which are about the server or the connection, such as `INFO`. So they run
//! here first, and each is replaced in the transaction by its finished reply, in the internal form `ECHO "" reply`. The
//! keyspace copies that reply to the right position in the result of `EXEC`.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - To *pack* a command is to encode it as the Raft log stores it.
//! - *Tracking* is Redis' client-side caching (`CLIENT TRACKING`).

use std::mem::take;

use super::caller::Caller;
use super::submitting::submit_with;
use super::{answering, config, monitor, scripts, tracking, transactions};
use crate::redis::database::split_prefix;
use crate::redis::op::Op;
use crate::redis::transaction::SET_EVENTS;
use crate::redis::{Args, Error, look_up, pack};
use crate::server::process::stream::Output;
use crate::server::session::client::transaction::Transaction;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// Submits the transaction's queued commands to the Raft layer as a single request.
pub(super) fn run(caller: &mut Caller<'_>, shared: &mut Shared, now: Time) -> Result<(), Error> {
    let mut transaction = transactions::end(caller.client)?;
    transaction.apply_new_rights(caller, shared);
    let shown =
        shared.connections.monitors.are_present().then(|| monitor::transaction_lines(caller, &transaction, shared));
    // A `CLIENT TRACKING` or `CLIENT CACHING` inside the transaction may change tracking between two reads, but the
    // whole request has only one setting. Track all reads if any might need it: an extra invalidation is harmless,
    // while a missing one leaves a stale cache.
    let was_tracked = tracking::interest(caller.client, shared).tracks_reads;
    transaction.answer_own_commands(caller, shared, now);
    let may_be_tracked = was_tracked || caller.client.has_changed_tracking;
    tracking::update_member(caller, shared);
    let mut interest = tracking::interest(caller.client, shared);
    interest.tracks_reads |= may_be_tracked && interest.has_tracking_on;
    let watches = caller.client.take_watches();
    let short = transaction.short_request(shared.keyspace()).filter(|_| watches.is_empty());
    let request = short.map_or_else(|| transaction.request(&watches), Ok);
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
            caller.client.next_database = selected.filter(|database| *database != caller.client.database);
            if let Some(lines) = shown {
                monitor::show_transaction(caller, lines, shared);
            }
        }
        Err(_) => transactions::unwatch_for(caller.client, &watches, &mut shared.node.member, now),
    }
    submitted
}

impl Transaction {
    /// If the user's permissions have changed since `MULTI`, replaces each command that is no longer allowed by an
    /// error reply. As in Redis, the other commands still run.
    fn apply_new_rights(&mut self, caller: &Caller<'_>, shared: &Shared) {
        let Some(user) = caller.client.user().filter(|_| self.has_new_rights) else {
            return;
        };
        let (rewritten_positions, mut number, mut must_abort) = (take(&mut self.rewritten_positions), 0, false);
        self.replace_commands(|args, packed| {
            let mut sent = Args::from(split_prefix(args).1);
            number += 1;
            if rewritten_positions.binary_search(&number).is_ok() {
                scripts::restore_name(&mut sent);
            }
            let spec = look_up(&sent).ok()?;
            let denial = user.rights.check(spec, &sent).err()?;
            shared.statistics().audit().note_denial(caller.label(), spec.name, denial);
            // If `SELECT` is denied, the later commands would use the wrong database.
            must_abort |= spec.op == Op::Select;
            pack(&[b"echo", b"", format!("-{}\r\n", denial.error_at_exec(&user.rights)).as_bytes()], packed);
            Some(false)
        });
        if must_abort {
            self.abort();
        }
    }

    /// Runs the queued commands about the server and the connection, and replaces each one by its reply. A `CONFIG SET`
    /// of `notify-keyspace-events` is replaced by a write instead, because that setting is replicated.
    pub(crate) fn answer_own_commands(&mut self, caller: &mut Caller<'_>, shared: &Shared, now: Time) {
        self.replace_server_commands(|spec, args, packed| {
            let mut output = Output::with_idle_capacity(0);
            let (connection_id, from, since) = (caller.connection_id, caller.from, caller.since);
            let mut event_setting = config::new_event_setting(spec, args);
            let timer = shared.statistics().start(spec);
            caller.client.out_of_turn(|client| {
                let output = &mut output;
                let mut inner = Caller { connection_id, from, since, client, output };
                if let Err(error) = answering::answer(&mut inner, spec, args, shared, now) {
                    inner.reply(|reply| reply.error(&error));
                    event_setting = None;
                }
            });
            shared.statistics().stop(timer, spec, args, None);
            shared.statistics().note_reply(spec.number, &take(&mut caller.client.error));
            match event_setting {
                Some(letters) => pack(&[SET_EVENTS.name.as_bytes(), letters], packed),
                None => pack(&[b"echo", b"", output.buffer_mut()], packed),
            }
            event_setting.is_some()
        });
    }
}
