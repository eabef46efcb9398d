//! A table of the puts in the log, committed or not, whose clients may still need an answer.
//!
//! Unlike in standard Raft, a follower may answer a put, so the table records which replica has that job. All replicas
//! must agree on the assignment, so it is derived from the log alone.
//!
//! A put is *settled* once it is known to have been answered.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::hash::Hash;
use std::sync::Arc;

use crate::consensus::Index;
use crate::consensus::log::Log;
use crate::id::Id;
use crate::kv::command::{Command, Put, TakeOver};
use crate::kv::hash::{PrehashedMap, hash};

/// The job of answering a put's client, which may fall to the leader or to a follower.
///
/// - `answerer`: the replica that must answer.
/// - `since`: the index of the entry that assigned the job, either the put itself or a later [`TakeOver`]. The replica
///   answers when it applies this entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Assignment {
    pub answerer: Id,
    pub since: Index,
}

/// A put, with a record of which replica must answer its client and whether that has happened.
#[derive(Clone, Debug, Hash)]
pub(super) struct TrackedPut {
    pub put: Arc<Put>,
    first: Assignment,
    /// The replicas that later took over the job of answering the client, in log order.
    taken_over: Vec<Assignment>,
    /// Whether this replica has answered the put.
    pub is_answered: bool,
    /// Whether the put is known to have been answered, by this replica or another one.
    pub is_settled: bool,
}

impl TrackedPut {
    /// Which replica must answer the put's client, according to the whole log, including uncommitted entries.
    pub(super) fn assignment(&self) -> Assignment {
        *self.taken_over.last().unwrap_or(&self.first)
    }

    /// Which replica must answer the put's client, according to the log up to the index `commit`.
    pub(super) fn assignment_as_of(&self, commit: Index) -> Assignment {
        let decided = |assignment: &&Assignment| assignment.since <= commit;
        *self.taken_over.iter().rfind(decided).unwrap_or(&self.first)
    }
}

/// The puts in the log, beginning with the first one that may not have been answered yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    /// The puts with their indices, in the order of the log.
    pub(super) items: VecDeque<(Index, TrackedPut)>,
    /// The index of the last log entry that this table reflects.
    pub(super) seen: Index,
    /// The hash of each put's key, in the order of `items`. A separate array is faster to search.
    pub(super) key_hashes: VecDeque<u64>,
    /// For each replica, the number of puts that it may still have to answer, including uncommitted ones.
    pub(super) answerers: Vec<(Id, usize)>,
    /// The number of possibly unanswered puts, keyed by a hash of `(client, key)`. A get must wait for the same
    /// client's puts to the same key, and this map makes that check fast.
    pub(super) unsettled_by_client_key: PrehashedMap<usize>,
}

impl Ledger {
    pub(super) fn get(&self, index: Index) -> Option<&TrackedPut> {
        Some(&self.items[self.position(index)?].1)
    }

    pub(super) fn get_mut(&mut self, index: Index) -> Option<&mut TrackedPut> {
        let position = self.position(index)?;
        Some(&mut self.items[position].1)
    }

    fn position(&self, index: Index) -> Option<usize> {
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
    pub(super) fn unsettled_through(&self, index: Index) -> impl Iterator<Item = (Index, &TrackedPut)> {
        self.items
            .iter()
            .take_while(move |(at, _)| *at <= index)
            .filter(|(_, item)| !item.is_settled)
            .map(|(at, item)| (*at, item))
    }

    /// The last put that may not have been answered yet.
    pub(super) fn last_unsettled(&self) -> Option<&TrackedPut> {
        let mut items = self.items.iter().rev().map(|(_, item)| item);
        items.find(|item| !item.is_settled)
    }

    /// The number of puts that may not have been answered yet.
    pub(super) fn count_unsettled(&self) -> usize {
        self.answerers.iter().map(|(_, count)| count).sum()
    }

    /// The replicas that may still owe a client the answer to a put.
    pub(super) fn answerers(&self) -> impl Iterator<Item = Id> {
        self.answerers.iter().map(|(id, _)| *id)
    }

    /// Iterates over the puts that write `key`, in log order.
    pub(super) fn of_key(&self, key: &str) -> impl DoubleEndedIterator<Item = (Index, &TrackedPut)> {
        let wanted = hash(0, key);
        let hashes = self.key_hashes.iter().enumerate();
        hashes
            .filter(move |(_, key)| **key == wanted)
            .map(|(position, _)| (self.items[position].0, &self.items[position].1))
            .filter(move |(_, item)| item.put.key == key)
    }

    /// Whether `client` has sent a put for `key` that may still be unanswered.
    pub(super) fn has_unsettled(&self, client: Id, key: &str) -> bool {
        self.unsettled_by_client_key.contains_key(&client_key_hash(client, hash(0, key)))
    }

    /// Brings the table up to date with the log: drops truncated entries, and adds new ones.
    pub(super) fn sync_with_log(&mut self, log: &Log<Command>, truncated_after: Option<Index>) {
        if let Some(kept) = truncated_after.filter(|kept| *kept < self.seen) {
            self.truncate_after(kept);
        }
        if self.seen == log.last_index() {
            return;
        }
        for entry in log.entries_from(self.seen.next()) {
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
        if let Some(position) = self.position(index)
            && let (_, item) = &mut self.items[position]
            && !std::mem::replace(&mut item.is_settled, true)
        {
            let (answerer, client) = (item.assignment().answerer, item.put.client);
            self.decrement_unsettled(answerer, client, self.key_hashes[position]);
        }
        while self.items.pop_front_if(|(_, item)| item.is_settled).is_some() {
            self.key_hashes.pop_front();
        }
    }

    fn add(&mut self, index: Index, put: &Arc<Put>) {
        let first = Assignment { answerer: put.answerer, since: index };
        add_one(&mut self.answerers, first.answerer);
        let key = hash(0, &put.key);
        self.key_hashes.push_back(key);
        *self.unsettled_by_client_key.entry(client_key_hash(put.client, key)).or_default() += 1;
        let item =
            TrackedPut { put: Arc::clone(put), first, taken_over: Vec::new(), is_answered: false, is_settled: false };
        self.items.push_back((index, item));
    }

    /// Decrements the counts of unanswered puts, after a put was answered or truncated from the log.
    fn decrement_unsettled(&mut self, answerer: Id, client: Id, key: u64) {
        take_one(&mut self.answerers, answerer);
        if let Entry::Occupied(mut open) = self.unsettled_by_client_key.entry(client_key_hash(client, key)) {
            *open.get_mut() -= 1;
            if *open.get() == 0 {
                open.remove();
            }
        }
    }

    fn take_over(&mut self, since: Index, take_over: TakeOver) {
        let TakeOver { from, by, after } = take_over;
        for (_, item) in self.items.iter_mut().filter(|(_, item)| !item.is_settled) {
            let assignment = item.assignment();
            if assignment.answerer == from && assignment.since > after {
                item.taken_over.push(Assignment { answerer: by, since });
                move_one(&mut self.answerers, from, by);
            }
        }
    }

    fn truncate_after(&mut self, kept: Index) {
        self.seen = kept;
        while let Some((_, item)) = self.items.pop_back_if(|(index, _)| *index > kept) {
            let key = self.key_hashes.pop_back().expect("each item has a key hash");
            if !item.is_settled {
                self.decrement_unsettled(item.assignment().answerer, item.put.client, key);
            }
        }
        for (_, item) in self.items.iter_mut().filter(|(_, item)| !item.is_settled) {
            let before = item.assignment().answerer;
            item.taken_over.retain(|assignment| assignment.since <= kept);
            move_one(&mut self.answerers, before, item.assignment().answerer);
        }
    }

    /// Empties the table, because a snapshot has replaced the log up to and including `base`.
    pub(super) fn reset_to_snapshot(&mut self, base: Index) {
        *self = Ledger { seen: base, ..Ledger::default() };
    }
}

/// Combines a client ID and a key's hash into one hash. The result is used to make a get wait for the same client's
/// puts to the same key, so a collision only causes a needless wait.
fn client_key_hash(client: Id, key: u64) -> u64 {
    key ^ u64::from(client.0) << 48
}

fn move_one(answerers: &mut Vec<(Id, usize)>, from: Id, to: Id) {
    if from != to {
        take_one(answerers, from);
        add_one(answerers, to);
    }
}

fn add_one(answerers: &mut Vec<(Id, usize)>, answerer: Id) {
    match answerers.iter_mut().find(|(id, _)| *id == answerer) {
        Some((_, count)) => *count += 1,
        None => answerers.push((answerer, 1)),
    }
}

fn take_one(answerers: &mut Vec<(Id, usize)>, answerer: Id) {
    answerers.retain_mut(|(id, count)| {
        *count -= usize::from(*id == answerer);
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
        let (mut open, mut answerers) = (BTreeMap::new(), BTreeMap::new());
        for (_, item) in ledger.items.iter().filter(|(_, item)| !item.is_settled) {
            let key = hash(0, &item.put.key);
            *open.entry(client_key_hash(item.put.client, key)).or_insert(0) += 1;
            *answerers.entry(item.assignment().answerer).or_insert(0) += 1;
        }
        let counted = ledger.unsettled_by_client_key.iter().map(|(own, count)| (*own, *count));
        assert_eq!(counted.collect::<BTreeMap<_, _>>(), open);
        assert_eq!(ledger.answerers.iter().copied().collect::<BTreeMap<_, _>>(), answerers);
        assert_eq!(ledger.key_hashes.len(), ledger.items.len());
    }

    #[test]
    fn what_is_open_is_what_the_items_say_whatever_happens() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut ledger = Ledger::default();
        let mut settled = 0;
        for _ in 0..20_000 {
            let next = ledger.seen.next();
            let first = ledger.first().unwrap_or(next).0;
            let any = Index(rng.random_range(first.saturating_sub(2)..=next.0));
            let [one, other] = [0; 2].map(|_| Id(rng.random_range(0..3)));
            match rng.random_range(0..100) {
                0..50 => {
                    let put = Put {
                        key: format!("{}", rng.random_range(0..4)),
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
                _ => ledger.reset_to_snapshot(next),
            }
            check(&ledger);
        }
        assert!(settled > 1_000, "{settled}");
    }
}
