//! Encodes a replica's outgoing messages as JSON datagrams.
//!
//! The types here borrow from the message, so encoding allocates nothing. The limits on the sizes of puts and appends
//! rely on this compact form, and `tests/wire` checks that the largest append fits into a datagram.

use std::ops::Not;

use serde::{Serialize, Serializer};

use super::wire::{WireLogId, write_entry, write_log_id, write_receipt, write_time};
use crate::consensus::message::Receipt;
use crate::consensus::{Body, Entry, Incarnation, Index, LogId, Term};
use crate::id::Id;
use crate::kv::{Answer, Command, Outcome};
use crate::replica::PeerMessage;

/// Encodes the `hello` message of the replica `src`, replacing the content of `buffer`.
pub fn encode_hello(buffer: &mut Vec<u8>, src: Id) {
    Datagram { src, dst: Id::BROADCAST, leader: Id::UNKNOWN, r#type: "hello", content: () }.write(buffer);
}

/// Encodes the answer of the replica `src` to a client, replacing the content of `buffer`.
pub fn encode_answer(buffer: &mut Vec<u8>, src: Id, answer: &Answer) {
    let (r#type, value) = match &answer.outcome {
        Outcome::Stored => ("ok", None),
        Outcome::Value(value) => ("ok", Some(value.as_str())),
        Outcome::Redirect => ("redirect", None),
        Outcome::Fail => ("fail", None),
    };
    let content = ToClient { mid: &answer.mid, value };
    Datagram { src, dst: answer.client, leader: answer.leader, r#type, content }.write(buffer);
}

/// Encodes a message from the replica `src` to the replica `dst`, replacing the content of `buffer`.
pub fn encode_peer_message(buffer: &mut Vec<u8>, src: Id, dst: Id, peer_message: &PeerMessage) {
    let PeerMessage { message, report } = peer_message;
    let content = ToPeer {
        term: message.term,
        life: message.incarnation,
        applied: report.map(|it| it.applied),
        settled: report.map(|it| it.settled),
        forgotten: report.map(|it| it.forgotten).filter(|&index| index > Index::ZERO),
        body: WireBody::of(&message.body),
    };
    Datagram { src, dst, leader: message.leader, r#type: message.body.name(), content }.write(buffer);
}

/// The keys that the course demands of every message, followed by those of `content`.
#[derive(Serialize)]
struct Datagram<T> {
    src: Id,
    dst: Id,
    leader: Id,
    r#type: &'static str,
    #[serde(flatten)]
    content: T,
}

impl<T: Serialize> Datagram<T> {
    fn write(&self, buffer: &mut Vec<u8>) {
        buffer.clear();
        serde_json::to_writer(buffer, self).expect("all keys are strings, and writing to memory cannot fail");
    }
}

#[derive(Serialize)]
struct ToClient<'a> {
    #[serde(rename = "MID")]
    mid: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
}

#[derive(Serialize)]
struct ToPeer<'a> {
    term: Term,
    life: Incarnation,
    #[serde(skip_serializing_if = "Option::is_none")]
    applied: Option<Index>,
    #[serde(skip_serializing_if = "Option::is_none")]
    settled: Option<Index>,
    #[serde(skip_serializing_if = "Option::is_none")]
    forgotten: Option<Index>,
    #[serde(flatten)]
    body: WireBody<'a>,
}

/// The keys that depend on a message's `type`. A pre-vote has those of a vote.
#[derive(Serialize)]
#[serde(untagged)]
enum WireBody<'a> {
    Append {
        previous: WireLogId,
        commit: Index,
        response: bool,
        sent_ns: u64,
        #[serde(skip_serializing_if = "Not::not")]
        deferred: bool,
        #[serde(skip_serializing_if = "Not::not")]
        in_doubt: bool,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        route: &'a [Id],
        #[serde(skip_serializing_if = "<[_]>::is_empty", serialize_with = "write_receipts")]
        receipts: &'a [Receipt],
        #[serde(serialize_with = "write_entries")]
        entries: &'a [Entry<Command>],
    },
    AppendResponse {
        commit: Index,
        sent_ns: u64,
        #[serde(skip_serializing_if = "<[_]>::is_empty", serialize_with = "write_receipts")]
        receipts: &'a [Receipt],
    },
    Snapshot {
        last: WireLogId,
        start: u64,
        end: u64,
        #[serde(skip_serializing_if = "Option::is_none", serialize_with = "write_log_ids")]
        whole: Option<&'a [LogId]>,
        sent_ns: u64,
        #[serde(skip_serializing_if = "Not::not")]
        in_doubt: bool,
        text: &'a str,
    },
    SnapshotResponse {
        last: WireLogId,
        have: u64,
        sent_ns: u64,
    },
    Vote {
        last: WireLogId,
        suspicion: bool,
    },
    VoteResponse {
        granted: bool,
        last: WireLogId,
    },
    TimeoutNow,
}

impl<'a> WireBody<'a> {
    fn of(body: &'a Body<Command>) -> WireBody<'a> {
        match body {
            Body::Append(append) => WireBody::Append {
                previous: write_log_id(append.previous),
                commit: append.commit,
                response: append.response_wanted,
                sent_ns: write_time(append.sent_at),
                deferred: append.deferred,
                in_doubt: append.in_doubt,
                route: &append.route,
                receipts: &append.receipts,
                entries: &append.entries,
            },
            Body::AppendResponse(response) => WireBody::AppendResponse {
                commit: response.commit,
                sent_ns: write_time(response.sent_at),
                receipts: &response.receipts,
            },
            Body::Snapshot(part) => WireBody::Snapshot {
                last: write_log_id(part.last),
                start: part.start,
                end: part.end,
                whole: part.whole.as_deref(),
                sent_ns: write_time(part.sent_at),
                in_doubt: part.in_doubt,
                text: str::from_utf8(&part.items).expect("a store's items are text"),
            },
            Body::SnapshotResponse(response) => WireBody::SnapshotResponse {
                last: write_log_id(response.last),
                have: response.have,
                sent_ns: write_time(response.sent_at),
            },
            Body::PreVote(request) | Body::Vote(request) => {
                WireBody::Vote { last: write_log_id(request.last), suspicion: request.leader_suspected }
            }
            Body::PreVoteResponse(response) | Body::VoteResponse(response) => {
                WireBody::VoteResponse { granted: response.granted, last: write_log_id(response.last) }
            }
            Body::TimeoutNow => WireBody::TimeoutNow,
        }
    }
}

fn write_entries<S: Serializer>(entries: &[Entry<Command>], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(entries.iter().map(write_entry))
}

fn write_receipts<S: Serializer>(receipts: &[Receipt], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(receipts.iter().copied().map(write_receipt))
}

fn write_log_ids<S: Serializer>(ids: &Option<&[LogId]>, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(ids.unwrap_or_default().iter().copied().map(write_log_id))
}
