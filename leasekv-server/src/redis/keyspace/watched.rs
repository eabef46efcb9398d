//! The keys that clients watch with `WATCH`.
//!
//! `WATCH` goes through the log, so all members have the same set of watches. When a key changes, its watches are
//! removed from the set. A [transaction](crate::redis::transaction) aborts if one of its watches is missing.

use std::collections::BTreeSet;

use super::databases::Databases;
use super::items::Items;
use super::limits::Outcome;
use crate::redis::database::split;
use crate::redis::errors::Error;
use crate::redis::reply::Reply;
use crate::redis::transaction::watches;

/// The maximum number of watches in a database. If it is exceeded, all watches are dropped, and their transactions
/// abort. Without the limit, watches would leak whenever a leader fails before its clients send `EXEC`.
const MAX_WATCHED: usize = 65_536;

/// A database's watches, as (key hash, ID of the `WATCH` request). A watch is removed when its key changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Watched(BTreeSet<(u64, u64)>);

impl Watched {
    pub(super) fn all(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().copied()
    }

    pub(super) fn add(&mut self, hash: u64, number: u64) {
        if self.0.len() >= MAX_WATCHED {
            self.0.clear();
        }
        self.0.insert((hash, number));
    }

    /// Invalidates the watches on a key that has changed. `hash` is the key's hash.
    #[inline]
    pub(super) fn note_change(&mut self, hash: u64) {
        if !self.0.is_empty() {
            self.remove_hash(hash);
        }
    }

    fn remove_hash(&mut self, hash: u64) {
        while let Some(&watched) = self.0.range((hash, 0)..=(hash, u64::MAX)).next() {
            self.0.remove(&watched);
        }
    }

    /// Handles a flush of the database: invalidates the watches on all existing keys. Watches on missing keys stay
    /// valid, because the flush does not change those keys.
    pub(super) fn note_clear(&mut self, exists: impl Fn(u64) -> bool) {
        self.0.retain(|&(hash, _)| !exists(hash));
    }
}

/// Runs `WATCH`. In the log, the request has a random ID appended: `watch KEY … ID`.
pub(super) fn watch(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let (keys, number) = keys(args).ok_or(Error::SYNTAX)?;
    for key in keys {
        // `items.place` deletes the key if it has expired. That must happen before the watch starts, or the deletion
        // would count as a change and abort the transaction.
        let hash = items.place(key).hash();
        items.watched.add(hash, number);
    }
    reply.ok();
    Ok(())
}

/// Removes a transaction's watches, and returns whether all watched keys are unchanged. `args` is the transaction as it
/// is stored in the log: `exec COMMANDS WATCHES`.
pub(super) fn end(databases: &mut Databases, args: &[&[u8]]) -> bool {
    let mut all = Vec::new();
    for args in watches(args) {
        let (database, args) = split(&args);
        let Some((keys, number)) = keys(args) else {
            return false;
        };
        // A key that has expired since `WATCH` must count as changed. Looking the key up with `items.place` deletes it,
        // which invalidates its watches.
        let items = databases.get_mut(database);
        let hashes = keys.iter().map(|key| items.place(key).hash());
        all.extend(hashes.map(|hash| (database, (hash, number))));
    }
    let is_there = |(database, it): &(usize, _)| databases.get(*database).watched.0.contains(it);
    let are_unchanged = all.iter().all(is_there);
    for (database, it) in &all {
        databases.get_mut(*database).watched.0.remove(it);
    }
    are_unchanged
}

/// Parses `watch KEY … ID` into the keys and the ID. This is the form that `WATCH` has in the log.
fn keys<'a, 'b>(args: &'a [&'b [u8]]) -> Option<(&'a [&'b [u8]], u64)> {
    let [_, keys @ .., number] = args else {
        return None;
    };
    Some((keys, u64::from_le_bytes((*number).try_into().ok()?)))
}
