//! Diagnoses runs that failed because requests went unanswered.

use std::time::Duration;

use super::cause::{Cause, Evidence, RuleInput, format_replicas, plural, seconds};
use crate::protocol::message::Op;
use crate::record::journal::Fate;
use crate::record::observed::{ObservedReplica, Unanswered};
use leasekv::id::Id;

/// A replica must leave at least this many requests unanswered before it is reported as having stopped answering.
const MIN_UNANSWERED: usize = 3;
/// If a replica sends a message to a peer more than this long after its last answer to a client, the report says that
/// the replica is still active.
const STILL_ACTIVE_AFTER: Duration = Duration::from_secs(1);

/// Reports answers that a replica sent to itself instead of to clients.
pub(super) fn misdirected(input: &RuleInput<'_>) -> Option<Cause> {
    let first = input.observed.misdirected.as_ref()?;
    let all = &input.observed.replicas;
    // The message need not be meant for a client: replicas may also use types such as `ok` among themselves. So
    // report a wrong address only if the run failed and this replica never answered any client.
    let answers = all.iter().any(|it| it.id == first.by && it.answers > 0);
    if answers || !input.failed() {
        return None;
    }
    let text = format!(
        "replica {} sent a `{}` to itself at {}: the `dst` of an answer must be the `src` of the request",
        first.by,
        first.kind,
        seconds(first.time),
    );
    let evidence = format!("{} sends a `{}` to itself", first.by, first.kind);
    let evidence = Evidence::at(first.time, Some(first.by), None, evidence);
    Some(Cause::new("misdirected_answer", text).with_evidence([evidence].into_iter(), 1))
}

/// Reports that no other replica became the leader after a leader was killed.
pub(super) fn no_successor(input: &RuleInput<'_>) -> Option<Cause> {
    let (since, leader) = *input.observed.unended_outages.first()?;
    if successor(input, since).is_some() {
        return None;
    }
    let text = "no other replica has claimed the leadership; followers that hear nothing from their leader must \
                start an election, in which a majority of votes is enough";
    no_put_since(input, since, format!("the leader {leader}"), leader, text)
}

/// Reports that the cluster stopped acknowledging puts after a replica was killed.
pub(super) fn no_recovery(input: &RuleInput<'_>) -> Option<Cause> {
    let enough = "acknowledge a put when a majority has it, without waiting for dead replicas";
    if let Some((since, leader)) = input.observed.unended_outages.first() {
        let successor = successor(input, *since)?;
        let text = format!("{successor} claimed the leadership; {enough}");
        return no_put_since(input, *since, format!("the leader {leader}"), *leader, &text);
    }
    let last_put = input.observed.last_put?;
    let killed = input.observed.replicas.iter();
    let killed = killed.filter_map(|it| Some((it.killed?, it.id)));
    let (since, id) = killed.min().filter(|(since, _)| last_put <= *since)?;
    no_put_since(input, since, format!("replica {id}"), id, enough)
}

/// Returns the last replica that claimed the leadership after `since`.
fn successor(input: &RuleInput<'_>, since: Duration) -> Option<Id> {
    let led = input.observed.replicas.iter();
    let led = led.filter_map(|it| Some((it.last_leader_claim?, it.id)));
    let last = led.max().filter(|(time, _)| *time > since);
    last.map(|(_, id)| id)
}

fn no_put_since(input: &RuleInput<'_>, since: Duration, killed: String, id: Id, why: &str) -> Option<Cause> {
    // The clients may simply have been idle after the kill. So blame the cluster only if a request went unanswered.
    let mut missing = input.observed.unanswered.iter();
    let first = missing.find(|it| it.time >= since)?;
    let text = format!(
        "the cluster did not recover: after the kill of {killed} at {} no put was acknowledged any more, \
         for {} to the end: {why}",
        seconds(since),
        seconds(input.duration.saturating_sub(since)),
    );
    let evidence = [
        Evidence::at(since, Some(id), None, format!("the bench kills {killed}")),
        Evidence::at(
            first.time,
            first.to,
            Some(first.request),
            format!("#{} is sent, and never answered", first.request),
        ),
    ];
    Some(Cause::new("no_recovery", text).with_evidence(evidence.into_iter(), 0))
}

/// If too many requests went unanswered, reports the replica with the most unanswered requests. Replicas that are dead
/// or cut off from the majority are not blamed.
pub(super) fn unanswered(input: &RuleInput<'_>) -> Option<Cause> {
    if !input.has_too_many_unanswered() {
        return None;
    }
    let left = |replica: &ObservedReplica| -> Vec<&Unanswered> {
        let all = input.observed.unanswered.iter();
        let to = all.filter(|it| it.to == Some(replica.id) && it.fate == Fate::UnderWay);
        to.collect()
    };
    let all = input.observed.replicas.iter();
    let living = all.filter(|it| it.killed.is_none() && it.death.is_none() && !it.cut_off);
    let living: Vec<_> = living.map(|it| (it, left(it))).collect();
    let (worst, waiting) = living.iter().max_by_key(|(_, left)| left.len())?;
    let first = waiting.first()?;
    let count = waiting.len() as u64;
    let since = worst.last_answer.unwrap_or_default();
    let silent = waiting.iter().filter(|it| it.time >= since).count();
    let puts = waiting.iter().filter(|it| it.op == Op::Put).count();
    let id = worst.id;
    let text = if worst.answers == 0 {
        let mute = living.iter().filter(|(it, _)| it.answers == 0);
        let mute: Vec<_> = mute.filter(|(it, _)| it.requests > 0).collect();
        let ids: Vec<Id> = mute.iter().map(|(it, _)| it.id).collect();
        let requests = mute.iter().map(|(it, _)| it.requests).sum();
        format!(
            "{} answered no client, and got {}: a non-leader must answer, too, with `redirect` and the \
             leader's ID",
            format_replicas(&ids),
            plural(requests, "request"),
        )
    } else if silent >= MIN_UNANSWERED && 2 * silent >= waiting.len() {
        let still = match worst.last_message {
            Some(last) if last > since + STILL_ACTIVE_AFTER => "though it still sends messages to other replicas",
            _ => "and has sent nothing to other replicas since",
        };
        let lost = match input.counters.lost {
            0 => "",
            _ => ". The network lost messages: those without a response must be sent again",
        };
        format!(
            "replica {id} has answered no client since {}, {still}; {} wait for it{lost}",
            seconds(since),
            plural(silent as u64, "request"),
        )
    } else if puts == 0 {
        format!("replica {id} answers puts, but left {} unanswered", plural(count, "get"))
    } else {
        format!(
            "replica {id} left {} unanswered, the first at {}, though it answered later ones",
            plural(count, "request"),
            seconds(first.time),
        )
    };
    let evidence = waiting.iter().map(|it| {
        let text = format!("{id} gets #{}, and never answers it", it.request);
        Evidence::at(it.time, Some(id), Some(it.request), text)
    });
    Some(Cause::new("unanswered", text).with_evidence(evidence, count))
}

/// Reports that the replicas received requests but never answered a put with `ok`.
pub(super) fn no_answers(input: &RuleInput<'_>) -> Option<Cause> {
    if input.evidence.any_put_acknowledged || input.verdict.passed() {
        return None;
    }
    let all = &input.observed.replicas;
    let asked: u64 = all.iter().map(|it| it.requests).sum();
    let answers: u64 = all.iter().map(|it| it.answers).sum();
    if asked == 0 {
        return None;
    }
    let fails = input.counters.get_failures + input.counters.put_failures;
    let text = match answers {
        0 => format!(
            "no request was answered: {} were delivered, and no replica sent anything to a client",
            plural(asked, "request")
        ),
        _ => format!(
            "no put was ever answered with ok: {} got {}, {} of them redirect and {fails} fail",
            plural(asked, "request"),
            plural(answers, "answer"),
            input.counters.redirects,
        ),
    };
    let text = match all.iter().any(|it| it.last_leader_claim.is_some()) {
        true => text,
        false => format!(
            "{text}; no replica has claimed the leadership, so elections may never end: draw each election timeout \
             at random"
        ),
    };
    let evidence = all.iter().filter(|it| it.requests > 0).map(|it| Evidence {
        replica: Some(it.id),
        ..Evidence::without_time(format!(
            "{} got {} and gave {}",
            it.id,
            plural(it.requests, "request"),
            plural(it.answers, "answer")
        ))
    });
    Some(Cause::new("no_answers", text).with_evidence(evidence, 0))
}
