//! The commands for the TTLs of hash fields. Their syntax and errors are those of Redis 7.4, and of Redis 8 for
//! HGETDEL, HGETEX and HSETEX.

use std::collections::BTreeSet;

use super::arguments::{at_least, integer, is, require};
use super::expiry::{Expiry, Unit};
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, write_each};
use crate::keyspace::storage::clock::Clock;
use crate::keyspace::storage::items::Items;
use crate::number;
use crate::reply::Reply;
use crate::table::Spec;
use crate::types::Hash;

/// The latest Unix time that Redis accepts as a deadline, in milliseconds.
const MAX_UNIX_MS: u64 = (1 << 46) - 1;
/// How far rounding may keep the log's Unix time behind the wall clock. HTTL allows for it, or it would report 11 s for a
/// field that a client has told to end 10 s after the present Unix time.
const UNIX_LAG_MS: u64 = 2;

// What the replies say about a field.
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;
const CONDITION_FAILED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

const BAD_COUNT: &str = "ERR Number of fields must be a positive integer";

type Words<'a> = &'a [&'a [u8]];

/// Parses `FIELDS count name …` at the end of a request. `bad_count` is the error for an invalid count.
fn field_names<'a>(words: Words<'a>, bad_count: &'static str) -> Result<Words<'a>, Error> {
    require(is(words[0], "fields"), "ERR Mandatory argument FIELDS is missing or not at the right position")?;
    let is_right = at_least(1, words[1], bad_count)? == words.len() - 2;
    require(is_right, "ERR The `numfields` parameter must match the number of arguments")?;
    Ok(&words[2..])
}

/// Converts a time in a request to a deadline on `clock`. It may be in the past.
fn parse_deadline(expiry: Expiry, clock: Clock, command: &str) -> Result<u64, Error> {
    require(integer(expiry.number)? >= 0, "ERR invalid expire time, must be >= 0")?;
    let ms = expiry.ms(clock, command)?.max(0).cast_unsigned();
    let is_valid = ms <= Hash::MAX_DEADLINE_MS && clock.to_unix_ms(ms) <= MAX_UNIX_MS;
    is_valid.then_some(ms).ok_or_else(|| Error::invalid_expire_time(command))
}

/// Gives a deadline to the existing fields, or deletes them if it has passed. `decide` is asked for each name, in order.
fn set_deadlines<'n>(
    items: &mut Items,
    key: &[u8],
    names: impl ExactSizeIterator<Item = &'n [u8]> + Clone,
    deadline_ms: u64,
    mut decide: impl FnMut(&Hash, &[u8]) -> bool,
) -> CommandResult {
    let has_passed = deadline_ms <= items.clock.ms;
    let changes = items.edit_fields(key, if has_passed { "hdel" } else { "hexpire" }, names.clone(), |hash| {
        let mut changes = 0;
        for name in names {
            if decide(hash, name) && hash.get(name).is_some() {
                changes += 1;
                match has_passed {
                    true => _ = hash.remove(name),
                    false => hash.set_deadline(name, deadline_ms),
                }
            }
        }
        Ok(changes)
    })?;
    // One write can give many TTLs, and the cleanup must keep pace. This is part of the log's meaning.
    if !has_passed {
        items.clean_up_fields(changes);
    }
    Ok(())
}

pub(crate) fn hexpire(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    expire(items, args, reply, "hexpire", Unit::Seconds)
}

pub(crate) fn hpexpire(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    expire(items, args, reply, "hpexpire", Unit::Ms)
}

pub(crate) fn hexpireat(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    expire(items, args, reply, "hexpireat", Unit::UnixSeconds)
}

pub(crate) fn hpexpireat(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    expire(items, args, reply, "hpexpireat", Unit::UnixMs)
}

fn expire(items: &mut Items, args: &[&[u8]], reply: &mut Reply, command: &str, unit: Unit) -> CommandResult {
    items.stored::<Hash>(args[1])?;
    let new = parse_deadline(Expiry { unit, number: args[2] }, items.clock, command)?;
    // A field without a deadline counts as ending later than any other.
    let (allows, rest): (fn(Option<u64>, u64) -> bool, _) = match args[3] {
        word if is(word, "nx") => (|old, _| old.is_none(), &args[4..]),
        word if is(word, "xx") => (|old, _| old.is_some(), &args[4..]),
        word if is(word, "gt") => (|old, new| old.is_some_and(|old| new > old), &args[4..]),
        word if is(word, "lt") => (|old, new| old.is_none_or(|old| new < old), &args[4..]),
        _ => (|_, _| true, &args[3..]),
    };
    let names = field_names(rest, "ERR Parameter `numFields` should be greater than 0")?;
    let success = if new <= items.clock.ms { DELETED } else { CHANGED };
    reply.array(names.len());
    set_deadlines(items, args[1], names.iter().copied(), new, |hash, name| {
        let result = match hash.get(name) {
            None => NO_FIELD,
            Some(_) if allows(hash.deadline_ms(name), new) => success,
            Some(_) => CONDITION_FAILED,
        };
        reply.integer(result);
        result == success
    })
}

pub(crate) fn hpersist(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    items.stored::<Hash>(args[1])?;
    let names = field_names(&args[2..], BAD_COUNT)?;
    reply.array(names.len());
    items.edit_fields(args[1], "hpersist", names.iter().copied(), |hash| {
        let results = names.iter().map(|name| match hash.clear_deadline(name) {
            true => CHANGED,
            false => hash.get(name).map_or(NO_FIELD, |_| NO_DEADLINE),
        });
        Ok(results.inspect(|result| reply.integer(*result)).filter(|result| *result == CHANGED).count())
    })?;
    Ok(())
}

/// Runs HTTL, HPTTL, HEXPIRETIME or HPEXPIRETIME. Seconds are rounded up.
pub(in crate::keyspace) fn ttl(
    items: &Items,
    spec: &Spec,
    args: &[&[u8]],
    now_ms: u64,
    reply: &mut Reply,
) -> CommandResult {
    let hash = items.collection_or_empty::<Hash>(args[1])?;
    let names = field_names(&args[2..], BAD_COUNT)?;
    let time = |deadline_ms: u64| match spec.name {
        "httl" => deadline_ms.saturating_sub(now_ms).saturating_sub(UNIX_LAG_MS).div_ceil(1000).max(1),
        "hpttl" => deadline_ms.saturating_sub(now_ms),
        "hexpiretime" => items.clock.to_unix_ms(deadline_ms).div_ceil(1000),
        _ => items.clock.to_unix_ms(deadline_ms),
    };
    reply.array(names.len());
    write_each(names, reply, |name, reply| {
        reply.integer(match hash.living_field(name, items.clock.ms) {
            Some(_) => hash.deadline_ms(name).map_or(NO_DEADLINE, |it| time(it).cast_signed()),
            None => NO_FIELD,
        });
    })
}

/// Writes the values of fields. If `deletes`, a name that is repeated finds nothing.
///
/// A command calls this before it changes anything, because the reply may turn out too long.
fn write_values(items: &Items, key: &[u8], names: Words, deletes: bool, reply: &mut Reply) -> CommandResult {
    let hash = items.collection_or_empty::<Hash>(key)?;
    let mut taken = BTreeSet::new();
    reply.array(names.len());
    write_each(names, reply, |name, reply| {
        let field = hash.living_field(name, items.clock.ms).filter(|_| !deletes || taken.insert(name));
        reply.bulk_or_null(field.map(|field| field.value));
    })
}

pub(crate) fn hgetdel(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    items.stored::<Hash>(args[1])?;
    let names = field_names(&args[2..], BAD_COUNT)?;
    write_values(items, args[1], names, true, reply)?;
    items.edit_fields(args[1], "hdel", names.iter().copied(), |hash| {
        Ok(names.iter().filter(|name| hash.remove(name)).count())
    })?;
    Ok(())
}

/// What HGETEX or HSETEX does to the deadlines of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ttl {
    Keep,
    Clear,
    Until(u64),
}

/// The arguments of HGETEX or HSETEX, which may come in any order.
#[derive(Debug, Default)]
struct Options<'a> {
    /// The names; for HSETEX, each with its value.
    fields: Words<'a>,
    ttl: Option<Ttl>,
    /// `true` for `FXX`, `false` for `FNX`.
    must_exist: Option<bool>,
}

impl<'a> Options<'a> {
    fn parse(mut rest: Words<'a>, clock: Clock, sets: bool) -> Result<Options<'a>, Error> {
        let (command, keyword, named, width) = match sets {
            true => ("hsetex", "KEEPTTL", Ttl::Keep, 2),
            false => ("hgetex", "PERSIST", Ttl::Clear, 1),
        };
        let units = [("ex", Unit::Seconds), ("px", Unit::Ms), ("exat", Unit::UnixSeconds), ("pxat", Unit::UnixMs)];
        let mut options = Options::default();
        while let Some(word) = rest.split_off_first() {
            let unit = units.iter().find_map(|(name, unit)| is(word, name).then_some(*unit));
            if is(word, "fields") {
                require(options.fields.is_empty(), "ERR FIELDS keyword specified multiple times")?;
                let count = rest.split_off_first().ok_or_else(|| Error::wrong_arity(command))?;
                let count = number::integer(count).filter(|count| (1..=i32::MAX.into()).contains(count));
                let count = count.ok_or(Error::constant("ERR invalid number of fields"))? as usize;
                options.fields =
                    rest.split_off(..width * count).ok_or(Error::constant("ERR wrong number of arguments"))?;
            } else if unit.is_some() || is(word, keyword) {
                if options.ttl.is_some() {
                    let text = format!("ERR Only one of EX, PX, EXAT, PXAT or {keyword} arguments can be specified");
                    return Err(Error::new(text));
                }
                options.ttl = Some(match unit {
                    Some(unit) => {
                        let number = rest.split_off_first().ok_or(Error::constant("ERR missing expire time"))?;
                        Ttl::Until(parse_deadline(Expiry { unit, number }, clock, command)?)
                    }
                    None => named,
                });
            } else if sets && (is(word, "fxx") || is(word, "fnx")) {
                let is_first = options.must_exist.replace(is(word, "fxx")).is_none();
                require(is_first, "ERR Only one of FXX or FNX arguments can be specified")?;
            } else {
                return Err(Error::new([b"ERR unknown argument: ", *word].concat()));
            }
        }
        require(!options.fields.is_empty(), "ERR missing FIELDS argument")?;
        Ok(options)
    }
}

/// Whether an HGETEX may name a field twice. Its reply, which all members compute, can then be far larger than the hash.
pub(crate) fn may_repeat_values(args: &[&[u8]]) -> bool {
    let mut seen = BTreeSet::new();
    // The names follow `FIELDS count`.
    args.iter().skip(2).skip_while(|word| !is(word, "fields")).skip(2).any(|name| !seen.insert(name))
}

pub(crate) fn hgetex(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    items.stored::<Hash>(args[1])?;
    let Options { fields, ttl, .. } = Options::parse(&args[2..], items.clock, false)?;
    let deletes = matches!(ttl, Some(Ttl::Until(deadline_ms)) if deadline_ms <= items.clock.ms);
    write_values(items, args[1], fields, deletes, reply)?;
    let names = fields.iter().copied();
    match ttl.unwrap_or(Ttl::Keep) {
        Ttl::Keep => {}
        Ttl::Clear => {
            let clear = |hash: &mut Hash| Ok(fields.iter().filter(|name| hash.clear_deadline(name)).count());
            items.edit_fields(args[1], "hpersist", names, clear)?;
        }
        Ttl::Until(deadline_ms) => set_deadlines(items, args[1], names, deadline_ms, |_, _| true)?,
    }
    Ok(())
}

pub(crate) fn hsetex(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let Options { fields, ttl, must_exist } = Options::parse(&args[2..], items.clock, true)?;
    let (pairs, _) = fields.as_chunks();
    let names = pairs.iter().map(|[name, _]| *name);
    let changes = items.edit_fields(args[1], "hset", names.clone(), |hash| {
        if must_exist.is_some_and(|exists| pairs.iter().any(|[name, _]| hash.get(name).is_some() != exists)) {
            return Ok(0);
        }
        let set = if ttl.is_some() { Hash::set_keeping_deadline } else { Hash::set };
        pairs.iter().for_each(|[name, value]| _ = set(hash, name, value));
        Ok(pairs.len())
    })?;
    if let Some(Ttl::Until(deadline_ms)) = ttl.filter(|_| changes > 0) {
        set_deadlines(items, args[1], names, deadline_ms, |_, _| true)?;
    }
    reply.count((changes > 0).into());
    Ok(())
}
