//! Compaction: removing log entries that a snapshot covers (Raft §7).
//!
//! Consensus cannot make a snapshot itself, because it does not know what the commands do. The service that applies the
//! commands makes the snapshot. An entry is removed only if it is committed and covered by the snapshot. Entries that a
//! live follower still lacks are kept for longer, up to a limit.

use std::sync::Arc;

use super::entry::Command;
use super::mistakes::Mistake;
use super::node::Consensus;
use super::replication::installing;
use super::role::Role;
use super::snapshot::{Parts, Snapshot, State};
use super::types::{Index, LogId};

/// The maximum number of entries removed in one step, so that a step stays short. It is at least the maximum number of
/// entries in an append, so that removal can keep up with new entries.
const MAX_AT_ONCE: usize = 512;

/// While live followers lack entries, the log may grow to this multiple of its normal size limit.
const FOR_FOLLOWERS: usize = 3;

impl<C: Command> Consensus<C> {
    /// The last entry that the snapshot covers; the zero log ID if there is no snapshot.
    pub fn snapshot_last(&self) -> LogId {
        let snapshot = self.core.snapshot.as_ref();
        snapshot.map_or(LogId::default(), |snapshot| snapshot.last)
    }

    /// Stores a new snapshot in place of the previous one. `state` is the result of applying all entries through
    /// `last`.
    ///
    /// # Panics
    ///
    /// If the entry at `last` is not committed, or the previous snapshot already covers it.
    pub fn keep_snapshot(&mut self, last: Index, state: Arc<dyn State>) {
        let log = &self.core.log;
        assert!(
            last <= log.commit() && last > self.snapshot_last().index,
            "a snapshot through {last} is of no use, committed through {}",
            log.commit()
        );
        self.core.snapshot = Some(Snapshot {
            last: log.id_at(last).expect("what is committed is in the log"),
            spans: log.spans_through(last),
            configuration: log.configuration_at(last).cloned(),
            state,
        });
        self.core.is_snapshot_new = self.core.log.is_stored();
    }

    /// Returns the newest snapshot, which the driver stores in addition to the log; `None` if there is no new one. The
    /// driver calls this when it has time to store a snapshot. Nothing waits for the snapshot to become durable: until
    /// then, the stored log still has the entries that the snapshot covers.
    pub fn snapshot_to_store(&mut self) -> Option<Snapshot> {
        let is_new = std::mem::take(&mut self.core.is_snapshot_new);
        self.core.snapshot.clone().filter(|_| is_new)
    }

    /// Removes entries that the snapshot covers until the log takes at most `limit` bytes, but only a limited number in
    /// each call. Entries that a live follower lacks are removed only while the log takes more than three times that
    /// limit.
    pub fn compact(&mut self, limit: usize) {
        let through = self.snapshot_last().index;
        let needed_by_none = match &self.role {
            Role::Leader(leader) => {
                let core = &self.core;
                leader
                    .replicator
                    .needed_by_none(core.now, &core.options.timing)
            }
            _ => Index(u64::MAX),
        };
        let log = &mut self.core.log;
        log.free_replaced(MAX_AT_ONCE);
        for _ in 0..MAX_AT_ONCE {
            let first = log.base().index.next();
            let limit = match first <= needed_by_none {
                true => limit,
                false => limit.saturating_mul(FOR_FOLLOWERS),
            };
            if first > through || log.bytes() <= limit {
                break;
            }
            log.compact_first();
            if self.core.options.makes(Mistake::HeldSinceLost) {
                log.forget_base_time();
            }
        }
    }

    /// The parts of a snapshot received from the leader since the last call, if there are any.
    pub fn take_parts(&mut self) -> Option<Parts> {
        self.core.incoming.as_mut()?.take_parts()
    }

    /// Discards the snapshot being received because its parts could not be decoded. The leader has to send it again.
    pub fn refuse_parts(&mut self) {
        self.core.incoming = None;
    }

    /// Replaces the log by the received snapshot, after its last part was taken. `state` is the state decoded from
    /// the parts. Returns `false` without any change if the log has caught up with the snapshot in the meantime.
    pub fn install(&mut self, state: Arc<dyn State>) -> bool {
        installing::install(&mut self.core, state)
    }
}
