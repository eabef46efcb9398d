//! Opens the simulator's input files, and explains their syntax errors. The path `-` means standard input.
//!
//! Every error message is one line that names the file.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

const BUFFER_BYTES: usize = 1 << 18;

pub(crate) type Input = BufReader<Box<dyn Read>>;

/// Whether a path on the command line stands for the standard input or output.
pub(crate) fn is_stdio(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// The name of an input file as shown to the user: its path, or "standard input" for `-`.
pub(crate) fn name(path: &Path) -> String {
    match is_stdio(path) {
        true => "standard input".to_owned(),
        false => path.display().to_string(),
    }
}

/// Opens a file.
///
/// # Errors
///
/// If there is no such file, or it cannot be read.
pub(crate) fn open(path: &Path) -> Result<Input, String> {
    let opened: Box<dyn Read> = if is_stdio(path) {
        Box::new(io::stdin())
    } else if path.is_dir() {
        return Err(format!("{}: a directory, not a file", name(path)));
    } else {
        Box::new(File::open(path).map_err(|error| format!("{}: {error}", name(path)))?)
    };
    Ok(BufReader::with_capacity(BUFFER_BYTES, opened))
}

/// Describes why `text` is not JSON. For a comment or a Markdown fence, the parser says only what it has expected.
pub(crate) fn json_error(text: &str, error: &serde_json::Error) -> String {
    let (line, column) = (error.line(), error.column());
    let rest = text.lines().nth(line.saturating_sub(1)).and_then(|it| it.get(column.saturating_sub(1)..));
    let is_comment = rest.is_some_and(|rest| ["//", "/*", "#"].iter().any(|start| rest.starts_with(start)));
    let is_fence = |line: &str| ["```", "~~~"].iter().any(|start| line.trim_start().starts_with(start));
    match text.lines().position(is_fence) {
        Some(at) => format!("a Markdown fence at line {}; keep only the text from {{ to }}", at + 1),
        None if is_comment && error.is_syntax() => {
            format!("a comment at line {line} column {column}; remove it, because JSON has no comments")
        }
        None => error.to_string(),
    }
}
