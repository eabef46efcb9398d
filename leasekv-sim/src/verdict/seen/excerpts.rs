//! Builds the source excerpts for the report.
//!
//! An excerpt shows the highest-ranked statements of a [slice](super::slice), that is, those which best explain a
//! symptom. Each has a *mark*, which points at the relevant expression and gives the outcome and the values that were
//! recorded when it ran.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. Terms:
//!
//! - The *symptom* is the statement to be explained, such as the one that sent a wrong message.
//! - A *slice* is the set of statements on which the symptom depends. Each has a *weight*, which estimates how likely
//!   it is to hold the bug. The weights add up to at most 1.
//! - A `Step` is one execution of a statement in a slice.
//! - A *probe* is the record of one execution of a condition or an assignment, with the values that it used.
//! - A *stall* is a lack of progress since some time, such as a put that is never applied. Its *blocker* is the
//!   condition that keeps the needed statement from running.

use std::collections::BTreeMap;

use super::code::{assigns, creating_stack_with_helpers};
use super::recorded_run::{Point, REACTION_TIME, RecordedRun, format_value};
use super::slice::{Link, Slice, Step, Weighted};
use super::stalls::{Blocker, Stall};
use crate::record::sight::{Edit, Exception, Probe, Sent, SourceLocation, Value};
use crate::record::syntax::{Kind, Statement};
use crate::record::time::nanoseconds;
use crate::verdict::causes::{Excerpt, Mark, seconds};
use leasekv::id::Id;

const MAX_MARKS: usize = 5;
/// A statement whose weight is below this is left out.
const MIN_WEIGHT: f64 = 0.025;
/// `EPOCH` and `BOOT` are the values of `time.time()` and `time.monotonic()` at the start of a simulated run. A float
/// is taken for a clock reading if it is less than `MAX_CLOCK_SECONDS` seconds after one of them.
const EPOCH: f64 = 1_767_225_600.0;
const BOOT: f64 = 1_000.0;
const MAX_CLOCK_SECONDS: f64 = 1e5;
/// A mark that spans more lines than this is left out.
const MAX_LINES: u32 = 30;
/// A statement of up to this many lines is shown in full. Of a longer one, only the first line and the marked lines are
/// shown.
const WHOLE_LINES: u32 = 3;
/// Longer lines are cut.
const MAX_LINE_BYTES: usize = 400;

/// An excerpt that explains why the innermost statement of the call stack `locations` ran as it did.
pub(super) fn why_it_ran<'a>(run: &RecordedRun<'a>, point: Point, locations: &'a [SourceLocation]) -> Option<Excerpt> {
    let start = Step::at(run, point, locations)?;
    let slice = Slice::of(run, &[start], None);
    let decided = slice
        .iter()
        .map(|found| found.step)
        .find(|step| step.statement.kind != Kind::Loop)
        .filter(|step| run.is_same_step(step.point, point) && step.recorded.is_some())
        .unwrap_or(start);
    build_excerpt(run, &[decided, start], &slice, None)
}

/// An excerpt that shows where a field of a sent message came from. Shared helpers that send every message are searched
/// last.
pub(super) fn field(run: &RecordedRun<'_>, point: Point, sent: &Sent, field: &str) -> Option<Excerpt> {
    let sends = [run.code.creating_stack(sent), run.code.locations(creating_stack_with_helpers(sent))]
        .map(|locations| Step::at(run, point, locations));
    let found =
        sends.into_iter().flatten().map(|send| Slice::of_field(run, send, field)).find(|steps| !steps.is_empty());
    // If no statement sets the field, show the statement that creates the message.
    let maker = || sends[0].map(|send| vec![send]);
    build_excerpt(run, &found.or_else(maker)?, &[], None)
}

/// An excerpt for a get that returned an outdated value. It explains why the answer was sent, and why the answer lacks
/// a newer put. `stall` begins at the time of that put.
pub(super) fn answered<'a>(
    run: &RecordedRun<'a>,
    point: Point,
    locations: &'a [SourceLocation],
    stall: Stall,
) -> Option<Excerpt> {
    let start = Step::at(run, point, locations)?;
    build_excerpt(run, &[start], &Slice::of(run, &[start, start.narrowed("value")], Some(stall)), None)
}

/// An excerpt that explains the values in a recorded condition, or in a statement that raised an exception.
pub(super) fn probed<'a>(run: &RecordedRun<'a>, id: Id, probe: &'a Probe) -> Option<Excerpt> {
    let start = Step::at(run, run.at_probe(id, probe), run.code.locations(probe.stack))?.with(Some(probe));
    build_excerpt(run, &[start], &Slice::of(run, &[start], None), None)
}

/// An excerpt that explains the values in the statement that raised `exception`.
pub(super) fn raised(run: &RecordedRun<'_>, id: Id, exception: &Exception) -> Option<Excerpt> {
    let (point, locations) = (run.after(id, exception.time), run.code.locations(exception.stack));
    let location = locations.iter().find(|location| location.is_traced());
    let mut recent = run.probes_before(point).take_while(|probe| point.time <= probe.time + REACTION_TIME);
    let start = Step::at(run, point, locations)?
        .with(recent.find(|probe| probe.is_raised && run.location_of(probe) == location));
    build_excerpt(run, &[start], &Slice::of(run, &[start], None), None)
}

/// An excerpt that explains why none of the `wanted` statements runs. Also returns the highest-ranked condition that
/// blocks them.
pub(super) fn stalled<'a>(
    run: &RecordedRun<'a>,
    wanted: &[&'a Statement],
    stall: Stall,
) -> Option<(Blocker<'a>, Excerpt)> {
    let starts: Vec<_> = stall.blockers(run, wanted).into_iter().map(Step::blocking).collect();
    let slice = Slice::of(run, &starts, Some(stall));
    let mut steps = slice.iter().map(|found| &found.step).chain(&starts);
    let blocker = steps.find_map(|step| if let Link::Blocks(blocker) = step.link { Some(blocker) } else { None })?;
    // The statement may only have been waiting for a long timer, which fired after the replay ended.
    if stall.runs_after_watched_time(run, blocker.skipped) {
        return None;
    }
    Some((blocker, build_excerpt(run, &[Step::blocking(blocker)], &slice, Some(stall))?))
}

/// Builds an excerpt with marks for the `first` steps, and then for the highest-ranked steps of `slice`, up to
/// [`MAX_MARKS`].
fn build_excerpt<'a>(
    run: &RecordedRun<'a>,
    first: &[Step<'a>],
    slice: &[Weighted<'a>],
    stall: Option<Stall>,
) -> Option<Excerpt> {
    let main = first[0];
    let further = slice.iter().filter(|found| found.weight >= MIN_WEIGHT);
    let further = further.map(|found| &found.step).filter(|step| first.iter().all(|known| !known.is(step)));
    // The slice finds a `return` by the name of its function, which another class may use too.
    let further =
        further.filter(|step| step.statement.kind != Kind::Jump || run.may_have_run(step.point, step.statement));
    let mut marks: Vec<_> =
        first.iter().chain(further).map(|step| (step.statement, step.point, mark(run, step, main.point))).collect();
    marks.dedup_by(|a, b| a.0.is(b.0) && a.2 == b.2);
    if let (Link::Blocks(blocker), Some(stall)) = (main.link, stall) {
        let remark = Some(stall.remark(run, &blocker));
        marks
            .insert(1, (blocker.skipped, main.point, Mark { span: blocker.skipped.span(), remark, ..Mark::default() }));
    }
    let mut files = BTreeMap::new();
    for (statement, point, mark) in marks.into_iter().take(MAX_MARKS) {
        let excerpt = files.entry(statement.source).or_insert_with(|| empty(run, &statement.location(), point));
        add(run, excerpt, statement, mark);
    }
    files.retain(|_, excerpt| !excerpt.marks.is_empty());
    let excerpt = files.remove(&main.statement.source)?;
    Some(Excerpt { elsewhere: files.into_values().collect(), ..excerpt })
}

fn empty(run: &RecordedRun<'_>, location: &SourceLocation, point: Point) -> Excerpt {
    Excerpt {
        replica: point.id,
        time_ns: nanoseconds(point.time),
        file: run.code.file(location).to_owned(),
        line: location.line,
        function: location.function.to_string(),
        lines: BTreeMap::new(),
        marks: Vec::new(),
        caption: None,
        elsewhere: Vec::new(),
    }
}

/// Builds the mark for a step. The mark names the step's replica and time if they differ from those of `main`.
fn mark(run: &RecordedRun<'_>, step: &Step<'_>, main: Point) -> Mark {
    let point = step.point;
    let (outcome, values) =
        step.recorded.map(|expression| (expression.outcome, expression.values.clone())).unwrap_or_default();
    // Describe the change only if it is clear which variable it refers to: the statement has a single target, or the
    // mark points at one of several.
    let is_clear = matches!(step.link, Link::Change)
        && (step.statement.writes.len() + step.statement.locals.len() == 1
            && assigns(step.statement, run.name(point.id, run.change(point.id, point.changes).variable))
            || step.recorded.is_none() && step.span != step.statement.span());
    let mut words = Vec::from_iter(is_clear.then(|| change(run, point)).flatten());
    words.extend((point.id != main.id).then(|| format!("in {}", point.id)));
    // If a statement only computed a value and has no probe, the time at which it ran is unknown. A `def` is marked
    // because nothing calls it, so it has no time either.
    let has_time =
        step.recorded.is_some() || !matches!(step.link, Link::Value) && step.statement.kind != Kind::Function;
    words.extend(
        (has_time && point.time.abs_diff(main.time) > REACTION_TIME / 2).then(|| format!("at {}", seconds(point.time))),
    );
    let times = values.iter().filter_map(|(name, value)| Some((name.clone(), as_time(run, point, value)?))).collect();
    Mark { span: step.span, outcome, values, times, remark: Some(words.join(" ")).filter(|remark| !remark.is_empty()) }
}

/// Describes the change that follows `point`, such as "from 3 to 4". `None` for containers, opaque objects, and values
/// that would be truncated, such as clock readings.
fn change(run: &RecordedRun<'_>, point: Point) -> Option<String> {
    let value = |at: usize| match &run.change(point.id, at).edit {
        Edit::Set(simple @ (Value::Plain(_) | Value::Text(_))) => {
            Some(format_value(simple)).filter(|text| !text.contains(['…', '<']))
        }
        _ => None,
    };
    let previous = run.history_before(point, run.change(point.id, point.changes).variable).last();
    // Between two sends or reads, not every change is recorded. So the previous recorded value is certain to be the old
    // value only if the replica has sent or read since then.
    let old = previous.filter(|at| run.change(point.id, **at).order < point.order).and_then(|at| value(*at));
    Some(format!("{} to {}", old.map_or_else(|| "set".to_owned(), |old| format!("from {old}")), value(point.changes)?))
}

/// If `value` looks like a clock reading, describes it relative to `point`, such as "in 495 s" or "0.150 s ago".
fn as_time(run: &RecordedRun<'_>, point: Point, value: &str) -> Option<String> {
    let number: f64 = value.parse().ok().filter(|_| value.contains('.') && !value.ends_with(".0"))?;
    let uses_boot = ["monotonic", "perf_counter"].iter().any(|clock| run.code.callers(clock).next().is_some());
    let time = number - if uses_boot && number < EPOCH { BOOT } else { EPOCH };
    let ahead = Some(time).filter(|time| (0.0..MAX_CLOCK_SECONDS).contains(time))? - point.time.as_secs_f64();
    let amount = format!("{:.1$} s", ahead.abs(), if ahead.abs() < 10.0 { 3 } else { 0 });
    Some(if ahead > 0.0 { format!("in {amount}") } else { format!("{amount} ago") })
}

/// Adds a mark and its source lines to `excerpt`. The mark's span is clamped to the text. The mark is dropped if its
/// line is empty or already has a mark, or if it spans too many lines.
fn add(run: &RecordedRun<'_>, excerpt: &mut Excerpt, statement: &Statement, mut mark: Mark) {
    let text = |line: u32| {
        let text = run.code.line(statement.source, line).trim_end();
        if text.len() > MAX_LINE_BYTES {
            format!("{}…", &text[..text.floor_char_boundary(MAX_LINE_BYTES)])
        } else {
            text.to_owned()
        }
    };
    let span = &mut mark.span;
    // For a whole statement, mark only the first line.
    if *span == statement.span() {
        span.end_line = span.line;
    }
    let (first, last, from) = (text(span.line), text(span.end_line), span.line);
    span.column = first.floor_char_boundary(span.column.max(first.len() - first.trim_start().len()));
    span.end_column = last.floor_char_boundary(span.end_column);
    let is_valid = (span.line, span.column) <= (span.end_line, span.end_column) && span.end_line - from < MAX_LINES;
    if is_valid && !first.is_empty() && excerpt.marks.iter().all(|known| known.span.line != from) {
        let end = if statement.end.abs_diff(statement.line) < WHOLE_LINES { statement.end } else { statement.line };
        let lines = (statement.line..=end).chain(from..=mark.span.end_line);
        excerpt.lines.extend(lines.map(|line| (line, text(line))));
        excerpt.marks.push(mark);
    }
}
