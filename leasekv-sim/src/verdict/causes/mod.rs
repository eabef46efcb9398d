//! Explains what is wrong with a run: a list of causes, the most basic one first.
//!
//! Each rule looks for one kind of problem. Root causes are checked before their symptoms: for example, a crash at
//! startup before unanswered requests. A cause that is only likely is marked as a *hint*. A text states only what
//! the course's protocol or the process proves. All that comes from a `Reading` of the replicas' own messages, and all
//! advice, follows as a `Guess`.
//!
//! | file | contents |
//! | --- | --- |
//! | `cause` | the data that rules evaluate; no rules |
//! | `diagnosis`, `kind`, `guess` | the data that they give; no rules |
//! | `text` | that data as text and as JSON; no rules |
//! | `starting` | rules about crashes, hellos and restarts |
//! | `hanging` | the rule about a replica that hangs |
//! | `answers` | rules about invalid and early answers, and repeated redirects |
//! | `wrong_value` | rules about a get's wrong value, and its story |
//! | `standstill` | rules about puts that are no longer acknowledged, and repeated `fail`s |
//! | `silence` | rules about requests that are never answered |
//! | `late_puts` | the rule about first puts that are answered too late |
//! | `skipped_faults` | tells that a run has earned its points without one of the test's faults |
//! | `traffic` | rules about message storms, silent leaders, two leaders, and printed output |
//! | `fields` | what one message between replicas says; no rules |
//! | `reading` | terms, elections and leaders, as the replicas' own messages show them; no rules |
//! | `entries`, `trail` | log entries and commit indices in the messages, and where one put went; no rules |
//! | `elections`, `breaches`, `replication` | the explanations that rules add to what was seen |
//!
//! The result is plain data, so that the terminal, the JSON output and the HTML page show the same.

mod answers;
mod breaches;
mod cause;
mod diagnosis;
mod elections;
mod entries;
mod fields;
mod guess;
mod hanging;
mod kind;
mod late_puts;
mod reading;
mod replication;
mod silence;
mod skipped_faults;
mod standstill;
mod starting;
mod text;
mod traffic;
mod trail;
mod wrong_value;

use std::time::Duration;

use crate::record::time::nanoseconds;
use reading::Reading;

pub(crate) use cause::RuleInput;
pub(super) use cause::milliseconds;
pub(crate) use cause::{join_with_and, plural, seconds};
pub(crate) use diagnosis::{Diagnosis, Excerpt, Finding, Mark, State};
pub(super) use fields::refuses;
pub(crate) use guess::{Claim, Guess};
pub(crate) use kind::CauseKind;
pub(super) use late_puts::blame_late_puts;
pub(super) use skipped_faults::skipped_fault;
pub(crate) use text::Evidence;
pub(super) use traffic::by_count;

/// Diagnoses a run. Returns the definite causes, root cause first, and then the hints (causes that are only likely).
///
/// For a failed run the list is never empty, and its first item is the best explanation. If no rule finds a definite
/// cause of the failure, the list has the hints that may explain it, the verdict's first error, and the other hints.
///
/// `first_incorrect` is the time of the first incorrect message or value.
pub(super) fn diagnose(input: &RuleInput<'_>, first_incorrect: Option<Duration>) -> Vec<Diagnosis> {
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
    let knows_answers = !input.evidence.has_malformed;
    let unanswered = silence::unanswered(input, reading).filter(|_| knows_answers && explained.is_none());
    // Of two causes of the kind `unanswered`, keep the one that names a replica.
    let unexplained = unexplained.filter(|it| it.kind != CauseKind::Unanswered || unanswered.is_none());
    // A replica that is deaf, or redirects to itself, is all there is to say about the requests that wait for it.
    let loud = traffic::excessive_output(input);
    let deaf = silence::deaf(input, reading).filter(|_| knows_answers && loud.as_ref().is_none_or(|it| it.hint));
    // A successor may commit a put that the deaf replica has left open. Then a get sees it too early.
    let wrong = wrong_value::wrong_value(input, reading);
    let (deaf_first, deaf) = match deaf {
        Some(it) if silence::left_open(input, &it, wrong.as_ref()) => (Some(Diagnosis { hint: false, ..it }), None),
        other => (None, other),
    };
    let to_itself = answers::redirects_to_itself(input, reading);
    let is_deaf = deaf_first.is_some() || deaf.as_ref().is_some_and(|it| !it.hint);
    let is_open = !is_deaf && to_itself.is_none();
    let has_no_role = to_itself.is_some();
    let circle = circle.filter(|_| to_itself.is_none());
    // The retries after a leader's `fail`s fill its socket, so that later requests wait or are lost.
    let fails = standstill::repeated_fails(input, reading);
    let refusing_since = fails.as_ref().filter(|_| reading.is_some_and(standstill::has_refusing_leader));
    let refusing_since = refusing_since.and_then(Diagnosis::time_ns);
    let is_crowded_out = |it: &Diagnosis| {
        it.kind == CauseKind::Unanswered && refusing_since.is_some_and(|since| it.time_ns() >= Some(since))
    };
    let [explained, unexplained, unanswered] =
        [explained, unexplained, unanswered].map(|it| it.filter(|it| is_open && !is_crowded_out(it)));
    // Gets that the leader ignores fail the run by themselves, so they come before its `fail`s.
    let gets = reading.filter(|_| refusing_since.is_some() && knows_answers && is_open);
    let gets = gets.and_then(|it| silence::unanswered_gets(input, it));
    let unanswered = unanswered.filter(|_| gets.is_none());
    let names_tell_leaders = reading.is_none_or(Reading::only_leaders_name_themselves);
    let early = answers::early_answer(input, reading);
    let rivals = reading.filter(|_| early.is_some()).and_then(|it| answers::rival_leaders(input, it));
    let two_leaders = traffic::two_leaders(input).filter(|_| names_tell_leaders && rivals.is_none());
    let found = [
        hanging::hang(input),
        starting::crash_at_start(input),
        starting::no_hello(input),
        starting::late_hello(input),
        silence::misdirected(input),
        starting::crash(input),
        starting::no_second_hello(input),
        answers::incorrect(input),
        rivals,
        early,
        deaf_first,
        wrong,
        wrong_value::not_linearizable(input, reading),
        deaf,
        to_itself,
        gets,
        fails,
        traffic::storm(input, reading),
        standstill::no_leader(input, reading),
        explained,
        answers::redirects_to_the_dead(input),
        circle,
        loud,
        unexplained,
        unanswered,
        traffic::traffic_spike(input),
        two_leaders,
        traffic::silent_leader(input).filter(|_| names_tell_leaders && !is_deaf),
        starting::ignores_sigterm(input),
    ];
    let mut found: Vec<Diagnosis> = found.into_iter().flatten().collect();
    let mut mistakes = reading.map_or_else(Vec::new, |reading| other_mistakes(input, reading, has_no_role));
    let claims = |cause: &Diagnosis| cause.guesses.iter().flat_map(|it| it.claims.clone()).collect::<Vec<_>>();
    let told: Vec<Claim> = found.iter().flat_map(claims).collect();
    mistakes.retain(|it| claims(it).first().is_none_or(|claim| !told.contains(claim)));
    let first_hint = found.iter().position(|cause| cause.hint).unwrap_or(found.len());
    found.splice(first_hint..first_hint, mistakes);
    found.retain(|cause| !hanging::explains(input, cause));
    // A replica that did not start properly explains all other problems. So drop the causes that are only guesses,
    // and the advice on elections.
    const STARTUP_FAILURES: [CauseKind; 3] = [CauseKind::CrashAtStart, CauseKind::NoHello, CauseKind::LateHello];
    if found.iter().any(|cause| STARTUP_FAILURES.contains(&cause.kind)) {
        found.retain(|cause| !cause.hint && cause.kind != CauseKind::NoLeader);
    }
    // Definite causes come before those that are only likely.
    found.sort_by_key(|cause| cause.hint);
    put_earliest_first(&mut found, first_incorrect);
    if !input.verdict.passed() && found.iter().all(|cause| cause.hint) {
        // The run failed, but no rule found a definite cause. Fall back to the first error message in the verdict.
        let errors = input.verdict.errors.iter();
        let mut said = errors.filter(|text| !text.ends_with(':')).map(|it| it.trim());
        let said = said.next().unwrap_or("the run was not correct");
        found.push(Diagnosis::new(CauseKind::Rule, said.to_owned()));
        // These hints are known not to explain the failure, so none of them may become its probable cause.
        const UNRELATED: [CauseKind; 4] =
            [CauseKind::ElectionRule, CauseKind::NotReplicated, CauseKind::EarlyAnswer, CauseKind::IgnoresSigterm];
        found.sort_by_key(|cause| UNRELATED.contains(&cause.kind));
    }
    found
}

/// Moves crashes and hangs behind a wrong answer that came before them.
fn put_earliest_first(found: &mut [Diagnosis], first_incorrect: Option<Duration>) {
    let Some(wrong) = found.iter().position(|it| it.kind == CauseKind::Incorrect || it.is_story()) else { return };
    let time = found[wrong].seen_ns().or(first_incorrect.map(nanoseconds));
    found[..=wrong].sort_by_key(|it| {
        matches!(it.kind, CauseKind::Crash | CauseKind::Hang) && time.is_some() && it.time_ns() > time
    });
}

/// Returns a hint for each kind of mistake that the messages suggest, whether or not the run failed because of it.
/// `has_no_role` is whether a winner does not act as the leader, which makes it start further elections.
fn other_mistakes(input: &RuleInput<'_>, reading: &Reading<'_>, has_no_role: bool) -> Vec<Diagnosis> {
    let mut texts: Vec<Guess> = Vec::new();
    let mut rules = Vec::new();
    for breach in breaches::find(input, reading) {
        let rule = match breach.rule {
            breaches::Rule::Unelected { .. } => breaches::Rule::LedEarly,
            other => other,
        };
        if !rules.contains(&rule) {
            rules.push(rule);
            texts.push(breach.guess);
        }
    }
    texts.extend(elections::impatient(reading, Duration::ZERO));
    texts.extend(elections::needless(input, reading, Duration::ZERO).filter(|_| !has_no_role));
    let mut hints: Vec<Diagnosis> = texts
        .into_iter()
        .map(|text| Diagnosis::hint(CauseKind::ElectionRule, String::new()).with_guess(reading.guess(text)))
        .collect();
    let put = reading.requests.iter().find(|it| it.value.is_some() && it.ok.is_some());
    let trail = put.filter(|_| input.config.replicas > 1).map(|put| trail::Trail::new(reading, put, Duration::MAX));
    let unstored = trail.and_then(|it| replication::not_stored(input, &it));
    hints.extend(
        unstored.map(|text| Diagnosis::hint(CauseKind::NotReplicated, String::new()).with_guess(reading.guess(text))),
    );
    hints
}

#[cfg(test)]
mod tests;
