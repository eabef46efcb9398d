//! The two counts of memory. Both depend only on the contents, so undoing a change restores them.

use std::ops::{Add, Sub};

use super::block::Layout;
use super::entries::{Identified, MAX_NAMES_BYTES};
use super::hash::Fields;
use super::list::Plain;
use super::sequence::Totals;
use super::sorted_set::{Ranks, Scores};
use super::table::Members;
use super::{Collection, Kind};
use crate::rope::ELEMENT_BYTES;

/// What the nominal count adds for the root of a collection's trees.
const ROOT_BYTES: usize = 160;
/// The memory of an entry in the index of deadlines.
const INDEX_BYTES: usize = 32;
/// A large sorted set has short members twice. They count twice up to this average length.
const MAX_SECOND_COPY_BYTES: usize = 44;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// The count for `MEMORY USAGE`, and for estimates of replies and disk space. It must never change, nor depend on the
    /// platform: in old logs, every member runs scripts that may store it.
    pub(crate) nominal: usize,
    /// The approximate memory. It never exceeds the nominal count, so an update fills no store.
    pub(crate) footprint: usize,
}

impl Add for Size {
    type Output = Size;

    #[inline]
    fn add(self, other: Size) -> Size {
        Size { nominal: self.nominal + other.nominal, footprint: self.footprint + other.footprint }
    }
}

impl Sub for Size {
    type Output = Size;

    #[inline]
    fn sub(self, other: Size) -> Size {
        Size { nominal: self.nominal - other.nominal, footprint: self.footprint - other.footprint }
    }
}

impl Size {
    #[inline]
    pub(crate) fn both(bytes: usize) -> Size {
        Size { nominal: bytes, footprint: bytes }
    }

    #[inline]
    fn of_rows<L: Layout>(Totals { len, payload }: Totals) -> Size {
        Size { nominal: ROOT_BYTES + payload + len * ELEMENT_BYTES, footprint: payload + len * L::OVERHEAD_BYTES }
    }

    #[inline]
    pub(super) fn of(kind: Kind, all: Totals, deadlines: Option<Totals>) -> Size {
        let sorted = |all: Totals| {
            let table = all.payload.min(all.len * MAX_SECOND_COPY_BYTES) + all.len * Scores::OVERHEAD_BYTES;
            Size::of_rows::<Ranks>(all) + Size { nominal: all.len * ELEMENT_BYTES, footprint: table }
        };
        match kind {
            Kind::List => Size::of_rows::<Plain>(all),
            Kind::Set => Size::of_rows::<Members>(all),
            Kind::SortedSet => sorted(all),
            Kind::Hash => {
                let index = Size { nominal: 0, footprint: INDEX_BYTES };
                Size::of_rows::<Fields>(all) + deadlines.map_or_else(Size::default, |it| sorted(it) + index)
            }
            // A stream is never packed into its item.
            Kind::Stream => Size::of_rows::<Identified>(all) + Size { nominal: 0, footprint: ROOT_BYTES },
        }
    }
}

impl Collection {
    /// An upper bound on the payload of one element; `None` if it is unknown.
    pub(crate) fn longest_element(&self) -> Option<usize> {
        match self {
            Collection::List(list) => list.0.longest_row(),
            Collection::Set(set) => set.0.longest_row(),
            Collection::SortedSet(set) => set.ranked.longest_row(),
            Collection::Hash(hash) => hash.fields.0.longest_row(),
            Collection::Stream(stream) => Some(stream.entries.rows.longest_row()? + MAX_NAMES_BYTES),
        }
    }

    /// The size without the key.
    #[inline]
    pub(crate) fn size(&self) -> Size {
        match self {
            Collection::List(list) => Size::of(Kind::List, list.0.totals(), None),
            Collection::Set(set) => Size::of(Kind::Set, set.0.totals(), None),
            Collection::SortedSet(set) => Size::of(Kind::SortedSet, set.ranked.totals(), None),
            Collection::Hash(hash) => {
                let deadlines = Some(hash.deadlines.ranked.totals()).filter(|it| it.len > 0);
                Size::of(Kind::Hash, hash.fields.0.totals(), deadlines)
            }
            Collection::Stream(stream) => {
                Size::of(Kind::Stream, stream.entries.rows.totals(), None) + Size::both(stream.group_bytes())
            }
        }
    }
}
