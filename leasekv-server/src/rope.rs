//! A sequence that can be copied in constant time: a B-tree in which each node stores the size of its subtree.
//!
//! Finding, inserting and replacing an element take logarithmic time, and so does removing a range of any length. If
//! the caller keeps the elements sorted, they can also be searched. A copy shares all nodes with the original, and a
//! change copies only the nodes on its path.
//!
//! A large rope that a write drops is freed in small steps, to avoid long pauses: see the module `garbage`.

pub(crate) mod garbage;

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use garbage::Waste;

/// The maximum number of elements in a leaf, and of children in a branch.
pub(crate) const MAX_WIDTH: usize = 32;

/// A node grows by room for this many elements. Doubling would leave a third of most nodes unused.
const GROWTH: usize = 4;

/// The typical memory overhead per element in bytes, not counting the payload.
pub const ELEMENT_BYTES: usize = 32;

/// An element of a rope. Cloning it must be cheap.
pub trait Element: Clone + Send + Sync + 'static {
    /// The size of the element's payload, in bytes.
    fn bytes(&self) -> usize;
}

/// A sequence that can be copied in constant time. See the module's documentation.
#[derive(Clone, Debug)]
pub struct Rope<T: Element>(Option<Tree<T>>);

/// A non-empty subtree: its root node, plus its cached size and first element.
#[derive(Clone, Debug)]
struct Tree<T: Element> {
    node: Arc<Node<T>>,
    len: usize,
    bytes: usize,
    /// A cached copy of the subtree's first element, so that a search need not dereference `node`.
    first: T,
}

#[derive(Clone, Debug)]
enum Node<T: Element> {
    Leaf(Vec<T>),
    Branch(Vec<Tree<T>>),
}

/// Frees some of the memory that ropes have left behind during the present write to a keyspace: the children of up to
/// `branches` branch nodes. At any other time there is none, because the keyspace has taken it over.
pub fn free_some(branches: usize) {
    garbage::free_collected(branches);
}

/// The children of a dropped branch. Freeing them frees at most 1,024 elements (32 leaves of 32), because a child that
/// is itself a branch only discards its own children.
impl<T: Element> Waste for Vec<Tree<T>> {
    fn bytes(&self) -> usize {
        self.iter().map(|tree| tree.bytes + tree.len * ELEMENT_BYTES).sum()
    }
}

impl<T: Element> Drop for Node<T> {
    fn drop(&mut self) {
        if let Node::Branch(children) = self {
            children.retain(|child| Arc::strong_count(&child.node) == 1);
            garbage::discard(std::mem::take(children));
        }
    }
}

impl<T: Element> Default for Rope<T> {
    fn default() -> Self {
        Rope(None)
    }
}

impl<T: Element> Rope<T> {
    /// Creates a rope of at most [`MAX_WIDTH`] elements.
    pub(crate) fn from_leaf(elements: Vec<T>) -> Rope<T> {
        debug_assert!(elements.len() <= MAX_WIDTH);
        Rope((!elements.is_empty()).then(|| Tree::of(Node::Leaf(elements))))
    }

    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |root| root.len)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The total size of the elements' payloads, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |root| root.bytes)
    }

    /// The approximate memory that the rope takes, in bytes.
    pub fn memory(&self) -> usize {
        self.bytes() + self.len() * ELEMENT_BYTES
    }

    /// Loads the root node into the CPU cache in step 0, and the beginning of its contents in step 1. Returns a
    /// meaningless number, or `None` after the last step.
    pub(crate) fn touch_step(&self, step: usize) -> Option<u64> {
        let root = &self.0.as_ref()?.node;
        let read = match (step, &**root) {
            (0, node) => Arc::strong_count(root) ^ node.width(),
            (1, Node::Leaf(elements)) => elements[0].bytes(),
            (1, Node::Branch(children)) => children[0].len,
            _ => return None,
        };
        Some(read as u64)
    }

    /// The element at a position; `None` beyond the end.
    pub fn get(&self, at: usize) -> Option<&T> {
        let (leaf, at) = self.leaf(at)?;
        leaf.get(at)
    }

    /// The leaf that contains position `at`, and the offset in that leaf.
    fn leaf(&self, mut at: usize) -> Option<(&[T], usize)> {
        let mut tree = self.0.as_ref().filter(|root| at < root.len)?;
        loop {
            match &*tree.node {
                Node::Leaf(elements) => return Some((elements, at)),
                Node::Branch(children) => tree = &children[locate(children, &mut at)],
            }
        }
    }

    /// The elements in a range of positions. Positions beyond the end are ignored.
    pub fn range(&self, range: Range<usize>) -> Iter<'_, T> {
        Iter { rope: self, range: range.start..range.end.min(self.len()), front: &[], back: &[] }
    }

    pub fn iter(&self) -> Iter<'_, T> {
        self.range(0..self.len())
    }

    /// Like `slice::partition_point`: the position of the first element for which `is_before` is `false`. The predicate
    /// must be `false` for all later elements, too.
    pub fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        self.last_before(is_before).map_or(0, |(at, _)| at + 1)
    }

    /// Like [`partition_point`](Self::partition_point) for the elements at these positions. The predicate sees no others.
    pub(crate) fn partition_point_in(&self, range: &Range<usize>, is_before: impl Fn(&T) -> bool) -> usize {
        let is_before = |at: usize, element: &T| at < range.start || at < range.end && is_before(element);
        let (Some(mut tree), mut skipped) = (self.0.as_ref(), 0) else {
            return 0;
        };
        loop {
            match &*tree.node {
                Node::Leaf(all) => {
                    return skipped + (skipped..).zip(all).take_while(|(at, it)| is_before(*at, it)).count();
                }
                Node::Branch(children) => {
                    tree = &children[0];
                    for next in &children[1..] {
                        if !is_before(skipped + tree.len, &next.first) {
                            break;
                        }
                        (skipped, tree) = (skipped + tree.len, next);
                    }
                }
            }
        }
    }

    fn last_before(&self, is_before: impl Fn(&T) -> bool) -> Option<(usize, &T)> {
        let (mut tree, mut skipped) = (self.0.as_ref()?, 0);
        loop {
            match &*tree.node {
                Node::Leaf(elements) => {
                    let at = elements.partition_point(&is_before).checked_sub(1)?;
                    return Some((skipped + at, &elements[at]));
                }
                Node::Branch(children) => {
                    let at = children.partition_point(|child| is_before(&child.first)).checked_sub(1)?;
                    skipped += children[..at].iter().map(|child| child.len).sum::<usize>();
                    tree = &children[at];
                }
            }
        }
    }

    /// Searches a sorted rope, like `slice::binary_search_by`. Returns the element's position and the element.
    ///
    /// # Errors
    ///
    /// The position at which the missing element belongs.
    pub fn search(&self, compare: impl Fn(&T) -> Ordering) -> Result<(usize, &T), usize> {
        match self.last_before(|it| compare(it).is_le()) {
            Some((at, found)) if compare(found).is_eq() => Ok((at, found)),
            before => Err(before.map_or(0, |(at, _)| at + 1)),
        }
    }

    /// Inserts an element at position `at`, like `Vec::insert`.
    ///
    /// # Panics
    ///
    /// If the position is higher than the length.
    pub fn insert(&mut self, at: usize, element: T) {
        assert!(at <= self.len());
        match &mut self.0 {
            None => self.0 = Some(Tree::of(Node::Leaf(vec![element]))),
            Some(root) => {
                if let Some(right) = root.insert(at, element) {
                    *root = Tree::of(Node::Branch(vec![root.clone(), right]));
                }
            }
        }
    }

    pub fn push(&mut self, element: T) {
        self.insert(self.len(), element);
    }

    /// Replaces the element at a position.
    ///
    /// # Panics
    ///
    /// If the position is out of range.
    pub fn set(&mut self, at: usize, element: T) {
        self.0.as_mut().expect("the element exists").set(at, element);
    }

    /// Removes the element at a position, if there is one.
    pub fn remove(&mut self, at: usize) {
        self.remove_range(at..at + 1);
    }

    /// Removes the elements in a range of positions. Positions beyond the end are ignored.
    pub fn remove_range(&mut self, range: Range<usize>) {
        self.0.take_if(|root| !root.remove(range));
        while let Some(root) = &mut self.0
            && let Node::Branch(children) = &*root.node
            && let [only] = &children[..]
        {
            *root = only.clone();
        }
    }
}

/// Returns the index of the child that contains position `at`, or of the last child if `at` is beyond the end. Makes
/// `at` relative to that child.
fn locate<T: Element>(children: &[Tree<T>], at: &mut usize) -> usize {
    let mut number = 0;
    while number + 1 < children.len() && *at >= children[number].len {
        *at -= children[number].len;
        number += 1;
    }
    number
}

/// Inserts `new` at position `at`. A full vector is split first: `all` keeps the left half, and the right half is
/// returned.
fn insert_or_split<E>(all: &mut Vec<E>, at: usize, new: E) -> Option<Vec<E>> {
    const HALF: usize = MAX_WIDTH / 2;
    if all.len() < MAX_WIDTH {
        if all.len() == all.capacity() {
            all.reserve_exact(GROWTH - all.len() % GROWTH);
        }
        all.insert(at, new);
        return None;
    }
    // At either end, more elements probably follow, so that half keeps the large allocation.
    let mut right = match at {
        0 => all.split_off(HALF),
        _ => {
            let left = all.drain(..HALF).collect();
            std::mem::replace(all, left)
        }
    };
    if (1..MAX_WIDTH).contains(&at) {
        // Move the elements. Shrinking in place would leave a hole in the heap.
        let mut smaller = Vec::with_capacity(HALF + GROWTH);
        smaller.append(&mut right);
        right = smaller;
    }
    match at > HALF {
        true => insert_or_split(&mut right, at - HALF, new),
        false => insert_or_split(all, at, new),
    };
    Some(right)
}

impl<T: Element> Node<T> {
    fn width(&self) -> usize {
        match self {
            Node::Leaf(elements) => elements.len(),
            Node::Branch(children) => children.len(),
        }
    }

    /// The number of elements, their total payload size, and the first element.
    fn summary(&self) -> (usize, usize, T) {
        match self {
            Node::Leaf(all) => (all.len(), all.iter().map(T::bytes).sum(), all[0].clone()),
            Node::Branch(all) => {
                (all.iter().map(|it| it.len).sum(), all.iter().map(|it| it.bytes).sum(), all[0].first.clone())
            }
        }
    }
}

impl<T: Element> Tree<T> {
    fn of(node: Node<T>) -> Tree<T> {
        let (len, bytes, first) = node.summary();
        Tree { node: Arc::new(node), len, bytes, first }
    }

    fn summarize(&mut self) {
        (self.len, self.bytes, self.first) = self.node.summary();
    }

    /// Inserts an element, and returns the second half of this tree if it had to be split.
    fn insert(&mut self, mut at: usize, element: T) -> Option<Tree<T>> {
        self.len += 1;
        self.bytes += element.bytes();
        if at == 0 {
            self.first = element.clone();
        }
        let right = match Arc::make_mut(&mut self.node) {
            Node::Leaf(elements) => Node::Leaf(insert_or_split(elements, at, element)?),
            Node::Branch(children) => {
                let number = locate(children, &mut at);
                let split = children[number].insert(at, element)?;
                Node::Branch(insert_or_split(children, number + 1, split)?)
            }
        };
        self.summarize();
        Some(Tree::of(right))
    }

    fn set(&mut self, mut at: usize, element: T) -> T {
        self.bytes += element.bytes();
        if at == 0 {
            self.first = element.clone();
        }
        let old = match Arc::make_mut(&mut self.node) {
            Node::Leaf(elements) => std::mem::replace(&mut elements[at], element),
            Node::Branch(children) => {
                let number = locate(children, &mut at);
                children[number].set(at, element)
            }
        };
        self.bytes -= old.bytes();
        old
    }

    /// Removes a range of elements, and returns `true`. If the range covers the whole tree, changes nothing and returns
    /// `false`: a tree cannot be empty, so the caller must drop it.
    fn remove(&mut self, range: Range<usize>) -> bool {
        let mut range = range.start..range.end.min(self.len);
        if range.is_empty() || range.len() == self.len {
            return range.is_empty();
        }
        match Arc::make_mut(&mut self.node) {
            Node::Leaf(elements) => drop(elements.drain(range)),
            Node::Branch(children) => {
                let mut start = range.start;
                let first = locate(children, &mut start);
                // Most ranges are within one child.
                if start + range.len() > children[first].len {
                    children.retain_mut(|child| {
                        let rest = range.start.saturating_sub(child.len)..range.end.saturating_sub(child.len);
                        child.remove(std::mem::replace(&mut range, rest))
                    });
                } else if !children[first].remove(start..start + range.len()) {
                    children.remove(first);
                }
                (first.saturating_sub(1)..=first).rev().for_each(|left| merge_if_small(children, left));
            }
        }
        self.summarize();
        true
    }
}

/// Merges a child with its right sibling if the result is at most three quarters full.
fn merge_if_small<T: Element>(children: &mut Vec<Tree<T>>, left: usize) {
    let Some([first, second]) = children.get_mut(left..left + 2) else {
        return;
    };
    if first.node.width() + second.node.width() <= MAX_WIDTH * 3 / 4 {
        match (Arc::make_mut(&mut first.node), &*second.node) {
            (Node::Leaf(all), Node::Leaf(more)) => all.extend_from_slice(more),
            (Node::Branch(all), Node::Branch(more)) => all.extend_from_slice(more),
            _ => unreachable!("all leaves have the same depth"),
        }
        first.summarize();
        children.remove(left + 1);
    }
}

/// The elements in a range of a rope.
#[derive(Clone, Debug)]
pub struct Iter<'a, T: Element> {
    rope: &'a Rope<T>,
    range: Range<usize>,
    /// The remaining elements of the leaf that `next` is reading.
    front: &'a [T],
    /// The remaining elements of the leaf that `next_back` is reading.
    back: &'a [T],
}

impl<'a, T: Element> Iter<'a, T> {
    /// Iterates backwards if `is_reversed`, and forwards otherwise.
    pub fn reversed_if(mut self, is_reversed: bool) -> impl Iterator<Item = &'a T> {
        std::iter::from_fn(move || match is_reversed {
            true => self.next_back(),
            false => self.next(),
        })
    }
}

impl<'a, T: Element> Iterator for Iter<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        let at = self.range.next()?;
        if self.front.is_empty() {
            let (leaf, at) = self.rope.leaf(at)?;
            self.front = &leaf[at..];
        }
        self.front.split_off_first()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.range.size_hint()
    }
}

impl<'a, T: Element> DoubleEndedIterator for Iter<'a, T> {
    fn next_back(&mut self) -> Option<&'a T> {
        let at = self.range.next_back()?;
        if self.back.is_empty() {
            let (leaf, at) = self.rope.leaf(at)?;
            self.back = &leaf[..=at];
        }
        self.back.split_off_last()
    }
}

impl<T: Element> ExactSizeIterator for Iter<'_, T> {}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    impl Element for usize {
        fn bytes(&self) -> usize {
            *self
        }
    }

    #[test]
    fn a_sorted_rope_behaves_like_a_vector_and_its_copies_stay_unchanged() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let (mut rope, mut vector, mut copies) = (Rope::default(), Vec::new(), Vec::new());
        for step in 0..200_000 {
            let number = rng.random_range(0..20_000_usize);
            let found = rope.search(|it: &usize| (it / 2).cmp(&(number / 2))).map(|(at, _)| at);
            assert_eq!(found, vector.binary_search_by_key(&(number / 2), |it| it / 2));
            let third = vector.len() / 3..vector.len() / 3 * 2;
            let before = third.start + vector[third.clone()].partition_point(|it| *it < number);
            assert_eq!(rope.partition_point_in(&third, |it| *it < number), before);
            let is_growing = step / 20_000 % 2 == 0;
            match found {
                Ok(at) if is_growing => {
                    rope.set(at, number);
                    vector[at] = number;
                }
                Err(at) if is_growing => {
                    rope.insert(at, number);
                    vector.insert(at, number);
                }
                Ok(at) | Err(at) => {
                    let end = vector.len().min(at + if step % 3_000 == 0 { number / 8 } else { 1 });
                    rope.remove_range(at..end);
                    vector.drain(at..end);
                }
            }
            if step % 1_000 == 0 {
                copies.push((rope.clone(), vector.clone()));
            }
        }
        for (rope, vector) in copies {
            assert!(rope.iter().eq(&vector) && rope.iter().rev().eq(vector.iter().rev()));
            assert_eq!((rope.len(), rope.bytes()), (vector.len(), vector.iter().sum()));
        }
    }

    #[test]
    fn dropping_a_large_rope_frees_only_its_root_immediately() {
        let mut rope = Rope::default();
        (0..100_000_usize).for_each(|number| rope.push(number));
        let mut garbage = garbage::Garbage::default();
        let counted = allocation_counter::measure(|| garbage = garbage::Garbage::collect(|| drop(rope)).1);
        assert!(counted.count_current > -10, "{counted:?}");
        let counted = allocation_counter::measure(|| garbage.free_down_to(0));
        assert!(counted.bytes_current < -800_000 && garbage.is_empty(), "{counted:?}");
    }
}
