//! XREAD and XREADGROUP. This module never blocks: if there is nothing to read, the reply is null. For blocking, see
//! `waiting.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{check_long_names, edit_consumer, find_group, id, write_all, write_entry, write_id};
use crate::redis::errors::Error;
use crate::redis::keyspace::commands::arguments::{integer, integer_or, is, next_value, require, zero_as_unlimited};
use crate::redis::keyspace::limits::{CommandResult, check_length, collect_checked};
use crate::redis::keyspace::storage::items::Items;
use crate::redis::reply::Reply;
use crate::redis::types::Stream;
use crate::redis::types::stream::{EntryId, Group, Pending};

/// The arguments of XREAD or XREADGROUP.
pub(crate) struct XreadArgs<'a> {
    /// The names of the group and the consumer; `None` for XREAD.
    pub group_and_consumer: Option<(&'a [u8], &'a [u8])>,
    count: usize,
    needs_acknowledgement: bool,
    /// The value of the option BLOCK.
    pub timeout: Option<Duration>,
    pub keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

impl<'a> XreadArgs<'a> {
    pub(crate) fn parse(args: &'a [&'a [u8]]) -> Result<XreadArgs<'a>, Error> {
        let has_group = is(args[0], "xreadgroup");
        let only_for_groups = |word: &str| {
            Error::new(format!("ERR The {word} option is only supported by XREADGROUP. You called XREAD instead."))
        };
        let (mut group_and_consumer, mut count, mut needs_acknowledgement, mut timeout) =
            (None, usize::MAX, true, None);
        let mut rest = &args[1..];
        loop {
            match &*next_value(&mut rest)?.to_ascii_lowercase() {
                b"block" => {
                    let ms = integer_or(next_value(&mut rest)?, "ERR timeout is not an integer or out of range")?;
                    require(ms >= 0, "ERR timeout is negative")?;
                    timeout = Some(Duration::from_millis(ms as u64));
                }
                b"count" => count = zero_as_unlimited(integer(next_value(&mut rest)?)?.max(0) as usize),
                b"group" if has_group => group_and_consumer = Some((next_value(&mut rest)?, next_value(&mut rest)?)),
                b"group" if rest.len() >= 2 => return Err(only_for_groups("GROUP")),
                b"noack" if has_group => needs_acknowledgement = false,
                b"noack" => return Err(only_for_groups("NOACK")),
                b"streams" if !rest.is_empty() => break,
                _ => return Err(Error::SYNTAX),
            }
        }
        require(
            rest.len().is_multiple_of(2),
            "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
        )?;
        require(has_group == group_and_consumer.is_some(), "ERR Missing GROUP option for XREADGROUP")?;
        let (keys, ids) = rest.split_at(rest.len() / 2);
        Ok(XreadArgs { group_and_consumer, count, needs_acknowledgement, timeout, keys, ids })
    }

    /// For each stream, the entry ID after which reading starts. This resolves the special IDs `$`, `+` and `>`.
    pub(crate) fn start_ids(&self, items: &Items) -> Result<Vec<EntryId>, Error> {
        // A request may repeat a key very often, and the group's name may be long.
        let mut groups = BTreeMap::new();
        let start = |(key, arg): (&'a &'a [u8], &&[u8])| {
            let stream = items.collection_or_empty::<Stream>(key)?;
            let group = self.group_and_consumer.map(|(name, _)| {
                let find = || find_group(items, key, name, " in XREADGROUP with GROUP option");
                groups.entry(key).or_insert_with(find).clone()
            });
            match (*arg, group.transpose()?) {
                (b"$", None) => Ok(stream.metadata.last_id),
                (b"+", None) if items.clock.log_version().has_options_of_7_4() => Ok(before_last_entry(&stream)),
                (b">", Some((_, group))) => Ok(group.last_id),
                (b"$", Some(_)) => Err(Error::constant(
                    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
                     specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.",
                )),
                (b">", None) => Err(Error::constant(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
                )),
                _ => id(arg),
            }
        };
        self.keys.iter().zip(self.ids).map(start).collect()
    }

    /// Whether XREADGROUP asks only for entries that its group has not read.
    pub(crate) fn wants_only_new(&self) -> bool {
        self.ids.iter().all(|id| *id == b">")
    }

    /// The IDs with which XREAD is retried after a wait. `$` means the stream's last ID now, or a retry would skip the
    /// entries that were added during the wait. `+` still asks for the last entry.
    pub(crate) fn ids_for_retry(&self, items: &Items) -> Result<Vec<String>, Error> {
        let fixed = |(id, arg): (EntryId, &&[u8])| if *arg == b"+" { "+".to_owned() } else { id.to_string() };
        Ok(self.start_ids(items)?.into_iter().zip(self.ids).map(fixed).collect())
    }

    /// Returns an upper bound on how many clients could be served now if they all waited with this request. With
    /// XREADGROUP, each client takes up to `COUNT` of the new entries. With XREAD, one new entry serves all clients.
    ///
    /// Returns an error if the request must now fail:
    /// - XREADGROUP: a stream or the group no longer exists.
    /// - XREAD: one key holds a stream, and another key has the wrong type.
    pub(crate) fn servable_clients(&self, items: &Items) -> Result<usize, Error> {
        let Ok(starts) = self.start_ids(items) else {
            let is_stream = |key: &&[u8]| matches!(items.stream(key), Ok(Some(_)));
            return match self.group_and_consumer {
                None if self.keys.iter().any(is_stream) => Err(Error::WRONG_TYPE),
                None => Ok(0),
                Some(_) if self.keys.iter().all(is_stream) => {
                    Err(Error::constant("NOGROUP the consumer group this client was blocked on no longer exists"))
                }
                Some(_) => Err(Error::constant("UNBLOCKED the stream key no longer exists")),
            };
        };
        let new = self
            .keys
            .iter()
            .zip(starts)
            .map(|(key, start)| items.collection_or_empty::<Stream>(key).map_or(0, |it| it.after(start).len()));
        match new.max().unwrap_or(0) {
            1.. if self.group_and_consumer.is_none() => Ok(usize::MAX),
            new => Ok(new.div_ceil(self.count)),
        }
    }
}

/// The ID after which a stream has only its last entry.
fn before_last_entry(stream: &Stream) -> EntryId {
    let last = stream.after(EntryId::MIN).next_back();
    last.and_then(|entry| entry.id.plus(-1)).unwrap_or(EntryId::MIN)
}

/// Writes the reply of XREAD or XREADGROUP. `write(i, reply)` writes the entries for `keys[i]`, and returns whether to
/// include that stream. If no stream is included, the reply is null.
fn write_streams(
    keys: &[&[u8]],
    reply: &mut Reply,
    mut write: impl FnMut(usize, &mut Reply) -> Result<bool, Error>,
) -> CommandResult {
    let (start, weight, mut count) = (reply.position(), reply.approx_bytes(), 0);
    for (number, key) in keys.iter().enumerate() {
        let before = reply.position();
        reply.entry_name(key);
        match write(number, reply)? {
            true => count += 1,
            false => reply.truncate(before),
        }
        check_length(reply.approx_bytes() - weight, reply)?;
    }
    reply.insert(start, |reply| match count {
        0 => reply.null_array(),
        _ => reply.named_entries(count),
    });
    Ok(())
}

pub(crate) fn xread(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let reading = XreadArgs::parse(args)?;
    let starts = reading.start_ids(items)?;
    write_streams(reading.keys, reply, |number, reply| {
        let stream = items.collection_or_empty::<Stream>(reading.keys[number])?;
        let entries = stream.after(starts[number]).take(reading.count);
        write_all(entries.clone(), reply, write_entry)?;
        Ok(entries.len() > 0)
    })
}

pub(crate) fn xreadgroup(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let reading = XreadArgs::parse(args)?;
    let (starts, now_ms) = (reading.start_ids(items)?, items.clock.ms());
    let is_exact = items.clock.log_version().has_exact_lags();
    let (group, consumer) = reading.group_and_consumer.ok_or(Error::SYNTAX)?;
    write_streams(reading.keys, reply, |number, reply| {
        let (key, wants_new) = (reading.keys[number], reading.ids[number] == b">");
        let (stream, group) = find_group(items, key, group, "")?;
        check_long_names(stream, &group.name, consumer, reply)?;
        let (is_served, group) = (!wants_new || stream.after(group.last_id).len() > 0, group.clone());
        if !is_served && !items.clock.log_version().has_polling_consumers() {
            return Ok(false);
        }
        edit_consumer(items, [key, &group.name.clone(), consumer], |stream| {
            let consumer = stream.touch_consumer(&group, consumer, now_ms);
            if !is_served {
                return Ok(());
            }
            let delivery = Pending {
                group: group.name.clone(),
                consumer,
                id: starts[number],
                delivered_ms: now_ms,
                deliveries: 1,
            };
            match wants_new {
                true => deliver_new(stream, group, &delivery, &reading, is_exact, reply),
                false => deliver_again(stream, &delivery, reading.count, reply),
            }
        })?;
        Ok(is_served)
    })
}

/// The approximate memory of a pending entry, with its place in the indexes.
const PENDING_MEMORY_BYTES: usize = 320;

/// Replies with entries that the consumer group has not read yet, and marks them as pending unless NOACK was given.
fn deliver_new(
    stream: &mut Stream,
    mut group: Group,
    delivery: &Pending,
    reading: &XreadArgs,
    is_exact: bool,
    reply: &mut Reply,
) -> CommandResult {
    let entries = stream.after(group.last_id).take(reading.count);
    write_all(entries.clone(), reply, write_entry)?;
    let ids = collect_checked(entries.map(|entry| entry.id), reply)?;
    reply.check_room(if reading.needs_acknowledgement { ids.len() * PENDING_MEMORY_BYTES } else { 0 })?;
    for id in ids {
        check_long_names(stream, &delivery.group, &delivery.consumer, reply)?;
        let counted = group.read.filter(|_| match is_exact {
            true => stream.is_whole_from(group.last_id),
            false => !stream.has_gaps_from(id),
        });
        group.read = counted.map(|read| read.saturating_add(1)).or_else(|| stream.added_through(id));
        group.last_id = id;
        if reading.needs_acknowledgement {
            stream.set_pending(Pending { id, ..delivery.clone() });
        }
    }
    stream.set_group(group);
    Ok(())
}

/// Redelivers up to `count` of the consumer's pending entries, starting after `delivery.id`.
fn deliver_again(stream: &mut Stream, delivery: &Pending, count: usize, reply: &mut Reply) -> CommandResult {
    let owned = stream.consumer_pending(&delivery.group, &delivery.consumer, delivery.id..=EntryId::MAX);
    let owned = collect_checked(owned.filter(|it| it.id > delivery.id).take(count).cloned(), reply)?;
    write_all(owned.into_iter(), reply, |old, reply| match stream.entry(old.id) {
        // `write_all` then fails, too.
        _ if check_long_names(stream, &old.group, &old.consumer, reply).is_err() => {}
        Some(entry) => {
            write_entry(entry, reply);
            stream.set_pending(Pending {
                delivered_ms: delivery.delivered_ms,
                deliveries: old.deliveries.saturating_add(1),
                ..old
            });
        }
        None => {
            reply.array(2);
            write_id(old.id, reply);
            reply.null_array();
        }
    })
}
