//! Support for blocking commands such as `BLPOP`.
//!
//! The keyspace itself never blocks: if there is nothing to pop or read, it replies with null. To block a client, the
//! server holds back that reply, and retries the request when one of the request's keys changes.

use std::time::Duration;

use siphasher::sip::SipHasher13;

use super::dispatch::run_or_reply_error;
use crate::database::split_prefix;
use crate::errors::Error;
use crate::keyspace::Keyspace;
use crate::keyspace::commands::arguments::timeout;
use crate::keyspace::commands::streams::reading::XreadArgs;
use crate::keyspace::storage::items::Items;
use crate::op::Op;
use crate::packed::pack;
use crate::reply::Reply;
use crate::specs::Group;
use crate::table::{Handler, Kind, Spec};
use crate::types::{List, SortedSet, Stream};

/// Whether a request may have to wait for data. `XREAD` and `XREADGROUP` do so only with the option `BLOCK`. `args` may
/// begin with a database prefix, such as `#1` for database 1.
#[inline]
pub fn may_wait(spec: &Spec, args: &[&[u8]]) -> bool {
    let has_option = || XreadArgs::parse(split_prefix(args).1).is_ok_and(|reading| reading.timeout.is_some());
    spec.may_block() && (spec.properties.group != Group::Stream || has_option())
}

/// A key's database number and hash.
pub type KeyId = (usize, u64);
/// The hash of a consumer group's name. Requests other than `XREADGROUP` count as a group with the empty name.
pub type GroupId = u64;
/// The blocked requests that a change concerns: those of one consumer group at a key, or with `None`, all at that key.
pub type Scope = (KeyId, Option<GroupId>);

pub fn group_id(name: &[u8]) -> GroupId {
    SipHasher13::new().hash(name)
}

/// A blocking request that waits for data.
#[derive(Debug)]
pub struct BlockingRequest {
    /// The request's timeout. Zero means no timeout.
    pub timeout: Duration,
    pub keys: Vec<KeyId>,
    /// The consumer group if the command is XREADGROUP; otherwise empty.
    pub group: Vec<u8>,
    pub claim: Option<IdleClaim>,
    /// The encoded request, to be retried when one of `keys` changes.
    pub request: Vec<u8>,
}

/// What an `XREADGROUP … CLAIM` waits for, besides new entries.
#[derive(Clone, Copy, Debug)]
pub struct IdleClaim {
    pub min_idle_ms: u64,
    /// The most entries that it takes from a stream.
    pub count: usize,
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
pub fn may_add_entries(spec: &Spec) -> bool {
    matches!(spec.op, Op::Xadd | Op::Rename | Op::Renamenx | Op::Copy | Op::Move | Op::Once)
}

/// Whether a write may end the wait of a blocked pop. Of what consumers of streams send, only `XNACK` does.
pub(super) fn may_end_waits(spec: &Spec) -> bool {
    // Of the writes to streams, only `XGROUP` has subcommands.
    spec.properties.group != Group::Stream
        || matches!(spec.op, Op::Xadd | Op::Xnack | Op::Container)
        || spec.properties.is_subcommand
}

/// For an `XREADGROUP`, a request that delivers nothing, but creates the consumer and resets its idle time.
pub fn empty_poll<'a>(spec: &Spec, prefixed: &'a [&'a [u8]]) -> Option<Vec<&'a [u8]>> {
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
    pub fn blocking_pop(&self, spec: &Spec, prefixed: &[&[u8]]) -> Option<BlockingRequest> {
        let reads_history = || XreadArgs::parse(split_prefix(prefixed).1).is_ok_and(|it| !it.wants_only_new());
        let is_pop = spec.kind == Kind::Write && !(spec.properties.group == Group::Stream && reads_history());
        is_pop.then(|| self.blocking_request(spec, prefixed))?
    }

    /// Gives a [blocking pop](Self::blocking_pop) the error that it would get now, or else null. It pops nothing.
    pub fn check_pop(&self, spec: &Spec, prefixed: &[&[u8]], reply: &mut Reply) {
        let (database, args) = split_prefix(prefixed);
        let items = self.replicated.databases.get(database);
        let check = |reply: &mut Reply| {
            let (Handler::Write(run), Group::List | Group::SortedSet) = (spec.handler, spec.properties.group) else {
                XreadArgs::parse_in(args, self.clock().log_version())?.start_ids(items)?;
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

    /// Whether a write that is not expensive may give elements to a key that `is_awaited` selects, or remove its
    /// stream.
    pub fn may_fill(&self, spec: &Spec, prefixed: &[&[u8]], is_awaited: impl Fn(KeyId) -> bool) -> bool {
        let (database, args) = split_prefix(prefixed);
        let (spec, args) = spec.inner(args);
        let is_relevant = match spec.properties.group {
            Group::List | Group::SortedSet | Group::Stream => spec.properties.may_add || spec.op == Op::Xnack,
            group => group == Group::Generic,
        };
        let hash = |key| self.replicated.databases.get(0).hash(key);
        // `MOVE` fills a key of another database.
        is_relevant && (spec.op == Op::Move || spec.keys(args).any(|key| is_awaited((database, hash(key)))))
    }

    /// Whether a key with this ID is stored.
    pub fn has_key(&self, (database, hash): KeyId) -> bool {
        self.replicated.databases.get(database).has_hash(hash)
    }

    /// Lets [`changed_keys`](Self::changed_keys) list only later changes.
    pub fn forget_changed_keys(&mut self) {
        self.replicated.databases.all_mut().for_each(|items| items.activity.changed.clear());
    }

    /// Returns the keys and the timeout of a blocking request such as `BLPOP`, or `None` if the request cannot block.
    /// Call this right after running the request, so that XREAD's `$` is resolved against the same data.
    pub fn blocking_request(&self, spec: &Spec, prefixed: &[&[u8]]) -> Option<BlockingRequest> {
        let (database, args) = split_prefix(prefixed);
        let items = self.replicated.databases.get(database);
        let (mut ids, mut group, mut claim) = (Vec::new(), Vec::new(), None);
        let timeout = match spec.properties.group {
            Group::Stream => {
                let reading = XreadArgs::parse_in(args, self.clock().log_version()).ok()?;
                claim = reading.min_idle_ms.map(|min_idle_ms| IdleClaim { min_idle_ms, count: reading.count });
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
        Some(BlockingRequest { timeout, keys, group, claim, request })
    }

    #[cfg(test)]
    pub(crate) fn without_other_types(&self, spec: &Spec, prefixed: &[&[u8]]) -> Option<Vec<u8>> {
        self.narrowed(spec, prefixed, true)
    }

    /// Encodes a blocking request without those of its keys that hold another type, so that they do not keep it from the
    /// data in the others. As in Redis, the list or sorted set that was filled first comes first. Returns `None` if
    /// that would change nothing, or remove all keys.
    /// The keys keep their order unless they `were_empty`.
    pub fn narrowed(&self, spec: &Spec, prefixed: &[&[u8]], were_empty: bool) -> Option<Vec<u8>> {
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

    /// For an `XREADGROUP … CLAIM`, the times from which it can claim the pending entries of its stream `key`, up to
    /// `until_ms`. They are on the clock that expires keys, and in the order in which the entries are claimed.
    pub fn claim_times(&self, prefixed: &[&[u8]], key: KeyId, until_ms: u64) -> impl Iterator<Item = u64> + use<'_> {
        let (databases, (database, args)) = (&self.replicated.databases, split_prefix(prefixed));
        let claimable = XreadArgs::parse(args).ok().and_then(|reading| {
            let name = reading.keys.iter().find(|name| (database, databases.get(0).hash(name)) == key)?;
            Some(reading.claimable(databases.get(database).stream(name).ok()??, self.clock(), until_ms))
        });
        claimable.into_iter().flatten().map(|(due_ms, ..)| due_ms)
    }

    /// Lists the keys of the collections that the latest log entry changed. A `None` item stands for all keys, as after
    /// `FLUSHDB`.
    pub fn changed_keys(&self) -> impl Iterator<Item = Option<Scope>> {
        self.replicated.databases.all().flat_map(|(database, items)| {
            items.activity.changed.iter().map(move |it| it.map(|(hash, group)| ((database, hash), group)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::trial_tests::run;
    use super::*;
    use crate::{Protocol, find_write, look_up, unpack};

    fn parsed(line: &str) -> (&'static Spec, Vec<&[u8]>) {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        (look_up(split_prefix(&args).1).expect("a command"), args)
    }

    fn joined(words: &[&[u8]]) -> String {
        String::from_utf8_lossy(&words.join(&b' ')).into_owned()
    }

    /// Database 3 has two lists, a sorted set, a stream and a string, which were filled in this order.
    fn filled() -> Keyspace {
        let mut keyspace = Keyspace::latest(1);
        for line in
            ["rpush old a b", "rpush new c", "zadd scores 1 a", "xgroup create stream g 0 mkstream", "set text v"]
        {
            run(&mut keyspace, &format!("#3 {line}"));
        }
        keyspace
    }

    #[test]
    fn the_writes_that_matter_to_clients_blocked_at_a_key_are_recognized() {
        let keyspace = filled();
        let (pop, args) = parsed("#3 blpop k 0");
        let key = keyspace.key_ids(pop, &args).next().expect("a key");
        for (line, fills, adds_entries, ends_waits) in [
            ("#3 rpush k a", true, false, true),
            ("#3 rpush other a", false, false, true),
            ("rpush k a", false, false, true),
            ("#3 rpoplpush other k", true, false, true),
            ("#3 zadd k 1 a", true, false, true),
            ("#3 del k", true, false, true),
            ("#3 lpop k", false, false, true),
            ("#3 sadd k a", false, false, true),
            ("#3 once t lpush k a", true, true, true),
            ("#3 xadd k * f v", true, true, true),
            ("#3 rename other k", true, true, true),
            ("#3 renamenx other k", true, true, true),
            ("#3 copy other k", true, true, true),
            ("move k 3", true, true, true),
            ("#3 xack k g 1", false, false, false),
            ("#3 xnack k g fail ids 1 1", true, false, true),
            ("#3 xgroup destroy other g", false, false, true),
        ] {
            let (spec, args) = parsed(line);
            let found = (keyspace.may_fill(spec, &args, |it| it == key), may_add_entries(spec), may_end_waits(spec));
            assert_eq!(found, (fills, adds_entries, ends_waits), "{line}");
        }
        assert!(may_end_waits(find_write(b"xgroup").expect("a write")));
    }

    #[test]
    fn a_pop_has_its_timeout_its_sources_and_their_elements() {
        let keyspace = filled();
        for (line, expected) in [
            ("#3 blpop old text new 1.5", Some((1_500, 3, 3))),
            ("blpop old 0", Some((0, 1, 0))),
            ("#3 blmove old new left left 2", Some((2_000, 1, 2))),
            ("#3 bzmpop 0.25 2 old scores min count 9", Some((250, 2, 1))),
            ("#3 xreadgroup group g c block 70 streams stream >", Some((70, 1, 0))),
            ("#3 xreadgroup group g c block 70 streams stream stream > 0", None),
            ("#3 xreadgroup group g c streams stream >", None),
            ("#3 xread block 70 streams stream $", None),
            ("#3 blpop old -1", None),
        ] {
            let (spec, args) = parsed(line);
            let supply = || keyspace.servable_clients(spec, &args).expect("no error");
            let found = keyspace.blocking_pop(spec, &args).map(|it| (it.timeout.as_millis(), it.keys.len(), supply()));
            assert_eq!(found, expected, "{line}");
        }
    }

    #[test]
    fn a_check_finds_the_error_that_the_pop_would_get() {
        let keyspace = filled();
        for (line, expected) in [
            ("#3 blpop old text 0", "*-1"),
            ("#3 blpop none text 0", "-WRONGTYPE"),
            ("blpop text 0", "*-1"),
            ("#3 blmove none text left left 0", "*-1"),
            ("#3 blmove none new up left 0", "-ERR syntax"),
            ("#3 bzpopmin scores 0", "*-1"),
            ("#3 bzpopmin old 0", "-WRONGTYPE"),
            ("#3 xreadgroup group g c block 0 streams stream >", "*-1"),
            ("#3 xreadgroup group h c block 0 streams stream >", "-NOGROUP"),
        ] {
            let ((spec, args), mut bytes) = (parsed(line), Vec::new());
            keyspace.check_pop(spec, &args, &mut Reply::new(Protocol::Resp2, &mut bytes));
            let reply = String::from_utf8_lossy(&bytes).replace("$-1", "*-1");
            assert!(reply.starts_with(expected), "{line}: {reply}");
        }
    }

    #[test]
    fn a_retry_leaves_out_keys_of_other_types_and_keeps_its_database_and_options() {
        let keyspace = filled();
        for (line, were_empty, expected) in [
            ("#3 blpop old new 5", true, None),
            ("#3 blpop new old 5", true, Some("#3 blpop old new 5")),
            ("#3 blpop new old 5", false, None),
            ("#3 blpop new text old 5", false, Some("#3 blpop new old 5")),
            ("#3 blpop text 5", true, None),
            ("#3 bzmpop 5 2 old scores min count 2", true, Some("#3 bzmpop 5 1 scores min count 2")),
            ("#3 xread block 5 streams text stream 1 2", true, Some("#3 xread block 5 streams stream 2")),
            ("#3 xreadgroup group g c block 5 streams text stream > >", true, None),
        ] {
            let (spec, args) = parsed(line);
            let narrowed =
                keyspace.narrowed(spec, &args, were_empty).map(|it| joined(&unpack(&it).expect("a request").0));
            assert_eq!(narrowed.as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn an_empty_poll_names_the_same_consumer_and_streams_and_can_find_nothing() {
        let poll = |line| {
            let (spec, args) = parsed(line);
            empty_poll(spec, &args).map(|words| joined(&words).replace(&format!("{0}-{0}", u64::MAX), "last"))
        };
        let expected = "#3 xreadgroup GROUP g c STREAMS a b last last";
        assert_eq!(poll("#3 xreadgroup group g c count 5 block 0 streams a b > >").as_deref(), Some(expected));
        assert_eq!([poll("xread block 0 streams a $"), poll("blpop a 0")], [None, None]);
    }
}
