//! All results of a finished run.
//!
//! A report is plain data, the same in real and virtual time. The module `show` prints it, and `trace` saves it.

use std::sync::Arc;
use std::time::Duration;

use super::causes::{self, CauseKind, Diagnosis, RuleInput};
use super::draw::Draw;
use super::history_check::Linearizability;
use super::recovery;
use super::scoring::{Verdict, judge_by_other_rules};
use crate::config::Config;
use crate::record::history::HistoryEvent;
use crate::record::host_delays::HostDelays;
use crate::record::observed::Observed;
use crate::record::run_data::{Evidence, RunData};
use crate::record::stats::Counters;
use crate::record::timeline::Timeline;
use leasekv::id::Id;

/// A finished run with its verdict.
#[derive(Clone, Debug)]
pub struct Report {
    pub config: Arc<Config>,
    /// The seed of all random numbers.
    pub seed: u64,
    pub duration: Duration,
    /// `false` if the run was aborted: by Ctrl-C, a broken invariant, a panic or the limit of steps.
    pub complete: bool,
    /// The replica that the simulator believed to be the leader when the run ended, or [`Id::UNKNOWN`].
    pub leader: Id,
    /// Message and request counts, and request latencies.
    pub counters: Counters,
    /// Facts that the verdict needs besides `counters`, such as the number of unanswered requests.
    pub evidence: Evidence,
    /// The reasons why the run ended early. Empty if it did not.
    pub warnings: Vec<String>,
    /// The verdict by the university course's rules.
    pub verdict: Verdict,
    /// The problems found in the run, with the best explanation first. A run that passed can have some too.
    pub(crate) causes: Vec<Diagnosis>,
    /// Diagnostic data, such as redirects and duplicate answers. `causes` is derived from it.
    pub observed: Observed,
    /// The result of the linearizability check. It does not affect `verdict`, which follows only the university
    /// course's rules.
    pub linearizability: Linearizability,
    /// The history that the clients saw, if it was kept.
    pub history: Option<Vec<HistoryEvent>>,
    /// Delays caused by an overloaded host. There are none in virtual time.
    pub host_delays: HostDelays,
    /// Leaders, faults and waiting requests over time.
    pub timeline: Timeline,
}

impl Report {
    /// Evaluates a finished run: computes its verdict, checks linearizability, and diagnoses any failure.
    pub fn of(mut run: RunData) -> Report {
        // The history is not checked if the run was interrupted, or if no request was completed.
        let (linearizability, explanation) = match &run.history {
            Some(history) if run.complete && run.counters.completed > 0 => Linearizability::with_explanation(history),
            _ => (Linearizability::Unchecked, None),
        };
        run.observed.history_violation = explanation;
        let other_rules = judge_by_other_rules(&run.config, &run.counters, &run.evidence);
        let is_otherwise_correct = other_rules.passed() && linearizability.is_linearizable() != Some(false);
        let draw = Draw::of(&run.config, run.seed, &run.counters);
        let mut verdict = other_rules.clone().with_rule_on_gets(&run.config, &run.counters, Some(draw));
        if is_otherwise_correct && verdict.is_excused(&run.counters, draw) {
            verdict.grant_tiers(&run.config);
        }
        let input = RuleInput {
            config: &run.config,
            duration: run.duration,
            counters: &run.counters,
            evidence: &run.evidence,
            observed: &run.observed,
            verdict: if draw.is_unpassable() { &other_rules } else { &verdict },
            linearizability: &linearizability,
        };
        let mut causes = causes::diagnose(&input, run.timeline.incorrect().next().map(|it| it.0));
        if is_otherwise_correct && input.verdict.passed() {
            recovery::review(&input, &run.timeline.faults, &mut causes);
        }
        if is_otherwise_correct && !verdict.passed() && !draw.is_unpassable() {
            causes::blame_late_puts(&input, run.seed, &run.timeline.requests, &mut causes);
        }
        run.observed.exchange = None;
        let mut report = Report {
            verdict,
            causes,
            observed: run.observed,
            config: run.config,
            seed: run.seed,
            duration: run.duration,
            complete: run.complete,
            leader: run.leader,
            counters: run.counters,
            evidence: run.evidence,
            warnings: run.warnings,
            linearizability,
            history: run.history,
            host_delays: run.host_delays,
            timeline: run.timeline,
        };
        if report.earns_credit() {
            report.causes.extend(causes::skipped_fault(&report.observed.skipped_faults));
        }
        report
    }

    /// Describes the faults without which the run has earned its credit, if there are any.
    pub(crate) fn skipped_fault(&self) -> Option<&str> {
        self.causes.iter().find(|it| it.kind == CauseKind::SkippedFault).map(|it| &*it.fact)
    }

    /// Whether the simulation ended the run before its time, for example in a storm or a hang. Such a run is judged,
    /// but its figures cover only a part of the test.
    pub(crate) fn ended_early(&self) -> bool {
        !self.warnings.is_empty()
    }

    pub(crate) fn violates_linearizability(&self) -> bool {
        self.linearizability.is_linearizable() == Some(false)
    }

    /// Whether the run passed and no linearizability violation was found.
    pub(crate) fn passed_without_violation(&self) -> bool {
        self.passed() && !self.violates_linearizability()
    }

    /// Whether the course would fail the run only for its draw, which no replica can pass. Such a run has not passed,
    /// but it is no failure of the replica, and keeps its tiers.
    pub(crate) fn is_excused(&self) -> bool {
        self.complete
            && !self.verdict.passed()
            && self.verdict.is_excused(&self.counters, self.draw())
            && !self.violates_linearizability()
    }

    /// Whether the run passed without a violation of linearizability, or is excused.
    pub(crate) fn earns_credit(&self) -> bool {
        self.passed_without_violation() || self.is_excused()
    }

    pub(crate) fn draw(&self) -> Draw {
        Draw::of(&self.config, self.seed, &self.counters)
    }

    /// The main reason why the run failed. `None` if it did not fail, is excused, or was interrupted.
    pub(crate) fn main_cause(&self) -> Option<&Diagnosis> {
        let failed = self.complete && !self.earns_credit();
        self.causes.first().filter(|_| failed)
    }

    /// Whether the run has a passing verdict and was not interrupted.
    pub fn passed(&self) -> bool {
        self.complete && self.verdict.passed()
    }
}
