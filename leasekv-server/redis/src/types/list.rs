//! A Redis list. A row is an element.

use std::ops::Range;

use super::Text;
use super::block::{Layout, MAX_INLINE_BYTES, NewRow, Row};
use super::sequence::{Elements, Sequence};

#[derive(Clone, Debug, Default)]
pub(crate) struct List(pub(super) Sequence<Plain>);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Plain;

impl Layout for Plain {
    type Key = ();

    const OVERHEAD_BYTES: usize = 4;

    fn key(_: Row) {}

    #[inline]
    fn payload(row: &[u8]) -> usize {
        row.len()
    }
}

impl List {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The total length of the elements.
    pub(crate) fn bytes(&self) -> usize {
        self.0.totals().payload
    }

    pub(crate) fn get(&self, at: usize) -> Option<&[u8]> {
        self.0.get(at).map(|row| row.bytes)
    }

    /// Like [`get`](Self::get), for [`insert_text`](Self::insert_text). Neither copies a long element.
    pub(crate) fn text(&self, at: usize) -> Option<Text> {
        self.0.get(at).map(Text::from)
    }

    /// Positions beyond the end are ignored.
    pub(crate) fn range(&self, range: Range<usize>) -> impl Elements<&[u8]> {
        self.0.range(range).map(|row| row.bytes)
    }

    pub(crate) fn iter(&self) -> impl Elements<&[u8]> {
        self.range(0..usize::MAX)
    }

    pub(crate) fn insert(&mut self, at: usize, element: &[u8]) {
        self.0.insert(at, 0, NewRow::Parts(&[element]));
    }

    pub(crate) fn insert_text(&mut self, at: usize, element: &Text) {
        match element {
            Text::Long(shared) if shared.len() > MAX_INLINE_BYTES => self.0.insert(at, 0, NewRow::Shared(shared)),
            _ => self.insert(at, element),
        }
    }

    pub(crate) fn push(&mut self, element: &[u8]) {
        self.insert(self.len(), element);
    }

    pub(crate) fn set(&mut self, at: usize, element: &[u8]) {
        self.0.replace(at, 0, NewRow::Parts(&[element]));
    }

    /// Positions beyond the end are ignored.
    pub(crate) fn remove_range(&mut self, range: Range<usize>) {
        self.0.remove(range);
    }
}
