//! Postpones applying an entry while a snapshot or a backup holds the keys, and the process could not hold them twice.
//!
//! A snapshot shares its values with the keyspace, so the first write to a value copies it. A short pipeline of `APPEND`s
//! can thus double the memory. The leader cannot refuse it, because each member takes its snapshots at other times. But
//! the copy goes away by itself once it is written, and waiting for that changes no result.
//!
//! A copy that others read may stay for hours. So after [`MAX_WAIT`], backups, checkpoints and the transfers of snapshots
//! are aborted. Only a snapshot for the member's own disk is awaited to its end.

use std::time::Duration;

use super::batch::Record;
use super::core::Core;
use leasekv::consensus::Time;

const MAX_WAIT: Duration = Duration::from_secs(20);
/// The pause between two checks. Without it, the event loop would take the CPU from the thread that it waits for.
const PAUSE: Duration = Duration::from_millis(5);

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
        let now = self.consensus.now();
        self.store.waiting_since = must_wait.then(|| self.store.waiting_since.unwrap_or(now));
        if must_wait {
            // As during a long command, the requests in flight do not time out.
            self.progress.note(now);
        }
        if self.has_waited_too_long() {
            self.store.abort_transfers(&mut self.consensus);
        }
        must_wait
    }

    /// Whether an entry has waited for so long that the copies of the keys must be given up.
    pub(crate) fn has_waited_too_long(&self) -> bool {
        self.store.waiting_since.is_some_and(|since| self.now().since(since) >= MAX_WAIT)
    }

    /// When to check again whether the next entry can be applied. `None` unless it waits.
    pub(crate) fn next_check_of_copy(&self) -> Option<Time> {
        self.store.waiting_since.map(|_| self.now() + PAUSE)
    }
}
