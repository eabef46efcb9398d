//! Turns the messages, state changes and output of a run into trace records.

use serde_json::json;
use serde_json::value::RawValue;

use super::record::{Output, State};
use crate::protocol::datagram;
use crate::record::journal::{Data, Journal, Message};
use leasekv::id::Id;

/// The recorded messages, state changes and output of a run.
#[derive(Clone, Debug, Default)]
pub struct Recording {
    /// The messages, in the order in which they were recorded.
    pub messages: Vec<Message>,
    /// The replicas' state changes, earliest first.
    pub states: Vec<State>,
    /// The lines that replicas printed, in the order of time.
    pub output: Vec<Output>,
    /// The number of printed lines that were not kept, because there were too many.
    pub output_left_out: u64,
    /// The number of messages that were not kept, because there were too many.
    pub left_out: usize,
}

impl Recording {
    /// Builds a recording from a run's messages and state changes. Replica-to-replica messages are converted to JSON by
    /// calling `peer(sender, receiver, payload)`.
    pub fn new<P>(journal: Journal<P>, states: Vec<State>, peer: impl Fn(Id, Id, &P) -> Box<RawValue>) -> Recording {
        let left_out = journal.left_out();
        let messages = journal.into_messages().into_iter().map(|message| {
            let datagram = datagram(&message, &peer);
            message.with_data(datagram)
        });
        Recording { messages: messages.collect(), states, left_out, ..Recording::default() }
    }
}

/// Returns a datagram as a JSON value. A datagram that is not valid JSON is wrapped in a JSON string.
pub(crate) fn to_raw_json(bytes: &[u8]) -> Box<RawValue> {
    let text = String::from_utf8_lossy(bytes);
    // A trace record must fit on one line. So store multi-line JSON as a string, which escapes the line breaks.
    let one_line = !text.contains(['\n', '\r']);
    match serde_json::from_str::<Box<RawValue>>(&text) {
        Ok(value) if one_line => value,
        _ => serialize_raw(&text),
    }
}

fn serialize_raw<T: serde::Serialize + ?Sized>(value: &T) -> Box<RawValue> {
    serde_json::value::to_raw_value(value).expect("plain values can be written")
}

/// Rebuilds the JSON datagram of a recorded message. Messages between replicas are encoded by the callback `peer`.
fn datagram<P>(message: &Message<Data<P>>, peer: &impl Fn(Id, Id, &P) -> Box<RawValue>) -> Box<RawValue> {
    let (from, to) = (message.from, message.to);
    match &message.data {
        Data::Peer(payload) => peer(from, to, payload),
        Data::Request(request) => to_raw_json(&datagram::encode(request, to)),
        Data::Answer { leader, value } => {
            let mut datagram = json!({"src": from, "dst": to, "leader": leader,
                "type": message.kind, "MID": message.mid});
            if let Some(value) = value {
                datagram["value"] = value.as_str().into();
            }
            serialize_raw(&datagram)
        }
    }
}
