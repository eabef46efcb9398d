//! Tells what a replica does that has stopped sending.

use std::time::Duration;

use super::roles::Roles;
use super::steps::kind;
use super::view::{Point, STEP, View};
use super::{Notes, excerpts};
use crate::record::sight::{Scope, Value};
use crate::verdict::causes::seconds;
use leasekv::id::Id;

/// A replica is silent if it sends the others nothing for this long, to its end.
const SILENCE: Duration = Duration::from_millis(1_500);

/// Tells of `suspect` if it is silent, or else of the replica that fell silent last, if all are.
pub(super) fn explain(view: &View<'_>, roles: &Roles<'_>, suspect: Option<Id>, notes: &mut Notes) -> Option<()> {
    let end_of = |id: Id| {
        let replica = view.report.observed.replicas.iter().find(|it| it.id == id);
        replica.and_then(|it| it.down_since()).map_or(view.known_until, |it| it.min(view.known_until))
    };
    // A message without a header may have been for a replica, too.
    let last_of =
        |id: Id| view.replica(id).sends.iter().rfind(|it| view.sight.is_for_replicas(it) || it.header.is_none());
    let is_silent = |id: &Id| last_of(*id).map_or(Duration::ZERO, |it| it.time) + SILENCE < end_of(*id);
    let living = view.ids().filter(|id| end_of(*id) == view.known_until);
    // A replica that only answers is silent because nobody asks it.
    let last_own = |id: &Id| {
        let mut sends = view.replica(*id).sends.iter().filter(|it| view.sight.is_for_replicas(it));
        sends.rfind(|it| view.trigger(view.before_send(*id, it)).is_none()).map(|it| it.time)
    };
    let id = suspect
        .filter(is_silent)
        .or_else(|| living.clone().max_by_key(last_own).filter(|_| living.clone().all(|it| is_silent(&it))))?;
    let (replica, last) = (view.replica(id), last_of(id));
    let since = last.map_or(Duration::ZERO, |it| it.time);
    let said = match last {
        Some(it) => {
            let (what, at) = (kind(&it.text), view.code.sent_at(it));
            format!("at {}, {id} sent {what}{at}, and then nothing to any replica", seconds(since))
        }
        None => format!("{id} sent nothing to any replica"),
    };
    // A replica that has waited for something else since its last read no longer reads. One that polls wakes up often.
    let is_blocked = |read: Duration| {
        let is_old = |time: Duration, limit: Duration| time + limit < end_of(id);
        replica.wait.is_some_and(|it| !it.is_for_socket && (is_old(it.time, SILENCE / 2) || is_old(read, 2 * SILENCE)))
    };
    let is_known = view.known_until == view.report.duration;
    let late_read =
        replica.reads.last().filter(|read| read.time > since + SILENCE / 2 && is_known && !is_blocked(read.time));
    let reads = match late_read {
        Some(it) => {
            format!("; it still reads, last at {},{}", seconds(it.time), view.code.at(it.stack))
        }
        None => replica.wait.map_or_else(String::new, |wait| {
            let what = match (wait.is_for_socket, wait.has_timeout) {
                (true, true) => "waits for a datagram or a timeout",
                (true, false) => "waits for a datagram, without a timeout,",
                (false, _) => "waits, but not for its socket,",
            };
            format!("; in the end it {what}{}", view.code.at(wait.stack))
        }),
    };
    let point = last.map_or_else(|| view.after(id, since), |it| view.before_send(id, it));
    let end = if end_of(id) == view.report.duration { "the run ended at " } else { "" };
    let text = format!("{said} until {end}{}{reads}", seconds(end_of(id)));
    // Where a replica is blocked tells more than any condition that it has tested before.
    let wait = replica.wait.filter(|it| it.time + SILENCE / 2 < end_of(id));
    let point = wait.map_or(point, |wait| view.after(id, wait.time));
    let excerpt = wait.and_then(|wait| {
        // If it still reads, only the origin of its timeout matters.
        let excerpt = excerpts::ran(view, point, view.code.places(wait.stack))?;
        (late_read.is_none() || wait.has_timeout && excerpt.marks.len() > 1).then_some(excerpt)
    });
    notes.add_shown(point, text, excerpt);
    if let Some(until) = view.watched_until.filter(|it| *it > since) {
        let end = view.after(id, until.min(end_of(id)));
        match roles.role {
            Some(_) => notes.values(view, end, &roles.variables(view, id)),
            None => notes.values(view, end, &last_changed(view, end, since.saturating_sub(STEP))),
        }
    }
    Some(())
}

/// The variables whose last change before `point` was after `since`. Words come first, because they tell most.
fn last_changed(view: &View<'_>, point: Point, since: Duration) -> Vec<usize> {
    let variables = view.replica(point.id).variables.iter().enumerate();
    let mut changed: Vec<_> = variables
        .filter(|(at, _)| !view.is_passing(point.id, *at))
        .filter_map(|(at, variable)| {
            let last = *view.history_before(point, at).last().filter(|it| view.change(point.id, **it).time >= since)?;
            let is_word = match view.value(point, at)? {
                Value::Plain(text) if text.starts_with('<') => return None,
                Value::Plain(text) => text.starts_with(char::is_alphabetic),
                other => matches!(other, Value::Text(_)),
            };
            Some((variable.scope == Scope::Local, !is_word, last, at))
        })
        .collect();
    changed.sort_unstable();
    changed.into_iter().map(|it| it.3).collect()
}
