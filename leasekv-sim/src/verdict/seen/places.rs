//! Finds the lines behind what a cause names: messages, crashes, and datagrams that were cut.

use std::collections::BTreeMap;
use std::time::Duration;

use super::code::origin;
use super::roles::has_any;
use super::steps::{arrival, kind, message};
use super::view::{Header, STEP, View};
use super::{Notes, excerpts};
use crate::protocol::stderr;
use crate::record::sight::{Exception, Sent, StackNumber, Value};
use crate::verdict::causes::{CauseKind, Diagnosis, Excerpt, seconds};
use crate::verdict::stored;
use leasekv::id::Id;
use leasekv::text::excerpt;

/// An exception is quoted with at most this many characters.
const MAX_EXCEPTION: usize = 200;
/// At most this many lines are told of a storm.
const STORM_LINES: usize = 2;

/// The replica and the time of a cause's first evidence that has both.
pub(super) fn subject(view: &View<'_>, cause: &Diagnosis) -> Option<(Id, Duration)> {
    let mut evidence = cause.evidence.iter().filter(|it| !it.is_guess);
    evidence.find_map(|it| Some((it.replica.filter(|id| view.is_replica(*id))?, Duration::from_nanos(it.time_ns?))))
}

fn all_sends<'a>(view: &View<'a>) -> impl Iterator<Item = (Id, &'a Sent)> {
    view.ids().flat_map(|id| view.replica(id).sends.iter().map(move |it| (id, it)))
}

/// Tells where a message was sent, and after which tests.
pub(super) fn sent(view: &View<'_>, id: Id, sent: &Sent, what: &str, notes: &mut Notes) {
    let text = format!("at {}, {id} sent {what}{}", seconds(sent.time), view.code.sent_at(sent));
    notes.add_tested(view, view.before_send(id, sent), text, view.code.makers(sent));
}

/// Tells where a message was sent whose form, or whose `field`, is wrong. That may be the fault of a helper.
fn malformed(view: &View<'_>, id: Id, sent: &Sent, what: &str, field: Option<&str>, notes: &mut Notes) {
    let queued =
        sent.queued.map_or_else(String::new, |it| format!(", from a queue that was filled{}", view.code.at(it)));
    let text = format!("{id} sent {what}{}{queued}", view.code.at(sent.stack));
    let point = view.before_send(id, sent);
    match field {
        Some(field) => notes.add_shown(point, text, excerpts::field(view, point, sent, field)),
        None => notes.add_tested(view, point, text, view.code.makers(sent)),
    }
}

/// Tells where the first incorrect message was sent, and an earlier `ok` or `fail` with its MID.
pub(super) fn incorrect(view: &View<'_>, cause: &Diagnosis, notes: &mut Notes) -> Option<()> {
    let (id, position) = view.sight.first_incorrect?;
    let first = view.sight.replica(id)?.sends.get(position)?;
    let field =
        cause.fact.split('`').nth(1).filter(|name| ["src", "dst", "leader", "type", "MID", "value"].contains(name));
    malformed(view, id, first, "that message", field, notes);
    let mid = Some(Header::of(&first.text).mid).filter(|it| !it.is_empty())?;
    let answers = all_sends(view).filter(|(by, it)| {
        (it.time < first.time || *by == id && it.order < first.order) && !view.sight.is_for_replicas(it)
    });
    let (id, earlier) =
        answers.filter(|(_, it)| it.text.contains(&mid)).find(|(_, it)| Header::of(&it.text).mid == mid)?;
    sent(view, id, earlier, &format!("{} with the same MID", kind(&earlier.text)), notes);
    Some(())
}

/// Tells where the messages of a failed start came from, or where a replica waits instead of sending its hello.
pub(super) fn start(view: &View<'_>, cause: &Diagnosis, notes: &mut Notes) -> Option<()> {
    let replicas = view.report.observed.replicas.iter().filter(|it| view.is_replica(it.id));
    if cause.kind == CauseKind::LateHello {
        let (time, by) =
            replicas.filter_map(|it| it.contacted_before_hello).min().filter(|it| view.is_replica(it.1))?;
        let it = view.replica(by).sends.iter().find(|it| it.handled == Some(time))?;
        sent(view, by, it, &kind(&it.text), notes);
        return Some(());
    }
    let mute = replicas.clone().find(|it| it.hello.is_none() && it.is_alive())?;
    match view.replica(mute.id).sends.iter().find(|it| it.time >= mute.started) {
        Some(first) => malformed(view, mute.id, first, "its first message", None, notes),
        None => {
            let wait = view.replica(mute.id).wait?;
            let text = format!("in the end, {} waits{}", mute.id, view.code.at(wait.stack));
            notes.add_tested(view, view.after(mute.id, wait.time), text, view.code.places(wait.stack));
        }
    }
    Some(())
}

pub(super) fn misdirected(view: &View<'_>, notes: &mut Notes) -> Option<()> {
    let first = view.report.observed.misdirected.as_ref()?;
    let is_it = |it: &&Sent| it.header.as_ref().is_some_and(|(to, kind)| *to == first.by && **kind == first.kind);
    malformed(view, first.by, view.sight.replica(first.by)?.sends.iter().find(is_it)?, "it", None, notes);
    Some(())
}

/// The line that filled a queue is known only for the watched time.
fn lines_known_until(view: &View<'_>) -> Duration {
    let has_queue = all_sends(view).any(|(_, it)| it.queued.is_some());
    view.watched_until.filter(|_| has_queue).unwrap_or(view.known_until)
}

/// Groups the messages between replicas by their type and the lines that are told of them. Returns the last of each and their number, the most
/// frequent first.
fn by_line<'a>(view: &View<'a>) -> Vec<(Id, &'a Sent, usize)> {
    let mut groups: BTreeMap<(String, &str), (Id, &Sent, usize)> = BTreeMap::new();
    let mut lines: BTreeMap<StackNumber, String> = BTreeMap::new();
    let until = lines_known_until(view);
    for (id, it) in all_sends(view).filter(|(_, it)| view.sight.is_for_replicas(it) && it.time <= until) {
        let kind = it.header.as_ref().map_or("", |it| &it.1);
        let line = lines.entry(origin(it)).or_insert_with(|| view.code.sent_at(it));
        let group = groups.entry((line.clone(), kind)).or_insert((id, it, 0));
        // Prefer a message whose variables are known.
        if it.time >= group.1.time && (view.is_watched(it.time) || !view.is_watched(group.1.time)) {
            (group.0, group.1) = (id, it);
        }
        group.2 += 1;
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|it| std::cmp::Reverse(it.2));
    groups
}

/// Tells which lines sent most of the messages between replicas, and in reaction to what.
pub(super) fn storm(view: &View<'_>, notes: &mut Notes) {
    let groups = by_line(view);
    let total: usize = groups.iter().map(|it| it.2).sum();
    let until = Some(lines_known_until(view)).filter(|it| *it < view.report.duration);
    let until = until.map_or_else(String::new, |it| format!(" until {}", seconds(it)));
    for (_, &(id, it, count)) in
        groups.iter().enumerate().take(STORM_LINES).filter(|(at, it)| *at == 0 || 10 * it.2 >= total)
    {
        let point = view.before_send(id, it);
        let read =
            view.handled(point).map_or_else(String::new, |it| format!(", when it had just read {}", kind(&it.text)));
        let text = format!(
            "{count} of {total} sends to replicas{until} were {}, sent{}. {id} sent {} at {}{read}",
            kind(&it.text),
            view.code.sent_at(it),
            message(&it.text),
            seconds(it.time),
        );
        notes.add_tested(view, point, text, view.code.makers(it));
    }
}

/// The `redirect` or `fail` that a cause's evidence names, or else the last one of a circle of redirects.
fn refusal<'a>(view: &View<'a>, cause: &Diagnosis, answer: &str) -> Option<(Id, &'a Sent)> {
    let blamed = subject(view, cause);
    let answers = all_sends(view).filter(|(id, it)| view.is_answer(it, answer) && blamed.is_none_or(|it| it.0 == *id));
    if cause.kind != CauseKind::RedirectsInACircle {
        return answers.into_iter().find(|(_, it)| it.handled == blamed.map(|it| it.1));
    }
    let most = view.report.observed.most_redirected.as_ref()?;
    let is_hop = |(id, sent): &(Id, &Sent)| {
        let to = Header::of(&sent.text).leader.filter(|it| view.is_replica(*it)).unwrap_or(Id::UNKNOWN);
        if blamed.is_some() { to == *id } else { most.hops.contains(&(*id, to)) }
    };
    let mut answers: Vec<_> = answers.filter(|(_, it)| it.time + STEP >= most.first && it.time <= most.last).collect();
    answers.sort_by_key(|(_, it)| (view.is_watched(it.time), it.time));
    answers.into_iter().rfind(is_hop)
}

/// Tells which line sent a `redirect` or `fail` of a cause, and which variables have the named leader.
pub(super) fn refusals(view: &View<'_>, cause: &Diagnosis, answer: &str, notes: &mut Notes) -> Option<()> {
    let (id, it) = refusal(view, cause, answer)?;
    let leader: serde_json::Value = serde_json::from_str(&it.text).unwrap_or_default();
    let leader = leader["leader"].as_str().filter(|_| answer == "redirect");
    let point = view.before_send(id, it);
    let names_it = |&at: &usize| {
        has_any(view.name(id, at), &["lead"]) && view.value(point, at) == leader.map(|it| Value::Text(it.into()))
    };
    let variables: Vec<usize> =
        (0..view.replica(id).variables.len()).filter(|it| leader.is_some() && names_it(it)).collect();
    let text = format!(
        "at {}, {id} sent a client `{answer}`{}{}",
        seconds(it.time),
        leader.map_or_else(String::new, |it| format!(" with the leader {}", excerpt(it, 10))),
        view.code.sent_at(it),
    );
    notes.add_tested(view, point, text, view.code.makers(it));
    notes.values(view, point, &variables);
    Some(())
}

/// Returns what a crash's own text lacks: the exception that was caught before the exit, or the line of the exit.
pub(super) fn ending(view: &View<'_>, cause: &Diagnosis) -> Option<String> {
    let (id, _) = subject(view, cause)?;
    let replica = view.replica(id);
    let line = |stack| view.code.places(stack).first().map(|it| format!("line {} of {}", it.line, view.code.file(it)));
    let exit = replica.exit.and_then(|(_, stack)| line(stack));
    match replica.exceptions.iter().rfind(|it| it.is_last) {
        Some(it) if it.is_caught => Some(format!(
            "; it caught an exception from {}, and then exited{}{}",
            line(it.stack)?,
            exit.map_or_else(String::new, |it| format!(" at {it}")),
            stored::seen(&quoted(it)),
        )),
        Some(it) => {
            let number = view.code.places(it.stack).first()?.line;
            let printed: [_; 2] = stderr::split(&cause.quote).into();
            Some(format!("; it was raised at {}", line(it.stack)?))
                .filter(|_| !printed.into_iter().any(|it| stderr::place(it).is_some_and(|it| it.line == number)))
        }
        None => exit.map(|it| format!("; it exited at {it}")),
    }
}

/// Tells of the last statement of a replica that crashed or hangs, and of the message that it was handling.
pub(super) fn last_step(view: &View<'_>, cause: &Diagnosis, notes: &mut Notes) -> Option<()> {
    let (id, time) = subject(view, cause)?;
    let replica = view.replica(id);
    let death = view.report.observed.replicas.iter().find(|it| it.id == id)?.death.as_ref();
    if death.is_some_and(|it| it.sent_unreadable) {
        let it = replica.sends.iter().find(|it| it.handled == Some(time) && it.header.is_none())?;
        malformed(view, id, it, "that datagram", None, notes);
        return Some(());
    }
    let raised = replica.exceptions.iter().rfind(|it| it.is_last).filter(|_| cause.kind != CauseKind::Hang);
    let ended = raised.map(|it| (it.time, it.stack)).or(replica.exit);
    let last = if cause.kind == CauseKind::Hang { replica.hang.map(|it| (time, it)) } else { ended };
    let point = view.after(id, last.map_or(time, |it| it.0));
    if let Some((stack, place)) = last.and_then(|(_, stack)| Some((stack, view.code.places(stack).first()?))) {
        let statement = view.code.quote(place).map_or_else(|| "was".to_owned(), |it| format!("ran {it}"));
        let excerpt = raised
            .map_or_else(|| excerpts::ran(view, point, view.code.places(stack)), |it| excerpts::raised(view, id, it));
        // Only a traceback has shown the callers already.
        let has_callers = raised.is_some_and(|it| !it.is_caught);
        let caption = (!has_callers).then(|| format!("{id} was{}", view.code.at(stack)));
        let text = format!("{id} {statement}{}", view.code.at(stack));
        notes.add_captioned(point, text, excerpt.map(|it| Excerpt { caption, ..it }));
    }
    let held = replica.held_read.and_then(|it| replica.reads.get(it));
    let read = held.or_else(|| view.handled(point)).filter(|_| point.time <= view.known_until)?;
    let how = if view.trigger(point) == Some(read) { "had just read" } else { "was handling" };
    notes.add(point, format!("{id} {how} {}", arrival(view, read)));
    Some(())
}

pub(super) fn quoted(exception: &Exception) -> String {
    format!("`{}`", excerpt(&exception.text, MAX_EXCEPTION))
}

/// Tells of the first datagram that was longer than the size that the program passed to `recv`.
pub(super) fn cut(view: &View<'_>, notes: &mut Notes) -> Option<()> {
    let reads = view.ids().flat_map(|id| view.replica(id).reads.iter().map(move |it| (id, it)));
    // A replay without gaps ends just after the failure, which a later datagram cannot explain.
    let until = view.watched_until.filter(|_| view.sight.gaps.is_empty()).unwrap_or(Duration::MAX);
    let cut = reads.filter(|(_, it)| it.text.len() > it.size && it.time <= until);
    let (id, first) = cut.min_by_key(|(_, it)| it.time)?;
    let text = format!(
        "at {}, {id} read only {} of the {} bytes of {}{}: the rest of a datagram is lost",
        seconds(first.time),
        first.size,
        first.text.len(),
        kind(&first.text),
        view.code.at(first.stack),
    );
    notes.add_tested(view, view.after_read(id, first), text, view.code.places(first.stack));
    Some(())
}
