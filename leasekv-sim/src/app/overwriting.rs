//! Keeps the bench from destroying a user's work.
//!
//! An output option easily gets the wrong file: `--gradescope` is typed for `--points`, or a forgotten file name lets
//! `--json a.json b.json` take the next argument. But commands are often repeated, so outputs must be replaceable.
//! Therefore a file is replaced only if it is empty, or if its beginning shows that the bench has written it. Its name
//! does not matter.
//!
//! The signs that this module looks for are in the outputs of every release, and new releases must keep them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::arguments::Options;
use super::output_files::{are_same, redirected_stream};
use super::program;
use crate::input;
use crate::trace::record::FORMAT;

/// The `purpose` in the configs that `--shrink` writes.
pub(super) const SHRUNK_PURPOSE: &str = "A failing run, cut down by --shrink";
const FOREIGN: &str = "a file that the bench has not written";

/// How much is examined of a file that is not a whole JSON value.
const HEAD_BYTES: u64 = 4096;
/// The limit for the first JSON value. The largest one that the bench writes is a whole file for Gradescope.
const MAX_JSON_BYTES: u64 = 64 << 20;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Keys that each line of `--json`, and each line of `--history`, has among others.
const RESULT_KEYS: [&str; 5] = ["config", "seed", "passed", "virtual", "command"];
const HISTORY_KEYS: [&str; 7] = ["time_ns", "event", "op", "client", "mid", "request", "key"];
/// All keys, sorted, of a file of `--gradescope`, of each test in it, and of the file for a program that cannot be run.
const GRADES_KEYS: [&str; 5] = ["execution_time", "output", "output_format", "score", "tests"];
const TEST_KEYS: [&str; 7] = ["max_score", "name", "name_format", "output", "output_format", "score", "status"];
const REFUSAL_KEYS: [&str; 3] = ["output", "output_format", "score"];

/// How results, a trace and grades begin, and a text that follows soon. Their first JSON value is long, so a full disk or
/// SIGKILL may leave only a part of it.
const BEGINNINGS: [(&str, &str); 3] = [
    (r#"{"answers":"#, r#","bursts":{"#),
    (r#"{"event":"start","#, r#""format":"leasekv-trace""#),
    ("{\n  \"execution_time\": ", "\n  \"output_format\": \"text\",\n"),
];

type Object = BTreeMap<String, Box<RawValue>>;

/// Checks that the output option named `option` may replace what is at `path`.
///
/// # Errors
///
/// A line that says what the file is.
pub(super) fn check(option: &str, path: &Path, options: &Options) -> Result<(), String> {
    if input::is_stdio(path) || !path.is_file() {
        return Ok(());
    }
    let is_foreign = || redirected_stream(path).is_none() && !is_replaceable(path);
    match input_at(path, option, options).or_else(|| is_foreign().then_some(FOREIGN)) {
        Some(what) => Err(format!("{}: {option} would overwrite {what}; give it another file name", path.display())),
        None => Ok(()),
    }
}

/// Like `File::create`, but fails instead of emptying a file that the bench has not written.
pub(super) fn create(path: &Path) -> io::Result<File> {
    refuse_foreign(path).and_then(|()| File::create(path))
}

/// Fails if there is a file at `path` that an output must not replace.
pub(super) fn refuse_foreign(path: &Path) -> io::Result<()> {
    if is_replaceable(path) { Ok(()) } else { Err(io::Error::other(format!("it is {FOREIGN}"))) }
}

/// Fails if there is a file at `path` that the config of `--shrink` must not replace. Such a config is the input of
/// later commands, so only `--shrink` may replace it.
pub(super) fn refuse_unless_shrunk(path: &Path) -> io::Result<()> {
    let is_shrunk = path.is_file() && first_object(path).is_ok_and(|it| has_text(&it, "purpose", SHRUNK_PURPOSE));
    if is_shrunk { Ok(()) } else { refuse_foreign(path) }
}

/// Describes the file if this command reads or runs it, under any name.
fn input_at(path: &Path, option: &str, options: &Options) -> Option<&'static str> {
    let replica = program::chosen(options.replica.as_deref());
    let inputs = [
        ("the replica's program", replica.as_slice()),
        ("the file of --points", options.points.as_slice()),
        ("a file of --merge", options.merge.as_slice()),
        // The baseline is read first, so `--json` may replace it for the next comparison.
        ("the file of --baseline", if option == "--json" { &[] } else { options.baseline.as_slice() }),
    ];
    inputs.into_iter().find(|(_, files)| files.iter().any(|file| are_same(file, path))).map(|(what, _)| what)
}

/// Whether writing to `path` loses nothing but an output of the bench. A file that cannot be read is not replaceable.
fn is_replaceable(path: &Path) -> bool {
    // Only regular files are read, because reading from a pipe or a terminal would block.
    if !path.metadata().is_ok_and(|it| it.is_file() && it.len() > 0) {
        return true;
    }
    let head = program::read_head(path, HEAD_BYTES);
    let head = String::from_utf8_lossy(&head);
    let head = head.trim_start_matches('\u{feff}');
    match first_object(path) {
        Ok(first) => is_output(&first),
        Err(error) if error.is_eof() => {
            BEGINNINGS.iter().any(|(start, sign)| head.starts_with(start) && head.contains(sign))
        }
        Err(_) => is_page_or_junit(head),
    }
}

fn is_page_or_junit(head: &str) -> bool {
    head.starts_with("<!DOCTYPE html>") && head.contains(" · leasekv</title>")
        || head.starts_with("<?xml ") && head.contains("\n<testsuite name=\"leasekv\" tests=")
}

/// Whether the first value of a file is that of a trace, of results, of a history or of grades.
fn is_output(first: &Object) -> bool {
    let has_all = |keys: &[&str]| keys.iter().all(|key| first.contains_key(*key));
    has_text(first, "format", FORMAT) || has_all(&RESULT_KEYS) || has_all(&HISTORY_KEYS) || is_grades(first)
}

/// Other autograders and graders by hand use Gradescope's format too, so nothing may differ from what the bench writes.
fn is_grades(file: &Object) -> bool {
    let has_only = |object: &Object, keys: &[&str]| object.keys().eq(keys) && has_text(object, "output_format", "text");
    if has_only(file, &REFUSAL_KEYS) {
        return file["score"].get() == "0";
    }
    has_only(file, &GRADES_KEYS)
        && serde_json::from_str::<Vec<Object>>(file["tests"].get())
            .is_ok_and(|tests| tests.iter().all(|test| has_only(test, &TEST_KEYS)))
}

fn has_text(object: &Object, key: &str, text: &str) -> bool {
    object.get(key).is_some_and(|value| serde_json::from_str::<String>(value.get()).is_ok_and(|it| it == text))
}

/// The JSON object with which a file begins.
fn first_object(path: &Path) -> serde_json::Result<Object> {
    let mut reader = BufReader::new(File::open(path).map_err(serde_json::Error::io)?.take(MAX_JSON_BYTES));
    if reader.fill_buf().map_err(serde_json::Error::io)?.starts_with(BYTE_ORDER_MARK) {
        reader.consume(BYTE_ORDER_MARK.len());
    }
    Object::deserialize(&mut serde_json::Deserializer::from_reader(reader))
}
