//! The `SCRIPT` command, and the lookup of scripts for `EVALSHA`.
//!
//! Up to log version 4, every member runs the scripts in the log, so the log must contain a script's source. `EVALSHA`
//! is then rewritten to `EVAL` before it enters the log or a transaction. An `EVALSHA` with an unknown SHA-1 is left
//! unchanged, and fails when it is run.
//!
//! Terms:
//!
//! - The *member* is this server's Raft state machine with its keyspace ([`crate::member`]). It runs reads and writes.
//! - The *log version* determines which commands and features the Raft log may contain. Once all members support a
//!   later version, the leader *switches* to it with a log entry. `--hold-version` postpones the switch.
//! - A *trial* is the leader's execution of a script or transaction before it is logged. Only the resulting writes
//!   enter the log. `has_trials` is true from log version 5 on.
//! - The *standalone port* (`--listen-standalone`) makes any member look like a single Redis server: it forwards
//!   requests to the leader instead of redirecting clients.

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
///
/// Up to log version 4, this also adds the script of an `EVAL` request to the cache, so that a later `EVALSHA` can be
/// rewritten.
pub fn cached_source(args: &[&[u8]], caller: &Caller<'_>, shared: &Shared) -> Option<Arc<[u8]>> {
    // Rule out most requests by their first letter. A script call starts with `EVAL`, or with `ONCE`, our prefix for
    // running a command at most once.
    if !matches!(args[0].first(), Some(b'e' | b'E' | b'o' | b'O')) || args.len() < 3 {
        return None;
    }
    let [name, script, ..] = args.get(name_position(args)..)? else {
        return None;
    };
    let has_trials = shared.member().has_trials();
    if !caller.client.is_authenticated || has_trials && !caller.client.is_standalone {
        return None;
    }
    let keyspace = shared.keyspace();
    match find(name)?.op {
        // From log version 5 on, the leader looks the script up itself. Rewrite the request only if the script was
        // cached at this member alone, for example because an `EVAL_RO` ran here.
        Op::Evalsha if has_trials => keyspace.own_script_text(&lower_case(script)),
        _ if has_trials => None,
        Op::Evalsha | Op::EvalshaRo => keyspace.script_cache().get(&lower_case(script)),
        Op::Eval | Op::EvalRo => {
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

/// Whether `args` is the result of rewriting the request `sent` with [`with_source`].
pub(super) fn was_rewritten_to_eval(args: &[&[u8]], sent: &[&[u8]]) -> bool {
    !std::ptr::eq(args, sent) && args.get(name_position(args)) != sent.get(name_position(sent))
}

/// Restores the command name that [`with_source`] replaced, so that permissions are checked for the original command.
pub(super) fn restore_name(args: &mut [&[u8]]) {
    let position = name_position(args);
    args[position] = if args[position] == b"eval" { b"evalsha" } else { b"evalsha_ro" };
}

/// Whether a `SCRIPT` subcommand must be submitted to the member instead of being answered at once. The member runs it
/// in order with the connection's reads and writes. The leader appends `SCRIPT LOAD` and `SCRIPT FLUSH` to the log, so
/// that they reach all members. `SCRIPT EXISTS` is submitted if it could otherwise miss an earlier `SCRIPT LOAD`.
pub fn is_for_member(spec: &Spec, caller: &Caller<'_>, shared: &Shared) -> bool {
    let member = shared.member();
    let is_ordered = match spec.op {
        Op::ScriptLoad | Op::ScriptFlush => true,
        Op::ScriptExists => caller.client.waiting() > 0 || caller.client.is_standalone,
        _ => false,
    };
    is_ordered && (member.is_leader() || caller.client.is_standalone) && member.has_trials()
}

/// Runs `SCRIPT EXISTS`, `FLUSH`, `KILL` or `LOAD` on this member's own cache.
pub(super) fn answer(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared) {
    let keyspace = shared.keyspace();
    caller.reply(|reply| keyspace.read(&SCRIPT_READ, args, keyspace.time_ms(), reply));
}
