//! Builds the requests with which an import reads a value in parts, and decodes their replies. No I/O.
//!
//! A value can be far too large for one reply, so it is read in *parts*, one per request. The sizes of its elements are
//! not known in advance. So a [`Reading`] keeps a stack of the [`Step`]s that are left, and adapts the number of
//! elements per request. It starts with a single element if the collection is large. After each reply, it asks for as
//! many elements as fit into [`PART_BYTES`], judging by the sizes seen so far. The count grows by at most a factor of
//! four each time. For example, a large list of small elements is read in parts of 1, 4, 16, 64 and so on, up to
//! [`MAX_COUNT`].
//!
//! The *source* is the Redis that is copied, and the *target* is the cluster that receives the keys. The requests work
//! on both, so the [comparison](super::comparing) uses them too. Times are on the *import's clock*, which is this
//! process's [monotonic clock](super::connection::now_ms).

use std::sync::Arc;

use super::connection::{Requests, Value};
use super::fields::{self, Field, TtlCommand};
use super::link::Arrival;
use crate::server::outbound::remote::ErrorReply;

/// The maximum size of a part of a string. Parts of collections aim for this size, but can exceed it.
pub(super) const PART_BYTES: usize = 256 << 10;
/// The number of elements in the first part of a collection that is no larger than [`PART_BYTES`].
const FIRST_COUNT: usize = 128;
/// The number of elements in the first part of a collection whose size is unknown.
const FIRST_COUNT_IF_UNMEASURED: usize = 8;
/// An allowance for a TTL in a reply, or for the RESP framing of a reply.
const SPARE_BYTES: usize = 32;
/// The maximum number of elements that one request asks for.
const MAX_COUNT: usize = 10_000;
/// The most that `MEMORY USAGE` counts for one consumer group, consumer or pending entry of a stream, without its name.
/// A pending entry is in two radix trees, with up to four nodes of 244 bytes in each.
const MAX_GROUP_ITEM_BYTES: usize = 2 << 10;

type Bytes = Vec<u8>;

/// A stream entry ID, with the milliseconds in the upper 64 bits and the sequence number in the lower 64 bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(u128);

impl Id {
    fn parse(value: &Value) -> Option<Id> {
        let (ms, sequence) = str::from_utf8(value.bytes()).ok()?.split_once('-')?;
        Some(Id(u128::from(ms.parse::<u64>().ok()?) << 64 | u128::from(sequence.parse::<u64>().ok()?)))
    }

    pub(super) fn text(self) -> Bytes {
        format!("{}-{}", self.0 >> 64, self.0 as u64).into()
    }

    fn next(self) -> Option<Id> {
        self.0.checked_add(1).map(Id)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    String,
    List,
    Set,
    Hash,
    SortedSet,
    Stream,
}

impl Kind {
    /// The `SAMPLES` argument of `MEMORY USAGE`: a number of elements, or of nodes for a list or stream. Each sample
    /// costs the source time. Sets and hashes are stored in random order, so a smaller sample is representative.
    pub(super) fn samples(self) -> usize {
        if matches!(self, Kind::Set | Kind::Hash) { 1_000 } else { 10_000 }
    }

    /// A collection of at most this size has so few elements that the [`samples`](Self::samples) cover all of them.
    /// This assumes at least 256 bytes per node of a list or stream, and 16 bytes per element of other types.
    fn sampled_bytes(self) -> usize {
        self.samples() * if matches!(self, Kind::List | Kind::Stream) { 256 } else { 16 }
    }

    /// The command that reads [`Key::length`]. It fails for a key of another type.
    pub(super) fn length_command(self) -> &'static [u8] {
        match self {
            Kind::String => b"STRLEN",
            Kind::List => b"LLEN",
            Kind::Set => b"SCARD",
            Kind::Hash => b"HLEN",
            Kind::SortedSet => b"ZCARD",
            Kind::Stream => b"XLEN",
        }
    }

    /// Parses a reply to `TYPE`.
    pub(super) fn parse(name: &[u8]) -> Option<Kind> {
        Some(match name {
            b"string" => Kind::String,
            b"list" => Kind::List,
            b"set" => Kind::Set,
            b"hash" => Kind::Hash,
            b"zset" => Kind::SortedSet,
            b"stream" => Kind::Stream,
            _ => return None,
        })
    }
}

/// A key at the source, with what was looked up before reading its value.
#[derive(Debug)]
pub(super) struct Key {
    pub name: Bytes,
    pub kind: Kind,
    /// When it expires, on the import's clock.
    pub expiry_ms: Option<i64>,
    /// The number of a string's bytes or of a collection's elements, unless the source refuses to report it.
    pub length: Option<usize>,
    /// The length of a string, or the memory that a collection takes at the source, if that is known.
    pub bytes: Option<usize>,
    /// Whether `bytes` comes from all elements, and not from a sample.
    pub is_measured_whole: bool,
}

impl Key {
    pub(super) fn new(name: Bytes, kind: Kind, length: Option<usize>) -> Key {
        Key { name, kind, expiry_ms: None, length, bytes: None, is_measured_whole: false }
    }

    /// Whether a sample may have missed large elements.
    pub(super) fn may_be_larger(&self) -> bool {
        self.kind != Kind::String && self.bytes > Some(self.kind.sampled_bytes())
    }
}

/// The part of a value that one request reads. A number is the offset in bytes or elements at which the part begins.
#[derive(Clone, Debug)]
pub(super) enum Step {
    String(usize),
    List(usize),
    SortedSet(usize),
    Set {
        cursor: Bytes,
    },
    Hash {
        cursor: Bytes,
    },
    /// The TTLs of the hash fields that the previous step has read.
    FieldTtls(TtlCommand, Vec<Bytes>),
    /// The TTLs of the set members that the previous step has read. The target has no such TTLs, so a set with one
    /// cannot be copied.
    MemberTtls(Vec<Bytes>),
    Groups,
    Consumers {
        group: Bytes,
    },
    Pending {
        group: Bytes,
        from: Id,
    },
    /// A stream's entries, starting at this ID.
    Entries(Id),
    /// A stream's metadata: see [`Counters`].
    Counters,
}

/// The decoded reply to one [`Step`].
#[derive(Debug, PartialEq)]
pub(super) enum Part {
    String(Bytes),
    /// A list's elements, a set's members, a sorted set's members alternating with their scores, or the names of a
    /// group's consumers.
    Words(Vec<Bytes>),
    Fields(Vec<Field>),
    Groups(Vec<Group>),
    Pending(Vec<Pending>),
    /// IDs with their fields and values.
    Entries(Vec<(Id, Vec<Bytes>)>),
    Counters(Counters),
}

impl Part {
    /// Its approximate size in memory.
    pub(super) fn bytes(&self) -> usize {
        let size = |word: &Bytes| word.len() + size_of::<Bytes>();
        match self {
            Part::String(text) => size(text),
            Part::Words(words) => words.iter().map(size).sum(),
            Part::Fields(all) => all.iter().map(|it| size(&it.name) + size(&it.value)).sum(),
            Part::Groups(all) => all.iter().map(|it| size(&it.name)).sum(),
            Part::Pending(all) => all.iter().map(|it| it.consumer.as_ref().map_or(size_of::<Bytes>(), size)).sum(),
            Part::Entries(all) => all.iter().flat_map(|it| &it.1).map(size).sum(),
            Part::Counters(_) => size_of::<Part>(),
        }
    }
}

/// A consumer group, from `XINFO GROUPS`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    pub name: Bytes,
    pub last_id: Id,
    /// The field `entries-read`, if the server knows it.
    pub read: Option<i64>,
    consumers: i64,
    pending: i64,
}

/// A pending entry of a consumer group, from `XPENDING`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pending {
    pub id: Id,
    /// `None` if `XNACK` has released the entry.
    pub consumer: Option<Bytes>,
    /// When the entry was last delivered, on the import's clock.
    pub delivered_ms: i64,
    pub deliveries: i64,
}

/// A stream's metadata from `XINFO STREAM`. Before version 7, Redis reports only the last ID.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Counters {
    pub last_id: Id,
    pub max_deleted: Id,
    pub added: i64,
}

/// The reason why a key cannot be read to its end.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// It has expired, or a client has deleted or replaced it.
    Gone,
    /// It cannot be copied, for this reason.
    Unsupported(String),
}

impl Failure {
    /// Classifies an error reply or an unexpected reply.
    pub(super) fn of(reply: &Value) -> Failure {
        match reply {
            Value::Error(error)
                if matches!(
                    ErrorReply::parse(error),
                    ErrorReply::WrongType | ErrorReply::NoGroup | ErrorReply::NoSuchKey
                ) =>
            {
                Failure::Gone
            }
            Value::LongText(_) | Value::LongReply => Failure::unsupported("it has an element of more than 16 MiB"),
            _ => Failure::Unsupported(format!("it cannot be read from the source: {}", reply.problem())),
        }
    }

    /// Classifies a reply to `TYPE` that is no [`Kind`].
    pub(super) fn of_type(reply: &Value) -> Failure {
        let Value::Text(kind) = reply else { return Failure::of(reply) };
        Failure::Unsupported(format!("its type {} is not supported", kind.escape_ascii()))
    }

    pub(super) fn unsupported(reason: &str) -> Failure {
        Failure::Unsupported(reason.to_owned())
    }
}

/// A request for up to `count` elements.
#[derive(Clone, Debug)]
pub(super) struct Query {
    pub step: Step,
    count: usize,
    /// The size to aim for in the reply.
    part_bytes: usize,
}

impl Query {
    pub(super) fn encode(&self, key: &Key, to: &mut Requests) {
        let (mut first, mut second) = (itoa::Buffer::new(), itoa::Buffer::new());
        let (name, count) = (&key.name[..], self.count);
        let mut range = |command: &[u8], from: usize, count: usize, has_scores: bool| {
            let (from, last) = (first.format(from).as_bytes(), second.format(from + count - 1).as_bytes());
            to.push(&[command, name, from, last, b"WITHSCORES"][..if has_scores { 5 } else { 4 }]);
        };
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(count).as_bytes();
        match &self.step {
            Step::String(from) => range(b"GETRANGE", *from, self.part_bytes, false),
            Step::List(from) => range(b"LRANGE", *from, count, false),
            Step::SortedSet(from) => range(b"ZRANGE", *from, count, true),
            Step::Set { cursor } => to.push(&[b"SSCAN", name, cursor, b"COUNT", digits]),
            Step::Hash { cursor } => to.push(&[b"HSCAN", name, cursor, b"COUNT", digits]),
            Step::FieldTtls(timing, names) => fields::request(&[timing.command(), name], names, |it| to.push(it)),
            Step::MemberTtls(members) => {
                let count = first.format(members.len()).as_bytes();
                let start = [&b"SPTTL"[..], name, b"MEMBERS", count].into_iter();
                to.push(&Vec::from_iter(start.chain(members.iter().map(Vec::as_slice))));
            }
            Step::Groups => to.push(&[b"XINFO", b"GROUPS", name]),
            Step::Consumers { group } => to.push(&[b"XINFO", b"CONSUMERS", name, group]),
            Step::Pending { group, from } => to.push(&[b"XPENDING", name, group, &from.text(), b"+", digits]),
            Step::Entries(from) => to.push(&[b"XRANGE", name, &from.text(), b"+", b"COUNT", digits]),
            Step::Counters => to.push(&[b"XINFO", b"STREAM", name]),
        }
    }

    /// Decodes a reply. Returns its part, and the step that reads the next part, if there may be one.
    pub(super) fn decode(&self, reply: Value, arrival: Arrival) -> Result<(Part, Option<Step>), Failure> {
        let is_full = reply.items().len() >= self.count;
        Ok(match &self.step {
            Step::String(from) => {
                let text = text(reply)?;
                let next = (text.len() == self.part_bytes).then_some(Step::String(from + self.part_bytes));
                (Part::String(text), next)
            }
            Step::List(from) => (Part::Words(texts(reply)?), is_full.then_some(Step::List(from + self.count))),
            Step::SortedSet(from) => {
                let next = (reply.items().len() >= 2 * self.count).then_some(Step::SortedSet(from + self.count));
                (Part::Words(texts(reply)?), next)
            }
            Step::Set { .. } | Step::Hash { .. } => {
                let [cursor, words] = array(reply)?;
                let (next, words) = (Some(text(cursor)?).filter(|cursor| cursor != b"0"), texts(words)?);
                match self.step {
                    Step::Set { .. } => (Part::Words(words), next.map(|cursor| Step::Set { cursor })),
                    _ => (Part::Fields(fields::pair(words)), next.map(|cursor| Step::Hash { cursor })),
                }
            }
            Step::FieldTtls(..) | Step::MemberTtls(_) => unreachable!("its reading handles TTLs"),
            Step::Groups => {
                let mut groups = each(reply, |it| or_failure(group(&it), &it))?;
                groups.sort_unstable();
                (Part::Groups(groups), None)
            }
            Step::Consumers { .. } => {
                let mut names = each(reply, |it| text(or_failure(it.field("name"), &it)?.clone()))?;
                names.sort_unstable();
                (Part::Words(names), None)
            }
            Step::Pending { group, .. } => {
                let all = each(reply, |it| pending(it, arrival.at_ms))?;
                let from = all.last().filter(|_| is_full).and_then(|last| last.id.next());
                (Part::Pending(all), from.map(|from| Step::Pending { group: group.clone(), from }))
            }
            Step::Entries(_) => {
                let all = each(reply, |it| {
                    array(it).and_then(|[id, rest]| Ok((or_failure(Id::parse(&id), &id)?, texts(rest)?)))
                })?;
                let from = all.last().filter(|_| is_full).and_then(|last| last.0.next());
                (Part::Entries(all), from.map(Step::Entries))
            }
            Step::Counters => (Part::Counters(or_failure(counters(&reply), &reply)?), None),
        })
    }
}

/// Returns `found`, or else the failure that the unexpected `reply` stands for.
fn or_failure<T>(found: Option<T>, reply: &Value) -> Result<T, Failure> {
    found.ok_or_else(|| Failure::of(reply))
}

fn text(value: Value) -> Result<Bytes, Failure> {
    if let Value::Text(text) = value { Ok(text) } else { Err(Failure::of(&value)) }
}

fn each<T>(value: Value, convert: impl FnMut(Value) -> Result<T, Failure>) -> Result<Vec<T>, Failure> {
    if let Value::List(items) = value { items.into_iter().map(convert).collect() } else { Err(Failure::of(&value)) }
}

fn texts(value: Value) -> Result<Vec<Bytes>, Failure> {
    each(value, text)
}

fn array<const N: usize>(value: Value) -> Result<[Value; N], Failure> {
    each(value, Ok)?.try_into().map_err(|_| Failure::of(&Value::Null))
}

fn group(info: &Value) -> Option<Group> {
    let Value::Text(name) = info.field("name")? else { return None };
    Some(Group {
        name: name.clone(),
        last_id: Id::parse(info.field("last-delivered-id")?)?,
        read: info.field("entries-read").and_then(Value::integer).filter(|read| *read >= 0),
        consumers: info.field("consumers")?.integer()?,
        pending: info.field("pending")?.integer()?,
    })
}

fn pending(row: Value, now_ms: i64) -> Result<Pending, Failure> {
    let [id, consumer, idle_ms, deliveries] = array(row)?;
    let (consumer, idle_ms) = (text(consumer)?, or_failure(idle_ms.integer(), &idle_ms)?);
    let is_released = consumer.is_empty() && idle_ms < 0;
    Ok(Pending {
        id: or_failure(Id::parse(&id), &id)?,
        consumer: (!is_released).then_some(consumer),
        // For an entry that was claimed with `TIME 0`, Redis counts the idle time from 1970. A clock difference could
        // then make the result negative.
        delivered_ms: if is_released { 0 } else { now_ms.saturating_sub(idle_ms.max(0)).max(0) },
        deliveries: or_failure(deliveries.integer(), &deliveries)?,
    })
}

fn counters(info: &Value) -> Option<Counters> {
    let last_id = Id::parse(info.field("last-generated-id")?)?;
    Some(Counters {
        last_id,
        max_deleted: info.field("max-deleted-entry-id").and_then(Id::parse).unwrap_or_default().min(last_id),
        added: info.field("entries-added").or(info.field("length"))?.integer()?,
    })
}

/// How much of a value is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    Whole,
    /// Without the entries of streams. `--follow` uses this to poll consumer groups for changes.
    Groups,
}

/// What is read besides the elements.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadOptions {
    /// How to read the TTLs of hash fields; `None` if no field has one.
    pub field_ttls: Option<TtlCommand>,
    /// Whether to read the TTLs of set members.
    pub member_ttls: bool,
    pub depth: Depth,
}

/// The progress in reading one value.
#[derive(Debug)]
pub(super) struct Reading {
    /// A stack of the remaining steps. The last element is the next step.
    steps: Vec<Step>,
    pub key: Arc<Key>,
    /// An upper bound on the share of [`Key::bytes`] that a stream's consumer groups take. It is 0 until the groups are read.
    group_bytes: usize,
    /// The average size of the elements in the last part.
    recent_bytes: usize,
    /// The number of elements that the next query asks for.
    count: usize,
    /// The initial `count`. After the last part of a collection or of a list of pending entries, the next step reads
    /// other data, whose elements may be larger. So `count` is then reduced to at most this.
    first_count: usize,
    /// The hash fields that were read, but whose TTLs were not read yet.
    fields: Vec<Field>,
    options: ReadOptions,
}

impl Reading {
    pub(super) fn new(key: Key, options: ReadOptions) -> Reading {
        let steps = match key.kind {
            Kind::String => vec![Step::String(0)],
            Kind::List => vec![Step::List(0)],
            Kind::SortedSet => vec![Step::SortedSet(0)],
            Kind::Set => vec![Step::Set { cursor: b"0".to_vec() }],
            Kind::Hash => vec![Step::Hash { cursor: b"0".to_vec() }],
            Kind::Stream if options.depth == Depth::Groups => vec![Step::Counters, Step::Groups],
            // The steps run from last to first. Groups are read before entries, because the copy can recreate pending
            // entries only while the target's stream is empty.
            Kind::Stream => vec![Step::Counters, Step::Entries(Id::default()), Step::Groups],
        };
        let is_large = key.bytes > Some(PART_BYTES);
        let count = if is_large { 1 } else { key.bytes.map_or(FIRST_COUNT_IF_UNMEASURED, |_| FIRST_COUNT) };
        let key = Arc::new(key);
        Reading { steps, key, group_bytes: 0, recent_bytes: 0, count, first_count: count, fields: Vec::new(), options }
    }

    /// Removes and returns the next query, which aims for a reply of at most `part_bytes`. `None` at the end of the
    /// value.
    pub(super) fn next_query(&mut self, part_bytes: usize) -> Option<Query> {
        self.steps.pop().map(|step| Query { step, count: self.count, part_bytes })
    }

    /// An upper bound on the size of the collection from which the next query reads elements; 0 if it reads none.
    /// `None` if the size is unknown, or was estimated from a sample.
    pub(super) fn max_collection_bytes(&self) -> Option<usize> {
        let Key { kind, length, bytes, is_measured_whole, .. } = *self.key;
        let is_short = length.is_some_and(|length| (1..=kind.samples()).contains(&length));
        match self.steps.last() {
            Some(
                Step::List(_)
                | Step::SortedSet(_)
                | Step::Set { .. }
                | Step::Hash { .. }
                | Step::Entries(_)
                | Step::Counters,
            ) => bytes.filter(|bytes| is_measured_whole || is_short || *bytes <= kind.sampled_bytes()),
            _ => Some(0),
        }
    }

    /// Limits the next query to `count` elements.
    pub(super) fn limit_count(&mut self, count: usize) {
        self.count = self.count.min(count);
    }

    /// The mean size of an element, after subtracting `other_bytes` from the value's size. 0 if the size or the length
    /// is unknown.
    fn mean_bytes(&self, other_bytes: usize) -> usize {
        let bytes = self.key.bytes.unwrap_or(0).saturating_sub(other_bytes);
        bytes.checked_div(self.key.length.unwrap_or(0)).unwrap_or(0)
    }

    /// Returns the mean size of the elements. The largest element is at least that large, so the source needs that much
    /// free memory for a reply. 0 if `query` reads consumer groups.
    pub(super) fn element_bytes(&self, query: &Query) -> usize {
        match query.step {
            Step::Groups | Step::Consumers { .. } | Step::Pending { .. } => 0,
            _ => self.mean_bytes(self.group_bytes),
        }
    }

    /// An upper estimate of the size of the reply to `query`; `None` if the collection's size is unknown.
    pub(super) fn max_reply_bytes(&self, query: &Query) -> Option<usize> {
        match &query.step {
            Step::String(from) => {
                Some(self.key.bytes.unwrap_or(usize::MAX).saturating_sub(*from).min(query.part_bytes) + SPARE_BYTES)
            }
            Step::FieldTtls(_, names) | Step::MemberTtls(names) => Some(names.len() * SPARE_BYTES),
            // A few elements may make up most of a collection, so assume that the reply has all of it. The factor 2
            // allows for RESP being less compact than the stored value.
            _ => Some(self.key.bytes?.saturating_mul(2).max(query.count.saturating_mul(self.recent_bytes))),
        }
    }

    /// Puts back a query that got no reply. The reply may have been too large for the source's output buffer, so the
    /// next attempt asks for a single element.
    pub(super) fn repeat(&mut self, query: Query) {
        self.count = 1;
        self.steps.push(query.step);
    }

    pub(super) fn is_done(&self) -> bool {
        self.steps.is_empty()
    }

    /// Processes the reply to the last query, and schedules the steps that follow from it. Returns the part that was
    /// read. Returns `None` if the query must be repeated with fewer elements, if the TTLs of the fields must be read
    /// first, or if it was for the TTLs of members.
    pub(super) fn accept(&mut self, query: &Query, reply: Value, arrival: Arrival) -> Result<Option<Part>, Failure> {
        if let Step::FieldTtls(timing, names) = &query.step {
            let expiries = or_failure(fields::numbers(&reply, names.len()), &reply)?;
            let fields = std::mem::take(&mut self.fields);
            return Ok(Some(Part::Fields(fields::with_ttls(fields, &expiries, *timing, arrival))));
        }
        if let Step::MemberTtls(members) = &query.step {
            let has_ttls = or_failure(fields::numbers(&reply, members.len()), &reply)?.iter().any(|ms| *ms >= 0);
            return if has_ttls { Err(Failure::unsupported("its members have TTLs")) } else { Ok(None) };
        }
        let element_bytes = arrival.bytes.div_ceil(self.count);
        // Later elements may be larger than these, so the mean size of all elements counts too. That mean says nothing
        // about a stream's pending entries.
        let mean_bytes = if matches!(query.step, Step::Pending { .. }) { 0 } else { self.mean_bytes(0) };
        let fitting = query.part_bytes / element_bytes.max(mean_bytes).max(1);
        // The reply exceeded our size limit and was discarded. Ask again for fewer elements.
        if reply == Value::LongReply && self.count > 1 {
            self.count = fitting.max(1);
            self.steps.push(query.step.clone());
            return Ok(None);
        }
        let (mut part, next) = query.decode(reply, arrival)?;
        match next {
            Some(next) => {
                self.count = fitting.clamp(1, MAX_COUNT.min(4 * self.count));
                self.recent_bytes = element_bytes;
                self.steps.push(next);
            }
            None => self.count = self.count.min(self.first_count),
        }
        if let (Part::Fields(fields), Some(timing)) = (&mut part, self.options.field_ttls)
            && !fields.is_empty()
        {
            self.steps.push(Step::FieldTtls(timing, fields.iter().map(|it| it.name.clone()).collect()));
            self.fields = std::mem::take(fields);
            return Ok(None);
        }
        match (&query.step, &part) {
            (Step::Set { .. }, Part::Words(members)) if self.options.member_ttls && !members.is_empty() => {
                self.steps.push(Step::MemberTtls(members.clone()));
            }
            (Step::Consumers { .. }, _) => self.group_bytes = self.group_bytes.saturating_add(part.bytes()),
            (_, Part::Groups(groups)) => {
                for Group { name, consumers, pending, .. } in groups {
                    let items = usize::try_from(consumers.saturating_add(*pending)).unwrap_or(0).saturating_add(1);
                    let bytes = items.saturating_mul(MAX_GROUP_ITEM_BYTES).saturating_add(name.len());
                    self.group_bytes = self.group_bytes.saturating_add(bytes);
                    self.steps.extend((*pending > 0).then(|| Step::Pending { group: name.clone(), from: Id(0) }));
                    self.steps.extend((*consumers > 0).then(|| Step::Consumers { group: name.clone() }));
                }
            }
            _ => {}
        }
        Ok(Some(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::value;

    fn key(kind: Kind, bytes: Option<usize>) -> Key {
        Key { bytes, ..Key::new(b"k".into(), kind, None) }
    }

    /// The requests that read `key` in parts of 1,000 bytes, given each reply and its size, and then any failure.
    fn requests(key: Key, replies: Vec<(Value, usize)>) -> Vec<String> {
        let mut reading = Reading::new(key, ReadOptions { field_ttls: None, member_ttls: false, depth: Depth::Whole });
        let (mut replies, mut lines) = (replies.into_iter(), Vec::new());
        while let Some(query) = reading.next_query(1_000) {
            let mut encoded = Requests::default();
            query.encode(&reading.key, &mut encoded);
            lines.push(Vec::from_iter(String::from_utf8_lossy(encoded.get(0)).lines().step_by(2).skip(1)).join(" "));
            let Some((reply, bytes)) = replies.next() else { break };
            let arrival = Arrival { at_ms: 0, read_at_ms: 0, clock_offset_ms: 0, bytes };
            if let Err(failure) = reading.accept(&query, reply, arrival) {
                return [lines, vec![format!("{failure:?}")]].concat();
            }
        }
        lines
    }

    fn list(item: &str, count: usize) -> Value {
        Value::List(vec![value(item); count])
    }

    #[test]
    fn each_part_begins_after_the_last_and_its_size_follows_the_replies() {
        let read = |kind, bytes, replies| requests(key(kind, bytes), replies).join(", ");
        assert_eq!(
            read(
                Kind::List,
                None,
                vec![(list("a", 8), 8), (list("a", 32), 3_200), (Value::LongReply, 9_999), (list("a", 0), 1)]
            ),
            "LRANGE k 0 7, LRANGE k 8 39, LRANGE k 40 49, LRANGE k 40 40"
        );
        assert_eq!(
            read(Kind::SortedSet, None, vec![(list("1", 16), 1_000), (list("1", 14), 1)]),
            "ZRANGE k 0 7 WITHSCORES, ZRANGE k 8 15 WITHSCORES"
        );
        for (kind, command) in [(Kind::Set, "SSCAN"), (Kind::Hash, "HSCAN")] {
            let replies = vec![(value("[7 []]"), 12_800), (value("[0 [a b]]"), 1)];
            assert_eq!(read(kind, Some(100), replies), format!("{command} k 0 COUNT 128, {command} k 7 COUNT 10"));
        }
        assert_eq!(read(Kind::List, Some(256 << 10), Vec::new()), "LRANGE k 0 127");
        assert_eq!(read(Kind::List, Some((256 << 10) + 1), Vec::new()), "LRANGE k 0 0");
        let group = value("[[name g last-delivered-id 0-0 consumers :0 pending :8]]");
        let replies =
            [group, list("[1-18446744073709551615 c :0 :1]", 8), list("a", 0), list("[3-4 [f v]]", 8), list("a", 0)];
        assert_eq!(
            read(Kind::Stream, None, replies.map(|it| (it, 1_000)).into()),
            "XINFO GROUPS k, XPENDING k g 0-0 + 8, XPENDING k g 2-0 + 8, XRANGE k 0-0 + COUNT 8, XRANGE k 3-5 + COUNT 8, XINFO STREAM k"
        );
    }

    #[test]
    fn a_string_is_read_until_a_part_is_short() {
        let replies = [1_000, 999].map(|length| (Value::Text(vec![0; length]), 1));
        assert_eq!(requests(key(Kind::String, None), replies.into()), ["GETRANGE k 0 999", "GETRANGE k 1000 1999"]);
    }

    #[test]
    fn only_a_key_that_was_deleted_or_replaced_is_gone() {
        let replies = ["-WRONGTYPE no", "-NOGROUP no", "-ERR no such key", "-NOPERM no", "nil"].map(value);
        assert_eq!(replies.map(|it| Failure::of(&it) == Failure::Gone), [true, true, true, false, false]);
        let delivered = |row| pending(value(row), 500).ok().map(|it| it.delivered_ms);
        let rows = ["[1-1 c :200 :1]", "[1-1 c :-1 :1]", "[1-1 '' :200 :1]", "[1-1 '' :-1 :1]"];
        assert_eq!(rows.map(delivered), [Some(300), Some(500), Some(300), Some(0)]);
    }
}
