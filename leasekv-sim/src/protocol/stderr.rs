//! Finds the error in what a crashed replica printed on stderr, or else on stdout.
//!
//! Only Python ends with the error's line. Most runtimes print a stack trace after it, and some a footer. So lines are
//! read in order, and the last error counts, unless the program went on to print other things.

mod location;

use std::collections::VecDeque;

pub(crate) use location::location;

/// The number of last lines that are kept.
const LAST_LINES: usize = 60;
/// The same for stdout.
const LAST_STDOUT_LINES: usize = 30;
/// Among the kept lines, those of stdout follow this one.
const STDOUT: &str = "(stdout)";
/// The number of an error's first lines that are kept, however long its stack trace is.
const FIRST_LINES: usize = 10;
/// A program has survived an error if it prints more ordinary lines than this after its stack trace.
const MAX_AFTER_TRACE: usize = 10;
/// The same for an error without a stack trace, which may well be a line of the program's log.
const MAX_AFTER_LINE: usize = 3;

/// How the line of an error may begin, in any case.
const BEGINNINGS: [&str; 13] = [
    "error",
    "fatal",
    "php fatal error",
    "panic: ",
    "sigsegv: ",
    "sigabrt: ",
    "exception in thread \"",
    "unhandled exception",
    "uncaught ",
    "terminate called",
    SUMMARY,
    "can't locate ",
    "unknown option",
];
/// What the line of an error may contain: in Rust, C, Ruby, compilers and shells.
const PARTS: [&str; 7] = [PANIC, ": Assertion ", ":in `", ":in '", ": error: ", "syntax error", "Syntax error"];
/// How the line of an error may end, in shells.
const ENDS: [&str; 4] = [" not found", ": No such file or directory", ": Permission denied", ": unbound variable"];
/// How the lines begin that runtimes and build tools add after an error.
const FOOTERS: [&str; 12] = [
    "Node.js v",
    "(Use `node ",
    "note: ",
    "stack backtrace:",
    "exit status ",
    "npm ",
    "make: ",
    "error Command failed",
    "error: compilation failed",
    "error: could not compile",
    "error: aborting",
    "1 error",
];
const PANIC: &str = " panicked at ";
/// A sanitizer of C or C++ names the error after its stack traces.
const SUMMARY: &str = "SUMMARY: ";
const CAUSE: &str = "Caused by: ";

/// The last lines of a replica's stderr, and the beginning of an error that is too long for them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tail {
    last: VecDeque<String>,
    stdout: VecDeque<String>,
    /// The number of all lines so far.
    count: usize,
    error: Option<Error>,
    /// Whether the next line that is not indented names an error, as after Python's frames or Node.js's `^`.
    expects_error: bool,
}

/// An error that the program does not seem to have survived.
#[derive(Clone, Debug)]
struct Error {
    /// The number of lines before it.
    position: usize,
    /// Its line, and up to [`FIRST_LINES`] in all.
    lines: Vec<String>,
    /// The last `Caused by:` of a Java exception.
    cause: Option<String>,
    has_trace: bool,
    /// The number of ordinary lines since its line or its last frame.
    ordinary: usize,
}

impl Tail {
    pub(crate) fn push(&mut self, line: String) {
        self.read(&line);
        if let Some(error) = self.error.as_mut().filter(|it| it.lines.len() < FIRST_LINES) {
            error.lines.push(line.clone());
        }
        if self.last.len() == LAST_LINES {
            self.last.pop_front();
        }
        self.last.push_back(line);
        self.count += 1;
    }

    pub(crate) fn push_stdout(&mut self, line: String) {
        if self.stdout.len() == LAST_STDOUT_LINES {
            self.stdout.pop_front();
        }
        self.stdout.push_back(line);
    }

    /// Returns the kept lines. If some are missing between an error and the last lines, a line says so. If stderr has
    /// no stack trace, the last lines of stdout follow; see [`split`].
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(error) = &self.error {
            let dropped = (self.count - self.last.len()).saturating_sub(error.position);
            lines.extend(error.lines.iter().take(dropped).cloned());
            if dropped > lines.len() {
                lines.push(format!("    ... {} more, not kept", dropped - lines.len()));
            }
        }
        lines.extend(self.last.iter().cloned());
        if !self.stdout.is_empty() && !self.error.as_ref().is_some_and(|it| it.has_trace) {
            lines.push(STDOUT.to_owned());
            lines.extend(self.stdout.iter().cloned());
        }
        lines
    }

    fn read(&mut self, line: &str) {
        let text = line.trim();
        if is_frame(line) {
            self.expects_error = text.starts_with("File \"");
            if let Some(error) = &mut self.error {
                (error.has_trace, error.ordinary) = (true, 0);
            }
        } else if !text.is_empty() && text.chars().all(|it| it == '^') {
            self.expects_error = true;
        } else if text.strip_prefix("| ").is_some_and(names_exception) {
            // A member of a group of exceptions in Python.
            self.begin(true);
        } else if is_aside(line) {
            self.expects_error &= !is_footer(line);
        } else {
            self.read_unindented(text);
        }
    }

    fn read_unindented(&mut self, text: &str) {
        let is_expected = std::mem::take(&mut self.expects_error);
        let is_panic = text.contains(PANIC);
        // In Rust, the first panic causes the later ones, and a panic's message is on the line after it.
        let in_panic = self.error.as_ref().is_some_and(|it| {
            it.lines[0].contains(PANIC) && (is_panic || it.position + 1 == self.count && it.lines[0].ends_with(':'))
        });
        match &mut self.error {
            Some(error) if text.starts_with(CAUSE) && text.len() > CAUSE.len() => error.cause = Some(text.to_owned()),
            _ if !in_panic && (is_expected || is_error(text)) => {
                self.begin(is_expected || is_panic || text.starts_with(SUMMARY))
            }
            Some(error) => {
                error.ordinary += 1;
                if error.ordinary > if error.has_trace { MAX_AFTER_TRACE } else { MAX_AFTER_LINE } {
                    self.error = None;
                }
            }
            None => {}
        }
    }

    fn begin(&mut self, has_trace: bool) {
        self.error = Some(Error { position: self.count, lines: Vec::new(), cause: None, has_trace, ordinary: 0 });
    }
}

/// Splits the result of [`Tail::lines`] into the lines of stderr and those of stdout.
pub(crate) fn split(lines: &[String]) -> (&[String], &[String]) {
    lines.iter().position(|line| line == STDOUT).map_or((lines, &[]), |at| (&lines[..at], &lines[at + 1..]))
}

fn find_error(lines: &[String]) -> Option<Error> {
    let mut tail = Tail::default();
    lines.iter().for_each(|line| tail.push(line.clone()));
    tail.error
}

pub(crate) fn has_error(lines: &[String]) -> bool {
    find_error(lines).is_some()
}

/// Returns the error in `lines`, as one line. Without a known form of error, returns the last line that says something.
/// Lines of stdout count only if they have the only error.
pub(crate) fn error_line(lines: &[String]) -> Option<String> {
    let (lines, stdout) = split(lines);
    let Some(error) = find_error(lines).or_else(|| find_error(stdout)) else {
        // Python quotes the source below a warning or a frame.
        let is_source = |at: usize| {
            let above = at.checked_sub(1).map_or("", |above| lines[above].trim_start());
            lines[at].starts_with(' ') && (above.contains("Warning: ") || above.starts_with("File \""))
        };
        let said = (0..lines.len()).filter(|&at| !is_source(at)).map(|at| &lines[at]);
        let mut said = said.filter(|line| !line.trim().is_empty());
        let telling = said.clone().rfind(|line| !is_frame(line) && !is_footer(line));
        return telling.or(said.next_back()).map(|line| line.trim().to_owned());
    };
    let mut text = error.lines[0].trim().trim_start_matches("| ").to_owned();
    // Rust, C++ and Java's launcher put the message on the next line.
    if let Some(next) = error.lines.get(1).filter(|line| !is_frame(line)).map(|line| line.trim())
        && (text.ends_with(':') || next.starts_with("what():") || next.starts_with("java."))
    {
        text = format!("{text} {next}").trim_end().to_owned();
    }
    Some(match error.cause {
        Some(cause) => format!("{text}; {cause}"),
        None => text,
    })
}

fn is_error(text: &str) -> bool {
    let begins = |with: &&str| text.get(..with.len()).is_some_and(|start| start.eq_ignore_ascii_case(with));
    names_exception(text)
        || BEGINNINGS.iter().any(begins)
        || PARTS.iter().any(|part| text.contains(part))
        || text.contains(": ") && ENDS.iter().any(|end| text.ends_with(end))
}

/// Whether a line begins with a name such as `TypeError` or `java.io.IOException`, and not with a sentence.
fn names_exception(text: &str) -> bool {
    let name = text.split([':', '[']).next().unwrap_or_default().trim_end();
    !name.contains(' ') && (name.ends_with("Error") || name.ends_with("Exception"))
}

/// Whether a line is a frame of a stack trace.
fn is_frame(line: &str) -> bool {
    let text = line.trim_start();
    let after_number = text.trim_start_matches(|it: char| it.is_ascii_digit());
    let is_numbered = after_number.len() < text.len() && after_number.starts_with(": ");
    let begins = ["at ", "from ", "File \"", "#", "... "].iter().any(|it| text.starts_with(it));
    text.len() < line.len() && (begins || is_numbered || text.contains(".go:") || text.contains(".s:"))
}

fn is_footer(line: &str) -> bool {
    FOOTERS.iter().any(|it| line.starts_with(it)) || line.ends_with(" errors") && line.split(' ').count() == 2
}

/// Whether a line neither names an error nor shows that the program went on: it is empty, indented, an item of a list,
/// a footer, or the value of a register.
fn is_aside(line: &str) -> bool {
    let mut words = line.split_whitespace().skip(1);
    let is_register = words.next().is_some_and(|it| it.starts_with("0x")) && words.next().is_none();
    line.chars().next().is_none_or(char::is_whitespace) || line.starts_with("- ") || is_footer(line) || is_register
}

#[cfg(test)]
mod tests;
