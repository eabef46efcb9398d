//! Feeds the [statistics](crate::statistics) that only the keyspace knows.

use std::sync::Arc;

use crate::keyspace::Keyspace;
use crate::keyspace::storage::items::Items;
use crate::op::Op;
use crate::specs::UNCOUNTED;
use crate::statistics::Statistics;
use crate::table::Spec;

impl Keyspace {
    pub fn statistics(&self) -> &Arc<Statistics> {
        &self.local.statistics
    }

    /// The number of keys that this process has removed because they had expired.
    pub fn expired_keys(&self) -> u64 {
        self.local.expired_before
            + self.replicated.databases.all().map(|(_, items)| items.activity.expired).sum::<u64>()
    }

    /// Lets the count of [`expired_keys`](Self::expired_keys) begin at zero again.
    pub fn forget_expired_keys(&mut self) {
        self.local.expired_before = 0;
        self.replicated.databases.all_mut().for_each(|items| items.activity.expired = 0);
    }

    /// Counts the keys of a read that has just run as hits or misses. `missed_before` is the earlier value of
    /// the database's count of misses, which saves the usual reads a second lookup.
    #[inline]
    pub(super) fn count_lookups(&self, items: &Items, spec: &Spec, args: &[&[u8]], missed_before: u64) {
        let missed = items.activity.missed.get().wrapping_sub(missed_before);
        let (keys, misses) = match (spec.keys, spec.op) {
            _ if spec.number == UNCOUNTED => return,
            ((1, 1, _), _) => (1, missed.min(1)),
            (_, Op::Mget) => (args.len() as u64 - 1, missed),
            _ => (spec.keys(args))
                .fold((0, 0), |(keys, misses), key| (keys + 1, misses + u64::from(items.get(key).is_none()))),
        };
        self.local.statistics.hits.add(keys.saturating_sub(misses));
        self.local.statistics.misses.add(misses);
    }
}
