//! The keys of one database, with their values and expiry times.

mod expiring;

use std::borrow::Cow;
use std::mem::take;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use siphasher::sip::SipHasher13;

use self::expiring::Expiries;
use super::clock::Clock;
use super::events::{Class, Event, Setting};
use super::item::{Item, Value};
use super::journal::{Journal, MAX_PATCHES, OldPart, Patch};
use super::watched::Watched;
use crate::errors::Error;
use crate::keyspace::observing::{Change, Changes};
use crate::keyspace::waiting::{GroupId, group_id};
use crate::rope::garbage::{self, Waste};
use crate::script::budget::BYTES_PER_STEP;
use crate::statistics::Counter;
use crate::trie::{Position, Trie};
use crate::types::{CollectionType, Hash, Size, Stored, Stream};

/// The number of bits in a key's hash. It must not exceed 53, because hashes serve as SCAN cursors, and some clients
/// parse a cursor as an `f64`.
const HASH_BITS: u32 = 48;
/// If a log entry changes more collections than this, all keys count as changed.
const MAX_CHANGED: usize = 1 << 14;

/// A database with fewer keys probably stays in the processor's cache.
const MIN_PREFETCHED_LEN: usize = 1_000;
/// A write to more fields of a hash, or to fields with longer names or values, records the whole hash in the journal.
const MAX_PATCHED_FIELDS: usize = 8;
const MAX_PATCHED_FIELD_BYTES: usize = 64;

/// One database. Each *item* in it is a key with its value and expiry time.
#[derive(Debug)]
pub(crate) struct Items {
    /// The seed for hashing keys. It keeps clients from crafting hash collisions.
    seed: u64,
    /// The clock that decides which keys have expired. Only log entries advance it. An expired key counts as missing,
    /// even if it is still stored.
    pub(in crate::keyspace) clock: Clock,
    /// All items, indexed by key hash. A hash uses only the top `HASH_BITS` bits of its `u64`.
    trie: Trie<Item>,
    /// The total size of the items.
    size: Size,
    expiries: Expiries,
    /// The keys that have not changed since a client began to `WATCH` them.
    pub(in crate::keyspace) watched: Watched,
    /// The counter from which random numbers are derived. It is reset before each write, so that a command such as SPOP
    /// makes the same choice on every member.
    pub(in crate::keyspace) random_counter: AtomicU64,
    /// The replicated setting for notifications. It is the same in all databases.
    pub(in crate::keyspace) event_setting: Setting,
    pub(in crate::keyspace) activity: Activity,
    /// The open journals, each begun after the one before it. Changes are recorded in the last one.
    journals: Vec<Journal>,
}

/// What this member notes while commands run on a database. Snapshots do not hold it.
#[derive(Debug, Default)]
pub(in crate::keyspace) struct Activity {
    /// The hashes of the keys whose collections were changed by the current log entry, each with a consumer group if only
    /// that has changed. `None` stands for all keys. Used to wake clients that are blocked in a command such as BLPOP.
    pub(in crate::keyspace) changed: Vec<Option<(u64, Option<GroupId>)>>,
    /// The consumer group that [`Items::edit_group`] is changing.
    group: Option<GroupId>,
    /// A running total of the work spent on examining elements. Used to enforce the work limit of Lua scripts.
    pub(in crate::keyspace) visit_steps: AtomicUsize,
    /// How often an item has become smaller or was removed.
    pub(in crate::keyspace) shrinks: u64,
    /// How often [`get`](Items::get) has found nothing.
    pub(in crate::keyspace) missed: Counter,
    /// The number of keys that were removed because they had expired. Trials do not count, because they are undone.
    pub(in crate::keyspace) expired: u64,
    /// The same for fields of hashes, until the next entry adds them to the statistics.
    pub(in crate::keyspace) expired_fields: u64,
    /// The events of the present write that the setting asks for.
    pub(in crate::keyspace) events: Vec<Event>,
    /// `None` while no client tracks keys.
    pub(in crate::keyspace) changes: Option<Changes>,
}

/// All keys of a database, taken out of it.
#[derive(Debug)]
pub(super) struct Contents {
    trie: Trie<Item>,
    expiries: Expiries,
    size: Size,
}

impl Waste for Contents {
    fn bytes(&self) -> usize {
        self.size.footprint
    }

    fn free_some(&mut self) -> bool {
        let has_items = self.trie.free_leaf(|item| self.size = self.size - item.size());
        let has_expiries = self.expiries.free_some();
        has_items || has_expiries
    }
}

impl Items {
    pub(in crate::keyspace) fn new(seed: u64) -> Items {
        Items {
            seed,
            clock: Clock::default(),
            trie: Trie::default(),
            size: Size::default(),
            expiries: Expiries::default(),
            watched: Watched::default(),
            random_counter: AtomicU64::new(0),
            event_setting: Setting::default(),
            activity: Activity::default(),
            journals: Vec::new(),
        }
    }

    pub(in crate::keyspace) fn seed(&self) -> u64 {
        self.seed
    }

    pub(in crate::keyspace) fn snapshot(&self) -> Trie<Item> {
        self.trie.clone()
    }

    /// The number of keys, including expired ones that are not removed yet.
    pub(in crate::keyspace) fn len(&self) -> usize {
        self.trie.len()
    }

    pub(in crate::keyspace) fn size(&self) -> Size {
        self.size
    }

    pub(in crate::keyspace) fn hash(&self, key: &[u8]) -> u64 {
        let unused = u64::BITS - HASH_BITS;
        SipHasher13::new_with_keys(self.seed, 0).hash(key) >> unused << unused
    }

    /// Looks up a key's position in the trie. Also finds a key that has expired but is still stored.
    pub(in crate::keyspace) fn locate(&self, key: &[u8]) -> Position {
        self.trie.find(self.hash(key), key)
    }

    pub(in crate::keyspace) fn has_hash(&self, hash: u64) -> bool {
        self.trie.with_hash(hash).next().is_some()
    }

    /// Warms the CPU cache for looking up these keys: see [`Trie::prefetch`].
    pub(in crate::keyspace) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        self.prefetch_hashes(keys.map(|key| self.hash(key)));
    }

    pub(in crate::keyspace) fn prefetch_hashes(&self, hashes: impl Iterator<Item = u64>) {
        if self.gains_from_prefetching() {
            self.trie.prefetch(hashes);
        }
    }

    pub(in crate::keyspace) fn gains_from_prefetching(&self) -> bool {
        self.len() >= MIN_PREFETCHED_LEN
    }

    /// Iterates over the items from a SCAN cursor onwards. Yields each item with the cursor that points to it.
    pub(in crate::keyspace) fn iter_from_cursor(&self, cursor: u64) -> impl Iterator<Item = (u64, &Item)> {
        let unused = u64::BITS - HASH_BITS;
        let hash = (cursor < 1 << HASH_BITS).then_some(cursor << unused);
        let items = hash.into_iter().flat_map(|hash| self.trie.iter_from_hash(hash));
        items.map(move |(hash, item)| (hash >> unused, item))
    }

    /// Iterates over the items in hash order, skipping the first `start`.
    pub(in crate::keyspace) fn iter_from_index(&self, start: usize) -> impl Iterator<Item = &Item> {
        self.trie.iter_from_index(start).map(|(_, item)| item)
    }

    pub(in crate::keyspace) fn get(&self, key: &[u8]) -> Option<&Item> {
        let item = self.at(&self.locate(key)).filter(|item| self.is_alive(item));
        if item.is_none() {
            self.activity.missed.add(1);
        }
        item
    }

    /// Returns the position of a key for a write. If the key has expired, it is removed first.
    pub(in crate::keyspace) fn locate_for_write(&mut self, key: &[u8]) -> Position {
        let position = self.locate(key);
        match self.at(&position) {
            Some(item) if !self.is_alive(item) => {
                self.remove_expired(position);
                self.locate(key)
            }
            _ => position,
        }
    }

    pub(in crate::keyspace) fn at(&self, position: &Position) -> Option<&Item> {
        self.trie.get(position)
    }

    /// Whether a new key inserted at `position` would be the last one in hash order.
    pub(super) fn is_last(&self, position: &Position) -> bool {
        self.trie.is_last(position)
    }

    /// Stores `item` at `position`, replacing any item that is there.
    pub(in crate::keyspace) fn put(&mut self, position: &Position, item: Item) {
        if position.is_occupied() {
            return self.change(position, |old| *old = item);
        }
        self.notify(Class::New, "new", item.key());
        self.record(position.hash());
        self.watched.note_change(position.hash());
        self.report(|_| Some(Change::Written(item.key().into())));
        self.note_collection(item.collection().is_some(), position, None);
        self.size = self.size + item.size();
        let times = Expiries::times(&item);
        self.trie.insert(position, item);
        self.expiries.update(&self.trie, position.hash(), [None; 2], times);
    }

    /// Like [`put`](Self::put) for a string, but may reuse the memory of the old one.
    pub(in crate::keyspace) fn put_string(
        &mut self,
        position: &Position,
        [key, value]: [&[u8]; 2],
        expiry_ms: Option<u64>,
    ) {
        match position.is_occupied() {
            true => self.change(position, |item| item.set_string(value, expiry_ms)),
            false => self.put(position, Item::string(key, value, expiry_ms)),
        }
    }

    /// Calls `change` on the item at `position`. Keeps watches, the memory total and the expiry index up to date.
    pub(in crate::keyspace) fn change<R>(&mut self, position: &Position, change: impl FnOnce(&mut Item) -> R) -> R {
        self.note_change(position);
        self.record(position.hash());
        self.change_unrecorded(position, change)
    }

    /// Calls [`Item::overwrite`] on the string at `position`.
    pub(in crate::keyspace) fn overwrite(&mut self, position: &Position, offset: usize, new: &[u8]) -> usize {
        self.record_part(position, offset..offset + new.len());
        self.note_change(position);
        self.change_unrecorded(position, |item| item.overwrite(offset, new))
    }

    pub(in crate::keyspace) fn set_expiry_ms(&mut self, position: &Position, expiry_ms: Option<u64>) {
        self.record_part(position, 0..0);
        self.note_change(position);
        self.change_unrecorded(position, |item| item.set_expiry_ms(expiry_ms));
    }

    fn change_unrecorded<R>(&mut self, position: &Position, change: impl FnOnce(&mut Item) -> R) -> R {
        let item = self.trie.get_mut(position);
        let was_collection = item.collection().is_some();
        let (size, old_times) = (item.size(), Expiries::times(item));
        let result = change(item);
        let new_size = item.size();
        self.size = self.size - size + new_size;
        self.activity.shrinks += u64::from(new_size.nominal < size.nominal);
        let (times, is_collection) = (Expiries::times(item), item.collection().is_some());
        self.note_collection(was_collection || is_collection, position, self.activity.group);
        self.expiries.update(&self.trie, position.hash(), old_times, times);
        result
    }

    /// Calls [`Item::relocate`] on the first item with this hash or a higher one. Returns it, with its hash.
    pub(in crate::keyspace) fn relocate(&mut self, hash: u64, positions: Range<usize>) -> Option<(u64, &Item)> {
        let (hash, _) = self.trie.iter_from_hash(hash).next()?;
        let item = self.trie.get_mut(&self.trie.find_by(hash, |_| true)?);
        item.relocate(positions);
        Some((hash, item))
    }

    /// Removes the item at a position, and returns it if there is one.
    pub(in crate::keyspace) fn remove(&mut self, position: Position) -> Option<Item> {
        position.is_occupied().then(|| {
            self.record(position.hash());
            self.note_change(&position);
            let item = self.trie.remove(&position);
            self.drop_needless_record(position.hash());
            self.activity.shrinks += 1;
            self.size = self.size - item.size();
            self.note_collection(item.collection().is_some(), &position, None);
            self.expiries.update(&self.trie, position.hash(), Expiries::times(&item), [None; 2]);
            item
        })
    }

    /// Like [`remove`](Self::remove), with the event `del`. Returns whether there was an item.
    pub(in crate::keyspace) fn delete(&mut self, position: Position) -> bool {
        self.remove(position).inspect(|item| self.notify(Class::Generic, "del", item.key())).is_some()
    }

    /// Notes an event for keyspace notifications. A trial has none, because its writes run again when they are committed.
    #[inline]
    pub(in crate::keyspace) fn notify(&mut self, class: Class, name: &'static str, key: &[u8]) {
        if self.event_setting.wants(class) && self.journals.is_empty() {
            self.activity.events.push(Event { name, key: key.to_vec() });
        }
    }

    pub(in crate::keyspace) fn clear(&mut self) {
        self.watched.note_clear(|hash| self.trie.find_by(hash, |_| true).is_some());
        let contents =
            Contents { trie: take(&mut self.trie), expiries: take(&mut self.expiries), size: take(&mut self.size) };
        match self.journals.last_mut() {
            Some(journal) if journal.flushed.is_none() => journal.flushed = Some(contents),
            _ => garbage::discard(contents),
        }
        self.note_all_changed();
        self.report(|_| Some(Change::Flushed));
    }

    /// Notes a change of the item at `position`, for the clients that watch or track its key.
    #[inline]
    fn note_change(&mut self, position: &Position) {
        self.watched.note_change(position.hash());
        self.report(|items| {
            let item = items.at(position)?;
            Some(if items.is_alive(item) { Change::Written } else { Change::Expired }(item.key().into()))
        });
    }

    /// Records a change if clients track keys, unless it is a trial's.
    #[inline]
    fn report(&mut self, change: impl FnOnce(&Items) -> Option<Change>) {
        if self.activity.changes.is_some()
            && self.journals.is_empty()
            && let Some(change) = change(self)
            && let Some(changes) = &mut self.activity.changes
        {
            changes.add(change);
        }
    }

    fn note_all_changed(&mut self) {
        self.activity.changed.clear();
        self.activity.changed.push(None);
    }

    fn note_collection(&mut self, is_collection: bool, position: &Position, group: Option<GroupId>) {
        if is_collection && self.activity.changed.last() != Some(&Some((position.hash(), group))) {
            match self.activity.changed.len() < MAX_CHANGED {
                true => self.activity.changed.push(Some((position.hash(), group))),
                false => self.note_all_changed(),
            }
        }
    }
}

/// Undoing changes.
impl Items {
    pub(in crate::keyspace) fn begin_journal(&mut self) {
        self.journals.push(Journal { watched: self.watched.clone(), ..Journal::default() });
    }

    /// Records the items with this hash before one of them changes, if a journal is open.
    #[inline]
    fn record(&mut self, hash: u64) {
        if let Some(journal) = self.journals.last_mut().filter(|it| it.flushed.is_none()) {
            (journal.items.entry(hash)).or_insert_with(|| self.trie.with_hash(hash).cloned().collect());
        }
    }

    /// Forgets a key that was added and removed again. No limit would count its record.
    fn drop_needless_record(&mut self, hash: u64) {
        if let Some(journal) = self.journals.last_mut().filter(|it| it.flushed.is_none())
            && journal.items.get(&hash).is_some_and(|old| old.is_empty())
            && self.trie.with_hash(hash).next().is_none()
        {
            journal.items.remove(&hash);
        }
    }

    /// Like [`record`](Self::record), before a change of only an item's expiry time, or of `part` of its string.
    fn record_part(&mut self, position: &Position, part: Range<usize>) {
        let hash = position.hash();
        if let Some(journal) = self.journals.last_mut().filter(|it| it.flushed.is_none())
            && let Some(item @ Item::Large(_)) = self.trie.get(position)
            && let Value::String(value) = item.value()
            && journal.patches.len() < MAX_PATCHES
            && !journal.items.contains_key(&hash)
            && self.trie.with_hash(hash).count() == 1
        {
            let (len, expiry_ms) = (value.len(), item.expiry_ms());
            let offset = part.start.min(len);
            let bytes = value[offset..part.end.min(len)].into();
            return journal.patches.push(Patch { hash, old: OldPart::String { offset, bytes, len, expiry_ms } });
        }
        self.record(hash);
    }

    /// Like [`record`](Self::record), before only the fields `names` of a hash are changed.
    fn record_fields<'n>(&mut self, position: &Position, names: impl ExactSizeIterator<Item = &'n [u8]> + Clone) {
        let hash = position.hash();
        if let Some(journal) = self.journals.last_mut().filter(|it| it.flushed.is_none())
            && names.len() <= MAX_PATCHED_FIELDS
            && let Some(fields) = self.trie.get(position).and_then(Item::trees).and_then(Hash::downcast)
            && names
                .clone()
                .all(|name| name.len().max(fields.get(name).map_or(0, <[u8]>::len)) <= MAX_PATCHED_FIELD_BYTES)
            && journal.patches.len() < MAX_PATCHES
            && !journal.items.contains_key(&hash)
            && self.trie.with_hash(hash).count() == 1
        {
            let patches = names.map(|name| Patch { hash, old: OldPart::Field(fields.save_field(name)) });
            return journal.patches.extend(patches);
        }
        self.record(hash);
    }

    /// Ends the last journal, and keeps its changes. An earlier journal can still undo them.
    pub(in crate::keyspace) fn keep_journal(&mut self) {
        let journal = self.journals.pop().expect("a journal is open");
        if let Some(earlier) = self.journals.last_mut() {
            earlier.absorb(journal);
        }
    }

    /// Ends the last journal, and undoes its changes.
    pub(in crate::keyspace) fn undo_journal(&mut self) {
        // Earlier journals must not record the undoing.
        let (mut journals, changes) = (take(&mut self.journals), self.activity.changes.take());
        let journal = journals.pop().expect("a journal is open");
        if let Some(flushed) = journal.flushed {
            (self.trie, self.expiries, self.size) = (flushed.trie, flushed.expiries, flushed.size);
        }
        for (hash, items) in journal.items {
            while let Some(new) = self.trie.find_by(hash, |item| items.iter().all(|old| old.key() != item.key())) {
                self.remove(new);
            }
            for old in items {
                self.put(&self.trie.find(hash, old.key()), old);
            }
        }
        for patch in journal.patches.into_iter().rev() {
            let position = self.trie.find_by(patch.hash, |_| true).expect("all later changes are undone");
            self.change(&position, |item| patch.old.restore(item));
        }
        self.watched = journal.watched;
        self.activity.events.clear();
        (self.journals, self.activity.changes) = (journals, changes);
    }
}

/// Access to collections. The functions that expect a type `T` return `WRONGTYPE` if the key holds another type.
impl Items {
    /// A key's collection, in the form in which it is stored.
    pub(in crate::keyspace) fn stored<T: CollectionType>(&self, key: &[u8]) -> Result<Option<Stored<'_>>, Error> {
        self.get(key)
            .map(|item| item.collection().filter(|it| it.kind() == T::KIND).ok_or(Error::WRONG_TYPE))
            .transpose()
    }

    pub(in crate::keyspace) fn collection<T: CollectionType>(&self, key: &[u8]) -> Result<Option<Cow<'_, T>>, Error> {
        Ok(self.stored::<T>(key)?.and_then(|it| it.typed()))
    }

    pub(in crate::keyspace) fn stream(&self, key: &[u8]) -> Result<Option<&Stream>, Error> {
        self.get(key).map(|item| item.trees().and_then(Stream::downcast).ok_or(Error::WRONG_TYPE)).transpose()
    }

    /// The number of a key's stored elements; 0 if it is missing.
    pub(in crate::keyspace) fn row_count<T: CollectionType>(&self, key: &[u8]) -> Result<usize, Error> {
        Ok(self.stored::<T>(key)?.map_or(0, Stored::row_count))
    }

    /// The collection of a key, or an empty one if the key is missing.
    pub(in crate::keyspace) fn collection_or_empty<T: CollectionType>(&self, key: &[u8]) -> Result<Cow<'_, T>, Error> {
        Ok(self.collection(key)?.unwrap_or_default())
    }

    /// Returns the first of `keys` that exists. Fails if its value is not a `T`.
    pub(in crate::keyspace) fn first_existing<'k, T: CollectionType>(
        &self,
        keys: &[&'k [u8]],
    ) -> Result<Option<&'k [u8]>, Error> {
        keys.iter().find_map(|key| Some(self.stored::<T>(key).transpose()?.map(|_| *key))).transpose()
    }

    /// Calls `change` on a key's collection. A missing key counts as an empty collection, and a collection that becomes
    /// empty is deleted.
    ///
    /// `change` returns how many changes it made. If it returns 0, no key is created, no `WATCH` is triggered, and
    /// subscribers are not notified of `event`.
    pub(in crate::keyspace) fn edit<T: CollectionType>(
        &mut self,
        key: &[u8],
        event: &'static str,
        change: impl FnOnce(&mut T) -> Result<usize, Error>,
    ) -> Result<usize, Error> {
        self.edit_recording(key, event, |items, position| items.record(position.hash()), change)
    }

    /// Like [`edit`](Self::edit), for a `change` that only touches one consumer group of a stream.
    pub(in crate::keyspace) fn edit_group(
        &mut self,
        [key, group]: [&[u8]; 2],
        event: &'static str,
        change: impl FnOnce(&mut Stream) -> Result<usize, Error>,
    ) -> Result<usize, Error> {
        self.activity.group = Some(group_id(group));
        let result = self.edit(key, event, change);
        self.activity.group = None;
        result
    }

    /// Like [`edit`](Self::edit), for a `change` that only touches the fields `names` of a hash. Those of them that are
    /// overdue are removed first.
    pub(in crate::keyspace) fn edit_fields<'n>(
        &mut self,
        key: &[u8],
        event: &'static str,
        names: impl ExactSizeIterator<Item = &'n [u8]> + Clone,
        change: impl FnOnce(&mut Hash) -> Result<usize, Error>,
    ) -> Result<usize, Error> {
        self.remove_overdue_fields(key, names.clone());
        self.edit_recording(key, event, |items, position| items.record_fields(position, names), change)
    }

    fn edit_recording<T: CollectionType>(
        &mut self,
        key: &[u8],
        event: &'static str,
        record: impl FnOnce(&mut Items, &Position),
        change: impl FnOnce(&mut T) -> Result<usize, Error>,
    ) -> Result<usize, Error> {
        let position = self.locate_for_write(key);
        if !position.is_occupied() {
            let mut new = T::default();
            let changes = change(&mut new)?;
            if changes > 0 {
                self.store(key, event, new);
            }
            return Ok(changes);
        }
        record(self, &position);
        let (changes, rows, class) = self.change_unrecorded(&position, |item| {
            item.collection().filter(|it| it.kind() == T::KIND).ok_or(Error::WRONG_TYPE)?;
            let changed = item.change_collection(|collection| {
                let changes = change(T::downcast_mut(collection).ok_or(Error::WRONG_TYPE)?)?;
                Ok((changes, collection.row_count(), Class::of(collection)))
            });
            changed.ok_or(Error::WRONG_TYPE)?
        })?;
        if changes > 0 {
            self.note_change(&position);
            self.notify(class, event, key);
        }
        if rows == 0 || self.has_overdue_fields() && self.at(&position).is_some_and(|item| !self.is_alive(item)) {
            self.delete(position);
        }
        Ok(changes)
    }

    /// Overwrites a key of any type with a collection, or deletes the key if the collection is empty. The event is
    /// then `del`. Returns the number of elements.
    pub(in crate::keyspace) fn store(
        &mut self,
        key: &[u8],
        event: &'static str,
        collection: impl CollectionType,
    ) -> usize {
        let (position, collection) = (self.locate_for_write(key), collection.into_collection());
        let (rows, class) = (collection.row_count(), Class::of(&collection));
        if rows == 0 {
            self.delete(position);
        } else {
            self.put(&position, Item::from_collection(key, collection, None));
            self.notify(class, event, key);
        }
        rows
    }

    /// A random number below `end`, which must not be 0.
    pub(in crate::keyspace) fn random(&self, end: usize) -> usize {
        let draw = self.random_counter.fetch_add(1, Relaxed);
        (SipHasher13::new_with_keys(self.clock.ms, draw).hash(&(end as u64).to_le_bytes()) % end as u64) as usize
    }

    /// Counts the work of examining `element`. If a Lua script has called the current command, this work counts towards
    /// the script's limit.
    pub(in crate::keyspace) fn note_visit(&self, element: &[u8]) {
        self.activity
            .visit_steps
            .store(self.activity.visit_steps.load(Relaxed).wrapping_add(1 + element.len() / BYTES_PER_STEP), Relaxed);
    }
}

#[cfg(test)]
impl Items {
    /// Asserts that all derived data matches the items.
    pub(in crate::keyspace) fn check(&self) {
        let items = || self.trie.iter_from_hash(0);
        assert!(items().is_sorted_by(|a, b| (a.0, a.1.key()) < (b.0, b.1.key())));
        assert_eq!(self.len(), items().count());
        assert_eq!(self.size, items().fold(Size::default(), |sum, (_, item)| sum + item.size()));
        assert!(self.size.footprint <= self.size.nominal);
        let mut expiries = Expiries::default();
        items().for_each(|(hash, item)| expiries.update(&self.trie, hash, [None; 2], Expiries::times(item)));
        assert_eq!(self.expiries, expiries);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks up a key with a fixed fake hash, so that all keys collide. Real collisions are too hard to find.
    fn place(items: &Items, key: &[u8]) -> Position {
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
        items.clean_up(1);
        items.check();
        assert!(items.at(&place(&items, b"c")).is_some());
        items.clean_up(1);
        assert_eq!((items.len(), items.next_expiry_ms()), (0, None));
    }
}
