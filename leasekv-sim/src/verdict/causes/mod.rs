//! Explains what is wrong with a run: a list of causes, the most basic one first.
//!
//! Each rule looks for one kind of problem. Root causes are checked before their symptoms: for example, a crash at
//! startup before unanswered requests. A cause that is only likely is marked as a *hint*.
//!
//! | file | contents |
//! | --- | --- |
//! | `cause` | causes, and the data that rules evaluate; no rules |
//! | `starting` | rules about crashes, hellos and restarts |
//! | `hanging` | the rule about a replica that hangs |
//! | `answers` | rules about wrong and early answers, and repeated redirects |
//! | `silence` | rules about requests that are never answered |
//! | `traffic` | rules about message storms, silent leaders, two leaders, and printed output |
//!
//! The result is plain data, so that the terminal, the JSON output and the HTML page show the same.

mod answers;
mod cause;
mod hanging;
mod silence;
mod starting;
mod traffic;

pub(crate) use cause::plural;
pub use cause::{Cause, Evidence, RuleInput};
pub(super) use cause::{join_with_and, milliseconds, seconds};
pub(super) use traffic::by_count;

/// Diagnoses a run. Returns the definite causes, root cause first, and then the hints (causes that are only likely).
///
/// For a failed run the list is never empty, and its first item is the best explanation. If no rule finds a definite
/// cause of the failure, the list has the hints, if any, followed by the verdict's first error.
pub fn causes(input: &RuleInput<'_>) -> Vec<Cause> {
    type Rule = fn(&RuleInput<'_>) -> Option<Cause>;
    const RULES: [Rule; 22] = [
        starting::crash_at_start,
        starting::no_hello,
        starting::late_hello,
        silence::misdirected,
        starting::crash,
        starting::no_second_hello,
        answers::incorrect,
        answers::early_answer,
        answers::wrong_value,
        answers::not_linearizable,
        traffic::storm,
        silence::no_successor,
        answers::redirects_to_the_dead,
        answers::redirect_loop,
        silence::no_recovery,
        traffic::excessive_output,
        silence::no_answers,
        silence::unanswered,
        traffic::traffic_spike,
        traffic::two_leaders,
        traffic::silent_leader,
        starting::ignores_sigterm,
    ];
    let mut found: Vec<Cause> = RULES.iter().filter_map(|rule| rule(input)).collect();
    found.splice(0..0, hanging::hang(input));
    found.retain(|cause| !hanging::explains(input, cause));
    // A replica that did not start properly explains all other problems. So drop the causes that are only guesses.
    const STARTUP_FAILURES: [&str; 3] = ["crash_at_start", "no_hello", "late_hello"];
    if found.iter().any(|cause| STARTUP_FAILURES.contains(&cause.kind)) {
        found.retain(|cause| !cause.hint);
    }
    // Definite causes come before those that are only likely.
    found.sort_by_key(|cause| cause.hint);
    if !input.verdict.passed() && found.iter().all(|cause| cause.hint) {
        // The run failed, but no rule found a definite cause. Fall back to the first error message in the verdict.
        let errors = input.verdict.errors.iter();
        let mut said = errors.filter(|text| !text.ends_with(':')).map(|it| it.trim());
        let said = said.next().unwrap_or("the run was not correct");
        found.push(Cause::new("rule", said.to_owned()));
    }
    found
}

#[cfg(test)]
mod tests;
