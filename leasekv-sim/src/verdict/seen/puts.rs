//! Tracks puts through a replica's variables, and guesses which variables are the log and the key-value store.
//!
//! The bench does not know the program's data structures, but it knows the value of each put. So it searches every
//! recorded change of every variable for those values. The result is a list of [`Hold`]s: the periods in which a
//! variable contained a value.
//!
//! The *log* is a list, or a dict with keys such as indices, that held more than half of the acknowledged puts at once.
//! If there are several, one with a name like `log` is preferred. The *store* is a dict that is indexed by the clients'
//! keys, and whose name does not suggest pending writes. If there are several, the one that held the most puts is
//! chosen.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. Terms:
//!
//! - A *point* is a moment in one replica's execution, between two recorded events.
//! - A *step* is the work that a replica does after a read, until its next read or for at most 2 ms. A *read* is the
//!   receipt of one datagram.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use super::code::last_part;
use super::recorded_run::{Point, RecordedRun, is_whole};
use super::roles::contains_any;
use crate::record::exchange::Request;
use crate::record::sight::{Edit, Scope, Value};
use crate::verdict::causes::seconds;
use leasekv::id::Id;

/// A list must hold at least this many acknowledged puts to be taken for the log.
pub(super) const MIN_PUTS: usize = 3;

/// A period in which a variable contained a *word*: an alphanumeric string, such as the value of a put or a message ID.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    pub variable: usize,
    /// The index of the change that added the word.
    pub gained: usize,
    /// The index of the change that removed the word, if any.
    pub lost: Option<usize>,
}

impl Hold {
    pub(super) fn lasts_at(&self, point: Point) -> bool {
        self.gained < point.changes && self.lost.is_none_or(|lost| lost >= point.changes)
    }
}

/// What the variables of one replica held.
#[derive(Default)]
pub(super) struct Holdings<'a> {
    holds: HashMap<&'a str, Vec<Hold>>,
    /// The variables that were recorded incompletely, because a part was nested too deeply or was too long.
    partial: HashSet<usize>,
}

impl<'a> Holdings<'a> {
    /// Looks for `words` in all variables, also inside of longer strings.
    pub(super) fn new(run: &RecordedRun<'_>, id: Id, words: &HashSet<&'a str>) -> Holdings<'a> {
        let mut all = Holdings::default();
        for variable in 0..run.replica(id).variables.len() {
            let (mut value, mut counts) = (None, HashMap::<&str, i64>::new());
            for &at in run.history(id, variable) {
                let edit = &run.change(id, at).edit;
                let (removed, added) = removed_and_added(edit, value.as_ref());
                let is_cut = !added.iter().all(|part| is_whole(part));
                if is_cut {
                    all.partial.insert(variable);
                }
                let mut differences: HashMap<&str, i64> = HashMap::new();
                for (parts, step) in [(removed, -1), (added, 1)] {
                    for word in parts.into_iter().flat_map(|part| words_in(part, words)) {
                        *differences.entry(word).or_default() += step;
                    }
                }
                for (word, difference) in differences {
                    let (count, holds) = (counts.entry(word).or_default(), all.holds.entry(word).or_default());
                    match (*count > 0, *count + difference > 0) {
                        (false, true) => holds.push(Hold { variable, gained: at, lost: None }),
                        // The word may still be in the part that was not recorded, so it is unknown when this hold
                        // ends. Discard the hold.
                        (true, false) if is_cut => _ = holds.pop(),
                        (true, false) => holds.last_mut().into_iter().for_each(|hold| hold.lost = Some(at)),
                        _ => {}
                    }
                    *count += difference;
                }
                edit.apply(&mut value);
            }
        }
        all.holds.values_mut().for_each(|holds| holds.sort_by_key(|hold| hold.gained));
        all
    }

    /// The holds of a word, in the order in which they began.
    pub(super) fn of(&self, word: &str) -> &[Hold] {
        self.holds.get(word).map_or(&[], |holds| holds)
    }

    /// For each variable, its last hold of `word` that began before `point`. These temporary copies are left out:
    ///
    /// - holds by variables that store whole messages
    /// - holds that end within the step in which they began
    /// - holds by local variables that end, at the latest, while the next message is handled
    pub(super) fn kept(&self, run: &RecordedRun<'_>, point: Point, word: &str) -> Vec<Hold> {
        let mut kept: Vec<Hold> = Vec::new();
        for hold in self.of(word).iter().filter(|hold| hold.gained < point.changes) {
            let change = run.change(point.id, hold.gained);
            let reads = |at| run.reads_before(run.before_change(point.id, at)).len();
            let is_brief = hold.lost.is_some_and(|lost| {
                reads(lost) == reads(hold.gained)
                    && run.change(point.id, lost).time < change.time + super::recorded_run::REACTION_TIME
                    || run.replica(point.id).variables[hold.variable].scope == Scope::Local
                        && reads(lost) <= reads(hold.gained) + 1
            });
            if !is_brief && !run.holds_messages(point.id, hold.variable) {
                kept.retain(|known| known.variable != hold.variable);
                kept.push(*hold);
            }
        }
        kept
    }

    /// Like [`kept`](Self::kept), but each hold begins when its variable first got `word`. Some followers truncate and
    /// extend their log on each append, and so gain the same put again and again. The report should name the first
    /// time.
    pub(super) fn since_arrival(&self, run: &RecordedRun<'_>, point: Point, word: &str) -> Vec<Hold> {
        let mut kept = self.kept(run, point, word);
        for hold in &mut kept {
            let first = self.of(word).iter().find(|other| other.variable == hold.variable);
            hold.gained = first.map_or(hold.gained, |first| first.gained);
        }
        kept.sort_by_key(|hold| hold.gained);
        kept
    }
}

/// Whether a variable is called like `self.log`, `state['log']` or `self.log.entries`.
pub(super) fn is_named_log(name: &str) -> bool {
    let word = last_part(name).rsplit('[').next().unwrap_or(name).replace(['_', '\'', ']'], "").to_lowercase();
    ["log", "logs", "raftlog", "entries", "logentries"].contains(&word.as_str())
}

/// What an edit removes from a value, and what it adds.
fn removed_and_added<'v>(edit: &'v Edit, old: Option<&'v Value>) -> (Vec<&'v Value>, Vec<&'v Value>) {
    match (edit, old) {
        (Edit::Set(new), _) => (old.into_iter().collect(), vec![new]),
        (Edit::Gone, _) => (old.into_iter().collect(), Vec::new()),
        (Edit::Splice { at, removed, inserted }, Some(Value::List(_, items))) => {
            (items.iter().skip(*at).take(*removed).collect(), inserted.iter().collect())
        }
        (Edit::Update { set, removed }, Some(Value::Dict(entries))) => {
            let old =
                entries.iter().filter(|(key, _)| removed.contains(key) || set.iter().any(|entry| entry.0 == *key));
            (
                old.flat_map(|(key, value)| [key, value]).collect(),
                set.iter().flat_map(|(key, value)| [key, value]).collect(),
            )
        }
        _ => (Vec::new(), Vec::new()),
    }
}

/// The largest number of `holds` that overlap at any one time.
fn most_at_once(holds: &[&Hold]) -> usize {
    let steps = holds.iter().flat_map(|hold| [(hold.gained, true), (hold.lost.unwrap_or(usize::MAX), false)]);
    let mut steps: Vec<_> = steps.collect();
    steps.sort_unstable();
    let counts = steps.into_iter().scan(0_usize, |count, (_, is_gained)| {
        *count = if is_gained { *count + 1 } else { count.saturating_sub(1) };
        Some(*count)
    });
    counts.max().unwrap_or(0)
}

/// The `words` that occur in the strings of `value`, once for each occurrence.
fn words_in<'a>(value: &Value, words: &HashSet<&'a str>) -> Vec<&'a str> {
    let mut found = Vec::new();
    value.for_each_text(&mut |text| {
        found.extend(text.split(|c: char| !c.is_ascii_alphanumeric()).filter_map(|word| words.get(word)));
    });
    found
}

/// Which variables of each replica held the values of the puts, and when.
pub(super) struct Puts<'a> {
    values: HashSet<&'a str>,
    by_replica: Vec<Holdings<'a>>,
    /// The name of the variable that is taken for the log, if there is one.
    pub log: Option<&'a str>,
    /// The name of the variable that is taken for the key-value store, if there is one.
    pub store: Option<&'a str>,
}

impl<'a> Puts<'a> {
    pub(super) fn new(run: &RecordedRun<'a>) -> Puts<'a> {
        let values = run.requests().iter().filter_map(|request| request.value.as_deref()).collect();
        let by_replica = run.ids().map(|id| Holdings::new(run, id, &values)).collect();
        let mut puts = Puts { values, by_replica, log: None, store: None };
        (puts.log, puts.store) = puts.recognise(run);
        puts
    }

    /// Returns the names of the variables that are taken for the log and for the store.
    fn recognise(&self, run: &RecordedRun<'a>) -> (Option<&'a str>, Option<&'a str>) {
        let until = run.watched_until.unwrap_or_default();
        let acknowledged = run.requests().iter().filter(|request| request.ok.is_some_and(|(time, _)| time <= until));
        let acknowledged: HashSet<&str> = acknowledged.filter_map(|put| put.value.as_deref()).collect();
        let keys: HashSet<&str> = run.requests().iter().map(|request| &*request.key).collect();
        // `logs` has three numbers for each candidate variable. `most` is the largest number of puts that it held at
        // once in any replica. `sum` adds up that number over the replicas. `gain_times` is the sum of the times at
        // which it got the puts. It breaks ties, because the log gets a put before other lists do.
        let mut logs: BTreeMap<&str, (usize, usize, Duration)> = BTreeMap::new();
        let mut stores: BTreeMap<&str, usize> = BTreeMap::new();
        for id in run.ids() {
            let end = run.after(id, until);
            for (at, variable) in run.replica(id).variables.iter().enumerate() {
                let holds = acknowledged
                    .iter()
                    .filter_map(|value| self.of(id).of(value).iter().find(|hold| hold.variable == at));
                let holds: Vec<&Hold> = holds.collect();
                let (count, time) =
                    (most_at_once(&holds), holds.iter().map(|hold| run.change(id, hold.gained).time).sum());
                let is_key = |key: &Value| matches!(key, Value::Text(text) if keys.contains(&**text));
                let is_log = match run.value(end, at).filter(|_| count > 0) {
                    Some(Value::Dict(entries)) if entries.iter().any(|(key, _)| is_key(key)) => {
                        if !contains_any(&variable.name, &["pend", "uncommit", "wait", "stag", "buf", "queue"]) {
                            *stores.entry(&variable.name).or_default() += count;
                        }
                        false
                    }
                    Some(Value::Dict(entries)) => entries.iter().all(|(key, _)| matches!(key, Value::Plain(_))),
                    Some(Value::List(kind, _)) => !kind.contains("set"),
                    _ => false,
                };
                if is_log && variable.scope != Scope::Local {
                    let (most, sum, gain_times) = logs.entry(&variable.name).or_default();
                    (*most, *sum, *gain_times) = (count.max(*most), *sum + count, gain_times.saturating_add(time));
                }
            }
        }
        logs.retain(|name, (most, ..)| {
            *most >= MIN_PUTS && 2 * *most > acknowledged.len() && run.ids().all(|id| self.is_whole(run, id, name))
        });
        let log = logs
            .into_iter()
            .max_by_key(|(name, (_, sum, gain_times))| (is_named_log(name), *sum, std::cmp::Reverse(*gain_times)));
        (
            log.map(|candidate| candidate.0),
            stores.into_iter().max_by_key(|candidate| candidate.1).map(|candidate| candidate.0),
        )
    }

    pub(super) fn of(&self, id: Id) -> &Holdings<'a> {
        &self.by_replica[usize::from(id.0)]
    }

    /// Whether every value of the variable with this name was recorded completely.
    fn is_whole(&self, run: &RecordedRun<'_>, id: Id, name: &str) -> bool {
        self.of(id).partial.iter().all(|variable| run.name(id, *variable) != name)
    }

    /// Whether it is certain that the variable with this name did not contain `put` at any time before `point`.
    pub(super) fn never_had(&self, run: &RecordedRun<'_>, point: Point, name: &str, put: &Request) -> bool {
        run.was_recorded(point, name)
            && self.is_whole(run, point.id, name)
            && self.holds(run, point.id, name, put).iter().all(|hold| hold.gained >= point.changes)
    }

    /// The value of the put in an entry of a log; `None` if the entry has no put.
    pub(super) fn in_entry(&self, entry: &Value) -> Option<&'a str> {
        words_in(entry, &self.values).first().copied()
    }

    /// The periods in which the variable with this name contained `put`.
    pub(super) fn holds(&self, run: &RecordedRun<'_>, id: Id, name: &str, put: &Request) -> Vec<Hold> {
        let holds = self.of(id).of(put.value.as_deref().unwrap_or_default());
        holds.iter().filter(|hold| run.name(id, hold.variable) == name).copied().collect()
    }

    /// Whether the variable with this name has a put at a point.
    pub(super) fn has(&self, run: &RecordedRun<'_>, point: Point, name: &str, put: &Request) -> bool {
        self.holds(run, point.id, name, put).iter().any(|hold| hold.lasts_at(point))
    }
}

/// Describes up to three `holds` as of `point`, such as "`self.log` got it at 1.250 s, line 12 in `f`".
pub(super) fn describe_holds(run: &RecordedRun<'_>, point: Point, holds: &[Hold]) -> Vec<String> {
    let describe = |hold: &Hold| {
        let (name, gained) = (run.name(point.id, hold.variable), run.change(point.id, hold.gained));
        let got = format!("`{name}` got it at {}{}", seconds(gained.time), run.line_of(gained));
        match hold.lost.filter(|at| *at < point.changes).map(|at| run.change(point.id, at)) {
            Some(lost) => format!("{got}, and lost it at {}{}", seconds(lost.time), run.line_of(lost)),
            None => got,
        }
    };
    // `Replica.log` and `self.log` may be the same list under two names, which is reported only once.
    let key = |hold: &Hold| (last_part(run.name(point.id, hold.variable)), run.change(point.id, hold.gained).time);
    holds.chunk_by(|a, b| key(a) == key(b)).filter_map(<[Hold]>::last).take(3).map(describe).collect()
}
