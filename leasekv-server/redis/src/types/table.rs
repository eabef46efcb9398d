//! A map from names to values, and the sets built on it.

use std::cmp::Ordering;
use std::fmt::Debug;
use std::ops::Range;

use siphasher::sip::SipHasher13;

use super::block::{Layout, NewRow, Row};
use super::sequence::{Elements, Sequence};

/// A map from names to values, sorted by the [cursor] of the name, and then by the name. A row's tag has the upper 32 bits
/// of its cursor. A new table has one narrow block, and gets whole tags once it outgrows that.
///
/// The hash function needs no secret seed against hash flooding: lookups use binary search, and stay fast even if
/// hashes collide.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table<F: Format>(pub(super) Sequence<F>);

/// How the rows of a table are encoded.
pub(crate) trait Format: Copy + Debug + Default + Send + Sync + 'static {
    /// See [`Layout::OVERHEAD_BYTES`].
    const OVERHEAD_BYTES: usize;

    fn decode(row: &[u8]) -> Slot<'_>;
}

/// A field of a hash, or a member of a set or a sorted set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Slot<'a> {
    pub(crate) name: &'a [u8],
    /// The value of a field.
    pub(crate) value: &'a [u8],
    /// A field's number in the order of creation, or the bits of a [score](Self::score).
    pub(crate) number: u64,
    /// `None` if it is not known.
    pub(super) tag: Option<u32>,
}

impl<'a> Slot<'a> {
    #[inline]
    fn of<F: Format>(row: Row<'a>) -> Slot<'a> {
        Slot { tag: (!row.is_narrow).then_some(row.tag), ..F::decode(row.bytes) }
    }

    #[inline]
    pub(crate) fn score(&self) -> f64 {
        f64::from_bits(self.number)
    }

    /// Hashes the name only if its tag is not known.
    #[inline]
    pub(crate) fn hashed_name(&self) -> Name<'a> {
        self.tag.map_or_else(|| Name::new(self.name), |tag| Name { bytes: self.name, tag })
    }
}

impl<F: Format> Layout for F {
    type Key = u32;

    const HAS_TAGS: bool = true;
    const OVERHEAD_BYTES: usize = F::OVERHEAD_BYTES;

    fn key(row: Row) -> u32 {
        row.tag
    }

    #[inline]
    fn payload(row: &[u8]) -> usize {
        let slot = F::decode(row);
        slot.name.len() + slot.value.len()
    }
}

/// Hashes the name of a field or member, for use as a cursor in commands such as HSCAN. It is the same on all servers.
/// The hash has only 48 bits, because some clients parse cursors as floats and would round a 64-bit value.
#[inline]
pub(crate) fn cursor(name: &[u8]) -> u64 {
    let cursor = SipHasher13::new().hash(name) >> 16;
    #[cfg(test)]
    let cursor = cursor & super::tests::CURSOR_MASK.get();
    cursor
}

/// A name with its tag. Names are ordered as in a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Name<'a> {
    pub(crate) bytes: &'a [u8],
    pub(super) tag: u32,
}

impl<'a> Name<'a> {
    #[inline]
    pub(crate) fn new(bytes: &'a [u8]) -> Name<'a> {
        Name { bytes, tag: (cursor(bytes) >> 16) as u32 }
    }

    #[inline]
    pub(crate) fn compare(self, other: Name) -> Ordering {
        self.tag.cmp(&other.tag).then_with(|| match self.bytes == other.bytes {
            true => Ordering::Equal,
            false => (cursor(self.bytes), self.bytes).cmp(&(cursor(other.bytes), other.bytes)),
        })
    }
}

/// Where a name is in a table, or where it belongs.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowPosition {
    at: usize,
    tag: u32,
    is_occupied: bool,
    /// Whether the table is narrow, or empty.
    is_narrow: bool,
}

impl<F: Format> Table<F> {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The slots at these positions. Positions beyond the end are ignored.
    pub(crate) fn range(&self, range: Range<usize>) -> impl Elements<Slot<'_>> {
        self.0.range(range).map(Slot::of::<F>)
    }

    pub(crate) fn iter(&self) -> impl Elements<Slot<'_>> {
        self.range(0..usize::MAX)
    }

    #[inline]
    pub(super) fn search(&self, name: Name) -> (RowPosition, Option<Slot<'_>>) {
        let order =
            |row: Row, tag| Name { bytes: F::decode(row.bytes).name, tag: row.tag }.compare(Name { tag, ..name });
        let by_tag = |tag: &u32| (*tag != name.tag).then_some(*tag < name.tag);
        let (block, start) = self.0.block_by(by_tag, |row| order(row, name.tag).is_le());
        let tag = block.stored_tag(name.tag);
        let is_tagged = |at| at < block.len() && block.tag(at) == tag;
        let slot = |at| is_tagged(at).then(|| Slot::of::<F>(block.row(at))).filter(|it| it.name == name.bytes);
        let mut at = block.partition_point(|at| block.tag(at) < tag);
        let mut found = slot(at);
        if found.is_none() && is_tagged(at) {
            at = block.partition_point(|at| order(block.row(at), tag).is_lt());
            found = slot(at);
        }
        let is_narrow = block.is_narrow || block.len() == 0;
        (RowPosition { at: start + at, tag: name.tag, is_occupied: found.is_some(), is_narrow }, found)
    }

    #[inline]
    pub(crate) fn find(&self, name: Name) -> Option<Slot<'_>> {
        self.search(name).1
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<Slot<'_>> {
        self.find(Name::new(name))
    }

    /// Adds or replaces the row of a name. The table must not have changed since the [search](Self::search).
    pub(super) fn put(&mut self, position: RowPosition, row: NewRow) {
        match position.is_occupied {
            true => self.0.replace(position.at, position.tag, row),
            false if self.len() == 0 => self.0 = Sequence::narrow(position.tag, row),
            false => self.0.insert(position.at, position.tag, row),
        }
        if position.is_narrow && self.0.packed().is_none() {
            let narrow = std::mem::take(&mut self.0);
            for (at, row) in narrow.range(0..usize::MAX).enumerate() {
                let (tag, parts) = (Name::new(F::decode(row.bytes).name).tag, [row.bytes]);
                self.0.insert(at, tag, row.shared.map_or(NewRow::Parts(&parts), NewRow::Shared));
            }
        }
    }

    /// Returns the removed slot's [number](Slot::number).
    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<u64> {
        let (RowPosition { at, .. }, found) = self.search(Name::new(name));
        let number = found?.number;
        self.0.remove(at..at + 1);
        Some(number)
    }

    /// The position of the first slot with this cursor or a higher one.
    fn position_of(&self, first: u64) -> usize {
        let by_tag = |tag: &u32| (u64::from(*tag) != first >> 16).then_some(u64::from(*tag) < first >> 16);
        let is_before = |row: Row| {
            let known = by_tag(&row.tag).filter(|_| !row.is_narrow);
            first > 0 && known.unwrap_or_else(|| cursor(F::decode(row.bytes).name) < first)
        };
        let (block, start) = self.0.block_by(by_tag, is_before);
        start + block.partition_point(|at| is_before(block.row(at)))
    }
}

/// The members of a collection in the order of a table.
#[derive(Debug)]
pub(crate) enum ByCursor<'a, F: Format> {
    Table(&'a Table<F>),
    /// A small sorted set has no table.
    Sorted(Vec<Slot<'a>>),
}

impl<'a, F: Format> ByCursor<'a, F> {
    pub(crate) fn get(&self, at: usize) -> Option<Slot<'a>> {
        match self {
            ByCursor::Table(table) => table.0.get(at).map(Slot::of::<F>),
            ByCursor::Sorted(all) => all.get(at).copied(),
        }
    }

    /// The members with this cursor or a higher one.
    pub(crate) fn from(self, first: u64) -> impl Iterator<Item = Slot<'a>> {
        let (mut stored, mut sorted) = match self {
            ByCursor::Table(table) => (Some(table.range(table.position_of(first)..usize::MAX)), Vec::new().into_iter()),
            ByCursor::Sorted(mut all) => {
                all.drain(..all.partition_point(|it| first > 0 && cursor(it.name) < first));
                (None, all.into_iter())
            }
        };
        std::iter::from_fn(move || stored.as_mut().map_or_else(|| sorted.next(), Iterator::next))
    }
}

pub(crate) type Set = Table<Members>;

/// A row is a member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Members;

impl Format for Members {
    const OVERHEAD_BYTES: usize = 8;

    #[inline]
    fn decode(name: &[u8]) -> Slot<'_> {
        Slot { name, ..Slot::default() }
    }
}

impl Set {
    /// Creates a set from different names in their [order](Name::compare).
    pub(crate) fn from_sorted<'a>(names: impl Iterator<Item = Name<'a>>) -> Set {
        let mut set = Set::default();
        for (at, Name { bytes, tag }) in names.enumerate() {
            let is_narrow = set.0.block_at(0).is_none_or(|(block, _)| block.is_narrow);
            set.put(RowPosition { at, tag, is_occupied: false, is_narrow }, NewRow::Parts(&[bytes]));
        }
        set
    }

    /// Adds a member, and returns whether it is new.
    pub(crate) fn add(&mut self, name: Name) -> bool {
        let (position, _) = self.search(name);
        if !position.is_occupied {
            self.put(position, NewRow::Parts(&[name.bytes]));
        }
        !position.is_occupied
    }
}
