//! Scripts in Lua 5.1.
//!
//! A script runs once, at the leader, and behaves as in Redis 7: see [`run`]. Log entries up to version 4 hold the
//! script itself, and every member runs it with the legacy interpreter: see `eval`.
//!
//! Both use the library functions in this directory. What these return to a legacy script, and what they charge it,
//! must never change.
//!
//! | module | contents |
//! | --- | --- |
//! | `engine` | the interpreter for scripts that run once |
//! | `legacy` | the interpreter for old log entries, with its `budget` |
//! | `cache` | the texts of scripts by their SHA-1 |
//! | `header` | the first line of a script: `#!lua flags=…` |
//! | `functions` | libraries of functions |
//! | `host` | what library functions need from an interpreter |
//! | `commands`, `replies` | the functions of `redis`, and the tables for error and status replies |
//! | `numbers`, `format` | the functions of `math` and `bit`, and numbers as text |
//! | `json`, `msgpack`, `structs` | the functions of `cjson`, `cmsgpack` and `struct` |
//! | `handles` | keeps a limit of `cmsgpack` for old log entries |
//! | `stack` | safe access to Lua's stack |
//! | `arguments`, `error` | the arguments and the errors of these functions |
//!
//! `math.random` gives each script other numbers. Settings of `collectgarbage` have no effect.

mod arguments;
pub(crate) mod cache;
mod commands;
mod engine;
mod error;
pub(super) mod format;
mod functions;
mod handles;
mod header;
mod host;
mod json;
mod legacy;
mod msgpack;
mod numbers;
mod replies;
mod stack;
mod structs;

use std::borrow::Cow;
use std::time::Duration;

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::errors::Error;
use super::number::{hex, integer};
use super::reply::Reply;
use super::rng::Rng;
use super::table::Spec;
use super::version::LogVersion;
pub(super) use commands::Rules;
pub(crate) use functions::Declaration;
pub use functions::Library;
pub(crate) use legacy::budget;
pub(crate) use legacy::eval;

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

    /// Whether the script is stopped although it has reached no limit, so that Lua's state can be kept.
    fn has_given_up(&self) -> bool {
        false
    }

    /// Is asked before a step that only a script's final run may take: a line in the server's log, or a random draw.
    /// After `false`, the runner stops the script, and discards its result.
    fn commit_to_run(&self) -> bool {
        true
    }

    /// The version of the cluster's log. It decides which version of Redis the script sees.
    fn log_version(&self) -> u32 {
        LogVersion::LATEST.number()
    }

    /// Is asked before each call of a command.
    ///
    /// # Errors
    /// The call's error, if the script's user has no right to it.
    fn authorize(&self, _spec: &Spec, _args: &[&[u8]]) -> Result<(), Error> {
        Ok(())
    }

    /// Whether [`authorize`](Self::authorize) would succeed.
    fn would_authorize(&self, _spec: &Spec, _args: &[&[u8]]) -> bool {
        true
    }

    /// Reads the monotonic clock behind `os.clock`.
    fn stopwatch(&self) -> Duration {
        Duration::ZERO
    }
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
    static RNG: Rng = Rng::new(0);
    let rules = Rules { is_readonly, unix_us: unix_ms.saturating_mul(1_000), random_seed: RNG.next() };
    run_under(script, args, rules, runner, reply)
}

/// Like [`run`], with the script's own time and random numbers.
pub(super) fn run_under(
    script: Script<'_>,
    args: &[&[u8]],
    rules: Rules,
    runner: &mut dyn Runner,
    reply: &mut Reply<'_>,
) -> Result<(), Failure> {
    let request = Request::parse(script.text, args, rules).map_err(Failure::Error)?;
    engine::run(script.sha1, &request, runner, reply)
}

/// Returns the SHA-1 of a text in hexadecimal digits.
pub fn sha1(text: &[u8]) -> String {
    hex(digest(&SHA1_FOR_LEGACY_USE_ONLY, text).as_ref())
}

/// A SHA-1 from a request, in the form in which scripts are looked up.
pub fn lower_case(sha1: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(sha1) {
        Ok(text) if !sha1.iter().fold(false, |found, byte| found | byte.is_ascii_uppercase()) => Cow::Borrowed(text),
        _ => Cow::Owned(String::from_utf8_lossy(sha1).to_ascii_lowercase()),
    }
}

/// Checks a script, as `SCRIPT LOAD` does.
///
/// # Errors
/// If the script has an invalid `#!lua` line, or does not compile.
pub(crate) fn check(text: &[u8]) -> Result<(), Error> {
    let (_, body) = header::parse(text)?;
    engine::check(&sha1(text), &body)
}

/// A request to run a script.
struct Request<'a> {
    /// The script without its `#!` line.
    body: Cow<'a, [u8]>,
    keys: Words<'a>,
    arguments: Words<'a>,
    rules: Rules,
}

impl<'a> Request<'a> {
    fn parse(text: &'a [u8], args: Words<'a>, rules: Rules) -> Result<Request<'a>, Error> {
        let (keys, arguments) = split(args)?;
        let (flags, body) = header::parse(text)?;
        if rules.is_readonly && flags.declares_writes {
            return Err(Error::constant("ERR Can not execute a script with write flag using *_ro command."));
        }
        let rules = Rules { is_readonly: rules.is_readonly || !flags.allows_writes, ..rules };
        Ok(Request { body, keys, arguments, rules })
    }
}

/// Splits the arguments of an EVAL request into `KEYS` and `ARGV`.
fn split<'a>(args: Words<'a>) -> Result<(Words<'a>, Words<'a>), Error> {
    let count = integer(args[2]).ok_or(Error::NOT_INTEGER)?;
    let rest = &args[3..];
    let count = usize::try_from(count).map_err(|_| Error::constant("ERR Number of keys can't be negative"))?;
    rest.split_at_checked(count).ok_or(Error::constant("ERR Number of keys can't be greater than number of args"))
}
