//! A Redis hash, with the deadlines of its fields.
//!
//! A deadline is a time on the clock that expires keys. A field whose deadline has come is *overdue*: it counts as
//! missing, but stays stored until the keyspace removes it. All other fields are *living*.

use super::block::{Draft, NewRow, put_number, take_number};
use super::table::{Format, Name, RowPosition};
use super::{Slot, SortedSet, Table, Text};

#[derive(Clone, Debug, Default)]
pub(crate) struct Hash {
    /// All stored fields, the overdue ones too.
    pub(super) fields: Table<Fields>,
    /// The number that the next new field will get. Fields are numbered in the order of creation.
    pub(super) next_number: u64,
    /// The fields that have a deadline, with it as their score.
    pub(super) deadlines: SortedSet,
}

/// A row has the field's number, the length of its name, the name and the value.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fields;

impl Format for Fields {
    const OVERHEAD_BYTES: usize = 12;

    #[inline]
    fn decode(mut row: &[u8]) -> Slot<'_> {
        let (number, name_len) = (take_number(&mut row), take_number(&mut row));
        let (name, value) = row.split_at(name_len as usize);
        Slot { name, value, number, ..Slot::default() }
    }
}

/// What a field of a hash was like before it was changed.
#[derive(Debug)]
pub(crate) struct SavedField {
    name: Text,
    /// Its number and value; `None` if it did not exist.
    field: Option<(u64, Text)>,
    deadline_ms: Option<u64>,
    next_number: u64,
}

/// The stored fields. These functions do not tell overdue fields from living ones.
impl Hash {
    pub(crate) fn fields(&self) -> &Table<Fields> {
        &self.fields
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.fields.get(name).map(|field| field.value)
    }

    /// Sets a field without a deadline, and returns whether it is new.
    pub(crate) fn set(&mut self, name: &[u8], value: &[u8]) -> bool {
        self.clear_deadline(name);
        self.set_keeping_deadline(name, value)
    }

    /// Sets a field's value, and returns whether the field is new.
    pub(crate) fn set_keeping_deadline(&mut self, name: &[u8], value: &[u8]) -> bool {
        let (position, old) = self.fields.search(Name::new(name));
        let number = old.map(|old| old.number);
        self.put(position, number.unwrap_or(self.next_number), name, value);
        self.next_number = self.next_number.saturating_add(number.is_none().into());
        number.is_none()
    }

    fn put(&mut self, position: RowPosition, number: u64, name: &[u8], value: &[u8]) {
        let mut head = Draft::new();
        put_number(number, &mut head);
        put_number(name.len() as u64, &mut head);
        self.fields.put(position, NewRow::Parts(&[&head, name, value]));
    }

    /// Returns whether the field was stored.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        self.clear_deadline(name);
        self.fields.remove(name).is_some()
    }

    pub(crate) fn save_field(&self, name: &[u8]) -> SavedField {
        SavedField {
            name: Text::new(name),
            field: self.fields.get(name).map(|it| (it.number, Text::new(it.value))),
            deadline_ms: self.deadline_ms(name),
            next_number: self.next_number,
        }
    }

    /// Undoes the changes of a field. Saved fields must be restored in reverse order.
    pub(crate) fn restore_field(&mut self, SavedField { name, field, deadline_ms, next_number }: SavedField) {
        self.next_number = next_number;
        match field {
            Some((number, value)) => self.put(self.fields.search(Name::new(&name)).0, number, &name, &value),
            None => _ = self.fields.remove(&name),
        }
        match deadline_ms {
            Some(deadline_ms) => self.set_deadline(&name, deadline_ms),
            None => _ = self.clear_deadline(&name),
        }
    }
}

/// Deadlines.
impl Hash {
    /// A score holds every number up to this one exactly.
    pub(crate) const MAX_DEADLINE_MS: u64 = 1 << f64::MANTISSA_DIGITS;

    pub(crate) fn deadline_ms(&self, name: &[u8]) -> Option<u64> {
        Some(self.deadlines.score(name)? as u64)
    }

    pub(crate) fn first_deadline_ms(&self) -> Option<u64> {
        Some(self.deadlines.at(0)?.score() as u64)
    }

    /// The field must exist.
    pub(crate) fn set_deadline(&mut self, name: &[u8], deadline_ms: u64) {
        assert!(deadline_ms <= Hash::MAX_DEADLINE_MS);
        debug_assert!(self.fields.get(name).is_some());
        self.deadlines.update(name, |_| Some(deadline_ms as f64));
    }

    /// Returns whether the field had a deadline.
    pub(crate) fn clear_deadline(&mut self, name: &[u8]) -> bool {
        self.deadlines.remove(name)
    }

    /// The number of fields that are overdue at `now_ms`.
    pub(crate) fn overdue_len(&self, now_ms: u64) -> usize {
        self.deadlines.partition_point(|it| it.score() as u64 <= now_ms)
    }

    pub(crate) fn is_overdue(&self, name: &[u8], now_ms: u64) -> bool {
        self.deadline_ms(name).is_some_and(|deadline_ms| deadline_ms <= now_ms)
    }

    /// When the hash ends, because all its fields are overdue. `None` if a field has no deadline.
    pub(super) fn end_ms(&self) -> Option<u64> {
        Some(self.deadlines.at(self.fields.len().checked_sub(1)?)?.score() as u64)
    }

    pub(crate) fn living_field(&self, name: &[u8], now_ms: u64) -> Option<Slot<'_>> {
        self.fields.get(name).filter(|_| !self.is_overdue(name, now_ms))
    }

    /// The stored fields from position `start` on, each with its deadline.
    pub(crate) fn with_deadlines(&self, start: usize) -> impl Iterator<Item = (Slot<'_>, Option<u64>)> {
        let deadline_ms = |field: Slot| Some(self.deadlines.find_slot(field)?.score() as u64);
        self.fields.range(start..usize::MAX).map(move |field| (field, deadline_ms(field)))
    }

    /// Removes the `count` fields with the earliest deadlines. There must be so many.
    pub(crate) fn remove_earliest(&mut self, count: usize) {
        self.deadlines.range(0..count).for_each(|field| _ = self.fields.remove(field.name));
        self.deadlines.remove_ranks(0..count);
    }
}
