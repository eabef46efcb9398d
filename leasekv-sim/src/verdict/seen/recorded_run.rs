//! Queries on the recording of a run: what a replica had sent and read, and what its variables held, at a given point.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python.
//!
//! The recording of a replica has four lists: sends and reads of datagrams, changes of variables, and *probes*. A probe
//! is one execution of a condition or an assignment, with the values that it used. Many events share a timestamp, so a
//! [`Point`] also has a position among the sends and reads, and among the changes.
//!
//! Changes and probes exist only for the *watched* part of the run, which was replayed under a tracer. A *read* is the
//! receipt of one datagram. A *step* is the work that a replica does after a read, until its next read or for at most
//! [`REACTION_TIME`].
//!
//! A variable is identified by its index in the replica's list of variables, and a change by its index in the list of
//! changes.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use serde::Deserialize;

use super::code::{Code, last_part};
use crate::record::exchange::Request;
use crate::record::sight::{Change, Edit, Gap, Order, Probe, Read, Replica, Sent, Sight, SourceLocation, Value};
use crate::record::syntax::Statement;
use crate::record::time::nanoseconds;
use crate::verdict::causes::{State, join_with_and, plural, seconds};
use crate::verdict::report::Report;
use leasekv::id::Id;
use leasekv::text::excerpt;

/// What a replica does within this time after a read, and before its next read, counts as its reaction to that message.
pub(super) const REACTION_TIME: Duration = Duration::from_millis(2);
/// A value with a longer text is truncated, or described by its size.
const MAX_VALUE: usize = 60;
/// How many of the sender's latest sends are searched to find the one that matches a received datagram.
const MAX_IN_FLIGHT: usize = 2_000;

/// A point in the execution of a replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub id: Id,
    pub time: Duration,
    /// The sequence number of the replica's next send or read.
    pub order: Order,
    /// How many changes of the replica's variables have happened. This is also the index of the next change.
    pub changes: usize,
}

/// The fields of a message that the protocol between clients and replicas defines, such as `src`, `type` and `MID`. If
/// a field is missing or is not a string, it is empty here.
#[derive(Debug, Default)]
pub(super) struct Header {
    pub src: Option<Id>,
    pub leader: Option<Id>,
    pub kind: String,
    pub mid: String,
    pub value: Option<String>,
}

impl Header {
    pub(super) fn of(text: &str) -> Header {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Keys {
            src: serde_json::Value,
            leader: serde_json::Value,
            r#type: serde_json::Value,
            #[serde(rename = "MID")]
            mid: serde_json::Value,
            value: serde_json::Value,
        }
        let keys: Keys = serde_json::from_str(text).unwrap_or_default();
        let text = |value: serde_json::Value| value.as_str().map(str::to_owned);
        Header {
            src: text(keys.src).and_then(|id| id.parse().ok()),
            leader: text(keys.leader).and_then(|id| id.parse().ok()),
            kind: text(keys.r#type).unwrap_or_default(),
            mid: text(keys.mid).unwrap_or_default(),
            value: text(keys.value),
        }
    }
}

/// The recording of a run (`sight`) and its report, with indexes for the queries.
pub(super) struct RecordedRun<'a> {
    pub sight: &'a Sight,
    pub report: &'a Report,
    pub code: Code<'a>,
    /// The time up to which all sends and reads were recorded.
    pub known_until: Duration,
    /// The time up to which the variables were recorded as well. `None` if the run was not replayed under the tracer.
    pub watched_until: Option<Duration>,
    /// For each replica and variable, the indices of its changes.
    histories: Vec<Vec<Vec<usize>>>,
    /// The variables that have held a whole message, as pairs of a replica's index and a variable's index.
    message_variables: HashSet<(usize, usize)>,
    /// The indices of the changes that each statement has made, by replica index, source file and line.
    changes_by: HashMap<(usize, usize, u32), Vec<usize>>,
}

impl<'a> RecordedRun<'a> {
    pub(super) fn new(report: &'a Report, sight: &'a Sight) -> RecordedRun<'a> {
        let gaps = sight.gaps.iter().filter_map(|gap| if let Gap::Places(time) = gap { Some(*time) } else { None });
        let known_until = gaps.fold(report.duration, Duration::min);
        let histories = sight.replicas.iter().map(|replica| {
            let mut histories = vec![Vec::new(); replica.variables.len()];
            replica.changes.iter().enumerate().for_each(|(at, change)| histories[change.variable].push(at));
            histories
        });
        let watched_until = sight.watched_until.map(|until| until.min(known_until));
        let message_variables = sight.replicas.iter().enumerate().flat_map(|(index, replica)| {
            replica.changes.iter().filter(|change| is_message(&change.edit)).map(move |change| (index, change.variable))
        });
        let (histories, message_variables) = (histories.collect(), message_variables.collect());
        let mut changes_by: HashMap<_, Vec<usize>> = HashMap::new();
        for (index, replica) in sight.replicas.iter().enumerate() {
            for (at, change) in replica.changes.iter().enumerate() {
                if let Some(location) = change.stack.and_then(|stack| sight.stacks.get(stack)?.first()) {
                    changes_by.entry((index, location.source, location.line)).or_default().push(at);
                }
            }
        }
        RecordedRun {
            sight,
            report,
            code: Code::new(sight),
            known_until,
            watched_until,
            histories,
            message_variables,
            changes_by,
        }
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = Id> + Clone + use<> {
        (0..=u16::MAX).take(self.sight.replicas.len()).map(Id)
    }

    pub(super) fn is_replica(&self, id: Id) -> bool {
        self.sight.replica(id).is_some()
    }

    pub(super) fn replica(&self, id: Id) -> &'a Replica {
        &self.sight.replicas[usize::from(id.0)]
    }

    pub(super) fn majority(&self) -> usize {
        self.report.config.replicas / 2 + 1
    }

    /// Whether a replica has run without a break from `since` to `until`.
    pub(super) fn is_up(&self, id: Id, since: Duration, until: Duration) -> bool {
        let mut replica = self.report.observed.replicas.iter().filter(|replica| replica.id == id);
        replica.any(|replica| replica.started <= since && replica.down_since().is_none_or(|end| end > until))
    }

    pub(super) fn requests(&self) -> &'a [Request] {
        self.sight.exchange.as_ref().map_or(&[], |exchange| &exchange.requests)
    }

    /// Whether the value of `put` identifies it. That is not always so: a client's concurrent puts to one key have the
    /// same value.
    pub(super) fn is_unique(&self, put: &Request) -> bool {
        put.value.is_some()
            && self.requests().iter().all(|other| other.value != put.value || other.number == put.number)
    }

    /// The text for a put that was found by its value: "put #3", or "the value of put #3" if other puts have that value
    /// too.
    pub(super) fn put_name(&self, put: &Request) -> String {
        format!("{}put #{}", if self.is_unique(put) { "" } else { "the value of " }, put.number)
    }

    pub(super) fn is_watched(&self, time: Duration) -> bool {
        self.watched_until.is_some_and(|until| time <= until)
    }

    // Points.

    fn before(&self, id: Id, time: Duration, order: Order) -> Point {
        Point { id, time, order, changes: self.replica(id).changes.partition_point(|change| change.order <= order) }
    }

    pub(super) fn before_send(&self, id: Id, sent: &Sent) -> Point {
        self.before(id, sent.time, sent.order)
    }

    pub(super) fn after_read(&self, id: Id, read: &Read) -> Point {
        Point { order: read.order + 1, ..self.before(id, read.time, read.order) }
    }

    pub(super) fn before_change(&self, id: Id, changes: usize) -> Point {
        let Change { time, order, .. } = self.replica(id).changes[changes];
        Point { id, time, order, changes }
    }

    /// The point after everything that a replica has done up to `time`.
    pub(super) fn after(&self, id: Id, time: Duration) -> Point {
        let replica = self.replica(id);
        let sent =
            replica.sends[..replica.sends.partition_point(|sent| sent.time <= time)].last().map(|sent| sent.order + 1);
        let read =
            replica.reads[..replica.reads.partition_point(|read| read.time <= time)].last().map(|read| read.order + 1);
        let changes = replica.changes.partition_point(|change| change.time <= time);
        Point { id, time, order: sent.max(read).unwrap_or(0), changes }
    }

    // Probes.

    pub(super) fn at_probe(&self, id: Id, probe: &Probe) -> Point {
        Point { id, time: probe.time, order: probe.order, changes: probe.changes }
    }

    /// The probes up to a point, the last one first.
    pub(super) fn probes_before(&self, point: Point) -> impl Iterator<Item = &'a Probe> + use<'a> {
        let probes = &self.replica(point.id).probes;
        let end = probes.partition_point(|probe| probe.order <= point.order && probe.changes <= point.changes);
        let end = if self.is_watched(point.time) { end } else { 0 };
        probes[..end].iter().rev().filter(move |probe| probe.time <= point.time)
    }

    pub(super) fn location_of(&self, probe: &Probe) -> Option<&'a SourceLocation> {
        self.code.locations(probe.stack).first()
    }

    pub(super) fn is_probe_of(&self, probe: &Probe, statement: &Statement) -> bool {
        !probe.is_raised
            && self
                .location_of(probe)
                .is_some_and(|location| (location.source, location.line) == (statement.source, statement.line))
    }

    /// The probes between the last read and `point`, the latest first.
    ///
    /// The conditions that led to the read matter too. So earlier probes are included if they are at most [`REACTION_TIME`]
    /// before `point`, and in a function on the read's call stack, such as the main loop.
    pub(super) fn recent_probes(&self, point: Point) -> impl Iterator<Item = &'a Probe> {
        let read = self.reads_before(point).last();
        let is_after = move |probe: &Probe| read.is_none_or(|read| probe.order > read.order);
        let recent = self
            .probes_before(point)
            .take_while(move |probe| is_after(probe) || point.time <= probe.time + REACTION_TIME);
        recent.filter(move |probe| is_after(probe) || read.is_some_and(|read| self.is_in_reading_function(probe, read)))
    }

    /// Whether the probe is in one of the functions on the call stack of `read`.
    fn is_in_reading_function(&self, probe: &Probe, read: &Read) -> bool {
        self.location_of(probe).is_some_and(|location| {
            self.code.locations(read.stack).iter().any(|frame| frame.function == location.function)
        })
    }

    /// Whether two points belong to the same replica, and it has neither read nor waited between them.
    pub(super) fn is_same_step(&self, one: Point, other: Point) -> bool {
        one.id == other.id
            && one.time.abs_diff(other.time) <= REACTION_TIME
            && self.reads_before(one).len() == self.reads_before(other).len()
    }

    // Messages.

    pub(super) fn reads_before(&self, point: Point) -> &'a [Read] {
        let reads = &self.replica(point.id).reads;
        &reads[..reads.partition_point(|read| read.order < point.order)]
    }

    pub(super) fn sends_before(&self, point: Point) -> &'a [Sent] {
        let sends = &self.replica(point.id).sends;
        &sends[..sends.partition_point(|sent| sent.order < point.order)]
    }

    /// The read that began the step at `point`. `None` if the replica has waited since its last read, so that a timer
    /// probably began the step.
    pub(super) fn triggering_read(&self, point: Point) -> Option<&'a Read> {
        self.reads_before(point).last().filter(|read| point.time <= read.time + REACTION_TIME)
    }

    /// The message that the replica is handling at `point`. Like [`RecordedRun::triggering_read`], but `None` if the
    /// replica has read several messages in a row before handling any. It is then unknown which of them it is handling.
    pub(super) fn handled_read(&self, point: Point) -> Option<&'a Read> {
        let read = self.triggering_read(point)?;
        let is_batch = self.reads_before(point).iter().nth_back(1).is_some_and(|previous| {
            let mut between = self.probes_before(point).take_while(|probe| probe.order >= read.order);
            previous.order + 1 == read.order
                && read.time <= previous.time + REACTION_TIME
                && between.all(|probe| probe.order > read.order || self.is_in_reading_function(probe, read))
        });
        (!is_batch).then_some(read)
    }

    /// The replica that a datagram names as its sender.
    pub(super) fn sender(&self, read: &Read) -> Option<Id> {
        Header::of(&read.text).src.filter(|id| self.is_replica(*id))
    }

    /// The replica that sent a received datagram, and the record of that send.
    pub(super) fn send_of(&self, read: &Read) -> Option<(Id, &'a Sent)> {
        let id = self.sender(read)?;
        let mut earlier = self.sends_before(self.after(id, read.time)).iter().rev().take(MAX_IN_FLIGHT);
        Some((id, earlier.find(|sent| sent.text == read.text)?))
    }

    /// Whether a message is an answer of this type to a client.
    pub(super) fn is_answer(&self, sent: &Sent, kind: &str) -> bool {
        sent.header.as_ref().is_some_and(|header| &*header.1 == kind) && !self.sight.is_for_replicas(sent)
    }

    /// The `ok` that completed a client's request, and the replica that sent it.
    pub(super) fn ok_of(&self, request: &Request) -> Option<(Id, &'a Sent)> {
        let (time, id) = request.ok.filter(|(_, id)| self.is_replica(*id))?;
        let earlier = self.sends_before(self.after(id, time)).iter().rev().take(MAX_IN_FLIGHT);
        let mid = self.sight.exchange.as_ref()?.ok_mids.get(&request.number)?;
        let mut answers = earlier.filter(|sent| sent.handled == Some(time) && self.is_answer(sent, "ok"));
        answers.rfind(|sent| sent.text.contains(mid)).map(|sent| (id, sent))
    }

    // Variables.

    pub(super) fn name(&self, id: Id, variable: usize) -> &'a str {
        &self.replica(id).variables[variable].name
    }

    pub(super) fn variable(&self, id: Id, name: &str) -> Option<usize> {
        self.replica(id).variables.iter().position(|variable| variable.name == name)
    }

    /// Finds the variable for a path in the source, such as `state.votes`: the variable with exactly that name, or else
    /// the only one whose last component is the same.
    pub(super) fn variable_at(&self, id: Id, path: &str) -> Option<usize> {
        let end = |name: &'a str| name.trim_end_matches("']").rsplit(['.', '\'']).next();
        let exists =
            |at: &usize| self.history(id, *at).last().is_some_and(|last| self.change(id, *last).edit != Edit::Gone);
        let all = (0..self.replica(id).variables.len()).filter(exists);
        let mut alike = all.filter(|variable| end(self.name(id, *variable)) == Some(last_part(path)));
        self.variable(id, path).or_else(|| alike.next().filter(|_| alike.next().is_none()))
    }

    /// Whether a statement has ever changed a variable.
    pub(super) fn has_changed(&self, statement: &Statement) -> bool {
        self.ids().any(|id| self.changes_by.contains_key(&(id.0.into(), statement.source, statement.line)))
    }

    /// `false` if the recording proves that the replica had not run `statement` by `point`.
    pub(super) fn may_have_run(&self, point: Point, statement: &Statement) -> bool {
        // A process that ended abruptly has reported no statement at all.
        let ran = &self.replica(point.id).last_runs;
        !self.is_watched(point.time) || ran.is_empty() || ran.contains_key(&(statement.source, statement.line))
    }

    /// The index of the last change that `statement` made before `point`.
    pub(super) fn last_change_by(&self, point: Point, statement: &Statement) -> Option<usize> {
        let all = self.changes_by.get(&(point.id.0.into(), statement.source, statement.line))?;
        all[..all.partition_point(|at| *at < point.changes)].last().copied()
    }

    /// Whether `name` is an object whose attributes are recorded as variables.
    pub(super) fn has_attributes(&self, id: Id, name: &str) -> bool {
        self.replica(id)
            .variables
            .iter()
            .any(|variable| variable.name.split('.').rev().skip(1).any(|part| part == name))
    }

    /// Whether a variable of this name was recorded before `point`. If not, nothing can be said about its contents.
    pub(super) fn was_recorded(&self, point: Point, name: &str) -> bool {
        self.variable(point.id, name).is_some_and(|variable| !self.history_before(point, variable).is_empty())
    }

    /// The indices of a variable's changes.
    pub(super) fn history(&self, id: Id, variable: usize) -> &[usize] {
        &self.histories[usize::from(id.0)][variable]
    }

    pub(super) fn history_before(&self, point: Point, variable: usize) -> &[usize] {
        let history = self.history(point.id, variable);
        &history[..history.partition_point(|at| *at < point.changes)]
    }

    pub(super) fn change(&self, id: Id, at: usize) -> &'a Change {
        &self.replica(id).changes[at]
    }

    /// The call stack of the change that directly follows `point`.
    pub(super) fn change_stack(&self, point: Point) -> &'a [SourceLocation] {
        self.change(point.id, point.changes).stack.map_or(&[], |stack| self.code.locations(stack))
    }

    /// The value of a variable at `point`. `None` if the variable does not exist then, or that time was not watched.
    pub(super) fn value(&self, point: Point, variable: usize) -> Option<Value> {
        let history = self.history_before(point, variable);
        let edits = history.iter().map(|at| &self.change(point.id, *at).edit);
        let first = edits.clone().rposition(|edit| matches!(edit, Edit::Set(_) | Edit::Gone))?;
        let mut value = None;
        edits.skip(first).for_each(|edit| edit.apply(&mut value));
        value.filter(|_| self.is_watched(point.time))
    }

    /// The source location of a change, as text such as ", line 12 in `f`". Empty if it is not known.
    pub(super) fn line_of(&self, change: &Change) -> String {
        let location = change.stack.and_then(|stack| self.code.locations(stack).first());
        location.map_or_else(String::new, |location| format!(", {}", self.code.location(location)))
    }

    /// Describes a variable for the report: its value at `point`, and when and where it got that value.
    pub(super) fn describe_variable(&self, point: Point, variable: usize) -> Option<State> {
        let value = self.value(point, variable)?;
        let history = self.history_before(point, variable);
        let change = self.change(point.id, *history.last()?);
        let is_first = history.len() == 1 && change.time <= self.change(point.id, 0).time + REACTION_TIME;
        let since = if is_first { "the start".to_owned() } else { seconds(change.time) };
        Some(State {
            replica: point.id,
            time_ns: nanoseconds(point.time),
            name: self.name(point.id, variable).to_owned(),
            value: format_value(&value),
            since: since + &self.line_of(change),
        })
    }

    /// Whether a variable has ever held a whole message. Such a variable is taken for a temporary, like the `message`
    /// of a main loop, and not for a part of the replica's state.
    pub(super) fn holds_messages(&self, id: Id, variable: usize) -> bool {
        self.message_variables.contains(&(usize::from(id.0), variable))
    }
}

/// Whether an edit assigns a whole message: a dict with the key `dst`, or the JSON text of an object.
fn is_message(edit: &Edit) -> bool {
    match edit {
        Edit::Set(Value::Dict(entries)) => {
            entries.iter().any(|(key, _)| matches!(key, Value::Text(text) if &**text == "dst"))
        }
        Edit::Set(Value::Text(text)) => text.starts_with("{\""),
        _ => false,
    }
}

/// A value as Python writes it, or its size if that is long.
pub(super) fn format_value(value: &Value) -> String {
    let text = value.to_string();
    match value {
        Value::List(kind, items) if text.len() > MAX_VALUE && is_whole(value) => {
            format!("a {kind} of {}", plural(items.len() as u64, "item"))
        }
        Value::Dict(entries) if text.len() > MAX_VALUE && is_whole(value) => {
            format!("a dict of {}", plural(entries.len() as u64, "item"))
        }
        // Keep three decimals of a number, because clock readings have many more.
        Value::Plain(_) if text.parse::<f64>().is_ok() && !text.contains('e') => {
            excerpt(&text, text.find('.').map_or(MAX_VALUE, |dot| dot + 4))
        }
        _ => excerpt(&text, MAX_VALUE),
    }
}

/// Whether a value was recorded completely. The recording omits parts that are nested too deeply or are too long.
pub(super) fn is_whole(value: &Value) -> bool {
    match value {
        Value::Plain(text) => &**text != "...",
        Value::Text(text) => !text.ends_with("..."),
        Value::List(_, items) => items.iter().all(is_whole),
        Value::Dict(entries) => entries.iter().all(|(key, value)| is_whole(key) && is_whole(value)),
        Value::Object(_, fields) => fields.iter().all(|(_, field)| is_whole(field)),
    }
}

/// Formats IDs as "0001, 0002 and 0003".
pub(super) fn list_ids(ids: impl IntoIterator<Item = Id>) -> String {
    join_with_and(&ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>())
}
