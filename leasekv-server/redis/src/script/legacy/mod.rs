//! The interpreter for scripts in log entries up to version 4. Stored logs must give the results that they first gave,
//! down to the step at which a script was stopped. So **nothing here may change in effect**, faults included,
//! and the versions of Lua and `mlua` are pinned.
//!
//! Every member runs each of these scripts, so they must be deterministic:
//! - A result may depend only on the keyspace, the arguments, and the time recorded in the Raft log.
//! - Scripts cannot observe memory addresses, local clocks or the garbage collector.
//! - Random numbers follow a fixed sequence.
//! - A script's running time is limited by counting its steps, up to a fixed [budget](budget::MAX_STEPS).
//!
//! | module | contents |
//! | --- | --- |
//! | this one | runs a script with keys and arguments |
//! | [`budget`] | the steps of a script |
//! | `operators` | rewrites `..`, `^` and `...` as calls of the library |
//! | `library`, `library.lua` | the functions that scripts can use |
//! | `calls` | `redis.call` and `redis.pcall` |
//! | `replies` | converts the replies of commands, and a script's result |
//! | `strings`, `pattern`, `tables` | the functions of `string` and `table` |

pub(crate) mod budget;
mod calls;
mod library;
mod operators;
mod pattern;
mod replies;
mod strings;
mod tables;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};

use mlua::Value;

use super::host::Host;
use super::{Request, sha1};
use crate::errors::Error;
use crate::reply::Reply;
use calls::CallContext;
pub(crate) use calls::RunCommand;
use library::Interpreter;
use replies::Writer;

/// Calls `run` with a Lua state in which no effects of earlier scripts are visible.
fn with_interpreter<R>(version: u32, run: impl FnOnce(&Interpreter) -> R) -> R {
    thread_local! {
        /// The Lua state of the last script, if it can be reused.
        static LAST: Cell<Option<Interpreter>> = const { Cell::new(None) };
    }
    let interpreter = LAST.take().filter(|machine| machine.version() == version);
    let interpreter = interpreter.unwrap_or_else(|| Interpreter::new(version).expect("a state of Lua"));
    let result = run(&interpreter);
    if interpreter.is_reusable() {
        LAST.set(Some(interpreter));
    }
    result
}

/// Runs `EVAL script numkeys [key ...] [arg ...]`, or `EVAL_RO` if `is_readonly` is set.
///
/// - `version` is the log format version. It determines which Lua libraries exist, and how much of the script's step
///   budget `redis.call` uses.
/// - `unix_ms` is the current Unix time in milliseconds. For a script in the log, it must be the same on all members.
/// - `run` executes the Redis commands that the script calls.
///
/// # Errors
/// If the arguments are invalid, or an error has ended the script. The script's earlier writes are not undone.
pub(crate) fn eval(
    version: u32,
    args: &[&[u8]],
    is_readonly: bool,
    unix_ms: u64,
    run: &mut RunCommand<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let rules = super::Rules { is_readonly, unix_us: unix_ms.saturating_mul(1_000), random_seed: 0 };
    let request = Request::parse(args[1], args, rules)?;
    let rules = request.rules;
    let commands = RefCell::new(CallContext { run, rules });
    let finish = |result: &Value, host: &Host| Writer::new(reply, host).write(result);
    let result = with_interpreter(version, |interpreter| {
        interpreter.run(&request.body, (request.keys, request.arguments), &commands, finish)
    });
    result.map_err(|failure| failure.reply(&sha1(args[1])))
}
