//! Guesses which variables hold a replica's role and its term, and finds the periods in which each replica was leader.
//!
//! The *term* is an integer variable that changes, and whose name contains `term` or `epoch`, but not a word like
//! `last` or `commit`. The *role* is a variable with few distinct values, one of which marks the leader. That value is
//! recognised by its name, or because the replicas have it when they acknowledge puts.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. The program
//! can use any names, so the guess rests on a recording of each change of its variables. A *reign* is a period in which
//! a replica was leader.

use std::collections::BTreeMap;
use std::time::Duration;

use super::code::last_part;
use super::recorded_run::{Point, RecordedRun};
use crate::record::sight::{Edit, Value};
use leasekv::id::Id;

/// A role has at most this many different values.
const MAX_ROLES: usize = 6;
/// How many acknowledged puts are sampled to see which role the acknowledging replica had.
const SAMPLES: usize = 20;
/// The spellings of the leader's role, as [`word`] returns them.
const LEADER: [&str; 5] = ["leader", "l", "leaderstate", "leaderrole", "leading"];

/// A period in which a replica was leader, according to its role variable.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reign {
    /// The point just before the change of the role.
    pub start: Point,
    pub until: Duration,
}

#[derive(Default)]
pub(super) struct Roles<'a> {
    /// The name of the role variable, and the value that it has in a leader.
    pub role: Option<(&'a str, &'a Value)>,
    /// Whether that value says so itself, as `'leader'` does and `2` does not.
    pub is_named: bool,
    pub term: Option<&'a str>,
    /// The periods of leadership of all replicas, ordered by their start.
    pub reigns: Vec<Reign>,
}

impl<'a> Roles<'a> {
    pub(super) fn new(run: &RecordedRun<'a>) -> Roles<'a> {
        // Collect the distinct values of each scalar or string variable, up to one more than `MAX_ROLES`.
        let mut values: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
        for id in run.ids() {
            for change in &run.replica(id).changes {
                if let Edit::Set(value @ (Value::Plain(_) | Value::Text(_))) = &change.edit {
                    let known = values.entry(run.name(id, change.variable)).or_default();
                    if known.len() <= MAX_ROLES && !known.contains(&value) {
                        known.push(value);
                    }
                }
            }
        }
        let role = role(run, &values);
        let mut reigns: Vec<Reign> =
            run.ids().flat_map(|id| role.map_or_else(Vec::new, |role| reigns(run, id, role))).collect();
        reigns.sort_by_key(|reign| reign.start.time);
        let terms = values.iter().filter(|(name, values)| {
            contains_any(last_part(name), &["term", "epoch"])
                && !contains_any(last_part(name), &["last", "prev", "appl", "log", "commit", "vot", "lead", "termin"])
                && values.len() > 1
                && values.iter().all(|value| number(value).is_some())
        });
        // Prefer an attribute such as `self.term` to a plain name, and then the shortest name.
        let term = terms.map(|entry| *entry.0).min_by_key(|name| (name.matches('.').count() == 0, name.len()));
        Roles { role, is_named: role.is_some_and(|role| says_leader(role.0, role.1)), term, reigns }
    }

    pub(super) fn reign_at(&self, point: Point) -> Option<&Reign> {
        let own = self.reigns.iter().filter(|reign| reign.start.id == point.id && reign.start.changes < point.changes);
        own.max_by_key(|reign| reign.start.changes).filter(|reign| point.time <= reign.until)
    }

    /// The indices of a replica's role and term variables, as far as they were found.
    pub(super) fn variables(&self, run: &RecordedRun<'_>, id: Id) -> Vec<usize> {
        self.role.map(|role| role.0).into_iter().chain(self.term).filter_map(|name| run.variable(id, name)).collect()
    }

    /// The index of the change that began the election before `reign`. That is the last change of the term or, if no
    /// term variable was found, the previous change of the role.
    pub(super) fn election_start(&self, run: &RecordedRun<'_>, reign: &Reign) -> Option<usize> {
        let variable = run.variable(reign.start.id, self.term.or(self.role.map(|role| role.0))?)?;
        let history = run.history_before(reign.start, variable);
        // If the program replaces the object that contains the variable, the tracer records the variable again,
        // although its value is the same. Skip such repetitions, and take the change that first set the current value.
        let sets = history.iter().filter_map(|&at| match &run.change(reign.start.id, at).edit {
            Edit::Set(value) => Some((at, value)),
            _ => None,
        });
        let last = sets.clone().next_back()?.1;
        sets.rev().take_while(|set| set.1 == last).last().map(|set| set.0)
    }
}

pub(super) fn number(value: &Value) -> Option<i64> {
    if let Value::Plain(text) = value { text.parse().ok() } else { None }
}

/// Whether `text`, converted to lower case, contains any of `parts`.
pub(super) fn contains_any(text: &str, parts: &[&str]) -> bool {
    let text = text.to_lowercase();
    parts.iter().any(|part| text.contains(part))
}

/// The letters of a value in lower case, such as `leader` for `'Leader'` and for `Role.LEADER`.
fn word(value: &Value) -> String {
    last_part(&value.to_string()).to_lowercase().chars().filter(char::is_ascii_alphabetic).collect()
}

/// Whether `value` of the variable `name` is a spelling of "leader", or is `True` in a flag such as `is_leader`.
fn says_leader(name: &str, value: &Value) -> bool {
    let word = word(value);
    LEADER.contains(&word.as_str()) || word == "true" && contains_any(last_part(name), &["lead"])
}

/// Finds the role variable and its value in a leader.
///
/// A candidate variable has 2 to [`MAX_ROLES`] distinct values, and its name does not suggest a timer, an index or a
/// term. A candidate value is one to which some replica changes the variable, and is neither a fraction nor a number
/// above nine.
///
/// The candidates are judged by three signs:
///
/// - The variable has a *role name* if its name contains a word such as `role`, `state` or `lead`.
/// - The value *means leader* if it is `leader`, or a variant such as `L` in a variable with a role name. The value
///   `leader` needs one of the other two signs as well.
/// - The value *acknowledges puts* if, for most of the sampled puts, the replica that sent `ok` had this value.
///
/// A candidate is accepted in two cases:
///
/// - The value means leader, and acknowledges puts. If no put was acknowledged, meaning leader is enough.
/// - The variable has a role name, and the value acknowledges puts and is not a replica's ID. In addition, only a
///   minority of the replicas had the value when the first sampled put was acknowledged. A replica with a bug may
///   acknowledge puts in any role, so the value must not name another role, and no other value may mean leader.
///
/// Among the accepted candidates, a value that means leader is preferred, then a role name, and then the shortest name.
fn role<'a>(run: &RecordedRun<'a>, values: &BTreeMap<&'a str, Vec<&'a Value>>) -> Option<(&'a str, &'a Value)> {
    let puts = run.requests().iter().filter(|request| request.value.is_some());
    let oks = puts.filter_map(|put| run.ok_of(put)).map(|(id, sent)| run.before_send(id, sent));
    let oks: Vec<Point> = oks.filter(|point| run.is_watched(point.time)).take(SAMPLES).collect();
    let mut found = Vec::new();
    for (&name, values) in values.iter().filter(|entry| (2..=MAX_ROLES).contains(&entry.1.len())) {
        let has_role_name = contains_any(last_part(name), &["role", "state", "status", "mode", "lead"]);
        // A replica becomes leader by changing its role. So ignore a value to which no replica ever changes, such as a
        // timeout that is set once.
        let is_ever_changed_to = |value: &&Value| {
            run.ids().any(|id| {
                let history = run.variable(id, name).map_or(&[][..], |variable| run.history(id, variable));
                let edits: Vec<&Edit> = history.iter().map(|at| &run.change(id, *at).edit).collect();
                edits
                    .windows(2)
                    .any(|pair| matches!(pair, [Edit::Set(old), Edit::Set(new)] if new == *value && old != new))
            })
        };
        let is_fractional_or_large =
            |value: &Value| value.to_string().parse().is_ok_and(|amount: f64| amount.fract() != 0.0 || amount > 9.0);
        let is_timer_or_counter =
            contains_any(last_part(name), &["time", "deadline", "beat", "commit", "index", "term"]);
        for value in values
            .iter()
            .copied()
            .filter(|value| !is_timer_or_counter && !is_fractional_or_large(value))
            .filter(is_ever_changed_to)
        {
            let text = value.to_string();
            let has = |point: Point| {
                run.variable(point.id, name).and_then(|variable| run.value(point, variable)).as_ref() == Some(value)
            };
            let acknowledges_puts = !oks.is_empty() && 2 * oks.iter().filter(|point| has(**point)).count() > oks.len();
            let is_in_minority = || run.ids().filter(|id| has(run.after(*id, oks[0].time))).count() < run.majority();
            let word = word(value);
            let means_leader =
                word == "leader" && acknowledges_puts || has_role_name && LEADER.contains(&word.as_str());
            let is_other_role = contains_any(&word, &["cand", "follow"])
                || ["c", "f"].contains(&word.as_str())
                || values.iter().any(|other| other != &value && says_leader(name, other));
            let is_id = text.trim_matches('\'').parse::<Id>().is_ok();
            if means_leader && (acknowledges_puts || oks.is_empty())
                || has_role_name && !is_id && !is_other_role && acknowledges_puts && is_in_minority()
            {
                found.push(((means_leader, has_role_name, std::cmp::Reverse(name.len())), name, value));
            }
        }
    }
    found.into_iter().max_by_key(|candidate| candidate.0).map(|(_, name, value)| (name, value))
}

/// The periods in which the variable `name` of the replica `id` had the value `leader`.
fn reigns(run: &RecordedRun<'_>, id: Id, (name, leader): (&str, &Value)) -> Vec<Reign> {
    let observed = run.report.observed.replicas.iter().find(|replica| replica.id == id);
    let end = observed.and_then(|replica| replica.down_since()).unwrap_or(Duration::MAX);
    let mut found: Vec<Reign> = Vec::new();
    let mut leads = false;
    for &at in run.variable(id, name).map_or(&[][..], |variable| run.history(id, variable)) {
        let change = run.change(id, at);
        let led = std::mem::replace(&mut leads, matches!(&change.edit, Edit::Set(value) if value == leader));
        match (led, leads, found.last_mut()) {
            (false, true, _) => found.push(Reign { start: run.before_change(id, at), until: end }),
            (true, false, Some(last)) => last.until = change.time,
            _ => {}
        }
    }
    found
}
