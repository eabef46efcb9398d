//! Decides whether two runs fail for the same cause.

use std::time::Duration;

use crate::app::jobs::FinishedRun;
use crate::show::failure_kinds::{group_key, normalize, wrong_value_key};
use crate::verdict::report::Report;
use crate::verdict::violation::Violation;

/// A failure that happens at one moment: a crash, a wrong answer or a broken invariant.
#[derive(Debug)]
pub(super) struct Failure {
    /// The cause, without what differs from run to run, such as times, IDs and keys.
    key: String,
    /// The time since the start of the run by which the failure has happened, if it is known.
    pub(super) time: Option<Duration>,
}

impl Failure {
    /// Returns the run's main failure. `None` if the run passed, or failed by a measure of the whole run, such as the
    /// share of unanswered requests. `broken` is the invariant that the run broke, if any.
    pub(super) fn of(report: &Report, broken: Option<&Violation>) -> Option<Failure> {
        if let Some(broken) = broken {
            return Some(Failure { key: broken.promise.to_owned(), time: Some(broken.time) });
        }
        let cause = report.causes.first().filter(|_| !report.passed_without_violation())?;
        let kind = cause.kind;
        let wrong_value = report.observed.wrong_value.as_ref().filter(|wrong| wrong.is_first);
        let first_violation = || {
            let violations = crate::trace::compile::violations(report, None);
            violations.iter().map(|it| Duration::from_nanos(it.time_ns)).min()
        };
        let (key, time) = match (kind, wrong_value) {
            ("crash" | "crash_at_start", _) => {
                // The same exception in another line of a Python program is another bug.
                let place = cause.quote.iter().rfind(|line| line.trim_start().starts_with("File \""));
                let key = format!("{} {}", group_key(cause), place.map_or("", String::as_str));
                (key, cause.time_ns().map(Duration::from_nanos))
            }
            (_, Some(wrong)) => (format!("{kind}: {}", wrong_value_key(wrong)), Some(wrong.time)),
            ("incorrect", None) => (normalize(report.evidence.incorrect.first()?), first_violation()),
            ("not_linearizable" | "early_answer", None) if report.violates_linearizability() => {
                (kind.to_owned(), first_violation())
            }
            _ => return None,
        };
        Some(Failure { key, time })
    }

    /// Returns the failure of `run`, if it has the same cause as this one.
    pub(super) fn repeated_by(&self, run: &FinishedRun) -> Option<Failure> {
        Failure::of(&run.report, run.broken_invariant.as_ref()).filter(|other| other.key == self.key)
    }
}
