//! Decodes datagrams into inputs for a replica. It accepts arbitrary bytes and never panics.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, IntoDeserializer, MapAccess, Visitor};

use super::wire::{ReadEntry, WireLogId, WireReceipt, read_index, read_log_id, read_receipt, read_term, read_time};
use crate::consensus::message::{Append, AppendResponse, SnapshotPart, SnapshotResponse, VoteRequest, VoteResponse};
use crate::consensus::{Body, Incarnation, Index, LogId, Message};
use crate::id::Id;
use crate::kv::{AnswerReport, Operation, Request};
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
/// The reason, if the datagram is not a message to a replica.
pub fn decode(bytes: &[u8]) -> Result<Incoming, String> {
    // Validate UTF-8 once for the whole datagram. `serde_json` would validate each string separately, which takes three
    // times as long.
    let text = std::str::from_utf8(bytes).map_err(|error| format!("not a message: {error}"))?;
    // serde would also fill a struct from an array, by position.
    if !text.trim_ascii_start().starts_with('{') {
        return Err("not a message: expected a JSON object".to_owned());
    }
    let datagram =
        parse(text).map_err(|error| format!("not a message: {}", abridged(&error.to_string(), SHOWN_ERROR_BYTES)))?;
    if matches!(&*datagram.r#type, "get" | "put") { request(datagram) } else { peer_message(datagram) }
}

fn request(datagram: Datagram<'_>) -> Result<Incoming, String> {
    let required = Required(&datagram.r#type);
    let mid = required.value(datagram.mid, "MID")?;
    if mid.len() > super::MAX_MID_BYTES {
        return Err(format!("an MID of {} bytes; at most {} are allowed", mid.len(), super::MAX_MID_BYTES));
    }
    let key = required.value(datagram.key, "key")?;
    let operation = match &*datagram.r#type {
        "get" => Operation::Get { key },
        _ => Operation::Put { key, value: required.value(datagram.value, "value")? },
    };
    Ok(Incoming::Request { to: datagram.dst, request: Request { client: datagram.src, mid, operation } })
}

fn peer_message(datagram: Datagram<'_>) -> Result<Incoming, String> {
    let required = Required(&datagram.r#type);
    let last = || required.log_id(datagram.last, "last");
    let sent_at = || required.value(datagram.sent_ns, "sent_ns").map(read_time);
    let vote_request =
        || Ok::<_, String>(VoteRequest { last: last()?, leader_suspected: datagram.suspicion.unwrap_or(false) });
    let vote_response =
        || Ok::<_, String>(VoteResponse { granted: required.value(datagram.granted, "granted")?, last: last()? });
    let body = match &*datagram.r#type {
        "append" => Body::Append(Append {
            entries: read_all(required.value(datagram.entries, "entries")?, |it| it.0)?,
            previous: required.log_id(datagram.previous, "previous")?,
            commit: required.index(datagram.commit, "commit")?,
            response_wanted: datagram.response.unwrap_or(true),
            deferred: datagram.deferred.unwrap_or(false),
            in_doubt: datagram.in_doubt.unwrap_or(false),
            route: datagram.route.unwrap_or_default(),
            receipts: read_all(datagram.receipts.unwrap_or_default(), read_receipt)?,
            sent_at: sent_at()?,
        }),
        "append_response" => Body::AppendResponse(AppendResponse {
            receipts: read_all(datagram.receipts.unwrap_or_default(), read_receipt)?,
            commit: required.index(datagram.commit, "commit")?,
            sent_at: sent_at()?,
        }),
        "snapshot" => Body::Snapshot(SnapshotPart {
            whole: datagram.whole.map(|firsts| read_all(firsts, read_log_id)).transpose()?,
            last: last()?,
            start: required.index(datagram.start, "start")?.0,
            end: required.index(datagram.end, "end")?.0,
            configuration: None,
            in_doubt: datagram.in_doubt.unwrap_or(false),
            items: required.value(datagram.text, "text")?.into_bytes(),
            sent_at: sent_at()?,
        }),
        "snapshot_response" => Body::SnapshotResponse(SnapshotResponse {
            last: last()?,
            have: required.index(datagram.have, "have")?.0,
            sent_at: sent_at()?,
        }),
        "pre_vote" => Body::PreVote(vote_request()?),
        "vote" => Body::Vote(vote_request()?),
        "pre_vote_response" => Body::PreVoteResponse(vote_response()?),
        "vote_response" => Body::VoteResponse(vote_response()?),
        "timeout_now" => Body::TimeoutNow,
        unknown => return Err(format!("unknown type {:?}", abridged(unknown, SHOWN_TYPE_BYTES))),
    };
    let term = read_term(required.value(datagram.term, "term")?).ok_or_else(too_large)?;
    let incarnation = Incarnation(required.value(datagram.life, "life")?);
    let report = match (datagram.applied, datagram.settled) {
        (None, None) => None,
        (applied, settled) => Some(AnswerReport {
            applied: required.index(applied, "applied")?,
            settled: required.index(settled, "settled")?,
            forgotten: required.index(datagram.forgotten.or(Some(0)), "forgotten")?,
        }),
    };
    let message = Message { term, leader: datagram.leader.unwrap_or(Id::UNKNOWN), incarnation, body };
    Ok(Incoming::Peer { from: datagram.src, to: datagram.dst, peer_message: PeerMessage { message, report } })
}

/// Converts a list with `read`, which returns `None` for an item with too large a number.
fn read_all<W, T>(list: Vec<W>, read: impl Fn(W) -> Option<T>) -> Result<Vec<T>, String> {
    list.into_iter().map(read).collect::<Option<_>>().ok_or_else(too_large)
}

fn too_large() -> String {
    format!("a term or an index is beyond {}", super::MAX_NUMBER)
}

/// Reads the fields that a message of this type must have.
struct Required<'a>(&'a str);

impl Required<'_> {
    fn value<T>(&self, field: Option<T>, key: &'static str) -> Result<T, String> {
        field.ok_or_else(|| format!("a message of type {} needs {key:?}", self.0))
    }

    fn index(&self, field: Option<u64>, key: &'static str) -> Result<Index, String> {
        read_index(self.value(field, key)?).ok_or_else(too_large)
    }

    fn log_id(&self, field: Option<WireLogId>, key: &'static str) -> Result<LogId, String> {
        read_log_id(self.value(field, key)?).ok_or_else(too_large)
    }
}
