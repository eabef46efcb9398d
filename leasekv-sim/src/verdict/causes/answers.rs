//! Rules that diagnose a failed run from the answers that clients got. They find invalid messages, premature
//! acknowledgements and repeated redirects.

use std::time::Duration;

use super::breaches::STEP_DOWN_TIME;
use super::cause::{RuleInput, join_with_and, list, plural, seconds};
use super::diagnosis::{Diagnosis, Finding};
use super::guess::Guess;
use super::kind::CauseKind;
use super::reading::{REPLY_TIME, Reading, Reign, Role, in_term, senders};
use super::trail::Trail;
use super::wrong_value;
use crate::record::observed::{ANSWERED_BEFORE, DEATH_GRACE_PERIOD, Origin, WITHOUT_VALUE, WrongValue};
use leasekv::id::Id;

/// The report of a failed run mentions redirects to dead replicas if there were at least this many.
const DEAD_REDIRECTS_IF_FAILED: u64 = 10;
/// The report of a successful run mentions redirects to dead replicas if there were at least this many.
const DEAD_REDIRECTS_IF_PASSED: u64 = 1_000;
/// In a failed run, a request that was redirected this many times is reported as a redirect loop. A normal election
/// causes only a few redirects.
const LOOP_REDIRECTS_IF_FAILED: u64 = 20;
/// In a successful run, a request that was redirected this many times is reported as a redirect loop. The threshold is
/// high, because a partition alone causes a few dozen redirects.
const LOOP_REDIRECTS_IF_PASSED: u64 = 100;
/// A put that a majority has had for this long could have been committed and applied.
const COMMIT_TIME: Duration = Duration::from_millis(300);

/// Parts of the clients' complaints about an answer, and the rule behind each.
const ADVICE: [(&str, &str); 2] = [
    (ANSWERED_BEFORE, "each MID gets one answer, so nothing may follow after a `fail` or `redirect`"),
    (WITHOUT_VALUE, "the key `value` is missing or is no string; for an unknown key it must be \"\""),
];

/// Reports puts that were acknowledged to the client before a quorum could have confirmed them. This is always a bug,
/// but the report lists it only as a hint unless it explains why the run failed.
pub(super) fn early_answer(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Diagnosis> {
    let early = &input.observed.early_answers;
    let first = early.examples.first()?;
    let (count, replicas) = (early.count, input.config.replicas);
    let had: Vec<String> = first.holders.iter().map(Id::to_string).collect();
    let text = format!(
        "{} acknowledged before a quorum can have confirmed {}: replica {} answered #{} when {}, at {}; {} of {replicas} \
         replicas must have a put before it is acknowledged",
        format_args!("{} {}", plural(count, "put"), if count == 1 { "was" } else { "were" }),
        if count == 1 { "it" } else { "them" },
        first.by,
        first.request,
        match had.len() {
            0 | 1 => "no other replica can have confirmed it".to_owned(),
            _ => format!("only {} can have confirmed it", join_with_and(&had)),
        },
        seconds(first.time),
        replicas / 2 + 1,
    );
    let evidence = early.examples.iter().map(|it| {
        let text = match it.holders.len() {
            0 | 1 => format!("{} acknowledged #{} alone", it.by, it.request),
            had => format!("{} acknowledged #{} with at most {had} of {replicas} replicas", it.by, it.request),
        };
        Finding::at(it.time, Some(it.by), Some(it.request), text)
    });
    let mut cause = Diagnosis::new(CauseKind::EarlyAnswer, text).with_evidence(evidence, count);
    // Decide whether the prematurely acknowledged puts explain why the run failed. If a get returned a wrong value,
    // blame these puts only if one of them wrote the value that the get should have returned.
    let wrong = wrong_get(input, reading);
    let explains = match &wrong {
        Some(wrong) => {
            early.examples.iter().any(|it| it.request == wrong.expected_put)
                && !reading.is_some_and(|reading| waiting_is_no_help(reading, wrong))
        }
        // A cluster that has stopped answering sends too few messages for that reason.
        None => {
            input.linearizability.is_linearizable() == Some(false)
                || input.has_too_few_messages() && !input.has_too_many_unanswered()
        }
    };
    if let Some(WrongValue { request, expected_put, .. }) = wrong.filter(|_| explains) {
        cause.add_fact(&format!(". Get #{request} missed such a put, #{expected_put}"));
    }
    Some(Diagnosis { hint: !explains, ..cause })
}

/// The first get that returned a wrong value, or else the one that keeps the history from being linearizable.
fn wrong_get(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<WrongValue> {
    let stale = || wrong_value::stale_get(reading.filter(|_| input.observed.history_violation.is_some())?.requests);
    input.observed.wrong_value.clone().or_else(stale)
}

/// Reports that a get missed a put because two replicas led side by side: one acknowledged the put, and the other
/// answered the get. An early `ok` is then only the second cause, because the get would have seen the put with one leader.
///
/// Raft allows two leaders while they do not hear from each other, as in a partition. So they count as rivals only if
/// a message had passed between them before the put was acknowledged, and neither stepped down for it.
pub(super) fn rival_leaders(input: &RuleInput<'_>, reading: &Reading<'_>) -> Option<Diagnosis> {
    let wrong = wrong_get(input, Some(reading)).filter(|it| {
        matches!(it.origin, Origin::Empty | Origin::Overwritten(_)) && !wrong_value::is_from_follower(Some(reading), it)
    })?;
    let (acknowledged, by) = wrong.acknowledged.filter(|(_, by)| *by != wrong.by)?;
    let (own, other) = (reading.reign_of(by, acknowledged)?, reading.reign_of(wrong.by, wrong.time)?);
    let is_rival = |rival: &Reign| {
        let ends = [(by, rival.leader), (rival.leader, by)];
        let mut sent = reading.during(own.since.max(rival.since).min(acknowledged), acknowledged).iter();
        let contact = sent.find(|it| it.passed && it.role == Role::Leads && ends.contains(&(it.from, it.to)));
        (rival.since..=rival.until).contains(&acknowledged)
            && contact.is_some_and(|it| it.time + STEP_DOWN_TIME <= own.until.min(rival.until))
    };
    if !is_rival(other) {
        return None;
    }
    let mut rivals = vec![own, other];
    let is_further = |it: &&Reign| ![by, wrong.by].contains(&it.leader) && is_rival(it);
    rivals.extend(reading.reigns.iter().filter(is_further));
    rivals.sort_by_key(|it| it.leader);
    let (get, put) = (wrong.request, wrong.expected_put);
    let text = format!(
        "{} named themselves as `leader` at the same time, although messages passed between them. {by} acknowledged \
         put #{put}, and {} answered get #{get} without it",
        list(&rivals.iter().map(|it| it.leader).collect::<Vec<_>>()),
        wrong.by,
    );
    let advice = "a replica must lead only with the votes of a majority, and step down when it sees a higher term";
    let begins =
        |it: &&Reign| Finding::at(it.since, Some(it.leader), None, format!("{} begins to name itself", it.leader));
    let mut evidence: Vec<Finding> = rivals.iter().map(begins).collect();
    evidence.push(Finding::at(acknowledged, Some(by), Some(put), format!("{by} acknowledges put #{put}")));
    evidence.push(Finding::at(wrong.time, Some(wrong.by), Some(get), format!("{} answers get #{get}", wrong.by)));
    evidence.sort_by_key(|it| it.time_ns);
    let guess = reading.guess(Guess::from("they are rival leaders".to_owned()).advising(advice));
    Some(Diagnosis::new(CauseKind::TwoLeaders, text).with_guess(guess).with_evidence(evidence.into_iter(), 0))
}

/// Whether a get would have missed its put even if the leader had waited for a majority's replies.
fn waiting_is_no_help(reading: &Reading<'_>, wrong: &WrongValue) -> bool {
    // A follower's store lags behind, however long the leader waits.
    if !wrong.named_leader.is_unknown() && wrong_value::is_from_follower(Some(reading), wrong) {
        return true;
    }
    let Some((put, (time, leader))) =
        reading.requests.get(wrong.expected_put as usize).and_then(|it| Some((it, it.ok?)))
    else {
        return false;
    };
    // A former leader that applies its own entry as a follower acknowledges it, but not because of haste.
    if Trail::new(reading, put, time + REPLY_TIME).displaced(leader).is_some() {
        return true;
    }
    // The put was not lost if it reached the replica that later answered the get in the leader's place.
    if wrong.by != leader && reading.deliveries(put, wrong.time).iter().any(|(sent, _)| sent.to == wrong.by) {
        return true;
    }
    // Nor did the get overtake the put's replication, if a majority had replied when the get arrived.
    let asked = reading.requests.get(wrong.request as usize).and_then(|get| get.received);
    let until = wrong.time.saturating_sub(COMMIT_TIME).max(asked.map_or(Duration::ZERO, |it| it.0));
    let replied = match Trail::new(reading, put, wrong.time).is_never_shown() {
        true => senders(reading.during(time, until).iter().filter(|it| it.to == leader && it.passed && it.confirms())),
        false => senders(reading.deliveries(put, until).into_iter().filter_map(|it| it.1)),
    };
    replied.len() + 1 >= reading.majority
}

/// Reports invalid messages, and answers that no client expected.
pub(super) fn incorrect(input: &RuleInput<'_>) -> Option<Diagnosis> {
    if (input.observed.wrong_value.as_ref()).is_some_and(|it| it.is_first) {
        return None;
    }
    let first = input.evidence.incorrect.first()?;
    let count = input.counters.incorrect;
    let text = match count {
        1 => first.clone(),
        _ => format!("{first} (the first of {count} incorrect messages or values)"),
    };
    let advice = ADVICE.iter().find(|(sign, _)| first.contains(sign));
    let text = advice.map_or_else(|| text.clone(), |(_, advice)| format!("{text}: {advice}"));
    let all = input.evidence.incorrect.iter().cloned();
    Some(Diagnosis::new(CauseKind::Incorrect, text).with_evidence(all.map(Finding::without_time), count))
}

/// Finds living replicas that redirect clients to a dead one.
pub(super) fn redirects_to_the_dead(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let redirects = input.observed.redirects.iter();
    let dead = redirects.filter(|(_, redirects)| redirects.to_dead > 0);
    let dead: Vec<_> = dead.collect();
    let count: u64 = dead.iter().map(|(_, it)| it.to_dead).sum();
    let least = match input.failed() {
        true => DEAD_REDIRECTS_IF_FAILED,
        false => DEAD_REDIRECTS_IF_PASSED,
    };
    if count < least {
        return None;
    }
    let ids = |which: fn(&(Id, Id)) -> Id| {
        let mut ids: Vec<String> = dead.iter().map(|(pair, _)| which(pair).to_string()).collect();
        ids.sort();
        ids.dedup();
        ids
    };
    let (from, to) = (ids(|pair| pair.0), ids(|pair| pair.1));
    let text = format!(
        "{} {} clients to {}, {}: {count} times, later than {} after the death",
        join_with_and(&from),
        if from.len() > 1 { "redirect" } else { "redirects" },
        join_with_and(&to),
        if to.len() > 1 { "which are dead" } else { "which is dead" },
        seconds(DEATH_GRACE_PERIOD).replace(".000", ""),
    );
    let evidence = dead.iter().filter_map(|((from, to), it)| {
        let (time, request) = it.first_to_dead?;
        let text = format!("{from} redirects #{request} to {to}, {} times", it.to_dead);
        Some(Finding::at(time, Some(*from), Some(request), text))
    });
    let cause = Diagnosis::new(CauseKind::RedirectsToTheDead, text);
    let count = dead.len() as u64;
    let mut cause = cause.with_evidence(evidence, count);
    cause.evidence.sort_by_key(|it| it.time_ns);
    cause.hint = !redirects_did_harm(input);
    Some(cause)
}

/// Reports a replica that sends clients back to itself, if that kept requests from being answered.
pub(super) fn redirects_to_itself(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Diagnosis> {
    let all = &input.observed.redirects;
    let own = all.iter().filter(|((from, to), _)| from == to);
    let count: u64 = own.clone().map(|(_, it)| it.count).sum();
    let most = input.observed.most_redirected.as_ref().filter(|_| redirects_did_harm(input))?;
    if count < LOOP_REDIRECTS_IF_FAILED || 2 * count < all.values().map(|it| it.count).sum() {
        return None;
    }
    let (&(id, _), redirects) = own.max_by_key(|(_, it)| it.count)?;
    let reading = reading?;
    let elections = reading.elections.iter().filter(|it| it.candidate == id && it.time <= most.last);
    let won = elections.filter(|election| {
        let votes = reading.answers(election).into_iter().filter(|it| it.grants(election.term));
        senders(votes).len() + 1 >= reading.majority
    });
    let won = won.clone().rfind(|it| it.time <= most.first).or(won.clone().next());
    let other = reading.reigns.iter().rfind(|it| it.since <= most.last && it.until >= most.first && it.leader != id);
    let why = match (won, other) {
        (Some(won), other)
            if other.is_none_or(|it| it.since < won.time || it.until < most.last && it.since > most.first) =>
        {
            format!(
                "it got a majority for its `{}`{} at {}, and names itself as the leader, but does not act as one: the winner \
             of an election must take the role of the leader, and serve requests",
                reading.request_kind(won),
                in_term(won.term),
                seconds(won.time),
            )
        }
        (_, Some(reign)) => format!(
            "{} led{}: the `leader` of a redirect must be the current leader, and a replica that is the leader must \
             serve the request",
            reign.leader,
            in_term(reign.term),
        ),
        // It never won, so the question is why nobody did.
        _ => return None,
    };
    let text = format!(
        "{id} redirects to itself, {} times in all, and request #{} has been redirected since {}",
        redirects.count,
        most.request,
        seconds(most.first),
    );
    let evidence = format!("#{} is redirected, the first of {} times", most.request, most.count);
    let evidence = Finding::at(most.first, Some(id), Some(most.request), evidence);
    let cause = Diagnosis::new(CauseKind::RedirectsInACircle, text).with_guess(reading.guess(why));
    Some(cause.with_evidence([evidence].into_iter(), 0))
}

/// Finds a request that was redirected again and again among living replicas.
pub(super) fn redirect_loop(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let most = input.observed.most_redirected.as_ref()?;
    let dead = |id: Id| {
        let all = input.observed.replicas.iter();
        let mut dead = all.filter(|it| it.killed.is_some() || it.death.is_some());
        dead.any(|it| it.id == id)
    };
    let to_the_living = most.hops.iter().filter(|(_, to)| !dead(*to)).count();
    // Report a loop only if the request was redirected many times, and at least half of its latest redirects led to
    // living replicas. Redirects to dead replicas have their own rule, `redirects_to_the_dead`.
    let least = match input.failed() {
        true => LOOP_REDIRECTS_IF_FAILED,
        false => LOOP_REDIRECTS_IF_PASSED,
    };
    if most.count < least || 2 * to_the_living < most.hops.len() {
        return None;
    }
    let nobody = most.hops.iter().all(|(_, to)| to.is_unknown());
    let itself = most.hops.iter().all(|(from, to)| from == to);
    let how = if nobody {
        "without naming a leader".to_owned()
    } else if itself {
        format!("by {} to itself", most.hops[0].0)
    } else {
        let mut way: Vec<String> = most.hops.iter().map(|(from, _)| from.to_string()).collect();
        let last = most.hops.last().map(|(_, to)| *to);
        way.extend(last.map(|to| match to.is_unknown() {
            true => "nobody".to_owned(),
            false => to.to_string(),
        }));
        format!("in the end {}", way.join(" → "))
    };
    let text = format!(
        "clients are redirected in a loop: request #{} was redirected {} times from {} on, for {}, {how}",
        most.request,
        most.count,
        seconds(most.first),
        seconds(most.last.saturating_sub(most.first)),
    );
    let evidence = [(most.first, "is redirected first"), (most.last, "is redirected last")].map(|(time, what)| {
        let text = format!("#{} {what}", most.request);
        Finding::at(time, None, Some(most.request), text)
    });
    let cause = Diagnosis::new(CauseKind::RedirectsInACircle, text).with_evidence(evidence.into_iter(), 0);
    Some(Diagnosis { hint: !redirects_did_harm(input), ..cause })
}

/// Whether redirects can explain a failure. They do not if even the most redirected request got its `ok`.
fn redirects_did_harm(input: &RuleInput<'_>) -> bool {
    let most = input.observed.most_redirected.as_ref().zip(input.observed.exchange.as_ref());
    let request = most.and_then(|(most, exchange)| exchange.requests.get(most.request as usize));
    input.failed() && request.is_none_or(|it| it.ok.is_none())
}
