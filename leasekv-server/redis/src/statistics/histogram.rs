//! The distribution of a command's durations, in constant memory.

use std::time::Duration;

use super::Counter;

/// Each doubling of the duration is divided into this many buckets.
const STEPS: usize = 8;
/// Enough for a minute, in nanoseconds. Longer durations are in the last bucket.
const BUCKETS: usize = 34 * STEPS;

#[derive(Debug)]
pub struct Histogram {
    buckets: [Counter; BUCKETS],
    count: Counter,
    total_ns: Counter,
}

impl Default for Histogram {
    fn default() -> Histogram {
        let buckets = std::array::from_fn(|_| Counter::default());
        Histogram { buckets, count: Counter::default(), total_ns: Counter::default() }
    }
}

fn bucket(ns: u64) -> usize {
    let shift = (ns | STEPS as u64).ilog2() - STEPS.ilog2();
    (shift as usize * STEPS + (ns >> shift) as usize).min(BUCKETS - 1)
}

/// The least duration that is beyond a bucket, in nanoseconds.
fn end_ns(bucket: usize) -> u64 {
    let shift = (bucket / STEPS).saturating_sub(1);
    ((bucket - shift * STEPS + 1) as u64) << shift
}

impl Histogram {
    pub(super) fn add(&self, ns: u64, count: u64) {
        self.buckets[bucket(ns)].add(count);
        self.count.add(count);
        self.total_ns.add(ns.saturating_mul(count));
    }

    pub(super) fn clear(&self) {
        self.buckets.iter().chain([&self.count, &self.total_ns]).for_each(|it| it.set(0));
    }

    pub fn count(&self) -> u64 {
        self.count.get()
    }

    pub fn total(&self) -> Duration {
        Duration::from_nanos(self.total_ns.get())
    }

    /// The end of each bucket in nanoseconds, with the number of durations below it.
    fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        self.buckets.iter().enumerate().scan(0, |sum, (bucket, count)| {
            *sum += count.get();
            Some((end_ns(bucket), *sum))
        })
    }

    /// The duration that `percent` of the calls have stayed below. It is too high by up to an eighth.
    pub fn percentile(&self, percent: f64) -> Duration {
        let wanted = self.count() as f64 * percent / 100.0;
        let found = self.cumulative().find(|(_, count)| *count as f64 >= wanted);
        Duration::from_nanos(found.map_or(0, |(end_ns, _)| end_ns))
    }

    /// Bounds in microseconds, each twice the last, with the number of durations below them. Bounds that add nothing
    /// are left out. They are rounded as in Redis: 1, 2, 4, 8, 16, 33, 66 and so on.
    pub fn by_doublings(&self) -> Vec<(u64, u64)> {
        let bounds = self.cumulative().filter(|(ns, count)| *ns >= 1_024 && ns.is_power_of_two() && *count > 0);
        let mut bounds: Vec<_> = bounds.map(|(ns, count)| ((ns + ns / 128) / 1_000, count)).collect();
        bounds.dedup_by_key(|(_, count)| *count);
        bounds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_ends_within_an_eighth_of_its_durations() {
        for ns in (0..5_000).chain((12..36).flat_map(|bits| [(1 << bits) - 1, 1 << bits])) {
            assert!((ns + 1..=ns + ns / 8 + 1).contains(&end_ns(bucket(ns))), "{ns}");
        }
        assert!(end_ns(bucket(u64::MAX)).is_power_of_two());
    }

    #[test]
    fn percentiles_and_doublings_follow_the_durations() {
        let histogram = Histogram::default();
        histogram.add(1_000, 99);
        histogram.add(60_000, 1);
        assert_eq!([50.0, 99.0, 99.9].map(|it| histogram.percentile(it).as_nanos()), [1_024, 1_024, 61_440]);
        assert_eq!(histogram.by_doublings(), [(1, 99), (66, 100)]);
    }
}
