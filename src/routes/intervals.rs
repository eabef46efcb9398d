//! Measures how often the leader sends new log entries.

use std::time::Duration;

use crate::consensus::Time;

/// A longer interval counts as this long. An idle period says little about the load that follows it.
const MAX_GAP: Duration = Duration::from_millis(1_500);

/// Predicts when the next log entry will come, from a moving average of the intervals so far.
///
/// If a new entry is expected soon, the leader can skip a retransmission: the next append will carry the unacknowledged
/// entries anyway.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryIntervals {
    smoothed: Option<Duration>,
    last: Option<Time>,
}

impl EntryIntervals {
    /// Records that new entries are sent at `now`.
    pub(crate) fn note(&mut self, now: Time) {
        if let Some(last) = self.last.replace(now) {
            let gap = now.since(last).min(MAX_GAP);
            self.smoothed = Some(match self.smoothed {
                None => gap,
                Some(smoothed) => (7 * smoothed + gap) / 8,
            });
        }
    }

    /// The predicted interval between two log entries; `None` until entries have been sent twice.
    pub(crate) fn expected(&self) -> Option<Duration> {
        self.smoothed
    }

    /// The time at which the last entries were sent.
    pub(crate) fn last(&self) -> Option<Time> {
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_is_known_from_the_second_entry_on() {
        let mut gaps = EntryIntervals::default();
        for (at_ms, expected_ms) in [(1_000, None), (1_100, Some(100)), (1_280, Some(110)), (60_000, Some(283))] {
            gaps.note(Time::from_epoch(Duration::from_millis(at_ms)));
            assert_eq!(gaps.expected().map(|gap| gap.as_millis()), expected_ms);
        }
    }
}
