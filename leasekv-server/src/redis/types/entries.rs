//! The entries of a stream.
//!
//! Most entries of a stream have the same field names, so the stream keeps one set of names for them. A row has three
//! numbers: the two parts of the ID, and how many bytes the row saves by leaving out the names. If it saves none, the
//! entry's names and values follow, [packed](crate::redis::pack). Otherwise only the values follow, each with its length.

use std::ops::Range;

use smallvec::SmallVec;

use super::Text;
use super::block::{Layout, NewRow, Row, put_number, take_number};
use super::sequence::{Elements, Sequence};
use super::stream::EntryId;
use crate::redis::packed::{Args, pack, packed_len};

/// Names are shared only up to this total length, because no count of memory includes them.
const MAX_NAMES_BYTES: usize = 512;

#[derive(Clone, Debug, Default)]
pub(crate) struct Entries {
    pub(super) rows: Sequence<Identified>,
    /// The packed field names of the entry that was added when the stream was last empty.
    names: Option<Text>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Identified;

impl Layout for Identified {
    type Key = EntryId;

    const OVERHEAD_BYTES: usize = 8;

    fn key(mut row: Row) -> EntryId {
        take_id(&mut row.bytes)
    }

    fn payload(mut row: &[u8]) -> usize {
        take_id(&mut row);
        take_number(&mut row) as usize + row.len()
    }
}

#[inline]
fn take_id(row: &mut &[u8]) -> EntryId {
    EntryId(take_number(row), take_number(row))
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub id: EntryId,
    /// The stream's names, if `words` lacks them.
    names: Option<&'a [u8]>,
    words: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Each field name, followed by its value.
    #[inline]
    pub(crate) fn words(self) -> impl ExactSizeIterator<Item = &'a [u8]> {
        let Entry { mut names, mut words, .. } = self;
        let len = names.as_mut().map_or_else(|| take_number(&mut words), |names| 2 * take_number(names));
        (0..len as usize).map(move |at| take_word(names.as_mut().filter(|_| at % 2 == 0).unwrap_or(&mut words)))
    }

    pub(crate) fn fields_and_values(self) -> Args<'a> {
        self.words().collect()
    }
}

#[inline]
fn take_word<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    let len = take_number(rest) as usize;
    rest.split_off(..len).expect("this process packed it")
}

impl Entries {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Positions beyond the end are ignored.
    pub(crate) fn range(&self, range: Range<usize>) -> impl Elements<Entry<'_>> {
        self.rows.range(range).map(|Row { bytes: mut words, .. }| {
            let (id, saved) = (take_id(&mut words), take_number(&mut words));
            Entry { id, names: self.names.as_deref().filter(|_| saved > 0), words }
        })
    }

    pub(crate) fn iter(&self) -> impl Elements<Entry<'_>> {
        self.range(0..usize::MAX)
    }

    /// The position of the first entry for whose ID `is_before` is `false`.
    pub(super) fn partition_point(&self, is_before: impl Fn(EntryId) -> bool) -> usize {
        self.rows.partition_point(|id| is_before(*id), |mut row| is_before(take_id(&mut row)))
    }

    /// Appends an entry. `words` are at least one pair of a name and a value.
    pub(super) fn push(&mut self, id: EntryId, words: &[&[u8]]) {
        let names = || words.iter().step_by(2).copied();
        let mut packed = Vec::new();
        if self.is_empty() {
            self.names = (names().map(|name| name.len() + 1).sum::<usize>() <= MAX_NAMES_BYTES).then(|| {
                pack(&names().collect::<Args>(), &mut packed);
                Text::new(&packed)
            });
            packed.clear();
        }
        let has_same_names = self.names.as_deref().is_some_and(|mut known| {
            2 * take_number(&mut known) == words.len() as u64 && names().all(|name| name == take_word(&mut known))
        });
        let (mut head, whole) = (SmallVec::new(), packed_len(words));
        packed.reserve(whole);
        if has_same_names {
            for value in words.iter().skip(1).step_by(2) {
                put_number(value.len() as u64, &mut head);
                packed.extend_from_slice(&head);
                packed.extend_from_slice(value);
                head.clear();
            }
        } else {
            pack(words, &mut packed);
        }
        [id.0, id.1, (whole - packed.len()) as u64].into_iter().for_each(|number| put_number(number, &mut head));
        self.rows.insert(self.len(), 0, NewRow::Parts(&[&head, &packed]));
    }

    /// Positions beyond the end are ignored.
    pub(crate) fn remove_range(&mut self, range: Range<usize>) {
        self.rows.remove(range);
    }
}
