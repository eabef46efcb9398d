//! Decides when the leader may serve a read, and when reads are frequent enough to renew the lease.
//!
//! A read must see everything that was committed before it arrived. So the leader has to be sure that no newer leader
//! had committed anything by then. A valid *lease* proves that: for some time after a commit, no other leader can
//! commit. Without a lease, the leader sends a *round* of empty appends, as in Raft's ReadIndex, and the responses of a
//! quorum prove that it still leads. A read from the leader's own client waits for that round. If a follower has sent a
//! ReadIndex request for its clients' reads, the leader's response waits for the round only if the two are no quorum.
//!
//! A round costs a round trip, but no disk sync. A lease costs a log entry and a sync, but then makes reads free for
//! its duration. So occasional reads use rounds, and the leader renews its lease only while reads are frequent.

use std::collections::VecDeque;
use std::time::Duration;

use super::core::Core;
use crate::member::options::WORK_PER_TURN;
use crate::redis::Keyspace;
use leasekv::consensus::{ReadIndexRequest, Time};

/// Reads count as frequent if this many turns within one lease duration have served reads.
const TURNS_FOR_A_LEASE: usize = 3;

/// Whether this member's leadership is confirmed for a read that arrived at `arrived_at`.
pub(crate) fn is_confirmed(arrived_at: Time, core: &Core) -> bool {
    !core.has_quorum_reads && core.consensus.lease_left().is_some() || core.consensus.has_confirmed(arrived_at)
}

/// Returns whether the leader may answer a ReadIndex request now. If not, it requests a round.
pub(crate) fn confirm_request(request: ReadIndexRequest, core: &mut Core) -> bool {
    is_confirmed(request.arrived_at, core) || core.consensus.confirm_request(request)
}

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Whether a read was answered in this turn.
    pub has_readers: bool,
    /// When the last few turns that served reads took place, oldest first. The list is cleared when an entry is
    /// proposed.
    ///
    /// A client cannot send its next read while it waits for a round, so slow rounds would make its reads look
    /// infrequent. To prevent that, the listed times are moved forward by the time that reads spend waiting.
    turns: VecDeque<Time>,
    /// The time of the last turn, if a read was still waiting for a round at its end.
    waiting_since: Option<Time>,
    /// The time spent on expensive reads in this turn.
    pub time: Duration,
}

impl Reads {
    /// Whether a confirmed read may run at once: all committed entries are applied, and the turn has time left.
    pub(crate) fn may_run(&self, core: &Core) -> bool {
        !core.is_behind() && self.has_time()
    }

    /// Whether this turn's time budget for expensive reads is not used up yet.
    pub(crate) fn has_time(&self) -> bool {
        self.time < WORK_PER_TURN
    }

    /// Calls `read`. If it is expensive, charges its duration to this turn's time budget.
    pub(crate) fn timed<R>(&mut self, is_expensive: bool, keyspace: &Keyspace, read: impl FnOnce() -> R) -> R {
        let stopwatch = &keyspace.limits().stopwatch;
        let started = is_expensive.then(|| stopwatch.read());
        let result = read();
        self.time += started.map_or(Duration::ZERO, |at| stopwatch.read().saturating_sub(at));
        result
    }

    /// Resets the time budget. Returns whether reads used it up in the last turn.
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

    /// Records that an entry was proposed. Its commit will renew the lease.
    pub(crate) fn note_entry(&mut self) {
        self.turns.clear();
    }

    /// Whether reads are frequent, and less than half of the lease is left. Always `false` for a sole voter and with
    /// quorum reads, because neither needs a lease.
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
    fn expensive_reads_may_take_50_ms_of_each_turn() {
        let (mut keyspace, mut reads, ms) = (Keyspace::latest(1), Reads::default(), AtomicU64::new(0));
        let stopwatch = Stopwatch::new(move || Duration::from_millis(ms.fetch_add(1, Relaxed)));
        keyspace.set_limits(RequestLimits { stopwatch, ..RequestLimits::default() });
        for (count, is_expensive, has_time) in [(49, true, true), (50, true, false), (50, false, true)] {
            (0..count).for_each(|_| reads.timed(is_expensive, &keyspace, || ()));
            assert_eq!((reads.has_time(), reads.begin_turn()), (has_time, !has_time), "{count} ms");
        }
    }
}
