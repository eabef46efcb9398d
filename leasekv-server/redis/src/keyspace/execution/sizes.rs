//! Per-database statistics, such as the average TTL. Also estimates the sizes of values and replies.

use crate::class::{MAX_UNTRIED_PADDING, MAX_UNTRIED_WORDS};
use crate::database::split_prefix;
use crate::keyspace::commands::selecting::selected_len;
use crate::keyspace::commands::streams::reading::XreadArgs;
use crate::keyspace::commands::{bitmaps, strings};
use crate::keyspace::storage::items::Items;
use crate::keyspace::{Keyspace, MAX_VALUE_BYTES};
use crate::number::integer;
use crate::op::Op;
use crate::request_limits::MAX_REPLY_BYTES;
use crate::rope::ELEMENT_BYTES;
use crate::sketch;
use crate::specs::Group;
use crate::table::{Kind, Spec};
use crate::transaction::Reader;
use crate::types::{List, Stored};

/// What each element of a PFADD counts as. Adding it may search a whole sparse sketch, so a log entry must have far fewer
/// elements than would fit.
const SKETCH_ELEMENT_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseStats {
    pub(crate) database: usize,
    pub(crate) keys: usize,
    /// The number of keys with an expiry time.
    pub(crate) expiring_keys: usize,
    /// The average time to live of the keys with an expiry time, in milliseconds.
    pub(crate) ttl_ms: u64,
    /// The number of hashes in which a field has a deadline.
    expiring_hashes: usize,
}

impl std::fmt::Display for DatabaseStats {
    /// Writes the database's line in the reply to `INFO`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "db{}:keys={},expires={},avg_ttl={}", self.database, self.keys, self.expiring_keys, self.ttl_ms)?;
        match self.expiring_hashes {
            0 => Ok(()),
            count => write!(f, ",subexpiry={count}"),
        }
    }
}

/// What a server must know about a request before it submits it.
#[derive(Clone, Copy, Default)]
pub struct Estimate {
    pub reply_bytes: usize,
    pub value_bytes: usize,
    pub has_script: bool,
}

/// Returns an upper bound on the zero padding that a request adds, in bytes. A short request such as
/// `SETRANGE key 1000000 x` can allocate a megabyte.
///
/// It leaves out the long paddings of SETBIT and BITFIELD, which a trial measures instead. They are rarely needed, and
/// counting them would give each write to a large bitmap a log entry of its own.
pub fn padding_bytes(spec: &Spec, args: &[&[u8]]) -> usize {
    match spec.inner(split_prefix(args).1) {
        (spec, [_, _, offset, _]) if spec.op == Op::Setrange => {
            let offset = integer(offset).and_then(|offset| usize::try_from(offset).ok());
            offset.filter(|it| *it <= MAX_VALUE_BYTES).unwrap_or(0)
        }
        (spec, args) if is_transaction(spec) => {
            let mut reader = Reader::new(args.get(1));
            std::iter::from_fn(|| reader.read().map(|(spec, args)| padding_bytes(spec, args))).sum()
        }
        (spec, [_, _, elements @ ..]) if spec.op == Op::Pfadd => {
            let becomes_dense = elements.iter().any(|it| sketch::needs_dense(it));
            usize::from(becomes_dense) * sketch::DENSE_BYTES
                + elements.len().min(MAX_UNTRIED_WORDS) * SKETCH_ELEMENT_BYTES
        }
        (spec, args) => Some(bitmaps::padded_len(spec, args)).filter(|it| *it <= MAX_UNTRIED_PADDING).unwrap_or(0),
    }
}

/// Whether this is an EXEC that a server has encoded. One inside `ONCE` is a client's text, and may nest to any depth.
fn is_transaction(spec: &Spec) -> bool {
    spec.op == Op::Exec && spec.kind != Kind::Connection
}

/// Whether a command may store what is at its first key under another key.
fn stores_first_key(spec: &Spec) -> bool {
    match spec.op {
        Op::Rename | Op::Renamenx | Op::Copy | Op::Move => true,
        Op::Sort => spec.properties.may_write,
        _ => false,
    }
}

/// Estimates the size of the element that LMOVE takes from the list at `key`: one at an end, or an average one.
fn moved_bytes(items: &Items, key: &[u8]) -> usize {
    let Some(list) = items.at(&items.locate(key)).and_then(|item| item.collection()?.typed::<List>()) else {
        return 0;
    };
    let ends = [0, list.len() - 1].map(|at| list.get(at).map_or(0, <[u8]>::len));
    ELEMENT_BYTES + (list.bytes() / list.len()).max(ends[0]).max(ends[1])
}

/// An upper bound on the elements of a large collection that a command selects, such as the ten of `LRANGE key 0 9`.
/// Their mean size would miss a few huge ones. At least one counts, because a pending write may move it into the range.
fn selected_bytes(items: &Items, spec: &Spec, args: &[&[u8]], all: Stored) -> Option<usize> {
    let Stored::Trees(trees) = all else { return None };
    let element_bytes = trees.longest_element()? + 2 * ELEMENT_BYTES;
    Some(selected_len(items, spec, args, all.row_count())?.max(1).saturating_mul(element_bytes))
}

impl Keyspace {
    /// The memory of the largest among the first few keys of a request.
    pub fn largest_key_bytes(&self, spec: &Spec, args: &[&[u8]]) -> usize {
        let (database, args) = split_prefix(args);
        let items = self.replicated.databases.get(database);
        let found = spec.keys(args).take(4).filter_map(|key| items.at(&items.locate(key)));
        found.map(|item| item.size().footprint).max().unwrap_or(0)
    }

    /// Estimates how many bytes of stored data the reply to a request will contain. The estimate is based on the
    /// current values, and ignores pending writes.
    pub fn reply_bytes(&self, spec: &Spec, args: &[&[u8]]) -> usize {
        let (database, args) = split_prefix(args);
        let items = self.replicated.databases.get(database);
        if let (Op::Once, [_, token, ..]) = (spec.op, args)
            && let Some(first) = self.replicated.tokens.find(token)
        {
            return first.reply.map_or(0, <[u8]>::len);
        }
        let (spec, args) = spec.inner(args);
        // Estimate the total size of the values that the request accesses. `elements` limits how many elements of each
        // collection are included.
        let values = |elements: Option<usize>| {
            if spec.op == Op::Mget {
                items.prefetch(spec.keys(args));
            }
            let found = spec.keys(args).filter_map(|key| items.at(&items.locate(key)));
            let bytes = found.map(|item| match item.collection() {
                Some(all) => {
                    let rows = all.row_count();
                    let bytes = MAX_VALUE_BYTES.min(item.bytes() / rows * rows.min(elements.unwrap_or(rows)));
                    elements
                        .map_or_else(|| selected_bytes(items, spec, args, all), |_| None)
                        .unwrap_or(bytes)
                        .min(bytes)
                }
                None => item.bytes(),
            });
            match spec.name {
                "sinter" | "zinter" => bytes.min().unwrap_or(0),
                _ => bytes.sum(),
            }
        };
        match spec.op {
            Op::Getrange | Op::Substr => strings::range(items, args).map_or(0, <[u8]>::len),
            // For a script, assume that it returns the values of its keys. Few scripts return more.
            Op::Eval | Op::EvalRo | Op::Evalsha | Op::EvalshaRo | Op::Fcall | Op::FcallRo => values(Some(args.len())),
            Op::Get | Op::Getex | Op::Mget => values(Some(args.len())),
            Op::Set | Op::Getset | Op::Getdel | Op::Delex if spec.returns_values(args) => values(Some(1)),
            Op::Lrange => values(None),
            Op::Lmove => args.get(1).map_or(0, |key| moved_bytes(items, key)),
            Op::FunctionList => self.replicated.libraries.bytes(),
            _ if spec.returns_only_numbers() => 0,
            // Assume that a command on a collection returns all that it selects. If the command is blocking or in
            // Redis's `@fast` category (such as HMGET), assume only one element per argument.
            _ if spec.needs_types_version() && spec.properties.accesses_values => {
                values((spec.properties.is_fast || spec.may_block()).then_some(args.len()))
            }
            _ if is_transaction(spec) => self.estimate_transaction(args).reply_bytes,
            _ => 0,
        }
    }

    /// For `XREAD` and `XREADGROUP`, estimates the length of the reply and the memory of the new pending entries. Unlike
    /// [`reply_bytes`](Self::reply_bytes), it looks at the entries that they would get now. Both are 0 for other commands.
    pub fn stream_read_bytes(&self, spec: &Spec, args: &[&[u8]]) -> [usize; 2] {
        let (database, args) = split_prefix(args);
        let (spec, args) = spec.inner(args);
        let reading = (spec.may_block() && spec.properties.group == Group::Stream).then(|| XreadArgs::parse(args).ok());
        reading.flatten().map_or([0; 2], |it| it.estimate(self.replicated.databases.get(database)))
    }

    /// The memory that an `XREADGROUP` takes beyond what its length shows; 0 for other writes.
    pub fn claimed_bytes(&self, spec: &Spec, args: &[&[u8]]) -> usize {
        let [reply, pending] = if spec.may_claim(args) { self.stream_read_bytes(spec, args) } else { [0; 2] };
        reply.saturating_add(pending).min(u32::MAX as usize)
    }

    /// Estimates the sizes for EXEC in one pass. A read may return a value that the same transaction has written. So
    /// each read counts as at least as large as the largest write before it.
    pub fn estimate_transaction(&self, args: &[&[u8]]) -> Estimate {
        let (mut reader, mut estimate, mut longest_write) = (Reader::new(args.get(1)), Estimate::default(), 0);
        while let Some((spec, args)) = reader.read() {
            let (reply_bytes, value_bytes) = (self.reply_bytes(spec, args), self.value_bytes(spec, args));
            estimate.reply_bytes += match spec.kind {
                Kind::Read => reply_bytes.max(longest_write),
                Kind::Write | Kind::Connection => reply_bytes,
            };
            estimate.value_bytes = estimate.value_bytes.max(value_bytes);
            estimate.has_script |= spec.is_script(args);
            if spec.kind == Kind::Write {
                longest_write = longest_write.max(value_bytes).max(args.iter().map(|arg| arg.len()).sum());
            }
        }
        Estimate { reply_bytes: estimate.reply_bytes.min(MAX_REPLY_BYTES), ..estimate }
    }

    /// Estimates the size of the largest value that a request stores, not counting data sent in the request itself. For
    /// example, RENAME and LMOVE store an existing value, and SETRANGE adds zero padding.
    pub fn value_bytes(&self, spec: &Spec, args: &[&[u8]]) -> usize {
        let (database, args) = split_prefix(args);
        let stored_bytes = |key: &[u8]| {
            self.replicated.databases.get(database).get(key).map_or(0, |item| item.bytes().min(MAX_VALUE_BYTES))
        };
        match spec.inner(args) {
            (spec, [_, key, ..]) if stores_first_key(spec) => stored_bytes(key),
            (spec, [_, key, ..]) if spec.op == Op::Lmove => moved_bytes(self.replicated.databases.get(database), key),
            (spec, [_, _, _, sources @ ..]) if spec.op == Op::Bitop => {
                sources.iter().map(|key| stored_bytes(key)).max().unwrap_or(0)
            }
            (spec, args @ [_, key, ..]) if matches!(spec.op, Op::Setbit | Op::Bitfield) => {
                Some(bitmaps::padded_len(spec, args)).filter(|len| *len > stored_bytes(key)).unwrap_or(0)
            }
            (spec, args) if is_transaction(spec) => self.estimate_transaction(args).value_bytes,
            _ => padding_bytes(spec, args),
        }
    }

    /// Returns statistics for each non-empty database. `unix_ms` is the current Unix time in milliseconds.
    pub fn stats(&self, unix_ms: u64) -> impl Iterator<Item = DatabaseStats> {
        let databases = self.replicated.databases.all().filter(|(_, items)| items.len() > 0);
        databases.map(move |(database, items)| {
            let expiry_ms = self.clock().to_unix_ms(items.average_expiry_ms());
            let expiring_keys = items.expiring_len();
            DatabaseStats {
                database,
                keys: items.len(),
                expiring_keys,
                expiring_hashes: items.expiring_hashes(),
                ttl_ms: match expiring_keys {
                    0 => 0,
                    _ => expiry_ms.saturating_sub(unix_ms),
                },
            }
        })
    }
}
