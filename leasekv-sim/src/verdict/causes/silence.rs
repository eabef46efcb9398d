//! Diagnoses runs that failed because requests went unanswered.

use std::time::Duration;

use super::cause::{RuleInput, format_replicas, plural, seconds};
use super::diagnosis::{Diagnosis, Finding};
use super::guess::{Claim, Guess};
use super::kind::CauseKind;
use super::reading::{Message, REPLY_TIME, Reading, Role, in_term};
use super::standstill::{BEFORE_KILL, NEAR, keeps_failing};
use super::{elections, replication};
use crate::protocol::message::Op;
use crate::record::journal::Fate;
use crate::record::observed::{ObservedReplica, Origin, Unanswered};
use leasekv::id::Id;

/// A replica must leave at least this many requests unanswered before it is reported as having stopped answering.
const MIN_UNANSWERED: usize = 3;
/// If a replica sends a message to a peer more than this long after its last answer to a client, the report says that
/// the replica is still active.
const STILL_ACTIVE_AFTER: Duration = Duration::from_secs(1);
/// At most this many waiting puts are searched for in the messages.
const MAX_FOLLOWED: usize = 20;

/// Reports answers that a replica sent to itself instead of to clients.
pub(super) fn misdirected(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let first = input.observed.misdirected.as_ref()?;
    let all = &input.observed.replicas;
    // The message need not be meant for a client: replicas may also use types such as `ok` among themselves. So
    // report a wrong address only if the run failed and this replica never answered any client.
    let answers = all.iter().any(|it| it.id == first.by && it.answers > 0);
    if answers || !input.failed() {
        return None;
    }
    let (by, kind, time) = (first.by, &first.kind, seconds(first.time));
    let text = format!("replica {by} sent a `{kind}` to itself at {time}, and answered no client");
    let guess = Guess::new("it was meant for a client", "the `dst` of an answer must be the `src` of the request");
    let evidence = format!("{} sends a `{}` to itself", first.by, first.kind);
    let evidence = Finding::at(first.time, Some(first.by), None, evidence);
    Some(Diagnosis::new(CauseKind::MisdirectedAnswer, text).with_guess(guess).with_evidence([evidence].into_iter(), 1))
}

/// The requests that reached `replica` well before its end, and that it never answered.
fn left<'a>(input: &RuleInput<'a>, replica: &ObservedReplica) -> Vec<&'a Unanswered> {
    let to = input.observed.unanswered.iter().filter(|it| it.to == Some(replica.id) && it.fate == Fate::UnderWay);
    to.filter(|it| !input.is_in_flight(it.time) && replica.down_since().is_none_or(|end| it.time + NEAR < end))
        .collect()
}

/// Reports a replica that stopped reacting to anything, if most unanswered requests wait for it or a standstill
/// began with it. This is a hint if the run failed for another reason.
pub(super) fn deaf(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Diagnosis> {
    let reading = reading.filter(|_| input.failed())?;
    let all = input.observed.replicas.iter().map(|it| (it, left(input, it)));
    let total: usize = all.clone().map(|(_, left)| left.len()).sum();
    let mute = all.filter_map(|(replica, mut waiting)| {
        let since = replica.last_answer?;
        waiting.retain(|it| it.time >= since);
        Some((replica, since, waiting)).filter(|it| it.2.len() >= MIN_UNANSWERED)
    });
    let mute = mute.filter_map(|(replica, since, waiting)| {
        Some((replica, since, inactivity(input, reading, replica.id, &waiting)?, waiting))
    });
    let mute: Vec<_> = mute.collect();
    let has_most = 2 * mute.iter().map(|it| it.3.len()).sum::<usize>() >= total;
    let (replica, since, (last, guess), waiting) = mute.into_iter().min_by_key(|it| it.3[0].time)?;
    let last_put = input.observed.last_put.filter(|time| *time <= since + REPLY_TIME);
    let begins_standstill = last_put.is_some_and(|time| waiting[0].time <= time + NEAR);
    if !has_most && !begins_standstill {
        return None;
    }
    let (id, count) = (replica.id, waiting.len() as u64);
    let text = format!(
        "{id} has answered nothing since {}, though it got {} more{}; its last message to a replica was `{}` at {}",
        seconds(since),
        plural(count, "request"),
        replica.down_since().map_or_else(String::new, |end| format!(" before it ended at {}", seconds(end))),
        last.kind,
        seconds(last.time),
    );
    let cause =
        Diagnosis::new(CauseKind::Unanswered, text).with_guess(guess).with_evidence(evidence(id, &waiting), count);
    let explains = input.has_too_many_unanswered() || begins_standstill;
    Some(Diagnosis { hint: !explains, ..cause })
}

/// Whether the `wrong` value is that of a put which waits for the `deaf` replica.
pub(super) fn left_open(input: &RuleInput<'_>, deaf: &Diagnosis, wrong: Option<&Diagnosis>) -> bool {
    let is_pending = input.observed.wrong_value.as_ref().is_some_and(|it| matches!(it.origin, Origin::Pending(_)));
    let mut story = wrong.iter().flat_map(|it| &it.evidence);
    is_pending && story.any(|told| deaf.evidence.iter().any(|it| it.request == told.request))
}

/// Returns the last message of `id` to a replica, and a guess if it went on sending. Returns `None` if it seems to react
/// to messages, or may be waiting for others.
fn inactivity<'a>(
    input: &RuleInput<'_>,
    reading: &'a Reading<'a>,
    id: Id,
    waiting: &[&Unanswered],
) -> Option<(&'a Message<'a>, Option<Guess>)> {
    let began = waiting.first()?.time;
    let later = reading.during(began + REPLY_TIME, Duration::MAX);
    let Some(last) = later.iter().rfind(|it| it.from == id) else {
        let last = reading.messages.iter().rfind(|it| it.from == id)?;
        let ignored = later.iter().filter(|it| it.to == id && it.passed && it.role == Role::Leads).count();
        return (last.role == Role::Leads || ignored >= MAX_FOLLOWED).then_some((last, None));
    };
    let puts = waiting.iter().filter(|it| it.op == Op::Put).filter_map(|it| reading.requests.get(it.request as usize));
    let puts: Vec<_> = puts.take(MAX_FOLLOWED).collect();
    let own = || reading.during(began, Duration::MAX).iter().filter(|it| it.from == id);
    let (first, rest) = puts.split_first().filter(|(_, rest)| !rest.is_empty())?;
    let reacts = own().filter(|it| it.time > first.time + REPLY_TIME).any(|it| {
        it.role != Role::Leads
            || rest.iter().any(|put| put.time > first.time + REPLY_TIME && put.value != first.value && it.carries(put))
    });
    // It may have sent the first put on before it stopped. Then it may instead be waiting for that put's replies.
    let replies = reading.deliveries(first, Duration::MAX).into_iter().filter_map(|it| it.1).filter(|it| it.passed);
    let mut deaths = input.observed.replicas.iter().filter_map(|it| it.down_since());
    let may_wait = own().any(|it| it.carries(first))
        && (replies.count() + 1 < reading.majority || deaths.any(|it| it.abs_diff(began) < NEAR));
    (reading.shows_puts() && reading.is_led(id, began, BEFORE_KILL) && !reacts && !may_wait).then(|| {
        let text = format!(
            "{id} went on leading, but never sent the later puts: it does not handle them, or they wait behind a \
             request that is never finished"
        );
        (last, Some(reading.guess(text)))
    })
}

fn evidence(id: Id, waiting: &[&Unanswered]) -> impl Iterator<Item = Finding> {
    waiting.iter().map(move |it| {
        let text = format!("{id} gets #{}, and never answers it", it.request);
        Finding::at(it.time, Some(id), Some(it.request), text)
    })
}

/// If too many requests went unanswered, reports the replica with the most unanswered requests. A replica is not blamed
/// if it is cut off from the majority, nor for the requests of its last moments.
pub(super) fn unanswered(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Diagnosis> {
    if !input.has_too_many_unanswered() {
        return None;
    }
    let all_replicas = &input.observed.replicas;
    let living: Vec<_> = all_replicas.iter().filter(|it| !it.cut_off).map(|it| (it, left(input, it))).collect();
    let (worst, waiting) = living.iter().max_by_key(|(_, left)| left.len())?;
    let first = waiting.first()?;
    let count = waiting.len() as u64;
    let since = worst.last_answer.unwrap_or_default();
    let silent = waiting.iter().filter(|it| it.time >= since).count();
    let puts = waiting.iter().filter(|it| it.op == Op::Put).count();
    let id = worst.id;
    let mut advice = None;
    let text = if worst.answers == 0 {
        let mute = living.iter().filter(|(it, _)| it.answers == 0);
        let mute: Vec<_> = mute.filter(|(_, left)| !left.is_empty()).collect();
        let ids: Vec<Id> = mute.iter().map(|(it, _)| it.id).collect();
        if worst.last_leader_claim.is_none() && all_replicas.iter().any(|it| it.answers > 0) {
            let text = "a non-leader must answer, too, with `redirect` and the leader's ID";
            advice = Some(Guess::new(&format!("{id} did not lead"), text).claiming(Claim::FollowerIgnoresClients));
        }
        let requests = mute.iter().map(|(it, _)| it.requests).sum();
        format!(
            "{} answered no client, and got {} from {} on",
            format_replicas(&ids),
            plural(requests, "request"),
            seconds(first.time),
        )
    } else if silent >= MIN_UNANSWERED && 2 * silent >= waiting.len() {
        let still = match worst.last_message {
            Some(last) if last > since + STILL_ACTIVE_AFTER => {
                "though it went on sending messages to other replicas".to_owned()
            }
            Some(last) => format!("and sent its last message to a replica at {}", seconds(last)),
            None => "and never sent a message to a replica".to_owned(),
        };
        format!(
            "replica {id} has answered no client since {}, {still}; {} wait for it",
            seconds(since),
            plural(silent as u64, "request"),
        )
    } else if puts == 0 && input.evidence.any_put_acknowledged {
        format!(
            "replica {id} left no put but {} unanswered, the first at {}",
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
    let why = reading.filter(|_| worst.answers > 0).and_then(|it| Some(it.guess(explain(input, it, id, waiting)?)));
    Some(
        Diagnosis::new(CauseKind::Unanswered, text)
            .with_guess(why.or(advice))
            .with_evidence(evidence(id, waiting), count),
    )
}

/// Reports a replica that leaves enough gets unanswered to fail the run, although it acknowledges later puts. If no get
/// at all succeeds meanwhile, a full socket does not explain that: it delays or loses gets and puts alike.
pub(super) fn unanswered_gets(input: &RuleInput<'_>, reading: &Reading<'_>) -> Option<Diagnosis> {
    let allowed = input.counters.generated_get as f64 * input.config.maximum_get_fail_fraction;
    let was_refused = |it: &Unanswered| reading.requests.get(it.request as usize).is_some_and(keeps_failing);
    let by_replica = input.observed.replicas.iter().filter(|it| !it.cut_off).map(|replica| {
        let gets = left(input, replica).into_iter().filter(|it| it.op == Op::Get && !was_refused(it));
        (replica.id, gets.collect::<Vec<_>>())
    });
    let (id, gets) = by_replica.max_by_key(|(_, gets)| gets.len())?;
    let since = gets.get(MIN_UNANSWERED - 1)?.time;
    let later = |op| reading.requests.iter().filter(move |it| it.op == op && it.time > since);
    let serves = |op| later(op).any(|it| it.ok.is_some_and(|(_, by)| by == id));
    let answers_gets = serves(Op::Get) || later(Op::Get).any(|it| keeps_failing(it) && it.is_refused);
    (input.evidence.unanswered_get as f64 > allowed && serves(Op::Put) && !answers_gets).then(|| {
        let (count, first) = (gets.len() as u64, seconds(gets[0].time));
        let text = format!("replica {id} left {} unanswered, the first at {first}", plural(count, "get"));
        Diagnosis::new(CauseKind::Unanswered, text).with_evidence(evidence(id, &gets), count)
    })
}

/// Says what the requests that `id` left unanswered have in common, if the messages show it.
fn explain(input: &RuleInput<'_>, reading: &Reading<'_>, id: Id, waiting: &[&Unanswered]) -> Option<Guess> {
    let led = |it: &Unanswered| reading.reign_of(id, it.time).filter(|reign| reign.until >= it.time);
    let (as_leader, as_other): (Vec<&Unanswered>, Vec<&Unanswered>) = waiting.iter().partition(|it| led(it).is_some());
    // Elections explain only the requests that came shortly before or during one.
    let is_calm = |it: &&&Unanswered| {
        reading.reigns.iter().any(|reign| reign.since <= it.time && it.time + BEFORE_KILL <= reign.until)
    };
    if 2 * waiting.iter().filter(is_calm).count() < waiting.len()
        && let Some(why) = elections::needless(input, reading, waiting.first()?.time.saturating_sub(NEAR))
    {
        return Some(why);
    }
    if as_other.len() > as_leader.len() {
        return (!reading.reigns.is_empty()).then(|| {
            format!(
                "{} of them came while it sent nothing as a leader: a replica that does not lead must answer with \
                 `redirect`, or keep the request until a leader is known",
                as_other.len()
            )
            .into()
        });
    }
    let replaced = |it: &&&Unanswered| {
        led(it).is_some_and(|own| reading.reigns.iter().any(|next| next.since > own.since && next.leader != id))
            && led(it).is_some_and(|own| {
                own.until + STILL_ACTIVE_AFTER < input.duration && !input.was_down(id, own.until + STILL_ACTIVE_AFTER)
            })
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
        ).into());
    }
    let put = as_leader.iter().find(|it| it.op == Op::Put)?;
    replication::why_stuck(input, reading, reading.requests.get(put.request as usize)?)
}
