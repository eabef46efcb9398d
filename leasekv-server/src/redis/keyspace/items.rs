//! The keys of one database, with their values and expiry times.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::mem::take;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use siphasher::sip::SipHasher13;

use super::clock::Clock;
use super::item::Item;
use super::watched::Watched;
use crate::redis::errors::Error;
use crate::redis::script::budget::BYTES_PER_STEP;
use crate::redis::types::Type;
use crate::trie::{Place, Trie};

/// The number of bits in a key's hash. It must not exceed 53, because hashes serve as SCAN cursors, and some clients
/// parse a cursor as an `f64`.
const HASH_BITS: u32 = 48;
/// How many trie leaves to free per write after FLUSHDB or FLUSHALL. Freeing them all at once could stall the server.
const DISMANTLED_AT_ONCE: usize = 8;
/// FLUSHDB and FLUSHALL also leave a sorted set of the keys' expiry times to be freed. This many of its entries are
/// freed per write.
const ENDS_FORGOTTEN_AT_ONCE: usize = 256;

/// The average expiry time is estimated from this many of the earliest times, and as many of the latest.
const AVERAGED: usize = 50_000;

/// One database. Each *item* in it is a key with its value and expiry time.
#[derive(Debug)]
pub(crate) struct Items {
    /// The seed for hashing keys. It keeps clients from crafting hash collisions.
    seed: u64,
    /// The clock that decides which keys have expired. Only log entries advance it. An expired key counts as missing,
    /// even if it is still stored.
    pub(super) clock: Clock,
    /// All items, indexed by key hash. A hash uses only the top `HASH_BITS` bits of its `u64`.
    trie: Trie<Item>,
    /// The total memory of the items, in bytes.
    bytes: usize,
    /// The expiry index: a sorted set of `(expiry time, key hash)`. Keys with the same time and hash share one entry.
    ends: Ends,
    /// The keys that have not changed since a client began to `WATCH` them.
    pub(super) watched: Watched,
    /// Data that FLUSHDB or FLUSHALL has deleted, but whose memory is not freed yet.
    cleared: Vec<(Trie<Item>, Ends)>,
    /// The hashes of the keys whose collections were changed by the current log entry; `None` stands for all keys. Used
    /// to wake clients that are blocked in a command such as BLPOP.
    pub(super) changed: Vec<Option<u64>>,
    /// The counter from which random numbers are derived. It is reset before each write, so that a command such as SPOP
    /// makes the same choice on every member.
    pub(super) draws: AtomicU64,
    /// A running total of the work spent on examining elements. Used to enforce the work limit of Lua scripts.
    pub(super) visits: AtomicUsize,
}

type Ends = BTreeSet<(u64, u64)>;

impl Items {
    pub(super) fn new(seed: u64) -> Items {
        Items {
            seed,
            clock: Clock::default(),
            trie: Trie::default(),
            bytes: 0,
            ends: BTreeSet::new(),
            watched: Watched::default(),
            cleared: Vec::new(),
            changed: Vec::new(),
            draws: AtomicU64::new(0),
            visits: AtomicUsize::new(0),
        }
    }

    pub(super) fn seed(&self) -> u64 {
        self.seed
    }

    pub(super) fn image(&self) -> Trie<Item> {
        self.trie.clone()
    }

    /// The number of keys, including expired ones that are not removed yet.
    pub(super) fn len(&self) -> usize {
        self.trie.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The earliest expiry time, in milliseconds on `self.clock`; `None` if no key has a TTL.
    pub(super) fn next_end_ms(&self) -> Option<u64> {
        self.ends.first().map(|&(end_ms, _)| end_ms)
    }

    /// The number of keys with an expiry time.
    pub(super) fn ending_len(&self) -> usize {
        self.ends.len()
    }

    /// The average expiry time, in milliseconds on `self.clock`; 0 if no key has a TTL.
    pub(super) fn average_end_ms(&self) -> u64 {
        let (first, last) = (self.ends.iter(), self.ends.iter().rev());
        let some = first.take(AVERAGED).chain(last.take(AVERAGED));
        let (count, sum) = some.fold((0, 0), |(count, sum), (end_ms, _)| {
            (count + 1, sum + u128::from(*end_ms))
        });
        u64::try_from(sum / u128::max(count, 1)).unwrap_or(u64::MAX)
    }

    pub(super) fn hash(&self, key: &[u8]) -> u64 {
        let unused = u64::BITS - HASH_BITS;
        SipHasher13::new_with_keys(self.seed, 0).hash(key) >> unused << unused
    }

    /// Looks up a key's position in the trie. Also finds a key that has expired but is still stored.
    pub(super) fn kept(&self, key: &[u8]) -> Place {
        self.trie.find(self.hash(key), key)
    }

    /// Warms the CPU cache for looking up these keys: see [`Trie::prefetch`].
    pub(super) fn touch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        self.trie.prefetch(keys.map(|key| self.hash(key)));
    }

    /// Iterates over the items from a SCAN cursor onwards. Yields each item with the cursor that points to it.
    pub(super) fn at_cursor(&self, cursor: u64) -> impl Iterator<Item = (u64, &Item)> {
        let unused = u64::BITS - HASH_BITS;
        let hash = (cursor < 1 << HASH_BITS).then_some(cursor << unused);
        let items = hash.into_iter().flat_map(|hash| self.trie.from_hash(hash));
        items.map(move |(hash, item)| (hash >> unused, item))
    }

    /// Iterates over the items in hash order, skipping the first `start`.
    pub(super) fn at_number(&self, start: usize) -> impl Iterator<Item = &Item> {
        self.trie.from_number(start).map(|(_, item)| item)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Item> {
        let item = self.at(&self.kept(key))?;
        self.is_alive(item).then_some(item)
    }

    pub(super) fn is_alive(&self, item: &Item) -> bool {
        item.end_ms().is_none_or(|end_ms| end_ms > self.clock.ms)
    }

    /// Returns the position of a key for a write. If the key has expired, it is removed first.
    pub(super) fn place(&mut self, key: &[u8]) -> Place {
        let place = self.kept(key);
        match self.at(&place) {
            Some(item) if !self.is_alive(item) => {
                self.remove(place);
                self.kept(key)
            }
            _ => place,
        }
    }

    pub(super) fn at(&self, place: &Place) -> Option<&Item> {
        self.trie.get(place)
    }

    /// Whether a new key inserted at `place` would be the last one in hash order.
    pub(super) fn is_last(&self, place: &Place) -> bool {
        self.trie.is_last(place)
    }

    /// Stores `item` at `place`, replacing any item that is there.
    pub(super) fn put(&mut self, place: &Place, item: Item) {
        if place.is_taken() {
            return self.change(place, |old| *old = item);
        }
        self.watched.note_change(place.hash());
        self.note_collection(item.collection().is_some(), place);
        self.bytes += item.bytes();
        if let Some(end_ms) = item.end_ms() {
            self.ends.insert((end_ms, place.hash()));
        }
        self.trie.insert(place, item);
    }

    /// Calls `change` on the item at `place`. Keeps watches, the memory total and the expiry index up to date.
    pub(super) fn change<R>(&mut self, place: &Place, change: impl FnOnce(&mut Item) -> R) -> R {
        self.watched.note_change(place.hash());
        self.change_unwatched(place, change)
    }

    fn change_unwatched<R>(&mut self, place: &Place, change: impl FnOnce(&mut Item) -> R) -> R {
        let item = self.trie.get_mut(place);
        let was_collection = item.collection().is_some();
        let (bytes, old_end_ms) = (item.bytes(), item.end_ms());
        let result = change(item);
        self.bytes = self.bytes - bytes + item.bytes();
        let end_ms = item.end_ms();
        let is_collection = item.collection().is_some();
        self.note_collection(was_collection || is_collection, place);
        if end_ms != old_end_ms {
            self.forget_end(old_end_ms, place.hash());
            self.ends
                .extend(end_ms.map(|end_ms| (end_ms, place.hash())));
        }
        result
    }

    /// Removes the item at a position, and returns it if there is one.
    pub(super) fn remove(&mut self, place: Place) -> Option<Item> {
        place.is_taken().then(|| {
            self.watched.note_change(place.hash());
            let item = self.trie.remove(&place);
            self.bytes -= item.bytes();
            self.note_collection(item.collection().is_some(), &place);
            self.forget_end(item.end_ms(), place.hash());
            item
        })
    }

    /// Removes `(end_ms, hash)` from the expiry index `ends`, unless another key has the same hash and expiry time.
    fn forget_end(&mut self, end_ms: Option<u64>, hash: u64) {
        if let Some(end_ms) = end_ms
            && self.ending(end_ms, hash).is_none()
        {
            self.ends.remove(&(end_ms, hash));
        }
    }

    /// Returns the position of a key with this hash and this expiry time.
    fn ending(&self, end_ms: u64, hash: u64) -> Option<Place> {
        self.trie
            .find_by(hash, |item| item.end_ms() == Some(end_ms))
    }

    /// Removes up to `max_removed` expired keys, the earliest first, and frees some of the memory left over from
    /// FLUSHDB or FLUSHALL.
    pub(super) fn tidy(&mut self, max_removed: usize) {
        for _ in 0..max_removed {
            let Some(&(end_ms, hash)) = self.ends.first() else {
                break;
            };
            if end_ms > self.clock.ms {
                break;
            }
            let place = self.ending(end_ms, hash).expect("each end is a key's");
            self.remove(place);
        }
        if let Some((trie, ends)) = self.cleared.last_mut() {
            let has_items = trie.dismantle(DISMANTLED_AT_ONCE);
            let has_ends = (0..ENDS_FORGOTTEN_AT_ONCE).all(|_| ends.pop_first().is_some());
            if !has_items && !has_ends {
                self.cleared.pop();
            }
        }
    }

    pub(super) fn clear(&mut self) {
        self.watched
            .note_clear(|hash| self.trie.find_by(hash, |_| true).is_some());
        self.cleared
            .push((take(&mut self.trie), take(&mut self.ends)));
        self.bytes = 0;
        self.changed.push(None);
    }

    fn note_collection(&mut self, is_collection: bool, place: &Place) {
        if is_collection && self.changed.last() != Some(&Some(place.hash())) {
            self.changed.push(Some(place.hash()));
        }
    }
}

/// Access to collections. The functions that expect a type `T` return `WRONGTYPE` if the key holds another type.
impl Items {
    pub(super) fn find<T: Type>(&self, key: &[u8]) -> Result<Option<&T>, Error> {
        self.get(key).map(typed).transpose()
    }

    /// The collection of a key, or an empty one if the key is missing.
    pub(super) fn view<T: Type>(&self, key: &[u8]) -> Result<Cow<'_, T>, Error> {
        Ok(self.find(key)?.map(Cow::Borrowed).unwrap_or_default())
    }

    /// Returns the first of `keys` that exists. Fails if its value is not a `T`.
    pub(super) fn first<'k, T: Type>(&self, keys: &[&'k [u8]]) -> Result<Option<&'k [u8]>, Error> {
        keys.iter()
            .find_map(|key| Some(typed::<T>(self.get(key)?).map(|_| *key)))
            .transpose()
    }

    /// Calls `change` on a key's collection. A missing key counts as an empty collection, and a collection that becomes
    /// empty is deleted.
    ///
    /// `change` returns how many changes it made. If it returns 0, no key is created and no `WATCH` is triggered.
    pub(super) fn edit<T: Type>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut T) -> Result<usize, Error>,
    ) -> Result<usize, Error> {
        let place = self.place(key);
        if !place.is_taken() {
            let mut new = T::default();
            let changes = change(&mut new)?;
            if changes > 0 {
                self.store(key, new);
            }
            return Ok(changes);
        }
        let (changes, rows) = self.change_unwatched(&place, |item| {
            let collection = item.collection_mut().ok_or(Error::WRONG_TYPE)?;
            Ok((
                change(T::of_mut(collection).ok_or(Error::WRONG_TYPE)?)?,
                collection.rows(),
            ))
        })?;
        if rows == 0 {
            self.remove(place);
        } else if changes > 0 {
            self.watched.note_change(place.hash());
        }
        Ok(changes)
    }

    /// Overwrites a key of any type with a collection, or deletes the key if the collection is empty. Returns the
    /// number of elements.
    pub(super) fn store(&mut self, key: &[u8], collection: impl Type) -> usize {
        let (place, collection) = (self.place(key), collection.wrapped());
        let rows = collection.rows();
        match rows {
            0 => drop(self.remove(place)),
            _ => self.put(&place, Item::of(key, collection, None)),
        }
        rows
    }

    /// A random number below `end`, which must not be 0.
    pub(super) fn random(&self, end: usize) -> usize {
        let draw = self.draws.fetch_add(1, Relaxed);
        (SipHasher13::new_with_keys(self.clock.ms, draw).hash(&(end as u64).to_le_bytes())
            % end as u64) as usize
    }

    /// Counts the work of examining `element`. If a Lua script has called the current command, this work counts towards
    /// the script's limit.
    pub(super) fn note_visit(&self, element: &[u8]) {
        self.visits.store(
            self.visits
                .load(Relaxed)
                .wrapping_add(1 + element.len() / BYTES_PER_STEP),
            Relaxed,
        );
    }
}

fn typed<T: Type>(item: &Item) -> Result<&T, Error> {
    item.collection().and_then(T::of).ok_or(Error::WRONG_TYPE)
}

#[cfg(test)]
impl Items {
    /// Asserts that all derived data matches the items.
    pub(super) fn check(&self) {
        let items = || self.trie.from_hash(0);
        assert!(items().is_sorted_by(|a, b| (a.0, a.1.key()) < (b.0, b.1.key())));
        assert_eq!(self.len(), items().count());
        let bytes: usize = items().map(|(_, item)| item.bytes()).sum();
        assert_eq!(self.bytes, bytes);
        let ends = items().filter_map(|(hash, item)| Some((item.end_ms()?, hash)));
        assert_eq!(self.ends, ends.collect());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks up a key with a fixed fake hash, so that all keys collide. Real collisions are too hard to find.
    fn place(items: &Items, key: &[u8]) -> Place {
        items.trie.find(9 << 16, key)
    }

    #[test]
    fn keys_with_one_hash_live_and_end_beside_each_other() {
        let mut items = Items::new(0);
        for key in [b"b", b"a", b"c"] {
            let place = place(&items, key);
            items.put(&place, Item::string(key, b"", Some(5)));
            items.check();
        }
        let b = place(&items, b"b");
        items.remove(b);
        items.check();
        items.clock.ms = 5;
        items.tidy(1);
        items.check();
        assert!(items.at(&place(&items, b"c")).is_some());
        items.tidy(1);
        assert_eq!((items.len(), items.next_end_ms()), (0, None));
    }
}
