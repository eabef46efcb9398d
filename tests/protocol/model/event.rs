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

use super::state::{State, puts, request_number};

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
    Answered,
    /// Followers pass a put along a chain, and the last one completes the quorum. That follower answers the client
    /// without waiting for the leader.
    AnsweredOnRoute,
    /// The leader chose one replica to answer a put's client, but a different replica answers.
    AnsweredByAnother,
    /// A put is answered a second time.
    AnsweredTwice,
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
    /// The replica that was chosen to answer a put's client applies the put without answering, for example because a
    /// `TakeOver` entry has given that job to another replica.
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
pub(crate) struct EventCounts(Mutex<BTreeMap<Event, usize>>);

impl EventCounts {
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

impl fmt::Debug for EventCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.lock().expect("nobody panics with it").fmt(f)
    }
}

/// Compares a replica before and after a step of the model checker, and calls `note` for each event that occurred.
pub(crate) fn detect_events(before: &State, after: &View<'_>, outputs: &[Output], note: &mut impl FnMut(Event)) {
    let id = after.id();
    let past = before.view(id);
    let leads = after.role() == RoleName::Leader;
    if leads && past.role() != RoleName::Leader {
        note(Event::Elected);
    }
    let others = || before.views().filter(move |view| view.id() != id);
    let is_first =
        after.commit_index() > past.commit_index() && others().all(|view| view.commit_index() < after.commit_index());
    if is_first && !leads {
        note(Event::CommittedOnRoute);
    }
    let is_behind =
        |view: View<'_>| view.role() == RoleName::Leader && view.log().durable_index() < after.commit_index();
    if is_first && others().any(is_behind) {
        note(Event::CommittedBeforeLeader);
    }
    let news = |index: Index| index > past.commit_index() && index <= after.commit_index();
    for (index, put) in puts(after).filter(|(index, _)| news(*index)) {
        let term = after.entry(index).expect("a put is there").term;
        if is_first && term < after.term() {
            note(Event::CommittedInherited);
        }
        let applied = after.service().applied();
        if put.answerer == id && after.consensus().has_reached_leader_commit() && applied < index {
            note(Event::Waits);
        }
    }
    let applies = |index: Index| index > past.service().applied() && index <= after.service().applied();
    let is_answered = |mid: &str| {
        let mut answers = outputs.iter();
        answers.any(|output| matches!(output, Output::Answer(answer) if answer.mid == mid))
    };
    for (_, put) in puts(after).filter(|(index, _)| applies(*index)) {
        if put.answerer == id && !is_answered(&put.mid) {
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
            Output::Send { peer_message, .. } => match &peer_message.message.body {
                Body::Append(append) if !leads && !append.entries.is_empty() => note(Event::Relayed),
                Body::AppendResponse(_) if before.starts(id) > 1 => note(Event::Returned),
                _ => {}
            },
            Output::Answer(answer) => match &answer.outcome {
                Outcome::Stored => {
                    note(Event::Answered);
                    if before.history.is_stored(request_number(&answer.mid)) {
                        note(Event::AnsweredTwice);
                    }
                    let mut puts = puts(after);
                    let put = puts.find(|(_, put)| put.mid == answer.mid);
                    if put.is_some_and(|(_, put)| put.answerer != id) {
                        note(Event::AnsweredByAnother);
                    } else if is_first && !leads {
                        note(Event::AnsweredOnRoute);
                    }
                }
                Outcome::Value(_) => {
                    note(Event::Read);
                    let is_newer_leader =
                        |view: View<'_>| view.role() == RoleName::Leader && view.term() > after.term();
                    if others().any(is_newer_leader) {
                        note(Event::ReadFromDeposed);
                    }
                }
                Outcome::Redirect if after.service().pending_proposals() < past.service().pending_proposals() => {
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
        .map(|(position, _)| Index(position as u64 + 1))
}
