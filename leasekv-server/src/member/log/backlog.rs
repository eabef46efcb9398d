//! Estimates when the leader's messages arrived, if they have waited unread while this member was frozen or busy.
//!
//! A follower judges the freshness of its data by when it last heard from the leader. After its process was paused, it
//! reads old heartbeats from its socket, and would wrongly conclude that its data is fresh.
//!
//! An *absence* is a period in which this member did not read its sockets. The first new message after an absence is
//! assumed to have arrived when the absence began, which is the earliest possible time. The arrival of each later
//! message is computed from the difference between the leader's send times:
//!
//! ```text
//! arrival = min(now, start of the absence + (send time of this message - send time of the first))
//! ```

use std::time::Duration;

use leasekv::consensus::{Term, Time};

/// A gap in reading that is longer than this counts as an absence. Heartbeats arrive more often, so a running member
/// has no such gaps. For this long after an absence, the messages that are read are assumed to have waited.
const ABSENCE: Duration = Duration::from_millis(250);

/// A leader's term, and the time by its clock at which it sent a message.
type Stamp = (Term, Time);

#[derive(Debug, Default)]
pub(super) struct ReceiveBacklog {
    /// When the member last polled its connections.
    read_at: Time,
    absence: Option<Absence>,
    /// The highest stamp seen so far.
    last: Option<Stamp>,
}

#[derive(Debug)]
struct Absence {
    began: Time,
    ended: Time,
    /// The stamp of the first new message that was read after the absence.
    first: Option<Stamp>,
}

impl ReceiveBacklog {
    /// Records that the member is polling its connections for input.
    pub(super) fn note_reading(&mut self, now: Time) {
        if now > self.read_at + ABSENCE {
            self.absence = Some(Absence { began: self.read_at, ended: now, first: None });
        }
        self.absence.take_if(|it| now > it.ended + ABSENCE);
        self.read_at = self.read_at.max(now);
    }

    /// Returns the earliest time at which the message with `stamp` can have arrived; `None` if it has not waited
    /// unread.
    pub(super) fn earliest_arrival(&mut self, now: Time, stamp: Option<Stamp>) -> Option<Time> {
        self.note_reading(now);
        // While a leader runs a long command, it repeats a keep-alive message with an old stamp. Such a stamp must not
        // be stored in `first`, because the arrival of later messages is computed from `first`.
        let is_new = stamp > self.last;
        self.last = self.last.max(stamp);
        let Absence { began, first, .. } = self.absence.as_mut()?;
        if is_new && first.map(|(term, _)| term) != stamp.map(|(term, _)| term) {
            *first = stamp;
        }
        let later = first.zip(stamp).map_or(Duration::ZERO, |((_, first), (_, this))| this.max(first).since(first));
        Some(now.min(*began + later))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time::from_epoch(Duration::from_millis(ms))
    }

    #[test]
    fn after_an_absence_of_over_250_ms_messages_are_dated_by_the_leaders_clock_for_as_long() {
        let sent = |ms| Some((Term(1), at(ms)));
        assert_eq!(ReceiveBacklog::default().earliest_arrival(at(250), sent(7_000)), None);
        let mut backlog = ReceiveBacklog::default();
        for (now_ms, sent_ms, arrived_ms) in [
            (251, 7_000, Some(0)),
            (252, 7_100, Some(100)),
            (253, 9_000, Some(253)),
            (501, 7_400, Some(400)),
            (502, 9_100, None),
        ] {
            assert_eq!(backlog.earliest_arrival(at(now_ms), sent(sent_ms)), arrived_ms.map(at), "at {now_ms} ms");
        }
    }
}
