//! Writes and reads traces as files with one JSON object in each line.
//!
//! Reading accepts any bytes without a panic. An error names the line that is invalid.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, BufRead, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::record::{FORMAT, Start, Trace, VERSION};
use super::validate::{self, LogLengths};
use crate::record::journal::Message;
use crate::record::time::nanoseconds;
use leasekv::text::Lines;

/// The largest number of lines that are read. No run produces more.
const MAX_LINES: usize = 10_000_000;

pub(crate) fn digest(trace: &Trace) -> u64 {
    let mut text = Vec::new();
    write(trace, &mut text).expect("a trace can be serialized");
    BuildHasherDefault::<DefaultHasher>::new().hash_one(text)
}

/// Writes a trace, with its lines in the order of time.
///
/// # Errors
///
/// If the trace cannot be written.
pub(crate) fn write(trace: &Trace, to: &mut impl Write) -> io::Result<()> {
    fn line<T: Serialize>(event: &str, record: &T) -> io::Result<String> {
        // Serde's tagged enums cannot contain raw JSON values, so the tag is added by hand.
        let text = serde_json::to_string(record)?;
        let rest = text.strip_prefix('{').unwrap_or(&text);
        let comma = if rest == "}" { "" } else { "," };
        Ok(format!("{{\"event\":\"{event}\"{comma}{rest}\n"))
    }
    let mut lines: Vec<(u64, String)> = Vec::with_capacity(trace.messages.len() * 2);
    for leader in &trace.leaders {
        lines.push((nanoseconds(leader.time), line("leader", leader)?));
    }
    for fault in &trace.faults {
        lines.push((nanoseconds(fault.time), line("fault", fault)?));
    }
    for note in &trace.notes {
        lines.push((nanoseconds(note.time), line("note", note)?));
    }
    for message in &trace.messages {
        lines.push((message.time_ns, line("message", message)?));
    }
    for state in &trace.states {
        lines.push((state.time_ns, line("state", state)?));
    }
    for output in &trace.output {
        lines.push((output.time_ns, line("output", output)?));
    }
    for violation in &trace.violations {
        lines.push((violation.time_ns, line("violation", violation)?));
    }
    lines.sort_by_key(|(time, _)| *time);
    to.write_all(line("start", &trace.start)?.as_bytes())?;
    for (_, text) in lines {
        to.write_all(text.as_bytes())?;
    }
    to.write_all(line("end", &trace.end)?.as_bytes())?;
    to.flush()
}

/// Reads a trace.
///
/// # Errors
///
/// A short description of the problem, with its line number in the file.
pub(crate) fn read(from: impl BufRead) -> Result<Trace, String> {
    let mut reader = Reader::default();
    let mut lines = Lines::new(from);
    while let Some((number, line)) = lines.read().map_err(|error| error.to_string())? {
        if number > MAX_LINES {
            return Err(format!("more than {MAX_LINES} lines"));
        }
        reader.add(line).map_err(|what| format!("line {number}: {what}"))?;
    }
    match reader.last_event.as_deref() {
        None => Err("an empty file, expected a trace".to_owned()),
        Some("end") => Ok(reader.trace),
        Some(_) => Err("the trace is incomplete: expected a last line with \"event\":\"end\"".to_owned()),
    }
}

/// The fields of a line that are parsed first. `event` selects the record's type. Serde's tagged enums cannot be used
/// instead, because they do not support raw JSON values.
#[derive(serde::Deserialize)]
struct Tag {
    event: String,
    /// `start` has no time. For the other events, the record's type requires a number.
    #[serde(default)]
    time_ns: Value,
}

#[derive(Default)]
struct Reader {
    trace: Trace,
    logs: LogLengths,
    last_event: Option<String>,
    now_ns: u64,
}

impl Reader {
    fn add(&mut self, line: &[u8]) -> Result<(), String> {
        let Tag { event, time_ns } = serde_json::from_slice(line)
            .map_err(|error| format!("not a trace line: {}", describe_json_error(&error)))?;
        match (self.last_event.replace(event.clone()).as_deref(), event == "start") {
            (Some("end"), _) => return Err("expected nothing after the event `end`".to_owned()),
            (None, false) => return Err("expected the event `start` first".to_owned()),
            (Some(_), true) => return Err("a second `start`, expected one run".to_owned()),
            _ => {}
        }
        let (now, time) = (self.now_ns, time_ns.as_u64().unwrap_or(self.now_ns));
        if time < now {
            return Err(format!("`time_ns` {time}, expected at least {now} as in the line above"));
        }
        self.now_ns = time;
        let trace = &mut self.trace;
        match event.as_str() {
            "start" => {
                trace.start = record(line, &event)?;
                check_start(&trace.start)?;
                self.logs = LogLengths::new(trace.start.replicas.iter().copied());
            }
            "message" => {
                let message: Message = record(line, &event)?;
                if message.number != trace.messages.len() {
                    return Err(format!("message number {}, expected {}", message.number, trace.messages.len()));
                }
                validate::check_message(trace.messages.push_mut(message))?;
            }
            "state" => self.logs.apply(trace.states.push_mut(record(line, &event)?))?,
            "output" => validate::check_output(trace.output.push_mut(record(line, &event)?), &trace.start)?,
            "leader" => trace.leaders.push(record(line, &event)?),
            "fault" => validate::check_fault(trace.faults.push_mut(record(line, &event)?), &trace.start)?,
            "note" => trace.notes.push(record(line, &event)?),
            "violation" => trace.violations.push(record(line, &event)?),
            "end" => trace.end = record(line, &event)?,
            _ => {
                let short: String = event.chars().take(40).collect();
                return Err(format!(
                    "unknown event {short:?}, expected start, message, state, output, leader, fault, \
                     note, violation or end"
                ));
            }
        }
        Ok(())
    }
}

fn record<T: DeserializeOwned>(line: &[u8], event: &str) -> Result<T, String> {
    serde_json::from_slice(line).map_err(|error| match error.line() {
        // An error without a line number comes from our own validation of a `fault` record, and is clear as it is.
        0 => error.to_string(),
        _ => format!("`{event}`: {}", describe_json_error(&error)),
    })
}

/// Formats a JSON error without its line number. Each line of a trace is parsed separately, so that number is always 1.
fn describe_json_error(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match text.rfind(" at line ") {
        Some(at) => format!("{} (column {})", &text[..at], error.column()),
        None => text,
    }
}

fn check_start(start: &Start) -> Result<(), String> {
    if start.format != FORMAT {
        let short: String = start.format.chars().take(40).collect();
        return Err(format!("`format` {short:?}, expected {FORMAT:?}"));
    }
    if start.version != VERSION {
        return Err(format!("`version` {}, expected {VERSION}", start.version));
    }
    if start.replicas.is_empty() {
        return Err("`replicas` is empty, expected at least one".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::FaultKind;
    use crate::record::timeline::Fault;
    use std::time::Duration;

    const START: &str = concat!(
        r#"{"event":"start","format":"leasekv-trace","version":1,"config":{},"seed":1,"#,
        r#""replicas":["0000"],"clients":[],"options":{},"command":""}"#,
        "\n"
    );
    const END: &str =
        concat!(r#"{"event":"end","time_ns":9,"complete":true,"passed":true,"left_out":0,"results":{}}"#, "\n");
    const MESSAGE: &str = concat!(
        r#"{"event":"message","number":0,"time_ns":5,"from":"0000","to":"0001","type":"x","#,
        r#""fate":"lost","data":{"a": [1.50, "</script>"]}}"#,
        "\n"
    );

    fn fault(rest: &str) -> String {
        format!(r#"{{"event":"fault","time_ns":1,"text":"",{rest}}}"#)
    }

    fn state(log: &str) -> String {
        format!(r#"{{"event":"state","time_ns":1,"replica":"0000","log":{log}}}"#)
    }

    fn wrong(text: &str) -> String {
        read(text.as_bytes()).unwrap_err()
    }

    #[test]
    fn what_is_written_is_read_and_written_the_same() {
        let text = format!("{START}{MESSAGE}{END}");
        let trace = read(text.as_bytes()).unwrap();
        assert_eq!(trace.messages[0].data.get(), r#"{"a": [1.50, "</script>"]}"#);
        let mut again = Vec::new();
        write(&trace, &mut again).unwrap();
        assert_eq!(String::from_utf8(again).unwrap(), text);
    }

    #[test]
    fn lines_are_in_the_order_of_time() {
        let mut trace = read(format!("{START}{MESSAGE}{END}").as_bytes()).unwrap();
        let fault = |time| Fault {
            time: Duration::from_nanos(time),
            kind: FaultKind::Heal,
            leader: false,
            text: String::new(),
        };
        trace.faults = vec![fault(4), fault(6)];
        let mut text = Vec::new();
        write(&trace, &mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        let times: Vec<&str> = text.lines().map(|line| &line[10..13]).collect();
        assert_eq!(times, ["sta", "fau", "mes", "fau", "end"]);
    }

    #[test]
    fn what_is_wrong_is_said_with_its_line() {
        let version = START.replace("\"version\":1", "\"version\":2");
        for (text, said) in [
            (String::new(), "an empty file"),
            ("x\n".to_owned(), "line 1: not a trace line"),
            (MESSAGE.to_owned(), "line 1: expected the event `start`"),
            (version, "line 1: `version` 2, expected 1"),
            (START.to_owned(), "the trace is incomplete"),
            (format!("{START}{START}"), "line 2: a second `start`"),
            (format!("{START}\n{}", MESSAGE.replace("lost", "gone")), "line 3: `message`: unknown variant `gone`"),
            (format!("{START}{MESSAGE}{MESSAGE}"), "line 3: message number 0, expected 1"),
            (format!("{START}{{\"event\":\"tea\"}}"), "line 2: unknown event \"tea\""),
            (format!("{START}{END}{END}"), "line 3: expected nothing"),
            (format!("{START}{MESSAGE}{}", END.replace(":9", ":4")), "line 3: `time_ns` 4, expected at least 5"),
            (
                format!("{START}{}", MESSAGE.replace("lost", "delivered")),
                "line 2: `fate` is `delivered`, expected an `arrived_ns`",
            ),
            (format!("{START}{}", fault(r#""kind":"kill""#)), "line 2: a fault `kill`, expected a `replica`"),
            (
                format!("{START}{}", fault(r#""kind":"died","replica":"0009""#)),
                "line 2: replica 0009, expected one of the `replicas`",
            ),
            (format!("{START}{}", fault(r#""kind":"tea""#)), "line 2: a fault \"tea\", expected kill, died"),
            (format!("{START}{}", state(r#"{"from":0,"entries":[]}"#)), "line 2: `log` from index 0, expected 1 to 1"),
            (format!("{START}{}", state(r#"{"from":3,"entries":[]}"#)), "line 2: `log` from index 3, expected 1 to 1"),
        ] {
            let error = wrong(&text);
            assert!(error.starts_with(said), "{error}, expected {said}");
        }
    }
}
