//! Makes excerpts of the source. Each outcome and value in them comes from a probe, which was taken when the line ran.

use std::collections::BTreeMap;

use super::view::{Point, STEP, View};
use crate::record::sight::{Exception, Place, Probe, Span};
use crate::record::time::nanoseconds;
use crate::verdict::causes::{Excerpt, Mark, seconds};
use leasekv::id::Id;

const MAX_MARKS: usize = 5;
/// A mark is left out if it has more lines.
const MAX_LINES: u32 = 30;
/// Longer lines are cut.
const MAX_LINE_BYTES: usize = 400;

/// A statement, the innermost of `places`, and two of the conditions that were tested on the way there.
pub(super) fn way(view: &View<'_>, point: Point, places: &[Place]) -> Option<Excerpt> {
    way_through(view, point, places, false)
}

/// Like [`way`]. With `wants_caller`, the second condition is that of a caller, which may have decided on the call.
pub(super) fn way_through(view: &View<'_>, point: Point, places: &[Place], wants_caller: bool) -> Option<Excerpt> {
    let place = places.iter().find(|it| it.is_traced())?;
    let mut excerpt = empty(view, point, place);
    add_line(view, &mut excerpt, place, None);
    let last_read = view.reads_before(point).last().map_or(0, |it| it.order);
    let tests = view.code.conditions(places).into_iter().filter(|it| it.source == place.source);
    let probes = tests.filter_map(|test| {
        let mut recent =
            view.probes_before(point).take_while(|it| it.order > last_read || point.time <= it.time + STEP);
        recent.find(|it| !it.is_raised && view.place_of(it) == Some(test)).map(|it| (it, test))
    });
    let probes: Vec<(&Probe, &Place)> = probes.collect();
    let is_caller = |it: &&(&Probe, &Place)| it.1.function != probes[0].1.function && !view.code.is_hub(it.1);
    // A main loop's condition adds nothing to one of the function itself.
    let second = probes.get(1).filter(|it| it.1.function == probes[0].1.function || !view.code.is_hub(it.1));
    for (probe, _) in
        probes.first().into_iter().chain(probes.iter().find(|it| wants_caller && is_caller(it)).or(second))
    {
        add_probe(view, &mut excerpt, probe);
    }
    finish(excerpt)
}

/// A condition, with the statements behind it.
pub(super) fn test(view: &View<'_>, id: Id, probe: &Probe) -> Option<Excerpt> {
    let mut excerpt = empty(view, view.at_probe(id, probe), view.place_of(probe)?);
    add_probe(view, &mut excerpt, probe);
    finish(excerpt)
}

/// A condition, and the first line of a branch that it has skipped. Without a probe, the condition is only marked.
pub(super) fn skipped(
    view: &View<'_>,
    point: Point,
    places: [&Place; 2],
    probe: Option<&Probe>,
    remark: String,
) -> Option<Excerpt> {
    let [condition, branch] = places;
    let mut excerpt = empty(view, point, condition);
    match probe {
        Some(probe) => add_probe(view, &mut excerpt, probe),
        None => add_line(view, &mut excerpt, condition, None),
    }
    add_line(view, &mut excerpt, branch, Some(remark));
    finish(excerpt)
}

/// The statement that raised an exception with its values, or else with the conditions on the way there.
pub(super) fn raised(view: &View<'_>, id: Id, exception: &Exception) -> Option<Excerpt> {
    let (point, places) = (view.after(id, exception.time), view.code.places(exception.stack));
    let place = places.iter().find(|it| it.is_traced());
    let mut recent = view.probes_before(point).take_while(|it| point.time <= it.time + STEP);
    let probe = recent.find(|it| it.is_raised && view.place_of(it) == place);
    let probe = probe.filter(|it| it.expressions.iter().any(|it| !it.values.is_empty()));
    probe.and_then(|it| test(view, id, it)).or_else(|| way(view, point, places))
}

fn empty(view: &View<'_>, point: Point, place: &Place) -> Excerpt {
    Excerpt {
        replica: point.id,
        time_ns: nanoseconds(point.time),
        file: view.code.file(place).to_owned(),
        line: place.line,
        function: place.function.to_string(),
        lines: BTreeMap::new(),
        marks: Vec::new(),
        caption: None,
    }
}

fn finish(excerpt: Excerpt) -> Option<Excerpt> {
    Some(excerpt).filter(|it| !it.marks.is_empty())
}

fn add_line(view: &View<'_>, excerpt: &mut Excerpt, place: &Place, remark: Option<String>) {
    let span = Span { line: place.line, column: 0, end_line: place.line, end_column: usize::MAX };
    add(view, excerpt, place, Mark { span, remark, ..Mark::default() });
}

fn add_probe(view: &View<'_>, excerpt: &mut Excerpt, probe: &Probe) {
    let Some(place) = view.place_of(probe) else { return };
    // The program may have waited since.
    let remark = (nanoseconds(probe.time + STEP / 2) < excerpt.time_ns).then(|| format!("at {}", seconds(probe.time)));
    for (at, it) in probe.expressions.iter().enumerate() {
        let start = if at == 0 { place.line } else { it.span.line };
        let mark = Mark { span: it.span, outcome: it.outcome, values: it.values.clone(), remark: remark.clone() };
        add(view, excerpt, &Place { line: start, ..place.clone() }, mark);
    }
}

/// Adds a mark, and the lines from `start` to its end. The mark is fitted to the text, or left out if it has none.
fn add(view: &View<'_>, excerpt: &mut Excerpt, start: &Place, mut mark: Mark) {
    let text = |line: u32| {
        let text = view.code.line(start.source, line).trim_end();
        if text.len() > MAX_LINE_BYTES {
            format!("{}…", &text[..text.floor_char_boundary(MAX_LINE_BYTES)])
        } else {
            text.to_owned()
        }
    };
    let span = &mut mark.span;
    let (first, last, from) = (text(span.line), text(span.end_line), start.line.min(span.line));
    span.column = first.floor_char_boundary(span.column.max(first.len() - first.trim_start().len()));
    span.end_column = last.floor_char_boundary(span.end_column);
    let is_sound = (span.line, span.column) <= (span.end_line, span.end_column) && span.end_line - from < MAX_LINES;
    if is_sound
        && excerpt.marks.len() < MAX_MARKS
        && !first.is_empty()
        && excerpt.marks.iter().all(|it| it.span != mark.span)
    {
        excerpt.lines.extend((from..=mark.span.end_line).map(|line| (line, text(line))));
        excerpt.marks.push(mark);
    }
}
