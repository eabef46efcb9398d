//! Delays caused by an overloaded host during a real-time run. They can explain unusual latencies.

use std::time::Duration;

use leasekv::id::Id;

/// The delays that an overloaded host has caused during a real-time run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostDelays {
    /// How often the simulator's main loop stalled: an iteration started late or took too long.
    pub stalls: u64,
    /// The longest stall of the simulator's main loop.
    pub longest_stall: Duration,
    /// The number of datagrams from replicas that were lost because the simulator's socket buffer was full.
    pub simulator_overflows: u64,
    /// The number of datagrams to replicas that were lost because the replica's socket buffer was full.
    pub replica_overflows: u64,
    /// Processes that had to wait long for a processor, each with its longest wait.
    pub cpu_waits: Vec<(Waiter, Duration)>,
    /// The number of other runs on the machine at the same time. They can increase all latencies.
    pub concurrent_runs: usize,
    /// Whether latencies are only estimates, because the replicas' CPU time was simulated with random values.
    pub is_estimated: bool,
}

/// A process whose scheduling delays are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    Simulator,
    Replica(Id),
}

impl HostDelays {
    pub(crate) fn note_stall(&mut self, duration: Duration) {
        self.stalls += 1;
        self.longest_stall = self.longest_stall.max(duration);
    }

    /// Whether the host kept up with the run: no stalls, no socket overflows and no long waits for a processor.
    pub fn is_empty(&self) -> bool {
        let nothing = HostDelays {
            concurrent_runs: self.concurrent_runs,
            is_estimated: self.is_estimated,
            ..HostDelays::default()
        };
        *self == nothing
    }
}
