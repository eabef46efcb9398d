//! Explains what is wrong with a run: a list of causes, the most basic one first.
//!
//! Each rule looks for one kind of problem. Root causes are checked before their symptoms: for example, a crash at
//! startup before unanswered requests. A cause that is only likely is marked as a *hint*. A text says first what
//! was seen, and gives advice only where the evidence tells causes apart.
//!
//! | file | contents |
//! | --- | --- |
//! | `cause` | causes, and the data that rules evaluate; no rules |
//! | `starting` | rules about crashes, hellos and restarts |
//! | `hanging` | the rule about a replica that hangs |
//! | `answers` | rules about invalid and early answers, and repeated redirects |
//! | `wrong_value` | rules about a get's wrong value, and its story |
//! | `standstill` | rules about puts that are no longer acknowledged, and repeated `fail`s |
//! | `silence` | rules about requests that are never answered |
//! | `late_puts` | the rule about first puts that are answered too late |
//! | `traffic` | rules about message storms, silent leaders, two leaders, and printed output |
//! | `fields` | what one message between replicas says; no rules |
//! | `reading` | terms, elections and leaders, as the replicas' own messages show them; no rules |
//! | `elections`, `replication` | the explanations that rules add to what was seen |
//!
//! The result is plain data, so that the terminal, the JSON output and the HTML page show the same.

mod answers;
mod cause;
mod elections;
mod fields;
mod hanging;
mod late_puts;
mod reading;
mod replication;
mod silence;
mod standstill;
mod starting;
mod traffic;
mod wrong_value;

use reading::Reading;

pub(crate) use cause::plural;
pub use cause::{Cause, Evidence, RuleInput};
pub(super) use cause::{join_with_and, milliseconds, seconds};
pub(super) use late_puts::blame_late_puts;
pub(super) use traffic::by_count;

/// Diagnoses a run. Returns the definite causes, root cause first, and then the hints (causes that are only likely).
///
/// For a failed run the list is never empty, and its first item is the best explanation. If no rule finds a definite
/// cause of the failure, the list has the hints, if any, followed by the verdict's first error.
pub fn causes(input: &RuleInput<'_>) -> Vec<Cause> {
    // Only a failure or a standstill is worth the time to read the messages.
    let is_amiss = input.failed() || standstill::standstill(input, None).is_some();
    let exchange = input.observed.exchange.as_ref().filter(|_| is_amiss);
    let reading = exchange.map(|exchange| Reading::new(exchange, input.config.replicas));
    let reading = reading.as_ref();
    // An explained standstill is the cause of the redirects that come with it, unless they never let anything begin.
    let circle = answers::redirect_loop(input);
    let mut hops = input.observed.most_redirected.iter().flat_map(|it| &it.hops);
    let only_redirects = circle.is_some() && input.counters.total_msgs == 0 && hops.all(|(_, to)| !to.is_unknown());
    let (explained, unexplained) = match standstill::standstill(input, reading) {
        Some(it) if it.is_explained && !only_redirects => (Some(it.cause), None),
        other => (None, other.map(|it| it.cause)),
    };
    let unanswered = silence::unanswered(input, reading).filter(|_| explained.is_none());
    // Of two causes of the kind `unanswered`, keep the one that names a replica.
    let unexplained = unexplained.filter(|it| it.kind != "unanswered" || unanswered.is_none());
    let found = [
        hanging::hang(input),
        starting::crash_at_start(input),
        starting::no_hello(input),
        starting::late_hello(input),
        silence::misdirected(input),
        starting::crash(input),
        starting::no_second_hello(input),
        answers::incorrect(input),
        answers::early_answer(input),
        wrong_value::wrong_value(input, reading),
        wrong_value::not_linearizable(input, reading),
        standstill::repeated_fails(input),
        traffic::storm(input, reading),
        standstill::no_leader(input, reading),
        explained,
        answers::redirects_to_the_dead(input),
        circle,
        traffic::excessive_output(input),
        unexplained,
        unanswered,
        traffic::traffic_spike(input),
        traffic::two_leaders(input),
        traffic::silent_leader(input),
        starting::ignores_sigterm(input),
    ];
    let mut found: Vec<Cause> = found.into_iter().flatten().collect();
    if let Some(broken) = reading
        .and_then(|it| elections::broken_rule(input, it, input.duration).or_else(|| elections::needless(input, it)))
        && !found.iter().any(|cause| cause.text.contains(&broken))
    {
        // The messages prove the mistake, but not that the run failed because of it.
        let first_hint = found.iter().position(|cause| cause.hint).unwrap_or(found.len());
        found.insert(first_hint, Cause::hint("election_rule", broken));
    }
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
