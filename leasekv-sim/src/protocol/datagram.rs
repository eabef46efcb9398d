//! Datagrams: decodes the messages of replicas and encodes the requests of clients.
//!
//! No input may cause a panic. Only the fields in the university course's protocol are decoded. The rest of a message
//! between replicas is passed on unread.

use std::borrow::Cow;
use std::fmt;
use std::rc::Rc;

use serde::Serialize;
use serde::de::{self, Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::message::{Answer, AnswerKind, Body, ClientRequest, Envelope};
use super::python;
use super::roster::{Party, Roster};
use leasekv::id::Id;

/// An error message quotes at most this many characters of an invalid datagram.
const QUOTED_CHARACTERS: usize = 120;

/// The reason why a datagram is not a valid message, in one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DecodeError {
    /// The datagram is empty or not UTF-8 text.
    Unreadable(String),
    /// The datagram is valid UTF-8, but not a valid message. For example, it is not JSON or lacks a required field.
    Malformed(String),
}

/// Decodes and validates a datagram from a replica. A message to another replica keeps its raw bytes, for forwarding.
///
/// If the header is well-formed, the result is `Ok`, so that the caller can use the header. An unknown destination or
/// an invalid answer to a client then shows up as [`Body::Invalid`].
///
/// # Errors
///
/// If the datagram is not a JSON object with a well-formed header (`src`, `dst`, `leader` and `type`).
pub(crate) fn decode<'a>(bytes: &'a [u8], roster: &Roster) -> Result<Envelope<'a, Rc<[u8]>>, DecodeError> {
    if bytes.is_empty() {
        return Err(DecodeError::Unreadable("empty".to_owned()));
    }
    let text = std::str::from_utf8(bytes).map_err(|_| {
        let lossy = String::from_utf8_lossy(bytes);
        DecodeError::Unreadable(format!("not UTF-8: {}", quoted(&lossy)))
    })?;
    decode_text(text, roster).map_err(DecodeError::Malformed)
}

fn decode_text<'a>(text: &'a str, roster: &Roster) -> Result<Envelope<'a, Rc<[u8]>>, String> {
    let raw = match serde_json::from_str::<Raw<'a>>(text) {
        Ok(raw) => raw,
        Err(error) => {
            serde_json::from_str::<Raw<'_>>(&python::replace_non_finite(text)).map(Raw::into_owned).map_err(|_| {
                let why = encoding_hint(text).map_or(error.to_string(), str::to_owned);
                format!("not a JSON object ({why}): {}", quoted(text))
            })?
        }
    };
    let src = raw.src.id("src", text)?;
    let hint = match &raw.dst {
        LenientField::Text(dst) if !is_well_formed_id(dst) && is_well_formed_id(&dst.to_uppercase()) => {
            " (IDs have upper-case letters)"
        }
        _ => "",
    };
    let dst = raw.dst.id("dst", text)?;
    let leader = raw.leader.id("leader", text)?;
    let kind = raw.kind.text("type", text)?;
    let body = if kind == "hello" {
        Body::Hello
    } else {
        match roster.party(dst) {
            Party::Replica(index) => Body::Unicast(index, text.as_bytes().into()),
            Party::Broadcast => Body::Broadcast(text.as_bytes().into()),
            Party::Client(client) => match answer(client, &kind, raw.mid, raw.value, text) {
                Ok(answer) => Body::Answer(answer),
                Err(why) => Body::Invalid(why),
            },
            Party::Unknown => Body::Invalid(format!("unknown destination{hint}: {}", quoted(text))),
        }
    };
    Ok(Envelope { src, leader, kind, body })
}

/// Returns a hint if a Python replica seems to have encoded `text` with `str`, or with `json.dumps` twice.
fn encoding_hint(text: &str) -> Option<&'static str> {
    let inner = serde_json::from_str::<String>(text).unwrap_or_default();
    if inner.starts_with('{') {
        Some("it is a string that contains JSON: `json.dumps` was called twice")
    } else if text.starts_with("{'") {
        Some("it has single quotes, as `str` writes a dictionary: use `json.dumps`")
    } else {
        None
    }
}

/// Decodes an answer to a client. Returns an error if the answer is invalid.
fn answer<'a>(
    client: usize,
    kind: &str,
    mid: LenientField<'a>,
    value: LenientField<'a>,
    text: &str,
) -> Result<Answer<'a>, String> {
    let known = AnswerKind::ALL.into_iter().find(|it| it.name() == kind);
    Ok(Answer {
        client,
        mid: mid.text("MID", text)?,
        kind: known.ok_or_else(|| {
            let kind = quoted(kind);
            let text = quoted(text);
            format!("unknown type to a client: `{kind}` is not ok, redirect or fail: {text}")
        })?,
        value: match value {
            LenientField::Text(value) => Some(value),
            LenientField::Absent | LenientField::Other => None,
        },
    })
}

/// Encodes a client's request as a datagram.
pub(crate) fn encode(request: &ClientRequest, to: Id) -> Vec<u8> {
    #[derive(Serialize)]
    struct WireRequest<'a> {
        src: Id,
        dst: Id,
        leader: Id,
        r#type: &'a str,
        #[serde(rename = "MID")]
        mid: &'a str,
        key: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        value: Option<&'a str>,
    }
    serde_json::to_vec(&WireRequest {
        src: request.client,
        dst: to,
        leader: request.leader,
        r#type: request.op.name(),
        mid: request.mid.as_str(),
        key: &request.key,
        value: request.value.as_deref(),
    })
    .expect("serializing a struct of strings cannot fail")
}

/// Returns the beginning of `text`, without control characters, for one line of output.
fn quoted(text: &str) -> String {
    leasekv::text::excerpt(text, QUOTED_CHARACTERS)
}

/// The fields of a message that the simulator reads. If a field occurs twice, the last one counts.
#[derive(Default)]
struct Raw<'a> {
    src: LenientField<'a>,
    dst: LenientField<'a>,
    leader: LenientField<'a>,
    kind: LenientField<'a>,
    mid: LenientField<'a>,
    value: LenientField<'a>,
}

impl Raw<'_> {
    fn into_owned(self) -> Raw<'static> {
        Raw {
            src: self.src.into_owned(),
            dst: self.dst.into_owned(),
            leader: self.leader.into_owned(),
            kind: self.kind.into_owned(),
            mid: self.mid.into_owned(),
            value: self.value.into_owned(),
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Raw<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct RawVisitor;
        impl<'de> Visitor<'de> for RawVisitor {
            type Value = Raw<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Raw<'de>, A::Error> {
                let mut raw = Raw::default();
                while let Some(Text(key)) = map.next_key()? {
                    let field = match &*key {
                        "src" => &mut raw.src,
                        "dst" => &mut raw.dst,
                        "leader" => &mut raw.leader,
                        "type" => &mut raw.kind,
                        "MID" => &mut raw.mid,
                        "value" => &mut raw.value,
                        _ => {
                            map.next_value::<IgnoredAny>()?;
                            continue;
                        }
                    };
                    *field = map.next_value()?;
                }
                Ok(raw)
            }
        }
        deserializer.deserialize_map(RawVisitor)
    }
}

/// Whether an ID has the required form: four upper-case hexadecimal digits.
fn is_well_formed_id(id: &str) -> bool {
    let is_digit = |letter: u8| matches!(letter, b'0'..=b'9' | b'A'..=b'F');
    id.len() == 4 && id.bytes().all(is_digit)
}

/// A JSON string. It is borrowed unless it contains escapes.
#[derive(serde::Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// A JSON field that should be a string. Parsing accepts any type, because a wrong type is an error only in some kinds
/// of message.
#[derive(Default)]
enum LenientField<'a> {
    #[default]
    Absent,
    Text(Cow<'a, str>),
    Other,
}

impl<'a> LenientField<'a> {
    fn into_owned(self) -> LenientField<'static> {
        match self {
            LenientField::Absent => LenientField::Absent,
            LenientField::Text(text) => LenientField::Text(Cow::Owned(text.into_owned())),
            LenientField::Other => LenientField::Other,
        }
    }

    fn text(self, key: &str, whole: &str) -> Result<Cow<'a, str>, String> {
        match self {
            LenientField::Text(text) => Ok(text),
            LenientField::Absent => Err(format!("no `{key}`: {}", quoted(whole))),
            LenientField::Other => Err(format!("`{key}` is not a string: {}", quoted(whole))),
        }
    }

    fn id(self, key: &str, whole: &str) -> Result<Id, String> {
        let text = self.text(key, whole)?;
        let shown = quoted(&text);
        match is_well_formed_id(&text) {
            true => text.parse().map_err(|_| ()),
            // An ID in lower case, such as `000a` for `000A`, is accepted but matches no replica or client. The
            // university course's simulator behaves the same way, because it compares IDs as strings.
            false if is_well_formed_id(&text.to_ascii_uppercase()) => Ok(Roster::UNASSIGNED_ID),
            false => Err(()),
        }
        .map_err(|()| {
            let whole = quoted(whole);
            format!("`{key}` is not four hexadecimal digits but {shown:?}: {whole}")
        })
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for LenientField<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(deserializer)?.get();
        if !json.starts_with('"') {
            return Ok(LenientField::Other);
        }
        let Text(text) = serde_json::from_str(json).map_err(de::Error::custom)?;
        Ok(LenientField::Text(text))
    }
}

#[cfg(test)]
mod tests;
