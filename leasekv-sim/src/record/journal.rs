//! Records all messages of a run, if a trace is requested.
//!
//! This module must not influence the run or interpret the messages' payloads.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::time::nanoseconds;
use crate::protocol::message::ClientRequest;
use leasekv::id::Id;

/// The largest number of messages that are kept. Further messages are only counted.
const MAX_MESSAGES: usize = 1_000_000;
/// The number of refused attempts between two calls of `Journal::prune`. These take about 10 MB.
const REFUSALS_PER_PRUNING: usize = 20_000;

/// A message's sequence number within a run, starting at 0. All messages are numbered, even if there are too many to
/// record.
pub type MessageNumber = usize;

/// The messages of a run, in the order in which the simulation processed them.
#[derive(Clone, Debug)]
pub struct Journal<P> {
    messages: Vec<Message<Data<P>>>,
    left_out: usize,
    /// May shorten each payload before it is kept. It also gets `payload_bytes`, to count in.
    pub(crate) shorten: fn(&mut P, &mut usize),
    payload_bytes: usize,
    /// May remove messages during a storm of retries. The others keep their numbers until the run ends.
    pub(crate) prune: fn(&mut Vec<Message<Data<P>>>),
    refusals: usize,
}

/// The record of a message and of what happened to it. Each record becomes one line in a trace file.
///
/// `D` is the type of the message's content: [`Data`] during the run, and JSON in the trace. Encoding is put off so
/// that it does not slow down the run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Message<D = Box<RawValue>> {
    pub number: MessageNumber,
    /// The time at which the simulation processed the message. All times are in nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The time at which the message was sent, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_ns: Option<u64>,
    /// The time at which the message arrived, if it did. With real processes, this is the time at which the simulator
    /// forwarded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrived_ns: Option<u64>,
    pub from: Id,
    /// The receiver; [`Id::UNKNOWN`] for a request whose client knew no living replica to send it to.
    pub to: Id,
    #[serde(rename = "type")]
    pub kind: String,
    /// What happened to the message, for example that it was lost.
    pub fate: Fate,
    /// The number of the original message, if this one is a duplicate that the network made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<MessageNumber>,
    /// The ID that pairs a client's request with its answer. Each retry gets a new ID. `None` for messages between
    /// replicas.
    #[serde(default, rename = "MID", skip_serializing_if = "Option::is_none")]
    pub mid: Option<String>,
    /// For a client's request, its sequence number, starting at 0. Retries keep the number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<u32>,
    /// For an answer that reached its client: the outcome, for example that the client retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<Effect>,
    /// The content. In a trace, a datagram that is not valid JSON is stored as a string.
    pub data: D,
}

/// The content of a message, before it is encoded for a trace.
#[derive(Clone, Debug)]
pub enum Data<P> {
    /// The payload of a message between replicas.
    Peer(P),
    /// A client's request to a replica.
    Request(ClientRequest),
    /// A replica's answer to a client. Its type and its message ID are fields of the [`Message`].
    Answer {
        /// The current leader, according to the answering replica.
        leader: Id,
        /// The value, if the answer has one.
        value: Option<String>,
    },
}

impl<D> Message<D> {
    /// Creates the record of a message that the simulation processes at `time`. The message is numbered later.
    pub fn new(time: Duration, (from, to): (Id, Id), kind: &str, fate: Fate, data: D) -> Self {
        Message {
            number: 0,
            time_ns: nanoseconds(time),
            sent_ns: None,
            arrived_ns: None,
            from,
            to,
            kind: kind.to_owned(),
            fate,
            copy_of: None,
            mid: None,
            request: None,
            effect: None,
            data,
        }
    }

    pub(crate) fn with_data<E>(self, data: E) -> Message<E> {
        Message {
            number: self.number,
            time_ns: self.time_ns,
            sent_ns: self.sent_ns,
            arrived_ns: self.arrived_ns,
            from: self.from,
            to: self.to,
            kind: self.kind,
            fate: self.fate,
            copy_of: self.copy_of,
            mid: self.mid,
            request: self.request,
            effect: self.effect,
            data,
        }
    }
}

/// What happened to a message. The variant names are part of the trace format. Keep the variants in the same order as
/// `FATES` in `model.js`, the HTML page's script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    Delivered,
    /// The network lost the message.
    Lost,
    /// A network partition blocked the message. This includes links that are down in only one direction.
    Cut,
    /// The receiver was dead, or died before the message arrived.
    Dead,
    /// No receiver was ready. Either the replica had not announced itself with `hello` yet, or the client knew no
    /// living replica to send to.
    NotReady,
    /// Too many messages were waiting for the paused receiver.
    Overflow,
    /// The message is still in flight.
    UnderWay,
}

/// The effect of an answer on its client. The variant names are part of the trace format. Keep the variants in the same
/// order as `EFFECTS` in `model.js`, the HTML page's script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// The request is completed.
    Completed,
    /// The client tries again.
    Retry,
    /// The answer is a duplicate: the client had already received an `ok` with this answer's message ID.
    Duplicate,
    /// The request is completed, but the value is wrong.
    Wrong,
    /// The client was not waiting for this answer.
    Unexpected,
}

impl<P> Default for Journal<P> {
    fn default() -> Self {
        Journal { messages: Vec::new(), left_out: 0, shorten: |_, _| {}, payload_bytes: 0, prune: |_| {}, refusals: 0 }
    }
}

impl<P> Journal<P> {
    /// Adds a message and returns its number.
    pub fn push(&mut self, mut message: Message<Data<P>>) -> MessageNumber {
        let number = self.next_number();
        if self.messages.len() < MAX_MESSAGES {
            if let Data::Peer(payload) = &mut message.data {
                (self.shorten)(payload, &mut self.payload_bytes);
            }
            self.messages.push(Message { number, ..message });
        } else {
            self.left_out += 1;
        }
        number
    }

    /// Returns the number that the next message will get.
    pub(crate) fn next_number(&self) -> MessageNumber {
        self.messages.len() + self.left_out
    }

    /// Records `time` as the send time of every message whose sender is `from` and whose number is at least `first`.
    pub(crate) fn note_sent(&mut self, first: MessageNumber, from: Id, time: Duration) {
        for message in self.messages.iter_mut().skip(first) {
            if message.from == from {
                message.sent_ns = Some(nanoseconds(time));
            }
        }
    }

    /// Records that a message arrived at `time`.
    pub(crate) fn note_arrived(&mut self, number: MessageNumber, time: Duration) {
        if let Some(message) = self.find(number) {
            message.arrived_ns = Some(nanoseconds(time));
            message.fate = Fate::Delivered;
        }
    }

    /// Marks a recorded message as undelivered, with `fate` as the reason.
    pub(crate) fn note_undelivered(&mut self, number: MessageNumber, fate: Fate) {
        if let Some(message) = self.find(number) {
            message.fate = fate;
        }
    }

    /// Returns the number of messages that were pruned, or not recorded because the journal was full.
    pub fn left_out(&self) -> usize {
        self.left_out
    }

    /// Returns all kept messages, in the order of their numbers.
    pub(crate) fn into_messages(mut self) -> Vec<Message<Data<P>>> {
        renumber(&mut self.messages);
        self.messages
    }

    /// Records how a client reacted to the answer with this message number.
    pub(crate) fn note_effect(&mut self, number: MessageNumber, effect: Effect) {
        if let Some(message) = self.find(number) {
            message.effect = Some(effect);
        }
        self.refusals += usize::from(effect == Effect::Retry);
        if self.refusals == REFUSALS_PER_PRUNING {
            let count = self.next_number();
            (self.prune)(&mut self.messages);
            self.left_out = count - self.messages.len();
            self.refusals = 0;
        }
    }

    fn find(&mut self, number: MessageNumber) -> Option<&mut Message<Data<P>>> {
        let index = self.messages.binary_search_by_key(&number, |message| message.number).ok()?;
        self.messages.get_mut(index)
    }
}

/// Closes the gaps that removed messages have left in the numbers.
pub(crate) fn renumber<D>(messages: &mut [Message<D>]) {
    let numbers: Vec<_> = messages.iter().map(|message| message.number).collect();
    for (number, message) in messages.iter_mut().enumerate() {
        message.number = number;
        message.copy_of = message.copy_of.and_then(|original| numbers.binary_search(&original).ok());
    }
}
