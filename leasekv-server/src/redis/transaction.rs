//! A transaction is encoded as a single request, `exec COMMANDS [WATCHES]`, so no other request can come between its
//! commands. Up to log version 4, it enters the log in this form.
//!
//! - `COMMANDS` holds the encoded commands. Each one says which [database](super::database) it uses.
//!   The server answers commands about itself and the connection, and encodes their replies as `echo "" REPLY`. No
//!   client can send that, because `ECHO` has one argument.
//! - `WATCHES` holds the client's `WATCH` requests, each with a random ID appended: `watch KEY … ID`. The commands run
//!   only if no watched key has changed.

use super::database::split_prefix;
use super::packed::{Args, unpack};
use super::table::{Spec, find};

pub(crate) use super::specs::EMPTY_FUNCTION_FLUSH;
pub use super::specs::{CATCH_UP, EXEC_READS, EXEC_WRITES, SCRIPT_READ, SET_EVENTS, WATCH_WRITE};

/// Returns the commands of a transaction, in order. Stops at a malformed or unknown command; [`check`] reports those.
pub fn commands<'a>(args: &[&'a [u8]]) -> impl Iterator<Item = (&'static Spec, Args<'a>)> + use<'a> {
    requests(args.get(1)).map_while(|args| {
        let words = split_prefix(&args).1;
        Some((find_queued(words[0])?.for_request(words), args))
    })
}

fn find_queued(name: &[u8]) -> Option<&'static Spec> {
    find(name).or((name == SET_EVENTS.name.as_bytes()).then_some(&SET_EVENTS))
}

/// Returns the `WATCH` requests that the client sent before this transaction, in order. Copies of them are encoded in
/// `args[2]`.
pub fn watches<'a>(args: &[&'a [u8]]) -> impl Iterator<Item = Args<'a>> + use<'a> {
    requests(args.get(2))
}

fn requests<'a>(packed: Option<&&'a [u8]>) -> impl Iterator<Item = Args<'a>> + use<'a> {
    let mut rest = packed.copied().unwrap_or_default();
    std::iter::from_fn(move || {
        let (args, after) = unpack(rest).ok()?;
        rest = after;
        Some(args)
    })
}

/// Validates an encoded transaction from a log entry.
///
/// # Errors
/// A description of the problem if the transaction is malformed or contains an unknown command.
pub fn check(args: &[&[u8]]) -> Result<(), String> {
    if !(2..=3).contains(&args.len()) {
        return Err(format!("a transaction of {} arguments", args.len()));
    }
    for packed in &args[1..] {
        let mut rest = *packed;
        while !rest.is_empty() {
            let (args, after) = unpack(rest)?;
            let name = split_prefix(&args).1[0];
            find_queued(name).ok_or_else(|| {
                let name = String::from_utf8_lossy(name);
                format!("{name:?} is not allowed in a transaction")
            })?;
            rest = after;
        }
    }
    Ok(())
}
