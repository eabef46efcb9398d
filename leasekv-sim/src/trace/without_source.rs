//! Removes a program's source code and the values of its variables from a run's records, for `--no-source`.
//!
//! They occur in what a cause has seen inside the program, and in the tracebacks that replicas print. All else that a
//! replica prints or sends remains. The functions also work for stored traces and results.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::cut::GAP_LINE;
use super::record::Trace;
use crate::verdict::causes::CauseKind;
use crate::verdict::samples::{Sample, Sweep};
use crate::verdict::stored;

/// The kind of the causes that consist of variables.
const RAFT_RULE: &str = CauseKind::RaftRule.name();
const LEFT_OUT: &str = "    (source left out)";

pub(crate) fn trace(trace: &Trace) -> Trace {
    let mut trace = trace.clone();
    if let Some(options) = trace.start.options.as_object_mut() {
        options.insert("source".to_owned(), json!(false));
    }
    let mut streams: HashMap<_, Vec<&mut String>> = HashMap::new();
    for line in &mut trace.output {
        streams.entry((line.replica, &line.stream)).or_default().push(&mut line.text);
    }
    streams.into_values().for_each(clear_tracebacks);
    trace.notes.iter_mut().for_each(|note| clear_tracebacks(vec![&mut note.text]));
    results(&mut trace.end.results);
    trace
}

pub(crate) fn sweeps(sweeps: &[Sweep]) -> Vec<Sweep> {
    let mut sweeps = sweeps.to_vec();
    for Sample { main_cause, early_answer, no_recovery, .. } in sweeps.iter_mut().flat_map(|it| &mut it.samples) {
        early_answer.iter_mut().chain(no_recovery).chain([main_cause]).for_each(clear_cause);
    }
    sweeps
}

/// Clears the object that `--json` writes for a run.
pub(crate) fn results(results: &mut Value) {
    let Some(Value::Array(causes)) = results.get_mut("causes") else { return };
    causes.retain(|cause| cause["kind"] != RAFT_RULE);
    for (key, value) in causes.iter_mut().filter_map(Value::as_object_mut).flatten() {
        match (key.as_str(), value) {
            ("text" | "fact", Value::String(text)) => clear_cause(text),
            ("evidence", Value::Array(evidence)) => {
                evidence.retain(|it| !stored::is_seen(it));
            }
            ("quote", Value::Array(lines)) => clear_tracebacks(lines.iter_mut().filter_map(text_of).collect()),
            _ => {}
        }
    }
}

fn text_of(value: &mut Value) -> Option<&mut String> {
    if let Value::String(text) = value { Some(text) } else { None }
}

fn clear_cause(text: &mut String) {
    *text = stored::without_seen(text);
    clear_tracebacks(vec![text]);
}

/// Replaces the source code in consecutive lines of output.
fn clear_tracebacks(mut lines: Vec<&mut String>) {
    let is_source = source_lines(&lines.iter().map(|it| it.as_str()).collect::<Vec<_>>());
    for (line, is_source) in lines.iter_mut().zip(is_source) {
        if is_source {
            LEFT_OUT.clone_into(line);
        }
        // A whole traceback may be on one line, for example in JSON.
        for separator in ["\n", "\\n"] {
            if line.contains(separator) {
                let parts: Vec<&str> = line.split(separator).collect();
                let kept = parts.iter().zip(source_lines(&parts)).map(|(it, is)| if is { LEFT_OUT } else { it });
                **line = kept.collect::<Vec<_>>().join(separator);
            }
        }
    }
}

/// Tells for each line whether it is source code, or the marks below it.
///
/// Python indents source below the line that names its place. Compilers and Node.js put a `^` below it.
fn source_lines(lines: &[&str]) -> Vec<bool> {
    // The column at which the place was named. A logger's prefix may come before it.
    let mut place: Option<usize> = None;
    let mut found = Vec::with_capacity(lines.len());
    for (at, line) in lines.iter().enumerate() {
        let is_indented = |column: usize| {
            let is_blank = |text: &str| text.chars().take(2).all(char::is_whitespace);
            line.starts_with("    ") || line.get(column..).is_some_and(is_blank)
        };
        let is_below_place = place.is_some_and(is_indented) && frame_column(line).is_none();
        if !is_below_place {
            place = frame_column(line).or((is_warning(line) || *line == GAP_LINE).then_some(0));
        }
        let is_marked = lines.get(at + 1).is_some_and(|next| are_marks(next));
        found.push((is_below_place || is_marked) && !line.trim().is_empty());
    }
    found
}

/// Returns where `File "raft.py", line 7` begins in a line.
fn frame_column(line: &str) -> Option<usize> {
    let column = line.find("File \"").or_else(|| line.find("File \\\""))?;
    let (_, rest) = line[column..].split_once("\", line ")?;
    rest.starts_with(|it: char| it.is_ascii_digit()).then_some(column)
}

/// Whether a line has the form `raft.py:7: DeprecationWarning: ...`.
fn is_warning(line: &str) -> bool {
    let place = line.split_once("Warning: ").and_then(|(before, _)| before.rsplit_once(": "));
    place.is_some_and(|(place, _)| place.ends_with(|it: char| it.is_ascii_digit()))
}

fn are_marks(line: &str) -> bool {
    line.contains('^') && line.chars().all(|it| " \t|^~".contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cleared(text: &str) -> String {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        clear_tracebacks(lines.iter_mut().collect());
        lines.join("\n")
    }

    #[test]
    fn source_is_cleared_after_a_gap_that_took_its_place() {
        assert!(!cleared(&format!("{GAP_LINE}\n    SECRET()\nKeyError")).contains("SECRET"));
    }

    #[test]
    fn tracebacks_keep_all_but_their_source() {
        for text in [
            "Traceback:\n  File \"a.py\", line 1, in <module>\n    SECRET()\n  File \"a.py\", line 7, in KEPT\n    \
             x = (SECRET,\n         ^^^\n        SECRET)\nKeyError: KEPT\n    KEPT",
            "  File \"KEPT.py\", line 1\n    if SECRET\n            ^\nSyntaxError: KEPT",
            "  | Traceback:\n  |   File \"a.py\", line 1, in KEPT\n  |     SECRET\n  | ValueError: KEPT",
            "[0001]   File \"a.py\", line 1, in KEPT\n[0001]     SECRET\n[0001] KeyError: KEPT",
            "failed:   File \"a.py\", line 1, in KEPT\n    SECRET\nKEPT",
            "Warning: KEPT\n  KEPT",
            "a.py:3: DeprecationWarning: KEPT\n  SECRET\nKEPT",
            r#"{"error": "Traceback:\n  File \"a.py\", line 1, in KEPT\n    SECRET\nKeyError: KEPT\n"}"#,
            r#"['  File "a.py", line 1, in KEPT\n    SECRET\n', '  File "a.py", line 2, in KEPT\n    SECRET\n']"#,
            "KEPT.js:3\nthrow SECRET;\n^\n\nError: KEPT\n    at KEPT",
        ] {
            let rest = cleared(text);
            assert!(!rest.contains("SECRET"), "{rest}");
            assert_eq!(rest.matches("KEPT").count(), text.matches("KEPT").count(), "{rest}");
        }
    }

    #[test]
    fn any_output_keeps_its_number_of_lines() {
        use rand::{RngExt, SeedableRng};
        let parts = ["File \"", "\", line ", "  ", "é", "\n", "\n", "\\n", "1: Warning: ", "x"];
        let mut random = rand::rngs::Xoshiro256PlusPlus::seed_from_u64(58);
        for _ in 0..2_000 {
            let text: String = (0..12).map(|_| parts[random.random_range(0..parts.len())]).collect();
            assert_eq!(cleared(&text).split('\n').count(), text.lines().count().max(1), "{text:?}");
        }
    }

    #[test]
    fn a_cause_keeps_all_but_what_was_seen() {
        let mut object = json!({"causes": [
            {"kind": "crash", "text": "at line 7; seen: SECRET. Guess, assuming that a: b", "fact": "at line 7; seen: SECRET",
                "evidence": [{"text": "it exited"}, {"text": "seen: SECRET"}]},
            {"kind": "raft_rule", "text": "SECRET"},
            7,
        ]});
        results(&mut object);
        let crash = json!({"kind": "crash", "text": "at line 7. Guess, assuming that a: b", "fact": "at line 7",
            "evidence": [{"text": "it exited"}]});
        assert_eq!(object, json!({"causes": [crash, 7]}));
    }
}
