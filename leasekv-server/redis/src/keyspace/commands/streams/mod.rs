//! The commands for streams.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | IDs and entries in requests and replies |
//! | `blocks` | where approximate trimming ends |
//! | `references` | removes entries with regard to the consumer groups |
//! | `entries` | adds, lists and trims entries |
//! | `reading` | XREAD and XREADGROUP |
//! | `groups` | changes consumer groups and their pending entries |
//! | `info` | XINFO and XPENDING |

use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, write_each};
use crate::keyspace::storage::events::Class;
use crate::keyspace::storage::items::Items;
use crate::reply::Reply;
use crate::types::stream::{EntryId, Group};
use crate::types::{Entry, Stream};

mod blocks;
pub(crate) mod entries;
pub(crate) mod groups;
pub(crate) mod info;
pub(crate) mod reading;
pub(crate) mod references;

const INVALID_ID: Error = Error::constant("ERR Invalid stream ID specified as stream command argument");
const NO_KEY: Error = Error::constant("ERR no such key");

fn id_part(text: &[u8]) -> Result<u64, Error> {
    str::from_utf8(text).ok().and_then(|it| it.trim_ascii_start().parse().ok()).ok_or(INVALID_ID)
}

/// Parses a stream ID of the form `ms-sequence` or `ms`. The parameter `missing` is the default sequence number.
fn id_or(arg: &[u8], missing: u64) -> Result<EntryId, Error> {
    match memchr::memchr(b'-', arg) {
        Some(at) => Ok(EntryId(id_part(&arg[..at])?, id_part(&arg[at + 1..])?)),
        None => Ok(EntryId(id_part(arg)?, missing)),
    }
}

fn id(arg: &[u8]) -> Result<EntryId, Error> {
    id_or(arg, 0)
}

fn ids(args: &[&[u8]]) -> Result<Vec<EntryId>, Error> {
    args.iter().copied().map(id).collect()
}

/// Parses one end of a range into an inclusive ID. The forms are `5-1` (inclusive), `(5-1` (exclusive), `-` (the lowest
/// ID) and `+` (the highest).
fn bound(arg: &[u8], is_end: bool) -> Result<EntryId, Error> {
    match (arg, is_end) {
        (b"-", _) => Ok(EntryId::MIN),
        (b"+", _) => Ok(EntryId::MAX),
        ([b'(', rest @ ..], false) => id(rest)?.plus(1).ok_or(Error::constant("ERR invalid start ID for the interval")),
        ([b'(', rest @ ..], true) => {
            id_or(rest, u64::MAX)?.plus(-1).ok_or(Error::constant("ERR invalid end ID for the interval"))
        }
        (_, false) => id(arg),
        (_, true) => id_or(arg, u64::MAX),
    }
}

/// Looks up the stream `key` and its consumer group `name`. If either is missing, returns a `NOGROUP` error that ends
/// with `context`.
fn find_group<'a>(items: &'a Items, key: &[u8], name: &[u8], context: &str) -> Result<(&'a Stream, &'a Group), Error> {
    let found = items.stream(key)?.and_then(|stream| Some((stream, stream.group(name)?)));
    found.ok_or_else(|| {
        Error::from_template(&format!("NOGROUP No such key '%' or consumer group '%'{context}"), &[key, name])
    })
}

/// Looks up the consumer group named in a request of the form `command subcommand key group`.
fn named_group<'a>(stream: &'a Stream, args: &[&[u8]]) -> Result<&'a Group, Error> {
    stream
        .group(args[3])
        .ok_or_else(|| Error::from_template("NOGROUP No such consumer group '%' for key name '%'", &[args[3], args[2]]))
}

/// Changes a consumer group of an existing stream. As in Redis, this does not abort transactions that watch the key.
fn edit_group(
    items: &mut Items,
    names: [&[u8]; 2],
    change: impl FnOnce(&mut Stream) -> CommandResult,
) -> CommandResult {
    items.edit_group(names, "", |stream| change(stream).map(|()| 0))?;
    Ok(())
}

/// Like [`edit_group`], for a change that may create or delete this consumer.
fn edit_consumer(
    items: &mut Items,
    [key, group, consumer]: [&[u8]; 3],
    change: impl FnOnce(&mut Stream) -> CommandResult,
) -> CommandResult {
    let (is_wanted, mut event) = (items.event_setting.wants(Class::Stream), None);
    let result = edit_group(items, [key, group], |stream| {
        let exists = |stream: &Stream| is_wanted && stream.consumer(group, consumer).is_some();
        let existed = exists(stream);
        let result = change(stream);
        event =
            (exists(stream) != existed).then_some(if existed { "xgroup-delconsumer" } else { "xgroup-createconsumer" });
        result
    });
    event.inspect(|event| items.notify(Class::Stream, event, key));
    result
}

fn write_id(id: EntryId, reply: &mut Reply) {
    let mut text = smallvec::SmallVec::<u8, 64>::from(itoa::Buffer::new().format(id.0).as_bytes());
    text.push(b'-');
    text.extend(itoa::Buffer::new().format(id.1).as_bytes());
    reply.bulk(&text);
}

fn write_entry(entry: Entry, reply: &mut Reply) {
    reply.array(2);
    write_id_and_words(entry, reply);
}

fn write_id_and_words(entry: Entry, reply: &mut Reply) {
    let words = entry.words();
    write_id(entry.id, reply);
    reply.array(words.len());
    words.for_each(|word| reply.bulk(word));
}

/// Writes `all` as a RESP array, calling `write` to encode each element.
fn write_all<T>(
    all: impl ExactSizeIterator<Item = T>,
    reply: &mut Reply,
    write: impl FnMut(T, &mut Reply),
) -> CommandResult {
    reply.array(all.len());
    write_each(all, reply, write)
}

/// Returns a function to call before each change of a pending entry. It checks the time limit, if the names are long enough
/// to make such changes slow.
fn long_names_check(stream: &Stream, group: &[u8], consumer: &[u8]) -> impl Fn(&Reply) -> CommandResult + use<> {
    let are_long = stream.pending.average_name_bytes().max(group.len() + consumer.len()) > 256;
    move |reply| if are_long { reply.check_time() } else { Ok(()) }
}
