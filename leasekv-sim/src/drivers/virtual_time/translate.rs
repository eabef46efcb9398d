//! Converts between the message types of the `leasekv` library and those of the simulator.

use std::borrow::Cow;
use std::time::Duration;

use crate::protocol::message::{Answer, AnswerKind, Body, ClientRequest, Envelope, Op};
use crate::protocol::roster::{Party, Roster};
use crate::record::journal::{Data, Fate, Message};
use leasekv::id::Id;
use leasekv::kv::{Operation, Outcome, Request};
use leasekv::replica::{Output, PeerMessage};

/// A message between replicas, which the simulator passes on unread.
#[derive(Clone, Debug)]
pub(super) struct PeerPayload {
    pub(super) from: Id,
    pub(super) peer_message: PeerMessage,
}

/// Converts a message sent by an in-process replica to the simulator's message type.
pub(super) fn envelope(roster: &Roster, src: Id, output: Output) -> Envelope<'static, PeerPayload> {
    match output {
        Output::Send { to, peer_message } => {
            let Party::Replica(to) = roster.party(to) else {
                unreachable!("a core only sends to its peers");
            };
            Envelope {
                src,
                leader: peer_message.message.leader,
                kind: Cow::Borrowed(peer_message.message.body.name()),
                body: Body::Unicast(to, PeerPayload { from: src, peer_message }),
            }
        }
        Output::Answer(answer) => {
            let Party::Client(client) = roster.party(answer.client) else {
                unreachable!("a replica answers only clients");
            };
            let (kind, value) = outcome(answer.outcome);
            Envelope {
                src,
                leader: answer.leader,
                kind: Cow::Borrowed("answer"),
                body: Body::Answer(Answer { client, kind, mid: Cow::Owned(answer.mid), value: value.map(Cow::Owned) }),
            }
        }
    }
}

/// Creates the trace record for a message that never reached the simulator because the run was aborted.
pub(super) fn in_flight_record(now: Duration, from: Id, output: &Output) -> Message<Data<PeerPayload>> {
    let message = match output {
        Output::Send { to, peer_message } => {
            let kind = peer_message.message.body.name();
            let peer_message = peer_message.clone();
            let data = Data::Peer(PeerPayload { from, peer_message });
            Message::new(now, (from, *to), kind, Fate::UnderWay, data)
        }
        Output::Answer(answer) => {
            let (kind, value) = outcome(answer.outcome.clone());
            let leader = answer.leader;
            let data = Data::Answer { leader, value };
            let to = answer.client;
            Message {
                mid: Some(answer.mid.clone()),
                ..Message::new(now, (from, to), kind.name(), Fate::UnderWay, data)
            }
        }
    };
    Message { sent_ns: Some(message.time_ns), ..message }
}

fn outcome(outcome: Outcome) -> (AnswerKind, Option<String>) {
    match outcome {
        Outcome::Stored => (AnswerKind::Ok, None),
        Outcome::Value(value) => (AnswerKind::Ok, Some(value)),
        Outcome::Redirect => (AnswerKind::Redirect, None),
        Outcome::Fail => (AnswerKind::Fail, None),
    }
}

/// Converts a client's request to an in-process replica's input.
pub(super) fn request(request: &ClientRequest) -> Request {
    let key = String::from(&*request.key);
    Request {
        client: request.client,
        mid: String::from(request.mid.as_str()),
        operation: match (request.op, &request.value) {
            (Op::Put, Some(value)) => Operation::Put { key, value: String::from(&**value) },
            _ => Operation::Get { key },
        },
    }
}
