//! What a blocking pop takes, and the request that puts it back: a *return*. The member of the pop's client decides
//! whether to send one (`member/clients/returns.rs`).
//!
//! A return is a transaction that no client can send, so it needs no new command or message:
//!
//! ```text
//! echo "[unique]" "+RETURN <checked index> [<deadline>]"   the reply to a command that the server has answered itself
//! lpush key element …                                      or rpush, or zadd key nx score member …
//! ```
//!
//! The leader [runs](Trial::put_back) it in a trial, and logs the push. If the push creates the key again, a `PEXPIRE`
//! follows. A key that exists keeps its own deadline, because clients have seen it.
//!
//! # Writes between the pop and its return
//!
//! These miss the elements, and often the key too, because the pop has emptied it. But `DEL` must still remove them, and
//! `EXPIRE` must still give them a deadline. So the elements wait in a database of their own, and each write that may
//! discard something from their key runs there too. That needs no list of commands, and gets each option right.
//!
//! That database lacks the key's other elements, and the other keys. Where those decide, the elements return, because a
//! lost job is worse than a cancelled one that runs:
//!
//! | write | the elements stay away |
//! | --- | --- |
//! | another pop | never: it has got other elements, or none |
//! | `LTRIM`, `ZREMRANGEBYRANK` | if it empties a key of any length |
//! | `LREM` with a count | if no equal element can have been removed in their place |
//! | one that stores its result in one of its sources | never |
//!
//! The exceptions are `RENAME`, `RENAMENX`, `MOVE` and `COPY … REPLACE`. They are taken to succeed, because that is how
//! a key is replaced atomically.

use std::ops::Range;

use super::savepoint::any_write;
use super::trial::Trial;
use crate::database::{parse_number, split_prefix, with_prefix};
use crate::keyspace::Keyspace;
use crate::keyspace::commands::arguments::{MpopArgs, first_or_last, timeout};
use crate::keyspace::commands::copying::CopyArgs;
use crate::keyspace::commands::{expiry, scans};
use crate::keyspace::limits::MAX_VALUE_BYTES;
use crate::keyspace::storage::clock::{Clock, LATEST_VERSION};
use crate::keyspace::storage::items::{Activity, Items};
use crate::marks::{Mark, Ticket};
use crate::number::{Digits, integer};
use crate::op::Op;
use crate::packed::{pack, packed_len};
use crate::reply::{Protocol, Reply};
use crate::specs::{Access, Group};
use crate::table::{Handler, Spec, find};
use crate::transaction::{Reader, commands};
use crate::types::{Elements, List, SortedSet};

/// The most bytes of elements in a return. It is as large as the largest request, so that it fits into a message.
const MAX_BYTES: usize = 32 << 20;
/// In a longer list, an element does not count as unique, because the search would take too long.
const MAX_COMPARED: usize = 10_000;
const LABEL: &str = "+RETURN";
const UNIQUE: &[u8] = b"unique";

/// Whether this is `BLPOP`, `BRPOP`, `BLMPOP`, `BZPOPMIN`, `BZPOPMAX` or `BZMPOP`. Only the reply has what these
/// commands take. A move keeps its element in another key, and a stream keeps its entries.
#[inline]
pub fn is_plain_pop(spec: &Spec) -> bool {
    spec.may_block() && !spec.properties.has_destination && spec.properties.group != Group::Stream
}

/// The elements that a pop has taken from a key.
#[derive(Debug)]
pub struct Popped {
    database: usize,
    key: Vec<u8>,
    /// The command that puts the elements back: `LPUSH`, `RPUSH` or `ZADD`.
    push: &'static Spec,
    /// A database in which the key has only these elements, and the deadline that they would have now.
    items: Items,
    /// The element, if the pop has taken only one from a list, and the list cannot have had an equal one since.
    unique: Option<Vec<u8>>,
}

impl Keyspace {
    /// What a request will take if it runs next. `None` if it is no [plain pop](is_plain_pop), will fail, will find
    /// nothing, or will take more than a return can hold.
    pub fn about_to_pop(&self, spec: &Spec, prefixed: &[&[u8]]) -> Option<Popped> {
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
        let (positions, expiry_ms) = (|len| first_or_last(0..len, count, is_at_end), item.expiry_ms());
        let new = |push: &[&[u8]]| Popped::new(database, push, expiry_ms, items.seed());
        if !is_list {
            let set = items.collection::<SortedSet>(key).ok()??;
            return with_zadd(key, &set, positions(set.len()), new);
        }
        let list = items.collection::<List>(key).ok()??;
        let push = list_push(key, &list, positions(list.len()), is_at_end);
        let unique = match push[..] {
            [_, _, only] if list.len() <= MAX_COMPARED && list.iter().filter(|it| *it == only).count() == 1 => {
                Some(only.to_vec())
            }
            _ => None,
        };
        Some(Popped { unique, ..new(&push)? })
    }
}

/// The request that puts these elements of a list back at its start or its end.
fn list_push<'a>(key: &'a [u8], list: &'a List, positions: Range<usize>, is_at_end: bool) -> Vec<&'a [u8]> {
    // The element that was nearest to the end is pushed last.
    let elements = list.range(positions).reversed_if(!is_at_end);
    [if is_at_end { &b"rpush"[..] } else { b"lpush" }, key].into_iter().chain(elements).collect()
}

/// Passes the request that puts these members of a sorted set back to `take`.
fn with_zadd<R>(key: &[u8], set: &SortedSet, ranks: Range<usize>, take: impl FnOnce(&[&[u8]]) -> R) -> R {
    let members = Vec::from_iter(set.range(ranks).map(|member| {
        let mut score = Vec::new();
        Digits::Shortest.with_text(member.score(), |text| score.extend_from_slice(text));
        (score, member.name)
    }));
    let pairs = members.iter().flat_map(|(score, name)| [&score[..], name]);
    take(&Vec::from_iter([&b"zadd"[..], key, b"nx"].into_iter().chain(pairs)))
}

impl Popped {
    /// The elements of the request `push`; `None` if it is no push, or too long for a return.
    fn new(database: usize, push: &[&[u8]], expiry_ms: Option<u64>, seed: u64) -> Option<Popped> {
        let spec = find(push[0]).filter(|spec| matches!(spec.name, "lpush" | "rpush" | "zadd"))?;
        if spec.check_arity(push).is_err() || packed_len(push) > MAX_BYTES {
            return None;
        }
        let mut popped = Popped { database, key: push[1].to_vec(), push: spec, items: Items::new(seed), unique: None };
        popped.items.clock.upgrade_to(LATEST_VERSION);
        popped.run(spec, push);
        let position = Some(popped.items.locate(push[1])).filter(|position| position.is_occupied())?;
        popped.items.set_expiry_ms(&position, expiry_ms);
        Some(popped)
    }

    fn expiry_ms(&self) -> Option<u64> {
        self.items.get(&self.key)?.expiry_ms()
    }

    /// Passes the request that puts the elements back to `take`, unless none are left.
    fn with_push(&self, take: impl FnOnce(&[&[u8]])) {
        let take = |push: &[&[u8]]| take(&with_prefix(self.database, push));
        if let Ok(Some(list)) = self.items.collection::<List>(&self.key) {
            take(&list_push(&self.key, &list, 0..list.len(), self.push.name == "rpush"));
        } else if let Ok(Some(set)) = self.items.collection::<SortedSet>(&self.key) {
            with_zadd(&self.key, &set, 0..set.len(), take);
        }
    }

    /// Passes the words of the return to `take`. The sender has [followed](Self::follow) the log entries up to the index
    /// `checked`.
    pub fn encode(&self, checked: u64, take: impl FnOnce(&[&[u8]])) {
        self.with_push(|push| {
            let deadline = self.expiry_ms().map(|ms| format!(" {ms}")).unwrap_or_default();
            let (flag, mut commands) = (if self.unique.is_some() { UNIQUE } else { b"" }, Vec::new());
            pack(&[b"echo", flag, format!("{LABEL} {checked}{deadline}\r\n").as_bytes()], &mut commands);
            pack(push, &mut commands);
            take(&[b"exec", &commands]);
        });
    }

    /// The reverse of [`encode`](Self::encode); `None` for any other request. `seed` is that of the keyspace.
    pub fn decode(spec: &Spec, args: &[&[u8]], seed: u64) -> Option<(Popped, u64)> {
        if spec.op != Op::Exec {
            return None;
        }
        let mut commands = commands(args);
        let (_, first) = commands.next().filter(|(spec, _)| spec.op == Op::Echo)?;
        let numbers = str::from_utf8(first.get(2)?.strip_prefix(LABEL.as_bytes())?).ok()?;
        let mut numbers = numbers.split_whitespace().map(str::parse::<u64>);
        let (checked, expiry_ms) = (numbers.next()?.ok()?, numbers.next().transpose().ok()?);
        let (_, words) = commands.next()?;
        let (database, push) = split_prefix(&words);
        let unique = push.get(2).filter(|_| first[1] == UNIQUE).map(|element| element.to_vec());
        Some((Popped { unique, ..Popped::new(database, push, expiry_ms, seed)? }, checked))
    }

    /// Does to the elements what a write would have done, had they still been in their key. Returns whether any are left.
    pub fn follow(&mut self, spec: &Spec, prefixed: &[&[u8]], clock: Clock) -> bool {
        let (database, args) = split_prefix(prefixed);
        if spec.is_short_transaction() {
            return !Reader::new(args.get(1)).any_write(|spec, args| !self.follow(spec, args, clock));
        }
        self.items.clock = clock;
        let (spec, args) = spec.inner(args);
        if spec.check_arity(args).is_ok() {
            self.follow_command(database, spec, args);
        }
        // Most writes concern other keys, and an expired key is gone for whoever looks it up later.
        self.items.len() > 0
    }

    fn follow_command(&mut self, database: usize, spec: &Spec, args: &[&[u8]]) {
        let is_key = |at: usize| args[at] == self.key;
        let is_removed = match spec.op {
            Op::Flushall => return self.run(spec, args),
            Op::Copy => {
                is_key(2) && CopyArgs::parse(database, args).is_ok_and(|copy| copy.to == self.database && copy.replaces)
            }
            _ if database != self.database => false,
            Op::Flushdb => return self.run(spec, args),
            Op::Move => is_key(1) && parse_number(args[2]).is_ok_and(|to| to != database),
            Op::Rename => is_key(1) != is_key(2),
            Op::Renamenx => is_key(1) && !is_key(2),
            _ if !self.is_only_written_by(spec, args) => false,
            _ if spec.properties.keeps_elements => {
                self.unique.take_if(|element| spec.properties.has_destination || args[2..].contains(&&element[..]));
                false
            }
            _ if spec.properties.has_range_of_positions => {
                let range = integer(args[2]).zip(integer(args[3]));
                match (spec.properties.group, self.push.properties.group) {
                    (Group::List, Group::List) => range.is_some_and(|(a, b)| a > b && (a < 0) == (b < 0)),
                    (Group::SortedSet, Group::SortedSet) => range == Some((0, -1)),
                    _ => false,
                }
            }
            _ if spec.properties.has_count_of_removals && integer(args[2]) != Some(0) && self.unique.is_none() => false,
            _ => return self.run(spec, args),
        };
        if is_removed {
            self.items.clear();
        }
    }

    /// Whether a command writes to the key, and does not also read it as a source.
    fn is_only_written_by(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        let access = if spec.op == Op::Sort { [Access::READ, Access::WRITE] } else { spec.properties.key_access };
        let mut uses = spec.keys(args).enumerate().filter(|(_, key)| *key == self.key).peekable();
        uses.peek().is_some() && uses.all(|(position, _)| access[position.min(1)].writes())
    }

    /// Runs a write in the elements' own database. If it fails, it would have failed in the key too.
    fn run(&mut self, spec: &Spec, args: &[&[u8]]) {
        let (items, mut unused) = (&mut self.items, Vec::new());
        let reply = &mut Reply::new(Protocol::Resp2, &mut unused);
        let _ = match (spec.handler, spec.op) {
            (Handler::Write(run), _) => run(items, args, reply),
            (_, Op::Flushall | Op::Flushdb) => scans::flush(items, args, reply),
            (_, Op::Expire | Op::Expireat | Op::Pexpire | Op::Pexpireat) => expiry::expire(items, spec, args, reply),
            _ => Ok(()),
        };
        items.activity = Activity::default();
        let is_left = match self.push.properties.group {
            Group::List => matches!(items.collection::<List>(&self.key), Ok(Some(_))),
            _ => matches!(items.collection::<SortedSet>(&self.key), Ok(Some(_))),
        };
        if !is_left {
            items.clear();
        }
    }
}

impl Trial<'_> {
    /// Runs the forwarded return `ticket`. `entries` has the timestamp and the writes of each entry that its sender has
    /// not followed.
    ///
    /// The limit for memory does not apply, because the pop has just freed as much. If the key has got another type,
    /// the push fails and changes nothing.
    pub fn put_back<'e>(&mut self, ticket: Ticket, mut popped: Popped, entries: impl Iterator<Item = (u64, &'e [u8])>) {
        let clock = self.keyspace().clock();
        let mut follow = |ms, writes: &[u8]| {
            let mut then = clock;
            then.ms = ms;
            any_write(writes, |spec, args| !popped.follow(spec, args, then));
        };
        entries.for_each(|(ms, writes)| follow(ms, writes));
        follow(clock.ms(), &self.outcome_so_far());
        popped.items.clock = clock;
        self.mark(Mark::Outcome(ticket));
        popped.with_push(|push| {
            let Popped { database, key, .. } = &popped;
            if !self.disk_room.fits(packed_len(push), [0, 0], false) {
                return;
            }
            let is_new = self.keyspace().replicated.databases.get(*database).get(key).is_none();
            self.log_quietly(popped.push, push);
            if let Some(ms) = popped.expiry_ms().filter(|_| is_new) {
                let (pexpire, ttl) = (find(b"pexpire").expect("the table has it"), (ms - clock.ms()).to_string());
                self.log_quietly(pexpire, &with_prefix(*database, &[b"pexpire", key, ttl.as_bytes()]));
            }
        });
        self.mark(Mark::Reply(ticket, b"+OK\r\n"));
    }
}
