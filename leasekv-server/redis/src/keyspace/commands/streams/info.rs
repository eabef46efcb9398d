//! XINFO and XPENDING, which describe a stream and its consumer groups.

use super::{NO_KEY, bound, find_group, named_group, write_all, write_entry, write_id};
use crate::errors::Error;
use crate::keyspace::commands::arguments::{integer, is, zero_as_unlimited};
use crate::keyspace::limits::{CommandResult, check_reply};
use crate::keyspace::moment::Moment;
use crate::keyspace::storage::items::Items;
use crate::reply::Reply;
use crate::types::Stream;
use crate::types::pending::Pending;
use crate::types::stream::{EntryId, Group};

/// Writes a map key. The caller writes the value next.
fn field<'r, 'b>(name: &str, reply: &'r mut Reply<'b>) -> &'r mut Reply<'b> {
    reply.bulk(name.as_bytes());
    reply
}

fn idle_ms(moment: Moment, since_ms: u64) -> i64 {
    moment.now_ms.saturating_sub(since_ms) as i64
}

pub(crate) fn xpending(items: &Items, args: &[&[u8]], moment: Moment, reply: &mut Reply) -> CommandResult {
    let (min_idle_ms, rest) = match &args[3..] {
        [] => return summary(items, args, reply),
        rest if !(3..=6).contains(&rest.len()) => return Err(Error::SYNTAX),
        [word, ms, rest @ ..] if is(word, "idle") => (integer(ms)?, rest),
        rest => (0, rest),
    };
    let [start, end, count, consumer @ ..] = rest else {
        return Err(Error::SYNTAX);
    };
    let count = integer(count)?.max(0) as usize;
    let ids = bound(start, false)?..=bound(end, true)?;
    let (stream, _) = find_group(items, args[1], args[2], "")?;
    let pending = stream.pending.of(args[2]);
    let all: &mut dyn Iterator<Item = &Pending> = match consumer.first() {
        Some(name) => &mut pending.of_consumer(name, ids),
        None => &mut pending.range(ids),
    };
    let idle_ms = |it: &Pending| it.idle_ms(moment.now_ms).map(u64::cast_signed);
    let idle = all.inspect(|_| items.note_visit(b"")).filter(|it| idle_ms(it).is_none_or(|ms| ms >= min_idle_ms));
    write_all(idle.take(count).collect::<Vec<_>>().into_iter(), reply, |it, reply| {
        write_pending(it, true, idle_ms(it).unwrap_or(-1), reply)
    })
}

fn write_pending(pending: &Pending, with_consumer: bool, ms: i64, reply: &mut Reply) {
    reply.array(3 + usize::from(with_consumer));
    write_id(pending.id, reply);
    if with_consumer {
        reply.bulk(pending.consumer.as_deref().unwrap_or_default());
    }
    reply.integer(ms);
    reply.integer(pending.deliveries);
}

fn summary(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (stream, group) = find_group(items, args[1], args[2], "")?;
    let all = stream.pending.of(&group.name);
    reply.array(4);
    reply.count(all.len());
    for outermost in [all.range(EntryId::ALL).next(), all.range(EntryId::ALL).next_back()] {
        match outermost {
            Some(pending) => write_id(pending.id, reply),
            None => reply.null(),
        }
    }
    if all.len() == 0 {
        reply.null_array();
        return Ok(());
    }
    let consumers = stream.pending_of_consumers(&group.name).inspect(|(it, _)| items.note_visit(&it.name));
    let counts = consumers.map(|(it, pending)| (&it.name, pending.len()));
    let counts: Vec<_> = counts.filter(|(_, count)| *count > 0).collect();
    write_all(counts.into_iter(), reply, |(name, count), reply| {
        reply.array(2);
        reply.bulk(name);
        reply.bulk(count.to_string().as_bytes());
    })
}

pub(crate) fn consumers(items: &Items, args: &[&[u8]], moment: Moment, reply: &mut Reply) -> CommandResult {
    let stream = items.stream(args[2])?.ok_or(NO_KEY)?;
    write_all(stream.pending_of_consumers(&named_group(stream, args)?.name), reply, |(it, pending), reply| {
        reply.map(3);
        field("name", reply).bulk(&it.name);
        field("pending", reply).count(pending.len());
        field("idle", reply).integer(idle_ms(moment, it.seen_ms));
    })
}

pub(crate) fn groups(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let stream = items.stream(args[2])?.ok_or(NO_KEY)?;
    write_all(stream.groups(), reply, |group, reply| {
        reply.map(6);
        field("name", reply).bulk(&group.name);
        field("consumers", reply).count(stream.consumers(&group.name).len());
        field("pending", reply).count(stream.pending.of(&group.name).len());
        write_progress(stream, group, items.clock.log_version().has_exact_lags(), reply);
    })
}

/// Writes the three fields that tell how far a group has read.
fn write_progress(stream: &Stream, group: &Group, is_exact: bool, reply: &mut Reply) {
    write_id(group.last_id, field("last-delivered-id", reply));
    for (name, number) in [("entries-read", group.read), ("lag", stream.lag(group, is_exact))] {
        match number {
            Some(number) => field(name, reply).integer(number),
            None => field(name, reply).null(),
        }
    }
}

pub(crate) fn stream(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    const DEFAULT_COUNT: usize = 10;
    let stream = items.stream(args[2])?.ok_or(NO_KEY)?;
    let full_count = match args[3..] {
        [] => None,
        [full] if is(full, "full") => Some(DEFAULT_COUNT),
        [full, word, count] if is(full, "full") && is(word, "count") => {
            Some(usize::try_from(integer(count)?).map_or(DEFAULT_COUNT, zero_as_unlimited))
        }
        _ => return Err(Error::wrong_subcommand(args)),
    };
    let (start, entries) = (reply.position(), &stream.entries);
    reply.map(if full_count.is_some() { 9 } else { 10 });
    field("length", reply).count(entries.len());
    // There is no radix tree here, but clients expect these fields. The values approximate those of Redis.
    field("radix-tree-keys", reply).count(entries.len().div_ceil(100));
    field("radix-tree-nodes", reply).count(entries.len().div_ceil(100) + 1);
    write_id(stream.metadata.last_id, field("last-generated-id", reply));
    write_id(stream.metadata.max_deleted, field("max-deleted-entry-id", reply));
    field("entries-added", reply).integer(stream.metadata.added);
    write_id(stream.first_id(), field("recorded-first-entry-id", reply));
    let Some(count) = full_count else {
        field("groups", reply).count(stream.groups().len());
        for (name, entry) in [("first-entry", entries.iter().next()), ("last-entry", entries.iter().next_back())] {
            match entry {
                Some(entry) => write_entry(entry, field(name, reply)),
                None => field(name, reply).null(),
            }
        }
        return Ok(());
    };
    write_all(entries.iter().take(count), field("entries", reply), write_entry)?;
    field("groups", reply).array(stream.groups().len());
    stream.groups().try_for_each(|group| {
        write_group(items, stream, group, count, reply)?;
        check_reply(start, reply)
    })
}

/// Describes a consumer group for `XINFO STREAM FULL`. Lists up to `count` pending entries for the group, and up to
/// `count` for each consumer.
fn write_group(items: &Items, stream: &Stream, group: &Group, count: usize, reply: &mut Reply) -> CommandResult {
    let to_unix_ms = |ms| items.clock.to_unix_ms(ms) as i64;
    let write_some = |all: &mut dyn ExactSizeIterator<Item = &Pending>, with_consumer, reply: &mut Reply| {
        write_all(all.take(count), field("pending", reply), |it, reply| {
            write_pending(it, with_consumer, it.consumer.as_ref().map_or(0, |_| to_unix_ms(it.delivered_ms)), reply)
        })
    };
    // Clients for Redis 7.4 may refuse the field `nacked-count`, so it appears only once XNACK is used.
    let pending = stream.pending.of(&group.name);
    let released = pending.released_len();
    reply.map(7 + usize::from(released > 0));
    field("name", reply).bulk(&group.name);
    write_progress(stream, group, items.clock.log_version().has_exact_lags(), reply);
    field("pel-count", reply).count(pending.len());
    if released > 0 {
        field("nacked-count", reply).count(released);
    }
    write_some(&mut pending.range(EntryId::ALL), true, reply)?;
    field("consumers", reply).array(stream.consumers(&group.name).len());
    stream.pending_of_consumers(&group.name).try_for_each(|(it, mut pending)| {
        reply.map(4);
        field("name", reply).bulk(&it.name);
        field("seen-time", reply).integer(to_unix_ms(it.seen_ms));
        field("pel-count", reply).count(pending.len());
        write_some(&mut pending, false, reply)
    })
}
