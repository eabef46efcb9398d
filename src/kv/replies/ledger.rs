//! A table of the puts in the log, committed or not, whose clients may still need an answer.
//!
//! Unlike in standard Raft, a follower may answer a put, so the table records which replica has that job. All replicas
//! must agree on the assignment, so it is derived from the log alone.
//!
//! A put is *settled* once it is known to have been answered.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::consensus::Index;
use crate::consensus::log::Log;
use crate::id::Id;
use crate::kv::command::{Command, Put, TakeOver};
use crate::kv::hash::{ByHash, hash};

/// The job of answering a put's client, which may fall to the leader or to a follower.
///
/// - `whose`: the replica that must answer.
/// - `since`: the index of the entry that assigned the job, either the put itself or a later [`TakeOver`]. The replica
///   answers when it applies this entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Duty {
    pub whose: Id,
    pub since: Index,
}

/// A put, with a record of which replica must answer its client and whether that has happened.
#[derive(Clone, Debug, Hash)]
pub(super) struct Item {
    pub put: Arc<Put>,
    first: Duty,
    /// The replicas that later took over the job of answering the client, in log order.
    taken_over: Vec<Duty>,
    /// Whether this replica has answered the put.
    pub is_answered: bool,
    /// Whether the put is known to have been answered, by this replica or another one.
    pub is_settled: bool,
}

impl Item {
    /// Which replica must answer the put's client, according to the whole log, including uncommitted entries.
    pub(super) fn duty(&self) -> Duty {
        *self.taken_over.last().unwrap_or(&self.first)
    }

    /// Whether the log up to `index` ever made the given replica responsible for answering this put.
    pub(super) fn was_ever(&self, whose: Id, index: Index) -> bool {
        let mut duties = self.taken_over.iter().chain([&self.first]);
        duties.any(|duty| duty.whose == whose && duty.since <= index)
    }

    /// Which replica must answer the put's client, according to the log up to the index `commit`.
    pub(super) fn duty_as_of(&self, commit: Index) -> Duty {
        let decided = |duty: &&Duty| duty.since <= commit;
        *self.taken_over.iter().rfind(decided).unwrap_or(&self.first)
    }
}

/// The puts in the log, beginning with the first one that may not have been answered yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    /// The puts with their indices, in the order of the log.
    items: VecDeque<(Index, Item)>,
    /// The index of the last log entry that this table reflects.
    seen: Index,
    /// The hash of each put's key, in the order of `items`. A separate array is faster to search.
    keys: VecDeque<u64>,
    /// For each replica, the number of puts that it may still have to answer, including uncommitted ones.
    holders: Vec<(Id, usize)>,
    /// The number of possibly unanswered puts, keyed by a hash of `(client, key)`. A get must wait for the same
    /// client's puts to the same key, and this map makes that check fast.
    own_open: ByHash<usize>,
}

impl Ledger {
    pub(super) fn get(&self, index: Index) -> Option<&Item> {
        Some(&self.items[self.place(index)?].1)
    }

    pub(super) fn get_mut(&mut self, index: Index) -> Option<&mut Item> {
        let place = self.place(index)?;
        Some(&mut self.items[place].1)
    }

    fn place(&self, index: Index) -> Option<usize> {
        self.items.binary_search_by_key(&index, |(at, _)| *at).ok()
    }

    /// The index of the first put that may not have been answered yet.
    pub(super) fn first(&self) -> Option<Index> {
        self.items.front().map(|(index, _)| *index)
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// The puts up to `index` that may not have been answered yet, in the order of the log.
    pub(super) fn open_through(&self, index: Index) -> impl Iterator<Item = (Index, &Item)> {
        self.items
            .iter()
            .take_while(move |(at, _)| *at <= index)
            .filter(|(_, item)| !item.is_settled)
            .map(|(at, item)| (*at, item))
    }

    /// The last put that may not have been answered yet.
    pub(super) fn last_open(&self) -> Option<&Item> {
        let mut items = self.items.iter().rev().map(|(_, item)| item);
        items.find(|item| !item.is_settled)
    }

    /// The number of puts that may not have been answered yet.
    pub(super) fn count_open(&self) -> usize {
        self.holders.iter().map(|(_, count)| count).sum()
    }

    /// The replicas that may still owe a client the answer to a put.
    pub(super) fn holders(&self) -> impl Iterator<Item = Id> {
        self.holders.iter().map(|(id, _)| *id)
    }

    /// Iterates over the puts that write `key`, in log order.
    pub(super) fn of_key(&self, key: &str) -> impl DoubleEndedIterator<Item = (Index, &Item)> {
        let wanted = hash(0, key);
        let places = self.keys.iter().enumerate();
        places
            .filter(move |(_, key)| **key == wanted)
            .map(|(place, _)| (self.items[place].0, &self.items[place].1))
            .filter(move |(_, item)| item.put.key == key)
    }

    /// Whether `client` has sent a put for `key` that may still be unanswered.
    pub(super) fn has_open(&self, client: Id, key: &str) -> bool {
        self.own_open.contains_key(&own(client, hash(0, key)))
    }

    /// Brings the table up to date with the log: drops truncated entries, and adds new ones.
    pub(super) fn follow(&mut self, log: &Log<Command>, truncated_after: Option<Index>) {
        if let Some(kept) = truncated_after.filter(|kept| *kept < self.seen) {
            self.truncate_after(kept);
        }
        if self.seen == log.last_index() {
            return;
        }
        for entry in log.from(self.seen.next()) {
            self.seen = self.seen.next();
            match entry.command() {
                Some(Command::Put(put)) => self.add(self.seen, put),
                Some(Command::TakeOver(take_over)) => self.take_over(self.seen, *take_over),
                None => {}
            }
        }
    }

    /// Marks a put as answered. The put stays in the table until all earlier puts are answered, too.
    ///
    /// Keeping it lets the replica suppress a misleading `ok`. Suppose a client puts `x = 1` and then `x = 2`, and the
    /// second put is answered first. A late `ok` for the first put would suggest that `x` is now 1. The replica can
    /// notice this only while the second put is still in the table.
    pub(super) fn settle(&mut self, index: Index) {
        if let Some(place) = self.place(index)
            && let (_, item) = &mut self.items[place]
            && !std::mem::replace(&mut item.is_settled, true)
        {
            let (whose, client) = (item.duty().whose, item.put.client);
            self.close(whose, client, self.keys[place]);
        }
        while self
            .items
            .pop_front_if(|(_, item)| item.is_settled)
            .is_some()
        {
            self.keys.pop_front();
        }
    }

    fn add(&mut self, index: Index, put: &Arc<Put>) {
        let first = Duty {
            whose: put.answerer,
            since: index,
        };
        add_one(&mut self.holders, first.whose);
        let key = hash(0, &put.key);
        self.keys.push_back(key);
        *self.own_open.entry(own(put.client, key)).or_default() += 1;
        let item = Item {
            put: Arc::clone(put),
            first,
            taken_over: Vec::new(),
            is_answered: false,
            is_settled: false,
        };
        self.items.push_back((index, item));
    }

    /// Decrements the counts of unanswered puts, after a put was answered or truncated from the log.
    fn close(&mut self, whose: Id, client: Id, key: u64) {
        take_one(&mut self.holders, whose);
        if let Entry::Occupied(mut open) = self.own_open.entry(own(client, key)) {
            *open.get_mut() -= 1;
            if *open.get() == 0 {
                open.remove();
            }
        }
    }

    fn take_over(&mut self, since: Index, take_over: TakeOver) {
        let TakeOver { from, by, after } = take_over;
        for (_, item) in self.items.iter_mut().filter(|(_, item)| !item.is_settled) {
            let duty = item.duty();
            if duty.whose == from && duty.since > after {
                item.taken_over.push(Duty { whose: by, since });
                move_one(&mut self.holders, from, by);
            }
        }
    }

    fn truncate_after(&mut self, kept: Index) {
        self.seen = kept;
        while let Some((_, item)) = self.items.pop_back_if(|(index, _)| *index > kept) {
            let key = self.keys.pop_back().expect("each item has one");
            if !item.is_settled {
                self.close(item.duty().whose, item.put.client, key);
            }
        }
        for (_, item) in self.items.iter_mut().filter(|(_, item)| !item.is_settled) {
            let before = item.duty().whose;
            item.taken_over.retain(|duty| duty.since <= kept);
            move_one(&mut self.holders, before, item.duty().whose);
        }
    }

    /// Empties the table, because a snapshot has replaced the log up to and including `base`.
    pub(super) fn restart_behind(&mut self, base: Index) {
        *self = Ledger {
            seen: base,
            ..Ledger::default()
        };
    }

    /// Hashes the table for the model checker.
    pub(super) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let Ledger {
            items,
            seen,
            // `keys` and `own_open` are derived from `items`, so they need no hashing.
            keys: _,
            // Hashed, because the order of this list affects what the leader does next. If several followers fail while
            // they owe clients an answer, the leader takes over from them in this order.
            holders,
            own_open: _,
        } = self;
        (items, seen, holders).hash(hasher);
    }
}

/// Combines a client ID and a key's hash into one hash. The result is used to make a get wait for the same client's
/// puts to the same key, so a collision only causes a needless wait.
fn own(client: Id, key: u64) -> u64 {
    key ^ u64::from(client.0) << 48
}

fn move_one(holders: &mut Vec<(Id, usize)>, from: Id, to: Id) {
    if from != to {
        take_one(holders, from);
        add_one(holders, to);
    }
}

fn add_one(holders: &mut Vec<(Id, usize)>, whose: Id) {
    match holders.iter_mut().find(|(id, _)| *id == whose) {
        Some((_, count)) => *count += 1,
        None => holders.push((whose, 1)),
    }
}

fn take_one(holders: &mut Vec<(Id, usize)>, whose: Id) {
    holders.retain_mut(|(id, count)| {
        *count -= usize::from(*id == whose);
        *count > 0
    });
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Checks that the counts of unanswered puts agree with the puts in the table.
    fn check(ledger: &Ledger) {
        let (mut open, mut holders) = (BTreeMap::new(), BTreeMap::new());
        for (_, item) in ledger.items.iter().filter(|(_, item)| !item.is_settled) {
            let key = hash(0, &item.put.key);
            *open.entry(own(item.put.client, key)).or_insert(0) += 1;
            *holders.entry(item.duty().whose).or_insert(0) += 1;
        }
        let counted = ledger.own_open.iter().map(|(own, count)| (*own, *count));
        assert_eq!(counted.collect::<BTreeMap<_, _>>(), open);
        assert_eq!(
            ledger.holders.iter().copied().collect::<BTreeMap<_, _>>(),
            holders
        );
        assert_eq!(ledger.keys.len(), ledger.items.len());
    }

    #[test]
    fn what_is_open_is_what_the_items_say_whatever_happens() {
        let mut chance = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut ledger = Ledger::default();
        let mut settled = 0;
        for _ in 0..20_000 {
            let next = ledger.seen.next();
            let first = ledger.first().unwrap_or(next).0;
            let any = Index(chance.random_range(first.saturating_sub(2)..=next.0));
            let [one, other] = [0; 2].map(|_| Id(chance.random_range(0..3)));
            match chance.random_range(0..100) {
                0..50 => {
                    let put = Put {
                        key: format!("{}", chance.random_range(0..4)),
                        value: String::new(),
                        client: one,
                        mid: String::new(),
                        answerer: other,
                    };
                    ledger.add(next, &Arc::new(put));
                    ledger.seen = next;
                }
                50..60 => {
                    let (from, by, after) = (one, other, any);
                    ledger.take_over(next, TakeOver { from, by, after });
                    ledger.seen = next;
                }
                60..95 => {
                    settled += u64::from(ledger.get(any).is_some_and(|item| !item.is_settled));
                    ledger.settle(any);
                }
                95..99 => ledger.truncate_after(any.min(ledger.seen)),
                _ => ledger.restart_behind(next),
            }
            check(&ledger);
        }
        assert!(settled > 1_000, "{settled}");
    }
}
