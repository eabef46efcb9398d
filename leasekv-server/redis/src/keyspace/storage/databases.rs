//! The keys of each database.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::clock::{Clock, LATEST_VERSION};
use super::events::Setting;
use super::items::Items;
use crate::keyspace::observing::Changes;

/// An empty database for each log version. Reads use it in place of a database that has not been created yet, and
/// learn from it which options exist.
static EMPTY: LazyLock<Vec<Items>> = LazyLock::new(|| {
    let empty = |version| {
        let mut items = Items::new(0);
        items.clock.upgrade_to(version);
        items
    };
    (0..=LATEST_VERSION).map(empty).collect()
});

#[derive(Debug)]
pub(in crate::keyspace) struct Databases {
    /// Database 0.
    first: Items,
    /// Databases 1 and up, by number. Each is created on its first write.
    others: BTreeMap<usize, Items>,
    /// The number of open journals, which is the same in all databases.
    journals: usize,
}

impl Databases {
    pub(in crate::keyspace) fn new(seed: u64) -> Databases {
        Databases { first: Items::new(seed), others: BTreeMap::new(), journals: 0 }
    }

    pub(in crate::keyspace) fn seed(&self) -> u64 {
        self.first.seed()
    }

    pub(in crate::keyspace) fn clock(&self) -> Clock {
        self.first.clock
    }

    pub(in crate::keyspace) fn event_setting(&self) -> Setting {
        self.first.event_setting
    }

    pub(in crate::keyspace) fn set_event_setting(&mut self, setting: Setting) {
        self.all_mut().for_each(|items| items.event_setting = setting);
    }

    /// Iterates over the existing databases, with their numbers. Database 0 always exists.
    pub(in crate::keyspace) fn all(&self) -> impl DoubleEndedIterator<Item = (usize, &Items)> {
        let others = self.others.iter().map(|(&number, items)| (number, items));
        std::iter::once((0, &self.first)).chain(others)
    }

    pub(in crate::keyspace) fn all_mut(&mut self) -> impl Iterator<Item = &mut Items> {
        std::iter::once(&mut self.first).chain(self.others.values_mut())
    }

    pub(in crate::keyspace) fn numbered_mut(&mut self) -> impl Iterator<Item = (usize, &mut Items)> {
        let others = self.others.iter_mut().map(|(&number, items)| (number, items));
        std::iter::once((0, &mut self.first)).chain(others)
    }

    /// The number of keys, including expired ones that are not removed yet.
    pub(in crate::keyspace) fn len(&self) -> usize {
        self.all().map(|(_, items)| items.len()).sum()
    }

    /// How often an item has become smaller or was removed.
    pub(in crate::keyspace) fn shrinks(&self) -> u64 {
        self.all().map(|(_, items)| items.activity.shrinks).sum()
    }

    pub(in crate::keyspace) fn has_journal(&self) -> bool {
        self.journals > 0
    }

    /// Begins to record changes, so that they can be undone. Journals can be nested.
    pub(in crate::keyspace) fn begin_journal(&mut self) {
        self.journals += 1;
        self.all_mut().for_each(Items::begin_journal);
    }

    pub(in crate::keyspace) fn keep_journal(&mut self) {
        self.journals -= 1;
        self.all_mut().for_each(Items::keep_journal);
    }

    pub(in crate::keyspace) fn undo_journal(&mut self) {
        self.journals -= 1;
        self.all_mut().for_each(Items::undo_journal);
    }

    pub(in crate::keyspace) fn get(&self, number: usize) -> &Items {
        match number {
            0 => &self.first,
            _ => {
                self.others.get(&number).unwrap_or_else(|| &EMPTY[self.clock().version().min(LATEST_VERSION) as usize])
            }
        }
    }

    /// Returns a database for writing, and creates it if it does not exist.
    pub(in crate::keyspace) fn get_mut(&mut self, number: usize) -> &mut Items {
        match number {
            0 => &mut self.first,
            _ => self.others.entry(number).or_insert_with(|| {
                let mut items = Items::new(self.first.seed());
                (items.clock, items.event_setting) = (self.first.clock, self.first.event_setting);
                items.activity.changes = self.first.activity.changes.as_ref().map(|_| Changes::default());
                (0..self.journals).for_each(|_| items.begin_journal());
                items
            }),
        }
    }
}
