//! Decides when the next round begins, and estimates the pause of the finish. No I/O.
//!
//! A key that changes is copied whole. So the import rests after each round, in proportion to the time that it has taken.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The source must be unchanged for this long before the import finishes. It exceeds the period of a writer that sleeps
/// for a second.
pub(super) const QUIET: Duration = Duration::from_millis(1_200);
/// A value of more than this size is large.
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// The rest is this many times as long as the round.
const RESTS: u32 = 4;
const MIN_REST: Duration = Duration::from_millis(100);
/// A round that has read less than this for each second of its rest has mostly waited, for example for a failover.
const BYTES_PER_SECOND_OF_REST: f64 = 256_000.0;
/// A backlog of this many keys for each second of the round, begun ones included, ends the rest. Resting saves nothing if
/// ever other keys change, and would lengthen the pause.
const BACKLOG_PER_SECOND: usize = 2_000;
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
    streams: Duration,
    /// The whole last round, and the size of what it has compared.
    round: Duration,
    round_bytes: usize,
}

impl Pace {
    pub(super) fn is_large(&self, name: &[u8]) -> bool {
        self.large.contains_key(name)
    }

    /// Whether the next round is due, with `backlog` keys waiting.
    pub(super) fn has_rested(&self, rested: Duration, backlog: usize) -> bool {
        let rest =
            (RESTS * self.round).min(Duration::from_secs_f64(self.round_bytes as f64 / BYTES_PER_SECOND_OF_REST));
        rested >= MIN_REST && (rested >= rest || backlog / BACKLOG_PER_SECOND > self.round.as_secs() as usize)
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

    pub(super) fn note_round(&mut self, took: Duration, for_streams: Duration, bytes: usize) {
        (self.round, self.streams, self.round_bytes) = (took, for_streams, bytes);
    }

    /// The time from the operator's request to the end: a round that has just begun, a last one, and a check of the streams.
    pub(super) fn pause(&self) -> Duration {
        let large: Duration = self.large.values().map(|it| it.took).sum();
        self.round + QUIET.max(self.small + large + self.streams) + self.streams
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_follows_the_work_of_the_round_and_ends_with_a_long_backlog() {
        let rest_ms = |round_ms, bytes, backlog| {
            let mut pace = Pace::default();
            pace.note_round(Duration::from_millis(round_ms), Duration::ZERO, bytes);
            (0..).find(|ms| pace.has_rested(Duration::from_millis(*ms), backlog))
        };
        assert_eq!(rest_ms(1, 100, 10), Some(100));
        assert_eq!(rest_ms(500, 8 << 20, 10), Some(2_000));
        assert_eq!(rest_ms(500, 8 << 20, 2_000), Some(100));
        assert_eq!(rest_ms(3_000, 8 << 20, 2_000), Some(12_000));
        assert_eq!(rest_ms(20_000, 100, 10), Some(100));
    }

    #[test]
    fn a_large_key_lengthens_the_pause_until_it_stays_unchanged() {
        let (mut pace, start) = (Pace::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(pace.pause(), Duration::from_millis(1_200));
        pace.note_large(b"big".to_vec(), Effort::since(at(0), at(3)));
        pace.note_small(Effort::since(at(20), at(21)));
        pace.note_round(Duration::from_secs(1), Duration::ZERO, 0);
        assert_eq!(pace.pause(), Duration::from_secs(1 + 1 + 3));
        pace.note_small(Effort::since(at(80), at(80)));
        pace.note_round(Duration::ZERO, Duration::ZERO, 0);
        assert_eq!(pace.pause(), QUIET);
    }
}
