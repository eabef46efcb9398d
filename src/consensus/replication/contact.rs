//! The leader's record of how responsive a follower is. The state of the follower's log is tracked elsewhere.

use std::time::Duration;

use crate::consensus::time::Time;

/// The times of the leader's latest messages to and from one follower.
#[derive(Clone, Debug)]
pub(crate) struct Contact {
    /// Whether the follower has asked for a pre-vote, or sent a request from an old term. The leader then sends it an
    /// append at once, to show who leads.
    pub seeks_leader: bool,
    /// Whether the follower was silent during this leader's election, and has been silent ever since.
    pub missing: bool,
    /// The time at which anything was last sent to the follower.
    pub sent_at: Time,
    /// The time at which the leader began to wait for the follower's response; `None` if it is not waiting.
    pub awaiting_since: Option<Time>,
    /// The number of unanswered appends since the follower's last message.
    pub unanswered: u32,
    /// The time of the follower's last message.
    pub heard_at: Time,
    /// Whether the last append said that the leader doubts its quorum.
    pub was_told_doubt: bool,
    /// The time of the follower's last keep-alive.
    pub busy_at: Time,
    /// The time at which the follower was last sent the empty append of a round.
    pub round_sent_at: Time,
    /// The latest time that the follower has echoed with a receipt.
    pub echoed: Time,
    /// The time that its last receipt has echoed. That is before `echoed` if another append has overtaken this one.
    pub last_echo: Time,
}

impl Contact {
    pub(crate) fn new(now: Time, missing: bool, heard_at: Time) -> Contact {
        Contact {
            seeks_leader: false,
            missing,
            sent_at: now,
            awaiting_since: None,
            unanswered: 0,
            heard_at,
            was_told_doubt: false,
            busy_at: Time::ZERO,
            round_sent_at: Time::ZERO,
            echoed: Time::ZERO,
            last_echo: Time::ZERO,
        }
    }

    /// Whether the leader has been waiting at least `timeout` for the follower to respond.
    pub(crate) fn is_silent(&self, now: Time, timeout: Duration) -> bool {
        self.awaiting_since.is_some_and(|since| now.since(since) >= timeout)
    }

    /// Records a message to the follower.
    pub(crate) fn note_sent(&mut self, now: Time, response_wanted: bool) {
        self.sent_at = now;
        self.seeks_leader = false;
        if response_wanted {
            self.awaiting_since.get_or_insert(now);
            self.unanswered = self.unanswered.saturating_add(1);
        }
    }

    /// Records a message from the follower.
    pub(crate) fn note_heard(&mut self, now: Time) {
        self.awaiting_since = None;
        self.unanswered = 0;
        self.missing = false;
        self.heard_at = now;
    }

    /// Records a keep-alive from the follower. It ends the follower's silence, but answers no append.
    pub(crate) fn note_busy(&mut self, now: Time) {
        self.awaiting_since = None;
        self.busy_at = now;
    }
}
