//! Feeds the [statistics](crate::redis::statistics) that only the keyspace knows.

use std::sync::Arc;

use super::Keyspace;
use super::items::Items;
use crate::redis::specs::UNCOUNTED;
use crate::redis::statistics::Statistics;
use crate::redis::table::{Command, Spec};

impl Keyspace {
    pub fn statistics(&self) -> &Arc<Statistics> {
        &self.statistics
    }

    /// The number of keys that this process has removed because they had expired.
    pub fn expired_keys(&self) -> u64 {
        self.expired_before + self.databases.all().map(|(_, items)| items.expired).sum::<u64>()
    }

    /// Lets the count of [`expired_keys`](Self::expired_keys) begin at zero again.
    pub fn forget_expired_keys(&mut self) {
        self.expired_before = 0;
        self.databases.all_mut().for_each(|items| items.expired = 0);
    }

    /// Counts the keys of a read that has just run as hits or misses. `missed_before` is the earlier value of
    /// [`Items::missed`], which saves the usual reads a second lookup.
    #[inline]
    pub(super) fn count_lookups(&self, items: &Items, spec: &Spec, args: &[&[u8]], missed_before: u64) {
        let missed = items.missed.get().wrapping_sub(missed_before);
        let (keys, misses) = match (spec.keys, spec.command) {
            _ if spec.number == UNCOUNTED => return,
            ((1, 1, _), _) => (1, missed.min(1)),
            (_, Command::Mget) => (args.len() as u64 - 1, missed),
            _ => (spec.keys(args))
                .fold((0, 0), |(keys, misses), key| (keys + 1, misses + u64::from(items.get(key).is_none()))),
        };
        self.statistics.hits.add(keys.saturating_sub(misses));
        self.statistics.misses.add(misses);
    }
}
