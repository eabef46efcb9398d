//! Small collections as plain bytes, which take a fraction of the memory of their trees.
//!
//! Commands work on trees, and [`Stored`] unpacks them on demand. No result may depend on whether a collection is packed,
//! because that differs from member to member. The bytes never leave the process.
//!
//! They begin with the [`Kind`], the number of rows, and two bytes for [`Collection::memory`]. The rest is in `postcard`:
//!
//! | type | before the rows | a row | order |
//! | --- | --- | --- | --- |
//! | list | the serial number | an element | position |
//! | set | | a member | cursor |
//! | hash | a [`HashHead`] | a [`FieldRow`] | cursor |
//! | sorted set | the serial number | a member and its score | rank |

use std::borrow::Cow;

use postcard::ser_flavors::{Flavor, Slice};
use serde::{Deserialize, Serialize};

use super::{Collection, CollectionType, Field, Hash, Kind, List, Set, SortedSet, Table, Text};
use crate::rope::MAX_WIDTH;

/// The most bytes of a packed collection.
const MAX_BYTES: usize = 2048;
const HEADER_BYTES: usize = 4;

/// A field's name, value, number and deadline.
type FieldRow<'a> = (&'a [u8], &'a [u8], u64, Option<u64>);

#[derive(Serialize, Deserialize)]
struct HashHead {
    first_deadline_ms: Option<u64>,
    /// See [`Hash::end_ms`].
    end_ms: Option<u64>,
    next_number: u64,
}

impl Collection {
    /// Whether the type and the number of elements allow packing. They must fit into one leaf, so that unpacking is quick.
    pub(crate) fn may_pack(&self) -> bool {
        self.kind() != Kind::Stream && (1..=MAX_WIDTH).contains(&self.row_count())
    }

    /// Passes the packed collection to `take`; `None` if it is too large. Lists and sorted sets keep `serial`.
    pub(crate) fn pack<R>(&self, serial: u64, take: impl FnOnce(&[u8]) -> R) -> Option<R> {
        let memory = u16::try_from(self.memory()).ok().filter(|_| self.may_pack())?;
        let mut buffer = [0; MAX_BYTES];
        let mut to = postcard::Serializer { output: Slice::new(&mut buffer) };
        (self.kind() as u8, self.row_count() as u8, memory.to_le_bytes()).serialize(&mut to).ok()?;
        match self {
            Collection::List(list) => write(&mut to, serial, list.iter()),
            Collection::Set(set) => write(&mut to, (), set.slots().iter().map(|it| &it.name)),
            Collection::Hash(hash) => {
                let (first_deadline_ms, end_ms) = (hash.first_deadline_ms(), hash.end_ms());
                let fields = hash.with_deadlines(0..usize::MAX);
                let rows = fields.map(|(it, deadline_ms)| (&it.name, &it.value.text, it.value.number, deadline_ms));
                write(&mut to, HashHead { first_deadline_ms, end_ms, next_number: hash.next_number }, rows)
            }
            Collection::SortedSet(set) => write(&mut to, serial, set.ranked().iter().map(|it| (&it.name, it.score))),
            Collection::Stream(_) => None,
        }?;
        Some(take(to.output.finalize().ok()?))
    }
}

fn write(
    to: &mut postcard::Serializer<Slice>,
    head: impl Serialize,
    mut rows: impl Iterator<Item = impl Serialize>,
) -> Option<()> {
    head.serialize(&mut *to).ok()?;
    rows.try_for_each(|row| row.serialize(&mut *to).ok())
}

/// The bytes from [`Collection::pack`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packed<'a>(pub &'a [u8]);

impl<'a> Packed<'a> {
    fn kind(self) -> Kind {
        Kind::ALL[usize::from(self.0[0])]
    }

    fn row_count(self) -> usize {
        self.0[1].into()
    }

    fn memory(self) -> usize {
        u16::from_le_bytes([self.0[2], self.0[3]]).into()
    }

    #[inline]
    fn read<Head: Deserialize<'a>, Row: Deserialize<'a>>(self) -> (Head, impl Iterator<Item = Row>) {
        let mut from = postcard::Deserializer::from_bytes(&self.0[HEADER_BYTES..]);
        let head = Head::deserialize(&mut from).expect("this process packed it");
        (head, (0..self.row_count()).map(move |_| Row::deserialize(&mut from).expect("this process packed it")))
    }

    /// `None` for another type.
    #[inline]
    fn hash(self) -> Option<(HashHead, impl Iterator<Item = FieldRow<'a>>)> {
        (self.kind() == Kind::Hash).then(|| self.read())
    }

    pub(crate) fn serial(self) -> Option<u64> {
        matches!(self.kind(), Kind::List | Kind::SortedSet).then(|| self.read::<u64, ()>().0)
    }

    /// Builds the trees. If there are `names`, all other members or fields are left out.
    pub(crate) fn unpack(self, names: Option<&[&[u8]]>) -> Collection {
        let is_wanted = |name: &[u8]| names.is_none_or(|names| names.contains(&name));
        let room = names.map_or(usize::MAX, <[_]>::len).min(self.row_count());
        match self.kind() {
            Kind::List => List::from_leaf(self.read::<u64, Text>().1.collect()).into_collection(),
            Kind::Set => {
                let members = self.read::<(), &[u8]>().1.filter(|name| is_wanted(name));
                Set::from_few(room, members.map(|name| (Text::new(name), ()))).into_collection()
            }
            Kind::Hash => {
                let ((head, rows), mut deadlines) = (self.read::<HashHead, FieldRow>(), Vec::new());
                let fields = rows.filter(|row| is_wanted(row.0)).map(|(name, value, number, deadline_ms)| {
                    if let Some(deadline_ms) = deadline_ms {
                        deadlines.push((name, deadline_ms));
                    }
                    (Text::new(name), Field { number, text: Text::new(value) })
                });
                Hash::from_few(Table::from_few(room, fields), head.next_number, deadlines).into_collection()
            }
            Kind::SortedSet => {
                let members = self.read::<u64, (&[u8], f64)>().1.filter(|row| is_wanted(row.0));
                SortedSet::from_few(room, members).into_collection()
            }
            Kind::Stream => unreachable!("streams are not packed"),
        }
    }
}

/// A collection in either form. Only the functions that return a [`Cow`] unpack it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stored<'a> {
    Packed(Packed<'a>),
    Trees(&'a Collection),
}

impl<'a> Stored<'a> {
    pub(crate) fn kind(self) -> Kind {
        match self {
            Stored::Packed(packed) => packed.kind(),
            Stored::Trees(trees) => trees.kind(),
        }
    }

    /// See [`Collection::row_count`].
    pub(crate) fn row_count(self) -> usize {
        match self {
            Stored::Packed(packed) => packed.row_count(),
            Stored::Trees(trees) => trees.row_count(),
        }
    }

    /// See [`Collection::memory`]. It is the same in both forms.
    pub(crate) fn memory(self) -> usize {
        match self {
            Stored::Packed(packed) => packed.memory(),
            Stored::Trees(trees) => trees.memory(),
        }
    }

    pub(crate) fn unpacked(self) -> Cow<'a, Collection> {
        match self {
            Stored::Packed(packed) => Cow::Owned(packed.unpack(None)),
            Stored::Trees(trees) => Cow::Borrowed(trees),
        }
    }

    /// The collection as a `T`; `None` for another type. If there are `names`, it may lack all other members or fields.
    pub(crate) fn typed<T: CollectionType>(self, names: Option<&[&[u8]]>) -> Option<Cow<'a, T>> {
        match self {
            Stored::Packed(packed) if packed.kind() != T::KIND => None,
            Stored::Packed(packed) => T::from_collection(packed.unpack(names)).map(Cow::Owned),
            Stored::Trees(trees) => T::downcast(trees).map(Cow::Borrowed),
        }
    }

    /// The earliest deadline of a hash's fields.
    pub(crate) fn first_deadline_ms(self) -> Option<u64> {
        match self {
            Stored::Packed(packed) => packed.hash()?.0.first_deadline_ms,
            Stored::Trees(trees) => Hash::downcast(trees)?.first_deadline_ms(),
        }
    }

    /// See [`Hash::end_ms`]. `None` for another type.
    pub(crate) fn end_ms(self) -> Option<u64> {
        match self {
            Stored::Packed(packed) => packed.hash()?.0.end_ms,
            Stored::Trees(trees) => Hash::downcast(trees)?.end_ms(),
        }
    }

    /// The value of a hash's field, unless it is overdue at `now_ms`.
    pub(crate) fn living_field(self, name: &[u8], now_ms: u64) -> Option<&'a [u8]> {
        match self {
            Stored::Packed(packed) => {
                let (_, value, _, deadline_ms) = packed.hash()?.1.find(|row| row.0 == name)?;
                deadline_ms.is_none_or(|it| it > now_ms).then_some(value)
            }
            Stored::Trees(trees) => Hash::downcast(trees)?.living_field(name, now_ms).map(|it| &*it.text),
        }
    }
}
