//! Unions, intersections and differences of sets and sorted sets.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::arguments::{at_least, integer, is, next_value, zero_as_unlimited};
use super::ranges::Selection;
use super::{sets, sorted_sets};
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, push_checked};
use crate::keyspace::storage::items::Items;
use crate::number::float;
use crate::reply::Reply;
use crate::table::find;
use crate::types::{Collection, CollectionType, Name, Set, SortedSet, Stored};

/// The time limit is checked after names of this total length have been looked up.
const BYTES_BETWEEN_CHECKS: usize = 1 << 20;
/// The cost of looking up a name, besides its length.
const VISIT_BYTES: usize = 256;

/// A union drops its duplicates whenever it has doubled, from twice this length on.
const MIN_MERGED_LEN: usize = 512;

/// One input of a set operation: a plain set or a sorted set. Members of a plain set have the score 1.
struct Source<'a> {
    /// `None` for a missing key.
    collection: Option<Rc<Cow<'a, Collection>>>,
    weight: f64,
}

impl Source<'_> {
    fn set(&self) -> Option<&Set> {
        Set::downcast(self.collection.as_ref()?)
    }

    fn sorted(&self) -> Option<&SortedSet> {
        SortedSet::downcast(self.collection.as_ref()?)
    }

    fn len(&self) -> usize {
        self.collection.as_ref().map_or(0, |it| it.row_count())
    }

    /// The members with their weighted scores.
    fn members(&self) -> impl Iterator<Item = (Name<'_>, f64)> {
        let plain = self.set().into_iter().flat_map(Set::iter).map(|it| (it.hashed_name(), 1.0));
        let sorted = self.sorted().into_iter().flat_map(|set| set.by_cursor().from(0));
        let all = plain.chain(sorted.map(|it| (it.hashed_name(), it.score())));
        all.map(|(name, score)| (name, or_zero(score * self.weight)))
    }

    /// The score of the member `name`, multiplied by this set's weight. The product may be NaN (infinity times 0).
    fn score(&self, name: Name) -> Option<f64> {
        let plain = self.set().and_then(|set| set.find(name)).map(|_| 1.0);
        Some(plain.or_else(|| Some(self.sorted()?.find(name)?.score()))? * self.weight)
    }
}

fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// What a command does with the members that it finds.
#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    List,
    Store,
    Count,
}

/// A parsed union, intersection or difference request, with its input sets.
struct SetOperation<'a> {
    items: &'a Items,
    operation: Operation,
    sources: Vec<Source<'a>>,
    /// The function that combines two scores of a member.
    aggregate: fn(f64, f64) -> f64,
    with_scores: bool,
    /// The LIMIT option of SINTERCARD and ZINTERCARD: the maximum number of members to count.
    limit: usize,
}

impl<'a> SetOperation<'a> {
    /// Looks up the input sets at `keys`. They may be sorted sets only if `allows_sorted`.
    fn of(items: &'a Items, operation: Operation, allows_sorted: bool, keys: &[&[u8]]) -> Result<Self, Error> {
        // A request may name one key very often, so each is opened only once.
        let mut opened = BTreeMap::new();
        let source = |&key| {
            let sorted = items.stored::<SortedSet>(key).unwrap_or(None).filter(|_| allows_sorted);
            let stored = if sorted.is_some() { sorted } else { items.stored::<Set>(key)? };
            let share = |it: Stored<'a>| Rc::clone(opened.entry(key).or_insert_with(|| Rc::new(it.open())));
            Ok(Source { collection: stored.map(share), weight: 1.0 })
        };
        let sources = keys.iter().map(source).collect::<Result<_, Error>>()?;
        Ok(SetOperation {
            items,
            operation,
            sources,
            aggregate: |a, b| or_zero(a + b),
            with_scores: false,
            limit: usize::MAX,
        })
    }

    /// Reads a request for sorted sets, which ends with `numkeys key ... [option ...]`.
    fn parse(items: &'a Items, operation: Operation, purpose: Purpose, request: &[&[u8]]) -> Result<Self, Error> {
        let args = &request[if purpose == Purpose::Store { 2 } else { 1 }..];
        let Ok(count @ 1..) = usize::try_from(integer(args[0])?) else {
            let name = own_name(request);
            return Err(Error::new(format!("ERR at least 1 input key is needed for '{name}' command")));
        };
        let (keys, mut rest) = args[1..].split_at_checked(count).ok_or(Error::SYNTAX)?;
        let mut all = SetOperation::of(items, operation, true, keys)?;
        let counts = purpose == Purpose::Count;
        let aggregates = !counts && all.operation != Operation::Difference;
        while let Some(option) = rest.split_off_first() {
            match &*option.to_ascii_lowercase() {
                b"weights" if aggregates && rest.len() >= count => {
                    for source in &mut all.sources {
                        source.weight =
                            float(next_value(&mut rest)?).ok_or(Error::constant("ERR weight value is not a float"))?;
                    }
                }
                b"aggregate" if aggregates => {
                    all.aggregate = match &*next_value(&mut rest)?.to_ascii_lowercase() {
                        b"sum" => |a, b| or_zero(a + b),
                        b"min" => f64::min,
                        b"max" => f64::max,
                        _ => return Err(Error::SYNTAX),
                    }
                }
                b"withscores" if purpose == Purpose::List => all.with_scores = true,
                b"limit" if counts => all.limit = limit(next_value(&mut rest)?)?,
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(all)
    }

    /// Calls `take` for each member of the result. A union is not deduplicated: a member of two input sets is visited
    /// twice.
    ///
    /// # Errors
    /// If the request reaches its time limit. A short request can name the same large set many times.
    fn visit<'s>(&'s mut self, reply: &Reply, mut take: impl FnMut(Name<'s>, f64) -> CommandResult) -> CommandResult {
        if self.operation != Operation::Difference {
            self.sources.sort_by_key(Source::len);
        }
        let visited = if self.operation == Operation::Union { self.sources.len() } else { 1 };
        let (visited, others) = self.sources.split_at(visited);
        let (mut taken, mut unchecked_bytes) = (0, 0_usize);
        for (name, score) in visited.iter().flat_map(Source::members) {
            if unchecked_bytes >= BYTES_BETWEEN_CHECKS {
                unchecked_bytes = 0;
                reply.check_time()?;
            }
            let mut note_visit = || {
                self.items.note_visit(name.bytes);
                unchecked_bytes += VISIT_BYTES + name.bytes.len();
            };
            note_visit();
            let mut scores = others.iter().inspect(|_| note_visit()).map(|it| it.score(name));
            let score = match self.operation {
                Operation::Difference => scores.all(|it| it.is_none()).then_some(score),
                _ => scores.try_fold(score, |all, next| Some((self.aggregate)(all, next?))),
            };
            if let Some(score) = score {
                take(name, score)?;
                taken += 1;
                if taken == self.limit {
                    break;
                }
            }
        }
        Ok(())
    }

    fn count(mut self, reply: &Reply) -> Result<usize, Error> {
        let mut count = 0;
        self.visit(reply, |_, _| {
            count += 1;
            Ok(())
        })?;
        Ok(count)
    }

    /// The members of the result with their scores, in the order of a table.
    fn members(&mut self, reply: &Reply) -> Result<Vec<(Name<'_>, f64)>, Error> {
        let (is_union, aggregate) = (self.operation == Operation::Union, self.aggregate);
        // Each input has that order, and a stable sort merges such runs quickly. It also keeps the order of additions.
        let merge = |all: &mut Vec<(Name, f64)>| {
            all.sort_by(|a, b| a.0.compare(b.0));
            all.dedup_by(|next, kept| {
                let is_same = next.0.compare(kept.0).is_eq();
                kept.1 = if is_same { aggregate(kept.1, next.1) } else { kept.1 };
                is_same
            });
        };
        let (mut all, mut merged_len) = (Vec::new(), MIN_MERGED_LEN);
        self.visit(reply, |name, score| {
            push_checked(&mut all, (name, score), reply)?;
            if is_union && all.len() > 2 * merged_len {
                reply.check_room(size_of_val(all.as_slice()) / 2)?;
                merge(&mut all);
                merged_len = merged_len.max(all.len());
            }
            Ok(())
        })?;
        if is_union {
            reply.check_room(size_of_val(all.as_slice()) / 2)?;
            merge(&mut all);
        }
        Ok(all)
    }

    fn set(mut self, reply: &Reply) -> Result<Set, Error> {
        let all = self.members(reply)?;
        reply.check_room(all.iter().map(|(name, _)| sets::member_bytes(name.bytes)).sum())?;
        Ok(Set::from_sorted(all.into_iter().map(|(name, _)| name)))
    }

    fn sorted_set(mut self, reply: &Reply) -> Result<SortedSet, Error> {
        let mut all = self.members(reply)?;
        reply.check_room(all.iter().map(|(name, _)| sorted_sets::building_bytes(name.bytes)).sum())?;
        // Adding zero turns -0 into 0.
        all.sort_unstable_by(|a, b| (a.1 + 0.0).total_cmp(&(b.1 + 0.0)).then_with(|| a.0.bytes.cmp(b.0.bytes)));
        Ok(SortedSet::from_ranked(all.into_iter().map(|(name, score)| (name.bytes, score))))
    }
}

fn limit(arg: &[u8]) -> Result<usize, Error> {
    at_least(0, arg, "ERR LIMIT can't be negative").map(zero_as_unlimited)
}

/// The name of a request's command, in lower case.
fn own_name(args: &[&[u8]]) -> &'static str {
    find(args[0]).map_or("", |spec| spec.name)
}

/// SUNION, SINTER and SDIFF.
pub(crate) fn sets(items: &Items, args: &[&[u8]], reply: &mut Reply, operation: Operation) -> CommandResult {
    sets::write(&SetOperation::of(items, operation, false, &args[1..])?.set(reply)?, reply)
}

/// SUNIONSTORE, SINTERSTORE and SDIFFSTORE.
pub(crate) fn store_set(items: &mut Items, args: &[&[u8]], reply: &mut Reply, operation: Operation) -> CommandResult {
    let result = SetOperation::of(items, operation, false, &args[2..])?.set(reply)?;
    reply.count(items.store(args[1], own_name(args), result));
    Ok(())
}

pub(crate) fn sintercard(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let count = at_least(1, args[1], "ERR numkeys should be greater than 0")?;
    let (keys, options) = args[2..]
        .split_at_checked(count)
        .ok_or(Error::constant("ERR Number of keys can't be greater than number of args"))?;
    let limit = options.chunks(2).try_fold(usize::MAX, |_, option| match option {
        [word, number] if is(word, "limit") => limit(number),
        _ => Err(Error::SYNTAX),
    })?;
    reply.count(SetOperation { limit, ..SetOperation::of(items, Operation::Intersection, false, keys)? }.count(reply)?);
    Ok(())
}

/// ZUNION, ZINTER and ZDIFF.
pub(crate) fn sorted_sets(items: &Items, args: &[&[u8]], reply: &mut Reply, operation: Operation) -> CommandResult {
    let all = SetOperation::parse(items, operation, Purpose::List, args)?;
    let (with_scores, result) = (all.with_scores, all.sorted_set(reply)?);
    Selection { ranks: 0..result.len(), is_reversed: false, with_scores }.write(&result, items.clock.digits(), reply)
}

/// ZUNIONSTORE, ZINTERSTORE and ZDIFFSTORE.
pub(crate) fn store_sorted_set(
    items: &mut Items,
    args: &[&[u8]],
    reply: &mut Reply,
    operation: Operation,
) -> CommandResult {
    let result = SetOperation::parse(items, operation, Purpose::Store, args)?.sorted_set(reply)?;
    reply.count(items.store(args[1], own_name(args), result));
    Ok(())
}

pub(crate) fn zintercard(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(SetOperation::parse(items, Operation::Intersection, Purpose::Count, args)?.count(reply)?);
    Ok(())
}
