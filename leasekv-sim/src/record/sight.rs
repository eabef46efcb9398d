//! What the bench saw inside Python replicas in virtual time: the lines that sent, read and waited, and in a watched
//! replay the variables. All names are the program's own, and nothing here says what a variable means.

use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::exchange::Exchange;
use super::journal::MessageNumber;
use super::syntax::Statement;
use leasekv::id::Id;

/// An index into [`Sight::stacks`].
pub(crate) type StackNumber = usize;

/// The position of a send or read among all sends and reads of its replica. Unlike times, it tells what came first.
pub(crate) type Order = usize;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Sight {
    /// The program's own files, without libraries.
    pub sources: Vec<Source>,
    /// Each distinct call stack, the innermost place first. It is empty if no code of the program was running.
    pub stacks: Vec<Vec<SourceLocation>>,
    /// By the replica's index.
    pub replicas: Vec<Replica>,
    /// Up to when the variables of all replicas are known; `None` without a watched replay.
    pub watched_until: Option<Duration>,
    pub gaps: Vec<Gap>,
    /// The first incorrect message: its sender, and an index into its [`Replica::sends`].
    pub first_incorrect: Option<(Id, usize)>,
    /// The run's exchange, which its report does not keep.
    pub exchange: Option<Exchange>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Source {
    /// The path from the program's directory, such as `raft/log.py`.
    pub name: String,
    /// `None` if the file is too large, or cannot be read.
    pub text: Option<String>,
    /// In the order of their lines. Empty if no process lived to describe them.
    pub statements: Vec<Statement>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SourceLocation {
    /// An index into [`Sight::sources`].
    pub source: usize,
    /// From 1.
    pub line: u32,
    /// `<module>` outside of functions.
    pub function: Arc<str>,
}

/// What is missing because of a limit. `Display` gives a sentence for the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    /// Sends and reads are missing from this time on.
    Places(Duration),
    /// The replay reached its limit of processor time at this time of the run.
    Time(Duration),
    /// The replay reached its limit of size at this time of the run.
    Size(Duration),
    /// The replay sent other messages than the first play, so no variables are known.
    Differs,
    /// A replica could not be watched from this time on.
    Lost(Duration),
    /// The user ended the replay at this time of the run.
    Interrupted(Duration),
}

/// What one replica did, across its restarts. Each list is in the order in which things happened.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Replica {
    pub sends: Vec<Sent>,
    pub reads: Vec<Read>,
    /// The call in which it waited or polled at the end of the run, or when it was killed.
    pub wait: Option<Wait>,
    /// Without a watched replay, only the one that ended the program or was being handled when it exited. With one,
    /// also the last one that was raised at each place and caught, except for timeouts and empty polls of sockets.
    pub exceptions: Vec<Exception>,
    /// Where the program called `sys.exit` or `os._exit`.
    pub exit: Option<(Duration, StackNumber)>,
    /// The message that its functions held when it crashed, as an index into `reads`.
    pub held_read: Option<usize>,
    /// Where it hangs.
    pub hang: Option<StackNumber>,
    /// This and the following lists are empty without a watched replay.
    pub variables: Vec<Variable>,
    pub changes: Vec<Change>,
    /// When each statement last ran, by its source and line.
    pub last_runs: HashMap<(usize, u32), Duration>,
    /// Between two sends, reads or changes, only the last probe of each statement is kept.
    pub probes: Vec<Probe>,
}

/// What a condition, an assignment, or a statement that raised an exception, named when it ran.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Probe {
    pub time: Duration,
    /// The order of the replica's next send or read, and the number of its changes so far.
    pub order: Order,
    pub changes: usize,
    /// A stack of one place.
    pub stack: StackNumber,
    pub is_raised: bool,
    /// The expression that decided, and then those behind it in the same file, such as the assignment of its local.
    pub expressions: Vec<Expression>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Expression {
    pub span: Span,
    /// `None` if it is no condition, or its outcome is not known.
    pub outcome: Option<bool>,
    /// Its parts and their values, as Python writes them.
    pub values: Vec<(String, String)>,
}

/// A part of a source file. Lines count from 1, and columns are bytes of UTF-8 from 0. The last column is excluded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub line: u32,
    pub column: usize,
    pub end_line: u32,
    pub end_column: usize,
}

/// A datagram that a replica sent.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sent {
    pub order: Order,
    pub time: Duration,
    /// When the simulation got it, which is its time in the exchange and the trace. `None` if it never did.
    pub handled: Option<Duration>,
    /// Its numbers in the trace, of which a broadcast has several. Empty if the run keeps no messages.
    pub numbers: Range<MessageNumber>,
    /// The receiver and the `type`; `None` if it is malformed or was never handled.
    pub header: Option<(Id, Arc<str>)>,
    pub text: Arc<str>,
    pub stack: StackNumber,
    /// Where it was put into a list or queue, from which `stack` sent it later. Known only from a watched replay.
    pub queued: Option<StackNumber>,
}

/// A datagram that a replica took from its socket.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Read {
    pub order: Order,
    pub time: Duration,
    /// Its number in the trace; `None` if the run keeps no messages.
    pub number: Option<MessageNumber>,
    /// The whole datagram. The program got only the first `size` bytes.
    pub text: Arc<str>,
    /// The size that the program passed to `recv`.
    pub size: usize,
    pub stack: StackNumber,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    pub time: Duration,
    pub stack: StackNumber,
    /// Whether a datagram ends the wait, as with `recv` or `select`, and unlike `sleep`.
    pub is_for_socket: bool,
    /// `false` if only a datagram ends it.
    pub has_timeout: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Exception {
    /// The last time that it was raised there.
    pub time: Duration,
    /// Such as `KeyError: 'term'`. Only the name of the class, if the text would take the program's own code.
    pub text: String,
    /// Where it was raised, or where the program called the library that raised it.
    pub stack: StackNumber,
    pub count: u64,
    /// `false` if it ended the program with a traceback.
    pub is_caught: bool,
    /// Whether the program ended because of it, or exited after it without another wait.
    pub is_last: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Variable {
    /// As the program writes it: `self.log`, `self.state.votes` or `current_term`. An object of the program's own
    /// class has its name as its value, and a variable for each attribute.
    pub name: String,
    pub scope: Scope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Scope {
    Attribute,
    Global,
    /// A local of a function that was running when the program waited, such as its main loop.
    Local,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Change {
    /// The order of the replica's next send or read.
    pub order: Order,
    pub time: Duration,
    /// An index into [`Replica::variables`].
    pub variable: usize,
    /// The line that made the change; `None` if it was noticed only later, at the next wait or read.
    pub stack: Option<StackNumber>,
    pub edit: Edit,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Edit {
    Set(Value),
    /// In a [`Value::List`], `removed` items from `at` on are replaced by `inserted`.
    Splice {
        at: usize,
        removed: usize,
        inserted: Vec<Value>,
    },
    /// In a [`Value::Dict`], entries are added or replaced, and keys are removed.
    Update {
        #[serde(deserialize_with = "alternating")]
        set: Vec<(Value, Value)>,
        removed: Vec<Value>,
    },
    /// The variable no longer exists, for example because its object was replaced, or the replica restarted.
    Gone,
}

/// Reads entries from a list that has keys and values in turn.
fn alternating<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(Value, Value)>, D::Error> {
    Ok(pairs(Vec::deserialize(from)?).collect())
}

/// A copy of a Python value. `Display` writes it as Python would, on one line.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    /// `None`, `True`, a number, a member of an enum such as `Role.LEADER`, or `<socket>` for what is not looked into.
    /// `...` stands for what is too deep or too long.
    Plain(Arc<str>),
    /// A string, or the text of bytes.
    Text(Arc<str>),
    /// A list, tuple, set or deque, with the name of its type.
    List(Arc<str>, Vec<Value>),
    Dict(Vec<(Value, Value)>),
    /// An object of the program's own class inside a list or dict, such as an entry of a log.
    Object(Arc<str>, Vec<(Arc<str>, Value)>),
}

fn pairs(parts: Vec<Value>) -> impl Iterator<Item = (Value, Value)> {
    let mut parts = parts.into_iter();
    std::iter::from_fn(move || parts.next().zip(parts.next()))
}

/// A value is a string, `[text]` for a plain one, or `[shape, name, parts]`.
impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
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
            _ => Value::List(name.into(), parts),
        })
    }
}

impl SourceLocation {
    /// Whether it is in a function or a module. Comprehensions and lambdas count as part of their statement.
    pub(crate) fn is_traced(&self) -> bool {
        &*self.function == "<module>" || !self.function.starts_with('<')
    }
}

impl Sight {
    pub(crate) fn replica(&self, id: Id) -> Option<&Replica> {
        self.replicas.get(usize::from(id.0))
    }

    /// Whether a message is for other replicas. A hello is not.
    pub(crate) fn is_for_replicas(&self, sent: &Sent) -> bool {
        let is_peer = |to: Id| self.replica(to).is_some() || to == Id::BROADCAST;
        sent.header.as_ref().is_some_and(|(to, kind)| is_peer(*to) && &**kind != "hello")
    }

    /// The send of a message in the trace.
    pub(crate) fn send_of_message(&self, from: Id, number: MessageNumber) -> Option<&Sent> {
        let sends = &self.replica(from)?.sends;
        sends.get(sends.partition_point(|it| it.numbers.end <= number)).filter(|it| it.numbers.contains(&number))
    }
}

#[cfg(test)]
impl Replica {
    /// The value of each of [`Replica::variables`] just before a send or read; `None` where it does not exist then.
    pub(crate) fn values_at(&self, order: Order) -> Vec<Option<Value>> {
        let mut values = vec![None; self.variables.len()];
        for change in self.changes.iter().take_while(|it| it.order <= order) {
            change.edit.apply(&mut values[change.variable]);
        }
        values
    }
}

impl Edit {
    pub(crate) fn apply(&self, value: &mut Option<Value>) {
        match (self, &mut *value) {
            (Edit::Set(new), _) => *value = Some(new.clone()),
            (Edit::Gone, _) => *value = None,
            (Edit::Splice { at, removed, inserted }, Some(Value::List(_, items))) => {
                let end = at.saturating_add(*removed).min(items.len());
                items.splice(end.min(*at)..end, inserted.iter().cloned());
            }
            (Edit::Update { set, removed }, Some(Value::Dict(entries))) => {
                entries.retain(|(key, _)| !removed.contains(key));
                for (key, new) in set {
                    match entries.iter_mut().find(|(it, _)| it == key) {
                        Some((_, old)) => *old = new.clone(),
                        None => entries.push((key.clone(), new.clone())),
                    }
                }
            }
            _ => {}
        }
    }
}

impl Value {
    /// Calls `visit` with each string in the value, at any depth.
    pub(crate) fn for_each_text<'v>(&'v self, visit: &mut impl FnMut(&'v str)) {
        match self {
            Value::Plain(_) => {}
            Value::Text(text) => visit(text),
            Value::List(_, items) => items.iter().for_each(|it| it.for_each_text(visit)),
            Value::Dict(entries) => {
                for (key, value) in entries {
                    key.for_each_text(visit);
                    value.for_each_text(visit);
                }
            }
            Value::Object(_, fields) => fields.iter().for_each(|(_, it)| it.for_each_text(visit)),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join = |parts: Vec<String>| parts.join(", ");
        match self {
            Value::Plain(text) => f.write_str(text),
            Value::Text(text) => write!(f, "'{}'", text.escape_debug().to_string().replace("\\\"", "\"")),
            Value::List(kind, items) => {
                let text = join(items.iter().map(Value::to_string).collect());
                match &**kind {
                    "list" => write!(f, "[{text}]"),
                    "tuple" if items.len() == 1 => write!(f, "({text},)"),
                    "tuple" => write!(f, "({text})"),
                    "set" if items.is_empty() => f.write_str("set()"),
                    "set" => write!(f, "{{{text}}}"),
                    _ => write!(f, "{kind}([{text}])"),
                }
            }
            Value::Dict(entries) => {
                write!(f, "{{{}}}", join(entries.iter().map(|(key, value)| format!("{key}: {value}")).collect()))
            }
            Value::Object(class, fields) => {
                write!(f, "{class}({})", join(fields.iter().map(|(name, value)| format!("{name}={value}")).collect()))
            }
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, time, why) = match self {
            Gap::Places(time) => ("The lines that sent and read messages", time, "there were too many messages"),
            Gap::Time(time) => ("Variables", time, "watching them took too long"),
            Gap::Size(time) => ("Variables", time, "they changed too much"),
            Gap::Lost(time) => ("Variables", time, "the program could no longer be traced"),
            Gap::Interrupted(time) => ("Variables", time, "the search for the cause was interrupted"),
            Gap::Differs => {
                return f.write_str(
                    "Variables are missing: the program sent other messages when it was run again. It behaved \
                     differently because of something that the seed does not decide, such as the order of a set of \
                     objects, or a file.",
                );
            }
        };
        write!(f, "{what} are missing after {:.3} s: {why}.", time.as_secs_f64())
    }
}
