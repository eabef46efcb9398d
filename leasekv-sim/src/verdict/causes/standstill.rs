//! Diagnoses runs in which no put is acknowledged from some time on, or in which requests keep getting `fail`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::breaches;
use super::cause::{RuleInput, plural, seconds};
use super::diagnosis::{Diagnosis, Finding};
use super::guess::{Claim, Guess};
use super::kind::CauseKind;
use super::reading::Reading;
use super::{elections, replication};
use crate::protocol::message::Op;
use crate::record::exchange::{Moment, Request};
use leasekv::id::Id;

/// Without a kill, it takes this many waiting puts to show a standstill.
const MIN_WAITING: usize = 3;
/// A put that was made this long before a kill, and not acknowledged, did not get stuck because of the kill.
pub(super) const BEFORE_KILL: Duration = Duration::from_millis(500);
/// What happened more than this long before or after the beginning of a failure does not explain it.
pub(super) const NEAR: Duration = Duration::from_secs(2);
/// A request is refused persistently if it gets this many `fail`s.
const MIN_FAILS: u64 = 20;
/// A replica that refuses an attempt does so within this time.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// At most this many waiting puts are searched for in the messages.
const MAX_FOLLOWED: usize = 10;

/// A standstill, and how much is known about it.
pub(super) struct Standstill {
    pub cause: Diagnosis,
    /// Whether the cause says or guesses where the cluster is stuck.
    pub is_explained: bool,
}

/// Reports that no put was ever acknowledged, or none after some time although clients made more.
pub(super) fn standstill(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Standstill> {
    let last_put = input.observed.last_put;
    // The puts made after the last acknowledgement, as (time, number).
    let mut waiting: Vec<(Duration, u32)> = match &input.observed.exchange {
        Some(it) => it.requests.iter().filter(|it| it.op == Op::Put).map(|it| (it.time, it.number)).collect(),
        None => {
            input.observed.unanswered.iter().filter(|it| it.op == Op::Put).map(|it| (it.time, it.request)).collect()
        }
    };
    waiting.retain(|(time, _)| Some(*time) > last_put);
    let &(first_time, first) = waiting.first().filter(|(time, _)| !input.is_in_flight(*time))?;
    let kill = fatal_kill(input, first_time);
    let puts = plural(waiting.len() as u64, "put");
    let mut evidence =
        vec![Finding::at(first_time, None, Some(first), format!("put #{first} is made, and never acknowledged"))];
    let mut cause = if !input.evidence.any_put_acknowledged {
        Diagnosis::new(CauseKind::NoAnswers, never_acknowledged(input, first_time)?)
    } else if let Some((time, id)) = kill {
        let led = input.observed.unended_outages.contains(&(time, id)) && was_last_to_serve(input, id);
        let killed = format!("{} {id}", if led { "the leader" } else { "replica" });
        evidence.insert(0, Finding::at(time, Some(id), None, format!("the bench kills {killed}")));
        let text = format!(
            "the cluster did not recover: after the kill of {killed} at {} no put was acknowledged any more, for {} to \
             the end",
            seconds(time),
            seconds(input.duration.saturating_sub(time)),
        );
        Diagnosis::new(CauseKind::NoRecovery, text)
    } else if waiting.len() >= MIN_WAITING && input.failed() {
        let text = format!("no put was acknowledged since {}, though clients made {puts} more", seconds(last_put?));
        Diagnosis::new(CauseKind::Unanswered, text)
    } else {
        return None;
    };
    let is_split = reading.is_some() && lacks_majority(input);
    if is_split {
        let majority = input.config.replicas / 2 + 1;
        cause.add_fact(&format!("; in the end, no {majority} living replicas could reach each other"));
    }
    let why =
        reading.filter(|_| !input.evidence.has_malformed).and_then(|it| Some(it.guess(explain(input, it, &waiting)?)));
    let is_explained = is_split || why.is_some();
    Some(Standstill { cause: cause.with_guess(why).with_evidence(evidence.into_iter(), 0), is_explained })
}

/// Whether `id` acknowledged the last put, as far as that is known. The course takes whoever was named last for the
/// leader, which may be a candidate.
fn was_last_to_serve(input: &RuleInput<'_>, id: Id) -> bool {
    let puts = input.observed.exchange.iter().flat_map(|it| &it.requests).filter(|it| it.op == Op::Put);
    puts.filter_map(|it| it.ok).max().is_none_or(|(_, by)| by == id)
}

fn lacks_majority(input: &RuleInput<'_>) -> bool {
    input.observed.replicas.iter().filter(|it| it.is_alive() && !it.cut_off).count() <= input.config.replicas / 2
}

/// Reports a run without requests that failed because no leader was named at its end, though a majority was left.
pub(super) fn no_leader(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Diagnosis> {
    let reading =
        reading.filter(|_| input.config.requests == 0 && !input.evidence.has_leader && !lacks_majority(input))?;
    let why = match reading.reigns[..] {
        [] => elections::why_no_leader(input, reading, Duration::ZERO),
        _ => {
            let since = input.duration.saturating_sub(NEAR);
            let goes_on = reading.elections.last().is_some_and(|it| it.time >= since);
            let all: Vec<Id> = input.observed.replicas.iter().map(|it| it.id).collect();
            let needless = elections::needless(input, reading, Duration::ZERO).filter(|_| goes_on);
            needless.or_else(|| obstruction(input, reading, (since, input.duration), &all))?
        }
    };
    let text = format!("no leader is named when the run ends at {}", seconds(input.duration));
    Some(Diagnosis::new(CauseKind::NoLeader, text).with_guess(reading.guess(why)))
}

/// The kill with which the standstill began, if it began with one. `first` is the time of the first waiting put.
fn fatal_kill(input: &RuleInput<'_>, first: Duration) -> Option<Moment> {
    let killed = input.observed.replicas.iter().filter_map(|it| Some((it.killed?, it.id)));
    let kills = input.observed.unended_outages.iter().copied().chain(killed);
    kills.filter(|(time, _)| input.observed.last_put <= Some(*time) && *time <= first + BEFORE_KILL).min()
}

fn never_acknowledged(input: &RuleInput<'_>, since: Duration) -> Option<String> {
    let all = &input.observed.replicas;
    let asked = all.iter().map(|it| it.requests).sum();
    let (requests, since) = (plural(asked, "request"), seconds(since));
    (asked > 0 && input.failed()).then(|| match all.iter().map(|it| it.answers).sum() {
        0 if input.evidence.has_malformed => format!(
            "no request got a valid answer: from {since} on, the replicas got {requests}, and sent {}",
            plural(input.counters.incorrect, "malformed message"),
        ),
        0 => format!("no request was answered: from {since} on, the replicas got {requests}, and sent clients nothing"),
        answers => format!(
            "no put was ever answered with ok: from {since} on, {} got {}, {} of them redirect and {} fail",
            plural(asked, "attempt"),
            plural(answers, "answer"),
            input.counters.redirects,
            input.counters.get_failures + input.counters.put_failures,
        ),
    })
}

/// Describes a breach that kept one of `replicas` from working at some time from `since` to `until`.
pub(super) fn obstruction(
    input: &RuleInput<'_>,
    reading: &Reading<'_>,
    (since, until): (Duration, Duration),
    replicas: &[Id],
) -> Option<Guess> {
    let mut all = breaches::find(input, reading).into_iter();
    all.find(|it| it.obstructs() && it.concerns(since, until, replicas)).map(|it| it.guess)
}

fn explain(input: &RuleInput<'_>, reading: &Reading<'_>, waiting: &[(Duration, u32)]) -> Option<Guess> {
    let all = &input.observed.replicas;
    let began = waiting.first()?.0;
    let acknowledged = input.observed.last_put.unwrap_or_default();
    let is_usable = |id| all.iter().any(|it| it.id == id && it.is_alive() && !it.cut_off);
    let puts = waiting.iter().filter_map(|(_, number)| reading.requests.get(*number as usize));
    let puts: Vec<(&Request, Moment)> = puts.filter_map(|it| Some((it, it.received?))).collect();
    let leader_refuses = has_refusing_leader(reading);
    // Follows the puts that a leader got, and after which it led for `lasting`. One that is killed much later had time.
    let stuck = |lasting| {
        let had_time = |id, time| is_usable(id) || input.was_down(id, Duration::MAX) && reading.is_led(id, time, NEAR);
        let at_leader = puts.iter().filter(|&&(put, (time, id))| {
            (put.fails == 0 || !leader_refuses && is_left_open(input, put))
                && !input.is_in_flight(time)
                && had_time(id, time)
                && reading.is_led(id, time, lasting)
        });
        at_leader.take(MAX_FOLLOWED).find_map(|(put, _)| replication::why_stuck(input, reading, put))
    };
    let receivers: Vec<Id> = puts.iter().take(MAX_FOLLOWED).map(|(_, (_, id))| *id).collect();
    let obstruction = || obstruction(input, reading, (began.saturating_sub(BEFORE_KILL), began + NEAR), &receivers);
    // Kills long after the beginning of the standstill do not explain it.
    let mut deaths = all.iter().filter_map(|it| it.down_since());
    if deaths.any(|time| time > began + NEAR)
        && fatal_kill(input, began).is_none()
        && let Some(why) = obstruction().or_else(|| stuck(NEAR))
    {
        return Some(why);
    }
    if lacks_majority(input) {
        return None;
    }
    if !reading.reigns.iter().any(|it| is_usable(it.leader) && it.until >= acknowledged) {
        let Some(last) = reading.reigns.iter().max_by_key(|it| it.until) else {
            return elections::nobody_leads(input, reading, Duration::ZERO, None);
        };
        if !is_usable(last.leader) && last.until <= began + NEAR {
            // Replies to the last leader's last messages say nothing about the time after it.
            let down = all.iter().find(|it| it.id == last.leader).and_then(|it| it.down_since());
            let down = down.filter(|time| *time <= began + NEAR);
            let since = down.unwrap_or(acknowledged).max(acknowledged);
            let since = since + if down.is_some() { Duration::from_millis(10) } else { Duration::ZERO };
            return elections::nobody_leads(input, reading, since, Some(last.leader));
        }
        if all.iter().any(|it| it.id == last.leader && it.is_alive() && it.cut_off) {
            return elections::nobody_leads(input, reading, acknowledged, Some(last.leader));
        }
    }
    let leaderless = || {
        let end = reading.reigns.iter().map(|it| it.until).max().filter(|end| *end <= began + NEAR)?;
        let is_over = reading.elections.iter().filter(|it| it.time > end).count() >= MIN_WAITING;
        is_over.then(|| {
            elections::why_no_leader(input, reading, end).after(&format!("nobody led after {}; ", seconds(end)))
        })
    };
    let since = began.saturating_sub(NEAR);
    obstruction()
        .or_else(|| stuck(BEFORE_KILL))
        .or_else(|| elections::needless(input, reading, since))
        .or_else(leaderless)
        .or_else(|| elections::impatient(reading, since).filter(|_| is_stormy(reading, began)))
        .or_else(|| stuck(Duration::ZERO))
        .or_else(|| waiting.iter().find_map(|(_, number)| ignored(input, reading, *number)))
}

/// Whether there were several elections near `time`.
fn is_stormy(reading: &Reading<'_>, time: Duration) -> bool {
    reading.elections.iter().filter(|it| it.time.abs_diff(time) <= NEAR).count() >= MAX_FOLLOWED
}

/// Describes a put that a living follower left without any answer, although another replica led all the time.
fn ignored(input: &RuleInput<'_>, reading: &Reading<'_>, number: u32) -> Option<Guess> {
    let (time, id) = reading.requests.get(number as usize)?.received?;
    let reign = reading.reigns.iter().rfind(|it| it.since <= time)?;
    let is_mute = input.observed.replicas.iter().any(|it| it.id == id && it.last_answer < Some(time) && !it.cut_off);
    let had_time = reign.until > time + BEFORE_KILL && !input.was_down(id, input.duration);
    (reign.leader != id && is_mute && had_time).then(|| {
        Claim::FollowerIgnoresClients.says(format!(
            "{id} got put #{number} at {} while {} led, and never answered it: a non-leader must answer, too, with \
             `redirect` and the leader's ID",
            seconds(time),
            reign.leader,
        ))
    })
}

/// Whether the last attempt of a request without an `ok` got no answer at all. Earlier `fail`s, as during an election,
/// are then not what holds it up.
fn is_left_open(input: &RuleInput<'_>, request: &Request) -> bool {
    !request.is_refused && request.received.is_some_and(|(time, _)| time + REFUSAL_TIME < input.duration)
}

/// Whether a leader was the first to refuse a request that kept getting `fail`. No election explains that. The retries
/// also overflow sockets, so an attempt without an answer may never have reached its replica.
pub(super) fn has_refusing_leader(reading: &Reading<'_>) -> bool {
    let failed = reading.requests.iter().filter(|it| keeps_failing(it));
    failed.filter_map(|it| it.first_fail).any(|(time, by)| reading.is_led(by, time, Duration::ZERO))
}

pub(super) fn keeps_failing(request: &Request) -> bool {
    request.fails >= MIN_FAILS && request.ok.is_none()
}

/// Reports requests that got `fail` again and again and never `ok`, and what they have in common.
pub(super) fn repeated_fails(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Diagnosis> {
    let requests = &input.observed.exchange.as_ref()?.requests;
    let leader_refuses = reading.is_some_and(has_refusing_leader);
    let failed = requests.iter().filter(|it| keeps_failing(it));
    let refused: Vec<&Request> = failed.filter(|it| leader_refuses || !is_left_open(input, it)).collect();
    let (first, (time, by)) = refused.iter().filter_map(|it| Some((it, it.first_fail?))).min_by_key(|it| it.1)?;
    // If nothing succeeds any more and nobody leads, the fails are only a symptom.
    let goes_on = requests.iter().any(|it| it.ok.is_some_and(|(ok, _)| ok > time));
    let leads = input.observed.replicas.iter().any(|it| it.id == by && it.last_leader_claim >= Some(time));
    if !goes_on && !leads {
        return None;
    }
    let stored = requests.iter().filter(|it| it.op == Op::Put && it.ok.is_some());
    let stored: BTreeSet<&str> = stored.map(|it| &*it.key).collect();
    let which = if refused.iter().all(|it| it.op == Op::Get) {
        "; all of them are gets"
    } else if refused.iter().all(|it| it.op == Op::Put && stored.contains(&*it.key)) {
        "; all of them are puts that update an existing key"
    } else if refused.iter().all(|it| it.op == Op::Put) {
        "; all of them are puts"
    } else {
        ""
    };
    let text = format!(
        "from {} on, {} got `fail` {} times and never `ok`, first {} #{} from {by}{which}. A client repeats a request \
         after each `fail`",
        seconds(time),
        plural(refused.len() as u64, "request"),
        refused.iter().map(|it| it.fails).sum::<u64>(),
        first.op.name(),
        first.number,
    );
    let evidence = refused.iter().filter_map(|it| {
        let (time, by) = it.first_fail?;
        let text = format!("{by} answers {} #{} with `fail`, the first of {}", it.op.name(), it.number, it.fails);
        Some(Finding::at(time, Some(by), Some(it.number), text))
    });
    let cause = Diagnosis::new(CauseKind::RepeatedFails, text).with_evidence(evidence, refused.len() as u64);
    Some(Diagnosis { hint: !input.failed(), ..cause })
}
