//! A stream: entries in the order of their IDs, and the consumer groups that read them.

use std::fmt;
use std::ops::{Range, RangeInclusive};

use serde::{Deserialize, Serialize};

use super::entries::Entries;
use super::{Elements, Entry, Text};
use crate::redis::packed::{Args, pack, packed_len, unpack};
use crate::rope::{Element, Iter, Rope};

/// The ID of an entry: a time in milliseconds, and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct EntryId(pub u64, pub u64);

impl EntryId {
    pub(crate) const MIN: EntryId = EntryId(0, 0);
    pub(crate) const MAX: EntryId = EntryId(u64::MAX, u64::MAX);
    pub(crate) const ALL: RangeInclusive<EntryId> = EntryId::MIN..=EntryId::MAX;

    /// Adds `steps` to the ID, treating it as one 128-bit number. Returns `None` on overflow.
    pub(crate) fn plus(self, steps: i128) -> Option<EntryId> {
        let number = (u128::from(self.0) << 64 | u128::from(self.1)).checked_add_signed(steps)?;
        Some(EntryId((number >> 64) as u64, number as u64))
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

/// An entry in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedEntry {
    pub id: EntryId,
    /// The entry's field names and values, encoded by `pack` as length-prefixed strings.
    packed: Text,
}

impl SavedEntry {
    fn of(entry: Entry) -> SavedEntry {
        let words = entry.fields_and_values();
        let mut packed = Vec::with_capacity(packed_len(&words));
        pack(&words, &mut packed);
        SavedEntry { id: entry.id, packed: Text::new(&packed) }
    }

    /// The field names and values; `None` if XADD cannot have written them.
    pub(super) fn words(&self) -> Option<Args<'_>> {
        let (words, _) = unpack(&self.packed).ok()?;
        (words.len() % 2 == 0 && packed_len(&words) == self.packed.len()).then_some(words)
    }
}

/// Stream metadata that survives the deletion of entries.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Metadata {
    pub last_id: EntryId,
    /// The highest ID that XDEL has deleted.
    pub max_deleted: EntryId,
    /// The number of entries that were ever added.
    pub added: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    pub name: Text,
    /// The ID of the last delivered entry.
    pub last_id: EntryId,
    /// Redis' `entries-read`: the number of entries up to `last_id`, including deleted ones. `None` if unknown.
    pub read: Option<i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Consumer {
    pub group: Text,
    pub name: Text,
    /// When the consumer was created, or last read or claimed entries. In milliseconds on the clock that expires keys,
    /// which is not Unix time.
    pub seen_ms: u64,
}

/// An entry that was delivered to a consumer and is not acknowledged yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Pending {
    pub group: Text,
    pub consumer: Text,
    pub id: EntryId,
    /// The time of the entry's last delivery, in milliseconds on the clock that expires keys.
    pub delivered_ms: u64,
    pub deliveries: i64,
}

impl Element for Group {
    fn bytes(&self) -> usize {
        self.name.len()
    }
}

// These sizes include the group and consumer names. The names are shared in memory, but a snapshot repeats them.
impl Element for Consumer {
    fn bytes(&self) -> usize {
        self.group.len() + self.name.len()
    }
}

impl Element for Pending {
    fn bytes(&self) -> usize {
        self.group.len() + self.consumer.len()
    }
}

/// One part of a stream, as stored in a snapshot. The parts are stored in the order of these variants.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Row {
    Entry(SavedEntry),
    Past(Metadata),
    Group(Group),
    Consumer(Consumer),
    Pending(Pending),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    pub entries: Entries,
    pub metadata: Metadata,
    /// The groups, sorted by name.
    groups: Rope<Group>,
    /// The consumers, sorted by group and name.
    consumers: Rope<Consumer>,
    /// The pending entries, sorted by group and ID.
    pending: Rope<Pending>,
    /// The same pending entries, sorted by group, consumer and ID.
    pending_by_consumer: Rope<Pending>,
}

/// Replaces the element at `positions.start`. If the range `positions` is empty, inserts `element` there instead.
fn put<T: Element>(rope: &mut Rope<T>, positions: Range<usize>, element: T) {
    match positions.is_empty() {
        true => rope.insert(positions.start, element),
        false => rope.set(positions.start, element),
    }
}

/// Removes the entry with this ID from those at `positions`, which are sorted by ID, and shortens that range.
fn take_pending(rope: &mut Rope<Pending>, positions: &mut Range<usize>, id: EntryId) -> Option<Pending> {
    let at = rope.partition_point_in(positions, |it| it.id < id);
    let found = rope.get(at).filter(|it| at < positions.end && it.id == id)?.clone();
    rope.remove(at);
    positions.end -= 1;
    Some(found)
}

/// Binary-searches a sorted rope. Returns the index range in which `$low <= $key <= $high`.
macro_rules! places {
    ($rope:expr, |$it:ident| $key:expr, $low:expr, $high:expr) => {
        $rope.partition_point(|$it| $key < $low)..$rope.partition_point(|$it| $key <= $high)
    };
}

impl Stream {
    pub(super) fn row_count(&self) -> usize {
        self.entries.len() + 1 + self.groups.len() + self.consumers.len() + self.pending.len()
    }

    /// The approximate memory of the groups, with their consumers and pending entries.
    pub(super) fn group_bytes(&self) -> usize {
        self.groups.memory() + self.consumers.memory() + 2 * self.pending.memory()
    }

    /// Lists the stream's parts (entries, groups and so on) for a snapshot, skipping the first `start` of them.
    pub(super) fn rows_from(&self, mut start: usize) -> impl Iterator<Item = Row> {
        let mut rest = |len: usize| {
            let skipped = start.min(len);
            start -= skipped;
            skipped..len
        };
        (self.entries.range(rest(self.entries.len())).map(SavedEntry::of).map(Row::Entry))
            .chain(rest(1).map(|_| Row::Past(self.metadata)))
            .chain(self.groups.range(rest(self.groups.len())).cloned().map(Row::Group))
            .chain(self.consumers.range(rest(self.consumers.len())).cloned().map(Row::Consumer))
            .chain(self.pending.range(rest(self.pending.len())).cloned().map(Row::Pending))
    }

    /// Restores the next part of the stream from a snapshot. Returns `None` if it contradicts the earlier parts.
    pub(super) fn add_row(&mut self, row: Row) -> Option<()> {
        match row {
            Row::Entry(entry) if entry.id > self.metadata.last_id => self.add(entry.id, &entry.words()?),
            Row::Past(past) if past.last_id >= self.metadata.last_id && past.added >= 0 => self.metadata = past,
            Row::Entry(_) | Row::Past(_) => return None,
            Row::Group(group) => self.set_group(group),
            Row::Consumer(it) => drop(self.touch_consumer(&self.group(&it.group)?.clone(), &it.name, it.seen_ms)),
            Row::Pending(pending) => {
                let Consumer { group, name, .. } = self.consumer(&pending.group, &pending.consumer)?.clone();
                self.set_pending(Pending { group, consumer: name, ..pending });
            }
        }
        Some(())
    }

    /// Appends an entry. Its ID must be higher than the stream's last ID.
    pub(crate) fn add(&mut self, id: EntryId, fields_and_values: &[&[u8]]) {
        assert!(id > self.metadata.last_id);
        self.metadata.last_id = id;
        self.metadata.added = self.metadata.added.saturating_add(1);
        self.entries.push(id, fields_and_values);
    }

    /// Converts a range of IDs to a range of indices in `entries`.
    pub(crate) fn positions(&self, ids: RangeInclusive<EntryId>) -> Range<usize> {
        places!(self.entries, |id| id, *ids.start(), *ids.end())
    }

    pub(crate) fn entry(&self, id: EntryId) -> Option<Entry<'_>> {
        self.entries.range(self.entries.partition_point(|it| it < id)..usize::MAX).next().filter(|it| it.id == id)
    }

    /// The entries whose IDs are higher than `id`.
    pub(crate) fn after(&self, id: EntryId) -> impl Elements<Entry<'_>> {
        self.entries.range(self.entries.partition_point(|it| it <= id)..usize::MAX)
    }

    pub(crate) fn first_id(&self) -> EntryId {
        self.entries.iter().next().map_or(EntryId::MIN, |entry| entry.id)
    }

    pub(crate) fn groups(&self) -> Iter<'_, Group> {
        self.groups.iter()
    }

    fn group_position(&self, name: &[u8]) -> Range<usize> {
        places!(self.groups, |it| &*it.name, name, name)
    }

    pub(crate) fn group(&self, name: &[u8]) -> Option<&Group> {
        self.groups.range(self.group_position(name)).next()
    }

    pub(crate) fn set_group(&mut self, group: Group) {
        let position = self.group_position(&group.name);
        put(&mut self.groups, position, group);
    }

    pub(crate) fn remove_group(&mut self, name: &[u8]) {
        self.groups.remove_range(self.group_position(name));
        self.consumers.remove_range(places!(self.consumers, |it| &*it.group, name, name));
        let pending = self.pending_positions(name, EntryId::ALL);
        self.pending.remove_range(pending.clone());
        self.pending_by_consumer.remove_range(pending);
    }

    pub(crate) fn consumers(&self, group: &[u8]) -> Iter<'_, Consumer> {
        self.consumers.range(places!(self.consumers, |it| &*it.group, group, group))
    }

    fn consumer_position(&self, group: &[u8], name: &[u8]) -> Range<usize> {
        places!(self.consumers, |it| (&*it.group, &*it.name), (group, name), (group, name))
    }

    pub(crate) fn consumer(&self, group: &[u8], name: &[u8]) -> Option<&Consumer> {
        self.consumers.range(self.consumer_position(group, name)).next()
    }

    /// Updates a consumer's last-seen time, creating the consumer if necessary. Returns the consumer's name.
    pub(crate) fn touch_consumer(&mut self, group: &Group, name: &[u8], seen_ms: u64) -> Text {
        let position = self.consumer_position(&group.name, name);
        let known = self.consumers.range(position.clone()).next();
        let name = known.map_or_else(|| Text::new(name), |it| it.name.clone());
        put(&mut self.consumers, position, Consumer { group: group.name.clone(), name: name.clone(), seen_ms });
        name
    }

    /// Removes a consumer, and returns how many pending entries it had.
    pub(crate) fn remove_consumer(&mut self, group: &[u8], name: &[u8]) -> usize {
        self.consumers.remove_range(self.consumer_position(group, name));
        let ids: Vec<EntryId> = self.consumer_pending(group, name, EntryId::ALL).map(|it| it.id).collect();
        self.acknowledge_all(group, &ids)
    }

    fn pending_positions(&self, group: &[u8], ids: RangeInclusive<EntryId>) -> Range<usize> {
        places!(self.pending, |it| (&*it.group, it.id), (group, *ids.start()), (group, *ids.end()))
    }

    fn consumer_pending_positions(&self, group: &[u8], name: &[u8], ids: RangeInclusive<EntryId>) -> Range<usize> {
        places!(
            self.pending_by_consumer,
            |it| (&*it.group, &*it.consumer, it.id),
            (group, name, *ids.start()),
            (group, name, *ids.end())
        )
    }

    pub(crate) fn pending(&self, group: &[u8], ids: RangeInclusive<EntryId>) -> Iter<'_, Pending> {
        self.pending.range(self.pending_positions(group, ids))
    }

    /// A consumer's pending entries in a range of IDs.
    pub(crate) fn consumer_pending(
        &self,
        group: &[u8],
        name: &[u8],
        ids: RangeInclusive<EntryId>,
    ) -> Iter<'_, Pending> {
        self.pending_by_consumer.range(self.consumer_pending_positions(group, name, ids))
    }

    /// Assigns a pending entry to a consumer, replacing any previous owner in the group.
    pub(crate) fn set_pending(&mut self, new: Pending) {
        self.acknowledge(&new.group, new.id);
        self.pending.insert(self.pending_positions(&new.group, new.id..=new.id).start, new.clone());
        self.pending_by_consumer
            .insert(self.consumer_pending_positions(&new.group, &new.consumer, new.id..=new.id).start, new);
    }

    /// Removes a pending entry, and returns whether there was one.
    pub(crate) fn acknowledge(&mut self, group: &[u8], id: EntryId) -> bool {
        let position = self.pending_positions(group, id..=id);
        let Some(old) = self.pending.range(position.clone()).next() else {
            return false;
        };
        self.pending_by_consumer.remove_range(self.consumer_pending_positions(group, &old.consumer, id..=id));
        self.pending.remove_range(position);
        true
    }

    /// Like [`acknowledge`](Self::acknowledge) for many IDs. It does not compare names for each, because they can have
    /// megabytes. Returns the number of removed entries.
    pub(crate) fn acknowledge_all(&mut self, group: &[u8], ids: &[EntryId]) -> usize {
        let mut of_group = self.pending_positions(group, EntryId::ALL);
        let mut rest = of_group.clone();
        let mut removed: Vec<_> = ids.iter().filter_map(|id| take_pending(&mut self.pending, &mut rest, *id)).collect();
        removed.sort_unstable_by(|a, b| a.consumer.identity().cmp(&b.consumer.identity()));
        for owned in removed.chunk_by(|a, b| a.consumer.identity() == b.consumer.identity()) {
            let mut rest = self.positions_of_consumer(&of_group, &owned[0].consumer);
            owned.iter().for_each(|it| drop(take_pending(&mut self.pending_by_consumer, &mut rest, it.id)));
            of_group.end -= owned.len();
        }
        removed.len()
    }

    /// The positions of a consumer's entries in `pending_by_consumer`. A group has the same positions in both ropes.
    fn positions_of_consumer(&self, of_group: &Range<usize>, name: &[u8]) -> Range<usize> {
        let all = &self.pending_by_consumer;
        all.partition_point_in(of_group, |it| *it.consumer < *name)
            ..all.partition_point_in(of_group, |it| *it.consumer <= *name)
    }

    /// A group's consumers, each with its pending entries.
    pub(crate) fn pending_of_consumers(
        &self,
        group: &[u8],
    ) -> impl ExactSizeIterator<Item = (&Consumer, Iter<'_, Pending>)> {
        let of_group = self.pending_positions(group, EntryId::ALL);
        self.consumers(group)
            .map(move |it| (it, self.pending_by_consumer.range(self.positions_of_consumer(&of_group, &it.name))))
    }

    /// The average length of the two names in a pending entry.
    pub(crate) fn average_name_bytes(&self) -> usize {
        self.pending.bytes() / self.pending.len().max(1)
    }

    /// Whether XDEL may have left a gap in the stream at or after `id`.
    pub(crate) fn has_gaps_from(&self, id: EntryId) -> bool {
        !self.entries.is_empty() && self.metadata.max_deleted >= id.max(self.first_id())
    }

    /// The number of entries up to `id`, including deleted ones. `None` if it cannot be derived from the metadata.
    pub(crate) fn added_through(&self, id: EntryId) -> Option<i64> {
        let Metadata { last_id, added, .. } = self.metadata;
        if added == 0 || id == last_id || self.entries.is_empty() && id < last_id {
            return Some(added);
        }
        let is_known = id <= self.first_id() && !self.has_gaps_from(EntryId::MIN);
        is_known.then(|| added - self.entries.len() as i64 + i64::from(id == self.first_id()))
    }

    /// Whether the entries from `id` on include all that were ever added behind it.
    pub(crate) fn is_whole_from(&self, id: EntryId) -> bool {
        id >= self.first_id() && !self.has_gaps_from(id)
    }

    /// The number of entries that a group has not read yet, if it is known.
    ///
    /// `is_exact` selects the rule of Redis 8. That of Redis 7.0 also counts entries that were trimmed unread.
    pub(crate) fn lag(&self, group: &Group, is_exact: bool) -> Option<i64> {
        let is_before_all = group.last_id.max(self.metadata.max_deleted) < self.first_id();
        if is_exact && (self.entries.is_empty() || is_before_all) {
            return Some(self.entries.len() as i64);
        }
        let read = group.read.filter(|_| self.metadata.added > 0 && !self.has_gaps_from(group.last_id));
        Some(self.metadata.added.saturating_sub(read.or_else(|| self.added_through(group.last_id))?))
    }
}
