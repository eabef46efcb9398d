//! The records of a trace. All times are in nanoseconds since the start of the run.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::record::journal::Message;
use crate::record::timeline::{Fault, Leader, Note};
use leasekv::course::state::{LogChange, StateChange};
use leasekv::id::Id;

/// The value of `format` in the first line of a trace.
pub(crate) const FORMAT: &str = "leasekv-trace";
/// The value of `version` in the first line of a trace. Only this version of the format is written and read.
pub(crate) const VERSION: u32 = 1;

#[derive(Clone, Debug, Default)]
pub(crate) struct Trace {
    /// The run's settings.
    pub start: Start,
    /// The messages, in chronological order.
    pub messages: Vec<Message>,
    /// The state changes that replicas reported, in chronological order.
    pub states: Vec<State>,
    /// The lines that replicas printed, in chronological order.
    pub output: Vec<Output>,
    /// The changes of leader, as the simulator observed them, in chronological order.
    pub leaders: Vec<Leader>,
    /// The faults, in chronological order.
    pub faults: Vec<Fault>,
    /// The simulator's messages to the user.
    pub notes: Vec<Note>,
    /// The correctness errors, such as broken invariants. Any one of them fails the run.
    pub violations: Vec<Violation>,
    pub end: End,
}

/// The settings of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Start {
    /// The name of the trace format, which is always [`FORMAT`].
    pub format: String,
    /// The version of the trace format, which is always [`VERSION`].
    pub version: u32,
    /// The config as a JSON object, with its name and with defaults filled in.
    pub config: Value,
    /// The seed for the run's random numbers.
    pub seed: u64,
    /// The IDs of the replicas, by index.
    pub replicas: Vec<Id>,
    /// The IDs of the clients, by index.
    pub clients: Vec<Id>,
    /// Further settings, as a JSON object with these keys:
    /// - `virtual`: whether the run used virtual time
    /// - `program`: the program that the replicas ran
    /// - `replica`: the replicas' options, such as timeouts, if they ran inside the simulator's process
    pub options: Value,
    /// The command that repeats the run.
    pub command: String,
}

/// A change of a replica's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct State {
    pub time_ns: u64,
    pub replica: Id,
    /// The messages that caused this state change, by their number in the trace. Empty if a timer caused the change;
    /// `None` if the cause is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub causes: Option<Vec<usize>>,
    /// The parts of the state that changed, with their new values.
    #[serde(flatten)]
    pub change: StateChange,
}

impl State {
    /// Returns the state change that marks a replica's restart in the trace. Until the replica reports its recovered
    /// state, the trace shows it as a follower with its old term and an empty log.
    pub(crate) fn after_restart(replica: Id, time_ns: u64) -> State {
        State {
            time_ns,
            replica,
            causes: None,
            change: StateChange {
                role: Some("follower".to_owned()),
                term: None,
                vote: Some(Id::UNKNOWN),
                leader: Some(Id::UNKNOWN),
                commit: Some(0),
                lease_until_ns: Some(0),
                waiting: Some(0),
                owed: Some(0),
                log: Some(LogChange { from: 1, ..LogChange::default() }),
            },
        }
    }
}

/// A line that a replica printed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Output {
    /// The time at which the simulator received the line.
    pub time_ns: u64,
    pub replica: Id,
    /// `stdout` or `stderr`.
    pub stream: Cow<'static, str>,
    /// The text without the line break.
    pub text: String,
}

/// A correctness error, such as a broken invariant. It fails the run, however well the run scores otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Violation {
    /// The time at which the error became visible.
    pub time_ns: u64,
    /// The kind of violation:
    /// - `invariant`: a consensus invariant was broken
    /// - `history`: the history is not linearizable
    /// - `incorrect`: a replica sent an invalid message or a wrong answer
    pub kind: String,
    /// A short title, such as `linearizability` or the name of the broken invariant.
    pub name: String,
    /// A description in one sentence.
    pub text: String,
    /// The client operations that prove a violation of linearizability. Empty for other kinds of violation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<Operation>,
}

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Operation {
    pub client: Id,
    /// The request's sequence number. Retries of a request keep its number.
    pub request: u32,
    /// `get` or `put`.
    pub op: String,
    pub key: String,
    /// The value that a put wrote or a get returned.
    pub value: String,
    /// The time at which the operation began.
    pub invoked_ns: u64,
    /// The time at which the operation returned, if it did.
    pub returned_ns: Option<u64>,
}

/// The end of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct End {
    pub time_ns: u64,
    /// `false` if the run was aborted: by Ctrl-C, a broken invariant or a panic.
    pub complete: bool,
    /// Whether the run has passed without any violation.
    pub passed: bool,
    /// The number of messages that are missing from the trace because there were too many.
    pub left_out: usize,
    /// The number of printed lines that are missing from the trace because there were too many.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub output_left_out: u64,
    /// All results, as `--json` writes them.
    pub results: Value,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}
