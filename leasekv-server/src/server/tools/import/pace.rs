//! Decides when expensive work is repeated, and estimates the pause of the finish. No I/O.
//!
//! A key that changes is copied whole. So a large one waits between its copies, and so does the check of all streams.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The source must be unchanged for this long before the import finishes. It exceeds the period of a writer that sleeps
/// for a second.
pub(super) const QUIET: Duration = Duration::from_millis(1_200);
/// A value of more than this size is large.
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// Expensive work waits this many times as long as it has taken.
const RESTS: u32 = 4;
/// A large key that has not changed for this long, beyond its rest, no longer counts for the pause.
const MEMORY: Duration = Duration::from_secs(60);

/// The last time that some work was done.
#[derive(Clone, Copy, Debug)]
pub(super) struct Effort {
    pub took: Duration,
    pub ended: Instant,
}

impl Effort {
    pub(super) fn since(start: Instant, now: Instant) -> Effort {
        Effort { took: now - start, ended: now }
    }

    fn due(self) -> Instant {
        self.ended + RESTS * self.took
    }
}

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The large keys that have changed recently, by name.
    large: BTreeMap<Vec<u8>, Effort>,
    /// The last copy of the other keys that have changed.
    small: Duration,
    streams: Option<Effort>,
}

impl Pace {
    pub(super) fn is_large(&self, name: &[u8]) -> bool {
        self.large.contains_key(name)
    }

    pub(super) fn is_resting(&self, name: &[u8], now: Instant) -> bool {
        self.large.get(name).is_some_and(|effort| now < effort.due())
    }

    pub(super) fn are_streams_due(&self, now: Instant) -> bool {
        self.streams.is_none_or(|effort| effort.due() <= now)
    }

    /// Notes the copy of a large key.
    pub(super) fn note_large(&mut self, name: Vec<u8>, effort: Effort) {
        self.large.insert(name, effort);
    }

    /// Notes the copy of all other keys that have changed.
    pub(super) fn note_small(&mut self, effort: Effort) {
        self.small = effort.took;
        self.large.retain(|_, it| effort.ended < it.due() + MEMORY);
    }

    pub(super) fn note_streams(&mut self, effort: Effort) {
        self.streams = Some(effort);
    }

    /// The time from the operator's request to the end: the rest of one round, a last one, and a check of the streams.
    pub(super) fn pause(&self) -> Duration {
        let streams = self.streams.map_or(Duration::ZERO, |it| it.took);
        let large: Duration = self.large.values().map(|it| it.took).sum();
        self.small + QUIET.max(self.small + large + streams) + streams
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_key_rests_between_its_copies_and_lengthens_the_pause_until_it_stays_unchanged() {
        let (mut pace, start) = (Pace::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(pace.pause(), QUIET);
        pace.note_large(b"big".to_vec(), Effort::since(at(0), at(3)));
        assert_eq!([14, 15].map(|seconds| pace.is_resting(b"big", at(seconds))), [true, false]);
        pace.note_small(Effort::since(at(20), at(21)));
        assert_eq!(pace.pause(), Duration::from_secs(1 + 1 + 3));
        pace.note_small(Effort::since(at(80), at(80)));
        assert_eq!(pace.pause(), QUIET);
    }
}
