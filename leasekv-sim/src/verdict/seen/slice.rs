//! Finds the statements that explain why a given statement ran with its values: a backward dynamic slice.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python.
//!
//! A statement depends on the conditions around it, and on the last assignments of the values that it reads. These
//! dependencies are followed through locals, arguments, return values and the fields of messages, also into other
//! replicas.
//!
//! A complete slice would be most of the program, so its statements are ranked by how likely they are to hold the bug.
//! The starting statement, the *symptom*, gets a weight of 1. Each [`Step`], which is one execution of a statement,
//! divides the weight that it gets between itself and its dependencies, in proportion to their [`share`]s:
//!
//! ```text
//! kept = weight × own share / max(MIN_TOTAL, own share + sum of the dependencies' shares)
//! ```
//!
//! The shares are heuristics. They decide only which lines are shown, and never what is said about them.
//!
//! For example, line 3 has sent a needless message, and line 1 ran for an earlier message:
//!
//! ```text
//! 1  self.deadline = time.time() + 0.01
//! 2  if time.time() > self.deadline:
//! 3      sock.send(b"vote")
//! ```
//!
//! | line | gets | own share | shares of its dependencies | keeps |
//! | --- | --- | --- | --- | --- |
//! | 3 | 1 | `COPY` | line 2: `GUARD_OF_ACTION` | 1 × 0.02 / (0.02 + 6) = 0.003 |
//! | 2 | 0.997 | `ONE_OPERATION` | line 1: `OLD_COMPUTATION` | 0.997 × 0.5 / (0.5 + 0.5) = 0.498 |
//! | 1 | 0.498 | `COMPUTATION` | none | 0.498 |
//!
//! Terms:
//!
//! - A *probe* is the record of one execution of a condition or an assignment, with the values that it used. A value is
//!   *recorded* if a probe has it.
//! - A *guard* of a statement is a condition around it.
//! - A *stall* is a lack of progress since some time, such as a put that is never applied.
//! - A *hub* is a function that all kinds of messages pass through, such as the main loop.
//! - A *span* is a range of source text, and a *path* is a name such as `self.log` or `message.term`.
//! - `RecordedRun::is_same_step` uses "step" in another sense: the handling of one message or timer.

use super::code::{assigns, last_part};
use super::recorded_run::{Point, RecordedRun};
use super::stalls::{Blocker, Stall, is_role_or_type};
use crate::record::sight::{Expression, Probe, SourceLocation, Span};
use crate::record::syntax::{Kind, Part, Role, Statement};

/// `MIN_WEIGHT` and `MAX_DEPTH` limit the search. A step with less weight is not followed.
const MIN_WEIGHT: f64 = 0.01;
const MAX_DEPTH: usize = 12;
/// Methods that only move a value, and so do not count as a computation.
const MOVES: [&str; 4] = ["append", "add", "get", "pop"];

/// The shares by which a step's weight is divided. `.ci/long excerpts` measures the effect of changing them.
#[rustfmt::skip]
mod share {
    // A step's own share.
    pub(super) const COMPUTATION: f64 = 1.0;      // several operations leave most room for a mistake
    pub(super) const ONE_OPERATION: f64 = 0.5;    // also a call whose result is stored
    pub(super) const PLAIN: f64 = 0.15;           // an idle loop, a counter or a test for a role computes nothing
    pub(super) const COPY: f64 = 0.02;            // the statement only copies a value
    pub(super) const MIN_TOTAL: f64 = 0.5;        // so that a copy without dependencies keeps little weight

    // The shares of the conditions around a step.
    pub(super) const GUARD_OF_ACTION: f64 = 6.0;  // why a message was sent matters more than its fields
    pub(super) const GUARD_OF_CHANGE: f64 = 1.0;  // as much as the assigned value
    pub(super) const GUARD_OF_COPY: f64 = 0.15;   // a copied value's origin matters more than why it was copied

    // The shares of the statements that produced the values which a step reads.
    pub(super) const FRESH: f64 = 2.0;            // the message that is being handled, or a change since its read
    pub(super) const DIRECT: f64 = 1.0;           // a local, a result, or the condition that chose it
    pub(super) const INDIRECT: f64 = 0.5;         // an argument, or a local from an earlier loop iteration
    pub(super) const OLD_COMPUTATION: f64 = 0.5;  // an earlier change may have computed the value wrongly
    pub(super) const UNLIKELY: f64 = 0.15;        // any other earlier change, or a condition that may not have decided
    pub(super) const IDLE_WRITER: f64 = 1.0;      // an assignment that runs and never changes anything is suspect
    pub(super) const STUCK_WRITERS: f64 = 2.0;    // a plain test waits for a variable that nothing assigns any more

    // Factors that scale a share.
    pub(super) const IF_TRIGGERED: f64 = 4.0;     // a true condition whose variables have just changed
    pub(super) const IF_PASSIVE: f64 = 0.15;      // a condition that was false, or whose outcome is unknown
    pub(super) const IF_OUTER: f64 = 0.5;         // each condition further out is less specific
    pub(super) const IF_EARLIER: f64 = 0.15;      // the dependencies of a change in an earlier message or timer
}

/// One execution of a statement.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub statement: &'a Statement,
    /// The part of the statement that is relevant to the slice.
    pub span: Span,
    pub point: Point,
    /// The outcome and the values of that part, if they were recorded.
    pub recorded: Option<&'a Expression>,
    pub link: Link<'a>,
    /// The calls that led to it, as far as they are known.
    callers: &'a [SourceLocation],
    /// Further values from this step's probe. They were recorded for statements on which this step depends: the
    /// assignments of its locals, and the statements in the functions that it called.
    dependency_values: &'a [Expression],
}

/// Why a step is in the slice.
#[derive(Clone, Copy)]
pub(super) enum Link<'a> {
    /// The step is the symptom, or it sent a message.
    Action,
    /// The step changed a variable. The change directly follows the step's `point`.
    Change,
    /// The step produced a value, or decided a branch.
    Value,
    /// The step is a condition that keeps another statement from running.
    Blocks(Blocker<'a>),
}

/// A step with its weight.
pub(super) struct Weighted<'a> {
    /// In a finished slice, the step's fraction of the total weight. For a dependency that has not been followed yet,
    /// its [`share`].
    pub weight: f64,
    pub step: Step<'a>,
}

impl<'a> Step<'a> {
    fn new(statement: &'a Statement, point: Point, link: Link<'a>) -> Step<'a> {
        Step { statement, span: statement.span(), point, recorded: None, link, callers: &[], dependency_values: &[] }
    }

    /// The step for the innermost traced frame of the call stack `locations`.
    pub(super) fn at(run: &RecordedRun<'a>, point: Point, locations: &'a [SourceLocation]) -> Option<Step<'a>> {
        let depth = locations.iter().position(SourceLocation::is_traced)?;
        let step = Step::new(run.code.statement(&locations[depth])?, point, Link::Action);
        Some(Step { callers: &locations[depth + 1..], ..step })
    }

    pub(super) fn blocking(blocker: Blocker<'a>) -> Step<'a> {
        Step::new(blocker.test, blocker.point, Link::Blocks(blocker)).with(blocker.probe)
    }

    /// Attaches the values of `probe`, and restricts the step to the expression that the probe recorded.
    pub(super) fn with(self, probe: Option<&'a Probe>) -> Step<'a> {
        let Some((first, dependency_values)) = probe.and_then(|probe| probe.expressions.split_first()) else {
            return self;
        };
        Step { span: first.span, recorded: Some(first), dependency_values, ..self }
    }

    fn weighted(self, weight: f64) -> Weighted<'a> {
        Weighted { weight, step: self }
    }

    /// Returns the step for an earlier `statement` on which this step depends. If `dependency_values` has values of
    /// that statement, the new step gets them.
    fn back_to(self, statement: &'a Statement) -> Step<'a> {
        let mut dependency_values = self.dependency_values.iter().filter(|_| statement.source == self.statement.source);
        let recorded = dependency_values.find(|expression| statement.span().contains(expression.span));
        Step {
            statement,
            span: recorded.map_or(statement.span(), |expression| expression.span),
            recorded,
            link: Link::Value,
            ..self
        }
    }

    /// Whether both steps are executions of the same statement. Two steps for different fields of one sent message
    /// count as different.
    pub(super) fn is(&self, other: &Step<'_>) -> bool {
        let are_actions = matches!((self.link, other.link), (Link::Action, Link::Action));
        self.statement.is(other.statement) && (!are_actions || self.span == other.span)
    }

    /// Restricts the step to the expression for one `field`, such as a key of a dict literal. A step with recorded
    /// values keeps its span.
    pub(super) fn narrowed(self, field: &str) -> Step<'a> {
        let span = self.statement.part(Role::Field, field).filter(|_| self.recorded.is_none());
        Step { span: span.unwrap_or(self.span), ..self }
    }

    fn parts(&self, role: Role) -> impl Iterator<Item = &'a Part> + Clone + use<'a> {
        self.statement.parts(role, self.span)
    }

    /// Whether the step only receives or parses a message, or dispatches on its type. Such steps are left out of the
    /// slice. The exception is a dispatch that keeps a needed statement from running.
    fn only_receives_or_dispatches(&self, run: &RecordedRun<'_>) -> bool {
        !matches!(self.link, Link::Blocks(_)) && run.code.dispatches(self.statement, self.span)
            || self.parts(Role::Call).any(|call| ["recv", "recvfrom", "loads"].contains(&&*call.name))
    }

    /// The step's own [`share`], which grows with the number of operations in its expression.
    fn own_share(&self) -> f64 {
        let (Statement { kind, writes, .. }, is_change) = (self.statement, matches!(self.link, Link::Change));
        let has_call = self.parts(Role::Call).any(|call| !MOVES.contains(&&*call.name));
        match self.parts(Role::Operation).count() {
            _ if *kind == Kind::Loop && outcome_of(self) != Some(true) => share::PLAIN,
            _ if matches!(self.link, Link::Action) && self.span == self.statement.span() => share::COPY,
            // An assignment of a constant, or the increment of a counter, adds little: the value is shown where it is
            // used.
            1 if is_change && self.parts(Role::Read).all(|read| writes.contains(&read.name)) => share::PLAIN,
            0 if !writes.is_empty() && has_call => share::ONE_OPERATION,
            0 if *kind == Kind::Other && !is_change => share::COPY,
            0 => share::PLAIN,
            1 => share::ONE_OPERATION,
            _ => share::COMPUTATION,
        }
    }
}

/// The state of the search for one slice.
pub(super) struct Slice<'v, 'a> {
    run: &'v RecordedRun<'a>,
    /// Set if the slice explains why something does not happen. Assignments that no longer run are then followed too.
    stall: Option<Stall>,
    found: Vec<Weighted<'a>>,
}

impl<'v, 'a> Slice<'v, 'a> {
    /// Computes the slice of `starts`. Returns each statement once, with the sum of its weights, the highest weight
    /// first.
    pub(super) fn of(run: &'v RecordedRun<'a>, starts: &[Step<'a>], stall: Option<Stall>) -> Vec<Weighted<'a>> {
        let mut slice = Slice { run, stall, found: Vec::new() };
        starts.iter().for_each(|start| slice.follow(1.0 / starts.len() as f64, *start, &mut Vec::new()));
        // Drop calls of `select` and `poll`, unless a timeout led to the symptom, or such a call keeps a statement from
        // running.
        let is_timeout = |step: &Step<'a>| match step.link {
            Link::Blocks(_) => run.code.waits(step.statement),
            _ => starts.iter().any(|start| start.is(step)) && run.triggering_read(step.point).is_none(),
        };
        let has_timeout = slice.found.iter().any(|found| is_timeout(&found.step));
        slice.found.retain(|Weighted { step, .. }| {
            !step.only_receives_or_dispatches(run) && (has_timeout || !run.code.waits(step.statement))
        });
        slice.found.sort_by(|a, b| b.weight.total_cmp(&a.weight));
        let mut merged: Vec<Weighted<'a>> = Vec::new();
        for found in slice.found {
            match merged.iter_mut().find(|known| known.step.is(&found.step)) {
                Some(known) => known.weight += found.weight,
                None => merged.push(found),
            }
        }
        merged.sort_by(|a, b| b.weight.total_cmp(&a.weight));
        merged
    }

    /// Traces one field of a sent message. Returns the expression that produced the value, followed by those that
    /// copied it into the message.
    pub(super) fn of_field(run: &'v RecordedRun<'a>, send: Step<'a>, field: &str) -> Vec<Step<'a>> {
        let slice = Slice { run, stall: None, found: Vec::new() };
        let value =
            |all: Vec<Weighted<'a>>| all.last().map(|last| last.step).filter(|step| step.statement.kind != Kind::Test);
        let frames = slice.frames(send).flat_map(|frame| [Some(frame), value(slice.results(frame))]).flatten();
        let mut makers = frames.map(|frame| slice.field(frame, field));
        let last = makers.find(|maker| maker.statement.part(Role::Field, field).is_some());
        let origin = |step: &Step<'a>| match step.parts(Role::Read).collect::<Vec<_>>()[..] {
            _ if step.parts(Role::Call).next().is_some() => value(slice.results(*step)),
            [copied] => value(slice.origins(*step, &copied.name)),
            _ => None,
        };
        let steps = std::iter::successors(last, origin).take_while(|step| !step.only_receives_or_dispatches(run));
        let mut steps: Vec<_> = steps.take(MAX_DEPTH).collect();
        steps.reverse();
        steps
    }

    /// Divides `weight` between `step` and its dependencies, and follows those recursively. `path` has the steps from
    /// the symptom to here, which prevents cycles.
    fn follow(&mut self, weight: f64, step: Step<'a>, path: &mut Vec<Step<'a>>) {
        let is_old = path.last().is_some_and(|previous| !self.run.is_same_step(previous.point, step.point));
        path.push(step);
        let mut next = self.conditions(step);
        next.extend(self.results(step));
        let mut reads: Vec<&str> = step.parts(Role::Read).map(|read| &*read.name).collect();
        reads.sort_unstable();
        reads.dedup();
        next.extend(reads.into_iter().flat_map(|name| self.origins(step, name)));
        next.retain(|next| path.iter().all(|known| !known.is(&next.step)));
        if is_old && matches!(step.link, Link::Change) {
            next.iter_mut().for_each(|next| next.weight *= share::IF_EARLIER);
        }
        let unit = weight / share::MIN_TOTAL.max(step.own_share() + next.iter().map(|next| next.weight).sum::<f64>());
        self.found.push(step.weighted(unit * step.own_share()));
        for Weighted { weight: share, step } in next {
            if unit * share >= MIN_WEIGHT && path.len() < MAX_DEPTH {
                self.follow(unit * share, step, path);
            }
        }
        path.pop();
    }

    /// The last recorded execution of `statement` before `step`. `None` if it is not among the [recent
    /// probes](RecordedRun::recent_probes).
    fn probed(&self, step: Step<'a>, statement: &'a Statement) -> Option<Step<'a>> {
        let probe = self.run.recent_probes(step.point).find(|probe| self.run.is_probe_of(probe, statement))?;
        Some(Step { point: self.run.at_probe(step.point.id, probe), ..step.back_to(statement) }.with(Some(probe)))
    }

    /// A step, and the calls that led to it.
    fn frames(&self, step: Step<'a>) -> impl Iterator<Item = Step<'a>> + Clone {
        std::iter::successors(Some(step), |frame| Step::at(self.run, frame.point, frame.callers))
    }

    /// The conditions that let an action or a change run.
    fn conditions(&self, step: Step<'a>) -> Vec<Weighted<'a>> {
        // The step is only one part of its statement, such as a field of a message, and takes its value from a
        // variable.
        let is_passed_on = step.span != step.statement.span() && step.parts(Role::Read).next().is_some();
        let mut share = match step.link {
            Link::Action | Link::Change if is_passed_on => share::GUARD_OF_COPY,
            Link::Action => share::GUARD_OF_ACTION,
            Link::Change => share::GUARD_OF_CHANGE,
            _ => return Vec::new(),
        };
        let mut found = Vec::new();
        for frame in self.frames(step) {
            for (test, outcome) in self.run.code.guards(frame.statement) {
                // Skip the conditions that are true for every message, such as the result of `select`.
                if test.parts.iter().any(|part| ["select", "poll", "__name__"].contains(&&*part.name)) {
                    continue;
                }
                let Some(test) = self.probed(frame, test).filter(|probed| outcome_of(probed) != Some(!outcome)) else {
                    continue;
                };
                let mut changes = test.parts(Role::Read).filter_map(|read| self.last_change(test, &read.name));
                // A condition that reads a message ID probably just looks up a request, and does not decide when that
                // request is answered. So treat its outcome as unknown, which lowers its share.
                let outcome = outcome_of(&test)
                    .filter(|_| test.parts(Role::Read).all(|read| !last_part(&read.name).eq_ignore_ascii_case("mid")));
                match (outcome, changes.any(|change| self.run.is_same_step(change.point, test.point))) {
                    (Some(true), true) => found.push(test.weighted(share * share::IF_TRIGGERED)),
                    (Some(true), false) => found.push(test.weighted(share)),
                    _ => {
                        found.push(test.weighted(share * share::IF_PASSIVE));
                        continue;
                    }
                }
                share *= share::IF_OUTER;
            }
        }
        found
    }

    /// The statements that gave the results of the functions and properties that a step uses.
    fn results(&self, step: Step<'a>) -> Vec<Weighted<'a>> {
        let mut found = Vec::new();
        let properties = step.parts(Role::Read).filter_map(|read| Some(read.name.rsplit_once('.')?.1));
        for name in step.parts(Role::Call).map(|call| &*call.name).chain(properties) {
            let body = self.run.code.statements().filter(|statement| statement.function == name);
            let returns = body.filter(|statement| statement.kind == Kind::Jump && !statement.parts.is_empty());
            let mut returns: Vec<_> =
                returns.map(|statement| Step { callers: &[], ..step.back_to(statement) }).collect();
            // Include the conditions that chose among the function's `return` statements.
            let tests = returns
                .iter()
                .filter_map(|result| self.probed(*result, self.run.code.guards(result.statement).next()?.0));
            found.extend(tests.map(|test| test.weighted(share::DIRECT / returns.len() as f64)));
            if returns.len() > 1 {
                returns.retain(|result| result.recorded.is_some());
            }
            found.extend(returns.pop().map(|result| result.weighted(share::DIRECT)));
        }
        found
    }

    /// Where the value of a path such as `self.log`, `index` or `message.term` came from.
    fn origins(&self, step: Step<'a>, path: &str) -> Vec<Weighted<'a>> {
        let code = &self.run.code;
        let (root, field) = path.split_once('.').map_or((path, None), |(root, _)| (root, Some(last_part(path))));
        // Skip a whole object: its attributes are separate variables, which are followed where they are read.
        if field.is_none() && self.run.has_attributes(step.point.id, root) {
            return Vec::new();
        }
        let binds = |statement: &Statement| statement.locals.iter().any(|local| local == root);
        if !code.is_parameter(step.statement, root) && !code.body(step.statement).any(binds) {
            return self.attribute_or_global(step, path);
        }
        let Some(field) = field else { return self.local(step, root) };
        // The path begins with a parameter or a local, which may hold a message or the replica's state. If some
        // function assigns to this path through a parameter, assume that it is the state.
        let is_state = code.statements().any(|statement| {
            statement.writes.iter().any(|target| target == path) && code.is_parameter(statement, root)
        });
        let mut sources = code
            .body(step.statement)
            .filter(|statement| binds(statement))
            .flat_map(|statement| statement.names(Role::Read));
        let is_passed = sources.all(|name| code.is_parameter(step.statement, name));
        let may_be_message = !is_state && (is_passed || code.is_hub(&step.statement.location()));
        match self
            .run
            .handled_read(step.point)
            .filter(|read| may_be_message && read.text.contains(&format!("\"{field}\"")))
        {
            Some(_) if ["src", "dst", "MID"].contains(&field) => Vec::new(),
            Some(read) => Vec::from_iter(self.run.send_of(read).and_then(|(id, sent)| {
                let send = Step::at(self.run, self.run.before_send(id, sent), code.creating_stack(sent))?;
                Some(self.field(send, field).weighted(share::FRESH))
            })),
            None => self.attribute_or_global(step, path),
        }
    }

    /// The expression that gave a field of a message: in the statement that sent it, or in one of its locals.
    fn field(&self, send: Step<'a>, field: &str) -> Step<'a> {
        let names = send.parts(Role::Read).flat_map(|read| [format!("{}.{field}", read.name), read.name.clone()]);
        let locals = names.flat_map(|name| self.local(send, &name)).map(|local| local.step);
        let mut makers = [send].into_iter().chain(locals).chain(self.frames(send));
        let maker = makers.find(|maker| maker.statement.part(Role::Field, field).is_some());
        maker.map_or(send, |maker| Step { link: Link::Action, ..maker.narrowed(field) })
    }

    /// The last assignment of the local `name` before `step`, and the conditions that decided whether that assignment
    /// ran. The assignment itself is omitted if the recording does not show whether it ran. If no assignment ran,
    /// `name` may be a parameter, and the result has the caller's argument instead.
    fn local(&self, step: Step<'a>, name: &str) -> Vec<Weighted<'a>> {
        let (code, user) = (&self.run.code, step.statement);
        // If `test` is a condition around `step`, this gives the outcome that it must have had.
        let outcome_if_enclosing =
            |test: &Statement| code.guards(user).find(|guard| guard.0.is(test)).map(|guard| guard.1);
        let all = code
            .body(user)
            .filter(|statement| statement.locals.iter().chain(&statement.writes).any(|target| target == name));
        // The assignment's values may have been recorded with a condition that ran between the assignment and this
        // step.
        let with_values = |assignment: &'a Statement| {
            let tests = code
                .body(user)
                .filter(|test| test.kind == Kind::Test && (assignment.line..user.line).contains(&test.line));
            let tests =
                tests.filter(|test| code.guards(test).all(|guard| outcome_if_enclosing(guard.0) == Some(guard.1)));
            let mut records = [step]
                .into_iter()
                .chain(tests.filter_map(|test| self.probed(step, test)))
                .map(|record| record.back_to(assignment));
            records.find(|record| record.recorded.is_some()).unwrap_or(step.back_to(assignment).narrowed(name))
        };
        let mut found = Vec::new();
        for assignment in all.rev().map(with_values) {
            let mut guards = code.guards(assignment.statement);
            if assignment.recorded.is_none() && assignment.statement.line >= user.line {
                // The assignment comes later in the source, so it can only have run in an earlier iteration of a loop.
                if !assignment.statement.is(user)
                    && guards.any(|guard| {
                        guard.0.kind == Kind::Loop && (guard.0.is(user) || outcome_if_enclosing(guard.0).is_some())
                    })
                {
                    found.extend(self.last_change(step, name).map(|change| change.weighted(share::INDIRECT)));
                    return found;
                }
                continue;
            }
            // Find out from the conditions around the assignment whether it ran. `None` means that this is unknown.
            let mut has_run = Some(true);
            for (test, wanted) in guards.filter(|guard| outcome_if_enclosing(guard.0) != Some(guard.1)) {
                let probed = self.probed(step, test);
                let outcome = probed.as_ref().and_then(outcome_of);
                found.extend(probed.map(|test| test.weighted(outcome.map_or(share::UNLIKELY, |_| share::DIRECT))));
                match outcome.or(outcome_if_enclosing(test)).filter(|_| test.kind != Kind::Loop) {
                    Some(outcome) if outcome == wanted => {}
                    other => has_run = other.map(|_| false),
                }
            }
            match assignment.recorded.map_or(has_run, |_| Some(true)) {
                Some(false) => continue,
                Some(true) => found.push(assignment.weighted(share::DIRECT)),
                None => {}
            }
            return found;
        }
        found.extend(self.argument(step, name).map(|argument| argument.weighted(share::INDIRECT)));
        found
    }

    /// The argument that the caller passed for the parameter `name`. If the call stack is unknown, this works only for
    /// a function with a single caller.
    fn argument(&self, step: Step<'a>, name: &str) -> Option<Step<'a>> {
        let function = self.run.code.function(step.statement)?;
        let position = function.locals.iter().position(|parameter| parameter == name)?;
        let mut callers = self.run.code.callers(&function.function);
        let only = callers
            .next()
            .filter(|_| callers.next().is_none())
            .map(|caller| Step::new(caller, step.point, Link::Value));
        let call = self.frames(step).nth(1).or(only)?;
        let span = call.statement.part(Role::Argument, &format!("{}.{position}", function.function));
        Some(Step { span: span.or(call.statement.part(Role::Field, name))?, link: Link::Value, ..call })
    }

    /// The step that last changed the variable at `path` before `step`.
    fn last_change(&self, step: Step<'a>, path: &str) -> Option<Step<'a>> {
        let run = self.run;
        let at = match run.variable_at(step.point.id, path) {
            Some(variable) => run.history_before(step.point, variable).last().copied(),
            // An attribute of an object inside a list or dict is not recorded as a variable. Use the last change by any
            // statement that writes an attribute of that name.
            None => run.code.writers(path).filter_map(|writer| run.last_change_by(step.point, writer)).max(),
        };
        let point = run.before_change(step.point.id, at.filter(|_| run.is_watched(step.point.time))?);
        let change = Step { link: Link::Change, ..Step::at(run, point, run.change_stack(point))? };
        // An attribute may get its default value in a class body. The tracer first sees that attribute when the object
        // is assigned to a variable. That assignment did not produce the attribute's value, so it is not a dependency.
        let is_default = |other: &Statement| other.scope != 0 && !other.is_silent && run.code.function(other).is_none();
        if run.history_before(point, run.change(point.id, point.changes).variable).is_empty()
            && !assigns(change.statement, path)
            && change.statement.part(Role::Field, last_part(path)).is_none()
            && run.code.statements().any(|other| assigns(other, path) && is_default(other))
        {
            return None;
        }
        let mut probes = run.probes_before(point).take_while(|probe| probe.changes == point.changes);
        Some(change.with(probes.find(|probe| run.is_probe_of(probe, change.statement))).narrowed(last_part(path)))
    }

    /// The last assignment of an attribute or a global.
    ///
    /// In a stall, the question is why the variable does not change. The result then also has the assignments that run
    /// without ever changing the variable, and the conditions that keep the other assignments from running.
    fn attribute_or_global(&self, step: Step<'a>, path: &str) -> Vec<Weighted<'a>> {
        let (run, change) = (self.run, self.last_change(step, path));
        let mut writers: Vec<_> = run.code.writers(path).collect();
        // A constant that is not computed, such as an ID or a socket, explains nothing.
        let is_constant =
            |change: &Step<'_>| ["<module>", "__init__"].contains(&&*change.statement.function) && writers.len() == 1;
        let change = change.filter(|change| !is_constant(change) || change.parts(Role::Operation).next().is_some());
        let is_fresh = change.is_some_and(|change| run.is_same_step(change.point, step.point));
        let share = |change: &Step<'_>| match writers.iter().any(|writer| writer.is(change.statement)) {
            _ if is_fresh => share::FRESH,
            true if change.own_share() > share::PLAIN => share::OLD_COMPUTATION,
            _ => share::UNLIKELY,
        };
        let mut found = Vec::from_iter(change.map(|change| change.weighted(share(&change))));
        let Some(stall) = self.stall.map(|stall| Stall { id: Some(step.point.id), ..stall }) else { return found };
        if !is_fresh {
            let idle = writers.iter().filter(|writer| stall.runs(run, writer) && !run.has_changed(writer));
            let idle =
                idle.map(|writer| self.probed(step, writer).unwrap_or(Step::new(writer, step.point, Link::Value)));
            found.extend(idle.map(|writer| writer.narrowed(last_part(path)).weighted(share::IDLE_WRITER)));
        }
        if !is_fresh && !matches!(step.link, Link::Change) {
            writers.retain(|writer| run.code.guards(writer).all(|guard| !guard.0.is(step.statement)));
            let is_stuck = writers.iter().all(|writer| !stall.runs(run, writer));
            // If some assignment of the variable still runs, ignore the assignments that have changed a variable
            // before, because they are known to work.
            writers.retain(|writer| is_stuck || !run.has_changed(writer));
            let blockers = stall.blockers(run, &writers);
            // If a simple condition blocks the very assignment that would make it true, that is already the
            // explanation.
            let is_circular = is_stuck && blockers.iter().any(|blocker| blocker.test.is(step.statement));
            if is_circular && step.own_share() <= share::PLAIN && !is_role_or_type(path) {
                return found;
            }
            let all = if is_stuck && step.own_share() <= share::PLAIN { share::STUCK_WRITERS } else { share::UNLIKELY };
            found.extend(blockers.iter().map(|blocker| Step::blocking(*blocker).weighted(all / blockers.len() as f64)));
        }
        found
    }
}

fn outcome_of(step: &Step<'_>) -> Option<bool> {
    step.recorded?.outcome
}
