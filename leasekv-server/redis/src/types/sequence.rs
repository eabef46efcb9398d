//! A sequence of rows, of any length. All collections keep their elements in such sequences.
//!
//! No result may depend on the form of a sequence or on the borders of its blocks. Both differ from member to member.

use std::ops::Range;
use std::sync::Arc;

use super::block::{Block, Layout, NewRow, Row, Span, Trailer, View};
use crate::rope::tree::Tree;

#[derive(Clone, Debug)]
pub(super) enum Sequence<L: Layout> {
    /// One block inside the bytes of a packed item. The first change copies it into a tree.
    Packed(Arc<[u8]>, Span),
    /// With an upper bound on the length of its rows. That is 0 as long as it has had only one block.
    Tree(Tree<Block<L>>, usize),
}

impl<L: Layout> Default for Sequence<L> {
    fn default() -> Self {
        Sequence::Tree(Tree::default(), 0)
    }
}

/// The number of rows in a sequence, and their total [payload](Layout::payload).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(crate) len: usize,
    pub(crate) payload: usize,
}

impl From<Span> for Totals {
    #[inline]
    fn from(span: Span) -> Totals {
        Totals { len: span.len.into(), payload: span.payload.into() }
    }
}

impl<L: Layout> Sequence<L> {
    /// Creates a sequence of one narrow block.
    pub(super) fn narrow(tag: u32, row: NewRow) -> Sequence<L> {
        let mut block = Block::narrow();
        block.splice(0..0, Some((tag, row)));
        Sequence::Tree(Tree::from_leaf(block), 0)
    }

    #[inline]
    pub(super) fn totals(&self) -> Totals {
        match self {
            Sequence::Packed(_, span) => (*span).into(),
            Sequence::Tree(tree, _) => Totals { len: tree.len(), payload: tree.bytes() },
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.totals().len
    }

    /// The sequence as part of a packed item. `None` if it is empty or too large.
    #[inline]
    pub(super) fn packed(&self) -> Option<(&[u8], Trailer)> {
        match self {
            Sequence::Packed(item, span) => span.packed::<L>(item),
            Sequence::Tree(tree, _) => tree.only_leaf()?.packed(),
        }
    }

    /// See [`Tree::touch_step`].
    pub(super) fn touch_step(&self, step: usize) -> Option<u64> {
        let Sequence::Tree(tree, _) = self else { return None };
        tree.touch_step(step)
    }

    /// The block that contains position `at`, and the position of its first row. `None` beyond the end.
    #[inline]
    pub(super) fn block_at(&self, at: usize) -> Option<(View<'_, L>, usize)> {
        match self {
            Sequence::Packed(item, span) => (at < span.len.into()).then(|| (span.view(item), 0)),
            Sequence::Tree(tree, _) => tree.leaf_at(at).map(|(block, start)| (block.view(), start)),
        }
    }

    /// Searches sorted rows. Returns the last block that begins before what is sought, or else the first one, with the
    /// position of its first row. `by_row` decides where `by_key` cannot.
    #[inline]
    pub(super) fn block_by(
        &self,
        by_key: impl Fn(&L::Key) -> Option<bool>,
        by_row: impl Fn(Row) -> bool,
    ) -> (View<'_, L>, usize) {
        match self {
            Sequence::Packed(item, span) => (span.view(item), 0),
            Sequence::Tree(tree, _) => tree
                .leaf_by(|it| by_key(&it.first).unwrap_or_else(|| by_row(it.first_leaf().view().row(0))))
                .map_or_else(Default::default, |(block, start)| (block.view(), start)),
        }
    }

    /// Like `slice::partition_point`. Both predicates must agree.
    #[inline]
    pub(super) fn partition_point(&self, by_key: impl Fn(&L::Key) -> bool, by_row: impl Fn(&[u8]) -> bool) -> usize {
        let (block, start) = self.block_by(|key| Some(by_key(key)), |_| false);
        start + block.partition_point(|at| by_row(block.row(at).bytes))
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> Option<Row<'_>> {
        self.block_at(at).map(|(block, start)| block.row(at - start))
    }

    /// The rows in a range of positions. Positions beyond the end are ignored.
    #[inline]
    pub(super) fn range(&self, range: Range<usize>) -> Iter<'_, L> {
        Iter { all: self, range: range.start..range.end.min(self.len()), block: View::default(), start: 0 }
    }

    fn tree(&mut self) -> &mut Tree<Block<L>> {
        if let Sequence::Packed(item, span) = self {
            *self = Sequence::Tree(Tree::from_leaf(span.to_block(item)), 0);
        }
        let Sequence::Tree(tree, _) = self else { unreachable!("it has just been copied") };
        tree
    }

    pub(super) fn insert(&mut self, at: usize, tag: u32, row: NewRow) {
        self.tree().insert(at, |block, at| block.splice(at..at, Some((tag, row))));
        self.note_row(row);
    }

    pub(super) fn replace(&mut self, at: usize, tag: u32, row: NewRow) {
        self.tree().replace(at, |block, at| block.splice(at..at + 1, Some((tag, row))));
        self.note_row(row);
    }

    #[inline]
    fn note_row(&mut self, row: NewRow) {
        let new = match &*self {
            Sequence::Tree(tree, 0) if tree.only_leaf().is_some() => return,
            Sequence::Tree(_, 0) => self.range(0..usize::MAX).map(|it| it.bytes.len()).fold(1, usize::max),
            _ => row.len(),
        };
        if let Sequence::Tree(_, longest) = self {
            *longest = new.max(*longest);
        }
    }

    /// An upper bound on the length of the rows; `None` if it is unknown. It differs from member to member.
    pub(super) fn longest_row(&self) -> Option<usize> {
        match self {
            Sequence::Tree(_, longest @ 1..) => Some(*longest),
            _ => None,
        }
    }

    /// Moves the blocks that begin at these positions to new allocations.
    pub(super) fn relocate(&mut self, positions: Range<usize>) {
        self.tree().relocate(positions);
    }

    /// Positions beyond the end are ignored.
    pub(super) fn remove(&mut self, range: Range<usize>) {
        if range.start < range.end.min(self.len()) {
            self.tree().remove(range);
        }
    }
}

/// The rows in a range of a sequence.
#[derive(Clone, Debug)]
pub(super) struct Iter<'a, L: Layout> {
    all: &'a Sequence<L>,
    range: Range<usize>,
    /// The block that was read last, and the position of its first row.
    block: View<'a, L>,
    start: usize,
}

impl<'a, L: Layout> Iter<'a, L> {
    #[inline]
    fn row(&mut self, at: usize) -> Option<Row<'a>> {
        if at.wrapping_sub(self.start) >= self.block.len() {
            (self.block, self.start) = self.all.block_at(at)?;
        }
        Some(self.block.row(at - self.start))
    }
}

impl<'a, L: Layout> Iterator for Iter<'a, L> {
    type Item = Row<'a>;

    #[inline]
    fn next(&mut self) -> Option<Row<'a>> {
        let at = self.range.next()?;
        self.row(at)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.range.size_hint()
    }
}

impl<L: Layout> DoubleEndedIterator for Iter<'_, L> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        let at = self.range.next_back()?;
        self.row(at)
    }
}

impl<L: Layout> ExactSizeIterator for Iter<'_, L> {}

/// The iterators over the elements of collections.
pub(crate) trait Elements<T>: DoubleEndedIterator<Item = T> + ExactSizeIterator + Clone {
    /// Iterates backwards if `is_reversed`, and forwards otherwise.
    fn reversed_if(mut self, is_reversed: bool) -> impl Iterator<Item = T> {
        std::iter::from_fn(move || if is_reversed { self.next_back() } else { self.next() })
    }
}

impl<T, I: DoubleEndedIterator<Item = T> + ExactSizeIterator + Clone> Elements<T> for I {}
