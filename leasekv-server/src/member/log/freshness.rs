//! Tracks staleness: how far, in time, this member's data may lag behind the leader's.
//!
//! The leader's *lease* is a period after a commit in which no other leader can commit, so that reads need no messages.
//! A leader *doubts its quorum* if a majority has not responded for some time.
//!
//! A follower serves `READONLY` clients from its own data, and must stop when that data is too old. Raft has no such
//! measure: a follower that is cut off looks the same as one whose leader is idle.
//!
//! A follower's data counts as up to date at the moment when a message from the leader arrives, on two conditions: the
//! follower has applied everything that the leader has reported as committed, and the leader does not doubt its quorum.
//! A leader's data is up to date while it holds a lease, and was so when it created its last committed entry. Staleness
//! is the time since the last such moment. There are two variants:
//!
//! - [`Freshness::is_fresh`] counts from the arrival of the message. If the message has waited unread in a socket,
//!   [`ReceiveBacklog`] estimates when it arrived. This variant decides whether the member is ready.
//! - [`Freshness::is_readable`] counts from when the leader sent the message, as estimated by [`Transit`], and so
//!   includes the network delay. This variant decides whether stale reads are allowed.

use std::time::Duration;

use super::backlog::ReceiveBacklog;
use super::batch::Batch;
use super::transit::Transit;
use leasekv::consensus::{Body, Consensus, Index, Message, Time};

/// How stale a member's data may be before the member stops serving `READONLY` clients, which accept stale reads. An
/// election takes less time than this, even on slow disks, so an election does not interrupt those reads.
const MAX_AGE: Duration = Duration::from_secs(5);
/// How long an idle leader goes without a lease before it gets a new one, just to check that it still leads. Each check
/// costs a log entry and a disk sync.
const IDLE_RENEWAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Freshness {
    /// The last time at which this member's keys were known to be up to date with the leader's.
    fresh_at: Option<Time>,
    /// The last commit index at which the data was up to date, and the value of `fresh_at` when that index was first
    /// reached. `fresh_at` is set back to that time if the leader turns out to be cut off. Only a new commit proves
    /// that the leader has a quorum. Heartbeats do not, because an idle leader keeps sending them for seconds after it
    /// has been cut off.
    fresh_at_commit: Option<(Index, Time)>,
    /// Whether the leader has said in its last message that it doubts its quorum.
    is_leader_in_doubt: bool,
    backlog: ReceiveBacklog,
    /// If the leader's last message may have waited unread, the earliest time at which it can have arrived.
    unread_since: Option<Time>,
    transit: Transit,
    /// Like `fresh_at`, but measured from when the leader sent its message instead of when it arrived.
    fresh_by_send_time: Time,
    /// Whether the leader's last message was a part of a snapshot. Such a message has no commit index, so the commit
    /// index that Raft knows dates from before the transfer.
    is_commit_outdated: bool,
    /// Whether a snapshot was installed, and the keys have not been up to date since.
    is_behind_after_snapshot: bool,
}

impl Freshness {
    /// Records a message. Call this before passing it to Raft. `echoed` is a lower bound for when the message was sent:
    /// the time of this member's last probe that the leader has echoed.
    pub(crate) fn note_message(
        &mut self,
        now: Time,
        message: &Message<Batch>,
        echoed: Option<Time>,
        consensus: &Consensus<Batch>,
    ) {
        let (in_doubt, stamp) = match &message.body {
            _ if message.term < consensus.term() => return,
            Body::Append(append) => (append.in_doubt, Some((message.term, append.sent_at))),
            Body::Snapshot(part) => (part.in_doubt, None),
            _ => return,
        };
        if let Body::Append(append) = &message.body {
            self.transit.note(now, (message.term, append.sent_at), append.entries.is_empty(), echoed);
        }
        self.is_leader_in_doubt = in_doubt;
        self.is_commit_outdated = matches!(message.body, Body::Snapshot(_));
        self.unread_since = self.backlog.earliest_arrival(now, stamp);
    }

    /// Records that the leader's snapshot has replaced the keys.
    pub(crate) fn note_snapshot(&mut self) {
        self.is_behind_after_snapshot = true;
    }

    /// Whether a snapshot was installed, and the keys have not reached a commit index that was received since.
    pub(crate) fn is_behind_after_snapshot(&self) -> bool {
        self.is_behind_after_snapshot
    }

    /// Records that the member is polling its connections for input.
    pub(crate) fn note_reading(&mut self, now: Time) {
        self.backlog.note_reading(now);
    }

    /// Resets `fresh_at` to the time of the last commit if this member seems to be cut off together with its leader.
    /// The heartbeats since that commit prove nothing, because the majority may have elected another leader.
    pub(crate) fn note_links(&mut self, reaches_majority: bool) {
        if self.is_leader_in_doubt && !reaches_majority {
            self.fresh_at = self.fresh_at_commit.map(|(_, at)| at);
        }
    }

    /// Records when this member's data was last known to be up to date. Call this each time Raft has processed its
    /// inputs. Set `is_behind` if some committed entries are not applied yet.
    pub(crate) fn update(&mut self, consensus: &Consensus<Batch>, is_behind: bool) {
        self.is_leader_in_doubt &= !consensus.is_leader();
        self.is_commit_outdated &= !consensus.is_leader();
        let is_up_to_date = !is_behind && !self.is_commit_outdated && consensus.is_up_to_date();
        self.is_behind_after_snapshot &= !is_up_to_date;
        let is_alone = consensus.members().is_sole_voter();
        let heard_ago = match consensus.is_leader() {
            true if is_alone || consensus.lease_left().is_some() => Some(Duration::ZERO),
            // If a commit takes longer than the lease duration, as is usual with quorum reads, the lease has expired
            // before it can be used. The commit still shows that this member led when it created the entry.
            true => consensus.log().held_since(consensus.log().commit_index()).map(|at| consensus.now().since(at)),
            false => {
                let waited = self.unread_since.map_or(Duration::ZERO, |at| consensus.now().since(at));
                consensus.leader_heard_ago().filter(|_| !self.is_leader_in_doubt).map(|ago| ago.max(waited))
            }
        };
        if let Some(ago) = heard_ago.filter(|_| is_up_to_date) {
            self.fresh_at = self.fresh_at.max(Some(consensus.now() - ago));
            let last_sent_at = if consensus.is_leader() { consensus.now() } else { self.transit.last_sent_at };
            self.fresh_by_send_time = self.fresh_by_send_time.max(last_sent_at);
            let commit = consensus.log().commit_index();
            if consensus.is_leader() || self.fresh_at_commit.is_none_or(|(index, _)| index < commit) {
                self.fresh_at_commit = self.fresh_at.map(|at| (commit, at));
            }
        }
    }

    /// Whether an idle leader is due to renew its lease. The renewal shows whether this member still leads.
    pub(crate) fn must_renew(&self, consensus: &Consensus<Batch>) -> bool {
        let is_old = |at: Time| consensus.now().since(at) >= IDLE_RENEWAL;
        // Check the last entry's age too. `fresh_at` is updated only at the end of an iteration of the event loop, so
        // it may not reflect a renewal that has just committed.
        !consensus.members().is_sole_voter()
            && self.fresh_at.is_some_and(is_old)
            && consensus.log().held_since(consensus.log().last_index()).is_none_or(is_old)
    }

    /// Whether this member has been up to date at some time since its start.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.fresh_at.is_some()
    }

    /// Whether `READONLY` clients and client-side caches may use the keys.
    pub(crate) fn is_readable(&self, consensus: &Consensus<Batch>, now: Time) -> bool {
        self.age(consensus, now).is_some_and(|age| age <= MAX_AGE)
    }

    /// The [staleness](Self::staleness), including the network delay of the leader's messages.
    pub(crate) fn age(&self, consensus: &Consensus<Batch>, now: Time) -> Option<Duration> {
        let staleness = self.staleness(consensus, now)?;
        Some(if consensus.is_leader() { staleness } else { staleness.max(now.since(self.fresh_by_send_time)) })
    }

    /// Whether the data is recent, not counting the network delay. If that delay counted, load that saturates all links
    /// equally would make all followers unready at once.
    pub(crate) fn is_fresh(&self, consensus: &Consensus<Batch>, now: Time) -> bool {
        self.staleness(consensus, now).is_some_and(|age| age <= MAX_AGE)
    }

    /// How stale this member's data may be; `None` if the member has not caught up since it started.
    ///
    /// An idle leader renews its lease only every few seconds, so in between it cannot prove that its data is current.
    /// It still reports zero, unless a renewal is overdue or it suspects that it has lost its quorum.
    fn staleness(&self, consensus: &Consensus<Batch>, now: Time) -> Option<Duration> {
        let age = self.fresh_at.map(|at| now.since(at))?;
        let has_no_doubt = consensus.is_leader() && !consensus.doubts_quorum();
        let timeout = IDLE_RENEWAL + consensus.options().timing.quorum_doubt;
        match has_no_doubt && age < timeout {
            true => Some(Duration::ZERO),
            false => Some(age),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasekv::consensus::Options;
    use leasekv::id::Id;

    #[test]
    fn a_followers_keys_may_be_five_seconds_old_and_only_reads_count_the_network_delay() {
        let follower = Consensus::new(Id(1), &[Id(2)], Options::default(), 1, Time::ZERO);
        let at = |ms| Time::from_epoch(Duration::from_millis(ms));
        let verdicts = |it: &Freshness, ms| (it.is_fresh(&follower, at(ms)), it.is_readable(&follower, at(ms)));
        assert_eq!(verdicts(&Freshness::default(), 0), (false, false), "it has never caught up");
        let heard = Freshness { fresh_by_send_time: at(1_000), fresh_at: Some(at(2_000)), ..Freshness::default() };
        assert_eq!(verdicts(&heard, 6_000), (true, true));
        assert_eq!(verdicts(&heard, 6_001), (true, false));
        assert_eq!(verdicts(&heard, 7_000), (true, false));
        assert_eq!(verdicts(&heard, 7_001), (false, false));
    }
}
