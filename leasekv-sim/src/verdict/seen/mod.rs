//! Adds to the causes of a run what was seen inside its Python replicas: lines, variables and broken rules.
//!
//! Every sentence is true whatever the program's names mean. Names and behaviour only decide which sentences are told.
//! What was not seen is unknown, and no sentence states it.
//!
//! | file | contents |
//! | --- | --- |
//! | `code`, `view`, `steps` | the source, the variables and the handling of one message, in words |
//! | `slice`, `stalls` | the statements that decided why one ran, or did not |
//! | `excerpts` | their lines, with outcomes and values |
//! | `notes` | the findings about one cause |
//! | `puts`, `roles` | which variables are the log, the store, the role and the term |
//! | `checks` | three rules of Raft |
//! | `places` | the lines behind the messages and crashes that a cause names |
//! | `exceptions` | the exceptions that replicas caught, and whether they concern a failure |
//! | `wrong_get` | where a put went that a get missed |
//! | `standstill`, `silence` | what the replicas did while requests waited |

mod checks;
mod code;
mod exceptions;
mod excerpts;
mod notes;
mod places;
mod puts;
mod roles;
mod silence;
mod slice;
mod stalls;
mod standstill;
mod steps;
mod view;
mod wrong_get;

use std::time::Duration;

use super::causes::{CauseKind, Claim, Diagnosis};
use super::report::Report;
use crate::record::sight::Sight;
use checks::{Broken, Difference, Rule};
use leasekv::id::Id;
use leasekv::text::printable;
use notes::Notes;
use puts::Puts;
use roles::Roles;
use view::{Point, STEP, View};

/// What the variables of a watched replay show. Without one, all of it is empty.
struct Watched<'a> {
    puts: Puts<'a>,
    roles: Roles<'a>,
    differences: Vec<Difference<'a>>,
}

/// Adds what was seen to the causes of a report, and a hint for each broken rule that does not concern its failure.
pub(crate) fn explain(report: &mut Report, causes: &mut Vec<Diagnosis>, sight: &Sight) {
    if causes.is_empty() || !report.complete {
        return;
    }
    let view = View::new(report, sight);
    let (puts, roles) = (Puts::new(&view), Roles::new(&view));
    let watched = Watched { differences: checks::logs(&view, &puts, &roles), roles, puts };
    let mut told = Vec::new();
    for (position, cause) in causes.iter_mut().enumerate() {
        let is_main = position == 0 && report.main_cause().is_some();
        let mut notes = Notes::default();
        observe(&view, &watched, cause, is_main, &mut notes);
        if matches!(cause.kind, CauseKind::Crash | CauseKind::CrashAtStart)
            && let Some(more) = places::ending(&view, cause)
        {
            cause.add_fact(&printable(&more));
        }
        if watched.roles.role.is_some() && cause.is_story() && sight.gaps.is_empty() {
            let never_led = view.ids().filter(|id| watched.roles.reigns.iter().all(|it| it.start.id != *id));
            notes.settled.extend(never_led.map(Claim::Led));
        }
        cause.retain_guesses(|it| !it.claims.iter().any(|claim| notes.settled.contains(claim)));
        let points: Vec<Point>;
        (points, cause.seen) = notes.found.into_iter().unzip();
        if is_main {
            cause.gaps = sight.gaps.iter().map(|it| it.to_string().trim_end_matches('.').to_owned()).collect();
            cause.stop = stop(&view, cause, points.get(cause.main_excerpt().unwrap_or(0)).copied());
        }
        told.extend(notes.rules);
    }
    causes.extend(hints(&view, &watched, &told));
    report.causes = causes.iter().map(Diagnosis::to_cause).collect();
}

/// Collects what was seen of a cause. Only the main one gets more than the lines of the messages that it names.
fn observe(view: &View<'_>, watched: &Watched<'_>, cause: &Diagnosis, is_main: bool, notes: &mut Notes) -> Option<()> {
    let since = cause.time_ns().map_or(Duration::ZERO, Duration::from_nanos);
    if is_main {
        places::cut(view, notes);
    }
    match cause.kind {
        CauseKind::Crash | CauseKind::CrashAtStart | CauseKind::Hang => {
            places::last_step(view, cause, notes);
            // A log that differs concerns the crash if the last statement uses it.
            let (id, log) = (places::subject(view, cause)?.0, watched.puts.log?);
            let mut open = watched.differences.iter().filter(|it| it.broken.point.id == id && it.until > since);
            let marks = notes.found.iter().flat_map(|it| &it.1.excerpt).flat_map(|it| it.marks.first());
            let mut names = marks.flat_map(|it| &it.values).flat_map(|it| it.0.split(['(', ')', '[']));
            let difference = open.next().filter(|_| names.any(|it| it == log));
            notes.broke(view, difference.map(|it| it.broken.clone()));
            return Some(());
        }
        CauseKind::NoHello | CauseKind::NoSecondHello | CauseKind::LateHello => {
            return places::start(view, cause, notes);
        }
        CauseKind::MisdirectedAnswer => return places::misdirected(view, notes),
        CauseKind::Incorrect | CauseKind::NotLinearizable if cause.is_story() => {
            return wrong_get::explain(view, watched, cause, notes);
        }
        CauseKind::Incorrect => return places::incorrect(view, cause, notes),
        CauseKind::NotLinearizable => return exceptions::caught(view, since).first().map(|it| it.show(view, notes)),
        CauseKind::EarlyAnswer => {
            let put = view.requests().get(cause.evidence.first()?.request? as usize)?;
            let (id, sent) = view.ok_of(put)?;
            match checks::commit(view, &watched.puts, put) {
                None => places::sent(view, id, sent, &format!("the `ok` for put #{}", put.number), notes),
                broken => notes.broke(view, broken),
            }
            return Some(());
        }
        CauseKind::MessageStorm => places::storm(view, notes),
        CauseKind::RedirectsInACircle | CauseKind::RedirectsToTheDead => {
            _ = places::refusals(view, cause, "redirect", notes)
        }
        CauseKind::RepeatedFails => _ = places::refusals(view, cause, "fail", notes),
        _ => {}
    }
    if is_main {
        standstill::explain(view, watched, cause, notes);
    }
    Some(())
}

/// Where the debugger should stop: at a crash, or else at the beginning of the step that has `point`.
fn stop(view: &View<'_>, cause: &Diagnosis, point: Option<Point>) -> Option<(Id, Duration)> {
    let subject = places::subject(view, cause);
    let has_traceback = |id: Id| view.replica(id).exceptions.iter().any(|it| it.is_last && !it.is_caught);
    match cause.kind {
        // A replica that has never waited cannot be stopped.
        CauseKind::CrashAtStart => return None,
        CauseKind::Crash if subject.is_some_and(|it| has_traceback(it.0)) => return subject,
        _ => {}
    }
    let first_read = || view.ids().find_map(|id| Some(view.after_read(id, view.replica(id).reads.first()?)));
    let point = point.or(subject.map(|(id, time)| view.after(id, time))).or_else(first_read)?;
    let last_read = view.reads_before(point).last().map(|it| it.time + Duration::from_micros(1));
    let after_timer = || point.time.saturating_sub(STEP / 20).max(last_read.unwrap_or_default());
    Some((point.id, view.trigger(point).map_or_else(after_timer, |it| it.time)))
}

/// Returns a hint for the first breach of each rule that is not `told` already.
fn hints(view: &View<'_>, watched: &Watched<'_>, told: &[Rule]) -> Vec<Diagnosis> {
    let Watched { puts, roles, differences } = watched;
    let votes = roles.reigns.iter().find_map(|it| checks::votes(view, roles, it));
    let logs = differences.first().map(|it| it.broken.clone());
    let commits = view.requests().iter().find_map(|it| checks::commit(view, puts, it));
    let found = [votes, logs, commits].into_iter().flatten().filter(|it| !told.contains(&it.rule));
    let hint = |it: Broken| {
        let text =
            format!("a rule of Raft is broken, which may not concern this failure{}", super::stored::seen(&it.text));
        Diagnosis::hint(CauseKind::RaftRule, printable(&text))
    };
    found.map(hint).collect()
}

#[cfg(test)]
mod tests;
