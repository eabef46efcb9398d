//! A B-tree that can be copied in constant time. Each node stores the size of its subtree, so elements are found by
//! their position. How a leaf holds its elements is left to [`Leaf`].

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;
use std::mem::{replace, take};
use std::ops::Range;
use std::sync::Arc;

use super::garbage::{self, Waste};

/// The [fill](Leaf::fill) of a full node.
pub(crate) const FULL: usize = 1024;
/// The maximum number of children in a branch.
pub(super) const MAX_WIDTH: usize = 32;
/// A vector grows by room for this many elements. Doubling would leave a third of most nodes unused.
const GROWTH: usize = 4;

/// The elements at the bottom of a tree. In a tree, a leaf is never empty.
pub(crate) trait Leaf: Clone + Default + Send + Sync + 'static {
    /// What branches keep of a leaf's first element, so that a search need not visit the leaf.
    type Key: Clone + Send + Sync;
    /// A second order of the elements, for [`Tree::by_rank`]. `()` if there is none, which costs nothing.
    type Rank: Copy + Default + Ord + Send + Sync;

    /// The typical memory overhead per element, in bytes.
    const OVERHEAD_BYTES: usize;

    fn len(&self) -> usize;
    /// The total size of the elements' payloads.
    fn bytes(&self) -> usize;
    fn first(&self) -> Self::Key;
    /// Above [`FULL`], the leaf is split.
    fn fill(&self) -> usize;
    fn remove(&mut self, range: Range<usize>);
    fn split_off(&mut self, at: usize) -> Self;
    fn append(&mut self, more: &Self);
    /// Loads what a search reads first into the CPU cache. Returns a meaningless number.
    fn touch(&self) -> usize;

    fn ranks(&self) -> impl Iterator<Item = Self::Rank> {
        std::iter::empty()
    }

    /// Moves the elements to new allocations.
    fn relocate(&mut self) {
        *self = self.clone();
    }
}

#[derive(Clone, Default)]
pub(crate) struct Tree<L: Leaf>(Option<Subtree<L>>);

/// A node with its cached size, first key and lowest rank. It is never empty.
#[derive(Clone)]
pub(crate) struct Subtree<L: Leaf> {
    node: Arc<Node<L>>,
    len: usize,
    bytes: usize,
    pub(crate) first: L::Key,
    lowest: L::Rank,
}

#[derive(Clone)]
enum Node<L: Leaf> {
    Leaf(L),
    Branch(Vec<Subtree<L>>),
}

/// The children of a dropped branch. Freeing them frees at most 32 leaves, because a child that is itself a branch only
/// discards its own children.
impl<L: Leaf> Waste for Vec<Subtree<L>> {
    fn bytes(&self) -> usize {
        self.iter().map(|tree| tree.bytes + tree.len * L::OVERHEAD_BYTES).sum()
    }
}

impl<L: Leaf> Drop for Node<L> {
    fn drop(&mut self) {
        if let Node::Branch(children) = self {
            children.retain(|child| Arc::strong_count(&child.node) == 1);
            garbage::discard(take(children));
        }
    }
}

impl<L: Leaf> fmt::Debug for Tree<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tree({} elements)", self.len())
    }
}

impl<L: Leaf> Tree<L> {
    pub(crate) fn from_leaf(leaf: L) -> Tree<L> {
        Tree((leaf.len() > 0).then(|| Subtree::of(Node::Leaf(leaf))))
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |root| root.len)
    }

    /// The total size of the elements' payloads.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |root| root.bytes)
    }

    /// The leaf, if there is exactly one.
    #[inline]
    pub(crate) fn only_leaf(&self) -> Option<&L> {
        match &*self.0.as_ref()?.node {
            Node::Leaf(leaf) => Some(leaf),
            Node::Branch(_) => None,
        }
    }

    /// Loads the root node into the CPU cache in step 0, and the beginning of its contents in step 1. Returns a
    /// meaningless number, or `None` after the last step.
    pub(crate) fn touch_step(&self, step: usize) -> Option<u64> {
        let root = &self.0.as_ref()?.node;
        let read = match (step, &**root) {
            (0, node) => Arc::strong_count(root) ^ usize::from(matches!(node, Node::Leaf(_))),
            (1, Node::Leaf(leaf)) => leaf.touch(),
            (1, Node::Branch(children)) => children[0].len,
            _ => return None,
        };
        Some(read as u64)
    }

    /// The leaf that contains position `at`, and the position of that leaf's first element. `None` beyond the end.
    pub(crate) fn leaf_at(&self, at: usize) -> Option<(&L, usize)> {
        let (mut tree, mut offset) = (self.0.as_ref().filter(|root| at < root.len)?, at);
        loop {
            match &*tree.node {
                Node::Leaf(leaf) => return Some((leaf, at - offset)),
                Node::Branch(children) => tree = &children[locate(children, tree.len, &mut offset)],
            }
        }
    }

    /// Searches a sorted tree. Returns the last leaf that begins before what is sought, or else the first leaf, with the
    /// position of its first element.
    #[inline]
    pub(crate) fn leaf_by(&self, begins_before: impl Fn(&Subtree<L>) -> bool) -> Option<(&L, usize)> {
        self.descend(|children, _| children[1..].partition_point(&begins_before))
    }

    /// Like [`leaf_by`](Self::leaf_by), for a slower search that also sees the position of each key.
    pub(super) fn leaf_by_position(&self, is_before: impl Fn(usize, &L::Key) -> bool) -> Option<(&L, usize)> {
        self.descend(|children, mut start| {
            let (mut low, mut high) = (0, children.len());
            while high - low > 1 {
                let middle = low.midpoint(high);
                let at = start + children[low..middle].iter().map(|child| child.len).sum::<usize>();
                match is_before(at, &children[middle].first) {
                    true => (low, start) = (middle, at),
                    false => high = middle,
                }
            }
            low
        })
    }

    /// Lists the positions in `range` by the ranks of their elements, up to `highest`, and then by position. It opens only
    /// the subtrees that have one of the listed elements, or an end of the range.
    pub(super) fn by_rank(&self, range: Range<usize>, highest: L::Rank) -> impl Iterator<Item = usize> {
        // The heap has elements, and the subtrees that are not opened yet. Those have an index in `nodes`.
        let root = self.0.iter().filter(|root| !range.is_empty() && root.lowest <= highest);
        let mut nodes = Vec::from_iter(root.map(|root| &*root.node));
        let mut heap = BinaryHeap::from_iter(nodes.first().map(|_| Reverse((L::Rank::default(), 0, Some(0)))));
        std::iter::from_fn(move || {
            loop {
                let Reverse((_, mut at, node)) = heap.pop()?;
                match node.map(|index: usize| nodes[index]) {
                    None => return Some(at),
                    Some(Node::Leaf(leaf)) => {
                        let within = leaf.ranks().zip(at..).filter(|(rank, at)| range.contains(at) && *rank <= highest);
                        heap.extend(within.map(|(rank, at)| Reverse((rank, at, None))));
                    }
                    Some(Node::Branch(children)) => {
                        heap.reserve(children.len());
                        nodes.reserve(children.len());
                        for child in children {
                            if at < range.end && range.start < at + child.len && child.lowest <= highest {
                                heap.push(Reverse((child.lowest, at, Some(nodes.len()))));
                                nodes.push(&child.node);
                            }
                            at += child.len;
                        }
                    }
                }
            }
        })
    }

    /// `choose` gets the children of a branch and the position of its first element, and returns a child's index.
    #[inline]
    fn descend(&self, choose: impl Fn(&[Subtree<L>], usize) -> usize) -> Option<(&L, usize)> {
        let (mut tree, mut start) = (self.0.as_ref()?, 0);
        loop {
            match &*tree.node {
                Node::Leaf(leaf) => return Some((leaf, start)),
                Node::Branch(children) => {
                    let number = choose(children, start);
                    start += children[..number].iter().map(|child| child.len).sum::<usize>();
                    tree = &children[number];
                }
            }
        }
    }

    /// Lets `insert` add one element at position `at`. It gets a leaf, and the offset in that leaf.
    pub(crate) fn insert(&mut self, at: usize, insert: impl FnOnce(&mut L, usize)) {
        assert!(at <= self.len());
        self.change(at, at == 0 || at == self.len(), insert);
    }

    /// Lets `replace` change the element at position `at`. It gets a leaf, and the offset in that leaf.
    pub(crate) fn replace(&mut self, at: usize, replace: impl FnOnce(&mut L, usize)) {
        assert!(at < self.len());
        self.change(at, false, replace);
        self.lower_root();
    }

    fn change(&mut self, at: usize, adds_at_end: bool, change: impl FnOnce(&mut L, usize)) {
        let Some(root) = &mut self.0 else {
            return self.0 = Some(Subtree::new_leaf(change));
        };
        if let Some(right) = root.change(at, adds_at_end, change) {
            *root = Subtree::of(Node::Branch(vec![root.clone(), right]));
        }
    }

    /// Moves the nodes that begin at these positions to new allocations, unless a copy of the tree shares them.
    pub(crate) fn relocate(&mut self, positions: Range<usize>) {
        self.0.iter_mut().for_each(|root| root.relocate(positions.clone()));
    }

    /// Removes the elements in a range of positions. Positions beyond the end are ignored.
    pub(crate) fn remove(&mut self, range: Range<usize>) {
        self.0.take_if(|root| !root.remove(range));
        self.lower_root();
    }

    fn lower_root(&mut self) {
        while let Some(root) = &mut self.0
            && let Node::Branch(children) = &*root.node
            && let [only] = &children[..]
        {
            *root = only.clone();
        }
    }
}

/// Returns the index of the child that contains position `at`, or of the last child if `at` is the end. Makes `at`
/// relative to that child. `len` is the children's total.
#[inline]
fn locate<L: Leaf>(children: &[Subtree<L>], mut len: usize, at: &mut usize) -> usize {
    let mut number = 0;
    if *at < len / 2 {
        while *at >= children[number].len {
            *at -= children[number].len;
            number += 1;
        }
        return number;
    }
    for (last, child) in children.iter().enumerate().rev() {
        (number, len) = (last, len - child.len);
        if len <= *at {
            break;
        }
    }
    *at -= len;
    number
}

/// Like `Vec::insert`, but grows the vector in small steps.
pub(super) fn insert_sparingly<E>(all: &mut Vec<E>, at: usize, new: E) {
    if all.len() == all.capacity() {
        all.reserve_exact(GROWTH - all.len() % GROWTH);
    }
    all.insert(at, new);
}

/// Like `Vec::split_off`, but both parts get new allocations. Shrinking one in place would leave a hole in the heap.
pub(super) fn split_sparingly<E>(all: &mut Vec<E>, at: usize) -> Vec<E> {
    let right = all.split_off(at);
    let mut left = Vec::with_capacity(at);
    left.append(all);
    *all = left;
    right
}

impl<L: Leaf> Node<L> {
    fn fill(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.fill(),
            Node::Branch(children) => children.len() * (FULL / MAX_WIDTH),
        }
    }

    /// The number of elements, and their total payload size.
    fn size(&self) -> (usize, usize) {
        match self {
            Node::Leaf(leaf) => (leaf.len(), leaf.bytes()),
            Node::Branch(all) => all.iter().fold((0, 0), |(len, bytes), it| (len + it.len, bytes + it.bytes)),
        }
    }

    fn first(&self) -> L::Key {
        match self {
            Node::Leaf(leaf) => leaf.first(),
            Node::Branch(children) => children[0].first.clone(),
        }
    }

    fn lowest(&self) -> L::Rank {
        let lowest = match self {
            _ if size_of::<L::Rank>() == 0 => None,
            Node::Leaf(leaf) => leaf.ranks().min(),
            Node::Branch(children) => children.iter().map(|child| child.lowest).min(),
        };
        lowest.unwrap_or_default()
    }
}

impl<L: Leaf> Subtree<L> {
    fn of(node: Node<L>) -> Subtree<L> {
        let ((len, bytes), first, lowest) = (node.size(), node.first(), node.lowest());
        Subtree { node: Arc::new(node), len, bytes, first, lowest }
    }

    fn new_leaf(insert: impl FnOnce(&mut L, usize)) -> Subtree<L> {
        let mut leaf = L::default();
        insert(&mut leaf, 0);
        Subtree::of(Node::Leaf(leaf))
    }

    pub(crate) fn first_leaf(&self) -> &L {
        match &*self.node {
            Node::Leaf(leaf) => leaf,
            Node::Branch(children) => children[0].first_leaf(),
        }
    }

    /// Inserts or replaces an element, and returns the second part of this tree if it had to be split.
    fn change(&mut self, at: usize, adds_at_end: bool, change: impl FnOnce(&mut L, usize)) -> Option<Subtree<L>> {
        // At either end, more elements probably follow. So a full leaf gets a neighbour instead of being halved.
        if let Node::Leaf(leaf) = &*self.node
            && adds_at_end
            && leaf.fill() * (self.len + 1) > FULL * self.len
        {
            let new = Subtree::new_leaf(change);
            return Some(if at == 0 { replace(self, new) } else { new });
        }
        let mut keeps_lowest = false;
        let right = match Arc::make_mut(&mut self.node) {
            Node::Leaf(leaf) => {
                change(leaf, at);
                (self.len, self.bytes) = (leaf.len(), leaf.bytes());
                (leaf.fill() > FULL && self.len > 1).then(|| Node::Leaf(leaf.split_off(self.len / 2)))
            }
            Node::Branch(children) => {
                let mut offset = at;
                let number = locate(children, self.len, &mut offset);
                let child = &mut children[number];
                let (len, bytes) = (self.len - child.len, self.bytes - child.bytes);
                let lowest = child.lowest;
                let split = child.change(offset, adds_at_end, change);
                keeps_lowest = split.is_none() && child.lowest == lowest;
                let has_shrunk = bytes + child.bytes < self.bytes;
                (self.len, self.bytes) = (len + child.len, bytes + child.bytes);
                if let Some(split) = split {
                    (self.len, self.bytes) = (self.len + split.len, self.bytes + split.bytes);
                    insert_sparingly(children, number + 1, split);
                } else if has_shrunk {
                    merge_with_siblings(children, number);
                }
                (children.len() > MAX_WIDTH).then(|| Node::Branch(split_sparingly(children, MAX_WIDTH / 2)))
            }
        };
        if at == 0 {
            self.first = self.node.first();
        }
        if !keeps_lowest {
            self.lowest = self.node.lowest();
        }
        let right = Subtree::of(right?);
        (self.len, self.bytes) = (self.len - right.len, self.bytes - right.bytes);
        Some(right)
    }

    fn relocate(&mut self, positions: Range<usize>) {
        let is_affected = positions.start < positions.end.min(self.len);
        let Some(node) = is_affected.then(|| Arc::get_mut(&mut self.node)).flatten() else {
            return;
        };
        if let Node::Branch(children) = node {
            children.iter_mut().fold(positions.clone(), |rest, child| {
                child.relocate(rest.clone());
                rest.start.saturating_sub(child.len)..rest.end.saturating_sub(child.len)
            });
        }
        if positions.start == 0 {
            *self = Subtree::of(match node {
                Node::Leaf(leaf) => {
                    leaf.relocate();
                    Node::Leaf(take(leaf))
                }
                Node::Branch(children) => Node::Branch(take(children).to_vec()),
            });
        }
    }

    /// Removes a range of elements, and returns `true`. If the range covers the whole tree, changes nothing and returns
    /// `false`: a tree cannot be empty, so the caller must drop it.
    fn remove(&mut self, range: Range<usize>) -> bool {
        let mut range = range.start..range.end.min(self.len);
        if range.is_empty() || range.len() == self.len {
            return range.is_empty();
        }
        let removes_first = range.start == 0;
        match Arc::make_mut(&mut self.node) {
            Node::Leaf(leaf) => leaf.remove(range),
            Node::Branch(children) => {
                let mut start = range.start;
                let first = locate(children, self.len, &mut start);
                // Most ranges are within one child.
                if start + range.len() > children[first].len {
                    children.retain_mut(|child| {
                        let rest = range.start.saturating_sub(child.len)..range.end.saturating_sub(child.len);
                        child.remove(replace(&mut range, rest))
                    });
                } else if !children[first].remove(start..start + range.len()) {
                    children.remove(first);
                }
                merge_with_siblings(children, first);
            }
        }
        ((self.len, self.bytes), self.lowest) = (self.node.size(), self.node.lowest());
        if removes_first {
            self.first = self.node.first();
        }
        true
    }
}

fn merge_with_siblings<L: Leaf>(children: &mut Vec<Subtree<L>>, shrunk: usize) {
    if children.get(shrunk).is_some_and(|child| child.node.fill() <= FULL / 2) {
        (shrunk.saturating_sub(1)..=shrunk).rev().for_each(|left| merge_if_small(children, left));
    }
}

/// Merges a child with its right sibling if the result is at most three quarters full.
fn merge_if_small<L: Leaf>(children: &mut Vec<Subtree<L>>, left: usize) {
    let Some([first, second]) = children.get_mut(left..left + 2) else {
        return;
    };
    if first.node.fill() + second.node.fill() <= FULL * 3 / 4 {
        match (Arc::make_mut(&mut first.node), &*second.node) {
            (Node::Leaf(all), Node::Leaf(more)) => all.append(more),
            (Node::Branch(all), Node::Branch(more)) => all.extend_from_slice(more),
            _ => unreachable!("all leaves have the same depth"),
        }
        (first.len, first.bytes) = (first.len + second.len, first.bytes + second.bytes);
        first.lowest = first.lowest.min(second.lowest);
        children.remove(left + 1);
    }
}
