//! All data about a finished run, before it is judged.

use std::sync::Arc;
use std::time::Duration;

use super::history::HistoryEvent;
use super::host_delays::HostDelays;
use super::observed::Observed;
use super::stats::Counters;
use super::timeline::Timeline;
use crate::config::Config;
use leasekv::id::Id;

/// A finished run.
#[derive(Clone, Debug)]
pub struct RunData {
    pub config: Arc<Config>,
    /// The seed of all random numbers.
    pub seed: u64,
    pub duration: Duration,
    /// `false` if the run was aborted: by Ctrl-C, a broken invariant, a panic, or too many replica steps in virtual
    /// time. A run that the simulation itself ends early, for example because of too many messages, counts as complete.
    pub complete: bool,
    /// The leader that the simulator knew at the end, or [`Id::UNKNOWN`].
    pub leader: Id,
    /// Counts and latencies.
    pub counters: Counters,
    /// Facts that the verdict needs, such as unanswered requests and dead replicas.
    pub evidence: Evidence,
    /// Details of the replicas' behaviour, such as their redirects, for diagnosing why a run failed.
    pub observed: Observed,
    /// The reasons why the run ended early. Empty if it did not.
    pub warnings: Vec<String>,
    /// The clients' requests and the answers to them. `None` if the run did not record them.
    pub history: Option<Vec<HistoryEvent>>,
    /// The effects of a busy host on the run, such as stalls of the simulator. A run in virtual time has none.
    pub host_delays: HostDelays,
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
    /// The number of unanswered requests that reached a replica just as the simulator killed it.
    pub doomed: u64,
    /// The number of planned requests that were still unsent when the run ended. Always 0 if the run was aborted.
    pub unsent: u64,
    pub any_put_acknowledged: bool,
    /// Whether the simulator knew of a leader at the end. A run without client requests fails if this is `false`.
    pub has_leader: bool,
    /// One description for each replica that died unexpectedly. The simulator also declares a replica dead if it starts
    /// too slowly to receive its first message.
    pub deaths: Vec<String>,
    /// Descriptions of the first few incorrect messages and values that replicas sent.
    pub incorrect: Vec<String>,
    /// Whether a message was rejected for its form. It may have been an answer, so no replica is known to be silent.
    pub has_malformed: bool,
}
