//! The key-value store: the result of applying the committed puts in order.

use std::collections::VecDeque;
use std::sync::Arc;

use super::chunks::ChunkMap;
use super::command::Put;
use super::frozen::{FrozenStore, Item, parse_items};
use super::hash::{PrehashedSet, hash};
use crate::consensus::snapshot::{Restorable, SnapshotState};

/// The key-value store. Replicas that have applied the same entries have equal stores.
#[derive(Clone, Debug)]
pub struct Store {
    /// The latest put to each key.
    pub(super) latest: ChunkMap,
    pub(super) recent: RecentPuts,
}

impl Store {
    /// An empty store. To detect duplicates, it remembers the last `max_remembered_puts` puts.
    pub fn new(max_remembered_puts: usize) -> Store {
        Store { latest: ChunkMap::default(), recent: RecentPuts::new(max_remembered_puts) }
    }

    /// The value of a key; `None` if the key was never set.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.latest.get(key).map(|put| put.value.as_str())
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.latest.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        self.latest.bytes()
    }

    /// Applies a put. If the same client request was applied recently, changes nothing and returns `false`.
    pub fn apply(&mut self, put: &Arc<Put>) -> bool {
        if !self.recent.add(hash(put.client.0, &put.mid)) {
            log::warn!("ignoring a put of client {}: it repeats the MID {:?}", put.client, put.mid);
            return false;
        }
        self.latest.insert(put);
        true
    }

    /// Restores a store from a snapshot.
    ///
    /// # Errors
    ///
    /// If the snapshot cannot be parsed.
    pub fn from_snapshot(state: &dyn SnapshotState, max_remembered_puts: usize) -> Result<Store, String> {
        /// The snapshot is read in chunks of this many bytes. Any size works.
        const PART_BYTES: usize = 1 << 16;
        let mut store = Store::new(max_remembered_puts);
        let mut start = 0;
        while start < state.item_count() {
            let (items, end) = state.encode_part(start, PART_BYTES);
            store.load_part(&items)?;
            start = end;
        }
        Ok(store)
    }
}

impl Restorable for Store {
    fn snapshot_state(&self) -> Arc<dyn SnapshotState> {
        Arc::new(FrozenStore::new(&self.latest, self.recent.order.iter().copied()))
    }

    fn empty(&self) -> Store {
        Store::new(self.recent.limit)
    }

    fn load_part(&mut self, part: &[u8]) -> Result<(), String> {
        let text = str::from_utf8(part).map_err(|error| format!("not UTF-8: {error}"))?;
        for item in parse_items(text) {
            match item? {
                Item::RequestHash(request_hash) => {
                    self.recent.add(request_hash);
                }
                Item::Pair(key, value) => self.latest.push_last(Put::restored(key, value))?,
            }
        }
        Ok(())
    }
}

/// Detects duplicate puts. Holds a hash of `(client, message ID)` for each recently applied put. All replicas hold the
/// same hashes.
#[derive(Clone, Debug)]
pub(super) struct RecentPuts {
    limit: usize,
    /// The hashes of the recently applied puts, oldest first.
    pub(super) order: VecDeque<u64>,
    known: PrehashedSet,
}

impl RecentPuts {
    fn new(limit: usize) -> RecentPuts {
        RecentPuts { limit, order: VecDeque::new(), known: PrehashedSet::default() }
    }

    /// Records a put's hash, and evicts the oldest hash if there are too many. Returns `false` for a duplicate.
    fn add(&mut self, request_hash: u64) -> bool {
        if !self.known.insert(request_hash) {
            return false;
        }
        self.order.push_back(request_hash);
        if self.order.len() > self.limit
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Id;
    use crate::kv::command::escaped_size_bound;

    fn put(mid: &str, value: &str) -> Arc<Put> {
        Arc::new(Put {
            key: "k".to_owned(),
            value: value.to_owned(),
            client: Id(0x15),
            mid: mid.to_owned(),
            answerer: Id(0),
        })
    }

    #[test]
    fn a_put_that_comes_again_brings_no_old_value_back() {
        let mut store = Store::new(2);
        assert!(store.apply(&put("a", "1")) && store.apply(&put("b", "2")));
        assert!(!store.apply(&put("a", "1")));
        assert_eq!(store.get("k"), Some("2"));
        // This store remembers only two puts. So `c` evicts `a`, which is then no longer detected as a duplicate.
        assert!(store.apply(&put("c", "3")) && store.apply(&put("a", "1")));
    }

    #[test]
    fn a_frozen_store_stays_as_it_is_and_makes_the_same_one_elsewhere() {
        let mut store = Store::new(3);
        let mut all = Vec::new();
        for number in 0..1_000 {
            let text = format!("key \u{1} größe {}", number * 7_919 % 1_000);
            all.push(text.clone());
            store.apply(&Arc::new(Put { key: text, ..(*put(&number.to_string(), "\"one\"")).clone() }));
        }
        let frozen = store.snapshot_state();
        for key in &all {
            let value = Arc::new(Put { key: key.clone(), ..(*put(key, "two")).clone() });
            store.apply(&value);
        }
        let mut copy = Store::new(3);
        let mut start = 0;
        let mut parts = 0;
        while start < frozen.item_count() {
            let (part, end) = frozen.encode_part(start, 5_000);
            let text = str::from_utf8(&part).expect("a text");
            assert!(escaped_size_bound(text) <= 5_000);
            copy.load_part(&part).expect("well-formed");
            (start, parts) = (end, parts + 1);
        }
        assert!(parts > 5);
        assert_eq!(copy.len(), 1_000);
        assert!(all.iter().all(|key| copy.get(key) == Some("\"one\"")));
        assert!(all.iter().all(|key| store.get(key) == Some("two")));
        // The copy also remembers the last three puts, 997 to 999. So it detects 999 as a duplicate, but not 996.
        assert!(!copy.apply(&put("999", "three")) && copy.apply(&put("996", "three")));
    }

    #[test]
    fn what_is_no_item_is_refused() {
        let good = ["a0123456789abcdef", "p1:1:kv", "p2:0:kk"].concat();
        assert_eq!(Store::new(9).load_part(good.as_bytes()), Ok(()));
        for bad in [
            "x",
            "a12",
            "p",
            "p1:",
            "p1:1:k",
            "p9999999999999999999999:1:kv",
            "p1:1:ö",
            "p1:1:kvp1:1:kv",
            "p2:0:kkp1:1:kv",
            "a00000000000000ö",
        ] {
            assert!(Store::new(9).load_part(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
