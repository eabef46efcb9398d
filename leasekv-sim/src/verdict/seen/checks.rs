//! Checks three rules of Raft against the variables. Each finding names the variables that it rests on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::puts::{MIN_PUTS, Puts, is_named_log};
use super::roles::{Reign, Roles};
use super::view::{Header, Point, STEP, View, list, shown};
use crate::record::exchange::Request;
use crate::record::sight::{Edit, Place, Scope, Value};
use crate::verdict::causes::{join_with_and, refuses, seconds};
use leasekv::id::Id;

/// The message that brought an entry is looked for among this many reads before the append.
const MAX_READS_BACK: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// A leader has read votes from a majority since its term began.
    Votes,
    /// After an append, the follower's log equals the sender's up to that entry.
    Logs,
    /// A majority has logged a put before it is applied or acknowledged.
    Commits,
}

/// A broken rule.
#[derive(Clone, Debug)]
pub(super) struct Broken {
    pub rule: Rule,
    pub point: Point,
    pub text: String,
    /// Where it was broken, the innermost place first.
    pub places: Vec<Place>,
}

/// Checks a reign. Every message counts as a vote, so that a finding holds whatever the messages mean.
pub(super) fn votes(view: &View<'_>, roles: &Roles<'_>, reign: &Reign) -> Option<Broken> {
    let (point, id) = (reign.start, reign.start.id);
    let began = view.before_change(id, roles.election(view, reign)?);
    // A change that follows another replica's message need not begin the election. Some programs raise their term only
    // when they win, and the variable may be a copy of a message's term.
    let mut just_read = view.reads_before(began).iter().rev().take_while(|it| began.time <= it.time + STEP);
    if just_read.any(|it| view.sender(it).is_some()) {
        return None;
    }
    let reads = &view.reads_before(point)[view.reads_before(began).len()..];
    let heard: BTreeSet<Id> = reads.iter().filter_map(|it| view.sender(it)).filter(|it| *it != id).collect();
    let change = view.change(id, began.changes);
    let Edit::Set(value) = &change.edit else { return None };
    (heard.len() + 1 < view.majority()).then(|| {
        let text = format!(
            "{}. Since `{}` became {} at {}, it had read {}, but a leader needs the votes of {} of {} replicas",
            lead(view, reign),
            view.name(id, change.variable),
            shown(value),
            seconds(change.time),
            if heard.is_empty() {
                "no other replica's message".to_owned()
            } else {
                format!("messages of {} only", list(heard))
            },
            view.majority(),
            view.report.config.replicas,
        );
        Broken { rule: Rule::Votes, point, text, places: view.changers(point).to_vec() }
    })
}

/// Tells how a reign began.
pub(super) fn lead(view: &View<'_>, reign: &Reign) -> String {
    let (point, change) = (reign.start, view.change(reign.start.id, reign.start.changes));
    let value = if let Edit::Set(value) = &change.edit { shown(value) } else { String::new() };
    format!(
        "at {}, `{}` of {} became {value}{}",
        seconds(point.time),
        view.name(point.id, change.variable),
        point.id,
        view.code.at(change.stack),
    )
}

/// A time in which a follower's log differed from the logs that were sent to it.
pub(super) struct Difference<'a> {
    pub broken: Broken,
    pub sender: Id,
    pub until: Duration,
    /// The values of the puts at the first index that differs.
    pub values: [Option<&'a str>; 2],
}

/// The puts in a replica's log, by index.
#[derive(Clone, Default)]
struct Log<'a> {
    slots: Vec<Option<&'a str>>,
    /// When an entry was last removed or replaced.
    cut: Duration,
    /// The changes since the last read, and the last index at which they added a put.
    step: Vec<usize>,
    added: Option<usize>,
    /// Its first put, if this step has removed it with many others.
    dropped: Option<&'a str>,
}

impl<'a> Log<'a> {
    /// Returns `false` if the edit shows that this is no plain log, because it is no list or has dropped its head.
    fn apply(&mut self, puts: &Puts<'a>, edit: &Edit, time: Duration) -> bool {
        let length = self.slots.len();
        let (mut at, removed, inserted) = match edit {
            Edit::Set(Value::List(_, items)) => (0, length, &items[..]),
            Edit::Splice { at, removed, inserted } => (length.min(*at), *removed, &inserted[..]),
            Edit::Gone | Edit::Set(Value::Plain(_)) => (0, length, &[][..]),
            _ => return false,
        };
        let first = self.slots.iter().flatten().next().copied();
        let new: Vec<_> = inserted.iter().map(|it| puts.in_entry(it)).collect();
        let old: Vec<_> = self.slots.splice(at..length.min(at.saturating_add(removed)), new.iter().copied()).collect();
        let same = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
        at += same;
        if same < old.len() {
            self.cut = time;
            self.added = self.added.filter(|it| *it < at);
        }
        self.added = new[same..].iter().rposition(Option::is_some).map(|it| at + it).or(self.added);
        let now = self.slots.iter().flatten().next().copied();
        if first != now && *edit != Edit::Gone && old.iter().flatten().count() >= MIN_PUTS {
            self.dropped = self.dropped.or(first);
        }
        let has_tail = at + (new.len() - same) < self.slots.len() || now.is_some() && old.contains(&now);
        !(first.is_some() && first != now && has_tail)
    }
}

/// Compares each follower's log with the sender's after each message that added a put to it.
pub(super) fn logs<'a>(view: &View<'a>, puts: &Puts<'a>, roles: &Roles<'_>) -> Vec<Difference<'a>> {
    let Some(name) = puts.log else { return Vec::new() };
    let histories = view.ids().filter_map(|id| Some((id, view.history(id, view.variable(id, name)?))));
    let mut changes: Vec<(Point, Option<&usize>)> = histories
        .flat_map(|(id, all)| {
            all.iter().enumerate().map(move |(at, it)| (view.before_change(id, *it), all.get(at + 1)))
        })
        .collect();
    changes.sort_by_key(|(it, _)| it.time);
    let mut logs = vec![Log::default(); view.ids().count()];
    let (mut found, mut open) = (Vec::<Difference<'a>>::new(), BTreeMap::<Id, usize>::new());
    // A list with another name counts as a log only if two replicas have agreed on it.
    let mut is_log = is_named_log(name);
    for (point, next) in changes.into_iter().filter(|(it, _)| view.is_watched(it.time)) {
        let (id, log) = (point.id, &mut logs[usize::from(point.id.0)]);
        if !log.apply(puts, &view.change(id, point.changes).edit, point.time) {
            return Vec::new();
        }
        log.step.push(point.changes);
        let reads = view.reads_before(point);
        if next.is_some_and(|&it| view.reads_before(view.before_change(id, it)).len() == reads.len()) {
            continue;
        }
        // After a compaction, the indices of two logs no longer correspond.
        if log.dropped.take().is_some_and(|it| !log.slots.contains(&Some(it))) {
            open.values().for_each(|at| found[*at].until = point.time);
            break;
        }
        let (step, added) = (std::mem::take(&mut log.step), log.added.take());
        let own = &logs[usize::from(id.0)].slots;
        let Some((index, value)) = added.and_then(|it| Some((it, (*own.get(it)?)?))) else { continue };
        let brought = reads.iter().rev().take(MAX_READS_BACK).find(|it| it.text.contains(value));
        let Some((sender, sent)) = brought.and_then(|it| view.send_of(it)).filter(|it| it.0 != id) else { continue };
        let other = &logs[usize::from(sender.0)];
        if other.cut >= sent.time || !other.slots.contains(&Some(value)) {
            continue;
        }
        match (0..=index).find(|&at| own.get(at) != other.slots.get(at)) {
            None => {
                is_log = true;
                open.remove(&id).into_iter().for_each(|at| found[at].until = point.time);
            }
            Some(_) if open.contains_key(&id) => {}
            // A leader may get a put from a follower that forwards it.
            Some(_) if roles.reign_at(point).is_some() || Header::of(&sent.text).kind == "put" => {}
            Some(at) => {
                let entry = |slots: &[Option<&str>]| entry(view, slots.get(at).copied());
                let places = step.iter().filter_map(|it| view.code.places(view.change(id, *it).stack?).first());
                let mut lines: Vec<String> = places.map(|it| view.code.place(it)).collect();
                lines.dedup();
                lines.truncate(2);
                let text = format!(
                    "at {}, {id} took {} from {sender} into `{name}`{}, and then the two differed: at index {at}, {id} had \
                     {}, and {sender} had {}. A follower's log must equal the sender's up to the new entry",
                    seconds(point.time),
                    put_with(view, Some(value)),
                    if lines.is_empty() {
                        String::new()
                    } else {
                        format!(", which it changed at {}", join_with_and(&lines))
                    },
                    entry(own),
                    entry(&other.slots),
                );
                let point = view.before_change(id, step[0]);
                let broken = Broken { rule: Rule::Logs, point, text, places: view.changers(point).to_vec() };
                let values = [own[at], other.slots.get(at).copied().flatten()];
                open.insert(id, found.len());
                found.push(Difference { broken, sender, until: Duration::MAX, values });
            }
        }
    }
    if is_log { found } else { Vec::new() }
}

/// Names what a log has at an index.
#[allow(clippy::option_option)]
pub(super) fn entry(view: &View<'_>, slot: Option<Option<&str>>) -> String {
    match slot {
        None => "no entry".to_owned(),
        Some(None) => "an entry without a put".to_owned(),
        Some(value) => put_with(view, value),
    }
}

fn put_with(view: &View<'_>, value: Option<&str>) -> String {
    view.requests().iter().find(|it| it.value.as_deref() == value).map_or_else(String::new, |it| view.put_name(it))
}

/// Checks a put. A replica counts as having logged it if any of its attributes or globals has had it.
pub(super) fn commit(view: &View<'_>, puts: &Puts<'_>, put: &Request) -> Option<Broken> {
    let (log, value) = (puts.log?, put.value.as_deref()?);
    let holders = |time: Duration| {
        view.ids().filter(move |&id| {
            puts.of(id).of(value).iter().any(|it| {
                // A follower may reply before it appends, and a change without a line may be older than its time.
                let (point, change) = (view.before_change(id, it.gained), view.change(id, it.gained));
                (change.stack.is_none() || view.trigger(point).map_or(point.time, |read| read.time) <= time)
                    && view.replica(id).variables[it.variable].scope != Scope::Local
                    && (view.name(id, it.variable) == log || !view.is_passing(id, it.variable))
            })
        })
    };
    let is_early = |point: &Point| view.is_watched(point.time) && holders(point.time).count() < view.majority();
    let acknowledged = view.ok_of(put).filter(|(id, sent)| is_early(&view.before_send(*id, sent))).map(|(id, sent)| {
        (
            view.before_send(id, sent),
            view.code.makers(sent),
            format!("acknowledged put #{}", put.number),
            view.code.sent_at(sent),
        )
    });
    let applied = || {
        let store = puts.store?;
        let holds =
            view.ids().filter_map(|id| Some(view.before_change(id, puts.holds(view, id, store, put).first()?.gained)));
        let point = holds.min_by_key(|it| it.time).filter(is_early)?;
        let stack = view.change(point.id, point.changes).stack;
        Some((point, view.changers(point), format!("wrote {} to `{store}`", view.put_name(put)), view.code.at(stack)))
    };
    let (point, places, what, at) = acknowledged.or_else(applied)?;
    let then = |id: Id| if id == point.id { point } else { view.after(id, point.time) };
    if !view.ids().all(|id| view.knows(then(id), log)) {
        return None;
    }
    let logged = view.ids().filter(|&id| puts.holds(view, id, log, put).iter().any(|it| it.gained < then(id).changes));
    let logged = match list(logged) {
        nobody if nobody.is_empty() => "no replica".to_owned(),
        some => format!("only {some}"),
    };
    let text = format!(
        "at {}, {} {what}{at}. Until then {logged} had had it in `{log}`, but {} of {} replicas must log a put first",
        seconds(point.time),
        point.id,
        view.majority(),
        view.report.config.replicas,
    );
    // A follower that confirms what it has not logged has misled the leader.
    let reply = view.handled(point).and_then(|it| view.send_of(it)).filter(|(id, sent)| {
        let has_come = view.handled(view.before_send(*id, sent)).is_some_and(|it| it.text.contains(value));
        has_come && !refuses(&sent.text) && puts.never_had(view, then(*id), log, put)
    });
    let (point, places, text) = match reply {
        Some((id, it)) => {
            (view.before_send(id, it), view.code.makers(it), format!("{text}. {id} had replied without it"))
        }
        None => (point, places, text),
    };
    Some(Broken { rule: Rule::Commits, point, text, places: places.to_vec() })
}
