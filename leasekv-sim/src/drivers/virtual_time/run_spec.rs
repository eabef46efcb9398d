//! The settings of a run in virtual time.

use std::sync::Arc;
use std::time::Duration;

use crate::config::Config;
use leasekv::disk::Settings;
use leasekv::replica::Options;

#[derive(Clone, Debug)]
pub struct RunSpec {
    pub config: Arc<Config>,
    pub seed: u64,
    pub options: Options,
    /// The replicas' storage settings, used only in runs with disks. `None` means the defaults, but with a random log
    /// segment size for each replica.
    pub directories: Option<Settings>,
    /// Whether to keep a transcript: a text with one line for each event of the run.
    pub keep_transcript: bool,
    /// Whether to keep the clients' history in the report.
    pub keep_history: bool,
    /// Whether to check after each step that the replicas keep their invariants. Disable this
    /// only to measure the cost of the checks.
    pub check_steps: bool,
    /// Whether to record all messages and state changes, for the trace file and the HTML report.
    pub keep_recording: bool,
}

impl RunSpec {
    /// Creates the default settings for a run: invariants are checked, and the clients' history is kept.
    pub fn new(config: Arc<Config>, seed: u64) -> RunSpec {
        RunSpec {
            config,
            seed,
            options: Options::default(),
            directories: None,
            keep_transcript: false,
            keep_history: true,
            check_steps: true,
            keep_recording: false,
        }
    }
}

/// Returns the replicas' timing options as JSON, for traces. Times are in milliseconds.
pub(crate) fn constants(options: &Options) -> serde_json::Value {
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let timing = &options.consensus.timing;
    serde_json::json!({
        "lease_ms": ms(timing.lease),
        "max_clock_drift_ppm": timing.max_clock_drift_ppm,
        "heartbeat_interval_ms": ms(timing.heartbeat_interval),
        "election_timeout_ms": [ms(timing.election_timeout), ms(timing.longest_election_timeout())],
    })
}
