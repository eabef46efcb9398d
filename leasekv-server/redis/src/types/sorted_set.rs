//! A Redis sorted set. A row is a score, which is never NaN, and a member.

use std::ops::Range;

use super::Text;
use super::block::{Layout, MAX_INLINE_BYTES, NewRow, Row, Trailer};
use super::sequence::{Elements, Sequence, Totals};
use super::table::{ByCursor, Format, Name, Slot, Table, cursor};
use crate::budget::Budget;
use crate::buffer::{join, relocated};

/// The most members of a small set, and their greatest total length. Redis packs up to 128 members of 64 bytes.
const MAX_SMALL_LEN: Budget = Budget { usual: 128, least: 2 };
const MAX_SMALL_BYTES: usize = 8 << 10;
/// Both orders of a large set have a copy of a member up to this length. They share a longer one.
const MAX_COPIED_BYTES: usize = 48;

#[derive(Clone, Debug, Default)]
pub(crate) struct SortedSet {
    /// The members in the order of their scores, and then of their names.
    pub(super) ranked: Sequence<Ranks>,
    /// The same rows. It is empty in a *small* set, which is searched from end to end.
    by_name: Table<Scores>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Scores;

impl Format for Scores {
    const OVERHEAD_BYTES: usize = 8;

    #[inline]
    fn decode(row: &[u8]) -> Slot<'_> {
        let (score, name) = row.split_first_chunk().expect("a row begins with its score");
        Slot { name, number: u64::from_le_bytes(*score), ..Slot::default() }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ranks;

impl Layout for Ranks {
    /// The row, unless that would be a long copy.
    type Key = Option<Text>;

    const OVERHEAD_BYTES: usize = 12;

    fn key(row: Row) -> Option<Text> {
        (row.shared.is_some() || Ranks::payload(row.bytes) <= MAX_COPIED_BYTES).then(|| row.into())
    }

    #[inline]
    fn payload(row: &[u8]) -> usize {
        row.len() - size_of::<f64>()
    }
}

/// Passes the row of a member to `store`. `is_large` tells whether the set has a table.
fn with_row(name: &[u8], score: f64, is_large: bool, store: impl FnOnce(NewRow)) {
    assert!(!score.is_nan());
    // Adding zero turns -0 into 0.
    let parts = [&(score + 0.0).to_le_bytes(), name];
    let shared = (is_large && name.len() > MAX_COPIED_BYTES).then(|| join(&[&parts]));
    store(shared.as_ref().map_or(NewRow::Parts(&parts), NewRow::Shared));
}

impl SortedSet {
    /// Creates a small set.
    pub(super) fn from_block(ranked: Sequence<Ranks>) -> SortedSet {
        SortedSet { ranked, by_name: Table::default() }
    }

    /// Creates a set from different members in the order of their ranks.
    pub(crate) fn from_ranked<'a>(members: impl Iterator<Item = (&'a [u8], f64)>) -> SortedSet {
        let (mut set, mut is_large) = (SortedSet::default(), false);
        for (rank, (name, score)) in members.enumerate() {
            with_row(name, score, is_large, |row| set.ranked.insert(rank, 0, row));
            if !is_large && !set.could_be_small(1) {
                is_large = true;
                set.store_rows_again(is_large);
            }
        }
        if is_large {
            set.build_table();
        }
        set
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.ranked.len()
    }

    #[inline]
    fn is_small(&self) -> bool {
        self.by_name.len() == 0
    }

    /// See [`Sequence::packed`].
    #[inline]
    pub(super) fn packed(&self) -> Option<(&[u8], Trailer)> {
        self.is_small().then(|| self.ranked.packed())?
    }

    pub(super) fn touch_step(&self, step: usize) -> Option<u64> {
        self.by_name.0.touch_step(step)
    }

    /// The members with these ranks. Ranks beyond the end are ignored.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl Elements<Slot<'_>> {
        self.ranked.range(ranks).map(|row| Scores::decode(row.bytes))
    }

    pub(crate) fn iter(&self) -> impl Elements<Slot<'_>> {
        self.range(0..usize::MAX)
    }

    pub(crate) fn at(&self, rank: usize) -> Option<Slot<'_>> {
        self.ranked.get(rank).map(|row| Scores::decode(row.bytes))
    }

    pub(crate) fn by_cursor(&self) -> ByCursor<'_, Scores> {
        if !self.is_small() {
            return ByCursor::Table(&self.by_name);
        }
        // Sorting numbers is much quicker. Each has a cursor, and the rank in its lowest byte.
        let ranked: Vec<_> = self.iter().collect();
        assert!(ranked.len() <= 256);
        let mut order: Vec<_> = ranked.iter().zip(0..).map(|(it, rank)| cursor(it.name) << 8 | rank).collect();
        order.sort_unstable();
        let slot = |it: &u64| Slot { tag: Some((it >> 24) as u32), ..ranked[usize::from(*it as u8)] };
        let collisions = order.chunk_by_mut(|a, b| a >> 8 == b >> 8).filter(|alike| alike.len() > 1);
        collisions.for_each(|alike| alike.sort_unstable_by_key(|it| slot(it).name));
        ByCursor::Sorted(order.iter().map(slot).collect())
    }

    /// The rank of the first member for which `is_before` is `false`. It must be `false` for all later ones, too.
    #[inline]
    pub(crate) fn partition_point(&self, is_before: impl Fn(Slot) -> bool) -> usize {
        let is_before = |row: &[u8]| is_before(Scores::decode(row));
        let (block, start) = self.ranked.block_by(|key| key.as_deref().map(is_before), |row| is_before(row.bytes));
        start + block.partition_point(|at| is_before(block.row(at).bytes))
    }

    /// The rank that a member with this score has, or would have.
    fn rank_for(&self, score: f64, name: &[u8]) -> usize {
        self.partition_point(|it| it.score() < score || it.score() == score && it.name < name)
    }

    /// Finds a member of a small set, with its rank.
    fn scan(&self, name: &[u8]) -> Option<(usize, Slot<'_>)> {
        // Names of one length often differ only at their ends.
        let is_wanted = |it: &[u8]| it.len() == name.len() && it.last() == name.last() && it == name;
        let mut start = 0;
        loop {
            let (block, _) = self.ranked.block_at(start)?;
            if let Some(at) = block.position(|row| is_wanted(Scores::decode(row).name)) {
                return Some((start + at, Scores::decode(block.row(at).bytes)));
            }
            start += block.len();
        }
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<Slot<'_>> {
        if self.is_small() { self.scan(name).map(|(_, it)| it) } else { self.by_name.get(name) }
    }

    pub(crate) fn find(&self, name: Name) -> Option<Slot<'_>> {
        if self.is_small() { self.get(name.bytes) } else { self.by_name.find(name) }
    }

    /// Finds the member with the name of another collection's slot.
    pub(super) fn find_slot(&self, slot: Slot) -> Option<Slot<'_>> {
        if self.is_small() { self.get(slot.name) } else { self.by_name.find(slot.hashed_name()) }
    }

    pub(crate) fn score(&self, name: &[u8]) -> Option<f64> {
        self.get(name).map(|it| it.score())
    }

    pub(crate) fn rank(&self, name: &[u8]) -> Option<usize> {
        match self.is_small() {
            true => self.scan(name).map(|(rank, _)| rank),
            false => Some(self.rank_for(self.score(name)?, name)),
        }
    }

    /// Adds or updates a member. `change` gets the old score, and returns the new one or `None` for no change. Returns
    /// whether the member is new.
    pub(crate) fn update(&mut self, name: &[u8], change: impl FnOnce(Option<f64>) -> Option<f64>) -> bool {
        let found = (!self.is_small()).then(|| self.by_name.search(Name::new(name)));
        let old = found.map_or_else(|| self.get(name), |(_, old)| old).map(|it| it.score());
        let (Some(score), position) =
            (change(old).filter(|new| old != Some(*new)), found.map(|(position, _)| position))
        else {
            return false;
        };
        let (rank, old_rank) = (self.rank_for(score, name), old.map(|old| self.rank_for(old, name)));
        with_row(name, score, position.is_some(), |row| {
            match old_rank {
                Some(old) if rank == old || rank == old + 1 => self.ranked.replace(old, 0, row),
                Some(old) => {
                    self.ranked.remove(old..old + 1);
                    self.ranked.insert(rank - usize::from(old < rank), 0, row);
                }
                None => self.ranked.insert(rank, 0, row),
            }
            if let Some(position) = position {
                self.by_name.put(position, row);
            }
        });
        if self.is_small() && !self.could_be_small(1) {
            self.store_rows_again(true);
            self.build_table();
        }
        old.is_none()
    }

    /// Whether a set of `factor` times this size is within the limits of a small one.
    fn could_be_small(&self, factor: usize) -> bool {
        let Totals { len, payload } = self.ranked.totals();
        len * factor <= MAX_SMALL_LEN.get() && payload * factor <= MAX_SMALL_BYTES
    }

    /// Drops the table, and stores the rows in the way of a large set or of a small one.
    fn store_rows_again(&mut self, is_large: bool) {
        for (rank, row) in std::mem::take(self).ranked.range(0..usize::MAX).enumerate() {
            let (member, mut store) = (Scores::decode(row.bytes), |row: NewRow| self.ranked.insert(rank, 0, row));
            match row.shared.filter(|it| it.len() > MAX_INLINE_BYTES) {
                Some(long) => store(NewRow::Shared(long)),
                None => with_row(member.name, member.score(), is_large, store),
            }
        }
    }

    fn build_table(&mut self) {
        self.by_name = Table::default();
        for row in self.ranked.range(0..usize::MAX) {
            let ((position, _), parts) = (self.by_name.search(Name::new(Scores::decode(row.bytes).name)), [row.bytes]);
            self.by_name.put(position, row.shared.map_or(NewRow::Parts(&parts), NewRow::Shared));
        }
    }

    /// A set becomes small again only at half the limits, so that it does not build its table again and again.
    fn drop_needless_table(&mut self) {
        if !self.is_small() && self.could_be_small(2) {
            self.store_rows_again(false);
        }
    }

    /// See [`Sequence::relocate`]. A row that both orders share stays shared.
    pub(super) fn relocate(&mut self, positions: Range<usize>) {
        for rank in positions.start..positions.end.min(self.len()) {
            let Some(row) = self.ranked.get(rank).and_then(|it| relocated(it.shared?)) else { continue };
            self.ranked.replace(rank, 0, NewRow::Shared(&row));
            if !self.is_small() {
                let (position, _) = self.by_name.search(Name::new(Scores::decode(&row).name));
                self.by_name.put(position, NewRow::Shared(&row));
            }
        }
        self.ranked.relocate(positions.clone());
        self.by_name.0.relocate(positions);
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        let rank = match self.is_small() {
            true => self.rank(name),
            false => self.by_name.remove(name).map(|bits| self.rank_for(f64::from_bits(bits), name)),
        };
        let Some(rank) = rank else {
            return false;
        };
        self.ranked.remove(rank..rank + 1);
        self.drop_needless_table();
        true
    }

    /// Removes the members with these ranks. If most members go, the table is rebuilt from the rest, because that is
    /// cheaper than many single removals.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>) {
        let (has_table, removes_most) = (!self.is_small(), ranks.len() > self.len() / 2);
        if has_table && !removes_most {
            self.ranked.range(ranks.clone()).for_each(|row| _ = self.by_name.remove(Scores::decode(row.bytes).name));
        }
        self.ranked.remove(ranks);
        if has_table && removes_most {
            self.build_table();
        }
        self.drop_needless_table();
    }
}
