//! The [fingerprint](crate::consensus::fingerprint) of the log, for the model checker.

use std::hash::{Hash, Hasher};

use super::{Log, TimedEntry};
use crate::consensus::fingerprint::TimeScale;
use crate::consensus::{Index, Options};

impl<C: Hash> Log<C> {
    /// Hashes the log for the model checker.
    pub(in crate::consensus) fn fingerprint(&self, scale: TimeScale, options: &Options, hasher: &mut impl Hasher) {
        let Log {
            base,
            entries,
            // Not hashed: the size is derived from the entries.
            bytes: _,
            // Not hashed: these entries are only waiting to be freed.
            replaced: _,
            commit,
            configurations,
            truncated_after,
            write_tracker,
        } = self;
        (commit, truncated_after, entries.len()).hash(hasher);
        if let Some(extent) = write_tracker {
            extent.fingerprint(hasher);
        }
        let timing = &options.timing;
        // An entry's age is only ever compared with timeouts. Cap each age at the longest of these timeouts, so that
        // states which behave alike get the same hash.
        let lease = configurations.iter().map(|(_, it)| it.lease).fold(timing.lease, Ord::max);
        let limit = timing.commit_deferral(lease).max(timing.quorum_doubt);
        let limit = limit.max(timing.max_response_timeout());
        (base.id, &base.term_starts, configurations).hash(hasher);
        scale.age(base.held_since, limit).hash(hasher);
        let indices = (base.id.index.0 + 1..).map(Index);
        for (index, held) in indices.zip(entries.iter_from(0)) {
            let TimedEntry { entry, held_since, bytes: _ } = held;
            // Do not hash the arrival times of entries before the commit index: consensus no longer needs them.
            let counts = index >= *commit;
            (entry, counts.then(|| scale.age(*held_since, limit))).hash(hasher);
        }
    }
}
