//! Decides when a read may run.

use std::time::Duration;

use super::core::Core;
use super::options::WORK_PER_TURN;
use crate::redis::Keyspace;

#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Whether a read was answered since the last entry was proposed. If so, the leader renews its lease early.
    pub has_readers: bool,
    /// The time spent on costly reads in this turn.
    pub time: Duration,
}

impl Reads {
    /// Whether this member may answer reads from its keyspace: it has a lease, and all committed entries are applied.
    pub(super) fn may_run(&self, core: &Core) -> bool {
        core.consensus.lease_left().is_some() && !core.is_behind() && self.has_time()
    }

    /// After long reads, the event loop must have its turn first.
    pub(super) fn has_time(&self) -> bool {
        self.time < WORK_PER_TURN
    }

    /// Calls `read`, and counts its time if it is costly.
    pub(super) fn timed(&mut self, is_costly: bool, keyspace: &Keyspace, read: impl FnOnce()) {
        let stopwatch = &keyspace.limits().stopwatch;
        let started = is_costly.then(|| stopwatch.read());
        read();
        self.time += started.map_or(Duration::ZERO, |at| stopwatch.read().saturating_sub(at));
    }

    /// Returns whether reads have used up the last turn.
    pub(super) fn begin_turn(&mut self) -> bool {
        std::mem::take(&mut self.time) >= WORK_PER_TURN
    }

    /// Whether clients are reading, and less than half of the lease is left.
    pub(super) fn must_renew(&self, core: &Core) -> bool {
        let consensus = &core.consensus;
        self.has_readers && consensus.lease_left().is_some_and(|left| left < consensus.lease_duration() / 2)
    }
}
