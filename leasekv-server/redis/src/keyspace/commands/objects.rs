//! The subcommands of OBJECT. They describe a value as Redis 7.0 would store it with its default settings, so their
//! replies depend only on the value.

use super::tables::TableBacked;
use crate::errors::Error;
use crate::keyspace::limits::CommandResult;
use crate::keyspace::storage::item::Value;
use crate::keyspace::storage::items::Items;
use crate::number::integer;
use crate::reply::Reply;
use crate::types::Collection;

/// The longest string that Redis stores together with its header.
const MAX_EMBEDDED_BYTES: usize = 44;

fn describe(
    items: &Items,
    key: &[u8],
    reply: &mut Reply,
    write: impl FnOnce(Value, &mut Reply) -> CommandResult,
) -> CommandResult {
    match items.get(key) {
        Some(item) => write(item.value(), reply)?,
        None => reply.null(),
    }
    Ok(())
}

fn encoding_name(value: Value) -> &'static str {
    match value {
        Value::String(text) if integer(text).is_some() => "int",
        Value::String(text) if text.len() <= MAX_EMBEDDED_BYTES => "embstr",
        Value::String(_) => "raw",
        Value::Collection(collection) => match &*collection.open() {
            Collection::List(_) => "quicklist",
            Collection::Hash(hash) if hash.is_compact() => "listpack",
            Collection::Set(set) if set.is_compact() => "intset",
            Collection::Hash(_) | Collection::Set(_) => "hashtable",
            Collection::SortedSet(set) if set.is_compact() => "listpack",
            Collection::SortedSet(_) => "skiplist",
            Collection::Stream(_) => "stream",
        },
    }
}

pub(crate) fn encoding(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.bulk_or_null(items.get(args[2]).map(|item| encoding_name(item.value()).as_bytes()));
    Ok(())
}

/// Runs OBJECT REFCOUNT. Redis shares the integers below 10,000, and reports the highest count for them.
pub(crate) fn refcount(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    describe(items, args[2], reply, |value, reply| {
        let is_shared = matches!(value, Value::String(text) if matches!(integer(text), Some(0..10_000)));
        reply.integer(if is_shared { i32::MAX.into() } else { 1 });
        Ok(())
    })
}

/// Runs OBJECT IDLETIME. No member knows when a key was last read, so every key counts as just used.
pub(crate) fn idletime(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    describe(items, args[2], reply, |_, reply| {
        reply.count(0);
        Ok(())
    })
}

pub(crate) fn freq(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    describe(items, args[2], reply, |_, _| {
        Err(Error::constant(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching \
             between policies at runtime LRU and LFU data will take some time to adjust.",
        ))
    })
}
