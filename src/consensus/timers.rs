//! The timers of the Raft roles, such as the election timeout and the heartbeat timer.

use super::time::Time;

/// The kinds of timers. Each variant says which role uses it, and what that role does when the timer fires. A change of
/// role stops all timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timer {
    /// Follower: start a campaign, because no leader has sent a message.
    Election,
    /// Candidate or pre-candidate: resend the vote or pre-vote request to replicas that have not responded.
    Request,
    /// Pre-candidate: settle for a quorum of pre-votes. Until this timer fires, the replica waits for all voters, in
    /// case one of them is the leader or has a longer log.
    OtherResponses,
    /// Candidate: give up the candidacy, and ask for pre-votes again.
    Candidacy,
    /// Leader: start committing entries. A new leader must first wait for earlier leases to expire, because an old
    /// leader may still be serving reads.
    Commit,
    /// Leader: send a heartbeat, or the next part of a snapshot.
    Heartbeat,
}

const COUNT: usize = Timer::Heartbeat as usize + 1;

/// Each timer's deadline, or `None` if the timer is not running.
#[derive(Clone, Debug, Default)]
pub(super) struct Timers(pub(super) [Option<Time>; COUNT]);

impl Timers {
    /// Sets the timer to fire at `end`, replacing its previous deadline.
    pub(super) fn start(&mut self, timer: Timer, end: Time) {
        self.0[timer as usize] = Some(end);
    }

    /// Makes the timer fire no later than `end`. Starts the timer if it is not running. Returns whether `end` is its
    /// new deadline.
    pub(super) fn hasten(&mut self, timer: Timer, end: Time) -> bool {
        let slot = &mut self.0[timer as usize];
        let is_sooner = slot.is_none_or(|before| end < before);
        if is_sooner {
            *slot = Some(end);
        }
        is_sooner
    }

    /// Makes the timer fire no earlier than `end`. Starts the timer if it is not running.
    pub(super) fn postpone(&mut self, timer: Timer, end: Time) {
        let slot = &mut self.0[timer as usize];
        *slot = (*slot).max(Some(end));
    }

    pub(super) fn stop_all(&mut self) {
        *self = Timers::default();
    }

    /// Whether the timer has expired or is not running.
    pub(super) fn is_expired(&self, timer: Timer, now: Time) -> bool {
        self.0[timer as usize].is_none_or(|end| end <= now)
    }

    /// If the timer has expired, clears it and returns `true`.
    pub(super) fn take_expired(&mut self, timer: Timer, now: Time) -> bool {
        self.0[timer as usize].take_if(|end| *end <= now).is_some()
    }

    /// The time at which the next timer fires; `None` if no timer is running.
    pub(super) fn next(&self) -> Option<Time> {
        self.0.iter().flatten().min().copied()
    }
}
