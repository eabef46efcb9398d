//! The commands in the log.

use std::sync::Arc;

use crate::consensus::{self, Index, Members};
use crate::id::Id;

/// A command in the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// A client's put.
    Put(Arc<Put>),
    /// Normally a follower answers a put's client. If that follower stops responding, this command makes the leader
    /// answer instead. The store does not change.
    TakeOver(TakeOver),
}

/// A client's put. It includes who sent the request, so that a follower can answer in place of the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Put {
    pub key: String,
    pub value: String,
    /// The client that sent the put.
    pub client: Id,
    /// The message ID that the client chose for its request. The answer contains the same ID.
    pub mid: String,
    /// The replica that answers the client. Followers pass an entry on from one to the next, so the last of them is the
    /// first to know that a quorum has it. That follower normally answers.
    pub answerer: Id,
}

/// A command by which the leader takes over the job of answering some puts.
///
/// Normally the leader delegates each put's answer to a follower. It appends this command if that follower seems to
/// have failed. See `replies/answers.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TakeOver {
    /// The replica that was supposed to answer the puts, but seems to have failed.
    pub from: Id,
    /// The leader that will answer the puts instead.
    pub by: Id,
    /// The log index after which a put must have been assigned to `from` in order to be taken over.
    pub after: Index,
}

impl Command {
    /// The put; `None` for other commands.
    pub fn put(&self) -> Option<&Arc<Put>> {
        match self {
            Command::Put(put) => Some(put),
            Command::TakeOver(_) => None,
        }
    }
}

impl consensus::Command for Command {
    fn size_bound(&self) -> usize {
        /// The maximum overhead of an encoded command, in bytes: field names, two IDs and separators.
        const FRAME: usize = 100;
        FRAME + self.put().map_or(0, |put| put.text_size_bound())
    }

    fn check(&self, index: Index, members: &Members) -> Result<(), String> {
        let member = |id: Id| match members.contains(id) {
            true => Ok(()),
            false => Err(format!("{id} is not a member")),
        };
        match self {
            Command::Put(put) => member(put.answerer),
            Command::TakeOver(TakeOver { from, by, after }) => {
                member(*from)?;
                member(*by)?;
                if from == by || *after >= index {
                    return Err(format!("{by} cannot take over from {from} after {after}"));
                }
                Ok(())
            }
        }
    }
}

impl Put {
    /// Creates a put for a key and value from a snapshot. The put needs no answer, so its other fields are
    /// placeholders.
    pub(super) fn restored(key: &str, value: &str) -> Arc<Put> {
        Arc::new(Put {
            key: key.to_owned(),
            value: value.to_owned(),
            client: Id::UNKNOWN,
            mid: String::new(),
            answerer: Id::UNKNOWN,
        })
    }

    /// An upper bound for the size of the put's strings in a datagram, in bytes.
    pub fn text_size_bound(&self) -> usize {
        text_size_bound([&self.key, &self.value, &self.mid])
    }
}

/// An upper bound for the encoded size of `texts` in bytes, including escape sequences.
pub(super) fn text_size_bound(texts: [&str; 3]) -> usize {
    texts.into_iter().map(escaped_size_bound).sum()
}

/// An upper bound for the size of `text` in JSON, in bytes. Escape sequences count; the enclosing quotes do not.
pub(super) fn escaped_size_bound(text: &str) -> usize {
    // Most strings need no escapes. This loop has no early exit, so that the compiler can process many bytes in one
    // step.
    let is_plain = |byte| (byte >= 0x20) & (byte != b'"') & (byte != b'\\');
    if text.bytes().fold(true, |all, byte| all & is_plain(byte)) {
        return text.len();
    }
    text.bytes()
        .map(|byte| match byte {
            b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0C => 2,
            0..0x20 => 6,
            _ => 1,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_counted_for_each_escape_sequence() {
        assert_eq!(text_size_bound(["key", "größe", ""]), 3 + 7);
        assert_eq!(text_size_bound(["\"", "\\\n\r\t\u{8}\u{c}", "\u{1}"]), 2 + 12 + 6);
    }
}
