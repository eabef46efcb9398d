//! Requests from clients, and the answers to them.

use std::fmt;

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

/// The most characters of a client's text that a line of the log shows.
const SHOWN_CHARACTERS: usize = 20;

/// A client's text for the log: quoted, escaped, and cut if it is long.
struct Shown<'a>(&'a str);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.char_indices().nth(SHOWN_CHARACTERS) {
            Some((end, _)) => write!(f, "{:?}...", &self.0[..end]),
            None => write!(f, "{:?}", self.0),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.operation {
            Operation::Get { key } => write!(f, "get {}", Shown(key))?,
            Operation::Put { key, value } => write!(f, "put {}={}", Shown(key), Shown(value))?,
        }
        write!(f, " MID={}", Shown(&self.mid))
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            Outcome::Stored => f.write_str("ok")?,
            Outcome::Value(value) => write!(f, "ok {}", Shown(value))?,
            Outcome::Redirect => write!(f, "redirect to {}", self.leader)?,
            Outcome::Fail => f.write_str("fail")?,
        }
        write!(f, " MID={}", Shown(&self.mid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_logged_as_one_short_line() {
        let operation = Operation::Put { key: "a\n\u{1b}b".to_owned(), value: "é".repeat(60_000) };
        let line = Request { client: Id(0x17), mid: "7".to_owned(), operation }.to_string();
        assert_eq!(line, format!("put \"a\\n\\u{{1b}}b\"=\"{}\"... MID=\"7\"", "é".repeat(20)));
    }
}
