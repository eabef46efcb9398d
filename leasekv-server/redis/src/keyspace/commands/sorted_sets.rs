//! The basic commands for sorted sets, such as ZADD, ZRANK and ZPOPMIN. More sorted-set commands are in `ranges.rs`,
//! `tables.rs` and `combining.rs`.

use std::cmp::Ordering;

use super::Order;
use super::arguments::{MpopArgs, count, first_or_last, is, require, timeout};
use super::tables::{MAX_COMPACT_BYTES, TableBacked};
use crate::decimal;
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, check_removal, write_each};
use crate::keyspace::storage::items::Items;
use crate::number::{Digits, float};
use crate::reply::Reply;
use crate::types::{ByCursor, Elements, Scores, Slot, SortedSet};

impl TableBacked for SortedSet {
    type Format = Scores;

    const WITH_VALUES: Option<&str> = Some("withscores");

    fn len(&self) -> usize {
        self.len()
    }

    fn get(&self, name: &[u8]) -> Option<Slot<'_>> {
        self.get(name)
    }

    fn by_cursor(&self) -> ByCursor<'_, Scores> {
        self.by_cursor()
    }

    fn is_compact(&self) -> bool {
        const MAX_COMPACT_LEN: usize = 128;
        self.len() <= MAX_COMPACT_LEN && self.iter().all(|member| member.name.len() <= MAX_COMPACT_BYTES)
    }

    fn sort(members: &mut [Slot]) {
        members.sort_by(|a, b| (a.score(), a.name).partial_cmp(&(b.score(), b.name)).unwrap_or(Ordering::Equal));
    }

    fn write(member: Slot, as_text: bool, digits: Digits, reply: &mut Reply) {
        match as_text {
            true => digits.with_text(member.score(), |text| reply.bulk(text)),
            false => write_score(member.score(), digits, reply),
        }
    }
}

fn write_score(score: f64, digits: Digits, reply: &mut Reply) {
    digits.with_text(score, |text| reply.double(text));
}

/// Appends one element of a sorted set to the reply: its name, then its score.
pub(super) fn write(member: Slot, digits: Digits, reply: &mut Reply) {
    reply.bulk(member.name);
    write_score(member.score(), digits, reply);
}

pub(crate) fn zadd(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    add(items, args, reply, false)
}

pub(crate) fn zincrby(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    add(items, args, reply, true)
}

/// ZADD and ZINCRBY.
fn add(items: &mut Items, args: &[&[u8]], reply: &mut Reply, increments: bool) -> CommandResult {
    const OPTIONS: [&str; 6] = ["nx", "xx", "gt", "lt", "ch", "incr"];
    let count = args[2..].iter().take_while(|arg| OPTIONS.iter().any(|it| is(arg, it))).count();
    let (options, rest) = args[2..].split_at(count);
    let [nx, xx, gt, lt, ch, incr] = OPTIONS.map(|word| options.iter().any(|it| is(it, word)));
    let incr = incr || increments;
    let (pairs @ [_, ..], []) = rest.as_chunks() else {
        return Err(Error::SYNTAX);
    };
    require(!(nx && xx), "ERR XX and NX options at the same time are not compatible")?;
    require(
        u8::from(nx) + u8::from(gt) + u8::from(lt) <= 1,
        "ERR GT, LT, and/or NX options at the same time are not compatible",
    )?;
    require(!incr || pairs.len() == 1, "ERR INCR option supports a single increment-element pair")?;
    let scores: Option<Vec<f64>> = pairs.iter().map(|[score, _]| float(score)).collect();
    let scores = scores.ok_or(decimal::INVALID)?;
    let allowed = |score: f64, old: Option<f64>| {
        let Some(old) = old else {
            return (!xx).then_some(score);
        };
        let new = if incr { old + score } else { score };
        (!(nx || gt && new <= old || lt && new >= old)).then_some(new)
    };
    let (mut added, mut last) = (0, None);
    let changed = items.edit(args[1], if incr { "zincr" } else { "zadd" }, |set: &mut SortedSet| {
        let mut changed = 0;
        for (score, [_, name]) in scores.into_iter().zip(pairs) {
            added += usize::from(set.update(name, |old| {
                last = allowed(score, old);
                last.filter(|new| !new.is_nan() && last != old).inspect(|_| changed += 1)
            }));
        }
        Ok(changed)
    })?;
    require(!last.is_some_and(f64::is_nan), "ERR resulting score is not a number (NaN)")?;
    match (incr, last) {
        (true, Some(score)) => write_score(score, items.clock.digits(), reply),
        (true, None) => reply.null(),
        (false, _) => reply.count(if ch { changed } else { added }),
    }
    Ok(())
}

pub(crate) fn zrem(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(
        items.edit(args[1], "zrem", |set: &mut SortedSet| {
            Ok(args[2..].iter().filter(|name| set.remove(name)).count())
        })?,
    );
    Ok(())
}

/// ZRANK and ZREVRANK.
pub(crate) fn zrank(items: &Items, args: &[&[u8]], reply: &mut Reply, order: Order) -> CommandResult {
    let with_score = match args[3..] {
        [] => false,
        [option] if is(option, "withscore") => true,
        [_] => return Err(Error::SYNTAX),
        _ => return Err(Error::wrong_arity(if order == Order::Ascending { "zrank" } else { "zrevrank" })),
    };
    let set = items.collection_or_empty::<SortedSet>(args[1])?;
    let rank = set.rank(args[2]).map(|rank| if order == Order::Ascending { rank } else { set.len() - 1 - rank });
    match (rank, with_score.then(|| set.score(args[2]))) {
        (Some(rank), Some(Some(score))) => {
            reply.array(2);
            reply.count(rank);
            write_score(score, items.clock.digits(), reply);
        }
        (Some(rank), _) => reply.count(rank),
        (None, Some(_)) => reply.null_array(),
        (None, None) => reply.null(),
    }
    Ok(())
}

/// Pops the `count` lowest or highest members, and replies with them. Two callbacks write the RESP headers: `begin`
/// runs once, with the number of members, and `before` runs before each member.
fn pop_members(
    items: &mut Items,
    key: &[u8],
    (count, is_max): (usize, bool),
    reply: &mut Reply,
    begin: impl Fn(&mut Reply, usize),
    before: fn(&mut Reply),
) -> CommandResult {
    check_removal(items, key, count, reply)?;
    let digits = items.clock.digits();
    items.edit(key, if is_max { "zpopmax" } else { "zpopmin" }, |set: &mut SortedSet| {
        let ranks = first_or_last(0..set.len(), count, is_max);
        begin(reply, ranks.len());
        write_each(set.range(ranks.clone()).reversed_if(is_max), reply, |member, reply| {
            before(reply);
            write(member, digits, reply);
        })?;
        set.remove_ranks(ranks.clone());
        Ok(ranks.len())
    })?;
    Ok(())
}

/// The approximate memory for each member while a sorted set is built. The member is stored by rank and by name, and is
/// sorted in between.
pub(super) fn building_bytes(name: &[u8]) -> usize {
    name.len() + name.len().min(1 << 10) + 128
}

/// ZPOPMIN and ZPOPMAX.
pub(crate) fn pop(items: &mut Items, args: &[&[u8]], reply: &mut Reply, order: Order) -> CommandResult {
    let is_max = order == Order::Descending;
    match *args {
        [_, key] => pop_members(items, key, (1, is_max), reply, |reply, len| reply.array(2 * len), |_| {}),
        [_, key, most] => {
            pop_members(items, key, (count(most)?, is_max), reply, |reply, len| reply.pairs(len), |reply| reply.pair())
        }
        _ => Err(Error::SYNTAX),
    }
}

/// BZPOPMIN and BZPOPMAX.
pub(crate) fn bpop(items: &mut Items, args: &[&[u8]], reply: &mut Reply, order: Order) -> CommandResult {
    timeout(args[args.len() - 1])?;
    let Some(key) = items.first_existing::<SortedSet>(&args[1..args.len() - 1])? else {
        reply.null_array();
        return Ok(());
    };
    reply.array(3);
    pop_members(items, key, (1, order == Order::Descending), reply, |reply, _| reply.bulk(key), |_| {})
}

pub(crate) fn zmpop(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    pop_many(items, args, reply, false)
}

pub(crate) fn bzmpop(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    pop_many(items, args, reply, true)
}

/// ZMPOP and BZMPOP.
fn pop_many(items: &mut Items, args: &[&[u8]], reply: &mut Reply, blocks: bool) -> CommandResult {
    let pops = MpopArgs::parse(args, ["min", "max"], blocks)?;
    let Some(key) = items.first_existing::<SortedSet>(pops.keys)? else {
        reply.null_array();
        return Ok(());
    };
    reply.array(2);
    reply.bulk(key);
    pop_members(items, key, (pops.count, pops.is_at_end), reply, |reply, len| reply.array(len), |reply| reply.array(2))
}
