//! The `SCRIPT` command, and the lookup of scripts for `EVALSHA`.
//!
//! Every cluster member runs the scripts in the Raft log, but each has its own script cache. So the log must contain a
//! script's source, not just its SHA-1. `EVALSHA` is therefore rewritten to `EVAL` before it enters the log or a
//! transaction. An `EVALSHA` with an unknown SHA-1 is left unchanged, and fails when it is run.

use std::sync::Arc;

use super::{Caller, text};
use crate::redis::{Args, Command, Error, Spec, find, script};
use crate::server::Shared;

/// The index of the command name in a request: 0, or 2 if the command is wrapped as `ONCE token command …`.
fn name_position(args: &[&[u8]]) -> usize {
    match args[0].eq_ignore_ascii_case(b"once") {
        true => 2,
        false => 0,
    }
}

/// Returns the source of the script that an `EVALSHA` request names. Returns `None` if the script is not cached, or for
/// any other command.
///
/// As a side effect, the script of an `EVAL` request is added to the cache.
pub fn cached_source(args: &[&[u8]], caller: &Caller<'_>, shared: &Shared) -> Option<Arc<[u8]>> {
    // Rule out most requests by their first letter. A script call starts with `EVAL`, or with `ONCE`, our prefix for
    // running a command at most once.
    if !matches!(args[0].first(), Some(b'e' | b'E' | b'o' | b'O')) || args.len() < 3 {
        return None;
    }
    let [name, script, ..] = args.get(name_position(args)..)? else {
        return None;
    };
    if !caller.client.is_authenticated {
        return None;
    }
    let keyspace = shared.node.member.keyspace();
    match find(name)?.command {
        Command::Evalsha | Command::EvalshaRo => keyspace.script_cache().get(&sha1(script)),
        Command::Eval | Command::EvalRo => {
            keyspace.script_cache().add(script);
            None
        }
        _ => None,
    }
}

/// Replaces the SHA-1 in a request by the text of the script.
pub fn with_source<'a>(args: &[&'a [u8]], text: &'a [u8]) -> Args<'a> {
    let position = name_position(args);
    let mut args = Args::from(args);
    args[position] = match args[position].len() == "evalsha".len() {
        true => b"eval",
        false => b"eval_ro",
    };
    args[position + 1] = text;
    args
}

fn sha1(arg: &[u8]) -> String {
    text(arg).to_ascii_lowercase()
}

/// Runs `SCRIPT EXISTS`, `FLUSH`, `KILL` or `LOAD`.
///
/// # Errors
///
/// The error to reply with.
pub(super) fn answer(
    caller: &mut Caller<'_>,
    spec: &Spec,
    args: &[&[u8]],
    shared: &Shared,
) -> Result<(), Error> {
    let keyspace = shared.node.member.keyspace();
    match spec.command {
        Command::ScriptExists => {
            let texts = keyspace.script_cache();
            let known = args[2..].iter().map(|arg| texts.has(&sha1(arg)));
            let known: Vec<bool> = known.collect();
            caller.reply(|reply| {
                reply.array(known.len());
                known.iter().for_each(|&it| reply.integer(it.into()));
            });
        }
        Command::ScriptFlush => {
            let is_right = match &args[2..] {
                [] => true,
                [how] => how.eq_ignore_ascii_case(b"async") || how.eq_ignore_ascii_case(b"sync"),
                _ => false,
            };
            if !is_right {
                return Err(Error::constant(
                    "ERR SCRIPT FLUSH only support SYNC|ASYNC option",
                ));
            }
            keyspace.script_cache().clear();
            caller.reply(|reply| reply.ok());
        }
        Command::ScriptLoad => {
            script::check(args[2])?;
            let sha1 = keyspace.script_cache().add(args[2]);
            caller.reply(|reply| reply.bulk(sha1.as_bytes()));
        }
        _ => {
            return Err(Error::constant(
                "NOTBUSY No scripts in execution right now.",
            ));
        }
    }
    Ok(())
}
