//! The commands that add, list and trim the entries of a stream.

use super::blocks::{self, MAX_BLOCK_LEN};
use super::references::{References, Trim};
use super::{NO_KEY, bound, id, id_part, write_all, write_entry, write_id};
use crate::LogVersion;
use crate::database::split_prefix;
use crate::errors::Error;
use crate::keyspace::commands::Order;
use crate::keyspace::commands::arguments::{integer, is, next_value, require, zero_as_unlimited};
use crate::keyspace::limits::{CommandResult, MAX_VALUE_BYTES};
use crate::keyspace::storage::databases::Databases;
use crate::keyspace::storage::events::Class;
use crate::keyspace::storage::items::Items;
use crate::op::Op;
use crate::packed::packed_len;
use crate::reply::Reply;
use crate::table::Spec;
use crate::types::Stream;
use crate::types::stream::EntryId;

/// The trimming strategy for a stream: `MAXLEN` or `MINID`.
#[derive(Clone, Copy)]
enum TrimStrategy {
    MaxLen(usize),
    MinId(EntryId),
}

/// The options of XADD and XTRIM.
#[derive(Default)]
struct Options {
    strategy: Option<TrimStrategy>,
    is_approximate: bool,
    limit: Option<usize>,
    needs_stream: bool,
    references: Option<References>,
}

impl Options {
    /// Parses the options at the start of `rest`, and advances `rest` past them.
    fn parse(rest: &mut &[&[u8]], is_xadd: bool, version: LogVersion) -> Result<Options, Error> {
        let unsigned = |arg, text| usize::try_from(integer(arg)?).map_err(|_| Error::constant(text));
        let mut options = Options::default();
        loop {
            match *rest {
                [word, first, ..] if is(word, "maxlen") || is(word, "minid") => {
                    require(
                        options.strategy.is_none(),
                        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                    )?;
                    let has_sign = rest.len() > 2 && matches!(*first, b"~" | b"=");
                    options.is_approximate = has_sign && *first == b"~";
                    *rest = &rest[1 + usize::from(has_sign)..];
                    options.strategy = Some(match is(word, "maxlen") {
                        true => {
                            TrimStrategy::MaxLen(unsigned(next_value(rest)?, "ERR The MAXLEN argument must be >= 0.")?)
                        }
                        false => TrimStrategy::MinId(id(next_value(rest)?)?),
                    });
                }
                [word, limit, after @ ..] if is(word, "limit") => {
                    options.limit = Some(unsigned(limit, "ERR The LIMIT argument must be >= 0.")?);
                    *rest = after;
                }
                [word, after @ ..] if is_xadd && is(word, "nomkstream") => {
                    (options.needs_stream, *rest) = (true, after)
                }
                [word, after @ ..]
                    if version.has_options_of_8()
                        && options.references.is_none()
                        && let Some(references) = References::parse(word) =>
                {
                    (options.references, *rest) = (Some(references), after);
                }
                _ => return Ok(options),
            }
        }
    }

    fn check(&self, is_xadd: bool) -> CommandResult {
        require(
            self.limit.unwrap_or(0) == 0 || self.strategy.is_some(),
            "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
        )?;
        require(is_xadd || self.strategy.is_some(), "ERR syntax error, XTRIM must be called with a trimming strategy")?;
        require(
            self.limit.is_none() || self.is_approximate,
            "ERR syntax error, LIMIT cannot be used without the special ~ option",
        )
    }

    /// The number of entries that `stream` has too many, once it has `len` entries.
    fn excess(&self, stream: &Stream, len: usize) -> usize {
        match self.strategy {
            None => 0,
            Some(TrimStrategy::MaxLen(kept)) => len.saturating_sub(kept),
            Some(TrimStrategy::MinId(id)) => stream.positions(id..=id).start,
        }
    }

    fn limit(&self) -> usize {
        match self.is_approximate {
            true => self.limit.map_or(100 * MAX_BLOCK_LEN, zero_as_unlimited),
            false => usize::MAX,
        }
    }

    fn references(&self) -> References {
        self.references.unwrap_or_default()
    }

    /// Trims the oldest entries from the stream. Returns how many were removed.
    fn trim(&self, stream: &mut Stream) -> usize {
        let len = stream.entries.len();
        let (excess, limit, references) = (self.excess(stream, len), self.limit(), self.references());
        if excess > 0 && references != References::Keep {
            let end = if matches!(self.strategy, Some(TrimStrategy::MinId(_))) { excess } else { len };
            return Trim { references, excess, end, limit }.run(stream);
        }
        let mut count = excess.min(limit);
        if self.is_approximate && count < len {
            count = blocks::round_by_count(stream, count);
        }
        stream.entries.remove_range(0..count);
        count
    }
}

/// A request for XADD or XTRIM whose `~` is replaced by the length that is left when blocks also end by their size.
pub(in crate::keyspace) struct ExactTrim<'a> {
    before: &'a [&'a [u8]],
    kept: String,
    behind: &'a [&'a [u8]],
}

impl<'a> ExactTrim<'a> {
    /// Returns `None` for all requests that stay as they are. `prefixed` may have the prefix of a database.
    pub(crate) fn of(databases: &Databases, spec: &Spec, prefixed: &'a [&'a [u8]]) -> Option<ExactTrim<'a>> {
        let is_xadd = spec.op == Op::Xadd;
        let (database, args) = split_prefix(prefixed);
        let mut behind = args.get(2..).filter(|_| is_xadd || spec.op == Op::Xtrim)?;
        let before = &prefixed[..prefixed.len() - behind.len()];
        let options = Options::parse(&mut behind, is_xadd, databases.clock().log_version()).ok();
        let options = options.filter(|it| it.is_approximate && it.references() == References::Keep)?;
        let stream = databases.get(database).stream(args[1]).ok()??;
        let len = stream.entries.len() + usize::from(is_xadd);
        let count =
            Some(options.excess(stream, len).min(options.limit())).filter(|count| *count < stream.entries.len())?;
        Some(ExactTrim { before, kept: (len - blocks::round_by_size(stream, count)).to_string(), behind })
    }

    pub(crate) fn args(&self) -> Vec<&[u8]> {
        [self.before, &[b"maxlen", b"=", self.kept.as_bytes()], self.behind].concat()
    }
}

pub(crate) fn xadd(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let mut rest = &args[2..];
    let options = Options::parse(&mut rest, true, items.clock.log_version())?;
    let (ms, sequence) = match rest.split_off_first().copied() {
        None | Some(b"*") => (None, None),
        Some([ms @ .., b'-', b'*']) => (Some(id_part(ms)?), None),
        Some(arg) => id(arg).map(|id| (Some(id.0), Some(id.1)))?,
    };
    options.check(true)?;
    if rest.is_empty() || rest.len() % 2 == 1 {
        return Err(Error::wrong_arity("xadd"));
    }
    require((ms, sequence) != (Some(0), Some(0)), "ERR The ID specified in XADD must be greater than 0-0")?;
    if options.needs_stream && items.stream(args[1])?.is_none() {
        reply.null();
        return Ok(());
    }
    let unix_ms = items.clock.unix_ms();
    require(packed_len(rest) <= MAX_VALUE_BYTES, "ERR Elements are too large to be stored")?;
    let changes = items.edit(args[1], "xadd", |stream: &mut Stream| {
        let lowest =
            stream.metadata.last_id.plus(1).ok_or(Error::constant(
                "ERR The stream has exhausted the last possible ID, unable to add more items",
            ))?;
        let id = match ms {
            None => lowest.max(EntryId(unix_ms, 0)),
            Some(ms) => EntryId(ms, sequence.unwrap_or(if ms == lowest.0 { lowest.1 } else { 0 })),
        };
        require(id >= lowest, "ERR The ID specified in XADD is equal or smaller than the target stream top item")?;
        stream.add(id, rest);
        write_id(id, reply);
        Ok(1 + options.trim(stream))
    })?;
    if changes > 1 {
        items.notify(Class::Stream, "xtrim", args[1]);
    }
    Ok(())
}

pub(crate) fn xtrim(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let mut rest = &args[2..];
    let options = Options::parse(&mut rest, false, items.clock.log_version())?;
    if !rest.is_empty() {
        return Err(Error::SYNTAX);
    }
    options.check(false)?;
    reply.count(items.edit(args[1], "xtrim", |stream| Ok(options.trim(stream)))?);
    Ok(())
}

pub(crate) fn xlen(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(items.collection_or_empty::<Stream>(args[1])?.entries.len());
    Ok(())
}

/// XRANGE and XREVRANGE.
pub(crate) fn xrange(items: &Items, args: &[&[u8]], reply: &mut Reply, order: Order) -> CommandResult {
    let (is_reversed, (ids, count)) = (order == Order::Descending, parse_range(args, order)?);
    match items.stream(args[1])?.map(|stream| stream.entries.range(stream.positions(ids))) {
        None => reply.array(0),
        Some(_) if count == 0 => reply.null_array(),
        Some(entries) if is_reversed => write_all(entries.rev().take(count), reply, write_entry)?,
        Some(entries) => write_all(entries.take(count), reply, write_entry)?,
    }
    Ok(())
}

/// The IDs and the count in the arguments of [`xrange`].
fn parse_range(args: &[&[u8]], order: Order) -> Result<(std::ops::RangeInclusive<EntryId>, usize), Error> {
    let (start, end) = if order == Order::Descending { (args[3], args[2]) } else { (args[2], args[3]) };
    let ids = bound(start, false)?..=bound(end, true)?;
    let count = args[4..].chunks(2).try_fold(usize::MAX, |_, option| match option {
        [word, count] if is(word, "count") => Ok(integer(count)?.max(0) as usize),
        _ => Err(Error::SYNTAX),
    })?;
    Ok((ids, count))
}

/// The number of entries that [`xrange`] would return.
pub(crate) fn selected_len(items: &Items, args: &[&[u8]], order: Order) -> Option<usize> {
    let (ids, count) = parse_range(Some(args).filter(|it| it.len() >= 4)?, order).ok()?;
    Some(items.stream(args[1]).ok()??.positions(ids).len().min(count))
}

pub(crate) fn xsetid(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (last_id, mut added, mut max_deleted) = (id(args[2])?, None, EntryId::MIN);
    for option in args[3..].chunks(2) {
        match option {
            [word, number] if is(word, "entriesadded") => added = Some(integer(number)?),
            [word, deleted] if is(word, "maxdeletedid") => max_deleted = id(deleted)?,
            _ => return Err(Error::SYNTAX),
        }
        require(added.unwrap_or(0) >= 0, "ERR entries_added must be positive")?;
        require(
            last_id >= max_deleted,
            "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
        )?;
    }
    items.stream(args[1])?.ok_or(NO_KEY)?;
    items.edit(args[1], "xsetid", |stream: &mut Stream| {
        require(
            stream.after(last_id).len() == 0,
            "ERR The ID specified in XSETID is smaller than the target stream top item",
        )?;
        let added = added.unwrap_or(stream.metadata.added);
        require(
            added >= stream.entries.len() as i64,
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        )?;
        (stream.metadata.last_id, stream.metadata.added) = (last_id, added);
        if max_deleted > EntryId::MIN {
            stream.metadata.max_deleted = max_deleted;
        }
        Ok(1)
    })?;
    reply.ok();
    Ok(())
}
