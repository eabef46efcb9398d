//! Decides when a read may run, and when reads are worth a lease.
//!
//! A read must see all that was committed before it arrived, so the leader has to be sure that no other one had committed
//! anything by then. A lease proves that. Without one, a round of empty appends does, which needs no disk.
//!
//! On the direct path, the read itself waits for the round. For a forwarded read, the leader holds back its answer to the
//! origin's question.

use std::collections::VecDeque;
use std::time::Duration;

use super::core::Core;
use crate::member::options::WORK_PER_TURN;
use crate::redis::Keyspace;
use leasekv::consensus::Time;

/// The leader logs an entry for a lease once this many turns within the duration of one have had reads.
const TURNS_FOR_A_LEASE: usize = 3;

/// Whether the leader may serve a read or a question that has arrived at `arrived_at`.
pub(crate) fn is_confirmed(arrived_at: Time, core: &Core) -> bool {
    !core.has_quorum_reads && core.consensus.lease_left().is_some() || core.consensus.has_confirmed(arrived_at)
}

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Whether a read was answered in this turn.
    pub has_readers: bool,
    /// The last turns with reads since an entry was proposed, the oldest first. Each is moved forward by the time for
    /// which reads have waited since, because a client cannot send its next read meanwhile.
    turns: VecDeque<Time>,
    /// The last turn, if it has left a read waiting for a round.
    waiting_since: Option<Time>,
    /// The time spent on costly reads in this turn.
    pub time: Duration,
}

impl Reads {
    /// Whether a confirmed read may run at once, because all committed entries are applied.
    pub(crate) fn may_run(&self, core: &Core) -> bool {
        !core.is_behind() && self.has_time()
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

    /// Counts this turn if it has had reads. Call this before entries are proposed.
    pub(crate) fn count_turn(&mut self, now: Time, is_any_waiting: bool) {
        if let Some(since) = std::mem::replace(&mut self.waiting_since, is_any_waiting.then_some(now)) {
            self.turns.iter_mut().for_each(|at| *at = *at + now.since(since));
        }
        if std::mem::take(&mut self.has_readers) {
            if self.turns.len() == TURNS_FOR_A_LEASE {
                self.turns.pop_front();
            }
            self.turns.push_back(now);
        }
    }

    /// Records that an entry was proposed, whose commit will bring a lease.
    pub(crate) fn note_entry(&mut self) {
        self.turns.clear();
    }

    /// Whether reads are frequent, and less than half of the lease is left. The only voter needs no lease.
    pub(crate) fn must_renew(&self, core: &Core) -> bool {
        let consensus = &core.consensus;
        self.turns.len() == TURNS_FOR_A_LEASE
            && core.now().since(self.turns[0]) < consensus.lease_duration()
            && consensus.lease_left().unwrap_or_default() < consensus.lease_duration() / 2
            && !consensus.members().is_sole_voter()
            && !core.has_quorum_reads
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use super::*;
    use crate::redis::{RequestLimits, Stopwatch};

    #[test]
    fn costly_reads_may_take_50_ms_of_each_turn() {
        let (mut keyspace, mut reads, ms) = (Keyspace::latest(1), Reads::default(), AtomicU64::new(0));
        let stopwatch = Stopwatch::new(move || Duration::from_millis(ms.fetch_add(1, Relaxed)));
        keyspace.set_limits(RequestLimits { stopwatch, ..RequestLimits::default() });
        for (count, is_costly, has_time) in [(49, true, true), (50, true, false), (50, false, true)] {
            (0..count).for_each(|_| reads.timed(is_costly, &keyspace, || ()));
            assert_eq!((reads.has_time(), reads.begin_turn()), (has_time, !has_time), "{count} ms");
        }
    }
}
