//! Code shared by the commands for hashes, sets and sorted sets: the order of members, scans, and random members.

use std::collections::BTreeMap;

use super::arguments::{is, require, signed};
use super::scans::{Extra, Scan, matching, parse_cursor};
use crate::redis::errors::Error;
use crate::redis::keyspace::limits::{Outcome, write_each};
use crate::redis::keyspace::storage::items::Items;
use crate::redis::reply::Reply;
use crate::redis::types::{CollectionType, Slot, Table};
use crate::rope::Element;

/// The maximum number of members of a *small* collection. Redis returns the members of a small collection in a
/// predictable order, and applications rely on that.
pub(super) const MAX_SMALL_LEN: usize = 512;
/// The longest field, value or member of a [compact](TableBacked::is_compact) hash or sorted set.
pub(super) const MAX_COMPACT_BYTES: usize = 64;
/// The most members that one SRANDMEMBER, HRANDFIELD or ZRANDMEMBER can request with a negative count.
const MAX_REPEATED: u64 = 1 << 20;

/// A Redis collection that is stored in a [`Table`]: a hash, a set or a sorted set.
pub(crate) trait TableBacked: CollectionType {
    type Value: Element;

    /// The keyword for requesting values too: WITHVALUES in HRANDFIELD, WITHSCORES in ZRANDMEMBER. Sets have none.
    const WITH_VALUES: Option<&str>;

    fn table(&self) -> &Table<Self::Value>;

    /// Whether Redis 7.0 would store these contents in a compact encoding, which it scans in one call.
    fn is_compact(&self) -> bool;

    /// Sorts members into the order in which Redis would return them. Only used for small collections.
    fn sort(members: &mut [&Slot<Self::Value>]);

    /// Writes a value. With `as_text`, it is written as a bulk string even in RESP3.
    fn write(value: &Self::Value, as_text: bool, reply: &mut Reply);

    /// Returns all members. A small collection is returned in the order that Redis uses, a large one in hash order.
    fn members(&self) -> Vec<&Slot<Self::Value>> {
        in_order::<Self>(self.table().slots().iter().collect())
    }

    /// The number of members that have not expired at `now_ms`. Only fields of hashes expire.
    fn living_len(&self, _now_ms: u64) -> usize {
        self.table().len()
    }

    /// The value of a member, unless it has expired at `now_ms`.
    fn living_value(&self, name: &[u8], _now_ms: u64) -> Option<&Self::Value> {
        self.table().get(name)
    }

    /// Like [`members`](Self::members), without those that have expired at `now_ms`.
    fn living_members(&self, _now_ms: u64) -> Vec<&Slot<Self::Value>> {
        self.members()
    }
}

/// Sorts the members of a small collection into the order that Redis uses.
pub(super) fn in_order<T: TableBacked>(mut members: Vec<&Slot<T::Value>>) -> Vec<&Slot<T::Value>> {
    if members.len() <= MAX_SMALL_LEN {
        T::sort(&mut members);
    }
    members
}

/// HLEN, SCARD and ZCARD.
pub(crate) fn len<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let now_ms = items.clock.ms;
    reply.count(match items.stored::<T>(args[1])? {
        Some(all) if all.first_deadline_ms().is_none_or(|it| it > now_ms) => all.row_count(),
        all => all.and_then(|it| it.typed::<T>(None)).map_or(0, |it| it.living_len(now_ms)),
    });
    Ok(())
}

/// HEXISTS and SISMEMBER.
pub(crate) fn has<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let all = items.excerpt::<T>(args[1], &args[2..])?;
    write_each(&args[2..], reply, |name, reply| reply.count(all.living_value(name, items.clock.ms).is_some().into()))
}

/// HGET and ZSCORE.
pub(crate) fn get<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let all = items.excerpt::<T>(args[1], &args[2..])?;
    write_each(&args[2..], reply, |name, reply| match all.living_value(name, items.clock.ms) {
        Some(value) => T::write(value, false, reply),
        None => reply.null(),
    })
}

/// HMGET and ZMSCORE.
pub(crate) fn get_many<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    reply.array(args.len() - 2);
    get::<T>(items, args, reply)
}

/// HSCAN, SSCAN and ZSCAN.
pub(crate) fn scan<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let cursor = parse_cursor(args[2])?;
    let all = items.collection_or_empty::<T>(args[1])?;
    let slots = all.table().slots();
    let extra = (is(args[0], "hscan") && items.clock.log_version().has_options_of_7_4()).then_some(Extra::NoValues);
    let scan = Scan::parse(if slots.is_empty() { &[] } else { &args[3..] }, extra)?;
    // Scripts in earlier entries may have stored what they found. A collection that becomes compact during a scan does
    // not start over.
    let is_one_page = match items.clock.log_version().has_scans_by_encoding() {
        true => cursor == 0 && all.is_compact(),
        false => slots.len() <= MAX_SMALL_LEN,
    };
    let (mut found, next) = match is_one_page {
        true => (all.members(), 0),
        false => {
            let rest = slots.range(slots.partition_point(|slot| slot.cursor < cursor)..usize::MAX);
            scan.next_page(rest.map(|slot| (slot.cursor, slot)))
        }
    };
    found.iter().for_each(|slot| items.note_visit(&slot.name));
    if all.living_len(items.clock.ms) < slots.len() {
        found.retain(|slot| all.living_value(&slot.name, items.clock.ms).is_some());
    }
    let found = matching(scan.pattern, found, |slot| &slot.name, reply)?;
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(next).as_bytes());
    reply.array(found.len() * (1 + usize::from(T::WITH_VALUES.is_some() && scan.wants_values)));
    write_each(found, reply, |slot, reply| {
        reply.bulk(&slot.name);
        if scan.wants_values {
            T::write(&slot.value, true, reply);
        }
    })
}

/// Up to `count` different random members.
pub(super) fn sample<'a, T: TableBacked>(items: &Items, all: &'a T, count: usize) -> Vec<&'a Slot<T::Value>> {
    let len = all.living_len(items.clock.ms);
    if count >= len {
        return all.living_members(items.clock.ms);
    }
    // Draw `count` different positions with the first steps of a Fisher-Yates shuffle. To avoid building the whole
    // array `0..len`, `moved` holds only the elements that a swap has changed.
    let mut moved = BTreeMap::new();
    let positions = (0..count).map(|first| {
        let drawn = first + items.random(len - first);
        moved.insert(drawn, *moved.get(&first).unwrap_or(&first)).unwrap_or(drawn)
    });
    living_at(items, all, positions)
}

/// The members at these positions, counted among those that have not expired.
fn living_at<'a, T: TableBacked>(
    items: &Items,
    all: &'a T,
    positions: impl Iterator<Item = usize>,
) -> Vec<&'a Slot<T::Value>> {
    let slots = all.table().slots();
    if all.living_len(items.clock.ms) == slots.len() {
        return positions.filter_map(|at| slots.get(at)).collect();
    }
    let living = all.living_members(items.clock.ms);
    positions.map(|at| living[at]).collect()
}

/// HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.
pub(crate) fn random<T: TableBacked>(items: &Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    if T::WITH_VALUES.is_none() && args.len() > 3 {
        return Err(Error::SYNTAX);
    }
    let Some(count) = args.get(2).copied().map(signed).transpose()? else {
        let all = items.collection_or_empty::<T>(args[1])?;
        reply.bulk_or_null(sample(items, &*all, 1).first().map(|slot| &*slot.name));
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
        true => sample(items, &*all, count.unsigned_abs() as usize),
        false if count.unsigned_abs() > MAX_REPEATED => {
            return Err(Error::new(format!(
                "ERR value is out of range, a negative count can be down to -{MAX_REPEATED}"
            )));
        }
        false => living_at(items, &*all, (count..0).map(|_| items.random(len))),
    };
    match with_values {
        true => reply.pairs(found.len()),
        false => reply.array(found.len()),
    }
    write_each(found, reply, |slot, reply| match with_values {
        true => {
            reply.pair();
            reply.bulk(&slot.name);
            T::write(&slot.value, false, reply);
        }
        false => reply.bulk(&slot.name),
    })
}
