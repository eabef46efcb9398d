//! Random network faults. Messages between replicas can be delayed, reordered or duplicated. Messages between clients
//! and replicas can be lost.
//!
//! This module only decides what happens to a message; the caller delivers it. Random numbers are drawn only for the
//! faults that the config enables.

use std::time::Duration;

use rand::RngExt;

use super::random::{Stream, StreamRng, exponential};
use crate::config::{Faults, Latency};

/// A duplicate arrives at most this long after the original message.
const MAX_DUPLICATE_DELAY: Duration = Duration::from_millis(10);

/// Decides at random which messages are delayed, duplicated or lost.
#[derive(Clone, Debug)]
pub(crate) struct MessageFaults {
    faults: Faults,
    latency: StreamRng,
    reorder: StreamRng,
    duplicates: StreamRng,
    client_drops: StreamRng,
}

/// The additional delays that the configured faults cause for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Delays {
    pub delay: Duration,
    /// The delay of the message's duplicate, if the network makes one.
    pub duplicate_delay: Option<Duration>,
}

impl MessageFaults {
    /// Creates one random number generator for each kind of fault, all derived from `seed`.
    pub(crate) fn new(faults: Faults, seed: u64) -> Self {
        MessageFaults {
            faults,
            latency: Stream::Latency.rng(seed),
            reorder: Stream::Reorder.rng(seed),
            duplicates: Stream::Duplicates.rng(seed),
            client_drops: Stream::ClientDrops.rng(seed),
        }
    }

    /// Decides how long a message between replicas is delayed, and whether it is duplicated. Call it once for each
    /// message that is to be delivered.
    pub(crate) fn next_delays(&mut self) -> Delays {
        let mut delay = match self.faults.latency {
            Latency::None => Duration::ZERO,
            Latency::Uniform(min, max) => self.latency.random_range(min..=max),
            Latency::Exponential { mean, max } => exponential(mean, &mut self.latency).min(max),
        };
        if happens(self.faults.reorder, &mut self.reorder) {
            delay += self.reorder.random_range(Duration::ZERO..=self.faults.reorder_by);
        }
        let twice = happens(self.faults.duplicate, &mut self.duplicates);
        let duplicate_delay = twice.then(|| {
            let later = Duration::ZERO..=MAX_DUPLICATE_DELAY;
            delay + self.duplicates.random_range(later)
        });
        Delays { delay, duplicate_delay }
    }

    /// Whether the next message between a client and a replica is lost.
    pub(crate) fn drops_client_message(&mut self) -> bool {
        happens(self.faults.client_drops, &mut self.client_drops)
    }
}

fn happens(probability: f64, rng: &mut StreamRng) -> bool {
    probability > 0.0 && rng.random_bool(probability)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrivals(faults: Faults) -> Vec<Delays> {
        let mut transit = MessageFaults::new(faults, 1);
        (0..10_000).map(|_| transit.next_delays()).collect()
    }

    fn milliseconds(arrivals: &[Delays]) -> Vec<f64> {
        let ms = |arrival: &Delays| arrival.delay.as_secs_f64() * 1e3;
        arrivals.iter().map(ms).collect()
    }

    fn mean(numbers: &[f64]) -> f64 {
        numbers.iter().sum::<f64>() / numbers.len() as f64
    }

    #[test]
    fn without_faults_everything_arrives_once_and_at_once() {
        let at_once = Delays { delay: Duration::ZERO, duplicate_delay: None };
        let arrivals = arrivals(Faults::default());
        assert!(arrivals.into_iter().all(|arrival| arrival == at_once));
        assert!(!MessageFaults::new(Faults::default(), 1).drops_client_message());
    }

    #[test]
    fn latencies_have_their_bounds_and_their_mean() {
        let ms = Duration::from_millis;
        let uniform = milliseconds(&arrivals(Faults { latency: Latency::Uniform(ms(2), ms(6)), ..Faults::default() }));
        assert!(uniform.iter().all(|late| (2.0..=6.0).contains(late)));
        assert!((3.9..4.1).contains(&mean(&uniform)));
        let exponential = milliseconds(&arrivals(Faults {
            latency: Latency::Exponential { mean: ms(2), max: ms(50) },
            ..Faults::default()
        }));
        assert!((1.9..2.1).contains(&mean(&exponential)));
        let beyond = |limit: f64| exponential.iter().filter(|late| **late > limit).count();
        assert!((1250..1450).contains(&beyond(4.0)), "e^-2 of 10,000");
        let capped = milliseconds(&arrivals(Faults {
            latency: Latency::Exponential { mean: ms(2), max: ms(4) },
            ..Faults::default()
        }));
        assert_eq!(capped.iter().copied().fold(0.0, f64::max), 4.0);
    }

    #[test]
    fn some_are_held_back_and_the_others_are_not() {
        let late = milliseconds(&arrivals(Faults {
            reorder: 0.3,
            reorder_by: Duration::from_millis(20),
            ..Faults::default()
        }));
        let held: Vec<f64> = late.into_iter().filter(|late| *late > 0.0).collect();
        assert!((2800..3200).contains(&held.len()));
        assert!(held.iter().all(|late| *late <= 20.0));
        assert!((9.5..10.5).contains(&mean(&held)));
    }

    #[test]
    fn some_arrive_twice_the_copy_never_first() {
        let arrivals = arrivals(Faults {
            latency: Latency::Uniform(Duration::ZERO, Duration::from_millis(5)),
            duplicate: 0.2,
            ..Faults::default()
        });
        let twice: Vec<_> =
            arrivals.iter().filter_map(|arrival| Some((arrival.delay, arrival.duplicate_delay?))).collect();
        assert!((1850..2150).contains(&twice.len()));
        let in_time = |(first, copy): &(Duration, Duration)| first <= copy && *copy <= *first + MAX_DUPLICATE_DELAY;
        assert!(twice.iter().all(in_time));
    }

    #[test]
    fn clients_lose_as_often_as_asked_for() {
        let faults = Faults { client_drops: 0.1, ..Faults::default() };
        let mut transit = MessageFaults::new(faults, 1);
        let lost = (0..10_000).filter(|_| transit.drops_client_message()).count();
        assert!((900..1100).contains(&lost), "{lost}");
    }
}
