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
const FAN_OUT: usize = 128;
/// The size of a chunk or group after a split or a bulk load. It leaves room to grow.
const HALF: usize = FAN_OUT / 2;

/// The number of chunks that one call of `free_some` frees. It is small to avoid long pauses.
const CHUNKS_FREED_PER_STEP: usize = 4;

/// The approximate memory overhead of one stored key-value pair, in bytes.
const PAIR_OVERHEAD: usize = 160;

/// A put, or a list of puts, with the key hash by which it is sorted in the map. A list has the hash of its first key.
#[derive(Clone, Debug)]
struct Keyed<T> {
    hash: u64,
    inner: T,
}

/// A non-empty list of puts, sorted by key hash and then by key.
type Chunk = Vec<Keyed<Arc<Put>>>;

/// A map from each key to its latest put.
#[derive(Clone, Debug, Default)]
pub(super) struct ChunkMap {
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

impl ChunkMap {
    pub(super) fn get(&self, key: &str) -> Option<&Arc<Put>> {
        self.find(hash_of(key), key)
    }

    fn find(&self, hash: u64, key: &str) -> Option<&Arc<Put>> {
        let group = &self.groups.get(self.group_of(hash, key))?.inner;
        let chunk = &group.chunks[group.chunk_of(hash, key)].inner;
        let position = find(chunk, hash, key).ok()?;
        Some(&chunk[position].inner)
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The approximate memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Iterates over the stored puts in order of key hash, skipping the first `start` of them.
    pub(super) fn iter_from(&self, mut start: usize) -> impl Iterator<Item = &Arc<Put>> {
        let mut is_before = |len: usize| {
            let is_before = len <= start;
            start -= if is_before { len } else { 0 };
            is_before
        };
        let before = self.groups.iter().take_while(|group| is_before(group.inner.len));
        let mut groups = self.groups[before.count()..].iter();
        let first = groups.next().map_or(&[][..], |group| &group.inner.chunks[..]);
        let before = first.iter().take_while(|chunk| is_before(chunk.inner.len()));
        let chunks = first[before.count()..].iter();
        let chunks = chunks.chain(groups.flat_map(|group| &group.inner.chunks));
        let puts = chunks.flat_map(|chunk| chunk.inner.iter()).skip(start);
        puts.map(|put| &put.inner)
    }

    /// The position of the group that contains a key, or would contain it.
    fn group_of(&self, hash: u64, key: &str) -> usize {
        covering_node(&self.groups, hash, key, |group| &group.chunks[0].inner[0].inner)
    }

    /// Inserts a put, replacing the previous put to the same key.
    pub(super) fn insert(&mut self, put: &Arc<Put>) {
        self.insert_hashed(hash_of(&put.key), put);
    }

    fn insert_hashed(&mut self, hash: u64, put: &Arc<Put>) {
        self.bytes += bytes(put);
        let at = self.group_of(hash, &put.key);
        let Some(group) = self.groups.get_mut(at) else {
            return self.push(hash, Arc::clone(put));
        };
        group.hash = group.hash.min(hash);
        let group = Arc::make_mut(&mut group.inner);
        match group.insert(hash, put) {
            Some(before) => self.bytes -= bytes(&before),
            None => {
                self.len += 1;
                if let Some(Keyed { hash, inner: chunks }) = split(&mut group.chunks) {
                    let len = chunks.iter().map(|chunk| chunk.inner.len()).sum();
                    group.len -= len;
                    let inner = Arc::new(Group { chunks, len });
                    self.groups.insert(at + 1, Keyed { hash, inner });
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
        let last = self.groups.last().and_then(|group| group.inner.chunks.last());
        if let Some(before) = last.and_then(|chunk| chunk.inner.last())
            && (before.hash, &before.inner.key) >= (hash, &put.key)
        {
            return Err(format!("key {:?} is out of order after {:?}", put.key, before.inner.key));
        }
        self.bytes += bytes(&put);
        self.push(hash, put);
        Ok(())
    }

    fn push(&mut self, hash: u64, put: Arc<Put>) {
        self.len += 1;
        match self.groups.last_mut() {
            Some(group) if group.inner.len < HALF * HALF => {
                Arc::make_mut(&mut group.inner).push(hash, put);
            }
            _ => {
                let mut group = Group::default();
                group.push(hash, put);
                let inner = Arc::new(group);
                self.groups.push(Keyed { hash, inner });
            }
        }
    }

    /// Frees a small part of the map, and returns whether more is left. Dropping a large map at once would stall the
    /// replica. After the first call, the map must not be read or written.
    pub(super) fn free_some(&mut self) -> bool {
        match self.groups.last_mut().map(|group| Arc::get_mut(&mut group.inner)) {
            Some(Some(group)) if group.chunks.len() > CHUNKS_FREED_PER_STEP => {
                let left = group.chunks.len() - CHUNKS_FREED_PER_STEP;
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
        covering_node(&self.chunks, hash, key, |chunk| &chunk[0].inner)
    }

    /// Inserts a put, and returns the previous put to the same key.
    fn insert(&mut self, hash: u64, put: &Arc<Put>) -> Option<Arc<Put>> {
        let at = self.chunk_of(hash, &put.key);
        let chunk = &mut self.chunks[at];
        chunk.hash = chunk.hash.min(hash);
        let chunk = Arc::make_mut(&mut chunk.inner);
        match find(chunk, hash, &put.key) {
            Ok(position) => Some(std::mem::replace(&mut chunk[position].inner, Arc::clone(put))),
            Err(position) => {
                let inner = Arc::clone(put);
                chunk.insert(position, Keyed { hash, inner });
                self.len += 1;
                if let Some(Keyed { hash, inner }) = split(chunk) {
                    let inner = Arc::new(inner);
                    self.chunks.insert(at + 1, Keyed { hash, inner });
                }
                None
            }
        }
    }

    /// Appends a put after all others.
    fn push(&mut self, hash: u64, put: Arc<Put>) {
        self.len += 1;
        let put = Keyed { hash, inner: put };
        match self.chunks.last_mut() {
            Some(chunk) if chunk.inner.len() < HALF => Arc::make_mut(&mut chunk.inner).push(put),
            _ => {
                let inner = Arc::new(vec![put]);
                self.chunks.push(Keyed { hash, inner });
            }
        }
    }
}

/// The position of the tree node in `all` whose range covers `key`. Returns 0 if the key sorts before every node.
fn covering_node<T>(all: &[Keyed<T>], hash: u64, key: &str, first: impl Fn(&T) -> &Put) -> usize {
    let is_before = |one: &Keyed<T>| one.hash < hash || one.hash == hash && *first(&one.inner).key <= *key;
    all.partition_point(is_before).saturating_sub(1)
}

/// Searches a chunk for a key. Returns `Ok` with its position, or `Err` with the position at which to insert it.
fn find(chunk: &Chunk, hash: u64, key: &str) -> Result<usize, usize> {
    chunk.binary_search_by(|put| put.hash.cmp(&hash).then_with(|| (*put.inner.key).cmp(key)))
}

/// If there are more than [`FAN_OUT`] elements, removes and returns the upper half; otherwise returns `None`.
fn split<T>(items: &mut Vec<Keyed<T>>) -> Option<Keyed<Vec<Keyed<T>>>> {
    (items.len() > FAN_OUT).then(|| {
        let inner = items.split_off(HALF);
        let hash = inner[0].hash;
        Keyed { hash, inner }
    })
}

fn hash_of(key: &str) -> u64 {
    hash(0, key)
}

fn bytes(put: &Put) -> usize {
    PAIR_OVERHEAD + put.key.len() + put.value.len()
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
        let orders: [fn(usize) -> usize; 3] =
            [|step| step * 7_919 % KEYS, |step| step % KEYS, |step| KEYS - 1 - step % KEYS];
        for (order, hash) in orders.into_iter().zip([hash_of, poor_hash, hash_of]) {
            let (mut chunks, mut plain) = (ChunkMap::default(), BTreeMap::new());
            let mut copies = Vec::new();
            for step in 0..3 * KEYS / 2 {
                let put = new(order(step), step);
                chunks.insert_hashed(hash(&put.key), &put);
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
                    let puts = chunks.iter_from(start).map(|put| (&put.key, &put.value));
                    let plain = plain[start..].iter();
                    assert!(puts.eq(plain.map(|((_, key), value)| (key, value))));
                }
                for ((hash, key), value) in plain.iter().step_by(97) {
                    let found = chunks.find(*hash, key);
                    assert_eq!(found.map(|put| &put.value), Some(value));
                }
                let bytes = plain.iter().map(|((_, key), value)| PAIR_OVERHEAD + key.len() + value.len());
                assert_eq!(chunks.bytes(), bytes.sum::<usize>());
                while chunks.free_some() {}
            }
        }
    }
}
