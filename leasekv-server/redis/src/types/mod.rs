//! The collection types: lists, hashes, sets, sorted sets and streams. All keep their elements as rows in blocks of
//! bytes. The blocks of a large collection are the leaves of a copy-on-write [tree](crate::rope::tree), which shares
//! memory with snapshots and is freed incrementally. A collection of one block is inside its item.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | a [`Collection`] of any type |
//! | `block` | rows in one allocation |
//! | `sequence` | any number of rows, in an item or in a tree |
//! | `text` | bytes that are cheap to clone |
//! | `list` | a list |
//! | `table` | a map from names to values, and the sets built on it |
//! | `sorted_set` | a sorted set |
//! | `hash` | a hash, with the deadlines of its fields |
//! | `entries`, `pending`, `stream` | the entries of a stream, its pending entries, and the stream with its consumer groups |
//! | `size` | the counts of memory |
//! | `packing` | small collections inside their items |
//! | `rows` | the encoding of collections in snapshots and backups |

mod block;
mod entries;
mod hash;
mod list;
mod packing;
pub(super) mod pending;
pub(crate) mod rows;
mod sequence;
mod size;
mod sorted_set;
pub(super) mod stream;
mod table;
#[cfg(test)]
mod tests;
mod text;

pub(super) use entries::Entry;
pub(super) use hash::{Fields, Hash, SavedField};
pub(super) use list::List;
pub(super) use packing::{Packed, Stored};
pub(super) use sequence::Elements;
pub(super) use size::Size;
pub(super) use sorted_set::{Scores, SortedSet};
pub(super) use stream::Stream;
pub(super) use table::{ByCursor, Format, Members, Name, Set, Slot, Table, cursor};
pub(super) use text::Text;

/// A value of any type other than string.
#[derive(Clone, Debug)]
pub(crate) enum Collection {
    List(List),
    Hash(Hash),
    Set(Set),
    SortedSet(SortedSet),
    Stream(Box<Stream>),
}

impl Collection {
    /// Moves the blocks that begin at these positions to new allocations. The groups of a stream stay where they are.
    pub(super) fn relocate(&mut self, positions: std::ops::Range<usize>) {
        match self {
            Collection::List(list) => list.0.relocate(positions),
            Collection::Set(set) => set.0.relocate(positions),
            Collection::SortedSet(set) => set.relocate(positions),
            Collection::Hash(hash) => {
                hash.fields.0.relocate(positions.clone());
                hash.deadlines.relocate(positions);
            }
            Collection::Stream(stream) => stream.entries.rows.relocate(positions),
        }
    }
}

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    List,
    Hash,
    Set,
    SortedSet,
    Stream,
}

impl Kind {
    /// In the order of their declaration.
    const ALL: [Kind; 5] = [Kind::List, Kind::Hash, Kind::Set, Kind::SortedSet, Kind::Stream];

    /// The name in replies to TYPE.
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::List => "list",
            Kind::Hash => "hash",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
        }
    }
}

/// A concrete type that a [`Collection`] can hold, such as a list or a hash.
pub(crate) trait CollectionType: Clone + Default {
    const KIND: Kind;

    fn from_collection(collection: Collection) -> Option<Self>;
    fn downcast(collection: &Collection) -> Option<&Self>;
    fn downcast_mut(collection: &mut Collection) -> Option<&mut Self>;
    fn into_collection(self) -> Collection;
}

macro_rules! types {
    ($($name:ident $(in $unbox:tt)?),*) => {$(
        impl CollectionType for $name {
            const KIND: Kind = Kind::$name;

            #[inline]
            fn from_collection(collection: Collection) -> Option<Self> {
                match collection {
                    Collection::$name(it) => Some($($unbox)? it),
                    _ => None,
                }
            }

            #[inline]
            fn downcast(collection: &Collection) -> Option<&Self> {
                match collection {
                    Collection::$name(it) => Some(it),
                    _ => None,
                }
            }

            #[inline]
            fn downcast_mut(collection: &mut Collection) -> Option<&mut Self> {
                match collection {
                    Collection::$name(it) => Some(it),
                    _ => None,
                }
            }

            fn into_collection(self) -> Collection {
                Collection::$name(self.into())
            }
        }
    )*};
}

types!(List, Hash, Set, SortedSet, Stream in *);

impl Collection {
    #[inline]
    fn kind(&self) -> Kind {
        match self {
            Collection::List(_) => Kind::List,
            Collection::Hash(_) => Kind::Hash,
            Collection::Set(_) => Kind::Set,
            Collection::SortedSet(_) => Kind::SortedSet,
            Collection::Stream(_) => Kind::Stream,
        }
    }

    /// The number of [rows] (records) that encode this collection in a snapshot: one per element, plus at least one for
    /// a stream's metadata. A key is deleted when this count reaches 0, so an empty list is deleted but an empty stream
    /// is kept.
    pub(super) fn row_count(&self) -> usize {
        match self {
            Collection::List(list) => list.len(),
            Collection::Hash(hash) => hash.fields().len(),
            Collection::Set(set) => set.len(),
            Collection::SortedSet(set) => set.len(),
            Collection::Stream(stream) => stream.row_count(),
        }
    }

    /// Prefetches the tree with which most commands begin: see [`touch_step`](crate::rope::tree::Tree::touch_step).
    pub(super) fn touch_step(&self, step: usize) -> Option<u64> {
        match self {
            Collection::List(list) => list.0.touch_step(step),
            Collection::Hash(hash) => hash.fields.0.touch_step(step),
            Collection::Set(set) => set.0.touch_step(step),
            Collection::SortedSet(set) => set.touch_step(step),
            Collection::Stream(_) => None,
        }
    }
}
