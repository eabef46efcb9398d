//! Reports exceptions that a replica caught and survived. A broad `except` can hide the bug behind a failure.
//!
//! Correct programs catch exceptions too, as in `try: log[index] … except IndexError`. So an exception is reported
//! before the other findings only if it may have caused the failure. Otherwise it is mentioned as background.
//!
//! This is part of the bench's diagnosis of a failed test run of a user's Raft replica, written in Python. A *finding*
//! is a sentence in the report, often with an *excerpt* of the replica's source. A *background* finding only gives
//! context.

use std::time::Duration;

use super::recorded_run::{Point, RecordedRun};
use super::roles::contains_any;
use super::steps::{arrival, step};
use super::{Notes, Watched, excerpts, locations};
use crate::record::exchange::Request;
use crate::record::sight::{Exception, Probe};
use crate::verdict::causes::{plural, seconds};
use leasekv::id::Id;

/// Parts of the names of exceptions that are normal control flow, such as a timeout or an empty queue. These are never
/// reported.
const ORDINARY: [&str; 9] = [
    "timeout",
    "blockingio",
    "empty",
    "stopiteration",
    "stopasynciteration",
    "cancelled",
    "generatorexit",
    "systemexit",
    "import",
];

/// The exceptions that one replica has raised at one source location, and caught.
#[derive(Clone, Copy)]
pub(super) struct Caught<'a> {
    id: Id,
    exception: &'a Exception,
}

/// The caught exceptions that were last raised at `since` or later, the most frequent first.
pub(super) fn caught<'a>(run: &RecordedRun<'a>, since: Duration) -> Vec<Caught<'a>> {
    let all = run.ids().flat_map(|id| run.replica(id).exceptions.iter().map(move |exception| Caught { id, exception }));
    let is_ordinary =
        |exception: &Exception| contains_any(exception.text.split(':').next().unwrap_or_default(), &ORDINARY);
    let mut all: Vec<Caught<'a>> = all
        .filter(|Caught { exception, .. }| {
            exception.is_caught && !exception.is_last && exception.time >= since && !is_ordinary(exception)
        })
        .collect();
    all.sort_by_key(|caught| caught.exception.count);
    all.reverse();
    all
}

impl<'a> Caught<'a> {
    /// The recorded occasions on which the replica `id` raised an exception at this source location.
    fn raises(self, run: &RecordedRun<'a>, id: Id) -> impl Iterator<Item = &'a Probe> {
        let location = run.code.locations(self.exception.stack).iter().find(|location| location.is_traced());
        run.replica(id).probes.iter().filter(move |probe| probe.is_raised && run.location_of(probe) == location)
    }

    /// Whether the exception may explain why a get missed `put`. That is so in two cases:
    ///
    /// - The replica that received the put from the client raised the exception before the put was acknowledged.
    /// - `reader`, which answered the get wrongly, raised the exception while handling the put's key or value, and did
    ///   not go on to change its log.
    pub(super) fn concerns(self, run: &RecordedRun<'a>, watched: &Watched<'_>, put: &Request, reader: Id) -> bool {
        let Some(value) = put.value.as_deref() else { return false };
        let handled = put.received.filter(|received| received.1 == self.id);
        let is_open = |time| handled.is_some_and(|received| received.0 <= time) && put.ok.is_none_or(|ok| time <= ok.0);
        let has_put = |probe: &Probe| {
            let mut values = probe.expressions.iter().flat_map(|expression| &expression.values);
            values.any(|named| named.1.contains(value) || named.1.contains(&*put.key))
                || run.triggering_read(run.at_probe(self.id, probe)).is_some_and(|read| read.text.contains(value))
        };
        is_open(self.exception.time)
            || self.raises(run, self.id).filter(|probe| probe.time >= put.time).any(|probe| {
                is_open(probe.time)
                    || self.id == reader && has_put(probe) && !appends(run, watched, run.at_probe(self.id, probe))
            })
    }

    /// Whether the exception seems harmless, because replication has worked in spite of it. That is so in two cases:
    ///
    /// - After the exception was last raised, the replica still changed its log for the same message.
    /// - The exception is older than the lack of progress. That is, a put was sent after the exception was first
    ///   raised, and was still acknowledged, and no put was acknowledged after the time `stalled`.
    pub(super) fn seems_harmless(self, run: &RecordedRun<'a>, watched: &Watched<'_>, stalled: Duration) -> bool {
        let first = run.ids().filter_map(|id| self.raises(run, id).next()).map(|probe| probe.time).min();
        let mut acknowledged = run.requests().iter().filter(|put| put.value.is_some() && put.ok.is_some());
        let has_worked = first.is_some_and(|first| acknowledged.any(|put| put.time > first));
        let last = self.raises(run, self.id).last();
        has_worked && run.report.observed.last_put <= Some(stalled)
            || last.is_some_and(|probe| appends(run, watched, run.at_probe(self.id, probe)))
    }

    /// Reports the exception with a source excerpt.
    pub(super) fn show(self, run: &RecordedRun<'_>, notes: &mut Notes) {
        let (id, point) = (self.id, run.after(self.id, self.exception.time));
        notes.add_with_excerpt(point, self.sentence(run), excerpts::raised(run, id, self.exception));
        // The bug may be in the replica that sent the message, so report the message too.
        if let Some(read) = run.handled_read(point).filter(|read| run.send_of(read).is_some()) {
            notes.add(point, format!("{id} had just read {}", arrival(run, read)));
        }
    }

    /// Reports the exception as background. It gets no excerpt, because that could displace a more relevant one.
    pub(super) fn mention(self, run: &RecordedRun<'_>, notes: &mut Notes) {
        let known = notes.found.len();
        notes.extra_findings += 1;
        notes.add(run.after(self.id, self.exception.time), self.sentence(run));
        notes.mark_as_background(known);
    }

    fn sentence(self, run: &RecordedRun<'_>) -> String {
        let Caught { id, exception } = self;
        format!(
            "by {}, {id} had caught {} that {} raised{}, and gone on. The last one was {}",
            seconds(exception.time),
            plural(exception.count, "exception"),
            if exception.count == 1 { "was" } else { "were" },
            run.code.at(exception.stack),
            locations::quoted(exception),
        )
    }
}

/// Whether a replica that handles a peer's message at `point` changes its log before it is done with that message.
fn appends(run: &RecordedRun<'_>, watched: &Watched<'_>, point: Point) -> bool {
    let log = watched.puts.log.and_then(|name| run.variable(point.id, name));
    let read = run.triggering_read(point).filter(|read| run.sender(read).is_some());
    log.zip(read).is_some_and(|(log, read)| {
        let end = step(run, point.id, read).1;
        run.history_before(end, log).len() > run.history_before(point, log).len()
    })
}
