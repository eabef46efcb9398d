//! The results that are kept when a config is run many times.

use std::time::Duration;

use super::causes::{CauseKind, Diagnosis};
use super::report::Report;
use super::scoring::{Tier, lost_tiers};
use super::stored::is_seen_by_clients;
use super::violation::{Violation, violation};
use crate::config::{Config, Metric};
use crate::record::history::HistoryEvent;
use crate::record::stats::percentile;

/// The results of one run.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    /// The seed, with which the run can be repeated.
    pub seed: u64,
    /// The metrics' values, in the order of [`Metric::ALL`].
    pub values: [Option<f64>; 4],
    /// The grade for each metric (bonus, full, partial or no credit), in the order of [`Metric::ALL`].
    pub tiers: [Tier; 4],
    /// The best grades that any implementation could have earned given this run's faults, in the order of
    /// [`Metric::ALL`].
    pub reachable: [Tier; 4],
    /// Whether the run passed under the university course's rules and broke no consensus invariant.
    pub passed: bool,
    /// Whether the run ended before its time, so that its figures cover only a part of the test.
    pub incomplete: bool,
    /// The main problem found in the run, or empty if there was none. For a failed run, this says why it failed.
    pub main_cause: String,
    /// Whether the course's rules fail the run only for its draw, which no replica can pass.
    pub has_excuse: bool,
    /// The description of how the cluster never recovered, if it did not.
    pub no_recovery: Option<String>,
    /// The first broken invariant, wrong answer or non-linearizable history in the run, if any.
    pub violation: Option<String>,
    /// The description of the puts that were acknowledged before a quorum can have had them, if there were any.
    pub early_answer: Option<String>,
    /// The description of the faults without which the run has earned its credit, if there are any.
    pub skipped_fault: Option<String>,
    /// The number of client messages that got no answer because the receiver was killed before it had time to respond.
    pub doomed: u64,
    /// The median, the 99th percentile and the maximum of the time from a request's first attempt to its `ok`.
    pub request_latency: Option<[Duration; 3]>,
    /// For each killed leader, the time until the next acknowledged put, or until the end of the run if there was none.
    pub outages: Vec<Duration>,
    /// The run's results as one line of JSON. `None` unless the simulator needs them for its output.
    pub json: Option<String>,
    /// The clients' requests and answers. `None` unless the user asked for a history file.
    pub history: Option<Vec<HistoryEvent>>,
}

/// How a series of runs was executed. The latencies of two series are comparable only if these settings match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunMode {
    pub is_virtual: bool,
    /// The number of runs executed in parallel. Parallel runs compete for the machine, which can affect latencies.
    pub jobs: usize,
}

/// Many runs of one config.
#[derive(Clone, Debug)]
pub(crate) struct Sweep {
    /// The config's name.
    pub config: String,
    /// The metrics' thresholds for bonus, full and partial credit, in the order of [`Metric::ALL`].
    pub benchmarks: [[f64; 3]; 4],
    /// The shell command for repeating one of the runs. A seed option must still be appended.
    pub command: String,
    pub run_mode: RunMode,
    pub samples: Vec<Sample>,
}

impl Sample {
    /// Extracts a run's results from its report. `broken` is the consensus invariant that the run violated, if any.
    pub(crate) fn of(report: &Report, broken: Option<&Violation>) -> Sample {
        let counters = &report.counters;
        let latency = |share| percentile(&counters.request_latencies, share);
        let text_of = |kind| report.causes.iter().find(|it| it.kind == kind).map(Diagnosis::text);
        Sample {
            seed: report.seed,
            values: report.verdict.values,
            tiers: report.verdict.tiers,
            reachable: report.verdict.reachable,
            passed: report.passed() && broken.is_none(),
            incomplete: report.ended_early() || !report.complete,
            main_cause: report.causes.first().map(Diagnosis::text).unwrap_or_default(),
            has_excuse: report.is_excused() && broken.is_none(),
            no_recovery: text_of(CauseKind::NoRecovery),
            violation: violation(report, broken),
            early_answer: text_of(CauseKind::EarlyAnswer),
            skipped_fault: text_of(CauseKind::SkippedFault),
            doomed: report.evidence.doomed,
            request_latency: latency(0.5)
                .zip(latency(0.99))
                .zip(latency(1.0))
                .map(|((median, p99), longest)| [median, p99, longest]),
            outages: counters.outages.clone(),
            json: None,
            history: None,
        }
    }

    /// The result of a run in which a replica panicked. `message` is the panic message.
    pub(crate) fn of_panic(seed: u64, message: String) -> Sample {
        Sample {
            seed,
            values: [None; 4],
            tiers: [Tier::None; 4],
            reachable: [Tier::Bonus; 4],
            passed: false,
            incomplete: true,
            main_cause: String::new(),
            has_excuse: false,
            no_recovery: None,
            violation: Some(format!("a core stopped: {}", message.replace('\n', " "))),
            early_answer: None,
            skipped_fault: None,
            doomed: 0,
            request_latency: None,
            outages: Vec::new(),
            json: None,
            history: None,
        }
    }

    /// Whether the run has failed only because no replica can pass with its seed. It is shown as `EXCUSED`.
    pub(crate) fn is_excused(&self) -> bool {
        !self.passed && self.violation.is_none() && self.has_excuse
    }

    /// Returns what a failed run's `Why:` line says: a broken invariant, or else the main cause. For what the clients
    /// saw, the violation's own text has only the raw values.
    pub(crate) fn why(&self) -> &str {
        let violation = self.violation.as_deref();
        violation.filter(|text| !is_seen_by_clients(text) || self.main_cause.is_empty()).unwrap_or(&self.main_cause)
    }

    /// Whether the run has not passed, and is not excused.
    pub(crate) fn has_failed(&self) -> bool {
        !self.passed && !self.is_excused()
    }
}

impl Sweep {
    /// Starts an empty series of runs for `config`.
    pub(crate) fn new(config: &Config, command: String, run_mode: RunMode) -> Sweep {
        Sweep { config: config.name.clone(), benchmarks: config.benchmarks, command, run_mode, samples: Vec::new() }
    }

    /// The number of runs that did not pass, without those whose only error is a draw that no replica can pass.
    pub(crate) fn failed(&self) -> usize {
        self.samples.iter().filter(|sample| sample.has_failed()).count()
    }

    /// The number of runs whose only error is a draw that no replica can pass.
    pub(crate) fn excused(&self) -> usize {
        self.samples.iter().filter(|sample| sample.is_excused()).count()
    }

    /// The number of runs that ended before their time.
    pub(crate) fn incomplete(&self) -> usize {
        self.samples.iter().filter(|sample| sample.incomplete).count()
    }

    /// The seeds of the runs that have earned their credit without one of the faults, each with its description.
    pub(crate) fn skipped_faults(&self) -> impl Iterator<Item = (u64, &str)> {
        self.samples.iter().filter_map(|sample| Some((sample.seed, sample.skipped_fault.as_deref()?)))
    }

    /// The values of a metric, in ascending order. Runs without a value are left out.
    pub(crate) fn sorted(&self, metric: usize) -> Vec<f64> {
        debug_assert!(metric < Metric::ALL.len());
        let mut values: Vec<f64> = self.samples.iter().filter_map(|sample| sample.values[metric]).collect();
        values.sort_unstable_by(f64::total_cmp);
        values
    }

    /// Counts the runs by their grade for `metric`: bonus, full, partial and no credit, in that order.
    pub(crate) fn tiers(&self, metric: usize) -> [usize; 4] {
        let mut counts = [0; 4];
        for sample in &self.samples {
            counts[usize::from(sample.tiers[metric].number())] += 1;
        }
        counts
    }

    /// Returns by how many grade levels the runs missed the best possible grade for `metric`, on average. The levels
    /// are bonus, full, partial and no credit.
    pub(crate) fn lost_tiers(&self, metric: usize) -> f64 {
        let lost = |sample: &Sample| lost_tiers(sample.tiers[metric], sample.reachable[metric]);
        let sum: u64 = self.samples.iter().map(|sample| u64::from(lost(sample))).sum();
        sum as f64 / self.samples.len().max(1) as f64
    }

    /// The seeds of the runs with a violation, each with its description.
    pub(crate) fn violations(&self) -> impl Iterator<Item = (u64, &str)> {
        self.samples.iter().filter_map(|sample| Some((sample.seed, sample.violation.as_deref()?)))
    }
}
