//! Dates the leader's messages that have waited unread while this member was frozen or busy.

use std::time::Duration;

use leasekv::consensus::{Term, Time};

/// A member that has not read for this long may have a backlog, and gets as long to read it. Heartbeats come more often.
const ABSENCE: Duration = Duration::from_millis(250);

/// A leader's term, and the time by its clock at which it has sent a message.
type Stamp = (Term, Time);

#[derive(Debug, Default)]
pub(super) struct Backlog {
    read_at: Time,
    absence: Option<Absence>,
    last: Option<Stamp>,
}

#[derive(Debug)]
struct Absence {
    began: Time,
    ended: Time,
    /// The first message that is new since `began`.
    first: Option<Stamp>,
}

impl Backlog {
    /// Records that the member looks for input.
    pub(super) fn note_reading(&mut self, now: Time) {
        if now > self.read_at + ABSENCE {
            self.absence = Some(Absence { began: self.read_at, ended: now, first: None });
        }
        self.absence.take_if(|it| now > it.ended + ABSENCE);
        self.read_at = self.read_at.max(now);
    }

    /// The earliest time at which a message can have arrived; `None` if it has not waited.
    ///
    /// The first of a backlog has arrived after the absence began. The leader's clock tells how much later the others did.
    pub(super) fn date(&mut self, now: Time, stamp: Option<Stamp>) -> Option<Time> {
        self.note_reading(now);
        // A busy leader repeats a keep-alive with its old stamp.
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
        assert_eq!(Backlog::default().date(at(250), sent(7_000)), None);
        let mut backlog = Backlog::default();
        for (now_ms, sent_ms, arrived_ms) in [
            (251, 7_000, Some(0)),
            (252, 7_100, Some(100)),
            (253, 9_000, Some(253)),
            (501, 7_400, Some(400)),
            (502, 9_100, None),
        ] {
            assert_eq!(backlog.date(at(now_ms), sent(sent_ms)), arrived_ms.map(at), "at {now_ms} ms");
        }
    }
}
