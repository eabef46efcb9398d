//! Rules that diagnose a failed run from the answers that clients got. They find wrong values, premature
//! acknowledgements and repeated redirects.

use super::cause::{Cause, Evidence, RuleInput, format_replicas, join_with_and, plural, seconds};
use crate::record::observed::{DEATH_GRACE_PERIOD, Origin, WrongValue};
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

/// Reports puts that were acknowledged to the client before a quorum could have confirmed them. This is always a bug,
/// but the report lists it only as a hint unless it explains why the run failed.
pub(super) fn early_answer(input: &RuleInput<'_>) -> Option<Cause> {
    let early = &input.observed.early_answers;
    let first = early.examples.first()?;
    let (count, replicas) = (early.count, input.config.replicas);
    let had: Vec<String> = first.holders.iter().map(Id::to_string).collect();
    let text = format!(
        "{} acknowledged before a quorum can have had {}: replica {} answered #{} when {}; {} of {replicas} \
         replicas must have a put before it is acknowledged",
        format_args!("{} {}", plural(count, "put"), if count == 1 { "was" } else { "were" }),
        if count == 1 { "it" } else { "them" },
        first.by,
        first.request,
        match had.len() {
            0 | 1 => "no other replica can have confirmed it".to_owned(),
            _ => format!("only {} can have had it", join_with_and(&had)),
        },
        replicas / 2 + 1,
    );
    let evidence = early.examples.iter().map(|it| {
        let text = match it.holders.len() {
            0 | 1 => format!("{} acknowledged #{} alone", it.by, it.request),
            had => format!("{} acknowledged #{} with {had} of {replicas} replicas", it.by, it.request),
        };
        Evidence::at(it.time, Some(it.by), Some(it.request), text)
    });
    let cause = Cause::new("early_answer", text).with_evidence(evidence, count);
    // Decide whether the prematurely acknowledged puts explain why the run failed. If a get returned a wrong value,
    // blame these puts only if one of them wrote the value that the get should have returned.
    let explains = match &input.observed.wrong_value {
        Some(wrong) => early.examples.iter().any(|it| it.request == wrong.expected_put),
        None => input.linearizability.is_linearizable() == Some(false) || input.has_too_few_messages(),
    };
    Some(Cause { hint: !explains, ..cause })
}

/// Reports a get that returned a wrong value: where the value comes from, and which replica made which mistake.
pub(super) fn wrong_value(input: &RuleInput<'_>) -> Option<Cause> {
    let wrong = input.observed.wrong_value.as_ref()?;
    if !wrong.is_first {
        return None;
    }
    let (by, current) = (wrong.by, wrong.expected_put);
    let value = match wrong.origin {
        Origin::Empty => "an empty value".to_owned(),
        Origin::Overwritten(put) => format!("the old value of put #{put}"),
        Origin::Refused(put) => {
            format!("the value of put #{put}, which had been answered with redirect or fail")
        }
        Origin::Pending(put) => format!("the value of put #{put}, which was not acknowledged yet"),
        Origin::OtherKey(put) => format!("the value of another key, of put #{put}"),
        Origin::Unknown => "a value that this client has never put".to_owned(),
    };
    let acknowledged = match wrong.acknowledged {
        Some((time, id)) => format!("{id} had acknowledged put #{current} at {}", seconds(time)),
        None => format!("put #{current} had been acknowledged"),
    };
    let text = format!(
        "replica {by} answered get #{} with {value}, though {acknowledged}: {}",
        wrong.request,
        advice(input, wrong),
    );
    let put = wrong.acknowledged.map(|(time, id)| {
        let text = format!("{id} acknowledges put #{current}");
        Evidence::at(time, Some(id), Some(current), text)
    });
    let get = Evidence::at(
        wrong.time,
        Some(by),
        Some(wrong.request),
        format!("{by} answers get #{} with {value}", wrong.request),
    );
    let count = input.counters.incorrect + 1;
    Some(Cause::new("incorrect", text).with_evidence(put.into_iter().chain([get]), count))
}

/// Guesses which bug made a get return a wrong value, and returns advice for the replica's author.
fn advice(input: &RuleInput<'_>, wrong: &WrongValue) -> String {
    let by = wrong.by;
    let (since, acknowledged_by) = wrong.acknowledged.unzip();
    let all = input.observed.replicas.iter();
    let restarted = all.filter(|it| !it.started.is_zero() && Some(it.started) > since);
    let restarted: Vec<Id> = restarted.map(|it| it.id).collect();
    match (wrong.origin, wrong.leader) {
        (Origin::Pending(_), _) => "answers must be sent in the order in which the requests take effect".to_owned(),
        (Origin::Refused(_), _) => "a request that is answered with redirect or fail must have no effect".to_owned(),
        (Origin::OtherKey(_) | Origin::Unknown, _) => {
            "a get returns what the last put to the same key has stored".to_owned()
        }
        _ if !restarted.is_empty() => format!(
            "{} had restarted, and acknowledged puts must survive a restart, in the replica's directory",
            format_replicas(&restarted)
        ),
        _ if wrong.named_leader != by => format!(
            "it is not the leader, since it named {} as the leader, and only the leader may answer",
            wrong.named_leader
        ),
        (_, Some(leader)) if leader != by => {
            format!("{leader} was the leader by then, and a leader must hear from a majority before it answers a get")
        }
        _ if acknowledged_by == Some(by) => "it had both, so it applied an old put again or lost a new one".to_owned(),
        _ => "it became the leader without that put; a new leader must keep its log, a majority must have a put \
              before it is acknowledged, and replicas must vote only for candidates whose log is up to date"
            .to_owned(),
    }
}

/// Reports a history that is not linearizable.
pub(super) fn not_linearizable(input: &RuleInput<'_>) -> Option<Cause> {
    let said = input.observed.history_violation.as_ref()?;
    let restarted = input.observed.replicas.iter();
    let restarted = restarted.filter(|it| !it.started.is_zero());
    let restarted: Vec<Id> = restarted.map(|it| it.id).collect();
    // Name any replicas that restarted, because losing state in a restart is the usual cause of a violation.
    let perhaps = match restarted.is_empty() {
        true => String::new(),
        false => format!(
            "; {} had restarted: acknowledged puts must survive a restart, in the replica's directory",
            format_replicas(&restarted)
        ),
    };
    let text = format!("what the clients saw is not linearizable: {said}{perhaps}");
    Some(Cause::new("not_linearizable", text))
}

/// Reports invalid messages, and answers that no client expected.
pub(super) fn incorrect(input: &RuleInput<'_>) -> Option<Cause> {
    if (input.observed.wrong_value.as_ref()).is_some_and(|it| it.is_first) {
        return None;
    }
    let first = input.evidence.incorrect.first()?;
    let count = input.counters.incorrect;
    let text = match count {
        1 => first.clone(),
        _ => format!("{first} (the first of {count} incorrect messages or values)"),
    };
    let all = input.evidence.incorrect.iter().cloned();
    Some(Cause::new("incorrect", text).with_evidence(all.map(Evidence::without_time), count))
}

/// Finds living replicas that redirect clients to a dead one.
pub(super) fn redirects_to_the_dead(input: &RuleInput<'_>) -> Option<Cause> {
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
        Some(Evidence::at(time, Some(*from), Some(request), text))
    });
    let cause = Cause::new("redirects_to_the_dead", text);
    let count = dead.len() as u64;
    let mut cause = cause.with_evidence(evidence, count);
    cause.evidence.sort_by_key(|it| it.time_ns);
    cause.hint = !input.failed();
    Some(cause)
}

/// Finds a request that was redirected again and again among living replicas.
pub(super) fn redirect_loop(input: &RuleInput<'_>) -> Option<Cause> {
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
        "clients are redirected in a loop: request #{} was redirected {} times in {}, {how}",
        most.request,
        most.count,
        seconds(most.last.saturating_sub(most.first)),
    );
    let evidence = [(most.first, "is redirected first"), (most.last, "is redirected last")].map(|(time, what)| {
        let text = format!("#{} {what}", most.request);
        Evidence::at(time, None, Some(most.request), text)
    });
    let cause = Cause::new("redirects_in_a_circle", text).with_evidence(evidence.into_iter(), 0);
    // If the run passed, the redirects did no serious harm, so report them only as a hint.
    Some(Cause { hint: !input.failed(), ..cause })
}
