//! Small collections inside the bytes of their items, where they need no allocation of their own.
//!
//! A collection is packed if each of its sequences is one block. Commands read it in place. A write copies the block,
//! and then builds a new item. The bytes never leave the process. They are read from their end:
//!
//! | part | contents |
//! | --- | --- |
//! | a number | for a hash, that of its next field; for a list or sorted set, its serial number. No leading zeros |
//! | a block and its trailer | the deadlines of a hash, if it has any |
//! | a block and its trailer | the elements |
//! | a byte | the [`Kind`], with [`HAS_DEADLINES`] |

use std::borrow::Cow;
use std::sync::Arc;

use super::block::{Layout, Span};
use super::hash::Fields;
use super::list::Plain;
use super::sequence::{Sequence, Totals};
use super::size::Size;
use super::sorted_set::{Ranks, Scores};
use super::table::{Format, Members};
use super::{Collection, CollectionType, Hash, Kind, List, SortedSet, Table};

const HAS_DEADLINES: u8 = 1 << 7;

impl Collection {
    /// Passes the parts of the packed collection to `take`; `None` if it is empty or too large. Lists and sorted sets
    /// keep `serial`.
    #[inline]
    pub(crate) fn pack<R>(&self, serial: u64, take: impl FnOnce(&[&[u8]]) -> R) -> Option<R> {
        let (number, (elements, [a, b, c]), deadlines) = match self {
            Collection::List(list) => (serial, list.0.packed()?, None),
            Collection::Set(set) => (0, set.0.packed()?, None),
            Collection::SortedSet(set) => (serial, set.packed()?, None),
            Collection::Hash(Hash { fields, next_number, deadlines }) => {
                (*next_number, fields.0.packed()?, if deadlines.len() == 0 { None } else { Some(deadlines.packed()?) })
            }
            Collection::Stream(_) => return None,
        };
        let number = &number.to_be_bytes()[number.leading_zeros() as usize / 8..];
        Some(match deadlines {
            Some((block, end)) => take(&[number, block, &end, elements, &[a, b, c, self.kind() as u8 | HAS_DEADLINES]]),
            None => take(&[number, elements, &[a, b, c, self.kind() as u8]]),
        })
    }
}

/// The parts from [`Collection::pack`], at the end of an item's bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packed<'a> {
    pub(crate) item: &'a Arc<[u8]>,
    /// Where the parts begin.
    pub(crate) start: usize,
}

impl<'a> Packed<'a> {
    #[inline]
    fn last_byte(self) -> u8 {
        self.item[self.item.len() - 1]
    }

    #[inline]
    fn kind(self) -> Kind {
        Kind::ALL[usize::from(self.last_byte() & !HAS_DEADLINES)]
    }

    #[inline]
    fn elements(self) -> Span {
        let bytes = &self.item[..self.item.len() - 1];
        match self.kind() {
            Kind::List => Span::at_end::<Plain>(bytes),
            Kind::SortedSet => Span::at_end::<Ranks>(bytes),
            Kind::Set => Span::at_end::<Members>(bytes),
            Kind::Hash | Kind::Stream => Span::at_end::<Fields>(bytes),
        }
    }

    #[inline]
    fn deadlines(self) -> Option<Span> {
        let before_elements = || &self.item[..self.elements().start.into()];
        (self.last_byte() & HAS_DEADLINES != 0).then(|| Span::at_end::<Ranks>(before_elements()))
    }

    /// The deadline with this rank, if there are so many.
    #[inline]
    fn deadline_ms(self, rank: impl FnOnce() -> usize) -> Option<u64> {
        let (all, rank) = (self.deadlines()?.view::<Ranks>(self.item), rank());
        (rank < all.len()).then(|| Scores::decode(all.row(rank).bytes).score() as u64)
    }

    #[inline]
    fn number(self) -> u64 {
        let end = self.deadlines().unwrap_or_else(|| self.elements()).start;
        self.item[self.start..end.into()].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    #[inline]
    pub(crate) fn serial(self) -> Option<u64> {
        matches!(self.kind(), Kind::List | Kind::SortedSet).then(|| self.number())
    }

    #[inline]
    fn sequence<L: Layout>(self, span: Span) -> Sequence<L> {
        Sequence::Packed(Arc::clone(self.item), span)
    }

    /// The collection, which shares the item's bytes.
    #[inline]
    pub(crate) fn open(self) -> Collection {
        let elements = self.elements();
        match self.kind() {
            Kind::List => Collection::List(List(self.sequence(elements))),
            Kind::Set => Collection::Set(Table(self.sequence(elements))),
            Kind::SortedSet => Collection::SortedSet(SortedSet::from_block(self.sequence(elements))),
            Kind::Hash => Collection::Hash(Hash {
                fields: Table(self.sequence(elements)),
                next_number: self.number(),
                deadlines: self.deadlines().map(|it| SortedSet::from_block(self.sequence(it))).unwrap_or_default(),
            }),
            Kind::Stream => unreachable!("streams are not packed"),
        }
    }
}

/// A collection in either form.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stored<'a> {
    Packed(Packed<'a>),
    Trees(&'a Collection),
}

impl<'a> Stored<'a> {
    #[inline]
    pub(crate) fn kind(self) -> Kind {
        match self {
            Stored::Packed(packed) => packed.kind(),
            Stored::Trees(trees) => trees.kind(),
        }
    }

    /// See [`Collection::row_count`].
    #[inline]
    pub(crate) fn row_count(self) -> usize {
        match self {
            Stored::Packed(packed) => packed.elements().len.into(),
            Stored::Trees(trees) => trees.row_count(),
        }
    }

    /// It is the same in both forms.
    #[inline]
    pub(crate) fn size(self) -> Size {
        match self {
            Stored::Packed(it) => Size::of(it.kind(), it.elements().into(), it.deadlines().map(Totals::from)),
            Stored::Trees(trees) => trees.size(),
        }
    }

    #[inline]
    pub(crate) fn open(self) -> Cow<'a, Collection> {
        match self {
            Stored::Packed(packed) => Cow::Owned(packed.open()),
            Stored::Trees(trees) => Cow::Borrowed(trees),
        }
    }

    /// The collection as a `T`; `None` for another type.
    #[inline]
    pub(crate) fn typed<T: CollectionType>(self) -> Option<Cow<'a, T>> {
        match self {
            Stored::Packed(packed) if packed.kind() != T::KIND => None,
            Stored::Packed(packed) => T::from_collection(packed.open()).map(Cow::Owned),
            Stored::Trees(trees) => T::downcast(trees).map(Cow::Borrowed),
        }
    }

    /// The earliest deadline of a hash's fields.
    #[inline]
    pub(crate) fn first_deadline_ms(self) -> Option<u64> {
        match self {
            Stored::Packed(packed) => packed.deadline_ms(|| 0),
            Stored::Trees(trees) => Hash::downcast(trees)?.first_deadline_ms(),
        }
    }

    /// See [`Hash::end_ms`]. `None` for another type.
    #[inline]
    pub(crate) fn end_ms(self) -> Option<u64> {
        match self {
            Stored::Packed(packed) => packed.deadline_ms(|| self.row_count() - 1),
            Stored::Trees(trees) => Hash::downcast(trees)?.end_ms(),
        }
    }

    /// The value of a hash's field, unless it is overdue at `now_ms`. It is borrowed from the item.
    pub(crate) fn living_field(self, name: &[u8], now_ms: u64) -> Option<&'a [u8]> {
        match self {
            Stored::Packed(packed) => {
                self.typed::<Hash>()?.living_field(name, now_ms)?;
                let all = packed.elements().view::<Fields>(packed.item);
                all.position(|row| Fields::decode(row).name == name).map(|at| Fields::decode(all.row(at).bytes).value)
            }
            Stored::Trees(trees) => Hash::downcast(trees)?.living_field(name, now_ms).map(|it| it.value),
        }
    }
}
