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
    /// `false` if the run was interrupted from outside. A run that stops early by itself counts as complete.
    pub complete: bool,
    /// The leader that the simulator knew at the end, or [`Id::UNKNOWN`].
    pub leader: Id,
    /// Counts and latencies.
    pub counters: Counters,
    /// Facts that the verdict needs, such as unanswered requests and dead replicas.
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

/// Facts that a run's verdict needs besides the counters, such as unanswered requests and dead replicas.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Evidence {
    /// The number of gets whose last attempt was never answered.
    pub unanswered_get: u64,
    /// The number of puts whose last attempt was never answered.
    pub unanswered_put: u64,
    /// The number of requests that could not be answered because the simulator killed the replica right after
    /// delivering them (in the same loop iteration).
    pub doomed: u64,
    /// The number of planned requests that were never sent because the run ended early. They are not counted if the
    /// user interrupted the run.
    pub not_made: u64,
    /// Whether any put was answered with `ok`.
    pub stored: bool,
    /// Whether the simulator knew of a leader at the end of the run. Used only to judge runs without client requests.
    pub somebody_leads: bool,
    /// One description for each replica that died unexpectedly. This includes replicas that had not finished starting
    /// when the first message was sent to them.
    pub deaths: Vec<String>,
    /// Descriptions of the first few incorrect messages and values that replicas sent.
    pub incorrect: Vec<String>,
}
