//! Delays that the machine caused in a run in real time. They can explain unusual latencies.

use std::time::Duration;

use leasekv::id::Id;

/// Delays that the machine caused. There are none in virtual time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lateness {
    /// The number of times that a round of the simulator's main loop began late or took long.
    pub turns: u64,
    /// The longest stall of the simulator's main loop, from a round that began late or ran long.
    pub by: Duration,
    /// The number of datagrams from replicas that were lost because the simulator's socket buffer was full.
    pub overflowed_here: u64,
    /// The number of datagrams to replicas that were lost because the replica's socket buffer was full.
    pub overflowed_there: u64,
    /// Processes that had to wait long for a processor, each with its longest wait.
    pub waits: Vec<(Waiter, Duration)>,
    /// The number of other runs on the machine at the same time. They can increase all latencies.
    pub others: usize,
    /// Whether the replicas' computing times were drawn at random, so that all latencies are estimates.
    pub is_estimated: bool,
}

/// A process whose scheduling delays are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    /// The simulator.
    Simulator,
    /// A replica.
    Replica(Id),
}

impl Lateness {
    /// Notes that a round of the simulator's main loop began late or took long. `by` is the delay or the duration,
    /// whichever is longer.
    pub fn note_turn(&mut self, by: Duration) {
        self.turns += 1;
        self.by = self.by.max(by);
    }

    /// Whether no delays were found. Other runs on the same machine do not count as a delay.
    pub fn is_none(&self) -> bool {
        let nothing = Lateness {
            others: self.others,
            is_estimated: self.is_estimated,
            ..Lateness::default()
        };
        *self == nothing
    }
}
