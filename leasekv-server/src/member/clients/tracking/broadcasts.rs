//! The tracking clients in `BCAST` mode. They get an invalidation for every changed key that has one of their prefixes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::member::clients::replies::{Invalidation, Invalidations, Key};
use crate::member::clients::request::ConnectionId;

#[derive(Debug, Default)]
pub(super) struct Broadcasts {
    /// The clients of each prefix.
    clients: BTreeMap<Key, BTreeSet<ConnectionId>>,
    /// The number of prefixes of each length. A changed key needs one lookup for each length, instead of one comparison
    /// for each prefix.
    lengths: BTreeMap<usize, usize>,
    /// By prefix, the keys that the current log entry has changed. If only one client has changed a key, and that
    /// client uses `NOLOOP`, it is stored with the key, because it must get no invalidation for the key.
    changed: BTreeMap<Key, BTreeMap<Key, Option<ConnectionId>>>,
}

impl Broadcasts {
    /// The number of different prefixes.
    pub(super) fn len(&self) -> usize {
        self.clients.len()
    }

    pub(super) fn join(&mut self, prefix: &Key, client: ConnectionId) {
        let clients = self.clients.entry(Key::clone(prefix)).or_default();
        *self.lengths.entry(prefix.len()).or_default() += usize::from(clients.is_empty());
        clients.insert(client);
    }

    pub(super) fn leave(&mut self, prefix: &Key, client: ConnectionId) {
        if self.clients.get_mut(prefix).is_some_and(|clients| clients.remove(&client) && clients.is_empty()) {
            self.clients.remove(prefix);
            let count = self.lengths.get_mut(&prefix.len()).expect("every prefix is counted");
            *count = count.strict_sub(1);
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
            debug_assert_eq!(self.lengths.values().sum::<usize>(), self.len(), "every prefix is counted once");
        }
    }

    /// Records that `key` has changed. `skipped` is the writer, if it uses `NOLOOP` and so wants no invalidation.
    pub(super) fn note_change(&mut self, key: &[u8], skipped: Option<ConnectionId>) {
        let mut shared_key = None;
        for (length, _) in self.lengths.range(..=key.len()) {
            if let Some((prefix, _)) = self.clients.get_key_value(&key[..*length]) {
                let key = Key::clone(shared_key.get_or_insert_with(|| Key::from(key)));
                let sole_writer = self.changed.entry(Key::clone(prefix)).or_default().entry(key).or_insert(skipped);
                // If different clients have changed the key, nobody is skipped.
                sole_writer.take_if(|earlier| Some(*earlier) != skipped);
            }
        }
    }

    /// For each prefix with changed keys, adds one invalidation for each of its clients to `to`.
    pub(super) fn take_invalidations(&mut self, to: &mut Vec<Invalidations>) {
        for (prefix, keys) in std::mem::take(&mut self.changed) {
            let (all, skipped): (Arc<[Key]>, BTreeSet<_>) =
                (keys.keys().cloned().collect(), keys.values().flatten().collect());
            for client in self.clients.get(&prefix).into_iter().flatten() {
                let of_others =
                    keys.iter().filter(|(_, writer)| **writer != Some(*client)).map(|(key, _)| Key::clone(key));
                let keys = if skipped.contains(client) { of_others.collect() } else { Arc::clone(&all) };
                if !keys.is_empty() {
                    to.push(([*client].into(), Invalidation::Keys(keys)));
                }
            }
        }
    }
}
