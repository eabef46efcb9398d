//! SORT and SORT_RO. Texts are compared byte by byte, as Redis does in the locale `C`.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::arguments::{integer, is, next_value};
use super::tables::TableBacked;
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, MAX_VALUE_BYTES, Work, check_reply, collect_checked, push_checked};
use crate::keyspace::storage::item::Value;
use crate::keyspace::storage::items::Items;
use crate::number::float;
use crate::reply::Reply;
use crate::request_limits::Limit;
use crate::rope::ELEMENT_BYTES;
use crate::types::{Collection, List};

/// The cost of a comparison or a lookup, besides the length of its texts.
const VISIT_BYTES: usize = 64;

/// The argument of `BY` or `GET`, which says where to find a value for each element.
#[derive(Clone, Copy, Debug)]
enum Pattern<'a> {
    /// `#`.
    Element,
    /// `prefix*suffix` names a string, and `prefix*suffix->field` a field of a hash.
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
    /// Any other pattern finds nothing.
    Constant,
}

impl<'a> Pattern<'a> {
    fn parse(pattern: &'a [u8]) -> Pattern<'a> {
        let Some(star) = memchr::memchr(b'*', pattern) else {
            return if pattern == b"#" { Pattern::Element } else { Pattern::Constant };
        };
        let (prefix, rest) = (&pattern[..star], &pattern[star + 1..]);
        match memchr::memmem::find(rest, b"->").filter(|arrow| arrow + 2 < rest.len()) {
            Some(arrow) => Pattern::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Pattern::Key { prefix, suffix: rest, field: None },
        }
    }

    /// Returns the value for an element; `None` if it is missing or has another type.
    fn look_up<'i>(self, items: &'i Items, element: &'i [u8]) -> Option<&'i [u8]> {
        match self {
            Pattern::Element => Some(element),
            Pattern::Constant => None,
            Pattern::Key { prefix, suffix, field } => {
                match (items.get(&[prefix, element, suffix].concat())?.value(), field) {
                    (Value::String(value), None) => Some(value),
                    (Value::Collection(hash), Some(field)) => hash.living_field(field, items.clock.ms),
                    _ => None,
                }
            }
        }
    }

    /// The cost of looking up `element`, in bytes.
    fn cost(self, element: &[u8]) -> usize {
        let own = match self {
            Pattern::Key { prefix, suffix, field } => prefix.len() + suffix.len() + field.map_or(0, <[u8]>::len),
            Pattern::Element | Pattern::Constant => 0,
        };
        VISIT_BYTES + own + element.len()
    }
}

/// An element with what it is sorted by: first the number, then the text.
#[derive(Clone, Copy)]
struct Ranked<'i> {
    element: &'i [u8],
    number: f64,
    text: Option<&'i [u8]>,
}

#[derive(Debug)]
struct Options<'a> {
    /// Where to find the weights; `None` to keep the collection's order.
    by: Option<Pattern<'a>>,
    /// What the result has for each element. Never empty.
    gets: Vec<Pattern<'a>>,
    offset: usize,
    count: usize,
    is_descending: bool,
    is_alphabetic: bool,
    destination: Option<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn parse(mut rest: &[&'a [u8]], may_store: bool) -> Result<Options<'a>, Error> {
        let mut options = Options {
            by: Some(Pattern::Element),
            gets: Vec::new(),
            offset: 0,
            count: usize::MAX,
            is_descending: false,
            is_alphabetic: false,
            destination: None,
        };
        while let Some(word) = rest.split_off_first() {
            match word {
                _ if is(word, "asc") || is(word, "desc") => options.is_descending = is(word, "desc"),
                _ if is(word, "alpha") => options.is_alphabetic = true,
                _ if is(word, "limit") && rest.len() >= 2 => {
                    options.offset = usize::try_from(integer(next_value(&mut rest)?)?).unwrap_or(0);
                    options.count = usize::try_from(integer(next_value(&mut rest)?)?).unwrap_or(usize::MAX);
                }
                _ if is(word, "store") && may_store => options.destination = Some(next_value(&mut rest)?),
                _ if is(word, "get") => options.gets.push(Pattern::parse(next_value(&mut rest)?)),
                _ if is(word, "by") => {
                    // As in Redis, one pattern without a star turns sorting off, whatever follows.
                    let pattern = Pattern::parse(next_value(&mut rest)?);
                    options.by = options.by.and(matches!(pattern, Pattern::Key { .. }).then_some(pattern));
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        if options.gets.is_empty() {
            options.gets.push(Pattern::Element);
        }
        Ok(options)
    }

    /// Returns the elements of `source` that are within the limit, in order.
    fn select<'i>(
        &self,
        items: &'i Items,
        source: Option<&'i Collection>,
        reply: &Reply,
    ) -> Result<Vec<&'i [u8]>, Error> {
        let (mut by, mut is_alphabetic, mut is_reversed) = (self.by, self.is_alphabetic, self.is_descending);
        let elements: Box<dyn DoubleEndedIterator<Item = &[u8]>> = match source {
            None => return Ok(Vec::new()),
            Some(Collection::List(list)) => Box::new(list.iter()),
            Some(Collection::SortedSet(set)) => Box::new(set.iter().map(|it| it.name)),
            Some(Collection::Set(set)) => {
                // A set has no order to keep or to reverse. Redis sorts it anyway if the result may be stored.
                is_reversed = false;
                if by.is_none() && (self.destination.is_some() || reply.is_for_script) {
                    (by, is_alphabetic) = (Some(Pattern::Element), true);
                }
                Box::new(collect_checked(set.members().map(|it| it.name), reply)?.into_iter())
            }
            Some(_) => return Err(Error::WRONG_TYPE),
        };
        let ordered: Box<dyn Iterator<Item = &[u8]>> = match by {
            None if is_reversed => Box::new(elements.rev()),
            None => elements,
            Some(by) => {
                let ranked = rank(items, elements, by, is_alphabetic, reply)?;
                Box::new(self.sort(ranked, reply)?.into_iter().map(|it| it.element))
            }
        };
        collect_checked(ordered.skip(self.offset).take(self.count), reply)
    }

    fn sort<'i>(&self, all: Vec<Ranked<'i>>, reply: &Reply) -> Result<Vec<Ranked<'i>>, Error> {
        reply.check_room(size_of_val(all.as_slice()))?;
        let mut work = Work::default();
        try_sort(all, |a, b| {
            work.spend(VISIT_BYTES + a.text.map_or(0, <[u8]>::len), reply)?;
            let order = a.number.total_cmp(&b.number).then_with(|| a.text.cmp(&b.text));
            Ok(if self.is_descending { order.reverse() } else { order })
        })
    }

    /// Calls `take` with the value of each `GET` for each element.
    fn for_each_value(
        &self,
        items: &Items,
        elements: &[&[u8]],
        reply: &mut Reply,
        mut take: impl FnMut(Option<&[u8]>, &mut Reply) -> CommandResult,
    ) -> CommandResult {
        let mut work = Work::default();
        for element in elements {
            for pattern in &self.gets {
                work.spend(pattern.cost(element), reply)?;
                take(pattern.look_up(items, element), reply)?;
            }
        }
        Ok(())
    }
}

fn source<'i>(items: &'i Items, key: &[u8]) -> Result<Option<Cow<'i, Collection>>, Error> {
    items.get(key).map(|item| Ok(item.collection().ok_or(Error::WRONG_TYPE)?.open())).transpose()
}

fn rank<'i>(
    items: &'i Items,
    elements: impl Iterator<Item = &'i [u8]>,
    by: Pattern,
    is_alphabetic: bool,
    reply: &Reply,
) -> Result<Vec<Ranked<'i>>, Error> {
    let (mut ranked, mut work) = (Vec::new(), Work::default());
    for element in elements {
        let weight = by.look_up(items, element);
        work.spend(by.cost(element) + weight.map_or(0, <[u8]>::len), reply)?;
        let element = match is_alphabetic {
            true => Ranked { element, number: 0.0, text: weight },
            false => Ranked { element, number: number(weight.unwrap_or_default())?, text: Some(element) },
        };
        push_checked(&mut ranked, element, reply)?;
    }
    Ok(ranked)
}

/// Parses a weight. As in Redis, an empty one is 0, and spaces may come first.
fn number(text: &[u8]) -> Result<f64, Error> {
    let number = if text.is_empty() { Some(0.0) } else { float(text.trim_ascii_start()) };
    // Adding zero turns -0 into 0.
    number.map(|it| it + 0.0).ok_or(Error::constant("ERR One or more scores can't be converted into double"))
}

/// A stable merge sort that ends at the first error. The standard library's sorts cannot be stopped.
fn try_sort<T: Copy>(
    mut all: Vec<T>,
    mut compare: impl FnMut(&T, &T) -> Result<Ordering, Error>,
) -> Result<Vec<T>, Error> {
    let (mut merged, mut width) = (Vec::with_capacity(all.len()), 1);
    while width < all.len() {
        for pair in all.chunks(2 * width) {
            let (mut left, mut right) = pair.split_at(width.min(pair.len()));
            while let (Some(a), Some(b)) = (left.first(), right.first()) {
                let lower = if compare(a, b)?.is_le() { &mut left } else { &mut right };
                merged.extend(lower.split_off_first());
            }
            merged.extend(left.iter().chain(right));
        }
        std::mem::swap(&mut all, &mut merged);
        merged.clear();
        width *= 2;
    }
    Ok(all)
}

/// The key behind `STORE` in a request for SORT, as a slice of one.
pub(crate) fn destination<'a>(args: &'a [&'a [u8]]) -> Option<&'a [&'a [u8]]> {
    let (mut rest, mut found) = (args.get(2..)?, None);
    while let Some(word) = rest.split_off_first() {
        if is(word, "store") {
            found = rest.split_off(..1).or(found);
        } else if is(word, "by") || is(word, "get") {
            rest.split_off_first();
        }
    }
    found
}

/// The first option of a SORT request for which Redis asks for the right to read all keys.
pub(crate) fn option_with_pattern(args: &[&[u8]]) -> Option<&'static str> {
    let mut rest = args.get(2..)?;
    loop {
        match rest.split_off_first()? {
            word if is(word, "get") => return Some("GET"),
            word if is(word, "by") && rest.first()?.contains(&b'*') => return Some("BY"),
            word if is(word, "by") || is(word, "store") => _ = rest.split_off_first(),
            _ => {}
        }
    }
}

/// Runs SORT_RO, or SORT without `STORE`.
pub(crate) fn sort(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let options = Options::parse(&args[2..], false)?;
    let source = source(items, args[1])?;
    let (elements, start) = (options.select(items, source.as_deref(), reply)?, reply.position());
    reply.array(elements.len().saturating_mul(options.gets.len()));
    options.for_each_value(items, &elements, reply, |value, reply| {
        reply.bulk_or_null(value);
        check_reply(start, reply)
    })
}

/// Runs SORT as a write. Missing values are stored as empty strings.
pub(crate) fn store(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let options = Options::parse(&args[2..], true)?;
    let Some(destination) = options.destination else {
        return sort(items, args, reply);
    };
    let source = source(items, args[1])?;
    let (elements, mut list) = (options.select(items, source.as_deref(), reply)?, List::default());
    options.for_each_value(items, &elements, reply, |value, reply| {
        list.push(value.unwrap_or_default());
        // The trial will count the list three times, so it is of no use to go on beyond a third.
        let (guard, bytes) = (reply.guard.as_ref(), list.bytes() + list.len() * ELEMENT_BYTES);
        guard.map_or(Ok(()), |it| it.check(Limit::WorkingMemory, 3 * bytes > it.limits().working_bytes()))?;
        reply.check_room(bytes.min(MAX_VALUE_BYTES))
    })?;
    reply.count(items.store(destination, "sortstore", list));
    Ok(())
}
