//! The collection types: lists, hashes, sets, sorted sets and streams. All are built on copy-on-write trees
//! ([ropes](crate::rope)), which share memory with snapshots and are freed incrementally.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | a [`Collection`] of any type |
//! | `text` | the bytes of an element |
//! | `table` | a map from names to values, and the sets and sorted sets built on it |
//! | `hash` | a hash, with the deadlines of its fields |
//! | `stream` | a stream with its consumer groups |
//! | `packing` | the form in which small collections are kept in memory |
//! | `rows` | the encoding of collections in snapshots and backups |

mod hash;
mod packing;
pub(crate) mod rows;
pub(super) mod stream;
mod table;
mod text;

use crate::rope::{ELEMENT_BYTES, Rope};
pub(super) use hash::{Field, Hash, SavedField};
pub(super) use packing::{Packed, Stored};
pub(super) use stream::Stream;
pub(super) use table::{ScoredMember, Set, Slot, SortedSet, Table};
pub(super) use text::Text;

pub(super) type List = Rope<Text>;

/// A value of any type other than string.
#[derive(Clone, Debug)]
pub(crate) enum Collection {
    List(Box<List>),
    Hash(Box<Hash>),
    Set(Box<Set>),
    SortedSet(Box<SortedSet>),
    Stream(Box<Stream>),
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
    ($($name:ident),*) => {$(
        impl CollectionType for $name {
            const KIND: Kind = Kind::$name;

            fn from_collection(collection: Collection) -> Option<Self> {
                match collection {
                    Collection::$name(it) => Some(*it),
                    _ => None,
                }
            }

            fn downcast(collection: &Collection) -> Option<&Self> {
                match collection {
                    Collection::$name(it) => Some(it),
                    _ => None,
                }
            }

            fn downcast_mut(collection: &mut Collection) -> Option<&mut Self> {
                match collection {
                    Collection::$name(it) => Some(it),
                    _ => None,
                }
            }

            fn into_collection(self) -> Collection {
                Collection::$name(Box::new(self))
            }
        }
    )*};
}

types!(List, Hash, Set, SortedSet, Stream);

impl Collection {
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

    /// Calls [`Rope::touch_step`] for the tree with which most commands begin.
    pub(super) fn touch_step(&self, step: usize) -> Option<u64> {
        match self {
            Collection::List(list) => list.touch_step(step),
            Collection::Hash(hash) => hash.fields().slots().touch_step(step),
            Collection::Set(set) => set.slots().touch_step(step),
            Collection::SortedSet(set) => set.scores().slots().touch_step(step),
            Collection::Stream(_) => None,
        }
    }

    /// The collection's approximate memory use, in bytes.
    ///
    /// The result must not depend on the platform or compiler. Scripts run on every member, and a script that stores
    /// the result of MEMORY USAGE must write the same data everywhere.
    pub(super) fn memory(&self) -> usize {
        /// The fixed memory overhead of a collection, for the root nodes of its trees.
        const ROOT_BYTES: usize = 160;
        let sorted = |set: &SortedSet| set.scores().slots().memory() + set.len() * ELEMENT_BYTES;
        ROOT_BYTES
            + match self {
                Collection::List(list) => list.memory(),
                Collection::Hash(hash) => {
                    hash.fields().slots().memory() + hash.deadlines().map_or(0, |it| ROOT_BYTES + sorted(it))
                }
                Collection::Set(set) => set.slots().memory(),
                Collection::SortedSet(set) => sorted(set),
                Collection::Stream(stream) => stream.memory(),
            }
    }
}
