//! Measures the commit latency, and chooses the pace of entries and a duration for the leader's lease to match.
//!
//! The duration is a trade-off:
//! - A long lease prolongs outages. After a leader fails, nothing can be committed until its lease expires.
//! - A short lease may expire before it can serve any reads. A lease is counted from the creation of a log entry, but
//!   becomes usable only when that entry commits.

use std::time::Duration;

use crate::member::log::Batch;
use leasekv::consensus::{Consensus, Index, Time};

/// The margin for outliers. Each latency sample is capped at four times the average, plus this margin.
const OUTLIER_MARGIN: Duration = Duration::from_millis(80);
/// The minimum lease duration, as a multiple of the average commit latency.
const COMMITS_PER_LEASE: u32 = 4;
/// The smoothing of the moving average: a new sample has the weight `1 / SMOOTHING`.
const SMOOTHING: u32 = 16;
/// The most entries that [`CommitLatency::next_entry_at`] spreads over the time of a commit, and their least interval.
const ENTRIES_PER_COMMIT: u32 = 8;
const MIN_ENTRY_INTERVAL: Duration = Duration::from_millis(1);

/// The average time from the creation of an entry until it is committed.
#[derive(Debug, Default)]
pub(super) struct CommitLatency {
    pub commit_time: Duration,
    /// The entry whose commit is being timed, and the time of its creation.
    timed: Option<(Index, Time)>,
}

impl CommitLatency {
    /// Samples the commit latency, one entry at a time. Called at the end of each step.
    pub(super) fn measure(&mut self, consensus: &Consensus<Batch>) {
        let (log, now) = (consensus.log(), consensus.now());
        // Measure only on a leader that has already committed in this term. The first commit would distort the average,
        // because it waits for the previous leader's lease to expire.
        if !consensus.is_leader() || !consensus.is_up_to_date() {
            self.timed = None;
            return;
        }
        // A commit that has waited for a long command says nothing about disks and the network.
        let busy_at = consensus.busy_at().max(consensus.follower_busy_at());
        self.timed.take_if(|(_, since)| *since < busy_at);
        if let Some((_, since)) = self.timed.take_if(|(index, _)| *index <= log.commit_index()) {
            // Cap the sample, so that a single stall does not inflate the average for long.
            let time = now.since(since).min(OUTLIER_MARGIN + 4 * self.commit_time);
            self.commit_time = (self.commit_time * (SMOOTHING - 1) + time) / SMOOTHING;
        }
        let last = log.last_index();
        if self.timed.is_none() && last > log.commit_index() {
            self.timed = log.held_since(last).map(|since| (last, since));
        }
    }

    /// From when a leader may add an entry to those in flight; `None` while its disk is busy with them, or if
    /// commits are quick. So entries leave at even intervals only if commits usually wait for the network.
    pub(super) fn next_entry_at(&self, consensus: &Consensus<Batch>) -> Option<Time> {
        let interval = (self.commit_time / ENTRIES_PER_COMMIT).max(2 * consensus.sync_time()).max(MIN_ENTRY_INTERVAL);
        let log = consensus.log();
        let is_paced = 2 * interval < self.commit_time && log.durable_index() == log.last_index();
        Some(is_paced.then(|| log.held_since(log.last_index()))?? + interval)
    }

    /// Chooses a lease duration for the measured commit latency. `present` is the current duration.
    ///
    /// To avoid flapping, a shorter duration is chosen only if it would be long enough even at twice the latency.
    pub(super) fn choose_lease(&self, present: Duration, shortest: Duration, longest: Duration) -> Duration {
        let suiting = |time| {
            let mut leases = [shortest, 2 * shortest].into_iter();
            let lease = leases.find(|lease| *lease >= COMMITS_PER_LEASE * time);
            lease.unwrap_or(longest).min(longest)
        };
        present.clamp(suiting(self.commit_time), suiting(2 * self.commit_time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_grows_with_the_commit_time_and_shrinks_later() {
        let longest = Duration::from_millis(350);
        let mut lease = longest;
        let leases = [1, 19, 21, 19, 1_000, 30, 19, 9].map(|ms| {
            let pace = CommitLatency { commit_time: Duration::from_millis(ms), timed: None };
            lease = pace.choose_lease(lease, Duration::from_millis(80), longest);
            lease.as_millis()
        });
        assert_eq!(leases, [80, 80, 160, 160, 350, 350, 160, 80]);
    }
}
