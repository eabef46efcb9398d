//! The tracking table: the keys that clients have read and that have not changed since, each with its readers.

use std::collections::BTreeMap;

use crate::member::clients::replies::{Key, Readers};
use crate::member::clients::request::ConnectionId;

/// The memory of a key in the table, besides its name and its readers.
const KEY_OVERHEAD_BYTES: usize = 192;
/// The memory of one reader. It is doubled, because a list of readers has spare capacity.
const READER_BYTES: usize = 2 * size_of::<ConnectionId>();

#[derive(Debug, Default)]
pub(super) struct Table {
    /// Each key with its readers, and a serial number that orders the keys by age for eviction. Some readers may have stopped
    /// tracking since.
    by_name: BTreeMap<Key, (u64, Readers)>,
    by_serial: BTreeMap<u64, Key>,
    next_serial: u64,
    items: usize,
    name_bytes: usize,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// The number of pairs of a key and a reader.
    pub(super) fn items(&self) -> usize {
        self.items
    }

    pub(super) fn bytes(&self) -> usize {
        self.name_bytes + self.len() * KEY_OVERHEAD_BYTES + self.items * READER_BYTES
    }

    /// Records that `reader` has read `key`. Clients that have stopped tracking are removed from a key's list only when
    /// that list is full, so that the cleanup costs little per call. `is_tracking` returns `false` for such clients.
    pub(super) fn add(&mut self, key: Key, reader: ConnectionId, is_tracking: impl Fn(ConnectionId) -> bool) {
        let Some((_, readers)) = self.by_name.get_mut(&key) else {
            self.name_bytes += key.len();
            self.items += 1;
            self.by_serial.insert(self.next_serial, Key::clone(&key));
            self.by_name.insert(key, (self.next_serial, Readers::from([reader])));
            self.next_serial += 1;
            return;
        };
        if readers.binary_search(&reader).is_ok() {
            return;
        }
        self.items -= readers.len();
        if readers.len() == readers.capacity() {
            readers.retain(|it| is_tracking(*it));
            readers.reserve(readers.len());
        }
        readers.insert(readers.partition_point(|it| *it < reader), reader);
        self.items += readers.len();
        debug_assert!(readers.is_sorted_by(|a, b| a < b), "each reader is listed once, in order");
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<(Key, Readers)> {
        let (key, (serial, readers)) = self.by_name.remove_entry(key)?;
        self.by_serial.remove(&serial);
        self.items = self.items.strict_sub(readers.len());
        self.name_bytes = self.name_bytes.strict_sub(key.len());
        assert!(self.by_serial.len() == self.len() && self.len() <= self.items, "each key has a serial and a reader");
        Some((key, readers))
    }

    pub(super) fn remove_oldest(&mut self) -> Option<(Key, Readers)> {
        let (_, key) = self.by_serial.pop_first()?;
        self.remove(&key)
    }
}
