//! The commands for hashes. Commands shared with other types are in `tables.rs`, and those for the TTLs of fields in
//! `field_ttls.rs`.

use super::arguments::{integer, integer_or};
use super::tables::{MAX_COMPACT_BYTES, MAX_SMALL_LEN, TableBacked};
use crate::decimal;
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, write_each};
use crate::keyspace::storage::items::Items;
use crate::number::Digits;
use crate::reply::Reply;
use crate::types::{ByCursor, Fields, Hash, Slot};

impl TableBacked for Hash {
    type Format = Fields;

    const WITH_VALUES: Option<&str> = Some("withvalues");

    fn len(&self) -> usize {
        self.fields().len()
    }

    fn get(&self, name: &[u8]) -> Option<Slot<'_>> {
        self.fields().get(name)
    }

    fn by_cursor(&self) -> ByCursor<'_, Fields> {
        ByCursor::Table(self.fields())
    }

    fn is_compact(&self) -> bool {
        let is_short = |field: Slot| field.name.len().max(field.value.len()) <= MAX_COMPACT_BYTES;
        self.len() <= MAX_SMALL_LEN && self.fields().iter().all(is_short)
    }

    fn sort(fields: &mut [Slot]) {
        fields.sort_unstable_by_key(|field| field.number);
    }

    fn write(field: Slot, _: bool, _: Digits, reply: &mut Reply) {
        reply.bulk(field.value);
    }

    fn living_len(&self, now_ms: u64) -> usize {
        self.len() - self.overdue_len(now_ms)
    }

    fn has_expired(&self, name: &[u8], now_ms: u64) -> bool {
        self.is_overdue(name, now_ms)
    }
}

pub(crate) fn hset(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    set_fields(items, args, reply, false)
}

pub(crate) fn hmset(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    set_fields(items, args, reply, true)
}

/// HSET and HMSET.
fn set_fields(items: &mut Items, args: &[&[u8]], reply: &mut Reply, replies_ok: bool) -> CommandResult {
    let (pairs, []) = args[2..].as_chunks() else {
        return Err(Error::wrong_arity_of(args));
    };
    items.edit_fields(args[1], "hset", pairs.iter().map(|[name, _]| *name), |hash| {
        let added = pairs.iter().filter(|[name, value]| hash.set(name, value)).count();
        match replies_ok {
            true => reply.ok(),
            false => reply.count(added),
        }
        Ok(pairs.len())
    })?;
    Ok(())
}

pub(crate) fn hsetnx(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(items.edit_fields(args[1], "hset", [args[2]].into_iter(), |hash| {
        Ok((hash.get(args[2]).is_none() && hash.set(args[2], args[3])).into())
    })?);
    Ok(())
}

pub(crate) fn hdel(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(items.edit_fields(args[1], "hdel", args[2..].iter().copied(), |hash| {
        Ok(args[2..].iter().filter(|name| hash.remove(name)).count())
    })?);
    Ok(())
}

pub(crate) fn hincrby(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let by = integer(args[3])?;
    items.edit_fields(args[1], "hincrby", [args[2]].into_iter(), |hash| {
        let old = integer_or(hash.get(args[2]).unwrap_or(b"0"), "ERR hash value is not an integer")?;
        let sum = old.checked_add(by).ok_or(Error::constant("ERR increment or decrement would overflow"))?;
        hash.set_keeping_deadline(args[2], itoa::Buffer::new().format(sum).as_bytes());
        reply.integer(sum);
        Ok(1)
    })?;
    Ok(())
}

pub(crate) fn hincrbyfloat(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let reworded = |from: Error, to| {
        move |error| {
            if error == from { Error::constant(to) } else { error }
        }
    };
    decimal::sum(b"0", args[3]).map_err(reworded(decimal::TOO_LARGE, "ERR value is NaN or Infinity"))?;
    items.edit_fields(args[1], "hincrbyfloat", [args[2]].into_iter(), |hash| {
        let sum = decimal::sum(hash.get(args[2]).unwrap_or(b"0"), args[3]);
        let sum = sum.map_err(reworded(decimal::INVALID, "ERR hash value is not a float"))?;
        hash.set_keeping_deadline(args[2], sum.as_bytes());
        reply.bulk(sum.as_bytes());
        Ok(1)
    })?;
    Ok(())
}

pub(crate) fn hstrlen(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let hash = items.collection_or_empty::<Hash>(args[1])?;
    reply.count(hash.living_field(args[2], items.clock.ms).map_or(0, |field| field.value.len()));
    Ok(())
}

pub(crate) fn hgetall(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let hash = items.collection_or_empty::<Hash>(args[1])?;
    reply.map(hash.living_len(items.clock.ms));
    write_each(hash.living_members(items.clock.ms), reply, |field, reply| {
        reply.bulk(field.name);
        reply.bulk(field.value);
    })
}

pub(crate) fn hkeys(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let hash = items.collection_or_empty::<Hash>(args[1])?;
    reply.array(hash.living_len(items.clock.ms));
    write_each(hash.living_members(items.clock.ms), reply, |field, reply| reply.bulk(field.name))
}

pub(crate) fn hvals(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let hash = items.collection_or_empty::<Hash>(args[1])?;
    reply.array(hash.living_len(items.clock.ms));
    write_each(hash.living_members(items.clock.ms), reply, |field, reply| reply.bulk(field.value))
}
