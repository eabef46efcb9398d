//! Lets clients that are blocked at different members take turns.
//!
//! Each member wakes its own blocked clients, so those at the leader would get every element. To prevent that, a member
//! announces its blocked clients. The others then leave an element for it, if their own clients came later.
//!
//! Claims only affect who is woken first. If one is lost or outdated, the price is a race or a short delay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::redis::keyspace::waiting::{BlockingRequest, KeyId};
use leasekv::consensus::{Index, Time};
use leasekv::id::Id;

/// How long an element is left for another member's client. After that, the member's claims on the key are dropped.
const PATIENCE: Duration = Duration::from_millis(200);
/// The most keys in the other members' claims. Beyond it, all claims are dropped.
const MAX_KEYS: usize = 100_000;

/// A client that waits to pop from one of these keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// When the request arrived: see [`Claims::since`].
    since: Index,
    keys: Vec<KeyId>,
    /// Its consumer group, if any.
    group: Vec<u8>,
}

/// A member, and a position in its queue of blocked requests.
type Claimant = (Id, u64);
/// A claimant, behind the index since which it waits.
type Rival = (Index, Claimant);
const OLDEST: Rival = (Index::ZERO, (Id(0), 0));

/// The hash of a consumer group's name, which is empty for lists and sorted sets.
pub(crate) type GroupId = u64;

pub(crate) fn group_id(name: &[u8]) -> GroupId {
    SipHasher13::new().hash(name)
}

/// Another member's [`Claim`], as it is kept.
#[derive(Debug, PartialEq, Eq)]
struct Standing {
    since: Index,
    keys: Vec<KeyId>,
    group: GroupId,
}

#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// When each of this member's claims was last announced, by its position.
    own: BTreeMap<u64, Time>,
    /// What all other members are to be told: a position with its claim, or with `None` if that is released.
    pub news: Vec<(u64, Option<Claim>)>,
    others: BTreeMap<Claimant, Standing>,
    by_key: BTreeSet<(KeyId, GroupId, Rival)>,
    /// The keys of which an element is being left: for whom, and until when.
    honoured: BTreeMap<KeyId, (Rival, Time)>,
    /// The keys of dropped claims. The requests that are blocked on them must be checked again.
    pub freed: Vec<KeyId>,
    /// The lowest [`since`](Self::since) for a new request.
    earliest: Index,
}

impl Claims {
    /// The age of a request that arrives now: the `applied` index, but later than all claims that this member has heard of.
    /// So an idle log, or a member that lags, does not let a new request pass an older one.
    pub(crate) fn since(&mut self, applied: Index) -> Index {
        self.earliest = self.earliest.max(applied);
        self.earliest
    }

    /// Announces a blocked request that has found no data, unless that was just done.
    pub(crate) fn claim(&mut self, position: u64, since: Index, wait: &BlockingRequest, now: Time) {
        if self.own.get(&position).is_none_or(|at| now.since(*at) >= PATIENCE) {
            self.own.insert(position, now);
            let claim = Claim { since, keys: wait.keys.clone(), group: wait.group.clone() };
            self.news.push((position, Some(claim)));
        }
    }

    /// Withdraws the claim of a request that has ended, if it has one.
    pub(crate) fn release(&mut self, position: u64) {
        if self.own.remove(&position).is_some() {
            self.news.push((position, None));
        }
    }

    /// The positions of the requests that this member has announced, and not released.
    #[cfg(test)]
    pub(super) fn own_positions(&self) -> impl Iterator<Item = u64> {
        self.own.keys().copied()
    }

    pub(crate) fn add(&mut self, claimant: Claimant, claim: Claim) {
        self.earliest = self.earliest.max(Index(claim.since.0.saturating_add(1)));
        let standing = Standing { since: claim.since, keys: claim.keys, group: group_id(&claim.group) };
        if self.others.get(&claimant) == Some(&standing) {
            return;
        }
        self.remove(claimant);
        if self.by_key.len() > MAX_KEYS {
            self.remove_all(|_| true);
        }
        self.by_key.extend(standing.keys.iter().map(|key| (*key, standing.group, (standing.since, claimant))));
        self.others.insert(claimant, standing);
    }

    pub(crate) fn remove(&mut self, claimant: Claimant) {
        let Some(Standing { since, keys, group }) = self.others.remove(&claimant) else {
            return;
        };
        for key in keys {
            self.by_key.remove(&(key, group, (since, claimant)));
            self.freed.push(key);
        }
    }

    /// Drops the claims of the members that `is_meant` selects.
    pub(crate) fn remove_all(&mut self, is_meant: impl Fn(Id) -> bool) {
        let meant: Vec<Claimant> = self.others.keys().copied().filter(|(id, _)| is_meant(*id)).collect();
        meant.into_iter().for_each(|claimant| self.remove(claimant));
    }

    /// The other members' clients that wait for `key` in a consumer group, the oldest first.
    pub(crate) fn rivals(&self, key: KeyId, group: GroupId) -> impl Iterator<Item = Rival> {
        let later = self.by_key.range((key, group, OLDEST)..);
        later.take_while(move |it| (it.0, it.1) == (key, group)).map(|(.., rival)| *rival)
    }

    /// Records the oldest rival for which an element of `key` is being left, or that there is none.
    pub(crate) fn honour(&mut self, key: KeyId, rival: Option<Rival>, now: Time) {
        match rival {
            None => _ = self.honoured.remove(&key),
            Some(rival) if self.honoured.get(&key).is_some_and(|(known, _)| *known == rival) => {}
            Some(rival) => _ = self.honoured.insert(key, (rival, now + PATIENCE)),
        }
    }

    /// If a client has not come for its element, drops all claims of its member on that key.
    pub(crate) fn drop_overdue(&mut self, now: Time) {
        let overdue = Vec::from_iter(self.honoured.extract_if(.., |_, (_, at)| *at <= now));
        for (key, ((_, late), _)) in overdue {
            if self.others.contains_key(&late) {
                let on_key = self.by_key.range((key, 0, OLDEST)..).take_while(|it| it.0 == key);
                let meant = on_key.map(|(.., (_, claimant))| *claimant).filter(|(member, _)| *member == late.0);
                Vec::from_iter(meant).into_iter().for_each(|claimant| self.remove(claimant));
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.honoured.values().map(|(_, at)| *at).min()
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
