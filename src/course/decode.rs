//! Decodes datagrams into inputs for a replica. It accepts arbitrary bytes and never panics.

use std::borrow::Cow;
use std::fmt;
use std::str::Utf8Error;

use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, IntoDeserializer, MapAccess, Visitor};

use super::wire::{ReadEntry, WireLogId, WireReceipt, read_index, read_log_id, read_receipt, read_term, read_time};
use crate::consensus::message::{
    Append, AppendResponse, Receipt, SnapshotPart, SnapshotResponse, VoteRequest, VoteResponse,
};
use crate::consensus::{Body, Incarnation, Index, LogId, Message};
use crate::id::Id;
use crate::kv::{AnswerReport, Command, Operation, Request};
use crate::replica::PeerMessage;
use crate::text::abridged;

/// The most bytes that an error shows of the parser's message, which may repeat a whole value.
const SHOWN_ERROR_BYTES: usize = 200;
/// The most bytes that an error shows of an unknown type.
const SHOWN_TYPE_BYTES: usize = 40;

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
    /// The datagram does not begin with `{`.
    NotAnObject,
    /// The datagram is not JSON, or a key of its type has the wrong kind of value. Holds the parser's error.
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
            DecodeError::NotAnObject => f.write_str("not a message: expected a JSON object"),
            DecodeError::Json(error) => write!(f, "not a message: {}", abridged(&error.to_string(), SHOWN_ERROR_BYTES)),
            DecodeError::Missing { message_type, key } => {
                write!(f, "a message of type {message_type} needs {key:?}")
            }
            DecodeError::Number => write!(f, "a term or an index is beyond {}", super::MAX_NUMBER),
            DecodeError::Mid(length) => {
                let limit = super::MAX_MID_BYTES;
                write!(f, "an MID of {length} bytes; at most {limit} are allowed")
            }
            DecodeError::Type(found) => write!(f, "unknown type {:?}", abridged(found, SHOWN_TYPE_BYTES)),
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

/// Whether messages of this type use `key`.
fn uses_key(message_type: &str, key: &str) -> bool {
    let of_peer = |own: &[&str]| {
        own.contains(&key) || ["leader", "term", "life", "applied", "settled", "forgotten"].contains(&key)
    };
    match message_type {
        _ if ["src", "dst", "type"].contains(&key) => true,
        "get" => ["MID", "key"].contains(&key),
        "put" => ["MID", "key", "value"].contains(&key),
        "append" => of_peer(&[
            "previous", "entries", "commit", "response", "sent_ns", "deferred", "in_doubt", "route", "receipts",
        ]),
        "append_response" => of_peer(&["receipts", "commit", "sent_ns"]),
        "snapshot" => of_peer(&["last", "start", "end", "whole", "in_doubt", "text", "sent_ns"]),
        "snapshot_response" => of_peer(&["last", "have", "sent_ns"]),
        "pre_vote" | "vote" => of_peer(&["last", "suspicion"]),
        "pre_vote_response" | "vote_response" => of_peer(&["granted", "last"]),
        "timeout_now" => of_peer(&[]),
        _ => false,
    }
}

/// Parses a JSON object in one pass. That also fails at a key that the message does not use, if another type of message
/// has that key with another kind of value. So after a failure, the object is parsed for its type, and then for only the
/// keys of that type.
fn parse(text: &str) -> serde_json::Result<Datagram<'_>> {
    #[derive(Deserialize)]
    struct Typed {
        r#type: String,
    }
    serde_json::from_str(text).or_else(|_| {
        let Typed { r#type } = serde_json::from_str(text)?;
        serde_json::Deserializer::from_str(text).deserialize_map(OfType(&r#type))
    })
}

/// Reads a [`Datagram`] from the keys that this type of message uses.
struct OfType<'a>(&'a str);

impl<'de> Visitor<'de> for OfType<'_> {
    type Value = Datagram<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Datagram<'de>, A::Error> {
        Datagram::deserialize(MapAccessDeserializer::new(UsedKeys { message_type: self.0, object }))
    }
}

/// A JSON object without the keys that `message_type` does not use.
struct UsedKeys<'a, A> {
    message_type: &'a str,
    object: A,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for UsedKeys<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        while let Some(key) = self.object.next_key::<String>()? {
            if uses_key(self.message_type, &key) {
                return seed.deserialize(key.into_deserializer()).map(Some);
            }
            self.object.next_value::<IgnoredAny>()?;
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.object.next_value_seed(seed)
    }
}

/// Decodes a datagram. Keys that its type does not use are ignored, whatever their values.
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
    // serde would also fill a struct from an array, by position.
    if !text.trim_ascii_start().starts_with('{') {
        return Err(DecodeError::NotAnObject);
    }
    let datagram = parse(text).map_err(DecodeError::Json)?;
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
