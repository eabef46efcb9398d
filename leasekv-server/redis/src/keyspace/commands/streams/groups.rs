//! The commands that change consumer groups and their pending entries.

use super::reading::PENDING_MEMORY_BYTES;
use super::{
    bound, edit_consumer, edit_group, find_group, id, ids, long_names_check, named_group, write_all, write_entry,
    write_id,
};
use crate::errors::Error;
use crate::keyspace::commands::arguments::{at_least, integer, integer_or, next_value, require};
use crate::keyspace::limits::CommandResult;
use crate::keyspace::storage::events::Class;
use crate::keyspace::storage::items::Items;
use crate::reply::Reply;
use crate::types::pending::Pending;
use crate::types::stream::{EntryId, Group};
use crate::types::{Stream, Text};

/// XAUTOCLAIM examines at most `COUNT` times this many pending entries.
const EXAMINED_PER_CLAIM: usize = 10;

/// Looks up the stream that an XGROUP request names. Fails if the key is missing.
fn existing<'a>(items: &'a Items, args: &[&[u8]]) -> Result<&'a Stream, Error> {
    items.stream(args[2])?.ok_or(Error::constant(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
         to create an empty stream automatically.",
    ))
}

pub(crate) fn setid(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    set(items, args, reply, false)
}

pub(crate) fn create(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    set(items, args, reply, true)
}

/// XGROUP CREATE and XGROUP SETID.
fn set(items: &mut Items, args: &[&[u8]], reply: &mut Reply, creates: bool) -> CommandResult {
    let (mut makes_stream, mut read, mut rest) = (false, -1, &args[5..]);
    while let Some(option) = rest.split_off_first() {
        match &*option.to_ascii_lowercase() {
            b"mkstream" if creates => makes_stream = true,
            b"entriesread" if !rest.is_empty() => read = integer(next_value(&mut rest)?)?,
            _ => return Err(Error::wrong_subcommand(args)),
        }
        require(read >= -1, "ERR value for ENTRIESREAD must be positive or -1")?;
    }
    if !makes_stream {
        existing(items, args)?;
    }
    let (is_new, has_turns) = (items.get(args[2]).is_none(), items.clock.log_version().has_options_of_8());
    let event = if creates { "xgroup-create" } else { "xgroup-setid" };
    items.edit_group([args[2], args[3]], event, |stream| {
        if !creates {
            named_group(stream, args)?;
        }
        let last_id = match args[4] {
            b"$" => stream.metadata.last_id,
            b"-" | b"+" if !creates => bound(args[4], false)?,
            other => id(other)?,
        };
        require(!creates || stream.group(args[3]).is_none(), "BUSYGROUP Consumer Group name already exists")?;
        stream.set_group(Group { name: Text::new(args[3]), last_id, read: (read >= 0).then_some(read) });
        // The group's next deliveries may have lower IDs than its last ones.
        if !creates && has_turns && stream.pending.of(args[3]).len() > 0 {
            stream.pending.take_turn();
        }
        Ok(is_new.into())
    })?;
    if !is_new {
        items.notify(Class::Stream, event, args[2]);
    }
    reply.ok();
    Ok(())
}

pub(crate) fn destroy(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let exists = existing(items, args)?.group(args[3]).is_some();
    reply.count(exists.into());
    if exists {
        items.notify(Class::Stream, "xgroup-destroy", args[2]);
    }
    edit_group(items, [args[2], args[3]], |stream| {
        stream.remove_group(args[3]);
        Ok(())
    })
}

pub(crate) fn create_consumer(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (group, now_ms) = (named_group(existing(items, args)?, args)?.clone(), items.clock.ms());
    edit_consumer(items, [args[2], args[3], args[4]], |stream| {
        let is_new = stream.consumer(args[3], args[4]).is_none();
        if is_new {
            stream.touch_consumer(&group, args[4], now_ms);
        }
        reply.count(is_new.into());
        Ok(())
    })
}

pub(crate) fn delete_consumer(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    named_group(existing(items, args)?, args)?;
    edit_consumer(items, [args[2], args[3], args[4]], |stream| {
        reply.count(stream.remove_consumer(args[3], args[4]));
        Ok(())
    })
}

pub(crate) fn xack(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    edit_group(items, [args[1], args[2]], |stream| {
        reply.count(match stream.group(args[2]).map(|group| group.name.clone()) {
            Some(group) => stream.pending.edit(&group).remove_all(&ids(&args[3..])?, |_| {}),
            None => 0,
        });
        Ok(())
    })
}

/// Releases pending entries from their consumers, so that any other can claim them at once.
pub(crate) fn xnack(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let group = find_group(items, args[1], args[2], "")?.1.name.clone();
    let counted: fn(i64) -> i64 = match &*args[3].to_ascii_lowercase() {
        b"silent" => |deliveries| (deliveries - 1).max(0),
        b"fail" => |deliveries| deliveries,
        b"fatal" => |_| i64::MAX,
        _ => return Err(Error::constant("ERR mode must be SILENT, FAIL, or FATAL")),
    };
    let (mut words, mut retry_count, mut is_forced, mut rest) = (&args[..0], None, false, &args[4..]);
    while let Some(option) = rest.split_off_first() {
        match (&*option.to_ascii_lowercase(), rest.len()) {
            (b"force", _) => is_forced = true,
            (b"ids", 1..) => {
                let count = at_least(1, next_value(&mut rest)?, "ERR numids must be a positive integer")?;
                words = rest.split_off(..count).ok_or(Error::constant("ERR number of IDs doesn't match numids"))?;
            }
            (b"retrycount", 1..) => {
                retry_count = Some(integer(next_value(&mut rest)?)?);
                require(retry_count >= Some(0), "ERR Invalid RETRYCOUNT value, must be >= 0")?;
            }
            _ => return Err(Error::from_template("ERR Unrecognized XNACK option '%'", &[option])),
        }
    }
    require(!words.is_empty(), "ERR syntax error, expected IDS keyword")?;
    let ids = ids(words)?;
    reply.check_room(if is_forced { ids.len() * PENDING_MEMORY_BYTES } else { 0 })?;
    edit_group(items, [args[1], args[2]], |stream| {
        let (mut pending, mut counts, mut released) = (stream.pending.edit(&group), Vec::new(), 0);
        // Replacing them one by one would compare the names of their consumers for each.
        pending.remove_all(&ids, |old| counts.push(old.map(|it| it.deliveries)));
        for (id, count) in ids.into_iter().zip(counts) {
            let count = count.or_else(|| pending.view().get(id).map(|repeated| repeated.deliveries));
            if let Some(count) = count.or_else(|| (is_forced && stream.entries.get(id).is_some()).then_some(0)) {
                let deliveries = retry_count.unwrap_or(counted(count));
                pending.set(Pending { id, consumer: None, delivered_ms: 0, deliveries }, true);
                released += 1;
            }
        }
        reply.count(released);
        Ok(())
    })
}

/// A consumer's request to take over pending entries.
struct Claim<'a> {
    group: Group,
    consumer: &'a [u8],
    min_idle_ms: u64,
    now_ms: u64,
    /// The new last-delivery time of the claimed entries.
    delivered_ms: u64,
    /// The delivery count given with RETRYCOUNT. If `None`, each entry's count goes up by one, except with JUSTID.
    deliveries: Option<i64>,
    /// Whether entries are claimed even if they are not pending.
    is_forced: bool,
    wants_only_ids: bool,
    /// Whether the consumer counts as seen even if it claims nothing.
    is_poll: bool,
    has_turns: bool,
    claimed: Vec<EntryId>,
    /// The IDs of pending entries that are no longer in the stream.
    deleted: Vec<EntryId>,
}

impl<'a> Claim<'a> {
    fn new(items: &Items, args: &[&'a [u8]]) -> Result<Claim<'a>, Error> {
        let (group, now_ms) = (find_group(items, args[1], args[2], "")?.1.clone(), items.clock.ms());
        let min_idle_ms = integer_or(args[4], "ERR Invalid min-idle-time argument for XCLAIM")?.max(0) as u64;
        Ok(Claim {
            group,
            consumer: args[3],
            min_idle_ms,
            now_ms,
            delivered_ms: now_ms,
            deliveries: None,
            is_forced: false,
            wants_only_ids: false,
            is_poll: items.clock.log_version().has_polling_consumers(),
            has_turns: items.clock.log_version().has_options_of_8(),
            claimed: Vec::new(),
            deleted: Vec::new(),
        })
    }

    fn begin(&self, stream: &mut Stream) {
        if self.is_poll {
            stream.touch_consumer(&self.group, self.consumer, self.now_ms);
        }
    }

    fn try_entry(&mut self, stream: &mut Stream, id: EntryId) {
        let group = self.group.name.clone();
        if stream.entries.get(id).is_none() {
            stream.pending.edit(&group).remove_all(&[id], |old| self.deleted.extend(old.map(|_| id)));
            return;
        }
        let before = match stream.pending.of(&group).get(id) {
            Some(old) if old.idle_ms(self.now_ms).is_none_or(|ms| ms >= self.min_idle_ms) => old.deliveries,
            None if self.is_forced => 1,
            _ => return,
        };
        self.claimed.push(id);
        let consumer = Some(stream.touch_consumer(&self.group, self.consumer, self.now_ms));
        let deliveries = self.deliveries.unwrap_or(before.saturating_add((!self.wants_only_ids).into()));
        let claimed = Pending { id, consumer, delivered_ms: self.delivered_ms, deliveries };
        stream.pending.edit(&group).set(claimed, self.has_turns);
    }

    fn write(&self, stream: &Stream, reply: &mut Reply) -> CommandResult {
        write_all(self.claimed.iter(), reply, |&id, reply| match self.wants_only_ids {
            true => write_id(id, reply),
            false => write_entry(stream.entries.get(id).expect("a claim removes no entry"), reply),
        })
    }
}

pub(crate) fn xclaim(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let mut claim = Claim::new(items, args)?;
    let ids: Vec<EntryId> = args[5..].iter().map_while(|arg| id(arg).ok()).collect();
    let (unix_ms, mut idle_ms, mut rest) = (items.clock.unix_ms() as i64, 0, &args[5 + ids.len()..]);
    while let Some(option) = rest.split_off_first() {
        match (&*option.to_ascii_lowercase(), rest.len()) {
            (b"force", _) => claim.is_forced = true,
            (b"justid", _) => claim.wants_only_ids = true,
            (b"idle", 1..) => {
                idle_ms = integer_or(next_value(&mut rest)?, "ERR Invalid IDLE option argument for XCLAIM")?
            }
            (b"time", 1..) => {
                idle_ms = unix_ms
                    .saturating_sub(integer_or(next_value(&mut rest)?, "ERR Invalid TIME option argument for XCLAIM")?)
            }
            (b"retrycount", 1..) => {
                claim.deliveries =
                    Some(integer_or(next_value(&mut rest)?, "ERR Invalid RETRYCOUNT option argument for XCLAIM")?)
                        .filter(|it| *it >= 0)
            }
            (b"lastid", 1..) => claim.group.last_id = claim.group.last_id.max(id(next_value(&mut rest)?)?),
            _ => {
                return Err(Error::from_template("ERR Unrecognized XCLAIM option '%'", &[option]));
            }
        }
    }
    if (0..=unix_ms).contains(&idle_ms) {
        claim.delivered_ms = claim.now_ms.saturating_sub(idle_ms as u64);
    }
    edit_consumer(items, [args[1], args[2], args[3]], |stream| {
        stream.set_group(claim.group.clone());
        claim.begin(stream);
        let check_time = long_names_check(stream, args[2], args[3]);
        for id in ids {
            check_time(reply)?;
            claim.try_entry(stream, id);
        }
        claim.write(stream, reply)
    })
}

pub(crate) fn xautoclaim(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    const WRONG_COUNT: &str = "ERR COUNT must be > 0";
    integer_or(args[4], "ERR Invalid min-idle-time argument for XAUTOCLAIM")?;
    let start = bound(args[5], false)?;
    let (mut count, mut wants_only_ids, mut rest) = (100, false, &args[6..]);
    while let Some(option) = rest.split_off_first() {
        match &*option.to_ascii_lowercase() {
            b"count" => count = at_least(1, next_value(&mut rest)?, WRONG_COUNT)?,
            b"justid" => wants_only_ids = true,
            _ => return Err(Error::SYNTAX),
        }
        require(count <= usize::MAX / 32, WRONG_COUNT)?;
    }
    let mut claim = Claim { wants_only_ids, ..Claim::new(items, args)? };
    let mut examined = 0;
    edit_consumer(items, [args[1], args[2], args[3]], |stream| {
        claim.begin(stream);
        let first_from =
            |stream: &Stream, id| stream.pending.of(args[2]).range(id..=EntryId::MAX).next().map(|it| it.id);
        let check_time = long_names_check(stream, args[2], args[3]);
        let mut next = first_from(stream, start);
        while let Some(id) = next
            && examined < count * EXAMINED_PER_CLAIM
            && claim.claimed.len() + claim.deleted.len() < count
        {
            check_time(reply)?;
            examined += 1;
            claim.try_entry(stream, id);
            next = id.plus(1).and_then(|id| first_from(stream, id));
        }
        reply.array(3);
        write_id(next.unwrap_or_default(), reply);
        claim.write(stream, reply)?;
        write_all(claim.deleted.iter().copied(), reply, write_id)
    })?;
    (0..examined).for_each(|_| items.note_visit(args[2]));
    Ok(())
}
