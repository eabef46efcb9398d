//! Decides when a request that waits for a commit has timed out. This applies both at the leader and at a member that
//! has forwarded the request.
//!
//! A timeout leaves the client unsure whether its write took effect, so it should happen only if the cluster is really
//! stuck. A request must not time out while the log makes progress, while members are busy with a long command, or
//! because this process was frozen. So all requests share one lower bound for the start of their wait:
//!
//! ```text
//! deadline = max(the request's arrival, the last progress) + timeout
//! ```
//!
//! Applying an entry, or learning that a peer is busy, counts as progress. A gap between two *turns* (iterations of the
//! event loop) counts as at most one second of waiting: if the gap is longer, the time of the last progress is moved
//! forward by the excess.

use std::mem::{replace, take};
use std::time::Duration;

use leasekv::consensus::Time;

/// A longer gap between two turns means that this process was frozen or busy. The excess says nothing about the other
/// members, and does not count as time spent waiting for them.
pub(crate) const MAX_TURN_GAP: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The time of the last progress. No request's wait starts earlier.
    at: Time,
    /// The time of the last turn, if requests were waiting then.
    awaited_at: Option<Time>,
    /// Whether another member has been busy with a long command or message since the last turn.
    was_peer_busy: bool,
}

impl Progress {
    /// Records progress at `at`, which restarts the timeouts of all waiting requests.
    pub(crate) fn note(&mut self, at: Time) {
        self.at = self.at.max(at);
    }

    pub(crate) fn note_peer_busy(&mut self) {
        self.was_peer_busy = true;
    }

    /// Call this in each turn, before timeouts are handled. `is_awaited` means that requests are waiting for the log.
    pub(crate) fn note_turn(&mut self, now: Time, is_awaited: bool) {
        let was_peer_busy = take(&mut self.was_peer_busy);
        match replace(&mut self.awaited_at, is_awaited.then_some(now)) {
            Some(last) if !was_peer_busy => self.note(now.min(self.at + now.since(last).saturating_sub(MAX_TURN_GAP))),
            _ => self.note(now),
        }
    }

    /// The time at which a request that arrived at `arrived_at` has waited for `timeout`.
    pub(crate) fn timeout_at(&self, arrived_at: Time, timeout: Duration) -> Time {
        arrived_at.max(self.at) + timeout
    }

    /// Whether a request had timed out by the last [`note_turn`](Self::note_turn). The time since then was spent on
    /// this member's own work, and does not count.
    pub(crate) fn has_timed_out(&self, arrived_at: Time, timeout: Duration) -> bool {
        self.awaited_at.is_some_and(|turn| self.timeout_at(arrived_at, timeout) <= turn)
    }

    /// The latest time for the next turn; `None` if no request is waiting. If the event loop slept longer, the gap
    /// would be mistaken for a freeze, and would not count towards the timeouts.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.awaited_at.map(|at| at + MAX_TURN_GAP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Time {
        Time::ZERO + Duration::from_secs(second)
    }

    #[test]
    fn a_wait_begins_again_with_progress_or_a_busy_peer_and_pauses_during_a_freeze() {
        let mut progress = Progress::default();
        let timeout_at = |progress: &Progress| progress.timeout_at(at(2), Duration::from_secs(10));
        (2..=5).for_each(|second| progress.note_turn(at(second), true));
        assert_eq!((timeout_at(&progress), progress.deadline()), (at(12), Some(at(6))));
        progress.note_turn(at(66), true);
        assert_eq!(timeout_at(&progress), at(72), "the freeze counts as one second");
        progress.note_peer_busy();
        progress.note_turn(at(67), true);
        assert_eq!(timeout_at(&progress), at(77));
        progress.note(at(68));
        progress.note_turn(at(68), false);
        assert_eq!((timeout_at(&progress), progress.deadline()), (at(78), None));
    }
}
