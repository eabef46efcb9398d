//! Logs who has sent a flush, or a command that changes settings, functions or members. The line comes before the command
//! runs, so it also shows attempts that fail.

use super::caller::Caller;
use super::config;
use crate::redis::script::Library;
use crate::redis::statistics::audit::{Topic, quoted};
use crate::redis::table::Tag;
use crate::redis::{Command, Spec, look_up};
use crate::server::session::shared::Shared;

const MAX_SHOWN_WORDS: usize = 8;

#[inline]
pub(super) fn note_request(caller: &Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &Shared) {
    let (spec, args) = match spec.command {
        Command::Once => (look_up(&args[2..]).unwrap_or(spec), &args[2..]),
        _ => (spec, args),
    };
    let topic = match (spec.command, spec.tag) {
        (Command::Flushall | Command::Flushdb, _) => Topic::Flushes,
        (Command::ConfigSet | Command::ConfigResetstat, _) => Topic::Settings,
        (Command::FunctionFlush | Command::ScriptFlush, _) | (_, Tag::FunctionLoad | Tag::FunctionDelete) => {
            Topic::Functions
        }
        (Command::Shutdown | Command::SentinelFailover, _) => Topic::Members,
        (Command::LeasekvMember, _) if changes_members(args[1]) => Topic::Members,
        _ => return,
    };
    log(topic, caller, spec, args, shared);
}

fn changes_members(request: &[u8]) -> bool {
    matches!(request, b"ADD" | b"CLAIM" | b"JOIN" | b"MOVE" | b"REMOVE" | b"REPLACE" | b"TRANSFER")
}

#[cold]
fn log(topic: Topic, caller: &Caller<'_>, spec: &Spec, args: &[&[u8]], shared: &Shared) {
    let transaction = caller.client.transaction.as_ref();
    let mut text = spec.name.replace('|', " ").to_uppercase();
    if spec.command == Command::Flushdb {
        text += &format!(" for database {}", transaction.map_or(caller.client.database, |it| it.database()));
    }
    for word in shown_words(spec, args) {
        text += &format!(" {word}");
    }
    let mut audit = shared.statistics().audit();
    // The tools repeat a request until its goal is reached, also on new connections.
    if spec.command != Command::LeasekvMember || !audit.is_repeated(format!("{} {text}", caller.from.ip())) {
        let place = if transaction.is_some() { " in a transaction" } else { "" };
        audit.log(topic, format!("{} has sent {text}{place}", caller.label()));
    }
}

/// The arguments that say what changes. Others could be passwords, as in `CONFIG SET requirepass`.
fn shown_words(spec: &Spec, args: &[&[u8]]) -> Vec<String> {
    match (spec.command, spec.tag) {
        (Command::LeasekvMember, _) => args[1..].iter().take(MAX_SHOWN_WORDS).map(|word| quoted(word)).collect(),
        (Command::ConfigSet, _) => {
            let pairs = args[2..].chunks(2).filter(|pair| config::can_change(pair[0]));
            pairs.flatten().take(MAX_SHOWN_WORDS).map(|word| quoted(word)).collect()
        }
        (_, Tag::FunctionDelete) => vec![quoted(args[2])],
        (_, Tag::FunctionLoad) => Library::name_in(args[args.len() - 1]).iter().map(|name| quoted(name)).collect(),
        _ => Vec::new(),
    }
}
