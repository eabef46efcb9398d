//! Diagnoses a run that ended because a replica hangs.

use super::cause::{Cause, Evidence, RuleInput};

/// The kinds of causes that hold however early a run has ended. The others need the rest of the run as evidence.
const PROVEN_EARLY: [&str; 7] =
    ["hang", "crash_at_start", "crash", "misdirected_answer", "incorrect", "early_answer", "not_linearizable"];

/// Reports the replica that hangs.
pub(super) fn hang(input: &RuleInput<'_>) -> Option<Cause> {
    let hang = input.observed.hang.as_ref()?;
    let evidence =
        Evidence::at(hang.time, Some(hang.replica), None, format!("{} runs for the last time", hang.replica));
    Some(Cause::new("hang", hang.text.clone()).with_evidence(std::iter::once(evidence), 1))
}

/// Whether `cause` may be no more than an effect of a hang that cut the run short.
pub(super) fn explains(input: &RuleInput<'_>, cause: &Cause) -> bool {
    input.observed.hang.is_some() && !PROVEN_EARLY.contains(&cause.kind)
}
