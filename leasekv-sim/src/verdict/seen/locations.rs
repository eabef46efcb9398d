//! Finds the source lines behind the events that a cause of a failure names: wrong messages, crashes and truncated
//! datagrams. Most functions here handle one kind of cause, and add their findings to [`Notes`].
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. Terms:
//!
//! - A *cause* is a reason for the failure that the bench has found in the messages alone. Its *evidence* names the
//!   replicas, times and requests concerned.
//! - A *finding* is a sentence that is added to a cause, often with an *excerpt*: annotated lines of the replica's
//!   source.
//! - The *watched* time is the part of the run that was replayed under a tracer. Variables and conditions are recorded
//!   only for that time.
//! - `hello` is the message with which a replica announces that it has started. `MID` is the ID of a client's message.
//!
//! A function that returns `Option<()>` returns `None` if it stops early, because the recording lacks what it needs.

use std::collections::BTreeMap;
use std::time::Duration;

use super::code::creating_stack_with_helpers;
use super::recorded_run::{Header, REACTION_TIME, RecordedRun};
use super::roles::contains_any;
use super::steps::{arrival, kind, message};
use super::{Notes, excerpts};
use crate::protocol::stderr;
use crate::record::sight::{Exception, Sent, StackNumber, Value};
use crate::verdict::causes::{CauseKind, Diagnosis, Excerpt, seconds};
use crate::verdict::stored;
use leasekv::id::Id;
use leasekv::text::excerpt;

/// An exception is quoted with at most this many characters.
const MAX_EXCEPTION: usize = 200;
/// For a message storm, at most this many of the source lines that sent the messages are reported.
const STORM_LINES: usize = 2;

/// The replica and the time that a cause is about, taken from the first recorded fact in its evidence that names both.
pub(super) fn replica_and_time(run: &RecordedRun<'_>, cause: &Diagnosis) -> Option<(Id, Duration)> {
    let mut evidence = cause.evidence.iter().filter(|item| !item.is_guess);
    evidence
        .find_map(|item| Some((item.replica.filter(|id| run.is_replica(*id))?, Duration::from_nanos(item.time_ns?))))
}

fn all_sends<'a>(run: &RecordedRun<'a>) -> impl Iterator<Item = (Id, &'a Sent)> {
    run.ids().flat_map(|id| run.replica(id).sends.iter().map(move |sent| (id, sent)))
}

/// Reports the line that sent a message, and the conditions that led there.
pub(super) fn sent(run: &RecordedRun<'_>, id: Id, sent: &Sent, what: &str, notes: &mut Notes) {
    let text = format!("at {}, {id} sent {what}{}", seconds(sent.time), run.code.sent_at(sent));
    notes.add_explained(run, run.before_send(id, sent), text, run.code.creating_stack(sent));
}

/// Reports the line that sent a message whose format, or whose `field`, is wrong. The call stack includes shared send
/// helpers, because the bug may be in one of them.
fn malformed(run: &RecordedRun<'_>, id: Id, sent: &Sent, what: &str, field: Option<&str>, notes: &mut Notes) {
    let queued =
        sent.queued.map_or_else(String::new, |stack| format!(", from a queue that was filled{}", run.code.at(stack)));
    let text = format!("{id} sent {what}{}{queued}", run.code.at(sent.stack));
    let point = run.before_send(id, sent);
    match field {
        Some(field) => notes.add_with_excerpt(point, text, excerpts::field(run, point, sent, field)),
        None => notes.add_explained(run, point, text, run.code.creating_stack(sent)),
    }
}

/// Reports the line that sent the first incorrect message, and the line of any earlier answer to a client with the same
/// message ID.
pub(super) fn report_incorrect_message(run: &RecordedRun<'_>, cause: &Diagnosis, notes: &mut Notes) -> Option<()> {
    let (id, position) = run.sight.first_incorrect?;
    let first = run.sight.replica(id)?.sends.get(position)?;
    let field =
        cause.fact.split('`').nth(1).filter(|name| ["src", "dst", "leader", "type", "MID", "value"].contains(name));
    malformed(run, id, first, "that message", field, notes);
    let mid = Some(Header::of(&first.text).mid).filter(|mid| !mid.is_empty())?;
    let answers = all_sends(run).filter(|(by, sent)| {
        (sent.time < first.time || *by == id && sent.order < first.order) && !run.sight.is_for_replicas(sent)
    });
    let (id, earlier) =
        answers.filter(|(_, sent)| sent.text.contains(&mid)).find(|(_, sent)| Header::of(&sent.text).mid == mid)?;
    sent(run, id, earlier, &format!("{} with the same MID", kind(&earlier.text)), notes);
    Some(())
}

/// Explains a missing or late `hello`. Reports the line that sent the offending message, or the line at which a replica
/// waits instead of sending its `hello`.
pub(super) fn report_missing_hello(run: &RecordedRun<'_>, cause: &Diagnosis, notes: &mut Notes) -> Option<()> {
    let replicas = run.report.observed.replicas.iter().filter(|replica| run.is_replica(replica.id));
    if cause.kind == CauseKind::LateHello {
        let (time, by) = replicas
            .filter_map(|replica| replica.contacted_before_hello)
            .min()
            .filter(|contact| run.is_replica(contact.1))?;
        let early = run.replica(by).sends.iter().find(|sent| sent.handled == Some(time))?;
        sent(run, by, early, &kind(&early.text), notes);
        return Some(());
    }
    let mute = replicas.clone().find(|replica| replica.hello.is_none() && replica.is_alive())?;
    match run.replica(mute.id).sends.iter().find(|sent| sent.time >= mute.started) {
        Some(first) => malformed(run, mute.id, first, "its first message", None, notes),
        None => {
            let wait = run.replica(mute.id).wait?;
            let text = format!("in the end, {} waits{}", mute.id, run.code.at(wait.stack));
            notes.add_explained(run, run.after(mute.id, wait.time), text, run.code.locations(wait.stack));
        }
    }
    Some(())
}

/// Reports the line that sent the first answer which a replica addressed to itself instead of the client.
pub(super) fn misdirected(run: &RecordedRun<'_>, notes: &mut Notes) -> Option<()> {
    let first = run.report.observed.misdirected.as_ref()?;
    let is_wanted =
        |sent: &&Sent| sent.header.as_ref().is_some_and(|(to, kind)| *to == first.by && **kind == first.kind);
    malformed(run, first.by, run.sight.replica(first.by)?.sends.iter().find(is_wanted)?, "it", None, notes);
    Some(())
}

/// The time up to which the recording shows the line that created each message. If the program puts its messages into a
/// queue and sends them later, only the tracer sees that line, so the result is the end of the watched time.
fn lines_known_until(run: &RecordedRun<'_>) -> Duration {
    let has_queue = all_sends(run).any(|(_, sent)| sent.queued.is_some());
    run.watched_until.filter(|_| has_queue).unwrap_or(run.known_until)
}

/// Groups the messages between replicas by their type and by the call stack that created them. Returns the latest
/// message of each group, with its sender and the size of the group, the largest group first.
fn by_line<'a>(run: &RecordedRun<'a>) -> Vec<(Id, &'a Sent, usize)> {
    let mut groups: BTreeMap<(String, &str), (Id, &Sent, usize)> = BTreeMap::new();
    let mut lines: BTreeMap<StackNumber, String> = BTreeMap::new();
    let until = lines_known_until(run);
    for (id, send) in all_sends(run).filter(|(_, sent)| run.sight.is_for_replicas(sent) && sent.time <= until) {
        let kind = send.header.as_ref().map_or("", |header| &header.1);
        let line = lines.entry(creating_stack_with_helpers(send)).or_insert_with(|| run.code.sent_at(send));
        let group = groups.entry((line.clone(), kind)).or_insert((id, send, 0));
        // Prefer a message whose variables are known.
        if send.time >= group.1.time && (run.is_watched(send.time) || !run.is_watched(group.1.time)) {
            (group.0, group.1) = (id, send);
        }
        group.2 += 1;
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.2));
    groups
}

/// Explains a message storm: reports the lines that sent most of the messages between replicas, and the messages to
/// which they reacted.
pub(super) fn storm(run: &RecordedRun<'_>, notes: &mut Notes) {
    let groups = by_line(run);
    let total: usize = groups.iter().map(|group| group.2).sum();
    let until = Some(lines_known_until(run)).filter(|time| *time < run.report.duration);
    let until = until.map_or_else(String::new, |time| format!(" until {}", seconds(time)));
    for (_, &(id, example, count)) in
        groups.iter().enumerate().take(STORM_LINES).filter(|(at, group)| *at == 0 || 10 * group.2 >= total)
    {
        let point = run.before_send(id, example);
        let read = run
            .handled_read(point)
            .map_or_else(String::new, |read| format!(", when it had just read {}", kind(&read.text)));
        let text = format!(
            "{count} of {total} sends to replicas{until} were {}, sent{}. {id} sent {} at {}{read}",
            kind(&example.text),
            run.code.sent_at(example),
            message(&example.text),
            seconds(example.time),
        );
        notes.add_explained(run, point, text, run.code.creating_stack(example));
    }
}

/// Finds the `redirect` or `fail` that a cause's evidence names. For a cycle of redirects, finds the last redirect of
/// the cycle, preferring one in the watched time.
fn refusal<'a>(run: &RecordedRun<'a>, cause: &Diagnosis, answer: &str) -> Option<(Id, &'a Sent)> {
    let blamed = replica_and_time(run, cause);
    let answers =
        all_sends(run).filter(|(id, sent)| run.is_answer(sent, answer) && blamed.is_none_or(|blamed| blamed.0 == *id));
    if cause.kind != CauseKind::RedirectsInACircle {
        return answers.into_iter().find(|(_, sent)| sent.handled == blamed.map(|blamed| blamed.1));
    }
    let most = run.report.observed.most_redirected.as_ref()?;
    let is_hop = |(id, sent): &(Id, &Sent)| {
        let to = Header::of(&sent.text).leader.filter(|leader| run.is_replica(*leader)).unwrap_or(Id::UNKNOWN);
        if blamed.is_some() { to == *id } else { most.hops.contains(&(*id, to)) }
    };
    let mut answers: Vec<_> =
        answers.filter(|(_, sent)| sent.time + REACTION_TIME >= most.first && sent.time <= most.last).collect();
    answers.sort_by_key(|(_, sent)| (run.is_watched(sent.time), sent.time));
    answers.into_iter().rfind(is_hop)
}

/// Reports the line that sent the `redirect` or `fail` of a cause. For a redirect, also reports the variables that hold
/// the ID of the leader that it names.
pub(super) fn refusals(run: &RecordedRun<'_>, cause: &Diagnosis, answer: &str, notes: &mut Notes) -> Option<()> {
    let (id, reply) = refusal(run, cause, answer)?;
    let leader: serde_json::Value = serde_json::from_str(&reply.text).unwrap_or_default();
    let leader = leader["leader"].as_str().filter(|_| answer == "redirect");
    let point = run.before_send(id, reply);
    let holds_leader = |&at: &usize| {
        contains_any(run.name(id, at), &["lead"])
            && run.value(point, at) == leader.map(|leader| Value::Text(leader.into()))
    };
    let variables: Vec<usize> =
        (0..run.replica(id).variables.len()).filter(|at| leader.is_some() && holds_leader(at)).collect();
    let text = format!(
        "at {}, {id} sent a client `{answer}`{}{}",
        seconds(reply.time),
        leader.map_or_else(String::new, |leader| format!(" with the leader {}", excerpt(leader, 10))),
        run.code.sent_at(reply),
    );
    notes.add_explained(run, point, text, run.code.creating_stack(reply));
    notes.add_values(run, point, &variables);
    Some(())
}

/// Returns text to append to the description of a crash. It names one of these:
///
/// - the exception that the replica caught just before it exited
/// - the line of an uncaught exception, unless the quoted traceback already shows that line
/// - the line at which the replica exited
pub(super) fn describe_exit(run: &RecordedRun<'_>, cause: &Diagnosis) -> Option<String> {
    let (id, _) = replica_and_time(run, cause)?;
    let replica = run.replica(id);
    let line = |stack| {
        run.code
            .locations(stack)
            .first()
            .map(|location| format!("line {} of {}", location.line, run.code.file(location)))
    };
    let exit = replica.exit.and_then(|(_, stack)| line(stack));
    match replica.exceptions.iter().rfind(|exception| exception.is_last) {
        Some(exception) if exception.is_caught => Some(format!(
            "; it caught an exception from {}, and then exited{}{}",
            line(exception.stack)?,
            exit.map_or_else(String::new, |location| format!(" at {location}")),
            stored::quoted_suffix(&quoted(exception)),
        )),
        Some(exception) => {
            let number = run.code.locations(exception.stack).first()?.line;
            let printed: [_; 2] = stderr::split(&cause.quote).into();
            let is_printed =
                printed.into_iter().any(|text| stderr::location(text).is_some_and(|location| location.line == number));
            (!is_printed).then_some(format!("; it was raised at {}", line(exception.stack)?))
        }
        None => exit.map(|location| format!("; it exited at {location}")),
    }
}

/// Reports the last statement of a replica that crashed or hangs, and the message that it was handling.
pub(super) fn last_step(run: &RecordedRun<'_>, cause: &Diagnosis, notes: &mut Notes) -> Option<()> {
    let (id, time) = replica_and_time(run, cause)?;
    let replica = run.replica(id);
    let death = run.report.observed.replicas.iter().find(|replica| replica.id == id)?.death.as_ref();
    if death.is_some_and(|death| death.sent_unreadable) {
        let unreadable = replica.sends.iter().find(|sent| sent.handled == Some(time) && sent.header.is_none())?;
        malformed(run, id, unreadable, "that datagram", None, notes);
        return Some(());
    }
    let raised =
        replica.exceptions.iter().rfind(|exception| exception.is_last).filter(|_| cause.kind != CauseKind::Hang);
    let ended = raised.map(|exception| (exception.time, exception.stack)).or(replica.exit);
    let last = if cause.kind == CauseKind::Hang { replica.hang.map(|stack| (time, stack)) } else { ended };
    let point = run.after(id, last.map_or(time, |last| last.0));
    if let Some((stack, location)) = last.and_then(|(_, stack)| Some((stack, run.code.locations(stack).first()?))) {
        let statement = run.code.quote(location).map_or_else(|| "was".to_owned(), |quote| format!("ran {quote}"));
        let excerpt = raised.map_or_else(
            || excerpts::why_it_ran(run, point, run.code.locations(stack)),
            |exception| excerpts::raised(run, id, exception),
        );
        // After an uncaught exception, the traceback already shows the call stack. Otherwise the caption must show it.
        let has_callers = raised.is_some_and(|exception| !exception.is_caught);
        let caption = (!has_callers).then(|| format!("{id} was{}", run.code.at(stack)));
        let text = format!("{id} {statement}{}", run.code.at(stack));
        notes.add_captioned(point, text, excerpt.map(|excerpt| Excerpt { caption, ..excerpt }));
    }
    let held = replica.held_read.and_then(|index| replica.reads.get(index));
    let read = held.or_else(|| run.handled_read(point)).filter(|_| point.time <= run.known_until)?;
    let how = if run.triggering_read(point) == Some(read) { "had just read" } else { "was handling" };
    notes.add(point, format!("{id} {how} {}", arrival(run, read)));
    Some(())
}

pub(super) fn quoted(exception: &Exception) -> String {
    format!("`{}`", excerpt(&exception.text, MAX_EXCEPTION))
}

/// Reports the first datagram that was truncated because it was longer than the size that the program passed to `recv`.
pub(super) fn report_truncated_datagram(run: &RecordedRun<'_>, notes: &mut Notes) -> Option<()> {
    let reads = run.ids().flat_map(|id| run.replica(id).reads.iter().map(move |read| (id, read)));
    // The watched time normally ends just after the failure, so a later datagram cannot have caused the failure. That
    // does not hold if the recording has gaps, because a limit on time or size may then have ended the replay early.
    let until = run.watched_until.filter(|_| run.sight.gaps.is_empty()).unwrap_or(Duration::MAX);
    let cut = reads.filter(|(_, read)| read.text.len() > read.size && read.time <= until);
    let (id, first) = cut.min_by_key(|(_, read)| read.time)?;
    let text = format!(
        "at {}, {id} read only {} of the {} bytes of {}{}: the rest of a datagram is lost",
        seconds(first.time),
        first.size,
        first.text.len(),
        kind(&first.text),
        run.code.at(first.stack),
    );
    notes.add_explained(run, run.after_read(id, first), text, run.code.locations(first.stack));
    Some(())
}
