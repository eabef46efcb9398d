//! A stream: entries in the order of their IDs, and the consumer groups that read them.

use std::fmt;
use std::ops::{Range, RangeInclusive};

use serde::{Deserialize, Serialize};

use super::entries::Entries;
use super::pending::{OfGroup, Pending, PendingLists, Turn};
use super::{Elements, Entry, Text};
use crate::packed::{Args, pack, packed_len, unpack};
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
    pub(crate) id: EntryId,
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
    pub(crate) last_id: EntryId,
    /// The highest ID that XDEL has deleted.
    pub(crate) max_deleted: EntryId,
    /// The number of entries that were ever added.
    pub(crate) added: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) name: Text,
    /// The ID of the last delivered entry.
    pub(crate) last_id: EntryId,
    /// Redis' `entries-read`: the number of entries up to `last_id`, including deleted ones. `None` if unknown.
    pub(crate) read: Option<i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Consumer {
    pub(crate) group: Text,
    pub(crate) name: Text,
    /// When the consumer was created, or last read or claimed entries. In milliseconds on the clock that expires keys,
    /// which is not Unix time.
    pub(crate) seen_ms: u64,
}

/// A pending entry that has a consumer, in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedPending {
    pub(crate) group: Text,
    pub(crate) consumer: Text,
    pub(crate) id: EntryId,
    pub(crate) delivered_ms: u64,
    pub(crate) deliveries: i64,
}

impl Element for Group {
    fn bytes(&self) -> usize {
        self.name.len()
    }
}

impl Element for Consumer {
    /// The names are shared in memory, but a snapshot repeats them.
    fn bytes(&self) -> usize {
        self.group.len() + self.name.len()
    }
}

/// One part of a stream, as stored in a snapshot. The entries come first, then the metadata, the groups, the consumers
/// and the pending entries.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Row {
    Entry(SavedEntry),
    Past(Metadata),
    Group(Group),
    Consumer(Consumer),
    Pending(SavedPending),
    // The rest came with log version 9.
    /// Replaces `Past` if the turn of first deliveries is not 0.
    PastWithTurn(Metadata, Turn),
    /// Replaces `Pending` if the entry's turn is not 0.
    PendingWithTurn(SavedPending, Turn),
    /// A pending entry that XNACK has released.
    Released {
        group: Text,
        id: EntryId,
        deliveries: i64,
        turn: Turn,
    },
}

impl Row {
    fn of_pending(entry: &OfGroup) -> Row {
        let OfGroup { group, turn, pending: Pending { id, consumer, delivered_ms, deliveries } } = entry.clone();
        let Some(consumer) = consumer else {
            return Row::Released { group, id, deliveries, turn };
        };
        let saved = SavedPending { group, consumer, id, delivered_ms, deliveries };
        if turn == Turn::default() { Row::Pending(saved) } else { Row::PendingWithTurn(saved, turn) }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    pub(crate) entries: Entries,
    pub(crate) metadata: Metadata,
    /// The groups, sorted by name.
    groups: Rope<Group>,
    /// The consumers, sorted by group and name.
    consumers: Rope<Consumer>,
    pub(crate) pending: PendingLists,
}

/// Replaces the element at `positions.start`. If the range `positions` is empty, inserts `element` there instead.
fn put<T: Element>(rope: &mut Rope<T>, positions: Range<usize>, element: T) {
    match positions.is_empty() {
        true => rope.insert(positions.start, element),
        false => rope.set(positions.start, element),
    }
}

/// Binary-searches a sorted rope. Returns the index range in which `$low <= $key <= $high`.
macro_rules! places {
    ($rope:expr, |$it:ident| $key:expr, $low:expr, $high:expr) => {
        $rope.partition_point(|$it| $key < $low)..$rope.partition_point(|$it| $key <= $high)
    };
}

impl Stream {
    pub(super) fn row_count(&self) -> usize {
        self.entries.len() + 1 + self.groups.len() + self.consumers.len() + self.pending.by_id.len()
    }

    /// The approximate memory of the groups, with their consumers and pending entries.
    pub(super) fn group_bytes(&self) -> usize {
        self.groups.memory() + self.consumers.memory() + 2 * self.pending.by_id.memory()
    }

    /// Lists the stream's parts (entries, groups and so on) for a snapshot, skipping the first `start` of them.
    pub(super) fn rows_from(&self, mut start: usize) -> impl Iterator<Item = Row> {
        let mut rest = |len: usize| {
            let skipped = start.min(len);
            start -= skipped;
            skipped..len
        };
        (self.entries.range(rest(self.entries.len())).map(SavedEntry::of).map(Row::Entry))
            .chain(rest(1).map(|_| match self.pending.turn == Turn::default() {
                true => Row::Past(self.metadata),
                false => Row::PastWithTurn(self.metadata, self.pending.turn),
            }))
            .chain(self.groups.range(rest(self.groups.len())).cloned().map(Row::Group))
            .chain(self.consumers.range(rest(self.consumers.len())).cloned().map(Row::Consumer))
            .chain(self.pending.by_id.range(rest(self.pending.by_id.len())).map(Row::of_pending))
    }

    /// Restores the next part of the stream from a snapshot. Returns `None` if it contradicts the earlier parts.
    pub(super) fn add_row(&mut self, row: Row) -> Option<()> {
        match row {
            Row::Entry(entry) if entry.id > self.metadata.last_id => self.add(entry.id, &entry.words()?),
            Row::Past(past) if past.last_id >= self.metadata.last_id && past.added >= 0 => self.metadata = past,
            Row::Entry(_) | Row::Past(_) => return None,
            Row::Group(group) => self.set_group(group),
            Row::Consumer(it) => drop(self.touch_consumer(&self.group(&it.group)?.clone(), &it.name, it.seen_ms)),
            Row::PastWithTurn(past, turn) => {
                self.pending.turn = turn;
                self.add_row(Row::Past(past))?;
            }
            Row::Pending(saved) => self.add_row(Row::PendingWithTurn(saved, Turn::default()))?,
            Row::PendingWithTurn(SavedPending { group, consumer, id, delivered_ms, deliveries }, turn) => {
                let Consumer { group, name, .. } = self.consumer(&group, &consumer)?.clone();
                self.pending
                    .edit(&group)
                    .set_in_turn(Pending { id, consumer: Some(name), delivered_ms, deliveries }, turn);
            }
            Row::Released { group, id, deliveries, turn } => {
                let group = self.group(&group)?.name.clone();
                self.pending
                    .edit(&group)
                    .set_in_turn(Pending { id, consumer: None, delivered_ms: 0, deliveries }, turn);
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

    /// Deletes an entry as XDEL does, and returns whether there was one.
    pub(crate) fn delete(&mut self, id: EntryId) -> bool {
        let at = self.entries.partition_point(|it| it < id);
        let exists = self.entries.range(at..at + 1).next().is_some_and(|it| it.id == id);
        if exists {
            self.entries.remove_range(at..at + 1);
            self.metadata.max_deleted = self.metadata.max_deleted.max(id);
        }
        exists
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
        self.pending.edit(&Text::new(name)).clear();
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
        let mut pending = self.pending.edit(&Text::new(group));
        let ids = Vec::from_iter(pending.view().of_consumer(name, EntryId::ALL).map(|it| it.id));
        pending.remove_all(&ids, |_| {})
    }

    /// A group's consumers, each with its pending entries.
    pub(crate) fn pending_of_consumers(
        &self,
        group: &[u8],
    ) -> impl ExactSizeIterator<Item = (&Consumer, Iter<'_, Pending>)> {
        let pending = self.pending.of(group);
        self.consumers(group).map(move |it| (it, pending.of_consumer(&it.name, EntryId::ALL)))
    }

    /// A group's pending entries in the order in which `XREADGROUP … CLAIM` takes them. Those outside the stream's first and
    /// last entry are left out, so that trimmed entries cost nothing. Other deleted ones are included. It ends with those
    /// that were delivered at `latest_ms`, or else with the released ones.
    pub(crate) fn longest_idle<'a>(
        &'a self,
        group: &[u8],
        latest_ms: Option<u64>,
    ) -> impl Iterator<Item = &'a Pending> + use<'a> {
        let last_id = self.entries.iter().next_back().map_or(EntryId::MIN, |entry| entry.id);
        self.pending.of(group).longest_idle(self.first_id()..=last_id, latest_ms)
    }

    /// The ID up to which all groups have read.
    pub(crate) fn last_read_by_all(&self) -> EntryId {
        self.groups().map(|group| group.last_id).min().unwrap_or(EntryId::MAX)
    }

    /// Whether any group has an entry that XNACK has released.
    pub(crate) fn has_released_entries(&self) -> bool {
        self.pending.all().any(|(_, pending)| pending.released_len() > 0)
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
