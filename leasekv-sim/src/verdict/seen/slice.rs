//! Follows a statement back to those that decided it: a backward dynamic slice.
//!
//! A statement depends on the conditions around it, and on the last assignments of what it reads: through locals,
//! arguments, results and the fields of messages. A whole slice is most of the program, so it is ranked. The symptom has
//! a weight of 1. Each step divides its weight between itself and the steps behind it, in the ratio of their [`share`]s.
//!
//! For example, line 3 has sent a needless message, and line 1 ran for an earlier message:
//!
//! ```text
//! 1  self.deadline = time.time() + 0.01
//! 2  if time.time() > self.deadline:
//! 3      sock.send(b"vote")
//! ```
//!
//! | line | gets | own share | shares behind it | keeps |
//! | --- | --- | --- | --- | --- |
//! | 3 | 1 | `COPY` | line 2: `GUARD_OF_ACTION` | 1 × 0.02 / (0.02 + 6) = 0.003 |
//! | 2 | 0.997 | `ONE_OPERATION` | line 1: `OLD_COMPUTATION` | 0.997 × 0.5 / (0.5 + 0.5) = 0.498 |
//! | 1 | 0.498 | `COMPUTATION` | none | 0.498 |

use super::code::{assigns, last_part};
use super::stalls::{Blocker, Stall, is_role_or_type};
use super::view::{Point, View};
use crate::record::sight::{Expression, Place, Probe, Span};
use crate::record::syntax::{Kind, Part, Role, Statement};

/// These two limit the work. A step with less weight is not followed.
const MIN_WEIGHT: f64 = 0.01;
const MAX_DEPTH: usize = 12;
/// These methods only move a value.
const MOVES: [&str; 4] = ["append", "add", "get", "pop"];

/// The table of weights. `.ci/long excerpts` measures the effect of a change.
#[rustfmt::skip]
mod share {
    // What a step keeps.
    pub(super) const COMPUTATION: f64 = 1.0;      // several operations leave most room for a mistake
    pub(super) const ONE_OPERATION: f64 = 0.5;    // also a call whose result is stored
    pub(super) const PLAIN: f64 = 0.15;           // an idle loop, a counter or a test for a role computes nothing
    pub(super) const COPY: f64 = 0.02;            // it only hands a value on
    pub(super) const MIN_TOTAL: f64 = 0.5;        // a copy gains nothing from being the last step

    // What the conditions around it get.
    pub(super) const GUARD_OF_ACTION: f64 = 6.0;  // why a message was sent matters more than its fields
    pub(super) const GUARD_OF_CHANGE: f64 = 1.0;  // as much as the assigned value
    pub(super) const GUARD_OF_COPY: f64 = 0.15;   // a value from elsewhere matters more than why it was passed on

    // What the origins of its values get.
    pub(super) const FRESH: f64 = 2.0;            // the message that is being handled, or a change since its read
    pub(super) const DIRECT: f64 = 1.0;           // a local, a result, or the condition that chose it
    pub(super) const INDIRECT: f64 = 0.5;         // an argument, or a local from an earlier round of a loop
    pub(super) const OLD_COMPUTATION: f64 = 0.5;  // an earlier change may have computed the value wrongly
    pub(super) const UNLIKELY: f64 = 0.15;        // any other earlier change, or a condition that may not have decided
    pub(super) const IDLE_WRITER: f64 = 1.0;      // an assignment that runs and never changes anything is suspect
    pub(super) const STUCK_WRITERS: f64 = 2.0;    // a plain test waits for a variable that nothing assigns any more

    // Factors.
    pub(super) const IF_TRIGGERED: f64 = 4.0;     // a condition decides most if its variables have just changed,
    pub(super) const IF_PASSIVE: f64 = 0.15;      // and least if it only did not object
    pub(super) const IF_OUTER: f64 = 0.5;         // each condition further out is less specific
    pub(super) const IF_EARLIER: f64 = 0.15;      // how an earlier change came about is another story
}

/// One run of a statement.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub statement: &'a Statement,
    /// The part that matters.
    pub span: Span,
    pub point: Point,
    /// The outcome and the values of that part, if they were recorded.
    pub recorded: Option<&'a Expression>,
    pub link: Link<'a>,
    /// The calls that led to it, as far as they are known.
    callers: &'a [Place],
    /// What was recorded of the assignments of its locals, and of the functions that it called.
    behind: &'a [Expression],
}

/// Why a step is in the slice.
#[derive(Clone, Copy)]
pub(super) enum Link<'a> {
    /// It is the symptom, or sent a message.
    Action,
    /// It made the change at its point.
    Change,
    /// It gave a value, or decided on a branch.
    Value,
    Blocks(Blocker<'a>),
}

pub(super) struct Weighted<'a> {
    /// In a finished slice, its part of the whole. Before it is followed, its [`share`].
    pub weight: f64,
    pub step: Step<'a>,
}

impl<'a> Step<'a> {
    fn new(statement: &'a Statement, point: Point, link: Link<'a>) -> Step<'a> {
        Step { statement, span: statement.span(), point, recorded: None, link, callers: &[], behind: &[] }
    }

    /// The statement at the innermost of `places`.
    pub(super) fn at(view: &View<'a>, point: Point, places: &'a [Place]) -> Option<Step<'a>> {
        let depth = places.iter().position(Place::is_traced)?;
        let step = Step::new(view.code.statement(&places[depth])?, point, Link::Action);
        Some(Step { callers: &places[depth + 1..], ..step })
    }

    pub(super) fn blocking(blocker: Blocker<'a>) -> Step<'a> {
        Step::new(blocker.test, blocker.point, Link::Blocks(blocker)).with(blocker.probe)
    }

    pub(super) fn with(self, probe: Option<&'a Probe>) -> Step<'a> {
        let Some((first, behind)) = probe.and_then(|it| it.expressions.split_first()) else { return self };
        Step { span: first.span, recorded: Some(first), behind, ..self }
    }

    fn weighted(self, weight: f64) -> Weighted<'a> {
        Weighted { weight, step: self }
    }

    /// An earlier statement, with what this step has recorded of it.
    fn back_to(self, statement: &'a Statement) -> Step<'a> {
        let mut behind = self.behind.iter().filter(|_| statement.source == self.statement.source);
        let recorded = behind.find(|it| statement.span().contains(it.span));
        Step { statement, span: recorded.map_or(statement.span(), |it| it.span), recorded, link: Link::Value, ..self }
    }

    /// Whether both are the same statement. The fields of a message count separately.
    pub(super) fn is(&self, other: &Step<'_>) -> bool {
        let are_actions = matches!((self.link, other.link), (Link::Action, Link::Action));
        self.statement.is(other.statement) && (!are_actions || self.span == other.span)
    }

    pub(super) fn narrowed(self, field: &str) -> Step<'a> {
        let span = self.statement.part(Role::Field, field).filter(|_| self.recorded.is_none());
        Step { span: span.unwrap_or(self.span), ..self }
    }

    fn parts(&self, role: Role) -> impl Iterator<Item = &'a Part> + Clone + use<'a> {
        self.statement.parts(role, self.span)
    }

    /// Whether it only receives or dispatches a message, without dropping it.
    fn is_routine(&self, view: &View<'_>) -> bool {
        !matches!(self.link, Link::Blocks(_)) && view.code.dispatches(self.statement, self.span)
            || self.parts(Role::Call).any(|call| ["recv", "recvfrom", "loads"].contains(&&*call.name))
    }

    fn own_share(&self) -> f64 {
        let (Statement { kind, writes, .. }, is_change) = (self.statement, matches!(self.link, Link::Change));
        let has_call = self.parts(Role::Call).any(|call| !MOVES.contains(&&*call.name));
        match self.parts(Role::Operation).count() {
            _ if *kind == Kind::Loop && outcome_of(self) != Some(true) => share::PLAIN,
            _ if matches!(self.link, Link::Action) && self.span == self.statement.span() => share::COPY,
            // A plain value or a counter shows already where it is used.
            1 if is_change && self.parts(Role::Read).all(|read| writes.contains(&read.name)) => share::PLAIN,
            0 if !writes.is_empty() && has_call => share::ONE_OPERATION,
            0 if *kind == Kind::Other && !is_change => share::COPY,
            0 => share::PLAIN,
            1 => share::ONE_OPERATION,
            _ => share::COMPUTATION,
        }
    }
}

pub(super) struct Slice<'v, 'a> {
    view: &'v View<'a>,
    /// If something fails to happen, assignments that no longer run are followed too.
    stall: Option<Stall>,
    found: Vec<Weighted<'a>>,
}

impl<'v, 'a> Slice<'v, 'a> {
    /// Returns each statement behind `starts` once, the heaviest first.
    pub(super) fn of(view: &'v View<'a>, starts: &[Step<'a>], stall: Option<Stall>) -> Vec<Weighted<'a>> {
        let mut slice = Slice { view, stall, found: Vec::new() };
        starts.iter().for_each(|it| slice.follow(1.0 / starts.len() as f64, *it, &mut Vec::new()));
        // A wait matters only if its timeout has ended, or fails to.
        let is_timeout = |step: &Step<'a>| match step.link {
            Link::Blocks(_) => view.code.waits(step.statement),
            _ => starts.iter().any(|start| start.is(step)) && view.trigger(step.point).is_none(),
        };
        let has_timeout = slice.found.iter().any(|found| is_timeout(&found.step));
        slice.found.retain(|Weighted { step, .. }| {
            !step.is_routine(view) && (has_timeout || !view.code.waits(step.statement))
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

    /// The expression that gave a field of a message, and then those that copied it.
    pub(super) fn of_field(view: &'v View<'a>, send: Step<'a>, field: &str) -> Vec<Step<'a>> {
        let slice = Slice { view, stall: None, found: Vec::new() };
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
        let steps = std::iter::successors(last, origin).take_while(|step| !step.is_routine(view));
        let mut steps: Vec<_> = steps.take(MAX_DEPTH).collect();
        steps.reverse();
        steps
    }

    fn follow(&mut self, weight: f64, step: Step<'a>, path: &mut Vec<Step<'a>>) {
        let is_old = path.last().is_some_and(|it| !self.view.is_same_step(it.point, step.point));
        path.push(step);
        let mut next = self.conditions(step);
        next.extend(self.results(step));
        let mut reads: Vec<&str> = step.parts(Role::Read).map(|it| &*it.name).collect();
        reads.sort_unstable();
        reads.dedup();
        next.extend(reads.into_iter().flat_map(|it| self.origins(step, it)));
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

    /// The last run of a probed statement before a step, unless the replica has both read and waited since.
    fn probed(&self, step: Step<'a>, statement: &'a Statement) -> Option<Step<'a>> {
        let probe = self.view.recent_probes(step.point).find(|it| self.view.is_probe_of(it, statement))?;
        Some(Step { point: self.view.at_probe(step.point.id, probe), ..step.back_to(statement) }.with(Some(probe)))
    }

    /// A step, and the calls that led to it.
    fn frames(&self, step: Step<'a>) -> impl Iterator<Item = Step<'a>> + Clone {
        std::iter::successors(Some(step), |it| Step::at(self.view, it.point, it.callers))
    }

    /// The conditions that let an action or a change run.
    fn conditions(&self, step: Step<'a>) -> Vec<Weighted<'a>> {
        let is_passed_on = step.span != step.statement.span() && step.parts(Role::Read).next().is_some();
        let mut share = match step.link {
            Link::Action | Link::Change if is_passed_on => share::GUARD_OF_COPY,
            Link::Action => share::GUARD_OF_ACTION,
            Link::Change => share::GUARD_OF_CHANGE,
            _ => return Vec::new(),
        };
        let mut found = Vec::new();
        for frame in self.frames(step) {
            for (test, outcome) in self.view.code.guards(frame.statement) {
                // These hold for every message.
                if test.parts.iter().any(|it| ["select", "poll", "__name__"].contains(&&*it.name)) {
                    continue;
                }
                let Some(test) = self.probed(frame, test).filter(|it| outcome_of(it) != Some(!outcome)) else {
                    continue;
                };
                let mut changes = test.parts(Role::Read).filter_map(|it| self.last_change(test, &it.name));
                // Finding the request by its MID does not decide when it is answered.
                let outcome = outcome_of(&test)
                    .filter(|_| test.parts(Role::Read).all(|it| !last_part(&it.name).eq_ignore_ascii_case("mid")));
                match (outcome, changes.any(|it| self.view.is_same_step(it.point, test.point))) {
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
        let properties = step.parts(Role::Read).filter_map(|it| Some(it.name.rsplit_once('.')?.1));
        for name in step.parts(Role::Call).map(|it| &*it.name).chain(properties) {
            let body = self.view.code.statements().filter(|it| it.function == name);
            let returns = body.filter(|it| it.kind == Kind::Jump && !it.parts.is_empty());
            let mut returns: Vec<_> = returns.map(|it| Step { callers: &[], ..step.back_to(it) }).collect();
            // The conditions that chose among several.
            let tests = returns.iter().filter_map(|it| self.probed(*it, self.view.code.guards(it.statement).next()?.0));
            found.extend(tests.map(|test| test.weighted(share::DIRECT / returns.len() as f64)));
            if returns.len() > 1 {
                returns.retain(|it| it.recorded.is_some());
            }
            found.extend(returns.pop().map(|result| result.weighted(share::DIRECT)));
        }
        found
    }

    /// Where the value of a path such as `self.log`, `index` or `message.term` came from.
    fn origins(&self, step: Step<'a>, path: &str) -> Vec<Weighted<'a>> {
        let code = &self.view.code;
        let (root, field) = path.split_once('.').map_or((path, None), |(root, _)| (root, Some(last_part(path))));
        // An object matters only through its attributes.
        if field.is_none() && self.view.has_attributes(step.point.id, root) {
            return Vec::new();
        }
        let binds = |it: &Statement| it.locals.iter().any(|it| it == root);
        if !code.is_parameter(step.statement, root) && !code.body(step.statement).any(binds) {
            return self.shared(step, path);
        }
        let Some(field) = field else { return self.local(step, root) };
        // A parameter through which functions assign is the replica's state.
        let is_state = code.statements().any(|it| it.writes.iter().any(|it| it == path) && code.is_parameter(it, root));
        let mut sources = code.body(step.statement).filter(|it| binds(it)).flat_map(|it| it.names(Role::Read));
        let is_passed = sources.all(|it| code.is_parameter(step.statement, it));
        let may_be_message = !is_state && (is_passed || code.is_hub(&step.statement.place()));
        match self.view.handled(step.point).filter(|it| may_be_message && it.text.contains(&format!("\"{field}\""))) {
            Some(_) if ["src", "dst", "MID"].contains(&field) => Vec::new(),
            Some(read) => Vec::from_iter(self.view.send_of(read).and_then(|(id, sent)| {
                let send = Step::at(self.view, self.view.before_send(id, sent), code.makers(sent))?;
                Some(self.field(send, field).weighted(share::FRESH))
            })),
            None => self.shared(step, path),
        }
    }

    /// The expression that gave a field of a message: in the statement that sent it, or in one of its locals.
    fn field(&self, send: Step<'a>, field: &str) -> Step<'a> {
        let names = send.parts(Role::Read).flat_map(|it| [format!("{}.{field}", it.name), it.name.clone()]);
        let locals = names.flat_map(|it| self.local(send, &it)).map(|local| local.step);
        let mut makers = [send].into_iter().chain(locals).chain(self.frames(send));
        let maker = makers.find(|it| it.statement.part(Role::Field, field).is_some());
        maker.map_or(send, |it| Step { link: Link::Action, ..it.narrowed(field) })
    }

    /// The last assignment of a local, and the conditions that chose it. It is left out if it may not have run.
    fn local(&self, step: Step<'a>, name: &str) -> Vec<Weighted<'a>> {
        let (code, user) = (&self.view.code, step.statement);
        let is_around = |test: &Statement| code.guards(user).find(|it| it.0.is(test)).map(|it| it.1);
        let all = code.body(user).filter(|it| it.locals.iter().chain(&it.writes).any(|it| it == name));
        // A condition that ran between the assignment and this step may have recorded it.
        let with_values = |assignment: &'a Statement| {
            let tests =
                code.body(user).filter(|it| it.kind == Kind::Test && (assignment.line..user.line).contains(&it.line));
            let tests = tests.filter(|it| code.guards(it).all(|guard| is_around(guard.0) == Some(guard.1)));
            let mut records =
                [step].into_iter().chain(tests.filter_map(|it| self.probed(step, it))).map(|it| it.back_to(assignment));
            records.find(|it| it.recorded.is_some()).unwrap_or(step.back_to(assignment).narrowed(name))
        };
        let mut found = Vec::new();
        for assignment in all.rev().map(with_values) {
            let mut guards = code.guards(assignment.statement);
            if assignment.recorded.is_none() && assignment.statement.line >= user.line {
                // It may have run in an earlier round of a loop.
                if !assignment.statement.is(user)
                    && guards.any(|it| it.0.kind == Kind::Loop && (it.0.is(user) || is_around(it.0).is_some()))
                {
                    found.extend(self.last_change(step, name).map(|change| change.weighted(share::INDIRECT)));
                    return found;
                }
                continue;
            }
            let mut has_run = Some(true);
            for (test, wanted) in guards.filter(|it| is_around(it.0) != Some(it.1)) {
                let probed = self.probed(step, test);
                let outcome = probed.as_ref().and_then(outcome_of);
                found.extend(probed.map(|test| test.weighted(outcome.map_or(share::UNLIKELY, |_| share::DIRECT))));
                match outcome.or(is_around(test)).filter(|_| test.kind != Kind::Loop) {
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

    /// The argument for a parameter. Without a stack, the function must have only one caller.
    fn argument(&self, step: Step<'a>, name: &str) -> Option<Step<'a>> {
        let function = self.view.code.function(step.statement)?;
        let position = function.locals.iter().position(|it| it == name)?;
        let mut callers = self.view.code.callers(&function.function);
        let only = callers.next().filter(|_| callers.next().is_none()).map(|it| Step::new(it, step.point, Link::Value));
        let call = self.frames(step).nth(1).or(only)?;
        let span = call.statement.part(Role::Argument, &format!("{}.{position}", function.function));
        Some(Step { span: span.or(call.statement.part(Role::Field, name))?, link: Link::Value, ..call })
    }

    fn last_change(&self, step: Step<'a>, path: &str) -> Option<Step<'a>> {
        let view = self.view;
        let at = match view.variable_at(step.point.id, path) {
            Some(variable) => view.history_before(step.point, variable).last().copied(),
            // An attribute of an object in a container is no variable of its own.
            None => view.code.writers(path).filter_map(|it| view.last_change_by(step.point, it)).max(),
        };
        let point = view.before_change(step.point.id, at.filter(|_| view.is_watched(step.point.time))?);
        let change = Step { link: Link::Change, ..Step::at(view, point, view.changers(point))? };
        // A default from the body of a class is first seen when its object gets a name.
        let is_default =
            |other: &Statement| other.scope != 0 && !other.is_silent && view.code.function(other).is_none();
        if view.history_before(point, view.change(point.id, point.changes).variable).is_empty()
            && !assigns(change.statement, path)
            && change.statement.part(Role::Field, last_part(path)).is_none()
            && view.code.statements().any(|other| assigns(other, path) && is_default(other))
        {
            return None;
        }
        let mut probes = view.probes_before(point).take_while(|it| it.changes == point.changes);
        Some(change.with(probes.find(|it| view.is_probe_of(it, change.statement))).narrowed(last_part(path)))
    }

    /// The last assignment of an attribute or a global, and what keeps its other assignments from running.
    fn shared(&self, step: Step<'a>, path: &str) -> Vec<Weighted<'a>> {
        let (view, change) = (self.view, self.last_change(step, path));
        let mut writers: Vec<_> = view.code.writers(path).collect();
        // A constant that is not computed, such as an ID or a socket, explains nothing.
        let is_constant =
            |it: &Step<'_>| ["<module>", "__init__"].contains(&&*it.statement.function) && writers.len() == 1;
        let change = change.filter(|it| !is_constant(it) || it.parts(Role::Operation).next().is_some());
        let is_fresh = change.is_some_and(|it| view.is_same_step(it.point, step.point));
        let share = |it: &Step<'_>| match writers.iter().any(|writer| writer.is(it.statement)) {
            _ if is_fresh => share::FRESH,
            true if it.own_share() > share::PLAIN => share::OLD_COMPUTATION,
            _ => share::UNLIKELY,
        };
        let mut found = Vec::from_iter(change.map(|change| change.weighted(share(&change))));
        let Some(stall) = self.stall.map(|it| Stall { id: Some(step.point.id), ..it }) else { return found };
        if !is_fresh {
            let idle = writers.iter().filter(|it| stall.runs(view, it) && !view.has_changed(it));
            let idle = idle.map(|it| self.probed(step, it).unwrap_or(Step::new(it, step.point, Link::Value)));
            found.extend(idle.map(|writer| writer.narrowed(last_part(path)).weighted(share::IDLE_WRITER)));
        }
        if !is_fresh && !matches!(step.link, Link::Change) {
            writers.retain(|it| view.code.guards(it).all(|guard| !guard.0.is(step.statement)));
            let is_stuck = writers.iter().all(|it| !stall.runs(view, it));
            // While the variable moves, an assignment that has worked before is not missed.
            writers.retain(|it| is_stuck || !view.has_changed(it));
            let blockers = stall.blockers(view, &writers);
            // A test that holds up the very assignment that it waits for needs no further reason.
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
