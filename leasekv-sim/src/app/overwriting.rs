//! Keeps an output option from destroying a user's work.
//!
//! If the option's file name is forgotten, as in `--json a.json b.json`, it takes the next argument instead. So an
//! existing file is refused if this command reads it, or if it is a config or a program. Any other file is replaced,
//! because commands are often repeated.

use std::path::Path;

use serde_json::Value;

use super::arguments::Options;
use super::output_files::are_same;
use super::program;
use crate::input;

/// How much of a file is examined. A config is never longer.
const HEAD_BYTES: u64 = 1 << 20;

/// The bench cannot know which files a replica imports or is built from, so it goes by their extensions.
const SOURCE_EXTENSIONS: [&str; 22] = [
    "py", "sh", "rs", "go", "c", "h", "cc", "cpp", "hpp", "java", "kt", "scala", "cs", "js", "mjs", "ts", "rb", "rkt",
    "hs", "ml", "ex", "toml",
];

/// Checks that the output option named `option` may replace what is at `path`.
///
/// # Errors
///
/// A line that says what the file is.
pub(super) fn check(option: &str, path: &Path, options: &Options) -> Result<(), String> {
    // Examine only regular files. Reading from a pipe or a terminal would block.
    if input::is_stdio(path) || !path.is_file() {
        return Ok(());
    }
    match input_at(path, option, options).or_else(|| work_in(path)) {
        Some(what) => Err(format!("{}: {option} would overwrite {what}; give it another file name", path.display())),
        None => Ok(()),
    }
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

/// Describes the file if its contents or its name show that the bench has not written it.
fn work_in(path: &Path) -> Option<&'static str> {
    let head = program::read_head(path, HEAD_BYTES);
    let head = String::from_utf8_lossy(&head);
    let text = head.trim_start_matches('\u{feff}').trim_start();
    let is_source = path.extension().is_some_and(|it| SOURCE_EXTENSIONS.iter().any(|known| it == *known));
    // Each output of the bench is JSON, HTML or XML.
    match text.chars().next()? {
        '<' => None,
        _ if text.starts_with("#!") => Some("a program"),
        _ if is_config(text) => Some("a config"),
        '{' => None,
        _ if is_source => Some("source code"),
        _ => text.contains('\0').then_some("a program or another binary file"),
    }
}

/// Whether the text is meant as a config, even if it has a mistake. No output has `lifetime` among its outermost keys.
fn is_config(text: &str) -> bool {
    match serde_json::Deserializer::from_str(text).into_iter::<Value>().next() {
        Some(Ok(first)) => first.get("lifetime").is_some(),
        _ => text.contains("\"lifetime\"") && text.contains("\"benchmarks\""),
    }
}
