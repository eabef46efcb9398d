//! Violations: broken consensus invariants, incorrect messages or answers, and histories that are not linearizable. A
//! violation always fails a run, even if the run meets all the limits in its config.

use std::fmt;
use std::time::Duration;

use super::history_check::Linearizability;
use super::report::Report;

/// A consensus invariant that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the broken invariant. Invariants from the Raft paper keep the paper's names.
    pub promise: &'static str,
    /// The time of the violation, measured from the start of the run.
    pub time: Duration,
    /// A description of the violation, including the replicas and log positions involved.
    pub description: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.time.as_secs_f64();
        write!(f, "{} at {seconds:.6} s: {}", self.promise, self.description)
    }
}

/// Describes what a run violated, if anything. Reports the first of these that applies: a broken consensus invariant
/// (`broken`), an incorrect message or answer, a history that is not linearizable.
pub(crate) fn violation(report: &Report, broken: Option<&Violation>) -> Option<String> {
    if let Some(broken) = broken {
        return Some(broken.to_string());
    }
    let incorrect = report.evidence.incorrect.first();
    incorrect.map(|text| format!("incorrect: {text}")).or_else(|| match &report.linearizability {
        Linearizability::Violated(how) => Some(format!("not linearizable:\n{how}")),
        _ => None,
    })
}
