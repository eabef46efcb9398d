//! A transaction is encoded as a single request, `exec COMMANDS [WATCHES]`, so no other request can come between its
//! commands. Up to log version 4, it enters the log in this form.
//!
//! - `COMMANDS` holds the encoded commands. Each one says which [database](super::database) it uses.
//!   The server answers commands about itself and the connection, and encodes their replies as `echo "" REPLY`. No
//!   client can send that, because `ECHO` has one argument.
//! - `WATCHES` holds the client's `WATCH` requests, each with a random ID appended: `watch KEY … ID`. The commands run
//!   only if no watched key has changed.
//!
//! Most transactions run in a [trial](super::keyspace::trial), and the log gets their writes. A *short transaction* can
//! reach no limit for one request, so it is logged like a plain write, as `!exec COMMANDS`. It has no watches, at most
//! `MAX_SHORT_BYTES` and `MAX_SHORT_COMMANDS`, and only commands that pass `fits_short_transaction`. The client's
//! member decides this, and the meaning of an entry does not depend on how.

use super::database::split_prefix;
use super::op::{Op, handler_ops};
use super::packed::{Args, unpack, unpack_next, unpack_with};
use super::specs::Group;
use super::table::{Kind, Spec, find};

pub use super::specs::{CATCH_UP, SCRIPT_READ, SHORT_EXEC, WATCH_WRITE};
pub use super::specs::{EXEC_READS, EXEC_WRITES, SET_EVENTS};

/// The most bytes that the commands of a short transaction have, with the zeros that they may add to strings.
pub const MAX_SHORT_BYTES: usize = 64 << 10;
/// No time limit stops a short transaction, and even a cheap command may have to copy a large value.
pub const MAX_SHORT_COMMANDS: usize = 64;

/// Whether a command may be in a short transaction: it is cheap, has a short reply, and changes only the keys that it
/// names. Streams are left out, because their readers need marks in the log, and only a trial trims them exactly.
pub fn fits_short_transaction(spec: &Spec, args: &[&[u8]]) -> bool {
    let properties = &spec.properties;
    let has_short_reply = match spec.op {
        Op::Expire | Op::Expireat | Op::Pexpire | Op::Pexpireat => true,
        handler_ops!() if matches!(spec.op, Op::Set | Op::Delex) => !spec.returns_values(args),
        handler_ops!() => !properties.accesses_values || properties.returns_number,
        _ => properties.returns_number,
    };
    has_short_reply
        && (spec.kind == Kind::Write || properties.is_fast)
        && properties.group != Group::Stream
        && !spec.class(args).needs_trial()
}

/// The number of a request's words. Those of the commands in a short transaction count.
pub fn word_count(spec: &Spec, args: &[&[u8]]) -> usize {
    let mut count = args.len();
    let mut rest = args.last().copied().filter(|_| spec.is_short_transaction());
    while let Some(packed) = rest {
        rest = unpack_with(packed, |_| count += 1);
    }
    count
}

/// Returns the commands of a transaction, in order. Stops at a malformed or unknown command; [`check`] reports those.
pub fn commands<'a>(args: &[&'a [u8]]) -> impl Iterator<Item = (&'static Spec, Args<'a>)> + use<'a> {
    let mut reader = Reader::new(args.get(1));
    std::iter::from_fn(move || reader.read().map(|(spec, args)| (spec, Args::from(args))))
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

    /// Passes each write to `is_found`, until that returns `true`. Returns whether it has.
    pub(super) fn any_write(mut self, mut is_found: impl FnMut(&'static Spec, &[&'a [u8]]) -> bool) -> bool {
        std::iter::from_fn(|| self.read().map(|(spec, args)| spec.kind == Kind::Write && is_found(spec, args)))
            .any(|it| it)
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
pub(crate) fn watches<'a>(args: &[&'a [u8]]) -> impl Iterator<Item = Args<'a>> + use<'a> {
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
pub fn check_with(args: &[&[u8]], mut visit: impl FnMut(&Spec, &[&[u8]])) -> Result<(), String> {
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
    use crate::pack;

    #[test]
    fn only_cheap_commands_with_short_replies_fit_a_short_transaction() {
        let fits = |line: &str| {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            fits_short_transaction(crate::look_up(&args).expect("a command"), &args)
        };
        for line in
            "incr k,expire k 1,pttl k,set k v nx px 1,hset k a b,zremrangebyscore k 0 1,zcard k,del k".split(',')
        {
            assert!(fits(line), "{line}");
        }
        let others = "get k,set k v get,lpop k 9,keys *,scan 0,flushdb,eval x 0,once t incr k,publish c m,xadd k * a b,\
            rename a b,move k 1,lrem k 0 a,setbit k 99999 1,blpop k 0,select 1,script flush,\
            delex k ifdeq 0";
        for line in others.split(',') {
            assert!(!fits(line), "{line}");
        }
    }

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
