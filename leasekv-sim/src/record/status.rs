//! The present state of a run, for the progress display.

use std::time::Duration;

use leasekv::id::Id;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    /// The config's name.
    pub config: String,
    /// The time since the start of the run.
    pub elapsed: Duration,
    /// The planned duration of the run.
    pub total: Duration,
    /// The number of requests that were answered with `ok`.
    pub completed: u64,
    /// The total number of requests in the run.
    pub requests: u32,
    /// The leader, if the simulator knows one.
    pub leader: Option<Id>,
    /// Whether the network is partitioned or a link is cut.
    pub is_partitioned: bool,
    /// The number of dead replicas.
    pub dead: usize,
}
