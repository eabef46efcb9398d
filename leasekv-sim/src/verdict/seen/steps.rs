//! Describes how a replica handled one message: which variables it changed, what it sent, and which condition it tested
//! last.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. Terms:
//!
//! - A *read* is the receipt of one datagram. A *step* is the work that a replica does after a read, until its next
//!   read or for at most 2 ms.
//! - A *finding* is a sentence for the report, often with an *excerpt* of the replica's source.
//! - The *watched* time is the part of the run that was replayed under a tracer. Variables and conditions are recorded
//!   only for that time.
//! - A *probe* is the record of one execution of a condition or an assignment, with the values that it used.

use std::collections::HashSet;

use super::code::last_part;
use super::recorded_run::{Header, Point, REACTION_TIME, RecordedRun};
use super::{Notes, excerpts};
use crate::record::sight::{Change, Probe, Read, Scope, Sent, SourceLocation};
use crate::record::syntax::{Kind, Role};
use crate::verdict::causes::{Excerpt, join_with_and, seconds};
use leasekv::id::Id;
use leasekv::text::excerpt;

/// The fields of a message are quoted with at most this many characters.
const MAX_FIELDS: usize = 80;
/// The description of a step names at most this many changed variables.
const MAX_CHANGED: usize = 3;

/// The type of a message, such as "`vote`".
pub(super) fn kind(text: &str) -> String {
    match Header::of(text).kind {
        kind if kind.is_empty() => "a datagram".to_owned(),
        kind => format!("`{}`", excerpt(&kind, MAX_FIELDS)),
    }
}

/// The type of a message with its short fields, such as "`vote` (granted: false, term: 3)".
pub(super) fn message(text: &str) -> String {
    let fields: serde_json::Map<_, _> = serde_json::from_str(text).unwrap_or_default();
    let fields = fields.iter().filter(|(name, _)| !["src", "dst", "leader", "type", "MID"].contains(&name.as_str()));
    let fields =
        fields.map(|(name, value)| format!("{name}: {value}")).filter(|field| field.len() <= MAX_FIELDS / 2 - 5);
    match fields.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => kind(text),
        fields => format!("{} ({})", kind(text), excerpt(&fields, MAX_FIELDS)),
    }
}

/// Describes a received message, with its sender and the line that sent it.
pub(super) fn arrival(run: &RecordedRun<'_>, read: &Read) -> String {
    match run.send_of(read) {
        Some((id, sent)) => format!("{}, which {id} sent{}", message(&read.text), run.code.briefly_sent_at(sent)),
        None => kind(&read.text),
    }
}

/// Returns the messages that a replica sent in the step after `read`, and the point at which that step ends.
pub(super) fn step<'a>(run: &RecordedRun<'a>, id: Id, read: &Read) -> (&'a [Sent], Point) {
    let start = run.after_read(id, read);
    let next =
        run.replica(id).reads.get(run.reads_before(start).len()).filter(|next| next.time <= read.time + REACTION_TIME);
    let end = match next {
        Some(next) => Point { order: next.order, ..run.after_read(id, next) },
        None => run.after(id, read.time + REACTION_TIME),
    };
    (run.sends_before(end).get(run.sends_before(start).len()..).unwrap_or_default(), end)
}

/// Lists the variables that changed from `start` to `end`, such as "changed `self.term` (line 12 in `f`)". `None` if
/// there are none, or that time was not watched. If the program put the messages `sends` into a queue, that queue is
/// not listed.
pub(super) fn changed(run: &RecordedRun<'_>, start: Point, end: Point, sends: &[Sent]) -> Option<String> {
    let (id, replica) = (start.id, run.replica(start.id));
    let changes = replica.changes.get(start.changes..end.changes).filter(|_| run.is_watched(end.time))?;
    let is_local = |change: &Change| replica.variables[change.variable].scope == Scope::Local;
    // Local variables are usually temporaries, so omit them. The exception is a program that changes no other variables
    // after its start, because it must keep its state in the locals of its main loop.
    let has_others = replica.changes.iter().any(|change| change.order > 1 && !is_local(change));
    let mut known = HashSet::new();
    let relevant =
        changes.iter().filter(|change| !(run.holds_messages(id, change.variable) || has_others && is_local(change)));
    let is_queue = |change: &Change| change.stack.is_some() && sends.iter().any(|sent| sent.queued == change.stack);
    let mut names: Vec<String> = relevant
        .filter(|change| known.insert(change.variable) && !is_queue(change))
        .map(|change| {
            let line = run.line_of(change).strip_prefix(", ").map_or_else(String::new, |line| format!(" ({line})"));
            format!("`{}`{line}", run.name(id, change.variable))
        })
        .collect();
    if names.len() > MAX_CHANGED {
        let more = names.split_off(MAX_CHANGED).len();
        names.push(format!("{more} more"));
    }
    (!names.is_empty()).then(|| format!("changed {}", join_with_and(&names)))
}

/// Describes the test of a condition, such as "found `if granted` false".
pub(super) fn tested(run: &RecordedRun<'_>, location: &SourceLocation, probe: Option<&Probe>) -> String {
    let condition = run.code.quote(location).unwrap_or_else(|| "a condition".to_owned());
    match probe.and_then(|probe| probe.expressions.first()?.outcome) {
        Some(outcome) => format!("found {condition} {outcome}"),
        None => format!("reached {condition}"),
    }
}

/// The last condition that was tested from `start` to `end`. Conditions in a main loop or dispatcher say little about a
/// particular message. Such a condition is chosen only as a last resort, and only if it was true and read a field of
/// the message.
pub(super) fn last_test<'a>(
    run: &RecordedRun<'a>,
    start: Point,
    end: Point,
) -> Option<(&'a Probe, &'a SourceLocation)> {
    let probes = run.probes_before(end).take_while(|probe| probe.order >= start.order);
    let tests = probes
        .filter(|probe| !probe.is_raised && probe.time >= start.time)
        .filter_map(|probe| Some((probe, run.location_of(probe)?)));
    let tests =
        tests.filter_map(|probed| Some((probed, run.code.statement(probed.1).filter(|test| test.kind == Kind::Test)?)));
    let message = &run.reads_before(start).last()?.text;
    let holds = |probe: &Probe| probe.expressions.first().is_some_and(|expression| expression.outcome == Some(true));
    let is_field = |path: &str| !path.starts_with("self.") && message.contains(&format!("\"{}\"", last_part(path)));
    let tests = tests
        .filter(|(probed, test)| !run.code.is_hub(probed.1) || holds(probed.0) && test.names(Role::Read).any(is_field));
    tests.map(|probed| probed.0).min_by_key(|probed| run.code.is_hub(probed.1))
}

/// Adds a finding that begins with the text `start`, which describes `read`, and continues with what the replica then
/// did. If the replica did nothing, the finding is added only if `is_needed`.
pub(super) fn add_reaction(
    run: &RecordedRun<'_>,
    id: Id,
    read: &Read,
    (start, is_needed): (&str, bool),
    notes: &mut Notes,
) {
    let (point, (sends, end)) = (run.after_read(id, read), step(run, id, read));
    let sent = sends.first().map(|sent| {
        let to = sent.header.as_ref().map(|header| header.0).filter(|to| Some(*to) != Header::of(&read.text).src);
        let to = to.map_or_else(String::new, |to| format!(" to {to}"));
        format!("sent {}{to}{}", message(&sent.text), run.code.briefly_sent_at(sent))
    });
    let mut parts: Vec<String> = [changed(run, point, end, sends), sent].into_iter().flatten().collect();
    let sentence = |parts: &[String]| match parts {
        [] => start.to_owned(),
        _ => format!("{start}; then it {}", parts.join(", and ")),
    };
    let caption = Some(sentence(&parts));
    let is_handled = !parts.is_empty() && run.sender(read).is_some();
    let passes_on = |location| {
        is_handled && run.code.statement(location).is_some_and(|test| run.code.dispatches(test, test.span()))
    };
    let test = last_test(run, point, end).filter(|(_, location)| sends.is_empty() && !passes_on(*location));
    if let Some((probe, location)) = test {
        parts.push(format!("{} at {}", tested(run, location, Some(probe)), run.code.location(location)));
    }
    if is_needed || !parts.is_empty() {
        let excerpt = match sends.first() {
            Some(sent) => excerpts::why_it_ran(run, run.before_send(id, sent), run.code.creating_stack(sent)),
            None => test.and_then(|test| excerpts::probed(run, id, test.0)),
        };
        notes.add_captioned(point, sentence(&parts), excerpt.map(|excerpt| Excerpt { caption, ..excerpt }));
    }
}

/// Describes a read, such as "at 1.250 s, 0001 read `vote` of 0002". `with_origin` adds the message's fields and the
/// line that sent it.
pub(super) fn reading(run: &RecordedRun<'_>, id: Id, read: &Read, with_origin: bool) -> String {
    let what = match (with_origin, run.sender(read)) {
        (true, _) => arrival(run, read),
        (false, Some(sender)) => format!("{} of {sender}", kind(&read.text)),
        (false, None) => kind(&read.text),
    };
    format!("at {}, {id} read {what}", seconds(read.time))
}

/// Adds a finding that describes a read and what the replica then did.
pub(super) fn add_handling(run: &RecordedRun<'_>, id: Id, read: &Read, with_origin: bool, notes: &mut Notes) {
    add_reaction(run, id, read, (&reading(run, id, read, with_origin), with_origin), notes);
}
