//! Explains a replica that has stopped sending to the other replicas. The report names its last message. If the replica
//! still reads, the report says so. Otherwise it names the line at which the replica waits.
//!
//! The bench tests a Raft replica that a user has written in Python. This module is part of its diagnosis of a failed
//! run. Terms:
//!
//! - To *read* is to receive a datagram. A *wait* is a call such as `select`, `recv` or `sleep`.
//! - An *excerpt* is a few lines of the replica's source, with *marks* that show recorded values.

use std::time::Duration;

use super::recorded_run::{Point, REACTION_TIME, RecordedRun};
use super::roles::Roles;
use super::steps::kind;
use super::{Notes, excerpts};
use crate::record::sight::{Scope, Value};
use crate::verdict::causes::seconds;
use leasekv::id::Id;

/// A replica is *silent* if it has sent nothing to other replicas for this long before it stops or the recording ends.
const SILENCE: Duration = Duration::from_millis(1_500);
/// Half of [`SILENCE`]. A wait that lasts this long explains much of the silence. A read that comes this long after the
/// last send shows that the replica kept running.
const LONG_PAUSE: Duration = Duration::from_millis(750);

/// Reports on `suspect`, the replica that the diagnosis blames so far, if it is silent. Otherwise, if all running
/// replicas are silent, reports on the one that was the last to send on its own initiative. Returns `None` if it
/// reports nothing.
pub(super) fn explain(run: &RecordedRun<'_>, roles: &Roles<'_>, suspect: Option<Id>, notes: &mut Notes) -> Option<()> {
    let end_of = |id: Id| {
        let replica = run.report.observed.replicas.iter().find(|replica| replica.id == id);
        replica.and_then(|replica| replica.down_since()).map_or(run.known_until, |time| time.min(run.known_until))
    };
    // The receiver of a malformed message is unknown, so assume that it was a replica.
    let last_of =
        |id: Id| run.replica(id).sends.iter().rfind(|sent| run.sight.is_for_replicas(sent) || sent.header.is_none());
    let is_silent = |id: &Id| last_of(*id).map_or(Duration::ZERO, |sent| sent.time) + SILENCE < end_of(*id);
    let living = run.ids().filter(|id| end_of(*id) == run.known_until);
    // Ignore replies when choosing the replica. A replica that only ever replies is silent merely because the others
    // are silent.
    let last_unprompted_send = |id: &Id| {
        let mut sends = run.replica(*id).sends.iter().filter(|sent| run.sight.is_for_replicas(sent));
        sends.rfind(|sent| run.triggering_read(run.before_send(*id, sent)).is_none()).map(|sent| sent.time)
    };
    let id = suspect.filter(is_silent).or_else(|| {
        living.clone().max_by_key(last_unprompted_send).filter(|_| living.clone().all(|id| is_silent(&id)))
    })?;
    let (replica, last) = (run.replica(id), last_of(id));
    let since = last.map_or(Duration::ZERO, |sent| sent.time);
    // The sentence has three parts: the last message (`said`), the end of the silence, and what the replica did
    // meanwhile (`reads`).
    let said = match last {
        Some(sent) => {
            let (what, at) = (kind(&sent.text), run.code.sent_at(sent));
            format!("at {}, {id} sent {what}{at}, and then nothing to any replica", seconds(since))
        }
        None => format!("{id} sent nothing to any replica"),
    };
    // A replica counts as blocked if its last wait is for something other than the socket, and either that wait has
    // lasted `LONG_PAUSE` or the replica has not read for 3 s. The second limit catches a loop of short sleeps that
    // never reads. A short wait alone proves nothing, because a replica that polls sleeps often.
    let is_blocked = |read: Duration| {
        let is_old = |time: Duration, limit: Duration| time + limit < end_of(id);
        replica
            .wait
            .is_some_and(|wait| !wait.is_for_socket && (is_old(wait.time, LONG_PAUSE) || is_old(read, 2 * SILENCE)))
    };
    // Sends and reads are recorded up to `known_until`. Variables are recorded up to `watched_until`.
    let is_recording_complete = run.known_until == run.report.duration;
    let late_read = replica
        .reads
        .last()
        .filter(|read| read.time > since + LONG_PAUSE && is_recording_complete && !is_blocked(read.time));
    let reads = match late_read {
        Some(read) => {
            format!("; it still reads, last at {},{}", seconds(read.time), run.code.at(read.stack))
        }
        None => replica.wait.map_or_else(String::new, |wait| {
            let what = match (wait.is_for_socket, wait.has_timeout) {
                (true, true) => "waits for a datagram or a timeout",
                (true, false) => "waits for a datagram, without a timeout,",
                (false, _) => "waits, but not for its socket,",
            };
            format!("; in the end it {what}{}", run.code.at(wait.stack))
        }),
    };
    let point = last.map_or_else(|| run.after(id, since), |sent| run.before_send(id, sent));
    let end = if end_of(id) == run.report.duration { "the run ended at " } else { "" };
    let text = format!("{said} until {end}{}{reads}", seconds(end_of(id)));
    // If the replica has been in its last wait for long, show that line. The wait explains the silence better than the
    // `if` statements that led to the last send.
    let wait = replica.wait.filter(|wait| wait.time + LONG_PAUSE < end_of(id));
    let point = wait.map_or(point, |wait| run.after(id, wait.time));
    let excerpt = wait.and_then(|wait| {
        // If the replica still reads, the wait is worth showing only if the excerpt also shows where its timeout came
        // from. One mark is the wait itself, so that takes a second mark.
        let excerpt = excerpts::why_it_ran(run, point, run.code.locations(wait.stack))?;
        (late_read.is_none() || wait.has_timeout && excerpt.marks.len() > 1).then_some(excerpt)
    });
    notes.add_with_excerpt(point, text, excerpt);
    if let Some(until) = run.watched_until.filter(|time| *time > since) {
        let last_point = run.after(id, until.min(end_of(id)));
        match roles.role {
            Some(_) => notes.add_values(run, last_point, &roles.variables(run, id)),
            None => {
                notes.add_values(run, last_point, &last_changed(run, last_point, since.saturating_sub(REACTION_TIME)))
            }
        }
    }
    Some(())
}

/// The variables whose last change before `point` was at `since` or later. Attributes and globals come before locals.
/// Within each group, strings and names such as `Role.LEADER` come first, because they are more informative than
/// numbers.
fn last_changed(run: &RecordedRun<'_>, point: Point, since: Duration) -> Vec<usize> {
    let variables = run.replica(point.id).variables.iter().enumerate();
    let mut changed: Vec<_> = variables
        .filter(|(at, _)| !run.holds_messages(point.id, *at))
        .filter_map(|(at, variable)| {
            let last =
                *run.history_before(point, at).last().filter(|change| run.change(point.id, **change).time >= since)?;
            let is_word = match run.value(point, at)? {
                Value::Plain(text) if text.starts_with('<') => return None,
                Value::Plain(text) => text.starts_with(char::is_alphabetic),
                other => matches!(other, Value::Text(_)),
            };
            Some((variable.scope == Scope::Local, !is_word, last, at))
        })
        .collect();
    changed.sort_unstable();
    changed.into_iter().map(|entry| entry.3).collect()
}
