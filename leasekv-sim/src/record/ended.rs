//! All data about a finished run, before it is judged.

use std::sync::Arc;
use std::time::Duration;

use super::history::HistoryEvent;
use super::lateness::Lateness;
use super::observed::Observed;
use super::stats::Counters;
use super::timeline::Timeline;
use crate::config::Config;
use leasekv::id::Id;

/// A finished run.
#[derive(Clone, Debug)]
pub struct Ended {
    /// The run's config.
    pub config: Arc<Config>,
    /// The seed of all random numbers.
    pub seed: u64,
    /// The run's duration.
    pub lasted: Duration,
    /// Whether the simulation itself ended the run, on schedule or early. `false` if the run was stopped from outside.
    pub complete: bool,
    /// The leader that the simulator knew at the end, or [`Id::UNKNOWN`].
    pub leader: Id,
    /// Counts and latencies.
    pub counters: Counters,
    /// The findings on which the verdict depends, in addition to the counters.
    pub evidence: Evidence,
    /// Observations that help to explain the result.
    pub observed: Observed,
    /// The reasons why the run ended early. Empty if it did not.
    pub warnings: Vec<String>,
    /// The history that the clients saw, if it was kept.
    pub history: Option<Vec<HistoryEvent>>,
    /// The delays caused by the host that ran the simulator. A run in virtual time has none.
    pub lateness: Lateness,
    /// Leaders, faults and waiting requests over time.
    pub timeline: Timeline,
}

/// Facts about a run, such as unanswered requests and dead replicas. The verdict is based on these and on the counters.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Evidence {
    /// The number of gets that were not completed because the client's last attempt was never answered.
    pub unanswered_get: u64,
    /// The number of puts that were not completed because the client's last attempt was never answered.
    pub unanswered_put: u64,
    /// The number of requests that could not be answered, because the simulator killed the replica right after
    /// delivering them (in the same iteration of its main loop).
    pub doomed: u64,
    /// The number of planned requests that were never sent because the run ended early. An interruption does not count.
    pub not_made: u64,
    /// Whether any put was answered with `ok`.
    pub stored: bool,
    /// Whether the simulator knew a leader at the end of the run. The verdict depends on this only if the run had no
    /// requests.
    pub somebody_leads: bool,
    /// A description of each unplanned death. A replica also counts as dead if it was sent a message before its
    /// `hello`.
    pub deaths: Vec<String>,
    /// Descriptions of the first few incorrect messages and values that replicas sent.
    pub incorrect: Vec<String>,
}
