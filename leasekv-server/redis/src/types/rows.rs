//! The encoding of collections in snapshots. A collection is stored as a letter that names its type, followed by
//! *rows*, usually one per element. The rows of a large collection can be spread over several chunks of a snapshot. A
//! row with several values is serialized with `postcard`.
//!
//! | letter | type | a row |
//! | --- | --- | --- |
//! | `l` | list | an element |
//! | `e` | set | a member |
//! | `h` | hash | a field, its value, its number in the order of creation, the number for the next new field, and its deadline if it has one |
//! | `z` | sorted set | a score and its member |
//! | `x` | stream | a [`Row`] |

use std::borrow::Cow;

use serde::{Serialize, Serializer};

use super::stream::{EntryId, Row};
use super::{Collection, Hash, List, Name, Set, SortedSet};
use crate::encoding::{self, Decoded};

type HashRow<'a> = (&'a [u8], &'a [u8], u64, u64);

/// Decodes the row of a field, with the deadline that may follow it.
fn hash_row(row: &[u8]) -> Decoded<(HashRow<'_>, Option<u64>)> {
    let (field, rest) = postcard::take_from_bytes(row)?;
    Ok((field, (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose()?))
}

/// Is serialized at once, unlike a slice.
struct Bytes<'a>(&'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

fn encoded<'a>(row: impl Serialize) -> Cow<'a, [u8]> {
    let mut bytes = Vec::with_capacity(64);
    encoding::append(&row, &mut bytes);
    bytes.into()
}

impl Collection {
    pub(crate) fn type_tag(&self) -> &'static [u8] {
        match self {
            Collection::List(_) => b"l",
            Collection::Set(_) => b"e",
            Collection::Hash(_) => b"h",
            Collection::SortedSet(_) => b"z",
            Collection::Stream(_) => b"x",
        }
    }

    /// Creates an empty collection from its type tag in a snapshot, such as `l` for a list. `None` for an unknown tag.
    pub(crate) fn from_type_tag(tag: &[u8]) -> Option<Collection> {
        Some(match tag {
            b"l" => Collection::List(List::default()),
            b"e" => Collection::Set(Set::default()),
            b"h" => Collection::Hash(Hash::default()),
            b"z" => Collection::SortedSet(SortedSet::default()),
            b"x" => Collection::Stream(Box::default()),
            _ => return None,
        })
    }

    /// Encodes the collection for a snapshot, as rows (usually one per element). Skips the first `start` rows.
    pub(crate) fn rows_from(&self, start: usize) -> Box<dyn Iterator<Item = Cow<'_, [u8]>> + '_> {
        let rest = start..usize::MAX;
        match self {
            Collection::List(list) => Box::new(list.range(rest).map(Cow::from)),
            Collection::Set(set) => Box::new(set.range(rest).map(|it| Cow::from(it.name))),
            Collection::Hash(hash) => Box::new(hash.with_deadlines(start).map(|(it, deadline_ms)| {
                let row = (Bytes(it.name), Bytes(it.value), it.number, hash.next_number);
                deadline_ms.map_or_else(|| encoded(&row), |deadline_ms| encoded((&row, deadline_ms)))
            })),
            Collection::SortedSet(set) => Box::new(set.range(rest).map(|it| encoded((it.score(), Bytes(it.name))))),
            Collection::Stream(stream) => Box::new(stream.rows_from(start).map(encoded)),
        }
    }

    /// Decodes one element (`row`) from a snapshot, and adds it to the collection. Returns `None` if it is invalid.
    pub(crate) fn add_row(&mut self, row: &[u8]) -> Option<()> {
        match self {
            Collection::List(list) => list.push(row),
            Collection::Set(set) => set.add(Name::new(row)).then_some(())?,
            Collection::Hash(hash) => {
                let ((name, value, number, next_number), deadline_ms) = hash_row(row).ok()?;
                hash.next_number = number;
                hash.set(name, value).then_some(())?;
                hash.next_number = next_number;
                if let Some(deadline_ms) = deadline_ms {
                    (deadline_ms <= Hash::MAX_DEADLINE_MS).then(|| hash.set_deadline(name, deadline_ms))?;
                }
            }
            Collection::SortedSet(set) => {
                let (score, name): (f64, &[u8]) = postcard::from_bytes(row).ok()?;
                set.update(name, |_| (!score.is_nan()).then_some(score)).then_some(())?;
            }
            Collection::Stream(stream) => stream.add_row(postcard::from_bytes(row).ok()?)?,
        }
        Some(())
    }
}

/// A list of Redis command arguments.
pub(crate) type Words = Vec<Vec<u8>>;

/// Converts a collection from a snapshot to the Redis command that recreates it. `tag` is the letter for the
/// collection's type, which must not be a stream. `rows` are the encoded elements.
///
/// Returns the command's name and the arguments for each element: for a hash, `HSET` and `[field, value]` pairs.
/// The TTLs of its fields need further commands: see [`field_deadline`].
pub(crate) fn restore_command(tag: &[u8], rows: &[&[u8]]) -> Decoded<(&'static [u8], Vec<Words>)> {
    Ok(match tag {
        b"h" => {
            let mut fields: Vec<HashRow> =
                rows.iter().map(|row| hash_row(row).map(|it| it.0)).collect::<Result<_, _>>()?;
            fields.sort_by_key(|(_, _, number, _)| *number);
            (b"HSET", fields.iter().map(|(name, value, ..)| vec![name.to_vec(), value.to_vec()]).collect())
        }
        b"z" => {
            let words = |(score, name): (f64, &[u8])| vec![format!("{score:?}").into(), name.to_vec()];
            (b"ZADD", rows.iter().map(|row| postcard::from_bytes(row).map(words)).collect::<Result<_, _>>()?)
        }
        _ => (if tag == b"l" { b"RPUSH" } else { b"SADD" }, rows.iter().map(|row| vec![row.to_vec()]).collect()),
    })
}

/// The name and the deadline of the field in a hash's `row`; `None` if it has no TTL.
pub(crate) fn field_deadline(row: &[u8]) -> Option<(&[u8], u64)> {
    let ((name, ..), deadline_ms) = hash_row(row).ok()?;
    Some((name, deadline_ms?))
}

/// If a stream's `row` is an entry that XNACK has released, a value that sorts such rows in the order of their release.
pub(crate) fn release_order(row: &[u8]) -> Option<impl Ord + use<>> {
    match postcard::from_bytes(row) {
        Ok(Row::Released { turn, .. }) => Some(turn),
        _ => None,
    }
}

/// Builds the Redis requests that restore one encoded `row` of the stream `key`, such as an entry or a consumer group.
///
/// `is_first` marks the stream's first row. `to_unix_ms` converts stored times to Unix milliseconds.
pub(crate) fn restore_stream_requests(
    key: &[u8],
    row: &[u8],
    is_first: bool,
    to_unix_ms: impl Fn(u64) -> u64,
) -> Decoded<Vec<Words>> {
    // Builds `command key names… rest`. `command` and `rest` are split at spaces; `names` may contain any bytes.
    let request = |command: &str, names: &[&[u8]], rest: &str| {
        let (command, rest) = (command.split(' ').map(str::as_bytes), rest.split_whitespace().map(str::as_bytes));
        command.chain([key]).chain(names.iter().copied()).chain(rest).map(<[u8]>::to_vec).collect::<Words>()
    };
    Ok(match postcard::from_bytes(row)? {
        Row::Entry(entry) => {
            vec![request(
                "XADD",
                &[&[entry.id.to_string().as_bytes()], &entry.words().unwrap_or_default()[..]].concat(),
                "",
            )]
        }
        Row::Past(past) | Row::PastWithTurn(past, _) => {
            // To create an empty stream, add a dummy entry and trim it away with `MAXLEN 0`.
            let creation = is_first.then(|| request("XADD", &[], &format!("MAXLEN 0 {} x y", EntryId(0, 1))));
            let max_deleted = past.max_deleted.min(past.last_id);
            let rest = format!("{} ENTRIESADDED {} MAXDELETEDID {max_deleted}", past.last_id, past.added);
            creation.into_iter().chain([request("XSETID", &[], &rest)]).collect()
        }
        Row::Group(it) => vec![request(
            "XGROUP CREATE",
            &[&it.name],
            &format!("{} ENTRIESREAD {}", it.last_id, it.read.unwrap_or(-1)),
        )],
        Row::Consumer(it) => vec![request("XGROUP CREATECONSUMER", &[&it.group, &it.name], "")],
        Row::Released { group, id, deliveries, .. } => {
            vec![request("XNACK", &[&group], &format!("FAIL IDS 1 {id} RETRYCOUNT {deliveries} FORCE"))]
        }
        Row::Pending(it) | Row::PendingWithTurn(it, _) => {
            let rest =
                format!("0 {} TIME {} RETRYCOUNT {} JUSTID FORCE", it.id, to_unix_ms(it.delivered_ms), it.deliveries);
            vec![request("XCLAIM", &[&it.group, &it.consumer], &rest)]
        }
    })
}
