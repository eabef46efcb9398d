//! The [fingerprint](crate::consensus::fingerprint) of the state that all roles share, for the model checker.

use std::hash::{Hash, Hasher};

use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use super::{Core, Peer};
use crate::consensus::entry::Command;
use crate::consensus::fingerprint::{TimeScale, hash_order};

impl<C: Command> Core<C> {
    /// Hashes the role-independent state for the model checker.
    pub(in crate::consensus) fn fingerprint(&self, scale: TimeScale, hasher: &mut impl Hasher) {
        let Core {
            // The model checker can ignore the members, because they are derived from the log.
            members: _,
            // The model checker can ignore the initial members, because they never change.
            initial_members: _,
            options,
            // The model checker can ignore the random number generator, which it reseeds before each step.
            rng: _,
            now: _,
            // The model checker's replicas are never busy.
            input_read_at: _,
            busy_at: _,
            timers,
            term,
            voted_for,
            log,
            leader,
            // Settings, like the options.
            has_reliable_links: _,
            leader_commit,
            // The model checker's replicas have no reliable links.
            first_leader_commit: _,
            incarnation,
            peers,
            known_incarnations,
            is_newcomer,
            may_bootstrap,
            // The model checker's replicas never lack memory.
            has_state: _,
            takes_data: _,
            snapshot,
            is_snapshot_new,
            transfer_term,
            incoming,
            outbox,
            write_tracker,
            held_messages,
            vote_write,
        } = self;
        (term, voted_for, leader).hash(hasher);
        (incarnation, known_incarnations, is_newcomer, may_bootstrap, outbox).hash(hasher);
        timers.fingerprint(scale, hasher);
        write_tracker.fingerprint(scale, hasher);
        for (number, envelope) in held_messages {
            (write_tracker.distance(*number), envelope).hash(hasher);
        }
        vote_write.map(|write| write_tracker.distance(write)).hash(hasher);
        (snapshot, is_snapshot_new, incoming).hash(hasher);
        (*transfer_term == Some(log.last().term)).hash(hasher);
        // Hash the commit index received from the leader only while it is ahead of this replica's own. After that it
        // has no effect, and would only make the model checker explore more states.
        let news = Some(leader_commit).filter(|(_, index)| *index > log.commit_index());
        news.hash(hasher);
        log.fingerprint(scale, options, hasher);
        for (id, Peer { heard_at, was_leading, incarnation }) in peers {
            // All peers that have been silent for longer than `campaign_timeout` are treated alike. Cap the age there,
            // so that the model checker has fewer states to explore.
            let lately = options.timing.campaign_timeout;
            let age = heard_at.map(|at| scale.age(at, lately));
            // `was_leading` matters only while a pre-candidate waits for objections.
            (id, age, incarnation, *was_leading && !options.timing.objection_time.is_zero()).hash(hasher);
        }
        // Also hash the order in which the peers were last heard from, which the capped ages can hide. It matters
        // because a new leader prefers the most recently heard followers for its routes.
        hash_order(peers.values().map(|peer| peer.heard_at).zip(0..), hasher);
    }

    /// Reseeds the random number generator, so that a step of the model checker does not depend on earlier random
    /// draws.
    pub(in crate::consensus) fn reseed(&mut self, seed: u64) {
        self.rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    }
}
