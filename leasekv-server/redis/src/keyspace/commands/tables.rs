//! Code shared by the commands for hashes, sets and sorted sets: the order of members, scans, and random members.

use std::collections::BTreeMap;

use super::arguments::{is, require, signed};
use super::scans::{Extra, Scan, matching, parse_cursor};
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, collect_checked, write_each};
use crate::keyspace::moment::Moment;
use crate::keyspace::storage::items::Items;
use crate::number::Digits;
use crate::reply::Reply;
use crate::types::{ByCursor, CollectionType, Format, Slot, cursor};

/// The maximum number of members of a *small* collection. Redis returns the members of a small collection in a
/// predictable order, and applications rely on that.
pub(super) const MAX_SMALL_LEN: usize = 512;
/// The longest field, value or member of a [compact](TableBacked::is_compact) hash or sorted set.
pub(super) const MAX_COMPACT_BYTES: usize = 64;
/// The most members that one SRANDMEMBER, HRANDFIELD or ZRANDMEMBER can request with a negative count.
const MAX_REPEATED: u64 = 1 << 20;

/// A Redis collection whose members are found by their names: a hash, a set or a sorted set.
pub(crate) trait TableBacked: CollectionType {
    type Format: Format;

    /// The keyword for requesting values too: WITHVALUES in HRANDFIELD, WITHSCORES in ZRANDMEMBER. Sets have none.
    const WITH_VALUES: Option<&str>;

    /// The number of stored members.
    fn len(&self) -> usize;

    fn get(&self, name: &[u8]) -> Option<Slot<'_>>;

    fn by_cursor(&self) -> ByCursor<'_, Self::Format>;

    /// Whether Redis 7.0 would store these contents in a compact encoding, which it scans in one call.
    fn is_compact(&self) -> bool;

    /// Sorts members into the order in which Redis would return them. Only used for small collections.
    fn sort(members: &mut [Slot]);

    /// Writes a member's value. With `as_text`, it is written as a bulk string even in RESP3.
    fn write(member: Slot, as_text: bool, digits: Digits, reply: &mut Reply);

    /// The number of members that have not expired at `now_ms`. Only fields of hashes expire.
    fn living_len(&self, _now_ms: u64) -> usize {
        self.len()
    }

    fn has_expired(&self, _name: &[u8], _now_ms: u64) -> bool {
        false
    }

    /// A member, unless it has expired at `now_ms`.
    fn living(&self, name: &[u8], now_ms: u64) -> Option<Slot<'_>> {
        self.get(name).filter(|_| !self.has_expired(name, now_ms))
    }

    /// Returns all members. A small collection is returned in the order that Redis uses, a large one in hash order.
    fn members(&self) -> impl Iterator<Item = Slot<'_>> {
        in_order::<Self>(self.by_cursor().from(0), self.len())
    }

    /// Like [`members`](Self::members), without those that have expired at `now_ms`.
    fn living_members(&self, now_ms: u64) -> impl Iterator<Item = Slot<'_>> {
        let len = self.living_len(now_ms);
        let is_living = move |it: &Slot| len == self.len() || !self.has_expired(it.name, now_ms);
        in_order::<Self>(self.by_cursor().from(0).filter(is_living), len)
    }
}

/// Sorts `len` members into the order that Redis uses, if they are few.
fn in_order<'a, T: TableBacked>(mut all: impl Iterator<Item = Slot<'a>>, len: usize) -> impl Iterator<Item = Slot<'a>> {
    let mut sorted = Vec::new();
    if len <= MAX_SMALL_LEN {
        sorted.reserve_exact(len);
        sorted.extend(&mut all);
        T::sort(&mut sorted);
    }
    sorted.into_iter().chain(all)
}

/// HLEN, SCARD and ZCARD.
pub(crate) fn len<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(items.collection_or_empty::<T>(args[1])?.living_len(items.clock.ms));
    Ok(())
}

/// HEXISTS and SISMEMBER.
pub(crate) fn has<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let all = items.collection_or_empty::<T>(args[1])?;
    write_each(&args[2..], reply, |name, reply| reply.count(all.living(name, items.clock.ms).is_some().into()))
}

/// HGET and ZSCORE.
pub(crate) fn get<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let all = items.collection_or_empty::<T>(args[1])?;
    write_each(&args[2..], reply, |name, reply| match all.living(name, items.clock.ms) {
        Some(value) => T::write(value, false, items.clock.digits(), reply),
        None => reply.null(),
    })
}

/// HMGET and ZMSCORE.
pub(crate) fn get_many<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.array(args.len() - 2);
    get::<T>(items, args, reply)
}

/// HSCAN, SSCAN and ZSCAN.
pub(crate) fn scan<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let first = parse_cursor(items, args[2])?;
    let all = items.collection_or_empty::<T>(args[1])?;
    let extra = (is(args[0], "hscan") && items.clock.log_version().has_options_of_7_4()).then_some(Extra::NoValues);
    let scan = Scan::parse(if all.len() == 0 { &[] } else { &args[3..] }, extra, items)?;
    // Scripts in earlier entries may have stored what they found. A collection that becomes compact during a scan does
    // not start over.
    let is_one_page = match items.clock.log_version().has_scans_by_encoding() {
        true => first == 0 && all.is_compact(),
        false => all.len() <= MAX_SMALL_LEN,
    };
    let (mut found, next) = match is_one_page {
        true => (all.members().collect(), 0),
        false => scan.next_page(all.by_cursor().from(first), |slot| cursor(slot.name), reply)?,
    };
    found.iter().for_each(|slot| items.note_visit(slot.name));
    if all.living_len(items.clock.ms) < all.len() {
        found.retain(|slot| !all.has_expired(slot.name, items.clock.ms));
    }
    let found = matching(scan.pattern, found, |slot| slot.name, reply)?;
    // Redis 7.4 has kept the 17 digits for the scan of a sorted set that is not compact.
    let digits = if is_one_page { items.clock.digits() } else { Digits::Seventeen };
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(next).as_bytes());
    reply.array(found.len() * (1 + usize::from(T::WITH_VALUES.is_some() && scan.wants_values)));
    write_each(found, reply, |slot, reply| {
        reply.bulk(slot.name);
        if scan.wants_values {
            T::write(slot, true, digits, reply);
        }
    })
}

/// Fails if the process lacks the memory to draw a [`sample`] of `count` members.
pub(super) fn check_sample<T: TableBacked>(all: &T, count: usize, reply: &Reply) -> CommandResult {
    // Each draw has a slot in a vector that doubles, and an entry in a map.
    reply.check_room(if count < all.len() { count * (3 * size_of::<Slot>() + 32) } else { 0 })
}

/// Up to `count` different random members. `random` returns a number below its argument.
pub(super) fn sample<'a, T: TableBacked>(
    items: &Items,
    all: &'a T,
    count: usize,
    random: impl Fn(usize) -> usize,
) -> impl Iterator<Item = Slot<'a>> {
    let len = all.living_len(items.clock.ms);
    let everything = (count >= len).then(|| all.living_members(items.clock.ms));
    // Draw `count` different positions with the first steps of a Fisher-Yates shuffle. To avoid building the whole
    // array `0..len`, `moved` holds only the elements that a swap has changed.
    let mut moved = BTreeMap::new();
    let positions = (0..count).map(|first| {
        let drawn = first + random(len - first);
        moved.insert(drawn, *moved.get(&first).unwrap_or(&first)).unwrap_or(drawn)
    });
    let drawn = if count < len { living_at(items, all, positions) } else { Vec::new() };
    everything.into_iter().flatten().chain(drawn)
}

/// The members at these positions, counted among those that have not expired.
fn living_at<'a, T: TableBacked>(items: &Items, all: &'a T, positions: impl Iterator<Item = usize>) -> Vec<Slot<'a>> {
    if all.living_len(items.clock.ms) == all.len() {
        let slots = all.by_cursor();
        return positions.filter_map(|at| slots.get(at)).collect();
    }
    let living: Vec<_> = all.living_members(items.clock.ms).collect();
    positions.map(|at| living[at]).collect()
}

/// HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.
pub(crate) fn random<T: TableBacked>(
    items: &Items,
    args: &[&[u8]],
    moment: Moment,
    reply: &mut Reply,
) -> CommandResult {
    let random = |end| moment.random(items, end);
    if T::WITH_VALUES.is_none() && args.len() > 3 {
        return Err(Error::SYNTAX);
    }
    let Some(count) = args.get(2).copied().map(signed).transpose()? else {
        let all = items.collection_or_empty::<T>(args[1])?;
        reply.bulk_or_null(sample(items, &*all, 1, random).next().map(|slot| slot.name));
        return Ok(());
    };
    let with_values = match (&args[3..], T::WITH_VALUES) {
        ([], _) => false,
        ([option], Some(word)) if is(option, word) => true,
        _ => return Err(Error::SYNTAX),
    };
    require(!with_values || count.abs() <= i64::MAX / 2, "ERR value is out of range")?;
    let all = items.collection_or_empty::<T>(args[1])?;
    let len = all.living_len(items.clock.ms);
    let found = match count >= 0 || len == 0 {
        true => {
            check_sample(&*all, count.unsigned_abs() as usize, reply)?;
            collect_checked(sample(items, &*all, count.unsigned_abs() as usize, random), reply)?
        }
        false if count.unsigned_abs() > MAX_REPEATED => {
            return Err(Error::new(format!(
                "ERR value is out of range, a negative count can be down to -{MAX_REPEATED}"
            )));
        }
        false => {
            reply.check_room(count.unsigned_abs() as usize * 2 * size_of::<Slot>())?;
            living_at(items, &*all, (count..0).map(|_| random(len)))
        }
    };
    match with_values {
        true => reply.pairs(found.len()),
        false => reply.array(found.len()),
    }
    write_each(found, reply, |slot, reply| match with_values {
        true => {
            reply.pair();
            reply.bulk(slot.name);
            T::write(slot, false, items.clock.digits(), reply);
        }
        false => reply.bulk(slot.name),
    })
}
