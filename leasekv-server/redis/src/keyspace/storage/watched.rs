//! The keys that clients watch with `WATCH`.
//!
//! `WATCH` goes through the Raft log, so all members have the same set of watches. Changing a key removes its watches
//! from the set. At `EXEC`, a missing watch therefore counts as a changed key, and aborts the
//! [transaction](crate::transaction).

use super::databases::Databases;
use super::item::Item;
use super::items::Items;
use crate::database::split_prefix;
use crate::errors::Error;
use crate::keyspace::limits::CommandResult;
use crate::reply::Reply;
use crate::rope::{Element, Rope};
use crate::transaction::watches;

/// The maximum number of watches in a database. Adding one more drops all the others, which aborts their transactions.
///
/// The limit bounds a leak: watches are replicated, so they stay behind when a leader crashes and its clients
/// disconnect.
const MAX_WATCHED: usize = 65_536;
/// One `WATCH` removes at most this many overdue fields, which bounds its time. If any remain, its transaction aborts. This
/// is part of the log's meaning.
pub(in crate::keyspace) const MAX_FIELDS_PER_WATCH: usize = 100_000;

/// A watch, as (key hash, ID of the `WATCH` request).
type Watch = (u64, u64);

impl Element for Watch {
    fn bytes(&self) -> usize {
        0
    }
}

/// A database's watches, sorted. A watch is removed when its key changes. Copying this takes constant time.
#[derive(Clone, Debug, Default)]
pub(in crate::keyspace) struct Watched(Rope<Watch>);

impl Watched {
    pub(in crate::keyspace) fn all(&self) -> impl Iterator<Item = Watch> {
        self.0.iter().copied()
    }

    fn search(&self, watch: Watch) -> Result<usize, usize> {
        self.0.search(|it| it.cmp(&watch)).map(|(at, _)| at)
    }

    pub(in crate::keyspace) fn add(&mut self, hash: u64, watch_id: u64) {
        if self.0.len() >= MAX_WATCHED {
            self.0 = Rope::default();
        }
        if let Err(at) = self.search((hash, watch_id)) {
            self.0.insert(at, (hash, watch_id));
        }
    }

    /// Invalidates the watches on a key that has changed. `hash` is the key's hash.
    #[inline]
    pub(super) fn note_change(&mut self, hash: u64) {
        if !self.0.is_empty() {
            self.remove_hash(hash);
        }
    }

    fn remove_hash(&mut self, hash: u64) {
        let start = self.0.partition_point(|watch| watch.0 < hash);
        let end = self.0.partition_point(|watch| watch.0 <= hash);
        self.0.remove_range(start..end);
    }

    /// Handles a flush of the database: invalidates the watches on all existing keys. Watches on missing keys stay
    /// valid, because the flush does not change those keys.
    pub(super) fn note_clear(&mut self, exists: impl Fn(u64) -> bool) {
        let before = std::mem::take(&mut self.0);
        let kept = before.iter().filter(|(hash, _)| !exists(*hash));
        kept.for_each(|watch| self.0.push(*watch));
    }
}

/// Runs `WATCH`. The last argument is a random ID that the server has added, to tell apart watches on the same key.
pub(in crate::keyspace) fn watch(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (keys, watch_id) = keys(args).ok_or(Error::SYNTAX)?;
    let mut fields_left = if items.clock.log_version().has_cleaning_watches() { MAX_FIELDS_PER_WATCH } else { 0 };
    for key in keys {
        // If the key has already expired, this lookup deletes it. Deleting it after the watch is added would count as a
        // change, and abort the transaction. The same goes for fields.
        let position = items.locate_for_write(key);
        let hash = position.hash();
        fields_left -= items.clean_up_fields_at(position, fields_left);
        items.watched.add(hash, watch_id);
    }
    reply.ok();
    Ok(())
}

/// Removes the watches of the transaction encoded in `args`. Returns whether all its watched keys are unchanged.
pub(in crate::keyspace) fn check_and_unwatch(databases: &mut Databases, args: &[&[u8]]) -> bool {
    let mut all = Vec::new();
    for args in watches(args) {
        let (database, args) = split_prefix(&args);
        let Some((keys, watch_id)) = keys(args) else {
            return false;
        };
        // Look up each key, so that expired keys are deleted now and count as changed.
        let items = databases.get_mut(database);
        for key in keys {
            let position = items.locate_for_write(key);
            // A field that has expired is a change, even if it is not removed yet.
            if items.at(&position).and_then(Item::field_expiry_ms).is_some_and(|end_ms| end_ms <= items.clock.ms) {
                items.watched.note_change(position.hash());
            }
            all.push((database, (position.hash(), watch_id)));
        }
    }
    let is_there = |&(database, it): &(usize, _)| databases.get(database).watched.search(it).is_ok();
    let are_unchanged = all.iter().all(is_there);
    for (database, it) in all {
        let watched = &mut databases.get_mut(database).watched;
        if let Ok(at) = watched.search(it) {
            watched.0.remove(at);
        }
    }
    are_unchanged
}

/// Splits a `WATCH` request from the log into its keys and the random ID that identifies the request.
fn keys<'a, 'b>(args: &'a [&'b [u8]]) -> Option<(&'a [&'b [u8]], u64)> {
    let [_, keys @ .., watch_id] = args else {
        return None;
    };
    Some((keys, u64::from_le_bytes((*watch_id).try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_keeps_65_536_watches() {
        let mut watched = Watched::default();
        (0..65_535).for_each(|hash| watched.0.push((hash, 1)));
        for (watch_id, count) in [(2, 65_536), (3, 1)] {
            watched.add(7, watch_id);
            assert_eq!(watched.0.len(), count);
        }
    }
}
