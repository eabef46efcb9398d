//! Looks up what a replica sent, read and held at a point of a run, and puts it into words.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use serde::Deserialize;

use super::code::{Code, last_part};
use crate::record::exchange::Request;
use crate::record::sight::{Change, Edit, Gap, Order, Place, Probe, Read, Replica, Sent, Sight, Value};
use crate::record::syntax::Statement;
use crate::record::time::nanoseconds;
use crate::verdict::causes::{State, join_with_and, plural, seconds};
use crate::verdict::report::Report;
use leasekv::id::Id;
use leasekv::text::excerpt;

/// What a replica does within this time of a read, and before the next one, is told as its reaction.
pub(super) const STEP: Duration = Duration::from_millis(2);
/// A longer value is cut, or told by its size.
const MAX_VALUE: usize = 60;
/// The send of a datagram is looked for among this many sends before its read.
const MAX_IN_FLIGHT: usize = 2_000;

/// A point in the life of a replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub id: Id,
    pub time: Duration,
    /// The order of its next send or read.
    pub order: Order,
    /// How many of its changes have happened.
    pub changes: usize,
}

/// The keys of a message that the course's protocol defines. Those that are missing or no strings are empty.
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
        let text = |it: serde_json::Value| it.as_str().map(str::to_owned);
        Header {
            src: text(keys.src).and_then(|it| it.parse().ok()),
            leader: text(keys.leader).and_then(|it| it.parse().ok()),
            kind: text(keys.r#type).unwrap_or_default(),
            mid: text(keys.mid).unwrap_or_default(),
            value: text(keys.value),
        }
    }
}

pub(super) struct View<'a> {
    pub sight: &'a Sight,
    pub report: &'a Report,
    pub code: Code<'a>,
    /// Up to when all sends and reads are known.
    pub known_until: Duration,
    /// Up to when the variables are known as well.
    pub watched_until: Option<Duration>,
    /// For each replica and variable, the indices of its changes.
    histories: Vec<Vec<Vec<usize>>>,
    /// The variables that have held a whole message, by the replica's index.
    passing: HashSet<(usize, usize)>,
    /// The indices of the changes, by the replica's index, the source and the line.
    changes_by: HashMap<(usize, usize, u32), Vec<usize>>,
}

impl<'a> View<'a> {
    pub(super) fn new(report: &'a Report, sight: &'a Sight) -> View<'a> {
        let gaps = sight.gaps.iter().filter_map(|it| if let Gap::Places(time) = it { Some(*time) } else { None });
        let known_until = gaps.fold(report.duration, Duration::min);
        let histories = sight.replicas.iter().map(|replica| {
            let mut histories = vec![Vec::new(); replica.variables.len()];
            replica.changes.iter().enumerate().for_each(|(at, it)| histories[it.variable].push(at));
            histories
        });
        let watched_until = sight.watched_until.map(|it| it.min(known_until));
        let passing = sight.replicas.iter().enumerate().flat_map(|(index, replica)| {
            replica.changes.iter().filter(|it| is_message(&it.edit)).map(move |it| (index, it.variable))
        });
        let (histories, passing) = (histories.collect(), passing.collect());
        let mut changes_by: HashMap<_, Vec<usize>> = HashMap::new();
        for (index, replica) in sight.replicas.iter().enumerate() {
            for (at, change) in replica.changes.iter().enumerate() {
                if let Some(place) = change.stack.and_then(|it| sight.stacks.get(it)?.first()) {
                    changes_by.entry((index, place.source, place.line)).or_default().push(at);
                }
            }
        }
        View { sight, report, code: Code::new(sight), known_until, watched_until, histories, passing, changes_by }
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
        let mut replica = self.report.observed.replicas.iter().filter(|it| it.id == id);
        replica.any(|it| it.started <= since && it.down_since().is_none_or(|end| end > until))
    }

    pub(super) fn requests(&self) -> &'a [Request] {
        self.sight.exchange.as_ref().map_or(&[], |it| &it.requests)
    }

    /// Whether no other put has a put's value. A client's open puts to one key have the same.
    pub(super) fn is_unique(&self, put: &Request) -> bool {
        put.value.is_some() && self.requests().iter().all(|it| it.value != put.value || it.number == put.number)
    }

    /// Names a put that was found by its value.
    pub(super) fn put_name(&self, put: &Request) -> String {
        format!("{}put #{}", if self.is_unique(put) { "" } else { "the value of " }, put.number)
    }

    pub(super) fn is_watched(&self, time: Duration) -> bool {
        self.watched_until.is_some_and(|until| time <= until)
    }

    // Points.

    fn before(&self, id: Id, time: Duration, order: Order) -> Point {
        Point { id, time, order, changes: self.replica(id).changes.partition_point(|it| it.order <= order) }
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

    /// The point after all that a replica has done by `time`.
    pub(super) fn after(&self, id: Id, time: Duration) -> Point {
        let replica = self.replica(id);
        let sent = replica.sends[..replica.sends.partition_point(|it| it.time <= time)].last().map(|it| it.order + 1);
        let read = replica.reads[..replica.reads.partition_point(|it| it.time <= time)].last().map(|it| it.order + 1);
        let changes = replica.changes.partition_point(|it| it.time <= time);
        Point { id, time, order: sent.max(read).unwrap_or(0), changes }
    }

    // Probes.

    pub(super) fn at_probe(&self, id: Id, probe: &Probe) -> Point {
        Point { id, time: probe.time, order: probe.order, changes: probe.changes }
    }

    /// The probes up to a point, the last one first.
    pub(super) fn probes_before(&self, point: Point) -> impl Iterator<Item = &'a Probe> + use<'a> {
        let probes = &self.replica(point.id).probes;
        let end = probes.partition_point(|it| it.order <= point.order && it.changes <= point.changes);
        let end = if self.is_watched(point.time) { end } else { 0 };
        probes[..end].iter().rev().filter(move |it| it.time <= point.time)
    }

    pub(super) fn place_of(&self, probe: &Probe) -> Option<&'a Place> {
        self.code.places(probe.stack).first()
    }

    pub(super) fn is_probe_of(&self, probe: &Probe, statement: &Statement) -> bool {
        !probe.is_raised
            && self.place_of(probe).is_some_and(|it| (it.source, it.line) == (statement.source, statement.line))
    }

    /// The probes up to a point since the last read, the last one first. The conditions before that read count too if
    /// they are in the functions that read, and the replica has not waited since.
    pub(super) fn recent_probes(&self, point: Point) -> impl Iterator<Item = &'a Probe> {
        let read = self.reads_before(point).last();
        let is_after = move |probe: &Probe| read.is_none_or(|it| probe.order > it.order);
        let recent = self.probes_before(point).take_while(move |it| is_after(it) || point.time <= it.time + STEP);
        recent.filter(move |probe| is_after(probe) || read.is_some_and(|it| self.is_in_reader(probe, it)))
    }

    fn is_in_reader(&self, probe: &Probe, read: &Read) -> bool {
        self.place_of(probe)
            .is_some_and(|place| self.code.places(read.stack).iter().any(|it| it.function == place.function))
    }

    /// Whether one replica has neither read nor waited between two points.
    pub(super) fn is_same_step(&self, one: Point, other: Point) -> bool {
        one.id == other.id
            && one.time.abs_diff(other.time) <= STEP
            && self.reads_before(one).len() == self.reads_before(other).len()
    }

    // Messages.

    pub(super) fn reads_before(&self, point: Point) -> &'a [Read] {
        let reads = &self.replica(point.id).reads;
        &reads[..reads.partition_point(|it| it.order < point.order)]
    }

    pub(super) fn sends_before(&self, point: Point) -> &'a [Sent] {
        let sends = &self.replica(point.id).sends;
        &sends[..sends.partition_point(|it| it.order < point.order)]
    }

    /// The read just before a point, unless the replica has waited since.
    pub(super) fn trigger(&self, point: Point) -> Option<&'a Read> {
        self.reads_before(point).last().filter(|it| point.time <= it.time + STEP)
    }

    /// Like [`View::trigger`], unless that read ends a batch, of which the replica may be handling any message.
    pub(super) fn handled(&self, point: Point) -> Option<&'a Read> {
        let read = self.trigger(point)?;
        let is_batch = self.reads_before(point).iter().nth_back(1).is_some_and(|previous| {
            let mut between = self.probes_before(point).take_while(|it| it.order >= read.order);
            previous.order + 1 == read.order
                && read.time <= previous.time + STEP
                && between.all(|it| it.order > read.order || self.is_in_reader(it, read))
        });
        Some(read).filter(|_| !is_batch)
    }

    /// The replica that a datagram names as its sender.
    pub(super) fn sender(&self, read: &Read) -> Option<Id> {
        Header::of(&read.text).src.filter(|id| self.is_replica(*id))
    }

    pub(super) fn send_of(&self, read: &Read) -> Option<(Id, &'a Sent)> {
        let id = self.sender(read)?;
        let mut earlier = self.sends_before(self.after(id, read.time)).iter().rev().take(MAX_IN_FLIGHT);
        Some((id, earlier.find(|it| it.text == read.text)?))
    }

    /// Whether a message is an answer of this type to a client.
    pub(super) fn is_answer(&self, sent: &Sent, kind: &str) -> bool {
        sent.header.as_ref().is_some_and(|it| &*it.1 == kind) && !self.sight.is_for_replicas(sent)
    }

    /// The `ok` that completed a request.
    pub(super) fn ok_of(&self, request: &Request) -> Option<(Id, &'a Sent)> {
        let (time, id) = request.ok.filter(|(_, id)| self.is_replica(*id))?;
        let earlier = self.sends_before(self.after(id, time)).iter().rev().take(MAX_IN_FLIGHT);
        let mid = self.sight.exchange.as_ref()?.ok_mids.get(&request.number)?;
        let mut answers = earlier.filter(|it| it.handled == Some(time) && self.is_answer(it, "ok"));
        answers.rfind(|it| it.text.contains(mid)).map(|it| (id, it))
    }

    // Variables.

    pub(super) fn name(&self, id: Id, variable: usize) -> &'a str {
        &self.replica(id).variables[variable].name
    }

    pub(super) fn variable(&self, id: Id, name: &str) -> Option<usize> {
        self.replica(id).variables.iter().position(|it| it.name == name)
    }

    /// The variable that a statement names by a path: the one with that name, or else the only one that ends like it.
    pub(super) fn variable_at(&self, id: Id, path: &str) -> Option<usize> {
        let end = |name: &'a str| name.trim_end_matches("']").rsplit(['.', '\'']).next();
        let exists =
            |at: &usize| self.history(id, *at).last().is_some_and(|it| self.change(id, *it).edit != Edit::Gone);
        let all = (0..self.replica(id).variables.len()).filter(exists);
        let mut alike = all.filter(|it| end(self.name(id, *it)) == Some(last_part(path)));
        self.variable(id, path).or_else(|| alike.next().filter(|_| alike.next().is_none()))
    }

    /// Whether a statement has ever changed a variable.
    pub(super) fn has_changed(&self, statement: &Statement) -> bool {
        self.ids().any(|id| self.changes_by.contains_key(&(id.0.into(), statement.source, statement.line)))
    }

    pub(super) fn last_change_by(&self, point: Point, statement: &Statement) -> Option<usize> {
        let all = self.changes_by.get(&(point.id.0.into(), statement.source, statement.line))?;
        all[..all.partition_point(|it| *it < point.changes)].last().copied()
    }

    pub(super) fn has_attributes(&self, id: Id, name: &str) -> bool {
        self.replica(id).variables.iter().any(|it| it.name.split('.').rev().skip(1).any(|it| it == name))
    }

    /// Whether a replica has had a variable of this name by a point. If not, what it holds is unknown.
    pub(super) fn knows(&self, point: Point, name: &str) -> bool {
        self.variable(point.id, name).is_some_and(|it| !self.history_before(point, it).is_empty())
    }

    /// The indices of a variable's changes.
    pub(super) fn history(&self, id: Id, variable: usize) -> &[usize] {
        &self.histories[usize::from(id.0)][variable]
    }

    pub(super) fn history_before(&self, point: Point, variable: usize) -> &[usize] {
        let history = self.history(point.id, variable);
        &history[..history.partition_point(|it| *it < point.changes)]
    }

    pub(super) fn change(&self, id: Id, at: usize) -> &'a Change {
        &self.replica(id).changes[at]
    }

    /// The places that made the change after a point.
    pub(super) fn changers(&self, point: Point) -> &'a [Place] {
        self.change(point.id, point.changes).stack.map_or(&[], |it| self.code.places(it))
    }

    /// `None` if the variable does not exist then, or that time was not watched.
    pub(super) fn value(&self, point: Point, variable: usize) -> Option<Value> {
        let history = self.history_before(point, variable);
        let edits = history.iter().map(|it| &self.change(point.id, *it).edit);
        let first = edits.clone().rposition(|it| matches!(it, Edit::Set(_) | Edit::Gone))?;
        let mut value = None;
        edits.skip(first).for_each(|it| it.apply(&mut value));
        value.filter(|_| self.is_watched(point.time))
    }

    /// The innermost place of a change, such as ", line 12 in `f`". Empty if it is not known.
    pub(super) fn line_of(&self, change: &Change) -> String {
        let place = change.stack.and_then(|it| self.code.places(it).first());
        place.map_or_else(String::new, |it| format!(", {}", self.code.place(it)))
    }

    pub(super) fn state(&self, point: Point, variable: usize) -> Option<State> {
        let value = self.value(point, variable)?;
        let history = self.history_before(point, variable);
        let change = self.change(point.id, *history.last()?);
        let is_first = history.len() == 1 && change.time <= self.change(point.id, 0).time + STEP;
        let since = if is_first { "the start".to_owned() } else { seconds(change.time) };
        Some(State {
            replica: point.id,
            time_ns: nanoseconds(point.time),
            name: self.name(point.id, variable).to_owned(),
            value: shown(&value),
            since: since + &self.line_of(change),
        })
    }

    /// Whether a variable only holds what was last read, like the `message` of a main loop.
    pub(super) fn is_passing(&self, id: Id, variable: usize) -> bool {
        self.passing.contains(&(usize::from(id.0), variable))
    }
}

fn is_message(edit: &Edit) -> bool {
    match edit {
        Edit::Set(Value::Dict(entries)) => {
            entries.iter().any(|(key, _)| matches!(key, Value::Text(it) if &**it == "dst"))
        }
        Edit::Set(Value::Text(text)) => text.starts_with("{\""),
        _ => false,
    }
}

/// A value as Python writes it, or its size if that is long.
pub(super) fn shown(value: &Value) -> String {
    let text = value.to_string();
    match value {
        Value::List(kind, items) if text.len() > MAX_VALUE && is_whole(value) => {
            format!("a {kind} of {}", plural(items.len() as u64, "item"))
        }
        Value::Dict(entries) if text.len() > MAX_VALUE && is_whole(value) => {
            format!("a dict of {}", plural(entries.len() as u64, "item"))
        }
        // The clock has more digits than anyone reads.
        Value::Plain(_) if text.parse::<f64>().is_ok() && !text.contains('e') => {
            excerpt(&text, text.find('.').map_or(MAX_VALUE, |it| it + 4))
        }
        _ => excerpt(&text, MAX_VALUE),
    }
}

/// Whether nothing was left out of a value for its depth or its length.
pub(super) fn is_whole(value: &Value) -> bool {
    match value {
        Value::Plain(text) => &**text != "...",
        Value::Text(text) => !text.ends_with("..."),
        Value::List(_, items) => items.iter().all(is_whole),
        Value::Dict(entries) => entries.iter().all(|(key, value)| is_whole(key) && is_whole(value)),
        Value::Object(_, fields) => fields.iter().all(|(_, it)| is_whole(it)),
    }
}

/// Formats IDs as "0001, 0002 and 0003".
pub(super) fn list(ids: impl IntoIterator<Item = Id>) -> String {
    join_with_and(&ids.into_iter().map(|it| it.to_string()).collect::<Vec<_>>())
}
