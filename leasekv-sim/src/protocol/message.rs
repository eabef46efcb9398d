//! Messages between the simulation and the replicas.
//!
//! The type parameter `P` is the payload of a message from one replica to another, such as a raw datagram. This module
//! must not inspect payloads, or depend on how messages are encoded.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use serde::{Serialize, Serializer};

use leasekv::id::Id;

/// A message from a replica, with its header parsed and validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope<'a, P> {
    /// The claimed sender, from the message's `src` field. It may be forged.
    pub src: Id,
    /// The current leader according to the sender, or [`Id::UNKNOWN`].
    pub leader: Id,
    /// The message's `type`, as the sender wrote it.
    pub kind: Cow<'a, str>,
    pub body: Body<'a, P>,
}

/// The destination and the content of a replica's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body<'a, P> {
    /// The message that a replica sends when it has started.
    Hello,
    /// A message to the replica with this index.
    Unicast(usize, P),
    /// A message to all other replicas.
    Broadcast(P),
    /// An answer to a client.
    Answer(Answer<'a>),
    /// A message to an unknown destination, or an invalid answer to a client. Contains a description of the problem.
    Invalid(String),
}

/// A replica's answer to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<'a> {
    /// The index of the client.
    pub client: usize,
    pub kind: AnswerKind,
    /// The message ID (MID) of the request that this answers.
    pub mid: Cow<'a, str>,
    /// The value, if the answer contains one and it is a string.
    pub value: Option<Cow<'a, str>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerKind {
    /// The request was carried out.
    Ok,
    /// The client should ask the leader instead.
    Redirect,
    /// The request was not carried out; the client should try again.
    Fail,
}

impl AnswerKind {
    pub const ALL: [AnswerKind; 3] = [AnswerKind::Ok, AnswerKind::Redirect, AnswerKind::Fail];

    /// The value of the JSON field `type` in an answer, such as `"ok"`.
    pub fn name(self) -> &'static str {
        match self {
            AnswerKind::Ok => "ok",
            AnswerKind::Redirect => "redirect",
            AnswerKind::Fail => "fail",
        }
    }
}

/// The operation that a client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Op {
    Get,
    Put,
}

impl Op {
    /// The value of the JSON field `type` in a request: `"get"` or `"put"`.
    pub fn name(self) -> &'static str {
        match self {
            Op::Get => "get",
            Op::Put => "put",
        }
    }
}

/// The message ID (MID) of a client's request: 16 random letters and digits. Each retry has a new one.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Mid(pub [u8; 16]);

impl Mid {
    /// Converts a string to a message ID. Returns `None` unless the string has 16 bytes.
    pub fn parse(text: &str) -> Option<Self> {
        text.as_bytes().try_into().ok().map(Mid)
    }

    pub fn as_str(&self) -> &str {
        // Clients create message IDs only from letters and digits, so this is always valid text.
        std::str::from_utf8(&self.0).unwrap_or("")
    }
}

impl fmt::Display for Mid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Mid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Mid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// A client's request to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientRequest {
    /// The client that sends the request.
    pub client: Id,
    /// The leader that the client knows, or [`Id::UNKNOWN`].
    pub leader: Id,
    /// The message ID of this request. Each retry gets a new ID.
    pub mid: Mid,
    pub op: Op,
    pub key: Arc<str>,
    /// The value that a put writes. `None` for a get.
    pub value: Option<Arc<str>>,
}
