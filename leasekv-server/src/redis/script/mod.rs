//! Scripts in Lua 5.1.
//!
//! Every member runs each script from the log, so scripts must be deterministic:
//! - A result may depend only on the keyspace, the arguments, and the time recorded in the Raft log.
//! - Scripts cannot observe memory addresses, local clocks or the garbage collector.
//! - Random numbers follow a fixed sequence.
//! - A script's running time is limited by counting its steps, up to a fixed [budget](budget::MAX_STEPS).
//!
//! | module | contents |
//! | --- | --- |
//! | this one | runs a script with keys and arguments |
//! | [`cache`] | the texts of scripts by their SHA-1 |
//! | `header` | the first line of a script: `#!lua flags=…` |
//! | `budget` | the steps of a script |
//! | `operators` | rewrites `..`, `^` and `...` as calls of the library |
//! | `library`, `library.lua` | the functions that scripts can use |
//! | `commands`, `replies` | the functions of `redis`, and the conversion of replies |
//! | `strings`, `pattern`, `format` | the functions of `string` |
//! | `tables`, `numbers`, `json` | the functions of `table`, `math`, `bit` and `cjson` |
//! | `msgpack`, `structs` | the functions of `cmsgpack` and `struct` |
//! | `arguments`, `error` | the arguments and the errors of these functions |

mod arguments;
pub mod budget;
pub mod cache;
mod commands;
mod error;
pub(super) mod format;
mod header;
mod json;
mod library;
mod msgpack;
mod numbers;
mod operators;
mod pattern;
mod replies;
mod strings;
mod structs;
mod tables;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::errors::Error;
use super::keyspace::clock::LATEST_VERSION;
use super::number::integer;
use super::reply::Reply;
use super::table::{Spec, look_up};
use commands::CallContext;
pub use commands::RunCommand;
use library::{Host, Interpreter};
use mlua::Value;
use replies::{Writer, until_nul};

/// A slice of a request's arguments.
type Words<'a> = &'a [&'a [u8]];

/// A script to run.
#[derive(Clone, Copy, Debug)]
pub struct Script<'a> {
    /// The SHA-1 of `text`, in lower-case hex.
    pub sha1: &'a str,
    pub text: &'a [u8],
}

/// Runs a script's commands, and sets its limits.
pub trait Runner {
    /// Runs a command that the script has called, and writes its reply. That is a read, a write, `SELECT` or `INFO`.
    fn call(&mut self, spec: &'static Spec, args: &[&[u8]], reply: &mut Reply<'_>);

    /// Returns the most memory that the script may use, or `None` if it must stop now. It uses `script_bytes` now.
    fn allowance(&mut self, script_bytes: usize) -> Option<usize>;
}

/// Why a script has no result.
#[derive(Debug)]
pub enum Failure {
    /// An ordinary error, which is the reply.
    Error(Error),
    /// [`Runner::allowance`] has returned `None`.
    Stopped,
    /// The script needed more memory than it was allowed.
    OutOfMemory,
}

/// Runs a script. `args` is the whole request, `EVAL x numkeys [key ...] [arg ...]`, of which `x` is ignored.
///
/// # Errors
/// If the script has not run to its end. The caller must then remove what has been written to `reply`.
pub fn run(
    script: Script<'_>,
    args: &[&[u8]],
    is_readonly: bool,
    unix_ms: u64,
    runner: &mut dyn Runner,
    reply: &mut Reply<'_>,
) -> Result<(), Failure> {
    let mut args = args.to_vec();
    args[1] = script.text;
    runner.allowance(0).ok_or(Failure::Stopped)?;
    let mut run = |_: &Spec, args: &[&[u8]], reply: &mut Reply<'_>| {
        runner.call(look_up(args).expect("a known command"), args, reply);
        0
    };
    eval(4, &args, is_readonly, unix_ms, &mut run, reply).map_err(Failure::Error)
}

/// Returns the SHA-1 of a text in hexadecimal digits.
pub fn sha1(text: &[u8]) -> String {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, text);
    let digits = digest.as_ref().iter().map(|byte| format!("{byte:02x}"));
    digits.collect()
}

/// Checks a script, as `SCRIPT LOAD` does.
///
/// # Errors
/// If the script has an invalid `#!lua` line, or does not compile.
pub fn check(text: &[u8]) -> Result<(), Error> {
    let (_, body) = header::parse(text)?;
    let compiled = with_interpreter(LATEST_VERSION, |interpreter| {
        interpreter.compiled(&body).map(|_| ())
    });
    compiled.map_err(|thrown| Error::new(thrown.text()))
}

/// Calls `run` with a Lua state in which no effects of earlier scripts are visible.
fn with_interpreter<R>(version: u32, run: impl FnOnce(&Interpreter) -> R) -> R {
    thread_local! {
        /// The Lua state of the last script, if it can be reused.
        static LAST: Cell<Option<Interpreter>> = const { Cell::new(None) };
    }
    let interpreter = LAST.take().filter(|machine| machine.version() == version);
    let interpreter =
        interpreter.unwrap_or_else(|| Interpreter::new(version).expect("a state of Lua"));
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
pub fn eval(
    version: u32,
    args: &[&[u8]],
    is_readonly: bool,
    unix_ms: u64,
    run: &mut RunCommand<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (keys, arguments) = split(args)?;
    let (flags, body) = header::parse(args[1])?;
    if is_readonly && flags.declares_writes {
        return Err(Error::constant(
            "ERR Can not execute a script with write flag using *_ro command.",
        ));
    }
    let commands = RefCell::new(CallContext {
        run,
        is_readonly: is_readonly || !flags.allows_writes,
        unix_ms,
    });
    let finish = |result: &Value, host: &Host| {
        let mut writer = Writer {
            reply,
            protocol: host.protocol.get(),
            budget: &host.budget,
            depth: 0,
        };
        writer.write(result)
    };
    let result = with_interpreter(version, |interpreter| {
        interpreter.run(&body, (keys, arguments), &commands, finish)
    });
    result.map_err(|failure| {
        let mut text = until_nul(&failure.error.text()).to_vec();
        if let Some(line) = failure.line {
            let sha1 = sha1(args[1]);
            text.extend(format!(" script: {sha1}, on @user_script:{line}.").into_bytes());
        }
        Error::new(text)
    })
}

/// Splits the arguments of an EVAL request into `KEYS` and `ARGV`.
fn split<'a>(args: Words<'a>) -> Result<(Words<'a>, Words<'a>), Error> {
    let count = integer(args[2]).ok_or(Error::NOT_INTEGER)?;
    let rest = &args[3..];
    let count = usize::try_from(count)
        .map_err(|_| Error::constant("ERR Number of keys can't be negative"))?;
    rest.split_at_checked(count).ok_or(Error::constant(
        "ERR Number of keys can't be greater than number of args",
    ))
}
