//! An ordered map that can be copied in constant time: a trie over the bits of 64-bit hashes.
//!
//! Items are in the order of their hashes, and items with equal hashes are in the order of their keys. Each level of
//! branches uses some bits of the hash, beginning with the highest. The leaves have up to 128 items each. Hashes are
//! evenly distributed, so all leaves have about the same depth. A search calculates its path from the hash instead of
//! comparing keys.
//!
//! A copy shares all nodes with the original. The first change of a shared leaf copies this leaf and the branches
//! above it, and nothing else. So the time for an operation grows at most with the logarithm of the number of items.
//!
//! The caller provides the hashes. If many keys have equal hashes, the map is still correct, but slow: these keys
//! share one long leaf.

mod leaf;
#[cfg(test)]
mod tests;

use std::hint::black_box;
use std::sync::Arc;

use smallvec::SmallVec;

use leaf::Leaf;

/// An element of the trie. Each element contains its own key.
///
/// `default()` should not allocate, because leaves fill their spare capacity with default items.
pub(crate) trait Item: Clone + Default {
    fn key(&self) -> &[u8];

    /// Loads the item's reference count into the CPU cache by reading data next to it. The return value is meaningless.
    ///
    /// Cloning many items is several times faster if this is first called on all of them. The CPU can overlap the cache
    /// misses of plain reads, but not those of atomic increments.
    fn touch(&self) -> u64;

    /// Loads what a command will need of the item into the CPU cache, in steps from 0 on. Each step should follow only
    /// pointers that earlier ones have loaded. Returns a meaningless number, or `None` after the last step.
    fn touch_step(&self, step: usize) -> Option<u64> {
        (step == 0).then(|| self.touch())
    }
}

/// The number of hash bits per level, for the top [`WIDE_LEVELS`] levels. A wide fan-out keeps the trie shallow.
const WIDE_BITS: u32 = 7;
const WIDE_LEVELS: u32 = 2;
/// The number of hash bits per level in the lower levels of the trie. With a wide fan-out there, splitting a leaf would
/// create many nearly empty leaves.
const BITS: u32 = 2;
/// The maximum depth of the trie. At this depth, all 64 hash bits are used up.
const MAX_LEVELS: u32 = WIDE_LEVELS + (u64::BITS - WIDE_LEVELS * WIDE_BITS) / BITS;
/// The maximum number of items in a leaf. A larger leaf is split, unless all its items have the same hash.
const MAX_LEAF: usize = 128;
/// If a branch has this number of items or fewer, it is replaced by a leaf.
const MIN_BRANCH: usize = MAX_LEAF / 2;
/// The number of lookups that [`Trie::prefetch`] makes side by side.
const PREFETCHED_AT_ONCE: usize = 32;

/// An ordered map that can be copied in constant time. See the module's documentation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trie<T> {
    root: Node<T>,
}

/// The position of a key, or its insertion point if the key is absent. Any change to the trie invalidates a `Position`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    hash: u64,
    /// The index in the leaf, as from `binary_search`: `Ok` for an existing key, `Err` for the insertion point.
    at: Result<usize, usize>,
}

impl Position {
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Whether the key exists.
    pub(crate) fn is_occupied(&self) -> bool {
        self.at.is_ok()
    }
}

#[derive(Clone, Debug)]
enum Node<T> {
    Leaf(Leaf<T>),
    Branch(Branch<T>),
}

#[derive(Clone, Debug)]
struct Branch<T> {
    nodes: Arc<[Node<T>]>,
    /// The number of items in this subtree. Always greater than [`MIN_BRANCH`].
    len: u32,
}

/// A leaf found by a search.
#[derive(Debug)]
struct Found<'a, T> {
    leaf: &'a Leaf<T>,
    /// The number of branches above the leaf.
    level: u32,
}

impl<T: Item> Trie<T> {
    pub(crate) fn len(&self) -> usize {
        self.root.len()
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn leaf(&self, hash: u64) -> Found<'_, T> {
        let (mut node, mut level) = (&self.root, 0);
        loop {
            match node {
                Node::Leaf(leaf) => return Found { leaf, level },
                Node::Branch(branch) => node = &branch.nodes[slot(hash, level)],
            }
            level += 1;
        }
    }

    /// Prefetches the items with these hashes into the CPU cache. A lookup mostly waits for cache misses. Fetching many
    /// items together lets those waits overlap.
    pub(crate) fn prefetch(&self, mut hashes: impl Iterator<Item = u64>) {
        loop {
            let some: SmallVec<u64, PREFETCHED_AT_ONCE> = hashes.by_ref().take(PREFETCHED_AT_ONCE).collect();
            if some.len() > 1 {
                self.prefetch_together(&some);
            }
            if some.len() < PREFETCHED_AT_ONCE {
                return;
            }
        }
    }

    /// Takes each step for all hashes before the next one. The loops are short, and rarely branch on what they are waiting
    /// for, so that the processor can run ahead.
    fn prefetch_together(&self, hashes: &[u64]) {
        let leaves: SmallVec<Found<T>, PREFETCHED_AT_ONCE> = hashes.iter().map(|hash| self.leaf(*hash)).collect();
        let mut read = 0;
        for (hash, found) in hashes.iter().zip(&leaves) {
            read ^= found.leaf.touch_near(*hash, used_bits(found.level));
        }
        let items = hashes.iter().zip(&leaves).filter_map(|(hash, found)| {
            let entry = found.leaf.entries().get(found.leaf.lower_bound(*hash, used_bits(found.level)))?;
            (entry.hash == *hash).then_some(&entry.item)
        });
        let items: SmallVec<&T, PREFETCHED_AT_ONCE> = items.collect();
        for step in 0.. {
            let touched = items.iter().filter_map(|item| item.touch_step(step));
            let Some(more) = touched.reduce(|all, read| all ^ read) else { break };
            read ^= more;
        }
        black_box(read);
    }

    pub(crate) fn find(&self, hash: u64, key: &[u8]) -> Position {
        let Found { leaf, level } = self.leaf(hash);
        let at = leaf.find(hash, key, used_bits(level));
        Position { hash, at }
    }

    /// Returns the position of the first item that has this hash and meets a condition.
    pub(crate) fn find_by(&self, hash: u64, is_wanted: impl Fn(&T) -> bool) -> Option<Position> {
        let Found { leaf, level } = self.leaf(hash);
        let first = leaf.lower_bound(hash, used_bits(level));
        let alike = leaf.entries()[first..].iter().take_while(|entry| entry.hash == hash);
        let number = alike.map(|entry| &entry.item).position(is_wanted)?;
        Some(Position { hash, at: Ok(first + number) })
    }

    /// Iterates over the items that have this hash.
    pub(crate) fn with_hash(&self, hash: u64) -> impl Iterator<Item = &T> {
        let Found { leaf, level } = self.leaf(hash);
        let from = leaf.entries()[leaf.lower_bound(hash, used_bits(level))..].iter();
        let alike = from.take_while(move |entry| entry.hash == hash);
        alike.map(|entry| &entry.item)
    }

    /// Whether a new key inserted at `position` would be the last in the trie. `false` if the key already exists.
    pub(crate) fn is_last(&self, position: &Position) -> bool {
        let (mut node, mut level) = (&self.root, 0);
        while let Node::Branch(branch) = node {
            let slot = slot(position.hash, level);
            if branch.nodes[slot + 1..].iter().any(|node| node.len() > 0) {
                return false;
            }
            node = &branch.nodes[slot];
            level += 1;
        }
        position.at == Err(node.len())
    }

    /// Returns the item at `position`, or `None` if `position` is vacant.
    pub(crate) fn get(&self, position: &Position) -> Option<&T> {
        let at = position.at.ok()?;
        Some(&self.leaf(position.hash).leaf.entries()[at].item)
    }

    /// Returns the item at `position`, which must be occupied. The caller must not change the item's key.
    pub(crate) fn get_mut(&mut self, position: &Position) -> &mut T {
        let at = position.at.expect("the key exists");
        self.root.leaf_mut(position.hash).item_mut(at)
    }

    /// Inserts an item with a new key. `position` must be the result of calling `find` for that key.
    pub(crate) fn insert(&mut self, position: &Position, item: T) {
        let at = position.at.expect_err("the key must not exist yet");
        let (mut node, mut level) = (&mut self.root, 0);
        while let Node::Branch(branch) = node {
            branch.len += 1;
            node = &mut branch.nodes_mut()[slot(position.hash, level)];
            level += 1;
        }
        if let Node::Leaf(leaf) = node {
            leaf.insert(at, position.hash, item);
            if leaf.len() > MAX_LEAF {
                node.split(level);
            }
        }
    }

    /// Removes the item at a position. The key must exist.
    pub(crate) fn remove(&mut self, position: &Position) -> T {
        let at = position.at.expect("the key exists");
        self.root.remove(position.hash, at, 0)
    }

    /// Iterates over the items with this hash or a higher one, together with their hashes.
    pub(crate) fn iter_from_hash(&self, hash: u64) -> impl Iterator<Item = (u64, &T)> {
        let Found { leaf, level } = self.leaf(hash);
        self.iter_from_leaf(hash, leaf.lower_bound(hash, used_bits(level)))
    }

    /// Iterates over the items with their hashes, beginning with the item at the index `start`.
    pub(crate) fn iter_from_index(&self, mut start: usize) -> impl Iterator<Item = (u64, &T)> {
        let (mut node, mut level, mut hash) = (&self.root, 0, 0);
        while let Node::Branch(branch) = node {
            let mut slot = 0;
            while slot < branch.nodes.len() - 1 && branch.nodes[slot].len() <= start {
                start -= branch.nodes[slot].len();
                slot += 1;
            }
            node = &branch.nodes[slot];
            hash |= (slot as u64) << (u64::BITS - used_bits(level + 1));
            level += 1;
        }
        self.iter_from_leaf(hash, start)
    }

    /// Iterates over `(hash, item)` pairs, from the leaf for `hash` to the end of the trie. Skips the first `skipped`
    /// items.
    fn iter_from_leaf(&self, hash: u64, skipped: usize) -> impl Iterator<Item = (u64, &T)> {
        let mut next = Some(hash);
        let leaves = std::iter::from_fn(move || {
            let hash = next?;
            let Found { leaf, level } = self.leaf(hash);
            // A leaf covers all hashes with a certain prefix. Fill the remaining bits with ones to get the end of that
            // range. The next leaf starts right after it.
            let last = hash | u64::MAX.checked_shr(used_bits(level)).unwrap_or(0);
            next = last.checked_add(1);
            Some(leaf.entries())
        });
        let entries = leaves.flatten().skip(skipped);
        entries.map(|entry| (entry.hash, &entry.item))
    }

    /// Frees up to `leaves` leaves, and returns whether anything is left. Call it repeatedly to drop a huge trie
    /// without a long pause. After the first call, the trie must not be used for anything else.
    pub(crate) fn free_some(&mut self, leaves: usize) -> bool {
        (0..leaves).all(|_| self.free_leaf(|_| {}))
    }

    /// Like [`free_some`](Self::free_some) for one leaf, whose items are first passed to `note`.
    pub(crate) fn free_leaf(&mut self, note: impl FnMut(&T)) -> bool {
        self.root.free_leaf(note)
    }
}

impl<T: Item> Node<T> {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.len(),
            Node::Branch(branch) => branch.len as usize,
        }
    }

    /// Prefetches the node's reference count into the processor's cache, before the node is cloned or dropped.
    fn touch(&self) -> u64 {
        match self {
            Node::Leaf(leaf) => leaf.touch(),
            Node::Branch(branch) => branch.nodes[0].len() as u64,
        }
    }

    /// Returns mutable access to the leaf for a hash. Copies the branches above the leaf if another trie shares them.
    /// The leaf's entries are copied only when they are changed.
    fn leaf_mut(&mut self, hash: u64) -> &mut Leaf<T> {
        let (mut node, mut level) = (self, 0);
        loop {
            match node {
                Node::Leaf(leaf) => return leaf,
                Node::Branch(branch) => node = &mut branch.nodes_mut()[slot(hash, level)],
            }
            level += 1;
        }
    }

    /// Turns an overfull leaf into a branch. Does nothing if all its items have the same hash.
    fn split(&mut self, level: u32) {
        let Node::Leaf(leaf) = self else { return };
        let hashes = leaf.entries().iter().map(|entry| entry.hash);
        let is_one_hash = hashes.clone().min() == hashes.max();
        if level == MAX_LEVELS || is_one_hash {
            return;
        }
        let len = leaf.len();
        let mut entries = leaf.take().into_iter().peekable();
        let width = 1 << (used_bits(level + 1) - used_bits(level));
        let nodes = (0..width).map(|number| {
            let is_here = |entry: &leaf::Entry<T>| slot(entry.hash, level) == number;
            let leaf = std::iter::from_fn(|| entries.next_if(is_here)).collect();
            let mut node = Node::Leaf(leaf);
            if node.len() > MAX_LEAF {
                node.split(level + 1);
            }
            node
        });
        *self = Node::Branch(Branch { nodes: nodes.collect(), len: len as u32 });
    }

    fn remove(&mut self, hash: u64, at: usize, level: u32) -> T {
        let branch = match self {
            Node::Leaf(leaf) => return leaf.remove(at),
            Node::Branch(branch) => branch,
        };
        let nodes = branch.nodes_mut();
        let item = nodes[slot(hash, level)].remove(hash, at, level + 1);
        branch.len -= 1;
        if branch.len as usize <= MIN_BRANCH {
            // Merge the children into one leaf. They are all leaves: a child branch would have more than `MIN_BRANCH`
            // items, which is more than this whole branch has.
            let leaves = branch.nodes_mut().iter_mut().flat_map(|node| match node {
                Node::Leaf(leaf) => leaf.take(),
                Node::Branch(_) => unreachable!("a branch has more items"),
            });
            *self = Node::Leaf(leaves.collect());
        }
        item
    }

    /// Frees the rightmost leaf of this subtree, and returns whether anything is left to free. A branch that another
    /// trie shares is dropped as a whole, because that only decrements a reference count.
    fn free_leaf(&mut self, note: impl FnMut(&T)) -> bool {
        match self {
            Node::Leaf(leaf) => {
                leaf.touch_items();
                leaf.entries().iter().map(|entry| &entry.item).for_each(note);
            }
            Node::Branch(branch) => {
                if let Some(nodes) = Arc::get_mut(&mut branch.nodes)
                    && let Some(last) = nodes.iter_mut().rfind(|node| node.len() > 0)
                {
                    last.free_leaf(note);
                    return true;
                }
            }
        }
        *self = Node::default();
        false
    }
}

impl<T> Default for Node<T> {
    fn default() -> Node<T> {
        Node::Leaf(Leaf::default())
    }
}

impl<T: Item> Branch<T> {
    /// Returns mutable access to the child nodes. Copies them first if another trie shares them.
    fn nodes_mut(&mut self) -> &mut [Node<T>] {
        if Arc::strong_count(&self.nodes) > 1 {
            let read = self.nodes.iter().map(Node::touch);
            black_box(read.fold(0, |all, read| all ^ read));
        }
        Arc::make_mut(&mut self.nodes)
    }
}

/// The number of hash bits consumed on the way from the root to depth `level`.
fn used_bits(level: u32) -> u32 {
    let wide = level.min(WIDE_LEVELS);
    wide * WIDE_BITS + (level - wide) * BITS
}

/// The index of the child that a hash belongs to, in a branch at this level.
fn slot(hash: u64, level: u32) -> usize {
    let (start, end) = (used_bits(level), used_bits(level + 1));
    (hash << start >> (u64::BITS - (end - start))) as usize
}
