//! The statistics of a run: message counts, request counts and latencies.

use std::collections::BTreeMap;
use std::time::Duration;

/// The largest number of message types that are counted separately.
const MAX_TYPES: usize = 50;
/// Message types with longer names than this are counted under `OTHER_TYPES`.
const MAX_TYPE_CHARACTERS: usize = 40;
/// The label under which a message is counted if its `type` is too long, or too many types are already being counted.
const OTHER_TYPES: &str = "(other)";

/// Counts and latencies of a run so far.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Counters {
    /// The number of messages between replicas, including lost ones. A broadcast counts once for each receiver.
    pub total_msgs: u64,
    /// The number of messages between replicas that the network lost.
    pub lost: u64,
    /// The number of messages between replicas that were blocked by a partition or a cut link.
    pub cut: u64,
    /// The number of messages between replicas, for each value of the `type` field.
    pub messages_by_type: BTreeMap<String, u64>,
    /// The number of requests and answers that were lost between clients and replicas.
    pub client_lost: u64,
    /// A histogram of how many requests the simulator sent per round of its main loop. `3 => 10` means that 10 rounds
    /// sent 3 requests each. Empty rounds are not counted.
    pub bursts: BTreeMap<u32, u64>,
    /// A histogram of how many requests plus scheduled events (such as faults) the simulator issued per round of its
    /// main loop.
    pub bursts_with_events: BTreeMap<u32, u64>,
    /// The number of gets in the random workload, as planned before the run.
    pub generated_get: u64,
    /// The number of puts in the random workload, as planned before the run.
    pub generated_put: u64,
    /// The number of planned gets that were sent as puts, because the client had not yet written a key that it could
    /// read. They count in `generated_get`, not in `generated_put`.
    pub failed_to_generate_get: u64,
    /// The number of duplicate answers: those whose message ID had already been answered with `ok`.
    pub duplicates: u64,
    /// The number of `redirect` answers.
    pub redirects: u64,
    /// The number of `fail` answers to gets.
    pub get_failures: u64,
    /// The number of `fail` answers to puts.
    pub put_failures: u64,
    /// The number of times that a replica sent an invalid message or returned a wrong value.
    pub incorrect: u64,
    /// The number of requests that were answered with `ok`.
    pub completed: u64,
    /// The latency of each attempt, from sending to the first answer. A retry is a new attempt. Listed in the
    /// order in which the answers arrived.
    pub answer_latencies: Vec<Duration>,
    /// The time from each completed request's first attempt to its `ok`, in the order of completion.
    pub request_latencies: Vec<Duration>,
    /// For each killed leader, the time until the next acknowledged put, or until the end of the run if there was none.
    pub outages: Vec<Duration>,
}

impl Counters {
    pub(crate) fn retries(&self) -> u64 {
        self.redirects + self.get_failures + self.put_failures
    }

    /// Records that replicas sent each other `number` messages of type `kind`.
    pub(crate) fn count_messages(&mut self, kind: &str, number: u64) {
        self.total_msgs += number;
        if let Some(count) = self.messages_by_type.get_mut(kind) {
            *count += number;
            return;
        }
        let too_many = self.messages_by_type.len() >= MAX_TYPES;
        let too_long = kind.chars().count() > MAX_TYPE_CHARACTERS;
        let name = if too_many || too_long { OTHER_TYPES } else { kind };
        *self.messages_by_type.entry(name.to_owned()).or_default() += number;
    }

    /// The number of messages between replicas that the network lost or blocked.
    pub fn dropped(&self) -> u64 {
        self.lost + self.cut
    }
}

/// Returns the median. If there are two middle values, returns the higher one, as the course's own simulator does.
pub(crate) fn median(times: &[Duration]) -> Option<Duration> {
    nth_smallest(times, times.len() / 2)
}

/// Returns a nearest-rank percentile of `times`. For example, a `quantile` of 0.99 gives the 99th percentile.
pub(crate) fn percentile(times: &[Duration], quantile: f64) -> Option<Duration> {
    let rank = (quantile * times.len() as f64).ceil() as usize;
    nth_smallest(times, rank.saturating_sub(1))
}

/// Returns the arithmetic mean.
pub(crate) fn mean(times: &[Duration]) -> Option<Duration> {
    let count = u32::try_from(times.len()).ok().filter(|&count| count > 0)?;
    Some(times.iter().sum::<Duration>() / count)
}

fn nth_smallest(times: &[Duration], index: usize) -> Option<Duration> {
    if index >= times.len() {
        return None;
    }
    let mut times = times.to_vec();
    Some(*times.select_nth_unstable(index).1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(numbers: &[u64]) -> Vec<Duration> {
        numbers.iter().copied().map(Duration::from_millis).collect()
    }

    #[test]
    fn the_median_of_an_even_number_is_the_upper_one() {
        let at = |numbers: &[u64]| median(&times(numbers)).map(|time| time.as_millis());
        assert_eq!(at(&[]), None);
        assert_eq!(at(&[5]), Some(5));
        assert_eq!(at(&[4, 1, 3, 2]), Some(3));
        assert_eq!(at(&[3, 1, 2]), Some(2));
    }

    #[test]
    fn percentiles_are_times_that_were_measured() {
        let hundred: Vec<u64> = (1..=100).collect();
        let at = |quantile| percentile(&times(&hundred), quantile).unwrap().as_millis();
        assert_eq!(at(0.5), 50);
        assert_eq!(at(0.99), 99);
        assert_eq!(at(1.0), 100);
        assert_eq!(percentile(&[], 0.5), None);
        assert_eq!(mean(&times(&[1, 2, 6])), Some(Duration::from_millis(3)));
        assert_eq!(mean(&[]), None);
    }

    #[test]
    fn no_flood_of_types_grows_the_table_and_its_sum_stays_the_total() {
        let mut counters = Counters::default();
        for number in 0..200 {
            counters.count_messages(&format!("t{number}"), 2);
        }
        counters.count_messages(&"long".repeat(100), 1);
        assert!(counters.messages_by_type.len() <= MAX_TYPES + 1);
        assert_eq!(counters.total_msgs, 401);
        assert_eq!(counters.messages_by_type.values().sum::<u64>(), 401);
    }
}
