//! A map from each key to its latest put. It is a two-level tree: groups contain chunks, and chunks contain puts.
//!
//! With a million keys, cache misses dominate the lookup time. So the puts are sorted by key hash, and each hash is
//! stored next to its pointer. A search compares the hashes, and reads only the key that matches.
//!
//! Cloning the map is cheap, because groups and chunks are copy-on-write. A write copies one small chunk and its group.

use std::sync::Arc;

use super::command::Put;
use super::hash::hash;

/// The tree's fan-out: the maximum number of keys in a chunk (leaf), and of chunks in a group (inner node). At this
/// size, copy-on-write takes a few microseconds per chunk, and a million keys need only a few hundred groups.
const MOST: usize = 128;
/// The size of a chunk or group after a split or a bulk load. It leaves room to grow.
const HALF: usize = MOST / 2;

/// The number of chunks that one call of `dismantle` frees. It is small to avoid long pauses.
const DISMANTLED_AT_ONCE: usize = 4;

/// The approximate memory overhead of one stored key-value pair, in bytes.
const FRAME: usize = 160;

/// A put, or a list of puts, with the key hash by which it is sorted in the map. A list has the hash of its first key.
#[derive(Clone, Debug)]
struct Keyed<T> {
    hash: u64,
    it: T,
}

/// A non-empty list of puts, sorted by key hash and then by key.
type Chunk = Vec<Keyed<Arc<Put>>>;

/// A map from each key to its latest put.
#[derive(Clone, Debug, Default)]
pub(super) struct Chunks {
    /// The top level of the tree, sorted by key hash.
    groups: Vec<Keyed<Arc<Group>>>,
    len: usize,
    bytes: usize,
}

/// A non-empty list of chunks, sorted by key hash.
#[derive(Clone, Debug, Default)]
struct Group {
    chunks: Vec<Keyed<Arc<Chunk>>>,
    /// The number of puts in these chunks.
    len: usize,
}

impl Chunks {
    pub(super) fn get(&self, key: &str) -> Option<&Arc<Put>> {
        self.find(hash_of(key), key)
    }

    fn find(&self, hash: u64, key: &str) -> Option<&Arc<Put>> {
        let group = &self.groups.get(self.group_of(hash, key))?.it;
        let chunk = &group.chunks[group.chunk_of(hash, key)].it;
        let place = find(chunk, hash, key).ok()?;
        Some(&chunk[place].it)
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The approximate memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Iterates over the stored puts in order of key hash, skipping the first `start` of them.
    pub(super) fn from(&self, mut start: usize) -> impl Iterator<Item = &Arc<Put>> {
        let mut is_before = |len: usize| {
            let is_before = len <= start;
            start -= if is_before { len } else { 0 };
            is_before
        };
        let before = self
            .groups
            .iter()
            .take_while(|group| is_before(group.it.len));
        let mut groups = self.groups[before.count()..].iter();
        let first = groups.next().map_or(&[][..], |group| &group.it.chunks[..]);
        let before = first.iter().take_while(|chunk| is_before(chunk.it.len()));
        let chunks = first[before.count()..].iter();
        let chunks = chunks.chain(groups.flat_map(|group| &group.it.chunks));
        let puts = chunks.flat_map(|chunk| chunk.it.iter()).skip(start);
        puts.map(|put| &put.it)
    }

    /// The position of the group that contains a key, or would contain it.
    fn group_of(&self, hash: u64, key: &str) -> usize {
        last_from(&self.groups, hash, key, |group| &group.chunks[0].it[0].it)
    }

    /// Inserts a put, replacing the previous put to the same key.
    pub(super) fn replace(&mut self, put: &Arc<Put>) {
        self.put(hash_of(&put.key), put);
    }

    fn put(&mut self, hash: u64, put: &Arc<Put>) {
        self.bytes += bytes(put);
        let at = self.group_of(hash, &put.key);
        let Some(group) = self.groups.get_mut(at) else {
            return self.push(hash, Arc::clone(put));
        };
        group.hash = group.hash.min(hash);
        let group = Arc::make_mut(&mut group.it);
        match group.replace(hash, put) {
            Some(before) => self.bytes -= bytes(&before),
            None => {
                self.len += 1;
                if let Some(Keyed { hash, it: chunks }) = split(&mut group.chunks) {
                    let len = chunks.iter().map(|chunk| chunk.it.len()).sum();
                    group.len -= len;
                    let it = Arc::new(Group { chunks, len });
                    self.groups.insert(at + 1, Keyed { hash, it });
                }
            }
        }
    }

    /// Adds a key-value pair while loading a snapshot. The pairs must arrive in the map's order: by key hash, then by
    /// key.
    ///
    /// # Errors
    ///
    /// A description of the problem if the key is out of order.
    pub(super) fn push_last(&mut self, put: Arc<Put>) -> Result<(), String> {
        let hash = hash_of(&put.key);
        let last = self.groups.last().and_then(|group| group.it.chunks.last());
        if let Some(before) = last.and_then(|chunk| chunk.it.last())
            && (before.hash, &before.it.key) >= (hash, &put.key)
        {
            return Err(format!("key {:?} behind {:?}", put.key, before.it.key));
        }
        self.bytes += bytes(&put);
        self.push(hash, put);
        Ok(())
    }

    fn push(&mut self, hash: u64, put: Arc<Put>) {
        self.len += 1;
        match self.groups.last_mut() {
            Some(group) if group.it.len < HALF * HALF => {
                Arc::make_mut(&mut group.it).push(hash, put);
            }
            _ => {
                let mut group = Group::default();
                group.push(hash, put);
                let it = Arc::new(group);
                self.groups.push(Keyed { hash, it });
            }
        }
    }

    /// Frees a small part of the map, and returns whether more is left. Dropping a large map at once would stall the
    /// replica. After the first call, the map must not be read or written.
    pub(super) fn dismantle(&mut self) -> bool {
        match self
            .groups
            .last_mut()
            .map(|group| Arc::get_mut(&mut group.it))
        {
            Some(Some(group)) if group.chunks.len() > DISMANTLED_AT_ONCE => {
                let left = group.chunks.len() - DISMANTLED_AT_ONCE;
                group.chunks.truncate(left);
            }
            // Dropping this whole subtree causes no long pause: either little of it is left, or a clone of the map
            // keeps it alive.
            _ => {
                self.groups.pop();
            }
        }
        !self.groups.is_empty()
    }
}

impl Group {
    /// The position of the chunk that contains a key, or would contain it.
    fn chunk_of(&self, hash: u64, key: &str) -> usize {
        last_from(&self.chunks, hash, key, |chunk| &chunk[0].it)
    }

    /// Inserts a put, and returns the previous put to the same key.
    fn replace(&mut self, hash: u64, put: &Arc<Put>) -> Option<Arc<Put>> {
        let at = self.chunk_of(hash, &put.key);
        let chunk = &mut self.chunks[at];
        chunk.hash = chunk.hash.min(hash);
        let chunk = Arc::make_mut(&mut chunk.it);
        match find(chunk, hash, &put.key) {
            Ok(place) => Some(std::mem::replace(&mut chunk[place].it, Arc::clone(put))),
            Err(place) => {
                let it = Arc::clone(put);
                chunk.insert(place, Keyed { hash, it });
                self.len += 1;
                if let Some(Keyed { hash, it }) = split(chunk) {
                    let it = Arc::new(it);
                    self.chunks.insert(at + 1, Keyed { hash, it });
                }
                None
            }
        }
    }

    /// Appends a put after all others.
    fn push(&mut self, hash: u64, put: Arc<Put>) {
        self.len += 1;
        let put = Keyed { hash, it: put };
        match self.chunks.last_mut() {
            Some(chunk) if chunk.it.len() < HALF => Arc::make_mut(&mut chunk.it).push(put),
            _ => {
                let it = Arc::new(vec![put]);
                self.chunks.push(Keyed { hash, it });
            }
        }
    }
}

/// The position of the tree node in `all` whose range covers `key`. Returns 0 if the key sorts before every node.
fn last_from<T>(all: &[Keyed<T>], hash: u64, key: &str, first: impl Fn(&T) -> &Put) -> usize {
    let is_before =
        |one: &Keyed<T>| one.hash < hash || one.hash == hash && *first(&one.it).key <= *key;
    all.partition_point(is_before).saturating_sub(1)
}

/// Searches a chunk for a key. Returns `Ok` with its position, or `Err` with the position at which to insert it.
fn find(chunk: &Chunk, hash: u64, key: &str) -> Result<usize, usize> {
    chunk.binary_search_by(|put| put.hash.cmp(&hash).then_with(|| (*put.it.key).cmp(key)))
}

/// If there are more than [`MOST`] elements, removes and returns the upper half; otherwise returns `None`.
fn split<T>(items: &mut Vec<Keyed<T>>) -> Option<Keyed<Vec<Keyed<T>>>> {
    (items.len() > MOST).then(|| {
        let it = items.split_off(HALF);
        let hash = it[0].hash;
        Keyed { hash, it }
    })
}

fn hash_of(key: &str) -> u64 {
    hash(0, key)
}

fn bytes(put: &Put) -> usize {
    FRAME + put.key.len() + put.value.len()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::id::Id;

    fn new(key: usize, value: usize) -> Arc<Put> {
        Arc::new(Put {
            key: format!("{key:06}"),
            value: value.to_string(),
            client: Id(0x15),
            mid: String::new(),
            answerer: Id(0),
        })
    }

    /// A hash with so many collisions that keys with the same hash fill several chunks.
    fn poor_hash(key: &str) -> u64 {
        hash_of(key) % 97
    }

    /// Inserts keys in mixed, ascending and descending order. Clones of the map must not see later inserts.
    #[test]
    fn it_holds_what_a_plain_map_holds_and_so_do_its_copies() {
        const KEYS: usize = 40_000;
        let orders: [fn(usize) -> usize; 3] = [
            |step| step * 7_919 % KEYS,
            |step| step % KEYS,
            |step| KEYS - 1 - step % KEYS,
        ];
        for (order, hash) in orders.into_iter().zip([hash_of, poor_hash, hash_of]) {
            let (mut chunks, mut plain) = (Chunks::default(), BTreeMap::new());
            let mut copies = Vec::new();
            for step in 0..3 * KEYS / 2 {
                let put = new(order(step), step);
                chunks.put(hash(&put.key), &put);
                plain.insert((hash(&put.key), put.key.clone()), put.value.clone());
                if step % (KEYS / 3) == 100 {
                    copies.push((chunks.clone(), plain.clone()));
                }
            }
            assert!(chunks.groups.len() > 3);
            copies.push((chunks, plain));
            for (mut chunks, plain) in copies {
                assert_eq!(chunks.len(), plain.len());
                let plain: Vec<_> = plain.into_iter().collect();
                let len = plain.len();
                for start in [0, 1, len / 3, len / 2, len - 1, len] {
                    let puts = chunks.from(start).map(|put| (&put.key, &put.value));
                    let plain = plain[start..].iter();
                    assert!(puts.eq(plain.map(|((_, key), value)| (key, value))));
                }
                for ((hash, key), value) in plain.iter().step_by(97) {
                    let found = chunks.find(*hash, key);
                    assert_eq!(found.map(|put| &put.value), Some(value));
                }
                let bytes = plain
                    .iter()
                    .map(|((_, key), value)| FRAME + key.len() + value.len());
                assert_eq!(chunks.bytes(), bytes.sum::<usize>());
                while chunks.dismantle() {}
            }
        }
    }
}
