//! Runs the commands of a transaction.

use super::dispatch::run_or_reply_error;
use crate::database::split_prefix;
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, check_reply};
use crate::op::Op;
use crate::reply::Reply;
use crate::statistics::{Statistics, resolved};
use crate::table::Spec;
use crate::transaction::{Reader, count};

/// Runs the commands of a transaction, and writes their replies as an array. If one command fails, the others still
/// run. Commands that read or write keys are passed to the callback `run`.
///
/// # Errors
/// If the request has reached one of its limits. The remaining commands are then not run.
pub(super) fn run(
    args: &[&[u8]],
    statistics: &Statistics,
    reply: &mut Reply,
    mut run: impl FnMut(&Spec, &[&[u8]], &mut Reply),
) -> CommandResult {
    let start = reply.position();
    reply.array(count(args));
    let mut reader = Reader::new(args.get(1));
    while let Some((spec, args)) = reader.read() {
        reply.check_time()?;
        if let (Op::Echo, [_, _, answered]) = (spec.op, args) {
            let command = |reply: &mut Reply| {
                reply.encoded(answered);
                check_reply(start, reply)
            };
            run_or_reply_error(command, reply);
            continue;
        }
        let (timer, own_start) = (statistics.start(spec), reply.position());
        let command = |reply: &mut Reply| {
            match (spec.op, args) {
                (Op::Ping, [_]) => reply.simple("PONG"),
                (Op::Ping | Op::Echo, [_, text]) => reply.bulk(text),
                (Op::Ping, _) => return Err(Error::wrong_arity(spec.name)),
                // Both commands are no-ops here:
                // - `SELECT`, because each queued command is already tagged with its database.
                // - `UNWATCH`, because `EXEC` has already cleared all watches.
                (Op::Select | Op::Unwatch, _) => reply.ok(),
                _ => run(spec, args, reply),
            }
            check_reply(start, reply)
        };
        run_or_reply_error(command, reply);
        statistics.stop(timer, spec, args, None);
        statistics.note_reply(resolved(spec, split_prefix(args).1).number, reply.since(own_start));
    }
    reply.check_time()
}
