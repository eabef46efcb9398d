//! Finds the conditions that keep a statement from running.
//!
//! When a replica stops making progress, the bug shows as code that does not run, such as the line that sends `ok`. The
//! recording has the last time at which each statement ran. From the wanted statement, the search goes backwards until
//! it reaches code that still runs:
//!
//! 1. If the statement's function is still entered, the *blocker* is the innermost enclosing condition that still runs,
//!    or the condition of a `return` or other jump that leaves the block early.
//! 2. If the function is no longer entered, the search continues at its callers.
//! 3. If the blocker only waits for a message type or a role that no replica produces any more, the search continues at
//!    the statements that would send or assign it.
//!
//! For example, `ok` is sent under `if role == LEADER`, and that role is assigned under `if votes > 5`. If no replica
//! assigns the role any more, the second condition is reported. If the role is assigned only in a method that nothing
//! calls, the first one is.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. Terms:
//!
//! - A *guard* of a statement is a condition that must have a certain outcome for the statement to run.
//! - A *word* is a short string or a capitalized name in the source, such as `"ok"` or `LEADER`. A statement *produces*
//!   a word if it sends or assigns it.
//! - The *watched* time is the part of the run that was replayed under a tracer. Variables and conditions are recorded
//!   only for that time. The lines that sent messages are known for the rest of the run too.
//! - A *probe* is the record of one execution of a condition or an assignment, with the values that it used.

use std::collections::HashSet;
use std::time::Duration;

use super::code::last_part;
use super::recorded_run::{Point, REACTION_TIME, RecordedRun};
use super::roles::contains_any;
use crate::record::sight::Probe;
use crate::record::syntax::{Kind, Role, Statement};
use crate::verdict::causes::seconds;
use leasekv::id::Id;

/// Work that began before a failure may continue for this long. A statement counts as still running only if it runs
/// later than that.
pub(super) const GRACE: Duration = Duration::from_millis(100);
/// One search visits at most this many statements.
const MAX_VISITED: usize = 100;

/// A lack of progress since a given time, in the replica `id`, or in all replicas if that is `None`.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    pub id: Option<Id>,
    pub since: Duration,
}

/// What keeps a statement from running: a condition that is still evaluated, with its last evaluation, or the `def` of
/// a function that nothing calls.
#[derive(Clone, Copy)]
pub(super) struct Blocker<'a> {
    pub test: &'a Statement,
    pub point: Point,
    pub probe: Option<&'a Probe>,
    /// The first statement that does not run because of it.
    pub skipped: &'a Statement,
}

impl Stall {
    /// When the statement last ran, and in which replica. Only the replicas that the stall concerns are considered.
    fn last_run(self, run: &RecordedRun<'_>, statement: &Statement) -> Option<(Duration, Id)> {
        let ids = run.ids().filter(|id| self.id.is_none_or(|only| only == *id));
        ids.filter_map(|id| Some((*run.replica(id).last_runs.get(&(statement.source, statement.line))?, id))).max()
    }

    /// Whether a statement still runs during the stall.
    pub(super) fn runs(self, run: &RecordedRun<'_>, statement: &Statement) -> bool {
        self.last_run(run, statement).is_some_and(|last| last.0 >= self.since + GRACE)
    }

    /// Whether a statement has led to a send after the watched time. If so, the statement was only late, and is not
    /// blocked.
    pub(super) fn runs_after_watched_time(self, run: &RecordedRun<'_>, statement: &Statement) -> bool {
        let ids = run.ids().filter(|id| self.id.is_none_or(|only| only == *id));
        let sends = ids.flat_map(|id| &run.replica(id).sends).filter(|sent| !run.is_watched(sent.time));
        let stacks: HashSet<_> = sends.map(|sent| sent.stack).collect();
        let locations = stacks.into_iter().flat_map(|stack| run.code.locations(stack));
        // The statement need not be on the send's call stack. It also counts if the send comes later in the same block.
        locations.filter_map(|location| run.code.statement(location)).any(|sender| {
            let mut guards = run.code.guards(sender).map(|(test, outcome)| Some((test.line, outcome)));
            let is_later = sender.source == statement.source && sender.line > statement.line;
            sender.is(statement) || is_later && guards.any(|guard| guard == statement.guard)
        })
    }

    /// The last evaluation of `test`, as the blocker of `skipped`. `None` if it lies outside the watched time.
    fn last_evaluation<'a>(
        self,
        run: &RecordedRun<'a>,
        test: &'a Statement,
        skipped: &'a Statement,
    ) -> Option<Blocker<'a>> {
        // A replica may still be handling a message when the watched time ends, so allow a margin.
        let (time, id) =
            self.last_run(run, test).filter(|last| run.is_watched(last.0.saturating_sub(REACTION_TIME)))?;
        let probe =
            run.replica(id).probes.iter().rfind(|probe| run.is_probe_of(probe, test) && run.is_watched(probe.time));
        let point = probe.map_or_else(|| run.after(id, time), |probe| run.at_probe(id, probe));
        Some(Blocker { test, point, probe, skipped })
    }

    /// The same stall, but for all replicas.
    fn anywhere(self) -> Stall {
        Stall { id: None, ..self }
    }

    /// Describes when the statement that a blocker skips last ran. The text names the replica if it is not the
    /// blocker's, or if other replicas still run the statement.
    pub(super) fn remark(self, run: &RecordedRun<'_>, blocker: &Blocker<'_>) -> String {
        let id = self.anywhere().runs(run, blocker.skipped).then_some(blocker.point.id);
        let last = Stall { id, ..self }.last_run(run, blocker.skipped);
        let mut text = last.map_or_else(|| "never ran".to_owned(), |last| format!("last ran at {}", seconds(last.0)));
        let other = last.map(|last| last.1).filter(|id| *id != blocker.point.id);
        text.extend(id.or(other).map(|id| format!(" in {id}")));
        let until = run.watched_until.filter(|time| *time + GRACE < run.report.duration);
        text.extend(until.map(|time| format!(" (watched until {})", seconds(time))));
        text
    }

    /// Finds the blockers of the `wanted` statements. A statement that still runs has none.
    pub(super) fn blockers<'a>(self, run: &RecordedRun<'a>, wanted: &[&'a Statement]) -> Vec<Blocker<'a>> {
        // A process that ended abruptly has not reported which statements ran, so every statement would wrongly seem
        // blocked.
        if run.sight.replicas.iter().any(|replica| replica.last_runs.is_empty() && !replica.changes.is_empty()) {
            return Vec::new();
        }
        Search { run, visited: HashSet::new() }.blockers_of_all(self, wanted)
    }
}

/// Whether a name such as `self.role` or `message.type` suggests a replica's role or a message's type.
pub(super) fn is_role_or_type(path: &str) -> bool {
    contains_any(last_part(path), &["role", "state", "status", "type", "kind"])
}

/// One search for blockers. `visited` has the source file and the line of each statement that it has seen.
struct Search<'v, 'a> {
    run: &'v RecordedRun<'a>,
    visited: HashSet<(usize, u32)>,
}

impl<'a> Search<'_, 'a> {
    fn blockers_of_all(&mut self, stall: Stall, wanted: &[&'a Statement]) -> Vec<Blocker<'a>> {
        let (mut found, mut uncalled) = (Vec::new(), Vec::new());
        for &statement in wanted {
            let blockers = self.blockers_of(stall, statement).unwrap_or_default();
            let assigns_role = statement.writes.iter().any(|path| is_role_or_type(path) || path.ends_with("leader"));
            match blockers.first() {
                Some(&def) if assigns_role && blockers.iter().all(|it| it.test.kind == Kind::Function) => {
                    uncalled.push((statement, def));
                }
                _ => found.extend(blockers),
            }
        }
        // A method that assigns the role and that nothing calls is often left over from an earlier design. So it counts
        // only if nothing else explains the stall, and the condition that waits for its role is the blocker.
        if found.is_empty() {
            found.extend(uncalled.into_iter().map(|(statement, def)| self.awaiting(stall, statement).unwrap_or(def)));
        }
        found
    }

    /// A condition that still runs, and tests a variable for the word that `assignment` would give it. One that has led
    /// the search here is preferred.
    fn awaiting(&self, stall: Stall, assignment: &'a Statement) -> Option<Blocker<'a>> {
        let assigns = |path: &str| assignment.writes.iter().any(|target| last_part(target) == last_part(path));
        let tests = self.run.code.statements().filter(|test| {
            test.kind == Kind::Test
                && stall.runs(self.run, test)
                && test.names(Role::Read).any(assigns)
                && test.names(Role::Word).any(|word| assignment.part(Role::Word, word).is_some())
        });
        let blockers = tests.filter_map(|test| stall.last_evaluation(self.run, test, assignment));
        blockers.max_by_key(|it| (self.visited.contains(&(it.test.source, it.test.line)), it.point.time))
    }

    /// Marks a statement as visited. `None` if it was visited before, or the search has reached its limit.
    fn visit(&mut self, statement: &Statement) -> Option<()> {
        (self.visited.len() < MAX_VISITED && self.visited.insert((statement.source, statement.line))).then_some(())
    }

    /// The blockers of one statement. `None` if the statement still runs or was already visited, or if the recording
    /// does not show why it does not run.
    fn blockers_of(&mut self, stall: Stall, wanted: &'a Statement) -> Option<Vec<Blocker<'a>>> {
        let (run, code) = (self.run, &self.run.code);
        self.visit(wanted).filter(|()| !stall.runs(run, wanted))?;
        let earlier = code.body(wanted).filter(|statement| statement.line <= wanted.line && !statement.is_silent);
        if !earlier.clone().any(|statement| stall.runs(run, statement)) {
            return self.uncalled(stall, code.function(wanted)?, earlier.clone().next()?);
        }
        let guard = code.guards(wanted).find(|guard| stall.runs(run, guard.0));
        let block =
            earlier.clone().filter(|statement| statement.guard == guard.map(|(test, outcome)| (test.line, outcome)));
        // If no statement of the guarded block runs, the guard is the blocker. Otherwise the block is entered, and a
        // jump in a nested block must be leaving it early.
        let (test, skipped) = match block.clone().rfind(|statement| stall.runs(run, statement)) {
            None => (guard?.0, block.clone().next()?),
            Some(last) => {
                let mut jumps = earlier.filter(|statement| statement.kind == Kind::Jump && statement.line > last.line);
                (code.guards(jumps.rfind(|jump| stall.runs(run, jump))?).next()?.0, wanted)
            }
        };
        self.visit(test)?;
        let blocker = stall.last_evaluation(run, test, skipped)?;
        let decided = blocker.probe.and_then(|probe| probe.expressions.first());
        let values: Vec<&str> =
            decided.iter().flat_map(|expression| &expression.values).map(|named| named.1.trim_matches('\'')).collect();
        let span = decided.map_or(test.span(), |expression| expression.span);
        let words = test
            .parts(Role::Choice, span)
            .flat_map(|choice| test.parts(Role::Word, choice.span))
            .map(|word| &*word.name);
        // Whether the recorded value equals the word that the condition tests for. If so, the word has arrived, and
        // another part of the condition must be blocking.
        let has_awaited_word = matches!(values[..], [one, other] if one == other)
            || matches!(values[..], [one] if words.clone().any(|word| word == last_part(one)));
        // A test for a message type or a role only waits for the statements that send or assign it, so the search
        // continues there. A test of any other variable is itself the blocker.
        let tests_variable = test.parts(Role::Read, span).any(|read| {
            !is_role_or_type(&read.name)
                && words.clone().all(|word| word != last_part(&read.name))
                && code.writers(&read.name).next().is_some()
        });
        let is_awaited =
            |word: &str| !has_awaited_word && !tests_variable && words.clone().any(|tested| tested == word);
        let earlier = self.producers(stall, is_awaited);
        // Some conditions are not to blame, although they skip the statement:
        // - A dispatch on the message type, if its branch has run before, or if no statement that sends that type has
        //   ever run. The same holds for a test for `get` or `put`, if no replica has read a message from a replica.
        // - A wait for the socket, if no message has arrived during the stall.
        let has_run = |statement: &Statement| stall.anywhere().last_run(run, statement).is_some();
        let picks_requests = ["get", "put"].iter().all(|op| words.clone().any(|word| word == *op));
        let is_blameless = if picks_requests || code.dispatches(test, span) {
            let senders = code.producers(is_awaited);
            has_run(skipped)
                || !senders.is_empty() && !senders.into_iter().any(has_run)
                || words.clone().all(|word| ["get", "put"].contains(&word))
                    && run.ids().flat_map(|id| &run.replica(id).reads).all(|read| run.sender(read).is_none())
        } else {
            code.waits(test)
                && run.replica(blocker.point.id).reads.last().is_none_or(|read| read.time < stall.since + GRACE)
        };
        Some(if earlier.is_empty() && !is_blameless { vec![blocker] } else { earlier })
    }

    /// The blockers of a function that is not called. `function` is its `def`, and `first` is its first statement that
    /// the tracer would report.
    fn uncalled(&mut self, stall: Stall, function: &'a Statement, first: &'a Statement) -> Option<Vec<Blocker<'a>>> {
        let (run, name) = (self.run, &function.function);
        self.visit(function)?;
        let mut callers: Vec<_> = run.code.callers(name).collect();
        if !callers.is_empty() {
            return Some(self.blockers_of_all(stall, &callers));
        }
        // Nothing calls the function directly. It may be a handler that is looked up by message type, in a table or by
        // a name such as `handle_vote`. So continue at the statements that send that type.
        let keys: Vec<&str> = run.code.keys_of(name).collect();
        let plain = |text: &str| text.replace('_', "").to_lowercase();
        let is_type = |word: &str| {
            keys.contains(&word)
                || name
                    .trim_start_matches('_')
                    .split_once('_')
                    .is_some_and(|halves| !word.is_empty() && plain(halves.1) == plain(word))
        };
        let mut found = self.producers(stall, is_type);
        if found.is_empty() {
            // The function may also be passed as a value, for example to a timer.
            callers.extend(
                run.code
                    .statements()
                    .filter(|statement| statement.names(Role::Read).any(|path| last_part(path) == name)),
            );
            callers.extend(run.code.callers(""));
            found = self.blockers_of_all(stall, &callers);
        }
        let waits = run.code.producers(is_type).iter().any(|producer| !stall.anywhere().runs(run, producer));
        if found.is_empty() && !waits && stall.anywhere().last_run(run, first).is_none() {
            let id = stall.id.or(run.ids().find(|id| run.is_up(*id, stall.since, stall.since + GRACE)))?;
            let point = run.after(id, run.watched_until?);
            found.push(Blocker { test: function, point, probe: None, skipped: first });
        }
        Some(found)
    }

    /// The blockers of the statements that send or assign a word, if no replica runs any of them.
    fn producers(&mut self, stall: Stall, is_wanted: impl Fn(&str) -> bool) -> Vec<Blocker<'a>> {
        let (all, stall) = (self.run.code.producers(is_wanted), stall.anywhere());
        if all.iter().any(|producer| stall.runs(self.run, producer)) {
            Vec::new()
        } else {
            self.blockers_of_all(stall, &all)
        }
    }
}
