//! Finds the program's own line in the stack trace of an error.

use super::{CAUSE, find_error, is_frame};

/// Parts of the frames of runtimes, libraries and the bench's own Python files.
const FOREIGN: [&str; 27] = [
    "/lib/python",
    "-packages/",
    "File \"<",
    "leasekv_virtual_time.py",
    "sitecustomize.py",
    "node:",
    "(internal/",
    "/node_modules/",
    "at java.",
    "at javax.",
    "at jdk.",
    "at sun.",
    "at kotlin.",
    "at scala.",
    "at com.google.",
    "at com.fasterxml.",
    "at org.json.",
    "/rustc/",
    "library/",
    "/.cargo/",
    "/src/runtime/",
    "/go/src/",
    "/usr/lib/",
    "/pkg/mod/",
    "/lib/ruby/",
    "/sysdeps/",
    "/libsanitizer/",
];

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FileAndLine<'a> {
    /// The file's name, without its directory.
    pub file: &'a str,
    pub line: u32,
}

/// Returns the innermost frame of the error in `lines` that is the program's own. Returns `None` if the error's line
/// names such a place itself, as in Rust, Ruby and C.
pub(crate) fn location(lines: &[String]) -> Option<FileAndLine<'_>> {
    let (before, from_error) = lines.split_at(find_error(lines)?.position);
    let (error, after) = from_error.split_first()?;
    let has_extension =
        |it: FileAndLine<'_>| it.file.rsplit_once('.').is_some_and(|it| it.1.chars().all(char::is_alphabetic));
    let is_python = before.iter().rev().take_while(is_indented).any(|line| python_frame(line).is_some());
    if is_python {
        return before.iter().rev().take_while(is_indented).filter(is_own).find_map(|line| python_frame(line));
    }
    let first_of = |lines| -> Option<FileAndLine<'_>> {
        <[String]>::iter(lines).filter(|line| is_frame(line)).filter(is_own).find_map(|line| file_and_line(line))
    };
    if is_own(&error)
        && !after.iter().any(|line| line.contains(".java:"))
        && file_and_line(error).is_some_and(has_extension)
    {
        return None;
    }
    // Java's last cause is the first error. Node.js names a syntax error's place above the line that it quotes.
    let cause = after.iter().rposition(|line| line.starts_with(CAUSE)).unwrap_or(0);
    let header = || {
        let mut above = before.iter().rev().filter(|line| !line.trim().is_empty());
        above.next().filter(|line| line.trim().chars().all(|it| it == '^'))?;
        file_and_line(above.nth(1).filter(is_own)?)
    };
    header().or_else(|| first_of(&after[cause..])).or_else(|| first_of(after))
}

fn is_indented(line: &&String) -> bool {
    line.starts_with(char::is_whitespace)
}

fn is_own(line: &&String) -> bool {
    !FOREIGN.iter().any(|part| line.contains(part))
}

/// Reads `File "/app/raft.py", line 14, in send`.
fn python_frame(line: &str) -> Option<FileAndLine<'_>> {
    let (path, rest) = line.trim_start_matches([' ', '|']).strip_prefix("File \"")?.split_once("\", line ")?;
    at(path, rest)
}

/// Reads the first word such as `/app/raft.go:41` or `(A.java:1)`, or C#'s `Raft.cs:line 7`.
fn file_and_line(line: &str) -> Option<FileAndLine<'_>> {
    line.match_indices(':').find_map(|(colon, _)| {
        let (path, rest) = (line[..colon].rsplit([' ', '\t', '(']).next()?, &line[colon + 1..]);
        at(path, rest.strip_prefix("line ").unwrap_or(rest))
    })
}

/// The place in `path` whose line is the number with which `rest` begins.
fn at<'a>(path: &'a str, rest: &str) -> Option<FileAndLine<'a>> {
    let line = rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()?;
    let file = path.rsplit('/').next().filter(|file| file.contains(char::is_alphabetic))?;
    Some(FileAndLine { file, line })
}
