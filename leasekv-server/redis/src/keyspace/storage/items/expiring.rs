//! Finds and removes what has expired in a database: keys, and fields of hashes.
//!
//! What has expired counts as missing at once, but each log entry removes only a limited amount. So the effect of a write
//! must not depend on how far that cleanup has come. A hash whose fields are all overdue is an expired key.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::Items;
use crate::keyspace::observing::Change;
use crate::keyspace::storage::events::Class;
use crate::keyspace::storage::item::Item;
use crate::trie::{Position, Trie};
use crate::types::{Hash, Stored};

/// How many entries of each old index to free with each leaf of the trie, after FLUSHDB or FLUSHALL.
const FREED_PER_STEP: usize = 128;
/// Towards the limit of a cleanup, a field counts as this many keys, because it is in three large trees. This is part of the
/// log's meaning.
const KEYS_PER_FIELD: usize = 16;

/// A sorted set of `(time, key hash)`. Keys with the same time and hash share one entry.
type Index = BTreeSet<(u64, u64)>;
/// Returns the time under which an index has an item.
type TimeOf = fn(&Item) -> Option<u64>;

/// When something expires next in each item.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Expiries {
    /// The expiry times of keys.
    keys: Index,
    /// The sum of the times in `keys`.
    total_ms: i128,
    /// The earliest deadline of each hash.
    fields: Index,
}

impl Expiries {
    /// The times under which the two indexes have an item.
    #[inline]
    pub(super) fn times(item: &Item) -> [Option<u64>; 2] {
        [item.expiry_ms(), item.field_expiry_ms()]
    }

    /// Notes that the [times](Self::times) of an item have changed. `trie` must have that change already.
    #[inline]
    pub(super) fn update(&mut self, trie: &Trie<Item>, hash: u64, old: [Option<u64>; 2], new: [Option<u64>; 2]) {
        // Returns the change of the sum of the index's times.
        let update = |index: &mut Index, time_of: TimeOf, old: Option<u64>, new: Option<u64>| {
            if old == new {
                return 0;
            }
            let removed = old.filter(|ms| locate(trie, time_of, (*ms, hash)).is_none() && index.remove(&(*ms, hash)));
            let added = new.filter(|ms| index.insert((*ms, hash)));
            added.map_or(0, i128::from) - removed.map_or(0, i128::from)
        };
        self.total_ms += update(&mut self.keys, Item::expiry_ms, old[0], new[0]);
        update(&mut self.fields, Item::field_expiry_ms, old[1], new[1]);
    }

    /// Frees a few entries. Returns whether any may be left.
    pub(super) fn free_some(&mut self) -> bool {
        let free = |index: &mut Index| (0..FREED_PER_STEP).all(|_| index.pop_first().is_some());
        free(&mut self.keys) | free(&mut self.fields)
    }
}

/// Returns the position of an item to which an entry of an index belongs.
fn locate(trie: &Trie<Item>, time_of: TimeOf, (ms, hash): (u64, u64)) -> Option<Position> {
    trie.find_by(hash, |item| time_of(item) == Some(ms))
}

impl Items {
    pub(in crate::keyspace) fn is_alive(&self, item: &Item) -> bool {
        item.expiry_ms().is_none_or(|end_ms| end_ms > self.clock.ms)
            && item.collection().and_then(Stored::end_ms).is_none_or(|end_ms| end_ms > self.clock.ms)
    }

    /// The earliest time at which a key or a field expires, in milliseconds on `self.clock`.
    pub(in crate::keyspace) fn next_expiry_ms(&self) -> Option<u64> {
        [&self.expiries.keys, &self.expiries.fields].into_iter().filter_map(|index| Some(index.first()?.0)).min()
    }

    /// The number of keys with an expiry time.
    pub(in crate::keyspace) fn expiring_len(&self) -> usize {
        self.expiries.keys.len()
    }

    /// The number of hashes in which a field has a deadline.
    pub(in crate::keyspace) fn expiring_hashes(&self) -> usize {
        self.expiries.fields.len()
    }

    /// The average expiry time of keys, in milliseconds on `self.clock`; 0 if no key has a TTL.
    pub(in crate::keyspace) fn average_expiry_ms(&self) -> u64 {
        u64::try_from(self.expiries.total_ms / self.expiring_len().max(1) as i128).unwrap_or(u64::MAX)
    }

    /// Whether a key, or one of its fields, expires after the clock's time and up to `later_ms`. If there are `names`,
    /// only those fields count.
    pub(in crate::keyspace) fn expires_by(&self, key: &[u8], names: Option<&[&[u8]]>, later_ms: u64) -> bool {
        self.at(&self.locate(key)).is_some_and(|item| self.item_expires_by(item, names, later_ms))
    }

    pub(in crate::keyspace) fn item_expires_by(&self, item: &Item, names: Option<&[&[u8]]>, later_ms: u64) -> bool {
        let is_between = |end_ms: Option<u64>| end_ms.is_some_and(|it| it > self.clock.ms && it <= later_ms);
        is_between(item.expiry_ms())
            || item.field_expiry_ms().is_some_and(|first_ms| first_ms <= later_ms)
                && item.as_hash().is_some_and(|hash| match names {
                    Some(names) => names.iter().any(|name| is_between(hash.deadline_ms(name))),
                    None => hash.overdue_len(later_ms) > hash.overdue_len(self.clock.ms),
                })
    }

    /// Whether any hash has an overdue field.
    #[inline]
    pub(super) fn has_overdue_fields(&self) -> bool {
        self.expiries.fields.first().is_some_and(|(ms, _)| *ms <= self.clock.ms)
    }

    /// Removes expired keys and fields, the earliest first, with at most the work of `limit` keys. Returns that work.
    /// From log version 7 on, keys go before fields.
    pub(in crate::keyspace) fn clean_up(&mut self, limit: usize) -> usize {
        let (mut left, keys_go_first) = (limit, self.clock.log_version().has_keys_before_fields());
        while left > 0 {
            let due = |index: &Index| index.first().copied().filter(|(ms, _)| *ms <= self.clock.ms);
            let find = |time_of, entry| locate(&self.trie, time_of, entry).expect("every time belongs to a key");
            let work = match (due(&self.expiries.keys), due(&self.expiries.fields)) {
                (Some(key), field) if keys_go_first || field.is_none_or(|field| key.0 <= field.0) => {
                    self.remove_expired(find(Item::expiry_ms, key));
                    1
                }
                (_, Some(field)) => {
                    let most = left.div_ceil(KEYS_PER_FIELD);
                    KEYS_PER_FIELD * self.clean_up_hash(find(Item::field_expiry_ms, field), most)
                }
                (_, None) => break,
            };
            left = left.saturating_sub(work);
        }
        limit - left
    }

    /// Removes up to `most` keys whose own time has come, and returns their number.
    pub(in crate::keyspace) fn clean_up_keys(&mut self, most: usize) -> usize {
        let mut left = most;
        while left > 0
            && let Some(&entry) = self.expiries.keys.first().filter(|(ms, _)| *ms <= self.clock.ms)
        {
            self.remove_expired(locate(&self.trie, Item::expiry_ms, entry).expect("every time belongs to a key"));
            left -= 1;
        }
        most - left
    }

    /// Removes up to `most` overdue fields of any hashes, and returns their number.
    pub(in crate::keyspace) fn clean_up_fields(&mut self, most: usize) -> usize {
        let mut left = most;
        while left > 0
            && let Some(&entry) = self.expiries.fields.first().filter(|_| self.has_overdue_fields())
        {
            let position = locate(&self.trie, Item::field_expiry_ms, entry).expect("every time belongs to a key");
            left -= self.clean_up_hash(position, left);
        }
        most - left
    }

    /// Removes up to `most` overdue fields of the item at `position`, and returns their number.
    pub(in crate::keyspace) fn clean_up_fields_at(&mut self, position: Position, most: usize) -> usize {
        let first_ms = self.at(&position).and_then(Item::field_expiry_ms);
        match most > 0 && first_ms.is_some_and(|ms| ms <= self.clock.ms) {
            true => self.clean_up_hash(position, most),
            false => 0,
        }
    }

    /// Removes up to `most` overdue fields of a hash, and returns their number. An expired hash goes as a whole, and counts
    /// as one.
    fn clean_up_hash(&mut self, position: Position, most: usize) -> usize {
        let Some(hash) = self.living_hash(&position) else {
            self.remove_expired(position);
            return 1;
        };
        let count = hash.overdue_len(self.clock.ms).min(most);
        self.record(position.hash());
        self.expire_fields(&position, count, |hash| hash.remove_earliest(count));
        count
    }

    /// Removes those of the fields `names` that are overdue, so that a write finds only living ones.
    #[inline]
    pub(super) fn remove_overdue_fields<'n>(&mut self, key: &[u8], names: impl Iterator<Item = &'n [u8]>) {
        if !self.has_overdue_fields() {
            return;
        }
        let position = self.locate(key);
        let Some(hash) = self.living_hash(&position) else {
            return;
        };
        let overdue: BTreeSet<_> = names.filter(|name| hash.is_overdue(name, self.clock.ms)).collect();
        if !overdue.is_empty() {
            self.record_fields(&position, overdue.iter().copied());
            self.expire_fields(&position, overdue.len(), |hash| overdue.iter().for_each(|name| _ = hash.remove(name)));
        }
    }

    fn living_hash(&self, position: &Position) -> Option<Cow<'_, Hash>> {
        self.at(position).filter(|item| self.is_alive(item))?.as_hash()
    }

    /// Lets `remove` take `count` overdue fields out of a living hash. The journal must have them already.
    fn expire_fields(&mut self, position: &Position, count: usize, remove: impl FnOnce(&mut Hash)) {
        let key: Box<[u8]> = self.change_unrecorded(position, |item| {
            item.change_hash(remove);
            item.key().into()
        });
        self.watched.note_change(position.hash());
        self.note_expired_fields(&key, count);
        self.report(|_| Some(Change::Expired(key)));
    }

    /// Removes an item that is not alive.
    pub(super) fn remove_expired(&mut self, position: Position) {
        let item = self.remove(position).expect("the key is stored");
        match item.collection().filter(|_| item.expiry_ms().is_none_or(|end_ms| end_ms > self.clock.ms)) {
            Some(hash) => {
                self.note_expired_fields(item.key(), hash.row_count());
                self.notify(Class::Generic, "del", item.key());
            }
            None => {
                self.activity.expired += u64::from(self.journals.is_empty());
                self.notify(Class::Expired, "expired", item.key());
            }
        }
    }

    fn note_expired_fields(&mut self, key: &[u8], count: usize) {
        if self.journals.is_empty() {
            self.activity.expired_fields += count as u64;
        }
        self.notify(Class::Hash, "hexpired", key);
    }
}
