//! XREAD and XREADGROUP. This module never blocks: if there is nothing to read, the reply is null. For blocking, see
//! `waiting.rs`.

use crate::redis::errors::Error;
use crate::redis::keyspace::items::Items;
use crate::redis::reply::Reply;
use std::time::Duration;

use super::{edit_groups, find_group, id, write_all, write_entry, write_id};
use crate::redis::keyspace::arguments::{integer, integer_or, is, or_all, require, value};
use crate::redis::keyspace::limits::{Outcome, check_length};
use crate::redis::types::Stream;
use crate::redis::types::stream::{EntryId, Group, Pending};

/// The arguments of XREAD or XREADGROUP.
pub(crate) struct Reading<'a> {
    /// The names of the group and the consumer; `None` for XREAD.
    pub reader: Option<(&'a [u8], &'a [u8])>,
    count: usize,
    needs_acknowledgement: bool,
    /// The value of the option BLOCK.
    pub timeout: Option<Duration>,
    pub keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

impl<'a> Reading<'a> {
    pub(crate) fn read(args: &'a [&'a [u8]]) -> Result<Reading<'a>, Error> {
        let has_group = is(args[0], "xreadgroup");
        let only_for_groups = |word: &str| {
            Error::new(format!(
                "ERR The {word} option is only supported by XREADGROUP. You called XREAD instead."
            ))
        };
        let (mut reader, mut count, mut needs_acknowledgement, mut timeout) =
            (None, usize::MAX, true, None);
        let mut rest = &args[1..];
        loop {
            match &*value(&mut rest)?.to_ascii_lowercase() {
                b"block" => {
                    let ms = integer_or(
                        value(&mut rest)?,
                        "ERR timeout is not an integer or out of range",
                    )?;
                    require(ms >= 0, "ERR timeout is negative")?;
                    timeout = Some(Duration::from_millis(ms as u64));
                }
                b"count" => count = or_all(integer(value(&mut rest)?)?.max(0) as usize),
                b"group" if has_group => reader = Some((value(&mut rest)?, value(&mut rest)?)),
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
        require(
            has_group == reader.is_some(),
            "ERR Missing GROUP option for XREADGROUP",
        )?;
        let (keys, ids) = rest.split_at(rest.len() / 2);
        Ok(Reading {
            reader,
            count,
            needs_acknowledgement,
            timeout,
            keys,
            ids,
        })
    }

    /// For each stream, the entry ID after which reading starts. This resolves the special IDs `$` and `>`.
    pub(crate) fn starts(&self, items: &Items) -> Result<Vec<EntryId>, Error> {
        let start = |(key, arg): (&&[u8], &&[u8])| {
            let last_id = items.view::<Stream>(key)?.past.last_id;
            let group = self
                .reader
                .map(|(name, _)| find_group(items, key, name, " in XREADGROUP with GROUP option"));
            match (*arg, group.transpose()?) {
                (b"$", None) => Ok(last_id),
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

    /// Returns how many clients blocked on this exact request could be served from the new stream entries.
    ///
    /// Returns an error if the request must now fail:
    /// - XREADGROUP: a stream or the group no longer exists.
    /// - XREAD: one key holds a stream, and another key has the wrong type.
    pub(crate) fn supply(&self, items: &Items) -> Result<usize, Error> {
        let Ok(starts) = self.starts(items) else {
            let is_stream = |key: &&[u8]| matches!(items.find::<Stream>(key), Ok(Some(_)));
            return match self.reader {
                None if self.keys.iter().any(is_stream) => Err(Error::WRONG_TYPE),
                None => Ok(0),
                Some(_) if self.keys.iter().all(is_stream) => Err(Error::constant(
                    "NOGROUP the consumer group this client was blocked on no longer exists",
                )),
                Some(_) => Err(Error::constant("UNBLOCKED the stream key no longer exists")),
            };
        };
        let new = self.keys.iter().zip(starts).map(|(key, start)| {
            items
                .view::<Stream>(key)
                .map_or(0, |it| it.after(start).len())
        });
        match new.max().unwrap_or(0) {
            1.. if self.reader.is_none() => Ok(usize::MAX),
            new => Ok(new.div_ceil(self.count)),
        }
    }
}

/// Writes the reply of XREAD or XREADGROUP. `write(i, reply)` writes the entries for `keys[i]`, and returns whether to
/// include that stream. If no stream is included, the reply is null.
fn write_streams(
    keys: &[&[u8]],
    reply: &mut Reply,
    mut write: impl FnMut(usize, &mut Reply) -> Result<bool, Error>,
) -> Outcome {
    let (start, weight, mut count) = (reply.end(), reply.weight(), 0);
    for (number, key) in keys.iter().enumerate() {
        let before = reply.end();
        reply.named(key);
        match write(number, reply)? {
            true => count += 1,
            false => reply.take_back(before),
        }
        check_length(reply.weight() - weight)?;
    }
    reply.insert(start, |reply| match count {
        0 => reply.null_array(),
        _ => reply.all_named(count),
    });
    Ok(())
}

pub(crate) fn xread(items: &Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let reading = Reading::read(args)?;
    let starts = reading.starts(items)?;
    write_streams(reading.keys, reply, |number, reply| {
        let stream = items.view::<Stream>(reading.keys[number])?;
        let entries = stream.after(starts[number]).take(reading.count);
        write_all(entries.clone(), reply, write_entry)?;
        Ok(entries.len() > 0)
    })
}

pub(crate) fn xreadgroup(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let reading = Reading::read(args)?;
    let (starts, now_ms) = (reading.starts(items)?, items.clock.ms());
    let (group, consumer) = reading.reader.ok_or(Error::SYNTAX)?;
    write_streams(reading.keys, reply, |number, reply| {
        let (key, wants_new) = (reading.keys[number], reading.ids[number] == b">");
        let (stream, group) = find_group(items, key, group, "")?;
        let (is_served, group) = (
            !wants_new || stream.after(group.last_id).len() > 0,
            group.clone(),
        );
        if !is_served {
            return Ok(false);
        }
        edit_groups(items, key, |stream| {
            let consumer = stream.see(&group, consumer, now_ms);
            let delivery = Pending {
                group: group.name.clone(),
                consumer,
                id: starts[number],
                delivered_ms: now_ms,
                deliveries: 1,
            };
            match wants_new {
                true => deliver_new(stream, group, &delivery, &reading, reply),
                false => deliver_again(stream, &delivery, reading.count, reply),
            }
        })?;
        Ok(true)
    })
}

/// Replies with entries that the consumer group has not read yet, and marks them as pending unless NOACK was given.
fn deliver_new(
    stream: &mut Stream,
    mut group: Group,
    delivery: &Pending,
    reading: &Reading,
    reply: &mut Reply,
) -> Outcome {
    let entries = stream.after(group.last_id).take(reading.count);
    write_all(entries.clone(), reply, write_entry)?;
    for id in entries.map(|entry| entry.id).collect::<Vec<_>>() {
        let counted = group.read.filter(|_| !stream.has_gaps_from(id));
        group.read = counted
            .map(|read| read.saturating_add(1))
            .or_else(|| stream.added_through(id));
        group.last_id = id;
        if reading.needs_acknowledgement {
            stream.set_pending(Pending {
                id,
                ..delivery.clone()
            });
        }
    }
    stream.set_group(group);
    Ok(())
}

/// Redelivers up to `count` of the consumer's pending entries, starting after `delivery.id`.
fn deliver_again(
    stream: &mut Stream,
    delivery: &Pending,
    count: usize,
    reply: &mut Reply,
) -> Outcome {
    let owned = stream.owned(
        &delivery.group,
        &delivery.consumer,
        delivery.id..=EntryId::MAX,
    );
    let owned: Vec<Pending> = owned
        .filter(|it| it.id > delivery.id)
        .take(count)
        .cloned()
        .collect();
    write_all(owned.into_iter(), reply, |old, reply| {
        match stream.entry(old.id) {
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
        }
    })
}
