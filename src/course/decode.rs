//! Decodes datagrams into inputs for a replica. It accepts arbitrary bytes and never panics.

use std::borrow::Cow;
use std::fmt;
use std::str::Utf8Error;

use serde::Deserialize;

use super::wire::{ReadEntry, WireLogId, WireReceipt, read_index, read_log_id, read_receipt, read_term, read_time};
use crate::consensus::message::{
    Append, AppendResponse, Receipt, SnapshotPart, SnapshotResponse, VoteRequest, VoteResponse,
};
use crate::consensus::{Body, Incarnation, Index, LogId, Message};
use crate::id::Id;
use crate::kv::{AnswerReport, Command, Operation, Request};
use crate::replica::PeerMessage;

/// The content of a datagram to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incoming {
    Request {
        /// The replica to which the request is addressed.
        to: Id,
        request: Request,
    },
    /// A message from another replica.
    Peer {
        from: Id,
        /// The receiver, or [`Id::BROADCAST`] if the message is addressed to all replicas.
        to: Id,
        peer_message: PeerMessage,
    },
}

#[derive(Debug)]
pub enum DecodeError {
    /// The datagram is not UTF-8.
    Text(Utf8Error),
    /// The datagram is not a JSON object with the expected fields. Holds the parser's error.
    Json(serde_json::Error),
    /// A required key is missing.
    Missing { message_type: &'static str, key: &'static str },
    /// A number exceeds [`MAX_NUMBER`](super::MAX_NUMBER).
    Number,
    /// The client's request ID (`MID`) is longer than [`MAX_MID_BYTES`](super::MAX_MID_BYTES). Holds the actual length.
    Mid(usize),
    /// The message type is unknown.
    Type(String),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::Text(error) => write!(f, "not a message: {error}"),
            DecodeError::Json(error) => write!(f, "not a message: {error}"),
            DecodeError::Missing { message_type, key } => {
                write!(f, "a message of type {message_type} needs {key:?}")
            }
            DecodeError::Number => write!(f, "a term or an index is beyond {}", super::MAX_NUMBER),
            DecodeError::Mid(length) => {
                let limit = super::MAX_MID_BYTES;
                write!(f, "an MID of {length} bytes; at most {limit} are allowed")
            }
            DecodeError::Type(found) => write!(f, "unknown type {:?}", shortened(found)),
        }
    }
}

impl std::error::Error for DecodeError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            DecodeError::Text(error) => Some(error),
            DecodeError::Json(error) => Some(error),
            _ => None,
        }
    }
}

/// The first 40 characters of a received text, for a log message.
fn shortened(text: &str) -> String {
    text.chars().take(40).collect()
}

/// The JSON fields of all message types that a replica receives. Unknown fields are ignored.
#[derive(Deserialize)]
struct Datagram<'a> {
    src: Id,
    dst: Id,
    leader: Option<Id>,
    #[serde(borrow)]
    r#type: Cow<'a, str>,
    #[serde(rename = "MID")]
    mid: Option<String>,
    key: Option<String>,
    value: Option<String>,
    term: Option<u64>,
    life: Option<u32>,
    applied: Option<u64>,
    settled: Option<u64>,
    forgotten: Option<u64>,
    previous: Option<WireLogId>,
    entries: Option<Vec<ReadEntry>>,
    commit: Option<u64>,
    response: Option<bool>,
    sent_ns: Option<u64>,
    deferred: Option<bool>,
    in_doubt: Option<bool>,
    route: Option<Vec<Id>>,
    receipts: Option<Vec<WireReceipt>>,
    last: Option<WireLogId>,
    suspicion: Option<bool>,
    granted: Option<bool>,
    start: Option<u64>,
    end: Option<u64>,
    whole: Option<Vec<WireLogId>>,
    text: Option<String>,
    have: Option<u64>,
}

/// Decodes a datagram.
///
/// # Errors
///
/// [`DecodeError`] with the reason, if the datagram is not a message to a replica.
pub fn decode(bytes: &[u8]) -> Result<Incoming, DecodeError> {
    // Validate UTF-8 once for the whole datagram. `serde_json` would validate each string separately, which takes three
    // times as long.
    decode_any(std::str::from_utf8(bytes).map_err(DecodeError::Text)?)
}

/// Like [`decode`], for a datagram that is known to be UTF-8.
///
/// # Errors
///
/// For the same reasons as [`decode`].
pub(crate) fn decode_any(text: &str) -> Result<Incoming, DecodeError> {
    let datagram: Datagram<'_> = serde_json::from_str(text).map_err(DecodeError::Json)?;
    match &*datagram.r#type {
        "get" => datagram.request("get", |datagram| {
            let key = required(datagram.key.take(), "get", "key")?;
            Ok(Operation::Get { key })
        }),
        "put" => datagram.request("put", |datagram| {
            let key = required(datagram.key.take(), "put", "key")?;
            let value = required(datagram.value.take(), "put", "value")?;
            Ok(Operation::Put { key, value })
        }),
        "append" => datagram.peer_message("append", |datagram| {
            let entries = required(datagram.entries.take(), "append", "entries")?;
            Ok(Body::Append(Append {
                previous: datagram.log_id(datagram.previous, "append", "previous")?,
                entries: entries.into_iter().map(|it| it.0).collect::<Option<_>>().ok_or(DecodeError::Number)?,
                commit: datagram.index(datagram.commit, "append", "commit")?,
                response_wanted: datagram.response.unwrap_or(true),
                deferred: datagram.deferred.unwrap_or(false),
                in_doubt: datagram.in_doubt.unwrap_or(false),
                route: datagram.route.take().unwrap_or_default(),
                receipts: datagram.receipts()?,
                sent_at: read_time(required(datagram.sent_ns, "append", "sent_ns")?),
            }))
        }),
        "append_response" => datagram.peer_message("append_response", |datagram| {
            Ok(Body::AppendResponse(AppendResponse {
                receipts: datagram.receipts()?,
                commit: datagram.index(datagram.commit, "append_response", "commit")?,
                sent_at: read_time(required(datagram.sent_ns, "append_response", "sent_ns")?),
            }))
        }),
        "snapshot" => datagram.peer_message("snapshot", |datagram| {
            let firsts = datagram.whole.take();
            let read = |firsts: Vec<WireLogId>| firsts.into_iter().map(read_log_id).collect();
            let whole = match firsts.map(read) {
                None => None,
                Some(read) => Some(Option::ok_or(read, DecodeError::Number)?),
            };
            Ok(Body::Snapshot(SnapshotPart {
                last: datagram.log_id(datagram.last, "snapshot", "last")?,
                start: datagram.index(datagram.start, "snapshot", "start")?.0,
                end: datagram.index(datagram.end, "snapshot", "end")?.0,
                whole,
                configuration: None,
                in_doubt: datagram.in_doubt.unwrap_or(false),
                items: required(datagram.text.take(), "snapshot", "text")?.into_bytes(),
                sent_at: read_time(required(datagram.sent_ns, "snapshot", "sent_ns")?),
            }))
        }),
        "snapshot_response" => datagram.peer_message("snapshot_response", |datagram| {
            let message_type = "snapshot_response";
            Ok(Body::SnapshotResponse(SnapshotResponse {
                last: datagram.log_id(datagram.last, message_type, "last")?,
                have: datagram.index(datagram.have, message_type, "have")?.0,
                sent_at: read_time(required(datagram.sent_ns, message_type, "sent_ns")?),
            }))
        }),
        "pre_vote" => {
            datagram.peer_message("pre_vote", |datagram| Ok(Body::PreVote(datagram.vote_request("pre_vote")?)))
        }
        "vote" => datagram.peer_message("vote", |datagram| Ok(Body::Vote(datagram.vote_request("vote")?))),
        "pre_vote_response" => datagram.peer_message("pre_vote_response", |datagram| {
            let response = datagram.vote_response("pre_vote_response")?;
            Ok(Body::PreVoteResponse(response))
        }),
        "vote_response" => datagram
            .peer_message("vote_response", |datagram| Ok(Body::VoteResponse(datagram.vote_response("vote_response")?))),
        "timeout_now" => datagram.peer_message("timeout_now", |_| Ok(Body::TimeoutNow)),
        unknown => Err(DecodeError::Type(unknown.to_owned())),
    }
}

fn required<T>(field: Option<T>, message_type: &'static str, key: &'static str) -> Result<T, DecodeError> {
    field.ok_or(DecodeError::Missing { message_type, key })
}

impl Datagram<'_> {
    fn request(
        mut self,
        message_type: &'static str,
        operation: impl FnOnce(&mut Self) -> Result<Operation, DecodeError>,
    ) -> Result<Incoming, DecodeError> {
        let mid = required(self.mid.take(), message_type, "MID")?;
        if mid.len() > super::MAX_MID_BYTES {
            return Err(DecodeError::Mid(mid.len()));
        }
        let operation = operation(&mut self)?;
        Ok(Incoming::Request { to: self.dst, request: Request { client: self.src, mid, operation } })
    }

    fn peer_message(
        mut self,
        message_type: &'static str,
        body: impl FnOnce(&mut Self) -> Result<Body<Command>, DecodeError>,
    ) -> Result<Incoming, DecodeError> {
        let term = required(self.term, message_type, "term")?;
        let term = read_term(term).ok_or(DecodeError::Number)?;
        let life = required(self.life, message_type, "life")?;
        let report = match (self.applied, self.settled) {
            (None, None) => None,
            (applied, settled) => Some(AnswerReport {
                applied: self.index(applied, message_type, "applied")?,
                settled: self.index(settled, message_type, "settled")?,
                forgotten: self.index(self.forgotten.or(Some(0)), message_type, "forgotten")?,
            }),
        };
        let body = body(&mut self)?;
        let message =
            Message { term, leader: self.leader.unwrap_or(Id::UNKNOWN), incarnation: Incarnation(life), body };
        Ok(Incoming::Peer { from: self.src, to: self.dst, peer_message: PeerMessage { message, report } })
    }

    fn index(&self, field: Option<u64>, message_type: &'static str, key: &'static str) -> Result<Index, DecodeError> {
        read_index(required(field, message_type, key)?).ok_or(DecodeError::Number)
    }

    fn log_id(
        &self,
        field: Option<WireLogId>,
        message_type: &'static str,
        key: &'static str,
    ) -> Result<LogId, DecodeError> {
        read_log_id(required(field, message_type, key)?).ok_or(DecodeError::Number)
    }

    fn receipts(&mut self) -> Result<Vec<Receipt>, DecodeError> {
        let receipts = self.receipts.take().unwrap_or_default();
        receipts.into_iter().map(read_receipt).collect::<Option<_>>().ok_or(DecodeError::Number)
    }

    fn vote_request(&self, message_type: &'static str) -> Result<VoteRequest, DecodeError> {
        Ok(VoteRequest {
            last: self.log_id(self.last, message_type, "last")?,
            leader_suspected: self.suspicion.unwrap_or(false),
        })
    }

    fn vote_response(&self, message_type: &'static str) -> Result<VoteResponse, DecodeError> {
        Ok(VoteResponse {
            granted: required(self.granted, message_type, "granted")?,
            last: self.log_id(self.last, message_type, "last")?,
        })
    }
}
