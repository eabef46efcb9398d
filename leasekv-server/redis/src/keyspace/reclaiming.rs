//! Returns the memory that deleting keys does not return by itself, in small steps. No result depends on it.
//!
//! The allocator keeps objects of one size in a page, and can reuse the page for another size only once it is empty.
//! Scattered deletions empty few pages. *Defragmenting* moves every key once: the copies fill the holes of some pages,
//! and all others become empty.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use log::debug;

use super::storage::databases::Databases;
use super::storage::frozen::LEAVES_FREED_PER_STEP;
use super::storage::item::Item;
use crate::budget::Budget;
use crate::trie::Trie;

/// What a process may need besides its keys, before its size suggests holes.
const BASE_BYTES: f64 = (64 << 20) as f64;
/// Defragmenting begins when the ratio of resident to expected memory has grown by this factor.
const TOLERANCE: f64 = 1.15;
/// Buffers also raise the ratio, but pass. So it must stay high for this many measurements, unless the expected memory
/// has changed by the fraction `KEY_CHANGE`.
pub(super) const PATIENCE: Budget = Budget { usual: 15, least: 1 };
const KEY_CHANGE: f64 = 0.05;
/// A step moves about so many bytes. An item counts for at least `MIN_ITEM_BYTES`, because it must be looked up.
const STEP_BYTES: usize = 256 << 10;
const MIN_ITEM_BYTES: usize = 512;
/// The rows of a collection that are moved together.
const ROWS: usize = 64;

/// The keys of the [lent](super::Keyspace::lend) copies that were dropped.
type Returned = Mutex<Vec<Trie<Item>>>;

fn lock(returned: &Returned) -> MutexGuard<'_, Vec<Trie<Item>>> {
    returned.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The way from a [copy](super::Frozen) back to its keyspace.
#[derive(Debug)]
pub(super) struct Owner {
    returned: Weak<Returned>,
    has_lent: bool,
}

impl Owner {
    /// Frees `keys`, or leaves that to the keyspace if it has lent them.
    pub(super) fn hand_back(&self, keys: impl Iterator<Item = Trie<Item>>) {
        if let Some(returned) = self.returned.upgrade().filter(|_| self.has_lent) {
            lock(&returned).extend(keys);
        }
    }
}

/// How far defragmenting has come.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    database: usize,
    hash: u64,
    row: usize,
}

#[derive(Debug, Default)]
pub(super) struct Reclaiming {
    /// Each living copy of the keyspace has a weak reference to it.
    returned: Arc<Returned>,
    /// The lowest ratio of resident to expected memory since defragmenting last began.
    lowest_ratio: f64,
    /// The expected memory when the ratio was last tolerable, and the number of measurements since.
    last_expected: f64,
    high_count: usize,
    next: Option<Cursor>,
}

impl Reclaiming {
    pub(super) fn owner(&self, has_lent: bool) -> Owner {
        Owner { returned: Arc::downgrade(&self.returned), has_lent }
    }

    /// Begins to defragment if the ratio of the sizes has grown. So a pass that gains nothing is not repeated.
    pub(super) fn note_sizes(&mut self, resident_bytes: u64, key_bytes: usize) {
        let expected = key_bytes as f64 + BASE_BYTES;
        let ratio = resident_bytes as f64 / expected;
        self.lowest_ratio = self.lowest_ratio.min(ratio);
        if ratio > TOLERANCE * self.lowest_ratio.max(1.0) {
            self.high_count += 1;
            if self.high_count < PATIENCE.get() && (expected - self.last_expected).abs() < KEY_CHANGE * expected {
                return;
            }
            debug!(target: "leasekv_server::redis::keyspace::reclaiming", "defragmenting: {resident_bytes} bytes are resident for {key_bytes} bytes of keys");
            (self.lowest_ratio, self.next) = (ratio, Some(Cursor::default()));
        }
        (self.last_expected, self.high_count) = (expected, 0);
    }

    /// Begins to defragment, whatever the sizes are.
    pub(super) fn begin(&mut self) {
        self.next = Some(Cursor::default());
    }

    /// Whether a copy of the keys is in use, or is not freed yet.
    pub(super) fn has_copy(&self) -> bool {
        Arc::weak_count(&self.returned) > 0 || !lock(&self.returned).is_empty()
    }

    /// Defragmenting waits while a copy shares the keys, because moving them would hold them twice.
    pub(super) fn has_work(&self) -> bool {
        self.next.is_some() && Arc::weak_count(&self.returned) == 0 || !lock(&self.returned).is_empty()
    }

    /// Takes a step. There must be [work](Self::has_work).
    pub(super) fn advance(&mut self, databases: &mut Databases) {
        let mut returned = lock(&self.returned);
        match returned.is_empty() {
            true => self.next = self.next.and_then(|cursor| defragment(databases, cursor)),
            false => drop(returned.pop_if(|keys| !keys.free_some(LEAVES_FREED_PER_STEP))),
        }
    }
}

/// Moves some items from `cursor` on. Returns where to continue, or `None` at the end.
fn defragment(databases: &mut Databases, mut cursor: Cursor) -> Option<Cursor> {
    let (database, items) = databases.numbered_mut().find(|(number, _)| *number >= cursor.database)?;
    let mut moved_bytes = 0;
    while moved_bytes < STEP_BYTES {
        let end = cursor.row + ROWS;
        let Some((hash, item)) = items.relocate(cursor.hash, cursor.row..end) else {
            return Some(Cursor { database: database + 1, ..Cursor::default() });
        };
        let rows = item.collection().map_or(1, |it| it.row_count());
        moved_bytes += MIN_ITEM_BYTES.max(item.size().footprint / rows.div_ceil(ROWS).max(1));
        // The lowest bits of a hash are 0, so the sum cannot overflow.
        cursor =
            if end < rows { Cursor { database, hash, row: end } } else { Cursor { database, hash: hash + 1, row: 0 } };
    }
    Some(cursor)
}
