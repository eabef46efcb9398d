//! The keys that clients watch with `WATCH`.
//!
//! A `WATCH` is a write in the log, so all members have the same set of watched keys. Each change of a key removes it
//! from the set. So a [transaction](crate::redis::transaction) may run if all keys that its client watches are still in
//! the set.

use std::collections::BTreeSet;

use super::databases::Databases;
use super::items::Items;
use super::limits::Outcome;
use crate::redis::database::split;
use crate::redis::errors::Error;
use crate::redis::reply::Reply;
use crate::redis::transaction::watches;

/// The maximum number of watched keys in a database. Beyond it, all watches are dropped, and their transactions abort.
/// This also cleans up after a failed leader, whose clients vanish without ending their watches.
const MAX_WATCHED: usize = 65_536;

/// A database's watches on keys that are still unchanged, as pairs of key hash and `WATCH` request ID.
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

    /// Notes that a key with this hash has changed. This takes no time if no key is watched.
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

    /// Marks the watched keys as changed when the database is flushed. Keys that did not exist are unaffected; `exists`
    /// tells whether there is a key with a given hash.
    pub(super) fn note_clear(&mut self, exists: impl Fn(u64) -> bool) {
        self.0.retain(|&(hash, _)| !exists(hash));
    }
}

/// Runs `WATCH`. In the log, the request has a random ID appended: `watch KEY … ID`.
pub(super) fn watch(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let (keys, number) = keys(args).ok_or(Error::SYNTAX)?;
    for key in keys {
        // If the key has already expired, `place` removes it now. Removing it later would abort the transaction.
        let hash = items.place(key).hash();
        items.watched.add(hash, number);
    }
    reply.ok();
    Ok(())
}

/// Ends the watches of a transaction, and returns whether all watched keys are unchanged. `args` is the transaction's
/// `exec` request.
pub(super) fn end(databases: &mut Databases, args: &[&[u8]]) -> bool {
    let mut all = Vec::new();
    for args in watches(args) {
        let (database, args) = split(&args);
        let Some((keys, number)) = keys(args) else {
            return false;
        };
        // If a key has expired in the meantime, `place` removes it, which counts as a change.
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

/// Splits a logged `watch` request into its keys and its trailing request ID.
fn keys<'a, 'b>(args: &'a [&'b [u8]]) -> Option<(&'a [&'b [u8]], u64)> {
    let [_, keys @ .., number] = args else {
        return None;
    };
    Some((keys, u64::from_le_bytes((*number).try_into().ok()?)))
}
