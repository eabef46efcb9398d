//! Tells of exceptions that replicas caught before they went on.
//!
//! Correct programs catch exceptions too, as in `try: log[index] … except IndexError`. So an exception comes before the
//! other findings only if it may have caused the failure.

use std::time::Duration;

use super::roles::has_any;
use super::steps::{arrival, step};
use super::view::{Point, View};
use super::{Notes, Watched, excerpts, places};
use crate::record::exchange::Request;
use crate::record::sight::{Exception, Probe};
use crate::verdict::causes::{plural, seconds};
use leasekv::id::Id;

/// These exceptions are the usual ways to learn that nothing has come, or that something is not there.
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

/// The exceptions that one replica has raised at one place, and caught.
#[derive(Clone, Copy)]
pub(super) struct Caught<'a> {
    id: Id,
    exception: &'a Exception,
}

/// Those that were last raised at `since` or later, the most frequent first.
pub(super) fn caught<'a>(view: &View<'a>, since: Duration) -> Vec<Caught<'a>> {
    let all =
        view.ids().flat_map(|id| view.replica(id).exceptions.iter().map(move |exception| Caught { id, exception }));
    let is_ordinary = |it: &Exception| has_any(it.text.split(':').next().unwrap_or_default(), &ORDINARY);
    let mut all: Vec<Caught<'a>> = all
        .filter(|Caught { exception: it, .. }| it.is_caught && !it.is_last && it.time >= since && !is_ordinary(it))
        .collect();
    all.sort_by_key(|it| it.exception.count);
    all.reverse();
    all
}

impl<'a> Caught<'a> {
    /// The occasions on which a replica raised an exception at this place, as far as they were recorded.
    fn raises(self, view: &View<'a>, id: Id) -> impl Iterator<Item = &'a Probe> {
        let place = view.code.places(self.exception.stack).iter().find(|it| it.is_traced());
        view.replica(id).probes.iter().filter(move |it| it.is_raised && view.place_of(it) == place)
    }

    /// Whether it arose while `put` was handled, in the replica that acknowledged the put or in `reader`, which then
    /// answered a get wrongly.
    pub(super) fn concerns(self, view: &View<'a>, watched: &Watched<'_>, put: &Request, reader: Id) -> bool {
        let Some(value) = put.value.as_deref() else { return false };
        let handled = put.received.filter(|it| it.1 == self.id);
        let is_open = |time| handled.is_some_and(|it| it.0 <= time) && put.ok.is_none_or(|it| time <= it.0);
        let has_put = |probe: &Probe| {
            let mut values = probe.expressions.iter().flat_map(|it| &it.values);
            values.any(|it| it.1.contains(value) || it.1.contains(&*put.key))
                || view.trigger(view.at_probe(self.id, probe)).is_some_and(|it| it.text.contains(value))
        };
        is_open(self.exception.time)
            || self.raises(view, self.id).filter(|it| it.time >= put.time).any(|it| {
                is_open(it.time)
                    || self.id == reader && has_put(it) && !appends(view, watched, view.at_probe(self.id, it))
            })
    }

    /// Whether replication has worked in spite of it: a follower logged entries just after it, or it was already
    /// raised before a put that was acknowledged. The latter counts only if no put was acknowledged after `stalled`.
    pub(super) fn is_routine(self, view: &View<'a>, watched: &Watched<'_>, stalled: Duration) -> bool {
        let first = view.ids().filter_map(|id| self.raises(view, id).next()).map(|it| it.time).min();
        let mut acknowledged = view.requests().iter().filter(|it| it.value.is_some() && it.ok.is_some());
        let has_worked = first.is_some_and(|first| acknowledged.any(|put| put.time > first));
        let last = self.raises(view, self.id).last();
        has_worked && view.report.observed.last_put <= Some(stalled)
            || last.is_some_and(|it| appends(view, watched, view.at_probe(self.id, it)))
    }

    /// Tells of it with an excerpt.
    pub(super) fn show(self, view: &View<'_>, notes: &mut Notes) {
        let (id, point) = (self.id, view.after(self.id, self.exception.time));
        notes.add_shown(point, self.sentence(view), excerpts::raised(view, id, self.exception));
        // The fault may be in the message.
        if let Some(read) = view.handled(point).filter(|it| view.send_of(it).is_some()) {
            notes.add(point, format!("{id} had just read {}", arrival(view, read)));
        }
    }

    /// Tells of it as background. It has no excerpt, which could take the place of a better one.
    pub(super) fn mention(self, view: &View<'_>, notes: &mut Notes) {
        let known = notes.found.len();
        notes.room += 1;
        notes.add(view.after(self.id, self.exception.time), self.sentence(view));
        notes.put_back(known);
    }

    fn sentence(self, view: &View<'_>) -> String {
        let Caught { id, exception: it } = self;
        format!(
            "by {}, {id} had caught {} that {} raised{}, and gone on. The last one was {}",
            seconds(it.time),
            plural(it.count, "exception"),
            if it.count == 1 { "was" } else { "were" },
            view.code.at(it.stack),
            places::quoted(it),
        )
    }
}

/// Whether a replica that handles a peer's message at `point` changes its log before it is done with that message.
fn appends(view: &View<'_>, watched: &Watched<'_>, point: Point) -> bool {
    let log = watched.puts.log.and_then(|it| view.variable(point.id, it));
    let read = view.trigger(point).filter(|it| view.sender(it).is_some());
    log.zip(read).is_some_and(|(log, read)| {
        let end = step(view, point.id, read).1;
        view.history_before(end, log).len() > view.history_before(point, log).len()
    })
}
