//! The notes in which a replica's process says what it sees of its program: one line of JSON each.
//!
//! Times are nanoseconds. Files, stacks and variables are numbered in the order in which the process describes them.
//! Stack 0 is empty.

use std::fmt;
use std::sync::Arc;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::record::sight::{self, Expression, Value};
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

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Hash)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scope {
    Attribute,
    Global,
    Local,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Edit {
    Set(Data),
    Splice(usize, usize, Vec<Data>),
    /// Keys and values in turn, and the removed keys.
    Update(Vec<Data>, Vec<Data>),
    Gone,
}

/// A value: a string, `[text]` for a plain one, or `[shape, name, parts]`.
#[derive(Debug)]
pub(super) struct Data(Value);

/// Reads the notes. Those that cannot be read are [`Note::Lost`].
pub(super) fn parse(text: &[u8]) -> impl Iterator<Item = Note> {
    let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines.map(|line| serde_json::from_slice(line).unwrap_or(Note::Lost))
}

impl From<Scope> for sight::Scope {
    fn from(scope: Scope) -> sight::Scope {
        match scope {
            Scope::Attribute => sight::Scope::Attribute,
            Scope::Global => sight::Scope::Global,
            Scope::Local => sight::Scope::Local,
        }
    }
}

impl From<Edit> for sight::Edit {
    fn from(edit: Edit) -> sight::Edit {
        match edit {
            Edit::Set(Data(value)) => sight::Edit::Set(value),
            Edit::Splice(at, removed, inserted) => sight::Edit::Splice { at, removed, inserted: values(inserted) },
            Edit::Update(set, removed) => sight::Edit::Update { set: pairs(set).collect(), removed: values(removed) },
            Edit::Gone => sight::Edit::Gone,
        }
    }
}

fn values(parts: Vec<Data>) -> Vec<Value> {
    parts.into_iter().map(|Data(value)| value).collect()
}

fn pairs(parts: Vec<Data>) -> impl Iterator<Item = (Value, Value)> {
    let mut parts = parts.into_iter();
    std::iter::from_fn(move || Some((parts.next()?.0, parts.next()?.0)))
}

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Data, D::Error> {
        deserializer.deserialize_any(DataVisitor).map(Data)
    }
}

struct DataVisitor;

impl<'de> Visitor<'de> for DataVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let first: String = items.next_element()?.unwrap_or_default();
        let Some(name) = items.next_element::<String>()? else {
            return Ok(Value::Plain(first.into()));
        };
        let parts = items.next_element()?.unwrap_or_default();
        let field = |(name, value)| match name {
            Value::Text(name) | Value::Plain(name) => (name, value),
            _ => (Arc::from("..."), value),
        };
        Ok(match first.as_str() {
            "dict" => Value::Dict(pairs(parts).collect()),
            "object" => Value::Object(name.into(), pairs(parts).map(field).collect()),
            _ => Value::List(name.into(), values(parts)),
        })
    }
}
