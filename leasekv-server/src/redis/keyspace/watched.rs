//! The keys that clients watch with `WATCH`.
//!
//! `WATCH` goes through the Raft log, so all members have the same set of watches. Changing a key removes its watches
//! from the set. At `EXEC`, a missing watch therefore counts as a changed key, and aborts the
//! [transaction](crate::redis::transaction).

use std::collections::BTreeSet;

use super::databases::Databases;
use super::items::Items;
use super::limits::Outcome;
use crate::redis::database::split_prefix;
use crate::redis::errors::Error;
use crate::redis::reply::Reply;
use crate::redis::transaction::watches;

/// The maximum number of watches in a database. Adding one more drops all the others, which aborts their transactions.
///
/// The limit bounds a leak: watches are replicated, so they stay behind when a leader crashes and its clients
/// disconnect.
const MAX_WATCHED: usize = 65_536;

/// A database's watches, as (key hash, ID of the `WATCH` request). A watch is removed when its key changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Watched(BTreeSet<(u64, u64)>);

impl Watched {
    pub(super) fn all(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().copied()
    }

    pub(super) fn add(&mut self, hash: u64, watch_id: u64) {
        if self.0.len() >= MAX_WATCHED {
            self.0.clear();
        }
        self.0.insert((hash, watch_id));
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

/// Runs `WATCH`. The last argument is a random ID that the server has added, to tell apart watches on the same key.
pub(super) fn watch(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let (keys, watch_id) = keys(args).ok_or(Error::SYNTAX)?;
    for key in keys {
        // If the key has already expired, this lookup deletes it. Deleting it after the watch is added would count as a
        // change, and abort the transaction.
        let hash = items.locate_for_write(key).hash();
        items.watched.add(hash, watch_id);
    }
    reply.ok();
    Ok(())
}

/// Removes the watches of the transaction encoded in `args`. Returns whether all its watched keys are unchanged.
pub(super) fn check_and_unwatch(databases: &mut Databases, args: &[&[u8]]) -> bool {
    let mut all = Vec::new();
    for args in watches(args) {
        let (database, args) = split_prefix(&args);
        let Some((keys, watch_id)) = keys(args) else {
            return false;
        };
        // Look up each key, so that expired keys are deleted now and count as changed.
        let items = databases.get_mut(database);
        let hashes = keys.iter().map(|key| items.locate_for_write(key).hash());
        all.extend(hashes.map(|hash| (database, (hash, watch_id))));
    }
    let is_there = |(database, it): &(usize, _)| databases.get(*database).watched.0.contains(it);
    let are_unchanged = all.iter().all(is_there);
    for (database, it) in &all {
        databases.get_mut(*database).watched.0.remove(it);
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
