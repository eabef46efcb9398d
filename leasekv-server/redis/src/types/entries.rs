//! The entries of a stream.
//!
//! Most entries of a stream have the same field names, so the stream keeps one set of names for them. A row has three
//! numbers: the two parts of the ID, and how many bytes the row saves by leaving out the names. If it saves none, the
//! entry's names and values follow, [packed](crate::pack). Otherwise only the values follow, each with its length.

use std::ops::Range;
use std::sync::OnceLock;

use super::Text;
use super::block::{Draft, Layout, NewRow, Row, put_number, take_number};
use super::sequence::{Elements, Sequence};
use super::stream::EntryId;
use crate::packed::Args;

/// Names are shared only up to this total length, because no count of memory includes them.
pub(super) const MAX_NAMES_BYTES: usize = 512;

#[derive(Clone, Debug, Default)]
pub(crate) struct Entries {
    pub(super) rows: Sequence<Identified>,
    /// The entry that was added when the stream was last empty, packed without its values.
    names: Option<Text>,
    /// Caches the number of entries in Redis' first block, once that is full. Only a removal can change it.
    pub(crate) first_block_len: OnceLock<Option<u8>>,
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
    pub(crate) id: EntryId,
    /// The stream's names, if `words` lacks them.
    names: Option<&'a [u8]>,
    words: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Each field name, followed by its value.
    #[inline]
    pub(crate) fn words(self) -> impl ExactSizeIterator<Item = &'a [u8]> {
        let Entry { mut names, mut words, .. } = self;
        let len = take_number(names.as_mut().unwrap_or(&mut words));
        (0..len as usize).map(move |at| take_word(names.as_mut().filter(|_| at % 2 == 0).unwrap_or(&mut words)))
    }

    pub(crate) fn fields_and_values(self) -> Args<'a> {
        self.words().collect()
    }
}

fn put_word(word: &[u8], to: &mut Draft) {
    put_number(word.len() as u64, to);
    to.extend(word);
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

    pub(crate) fn get(&self, id: EntryId) -> Option<Entry<'_>> {
        self.range(self.partition_point(|it| it < id)..usize::MAX).next().filter(|it| it.id == id)
    }

    /// The position of the first entry for whose ID `is_before` is `false`.
    pub(super) fn partition_point(&self, is_before: impl Fn(EntryId) -> bool) -> usize {
        self.rows.partition_point(|id| is_before(*id), |mut row| is_before(take_id(&mut row)))
    }

    /// Appends an entry. `words` are at least one pair of a name and a value.
    pub(super) fn push(&mut self, id: EntryId, words: &[&[u8]]) {
        let (names, mut row) = (|| words.iter().step_by(2).copied(), Draft::new());
        if self.is_empty() {
            self.names = (names().map(|name| name.len() + 1).sum::<usize>() <= MAX_NAMES_BYTES).then(|| {
                put_number(words.len() as u64, &mut row);
                names().for_each(|name| put_word(name, &mut row));
                Text::new(&row)
            });
            row.clear();
        }
        let same_names = self.names.as_deref().filter(|&(mut known)| {
            take_number(&mut known) == words.len() as u64 && names().all(|name| name == take_word(&mut known))
        });
        [id.0, id.1, same_names.map_or(0, <[u8]>::len) as u64].into_iter().for_each(|it| put_number(it, &mut row));
        row.reserve_exact(words.iter().map(|word| word.len() + 4).sum());
        if same_names.is_some() {
            words.iter().skip(1).step_by(2).for_each(|value| put_word(value, &mut row));
        } else {
            put_number(words.len() as u64, &mut row);
            words.iter().for_each(|word| put_word(word, &mut row));
        }
        self.rows.insert(self.len(), 0, NewRow::Parts(&[&row]));
    }

    /// Positions beyond the end are ignored.
    pub(crate) fn remove_range(&mut self, range: Range<usize>) {
        if !range.is_empty() {
            self.first_block_len.take();
        }
        self.rows.remove(range);
    }
}
