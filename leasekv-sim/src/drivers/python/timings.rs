//! Random execution times for Python replicas that run in virtual time. The run's seed determines them.
//!
//! With fixed times, the replicas would run in lockstep, which would hide race conditions.

use std::time::Duration;

use rand::RngExt;

use crate::world::random::{Stream, StreamRng, exponential};

/// The shortest and the longest value of a random duration.
type Span = [Duration; 2];

const fn span(shortest_us: u64, longest_us: u64) -> Span {
    [Duration::from_micros(shortest_us), Duration::from_micros(longest_us)]
}

const WAKE_UP_IDLE: Span = span(100, 400);
const WAKE_UP_OVERLOADED: Span = span(200, 8_000);

/// The load on the simulated machine, which determines how fast replicas run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MachineLoad {
    /// An ordinary computer that has nothing else to do.
    Idle,
    /// A busy machine, on which processes are slow and sometimes stall.
    Overloaded,
}

/// A generator of random execution times for simulated Python replicas.
#[derive(Debug)]
pub(super) struct Timings {
    machine: MachineLoad,
    rng: StreamRng,
}

impl Timings {
    pub(super) fn new(machine: MachineLoad, seed: u64) -> Timings {
        Timings { machine, rng: Stream::Clocks.rng(seed) }
    }

    /// Draws a random startup time for the Python interpreter.
    pub(super) fn startup_time(&mut self) -> Duration {
        // The times for an idle machine were measured with Python 3.11.
        self.draw(span(25_000, 60_000), span(150_000, 1_500_000))
    }

    /// The time that a replica takes to process one datagram.
    pub(super) fn processing_time(&mut self) -> Duration {
        self.draw(span(40, 160), span(200, 4_000))
    }

    /// The wake-up latency after a sleep or a receive timeout. It is random, so that replicas with equal timeouts do
    /// not stay in lockstep.
    pub(super) fn wake_up_delay(&mut self) -> Duration {
        self.draw(WAKE_UP_IDLE, WAKE_UP_OVERLOADED)
    }

    pub(super) fn mean_wake_up_delay(&self) -> Duration {
        let [shortest, longest] = self.choose(WAKE_UP_IDLE, WAKE_UP_OVERLOADED);
        (shortest + longest) / 2
    }

    /// Draws the next stall, a period in which the process gets no CPU, as (time until it begins, its duration).
    /// `None` on an idle machine, where processes never stall.
    pub(super) fn next_stall(&mut self) -> Option<(Duration, Duration)> {
        match self.machine {
            MachineLoad::Idle => None,
            MachineLoad::Overloaded => {
                let next = exponential(Duration::from_secs(1), &mut self.rng);
                let lasts = exponential(Duration::from_millis(40), &mut self.rng);
                Some((next, lasts.min(Duration::from_millis(400))))
            }
        }
    }

    fn draw(&mut self, idle: Span, overloaded: Span) -> Duration {
        let [shortest, longest] = self.choose(idle, overloaded);
        self.rng.random_range(shortest..=longest)
    }

    fn choose(&self, idle: Span, overloaded: Span) -> Span {
        match self.machine {
            MachineLoad::Idle => idle,
            MachineLoad::Overloaded => overloaded,
        }
    }
}
