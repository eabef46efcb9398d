//! The times at which pending entries become idle enough for a blocked `XREADGROUP … CLAIM`.
//!
//! No write announces that, so the queues at the stream's key must be examined again at such a time. Times are
//! milliseconds on the clock that expires keys.

use std::collections::{BTreeMap, BTreeSet};

use crate::redis::keyspace::waiting::{GroupId, KeyId};

/// At most one timer for each key and consumer group.
#[derive(Debug, Default)]
pub(super) struct IdleTimers {
    by_key: BTreeMap<(KeyId, GroupId), u64>,
    by_time: BTreeSet<(u64, (KeyId, GroupId))>,
}

impl IdleTimers {
    /// Sets, moves or removes the timer of `key`.
    pub(super) fn set(&mut self, key: (KeyId, GroupId), due_ms: Option<u64>) {
        if let Some(old_ms) = self.by_key.remove(&key) {
            self.by_time.remove(&(old_ms, key));
        }
        if let Some(due_ms) = due_ms {
            self.by_key.insert(key, due_ms);
            self.by_time.insert((due_ms, key));
        }
        assert_eq!(self.by_key.len(), self.by_time.len(), "each timer is in both indexes");
    }

    pub(super) fn next_ms(&self) -> Option<u64> {
        self.by_time.first().map(|(due_ms, _)| *due_ms)
    }

    /// Removes a timer that is due, and returns its key.
    pub(super) fn take_due(&mut self, now_ms: u64) -> Option<(KeyId, GroupId)> {
        let (_, key) = *self.by_time.first().filter(|(due_ms, _)| *due_ms <= now_ms)?;
        self.set(key, None);
        Some(key)
    }
}
