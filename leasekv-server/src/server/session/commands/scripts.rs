//! The `SCRIPT` command, and the lookup of scripts for `EVALSHA`.
//!
//! The leader looks up the script of an `EVALSHA`. If the script is cached only at the client's member, for example
//! because an `EVAL_RO` ran there, that member rewrites the request to `EVAL`.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::sync::Arc;

use super::caller::Caller;
use crate::redis::op::Op;
use crate::redis::script::lower_case;
use crate::redis::transaction::SCRIPT_READ;
use crate::redis::{Args, Spec, find};
use crate::server::session::shared::Shared;

/// The index of the command name in a request: 0, or 2 if the command is wrapped as `ONCE token command …`.
fn name_position(args: &[&[u8]]) -> usize {
    match args[0].eq_ignore_ascii_case(b"once") {
        true => 2,
        false => 0,
    }
}

/// Returns the source of the script that an `EVALSHA` request names, if the request must be rewritten to `EVAL`.
/// Returns `None` if the script is not cached, or for any other command.
pub(crate) fn cached_source(args: &[&[u8]], caller: &Caller<'_>, shared: &Shared) -> Option<Arc<[u8]>> {
    // Rule out most requests by their first letter. A script call starts with `EVAL`, or with `ONCE`, our prefix for
    // running a command at most once.
    if !matches!(args[0].first(), Some(b'e' | b'E' | b'o' | b'O')) || args.len() < 3 {
        return None;
    }
    let [name, script, ..] = args.get(name_position(args)..)? else {
        return None;
    };
    let is_forwarded = caller.client.is_authenticated && caller.client.is_standalone && find(name)?.op == Op::Evalsha;
    is_forwarded.then(|| shared.keyspace().own_script_text(&lower_case(script)))?
}

/// Replaces the SHA-1 in a request by the text of the script.
pub(crate) fn with_source<'a>(args: &[&'a [u8]], text: &'a [u8]) -> Args<'a> {
    let position = name_position(args);
    let mut args = Args::from(args);
    args[position] = b"eval";
    args[position + 1] = text;
    args
}

/// Whether `args` is the result of rewriting the request `sent` with [`with_source`].
pub(super) fn was_rewritten_to_eval(args: &[&[u8]], sent: &[&[u8]]) -> bool {
    !std::ptr::eq(args, sent) && args.get(name_position(args)) != sent.get(name_position(sent))
}

/// Restores the command name that [`with_source`] replaced, so that permissions are checked for the original command.
pub(super) fn restore_name(args: &mut [&[u8]]) {
    let position = name_position(args);
    args[position] = b"evalsha";
}

/// Whether a `SCRIPT` subcommand must be submitted to the member instead of being answered at once. The member runs it
/// in order with the connection's reads and writes. The leader appends `SCRIPT LOAD` and `SCRIPT FLUSH` to the log, so
/// that they reach all members. `SCRIPT EXISTS` is submitted if it could otherwise miss an earlier `SCRIPT LOAD`.
pub(crate) fn is_for_member(spec: &Spec, caller: &Caller<'_>, shared: &Shared) -> bool {
    let member = shared.member();
    let is_ordered = match spec.op {
        Op::ScriptLoad | Op::ScriptFlush => true,
        Op::ScriptExists => caller.client.waiting() > 0 || caller.client.is_standalone,
        _ => false,
    };
    is_ordered && (member.is_leader() || caller.client.is_standalone)
}

/// Runs `SCRIPT EXISTS`, `FLUSH`, `KILL` or `LOAD` on this member's own cache.
pub(super) fn answer(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared) {
    let keyspace = shared.keyspace();
    caller.reply(|reply| keyspace.read(&SCRIPT_READ, args, keyspace.time_ms(), reply));
}
