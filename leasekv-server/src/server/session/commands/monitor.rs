//! `MONITOR`: shows the requests of this member's clients as they arrive, and the calls of scripts that run here.
//!
//! The commands of a transaction must be shown only if it runs, and that is known only when `EXEC` is answered. So the
//! transaction's lines are held in a queue until then. Later lines join that queue, to keep the order of arrival. The
//! reply to `EXEC` decides whether the transaction's lines are sent or dropped.
//!
//! One slow transaction must not stall all output. So later lines overtake it after [`MAX_HOLD`], or once the queue
//! exceeds [`MAX_HELD_BYTES`].
//!
//! Terms:
//!
//! - *Viewers* says which monitors may see a line. An operator's requests are shown only to operators, who are the
//!   clients of `--listen` that are not logged in as a user from `--users-file`.
//! - `dirty` is the event loop's list of connections to flush or close, by their index in the connection table.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::caller::Caller;
use super::channels::PushBudget;
use crate::member::Viewers;
use crate::redis::database::{parse_number, split_prefix};
use crate::redis::op::Op;
use crate::redis::statistics::is_secret;
use crate::redis::transaction::commands;
use crate::redis::{Error, Spec, look_up};
use crate::server::process::system::unix_time;
use crate::server::session::client::transaction::Transaction;
use crate::server::session::client::{Client, HasRun};
use crate::server::session::connections::mark_dirty;
use crate::server::session::monitors::Lines;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// The longest time for which an unanswered transaction delays later lines.
const MAX_HOLD: Duration = Duration::from_secs(1);
/// If the queued lines exceed this size, or a quarter of the clients' budget, unanswered transactions no longer delay later lines.
const MAX_HELD_BYTES: usize = 16 << 20;

/// Redis' reply to a monitor that reads or writes keys.
pub(crate) const KEY_ACCESS_FORBIDDEN: Error = Error::constant("ERR Replica can't interact with the keyspace");

/// Turns `MONITOR` mode on or off for the caller.
pub(super) fn switch(is_on: bool, caller: &mut Caller<'_>, shared: &mut Shared) {
    let ids = &mut shared.connections.monitors.ids;
    caller.client.is_monitor = is_on;
    match is_on {
        true => ids.insert(caller.connection_id),
        false => ids.remove(&caller.connection_id),
    };
}

/// Shows a request to the monitors, followed by any commands that scripts have called in the meantime.
pub(crate) fn show_request(caller: &mut Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &mut Shared) {
    if let Some(text) = line(caller.client.database, caller.from, spec, args, shared) {
        show_for_caller([text].into(), None, caller, shared);
    }
    show_script_calls(shared);
}

/// Encodes the lines for the commands of a transaction.
pub(crate) fn transaction_lines(caller: &Caller<'_>, transaction: &Transaction, shared: &Shared) -> Vec<Vec<u8>> {
    let Ok((_, request)) = transaction.request(&[]) else { return Vec::new() };
    let (mut database, mut lines) = (caller.client.database, Vec::new());
    for (_, args) in commands(&request) {
        let args = split_prefix(&args).1;
        if let Ok(spec) = look_up(args) {
            if spec.op == Op::Select {
                database = parse_number(args[1]).unwrap_or(database);
            }
            lines.extend(line(database, caller.from, spec, args, shared));
        }
    }
    lines
}

/// Shows the lines of the transaction that the caller has just submitted, once it has run.
pub(crate) fn show_transaction(caller: &mut Caller<'_>, lines: Vec<Vec<u8>>, shared: &mut Shared) {
    if !lines.is_empty() {
        let transaction = (caller.client.observe_transaction(), shared.node.now());
        show_for_caller(lines.into(), Some(transaction), caller, shared);
    }
}

/// Shows lines for the caller's own request. If the caller is a monitor, it gets them directly, because its connection
/// is not in `shared.connections` while it is being served.
fn show_for_caller(
    texts: SmallVec<Vec<u8>, 1>,
    transaction: Option<(HasRun, Time)>,
    caller: &mut Caller<'_>,
    shared: &mut Shared,
) {
    if caller.client.is_monitor {
        caller.reply(|reply| reply.encoded(&texts.concat()));
    }
    let (viewers, sender) = (caller.client.viewers(), Some(caller.connection_id));
    show(Lines { texts, viewers, sender, transaction }, shared);
}

/// Shows the commands that scripts have called since the last call of this function.
fn show_script_calls(shared: &mut Shared) {
    for (viewers, calls) in shared.node.member.take_calls() {
        for (spec, args) in calls.iter() {
            let (database, args) = split_prefix(&args);
            if let Some(text) = line(database, "lua", spec, args, shared) {
                show(Lines { texts: [text].into(), viewers, sender: None, transaction: None }, shared);
            }
        }
    }
}

/// Sends lines to the monitors, or queues them if they belong to a transaction or earlier lines are still queued.
fn show(lines: Lines, shared: &mut Shared) {
    let monitors = &mut shared.connections.monitors;
    if monitors.held.is_empty() && lines.transaction.is_none() {
        send(&lines, shared);
    } else {
        monitors.held_bytes += lines.bytes();
        monitors.held.push_back(lines);
    }
}

/// Sends the held lines that need not wait any longer, and drops those of transactions that have not run.
fn release(shared: &mut Shared) {
    let (mut unanswered, max_bytes) = (Vec::new(), MAX_HELD_BYTES.min(shared.budget.bytes / 4));
    while let Some(lines) = shared.connections.monitors.held.pop_front() {
        let monitors = &mut shared.connections.monitors;
        let is_shown = match &lines.transaction {
            None => true,
            Some((has_run, since)) => match has_run.get() {
                Some(has_run) => *has_run,
                // The client has disconnected, so the outcome will never be known. Show the transaction, because it may
                // still run.
                None if Arc::strong_count(has_run) == 1 => true,
                None => {
                    let holds_up = shared.node.now().since(*since) < MAX_HOLD && monitors.held_bytes <= max_bytes;
                    unanswered.push(lines);
                    if holds_up {
                        break;
                    }
                    continue;
                }
            },
        };
        monitors.held_bytes -= lines.bytes();
        if is_shown {
            send(&lines, shared);
        }
    }
    for lines in unanswered.into_iter().rev() {
        shared.connections.monitors.held.push_front(lines);
    }
}

/// Writes lines to the monitors that may see them. Skips the client that sent the request, and the connection that is
/// being served.
fn send(lines: &Lines, shared: &mut Shared) {
    let mut budget = PushBudget::new(shared);
    let mut monitors = std::mem::take(&mut shared.connections.monitors);
    budget.slow = monitors.slow;
    let receivers = monitors.ids.iter().filter(|id| Some(**id) != lines.sender);
    for (id, text) in receivers.flat_map(|id| lines.texts.iter().map(move |text| (id, text))) {
        if let Some(connection) = shared.connections.by_id(*id)
            && (lines.viewers == Viewers::All || connection.client().is_some_and(Client::is_operator))
        {
            budget.deliver(connection, |client, output| client.push_message(output, |reply| reply.encoded(text)));
            // The next request gets a new budget, long before the end of the turn measures this connection.
            shared.connections.measure(*id);
        }
    }
    monitors.slow = budget.slow;
    shared.connections.monitors = monitors;
}

/// Called at the end of each iteration of the event loop. Sends the lines that are due, and adds the monitors that have
/// new lines to `dirty`. Returns the indices of the connections that must be closed.
pub(crate) fn end_turn(shared: &mut Shared, dirty: &mut Vec<usize>) -> BTreeSet<usize> {
    show_script_calls(shared);
    release(shared);
    let mut monitors = std::mem::take(&mut shared.connections.monitors);
    for id in &monitors.ids {
        if let Some(connection) = shared.connections.by_id(*id).filter(|monitor| {
            !monitor.output.is_empty() || monitor.client().is_some_and(|client| client.sent_early > 0)
        }) {
            mark_dirty(connection, dirty);
        }
    }
    let slow = std::mem::take(&mut monitors.slow);
    shared.connections.monitors = monitors;
    slow
}

/// Encodes the line for a command. As in Redis, administrative commands have none. If the process lacks the memory for
/// the arguments, the line has only their size.
fn line(database: usize, from: impl Display, spec: &Spec, args: &[&[u8]], shared: &Shared) -> Option<Vec<u8>> {
    if spec.properties.is_admin {
        return None;
    }
    let now = unix_time();
    let mut line = format!("+{}.{:06} [{database} {from}]", now.as_secs(), now.subsec_micros()).into_bytes();
    let bytes: usize = args.iter().map(|arg| arg.len()).sum();
    // Escaping makes up to four bytes of one. The line is copied when it grows, and again for each monitor.
    let needed = 4 * bytes * (2 + shared.connections.monitors.ids.len());
    let is_too_long = needed > shared.budget.for_replies(shared.connections.buffer_usage);
    let summary = is_too_long.then(|| format!("({} bytes)", bytes - args[0].len()));
    let shortened = summary.as_ref().map(|summary| [args[0], summary.as_bytes()]);
    let args = shortened.as_ref().map_or(args, |it| &it[..]);
    for (at, arg) in args.iter().enumerate() {
        line.extend_from_slice(b" \"");
        escape(if is_secret(spec, args, at) { b"(redacted)" } else { arg }, &mut line);
        line.push(b'"');
    }
    line.extend_from_slice(b"\r\n");
    Some(line)
}

fn escape(word: &[u8], to: &mut Vec<u8>) {
    for &byte in word {
        match byte {
            0x07 => to.extend_from_slice(b"\\a"),
            0x08 => to.extend_from_slice(b"\\b"),
            b'\'' => to.push(byte),
            _ => to.extend(byte.escape_ascii()),
        }
    }
}
