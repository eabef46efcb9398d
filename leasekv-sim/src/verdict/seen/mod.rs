//! Adds evidence from inside Python replicas to the diagnosis of a failed run: source lines, values of variables, and
//! violations of Raft's rules.
//!
//! The *bench* runs a user's Raft replicas against simulated clients and faults. It first diagnoses a failure from the
//! messages alone, which gives a list of *causes*. This module adds *findings* to the causes: sentences with excerpts
//! of the replica's source.
//!
//! The input is a [`Sight`], the recording from inside the replicas. It has the call stack of each send and each
//! *read*, which is the receipt of a datagram. The run may also have been replayed under a tracer, in a *watched
//! replay*. The recording then also has the changes of variables and the outcomes of conditions.
//!
//! The replica can be any program, so the bench uses heuristics to find the variables that hold the log, the role, the
//! term, and the *store* (the map from keys to values). A heuristic can be wrong, and that must not lead to a false
//! statement. So each finding reports only recorded facts, under the program's own names. The heuristics only select
//! which findings are printed.
//!
//! For each cause, [`explain`] takes three steps:
//!
//! 1. It collects findings. The kind of the cause determines which analysis runs (see [`collect_findings`]).
//! 2. It drops guesses that the recording has made useless. A *guess* is a possible bug that the first diagnosis
//!    suggests, and its *claims* are the facts that it assumes, such as that some replica was the leader. A claim is
//!    *settled* if the recording confirms or disproves it. A disproved guess is wrong, and a confirmed one would only
//!    repeat a finding. So a guess with a settled claim is dropped in both cases.
//! 3. For the main cause, it chooses a [`breakpoint`] for the debugger.
//!
//! Finally, it checks three rules of Raft: a leader has the votes of a majority, a follower's log matches its leader's,
//! and a put is committed only once a majority has logged it. A violation that no finding mentions becomes a hint.
//!
//! More terms:
//!
//! - The *main cause* is the one that the report presents first, as the reason for the failure.
//! - A *hint* is a problem that was noticed, but need not have caused the failure. Hints are stored in the same list as
//!   the causes.
//! - A *story* is a cause that lists, in order, the requests that led up to a get with a wrong value.
//!
//! | file | contents |
//! | --- | --- |
//! | `code`, `recorded_run`, `steps` | queries on the source, the variables, and the handling of one message |
//! | `slice`, `stalls` | find the statements that explain why a given statement ran, or did not run |
//! | `excerpts` | the source lines of those statements, with the recorded outcomes and values |
//! | `notes` | the findings about one cause |
//! | `puts` | follows the values of puts through the variables, and so finds the log and the store |
//! | `roles` | finds the variables that hold the role and the term |
//! | `checks` | the three rules of Raft: `votes`, `logs` and `commit` |
//! | `locations` | the source lines behind the messages and crashes that a cause names |
//! | `exceptions` | the exceptions that replicas caught, and whether they concern a failure |
//! | `wrong_get` | what happened to a put whose value a get should have returned |
//! | `standstill` | why clients' requests got no answer |
//! | `silence` | why a replica stopped sending to the other replicas |

mod checks;
mod code;
mod exceptions;
mod excerpts;
mod locations;
mod notes;
mod puts;
mod recorded_run;
mod roles;
mod silence;
mod slice;
mod stalls;
mod standstill;
mod steps;
mod wrong_get;

use std::time::Duration;

use super::causes::{CauseKind, Claim, Diagnosis};
use super::report::Report;
use crate::record::sight::Sight;
use checks::{Difference, Rule, Violation};
use leasekv::id::Id;
use leasekv::text::printable;
use notes::Notes;
use puts::Puts;
use recorded_run::{Point, REACTION_TIME, RecordedRun};
use roles::Roles;

/// The results of analysing the variables in a watched replay. All fields are empty if there was no such replay.
struct Watched<'a> {
    puts: Puts<'a>,
    roles: Roles<'a>,
    differences: Vec<Difference<'a>>,
}

/// Adds findings to the causes of a report. Also adds a hint for each broken rule of Raft that no finding mentions.
pub(crate) fn explain(report: &mut Report, sight: &Sight) {
    if report.causes.is_empty() || !report.complete {
        return;
    }
    let mut causes = report.causes.clone();
    let run = RecordedRun::new(report, sight);
    let (puts, roles) = (Puts::new(&run), Roles::new(&run));
    let watched = Watched { differences: checks::logs(&run, &puts, &roles), roles, puts };
    let mut reported = Vec::new();
    for (position, cause) in causes.iter_mut().enumerate() {
        let is_main = position == 0 && report.main_cause().is_some();
        let mut notes = Notes::default();
        collect_findings(&run, &watched, cause, is_main, &mut notes);
        if matches!(cause.kind, CauseKind::Crash | CauseKind::CrashAtStart)
            && let Some(more) = locations::describe_exit(&run, cause)
        {
            cause.add_fact(&printable(&more));
        }
        if watched.roles.role.is_some() && cause.is_story() && sight.gaps.is_empty() {
            // `Claim::Led(id)` says that replica `id` was the leader. The recording disproves it for each replica that
            // never led.
            let never_led = run.ids().filter(|id| watched.roles.reigns.iter().all(|reign| reign.start.id != *id));
            notes.settled.extend(never_led.map(Claim::Led));
        }
        cause.retain_guesses(|guess| !guess.claims.iter().any(|claim| notes.settled.contains(claim)));
        let points: Vec<Point>;
        (points, cause.seen) = notes.found.into_iter().unzip();
        if is_main {
            cause.gaps = sight.gaps.iter().map(|gap| gap.to_string().trim_end_matches('.').to_owned()).collect();
            cause.stop = breakpoint(&run, cause, points.get(cause.main_excerpt().unwrap_or(0)).copied());
        }
        reported.extend(notes.rules);
    }
    causes.extend(hints(&run, &watched, &reported));
    report.causes = causes;
}

/// Collects the findings for one cause in `notes`.
///
/// Most kinds of cause have their own analysis. The main cause gets up to two more. It is always checked for a
/// truncated datagram. It also gets the analysis of unanswered requests (`standstill`), unless its own analysis returns
/// early, as for a crash, a hang, a missing `hello` or a wrong answer.
///
/// The result has no meaning. It only lets an analysis stop with `?` when the recording lacks something.
fn collect_findings(
    run: &RecordedRun<'_>,
    watched: &Watched<'_>,
    cause: &Diagnosis,
    is_main: bool,
    notes: &mut Notes,
) -> Option<()> {
    let since = cause.time_ns().map_or(Duration::ZERO, Duration::from_nanos);
    if is_main {
        locations::report_truncated_datagram(run, notes);
    }
    match cause.kind {
        CauseKind::Crash | CauseKind::CrashAtStart | CauseKind::Hang => {
            locations::last_step(run, cause, notes);
            // This replica's log may have differed from its leader's at the time of the crash. Report that only if the
            // statement that crashed uses the log.
            let (id, log) = (locations::replica_and_time(run, cause)?.0, watched.puts.log?);
            let mut open = watched
                .differences
                .iter()
                .filter(|it| it.violation.point.id == id && it.violation.point.time <= since && it.until > since);
            // An excerpt's first *mark* (annotation) lists the expressions of the statement that crashed, such as
            // `len(self.log)` or `self.log[i]`. Split them at brackets to get the names of the variables.
            let marks =
                notes.found.iter().flat_map(|(_, finding)| &finding.excerpt).flat_map(|excerpt| excerpt.marks.first());
            let mut names = marks.flat_map(|mark| &mark.values).flat_map(|named| named.0.split(['(', ')', '[']));
            let difference = open.next().filter(|_| names.any(|name| name == log));
            notes.add_violation(run, difference.map(|difference| difference.violation.clone()));
            return Some(());
        }
        CauseKind::NoHello | CauseKind::NoSecondHello | CauseKind::LateHello => {
            return locations::report_missing_hello(run, cause, notes);
        }
        CauseKind::MisdirectedAnswer => return locations::misdirected(run, notes),
        CauseKind::Incorrect | CauseKind::NotLinearizable if cause.is_story() => {
            return wrong_get::explain(run, watched, cause, notes);
        }
        CauseKind::Incorrect => return locations::report_incorrect_message(run, cause, notes),
        CauseKind::NotLinearizable => {
            return exceptions::caught(run, since).first().map(|caught| caught.show(run, notes));
        }
        CauseKind::EarlyAnswer => {
            let put = run.requests().get(cause.evidence.first()?.request? as usize)?;
            let (id, sent) = run.ok_of(put)?;
            match checks::commit(run, &watched.puts, put) {
                None => locations::sent(run, id, sent, &format!("the `ok` for put #{}", put.number), notes),
                violation => notes.add_violation(run, violation),
            }
            return Some(());
        }
        // Rival leaders that explain a wrong value. The later election is the one that should not have been won.
        CauseKind::TwoLeaders if !cause.hint => {
            let rivals = cause.evidence.iter().filter(|item| item.request.is_some()).filter_map(|item| {
                watched
                    .roles
                    .reign_at(run.after(item.replica?, Duration::from_nanos(item.time_ns?).min(run.watched_until?)))
            });
            let reign = rivals.max_by_key(|reign| reign.start.time)?;
            match checks::votes(run, &watched.roles, reign) {
                None => {
                    let text = checks::describe_becoming_leader(run, reign);
                    notes.add_explained(run, reign.start, text, run.change_stack(reign.start));
                }
                violation => notes.add_violation(run, violation),
            }
            return Some(());
        }
        CauseKind::MessageStorm => locations::storm(run, notes),
        CauseKind::RedirectsInACircle | CauseKind::RedirectsToTheDead => {
            _ = locations::refusals(run, cause, "redirect", notes)
        }
        CauseKind::RepeatedFails => _ = locations::refusals(run, cause, "fail", notes),
        _ => {}
    }
    if is_main {
        standstill::explain(run, watched, cause, notes);
    }
    Some(())
}

/// The replica and the time at which the debugger should stop, if the user replays the run to inspect `cause`. `point`
/// is where the cause's main finding happened.
///
/// - After a crash with a traceback, this is the time of the crash.
/// - If the replica was handling a message at `point`, this is the time at which it read that message.
/// - Otherwise a timer began the work. This is then 0.1 ms before `point`, but at least 1 µs after the previous read,
///   so that the debugger does not stop at that read.
fn breakpoint(run: &RecordedRun<'_>, cause: &Diagnosis, point: Option<Point>) -> Option<(Id, Duration)> {
    let subject = locations::replica_and_time(run, cause);
    let has_traceback =
        |id: Id| run.replica(id).exceptions.iter().any(|exception| exception.is_last && !exception.is_caught);
    match cause.kind {
        // The debugger cannot stop a replica that crashes before its first wait.
        CauseKind::CrashAtStart => return None,
        CauseKind::Crash if subject.is_some_and(|subject| has_traceback(subject.0)) => return subject,
        _ => {}
    }
    let first_read = || run.ids().find_map(|id| Some(run.after_read(id, run.replica(id).reads.first()?)));
    let point = point.or(subject.map(|(id, time)| run.after(id, time))).or_else(first_read)?;
    let last_read = run.reads_before(point).last().map(|read| read.time + Duration::from_micros(1));
    let after_timer = || point.time.saturating_sub(REACTION_TIME / 20).max(last_read.unwrap_or_default());
    Some((point.id, run.triggering_read(point).map_or_else(after_timer, |read| read.time)))
}

/// Returns a hint for the first violation of each rule that is not `reported` already.
fn hints(run: &RecordedRun<'_>, watched: &Watched<'_>, reported: &[Rule]) -> Vec<Diagnosis> {
    let Watched { puts, roles, differences } = watched;
    let votes = roles.reigns.iter().find_map(|reign| checks::votes(run, roles, reign));
    let logs = differences.first().map(|difference| difference.violation.clone());
    let commits = run.requests().iter().find_map(|request| checks::commit(run, puts, request));
    let found = [votes, logs, commits].into_iter().flatten().filter(|violation| !reported.contains(&violation.rule));
    let hint = |violation: Violation| {
        let text = format!(
            "a rule of Raft is broken, which may not concern this failure{}",
            super::stored::quoted_suffix(&violation.text)
        );
        Diagnosis::hint(CauseKind::RaftRule, printable(&text))
    };
    found.map(hint).collect()
}

#[cfg(test)]
mod tests;
