//! What a blocking pop takes, and the request that puts it back: a *return*. The member of the pop's client decides
//! whether to send one (`member/clients/returns.rs`).
//!
//! A return is a transaction that no client can send, so it needs no new command or message:
//!
//! ```text
//! echo "" "+RETURN <checked index> [<deadline>]"      the reply to a command that the server has answered itself
//! lpush key element …                                 or rpush, or zadd key nx score member …
//! ```
//!
//! The leader [runs](Trial::put_back) it in a trial, and logs the push. If the push creates the key again, a `PEXPIRE`
//! with the old deadline follows.
//!
//! A leader of release 0.11.0 runs it as an ordinary transaction, which would create the key without its deadline. So a
//! return with a deadline also names a watch that nobody has set, and such a leader aborts it.

use super::savepoint::any_write;
use super::trial::Trial;
use crate::redis::database::{split_prefix, with_prefix};
use crate::redis::keyspace::Keyspace;
use crate::redis::keyspace::commands::arguments::{MpopArgs, first_or_last, is, timeout};
use crate::redis::keyspace::commands::sorting;
use crate::redis::keyspace::limits::MAX_VALUE_BYTES;
use crate::redis::keyspace::storage::clock::Clock;
use crate::redis::marks::{Mark, Ticket};
use crate::redis::number::{integer, with_float_text};
use crate::redis::op::Op;
use crate::redis::packed::{Args, pack, packed_len, unpack};
use crate::redis::specs::Group;
use crate::redis::table::{Spec, find};
use crate::redis::transaction::Reader;
use crate::redis::transaction::commands;
use crate::redis::types::{Elements, List, SortedSet};

/// The most bytes of elements in a return. It is as large as the largest request, so that it fits into a message.
const MAX_BYTES: usize = 32 << 20;
const LABEL: &str = "+RETURN";

/// Whether this is `BLPOP`, `BRPOP`, `BLMPOP`, `BZPOPMIN`, `BZPOPMAX` or `BZMPOP`. Only the reply has what these
/// commands take. A move keeps its element in another key, and a stream keeps its entries.
#[inline]
pub(crate) fn is_plain_pop(spec: &Spec) -> bool {
    spec.may_block() && !spec.properties.has_destination && spec.properties.group != Group::Stream
}

/// The elements that a pop has taken from a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Popped {
    database: usize,
    key: Vec<u8>,
    /// The packed write that puts the elements back.
    push: Vec<u8>,
    /// The key's deadline at the time of the pop, on the log's clock.
    expiry_ms: Option<u64>,
}

impl Keyspace {
    /// What a request will take if it runs next. `None` if it is no [plain pop](is_plain_pop), will fail, will find
    /// nothing, or will take more than a return can hold.
    pub(crate) fn about_to_pop(&self, spec: &Spec, prefixed: &[&[u8]]) -> Option<Popped> {
        let (database, args) = split_prefix(prefixed);
        if !is_plain_pop(spec) || spec.check_arity(args).is_err() || args.iter().any(|it| it.len() > MAX_VALUE_BYTES) {
            return None;
        }
        let (items, is_list) = (self.replicated.databases.get(database), spec.properties.group == Group::List);
        let MpopArgs { keys, is_at_end, count } = if spec.has_movable_keys() {
            MpopArgs::parse(args, if is_list { ["left", "right"] } else { ["min", "max"] }, true).ok()?
        } else {
            timeout(args[args.len() - 1]).ok()?;
            MpopArgs { keys: &args[1..args.len() - 1], is_at_end: matches!(spec.name, "brpop" | "bzpopmax"), count: 1 }
        };
        let (key, item) = keys.iter().find_map(|key| Some((*key, items.get(key)?)))?;
        let packed = |words: &[&[u8]]| {
            let (words, mut push) = (with_prefix(database, words), Vec::new());
            (packed_len(&words) <= MAX_BYTES).then(|| pack(&words, &mut push)).map(|()| push)
        };
        let push = if is_list {
            let list = items.collection::<List>(key).ok()??;
            // The element that was nearest to the end is pushed last.
            let elements = list.range(first_or_last(0..list.len(), count, is_at_end)).reversed_if(!is_at_end);
            packed(&Vec::from_iter([if is_at_end { &b"rpush"[..] } else { b"lpush" }, key].into_iter().chain(elements)))
        } else {
            let set = items.collection::<SortedSet>(key).ok()??;
            let members = Vec::from_iter(set.range(first_or_last(0..set.len(), count, is_at_end)).map(|member| {
                let mut score = Vec::new();
                with_float_text(member.score(), |text| score.extend_from_slice(text));
                (score, member.name)
            }));
            let pairs = members.iter().flat_map(|(score, name)| [&score[..], name]);
            packed(&Vec::from_iter([&b"zadd"[..], key, b"nx"].into_iter().chain(pairs)))
        };
        Some(Popped { database, key: key.to_vec(), push: push?, expiry_ms: item.expiry_ms() })
    }
}

impl Popped {
    /// Passes the words of the return to `take`. The sender has seen no deletion of the key in the log entries up to
    /// the index `checked`.
    pub(crate) fn encode(&self, checked: u64, take: impl FnOnce(&[&[u8]])) {
        let (mut commands, mut watch) = (Vec::new(), Vec::new());
        let deadline = self.expiry_ms.map(|ms| format!(" {ms}")).unwrap_or_default();
        pack(&[b"echo", b"", format!("{LABEL} {checked}{deadline}\r\n").as_bytes()], &mut commands);
        commands.extend_from_slice(&self.push);
        if self.expiry_ms.is_none() {
            return take(&[b"exec", &commands]);
        }
        pack(&with_prefix(self.database, &[b"watch", &self.key, &[0; 8]]), &mut watch);
        take(&[b"exec", &commands, &watch]);
    }

    /// The reverse of [`encode`](Self::encode); `None` for any other request.
    pub(crate) fn decode(spec: &Spec, args: &[&[u8]]) -> Option<(Popped, u64)> {
        if spec.op != Op::Exec {
            return None;
        }
        let mut commands = commands(args);
        let (_, first) = commands.next().filter(|(spec, _)| spec.op == Op::Echo)?;
        let numbers = str::from_utf8(first.get(2)?.strip_prefix(LABEL.as_bytes())?).ok()?;
        let mut numbers = numbers.split_whitespace().map(str::parse::<u64>);
        let (checked, expiry_ms) = (numbers.next()?.ok()?, numbers.next().transpose().ok()?);
        let (_, words) = commands.next().filter(|(spec, _)| matches!(spec.name, "lpush" | "rpush" | "zadd"))?;
        let ((database, unprefixed), mut push) = (split_prefix(&words), Vec::new());
        pack(&words, &mut push);
        Some((Popped { database, key: unprefixed.get(1)?.to_vec(), push, expiry_ms }, checked))
    }

    /// Whether a write would have removed the elements, had they still been there. This goes by the command and not by
    /// its effect, because the pop may have taken the last element, so that `DEL` finds no key.
    pub(crate) fn is_deleted_by(&self, spec: &Spec, prefixed: &[&[u8]], clock: Clock) -> bool {
        let (database, args) = split_prefix(prefixed);
        if spec.is_short_transaction() {
            return Reader::new(args.get(1)).any_write(|spec, args| self.is_deleted_by(spec, args, clock));
        }
        let (spec, args) = spec.inner(args);
        let is_key = |at: usize| args.get(at).is_some_and(|word| *word == self.key);
        let number = |at: usize| args.get(at).and_then(|word| integer(word));
        let is_past = |unit_ms: i64, now_ms: u64| {
            is_key(1) && number(2).is_some_and(|time| time.saturating_mul(unit_ms) <= now_ms.cast_signed())
        };
        match spec.name {
            "flushall" => true,
            "copy" => {
                let target = (3..args.len()).rfind(|at| is(args[*at], "db")).and_then(|at| number(at + 1));
                let replaces = args.iter().skip(3).any(|word| is(word, "replace"));
                replaces && is_key(2) && target.unwrap_or(database as i64) == self.database as i64
            }
            _ if database != self.database => false,
            "flushdb" => true,
            "del" | "unlink" | "rename" => (1..args.len()).any(is_key),
            "renamenx" | "move" | "zdiffstore" | "zinterstore" | "zrangestore" | "zunionstore" => is_key(1),
            "sort" => sorting::destination(args).is_some_and(|it| it.first().is_some_and(|key| *key == self.key)),
            "expire" | "pexpire" => is_past(1, 0),
            "expireat" => is_past(1_000, clock.unix_ms()),
            "pexpireat" => is_past(1, clock.unix_ms()),
            // These two empty a key of any length.
            "ltrim" => is_key(1) && number(2).zip(number(3)).is_some_and(|(a, b)| a > b && (a < 0) == (b < 0)),
            "zremrangebyrank" => is_key(1) && (number(2), number(3)) == (Some(0), Some(-1)),
            _ => false,
        }
    }

    /// Like [`is_deleted_by`](Self::is_deleted_by), for the packed writes of an entry.
    pub(crate) fn is_deleted_by_any(&self, writes: &[u8], clock: Clock) -> bool {
        any_write(writes, |spec, args| self.is_deleted_by(spec, args, clock))
    }

    fn push_args(&self) -> Args<'_> {
        unpack(&self.push).expect("this process packed the push").0
    }
}

impl Trial<'_> {
    /// Runs the forwarded return `ticket`. `is_deleted` means that an earlier entry has deleted the key since the pop.
    ///
    /// The limit for memory does not apply, because the pop has just freed as much. If the key has got another type,
    /// the push fails and changes nothing.
    pub(crate) fn put_back(&mut self, ticket: Ticket, popped: &Popped, is_deleted: bool) {
        let (Popped { database, key, expiry_ms, .. }, clock) = (popped, self.keyspace().clock());
        let is_wanted = !is_deleted
            && expiry_ms.is_none_or(|ms| ms > clock.ms())
            && self.disk_room.fits(popped.push.len(), [0, 0], false)
            && !popped.is_deleted_by_any(&self.outcome_so_far(), clock);
        self.mark(Mark::Outcome(ticket));
        if is_wanted {
            let is_new = self.keyspace().replicated.databases.get(*database).get(key).is_none();
            let mut log = |args: &[&[u8]]| {
                self.log_quietly(find(split_prefix(args).1[0]).expect("it is a known command"), args);
            };
            log(&popped.push_args());
            if let Some(ms) = expiry_ms.filter(|_| is_new) {
                log(&with_prefix(*database, &[b"pexpire", key, (ms - clock.ms()).to_string().as_bytes()]));
            }
        }
        self.mark(Mark::Reply(ticket, b"+OK\r\n"));
    }
}

#[cfg(test)]
mod tests {
    use super::super::trial_tests::run;
    use super::*;
    use crate::redis::look_up;
    use crate::redis::transaction::EXEC_WRITES;
    use crate::redis::{Protocol, Reply};

    fn parsed(line: &str) -> (&'static Spec, Vec<&[u8]>) {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        (look_up(split_prefix(&args).1).expect("a command"), args)
    }

    fn filled() -> Keyspace {
        let mut keyspace = Keyspace::latest(1);
        for line in ["rpush l a b c", "zadd z -inf a 0.1 b 1e300 c", "set text v", "rpush short a", "expire short 9"] {
            run(&mut keyspace, &format!("#3 {line}"));
        }
        keyspace
    }

    fn about_to_pop(keyspace: &Keyspace, line: &str) -> Option<Popped> {
        let (spec, args) = parsed(line);
        keyspace.about_to_pop(spec, &args)
    }

    #[test]
    fn the_push_undoes_exactly_what_the_pop_does() {
        let contents =
            |it: &mut Keyspace| ["#3 lrange l 0 -1", "#3 zrange z 0 -1 withscores"].map(|line| run(it, line));
        for line in [
            "blpop none l 0",
            "brpop l text 0",
            "blmpop 0 2 none l left count 2",
            "blmpop 0 1 l RIGHT count 9",
            "bzpopmin z 0",
            "bzpopmax none z 0",
            "bzmpop 0 1 z max count 2",
            "bzmpop 0 1 z min count 9",
            // These take nothing.
            "blpop none 0",
            "blpop text l 0",
            "blpop z l 0",
            "bzpopmin l z 0",
            "blpop l -1",
            "blmpop x 1 l left",
            "blmpop 0 1 l left count 0",
            "bzmpop 0 1 z left",
        ] {
            let (mut keyspace, line) = (filled(), format!("#3 {line}"));
            let (before, popped) = (contents(&mut keyspace), about_to_pop(&keyspace, &line));
            run(&mut keyspace, &line);
            assert_eq!(contents(&mut keyspace) != before, popped.is_some(), "{line}");
            if let Some(popped) = popped {
                let args = popped.push_args();
                keyspace.write(
                    look_up(&args[1..]).expect("a push"),
                    &args,
                    &mut Reply::new(Protocol::Resp2, &mut vec![]),
                );
            }
            assert_eq!(contents(&mut keyspace), before, "{line}");
        }
    }

    #[test]
    fn a_return_is_read_as_it_was_written_and_as_a_transaction_creates_no_key_without_its_deadline() {
        for (key, length) in [("l", "3"), ("short", "0")] {
            let (mut keyspace, line) = (filled(), format!("#3 blpop {key} 0"));
            let popped = about_to_pop(&keyspace, &line).expect("an element");
            run(&mut keyspace, &line);
            popped.encode(77, |args| {
                assert_eq!(Popped::decode(&EXEC_WRITES, args), Some((popped.clone(), 77)));
                keyspace.write(&EXEC_WRITES, args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
            });
            assert!(run(&mut keyspace, &format!("#3 llen {key}")).contains(length), "{key}");
        }
    }

    #[test]
    fn a_write_counts_as_a_deletion_if_it_would_have_removed_the_elements() {
        let keyspace = filled();
        let popped = about_to_pop(&keyspace, "#3 blpop l 0").expect("an element");
        let deleting = "flushall,#3 flushdb,#3 del a l,#3 once t unlink l,#3 rename l a,#3 rename a l,#3 move l 1,\
                        #3 copy a l replace,copy a l db 3 replace,#3 sort a store l,#3 zunionstore l 1 a,#3 expire l 0,\
                        #3 pexpireat l -1,#3 ltrim l 1 0";
        let keeping = "flushdb,del l,#3 del a,#3 rpush l a,#3 lpop l,#3 expire l 60,#3 copy l a replace,#3 copy a l,\
                       #3 copy a l db 1 replace,#3 sort l store a,#3 zunionstore a 1 l,#3 ltrim l 0 99,#3 ltrim l 1 -1";
        for (lines, expected) in [(deleting, true), (keeping, false)] {
            for line in lines.split(',') {
                let (spec, args) = parsed(line);
                assert_eq!(popped.is_deleted_by(spec, &args, keyspace.clock()), expected, "{line}");
            }
        }
    }
}
