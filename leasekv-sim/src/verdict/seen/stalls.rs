//! Finds the conditions that keep a statement from running.

use std::collections::HashSet;
use std::time::Duration;

use super::code::last_part;
use super::roles::has_any;
use super::view::{Point, STEP, View};
use crate::record::sight::Probe;
use crate::record::syntax::{Kind, Role, Statement};
use crate::verdict::causes::seconds;
use leasekv::id::Id;

/// Work that began before a failure may go on for this long.
const GRACE: Duration = Duration::from_millis(100);
/// One search visits at most this many statements.
const MAX_VISITED: usize = 100;

/// The time from which statements no longer run, in one replica or in all.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    pub id: Option<Id>,
    pub since: Duration,
}

/// A condition that is still tested, at its last test; or the `def` of a function that nothing calls.
#[derive(Clone, Copy)]
pub(super) struct Blocker<'a> {
    pub test: &'a Statement,
    pub point: Point,
    pub probe: Option<&'a Probe>,
    /// The first statement behind it.
    pub skipped: &'a Statement,
}

impl Stall {
    fn last_run(self, view: &View<'_>, statement: &Statement) -> Option<(Duration, Id)> {
        let ids = view.ids().filter(|id| self.id.is_none_or(|it| it == *id));
        ids.filter_map(|id| Some((*view.replica(id).last_runs.get(&(statement.source, statement.line))?, id))).max()
    }

    pub(super) fn runs(self, view: &View<'_>, statement: &Statement) -> bool {
        self.last_run(view, statement).is_some_and(|it| it.0 >= self.since + GRACE)
    }

    /// Whether a statement has led to a send after the end of the replay.
    pub(super) fn ends_unwatched(self, view: &View<'_>, statement: &Statement) -> bool {
        let ids = view.ids().filter(|id| self.id.is_none_or(|it| it == *id));
        let sends = ids.flat_map(|id| &view.replica(id).sends).filter(|it| !view.is_watched(it.time));
        let stacks: HashSet<_> = sends.map(|it| it.stack).collect();
        let places = stacks.into_iter().flat_map(|it| view.code.places(it));
        // The statement may be the first of a block that sends.
        places.filter_map(|it| view.code.statement(it)).any(|it| {
            let mut guards = view.code.guards(it).map(|(test, outcome)| Some((test.line, outcome)));
            let is_behind = it.source == statement.source && it.line > statement.line;
            it.is(statement) || is_behind && guards.any(|it| it == statement.guard)
        })
    }

    fn anywhere(self) -> Stall {
        Stall { id: None, ..self }
    }

    /// Says when the statement behind a blocker last ran. It names the replica if that is another one, or if others still
    /// run the statement.
    pub(super) fn remark(self, view: &View<'_>, blocker: &Blocker<'_>) -> String {
        let id = Some(blocker.point.id).filter(|_| self.anywhere().runs(view, blocker.skipped));
        let last = Stall { id, ..self }.last_run(view, blocker.skipped);
        let mut text = last.map_or_else(|| "never ran".to_owned(), |it| format!("last ran at {}", seconds(it.0)));
        let other = last.map(|it| it.1).filter(|it| *it != blocker.point.id);
        text.extend(id.or(other).map(|it| format!(" in {it}")));
        let until = view.watched_until.filter(|it| *it + GRACE < view.report.duration);
        text.extend(until.map(|it| format!(" (watched until {})", seconds(it))));
        text
    }

    pub(super) fn blockers<'a>(self, view: &View<'a>, wanted: &[&'a Statement]) -> Vec<Blocker<'a>> {
        // A process that ends abruptly cannot report what ran.
        if view.sight.replicas.iter().any(|it| it.last_runs.is_empty() && !it.changes.is_empty()) {
            return Vec::new();
        }
        Search { view, visited: HashSet::new() }.all(self, wanted)
    }
}

pub(super) fn is_role_or_type(path: &str) -> bool {
    has_any(last_part(path), &["role", "state", "status", "type", "kind"])
}

struct Search<'v, 'a> {
    view: &'v View<'a>,
    visited: HashSet<(usize, u32)>,
}

impl<'a> Search<'_, 'a> {
    fn all(&mut self, stall: Stall, wanted: &[&'a Statement]) -> Vec<Blocker<'a>> {
        wanted.iter().filter_map(|it| self.one(stall, it)).flatten().collect()
    }

    fn visit(&mut self, statement: &Statement) -> Option<()> {
        (self.visited.len() < MAX_VISITED && self.visited.insert((statement.source, statement.line))).then_some(())
    }

    fn one(&mut self, stall: Stall, wanted: &'a Statement) -> Option<Vec<Blocker<'a>>> {
        let (view, code) = (self.view, &self.view.code);
        self.visit(wanted).filter(|()| !stall.runs(view, wanted))?;
        let earlier = code.body(wanted).filter(|it| it.line <= wanted.line && !it.is_silent);
        if !earlier.clone().any(|it| stall.runs(view, it)) {
            return self.uncalled(stall, code.function(wanted)?, earlier.clone().next()?);
        }
        let guard = code.guards(wanted).find(|it| stall.runs(view, it.0));
        let block = earlier.clone().filter(|it| it.guard == guard.map(|(test, outcome)| (test.line, outcome)));
        // If its block is entered, a jump from a nested block leaves it early.
        let (test, skipped) = match block.clone().rfind(|it| stall.runs(view, it)) {
            None => (guard?.0, block.clone().next()?),
            Some(last) => {
                let mut jumps = earlier.filter(|it| it.kind == Kind::Jump && it.line > last.line);
                (code.guards(jumps.rfind(|it| stall.runs(view, it))?).next()?.0, wanted)
            }
        };
        self.visit(test)?;
        // The last turn of a replay goes on beyond its end.
        let (time, id) = stall.last_run(view, test).filter(|it| view.is_watched(it.0.saturating_sub(STEP)))?;
        let probe = view.replica(id).probes.iter().rfind(|it| view.is_probe_of(it, test) && view.is_watched(it.time));
        let point = probe.map_or_else(|| view.after(id, time), |it| view.at_probe(id, it));
        let decided = probe.and_then(|it| it.expressions.first());
        let values: Vec<&str> = decided.iter().flat_map(|it| &it.values).map(|it| it.1.trim_matches('\'')).collect();
        let span = decided.map_or(test.span(), |it| it.span);
        let words = test
            .parts(Role::Choice, span)
            .flat_map(|choice| test.parts(Role::Word, choice.span))
            .map(|word| &*word.name);
        let has_it = matches!(values[..], [one, other] if one == other)
            || matches!(values[..], [one] if words.clone().any(|it| it == last_part(one)));
        // A test for a type or a role only waits for the statements that send or set it, unlike one of any other variable.
        let tests_variable = test.parts(Role::Read, span).any(|read| {
            !is_role_or_type(&read.name)
                && words.clone().all(|word| word != last_part(&read.name))
                && code.writers(&read.name).next().is_some()
        });
        let is_awaited = |word: &str| !has_it && !tests_variable && words.clone().any(|it| it == word);
        let earlier = self.producers(stall, is_awaited);
        // Reading and dispatching are not at fault if they have worked before, or have had nothing to work on.
        let has_run = |statement: &Statement| stall.anywhere().last_run(view, statement).is_some();
        let picks_requests = ["get", "put"].iter().all(|op| words.clone().any(|word| word == *op));
        let is_sound = if picks_requests || code.dispatches(test, span) {
            let senders = code.producers(is_awaited);
            has_run(skipped)
                || !senders.is_empty() && !senders.into_iter().any(has_run)
                || words.clone().all(|word| ["get", "put"].contains(&word))
                    && view.ids().flat_map(|id| &view.replica(id).reads).all(|read| view.sender(read).is_none())
        } else {
            code.waits(test) && view.replica(id).reads.last().is_none_or(|read| read.time < stall.since + GRACE)
        };
        Some(if earlier.is_empty() && !is_sound { vec![Blocker { test, point, probe, skipped }] } else { earlier })
    }

    /// The blockers of a function that is not called.
    fn uncalled(&mut self, stall: Stall, function: &'a Statement, first: &'a Statement) -> Option<Vec<Blocker<'a>>> {
        let (view, name) = (self.view, &function.function);
        self.visit(function)?;
        let mut callers: Vec<_> = view.code.callers(name).collect();
        if !callers.is_empty() {
            return Some(self.all(stall, &callers));
        }
        // A handler is looked up by the type of a message: in a table, or by its own name.
        let keys: Vec<&str> = view.code.keys_of(name).collect();
        let plain = |text: &str| text.replace('_', "").to_lowercase();
        let is_type = |word: &str| {
            keys.contains(&word)
                || name
                    .trim_start_matches('_')
                    .split_once('_')
                    .is_some_and(|it| !word.is_empty() && plain(it.1) == plain(word))
        };
        let mut found = self.producers(stall, is_type);
        if found.is_empty() {
            // It may also be passed on, for example to a timer.
            callers.extend(view.code.statements().filter(|it| it.names(Role::Read).any(|it| last_part(it) == name)));
            callers.extend(view.code.callers(""));
            found = self.all(stall, &callers);
        }
        let waits = view.code.producers(is_type).iter().any(|it| !stall.anywhere().runs(view, it));
        if found.is_empty() && !waits && stall.anywhere().last_run(view, first).is_none() {
            let id = stall.id.or(view.ids().find(|id| view.is_up(*id, stall.since, stall.since + GRACE)))?;
            let point = view.after(id, view.watched_until?);
            found.push(Blocker { test: function, point, probe: None, skipped: first });
        }
        Some(found)
    }

    /// The blockers of the statements that send or assign a word, if no replica runs any of them.
    fn producers(&mut self, stall: Stall, is_it: impl Fn(&str) -> bool) -> Vec<Blocker<'a>> {
        let (all, stall) = (self.view.code.producers(is_it), stall.anywhere());
        if all.iter().any(|it| stall.runs(self.view, it)) { Vec::new() } else { self.all(stall, &all) }
    }
}
