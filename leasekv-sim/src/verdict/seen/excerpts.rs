//! Makes an excerpt of the heaviest statements of a slice. Its outcomes and values were recorded when the lines ran.

use std::collections::BTreeMap;

use super::code::{assigns, origin};
use super::slice::{Link, Slice, Step, Weighted};
use super::stalls::{Blocker, Stall};
use super::view::{Point, STEP, View, shown};
use crate::record::sight::{Edit, Exception, Place, Probe, Sent, Value};
use crate::record::syntax::{Kind, Statement};
use crate::record::time::nanoseconds;
use crate::verdict::causes::{Excerpt, Mark, seconds};
use leasekv::id::Id;

const MAX_MARKS: usize = 5;
/// A statement with less of the slice's weight is left out.
const MIN_WEIGHT: f64 = 0.025;
/// What `time.time()` and `time.monotonic()` give when a run starts, and for how many seconds a float counts as a time.
const EPOCH: f64 = 1_767_225_600.0;
const BOOT: f64 = 1_000.0;
const HORIZON: f64 = 1e5;
/// A mark is left out if it has more lines.
const MAX_LINES: u32 = 30;
/// Of a statement with more lines, only the first and the marked ones are shown.
const WHOLE_LINES: u32 = 3;
/// Longer lines are cut.
const MAX_LINE_BYTES: usize = 400;

/// Why the statement at the innermost of `places` ran as it did.
pub(super) fn ran<'a>(view: &View<'a>, point: Point, places: &'a [Place]) -> Option<Excerpt> {
    let start = Step::at(view, point, places)?;
    let slice = Slice::of(view, &[start], None);
    let decided = slice
        .iter()
        .map(|found| found.step)
        .find(|it| it.statement.kind != Kind::Loop)
        .filter(|it| view.is_same_step(it.point, point) && it.recorded.is_some())
        .unwrap_or(start);
    draw(view, &[decided, start], &slice, None)
}

/// Where a field of a message came from. The helpers that send every message are searched last.
pub(super) fn field(view: &View<'_>, point: Point, sent: &Sent, field: &str) -> Option<Excerpt> {
    let sends = [view.code.makers(sent), view.code.places(origin(sent))].map(|places| Step::at(view, point, places));
    let found =
        sends.into_iter().flatten().map(|send| Slice::of_field(view, send, field)).find(|steps| !steps.is_empty());
    // A missing field belongs where the message is made.
    let maker = || sends[0].map(|send| vec![send]);
    draw(view, &found.or_else(maker)?, &[], None)
}

/// Why a get was answered, and with a value that lacks what came at the beginning of `stall`.
pub(super) fn answered<'a>(view: &View<'a>, point: Point, places: &'a [Place], stall: Stall) -> Option<Excerpt> {
    let start = Step::at(view, point, places)?;
    draw(view, &[start], &Slice::of(view, &[start, start.narrowed("value")], Some(stall)), None)
}

/// Why a condition, or a statement that raised an exception, had its values.
pub(super) fn probed<'a>(view: &View<'a>, id: Id, probe: &'a Probe) -> Option<Excerpt> {
    let start = Step::at(view, view.at_probe(id, probe), view.code.places(probe.stack))?.with(Some(probe));
    draw(view, &[start], &Slice::of(view, &[start], None), None)
}

pub(super) fn raised(view: &View<'_>, id: Id, exception: &Exception) -> Option<Excerpt> {
    let (point, places) = (view.after(id, exception.time), view.code.places(exception.stack));
    let place = places.iter().find(|it| it.is_traced());
    let mut recent = view.probes_before(point).take_while(|it| point.time <= it.time + STEP);
    let start = Step::at(view, point, places)?.with(recent.find(|it| it.is_raised && view.place_of(it) == place));
    draw(view, &[start], &Slice::of(view, &[start], None), None)
}

/// Why none of the `wanted` statements runs. Also returns the condition that matters most.
pub(super) fn stalled<'a>(view: &View<'a>, wanted: &[&'a Statement], stall: Stall) -> Option<(Blocker<'a>, Excerpt)> {
    let starts: Vec<_> = stall.blockers(view, wanted).into_iter().map(Step::blocking).collect();
    let slice = Slice::of(view, &starts, Some(stall));
    let mut steps = slice.iter().map(|found| &found.step).chain(&starts);
    let blocker = steps.find_map(|it| if let Link::Blocks(it) = it.link { Some(it) } else { None })?;
    // The replay may have ended before a slow timer did.
    if stall.ends_unwatched(view, blocker.skipped) {
        return None;
    }
    Some((blocker, draw(view, &[Step::blocking(blocker)], &slice, Some(stall))?))
}

/// Marks the `first` steps, and then those of `slice`.
fn draw<'a>(view: &View<'a>, first: &[Step<'a>], slice: &[Weighted<'a>], stall: Option<Stall>) -> Option<Excerpt> {
    let main = first[0];
    let further = slice.iter().filter(|found| found.weight >= MIN_WEIGHT);
    let further = further.map(|found| &found.step).filter(|it| first.iter().all(|known| !known.is(it)));
    let mut marks: Vec<_> =
        first.iter().chain(further).map(|it| (it.statement, it.point, mark(view, it, main.point))).collect();
    marks.dedup_by(|a, b| a.0.is(b.0) && a.2 == b.2);
    if let (Link::Blocks(it), Some(stall)) = (main.link, stall) {
        let remark = Some(stall.remark(view, &it));
        marks.insert(1, (it.skipped, main.point, Mark { span: it.skipped.span(), remark, ..Mark::default() }));
    }
    let mut files = BTreeMap::new();
    for (statement, point, mark) in marks.into_iter().take(MAX_MARKS) {
        let excerpt = files.entry(statement.source).or_insert_with(|| empty(view, &statement.place(), point));
        add(view, excerpt, statement, mark);
    }
    files.retain(|_, it| !it.marks.is_empty());
    let excerpt = files.remove(&main.statement.source)?;
    Some(Excerpt { elsewhere: files.into_values().collect(), ..excerpt })
}

fn empty(view: &View<'_>, place: &Place, point: Point) -> Excerpt {
    Excerpt {
        replica: point.id,
        time_ns: nanoseconds(point.time),
        file: view.code.file(place).to_owned(),
        line: place.line,
        function: place.function.to_string(),
        lines: BTreeMap::new(),
        marks: Vec::new(),
        caption: None,
        elsewhere: Vec::new(),
    }
}

/// The mark of a step. It names its replica and its time if they are not those of `main`.
fn mark(view: &View<'_>, step: &Step<'_>, main: Point) -> Mark {
    let point = step.point;
    let (outcome, values) = step.recorded.map(|it| (it.outcome, it.values.clone())).unwrap_or_default();
    // Of several targets, the mark must tell which one has changed.
    let is_clear = matches!(step.link, Link::Change)
        && (step.statement.writes.len() + step.statement.locals.len() == 1
            && assigns(step.statement, view.name(point.id, view.change(point.id, point.changes).variable))
            || step.recorded.is_none() && step.span != step.statement.span());
    let mut words = Vec::from_iter(is_clear.then(|| change(view, point)).flatten());
    words.extend((point.id != main.id).then(|| format!("in {}", point.id)));
    // Of a statement that left no record, the time is not known.
    let has_time = step.recorded.is_some() || !matches!(step.link, Link::Value);
    words
        .extend((has_time && point.time.abs_diff(main.time) > STEP / 2).then(|| format!("at {}", seconds(point.time))));
    let times = values.iter().filter_map(|(name, value)| Some((name.clone(), as_time(view, point, value)?))).collect();
    Mark { span: step.span, outcome, values, times, remark: Some(words.join(" ")).filter(|it| !it.is_empty()) }
}

/// Such as "from 3 to 4", for the change at a point. `None` for containers and times.
fn change(view: &View<'_>, point: Point) -> Option<String> {
    let value = |at: usize| match &view.change(point.id, at).edit {
        Edit::Set(it @ (Value::Plain(_) | Value::Text(_))) => Some(shown(it)).filter(|it| !it.contains(['…', '<'])),
        _ => None,
    };
    let previous = view.history_before(point, view.change(point.id, point.changes).variable).last();
    // Between two sends or reads, not every change is recorded.
    let old = previous.filter(|it| view.change(point.id, **it).order < point.order).and_then(|it| value(*it));
    Some(format!("{} to {}", old.map_or_else(|| "set".to_owned(), |it| format!("from {it}")), value(point.changes)?))
}

/// Such as "in 495 s", for a reading of a clock that the program uses.
fn as_time(view: &View<'_>, point: Point, value: &str) -> Option<String> {
    let number: f64 = value.parse().ok().filter(|_| value.contains('.') && !value.ends_with(".0"))?;
    let uses_boot = ["monotonic", "perf_counter"].iter().any(|it| view.code.callers(it).next().is_some());
    let time = number - if uses_boot && number < EPOCH { BOOT } else { EPOCH };
    let ahead = Some(time).filter(|it| (0.0..HORIZON).contains(it))? - point.time.as_secs_f64();
    let amount = format!("{:.1$} s", ahead.abs(), if ahead.abs() < 10.0 { 3 } else { 0 });
    Some(if ahead > 0.0 { format!("in {amount}") } else { format!("{amount} ago") })
}

/// Adds the first mark that begins in a line. The mark is fitted to the text, or left out if it has none.
fn add(view: &View<'_>, excerpt: &mut Excerpt, statement: &Statement, mut mark: Mark) {
    let text = |line: u32| {
        let text = view.code.line(statement.source, line).trim_end();
        if text.len() > MAX_LINE_BYTES {
            format!("{}…", &text[..text.floor_char_boundary(MAX_LINE_BYTES)])
        } else {
            text.to_owned()
        }
    };
    let span = &mut mark.span;
    // The first line stands for a whole statement.
    if *span == statement.span() {
        span.end_line = span.line;
    }
    let (first, last, from) = (text(span.line), text(span.end_line), span.line);
    span.column = first.floor_char_boundary(span.column.max(first.len() - first.trim_start().len()));
    span.end_column = last.floor_char_boundary(span.end_column);
    let is_sound = (span.line, span.column) <= (span.end_line, span.end_column) && span.end_line - from < MAX_LINES;
    if is_sound && !first.is_empty() && excerpt.marks.iter().all(|it| it.span.line != from) {
        let end = if statement.end.abs_diff(statement.line) < WHOLE_LINES { statement.end } else { statement.line };
        let lines = (statement.line..=end).chain(from..=mark.span.end_line);
        excerpt.lines.extend(lines.map(|line| (line, text(line))));
        excerpt.marks.push(mark);
    }
}
