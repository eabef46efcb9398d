//! `MONITOR`: shows the requests of this member's clients as they arrive, and the calls of scripts that run here.

use std::collections::BTreeSet;
use std::fmt::Display;

use super::Caller;
use super::channels::Allowance;
use crate::member::Port;
use crate::redis::database::{parse_number, split_prefix};
use crate::redis::statistics::is_secret;
use crate::redis::transaction::commands;
use crate::redis::{Command, Error, Spec, look_up};
use crate::server::process::system::unix_time;
use crate::server::session::Shared;
use crate::server::session::connections::{Remote, mark_dirty};

/// Redis' reply to a monitor that reads or writes keys.
pub(crate) const NO_KEYS: Error = Error::constant("ERR Replica can't interact with the keyspace");

#[derive(Debug, Default)]
pub(crate) struct Monitors {
    /// The IDs of their connections.
    ids: BTreeSet<u64>,
    /// The indices of those that are to be closed, because they have missed a line.
    slow: BTreeSet<usize>,
}

impl Monitors {
    #[inline]
    pub(crate) fn are_present(&self) -> bool {
        !self.ids.is_empty()
    }

    pub(crate) fn remove(&mut self, id: u64, index: usize) {
        self.ids.remove(&id);
        self.slow.remove(&index);
    }
}

/// Makes the caller a monitor, or an ordinary client.
pub(super) fn switch(is_on: bool, caller: &mut Caller<'_>, shared: &mut Shared) {
    let ids = &mut shared.connections.monitors.ids;
    caller.client.is_monitor = is_on;
    match is_on {
        true => ids.insert(caller.connection_id),
        false => ids.remove(&caller.connection_id),
    };
}

/// Shows a request that the server has taken.
pub(crate) fn show_request(caller: &mut Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &mut Shared) {
    show_own(caller.client.database, caller, spec, args, shared);
    show_calls(shared);
}

/// Shows the commands in the [request](crate::redis::transaction) of a transaction.
pub(crate) fn show_queued(caller: &mut Caller<'_>, request: &[&[u8]], shared: &mut Shared) {
    let mut database = caller.client.database;
    for (_, args) in commands(request) {
        let args = split_prefix(&args).1;
        if let Ok(spec) = look_up(args) {
            if spec.command == Command::Select {
                database = parse_number(args[1]).unwrap_or(database);
            }
            show_own(database, caller, spec, args, shared);
        }
    }
}

fn show_own(database: usize, caller: &mut Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &mut Shared) {
    if let Some(line) = line(database, caller.from, spec, args) {
        if caller.client.is_monitor {
            caller.reply(|reply| reply.encoded(&line));
        }
        send(&line, caller.client.is_standalone, shared);
    }
}

fn show_calls(shared: &mut Shared) {
    for (port, calls) in shared.node.member.take_calls() {
        for (spec, args) in calls.iter() {
            let (database, args) = split_prefix(&args);
            line(database, "lua", spec, args).inspect(|line| send(line, port == Port::Standalone, shared));
        }
    }
}

/// Writes a line to the monitors that may see it, except to the connection that is being served.
fn send(line: &[u8], is_of_standalone: bool, shared: &mut Shared) {
    let mut allowance = Allowance::new(&shared.connections, &shared.settings);
    let mut monitors = std::mem::take(&mut shared.connections.monitors);
    allowance.slow = monitors.slow;
    for id in &monitors.ids {
        // The line itself does not count, because escaping can make a single one longer than the limit.
        if let Some(connection) = shared.connections.by_id(*id).filter(|it| is_of_standalone || !it.is_standalone)
            && allowance.admits(connection, || 0)
            && let Remote::Client(client) = &mut connection.remote
        {
            client.push_message(&mut connection.output, |reply| reply.encoded(line));
        }
    }
    monitors.slow = allowance.slow;
    shared.connections.monitors = monitors;
}

/// Adds the monitors that have new lines to `dirty`. Returns the indices of the connections that must be closed.
pub(crate) fn end_turn(shared: &mut Shared, dirty: &mut Vec<usize>) -> BTreeSet<usize> {
    show_calls(shared);
    let mut monitors = std::mem::take(&mut shared.connections.monitors);
    for id in &monitors.ids {
        if let Some(connection) = shared.connections.by_id(*id).filter(|it| !it.output.is_empty()) {
            mark_dirty(connection, dirty);
        }
    }
    let slow = std::mem::take(&mut monitors.slow);
    shared.connections.monitors = monitors;
    slow
}

/// Encodes the line for a command. As in Redis, administrative commands have none.
fn line(database: usize, from: impl Display, spec: &Spec, args: &[&[u8]]) -> Option<Vec<u8>> {
    if spec.properties.is_admin {
        return None;
    }
    let now = unix_time();
    let mut line = format!("+{}.{:06} [{database} {from}]", now.as_secs(), now.subsec_micros()).into_bytes();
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
