//! Tells what a replica did with one message.

use std::collections::HashSet;

use super::code::last_part;
use super::view::{Header, Point, STEP, View};
use super::{Notes, excerpts};
use crate::record::sight::{Change, Place, Probe, Read, Scope, Sent};
use crate::record::syntax::{Kind, Role};
use crate::verdict::causes::{Excerpt, join_with_and, seconds};
use leasekv::id::Id;
use leasekv::text::excerpt;

/// The fields of a message are quoted with at most this many characters.
const MAX_FIELDS: usize = 80;
/// A reaction names at most this many variables.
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
    let fields = fields.map(|(name, value)| format!("{name}: {value}")).filter(|it| it.len() <= MAX_FIELDS / 2 - 5);
    match fields.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => kind(text),
        fields => format!("{} ({})", kind(text), excerpt(&fields, MAX_FIELDS)),
    }
}

/// A message with its sender and the line that sent it.
pub(super) fn arrival(view: &View<'_>, read: &Read) -> String {
    match view.send_of(read) {
        Some((id, sent)) => format!("{}, which {id} sent{}", message(&read.text), view.code.briefly_sent_at(sent)),
        None => kind(&read.text),
    }
}

/// The sends after a read, and the point at which its step ends.
pub(super) fn step<'a>(view: &View<'a>, id: Id, read: &Read) -> (&'a [Sent], Point) {
    let start = view.after_read(id, read);
    let next = view.replica(id).reads.get(view.reads_before(start).len()).filter(|it| it.time <= read.time + STEP);
    let end = match next {
        Some(next) => Point { order: next.order, ..view.after_read(id, next) },
        None => view.after(id, read.time + STEP),
    };
    (view.sends_before(end).get(view.sends_before(start).len()..).unwrap_or_default(), end)
}

/// Such as "changed `self.term` (line 12 in `f`)". `None` if it changed nothing, or that is not known.
pub(super) fn changed(view: &View<'_>, start: Point, end: Point, sends: &[Sent]) -> Option<String> {
    let (id, replica) = (start.id, view.replica(start.id));
    let changes = replica.changes.get(start.changes..end.changes).filter(|_| view.is_watched(end.time))?;
    let is_local = |change: &Change| replica.variables[change.variable].scope == Scope::Local;
    // The locals of a main loop matter only in a program that keeps its state there.
    let has_others = replica.changes.iter().any(|it| it.order > 1 && !is_local(it));
    let mut known = HashSet::new();
    let told = changes.iter().filter(|it| !(view.is_passing(id, it.variable) || has_others && is_local(it)));
    let is_queue = |it: &Change| it.stack.is_some() && sends.iter().any(|sent| sent.queued == it.stack);
    let mut names: Vec<String> = told
        .filter(|it| known.insert(it.variable) && !is_queue(it))
        .map(|change| {
            let line = view.line_of(change).strip_prefix(", ").map_or_else(String::new, |it| format!(" ({it})"));
            format!("`{}`{line}", view.name(id, change.variable))
        })
        .collect();
    if names.len() > MAX_CHANGED {
        let more = names.split_off(MAX_CHANGED).len();
        names.push(format!("{more} more"));
    }
    (!names.is_empty()).then(|| format!("changed {}", join_with_and(&names)))
}

/// Such as "found `if granted` false".
pub(super) fn tested(view: &View<'_>, place: &Place, probe: Option<&Probe>) -> String {
    let condition = view.code.quote(place).unwrap_or_else(|| "a condition".to_owned());
    match probe.and_then(|it| it.expressions.first()?.outcome) {
        Some(outcome) => format!("found {condition} {outcome}"),
        None => format!("reached {condition}"),
    }
}

/// The last condition that was tested from `start` to `end`. A main loop's own conditions say nothing about a message.
pub(super) fn last_test<'a>(view: &View<'a>, start: Point, end: Point) -> Option<(&'a Probe, &'a Place)> {
    let probes = view.probes_before(end).take_while(|it| it.order >= start.order);
    let tests =
        probes.filter(|it| !it.is_raised && it.time >= start.time).filter_map(|it| Some((it, view.place_of(it)?)));
    let tests = tests.filter_map(|it| Some((it, view.code.statement(it.1).filter(|it| it.kind == Kind::Test)?)));
    let message = &view.reads_before(start).last()?.text;
    let holds = |probe: &Probe| probe.expressions.first().is_some_and(|it| it.outcome == Some(true));
    let is_field = |path: &str| !path.starts_with("self.") && message.contains(&format!("\"{}\"", last_part(path)));
    let tests =
        tests.filter(|(it, test)| !view.code.is_hub(it.1) || holds(it.0) && test.names(Role::Read).any(is_field));
    tests.map(|it| it.0).min_by_key(|it| view.code.is_hub(it.1))
}

/// Completes `start`, which tells of a read, with what the replica then did, and adds it to the notes. Unless
/// `is_needed`, nothing is added if it did nothing.
pub(super) fn add_reaction(view: &View<'_>, id: Id, read: &Read, (start, is_needed): (&str, bool), notes: &mut Notes) {
    let (point, (sends, end)) = (view.after_read(id, read), step(view, id, read));
    let sent = sends.first().map(|it| {
        let to = it.header.as_ref().map(|it| it.0).filter(|to| Some(*to) != Header::of(&read.text).src);
        let to = to.map_or_else(String::new, |it| format!(" to {it}"));
        format!("sent {}{to}{}", message(&it.text), view.code.briefly_sent_at(it))
    });
    let mut parts: Vec<String> = [changed(view, point, end, sends), sent].into_iter().flatten().collect();
    let sentence = |parts: &[String]| match parts {
        [] => start.to_owned(),
        _ => format!("{start}; then it {}", parts.join(", and ")),
    };
    let caption = Some(sentence(&parts));
    let is_handled = !parts.is_empty() && view.sender(read).is_some();
    let passes_on =
        |place| is_handled && view.code.statement(place).is_some_and(|test| view.code.dispatches(test, test.span()));
    let test = last_test(view, point, end).filter(|(_, place)| sends.is_empty() && !passes_on(*place));
    if let Some((probe, place)) = test {
        parts.push(format!("{} at {}", tested(view, place, Some(probe)), view.code.place(place)));
    }
    if is_needed || !parts.is_empty() {
        let excerpt = match sends.first() {
            Some(it) => excerpts::ran(view, view.before_send(id, it), view.code.makers(it)),
            None => test.and_then(|it| excerpts::probed(view, id, it.0)),
        };
        notes.add_captioned(point, sentence(&parts), excerpt.map(|it| Excerpt { caption, ..it }));
    }
}

/// Tells of a read. `with_origin` adds the line that sent the message.
pub(super) fn reading(view: &View<'_>, id: Id, read: &Read, with_origin: bool) -> String {
    let what = match (with_origin, view.sender(read)) {
        (true, _) => arrival(view, read),
        (false, Some(sender)) => format!("{} of {sender}", kind(&read.text)),
        (false, None) => kind(&read.text),
    };
    format!("at {}, {id} read {what}", seconds(read.time))
}

/// Adds a read and the reaction to it.
pub(super) fn add_handling(view: &View<'_>, id: Id, read: &Read, with_origin: bool, notes: &mut Notes) {
    add_reaction(view, id, read, (&reading(view, id, read, with_origin), with_origin), notes);
}
