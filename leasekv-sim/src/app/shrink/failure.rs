//! Decides whether two runs fail for the same cause.

use std::time::Duration;

use crate::app::jobs::FinishedRun;
use crate::show::failure_kinds::{group_key, normalize, wrong_value_key};
use crate::verdict::causes::CauseKind;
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
        let cause = report.causes.first().filter(|_| !report.earns_credit())?;
        let kind = cause.kind.name();
        let wrong_value = report.observed.wrong_value.as_ref().filter(|wrong| wrong.is_first);
        let first_violation = || {
            let violations = crate::trace::compile::violations(report, None);
            violations.iter().map(|it| Duration::from_nanos(it.time_ns)).min()
        };
        let (key, time) = match (cause.kind, wrong_value) {
            (CauseKind::Crash | CauseKind::CrashAtStart, _) => {
                let key = format!("{} {}", group_key(cause), place(&cause.quote).unwrap_or_default());
                (key, cause.time_ns().map(Duration::from_nanos))
            }
            (_, Some(wrong)) => (format!("{kind}: {}", wrong_value_key(wrong)), Some(wrong.time)),
            (CauseKind::Incorrect, None) => (normalize(report.evidence.incorrect.first()?), first_violation()),
            (CauseKind::NotLinearizable | CauseKind::EarlyAnswer | CauseKind::TwoLeaders, None)
                if report.violates_linearizability() =>
            {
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

/// Returns the innermost frame of a Python traceback that lies in the program's own directory. The same exception in
/// another line is another bug. Other frames belong to libraries, or to a temporary directory that differs in each run.
fn place(stderr: &[String]) -> Option<&str> {
    let mut frames = stderr.iter().filter_map(|line| line.trim_start().strip_prefix("File \""));
    let (outermost, _) = frames.clone().next()?.split_once('"')?;
    let directory = outermost.rsplit_once('/').map_or("", |(directory, _)| directory);
    frames.rfind(|frame| frame.strip_prefix(directory).is_some_and(|rest| rest.matches('/').count() <= 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_of_a_crash_is_the_programs_own_innermost_line() {
        let traceback = [
            "Traceback (most recent call last):",
            r#"  File "/home/a/3700kvstore", line 90, in <module>"#,
            r#"  File "/home/a/raft.py", line 14, in send"#,
            r#"  File "/home/a/.venv/json/encoder.py", line 180, in default"#,
            "TypeError: not serializable",
        ];
        assert_eq!(place(&traceback.map(str::to_owned)), Some(r#"/home/a/raft.py", line 14, in send"#));
    }
}
