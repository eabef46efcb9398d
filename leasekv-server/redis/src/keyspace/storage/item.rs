//! A key with its value and expiry time.
//!
//! Most values are small strings or small collections, so these share one allocation with their key. Large values have
//! their own allocation, in which they can grow.
//!
//! Items are copy-on-write, because snapshots share them with the keyspace.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::buffer::{MAX_RELOCATED_BYTES, join, relocate};
use crate::trie;
use crate::types::{Collection, CollectionType, Hash, Packed, Size, Stored};

/// A key and its string value share one allocation if together they have at most this many bytes.
const MAX_PACKED_BYTES: usize = 4096;
/// The estimated memory overhead of each item, in bytes. It covers reference counts, lengths, the allocator's
/// bookkeeping and the item's slot in the trie.
const OVERHEAD_BYTES: usize = 60;
/// The extra memory overhead of an `Item::Large`, in bytes.
///
/// Do not compute this with `size_of`, which can differ between builds. Item sizes count towards a Lua script's work
/// limit, and all members must abort a script at the same point.
const LARGE_BYTES: usize = 80;
/// The memory overhead of an item with a collection, in the count of its [footprint](Size::footprint).
const COLLECTION_BYTES: usize = 80;
/// The bit in the header of an `Item::Packed` that marks a collection.
const COLLECTION_BIT: u32 = 1 << 31;
const CACHE_LINE_BYTES: usize = 64;
/// So much of a string is prefetched. The processor foresees the rest by itself.
const PREFETCHED_BYTES: usize = 512;

/// A key with its value and expiry time.
#[derive(Clone, Debug)]
pub(in crate::keyspace) enum Item {
    /// A key and a small value in one buffer: header, optional expiry time, key, value. The header is the `u32`
    /// `key_len * 2 + has_expiry`, with [`COLLECTION_BIT`] for a collection.
    Packed(Arc<[u8]>),
    Large(Arc<Large>),
}

impl Default for Item {
    /// Returns an empty placeholder item, without allocating.
    fn default() -> Item {
        Item::Packed(Arc::default())
    }
}

#[derive(Clone, Debug)]
pub(in crate::keyspace) struct Large {
    key: Box<[u8]>,
    expiry_ms: Option<u64>,
    value: OwnedValue,
    /// See [`Item::serial`].
    serial: u64,
}

#[derive(Clone, Debug)]
enum OwnedValue {
    String(Vec<u8>),
    Collection(Collection),
}

#[derive(Clone, Copy, Debug)]
pub(in crate::keyspace) enum Value<'a> {
    String(&'a [u8]),
    Collection(Stored<'a>),
}

impl Value<'_> {
    /// The name of the type in replies to TYPE.
    pub(in crate::keyspace) fn type_name(&self) -> &'static str {
        match self {
            Value::String(_) => "string",
            Value::Collection(collection) => collection.kind().name(),
        }
    }
}

fn next_serial() -> u64 {
    static CREATED: AtomicU64 = AtomicU64::new(0);
    CREATED.fetch_add(1, Ordering::Relaxed)
}

impl Item {
    /// Creates an item with a string. `expiry_ms` is the expiry time in milliseconds, or `None` if the key never
    /// expires. It is not a Unix time, but a reading of the clock that log entries advance (see `clock.rs`).
    pub(in crate::keyspace) fn string(key: &[u8], value: &[u8], expiry_ms: Option<u64>) -> Item {
        if key.len() + value.len() > MAX_PACKED_BYTES {
            return Item::large(key, OwnedValue::String(value.to_vec()), expiry_ms);
        }
        Item::packed(0, key, &[value], expiry_ms)
    }

    /// `type_bit` is [`COLLECTION_BIT`], or 0 for a string. `value` has the parts of the value.
    fn packed(type_bit: u32, key: &[u8], value: &[&[u8]], expiry_ms: Option<u64>) -> Item {
        let header = (type_bit | (key.len() as u32) << 1 | u32::from(expiry_ms.is_some())).to_le_bytes();
        let expiry = expiry_ms.map(u64::to_le_bytes);
        Item::Packed(join(&[&[&header, expiry.as_slice().as_flattened(), key], value]))
    }

    /// Replaces the value by a string, and sets the expiry time. Reuses the memory if it fits exactly and is not shared.
    pub(super) fn set_string(&mut self, value: &[u8], expiry_ms: Option<u64>) {
        if let Item::Packed(bytes) = self
            && Item::type_bit(bytes) == 0
            && let (old_expiry_ms, _, old) = Item::unpacked(bytes)
            && (old.len(), old_expiry_ms.is_some()) == (value.len(), expiry_ms.is_some())
            && let Some(bytes) = Arc::get_mut(bytes)
        {
            let (start, old) = bytes.split_at_mut(bytes.len() - value.len());
            old.copy_from_slice(value);
            if let Some(expiry_ms) = expiry_ms {
                start[size_of::<u32>()..][..size_of::<u64>()].copy_from_slice(&expiry_ms.to_le_bytes());
            }
            return;
        }
        *self = Item::string(self.key(), value, expiry_ms);
    }

    pub(super) fn from_collection(key: &[u8], collection: Collection, expiry_ms: Option<u64>) -> Item {
        Item::with_serial(key, collection, expiry_ms, next_serial())
    }

    fn with_serial(key: &[u8], collection: Collection, expiry_ms: Option<u64>, serial: u64) -> Item {
        Item::packed_collection(key, &collection, expiry_ms, serial).unwrap_or_else(|| {
            Item::Large(Arc::new(Large {
                key: key.into(),
                expiry_ms,
                value: OwnedValue::Collection(collection),
                serial,
            }))
        })
    }

    fn packed_collection(key: &[u8], collection: &Collection, expiry_ms: Option<u64>, serial: u64) -> Option<Item> {
        if key.len() > MAX_PACKED_BYTES {
            return None;
        }
        collection.pack(serial, |value| Item::packed(COLLECTION_BIT, key, value, expiry_ms))
    }

    fn large(key: &[u8], value: OwnedValue, expiry_ms: Option<u64>) -> Item {
        Item::Large(Arc::new(Large { key: key.into(), expiry_ms, value, serial: next_serial() }))
    }

    /// A number that is higher for a list or sorted set that has got its key later. It differs from member to member.
    pub(in crate::keyspace) fn serial(&self) -> Option<u64> {
        match self {
            Item::Packed(_) => self.as_packed_collection()?.serial(),
            Item::Large(large) => Some(large.serial),
        }
    }

    fn type_bit(bytes: &[u8]) -> u32 {
        bytes.first_chunk().map_or(0, |header| u32::from_le_bytes(*header) & COLLECTION_BIT)
    }

    #[inline]
    fn as_packed_collection(&self) -> Option<Packed<'_>> {
        match self {
            Item::Packed(item) if Item::type_bit(item) != 0 => Some(Item::packed_value(item)),
            _ => None,
        }
    }

    #[inline]
    fn packed_value(item: &Arc<[u8]>) -> Packed<'_> {
        Packed { item, start: item.len() - Item::unpacked(item).2.len() }
    }

    /// The expiry time, the key and the value in a packed item.
    #[inline]
    fn unpacked(bytes: &[u8]) -> (Option<u64>, &[u8], &[u8]) {
        let (header, rest) = bytes.split_first_chunk().expect("this process packed the item");
        let header = u32::from_le_bytes(*header) & !COLLECTION_BIT;
        let (expiry_ms, rest) = match header & 1 {
            0 => (None, rest),
            _ => {
                let (expiry_ms, rest) = rest.split_first_chunk().expect("this process packed the item");
                (Some(u64::from_le_bytes(*expiry_ms)), rest)
            }
        };
        let (key, value) = rest.split_at((header >> 1) as usize);
        (expiry_ms, key, value)
    }

    pub(in crate::keyspace) fn key(&self) -> &[u8] {
        match self {
            Item::Packed(bytes) => Item::unpacked(bytes).1,
            Item::Large(large) => &large.key,
        }
    }

    /// The encoded value of a small item.
    pub(in crate::keyspace) fn packed_bytes(&self) -> Option<&[u8]> {
        let Item::Packed(bytes) = self else { return None };
        Some(Item::unpacked(bytes).2)
    }

    pub(in crate::keyspace) fn expiry_ms(&self) -> Option<u64> {
        match self {
            Item::Packed(bytes) => Item::unpacked(bytes).0,
            Item::Large(large) => large.expiry_ms,
        }
    }

    /// The hash; `None` if the value has another type.
    pub(in crate::keyspace) fn as_hash(&self) -> Option<Cow<'_, Hash>> {
        self.collection()?.typed()
    }

    /// The earliest deadline of a hash's fields.
    pub(super) fn field_expiry_ms(&self) -> Option<u64> {
        self.collection()?.first_deadline_ms()
    }

    #[inline]
    pub(in crate::keyspace) fn value(&self) -> Value<'_> {
        match self {
            Item::Packed(bytes) if Item::type_bit(bytes) == 0 => Value::String(Item::unpacked(bytes).2),
            Item::Packed(bytes) => Value::Collection(Stored::Packed(Item::packed_value(bytes))),
            Item::Large(large) => match &large.value {
                OwnedValue::String(bytes) => Value::String(bytes),
                OwnedValue::Collection(collection) => Value::Collection(Stored::Trees(collection)),
            },
        }
    }

    /// The [nominal](Size::nominal) size.
    pub(in crate::keyspace) fn bytes(&self) -> usize {
        self.size().nominal
    }

    #[inline]
    pub(in crate::keyspace) fn size(&self) -> Size {
        match (self, self.value()) {
            (Item::Packed(bytes), Value::String(_)) => Size::both(OVERHEAD_BYTES + bytes.len()),
            (_, Value::String(value)) => Size::both(OVERHEAD_BYTES + LARGE_BYTES + self.key().len() + value.len()),
            (_, Value::Collection(collection)) => {
                let own = Size { nominal: OVERHEAD_BYTES + LARGE_BYTES, footprint: COLLECTION_BYTES };
                own + Size::both(self.key().len()) + collection.size()
            }
        }
    }

    pub(in crate::keyspace) fn set_expiry_ms(&mut self, expiry_ms: Option<u64>) {
        match self {
            Item::Packed(bytes) => {
                if let (Some(_), Some(new_ms)) = (Item::unpacked(bytes).0, expiry_ms)
                    && let Some(bytes) = Arc::get_mut(bytes)
                {
                    return bytes[size_of::<u32>()..][..size_of::<u64>()].copy_from_slice(&new_ms.to_le_bytes());
                }
                let (_, key, value) = Item::unpacked(bytes);
                *self = Item::packed(Item::type_bit(bytes), key, &[value], expiry_ms);
            }
            Item::Large(large) => Arc::make_mut(large).expiry_ms = expiry_ms,
        }
    }

    /// Writes bytes into a string from `offset` on, and returns the string's new length. A gap between the string and
    /// the offset is filled with zeros. The value must be a string.
    pub(in crate::keyspace) fn overwrite(&mut self, offset: usize, new: &[u8]) -> usize {
        let write = |value: &mut Vec<u8>| {
            let end = offset + new.len();
            if end > value.capacity() {
                // Doubling would waste memory that no count includes.
                value.reserve_exact((end - value.len()).max(value.len() / 8));
            }
            value.resize(value.len().max(end), 0);
            value[offset..end].copy_from_slice(new);
            value.len()
        };
        match self {
            Item::Packed(bytes) => {
                let (expiry_ms, key, value) = Item::unpacked(bytes);
                let mut value = value.to_vec();
                let len = write(&mut value);
                *self = Item::string(key, &value, expiry_ms);
                len
            }
            Item::Large(large) => match &mut Arc::make_mut(large).value {
                OwnedValue::String(value) => write(value),
                OwnedValue::Collection(_) => unreachable!("a collection has no bytes to overwrite"),
            },
        }
    }

    /// Takes a large string back to an earlier length.
    pub(in crate::keyspace) fn truncate(&mut self, len: usize) {
        if let Item::Large(large) = self
            && let OwnedValue::String(value) = &mut Arc::make_mut(large).value
        {
            value.truncate(len);
            // Keep some room, because a trial's outcome is about to write there again.
            value.shrink_to(2 * len);
        }
    }

    /// Changes the item's key to `key`, and keeps its value and expiry time.
    pub(in crate::keyspace) fn renamed(self, key: &[u8]) -> Item {
        if let Some(packed) = self.as_packed_collection() {
            return Item::from_collection(key, packed.open(), self.expiry_ms());
        }
        match self {
            Item::Packed(bytes) => {
                let (expiry_ms, _, value) = Item::unpacked(&bytes);
                Item::string(key, value, expiry_ms)
            }
            Item::Large(large) => {
                let Large { expiry_ms, value, .. } = Arc::unwrap_or_clone(large);
                match value {
                    OwnedValue::String(value) if key.len() + value.len() <= MAX_PACKED_BYTES => {
                        Item::string(key, &value, expiry_ms)
                    }
                    OwnedValue::Collection(collection) => Item::from_collection(key, collection, expiry_ms),
                    value => Item::large(key, value, expiry_ms),
                }
            }
        }
    }

    /// The collection; `None` if the value is a string.
    #[inline]
    pub(in crate::keyspace) fn collection(&self) -> Option<Stored<'_>> {
        self.as_packed_collection().map(Stored::Packed).or_else(|| self.trees().map(Stored::Trees))
    }

    /// The collection, unless it is packed.
    pub(super) fn trees(&self) -> Option<&Collection> {
        match self {
            Item::Packed(_) => None,
            Item::Large(large) => match &large.value {
                OwnedValue::Collection(collection) => Some(collection),
                OwnedValue::String(_) => None,
            },
        }
    }

    /// Calls `change` on the collection, which is then packed if it is small. Returns `None` if the value is a string.
    pub(super) fn change_collection<R>(&mut self, change: impl FnOnce(&mut Collection) -> R) -> Option<R> {
        if let Stored::Packed(packed) = self.collection()? {
            let mut collection = packed.open();
            let result = change(&mut collection);
            *self = Item::with_serial(self.key(), collection, self.expiry_ms(), packed.serial().unwrap_or(0));
            return Some(result);
        }
        let Item::Large(large) = self else { return None };
        let Large { key, expiry_ms, value: OwnedValue::Collection(collection), serial } = Arc::make_mut(large) else {
            return None;
        };
        let result = change(collection);
        if let Some(packed) = Item::packed_collection(key, collection, *expiry_ms, *serial) {
            *self = packed;
        }
        Some(result)
    }

    /// Moves the parts of the item that begin at these positions of its rows to new allocations. Shared parts stay.
    pub(super) fn relocate(&mut self, positions: Range<usize>) {
        let large = match self {
            Item::Packed(bytes) => return relocate(bytes),
            Item::Large(large) => large,
        };
        let is_long = matches!(&large.value, OwnedValue::String(it) if it.len() > MAX_RELOCATED_BYTES);
        if positions.start == 0 && !is_long && Arc::strong_count(large) == 1 {
            *large = Arc::new(Large::clone(large));
        }
        if let Some(Large { value: OwnedValue::Collection(collection), .. }) = Arc::get_mut(large) {
            collection.relocate(positions);
        }
    }

    /// Like [`change_collection`](Self::change_collection). The value must be a hash.
    pub(super) fn change_hash(&mut self, change: impl FnOnce(&mut Hash)) {
        self.change_collection(|it| Hash::downcast_mut(it).map(change)).flatten().expect("it is a hash");
    }
}

impl trie::Item for Item {
    fn key(&self) -> &[u8] {
        self.key()
    }

    fn touch(&self) -> u64 {
        match self {
            Item::Packed(bytes) => bytes.first().map_or(0, |&byte| byte.into()),
            Item::Large(large) => large.key.len() as u64,
        }
    }

    #[inline]
    fn touch_step(&self, step: usize) -> Option<u64> {
        let first = |bytes: &[u8]| bytes.first().map_or(0, |byte| u64::from(*byte));
        match (self, step) {
            (Item::Packed(bytes), 0) => Some(Arc::strong_count(bytes) as u64 ^ first(bytes)),
            (Item::Packed(bytes), 1) => {
                let bytes = &bytes[..bytes.len().min(PREFETCHED_BYTES)];
                let lines = bytes.chunks(CACHE_LINE_BYTES).map(first);
                Some(lines.fold(u64::from(*bytes.last()?), |all, read| all ^ read))
            }
            (Item::Packed(_), _) => None,
            (Item::Large(large), 0) => Some((Arc::strong_count(large) ^ large.key.len()) as u64 ^ large.serial),
            (Item::Large(large), 1) => Some(first(&large.key) ^ self.bytes() as u64),
            (Item::Large(_), _) => self.trees()?.touch_step(step - 2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_of_all_sizes_come_back_with_and_without_an_end() {
        for bytes in [0, 1, 5000] {
            let value = vec![b'v'; bytes];
            for expiry_ms in [None, Some(7)] {
                let mut item = Item::string(b"key", &value, expiry_ms);
                let frozen = item.clone();
                assert_eq!(item.overwrite(bytes, b"w"), bytes + 1);
                item.set_expiry_ms(Some(9));
                assert_eq!((item.key(), item.expiry_ms()), (&b"key"[..], Some(9)));
                assert!(matches!(item.value(), Value::String(new) if new == [&value[..], b"w"].concat()));
                assert!(matches!(frozen.value(), Value::String(old) if old == value));
                assert_eq!(frozen.expiry_ms(), expiry_ms);
            }
        }
    }

    #[test]
    fn a_string_is_replaced_in_place_only_if_nothing_shares_it() {
        let contents = |item: &Item| match item.value() {
            Value::String(value) => (item.key().to_vec(), value.to_vec(), item.expiry_ms()),
            Value::Collection(_) => panic!("not a string"),
        };
        let long = [b'v'; 5000];
        let values: [&[u8]; 5] = [b"", b"old", b"new", b"eight more.", &long];
        let all = || values.into_iter().flat_map(|value| [None, Some(7), Some(9)].map(|expiry_ms| (value, expiry_ms)));
        for ((old, old_ms), (new, new_ms)) in all().flat_map(|old| all().map(move |new| (old, new))) {
            let (mut alone, copy) = (Item::string(b"key", old, old_ms), Item::string(b"key", old, old_ms));
            let mut shared = copy.clone();
            let counted = allocation_counter::measure(|| alone.set_string(new, new_ms));
            shared.set_string(new, new_ms);
            let fits = old.len() == new.len() && old != long && old_ms.is_some() == new_ms.is_some();
            assert_eq!(counted.count_total == 0, fits);
            assert_eq!(contents(&alone), (b"key".to_vec(), new.to_vec(), new_ms));
            assert_eq!(contents(&shared), contents(&alone));
            assert_eq!(contents(&copy), (b"key".to_vec(), old.to_vec(), old_ms));
        }
    }

    #[test]
    fn an_item_is_two_words() {
        assert_eq!(size_of::<Item>(), 16);
    }
}
