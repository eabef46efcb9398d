//! Measures the leader's commit latency. Two settings are derived from it: how often the leader creates log entries,
//! and, with `--reads lease`, the duration of its lease.
//!
//! The lease duration is a trade-off:
//! - A long lease prolongs outages. After a leader fails, nothing can be committed until its lease expires.
//! - A short lease may expire before it can serve any reads. A lease is counted from the creation of a log entry, but
//!   becomes usable only when that entry commits.
//!
//! So the leader picks the shortest of three durations that covers four average commits. With durations of 80, 160 and
//! 350 ms, a latency of 21 ms gives a lease of 160 ms.

use std::time::Duration;

use crate::member::log::Batch;
use leasekv::consensus::{Consensus, Index, Time};

/// Each latency sample is capped at four times the average, plus this margin.
const OUTLIER_MARGIN: Duration = Duration::from_millis(80);
/// The minimum lease duration, as a multiple of the average commit latency.
const COMMITS_PER_LEASE: u32 = 4;
/// The smoothing of the moving average: a new sample has the weight `1 / SMOOTHING`.
const SMOOTHING: u32 = 16;
/// The most entries that [`CommitLatency::next_entry_at`] spreads over the duration of one commit.
const ENTRIES_PER_COMMIT: u32 = 16;
/// The minimum interval between those entries.
const MIN_ENTRY_INTERVAL: Duration = Duration::from_micros(500);
/// Commits that take at most this long are mostly limited by the CPU, so more entries would only slow them down.
const QUICK_COMMIT: Duration = Duration::from_millis(2);
/// A commit that takes this long is counted for the metrics.
const SLOW_COMMIT: Duration = Duration::from_secs(1);

/// The average time from the creation of an entry until it is committed.
#[derive(Debug, Default)]
pub(super) struct CommitLatency {
    pub commit_time: Duration,
    /// The number of samples that took at least [`SLOW_COMMIT`]. Only one entry is timed at once, so this is not a
    /// count of all slow entries: one stall adds at most 2, however many entries wait.
    pub slow_commits: u64,
    /// The entry whose commit is being timed, and the time of its creation.
    timed: Option<(Index, Time)>,
}

impl CommitLatency {
    /// Samples the commit latency, one entry at a time. The member calls this in each iteration of its event loop.
    pub(super) fn measure(&mut self, consensus: &Consensus<Batch>) {
        let (log, now) = (consensus.log(), consensus.now());
        // Measure only on a leader that has already committed in this term. The first commit would distort the average,
        // because it may wait for the previous leader's lease to expire.
        if !consensus.is_leader() || !consensus.is_up_to_date() {
            self.timed = None;
            return;
        }
        // Discard the sample if this leader or a follower has been busy with a long command since the entry was
        // created. Such a commit says nothing about the disks and the network.
        let busy_at = consensus.busy_at().max(consensus.follower_busy_at());
        self.timed.take_if(|(_, since)| *since < busy_at);
        if let Some((_, since)) = self.timed.take_if(|(index, _)| *index <= log.commit_index()) {
            self.slow_commits += u64::from(now.since(since) >= SLOW_COMMIT);
            // Cap the sample, so that a single stall does not inflate the average for long.
            let time = now.since(since).min(OUTLIER_MARGIN + 4 * self.commit_time);
            self.commit_time = (self.commit_time * (SMOOTHING - 1) + time) / SMOOTHING;
        }
        let last = log.last_index();
        if self.timed.is_none() && last > log.commit_index() {
            self.timed = log.held_since(last).map(|since| (last, since));
        }
    }

    /// The earliest time at which the leader may create another entry without waiting for the earlier entries to
    /// commit. `None` if commits are so fast that the leader should wait for them.
    ///
    /// Entries are sent at even intervals, whether the latency comes from the disks or from the network. Whenever a
    /// member begins a sync, it has then received nearly all requests that have reached the leader, and that one sync
    /// covers all those requests. The interval does not depend on the state of any single disk, so one slow disk cannot
    /// hold back the others.
    pub(super) fn next_entry_at(&self, consensus: &Consensus<Batch>) -> Option<Time> {
        let (log, interval) = (consensus.log(), (self.commit_time / ENTRIES_PER_COMMIT).max(MIN_ENTRY_INTERVAL));
        Some(log.held_since(log.last_index()).filter(|_| self.commit_time > QUICK_COMMIT)? + interval)
    }

    /// Chooses a lease duration for the measured commit latency. `present` is the current duration. The three
    /// candidates are `shortest`, twice `shortest`, and `longest`.
    ///
    /// To avoid flapping, a shorter duration is chosen only if it would be long enough even at twice the latency.
    pub(super) fn choose_lease(&self, present: Duration, shortest: Duration, longest: Duration) -> Duration {
        let lease_for = |time| {
            let mut leases = [shortest, 2 * shortest].into_iter();
            let lease = leases.find(|lease| *lease >= COMMITS_PER_LEASE * time);
            lease.unwrap_or(longest).min(longest)
        };
        present.clamp(lease_for(self.commit_time), lease_for(2 * self.commit_time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::tests::machines::upgraded_cluster;

    #[test]
    fn the_lease_grows_with_the_commit_time_and_shrinks_later() {
        let longest = Duration::from_millis(350);
        let mut lease = longest;
        let leases = [1, 19, 21, 19, 1_000, 30, 19, 9].map(|ms| {
            let pace = CommitLatency { commit_time: Duration::from_millis(ms), ..CommitLatency::default() };
            lease = pace.choose_lease(lease, Duration::from_millis(80), longest);
            lease.as_millis()
        });
        assert_eq!(leases, [80, 80, 160, 160, 350, 350, 160, 80]);
    }

    #[test]
    fn a_commit_is_slow_from_one_second_on_and_raises_the_average_only_a_little() {
        let mut machines = upgraded_cluster(3);
        machines.run(Duration::from_secs(1));
        let leader = machines.leader();
        let consensus = machines.member_mut(leader).consensus();
        for (ms, slow_commits, average_ms) in [(32, 0, 2), (999, 0, 5), (1_000, 1, 5)] {
            let timed = Some((consensus.log().commit_index(), consensus.now() - Duration::from_millis(ms)));
            let mut latency = CommitLatency { timed, ..CommitLatency::default() };
            latency.measure(consensus);
            assert_eq!((latency.slow_commits, latency.commit_time), (slow_commits, Duration::from_millis(average_ms)));
        }
        let last = consensus.log().held_since(consensus.log().last_index()).expect("an entry");
        for (commit_us, interval_us) in [(2_000, None), (2_001, Some(500)), (160_000, Some(10_000))] {
            let latency = CommitLatency { commit_time: Duration::from_micros(commit_us), ..CommitLatency::default() };
            assert_eq!(latency.next_entry_at(consensus), interval_us.map(|us| last + Duration::from_micros(us)));
        }
    }
}
