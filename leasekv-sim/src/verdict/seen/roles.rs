//! Recognises the variables for the role and the term, by their names and by how they change.

use std::collections::BTreeMap;
use std::time::Duration;

use super::code::last_part;
use super::view::{Point, View};
use crate::record::sight::{Edit, Value};
use leasekv::id::Id;

/// A role has at most this many different values.
const MAX_ROLES: usize = 6;
/// This many acknowledgements are enough to see which role gives them.
const SAMPLES: usize = 20;

/// A time in which a replica's role had the leader's value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reign {
    /// The point just before the change of the role.
    pub start: Point,
    pub until: Duration,
}

#[derive(Default)]
pub(super) struct Roles<'a> {
    /// The name of the role, and its value in a leader.
    pub role: Option<(&'a str, &'a Value)>,
    pub term: Option<&'a str>,
    /// In the order of their starts.
    pub reigns: Vec<Reign>,
}

impl<'a> Roles<'a> {
    pub(super) fn new(view: &View<'a>) -> Roles<'a> {
        // The values that each simple variable has had. Lists and dicts have none.
        let mut values: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
        for id in view.ids() {
            for change in &view.replica(id).changes {
                if let Edit::Set(value @ (Value::Plain(_) | Value::Text(_))) = &change.edit {
                    let known = values.entry(view.name(id, change.variable)).or_default();
                    if known.len() <= MAX_ROLES && !known.contains(&value) {
                        known.push(value);
                    }
                }
            }
        }
        let role = role(view, &values);
        let mut reigns: Vec<Reign> =
            view.ids().flat_map(|id| role.map_or_else(Vec::new, |it| reigns(view, id, it))).collect();
        reigns.sort_by_key(|it| it.start.time);
        let terms = values.iter().filter(|(name, values)| {
            has_any(last_part(name), &["term", "epoch"])
                && !has_any(last_part(name), &["last", "prev", "appl", "log", "commit", "vot", "lead", "termin"])
                && values.len() > 1
                && values.iter().all(|it| number(it).is_some())
        });
        let term = terms.map(|it| *it.0).min_by_key(|it| (it.matches('.').count() == 0, it.len()));
        Roles { role, term, reigns }
    }

    pub(super) fn reign_at(&self, point: Point) -> Option<&Reign> {
        let own = self.reigns.iter().filter(|it| it.start.id == point.id && it.start.changes < point.changes);
        own.max_by_key(|it| it.start.changes).filter(|it| point.time <= it.until)
    }

    /// The role and the term of a replica.
    pub(super) fn variables(&self, view: &View<'_>, id: Id) -> Vec<usize> {
        self.role.map(|it| it.0).into_iter().chain(self.term).filter_map(|it| view.variable(id, it)).collect()
    }

    /// The change with which the election before a reign began: that of the term, or else the previous one of the role.
    pub(super) fn election(&self, view: &View<'_>, reign: &Reign) -> Option<usize> {
        let variable = view.variable(reign.start.id, self.term.or(self.role.map(|it| it.0))?)?;
        let history = view.history_before(reign.start, variable);
        // A variable that appears with a new object has not changed.
        let sets = history.iter().filter_map(|&at| match &view.change(reign.start.id, at).edit {
            Edit::Set(value) => Some((at, value)),
            _ => None,
        });
        let last = sets.clone().next_back()?.1;
        sets.rev().take_while(|it| it.1 == last).last().map(|it| it.0)
    }
}

pub(super) fn number(value: &Value) -> Option<i64> {
    if let Value::Plain(text) = value { text.parse().ok() } else { None }
}

pub(super) fn has_any(text: &str, parts: &[&str]) -> bool {
    let text = text.to_lowercase();
    parts.iter().any(|it| text.contains(it))
}

/// Finds a variable with few values, one of which says "leader", or is that of every replica that acknowledges a put.
fn role<'a>(view: &View<'a>, values: &BTreeMap<&'a str, Vec<&'a Value>>) -> Option<(&'a str, &'a Value)> {
    let puts = view.requests().iter().filter(|it| it.value.is_some());
    let oks = puts.filter_map(|it| view.ok_of(it)).map(|(id, sent)| view.before_send(id, sent));
    let oks: Vec<Point> = oks.filter(|it| view.is_watched(it.time)).take(SAMPLES).collect();
    let mut found = Vec::new();
    for (&name, values) in values.iter().filter(|it| (2..=MAX_ROLES).contains(&it.1.len())) {
        let is_named = has_any(last_part(name), &["role", "state", "status", "mode", "lead"]);
        // A role is something that a replica takes: a value that it has from its start, such as a timeout, is none.
        let is_taken = |value: &&Value| {
            view.ids().any(|id| {
                let history = view.variable(id, name).map_or(&[][..], |it| view.history(id, it));
                let edits: Vec<&Edit> = history.iter().map(|it| &view.change(id, *it).edit).collect();
                edits.windows(2).any(|it| matches!(it, [Edit::Set(old), Edit::Set(new)] if new == *value && old != new))
            })
        };
        let is_amount = |value: &Value| value.to_string().parse().is_ok_and(|it: f64| it.fract() != 0.0 || it > 9.0);
        let is_timer = has_any(last_part(name), &["time", "deadline", "beat", "commit", "index", "term"]);
        for value in values.iter().copied().filter(|it| !is_timer && !is_amount(it)).filter(is_taken) {
            let text = value.to_string();
            let has = |point: Point| {
                view.variable(point.id, name).and_then(|it| view.value(point, it)).as_ref() == Some(value)
            };
            let serves = !oks.is_empty() && 2 * oks.iter().filter(|it| has(**it)).count() > oks.len();
            let is_rare = || view.ids().filter(|id| has(view.after(*id, oks[0].time))).count() < view.majority();
            let word: String = last_part(&text).to_lowercase().chars().filter(char::is_ascii_alphabetic).collect();
            let says_so = word == "leader" && (is_named || serves)
                || is_named && ["l", "leaderstate", "leaderrole", "leading"].contains(&word.as_str());
            let is_id = text.trim_matches('\'').parse::<Id>().is_ok();
            if says_so && (serves || oks.is_empty()) || is_named && !is_id && serves && is_rare() {
                found.push(((says_so, is_named, std::cmp::Reverse(name.len())), name, value));
            }
        }
    }
    found.into_iter().max_by_key(|it| it.0).map(|(_, name, value)| (name, value))
}

fn reigns(view: &View<'_>, id: Id, (name, leader): (&str, &Value)) -> Vec<Reign> {
    let observed = view.report.observed.replicas.iter().find(|it| it.id == id);
    let end = observed.and_then(|it| it.down_since()).unwrap_or(Duration::MAX);
    let mut found: Vec<Reign> = Vec::new();
    let mut leads = false;
    for &at in view.variable(id, name).map_or(&[][..], |it| view.history(id, it)) {
        let change = view.change(id, at);
        let led = std::mem::replace(&mut leads, matches!(&change.edit, Edit::Set(it) if it == leader));
        match (led, leads, found.last_mut()) {
            (false, true, _) => found.push(Reign { start: view.before_change(id, at), until: end }),
            (true, false, Some(last)) => last.until = change.time,
            _ => {}
        }
    }
    found
}
