//! The metrics by which runs are judged.
//!
//! This module contains only their names. It must not depend on how they are counted or judged.

/// A metric by which runs are judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    /// The number of messages between replicas.
    TotalMsgs,
    /// The number of `fail` answers, plus the number of attempts (requests and their retries) without any answer.
    Failures,
    /// The number of duplicate answers.
    Duplicates,
    /// The median latency of all answers, in seconds.
    MedianLatency,
}

impl Metric {
    /// All metrics. All lists and arrays of metrics have this order.
    pub(crate) const ALL: [Metric; 4] =
        [Metric::TotalMsgs, Metric::Failures, Metric::Duplicates, Metric::MedianLatency];

    /// The metric's name in config files and results.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Metric::TotalMsgs => "total_msgs",
            Metric::Failures => "failures",
            Metric::Duplicates => "duplicates",
            Metric::MedianLatency => "median_latency",
        }
    }
}
