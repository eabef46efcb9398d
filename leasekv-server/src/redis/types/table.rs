//! A map from names to values, and the sets and sorted sets built on it.

use std::ops::Range;

use siphasher::sip::SipHasher13;

use super::Text;
use crate::rope::{Element, Rope};

/// A map from names to values, sorted by the hash of the name. The hashes serve as scan cursors, and are the same on
/// all servers.
///
/// The hash function needs no secret seed against hash flooding: lookups use binary search, and stay fast even if
/// hashes collide.
#[derive(Clone, Debug)]
pub(crate) struct Table<V: Element>(Rope<Slot<V>>);

#[derive(Clone, Debug)]
pub(crate) struct Slot<V> {
    pub cursor: u64,
    pub name: Text,
    pub value: V,
}

impl<V: Element> Element for Slot<V> {
    fn bytes(&self) -> usize {
        self.name.len() + self.value.bytes()
    }
}

impl<V: Element> Default for Table<V> {
    fn default() -> Self {
        Table(Rope::default())
    }
}

/// Hashes the name of a field or member, for use as a cursor in commands such as HSCAN. The hash has only 48 bits,
/// because some clients parse cursors as floats and would round a 64-bit value.
fn cursor(name: &[u8]) -> u64 {
    SipHasher13::new().hash(name) >> 16
}

impl<V: Element> Table<V> {
    /// Creates a table of up to `room` entries with different names. They must fit into [one leaf](Rope::from_leaf).
    pub(super) fn from_few(room: usize, entries: impl Iterator<Item = (Text, V)>) -> Table<V> {
        let mut slots = Vec::with_capacity(room);
        slots.extend(entries.map(|(name, value)| Slot { cursor: 0, name, value }));
        // Hashing in a pass of its own does not wait for the names to be written.
        slots.iter_mut().for_each(|slot| slot.cursor = cursor(&slot.name));
        slots.sort_unstable_by(|a, b| a.cursor.cmp(&b.cursor).then_with(|| (*a.name).cmp(&b.name)));
        Table(Rope::from_leaf(slots))
    }

    pub(crate) fn slots(&self) -> &Rope<Slot<V>> {
        &self.0
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    fn search(&self, cursor: u64, name: &[u8]) -> Result<(usize, &Slot<V>), usize> {
        self.0.search(|slot| slot.cursor.cmp(&cursor).then_with(|| (*slot.name).cmp(name)))
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&V> {
        self.search(cursor(name), name).ok().map(|(_, slot)| &slot.value)
    }

    /// Adds or updates an entry. `change` gets the old value, and returns the new one or `None` for no change. Returns
    /// whether the entry is new.
    pub(super) fn update(&mut self, name: Text, change: impl FnOnce(Option<&V>) -> Option<V>) -> bool {
        let cursor = cursor(&name);
        let found = self.search(cursor, &name);
        let Some(value) = change(found.ok().map(|(_, slot)| &slot.value)) else {
            return false;
        };
        let (position, slot) = (found.map(|(at, _)| at), Slot { cursor, name, value });
        match position {
            Ok(at) => self.0.set(at, slot),
            Err(at) => self.0.insert(at, slot),
        }
        position.is_err()
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<V> {
        let (at, slot) = self.search(cursor(name), name).ok()?;
        let value = slot.value.clone();
        self.0.remove(at);
        Some(value)
    }
}

pub(crate) type Set = Table<()>;

impl Element for () {
    fn bytes(&self) -> usize {
        0
    }
}

impl Set {
    /// Adds a member, and returns whether it is new.
    pub(crate) fn add(&mut self, name: Text) -> bool {
        self.update(name, |old| old.is_none().then_some(()))
    }
}

/// A Redis sorted set. A score is never NaN.
#[derive(Clone, Debug, Default)]
pub(crate) struct SortedSet {
    scores: Table<f64>,
    /// The members in the order of their scores, and then of their names.
    ranked: Rope<ScoredMember>,
}

#[derive(Clone, Debug)]
pub(crate) struct ScoredMember {
    pub score: f64,
    pub name: Text,
}

impl Element for f64 {
    fn bytes(&self) -> usize {
        0
    }
}

impl Element for ScoredMember {
    /// The name is shared with the table of scores, which counts it.
    fn bytes(&self) -> usize {
        0
    }
}

fn rank(ranked: &Rope<ScoredMember>, score: f64, name: &[u8]) -> usize {
    ranked.partition_point(|it| it.score < score || it.score == score && *it.name < *name)
}

impl SortedSet {
    /// Like [`Table::from_few`], for members in the order of their ranks.
    pub(super) fn from_few<'a>(room: usize, members: impl Iterator<Item = (&'a [u8], f64)>) -> SortedSet {
        let mut ranked = Vec::with_capacity(room);
        ranked.extend(members.map(|(name, score)| ScoredMember { score, name: Text::new(name) }));
        let scores = Table::from_few(ranked.len(), ranked.iter().map(|it| (it.name.clone(), it.score)));
        SortedSet { scores, ranked: Rope::from_leaf(ranked) }
    }

    pub(crate) fn len(&self) -> usize {
        self.ranked.len()
    }

    pub(crate) fn scores(&self) -> &Table<f64> {
        &self.scores
    }

    pub(crate) fn ranked(&self) -> &Rope<ScoredMember> {
        &self.ranked
    }

    pub(crate) fn score(&self, name: &[u8]) -> Option<f64> {
        self.scores.get(name).copied()
    }

    pub(crate) fn rank(&self, name: &[u8]) -> Option<usize> {
        Some(rank(&self.ranked, self.score(name)?, name))
    }

    /// Adds or updates a member. `change` gets the old score, and returns the new one or `None` for no change. Returns
    /// whether the member is new.
    pub(crate) fn update(&mut self, name: Text, change: impl FnOnce(Option<f64>) -> Option<f64>) -> bool {
        let ranked = &mut self.ranked;
        self.scores.update(name.clone(), |old| {
            // Adding zero turns -0 into 0.
            let score = change(old.copied()).filter(|new| old != Some(new))? + 0.0;
            assert!(!score.is_nan());
            if let Some(old) = old {
                ranked.remove(rank(ranked, *old, &name));
            }
            ranked.insert(rank(ranked, score, &name), ScoredMember { score, name });
            Some(score)
        })
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        let score = self.scores.remove(name);
        score.inspect(|score| self.ranked.remove(rank(&self.ranked, *score, name))).is_some()
    }

    /// Removes the members with these ranks. If most members go, the score table is rebuilt from the rest, because that
    /// is cheaper than many single removals.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>) {
        if ranks.len() <= self.len() / 2 {
            for member in self.ranked.range(ranks.clone()) {
                self.scores.remove(&member.name);
            }
            return self.ranked.remove_range(ranks);
        }
        self.ranked.remove_range(ranks);
        self.scores = Table::default();
        for member in self.ranked.iter() {
            self.scores.update(member.name.clone(), |_| Some(member.score));
        }
    }
}
