//! What a keyspace can do when the process can hardly hold it: free its keys, return all memory that they do not need, and
//! tell how much is missing. Each takes time in proportion to the keys, so they are for a process that would otherwise die.

use std::fmt;
use std::sync::Arc;

use super::Keyspace;
use super::storage::Replicated;
use crate::request_limits::{LONG_ALLOCATION_BYTES, ProcessMemory};

/// The keys do not fit into the memory limit. The share of their encoding that did fit gives the size that they need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    pub(crate) limit: usize,
    /// The bytes of the snapshot and the log that had been loaded when the process was full.
    pub loaded_bytes: usize,
    /// The bytes after those, which were only counted.
    pub skipped_bytes: usize,
}

impl Shortage {
    /// A limit that holds the keys, with the reserve and the room for writes.
    fn sufficient_limit(self) -> usize {
        // Keys take at most about 32 times their encoding. With fewer bytes, something else has filled the process.
        let loaded = self.loaded_bytes.max(self.limit / 32) as f64;
        let needed = self.limit as f64 * (1.0 + self.skipped_bytes as f64 / loaded);
        ((needed * 1.25) as usize).saturating_add(32 << 20)
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "they need a memory limit of at least {} MiB, and this member has {} MiB. Raise it, and give all members \
             the same limit",
            self.sufficient_limit().div_ceil(1 << 20),
            self.limit >> 20
        )
    }
}

impl Keyspace {
    /// `None` if the process is not measured.
    pub fn process(&self) -> Option<&Arc<dyn ProcessMemory>> {
        self.local.limits.process.as_ref()
    }

    /// Whether the process can take `bytes` more memory, without returning free memory first.
    pub fn has_surely_room_for(&self, bytes: usize) -> bool {
        self.local.limits.has_surely_room_for(bytes)
    }

    /// Frees all replicated state but the clock and the setting for notifications. The keyspace must then be neither read
    /// nor written, until another one [replaces](Self::take_local_state) it.
    pub fn free_keys(&mut self) {
        let mut empty = Replicated::new(self.seed());
        empty.databases.get_mut(0).clock = self.clock();
        empty.databases.set_event_setting(self.replicated.databases.event_setting());
        (self.local.freed_bytes, self.local.expired_before) = (Some(self.bytes()), self.expired_keys());
        self.replicated = empty;
        self.free_all_garbage();
    }

    pub fn has_freed_keys(&self) -> bool {
        self.local.freed_bytes.is_some()
    }

    /// Whether a copy of the keys is in use, or is not freed yet.
    pub fn has_copy(&self) -> bool {
        self.local.reclaiming.has_copy()
    }

    fn free_all_garbage(&mut self) {
        while self.has_garbage() {
            self.free_some();
        }
    }

    /// If the process has begun to use its reserve, frees all garbage and defragments the keys at once. It does so again
    /// only after the process has grown by a 32nd of its limit, so that passes which gain nothing are few.
    pub fn reclaim(&mut self) {
        let Some(process) = self.process().filter(|it| it.room(0, false) < 0).cloned() else {
            return;
        };
        let step = process.limit() / 32;
        if self.local.reclaimed_room.is_none_or(|before| process.room(0, false).saturating_add_unsigned(step) <= before)
        {
            process.release();
            if process.room(0, false) < 0 {
                self.local.reclaiming.begin();
                self.free_all_garbage();
                process.release();
            }
            self.local.reclaimed_room = Some(process.room(0, false));
        }
    }

    /// Frees all deleted data at once if `ulimit` leaves no room for a new mapping. Long values must then go into the memory
    /// of deleted short ones. Only under `ulimit` is there less room for a long allocation than for a short one.
    fn free_garbage_for_long_values(&mut self) {
        let lacks_address_space =
            |it: &Arc<dyn ProcessMemory>| it.room(LONG_ALLOCATION_BYTES, false) < it.room(0, false).min(0);
        if !self.local.garbage.is_empty() && self.process().is_some_and(lacks_address_space) {
            while !self.local.garbage.is_empty() {
                self.free_some();
            }
        }
    }

    /// Whether the system would kill the process for `wanted` more bytes, even after a [`reclaim`](Self::reclaim).
    pub fn is_out_of_memory(&mut self, wanted: usize) -> bool {
        self.free_garbage_for_long_values();
        let is_exhausted = |keyspace: &Keyspace| keyspace.process().is_some_and(|it| it.is_exhausted(wanted));
        is_exhausted(self) && {
            self.reclaim();
            is_exhausted(self)
        }
    }

    /// The shortage of a process that is [out of memory](Self::is_out_of_memory) after loading `loaded_bytes`.
    pub fn shortage(&self, loaded_bytes: usize) -> Shortage {
        Shortage { limit: self.process().map_or(0, |it| it.limit()), loaded_bytes, skipped_bytes: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sufficient_limit_follows_from_the_share_that_did_fit() {
        for (loaded_mib, skipped_mib, limit_mib) in [(0, 0, 352), (100, 0, 352), (100, 300, 1_312), (0, 8, 672)] {
            let shortage =
                Shortage { limit: 256 << 20, loaded_bytes: loaded_mib << 20, skipped_bytes: skipped_mib << 20 };
            assert_eq!(shortage.sufficient_limit(), limit_mib << 20);
        }
    }
}
