//! Coverage events for the model checker. Finding no violation means little if the search never reached an interesting
//! situation, so tests also require certain events to occur.
//!
//! Events are not part of the model's state, so they do not enlarge the search.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

use leasekv::consensus::{Body, Index, RoleName};
use leasekv::kv::{Command, Outcome};
use leasekv::replica::{Output, View};

use super::state::{State, number, puts};

/// Something notable that happens during one step of the model checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    Elected,
    /// A follower relays the leader's entries to another follower.
    Relayed,
    /// A follower commits an entry before the leader does. An append collects acknowledgements as it is relayed from
    /// follower to follower, so a follower can be the first to see a quorum.
    CommittedOnRoute,
    /// A client is told that its put took effect.
    Stored,
    /// Followers pass a put along a chain, and the last one completes the quorum. That follower answers the client
    /// without waiting for the leader.
    StoredOnRoute,
    /// The leader chose one replica to answer a put's client, but a different replica answers.
    StoredByAnother,
    /// A put is answered a second time.
    StoredTwice,
    /// A put is appended in one term, but committed only in a later term.
    CommittedInherited,
    /// The leader has delegated some client replies to a follower, which is now unreachable. The leader appends a
    /// `TakeOver` entry, so that it can send the replies itself.
    TookOver,
    /// A replica applies a `TakeOver` entry, by which the leader takes back client replies that it had delegated to a
    /// follower.
    AppliedTakeOver,
    /// A `TakeOver` entry is truncated from a log. The entry would have let the leader take back client replies that it
    /// had delegated to a follower.
    LostTakeOver,
    /// A replica should answer the client of a committed put, but waits: an uncommitted `TakeOver` entry may give that
    /// job to another replica.
    Waits,
    /// The leader chose a replica to answer a put's client. That replica applies the put, but sends no answer.
    KeptQuiet,
    /// A former leader finds that a put it appended was overwritten, and redirects the put's client.
    Overwritten,
    /// A get is answered.
    Read,
    /// A get is answered by a leader that has already been deposed.
    ReadFromDeposed,
    /// A replica restarts after losing all its state.
    Forgot,
    /// A replica that was restarted responds to an append.
    Returned,
    /// A replica crashes and loses pending writes.
    LostUnsynced,
    /// A leader crashes and restarts.
    LeaderRestarted,
    /// An entry is committed before it is durable at the leader.
    CommittedBeforeLeader,
}

#[derive(Default)]
pub(crate) struct Seen(Mutex<BTreeMap<Event, usize>>);

impl Seen {
    pub(crate) fn note(&self, events: &[Event]) {
        if events.is_empty() {
            return;
        }
        let mut counts = self.0.lock().expect("nobody panics with it");
        for event in events {
            *counts.entry(*event).or_default() += 1;
        }
    }

    pub(crate) fn has(&self, event: Event) -> bool {
        let counts = self.0.lock().expect("nobody panics with it");
        counts.contains_key(&event)
    }
}

impl fmt::Debug for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.lock().expect("nobody panics with it").fmt(f)
    }
}

/// Compares a replica before and after a step of the model checker, and calls `note` for each event that occurred.
pub(crate) fn in_step(
    before: &State,
    after: &View<'_>,
    outputs: &[Output],
    note: &mut impl FnMut(Event),
) {
    let id = after.id();
    let past = before.view(id);
    let leads = after.role() == RoleName::Leader;
    if leads && past.role() != RoleName::Leader {
        note(Event::Elected);
    }
    let others = || before.views().filter(move |view| view.id() != id);
    let is_first =
        after.commit() > past.commit() && others().all(|view| view.commit() < after.commit());
    if is_first && !leads {
        note(Event::CommittedOnRoute);
    }
    let is_behind =
        |view: View<'_>| view.role() == RoleName::Leader && view.log().durable() < after.commit();
    if is_first && others().any(is_behind) {
        note(Event::CommittedBeforeLeader);
    }
    let news = |index: Index| index > past.commit() && index <= after.commit();
    for (index, put) in puts(after).filter(|(index, _)| news(*index)) {
        let term = after.entry(index).expect("a put is there").term;
        if is_first && term < after.term() {
            note(Event::CommittedInherited);
        }
        let applied = after.service().applied();
        if put.answerer == id && after.consensus().is_current() && applied < index {
            note(Event::Waits);
        }
    }
    let applies =
        |index: Index| index > past.service().applied() && index <= after.service().applied();
    let is_told = |mid: &str| {
        let mut answers = outputs.iter();
        answers.any(|output| matches!(output, Output::Answer(answer) if answer.mid == mid))
    };
    for (_, put) in puts(after).filter(|(index, _)| applies(*index)) {
        if put.answerer == id && !is_told(&put.mid) {
            note(Event::KeptQuiet);
        }
    }
    for index in take_overs(after) {
        if applies(index) {
            note(Event::AppliedTakeOver);
        }
        let is_new = index > past.last().index;
        if leads && is_new && after.entry(index).map(|it| it.term) == Some(after.term()) {
            note(Event::TookOver);
        }
    }
    if take_overs(&past).any(|index| after.entry(index) != past.entry(index)) {
        note(Event::LostTakeOver);
    }
    for output in outputs {
        match output {
            Output::Send { letter, .. } => match &letter.message.body {
                Body::Append(append) if !leads && !append.entries.is_empty() => {
                    note(Event::Relayed)
                }
                Body::AppendResponse(_) if before.lives(id) > 1 => note(Event::Returned),
                _ => {}
            },
            Output::Answer(answer) => match &answer.outcome {
                Outcome::Stored => {
                    note(Event::Stored);
                    if before.past.is_stored(number(&answer.mid)) {
                        note(Event::StoredTwice);
                    }
                    let mut puts = puts(after);
                    let put = puts.find(|(_, put)| put.mid == answer.mid);
                    if put.is_some_and(|(_, put)| put.answerer != id) {
                        note(Event::StoredByAnother);
                    } else if is_first && !leads {
                        note(Event::StoredOnRoute);
                    }
                }
                Outcome::Value(_) => {
                    note(Event::Read);
                    let is_deposed = |view: View<'_>| {
                        view.role() == RoleName::Leader && view.term() > after.term()
                    };
                    if others().any(is_deposed) {
                        note(Event::ReadFromDeposed);
                    }
                }
                Outcome::Redirect if after.service().owed() < past.service().owed() => {
                    note(Event::Overwritten);
                }
                Outcome::Redirect | Outcome::Fail => {}
            },
        }
    }
}

fn take_overs<'a>(view: &View<'a>) -> impl Iterator<Item = Index> + use<'a> {
    let entries = view.entries().enumerate();
    entries
        .filter(|(_, entry)| matches!(entry.command(), Some(Command::TakeOver(_))))
        .map(|(place, _)| Index(place as u64 + 1))
}
