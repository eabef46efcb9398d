//! The commands for strings, including the ones that treat strings as numbers.

use super::arguments::{at_least, is, next_value, require};
use super::comparing::{self, Comparison};
use super::expiry::{Expiry, Unit, clear_expiry, set_expiry};
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, MAX_VALUE_BYTES, TOO_LONG, check_reply};
use crate::keyspace::storage::events::Class;
use crate::keyspace::storage::item::{Item, Value};
use crate::keyspace::storage::items::Items;
use crate::number::integer;
use crate::reply::Reply;
use crate::table::NoOp;
use crate::trie::Position;
use crate::{LogVersion, decimal};

/// The number of keys that MGET prefetches at a time.
const PREFETCHED_KEYS: usize = 32;

/// Returns a key's string value, or `None` if the key does not exist. Fails with `WRONGTYPE` for any other type.
pub(super) fn string(item: Option<&Item>) -> Result<Option<&[u8]>, Error> {
    match item.map(Item::value) {
        None => Ok(None),
        Some(Value::String(value)) => Ok(Some(value)),
        Some(Value::Collection(_)) => Err(Error::WRONG_TYPE),
    }
}

/// Sets a key to a string, and notifies subscribers of `event`.
pub(super) fn put(
    items: &mut Items,
    position: &Position,
    event: &'static str,
    [key, value]: [&[u8]; 2],
    expiry_ms: Option<u64>,
) {
    items.put_string(position, [key, value], expiry_ms);
    items.notify(Class::String, event, key);
}

pub(crate) fn get(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.bulk_or_null(string(items.get(args[1]))?);
    Ok(())
}

pub(crate) fn strlen(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(string(items.get(args[1]))?.map_or(0, <[u8]>::len));
    Ok(())
}

pub(crate) fn digest(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let digest = string(items.get(args[1]))?.map(comparing::digest);
    reply.bulk_or_null(digest.as_ref().map(|it| &it[..]));
    Ok(())
}

/// Runs GETRANGE or SUBSTR.
pub(crate) fn getrange(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.bulk(range(items, args)?);
    Ok(())
}

/// Returns the substring for `GETRANGE key start end`. Both bounds are inclusive, and negative ones count from the end
/// of the string.
pub(crate) fn range<'a>(items: &'a Items, args: &[&[u8]]) -> Result<&'a [u8], Error> {
    let bound = |arg| integer(arg).ok_or(Error::NOT_INTEGER);
    let (start, end) = (bound(args[2])?, bound(args[3])?);
    let value = string(items.get(args[1]))?.unwrap_or_default();
    if start < 0 && end < start {
        return Ok(b"");
    }
    let len = value.len() as i64;
    // As in Redis, an index before the start of the string is clamped to 0. So the range `0 -100` of "abc" is "a".
    let from_start = |bound: i64| i64::max(if bound < 0 { bound + len } else { bound }, 0);
    let end = from_start(end).saturating_add(1).min(len);
    let start = from_start(start).min(end);
    Ok(&value[start as usize..end as usize])
}

/// Runs MGET. A key whose value is not a string is treated as missing.
pub(crate) fn mget(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let start = reply.position();
    reply.array(args.len() - 1);
    for keys in args[1..].chunks(PREFETCHED_KEYS) {
        items.prefetch(keys.iter().copied());
        for key in keys {
            reply.bulk_or_null(string(items.get(key)).unwrap_or(None));
            check_reply(start, reply)?;
        }
    }
    Ok(())
}

/// The options of a SET or MSETEX request, which follow the last value.
#[derive(Debug, Default)]
struct Options<'a> {
    /// `true` for `XX`, and `false` for `NX`.
    must_exist: Option<bool>,
    comparison: Option<(Comparison, &'a [u8])>,
    returns_old: bool,
    keeps_ttl: bool,
    expiry: Option<Expiry<'a>>,
}

fn options<'a>(words: &[&'a [u8]], version: LogVersion) -> Result<Options<'a>, Error> {
    let mut options = Options::default();
    let mut rest = words;
    while let Some(word) = rest.split_off_first() {
        if let Some(unit) = Unit::named(word) {
            // As in Redis, `EX 5 EX 6` is valid and the last one counts, but `EX 5 PX 6` is an error.
            if options.keeps_ttl || options.expiry.is_some_and(|end| end.unit != unit) {
                return Err(Error::SYNTAX);
            }
            options.expiry = Some(Expiry { unit, number: next_value(&mut rest)? });
            continue;
        }
        // Redis 8 lets `NX` or `XX` follow a comparison, but not precede it. It also lets a comparison be repeated.
        let earlier = options.comparison.map(|(comparison, _)| comparison);
        let may_follow = earlier.is_none() || version.has_options_of_8();
        match options.must_exist {
            None | Some(false) if is(word, "nx") && may_follow => options.must_exist = Some(false),
            None | Some(true) if is(word, "xx") && may_follow => options.must_exist = Some(true),
            _ if is(word, "get") => options.returns_old = true,
            _ if is(word, "keepttl") && options.expiry.is_none() => options.keeps_ttl = true,
            None if may_follow => {
                let comparison = Comparison::named(word)
                    .filter(|it| *it == Comparison::IFEQ || version.has_options_of_8())
                    .filter(|it| earlier.is_none_or(|earlier| earlier == *it));
                options.comparison = Some((comparison.ok_or(Error::SYNTAX)?, next_value(&mut rest)?));
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(options)
}

pub(crate) fn no_op_of_set(args: &[&[u8]]) -> NoOp {
    no_op_of(&args[3..])
}

pub(crate) fn no_op_of_msetex(args: &[&[u8]]) -> NoOp {
    let pairs = integer(args[1]).and_then(|count| usize::try_from(count).ok()?.checked_mul(2));
    pairs.and_then(|words| args[2..].get(words..)).map_or(NoOp::Never, no_op_of)
}

fn no_op_of(words: &[&[u8]]) -> NoOp {
    match options(words, LogVersion::LATEST) {
        Ok(Options { must_exist: Some(false), .. }) => NoOp::IfExists,
        Ok(Options { must_exist: Some(true), .. }) => NoOp::IfMissing,
        Ok(Options { comparison: Some((comparison, _)), .. }) if !comparison.is_negated => NoOp::IfMissing,
        _ => NoOp::Never,
    }
}

pub(crate) fn set(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (key, value) = (args[1], args[2]);
    if args.len() == 3 {
        let position = items.locate_for_write(key);
        put(items, &position, "set", [key, value], None);
        reply.ok();
        return Ok(());
    }
    let options = options(&args[3..], items.clock.log_version())?;
    let expiry_ms = match options.expiry {
        Some(expiry) => Some(expiry.positive_ms(items.clock, "set")?),
        None => None,
    };
    let position = items.locate_for_write(key);
    let old = items.at(&position);
    if options.returns_old {
        reply.bulk_or_null(string(old)?);
    }
    let is_set = match options.comparison {
        _ if options.must_exist == Some(old.is_none()) => false,
        Some((comparison, argument)) => comparison.holds(string(old)?, argument)?,
        None => true,
    };
    if is_set {
        let kept = old.filter(|_| options.keeps_ttl).and_then(Item::expiry_ms);
        put(items, &position, "set", [key, value], expiry_ms.or(kept));
        if expiry_ms.is_some() {
            items.notify(Class::Generic, "expire", key);
        }
    }
    match is_set {
        _ if options.returns_old => {}
        true => reply.ok(),
        false => reply.null(),
    }
    Ok(())
}

pub(crate) fn setex(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    set_expiring(items, args, reply, false)
}

pub(crate) fn psetex(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    set_expiring(items, args, reply, true)
}

/// Runs SETEX or PSETEX.
fn set_expiring(items: &mut Items, args: &[&[u8]], reply: &mut Reply, is_in_ms: bool) -> CommandResult {
    let (name, unit) = match is_in_ms {
        true => ("psetex", Unit::Ms),
        false => ("setex", Unit::Seconds),
    };
    let expiry = Expiry { unit, number: args[2] };
    let expiry_ms = expiry.positive_ms(items.clock, name)?;
    let position = items.locate_for_write(args[1]);
    put(items, &position, "set", [args[1], args[3]], Some(expiry_ms));
    items.notify(Class::Generic, "expire", args[1]);
    reply.ok();
    Ok(())
}

pub(crate) fn setnx(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let position = items.locate_for_write(args[1]);
    let is_new = items.at(&position).is_none();
    if is_new {
        put(items, &position, "set", [args[1], args[2]], None);
    }
    reply.count(is_new.into());
    Ok(())
}

pub(crate) fn getset(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let position = items.locate_for_write(args[1]);
    reply.bulk_or_null(string(items.at(&position))?);
    put(items, &position, "set", [args[1], args[2]], None);
    Ok(())
}

pub(crate) fn getdel(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let position = items.locate_for_write(args[1]);
    reply.bulk_or_null(string(items.at(&position))?);
    items.delete(position);
    Ok(())
}

pub(crate) fn delifeq(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let position = items.locate_for_write(args[1]);
    let is_equal = string(items.at(&position))? == Some(args[2]);
    if is_equal {
        items.delete(position);
    }
    reply.count(is_equal.into());
    Ok(())
}

/// Runs DELEX. As in Redis, the condition is not even parsed if the key is missing.
pub(crate) fn delex(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    const NO_STRING: Error = Error::constant("ERR Key should be of string type if conditions are specified");
    const INVALID: Error = Error::constant("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
    let position = items.locate_for_write(args[1]);
    let is_deleted = match (items.at(&position), &args[2..]) {
        (item, []) => item.is_some(),
        (None, [_, _]) => false,
        (item, [word, argument]) => {
            let value = string(item).map_err(|_| NO_STRING)?;
            Comparison::named(word).ok_or(INVALID)?.holds(value, argument)?
        }
        _ => return Err(Error::wrong_arity("delex")),
    };
    if is_deleted {
        items.delete(position);
    }
    reply.count(is_deleted.into());
    Ok(())
}

/// The change that GETEX makes to the expiry time of a key.
#[derive(Clone, Copy, Debug)]
enum ExpiryChange<'a> {
    Same,
    Never,
    At(Expiry<'a>),
}

fn expiry_change<'a>(words: &[&'a [u8]]) -> Result<ExpiryChange<'a>, Error> {
    let mut new = ExpiryChange::Same;
    let mut rest = words;
    while let [word, after @ ..] = rest {
        (new, rest) = match (new, Unit::named(word), after) {
            (ExpiryChange::Same, Some(unit), [number, after @ ..]) => {
                (ExpiryChange::At(Expiry { unit, number }), after)
            }
            // As in Redis, `EX 5 EX 6` is valid and the last one counts, but `EX 5 PX 6` is an error.
            (ExpiryChange::At(expiry), Some(unit), [number, after @ ..]) if expiry.unit == unit => {
                (ExpiryChange::At(Expiry { unit, number }), after)
            }
            (ExpiryChange::Same | ExpiryChange::Never, None, _) if word.eq_ignore_ascii_case(b"persist") => {
                (ExpiryChange::Never, after)
            }
            _ => return Err(Error::SYNTAX),
        };
    }
    Ok(new)
}

pub(crate) fn getex(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let new = expiry_change(&args[2..])?;
    let position = items.locate_for_write(args[1]);
    let value = string(items.at(&position))?;
    reply.bulk_or_null(value);
    match new {
        _ if value.is_none() => {}
        ExpiryChange::Same => {}
        ExpiryChange::Never => {
            clear_expiry(items, args[1], &position);
        }
        ExpiryChange::At(expiry) => {
            let expiry_ms = expiry.positive_ms(items.clock, "getex")?;
            set_expiry(items, args[1], position, expiry_ms);
        }
    }
    Ok(())
}

/// Splits the arguments of MSET or MSETNX into keys and values.
fn pairs<'a>(args: &'a [&'a [u8]], name: &str) -> Result<impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone, Error> {
    let (pairs, rest) = args[1..].as_chunks::<2>();
    match rest {
        [] => Ok(pairs.iter().map(|&[key, value]| (key, value))),
        _ => Err(Error::wrong_arity(name)),
    }
}

fn put_all<'a>(items: &mut Items, pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>) {
    for (key, value) in pairs {
        let position = items.locate_for_write(key);
        put(items, &position, "set", [key, value], None);
    }
}

pub(crate) fn mset(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    put_all(items, pairs(args, "mset")?);
    reply.ok();
    Ok(())
}

pub(crate) fn msetnx(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let pairs = pairs(args, "msetnx")?;
    let are_new = pairs.clone().all(|(key, _)| items.get(key).is_none());
    if are_new {
        put_all(items, pairs);
    }
    reply.count(are_new.into());
    Ok(())
}

/// Runs MSETEX, which sets all of its keys or none.
pub(crate) fn msetex(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    const INVALID_COUNT: &str = "ERR invalid numkeys value";
    let count = at_least(1, args[1], INVALID_COUNT)?;
    require(i32::try_from(count).is_ok(), INVALID_COUNT)?;
    let split = args[2..].split_at_checked(2 * count);
    let (pairs, rest) = split.ok_or(Error::constant("ERR wrong number of key-value pairs"))?;
    let (pairs, options) = (pairs.as_chunks::<2>().0, options(rest, items.clock.log_version())?);
    if options.returns_old || options.comparison.is_some() {
        return Err(Error::SYNTAX);
    }
    let expiry_ms = options.expiry.map(|it| it.positive_ms(items.clock, "msetex")).transpose()?;
    let is_set = options.must_exist.is_none_or(|must| pairs.iter().all(|[key, _]| items.get(key).is_some() == must));
    for &[key, value] in pairs.iter().filter(|_| is_set) {
        let position = items.locate_for_write(key);
        let kept = items.at(&position).filter(|_| options.keeps_ttl).and_then(Item::expiry_ms);
        items.put_string(&position, [key, value], expiry_ms.or(kept));
        // SET has these events in the other order.
        if expiry_ms.is_some() {
            items.notify(Class::Generic, "expire", key);
        }
        items.notify(Class::String, "set", key);
    }
    reply.count(is_set.into());
    Ok(())
}

pub(crate) fn append(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let position = items.locate_for_write(args[1]);
    let len = string(items.at(&position))?.map_or(0, <[u8]>::len);
    overwrite(items, args[1], "append", &position, len, args[2], reply)
}

pub(crate) fn setrange(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let offset = integer(args[2]).ok_or(Error::NOT_INTEGER)?;
    let offset = usize::try_from(offset);
    let offset = offset.map_err(|_| Error::constant("ERR offset is out of range"))?;
    let position = items.locate_for_write(args[1]);
    let len = string(items.at(&position))?.map_or(0, <[u8]>::len);
    match args[3] {
        b"" => {
            reply.count(len);
            Ok(())
        }
        new => overwrite(items, args[1], "setrange", &position, offset, new, reply),
    }
}

/// Writes bytes into a string from `offset` on, and replies with the string's new length. Creates the key if it does
/// not exist.
fn overwrite(
    items: &mut Items,
    key: &[u8],
    event: &'static str,
    position: &Position,
    offset: usize,
    new: &[u8],
    reply: &mut Reply,
) -> CommandResult {
    if offset.saturating_add(new.len()) > MAX_VALUE_BYTES {
        return Err(TOO_LONG);
    }
    let len = match position.is_occupied() {
        true => items.overwrite(position, offset, new),
        false => {
            let mut item = Item::string(key, b"", None);
            let len = item.overwrite(offset, new);
            items.put(position, item);
            len
        }
    };
    items.notify(Class::String, event, key);
    reply.count(len);
    Ok(())
}

/// Runs INCR or INCRBY.
pub(crate) fn increment(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let by = amount(args)?;
    add(items, args[1], by, reply)
}

/// Runs DECR or DECRBY.
pub(crate) fn decrement(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let by = amount(args)?.checked_neg();
    let by = by.ok_or(Error::constant("ERR decrement would overflow"))?;
    add(items, args[1], by, reply)
}

fn amount(args: &[&[u8]]) -> Result<i64, Error> {
    match args.get(2) {
        Some(amount) => integer(amount).ok_or(Error::NOT_INTEGER),
        None => Ok(1),
    }
}

fn add(items: &mut Items, key: &[u8], by: i64, reply: &mut Reply) -> CommandResult {
    let position = items.locate_for_write(key);
    let old = items.at(&position);
    let value = match string(old)? {
        Some(value) => integer(value).ok_or(Error::NOT_INTEGER)?,
        None => 0,
    };
    let value = value.checked_add(by);
    let value = value.ok_or(Error::constant("ERR increment or decrement would overflow"))?;
    let expiry_ms = old.and_then(Item::expiry_ms);
    put(items, &position, "incrby", [key, itoa::Buffer::new().format(value).as_bytes()], expiry_ms);
    reply.integer(value);
    Ok(())
}

pub(crate) fn incrbyfloat(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let position = items.locate_for_write(args[1]);
    let old = items.at(&position);
    let sum = decimal::sum(string(old)?.unwrap_or(b"0"), args[2])?;
    let expiry_ms = old.and_then(Item::expiry_ms);
    put(items, &position, "incrbyfloat", [args[1], sum.as_bytes()], expiry_ms);
    reply.bulk(sum.as_bytes());
    Ok(())
}
