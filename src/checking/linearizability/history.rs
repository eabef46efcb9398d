//! Reads the history files that `--history` writes. Each line is a JSON object for the start or the end of an
//! *attempt*: one transmission of a client's request.
//!
//! ```json
//! {"time_ns":5,"event":"invoke","op":"put","client":"0017","mid":"kOq","request":0,"key":"k","value":"v"}
//! {"time_ns":9,"event":"ok","op":"put","client":"0017","mid":"kOq","request":0,"key":"k"}
//! ```
//!
//! An attempt is identified by its message ID, `mid`. It has an `invoke` event and at most one closing event: `ok`,
//! `fail` or `redirect`. Only a put's `invoke` and a get's `ok` have a `value`. A get may return `null`, which counts
//! as the empty string: the value of a key that was never written.
//!
//! Invalid input must never be accepted as a history: nothing but blank lines is skipped, and nothing is guessed.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::io::BufRead;
use std::sync::Arc;

use serde::{Deserialize, Deserializer};
use serde_json::error::Category;

use super::operation::{Kind, Operation};
use crate::id::Id;
use crate::text::Lines;

/// The maximum number of client requests in a history file, retries included. A longer file is refused. At this limit,
/// a history takes about 2 GB of memory.
pub const MAX_ATTEMPTS: usize = 10_000_000;
/// The maximum length of an error message, in characters. The message may quote the invalid line.
const MAX_MESSAGE_CHARACTERS: usize = 200;

/// The clients' gets and puts, as read from a history file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The operations to check, in the order of invocation. These are all operations answered with `ok`, plus the
    /// unanswered puts, which may have taken effect.
    pub operations: Vec<Operation>,
}

impl History {
    /// Reads a history line by line.
    ///
    /// # Errors
    ///
    /// Why reading has failed, or what is wrong with the first invalid line.
    pub fn read(from: impl BufRead) -> Result<Self, String> {
        let mut reader = Reader::default();
        let mut lines = Lines::new(from);
        while let Some((line, text)) = lines.read().map_err(|error| error.to_string())? {
            reader.line(text).map_err(|what| format!("line {line}: {}", on_one_line(&what)))?;
        }
        Ok(reader.finish())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum EventName {
    Invoke,
    Ok,
    Fail,
    Redirect,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Event<'a> {
    time_ns: u64,
    event: EventName,
    op: Kind,
    client: Id,
    #[serde(borrow)]
    mid: Cow<'a, str>,
    request: u32,
    #[serde(borrow)]
    key: Cow<'a, str>,
    /// `None` if the field is missing, and `Some(None)` if it is `null`.
    #[serde(borrow, default, deserialize_with = "perhaps_null")]
    value: Option<Option<Cow<'a, str>>>,
}

/// Deserializes `null` as `Some(None)`. By default, serde gives `None` for both `null` and a missing field.
fn perhaps_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<Cow<'de, str>>>, D::Error> {
    Option::<Text<'de>>::deserialize(deserializer).map(|value| Some(value.map(|Text(text)| text)))
}

/// A string that is borrowed from the input if possible.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The outcome of one transmission of a client's request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AttemptOutcome {
    Open,
    Done,
    WithoutEffect,
}

#[derive(Default)]
struct Reader {
    operations: Vec<Operation>,
    /// The outcome of each operation, in the order of `operations`.
    outcomes: Vec<AttemptOutcome>,
    /// The index in `operations` for each message ID (`mid`).
    attempts: HashMap<Box<str>, usize>,
    /// The interned keys and values. Equal strings share one allocation.
    texts: HashSet<Arc<str>>,
    now_ns: u64,
}

impl Reader {
    /// Parses one non-blank line of the history file, and records its event.
    fn line(&mut self, line: &[u8]) -> Result<(), String> {
        let event: Event<'_> = serde_json::from_slice(line).map_err(|error| describe_json_error(&error))?;
        if line[0] != b'{' {
            return Err("not a JSON object".to_owned());
        }
        if event.time_ns < self.now_ns {
            let before = self.now_ns;
            return Err(format!("`time_ns` goes back from {before} to {}", event.time_ns));
        }
        self.now_ns = event.time_ns;
        let (carries_value, event_name) = match (event.event, event.op) {
            (EventName::Invoke, Kind::Put) => (true, "a put's `invoke`"),
            (EventName::Ok, Kind::Get) => (true, "a get's `ok`"),
            (EventName::Invoke, Kind::Get) => (false, "a get's `invoke`"),
            (EventName::Ok, Kind::Put) => (false, "a put's `ok`"),
            (EventName::Fail, _) => (false, "a `fail`"),
            (EventName::Redirect, _) => (false, "a `redirect`"),
        };
        let may_be_null = (event.event, event.op) == (EventName::Ok, Kind::Get);
        if event.value == Some(None) && !may_be_null {
            return Err(format!("{event_name} has `value` null"));
        }
        if event.value.is_some() != carries_value {
            let needs = if carries_value { "needs" } else { "has no" };
            return Err(format!("{event_name} {needs} `value`"));
        }
        match event.event {
            EventName::Invoke => self.invoke(&event),
            EventName::Ok => self.close(&event, AttemptOutcome::Done),
            EventName::Fail | EventName::Redirect => self.close(&event, AttemptOutcome::WithoutEffect),
        }
    }

    fn invoke(&mut self, event: &Event<'_>) -> Result<(), String> {
        let mid = event.mid.as_ref();
        if self.attempts.contains_key(mid) {
            return Err(format!("`mid` {mid:?} was invoked before"));
        }
        if self.operations.len() == MAX_ATTEMPTS {
            return Err(format!("more than {MAX_ATTEMPTS} attempts"));
        }
        self.attempts.insert(mid.into(), self.operations.len());
        let key = self.intern(&event.key);
        let value = self.intern(event.value.as_ref().and_then(Option::as_deref).unwrap_or(""));
        self.outcomes.push(AttemptOutcome::Open);
        self.operations.push(Operation {
            client: event.client,
            request: event.request,
            kind: event.op,
            key,
            value,
            invoked_ns: event.time_ns,
            returned_ns: None,
        });
        Ok(())
    }

    fn close(&mut self, event: &Event<'_>, outcome: AttemptOutcome) -> Result<(), String> {
        let mid = event.mid.as_ref();
        let Some(&index) = self.attempts.get(mid) else {
            return Err(format!("`mid` {mid:?} was not invoked"));
        };
        if self.outcomes[index] != AttemptOutcome::Open {
            return Err(format!("`mid` {mid:?} was closed before"));
        }
        let operation = &self.operations[index];
        let differs = [
            ("op", operation.kind != event.op),
            ("client", operation.client != event.client),
            ("request", operation.request != event.request),
            ("key", *operation.key != *event.key),
        ];
        if let Some((field, _)) = differs.into_iter().find(|&(_, differs)| differs) {
            return Err(format!("`{field}` is not that of the `invoke` of {mid:?}"));
        }
        self.outcomes[index] = outcome;
        if outcome == AttemptOutcome::Done {
            // A get that returns `null` has read a key that was never written. Treat that as the empty string.
            let returned = event.value.as_ref();
            let returned = returned.map(|value| self.intern(value.as_deref().unwrap_or("")));
            let operation = &mut self.operations[index];
            operation.returned_ns = Some(event.time_ns);
            if let Some(value) = returned {
                operation.value = value;
            }
        }
        Ok(())
    }

    fn intern(&mut self, text: &str) -> Arc<str> {
        if let Some(known) = self.texts.get(text) {
            return Arc::clone(known);
        }
        let text: Arc<str> = text.into();
        self.texts.insert(Arc::clone(&text));
        text
    }

    fn finish(self) -> History {
        let outcomes = self.outcomes.into_iter();
        let operations = self.operations.into_iter().zip(outcomes);
        let counts = |(operation, fate): &(Operation, AttemptOutcome)| match fate {
            AttemptOutcome::Open => operation.kind == Kind::Put,
            AttemptOutcome::Done => true,
            AttemptOutcome::WithoutEffect => false,
        };
        History { operations: operations.filter(counts).map(|(one, _)| one).collect() }
    }
}

/// Formats a JSON error with its column. The caller adds the line number.
fn describe_json_error(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let end = text.rfind(" at line ").unwrap_or(text.len());
    let (what, column) = (&text[..end], error.column());
    match error.classify() {
        Category::Data => format!("{what} (column {column})"),
        Category::Io | Category::Syntax | Category::Eof => {
            format!("not JSON: {what} (column {column})")
        }
    }
}

/// Makes a text fit into a one-line error message: truncates it, and replaces control characters with spaces.
fn on_one_line(text: &str) -> String {
    let mut characters = text.chars();
    let mut short: String = characters.by_ref().take(MAX_MESSAGE_CHARACTERS).collect();
    short = short.replace(char::is_control, " ");
    if characters.next().is_some() {
        short.push('…');
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    const INVOKE: &str =
        r#"{"time_ns":5,"event":"invoke","op":"put","client":"0017","mid":"A","request":3,"key":"k","value":"v"}"#;
    const OK: &str = r#"{"time_ns":9,"event":"ok","op":"put","client":"0017","mid":"A","request":3,"key":"k"}"#;
    const GET: &str = r#"{"time_ns":9,"event":"invoke","op":"get","client":"0018","mid":"B","request":4,"key":"k"}"#;
    const GOT: &str =
        r#"{"time_ns":10,"event":"ok","op":"get","client":"0018","mid":"B","request":4,"key":"k","value":"v"}"#;

    fn read(lines: &[&str]) -> Result<Vec<Operation>, String> {
        History::read(lines.join("\n").as_bytes()).map(|history| history.operations)
    }

    #[track_caller]
    fn assert_refused(lines: &[&str], expected: &str) {
        let said = read(lines).expect_err("no history");
        assert_eq!(said, expected);
    }

    #[test]
    fn attempts_become_operations() {
        let put = Operation {
            client: Id(0x17),
            request: 3,
            kind: Kind::Put,
            key: "k".into(),
            value: "v".into(),
            invoked_ns: 5,
            returned_ns: Some(9),
        };
        let get = Operation {
            client: Id(0x18),
            request: 4,
            kind: Kind::Get,
            invoked_ns: 9,
            returned_ns: Some(10),
            ..put.clone()
        };
        assert_eq!(read(&[INVOKE, OK, GET, GOT]), Ok(vec![put.clone(), get]));
        let open = Operation { returned_ns: None, ..put };
        assert_eq!(read(&[INVOKE, GET]), Ok(vec![open]));
        assert_eq!(read(&[]), Ok(vec![]));
    }

    #[test]
    fn what_failed_or_was_redirected_had_no_effect() {
        for event in ["fail", "redirect"] {
            let closing = OK.replace("ok", event);
            assert_eq!(read(&[INVOKE, &closing]), Ok(vec![]));
        }
    }

    #[test]
    fn what_is_no_event_is_refused() {
        let with = |from: &str, to: &str| {
            assert!(INVOKE.contains(from));
            INVOKE.replace(from, to)
        };
        assert_refused(&[INVOKE, "hello"], "line 2: not JSON: expected value (column 1)");
        assert_refused(&[INVOKE, "", "hello"], "line 3: not JSON: expected value (column 1)");
        assert_refused(&[&INVOKE[..50]], "line 1: not JSON: EOF while parsing a value (column 50)");
        assert_refused(&[r#"[5,"invoke","put","0017","A",3,"k","v"]"#], "line 1: not a JSON object");
        assert_refused(&[&with(r#""op":"put","#, "")], "line 1: missing field `op` (column 90)");
        assert_refused(
            &[&with(r#""op""#, r#""ob""#)],
            "line 1: unknown field `ob`, expected one of `time_ns`, `event`, `op`, `client`, \
             `mid`, `request`, `key`, `value` (column 34)",
        );
        assert_refused(&[&with(":5", ":-5")], "line 1: invalid value: integer `-5`, expected u64 (column 13)");
        assert_refused(
            &[&with(r#""put""#, r#""append""#)],
            "line 1: unknown variant `append`, expected `get` or `put` (column 43)",
        );
        assert_refused(
            &[&with("0017", "17")],
            "line 1: invalid value: string \"17\", expected four hexadecimal digits (column 54)",
        );
    }

    #[test]
    fn what_contradicts_itself_is_refused() {
        assert_refused(&[OK], "line 1: `mid` \"A\" was not invoked");
        assert_refused(&[INVOKE, INVOKE], "line 2: `mid` \"A\" was invoked before");
        assert_refused(&[INVOKE, OK, OK], "line 3: `mid` \"A\" was closed before");
        let closing = |from: &str, to: &str| [INVOKE.to_owned(), OK.replace(from, to)];
        for (field, from, to) in [("client", "0017", "0018"), ("request", ":3", ":4"), ("key", r#""k""#, r#""l""#)] {
            let [invoke, ok] = closing(from, to);
            assert_refused(&[&invoke, &ok], &format!("line 2: `{field}` is not that of the `invoke` of \"A\""));
        }
        let [invoke, ok] = closing("}", r#","value":"v"}"#);
        assert_refused(&[&invoke, &ok], "line 2: a put's `ok` has no `value`");
        let got = ok.replace("put", "get");
        assert_refused(&[&invoke, &got], "line 2: `op` is not that of the `invoke` of \"A\"");
        let [invoke, early] = closing(":9", ":4");
        assert_refused(&[&invoke, &early], "line 2: `time_ns` goes back from 5 to 4");
        assert_refused(&[GET, &GOT.replace(r#","value":"v""#, "")], "line 2: a get's `ok` needs `value`");
        assert_refused(&[&INVOKE.replace(r#","value":"v""#, "")], "line 1: a put's `invoke` needs `value`");
        assert_refused(&[&INVOKE.replace(r#""v""#, "null")], "line 1: a put's `invoke` has `value` null");
        assert_refused(&[INVOKE, &OK.replace('}', r#","value":null}"#)], "line 2: a put's `ok` has `value` null");
    }

    #[test]
    fn nothing_makes_reading_panic_or_answer_at_length() {
        let invalid = History::read(&b"\xff\n"[..]).expect_err("not UTF-8");
        assert!(invalid.starts_with("line 1: "), "{invalid}");
        let long = "x".repeat(2 << 20);
        assert_refused(&[&long], "line 1: longer than 1048576 bytes");
        let nasty = INVOKE.replace("put", &"\\u001b[31m".repeat(10_000));
        let said = read(&[&nasty]).expect_err("no op");
        assert!(said.chars().count() < 250);
        assert!(!said.contains('\u{1b}'), "{said}");
    }
}
