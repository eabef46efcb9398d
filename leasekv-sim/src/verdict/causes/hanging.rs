//! Diagnoses a run that ended because a replica hangs.

use super::cause::RuleInput;
use super::diagnosis::{Diagnosis, Finding};
use super::kind::CauseKind;

/// The kinds of causes that hold however early a run has ended. The others need the rest of the run as evidence.
const PROVEN_EARLY: [CauseKind; 7] = [
    CauseKind::Hang,
    CauseKind::CrashAtStart,
    CauseKind::Crash,
    CauseKind::MisdirectedAnswer,
    CauseKind::Incorrect,
    CauseKind::EarlyAnswer,
    CauseKind::NotLinearizable,
];

/// Reports the replica that hangs.
pub(super) fn hang(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let hang = input.observed.hang.as_ref()?;
    let evidence = Finding::at(hang.time, Some(hang.replica), None, format!("{} runs for the last time", hang.replica));
    Some(Diagnosis::new(CauseKind::Hang, hang.text.clone()).with_evidence(std::iter::once(evidence), 1))
}

/// Whether `cause` may be no more than an effect of a hang that cut the run short.
pub(super) fn explains(input: &RuleInput<'_>, cause: &Diagnosis) -> bool {
    input.observed.hang.is_some() && !PROVEN_EARLY.contains(&cause.kind)
}
