//! The notes in which a replica's process says what it sees of its program: one line of JSON each.
//!
//! Times are nanoseconds. Files, stacks and variables are numbered in the order in which the process describes them.
//! Stack 0 is empty.

use serde::Deserialize;

use crate::record::sight::{Edit, Expression, Scope};
use crate::record::syntax::Statement;

/// A file's number, a line, and a function.
pub(super) type RawLocation = (usize, u32, String);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Note {
    /// A name and a text.
    Source(String, Option<String>),
    /// A file's number and its statements.
    Syntax(usize, Vec<Statement>),
    Stack(Vec<RawLocation>),
    /// The datagram's position in the turn, the stack that sent it, and the one that queued it.
    Send(usize, usize, usize),
    /// A time, the size passed to `recv`, and a stack.
    Read(u64, usize, usize),
    /// A time, a stack, whether a datagram ends the wait, and whether it has a timeout.
    Wait(u64, usize, bool, bool),
    /// The exception with which the program ends: a time, a text, a stack, and whether it was caught.
    Ending(u64, String, usize, bool),
    /// A time and a stack.
    Exit(u64, usize),
    Hang(usize),
    /// The program crashed while it held the message that it had read this many reads before its last one.
    Held(usize),
    /// The processor time that the process has used so far.
    Used(u64),
    /// This and the following notes come only from a watched replay.
    Variable(String, Scope),
    /// A time, a variable, a stack, and the change.
    Change(u64, usize, usize, Edit),
    /// The last time, the last text, a stack, and a count.
    Caught(u64, String, usize, u64),
    /// A file's number, and lines with the times at which they last ran.
    Ran(usize, Vec<(u32, u64)>),
    /// A time, a stack, whether an exception was raised, and expressions.
    Probe(u64, usize, bool, Vec<Expression>),
    /// The process has stopped watching, because there is too much.
    Full,
    /// The process has stopped watching for another reason.
    Lost,
}

/// Reads the notes. Those that cannot be read are [`Note::Lost`].
pub(super) fn parse(text: &[u8]) -> impl Iterator<Item = Note> {
    let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines.map(|line| serde_json::from_slice(line).unwrap_or(Note::Lost))
}
