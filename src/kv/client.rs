//! Requests from clients, and the answers to them.

use crate::id::Id;

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The client that sent the request.
    pub client: Id,
    /// The message ID, chosen by the client and echoed in the answer. Each retry has a new ID.
    pub mid: String,
    pub operation: Operation,
}

/// An operation that a client can request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Read the value of a key.
    Get { key: String },
    /// Set the value of a key.
    Put { key: String, value: String },
}

/// The answer to a client's request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Answer {
    pub client: Id,
    /// The message ID of the request that is answered.
    pub mid: String,
    /// The leader, as a hint for the client's next request; [`Id::UNKNOWN`] if the answer gives no hint.
    pub leader: Id,
    pub outcome: Outcome,
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The put took effect.
    Stored,
    /// The value of the key; empty if the key was never set.
    Value(String),
    /// The request had no effect. The client should resend it to the leader named in the answer.
    Redirect,
    /// The request had no effect. Either this replica's queue is full, or the put is too large.
    Fail,
}
