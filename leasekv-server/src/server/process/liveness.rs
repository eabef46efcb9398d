//! Decides when a connection between members is dead. TCP alone takes minutes to give up, and never notices a proxy
//! that has stopped forwarding.
//!
//! Each member sends its messages on its *links*, the connections that it has opened. So there are two connections
//! between two members.
//!
//! The side that opened a connection sends a ping every 500 ms. The accepting side replies with a one-byte
//! acknowledgement on the same connection. The opening side gives up if a ping stays unanswered for 2 s, and the
//! accepting side if it receives nothing for 3 s.
//!
//! Two rules keep a working connection from being closed:
//!
//! - On a slow link, a ping can be queued behind a long message. So the accepting side also acknowledges other bytes,
//!   every 250 ms, and the link stays open as long as bytes arrive.
//! - An expensive command can make a *turn* (one iteration of the event loop) take seconds. During such a *long turn*,
//!   a member reads nothing, and so cannot acknowledge. A background thread sends `Busy` frames on that member's own
//!   links instead. Each `Busy` frame restarts the timeout of the peer that is waiting for an acknowledgement.

use std::time::Duration;

use leasekv::consensus::Time;

/// The time between two pings.
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// How long a ping may stay unanswered.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two acknowledgements while bytes arrive and the pings are queued behind them.
const ACK_INTERVAL: Duration = Duration::from_millis(250);
/// How long an incoming connection may be silent. The opening side normally gives up first.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of long turns that a peer may complete without answering, before its `Busy` frames stop restarting the
/// timeout. A peer reads its connections in every turn. So if it has not answered after that many turns, the link is
/// not delivering the pings.
const MAX_UNANSWERED_TURNS: u8 = 3;

/// The state of the side that has opened the connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outgoing {
    /// When the next ping is due.
    ping_at: Time,
    /// When the oldest unanswered ping was sent.
    awaiting_since: Option<Time>,
    /// Whether the peer is in a long turn: it has sent a `Busy` frame, and no ping since.
    is_peer_busy: bool,
    /// The number of long turns that the peer has completed without answering the pending ping.
    unanswered_turns: u8,
}

impl Outgoing {
    pub(crate) fn new(now: Time) -> Outgoing {
        Outgoing { ping_at: now, awaiting_since: None, is_peer_busy: false, unanswered_turns: 0 }
    }

    /// Whether a ping is due. If so, the caller must send it.
    pub(crate) fn take_due_ping(&mut self, now: Time) -> bool {
        let is_due = now >= self.ping_at;
        if is_due {
            self.ping_at = now + PING_INTERVAL;
            self.awaiting_since.get_or_insert(now);
        }
        is_due
    }

    /// Records that the peer is too busy to read, and so cannot answer.
    pub(super) fn note_busy(&mut self, now: Time) {
        self.is_peer_busy = true;
        if self.unanswered_turns < MAX_UNANSWERED_TURNS {
            self.awaiting_since = self.awaiting_since.map(|_| now);
        }
    }

    /// Records that the peer has sent a ping on its own link. A member sends pings only at the end of a turn. So the
    /// first ping after a `Busy` frame shows that the peer has completed a long turn.
    pub(super) fn note_peer_ping(&mut self) {
        if std::mem::take(&mut self.is_peer_busy) && self.awaiting_since.is_some() {
            self.unanswered_turns = self.unanswered_turns.saturating_add(1);
        }
    }

    pub(crate) fn note_acknowledgement(&mut self) {
        (self.awaiting_since, self.unanswered_turns) = (None, 0);
    }

    /// When the link counts as dead, unless an acknowledgement arrives first.
    pub(crate) fn dead_at(&self) -> Time {
        self.awaiting_since.map_or(Time::NEVER, |since| since + ANSWER_TIMEOUT)
    }

    /// The time at which the next ping is due or the link times out, whichever is earlier.
    pub(crate) fn deadline(&self) -> Time {
        self.ping_at.min(self.dead_at())
    }
}

/// The state of the side that has accepted the connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Incoming {
    /// When bytes last arrived after the handshake.
    heard_at: Option<Time>,
    /// When bytes were last acknowledged.
    acknowledged_at: Option<Time>,
}

impl Incoming {
    /// Whether the peer has sent anything after the handshake. Until then, the connection may be an attempt that the
    /// peer has already abandoned.
    pub(crate) fn is_in_use(&self) -> bool {
        self.heard_at.is_some()
    }

    /// Whether the peer has sent something recently. The limit is two and a half ping intervals, so that one late ping
    /// is tolerated.
    pub(crate) fn is_lively(&self, now: Time) -> bool {
        self.heard_at.is_some_and(|at| now.since(at) < PING_INTERVAL * 5 / 2)
    }

    /// Records that bytes have arrived, with or without a ping. Returns whether to acknowledge them.
    pub(crate) fn note_bytes(&mut self, now: Time, has_ping: bool) -> bool {
        self.heard_at = Some(now);
        let is_old = |at| now.since(at) >= ACK_INTERVAL;
        let is_due = has_ping || self.acknowledged_at.is_none_or(is_old);
        if is_due {
            self.acknowledged_at = Some(now);
        }
        is_due
    }

    /// Whether a connection that was accepted at `since` is dead.
    pub(crate) fn is_dead(&self, since: Time, now: Time) -> bool {
        now.since(self.heard_at.unwrap_or(since)) >= SILENCE_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn a_link_dies_two_seconds_after_its_first_unanswered_ping() {
        let mut link = Outgoing::new(at(0));
        for now in (0..2_000).step_by(100).map(at) {
            link.take_due_ping(now);
            if now == at(600) {
                link.note_acknowledgement();
            }
        }
        assert_eq!(link.dead_at(), at(3_000));
    }

    #[test]
    fn each_ping_is_acknowledged_and_other_bytes_four_times_a_second() {
        let mut connection = Incoming::default();
        let arrivals = [(500, false), (600, true), (700, false), (900, false)];
        let acks = arrivals.map(|(ms, has_ping)| connection.note_bytes(at(ms), has_ping));
        assert_eq!(acks, [true, true, false, true]);
        let are_dead = [3_800, 3_900].map(|ms| connection.is_dead(at(0), at(ms)));
        assert_eq!(are_dead, [false, true]);
    }

    #[test]
    fn a_ping_is_due_twice_a_second() {
        let mut link = Outgoing::new(at(0));
        assert_eq!([0, 499, 500, 999].map(|ms| link.take_due_ping(at(ms))), [true, false, true, false]);
        assert_eq!(link.deadline(), at(1_000));
    }

    #[test]
    fn a_busy_peer_may_leave_pings_unanswered_for_three_turns() {
        let mut link = Outgoing::new(at(0));
        for start in [0, 10_000] {
            assert!(link.take_due_ping(at(start)));
            let ends = [1_000, 2_000, 3_000, 4_000].map(|ms| {
                link.note_busy(at(start + ms));
                (0..2).for_each(|_| link.note_peer_ping());
                link.dead_at().since(at(start)).as_millis()
            });
            assert_eq!(ends, [3_000, 4_000, 5_000, 5_000]);
            link.note_acknowledgement();
            assert_eq!(link.dead_at(), Time::NEVER);
        }
    }

    #[test]
    fn an_incoming_connection_is_lively_until_it_misses_two_pings_and_dead_after_three_seconds() {
        let mut connection = Incoming::default();
        assert!(!connection.is_lively(at(0)));
        assert_eq!([2_999, 3_000].map(|ms| connection.is_dead(at(0), at(ms))), [false, true]);
        connection.note_bytes(at(0), true);
        assert_eq!([1_249, 1_250].map(|ms| connection.is_lively(at(ms))), [true, false]);
        assert_eq!([249, 250].map(|ms| connection.note_bytes(at(ms), false)), [false, true]);
    }
}
