//! The audit log of commands: records who sent a flush, or a command that changes settings, functions or members. The
//! line is written before the command runs, so failed attempts are logged too.

use super::caller::Caller;
use super::config;
use crate::redis::op::Op;
use crate::redis::script::Library;
use crate::redis::statistics::audit::{Topic, quoted};
use crate::redis::{Spec, look_up};
use crate::server::session::shared::Shared;

/// The maximum number of a request's arguments that are logged.
const MAX_SHOWN_WORDS: usize = 8;

/// Logs the request if it is an audited command. For `ONCE token command`, leasekv's at-most-once wrapper, this looks
/// at the wrapped command.
#[inline]
pub(super) fn note_request(caller: &Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &Shared) {
    let (spec, args) = match spec.op {
        Op::Once => (look_up(&args[2..]).unwrap_or(spec), &args[2..]),
        _ => (spec, args),
    };
    if let Some(topic) = topic(spec, args) {
        log(topic, caller, spec, args, shared);
    }
}

/// The category under which a request is logged; `None` if the request is not audited.
#[inline]
fn topic(spec: &Spec, args: &[&[u8]]) -> Option<Topic> {
    Some(match spec.op {
        Op::Flushall | Op::Flushdb => Topic::Flushes,
        Op::Bgrewriteaof | Op::ConfigSet | Op::ConfigResetstat => Topic::Settings,
        Op::FunctionFlush | Op::ScriptFlush | Op::FunctionLoad | Op::FunctionDelete => Topic::Functions,
        Op::Shutdown | Op::SentinelFailover => Topic::Members,
        Op::LeasekvMember if changes_members(args[1]) => Topic::Members,
        _ => return None,
    })
}

/// Whether this subcommand of the internal command `LEASEKV.MEMBER` changes the membership or the leader.
fn changes_members(request: &[u8]) -> bool {
    matches!(request, b"ADD" | b"CLAIM" | b"JOIN" | b"MOVE" | b"REMOVE" | b"REPLACE" | b"TRANSFER")
}

#[cold]
fn log(topic: Topic, caller: &Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &Shared) {
    let transaction = caller.client.transaction.as_ref();
    let mut text = spec.name.replace('|', " ").to_uppercase();
    if spec.op == Op::Flushdb {
        text += &format!(" for database {}", transaction.map_or(caller.client.database, |open| open.database()));
    }
    for word in shown_words(spec, args) {
        text += &format!(" {word}");
    }
    let mut audit = shared.statistics().audit();
    // The `member` tool repeats a request until the change is complete, also on new connections. Do not log the
    // repetitions.
    if spec.op != Op::LeasekvMember || !audit.is_repeated(format!("{} {text}", caller.from.ip())) {
        let context = if transaction.is_some() { " in a transaction" } else { "" };
        audit.log(topic, format!("{} has sent {text}{context}", caller.label()));
    }
}

/// Returns the arguments to log: only the ones that identify the change. The other arguments are left out because they
/// could be secrets, as in `CONFIG SET requirepass`.
fn shown_words(spec: &Spec, args: &[&[u8]]) -> Vec<String> {
    match spec.op {
        Op::LeasekvMember => args[1..].iter().take(MAX_SHOWN_WORDS).map(|word| quoted(word)).collect(),
        Op::ConfigSet => {
            let pairs = args[2..].chunks(2).filter(|pair| config::can_change(pair[0]));
            pairs.flatten().take(MAX_SHOWN_WORDS).map(|word| quoted(word)).collect()
        }
        Op::FunctionDelete => vec![quoted(args[2])],
        Op::FunctionLoad => Library::name_in(args[args.len() - 1]).iter().map(|name| quoted(name)).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::mem::discriminant;

    fn with_request<T>(line: &str, ask: fn(&Spec, &[&[u8]]) -> T) -> T {
        let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
        ask(look_up(&args).expect(line), &args)
    }

    #[test]
    fn the_commands_that_the_manual_lists_are_logged() {
        let changes =
            ["ADD", "CLAIM", "JOIN", "MOVE", "REMOVE", "REPLACE", "TRANSFER"].map(|it| format!("leasekv.member {it}"));
        for (lines, expected) in [
            ("flushall,flushdb", Some(Topic::Flushes)),
            ("config set a b,config resetstat", Some(Topic::Settings)),
            ("function load a,function delete a,function flush,script flush", Some(Topic::Functions)),
            ("shutdown,sentinel failover a", Some(Topic::Members)),
            (&changes.join(","), Some(Topic::Members)),
            ("del a,config get a,script load a,function list,leasekv.member LIST,leasekv.member STATE", None),
        ] {
            for line in lines.split(',') {
                assert_eq!(
                    with_request(line, topic).as_ref().map(discriminant),
                    expected.as_ref().map(discriminant),
                    "{line}"
                );
            }
        }
    }

    #[test]
    fn at_most_eight_words_are_shown() {
        for line in ["leasekv.member ADD 2 3 4 5 6 7 8 9", &format!("config set{}", " slowlog-max-len 1".repeat(5))] {
            assert_eq!(with_request(line, shown_words).len(), 8, "{line}");
        }
    }
}
