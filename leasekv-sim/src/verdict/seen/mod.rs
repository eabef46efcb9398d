//! Adds evidence from inside Python replicas to the diagnosis of a failed run: source lines, values of variables, and
//! violations of Raft's rules.
//!
//! The *bench* runs a user's Raft replicas against simulated clients and faults. It first diagnoses a failure from the
//! messages alone, which gives a list of *causes*. This module adds *findings* to them: sentences with excerpts of the
//! replica's source. Its input is a [`Sight`], the recording from inside the replicas, which has the call stack of each
//! send and read. If the run was also replayed under a tracer, in a *watched replay*, it has the changes of variables
//! and the outcomes of conditions too.
//!
//! The replica can be any program, so the bench has to guess which variable is the log or the role. A wrong guess must
//! not lead to a false statement. So each sentence reports only recorded facts, under the program's own names, and the
//! guesses only select which sentences are printed. No sentence makes a claim about something that was not recorded.
//!
//! More terms:
//!
//! - The *main cause* is the one that the report presents first, as the reason for the failure.
//! - A cause also has *guesses* about the bug, each of which makes *claims*. A claim is *settled* if the recording
//!   confirms or disproves it. The guesses that make it are then dropped.
//! - A *hint* is an entry in the list of causes that may be unrelated to the failure.
//! - A cause is a *story* if its evidence is a sequence of requests that ends with a get's wrong value.
//!
//! | file | contents |
//! | --- | --- |
//! | `code`, `view`, `steps` | look up and describe the source, the variables, and the handling of one message |
//! | `slice`, `stalls` | find the statements that explain why a given statement ran, or did not run |
//! | `excerpts` | the source lines of those statements, with the recorded outcomes and values |
//! | `notes` | the findings about one cause |
//! | `puts`, `roles` | which variables are the log, the store, the role and the term |
//! | `checks` | three rules of Raft |
//! | `locations` | the source lines behind the messages and crashes that a cause names |
//! | `exceptions` | the exceptions that replicas caught, and whether they concern a failure |
//! | `wrong_get` | what happened to a put whose value a get should have returned |
//! | `standstill`, `silence` | what the replicas did while requests waited |

mod checks;
mod code;
mod exceptions;
mod excerpts;
mod locations;
mod notes;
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

/// The results of analysing the variables in a watched replay. All fields are empty if there was no such replay.
struct Watched<'a> {
    puts: Puts<'a>,
    roles: Roles<'a>,
    differences: Vec<Difference<'a>>,
}

/// Adds findings to the causes of a report. Also adds a hint for each broken rule of Raft that no finding mentions.
pub(crate) fn explain(report: &mut Report, causes: &mut Vec<Diagnosis>, sight: &Sight) {
    if causes.is_empty() || !report.complete {
        return;
    }
    let view = View::new(report, sight);
    let (puts, roles) = (Puts::new(&view), Roles::new(&view));
    let watched = Watched { differences: checks::logs(&view, &puts, &roles), roles, puts };
    let mut reported = Vec::new();
    for (position, cause) in causes.iter_mut().enumerate() {
        let is_main = position == 0 && report.main_cause().is_some();
        let mut notes = Notes::default();
        observe(&view, &watched, cause, is_main, &mut notes);
        if matches!(cause.kind, CauseKind::Crash | CauseKind::CrashAtStart)
            && let Some(more) = locations::ending(&view, cause)
        {
            cause.add_fact(&printable(&more));
        }
        if watched.roles.role.is_some() && cause.is_story() && sight.gaps.is_empty() {
            let never_led = view.ids().filter(|id| watched.roles.reigns.iter().all(|reign| reign.start.id != *id));
            notes.settled.extend(never_led.map(Claim::Led));
        }
        cause.retain_guesses(|guess| !guess.claims.iter().any(|claim| notes.settled.contains(claim)));
        let points: Vec<Point>;
        (points, cause.seen) = notes.found.into_iter().unzip();
        if is_main {
            cause.gaps = sight.gaps.iter().map(|gap| gap.to_string().trim_end_matches('.').to_owned()).collect();
            cause.stop = stop(&view, cause, points.get(cause.main_excerpt().unwrap_or(0)).copied());
        }
        reported.extend(notes.rules);
    }
    causes.extend(hints(&view, &watched, &reported));
    report.causes = causes.iter().map(Diagnosis::to_cause).collect();
}

/// Collects the findings for one cause. Only the main cause gets the general analyses of truncated datagrams and of
/// unanswered requests.
fn observe(view: &View<'_>, watched: &Watched<'_>, cause: &Diagnosis, is_main: bool, notes: &mut Notes) -> Option<()> {
    let since = cause.time_ns().map_or(Duration::ZERO, Duration::from_nanos);
    if is_main {
        locations::cut(view, notes);
    }
    match cause.kind {
        CauseKind::Crash | CauseKind::CrashAtStart | CauseKind::Hang => {
            locations::last_step(view, cause, notes);
            // A difference between the logs is relevant to the crash only if the statement that crashed uses the log.
            let (id, log) = (locations::subject(view, cause)?.0, watched.puts.log?);
            let mut open = watched
                .differences
                .iter()
                .filter(|difference| difference.broken.point.id == id && difference.until > since);
            let marks = notes.found.iter().flat_map(|found| &found.1.excerpt).flat_map(|excerpt| excerpt.marks.first());
            let mut names = marks.flat_map(|mark| &mark.values).flat_map(|named| named.0.split(['(', ')', '[']));
            let difference = open.next().filter(|_| names.any(|name| name == log));
            notes.add_broken(view, difference.map(|difference| difference.broken.clone()));
            return Some(());
        }
        CauseKind::NoHello | CauseKind::NoSecondHello | CauseKind::LateHello => {
            return locations::start(view, cause, notes);
        }
        CauseKind::MisdirectedAnswer => return locations::misdirected(view, notes),
        CauseKind::Incorrect | CauseKind::NotLinearizable if cause.is_story() => {
            return wrong_get::explain(view, watched, cause, notes);
        }
        CauseKind::Incorrect => return locations::incorrect(view, cause, notes),
        CauseKind::NotLinearizable => {
            return exceptions::caught(view, since).first().map(|caught| caught.show(view, notes));
        }
        CauseKind::EarlyAnswer => {
            let put = view.requests().get(cause.evidence.first()?.request? as usize)?;
            let (id, sent) = view.ok_of(put)?;
            match checks::commit(view, &watched.puts, put) {
                None => locations::sent(view, id, sent, &format!("the `ok` for put #{}", put.number), notes),
                broken => notes.add_broken(view, broken),
            }
            return Some(());
        }
        CauseKind::MessageStorm => locations::storm(view, notes),
        CauseKind::RedirectsInACircle | CauseKind::RedirectsToTheDead => {
            _ = locations::refusals(view, cause, "redirect", notes)
        }
        CauseKind::RepeatedFails => _ = locations::refusals(view, cause, "fail", notes),
        _ => {}
    }
    if is_main {
        standstill::explain(view, watched, cause, notes);
    }
    Some(())
}

/// The replica and the time at which the debugger should stop, if the user replays the run to inspect `cause`. That is
/// the crash, if there is one with a traceback. Otherwise it is the read or the timer that began the work at `point`.
fn stop(view: &View<'_>, cause: &Diagnosis, point: Option<Point>) -> Option<(Id, Duration)> {
    let subject = locations::subject(view, cause);
    let has_traceback =
        |id: Id| view.replica(id).exceptions.iter().any(|exception| exception.is_last && !exception.is_caught);
    match cause.kind {
        // The debugger cannot stop a replica that crashes before its first wait.
        CauseKind::CrashAtStart => return None,
        CauseKind::Crash if subject.is_some_and(|subject| has_traceback(subject.0)) => return subject,
        _ => {}
    }
    let first_read = || view.ids().find_map(|id| Some(view.after_read(id, view.replica(id).reads.first()?)));
    let point = point.or(subject.map(|(id, time)| view.after(id, time))).or_else(first_read)?;
    let last_read = view.reads_before(point).last().map(|read| read.time + Duration::from_micros(1));
    let after_timer = || point.time.saturating_sub(STEP / 20).max(last_read.unwrap_or_default());
    Some((point.id, view.trigger(point).map_or_else(after_timer, |read| read.time)))
}

/// Returns a hint for the first violation of each rule that is not `reported` already.
fn hints(view: &View<'_>, watched: &Watched<'_>, reported: &[Rule]) -> Vec<Diagnosis> {
    let Watched { puts, roles, differences } = watched;
    let votes = roles.reigns.iter().find_map(|reign| checks::votes(view, roles, reign));
    let logs = differences.first().map(|difference| difference.broken.clone());
    let commits = view.requests().iter().find_map(|request| checks::commit(view, puts, request));
    let found = [votes, logs, commits].into_iter().flatten().filter(|broken| !reported.contains(&broken.rule));
    let hint = |broken: Broken| {
        let text = format!(
            "a rule of Raft is broken, which may not concern this failure{}",
            super::stored::seen(&broken.text)
        );
        Diagnosis::hint(CauseKind::RaftRule, printable(&text))
    };
    found.map(hint).collect()
}

#[cfg(test)]
mod tests;
