//! XREAD and XREADGROUP. This module never blocks: if there is nothing to read, the reply is null. For blocking, see
//! `waiting.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{edit_consumer, find_group, id, long_names_check, write_all, write_entry, write_id, write_id_and_words};
use crate::LogVersion;
use crate::errors::Error;
use crate::keyspace::commands::arguments::{integer, integer_or, is, next_value, require, zero_as_unlimited};
use crate::keyspace::limits::{CommandResult, check_length, collect_checked, write_each};
use crate::keyspace::storage::clock::Clock;
use crate::keyspace::storage::items::Items;
use crate::reply::Reply;
use crate::types::pending::Pending;
use crate::types::stream::{EntryId, Group};
use crate::types::{Entry, Stream, Text};

/// The arguments of XREAD or XREADGROUP.
pub(crate) struct XreadArgs<'a> {
    /// The names of the group and the consumer; `None` for XREAD.
    pub(crate) group_and_consumer: Option<(&'a [u8], &'a [u8])>,
    pub(crate) count: usize,
    /// The value of the option CLAIM.
    pub(crate) min_idle_ms: Option<u64>,
    needs_acknowledgement: bool,
    /// The value of the option BLOCK.
    pub(crate) timeout: Option<Duration>,
    pub(crate) keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

impl<'a> XreadArgs<'a> {
    pub(crate) fn parse(args: &'a [&'a [u8]]) -> Result<XreadArgs<'a>, Error> {
        XreadArgs::parse_in(args, LogVersion::LATEST)
    }

    /// Like [`parse`](Self::parse), but knows only the options of `version`.
    pub(crate) fn parse_in(args: &'a [&'a [u8]], version: LogVersion) -> Result<XreadArgs<'a>, Error> {
        let has_group = is(args[0], "xreadgroup");
        let only_for_groups = |word: &str| {
            Error::new(format!("ERR The {word} option is only supported by XREADGROUP. You called XREAD instead."))
        };
        let (mut group_and_consumer, mut count, mut needs_acknowledgement, mut timeout) =
            (None, usize::MAX, true, None);
        let (mut min_idle_ms, mut rest) = (None, &args[1..]);
        loop {
            match &*next_value(&mut rest)?.to_ascii_lowercase() {
                b"block" => {
                    let ms = integer_or(next_value(&mut rest)?, "ERR timeout is not an integer or out of range")?;
                    require(ms >= 0, "ERR timeout is negative")?;
                    timeout = Some(Duration::from_millis(ms as u64));
                }
                b"claim" if version.has_options_of_8() && !rest.is_empty() => {
                    if !has_group {
                        return Err(only_for_groups("CLAIM"));
                    }
                    let ms = integer_or(next_value(&mut rest)?, "ERR min-idle-time is not an integer or out of range")?;
                    require(ms >= 0, "ERR min-idle-time must be a positive integer")?;
                    min_idle_ms = Some(ms as u64);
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
        Ok(XreadArgs { group_and_consumer, count, min_idle_ms, needs_acknowledgement, timeout, keys, ids })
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

    /// Estimates the length of the reply and the memory of the pending entries that the request would add, in bytes. The
    /// first mebibyte of each stream's entries stands for the rest.
    pub(crate) fn estimate(&self, items: &Items) -> [usize; 2] {
        const SAMPLE_BYTES: usize = 1 << 20;
        let (mut reply_bytes, mut count) = (0_usize, 0_usize);
        for (key, start) in self.keys.iter().zip(self.start_ids(items).unwrap_or_default()) {
            let Ok(stream) = items.collection_or_empty::<Stream>(key) else { continue };
            let selected = stream.after(start).len().min(self.count);
            let (mut samples, mut sample_bytes) = (0, 0);
            for entry in stream.after(start).take(selected) {
                samples += 1;
                sample_bytes += entry.words().map(|word| word.len() + 16).sum::<usize>();
                if sample_bytes >= SAMPLE_BYTES {
                    break;
                }
            }
            reply_bytes = reply_bytes.saturating_add(sample_bytes / samples.max(1) * selected);
            count += selected;
        }
        let adds_pending = self.group_and_consumer.is_some() && self.needs_acknowledgement;
        [reply_bytes, if adds_pending { count.saturating_mul(PENDING_MEMORY_BYTES) } else { 0 }]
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

    /// The pending entries that `CLAIM` can take from `stream`, now or later, in the order in which it does. Each comes with
    /// the time from which it is idle enough, on `clock`. Those that become so after `until_ms` are left out.
    pub(crate) fn claimable<'s>(
        &self,
        stream: &'s Stream,
        clock: Clock,
        until_ms: u64,
    ) -> impl Iterator<Item = (u64, &'s Pending, Entry<'s>)> + use<'s> {
        let with_times = |((group, _), min_idle_ms): ((&[u8], _), u64)| {
            stream.longest_idle(group, until_ms.checked_sub(min_idle_ms)).map(move |it| match it.consumer {
                Some(_) => (it.delivered_ms.saturating_add(min_idle_ms), it),
                // As in Redis, a released entry has been idle since 1970.
                None => (clock.to_log_ms(min_idle_ms), it),
            })
        };
        let all = self.group_and_consumer.zip(self.min_idle_ms).map(with_times).into_iter().flatten();
        all.take_while(move |(due_ms, _)| *due_ms <= until_ms)
            .filter_map(|(due_ms, it)| Some((due_ms, it, stream.entries.get(it.id)?)))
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
    let reading = XreadArgs::parse_in(args, items.clock.log_version())?;
    let starts = reading.start_ids(items)?;
    write_streams(reading.keys, reply, |number, reply| {
        let stream = items.collection_or_empty::<Stream>(reading.keys[number])?;
        let entries = stream.after(starts[number]).take(reading.count);
        write_all(entries.clone(), reply, write_entry)?;
        Ok(entries.len() > 0)
    })
}

pub(crate) fn xreadgroup(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let clock = items.clock;
    let reading = &XreadArgs::parse_in(args, clock.log_version())?;
    let starts = reading.start_ids(items)?;
    let (group, consumer) = reading.group_and_consumer.ok_or(Error::SYNTAX)?;
    write_streams(reading.keys, reply, |number, reply| {
        let (key, wants_new) = (reading.keys[number], reading.ids[number] == b">");
        let (stream, group) = find_group(items, key, group, "")?;
        let check_time = long_names_check(stream, &group.name, consumer);
        check_time(reply)?;
        let selected = match wants_new {
            true => write_idle_and_new(stream, group, reading, clock, reply)?,
            false => Selected { again: write_history(stream, starts[number], reading, reply)?, new: Vec::new() },
        };
        let is_served = !(wants_new && selected.again.is_empty() && selected.new.is_empty());
        if !is_served && !clock.log_version().has_polling_consumers() {
            return Ok(false);
        }
        reply.check_room(if reading.needs_acknowledgement { selected.new.len() * PENDING_MEMORY_BYTES } else { 0 })?;
        let group = group.clone();
        edit_consumer(items, [key, &group.name, consumer], |stream| {
            let consumer = stream.touch_consumer(&group, consumer, clock.ms());
            if is_served {
                selected.deliver(stream, &group.name, &consumer, reading, clock, || check_time(reply))?;
                advance(stream, group.clone(), &selected.new, clock.log_version());
            }
            Ok(())
        })?;
        Ok(is_served)
    })
}

/// The approximate memory of a pending entry, with its place in the indexes.
pub(super) const PENDING_MEMORY_BYTES: usize = 320;

/// The entries of one stream that XREADGROUP delivers.
struct Selected {
    /// Pending entries, with the number of their earlier deliveries.
    again: Vec<(EntryId, i64)>,
    /// Entries that the group has not read yet.
    new: Vec<EntryId>,
}

impl Selected {
    /// Makes the entries pending for `consumer`. With NOACK, new entries do not become pending.
    fn deliver(
        &self,
        stream: &mut Stream,
        group: &Text,
        consumer: &Text,
        reading: &XreadArgs,
        clock: Clock,
        check_time: impl Fn() -> CommandResult,
    ) -> CommandResult {
        let delivery =
            |id, deliveries| Pending { id, consumer: Some(consumer.clone()), delivered_ms: clock.ms(), deliveries };
        let mut pending = stream.pending.edit(group);
        for &(id, deliveries) in &self.again {
            check_time()?;
            pending.set(delivery(id, deliveries.saturating_add(1)), clock.log_version().has_options_of_8());
        }
        for &id in self.new.iter().filter(|_| reading.needs_acknowledgement) {
            check_time()?;
            pending.set_next(delivery(id, 1));
        }
        Ok(())
    }
}

/// Writes the entries that CLAIM takes, and then those that the group has not read yet.
fn write_idle_and_new(
    stream: &Stream,
    group: &Group,
    reading: &XreadArgs,
    clock: Clock,
    reply: &mut Reply,
) -> Result<Selected, Error> {
    let idle = collect_checked(reading.claimable(stream, clock, clock.ms()).take(reading.count), reply)?;
    let new = stream.after(group.last_id).take(reading.count - idle.len());
    if reading.min_idle_ms.is_none() {
        write_all(new.clone(), reply, write_entry)?;
    } else {
        let idle_ms = |it: &Pending| it.idle_ms(clock.ms()).unwrap_or(clock.unix_ms()).cast_signed();
        let claimed = idle.iter().map(|&(_, it, entry)| (entry, [idle_ms(it), it.deliveries]));
        reply.array(idle.len() + new.len());
        write_each(claimed.chain(new.clone().map(|entry| (entry, [0, 0]))), reply, |(entry, numbers), reply| {
            reply.array(4);
            write_id_and_words(entry, reply);
            numbers.into_iter().for_each(|number| reply.integer(number));
        })?;
    }
    let again = collect_checked(idle.iter().map(|(_, it, _)| (it.id, it.deliveries)), reply)?;
    Ok(Selected { again, new: collect_checked(new.map(|entry| entry.id), reply)? })
}

/// Writes the consumer's pending entries after `start`. Returns those that the stream still has, with their deliveries.
fn write_history(
    stream: &Stream,
    start: EntryId,
    reading: &XreadArgs,
    reply: &mut Reply,
) -> Result<Vec<(EntryId, i64)>, Error> {
    let (group, consumer) = reading.group_and_consumer.ok_or(Error::SYNTAX)?;
    let owned = stream.pending.of(group).of_consumer(consumer, start..=EntryId::MAX).filter(|it| it.id > start);
    let owned = collect_checked(owned.take(reading.count).map(|it| (it, stream.entries.get(it.id))), reply)?;
    write_all(owned.iter(), reply, |(it, entry), reply| match entry {
        Some(entry) => write_entry(*entry, reply),
        None => {
            reply.array(2);
            write_id(it.id, reply);
            reply.null_array();
        }
    })?;
    collect_checked(owned.iter().filter(|(_, entry)| entry.is_some()).map(|(it, _)| (it.id, it.deliveries)), reply)
}

/// Notes that `group` has read the entries `ids`, which follow its last one.
fn advance(stream: &mut Stream, mut group: Group, ids: &[EntryId], version: LogVersion) {
    for (at, &id) in ids.iter().enumerate() {
        let counted = group.read.filter(|_| match version.has_exact_lags() {
            true => stream.is_whole_from(group.last_id),
            false => !stream.has_gaps_from(id),
        });
        // A stream that is whole from here on is so for the later entries, too.
        if let Some(read) = counted.filter(|_| version.has_exact_lags()) {
            (group.read, group.last_id) = (Some(read.saturating_add((ids.len() - at) as i64)), ids[ids.len() - 1]);
            break;
        }
        group.read = counted.map(|read| read.saturating_add(1)).or_else(|| stream.added_through(id));
        group.last_id = id;
    }
    if !ids.is_empty() {
        stream.set_group(group);
    }
}
