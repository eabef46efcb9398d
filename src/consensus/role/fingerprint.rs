//! The [fingerprint](crate::consensus::fingerprint) of each role, for the model checker.

use std::hash::{Hash, Hasher};

use super::candidate::{Campaign, Candidate, PreCandidate};
use super::follower::Follower;
use super::leader::Leader;
use crate::consensus::core::Core;
use crate::consensus::entry::Command;
use crate::consensus::fingerprint::TimeScale;
use crate::consensus::options::Timing;
use crate::id::Id;

impl Campaign {
    fn fingerprint(&self, hasher: &mut impl Hasher) {
        let Campaign { supporters, answered, last_log_ids, leader_suspected, retry_delay } = self;
        hash_set(supporters, hasher);
        hash_set(answered, hasher);
        (last_log_ids, leader_suspected, retry_delay).hash(hasher);
    }
}

impl PreCandidate {
    /// Hashes the pre-candidate for the model checker.
    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let PreCandidate { campaign, saw_longer_log, votes } = self;
        campaign.fingerprint(hasher);
        hash_set(votes, hasher);
        saw_longer_log.hash(hasher);
    }
}

impl Candidate {
    /// Hashes the candidate for the model checker.
    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let Candidate { campaign, voters } = self;
        campaign.fingerprint(hasher);
        hash_set(voters, hasher);
    }
}

impl Follower {
    /// Hashes the follower for the model checker.
    pub(crate) fn fingerprint(&self, scale: TimeScale, timing: &Timing, hasher: &mut impl Hasher) {
        let Follower {
            heard_at,
            suspected,
            // The model checker's messages arrive whole, and then these have no effect.
            is_leader_sure: _,
            reported_at: _,
            receiving_at: _,
            supports_until,
            // Not hashed: this only affects the log.
            trigger: _,
        } = self;
        let limits = [timing.suspected_stickiness, timing.leader_stickiness, timing.suspicion_patience];
        heard_at.map(|at| limits.map(|limit| scale.until(at + limit))).hash(hasher);
        (suspected, scale.until(*supports_until)).hash(hasher);
    }
}

impl Leader {
    /// Hashes the leader for the model checker.
    pub(crate) fn fingerprint<C: Command>(&self, scale: TimeScale, core: &Core<C>, hasher: &mut impl Hasher) {
        let Leader { replicator, lease } = self;
        replicator.fingerprint(scale, &core.options, hasher);
        lease.fingerprint(scale, core, hasher);
    }
}

/// Hashes IDs independently of their order.
fn hash_set(ids: &[Id], hasher: &mut impl Hasher) {
    let mut sorted = ids.to_vec();
    sorted.sort_unstable();
    sorted.hash(hasher);
}
