//! Rules that diagnose a failed run from the answers that clients got. They find wrong values, premature
//! acknowledgements and repeated redirects.

use super::cause::{Cause, Evidence, Seen, list, plural, replicas, seconds};
use crate::record::observed::{KNOWN_DEAD, Origin, WrongValue};
use crate::verdict::history_check::Linearizability;
use leasekv::id::Id;

/// The report of a failed run mentions redirects to dead replicas if there were at least this many.
const TOO_MANY_TO_THE_DEAD: u64 = 10;
/// The report of a successful run mentions redirects to dead replicas if there were at least this many.
const MANY_TO_THE_DEAD: u64 = 1_000;
/// In a failed run, a request that was redirected this many times is reported as a redirect loop. A normal election
/// causes only a few redirects.
const GOES_ROUND: u64 = 20;
/// In a successful run, a request that was redirected this many times is reported as a redirect loop. The threshold is
/// high, because a partition alone causes a few dozen redirects.
const GOES_ROUND_OFTEN: u64 = 100;

/// Reports puts that were acknowledged to the client before a quorum could have confirmed them. This is always a bug,
/// but the report lists it only as a hint unless it explains why the run failed.
pub(super) fn early(seen: &Seen<'_>) -> Option<Cause> {
    let early = &seen.observed.early;
    let first = early.first.first()?;
    let (count, replicas) = (early.count, seen.config.replicas);
    let had: Vec<String> = first.had.iter().map(Id::to_string).collect();
    let text = format!(
        "{} acknowledged before a quorum can have had {}: replica {} answered #{} when {}; {} of {replicas} \
         replicas must have a put before it is acknowledged",
        plural(count, "put was").replace("put wass", "puts were"),
        if count == 1 { "it" } else { "them" },
        first.by,
        first.request,
        match had.len() {
            0 | 1 => "no other replica can have confirmed it".to_owned(),
            _ => format!("only {} can have had it", list(&had)),
        },
        replicas / 2 + 1,
    );
    let evidence = early.first.iter().map(|it| {
        let text = match it.had.len() {
            0 | 1 => format!("{} acknowledged #{} alone", it.by, it.request),
            had => format!(
                "{} acknowledged #{} with {had} of {replicas} replicas",
                it.by, it.request
            ),
        };
        Evidence::at(it.time, Some(it.by), Some(it.request), text)
    });
    let cause = Cause::new("early_answer", text).shown_by(evidence, count);
    // Decide whether the prematurely acknowledged puts explain why the run failed. If a get returned a wrong value,
    // blame these puts only if one of them wrote the value that the get should have returned.
    let explains = match &seen.observed.wrong_value {
        Some(wrong) => early.first.iter().any(|it| it.request == wrong.current),
        None => seen.linearizability.known() == Some(false) || seen.has_few_messages(),
    };
    Some(Cause {
        hint: !explains,
        ..cause
    })
}

/// Reports a get that returned a wrong value: where the value comes from, and which replica made which mistake.
pub(super) fn wrong_value(seen: &Seen<'_>) -> Option<Cause> {
    let wrong = seen.observed.wrong_value.as_ref()?;
    if !wrong.is_first {
        return None;
    }
    let (by, current) = (wrong.by, wrong.current);
    let value = match wrong.origin {
        Origin::Nothing => "an empty value".to_owned(),
        Origin::Replaced(put) => format!("the old value of put #{put}"),
        Origin::Refused(put) => {
            format!("the value of put #{put}, which had been answered with redirect or fail")
        }
        Origin::Open(put) => format!("the value of put #{put}, which was not acknowledged yet"),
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
        advice(seen, wrong),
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
    let count = seen.counters.incorrect + 1;
    Some(Cause::new("incorrect", text).shown_by(put.into_iter().chain([get]), count))
}

/// Guesses which bug made a get return a wrong value, and returns advice for the replica's author.
fn advice(seen: &Seen<'_>, wrong: &WrongValue) -> String {
    let by = wrong.by;
    let (since, acknowledged_by) = wrong.acknowledged.unzip();
    let all = seen.observed.replicas.iter();
    let back = all.filter(|it| !it.started.is_zero() && Some(it.started) > since);
    let back: Vec<Id> = back.map(|it| it.id).collect();
    match (wrong.origin, wrong.leader) {
        (Origin::Open(_), _) => {
            "answers must be sent in the order in which the requests take effect".to_owned()
        }
        (Origin::Refused(_), _) => {
            "a request that is answered with redirect or fail must have no effect".to_owned()
        }
        (Origin::OtherKey(_) | Origin::Unknown, _) => {
            "a get returns what the last put to the same key has stored".to_owned()
        }
        _ if !back.is_empty() => format!(
            "{} had started again, and what was acknowledged must outlive that, in the replica's directory",
            replicas(&back)
        ),
        _ if wrong.named != by => format!(
            "it is no leader, for it named {} as the leader, and only the leader may answer",
            wrong.named
        ),
        (_, Some(leader)) if leader != by => format!(
            "{leader} was the leader by then, and a leader must hear from a majority before it answers a get"
        ),
        _ if acknowledged_by == Some(by) => {
            "it had both, so it carried out an old put again or lost a new one".to_owned()
        }
        _ => "it became the leader without that put; a new leader must keep its log, a majority must have a put \
              before it is acknowledged, and replicas must vote only for candidates that lack nothing"
            .to_owned(),
    }
}

/// Reports a history that is not linearizable.
pub(super) fn not_linearizable(seen: &Seen<'_>) -> Option<Cause> {
    let Linearizability::Violated(how) = seen.linearizability else {
        return None;
    };
    // The checker's text is a diagram followed by an explanation. Keep only the explanation, which is the last
    // paragraph.
    let said = how.rsplit("\n\n").next().unwrap_or_default();
    let said = said.lines().collect::<Vec<_>>().join(" ");
    let back = seen.observed.replicas.iter();
    let back = back.filter(|it| !it.started.is_zero());
    let back: Vec<Id> = back.map(|it| it.id).collect();
    // Name any replicas that restarted, because losing state in a restart is the usual cause of a violation.
    let perhaps = match back.is_empty() {
        true => String::new(),
        false => format!(
            "; {} had started again: what was acknowledged must outlive that, in the replica's directory",
            replicas(&back)
        ),
    };
    let text = format!("what the clients saw is not linearizable: {said}{perhaps}");
    Some(Cause::new("not_linearizable", text))
}

/// Reports invalid messages, and answers that no client expected.
pub(super) fn incorrect(seen: &Seen<'_>) -> Option<Cause> {
    if (seen.observed.wrong_value.as_ref()).is_some_and(|it| it.is_first) {
        return None;
    }
    let first = seen.found.incorrect.first()?;
    let count = seen.counters.incorrect;
    let text = match count {
        1 => first.clone(),
        _ => format!("{first} (the first of {count} incorrect messages or values)"),
    };
    let all = seen.found.incorrect.iter().cloned();
    Some(Cause::new("incorrect", text).shown_by(all.map(Evidence::timeless), count))
}

/// Finds living replicas that redirect clients to a dead one.
pub(super) fn redirects_to_the_dead(seen: &Seen<'_>) -> Option<Cause> {
    let redirects = seen.observed.redirects.iter();
    let dead = redirects.filter(|(_, redirects)| redirects.to_the_dead > 0);
    let dead: Vec<_> = dead.collect();
    let count: u64 = dead.iter().map(|(_, it)| it.to_the_dead).sum();
    let least = match seen.failed() {
        true => TOO_MANY_TO_THE_DEAD,
        false => MANY_TO_THE_DEAD,
    };
    if count < least {
        return None;
    }
    let ids = |which: fn(&(Id, Id)) -> Id| {
        let mut ids: Vec<String> = dead
            .iter()
            .map(|(pair, _)| which(pair).to_string())
            .collect();
        ids.sort();
        ids.dedup();
        list(&ids)
    };
    let (from, to) = (ids(|pair| pair.0), ids(|pair| pair.1));
    let text = format!(
        "{from} {} clients to {to}, {}: {count} times, later than {} after the death",
        if from.len() > 4 {
            "redirect"
        } else {
            "redirects"
        },
        if to.len() > 4 {
            "which are dead"
        } else {
            "which is dead"
        },
        seconds(KNOWN_DEAD).replace(".000", ""),
    );
    let evidence = dead.iter().filter_map(|((from, to), it)| {
        let (time, request) = it.first_to_the_dead?;
        let text = format!(
            "{from} redirects #{request} to {to}, {} times",
            it.to_the_dead
        );
        Some(Evidence::at(time, Some(*from), Some(request), text))
    });
    let cause = Cause::new("redirects_to_the_dead", text);
    let count = dead.len() as u64;
    let mut cause = cause.shown_by(evidence, count);
    cause.evidence.sort_by_key(|it| it.time_ns);
    cause.hint = !seen.failed();
    Some(cause)
}

/// Finds a request that was redirected again and again among living replicas.
pub(super) fn redirects_in_a_circle(seen: &Seen<'_>) -> Option<Cause> {
    let most = seen.observed.most_redirected.as_ref()?;
    let dead = |id: Id| {
        let all = seen.observed.replicas.iter();
        let mut dead = all.filter(|it| it.killed.is_some() || it.death.is_some());
        dead.any(|it| it.id == id)
    };
    let to_the_living = most.hops.iter().filter(|(_, to)| !dead(*to)).count();
    // Report a loop only if the request was redirected many times, and at most half of its latest redirects led to dead
    // replicas.
    let least = match seen.failed() {
        true => GOES_ROUND,
        false => GOES_ROUND_OFTEN,
    };
    if most.times < least || 2 * to_the_living < most.hops.len() {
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
        "clients are sent round in circles: request #{} was redirected {} times in {}, {how}",
        most.request,
        most.times,
        seconds(most.last.saturating_sub(most.first)),
    );
    let evidence = [
        (most.first, "is redirected first"),
        (most.last, "is redirected last"),
    ]
    .map(|(time, what)| {
        let text = format!("#{} {what}", most.request);
        Evidence::at(time, None, Some(most.request), text)
    });
    let cause = Cause::new("redirects_in_a_circle", text).shown_by(evidence.into_iter(), 0);
    // If the run passed, the redirects did no serious harm, so report them only as a hint.
    Some(Cause {
        hint: !seen.failed(),
        ..cause
    })
}
