//! A block: up to about 2 KiB of *rows*, which are byte strings, in one allocation.
//!
//! The rows come first, without gaps. An index follows, with an entry for each row: the `u16` offset of the row's end,
//! and in some layouts a `u32` tag by which rows are searched. A *narrow* block keeps only the highest byte of each tag.
//!
//! A long row has an allocation of its own, so that copying or changing the block does not copy it.

use std::fmt::Debug;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;

use crate::budget::Budget;
use crate::buffer::{join, relocate};
use crate::rope::tree::{FULL, Leaf};

/// The size of a full block.
const FULL_BYTES: Budget = Budget { usual: 2048, least: 48 };
/// A longer row is not stored inside its block.
pub(super) const MAX_INLINE_BYTES: usize = 1024;
/// Towards a full block, rows count at least this much each. So there are fewer than 256.
const MIN_ROW_BYTES: usize = 9;
/// Towards a full block, a row with its own allocation counts this much more.
const SHARED_ROW_BYTES: usize = 56;
/// A block's capacity is a multiple of this.
const GROWTH: usize = 128;

/// What the rows of a block mean.
pub(crate) trait Layout: Copy + Debug + Default + Send + Sync + 'static {
    /// See [`Leaf::Key`].
    type Key: Clone + Send + Sync;

    const HAS_TAGS: bool = false;
    /// The typical memory of a row, besides its payload.
    const OVERHEAD_BYTES: usize;

    fn key(row: Row) -> Self::Key;

    /// The number of the user's bytes that a row stands for.
    fn payload(row: &[u8]) -> usize;
}

/// The size of an entry in the index.
#[inline]
fn entry_bytes<L: Layout>(is_narrow: bool) -> usize {
    match (L::HAS_TAGS, is_narrow) {
        (false, _) => 2,
        (true, true) => 3,
        (true, false) => 6,
    }
}

/// A stored row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    /// The [stored part](View::stored_tag) of the tag; 0 in a layout without tags.
    pub(crate) tag: u32,
    pub(crate) is_narrow: bool,
    pub(crate) bytes: &'a [u8],
    /// The allocation of `bytes`, if they have their own.
    pub(crate) shared: Option<&'a Arc<[u8]>>,
}

/// The contents of a row that is to be stored.
#[derive(Clone, Copy, Debug)]
pub(super) enum NewRow<'a> {
    /// These bytes, one part after the other.
    Parts(&'a [&'a [u8]]),
    Shared(&'a Arc<[u8]>),
}

impl NewRow<'_> {
    pub(super) fn len(self) -> usize {
        match self {
            NewRow::Parts(parts) => total_len(parts),
            NewRow::Shared(row) => row.len(),
        }
    }
}

/// Read access to a block, wherever it is stored.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct View<'a, L> {
    rows: &'a [u8],
    index: &'a [u8],
    shared: &'a [Option<Arc<[u8]>>],
    len: usize,
    pub(crate) is_narrow: bool,
    layout: PhantomData<L>,
}

impl<'a, L: Layout> View<'a, L> {
    #[inline]
    fn new(bytes: &'a [u8], shared: &'a [Option<Arc<[u8]>>], len: usize, is_narrow: bool) -> Self {
        let (rows, index) = bytes.split_at(bytes.len() - len * entry_bytes::<L>(is_narrow));
        View { rows, index, shared, len, is_narrow, layout: PhantomData }
    }

    #[inline]
    pub(super) fn len(self) -> usize {
        self.len
    }

    #[inline]
    fn width(self) -> usize {
        entry_bytes::<L>(self.is_narrow)
    }

    /// What this block keeps of a tag. The other bits are 0.
    #[inline]
    pub(super) fn stored_tag(self, tag: u32) -> u32 {
        if self.is_narrow { tag & 0xFF00_0000 } else { tag }
    }

    /// The offset at which the row `at` begins. `at` may be the number of rows.
    #[inline]
    fn offset(self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |before| read_u16(self.index, before * self.width()))
    }

    #[inline]
    pub(super) fn tag(self, at: usize) -> u32 {
        let start = at * self.width() + size_of::<u16>();
        match (L::HAS_TAGS, self.is_narrow) {
            (false, _) => 0,
            (true, true) => u32::from(self.index[start]) << 24,
            (true, false) => u32::from_be_bytes(self.index[start..start + 4].try_into().expect("it has four bytes")),
        }
    }

    #[inline]
    pub(super) fn row(self, at: usize) -> Row<'a> {
        let shared = self.shared.get(at).and_then(Option::as_ref);
        let bytes = match shared {
            Some(shared) => &shared[..],
            None => &self.rows[self.offset(at)..self.offset(at + 1)],
        };
        Row { tag: self.tag(at), is_narrow: self.is_narrow, bytes, shared }
    }

    /// The position of the first row that is wanted.
    #[inline]
    pub(super) fn position(self, is_wanted: impl Fn(&[u8]) -> bool) -> Option<usize> {
        if !self.shared.is_empty() {
            return (0..self.len).position(|at| is_wanted(self.row(at).bytes));
        }
        let (mut start, mut ends) = (0, self.index.chunks_exact(self.width()).map(|entry| read_u16(entry, 0)));
        ends.position(|end| is_wanted(&self.rows[std::mem::replace(&mut start, end)..end]))
    }

    /// Like `slice::partition_point`, with a predicate on the rows' positions.
    #[inline]
    pub(super) fn partition_point(self, is_before: impl Fn(usize) -> bool) -> usize {
        let (mut start, mut end) = (0, self.len());
        while start < end {
            let middle = (start + end) / 2;
            (start, end) = if is_before(middle) { (middle + 1, end) } else { (start, middle) };
        }
        start
    }
}

#[inline]
fn read_u16(bytes: &[u8], at: usize) -> usize {
    u16::from_le_bytes(bytes[at..at + size_of::<u16>()].try_into().expect("it has two bytes")).into()
}

/// Adds `distance`, which wraps around, to the offsets in some entries of an index.
#[inline]
fn shift_offsets(entries: &mut [u8], width: usize, distance: usize) {
    for entry in entries.chunks_exact_mut(width) {
        let end = u16::from_le_bytes([entry[0], entry[1]]).wrapping_add(distance as u16);
        entry[..size_of::<u16>()].copy_from_slice(&end.to_le_bytes());
    }
}

/// A block that can be changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Block<L> {
    /// The rows and the index.
    bytes: Vec<u8>,
    /// For each row, its own allocation if it has one. It is then empty in `bytes`. This is empty if no row has one.
    shared: Vec<Option<Arc<[u8]>>>,
    len: usize,
    payload: usize,
    is_narrow: bool,
    layout: PhantomData<L>,
}

impl<L: Layout> Block<L> {
    pub(super) fn narrow() -> Block<L> {
        Block { is_narrow: true, ..Block::default() }
    }

    #[inline]
    pub(super) fn view(&self) -> View<'_, L> {
        View::new(&self.bytes, &self.shared, self.len, self.is_narrow)
    }

    /// Replaces the rows at these positions by `new`, a tag and a row.
    pub(super) fn splice(&mut self, old: Range<usize>, new: Option<(u32, NewRow)>) {
        let (view, width) = (self.view(), self.view().width());
        let (start, end, index) = (view.offset(old.start), view.offset(old.end), view.rows.len());
        self.payload -= old.clone().map(|at| L::payload(view.row(at).bytes)).sum::<usize>();
        let (parts, shared) = match new {
            Some((_, NewRow::Shared(row))) => (&[][..], Some(Arc::clone(row))),
            Some((_, NewRow::Parts(parts))) if total_len(parts) > MAX_INLINE_BYTES => (&[][..], Some(join(&[parts]))),
            Some((_, NewRow::Parts(parts))) => (parts, None),
            None => (&[][..], None),
        };
        let (new_end, added) = (start + total_len(parts), usize::from(new.is_some()));

        // Two stretches move: the later rows with the earlier entries, and the later entries.
        let (middle, last) = (end..index + old.start * width, index + old.end * width..self.bytes.len());
        let entry = new_end + middle.len();
        let (new_last, total) = (entry + added * width, entry + added * width + last.len());
        if total > self.bytes.len() {
            self.bytes.reserve_exact(total.next_multiple_of(GROWTH) - self.bytes.len());
            self.bytes.resize(total, 0);
        }
        let mut moves = [(middle, new_end), (last, new_last)];
        if new_end > end {
            moves.reverse();
        }
        for (from, to) in moves {
            if from.start != to {
                self.bytes.copy_within(from, to);
            }
        }
        self.bytes.truncate(total);
        if new_end != end {
            shift_offsets(&mut self.bytes[new_last..], width, new_end.wrapping_sub(end));
        }

        if let Some((tag, _)) = new {
            let mut at = start;
            for part in parts {
                self.bytes[at..at + part.len()].copy_from_slice(part);
                at += part.len();
            }
            let ([a, b], [c, d, e, f]) = ((new_end as u16).to_le_bytes(), tag.to_be_bytes());
            self.bytes[entry..new_last].copy_from_slice(&[a, b, c, d, e, f][..width]);
            self.payload += L::payload(shared.as_deref().unwrap_or(&self.bytes[start..new_end]));
        }
        if shared.is_some() || !self.shared.is_empty() {
            self.shared.resize(self.len, None);
            self.shared.splice(old.clone(), new.map(|_| shared));
            self.forget_unused_list();
        }
        self.len = self.len - old.len() + added;
        assert!(total <= usize::from(u16::MAX));
        if self.bytes.capacity() > 2 * total + GROWTH {
            self.bytes = with_room(&self.bytes, total);
        }
    }

    fn forget_unused_list(&mut self) {
        if self.shared.iter().all(Option::is_none) {
            self.shared = Vec::new();
        }
    }

    /// Creates a block from some rows of others, which are all narrow or all wide.
    fn from_rows(sources: &[(View<L>, Range<usize>)]) -> Block<L> {
        let (width, is_narrow) = (sources[0].0.width(), sources[0].0.is_narrow);
        let span = |(view, rows): &(View<L>, Range<usize>)| view.offset(rows.start)..view.offset(rows.end);
        let total = sources.iter().map(|it| span(it).len() + it.1.len() * width).sum();
        let mut block = Block { bytes: with_room(&[], total), is_narrow, ..Block::default() };
        sources.iter().for_each(|it| block.bytes.extend_from_slice(&it.0.rows[span(it)]));
        let mut offset = 0_usize;
        for source @ (view, rows) in sources {
            assert_eq!(view.is_narrow, is_narrow);
            let entries = block.bytes.len();
            block.bytes.extend_from_slice(&view.index[rows.start * width..rows.end * width]);
            shift_offsets(&mut block.bytes[entries..], width, offset.wrapping_sub(span(source).start));
            offset += span(source).len();
            block.len += rows.len();
            block.payload += rows.clone().map(|at| L::payload(view.row(at).bytes)).sum::<usize>();
        }
        if sources.iter().any(|(view, _)| !view.shared.is_empty()) {
            block.shared.reserve_exact(block.len);
            for (view, rows) in sources {
                block.shared.extend(rows.clone().map(|at| view.row(at).shared.cloned()));
            }
            block.forget_unused_list();
        }
        block
    }

    /// The block's bytes, and the trailer by which [`Span`] finds them again. `None` if it has rows outside them.
    #[inline]
    pub(super) fn packed(&self) -> Option<(&[u8], Trailer)> {
        self.shared.is_empty().then_some((&self.bytes[..], trailer(self.view(), self.payload)?))
    }
}

fn total_len(parts: &[&[u8]]) -> usize {
    parts.iter().map(|part| part.len()).sum()
}

fn with_room(bytes: &[u8], room: usize) -> Vec<u8> {
    let mut copy = Vec::with_capacity(room.next_multiple_of(GROWTH));
    copy.extend_from_slice(bytes);
    copy
}

impl<L: Layout> Leaf for Block<L> {
    type Key = L::Key;
    type Rank = ();

    const OVERHEAD_BYTES: usize = L::OVERHEAD_BYTES;

    fn len(&self) -> usize {
        self.len
    }

    fn bytes(&self) -> usize {
        self.payload
    }

    fn first(&self) -> L::Key {
        L::key(self.view().row(0))
    }

    fn fill(&self) -> usize {
        let shared = self.shared.iter().flatten().count() * SHARED_ROW_BYTES;
        ((self.bytes.len().max(self.len * MIN_ROW_BYTES) + shared) * FULL).div_ceil(FULL_BYTES.get())
    }

    fn remove(&mut self, range: Range<usize>) {
        self.splice(range, None);
    }

    fn split_off(&mut self, at: usize) -> Block<L> {
        let right = Block::from_rows(&[(self.view(), at..self.len)]);
        *self = Block::from_rows(&[(self.view(), 0..at)]);
        right
    }

    fn append(&mut self, more: &Block<L>) {
        *self = Block::from_rows(&[(self.view(), 0..self.len), (more.view(), 0..more.len)]);
    }

    fn touch(&self) -> usize {
        self.bytes.last().map_or(0, |byte| usize::from(*byte))
    }

    fn relocate(&mut self) {
        *self = self.clone();
        self.shared.iter_mut().flatten().for_each(relocate);
    }
}

/// What follows a block inside other bytes: a `u16` with twice its payload, plus one if it is narrow, and its number of
/// rows as a `u8`.
pub(super) type Trailer = [u8; 3];

#[inline]
fn trailer<L>(block: View<L>, payload: usize) -> Option<Trailer> {
    let [low, high] = u16::try_from(2 * payload + usize::from(block.is_narrow)).ok()?.to_le_bytes();
    Some([low, high, u8::try_from(block.len).ok()?])
}

/// Where a block is inside other bytes, which have less than 64 KiB.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Span {
    pub(crate) start: u16,
    end: u16,
    pub(crate) len: u16,
    pub(crate) payload: u16,
    is_narrow: bool,
}

impl Span {
    /// Finds the block whose trailer is at the end of `bytes`. It must have a row.
    #[inline]
    pub(super) fn at_end<L: Layout>(bytes: &[u8]) -> Span {
        let (block, &[low, high, len]) = bytes.split_last_chunk().expect("this process packed it");
        let (number, end) = (u16::from_le_bytes([low, high]), block.len());
        let (payload, is_narrow) = (number / 2, number % 2 == 1);
        let width = entry_bytes::<L>(is_narrow);
        let start = end - usize::from(len) * width - read_u16(block, end - width);
        Span { start: start as u16, end: end as u16, len: len.into(), payload, is_narrow }
    }

    #[inline]
    fn block(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start.into()..self.end.into()]
    }

    /// See [`Block::packed`].
    #[inline]
    pub(super) fn packed<L: Layout>(self, bytes: &[u8]) -> Option<(&[u8], Trailer)> {
        Some((self.block(bytes), trailer(self.view::<L>(bytes), self.payload.into())?))
    }

    #[inline]
    pub(super) fn view<L: Layout>(self, bytes: &[u8]) -> View<'_, L> {
        View::new(self.block(bytes), &[], self.len.into(), self.is_narrow)
    }

    /// Copies the block, with room for a short row.
    pub(super) fn to_block<L: Layout>(self, bytes: &[u8]) -> Block<L> {
        let (block, is_narrow) = (self.block(bytes), self.is_narrow);
        let bytes = with_room(block, block.len() + GROWTH / 2);
        Block { bytes, len: self.len.into(), payload: self.payload.into(), is_narrow, ..Block::default() }
    }
}

/// A part of a row, while it is put together.
pub(super) type Draft = smallvec::SmallVec<u8, 128>;

/// Appends a number to a row. Each byte has seven bits of it, the lowest first. The highest bit is set in all bytes but
/// the last.
#[inline]
pub(super) fn put_number(mut number: u64, to: &mut Draft) {
    while number >= 0x80 {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

/// Takes a number of [`put_number`] from the beginning of `rest`.
#[inline]
pub(super) fn take_number(rest: &mut &[u8]) -> u64 {
    let (mut number, mut shift) = (0, 0);
    while let Some(&byte) = rest.split_off_first() {
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
        shift += 7;
    }
    number
}
