//! A transaction is encoded as a single request, `exec COMMANDS [WATCHES]`, so no other request can come between its
//! commands. Up to log version 4, it enters the log in this form.
//!
//! - `COMMANDS` holds the encoded commands. Each one says which [database](super::database) it uses.
//!   The server answers commands about itself and the connection, and encodes their replies as `echo "" REPLY`. No
//!   client can send that, because `ECHO` has one argument.
//! - `WATCHES` holds the client's `WATCH` requests, each with a random ID appended: `watch KEY … ID`. The commands run
//!   only if no watched key has changed.

use super::database::split_prefix;
use super::packed::{Args, unpack, unpack_next, unpack_with};
use super::table::{Spec, find};

pub(crate) use super::specs::{CATCH_UP, SCRIPT_READ, WATCH_WRITE};
pub use super::specs::{EXEC_READS, EXEC_WRITES, SET_EVENTS};

/// Returns the commands of a transaction, in order. Stops at a malformed or unknown command; [`check`] reports those.
pub fn commands<'a>(args: &[&'a [u8]]) -> impl Iterator<Item = (&'static Spec, Args<'a>)> + use<'a> {
    let mut reader = Reader::new(args.get(1));
    std::iter::from_fn(move || reader.read().map(|(spec, args)| (spec, Args::from_slice(args))))
}

/// The number of commands in a valid transaction.
pub(super) fn count(args: &[&[u8]]) -> usize {
    std::iter::successors(args.get(1).copied(), |rest| unpack_with(rest, |_| {})).skip(1).count()
}

/// Like [`commands`], but lends the words, which saves moving an [`Args`] for each command.
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    args: Args<'a>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(packed: Option<&&'a [u8]>) -> Reader<'a> {
        Reader { rest: packed.copied().unwrap_or_default(), args: Args::new() }
    }

    #[inline]
    pub(super) fn read(&mut self) -> Option<(&'static Spec, &[&'a [u8]])> {
        self.args.clear();
        let after = unpack_with(self.rest, |arg| self.args.push(arg))?;
        let words = split_prefix(&self.args).1;
        let spec = find_queued(words[0])?.for_request(words);
        self.rest = after;
        Some((spec, &self.args))
    }
}

fn find_queued(name: &[u8]) -> Option<&'static Spec> {
    find(name).or_else(|| (name == SET_EVENTS.name.as_bytes()).then_some(&SET_EVENTS))
}

/// Returns the `WATCH` requests that the client sent before this transaction, in order. Copies of them are encoded in
/// `args[2]`.
pub fn watches<'a>(args: &[&'a [u8]]) -> impl Iterator<Item = Args<'a>> + use<'a> {
    let mut rest = args.get(2).copied().unwrap_or_default();
    std::iter::from_fn(move || {
        let (args, after) = unpack_next(rest)?;
        rest = after;
        Some(args)
    })
}

/// Validates an encoded transaction from a log entry.
///
/// # Errors
/// A description of the problem if the transaction is malformed or contains an unknown command.
pub fn check(args: &[&[u8]]) -> Result<(), String> {
    check_with(args, |_, _| {})
}

/// Like [`check`], but also passes the commands, and then the watches, to `visit`.
pub(crate) fn check_with(args: &[&[u8]], mut visit: impl FnMut(&Spec, &[&[u8]])) -> Result<(), String> {
    if !(2..=3).contains(&args.len()) {
        return Err(format!("a transaction of {} arguments", args.len()));
    }
    for packed in &args[1..] {
        let mut reader = Reader::new(Some(packed));
        while let Some((spec, args)) = reader.read() {
            visit(spec, args);
        }
        if !reader.rest.is_empty() {
            let name = String::from_utf8_lossy(split_prefix(&unpack(reader.rest)?.0).1[0]);
            return Err(format!("{name:?} is not allowed in a transaction"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::pack;

    #[test]
    fn reading_stops_at_the_command_that_the_check_reports() {
        let mut valid = Vec::new();
        pack(&[&b"del"[..]; 20], &mut valid);
        pack(&[b"#1", b"INCR", b"n"], &mut valid);
        assert_eq!((check(&[b"exec", &valid]), count(&[b"exec", &valid]), count(&[b"exec", b""])), (Ok(()), 2, 0));
        for (end, error) in [
            (&b"\x02\x02#1\x02no\x01\x04ping"[..], "\"no\" is not allowed in a transaction"),
            (b"\x01\x04p", "not a packed request: 3 bytes that begin with [01, 04, 70]"),
        ] {
            let packed = [&valid, end].concat();
            let read: Vec<_> = commands(&[b"exec", &packed]).map(|(spec, args)| (spec.name, args.len())).collect();
            assert_eq!(read, [("del", 20), ("incr", 3)]);
            assert_eq!(check(&[b"exec", &packed]), Err(error.into()));
            assert_eq!(check(&[b"exec", &valid, end]), Err(error.into()));
        }
    }
}
