//! Postpones applying an entry while a snapshot or a backup holds the keys, and the process could not hold them twice.
//!
//! A snapshot shares its values with the keyspace, so the first write to a value copies it. A short pipeline of `APPEND`s
//! can thus double the memory. The leader cannot refuse it, because each member takes its snapshots at other times. But
//! the copy goes away by itself once it is written, and waiting for that changes no result.
//!
//! Reads must see all committed entries, so an entry that waits stops them too. The leader therefore holds back writes a
//! little earlier, before it proposes them.
//!
//! A copy that others read may stay for hours. So after [`MAX_WAIT`], backups and checkpoints are aborted. Transfers
//! of snapshots have [their own rule](super::sending). A snapshot for the member's own disk is awaited to its end.
//!
//! Without any copy, waiting gains nothing. If the system would kill the process for the next entry, the member exits instead,
//! and says what it needs.

use std::time::Duration;

use super::batch::Record;
use super::core::Core;
use super::transfers::Keys;
use crate::redis::request_limits::threshold_step;
use leasekv::consensus::Time;

const MAX_WAIT: Duration = Duration::from_secs(20);
/// The pause between two checks. Without it, the event loop would take the CPU from the thread that it waits for.
const PAUSE: Duration = Duration::from_millis(5);

impl Core {
    /// Whether the [next](Self::next_to_apply) entry must not be applied yet.
    pub(crate) fn must_wait_for_copy(&mut self) -> bool {
        if self.receiving.keys != Keys::Present {
            return true;
        }
        let (log, next, part_bytes) = (self.consensus.log(), self.store.applied.next(), self.options.entry_bytes);
        let entry_bytes = log.entry(next).map_or(0, |entry| entry.size_bound());
        let mut must_wait = self.store.keyspace.must_wait_for_copy(|keyspace| {
            let batch = log.entry(next).and_then(|entry| entry.command());
            batch.map_or(0, |batch| match batch.part() {
                Some((Record::LastPart(earlier), _)) => (earlier as usize + 1).saturating_mul(part_bytes),
                _ => keyspace.unshared_bytes(batch.writes()),
            })
        });
        if !must_wait && self.are_keys_too_large(entry_bytes) {
            must_wait = true;
            if !self.has_copy() {
                self.receiving.keys = Keys::TooLarge(self.keyspace().shortage(0));
            }
        }
        self.note_waiting(must_wait)
    }

    /// Whether the leader must not propose these lists of packed writes yet. The step of room that it keeps is for the entries
    /// in flight.
    pub(crate) fn must_hold_back<'w>(&mut self, lists: impl Iterator<Item = &'w [u8]>) -> bool {
        let mut lists = lists.filter(|writes| !writes.is_empty()).peekable();
        let must_wait = lists.peek().is_some()
            && self.store.keyspace.must_wait_for_copy(|keyspace| {
                let step = keyspace.process().map_or(0, |process| threshold_step(process.limit()));
                step + lists.map(|writes| keyspace.unshared_bytes(writes)).sum::<usize>()
            });
        // An earlier entry may be waiting to be applied.
        if self.is_behind() { must_wait } else { self.note_waiting(must_wait) }
    }

    /// Records whether writes wait for a copy, and returns that.
    pub(crate) fn note_waiting(&mut self, must_wait: bool) -> bool {
        let now = self.consensus.now();
        self.store.waiting_since = must_wait.then(|| self.store.waiting_since.unwrap_or(now));
        if must_wait {
            // As during a long command, the requests in flight do not time out.
            self.progress.note(now);
        }
        must_wait
    }

    /// Whether the process cannot take `wanted` more bytes, and the keys may be the reason. They take up to five times their
    /// count. Beside fewer keys, requests have filled the process, and applying entries is what ends those.
    fn are_keys_too_large(&mut self, wanted: usize) -> bool {
        let keyspace = &mut self.store.keyspace;
        keyspace.is_out_of_memory(wanted) && keyspace.process().is_some_and(|it| keyspace.bytes() >= it.limit() / 8)
    }

    /// Whether the copies of the keys must be given up: an entry has waited for long, or the leader's snapshot waits.
    pub(crate) fn has_waited_too_long(&self) -> bool {
        self.receiving.awaits_copies
            || self.store.waiting_since.is_some_and(|since| self.now().since(since) >= MAX_WAIT)
    }

    /// When to check again whether the next entry can be proposed or applied. `None` unless it waits.
    pub(crate) fn next_check_of_copy(&self) -> Option<Time> {
        match self.receiving.keys {
            _ if self.receiving.awaits_copies => Some(self.now() + PAUSE),
            Keys::Present => self.store.waiting_since.map(|_| self.now() + PAUSE),
            Keys::Freed { .. } if self.needs_keys() => Some(self.now() + PAUSE),
            // Only a message can bring the keys back.
            Keys::Freed { .. } | Keys::Counting { .. } => Some(Time::NEVER),
            Keys::TooLarge(_) => Some(self.now()),
        }
    }
}
