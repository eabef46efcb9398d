//! Postpones applying an entry while a snapshot or a backup holds the keys, and the process could not hold them twice.
//!
//! A snapshot shares its values with the keyspace, so the first write to a value copies it. A short pipeline of `APPEND`s
//! can thus double the memory. The leader cannot refuse it, because each member takes its snapshots at other times. But
//! the copy goes away by itself once it is written, and waiting for that changes no result.

use super::batch::Record;
use super::core::Core;

impl Core {
    /// Whether the [next](Self::next_to_apply) entry must not be applied yet.
    pub(crate) fn must_wait_for_copy(&mut self) -> bool {
        let (log, next, part_bytes) = (self.consensus.log(), self.store.applied.next(), self.options.entry_bytes);
        let must_wait = self.store.keyspace.must_wait_for_copy(|keyspace| {
            let batch = log.entry(next).and_then(|entry| entry.command());
            batch.map_or(0, |batch| match batch.part() {
                Some((Record::LastPart(earlier), _)) => (earlier as usize + 1).saturating_mul(part_bytes),
                _ => keyspace.unshared_bytes(batch.writes()),
            })
        });
        if must_wait {
            // As during a long command, the requests in flight do not time out.
            self.progress.note(self.consensus.now());
        }
        must_wait
    }
}
