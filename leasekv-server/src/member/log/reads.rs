//! Decides when a read may run.
//!
//! A read must see all that was committed before it arrived, so the leader has to be sure that no other one had committed
//! anything by then. A lease proves that. So does the commit of an entry that the leader has appended after the arrival: a
//! quorum was still in its term then. That second way is needed whenever a commit takes longer than a lease lasts.
//!
//! On the direct route, a read without a lease joins the next entry, and runs when that is applied. For a forwarded read,
//! the leader holds back its answer to the origin's question.

use std::time::Duration;

use super::core::Core;
use crate::member::options::WORK_PER_TURN;
use crate::member::peers::handshake::DiskState;
use crate::redis::Keyspace;
use leasekv::consensus::Index;

/// Whether the leader may serve a read or a question that has arrived while its log ended at `last`.
pub(crate) fn is_confirmed(last: Index, core: &Core) -> bool {
    let consensus = &core.consensus;
    // The only voter has no rival, and without its files it gets no lease.
    let is_stranded = || consensus.is_leader() && consensus.members().is_sole_voter() && consensus.is_up_to_date();
    consensus.lease_left().is_some()
        || last < consensus.log().commit_index()
        || core.disk == DiskState::LostFiles && is_stranded()
}

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Whether a read was answered since the last entry was proposed. If so, the leader renews its lease early.
    pub has_readers: bool,
    /// The time spent on costly reads in this turn.
    pub time: Duration,
}

impl Reads {
    /// Whether a read that arrives now may run at once: it is confirmed, and all committed entries are applied.
    pub(crate) fn may_run(&self, core: &Core) -> bool {
        is_confirmed(core.consensus.log().last_index(), core) && !core.is_behind() && self.has_time()
    }

    /// After long reads, the event loop must have its turn first.
    pub(crate) fn has_time(&self) -> bool {
        self.time < WORK_PER_TURN
    }

    /// Calls `read`, and counts its time if it is costly.
    pub(crate) fn timed(&mut self, is_costly: bool, keyspace: &Keyspace, read: impl FnOnce()) {
        let stopwatch = &keyspace.limits().stopwatch;
        let started = is_costly.then(|| stopwatch.read());
        read();
        self.time += started.map_or(Duration::ZERO, |at| stopwatch.read().saturating_sub(at));
    }

    /// Returns whether reads have used up the last turn.
    pub(crate) fn begin_turn(&mut self) -> bool {
        std::mem::take(&mut self.time) >= WORK_PER_TURN
    }

    /// Whether clients are reading, and less than half of the lease is left.
    pub(crate) fn must_renew(&self, core: &Core) -> bool {
        let consensus = &core.consensus;
        self.has_readers && consensus.lease_left().is_some_and(|left| left < consensus.lease_duration() / 2)
    }
}
