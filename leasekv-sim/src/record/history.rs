//! The history of a run as its clients saw it, for external checkers.
//!
//! It lists each request, retry and answer in chronological order. Duplicate and unexpected answers are left out. A
//! request that was never answered has only its `invoke` event.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use crate::protocol::message::{Mid, Op};
use leasekv::id::Id;

/// An event in the history: a client sends a request, or receives an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HistoryEvent {
    /// The time since the start of the run.
    #[serde(rename = "time_ns", with = "super::time")]
    pub time: Duration,
    pub event: HistoryKind,
    pub op: Op,
    pub client: Id,
    /// The message ID (MID), which is unique to one attempt at the request.
    pub mid: Mid,
    /// The request's sequence number, from 0. A retry keeps this number, but gets a new `mid`.
    pub request: u32,
    #[serde(serialize_with = "text")]
    pub key: Arc<str>,
    /// The value that a put wrote (in its `invoke` event) or a get read (in its `ok` event). `None` in other events.
    ///
    /// If the value in a get's answer was missing or not a string, this is `Some(None)`, serialized as `null`.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "optional_text")]
    pub value: Option<Option<Arc<str>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HistoryKind {
    /// A client is about to send a request or a retry.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation had no effect.
    Fail,
    /// The client was redirected; the operation had no effect at this replica.
    Redirect,
}

fn text<S: serde::Serializer>(text: &Arc<str>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(text)
}

fn optional_text<S: serde::Serializer>(text: &Option<Option<Arc<str>>>, serializer: S) -> Result<S::Ok, S::Error> {
    text.as_ref().and_then(Option::as_deref).serialize(serializer)
}

/// Writes a history as JSON lines, one for each event.
///
/// # Errors
///
/// If the writer reports an error.
pub fn write(history: &[HistoryEvent], to: &mut impl Write) -> io::Result<()> {
    for event in history {
        serde_json::to_writer(&mut *to, event)?;
        to.write_all(b"\n")?;
    }
    to.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_of_json_with_the_documented_keys() {
        let event = HistoryEvent {
            time: Duration::from_micros(1500),
            event: HistoryKind::Invoke,
            op: Op::Put,
            client: Id(0x15),
            mid: Mid(*b"abcdefghijklmnop"),
            request: 17,
            key: "k".into(),
            value: Some(Some("v".into())),
        };
        let get = HistoryEvent { op: Op::Get, value: None, ..event.clone() };
        let odd = HistoryEvent { event: HistoryKind::Ok, value: Some(None), ..get.clone() };
        let mut text = Vec::new();
        write(&[event, get, odd], &mut text).unwrap();
        assert_eq!(
            String::from_utf8(text).unwrap(),
            concat!(
                r#"{"time_ns":1500000,"event":"invoke","op":"put","client":"0015","#,
                r#""mid":"abcdefghijklmnop","request":17,"key":"k","value":"v"}"#,
                "\n",
                r#"{"time_ns":1500000,"event":"invoke","op":"get","client":"0015","#,
                r#""mid":"abcdefghijklmnop","request":17,"key":"k"}"#,
                "\n",
                r#"{"time_ns":1500000,"event":"ok","op":"get","client":"0015","#,
                r#""mid":"abcdefghijklmnop","request":17,"key":"k","value":null}"#,
                "\n"
            )
        );
    }
}
