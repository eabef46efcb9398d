//! Support for blocking commands such as `BLPOP`.
//!
//! The keyspace itself never blocks: if there is nothing to pop or read, it replies with null. To block a client, the
//! server holds back that reply, and retries the request when one of the request's keys changes.

use std::time::Duration;

use super::dispatch::run_or_reply_error;
use crate::redis::database::split_prefix;
use crate::redis::errors::Error;
use crate::redis::keyspace::Keyspace;
use crate::redis::keyspace::commands::arguments::timeout;
use crate::redis::keyspace::commands::streams::reading::XreadArgs;
use crate::redis::keyspace::storage::items::Items;
use crate::redis::op::Op;
use crate::redis::packed::pack;
use crate::redis::reply::Reply;
use crate::redis::specs::Group;
use crate::redis::table::{Handler, Kind, Spec};
use crate::redis::types::{List, SortedSet, Stream};

/// A key's database number and hash.
pub type KeyId = (usize, u64);

/// A blocking request that waits for data.
#[derive(Debug)]
pub struct BlockingRequest {
    /// The request's timeout. Zero means no timeout.
    pub timeout: Duration,
    pub keys: Vec<KeyId>,
    /// The consumer group if the command is XREADGROUP; otherwise empty.
    pub group: Vec<u8>,
    /// The encoded request, to be retried when one of `keys` changes.
    pub request: Vec<u8>,
}

/// The keys that a blocking command pops from. For `BLMOVE a b`, this is only `a`.
fn sources<'a>(spec: &Spec, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    spec.keys(args).take(if has_destination(spec) { 1 } else { usize::MAX })
}

/// Whether a blocking command pushes the element that it pops, as `BLMOVE` does.
pub fn has_destination(spec: &Spec) -> bool {
    spec.properties.has_destination
}

/// Whether a write may give a stream new entries.
pub(crate) fn may_add_entries(spec: &Spec) -> bool {
    matches!(spec.op, Op::Xadd | Op::Rename | Op::Renamenx | Op::Copy | Op::Move | Op::Once)
}

/// Whether a write may end the wait of a blocked pop. What consumers of streams send does not.
pub(super) fn may_end_waits(spec: &Spec) -> bool {
    // Of the writes to streams, only `XGROUP` has subcommands.
    spec.properties.group != Group::Stream
        || matches!(spec.op, Op::Xadd | Op::Container)
        || spec.properties.is_subcommand
}

/// For an `XREADGROUP`, a request that delivers nothing, but creates the consumer and resets its idle time.
pub(crate) fn empty_poll<'a>(spec: &Spec, prefixed: &'a [&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    const LAST_ID: &[u8] = b"18446744073709551615-18446744073709551615";
    let (_, args) = split_prefix(prefixed);
    let reading = XreadArgs::parse(args).ok().filter(|_| spec.properties.group == Group::Stream)?;
    let (group, consumer) = reading.group_and_consumer?;
    let mut words = prefixed[..=prefixed.len() - args.len()].to_vec();
    words.extend([b"GROUP", group, consumer, b"STREAMS"]);
    words.extend(reading.keys.iter().copied().chain(reading.keys.iter().map(|_| LAST_ID)));
    Some(words)
}

impl Keyspace {
    /// Like [`blocking_request`](Self::blocking_request), for a write that finds nothing unless its keys have new
    /// elements. It may be called before the request runs.
    pub(crate) fn blocking_pop(&self, spec: &Spec, prefixed: &[&[u8]]) -> Option<BlockingRequest> {
        let reads_history = || XreadArgs::parse(split_prefix(prefixed).1).is_ok_and(|it| !it.wants_only_new());
        let is_pop = spec.kind == Kind::Write && !(spec.properties.group == Group::Stream && reads_history());
        is_pop.then(|| self.blocking_request(spec, prefixed))?
    }

    /// Gives a [blocking pop](Self::blocking_pop) the error that it would get now, or else null. It pops nothing.
    pub(crate) fn check_pop(&self, spec: &Spec, prefixed: &[&[u8]], reply: &mut Reply) {
        let (database, args) = split_prefix(prefixed);
        let items = self.replicated.databases.get(database);
        let check = |reply: &mut Reply| {
            let (Handler::Write(run), Group::List | Group::SortedSet) = (spec.handler, spec.properties.group) else {
                XreadArgs::parse(args)?.start_ids(items)?;
                reply.null_array();
                return Ok(());
            };
            // Without keys, only the arguments can be wrong.
            let mut empty = Items::new(0);
            empty.clock = self.clock();
            run(&mut empty, args, reply)?;
            let keys = Vec::from_iter(sources(spec, args));
            match spec.properties.group {
                Group::List => items.first_existing::<List>(&keys).map(drop),
                _ => items.first_existing::<SortedSet>(&keys).map(drop),
            }
        };
        run_or_reply_error(check, reply);
    }

    /// Whether a write that is not costly may give elements to a key that `is_awaited` selects, or remove its stream.
    pub(crate) fn may_fill(&self, spec: &Spec, prefixed: &[&[u8]], is_awaited: impl Fn(KeyId) -> bool) -> bool {
        let (database, args) = split_prefix(prefixed);
        let (spec, args) = spec.inner(args);
        let is_relevant = match spec.properties.group {
            Group::List | Group::SortedSet | Group::Stream => spec.properties.may_add,
            group => group == Group::Generic,
        };
        let hash = |key| self.replicated.databases.get(0).hash(key);
        // `MOVE` fills a key of another database.
        is_relevant && (spec.op == Op::Move || spec.keys(args).any(|key| is_awaited((database, hash(key)))))
    }

    /// Whether a key with this ID is stored.
    pub(crate) fn has_key(&self, (database, hash): KeyId) -> bool {
        self.replicated.databases.get(database).has_hash(hash)
    }

    /// Takes the lists and sorted sets that have expired in the present log entry, each with the group of
    /// its commands and the number of its elements.
    pub(crate) fn take_expired_queues(&mut self) -> impl Iterator<Item = (KeyId, Group, usize)> {
        self.replicated.databases.numbered_mut().flat_map(|(database, items)| {
            items.activity.expired_queues.drain(..).map(move |(hash, group, len)| ((database, hash), group, len))
        })
    }

    /// Lets [`changed_keys`](Self::changed_keys) list only later changes.
    pub(crate) fn forget_changed_keys(&mut self) {
        self.replicated.databases.all_mut().for_each(|items| items.activity.changed.clear());
    }

    /// Returns the keys and the timeout of a blocking request such as `BLPOP`, or `None` if the request cannot block.
    /// Call this right after running the request, so that XREAD's `$` is resolved against the same data.
    pub fn blocking_request(&self, spec: &Spec, prefixed: &[&[u8]]) -> Option<BlockingRequest> {
        let (database, args) = split_prefix(prefixed);
        let items = self.replicated.databases.get(database);
        let (mut ids, mut group) = (Vec::new(), Vec::new());
        let timeout = match spec.properties.group {
            Group::Stream => {
                let reading = XreadArgs::parse(args).ok()?;
                if spec.kind == Kind::Read {
                    ids = reading.ids_for_retry(items).ok()?;
                }
                group.extend(reading.group_and_consumer.unwrap_or_default().0);
                reading.timeout?
            }
            _ if spec.has_movable_keys() => timeout(args[1]).ok()?,
            _ => timeout(args.last()?).ok()?,
        };
        let mut words = prefixed[..prefixed.len() - ids.len()].to_vec();
        words.extend(ids.iter().map(String::as_bytes));
        let mut request = Vec::new();
        pack(&words, &mut request);
        // All databases hash keys with the same seed, so use database 0, which always exists. For a database that does
        // not exist yet, `get` returns an empty placeholder whose hashes would not match the later ones.
        let keys = sources(spec, args).map(|key| (database, self.replicated.databases.get(0).hash(key))).collect();
        Some(BlockingRequest { timeout, keys, group, request })
    }

    /// Encodes a blocking request without those of its keys that hold another type, so that they do not keep it from the
    /// data in the others. As in Redis, the list or sorted set that was filled first comes first. Returns `None` if
    /// that would change nothing, or remove all keys.
    pub fn without_other_types(&self, spec: &Spec, prefixed: &[&[u8]]) -> Option<Vec<u8>> {
        self.narrowed(spec, prefixed, true)
    }

    /// Like [`without_other_types`](Self::without_other_types). The keys keep their order unless they `were_empty`.
    pub(crate) fn narrowed(&self, spec: &Spec, prefixed: &[&[u8]], were_empty: bool) -> Option<Vec<u8>> {
        let (database, args) = split_prefix(prefixed);
        let items = self.replicated.databases.get(database);
        let keys: Vec<&[u8]> = sources(spec, args).collect();
        let fits = |key: &[u8]| match spec.properties.group {
            Group::List => items.stored::<List>(key).is_ok(),
            // XREADGROUP fails if one of its streams is gone.
            Group::Stream => spec.kind == Kind::Write || items.stored::<Stream>(key).is_ok(),
            _ => items.stored::<SortedSet>(key).is_ok(),
        };
        let mut kept: Vec<usize> = (0..keys.len()).filter(|at| fits(keys[*at])).collect();
        let serial = |at: &usize| items.at(&items.locate(keys[*at]))?.serial();
        let is_in_order = !were_empty
            || kept.len() < 2
            || spec.properties.group == Group::Stream
            || kept.iter().filter_map(serial).is_sorted();
        if kept.is_empty() || kept.len() == keys.len() && is_in_order {
            return None;
        }
        if !is_in_order {
            kept.sort_by_cached_key(|at| serial(at).unwrap_or(u64::MAX));
        }
        let kept_from = |first: usize| kept.iter().map(move |at| args[first + at]);
        let count = kept.len().to_string();
        let mut words = prefixed[..prefixed.len() - args.len()].to_vec();
        if spec.properties.group == Group::Stream {
            // XREAD … STREAMS key … id …
            let first = args.len() - 2 * keys.len();
            words.extend(&args[..first]);
            words.extend(kept_from(first).chain(kept_from(first + keys.len())));
        } else if spec.has_movable_keys() {
            // BLMPOP timeout numkeys key … option …
            words.extend([args[0], args[1], count.as_bytes()]);
            words.extend(kept_from(3));
            words.extend(&args[3 + keys.len()..]);
        } else {
            // BLPOP key … timeout
            words.push(args[0]);
            words.extend(kept_from(1));
            words.push(args[1 + keys.len()]);
        }
        let mut packed = Vec::new();
        pack(&words, &mut packed);
        Some(packed)
    }

    /// Returns a `KeyId` (database number and hash) for each key in a request.
    pub fn key_ids<'a>(&'a self, spec: &Spec, args: &'a [&'a [u8]]) -> impl Iterator<Item = KeyId> {
        let (database, args) = split_prefix(args);
        spec.keys(args).map(move |key| (database, self.replicated.databases.get(0).hash(key)))
    }

    /// Returns an upper bound on how many clients could be served now if they all sent this blocking request. For
    /// `BLPOP a b`, that is the total length of both lists.
    ///
    /// # Errors
    ///
    /// If the request reads a stream and would fail, for example because the consumer group was deleted.
    pub fn servable_clients(&self, spec: &Spec, args: &[&[u8]]) -> Result<usize, Error> {
        let (database, args) = split_prefix(args);
        let items = self.replicated.databases.get(database);
        Ok(match spec.properties.group {
            Group::Stream => XreadArgs::parse(args)?.servable_clients(items)?,
            Group::List => sources(spec, args).map(|key| items.row_count::<List>(key).unwrap_or(0)).sum(),
            _ => sources(spec, args).map(|key| items.row_count::<SortedSet>(key).unwrap_or(0)).sum(),
        })
    }

    /// Lists the keys of the collections that the latest log entry changed. A `None` item stands for all keys, as after
    /// `FLUSHDB`.
    pub fn changed_keys(&self) -> impl Iterator<Item = Option<KeyId>> {
        self.replicated
            .databases
            .all()
            .flat_map(|(database, items)| items.activity.changed.iter().map(move |hash| Some((database, (*hash)?))))
    }
}
