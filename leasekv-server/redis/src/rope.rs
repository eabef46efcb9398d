//! A sequence that can be copied in constant time: a B-tree in which each node stores the size of its subtree.
//!
//! Finding, inserting and replacing an element take logarithmic time, and so does removing a range of any length. If
//! the caller keeps the elements sorted, they can also be searched. A copy shares all nodes with the original, and a
//! change copies only the nodes on its path.
//!
//! A [`Rope`] is the tree of the module `tree` with vectors as its leaves. A large tree that a write drops is freed in
//! small steps, to avoid long pauses: see the module `garbage`.

pub(crate) mod garbage;
pub(crate) mod tree;

use std::cmp::Ordering;
use std::ops::Range;

use tree::{FULL, Leaf, MAX_WIDTH, Tree, insert_sparingly, split_sparingly};

/// The typical memory overhead per element in bytes, not counting the payload.
pub(crate) const ELEMENT_BYTES: usize = 32;

/// An element of a rope. Cloning it must be cheap.
pub(crate) trait Element: Clone + Send + Sync + 'static {
    /// The size of the element's payload, in bytes.
    fn bytes(&self) -> usize;
}

/// Like [`Element`], for elements that have a second order: see [`Rope::by_rank`].
pub(crate) trait Ranked: Clone + Send + Sync + 'static {
    type Rank: Copy + Default + Ord + Send + Sync;

    fn bytes(&self) -> usize;
    fn rank(&self) -> Self::Rank;
}

impl<T: Element> Ranked for T {
    type Rank = ();

    fn bytes(&self) -> usize {
        Element::bytes(self)
    }

    fn rank(&self) {}
}

/// A sequence that can be copied in constant time. See the module's documentation.
#[derive(Clone, Debug)]
pub(crate) struct Rope<T: Ranked>(Tree<Vec<T>>);

impl<T: Ranked> Leaf for Vec<T> {
    type Key = T;
    type Rank = T::Rank;

    const OVERHEAD_BYTES: usize = ELEMENT_BYTES;

    fn len(&self) -> usize {
        Vec::len(self)
    }

    fn bytes(&self) -> usize {
        self.iter().map(T::bytes).sum()
    }

    fn first(&self) -> T {
        self[0].clone()
    }

    fn fill(&self) -> usize {
        Vec::len(self) * (FULL / MAX_WIDTH)
    }

    fn remove(&mut self, range: Range<usize>) {
        self.drain(range);
    }

    fn split_off(&mut self, at: usize) -> Vec<T> {
        split_sparingly(self, at)
    }

    fn append(&mut self, more: &Vec<T>) {
        self.extend_from_slice(more);
    }

    fn touch(&self) -> usize {
        self[0].bytes()
    }

    fn ranks(&self) -> impl Iterator<Item = T::Rank> {
        self.iter().map(T::rank)
    }
}

impl<T: Ranked> Default for Rope<T> {
    fn default() -> Self {
        Rope(Tree::default())
    }
}

impl<T: Ranked> Rope<T> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The total size of the elements' payloads, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    /// The approximate memory that the rope takes, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.bytes() + self.len() * ELEMENT_BYTES
    }

    /// The element at a position; `None` beyond the end.
    pub(crate) fn get(&self, at: usize) -> Option<&T> {
        let (leaf, at) = self.leaf(at)?;
        leaf.get(at)
    }

    /// The leaf that contains position `at`, and the offset in that leaf.
    fn leaf(&self, at: usize) -> Option<(&[T], usize)> {
        self.0.leaf_at(at).map(|(leaf, start)| (&leaf[..], at - start))
    }

    /// The elements in a range of positions. Positions beyond the end are ignored.
    pub(crate) fn range(&self, range: Range<usize>) -> Iter<'_, T> {
        Iter { rope: self, range: range.start..range.end.min(self.len()), front: &[], back: &[] }
    }

    pub(crate) fn iter(&self) -> Iter<'_, T> {
        self.range(0..self.len())
    }

    /// Like `slice::partition_point`: the position of the first element for which `is_before` is `false`. The predicate
    /// must be `false` for all later elements, too.
    pub(crate) fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        self.last_before(is_before).map_or(0, |(at, _)| at + 1)
    }

    /// Like [`partition_point`](Self::partition_point) for the elements at these positions. The predicate sees no others.
    pub(crate) fn partition_point_in(&self, range: &Range<usize>, is_before: impl Fn(&T) -> bool) -> usize {
        let (before, start) = self.leaf_before_in(range, is_before);
        start + before.len()
    }

    /// Like [`search`](Self::search) for the elements at these positions.
    pub(crate) fn search_in(
        &self,
        range: &Range<usize>,
        compare: impl Fn(&T) -> Ordering,
    ) -> Result<(usize, &T), usize> {
        let (before, start) = self.leaf_before_in(range, |it| compare(it).is_le());
        let end = start + before.len();
        before.last().filter(|it| end > range.start && compare(it).is_eq()).map(|it| (end - 1, it)).ok_or(end)
    }

    /// The part of a leaf that precedes the partition point in `range`, and the position of that leaf.
    fn leaf_before_in(&self, range: &Range<usize>, is_before: impl Fn(&T) -> bool) -> (&[T], usize) {
        let begins_before = |at: usize, first: &T| at < range.start || at < range.end && is_before(first);
        let Some((leaf, start)) = self.0.leaf_by_position(begins_before) else {
            return (&[], 0);
        };
        let [low, high] = [range.start, range.end].map(|at| at.saturating_sub(start).min(leaf.len()));
        (&leaf[..low + leaf[low..high].partition_point(is_before)], start)
    }

    /// The elements at these positions, in the order of their ranks up to `highest`, and then of their positions. Each
    /// takes logarithmic time.
    pub(crate) fn by_rank(&self, range: Range<usize>, highest: T::Rank) -> impl Iterator<Item = &T> {
        self.0.by_rank(range, highest).filter_map(|at| self.get(at))
    }

    fn last_before(&self, is_before: impl Fn(&T) -> bool) -> Option<(usize, &T)> {
        let (leaf, start) = self.0.leaf_by(|tree| is_before(&tree.first))?;
        let at = leaf.partition_point(&is_before).checked_sub(1)?;
        Some((start + at, &leaf[at]))
    }

    /// Searches a sorted rope, like `slice::binary_search_by`. Returns the element's position and the element.
    ///
    /// # Errors
    ///
    /// The position at which the missing element belongs.
    pub(crate) fn search(&self, compare: impl Fn(&T) -> Ordering) -> Result<(usize, &T), usize> {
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
    pub(crate) fn insert(&mut self, at: usize, element: T) {
        self.0.insert(at, |leaf, at| insert_sparingly(leaf, at, element));
    }

    pub(crate) fn push(&mut self, element: T) {
        self.insert(self.len(), element);
    }

    /// Replaces the element at a position.
    ///
    /// # Panics
    ///
    /// If the position is out of range.
    pub(crate) fn set(&mut self, at: usize, element: T) {
        self.0.replace(at, |leaf, at| leaf[at] = element);
    }

    /// Removes the element at a position, if there is one.
    pub(crate) fn remove(&mut self, at: usize) {
        self.remove_range(at..at + 1);
    }

    /// Removes the elements in a range of positions. Positions beyond the end are ignored.
    pub(crate) fn remove_range(&mut self, range: Range<usize>) {
        self.0.remove(range);
    }
}

/// The elements in a range of a rope.
#[derive(Clone, Debug)]
pub(crate) struct Iter<'a, T: Ranked> {
    rope: &'a Rope<T>,
    range: Range<usize>,
    /// The remaining elements of the leaf that `next` is reading.
    front: &'a [T],
    /// The remaining elements of the leaf that `next_back` is reading.
    back: &'a [T],
}

impl<'a, T: Ranked> Iterator for Iter<'a, T> {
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

impl<'a, T: Ranked> DoubleEndedIterator for Iter<'a, T> {
    fn next_back(&mut self) -> Option<&'a T> {
        let at = self.range.next_back()?;
        if self.back.is_empty() {
            let (leaf, at) = self.rope.leaf(at)?;
            self.back = &leaf[..=at];
        }
        self.back.split_off_last()
    }
}

impl<T: Ranked> ExactSizeIterator for Iter<'_, T> {}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    impl Ranked for usize {
        type Rank = usize;

        fn rank(&self) -> usize {
            self % 101
        }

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
            let is_there = third.contains(&before) && vector[before] == number;
            assert_eq!(
                rope.search_in(&third, |it| it.cmp(&number)),
                if is_there { Ok((before, &number)) } else { Err(before) }
            );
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
            let mut ranked = vector[vector.len() / 3..vector.len() / 2].to_vec();
            ranked.sort_by_key(Ranked::rank);
            for highest in [0, 7, usize::MAX] {
                let expected = ranked.iter().filter(|it| it.rank() <= highest);
                assert!(rope.by_rank(vector.len() / 3..vector.len() / 2, highest).eq(expected));
            }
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
