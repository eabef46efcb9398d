//! Serves clients that are blocked at different members roughly in the order of their arrival.
//!
//! Each member wakes its own blocked clients. The leader sees a push first, so its clients would get every element, and
//! workers at the followers would starve.
//!
//! To prevent that, a member announces each blocked pop to the others. The announcement is called a *claim*. It has the
//! pop's keys and the [logical time](Claims::since) of its arrival. Before a member wakes one of its own pops, it
//! leaves one element for each older claim on the key. For example, if A blocks at a follower and then B at the leader,
//! the leader leaves the next element in the list. The follower applies the push, runs A's pop, and releases the claim.
//!
//! If the element is not taken within [`YIELD_TIMEOUT`], the claiming member may have failed, so its claims on that key
//! are dropped.
//!
//! Claims only affect who is woken first; the log decides who gets an element. A lost claim lets a younger client win,
//! and an outdated one causes a short delay.
//!
//! A member numbers its blocking requests in the order of their arrival. That number is a request's *position*; it is
//! not a log index. A *rival* is a client that is blocked at another member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::redis::keyspace::waiting::{BlockingRequest, GroupId, KeyId, Scope, group_id};
use leasekv::consensus::{Index, Time};
use leasekv::id::Id;

/// How long an element is left for another member's client. After that, the member's claims on the key are dropped.
/// This is also the shortest interval at which a claim is announced again.
const YIELD_TIMEOUT: Duration = Duration::from_millis(200);
/// The limit on the total number of keys in the other members' claims. Beyond it, all those claims are dropped.
const MAX_KEYS: usize = 100_000;

/// A client that waits to pop from one of these keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// When the request arrived: see [`Claims::since`].
    since: Index,
    keys: Vec<KeyId>,
    /// The consumer group of an `XREADGROUP`. Empty for other commands.
    group: Vec<u8>,
}

/// Identifies a blocked request in the cluster: its member, and its position there.
type Claimant = (Id, u64);
/// Another member's blocked request. The logical time of its arrival comes first, so that the oldest sorts first.
type Rival = (Index, Claimant);
/// Sorts before every real rival, and so serves as the start of a range.
const OLDEST: Rival = (Index::ZERO, (Id(0), 0));

/// Another member's [`Claim`], with the name of the consumer group replaced by its hash.
#[derive(Debug, PartialEq, Eq)]
struct StoredClaim {
    since: Index,
    keys: Vec<KeyId>,
    group: GroupId,
}

/// The claims that this member has announced, and those that it has received.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// When each of this member's claims was last announced, by its position.
    announced_at: BTreeMap<u64, Time>,
    /// The updates that must be sent to all other members: a request's position with its claim, or with `None` to
    /// release the claim.
    pub announcements: Vec<(u64, Option<Claim>)>,
    /// The claims that other members have announced.
    others: BTreeMap<Claimant, StoredClaim>,
    /// An index of `others`, in which the rivals for one key and consumer group are adjacent, the oldest first.
    by_key: BTreeSet<(KeyId, GroupId, Rival)>,
    /// The keys and consumer groups at which this member is *yielding*, that is, leaving an element for a rival. Each has
    /// that rival, and the time by which the rival must take the element.
    yielding: BTreeMap<(KeyId, GroupId), (Rival, Time)>,
    /// The keys of dropped claims. The requests that are blocked on them must be checked again.
    pub freed: Vec<Scope>,
    /// The current value of the logical clock: see [`since`](Self::since).
    logical_clock: Index,
}

impl Claims {
    /// Returns the logical time for a request that arrives now. It works like a Lamport clock: it is at least the
    /// `applied` index, never decreases, and is higher than that of every claim received so far. The applied index
    /// alone would not order the requests while the log is idle, and would favour a member that lags.
    pub(crate) fn since(&mut self, applied: Index) -> Index {
        self.logical_clock = self.logical_clock.max(applied);
        self.logical_clock
    }

    /// Announces a blocked request, unless it was announced within the last [`YIELD_TIMEOUT`].
    pub(crate) fn claim(&mut self, position: u64, since: Index, wait: &BlockingRequest, now: Time) {
        if self.announced_at.get(&position).is_none_or(|at| now.since(*at) >= YIELD_TIMEOUT) {
            self.announced_at.insert(position, now);
            let claim = Claim { since, keys: wait.keys.clone(), group: wait.group.clone() };
            self.announcements.push((position, Some(claim)));
        }
    }

    /// Withdraws the claim of a request that has ended, if it has one.
    pub(crate) fn release(&mut self, position: u64) {
        if self.announced_at.remove(&position).is_some() {
            self.announcements.push((position, None));
        }
    }

    /// The positions of the requests that this member has announced, and not released.
    #[cfg(test)]
    pub(super) fn own_positions(&self) -> impl Iterator<Item = u64> {
        self.announced_at.keys().copied()
    }

    /// Records a claim that another member has announced.
    pub(crate) fn add(&mut self, claimant: Claimant, claim: Claim) {
        self.logical_clock = self.logical_clock.max(Index(claim.since.0.saturating_add(1)));
        let stored = StoredClaim { since: claim.since, keys: claim.keys, group: group_id(&claim.group) };
        if self.others.get(&claimant) == Some(&stored) {
            return;
        }
        self.remove(claimant);
        if self.by_key.len() > MAX_KEYS {
            self.remove_all(|_| true);
        }
        self.by_key.extend(stored.keys.iter().map(|key| (*key, stored.group, (stored.since, claimant))));
        self.others.insert(claimant, stored);
    }

    pub(crate) fn remove(&mut self, claimant: Claimant) {
        let Some(StoredClaim { since, keys, group }) = self.others.remove(&claimant) else {
            return;
        };
        for key in keys {
            self.by_key.remove(&(key, group, (since, claimant)));
            self.freed.push((key, Some(group)));
        }
    }

    /// Drops the claims of the members that `is_selected` selects.
    pub(crate) fn remove_all(&mut self, is_selected: impl Fn(Id) -> bool) {
        let selected: Vec<Claimant> = self.others.keys().copied().filter(|(id, _)| is_selected(*id)).collect();
        selected.into_iter().for_each(|claimant| self.remove(claimant));
        assert!(!self.others.is_empty() || self.by_key.is_empty(), "the index has only the keys of stored claims");
    }

    /// The other members' clients that wait for `key` with the consumer group `group`, the oldest first.
    pub(crate) fn rivals(&self, key: KeyId, group: GroupId) -> impl Iterator<Item = Rival> {
        let later = self.by_key.range((key, group, OLDEST)..);
        later.take_while(move |entry| (entry.0, entry.1) == (key, group)).map(|(.., rival)| *rival)
    }

    /// Records that an element of `key` is being left for `rival`, the oldest such client, or for nobody. The timeout
    /// restarts only when the rival changes.
    pub(crate) fn note_yielding(&mut self, key: (KeyId, GroupId), rival: Option<Rival>, now: Time) {
        match rival {
            None => _ = self.yielding.remove(&key),
            Some(rival) if self.yielding.get(&key).is_some_and(|(known, _)| *known == rival) => {}
            Some(rival) => _ = self.yielding.insert(key, (rival, now + YIELD_TIMEOUT)),
        }
    }

    /// Handles the elements that were left for another member's client and not taken in time: drops all claims of that
    /// member on the key.
    pub(crate) fn drop_overdue(&mut self, now: Time) {
        let overdue = Vec::from_iter(self.yielding.extract_if(.., |_, (_, at)| *at <= now));
        for ((key, _), ((_, late), _)) in overdue {
            if self.others.contains_key(&late) {
                let on_key = self.by_key.range((key, 0, OLDEST)..).take_while(|entry| entry.0 == key);
                let selected = on_key.map(|(.., (_, claimant))| *claimant).filter(|(member, _)| *member == late.0);
                Vec::from_iter(selected).into_iter().for_each(|claimant| self.remove(claimant));
            }
        }
    }

    /// When [`drop_overdue`](Self::drop_overdue) must next be called; `None` if no element is being left for a rival.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.yielding.values().map(|(_, at)| *at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_claims_are_dropped_once_they_have_over_100_000_keys() {
        let mut claims = Claims::default();
        let counts = [0..100_000, 100_000..100_001, 100_001..100_002].map(|keys| {
            let position = keys.start;
            let keys = keys.map(|hash| (0, hash)).collect();
            claims.add((Id(1), position), Claim { since: Index(1), keys, group: Vec::new() });
            (claims.others.len(), claims.freed.len())
        });
        assert_eq!(counts, [(1, 0), (2, 0), (1, 100_001)]);
    }
}
