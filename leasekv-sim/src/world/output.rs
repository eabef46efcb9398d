//! The simulation's output: actions for the driver, and records of what happened.
//!
//! Recording must not influence the run. The one exception is the message count: a run with too many messages ends
//! early.

use std::collections::VecDeque;
use std::time::Duration;

use log::debug;

use super::LOG_TARGET;
use super::client::Dispatch;
use super::interface::Action;
use super::observer::Observer;
use crate::fault::FaultKind;
use crate::protocol::message::Answer;
use crate::protocol::roster::Roster;
use crate::record::journal::{Data, Fate, Journal, Message, MessageNumber};
use crate::record::observed::SkippedFault;
use crate::record::stats::Counters;
use crate::record::time::nanoseconds;
use crate::record::timeline::{Fault, Note, Timeline};
use leasekv::id::Id;

/// How many incorrect messages or values are described to the user. Further ones are only counted.
pub(super) const MAX_INCORRECT_TEXTS: usize = 10;

/// The simulation's output so far: actions for the driver, and records of the run.
#[derive(Debug)]
pub(super) struct Output<P> {
    /// The current time, measured from the start of the run. New records get this timestamp.
    pub(super) now: Duration,
    pub(super) counters: Counters,
    pub(super) observer: Observer,
    pub(super) timeline: Timeline,
    /// The record of all messages; `None` if recording is off.
    pub(super) journal: Option<Journal<P>>,
    /// The ongoing outages, each caused by killing a leader, as (time of the kill, leader's ID).
    pub(super) outages: Vec<(Duration, Id)>,
    /// Whether a message was rejected for its form.
    pub(super) has_malformed: bool,
    /// The queued actions, such as delivering a message. Each delivery is paired with the message's ID in the trace.
    actions: VecDeque<(Action<P>, MessageNumber)>,
}

impl<P: Clone> Output<P> {
    pub(super) fn new(roster: Roster, counters: Counters) -> Output<P> {
        Output {
            now: Duration::ZERO,
            counters,
            observer: Observer::new(roster),
            timeline: Timeline::default(),
            journal: None,
            outages: Vec::new(),
            has_malformed: false,
            actions: VecDeque::new(),
        }
    }

    /// Queues an action for the driver, which is the code that runs the replicas.
    pub(super) fn push_action(&mut self, action: Action<P>) {
        self.push_delivery(action, 0);
    }

    /// Queues the delivery of a message. `number` identifies the message in the trace, and is 0 if tracing is off.
    pub(super) fn push_delivery(&mut self, action: Action<P>, number: MessageNumber) {
        self.actions.push_back((action, number));
    }

    /// Pops the next action to perform. For a message delivery, `MessageNumber` identifies the message in the trace.
    pub(super) fn next_action(&mut self) -> Option<(Action<P>, MessageNumber)> {
        self.actions.pop_front()
    }

    /// Shows a message to the user.
    pub(super) fn note(&mut self, text: impl Into<String>) {
        let text = text.into();
        self.timeline.note(self.now, &text);
        self.push_action(Action::Note(text));
    }

    /// Records that a fault, such as a "kill", does nothing, and shows `text` to the user.
    pub(super) fn skip_fault(&mut self, what: &'static str, lacks_leader: bool, text: &str) {
        self.observer.note_skipped_fault(SkippedFault { time: self.now, what, lacks_leader });
        self.note(text);
    }

    /// Adds a fault, such as a partition, to the run's timeline. Shows `text` to the user.
    pub(super) fn note_fault(&mut self, kind: FaultKind, text: String) {
        self.record_fault(kind, false, text);
    }

    /// Records a fault, and tells the driver to apply it to `replica`. `leader` is true if the fault kills the leader.
    pub(super) fn inject_fault(&mut self, replica: usize, kind: FaultKind, leader: bool, text: String) {
        self.record_fault(kind.clone(), leader, text);
        self.push_action(Action::Fault(replica, kind));
    }

    fn record_fault(&mut self, kind: FaultKind, leader: bool, text: String) {
        self.observer.note_fault(self.now);
        self.timeline.faults.push(Fault { time: self.now, leader, kind, text: text.clone() });
        self.note(text);
    }

    /// Records that a replica sent an incorrect message or value. The first few cases are noted, and the first is shown.
    pub(super) fn note_incorrect(&mut self, text: String) {
        self.counters.incorrect += 1;
        if self.timeline.incorrect.len() < MAX_INCORRECT_TEXTS {
            match self.timeline.incorrect.is_empty() {
                true => self.note(format!("INCORRECT: {text}")),
                false => self.timeline.note(self.now, &format!("INCORRECT: {text}")),
            }
            self.timeline.incorrect.push(Note { time: self.now, text });
        }
    }

    /// Ends all ongoing outages, and records their durations. An outage lasts from killing a leader until a put is
    /// acknowledged again.
    pub(super) fn end_outages(&mut self) {
        let ended = self.outages.drain(..).map(|(since, _)| self.now - since);
        self.counters.outages.extend(ended);
    }

    /// Marks a message that will not arrive, among the replicas' lines at the log level `debug`.
    fn log_loss(&self, (from, to): (Id, Id), kind: &str, fate: Fate) {
        let mark = match fate {
            Fate::Delivered | Fate::UnderWay => return,
            Fate::Lost | Fate::Overflow => "lost",
            Fate::Cut => "cut",
            Fate::Dead | Fate::NotReady => "no receiver",
        };
        let time = self.now.as_secs_f64();
        debug!(target: LOG_TARGET, "[{time:.4}  Simulator]: {mark}: {from} -> {to} {}", kind.escape_debug());
    }

    /// Records a message between replicas for the trace. Returns the record's ID, or 0 if recording is off.
    pub(super) fn record_peer_message(
        &mut self,
        (ends, kind, fate): ((Id, Id), &str, Fate),
        payload: &P,
        copy_of: Option<MessageNumber>,
    ) -> MessageNumber {
        self.log_loss(ends, kind, fate);
        let Some(journal) = &mut self.journal else {
            return 0;
        };
        let data = Data::Peer(payload.clone());
        journal.push(Message { copy_of, ..Message::new(self.now, ends, kind, fate, data) })
    }

    /// Records a client's request or retry for the trace. `to` is the receiving replica, or [`Id::UNKNOWN`] if there is
    /// none.
    pub(super) fn record_request(&mut self, dispatch: &Dispatch, to: Id, fate: Fate) -> MessageNumber {
        let request = &dispatch.request;
        let (ends, kind) = ((request.client, to), request.op.name());
        self.log_loss(ends, kind, fate);
        let Some(journal) = &mut self.journal else {
            return 0;
        };
        let data = Data::Request(request.clone());
        journal.push(Message {
            sent_ns: Some(nanoseconds(self.now)),
            mid: Some(request.mid.to_string()),
            request: Some(dispatch.number),
            ..Message::new(self.now, ends, kind, fate, data)
        })
    }

    /// Records an answer to a client. It arrives immediately unless it is lost.
    pub(super) fn record_answer(
        &mut self,
        ends: (Id, Id),
        leader: Id,
        answer: &Answer<'_>,
        fate: Fate,
    ) -> MessageNumber {
        self.log_loss(ends, answer.kind.name(), fate);
        let Some(journal) = &mut self.journal else {
            return 0;
        };
        let value = answer.value.as_deref().map(str::to_owned);
        let data = Data::Answer { leader, value };
        journal.push(Message {
            arrived_ns: (fate == Fate::Delivered).then_some(nanoseconds(self.now)),
            mid: Some(answer.mid.to_string()),
            ..Message::new(self.now, ends, answer.kind.name(), fate, data)
        })
    }
}
