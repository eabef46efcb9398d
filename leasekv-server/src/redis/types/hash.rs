//! A Redis hash, with the deadlines of its fields.
//!
//! A deadline is a time on the clock that expires keys. A field whose deadline has come is *overdue*: it counts as
//! missing, but stays stored until the keyspace removes it. All other fields are *living*.

use std::ops::Range;

use super::{Slot, SortedSet, Table, Text};
use crate::rope::Element;

#[derive(Clone, Debug, Default)]
pub(crate) struct Hash {
    /// All stored fields, the overdue ones too.
    fields: Table<Field>,
    /// The number that the next new field will get. Fields are numbered in the order of creation.
    pub(super) next_number: u64,
    /// The fields that have a deadline, with it as their score. `None` instead of an empty set.
    deadlines: Option<Box<SortedSet>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Field {
    /// The field's sequence number, in the order of creation.
    pub number: u64,
    pub text: Text,
}

impl Element for Field {
    fn bytes(&self) -> usize {
        self.text.len()
    }
}

/// What a field of a hash was like before it was changed.
#[derive(Debug)]
pub(crate) struct SavedField {
    name: Text,
    /// `None` if it did not exist.
    field: Option<Field>,
    deadline_ms: Option<u64>,
    next_number: u64,
}

/// The stored fields. These functions do not tell overdue fields from living ones.
impl Hash {
    /// Creates a hash with [few](Table::from_few) fields. `deadlines` are in any order.
    pub(super) fn from_few(fields: Table<Field>, next_number: u64, mut deadlines: Vec<(&[u8], u64)>) -> Hash {
        deadlines.sort_unstable_by_key(|&(name, ms)| (ms, name));
        let ranked = deadlines.iter().map(|&(name, ms)| (name, ms as f64));
        let deadlines = (!deadlines.is_empty()).then(|| Box::new(SortedSet::from_few(deadlines.len(), ranked)));
        Hash { fields, next_number, deadlines }
    }

    pub(crate) fn fields(&self) -> &Table<Field> {
        &self.fields
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.fields.get(name).map(|field| &*field.text)
    }

    /// Sets a field without a deadline, and returns whether it is new.
    pub(crate) fn set(&mut self, name: &[u8], value: &[u8]) -> bool {
        self.clear_deadline(name);
        self.set_keeping_deadline(name, value)
    }

    /// Sets a field's value, and returns whether the field is new.
    pub(crate) fn set_keeping_deadline(&mut self, name: &[u8], value: &[u8]) -> bool {
        let is_new = self.fields.update(Text::new(name), |old| {
            Some(Field { number: old.map_or(self.next_number, |old| old.number), text: Text::new(value) })
        });
        self.next_number = self.next_number.saturating_add(is_new.into());
        is_new
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<Field> {
        self.clear_deadline(name);
        self.fields.remove(name)
    }

    pub(crate) fn save_field(&self, name: &[u8]) -> SavedField {
        SavedField {
            name: Text::new(name),
            field: self.fields.get(name).cloned(),
            deadline_ms: self.deadline_ms(name),
            next_number: self.next_number,
        }
    }

    /// Undoes the changes of a field. Saved fields must be restored in reverse order.
    pub(crate) fn restore_field(&mut self, SavedField { name, field, deadline_ms, next_number }: SavedField) {
        self.next_number = next_number;
        match field {
            Some(field) => _ = self.fields.update(name.clone(), |_| Some(field)),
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

    pub(super) fn deadlines(&self) -> Option<&SortedSet> {
        self.deadlines.as_deref()
    }

    pub(crate) fn deadline_ms(&self, name: &[u8]) -> Option<u64> {
        Some(self.deadlines()?.score(name)? as u64)
    }

    pub(crate) fn first_deadline_ms(&self) -> Option<u64> {
        Some(self.deadlines()?.ranked().get(0)?.score as u64)
    }

    /// The field must exist.
    pub(crate) fn set_deadline(&mut self, name: &[u8], deadline_ms: u64) {
        assert!(deadline_ms <= Hash::MAX_DEADLINE_MS);
        debug_assert!(self.fields.get(name).is_some());
        self.deadlines.get_or_insert_default().update(Text::new(name), |_| Some(deadline_ms as f64));
    }

    /// Returns whether the field had a deadline.
    pub(crate) fn clear_deadline(&mut self, name: &[u8]) -> bool {
        let had_one = self.deadlines.as_mut().is_some_and(|all| all.remove(name));
        self.deadlines.take_if(|all| all.len() == 0);
        had_one
    }

    /// The number of fields that are overdue at `now_ms`.
    pub(crate) fn overdue_len(&self, now_ms: u64) -> usize {
        self.deadlines().map_or(0, |all| all.ranked().partition_point(|it| it.score as u64 <= now_ms))
    }

    pub(crate) fn is_overdue(&self, name: &[u8], now_ms: u64) -> bool {
        self.deadline_ms(name).is_some_and(|deadline_ms| deadline_ms <= now_ms)
    }

    /// When the hash ends, because all its fields are overdue. `None` if a field has no deadline.
    pub(super) fn end_ms(&self) -> Option<u64> {
        Some(self.deadlines()?.ranked().get(self.fields.len().checked_sub(1)?)?.score as u64)
    }

    pub(crate) fn living_field(&self, name: &[u8], now_ms: u64) -> Option<&Field> {
        self.fields.get(name).filter(|_| !self.is_overdue(name, now_ms))
    }

    /// The stored fields at these positions, each with its deadline.
    pub(crate) fn with_deadlines(&self, positions: Range<usize>) -> impl Iterator<Item = (&Slot<Field>, Option<u64>)> {
        // Both tables have the same order, so one pass through each is enough.
        let (first, table) = (self.fields.slots().get(positions.start), self.deadlines().map(|it| it.scores().slots()));
        let rest = first.zip(table).map(|(first, table)| {
            table.range(table.partition_point(|it| (it.cursor, &*it.name) < (first.cursor, &*first.name))..usize::MAX)
        });
        let mut deadlines = rest.into_iter().flatten().peekable();
        self.fields.slots().range(positions).map(move |field| {
            let deadline = deadlines.next_if(|it| it.cursor == field.cursor && *it.name == *field.name);
            (field, deadline.map(|it| it.value as u64))
        })
    }

    /// Removes the `count` fields with the earliest deadlines. There must be so many.
    pub(crate) fn remove_earliest(&mut self, count: usize) {
        let deadlines = self.deadlines.as_mut().expect("some fields have deadlines");
        for field in deadlines.ranked().range(0..count) {
            self.fields.remove(&field.name);
        }
        deadlines.remove_ranks(0..count);
        self.deadlines.take_if(|all| all.len() == 0);
    }
}
