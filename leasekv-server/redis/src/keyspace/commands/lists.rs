//! The commands for lists. Nothing in this file blocks: a command such as BLPOP just replies with null if it finds no
//! element. `waiting.rs` explains how the client is then made to wait.

use super::arguments::{
    MpopArgs, at_least, count, first_or_last, integer, is_second_keyword, next_value, positions, require, timeout,
    zero_as_unlimited,
};
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, MAX_VALUE_BYTES, check_removal, collect_checked, write_each};
use crate::keyspace::storage::items::Items;
use crate::reply::Reply;
use crate::types::{Elements, List};

const ENDS: [&str; 2] = ["left", "right"];

/// The end of a list on which a command works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Left,
    Right,
}

/// Returns a list's size in bytes, counting 4 bytes of overhead per element. Old versions of the log format (before
/// version 3) use this size to enforce limits.
pub(in crate::keyspace) fn legacy_bytes(list: &List) -> usize {
    list.bytes() + 4 * list.len()
}

/// The position at which an element is pushed.
fn end_of(list: &List, is_right: bool) -> usize {
    if is_right { list.len() } else { 0 }
}

fn push_event(is_right: bool) -> &'static str {
    if is_right { "rpush" } else { "lpush" }
}

/// LPUSH and RPUSH.
pub(crate) fn push(items: &mut Items, args: &[&[u8]], reply: &mut Reply, end: End) -> CommandResult {
    let (elements, is_limited) = (&args[2..], !items.clock.log_version().has_large_collections());
    items.edit(args[1], push_event(end == End::Right), |list: &mut List| {
        if is_limited && legacy_bytes(list) + elements.iter().map(|it| it.len() + 4).sum::<usize>() > MAX_VALUE_BYTES {
            return Err(Error::new(format!("ERR a list cannot have more than {MAX_VALUE_BYTES} bytes")));
        }
        elements.iter().for_each(|element| list.insert(end_of(list, end == End::Right), element));
        reply.count(list.len());
        Ok(elements.len())
    })?;
    Ok(())
}

/// LPUSHX and RPUSHX.
pub(crate) fn pushx(items: &mut Items, args: &[&[u8]], reply: &mut Reply, end: End) -> CommandResult {
    match items.stored::<List>(args[1])? {
        Some(_) => push(items, args, reply, end),
        None => llen(items, args, reply),
    }
}

/// Pops elements from one end of a list. The reply is an array if `count` is given, and a single element otherwise.
fn pop_elements(
    items: &mut Items,
    key: &[u8],
    is_right: bool,
    count: Option<usize>,
    reply: &mut Reply,
) -> CommandResult {
    items.edit(key, if is_right { "rpop" } else { "lpop" }, |list: &mut List| {
        let taken = first_or_last(0..list.len(), count.unwrap_or(1), is_right);
        if count.is_some() {
            reply.array(taken.len());
        }
        write_each(list.range(taken.clone()).reversed_if(is_right), reply, |it, reply| reply.bulk(it))?;
        list.remove_range(taken.clone());
        Ok(taken.len())
    })?;
    Ok(())
}

/// LPOP and RPOP.
pub(crate) fn pop(items: &mut Items, args: &[&[u8]], reply: &mut Reply, end: End) -> CommandResult {
    if args.len() > 3 {
        return Err(Error::wrong_arity_of(args));
    }
    let count = args.get(2).copied().map(count).transpose()?;
    match (items.stored::<List>(args[1])?, count) {
        (Some(_), _) => pop_elements(items, args[1], end == End::Right, count, reply)?,
        (None, Some(_)) => reply.null_array(),
        (None, None) => reply.null(),
    }
    Ok(())
}

fn pop_from_first(
    items: &mut Items,
    keys: &[&[u8]],
    is_right: bool,
    count: Option<usize>,
    reply: &mut Reply,
) -> CommandResult {
    let Some(key) = items.first_existing::<List>(keys)? else {
        reply.null_array();
        return Ok(());
    };
    reply.array(2);
    reply.bulk(key);
    pop_elements(items, key, is_right, count, reply)
}

/// BLPOP and BRPOP.
pub(crate) fn bpop(items: &mut Items, args: &[&[u8]], reply: &mut Reply, end: End) -> CommandResult {
    timeout(args[args.len() - 1])?;
    pop_from_first(items, &args[1..args.len() - 1], end == End::Right, None, reply)
}

pub(crate) fn lmpop(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    pop_many(items, args, reply, false)
}

pub(crate) fn blmpop(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    pop_many(items, args, reply, true)
}

/// LMPOP and BLMPOP.
fn pop_many(items: &mut Items, args: &[&[u8]], reply: &mut Reply, blocks: bool) -> CommandResult {
    let pops = MpopArgs::parse(args, ENDS, blocks)?;
    pop_from_first(items, pops.keys, pops.is_at_end, Some(pops.count), reply)
}

/// LMOVE, BLMOVE, RPOPLPUSH and BRPOPLPUSH.
pub(crate) fn lmove(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (from_right, to_right, rest) = match &args[3..] {
        [from, to, rest @ ..] => (is_second_keyword(from, ENDS)?, is_second_keyword(to, ENDS)?, rest),
        rest => (true, false, rest),
    };
    rest.first().copied().map(timeout).transpose()?;
    let source = items.collection::<List>(args[1])?;
    let Some(element) = source.and_then(|list| list.text(if from_right { list.len() - 1 } else { 0 })) else {
        reply.null();
        return Ok(());
    };
    // Push before popping, because source and destination may be the same list. Popping its only element first would
    // delete the key and lose its expiry time.
    items.edit(args[2], push_event(to_right), |list: &mut List| {
        list.insert_text(end_of(list, to_right), &element);
        Ok(1)
    })?;
    pop_elements(items, args[1], from_right, None, reply)
}

pub(crate) fn llen(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(items.row_count::<List>(args[1])?);
    Ok(())
}

pub(crate) fn lrange(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (start, stop) = (integer(args[2])?, integer(args[3])?);
    let list = items.collection_or_empty::<List>(args[1])?;
    let elements = list.range(positions(start, stop, list.len()));
    reply.array(elements.len());
    write_each(elements, reply, |it, reply| reply.bulk(it))
}

fn position(list: &List, arg: &[u8]) -> Result<Option<usize>, Error> {
    let index = integer(arg)?;
    Ok(positions(index, index, list.len()).next())
}

pub(crate) fn lindex(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    match items.collection::<List>(args[1])? {
        Some(list) => reply.bulk_or_null(position(&list, args[2])?.and_then(|at| list.get(at))),
        None => reply.null(),
    }
    Ok(())
}

pub(crate) fn lset(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    items.edit(args[1], "lset", |list: &mut List| {
        require(!list.is_empty(), "ERR no such key")?;
        let at = position(list, args[2])?.ok_or(Error::constant("ERR index out of range"))?;
        list.set(at, args[3]);
        Ok(1)
    })?;
    reply.ok();
    Ok(())
}

pub(crate) fn ltrim(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (start, stop) = (integer(args[2])?, integer(args[3])?);
    items.edit(args[1], "ltrim", |list: &mut List| {
        let kept = positions(start, stop, list.len());
        list.remove_range(kept.end..usize::MAX);
        list.remove_range(0..kept.start);
        Ok(1)
    })?;
    reply.ok();
    Ok(())
}

/// Returns the indices of the elements equal to `wanted`. Scans at most `max_scanned` elements, starting at the tail if
/// `from_right` is set.
fn matches(
    items: &Items,
    list: &List,
    wanted: &[u8],
    from_right: bool,
    max_scanned: usize,
) -> impl Iterator<Item = usize> {
    /// If a Lua script runs this search, the script's work budget is charged once per this many elements scanned.
    const PER_VISIT: usize = 16;
    let seen = list.iter().reversed_if(from_right).take(max_scanned).enumerate();
    let found = seen.filter(move |(at, it)| {
        if at % PER_VISIT == 0 {
            items.note_visit(wanted);
        }
        *it == wanted
    });
    found.map(move |(at, _)| if from_right { list.len() - 1 - at } else { at })
}

pub(crate) fn linsert(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let is_after = is_second_keyword(args[2], ["before", "after"])?;
    let Some(list) = items.collection::<List>(args[1])? else {
        reply.count(0);
        return Ok(());
    };
    let Some(at) = matches(items, &list, args[3], false, usize::MAX).next() else {
        reply.integer(-1);
        return Ok(());
    };
    items.edit(args[1], "linsert", |list: &mut List| {
        list.insert(at + usize::from(is_after), args[4]);
        Ok(1)
    })?;
    llen(items, args, reply)
}

pub(crate) fn lrem(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let count = integer(args[2])?;
    let most = zero_as_unlimited(count.unsigned_abs() as usize);
    let mut found = collect_checked(
        matches(items, &*items.collection_or_empty(args[1])?, args[3], count < 0, usize::MAX).take(most),
        reply,
    )?;
    check_removal(items, args[1], found.len(), reply)?;
    found.sort_unstable();
    reply.count(items.edit(args[1], "lrem", |list: &mut List| {
        for run in found.chunk_by(|a, b| a + 1 == *b).rev() {
            list.remove_range(run[0]..run[0] + run.len());
        }
        Ok(found.len())
    })?);
    Ok(())
}

pub(crate) fn lpos(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (mut rank, mut count, mut most, mut rest) = (1, None, 0, &args[3..]);
    while let Some(option) = rest.split_off_first() {
        let value = next_value(&mut rest)?;
        match &*option.to_ascii_lowercase() {
            b"rank" => rank = integer(value)?,
            b"count" => count = Some(at_least(0, value, "ERR COUNT can't be negative")?),
            b"maxlen" => most = at_least(0, value, "ERR MAXLEN can't be negative")?,
            _ => return Err(Error::SYNTAX),
        }
        require(
            rank != 0,
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list",
        )?;
    }
    let list = items.collection_or_empty(args[1])?;
    let found =
        matches(items, &list, args[2], rank < 0, zero_as_unlimited(most)).skip(rank.unsigned_abs() as usize - 1);
    let found = collect_checked(found.take(count.map_or(1, zero_as_unlimited)), reply)?;
    match count {
        Some(_) => reply.array(found.len()),
        None if found.is_empty() => reply.null(),
        None => {}
    }
    write_each(found, reply, |at, reply| reply.count(at))
}
