//! Finds problems in the replicas' network traffic and printed output, even if the run passed.

use std::time::Duration;

use super::cause::{RuleInput, join_with_and, milliseconds, plural, seconds};
use super::diagnosis::{Diagnosis, Finding};
use super::guess::Guess;
use super::kind::CauseKind;
use super::reading::{Reading, Role, senders};
use super::{elections, replication, standstill};
use crate::protocol::message::AnswerKind;
use crate::record::observed::MessageTypeCounts;
use leasekv::text::printable;

/// A leader change is blamed on missing heartbeats only if the old leader sent nothing for this many milliseconds.
const SILENT_MS: u128 = 50;
/// Some symptoms also occur now and then in a healthy run, such as two replicas both claiming to lead. Such a symptom
/// is reported only if it occurs at least this many times.
const MIN_OCCURRENCES: usize = 3;
/// A replica that prints at least this many bytes is reported for excessive output.
const MUCH_PRINTED_BYTES: u64 = 5_000_000;
/// A traffic spike is reported only if the busiest second has at least this many messages.
const STORM_MESSAGES: u64 = 2_000;
/// A traffic spike is reported only if `peak messages per second / average client requests per second` is at least this
/// high.
const STORM_MESSAGES_PER_REQUEST: f64 = 20.0;
/// The report of a message storm lists at most this many message types.
const SHOWN_TYPES: usize = 3;
/// Elections belong to one storm if each follows the one before within this time.
const STORM_GAP: Duration = Duration::from_millis(100);
const ONLY_LEADERS: &str = "only a leader puts its own ID into `leader`";

/// Reports a run that ended because the replicas had sent more messages than the config allows.
pub(super) fn storm(input: &RuleInput<'_>, reading: Option<&Reading<'_>>) -> Option<Diagnosis> {
    let total = input.counters.total_msgs;
    if total < input.config.max_packets {
        return None;
    }
    let why = misplaced_answers(input).or_else(|| reading.and_then(|it| Some(it.guess(explain_storm(input, it)?))));
    let text = format!(
        "message storm: {total} messages between replicas by {}, which ended the run; {}",
        seconds(input.duration),
        describe_types(input),
    );
    let mut cause = with_storm_evidence(Diagnosis::new(CauseKind::MessageStorm, text).with_guess(why), input);
    if let Some((busiest, time)) = cause.evidence.first_mut().zip(reading.and_then(|it| storm_start(input, it))) {
        *busiest = Finding::at(time, None, None, std::mem::take(&mut busiest.text));
    }
    Some(Diagnosis { hint: !input.failed(), ..cause })
}

/// The most frequent type between replicas, if the course's protocol has it for refusing a client.
fn refusal_in_storm(input: &RuleInput<'_>) -> Option<&'static str> {
    let most = by_count(&input.observed.types).into_iter().next()?;
    [AnswerKind::Redirect, AnswerKind::Fail].map(AnswerKind::name).into_iter().find(|name| *name == most.kind)
}

fn misplaced_answers(input: &RuleInput<'_>) -> Option<Guess> {
    let assumes = format!("`{}` is meant for clients", refusal_in_storm(input)?);
    Some(Guess::new(&assumes, "a replica takes another replica's message for a client's request, and answers it"))
}

/// The time within the busiest second from which messages came at the rate of a storm.
fn storm_start(input: &RuleInput<'_>, reading: &Reading<'_>) -> Option<Duration> {
    let since = Duration::from_secs(busiest_second(input)?.0 as u64);
    let mut bursts = reading.during(since, since + Duration::from_secs(1)).windows(STORM_MESSAGES as usize / 40);
    bursts.find(|it| it[it.len() - 1].time < it[0].time + Duration::from_millis(25)).map(|it| it[0].time)
}

/// Explains a storm by what its last messages were for.
fn explain_storm(input: &RuleInput<'_>, reading: &Reading<'_>) -> Option<Guess> {
    let recent = &reading.messages[reading.messages.len() * 3 / 4..];
    let since = recent.first()?.time;
    if reading.reigns.is_empty() && !reading.elections.is_empty() {
        elections::nobody_leads(input, reading, Duration::ZERO, None)?;
        return Some(elections::why_no_leader(input, reading, Duration::ZERO));
    }
    let obstruction = || standstill::obstruction(input, reading, (since, input.duration), &senders(recent));
    if 5 * recent.iter().filter(|it| it.role == Role::Asks).count() < recent.len() {
        return obstruction()
            .or_else(|| replication::why_storm(input, reading, recent))
            .or_else(|| elections::needless(input, reading, since));
    }
    let earlier = reading.elections.iter().rev().filter(|it| it.time < since);
    let began = earlier.fold(since, |began, it| if it.time + STORM_GAP >= began { it.time } else { began });
    let is_leaderless = reading.reigns.iter().all(|it| it.until < since);
    elections::impatient(reading, began)
        .or_else(|| elections::needless(input, reading, began))
        .or_else(|| is_leaderless.then(|| elections::why_no_leader(input, reading, since)))
        .or_else(obstruction)
}

/// Reports a traffic spike: one second with far more messages than the client load justifies. Skips runs that hit the
/// message limit, because `storm` reports those.
pub(super) fn traffic_spike(input: &RuleInput<'_>) -> Option<Diagnosis> {
    if storm(input, None).is_some() {
        return None;
    }
    let (second, count) = busiest_second(input)?;
    let lifetime = input.config.lifetime.as_secs_f64().max(1.0);
    let requests = f64::from(input.config.requests) / lifetime;
    if count < STORM_MESSAGES || (count as f64) < STORM_MESSAGES_PER_REQUEST * requests {
        return None;
    }
    let text = format!(
        "message storm: {count} messages between replicas in second {second} alone, where {requests:.0} requests \
         a second were made; {}",
        describe_types(input),
    );
    Some(with_storm_evidence(
        Diagnosis::hint(CauseKind::MessageStorm, text).with_guess(misplaced_answers(input)),
        input,
    ))
}

/// Returns the run's busiest second, as (seconds since the start, message count).
fn busiest_second(input: &RuleInput<'_>) -> Option<(usize, u64)> {
    let seconds = input.observed.per_second.iter().copied().enumerate();
    seconds.max_by_key(|(_, count)| *count)
}

/// Describes the most frequent message types.
fn describe_types(input: &RuleInput<'_>) -> String {
    let total = input.counters.total_msgs;
    let types = by_count(&input.observed.types);
    // Skip message types that make up less than 1 % of the traffic.
    let types = types.iter().filter(|it| 100 * it.count() >= total);
    let types = types.take(SHOWN_TYPES).map(|it| {
        let share = it.count() as f64 / total.max(1) as f64 * 100.0;
        format!("{share:.0} % `{}`{}", printable(&it.kind), describe_main_sender(input, it))
    });
    let types = join_with_and(&types.collect::<Vec<_>>());
    match refusal_in_storm(input) {
        Some(kind) => format!("{types}; these `{kind}` messages go to replicas, not to clients"),
        None => types,
    }
}

/// Adds evidence to the report of a message storm: the busiest second, and the message count per type.
fn with_storm_evidence(cause: Diagnosis, input: &RuleInput<'_>) -> Diagnosis {
    let types = by_count(&input.observed.types);
    let types = types.iter().map(|it| Finding::without_time(format!("{} `{}`", it.count(), printable(&it.kind))));
    let busiest = busiest_second(input).map(|(second, count)| {
        let text = format!("the busiest second: {}", plural(count, "message"));
        let time = Duration::from_secs(second as u64);
        Finding::at(time, None, None, text)
    });
    cause.with_evidence(busiest.into_iter().chain(types), 0)
}

/// Names the replica that sent more than half of the messages of a type. If there is none, says how many
/// replicas sent such messages.
fn describe_main_sender(input: &RuleInput<'_>, it: &MessageTypeCounts) -> String {
    let most = it.senders.iter().enumerate().max_by_key(|(_, sent)| **sent);
    match most {
        Some((index, sent)) if 2 * sent > it.count() => {
            format!(" mostly by {}", input.observed.replicas[index].id)
        }
        _ => match it.senders.iter().filter(|sent| **sent > 0).count() {
            count if count < it.senders.len() => format!(" by {count} replicas"),
            _ => " by all".to_owned(),
        },
    }
}

/// Sorts message types by their number of messages, the most frequent first.
pub(crate) fn by_count(types: &[MessageTypeCounts]) -> Vec<&MessageTypeCounts> {
    let mut types: Vec<&MessageTypeCounts> = types.iter().collect();
    types.sort_by_key(|it| std::cmp::Reverse(it.count()));
    types
}

/// Detects two replicas that take turns claiming to be the leader while the network is not partitioned.
pub(super) fn two_leaders(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let two = &input.observed.two_leaders;
    let first = two.examples.first()?;
    // During a normal election, two replicas may briefly both claim to lead. So tolerate one or two such cases.
    if two.examples.len() < MIN_OCCURRENCES {
        return None;
    }
    let (one, other) = (first.one.min(first.other), first.one.max(first.other));
    let text = format!(
        "{one} and {other} took turns naming themselves as `leader`, {} from {} on, without a partition",
        times(two.count),
        seconds(first.time),
    );
    let evidence = two.examples.iter().map(|it| {
        let text = format!("{} names itself, as did {} just before", it.one, it.other);
        Finding::at(it.time, Some(it.one), None, text)
    });
    let guess = Guess::new(ONLY_LEADERS, "there are two leaders");
    Some(Diagnosis::hint(CauseKind::TwoLeaders, text).with_guess(guess).with_evidence(evidence, two.count))
}

/// Finds healthy leaders that were replaced because they sent nothing for too long.
pub(super) fn silent_leader(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let deposed = &input.observed.deposed;
    let silent = deposed.examples.iter();
    let silent = silent.filter(|it| it.silence.as_millis() >= SILENT_MS);
    let silent: Vec<_> = silent.collect();
    let first = silent.first()?;
    // A correct leader can also seem silent: while it waits for its disk, or now and then if messages are lost. So
    // report nothing in runs with disks, and only repeated cases in runs with message loss.
    if input.config.has_disks() || input.config.drops > 0.0 && silent.len() < MIN_OCCURRENCES {
        return None;
    }
    let text = format!(
        "{} did not name itself as `leader` to any replica for {}, then {} named itself though no fault had hit {}; \
         that was seen {}",
        first.from,
        milliseconds(first.silence),
        first.to,
        first.from,
        times(silent.len() as u64),
    );
    let evidence = silent.iter().map(|it| {
        let silence = milliseconds(it.silence);
        let text = format!("{} names itself {silence} after {} last did", it.to, it.from);
        Finding::at(it.time, Some(it.to), None, text)
    });
    let guess = Guess::new(ONLY_LEADERS, "leaders send too few heartbeats");
    Some(Diagnosis::hint(CauseKind::SilentLeader, text).with_guess(guess).with_evidence(evidence, silent.len() as u64))
}

/// Reports replicas that print so much that it may slow them down. If the run failed and such a replica left requests
/// unanswered, the printing is reported as a cause of the failure; otherwise only as a hint.
pub(super) fn excessive_output(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let loud = input.observed.replicas.iter();
    let loud = loud.filter(|it| it.printed.bytes >= MUCH_PRINTED_BYTES);
    let loud: Vec<_> = loud.collect();
    let most = loud.iter().max_by_key(|it| it.printed.bytes)?;
    let text = format!(
        "replica {} prints excessively: {:.0} MB in {}",
        most.id,
        most.printed.bytes as f64 / 1e6,
        plural(most.printed.lines, "line"),
    );
    let evidence = loud.iter().map(|it| Finding {
        replica: Some(it.id),
        ..Finding::without_time(format!("{} printed {:.0} MB", it.id, it.printed.bytes as f64 / 1e6))
    });
    let mut unanswered = input.observed.unanswered.iter();
    let explains = input.failed() && unanswered.any(|it| loud.iter().any(|loud| it.to == Some(loud.id)));
    let guess = Guess::new("printing is slow", "that is what it spends its time on");
    let cause =
        Diagnosis::new(CauseKind::PrintsWithoutEnd, text).with_guess(guess).with_evidence(evidence, loud.len() as u64);
    Some(Diagnosis { hint: !explains, ..cause })
}

/// Formats a count as "once", "2 times", and so on.
fn times(count: u64) -> String {
    match count {
        1 => "once".to_owned(),
        _ => format!("{count} times"),
    }
}
