//! The commands for ranges of a sorted set's members: by rank, by score or by name.

use std::ops::Range;

use super::arguments::{first_or_last, integer, next_value, positions, require};
use super::{Order, sorted_sets};
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, check_removal, write_each};
use crate::keyspace::storage::items::Items;
use crate::number::{Digits, float};
use crate::reply::Reply;
use crate::types::{Elements, Slot, SortedSet};

/// Whether a range selects members by rank, by score or by name.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum By {
    Rank,
    Score,
    Name,
}

/// The kind of a command that selects a range.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Form {
    /// ZRANGE, whose options choose the bounds and the order.
    General,
    /// ZRANGESTORE, which has the same options except for WITHSCORES.
    Storing,
    /// A command that implies both, such as ZREVRANGEBYSCORE.
    Fixed(By, Order),
}

/// One end of a range in a sorted set. For example, `Score(5.0, false)` cuts just before the members with score 5, and
/// `Score(5.0, true)` just after them.
#[derive(Clone, Copy)]
enum Boundary<'a> {
    Score(f64, bool),
    Name(&'a [u8], bool),
    BelowAll,
    AboveAll,
}

impl<'a> Boundary<'a> {
    fn parse(by: By, arg: &'a [u8], is_max: bool) -> Result<Boundary<'a>, Error> {
        // Redis reads an empty bound as 0.
        let score = |text: &[u8]| {
            float(if text.is_empty() { b"0" } else { text.trim_ascii_start() })
                .ok_or(Error::constant("ERR min or max is not a float"))
        };
        Ok(match (by, arg) {
            (By::Score, [b'(', rest @ ..]) => Boundary::Score(score(rest)?, !is_max),
            (By::Score, _) => Boundary::Score(score(arg)?, is_max),
            (_, [b'(', name @ ..]) => Boundary::Name(name, !is_max),
            (_, [b'[', name @ ..]) => Boundary::Name(name, is_max),
            (_, b"-") => Boundary::BelowAll,
            (_, b"+") => Boundary::AboveAll,
            _ => {
                return Err(Error::constant("ERR min or max not valid string range item"));
            }
        })
    }

    /// The number of members below the boundary.
    fn rank(self, set: &SortedSet) -> usize {
        match self {
            Boundary::Score(score, with_equal) => {
                set.partition_point(|it| it.score() < score || with_equal && it.score() == score)
            }
            Boundary::Name(name, with_equal) => {
                // Members are sorted by score first, so their names are in order only if all scores are equal.
                // Otherwise the result of a binary search depends on which members it examines. `partition_point`
                // chooses those by the tree's shape, which varies between servers. Search by rank instead, so that all
                // servers get the same result.
                let is_below = |it: Slot| it.name < name || with_equal && it.name == name;
                let mut rest = 0..set.len();
                while !rest.is_empty() {
                    let middle = rest.start.midpoint(rest.end);
                    match set.at(middle).is_some_and(is_below) {
                        true => rest.start = middle + 1,
                        false => rest.end = middle,
                    }
                }
                rest.start
            }
            Boundary::BelowAll => 0,
            Boundary::AboveAll => set.len(),
        }
    }
}

/// The ranks that the arguments `key min max` select.
fn ranks(items: &Items, by: By, [key, min, max]: [&[u8]; 3]) -> Result<Range<usize>, Error> {
    if by == By::Rank {
        return Ok(positions(integer(min)?, integer(max)?, items.row_count::<SortedSet>(key)?));
    }
    let (min, max) = (Boundary::parse(by, min, false)?, Boundary::parse(by, max, true)?);
    let set = items.collection_or_empty(key)?;
    let start = min.rank(&set);
    Ok(start..max.rank(&set).max(start))
}

/// ZCOUNT and ZLEXCOUNT.
pub(crate) fn count(items: &Items, args: &[&[u8]], reply: &mut Reply, by: By) -> CommandResult {
    reply.count(ranks(items, by, [args[1], args[2], args[3]])?.len());
    Ok(())
}

/// ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX.
pub(crate) fn remove(items: &mut Items, args: &[&[u8]], reply: &mut Reply, by: By) -> CommandResult {
    let ranks = ranks(items, by, [args[1], args[2], args[3]])?;
    check_removal(items, args[1], ranks.len(), reply)?;
    let event = match by {
        By::Rank => "zremrangebyrank",
        By::Score => "zremrangebyscore",
        By::Name => "zremrangebylex",
    };
    reply.count(items.edit(args[1], event, |set: &mut SortedSet| {
        set.remove_ranks(ranks.clone());
        Ok(ranks.len())
    })?);
    Ok(())
}

/// A range of a sorted set's members, and the format of the reply.
pub(super) struct Selection {
    pub(crate) ranks: Range<usize>,
    pub(crate) is_reversed: bool,
    pub(crate) with_scores: bool,
}

impl Selection {
    /// Reads the arguments `key min max [option ...]` of a command.
    fn parse(items: &Items, form: Form, args: &[&[u8]]) -> Result<Selection, Error> {
        let (is_general, mut by, mut is_reversed) = match form {
            Form::General | Form::Storing => (true, By::Rank, false),
            Form::Fixed(by, order) => (false, by, order == Order::Descending),
        };
        let (stores, mut with_scores) = (form == Form::Storing, false);
        let (mut offset, mut limit, mut rest) = (0, -1, &args[3..]);
        while let Some(option) = rest.split_off_first() {
            match &*option.to_ascii_lowercase() {
                b"withscores" if !stores => with_scores = true,
                b"limit" if rest.len() >= 2 => {
                    (offset, limit) = (integer(next_value(&mut rest)?)?, integer(next_value(&mut rest)?)?)
                }
                b"rev" if is_general && !is_reversed => is_reversed = true,
                b"byscore" if is_general && by == By::Rank => by = By::Score,
                b"bylex" if is_general && by == By::Rank => by = By::Name,
                _ => return Err(Error::SYNTAX),
            }
        }
        require(
            limit == -1 || by != By::Rank,
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        )?;
        require(
            !with_scores || by != By::Name,
            "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
        )?;
        let (key, first, second) = (args[0], args[1], args[2]);
        let all =
            ranks(items, by, if is_reversed && by != By::Rank { [key, second, first] } else { [key, first, second] })?;
        let ranks = match by {
            By::Rank if is_reversed => {
                let len = items.row_count::<SortedSet>(key)?;
                len - all.end..len - all.start
            }
            By::Rank => all,
            By::Score | By::Name => {
                let [offset, limit] = [offset, limit].map(|it| usize::try_from(it).unwrap_or(usize::MAX));
                let left = all.len().saturating_sub(offset);
                first_or_last(first_or_last(all, left, !is_reversed), limit, is_reversed)
            }
        };
        Ok(Selection { ranks, is_reversed, with_scores })
    }

    pub(super) fn write(self, set: &SortedSet, digits: Digits, reply: &mut Reply) -> CommandResult {
        let members = set.range(self.ranks.clone()).reversed_if(self.is_reversed);
        if !self.with_scores {
            reply.array(self.ranks.len());
            return write_each(members, reply, |member, reply| reply.bulk(member.name));
        }
        reply.pairs(self.ranks.len());
        write_each(members, reply, |member, reply| {
            reply.pair();
            sorted_sets::write(member, digits, reply);
        })
    }
}

/// The number of members that [`zrange`] would return.
pub(crate) fn selected_len(items: &Items, args: &[&[u8]], form: Form) -> Option<usize> {
    Some(Selection::parse(items, form, args.get(1..).filter(|it| it.len() >= 3)?).ok()?.ranks.len())
}

/// ZRANGE, ZREVRANGE, and their variants BYSCORE and BYLEX.
pub(crate) fn zrange(items: &Items, args: &[&[u8]], reply: &mut Reply, form: Form) -> CommandResult {
    Selection::parse(items, form, &args[1..])?.write(&*items.collection_or_empty(args[1])?, items.clock.digits(), reply)
}

pub(crate) fn zrangestore(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let ranks = Selection::parse(items, Form::Storing, &args[2..])?.ranks;
    let source = items.collection_or_empty::<SortedSet>(args[2])?;
    if reply.guard.is_some() {
        reply.check_room(source.range(ranks.clone()).map(|member| sorted_sets::building_bytes(member.name)).sum())?;
    }
    let members = source.range(ranks).inspect(|member| items.note_visit(member.name));
    let result = SortedSet::from_ranked(members.map(|member| (member.name, member.score())));
    reply.count(items.store(args[1], "zrangestore", result));
    Ok(())
}
