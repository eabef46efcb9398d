//! Removes entries with regard to the consumer groups: XDEL, XDELEX and XACKDEL, and trimming with `DELREF` or `ACKED`.

use super::blocks::{self, MAX_BLOCK_LEN};
use super::ids;
use crate::errors::Error;
use crate::keyspace::commands::arguments::{at_least, is, next_value, require};
use crate::keyspace::limits::CommandResult;
use crate::keyspace::storage::items::Items;
use crate::reply::Reply;
use crate::types::Stream;
use crate::types::stream::EntryId;

/// What a removal does about the groups that still refer to an entry.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum References {
    /// `KEEPREF`: the entry stays pending.
    #[default]
    Keep,
    /// `DELREF`: it is no longer pending in any group.
    Delete,
    /// `ACKED`: it is removed only if all groups have read and acknowledged it.
    Respect,
}

impl References {
    pub(super) fn parse(word: &[u8]) -> Option<References> {
        let all = [("keepref", References::Keep), ("delref", References::Delete), ("acked", References::Respect)];
        all.into_iter().find(|(name, _)| is(word, name)).map(|(_, references)| references)
    }
}

/// The result for one ID, with its number in a reply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deletion {
    NotFound = -1,
    Deleted = 1,
    Referenced = 2,
}

/// Deletes the entries with these IDs, and returns the result for each.
fn delete(stream: &mut Stream, ids: &[EntryId], references: References) -> Vec<Deletion> {
    let ascending = || {
        let mut all = ids.to_vec();
        all.sort_unstable();
        all.dedup();
        all
    };
    let (mut last_read, mut pending) = (EntryId::MAX, Vec::new());
    match references {
        References::Keep => {}
        References::Delete => stream.pending.remove_from_all(&ascending()),
        References::Respect => {
            (last_read, pending) = (stream.last_read_by_all(), ascending());
            pending.retain(|id| *id <= last_read);
            let mut found = stream.pending.find_in_any(&pending).into_iter();
            pending.retain(|_| found.next() == Some(true));
        }
    }
    let delete = |id: &EntryId| match *id > last_read || pending.binary_search(id).is_ok() {
        true => Deletion::Referenced,
        false if stream.delete(*id) => Deletion::Deleted,
        false => Deletion::NotFound,
    };
    ids.iter().map(delete).collect()
}

fn count_deleted(results: &[Deletion]) -> usize {
    results.iter().filter(|it| **it == Deletion::Deleted).count()
}

pub(crate) fn xdel(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let ids = items.stream(args[1])?.map_or(Ok(Vec::new()), |_| ids(&args[2..]))?;
    let delete = |stream: &mut Stream| Ok(ids.iter().filter(|id| stream.delete(**id)).count());
    reply.count(items.edit(args[1], "xdel", delete)?);
    Ok(())
}

/// Parses `[KEEPREF|DELREF|ACKED] IDS numids id …`, in either order. The IDs are not checked yet.
fn parse<'a>(mut rest: &'a [&'a [u8]]) -> Result<(References, &'a [&'a [u8]]), Error> {
    let (mut references, mut ids) = (None, &rest[..0]);
    while let Some(word) = rest.split_off_first() {
        if is(word, "ids") {
            let count = at_least(1, next_value(&mut rest)?, "ERR Number of IDs must be a positive integer")?;
            let mismatch = Error::constant("ERR The `numids` parameter must match the number of arguments");
            ids = rest.split_off(..count).ok_or(mismatch)?;
        } else {
            references = Some(References::parse(word).filter(|_| references.is_none()).ok_or(Error::SYNTAX)?);
        }
    }
    require(!ids.is_empty(), "ERR IDS option is required")?;
    Ok((references.unwrap_or_default(), ids))
}

fn write_results(results: &[Deletion], reply: &mut Reply) {
    reply.array(results.len());
    results.iter().for_each(|it| reply.integer(*it as i64));
}

pub(crate) fn xdelex(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let exists = items.stream(args[1])?.is_some();
    let (references, words) = parse(&args[2..])?;
    if !exists {
        write_results(&vec![Deletion::NotFound; words.len()], reply);
        return Ok(());
    }
    let ids = ids(words)?;
    items.edit(args[1], "xdel", |stream| {
        let results = delete(stream, &ids, references);
        write_results(&results, reply);
        Ok(count_deleted(&results))
    })?;
    Ok(())
}

pub(crate) fn xackdel(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let group = items.stream(args[1])?.and_then(|stream| stream.group(args[2])).map(|it| it.name.clone());
    let (references, words) = parse(&args[3..])?;
    let Some(group) = group else {
        write_results(&vec![Deletion::NotFound; words.len()], reply);
        return Ok(());
    };
    let ids = ids(words)?;
    let change = |stream: &mut Stream| {
        // A pending entry counts as deleted even if the stream no longer has it.
        let mut results = Vec::with_capacity(ids.len());
        let note = |old: Option<&_>| results.push(old.map_or(Deletion::NotFound, |_| Deletion::Deleted));
        stream.pending.edit(&group).remove_all(&ids, note);
        let acknowledged = ids.iter().zip(&results).filter(|(_, it)| **it == Deletion::Deleted);
        let deletions = delete(stream, &Vec::from_iter(acknowledged.map(|(id, _)| *id)), references);
        let of_acknowledged = results.iter_mut().filter(|it| **it == Deletion::Deleted).zip(&deletions);
        of_acknowledged.filter(|(_, it)| **it == Deletion::Referenced).for_each(|(result, it)| *result = *it);
        write_results(&results, reply);
        Ok(count_deleted(&deletions))
    };
    match references {
        // It deletes only entries that no other group can still get.
        References::Respect => items.edit_group([args[1], args[2]], "xdel", change)?,
        _ => items.edit(args[1], "xdel", change)?,
    };
    Ok(())
}

/// Trimming with `DELREF` or `ACKED`. It may end within a block, even with `~`.
pub(super) struct Trim {
    pub(crate) references: References,
    /// How many entries should go.
    pub(crate) excess: usize,
    /// The entries from this position on stay.
    pub(crate) end: usize,
    /// It does not begin a block that could take the number of removed entries beyond this.
    pub(crate) limit: usize,
}

impl Trim {
    /// Returns the number of removed entries.
    pub(super) fn run(&self, stream: &mut Stream) -> usize {
        let end = match self.references {
            References::Respect => self.end.min(stream.entries.len() - stream.after(stream.last_read_by_all()).len()),
            _ => self.end,
        };
        // `kept + removed` is the position that the next entry had at first, and `kept` is its position now.
        let (mut kept, mut removed, offset) = (0, 0, blocks::removed_len(stream));
        while removed < self.excess && kept + removed < end {
            let mut len = (MAX_BLOCK_LEN - (offset + kept + removed) % MAX_BLOCK_LEN).min(stream.entries.len() - kept);
            if removed + len > self.limit {
                len = blocks::block_len(stream.entries.range(kept..kept + len)).unwrap_or(len);
            }
            if removed + len > self.limit {
                break;
            }
            // Each clearing visits all groups. So it includes the next blocks, as far as all of them may go.
            let (start, excess) = (kept, self.excess - removed);
            let more = excess.min(self.limit - removed).saturating_sub(len) / MAX_BLOCK_LEN * MAX_BLOCK_LEN;
            let block_end = end.min(kept + removed + len + more);
            while removed < self.excess && kept + removed < block_end {
                let count = (self.excess - removed).max(kept).min(block_end - kept - removed);
                let ids = Vec::from_iter(stream.entries.range(kept..kept + count).map(|entry| entry.id));
                for run in self.clear(stream, &ids[..]).chunk_by(bool::eq) {
                    let count = if run[0] { 0 } else { run.len().min(self.excess - removed) };
                    stream.entries.remove_range(kept..kept + count);
                    (kept, removed) = (kept + run.len() - count, removed + count);
                }
            }
            // As in Redis, a block that need not go entirely is the last, even if its entries must stay. So XADD does
            // not pass all pending entries each time. A shorter block may not be one of Redis, and does not count.
            let len_by_size = || blocks::block_len(stream.entries.range(start..start + len)).unwrap_or(len);
            let goes_on = removed < self.excess && kept + removed < end;
            if goes_on && len == MAX_BLOCK_LEN && excess < len && excess < len_by_size() {
                break;
            }
        }
        removed
    }

    /// Prepares the removal of the entries with these ascending IDs. Returns for each whether it must stay.
    fn clear(&self, stream: &mut Stream, ids: &[EntryId]) -> Vec<bool> {
        if self.references == References::Respect {
            return stream.pending.find_in_any(ids);
        }
        stream.pending.remove_from_all(ids);
        vec![false; ids.len()]
    }
}
