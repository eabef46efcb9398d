//! The commands for sets. Commands shared with other types are in `tables.rs` and `combining.rs`.

use super::arguments::count;
use super::tables::{self, TableBacked};
use crate::errors::Error;
use crate::keyspace::limits::{CommandResult, check_removal, push_checked, write_each};
use crate::keyspace::storage::items::Items;
use crate::number::{Digits, integer};
use crate::reply::Reply;
use crate::types::{ByCursor, Members, Name, Set, Slot, Text};

impl TableBacked for Set {
    type Format = Members;

    const WITH_VALUES: Option<&str> = None;

    fn len(&self) -> usize {
        self.len()
    }

    fn get(&self, name: &[u8]) -> Option<Slot<'_>> {
        self.get(name)
    }

    fn by_cursor(&self) -> ByCursor<'_, Members> {
        ByCursor::Table(self)
    }

    fn is_compact(&self) -> bool {
        self.len() <= tables::MAX_SMALL_LEN && self.iter().all(|member| integer(member.name).is_some())
    }

    fn sort(members: &mut [Slot]) {
        members.sort_by_cached_key(|member| integer(member.name));
    }

    fn write(_: Slot, _: bool, _: Digits, _: &mut Reply) {}
}

pub(crate) fn sadd(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(
        items.edit(args[1], "sadd", |set: &mut Set| {
            Ok(args[2..].iter().filter(|name| set.add(Name::new(name))).count())
        })?,
    );
    Ok(())
}

fn remove<'a>(
    items: &mut Items,
    key: &[u8],
    event: &'static str,
    names: impl IntoIterator<Item = &'a [u8]>,
) -> Result<usize, Error> {
    items.edit(key, event, |set: &mut Set| Ok(names.into_iter().filter_map(|name| set.remove(name)).count()))
}

pub(crate) fn srem(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(remove(items, args[1], "srem", args[2..].iter().copied())?);
    Ok(())
}

pub(crate) fn smove(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (from, to, name) = (args[1], args[2], args[3]);
    let source = items.collection::<Set>(from)?;
    if source.is_some() {
        items.stored::<Set>(to)?;
    }
    let is_there = source.is_some_and(|set| set.get(name).is_some());
    if is_there && from != to {
        remove(items, from, "srem", [name])?;
        items.edit(to, "sadd", |set: &mut Set| Ok(set.add(Name::new(name)).into()))?;
    }
    reply.count(is_there.into());
    Ok(())
}

/// The approximate memory of a member in a set.
pub(super) fn member_bytes(name: &[u8]) -> usize {
    name.len() + 16
}

pub(crate) fn spop(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    if args.len() > 3 {
        return Err(Error::SYNTAX);
    }
    let count = args.get(2).copied().map(count).transpose()?;
    let set = items.collection_or_empty::<Set>(args[1])?;
    tables::check_sample(&*set, count.unwrap_or(1), reply)?;
    let (mut drawn, mut bytes) = (Vec::new(), 0);
    for member in tables::sample(items, &*set, count.unwrap_or(1), |end| items.random(end)) {
        push_checked(&mut drawn, Text::new(member.name), reply)?;
        bytes += member_bytes(member.name);
        // The reply will take as much as these copies.
        reply.check_room(bytes)?;
    }
    match count {
        Some(_) => reply.set(drawn.len()),
        None if drawn.is_empty() => reply.null(),
        None => {}
    }
    write_each(&drawn, reply, |name, reply| reply.bulk(name))?;
    check_removal(items, args[1], drawn.len(), reply)?;
    remove(items, args[1], "spop", drawn.iter().map(|name| &**name))?;
    Ok(())
}

pub(crate) fn smismember(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.array(args.len() - 2);
    tables::has::<Set>(items, args, reply)
}

pub(crate) fn smembers(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    write(&*items.collection_or_empty(args[1])?, reply)
}

pub(super) fn write(set: &Set, reply: &mut Reply) -> CommandResult {
    reply.set(set.len());
    write_each(set.members(), reply, |member, reply| reply.bulk(member.name))
}
