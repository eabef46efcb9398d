//! The leaves of a trie. Each has up to 128 items, or more if all of them have the same hash.

use std::cmp::Ordering;
use std::hint::black_box;
use std::mem::take;
use std::sync::Arc;

use super::Item;

#[derive(Clone, Debug, Default)]
pub(super) struct Entry<T> {
    pub(super) hash: u64,
    pub(super) item: T,
}

/// A leaf of the trie. Its entries are sorted by hash, then by key.
///
/// They are stored in an `Arc<[_]>`. An `Arc<Vec<_>>` would add a pointer indirection, which doubles the lookup time in
/// a large trie.
#[derive(Clone, Debug)]
pub(super) struct Leaf<T> {
    /// The entries, followed by unused slots with default entries.
    slots: Arc<[Entry<T>]>,
    len: u32,
}

impl<T> Default for Leaf<T> {
    fn default() -> Leaf<T> {
        Leaf { slots: Arc::default(), len: 0 }
    }
}

impl<T: Item> Leaf<T> {
    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    pub(super) fn entries(&self) -> &[Entry<T>] {
        &self.slots[..self.len()]
    }

    /// The position of the first entry whose hash is not less than `hash`. All hashes in the leaf have the same
    /// highest `used_bits` bits.
    pub(super) fn lower_bound(&self, hash: u64, used_bits: u32) -> usize {
        let entries = self.entries();
        let mut at = self.guess(hash, used_bits);
        while at > 0 && entries[at - 1].hash >= hash {
            at -= 1;
        }
        while at < entries.len() && entries[at].hash < hash {
            at += 1;
        }
        at
    }

    /// Estimates the index of `hash` in this leaf, assuming evenly distributed hashes. Ignores the top `used_bits`
    /// bits, which all hashes in the leaf share.
    fn guess(&self, hash: u64, used_bits: u32) -> usize {
        let rest = hash.checked_shl(used_bits).unwrap_or(0) >> 32;
        ((rest * u64::from(self.len)) >> 32) as usize
    }

    /// Searches for a key. Like `binary_search`, returns `Ok` with its position, or `Err` with the insertion point.
    pub(super) fn find(&self, hash: u64, key: &[u8], used_bits: u32) -> Result<usize, usize> {
        let first = self.lower_bound(hash, used_bits);
        for (at, entry) in self.entries().iter().enumerate().skip(first) {
            if entry.hash != hash {
                return Err(at);
            }
            match entry.item.key().cmp(key) {
                Ordering::Less => {}
                Ordering::Equal => return Ok(at),
                Ordering::Greater => return Err(at),
            }
        }
        Err(self.len())
    }

    pub(super) fn insert(&mut self, at: usize, hash: u64, item: T) {
        let len = self.len();
        if len == self.slots.len() {
            // Grow by only an eighth. A trie has many leaves, so doubling would waste a lot of memory.
            self.resize(len + len / 8 + 1);
        }
        let slots = self.slots_mut();
        slots[len] = Entry { hash, item };
        slots[at..=len].rotate_right(1);
        self.len += 1;
    }

    pub(super) fn remove(&mut self, at: usize) -> T {
        let len = self.len();
        let slots = self.slots_mut();
        slots[at..len].rotate_left(1);
        let item = take(&mut slots[len - 1]).item;
        self.len -= 1;
        if self.len() < self.slots.len() / 2 {
            self.resize(self.len());
        }
        item
    }

    pub(super) fn item_mut(&mut self, at: usize) -> &mut T {
        &mut self.slots_mut()[at].item
    }

    /// Returns mutable access to the slots. If they are shared with a copy of the trie, they are copied first.
    fn slots_mut(&mut self) -> &mut [Entry<T>] {
        if Arc::strong_count(&self.slots) > 1 {
            self.touch_items();
        }
        Arc::make_mut(&mut self.slots)
    }

    /// Moves the entries into a new slice with this number of slots.
    fn resize(&mut self, slots: usize) {
        let len = self.len();
        let mut entries = self.take().into_iter();
        self.slots = (0..slots).map(|_| entries.next().unwrap_or_default()).collect();
        self.len = len as u32;
    }

    /// Removes and returns all entries.
    pub(super) fn take(&mut self) -> Vec<Entry<T>> {
        let len = self.len();
        let mut leaf = take(self);
        leaf.slots_mut()[..len].iter_mut().map(take).collect()
    }

    /// Warms the CPU cache for a lookup of `hash`. Pass the result to `black_box`, or the read may be optimized away.
    pub(super) fn touch_near(&self, hash: u64, used_bits: u32) -> u64 {
        let (guess, last) = (self.guess(hash, used_bits), self.len().saturating_sub(1));
        // The guess is often off by a few entries. A write also needs the reference count.
        let near = [guess.saturating_sub(2), guess, last.min(guess + 2)];
        let read = near.map(|at| self.slots.get(at).map_or(0, |entry| entry.hash));
        read[0] ^ read[1] ^ read[2] ^ Arc::strong_count(&self.slots) as u64
    }

    /// Loads the leaf's reference count into the CPU cache, to speed up a later clone or drop. It reads the first
    /// entry, which the `Arc` stores right after its counts. Pass the result to `black_box`, or the read may be
    /// optimized away.
    pub(super) fn touch(&self) -> u64 {
        self.slots.first().map_or(0, |entry| entry.hash)
    }

    /// Loads the items' reference counts into the CPU cache, so that cloning or dropping the items is faster.
    pub(super) fn touch_items(&self) {
        let read = self.entries().iter().map(|entry| entry.item.touch());
        black_box(read.fold(0, |all, read| all ^ read));
    }
}

#[cfg(test)]
impl<T> Leaf<T> {
    pub(super) fn slots(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.slots) > 1
    }
}

impl<T> FromIterator<Entry<T>> for Leaf<T> {
    fn from_iter<I: IntoIterator<Item = Entry<T>>>(entries: I) -> Leaf<T> {
        let slots: Arc<[Entry<T>]> = entries.into_iter().collect();
        let len = slots.len() as u32;
        Leaf { slots, len }
    }
}
