//! Diagnoses runs that failed because requests went unanswered.

use std::time::Duration;

use super::cause::{Cause, Evidence, RuleInput, format_replicas, plural, seconds};
use super::reading::{Reading, in_term};
use super::{elections, replication};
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

/// If too many requests went unanswered, reports the replica with the most unanswered requests. Replicas that are dead
/// or cut off from the majority are not blamed.
pub(super) fn unanswered(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Cause> {
    if !input.has_too_many_unanswered() {
        return None;
    }
    let left = |replica: &ObservedReplica| -> Vec<&Unanswered> {
        let all = input.observed.unanswered.iter();
        let to = all.filter(|it| it.to == Some(replica.id) && it.fate == Fate::UnderWay);
        to.filter(|it| !input.is_in_flight(it.time)).collect()
    };
    let all_replicas = &input.observed.replicas;
    let living = all_replicas.iter().filter(|it| it.is_alive() && !it.cut_off);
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
        let advice = match worst.last_leader_claim.is_none() && all_replicas.iter().any(|it| it.answers > 0) {
            true => ": a non-leader must answer, too, with `redirect` and the leader's ID",
            false => "",
        };
        let requests = mute.iter().map(|(it, _)| it.requests).sum();
        format!(
            "{} answered no client, and got {} from {} on{advice}",
            format_replicas(&ids),
            plural(requests, "request"),
            seconds(first.time),
        )
    } else if silent >= MIN_UNANSWERED && 2 * silent >= waiting.len() {
        let still = match worst.last_message {
            Some(last) if last > since + STILL_ACTIVE_AFTER => "though it still sends messages to other replicas",
            _ => "and fell silent towards other replicas, too",
        };
        format!(
            "replica {id} has answered no client since {}, {still}; {} wait for it",
            seconds(since),
            plural(silent as u64, "request"),
        )
    } else if puts == 0 && input.evidence.any_put_acknowledged {
        format!(
            "replica {id} answers puts, but left {} unanswered, the first at {}",
            plural(count, "get"),
            seconds(first.time)
        )
    } else {
        format!(
            "replica {id} left {} unanswered, the first at {}, though it answered others",
            plural(count, "request"),
            seconds(first.time),
        )
    };
    let why = reading.filter(|_| worst.answers > 0).and_then(|reading| explain(input, reading, id, waiting));
    let text = why.map_or_else(|| text.clone(), |why| format!("{text}; {why}"));
    let evidence = waiting.iter().map(|it| {
        let text = format!("{id} gets #{}, and never answers it", it.request);
        Evidence::at(it.time, Some(id), Some(it.request), text)
    });
    Some(Cause::new("unanswered", text).with_evidence(evidence, count))
}

/// Says what the requests that `id` left unanswered have in common, if the messages show it.
fn explain(input: &RuleInput<'_>, reading: &Reading<'_>, id: Id, waiting: &[&Unanswered]) -> Option<String> {
    let led = |it: &Unanswered| reading.reign_of(id, it.time).filter(|reign| reign.until >= it.time);
    let (as_leader, as_other): (Vec<&Unanswered>, Vec<&Unanswered>) = waiting.iter().partition(|it| led(it).is_some());
    if let Some(why) = elections::needless(input, reading) {
        return Some(why);
    }
    if as_other.len() > as_leader.len() {
        return (!reading.reigns.is_empty()).then(|| {
            format!(
                "{} of them came while it sent nothing as a leader: a replica that does not lead must answer with \
                 `redirect`, or keep the request until a leader is known",
                as_other.len()
            )
        });
    }
    let replaced = |it: &&&Unanswered| {
        led(it).is_some_and(|own| reading.reigns.iter().any(|next| next.since > own.since && next.leader != id))
            && led(it).is_some_and(|own| own.until + STILL_ACTIVE_AFTER < input.duration)
    };
    let orphans: Vec<_> = as_leader.iter().filter(replaced).collect();
    if 2 * orphans.len() > as_leader.len() {
        let reign = led(orphans[0])?;
        return Some(format!(
            "{} of them came while it led, and were still open when it stopped, first{} at {}: a leader that steps down \
             must still answer or redirect its pending requests",
            orphans.len(),
            in_term(reign.term),
            seconds(reign.until),
        ));
    }
    let put = as_leader.iter().find(|it| it.op == Op::Put)?;
    replication::why_stuck(input, reading, reading.requests.get(put.request as usize)?)
}
