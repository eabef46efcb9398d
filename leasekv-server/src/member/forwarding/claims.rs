//! Lets clients that are blocked at different members take turns.
//!
//! Each member wakes its own blocked clients, so those at the leader would get every element. To prevent that, a member
//! announces its blocked clients. The others then leave an element for it, if their own clients came later.
//!
//! Claims only affect who is woken first. If one is lost or outdated, the price is a race or a short delay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Message;
use crate::redis::keyspace::waiting::{BlockingRequest, KeyId};
use leasekv::consensus::{Index, Time};
use leasekv::id::Id;

/// How long an element is left for another member's client. After that, its claim is dropped.
const PATIENCE: Duration = Duration::from_millis(200);
/// The most keys in the other members' claims. Beyond it, all claims are dropped.
const MAX_KEYS: usize = 100_000;

/// A client that waits to pop from one of these keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The index that its member had applied when the request arrived.
    since: Index,
    keys: Vec<KeyId>,
    /// Its consumer group, if any.
    group: Vec<u8>,
}

/// A member, and a position in its queue of blocked requests.
type Claimant = (Id, u64);

#[derive(Debug, Default)]
pub(in crate::member) struct Claims {
    /// When each of this member's claims was last announced, by its position.
    own: BTreeMap<u64, Time>,
    /// The messages for all other members.
    pub news: Vec<Message>,
    others: BTreeMap<Claimant, Claim>,
    by_key: BTreeSet<(KeyId, Claimant)>,
    /// The claims for which an element has been left, each with the time at which it is dropped.
    honoured: BTreeMap<Claimant, Time>,
    /// The keys of dropped claims. The requests that are blocked on them must be checked again.
    pub freed: Vec<KeyId>,
}

impl Claims {
    /// Announces a blocked request that has found no data, unless that was just done.
    pub(in crate::member) fn claim(&mut self, position: u64, since: Index, wait: &BlockingRequest, now: Time) {
        if self.own.get(&position).is_none_or(|at| now.since(*at) >= PATIENCE) {
            self.own.insert(position, now);
            let claim = Claim { since, keys: wait.keys.clone(), group: wait.group.clone() };
            self.news.push(Message::Claim { position, claim });
        }
    }

    /// Withdraws the claim of a request that has ended, if it has one.
    pub(in crate::member) fn release(&mut self, position: u64) {
        if self.own.remove(&position).is_some() {
            self.news.push(Message::Release { position });
        }
    }

    pub(super) fn add(&mut self, claimant: Claimant, claim: Claim) {
        self.remove(claimant);
        if self.by_key.len() > MAX_KEYS {
            self.remove_all(|_| true);
        }
        self.by_key.extend(claim.keys.iter().map(|key| (*key, claimant)));
        self.others.insert(claimant, claim);
    }

    pub(super) fn remove(&mut self, claimant: Claimant) {
        self.honoured.remove(&claimant);
        for key in self.others.remove(&claimant).into_iter().flat_map(|claim| claim.keys) {
            self.by_key.remove(&(key, claimant));
            self.freed.push(key);
        }
    }

    /// Drops the claims of the members that `is_meant` selects.
    pub(in crate::member) fn remove_all(&mut self, is_meant: impl Fn(Id) -> bool) {
        let meant: Vec<Claimant> = self.others.keys().copied().filter(|(id, _)| is_meant(*id)).collect();
        meant.into_iter().for_each(|claimant| self.remove(claimant));
    }

    /// Whether a request that has waited `since` that index must leave all of `supply` elements to older ones.
    pub(in crate::member) fn must_yield(
        &mut self,
        since: Index,
        wait: &BlockingRequest,
        supply: usize,
        now: Time,
    ) -> bool {
        let on_key = |key: &KeyId| self.by_key.range((*key, (Id(0), 0))..=(*key, (Id(u16::MAX), u64::MAX)));
        let is_older = |claim: &Claim| claim.since < since && claim.group == wait.group;
        let claimants = wait.keys.iter().flat_map(on_key).map(|(_, claimant)| *claimant);
        let older: BTreeSet<Claimant> = claimants.filter(|claimant| is_older(&self.others[claimant])).collect();
        if older.len() < supply {
            return false;
        }
        for claimant in older {
            self.honoured.entry(claimant).or_insert(now + PATIENCE);
        }
        true
    }

    /// Drops the claims whose clients have not come for their elements.
    pub(in crate::member) fn drop_overdue(&mut self, now: Time) {
        let overdue: Vec<(Claimant, Time)> = self.honoured.extract_if(.., |_, at| *at <= now).collect();
        overdue.into_iter().for_each(|(claimant, _)| self.remove(claimant));
    }

    pub(in crate::member) fn deadline(&self) -> Option<Time> {
        self.honoured.values().min().copied()
    }
}
