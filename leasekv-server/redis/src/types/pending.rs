//! The pending entries of a stream's consumer groups, which Redis calls their PELs.
//!
//! A group's entries can be listed by ID, by consumer, and in the order in which `XREADGROUP … CLAIM` takes them. That
//! order begins with the entries that XNACK has *released*, and continues by the time of the last delivery. It needs no
//! index of its own, because a rope [knows the lowest rank](Rope::by_rank) in each subtree.
//!
//! Entries of the same millisecond are claimed in the order of their deliveries, as in Redis. A [`Turn`] records that.

use std::ops::{Range, RangeInclusive};

use serde::{Deserialize, Serialize};

use super::Text;
use super::stream::EntryId;
use crate::rope::{Element, Iter, Ranked, Rope};

/// An entry that was delivered and is not acknowledged yet.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) id: EntryId,
    /// `None` if the entry is released.
    pub(crate) consumer: Option<Text>,
    /// The time of the last delivery, in milliseconds on the clock that expires keys. 0 if the entry is released.
    pub(crate) delivered_ms: u64,
    pub(crate) deliveries: i64,
}

impl Pending {
    /// `None` if the entry is released.
    pub(crate) fn idle_ms(&self, now_ms: u64) -> Option<u64> {
        self.consumer.as_ref().map(|_| now_ms.saturating_sub(self.delivered_ms))
    }
}

/// Orders the pending entries that have the same time of delivery. Those with the same turn are in the order of their IDs.
/// So first deliveries, whose IDs ascend, can share a turn. Before log version 9, all turns are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Turn(u64);

#[derive(Clone, Debug)]
pub(super) struct OfGroup {
    pub(crate) group: Text,
    pub(crate) turn: Turn,
    pub(crate) pending: Pending,
}

impl Ranked for OfGroup {
    type Rank = u128;

    /// The names are shared in memory, but a snapshot repeats them.
    fn bytes(&self) -> usize {
        self.group.len() + self.pending.consumer.as_ref().map_or(0, |name| name.len())
    }

    fn rank(&self) -> u128 {
        rank(self.pending.consumer.as_ref().map(|_| self.pending.delivered_ms), self.turn)
    }
}

/// The place of an entry in the order of claims. `delivered_ms` is `None` if it is released.
fn rank(delivered_ms: Option<u64>, turn: Turn) -> u128 {
    u128::from(delivered_ms.map_or(0, |ms| ms.saturating_add(1))) << 64 | u128::from(turn.0)
}

impl Element for Pending {
    /// [`OfGroup`] counts the name.
    fn bytes(&self) -> usize {
        0
    }
}

/// The pending entries of all groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingLists {
    /// Sorted by group and ID.
    pub(super) by_id: Rope<OfGroup>,
    /// The same entries, sorted by group, consumer and ID. So a group has the same positions in both ropes.
    by_consumer: Rope<Pending>,
    /// The turn of first deliveries, which is later than all others.
    pub(super) turn: Turn,
}

impl PendingLists {
    /// Finds a group's entries. Only this compares the group's name, which can have megabytes.
    pub(crate) fn of(&self, group: &[u8]) -> PendingList<'_> {
        let all = &self.by_id;
        let positions = all.partition_point(|it| *it.group < *group)..all.partition_point(|it| *it.group <= *group);
        PendingList { lists: self, positions }
    }

    pub(crate) fn edit(&mut self, group: &Text) -> PendingEditor<'_> {
        PendingEditor { positions: self.of(group).positions, group: group.clone(), lists: self }
    }

    /// The groups that have pending entries.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&Text, PendingList<'_>)> {
        let from = |start| {
            let group = &self.by_id.get(start)?.group;
            let end = self.by_id.partition_point(|it| *it.group <= **group);
            Some((group, PendingList { lists: self, positions: start..end }))
        };
        std::iter::successors(from(0), move |(_, list)| from(list.positions.end))
    }

    /// For each of the ascending `ids`, whether it is pending in any group.
    pub(crate) fn find_in_any(&self, ids: &[EntryId]) -> Vec<bool> {
        let (mut found, mut missing, mut lists) = (vec![false; ids.len()], ids.len(), self.all());
        while missing > 0
            && let Some((_, list)) = lists.next()
        {
            list.find_all(ids, |at| missing -= usize::from(!std::mem::replace(&mut found[at], true)));
        }
        found
    }

    /// Removes the ascending `ids` from all groups.
    pub(crate) fn remove_from_all(&mut self, ids: &[EntryId]) {
        let mut start = 0;
        while let Some(group) = self.by_id.get(start).map(|it| it.group.clone()) {
            let (mut list, mut found) = (self.edit(&group), Vec::new());
            list.view().find_all(ids, |at| found.push(ids[at]));
            list.remove_all(&found, |_| {});
            start = list.positions.end;
        }
    }

    /// Returns a turn after all earlier deliveries, and before all later ones.
    pub(crate) fn take_turn(&mut self) -> Turn {
        self.turn.0 = self.turn.0.saturating_add(2);
        Turn(self.turn.0 - 1)
    }

    /// The average length of the two names in a pending entry.
    pub(crate) fn average_name_bytes(&self) -> usize {
        self.by_id.bytes() / self.by_id.len().max(1)
    }
}

/// The pending entries of one group.
#[derive(Clone, Debug)]
pub(crate) struct PendingList<'a> {
    lists: &'a PendingLists,
    positions: Range<usize>,
}

impl<'a> PendingList<'a> {
    pub(crate) fn len(&self) -> usize {
        self.positions.len()
    }

    /// The entry with this ID and its position in `by_id`, or else the position at which it belongs.
    fn search(&self, id: EntryId) -> Result<(usize, &'a Pending), usize> {
        let found = self.lists.by_id.search_in(&self.positions, |it| it.pending.id.cmp(&id));
        found.map(|(at, it)| (at, &it.pending))
    }

    pub(crate) fn get(&self, id: EntryId) -> Option<&'a Pending> {
        self.search(id).ok().map(|(_, pending)| pending)
    }

    fn positions_of(&self, ids: RangeInclusive<EntryId>) -> Range<usize> {
        let (all, within) = (&self.lists.by_id, &self.positions);
        all.partition_point_in(within, |it| it.pending.id < *ids.start())
            ..all.partition_point_in(within, |it| it.pending.id <= *ids.end())
    }

    pub(crate) fn range(
        &self,
        ids: RangeInclusive<EntryId>,
    ) -> impl DoubleEndedIterator<Item = &'a Pending> + ExactSizeIterator + use<'a> {
        self.lists.by_id.range(self.positions_of(ids)).map(|it| &it.pending)
    }

    /// Passes the index of each of the ascending `ids` that is pending to `take`. It walks the shorter of the two lists.
    fn find_all(&self, ids: &[EntryId], take: impl FnMut(usize)) {
        let (Some(first), Some(last)) = (ids.first(), ids.last()) else { return };
        match self.range(*first..=*last) {
            pending if pending.len() <= ids.len() => {
                pending.filter_map(|it| ids.binary_search(&it.id).ok()).for_each(take);
            }
            _ => (0..ids.len()).filter(|at| self.get(ids[*at]).is_some()).for_each(take),
        }
    }

    /// The position in `by_consumer` at which an entry is, or belongs.
    fn consumer_position(&self, consumer: Option<&[u8]>, id: EntryId) -> usize {
        self.lists
            .by_consumer
            .partition_point_in(&self.positions, |it| (it.consumer.as_deref(), it.id) < (consumer, id))
    }

    /// The position in `by_consumer` after an entry.
    fn consumer_end(&self, consumer: Option<&[u8]>, id: EntryId) -> usize {
        let is_before = |it: &Pending| (it.consumer.as_deref(), it.id) <= (consumer, id);
        self.lists.by_consumer.partition_point_in(&self.positions, is_before)
    }

    pub(crate) fn of_consumer(&self, name: &[u8], ids: RangeInclusive<EntryId>) -> Iter<'a, Pending> {
        let positions = self.consumer_position(Some(name), *ids.start())..self.consumer_end(Some(name), *ids.end());
        self.lists.by_consumer.range(positions)
    }

    pub(crate) fn released_len(&self) -> usize {
        self.consumer_end(None, EntryId::MAX) - self.positions.start
    }

    /// The entries in a range of IDs, in the order in which they are claimed: the released ones, and those that were
    /// delivered up to `latest_ms`.
    pub(super) fn longest_idle(
        &self,
        ids: RangeInclusive<EntryId>,
        latest_ms: Option<u64>,
    ) -> impl Iterator<Item = &'a Pending> + use<'a> {
        self.lists.by_id.by_rank(self.positions_of(ids), rank(latest_ms, Turn(u64::MAX))).map(|it| &it.pending)
    }
}

/// Changes the pending entries of one group.
#[derive(Debug)]
pub(crate) struct PendingEditor<'a> {
    lists: &'a mut PendingLists,
    group: Text,
    positions: Range<usize>,
}

impl PendingEditor<'_> {
    pub(crate) fn view(&self) -> PendingList<'_> {
        PendingList { lists: self.lists, positions: self.positions.clone() }
    }

    /// Like [`set`](Self::set), for the entry that follows the last one that the group has read.
    pub(crate) fn set_next(&mut self, new: Pending) {
        self.set_in_turn(new, self.lists.turn);
    }

    /// Adds an entry, or replaces the one with its ID. `has_turns` is `false` before log version 9.
    pub(crate) fn set(&mut self, new: Pending, has_turns: bool) {
        let turn = if has_turns { self.lists.take_turn() } else { Turn::default() };
        self.set_in_turn(new, turn);
    }

    pub(super) fn set_in_turn(&mut self, new: Pending, turn: Turn) {
        let (list, element) = (self.view(), OfGroup { group: self.group.clone(), turn, pending: new.clone() });
        let mut to = list.consumer_position(new.consumer.as_deref(), new.id);
        match list.search(new.id) {
            Ok((at, old)) if old.consumer.as_deref() == new.consumer.as_deref() => {
                self.lists.by_id.set(at, element);
                return self.lists.by_consumer.set(to, new);
            }
            Ok((at, old)) => {
                let from = list.consumer_position(old.consumer.as_deref(), new.id);
                self.lists.by_id.set(at, element);
                self.lists.by_consumer.remove(from);
                to -= usize::from(from < to);
            }
            Err(at) => {
                self.lists.by_id.insert(at, element);
                self.positions.end += 1;
            }
        }
        self.lists.by_consumer.insert(to, new);
    }

    /// Removes entries, and returns how many there were. For each ID, `note` gets the entry, or `None`.
    ///
    /// It compares names only once for each consumer, because they can have megabytes.
    pub(crate) fn remove_all(&mut self, ids: &[EntryId], mut note: impl FnMut(Option<&Pending>)) -> usize {
        let (mut end, mut removed) = (self.positions.end, Vec::new());
        for id in ids {
            let found = self.lists.by_id.search_in(&(self.positions.start..end), |it| it.pending.id.cmp(id)).ok();
            note(found.map(|(_, it)| &it.pending));
            if let Some((at, it)) = found {
                removed.push((it.pending.consumer.clone(), *id));
                self.lists.by_id.remove(at);
                end -= 1;
            }
        }
        fn identity(consumer: Option<&Text>) -> Option<impl Ord> {
            consumer.map(Text::identity)
        }
        removed.sort_unstable_by(|a, b| (identity(a.0.as_ref()), a.1).cmp(&(identity(b.0.as_ref()), b.1)));
        for owned in removed.chunk_by(|a, b| identity(a.0.as_ref()) == identity(b.0.as_ref())) {
            self.remove_of_consumer(owned);
        }
        removed.len()
    }

    /// Removes entries of one consumer, in ascending order, from `by_consumer`.
    fn remove_of_consumer(&mut self, owned: &[(Option<Text>, EntryId)]) {
        let ((consumer, first), (_, last)) = (&owned[0], &owned[owned.len() - 1]);
        let (list, consumer) = (self.view(), consumer.as_deref());
        let start = list.consumer_position(consumer, *first);
        let mut end = if first == last { start + 1 } else { list.consumer_end(consumer, *last) };
        let all = &mut self.lists.by_consumer;
        if end - start == owned.len() {
            all.remove_range(start..end);
        } else {
            for (_, id) in owned {
                all.remove(all.partition_point_in(&(start..end), |it| it.id < *id));
                end -= 1;
            }
        }
        self.positions.end -= owned.len();
    }

    pub(super) fn clear(self) {
        self.lists.by_id.remove_range(self.positions.clone());
        self.lists.by_consumer.remove_range(self.positions);
    }
}
