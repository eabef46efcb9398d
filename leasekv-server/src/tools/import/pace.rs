//! Schedules the rounds of `import --follow`, and estimates the pause. No I/O.
//!
//! A [round](super::following) copies the keys that clients have changed in the *source* Redis since the previous
//! round. It also checks the consumer groups of streams for changes. To finish the import, the operator stops the
//! clients and requests a last round. The *pause* is the time from that request to the end of the import.
//!
//! A key is copied in full each time it changes, so back-to-back rounds would keep the source busy with the same large
//! keys. The import therefore waits between rounds; the code calls this wait the *rest*:
//!
//! ```text
//! rest = max(100 ms, min(4 * duration of the last round, bytes compared in it / 256 kB/s))
//! ```
//!
//! The rest ends early if many keys are waiting: see [`BACKLOG_PER_SECOND`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The source must be unchanged for this long before the import finishes. This is long enough to notice a client that
/// writes once a second.
pub(super) const QUIET: Duration = Duration::from_millis(1_200);
/// A key whose value exceeds this size is *large*. The time to copy each large key is tracked separately.
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// The rest is at most this many times as long as the round.
const REST_FACTOR: u32 = 4;
const MIN_REST: Duration = Duration::from_millis(100);
/// Limits the rest by the amount of data in the round. A slow round with little data has mostly waited, for example for
/// a failover, and needs no long rest.
const BYTES_PER_SECOND_OF_REST: f64 = 256_000.0;
/// The rest ends early once `changed keys >= BACKLOG_PER_SECOND * (whole seconds of the last round + 1)`. Resting saves
/// work only if the same keys change repeatedly. If different keys keep changing, resting only lengthens the pause.
const BACKLOG_PER_SECOND: usize = 2_000;
/// A large key no longer counts towards the pause once it has been unchanged for this time plus [`REST_FACTOR`] times
/// the duration of its last copy.
const LARGE_KEY_RETENTION: Duration = Duration::from_secs(60);

/// How long some work took, and when it ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimedWork {
    pub took: Duration,
    pub ended: Instant,
}

impl TimedWork {
    pub(super) fn since(start: Instant, now: Instant) -> TimedWork {
        TimedWork { took: now - start, ended: now }
    }

    /// When the longest possible rest after this work ends.
    fn due(self) -> Instant {
        self.ended + REST_FACTOR * self.took
    }
}

/// The durations of recent work, from which the rest and the pause are computed.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The large keys that have changed recently, by name.
    large: BTreeMap<Vec<u8>, TimedWork>,
    /// How long the last round took to copy the keys that are not large.
    small: Duration,
    /// How long the last round took to check the streams.
    streams: Duration,
    /// The duration of the whole last round, and the number of bytes that it compared.
    round: Duration,
    round_bytes: usize,
}

impl Pace {
    pub(super) fn is_large(&self, name: &[u8]) -> bool {
        self.large.contains_key(name)
    }

    /// Whether the next round is due, after a rest of `rested` and with `backlog` keys waiting.
    pub(super) fn is_round_due(&self, rested: Duration, backlog: usize) -> bool {
        let rest =
            (REST_FACTOR * self.round).min(Duration::from_secs_f64(self.round_bytes as f64 / BYTES_PER_SECOND_OF_REST));
        rested >= MIN_REST && (rested >= rest || backlog / BACKLOG_PER_SECOND > self.round.as_secs() as usize)
    }

    /// Records how long the copy of a large key took.
    pub(super) fn note_large(&mut self, name: Vec<u8>, effort: TimedWork) {
        self.large.insert(name, effort);
    }

    /// Records the copy of the keys that are not large, and forgets the large keys that have stopped changing.
    pub(super) fn note_small(&mut self, effort: TimedWork) {
        self.small = effort.took;
        self.large.retain(|_, it| effort.ended < it.due() + LARGE_KEY_RETENTION);
    }

    pub(super) fn note_round(&mut self, took: Duration, for_streams: Duration, bytes: usize) {
        (self.round, self.streams, self.round_bytes) = (took, for_streams, bytes);
    }

    /// Estimates the time from the operator's request to the end of the import. It is the sum of three times:
    ///
    /// - A round that has just begun when the request arrives.
    /// - The last round, which may have to copy every large key, and takes at least [`QUIET`].
    /// - A final check of the streams.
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
            (0..).find(|ms| pace.is_round_due(Duration::from_millis(*ms), backlog))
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
        pace.note_large(b"big".to_vec(), TimedWork::since(at(0), at(3)));
        pace.note_small(TimedWork::since(at(20), at(21)));
        pace.note_round(Duration::from_secs(1), Duration::ZERO, 0);
        assert_eq!(pace.pause(), Duration::from_secs(1 + 1 + 3));
        pace.note_small(TimedWork::since(at(80), at(80)));
        pace.note_round(Duration::ZERO, Duration::ZERO, 0);
        assert_eq!(pace.pause(), QUIET);
    }
}
