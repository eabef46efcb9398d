//! The errors that library functions raise in a script.

use std::fmt;

use mlua::{Error, Lua, Value};

use super::arguments;
use super::budget::MAX_STEPS;
use super::replies::until_nul;
use crate::errors;

/// The name of the user's script in error messages. The `@` makes Lua print it like a file name.
pub(super) const SCRIPT: &str = "@user_script";
/// The same for a library of functions.
pub(super) const FUNCTION: &str = "@user_function";
/// The Lua chunk name of `library.lua`. The unusual name is easy to recognise and strip from error messages.
pub(super) const LIBRARY: &str = "@\x01";
/// The maximum number of Lua stack frames to search when looking for the script's current line number.
const MAX_LEVELS: usize = 30;

/// An error that a built-in function, such as `redis.call`, raises in a Lua script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ScriptError {
    /// An error message. Scripts see it as a plain string.
    Text(Vec<u8>),
    /// An error reply from a Redis command. Scripts see it as the table `{err = message}`.
    Reply(Vec<u8>),
    /// The script has reached a limit. Scripts cannot catch this error.
    BudgetExhausted,
}

impl ScriptError {
    /// Creates an error whose message is prefixed with the current line number, as in `user_script:3: text`.
    pub(super) fn at_current_line(lua: &Lua, text: &str) -> ScriptError {
        ScriptError::Text(format!("{}{text}", position(lua)).into_bytes())
    }

    /// Returns the message that the client gets if the script does not catch this error.
    pub(super) fn text(&self) -> Vec<u8> {
        match self {
            ScriptError::Text(text) => [b"ERR ", &text[..]].concat(),
            ScriptError::Reply(text) => text.clone(),
            ScriptError::BudgetExhausted => {
                format!("ERR the script was stopped: it may take up to {MAX_STEPS} steps").into_bytes()
            }
        }
    }
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.text()))
    }
}

impl std::error::Error for ScriptError {}

impl From<ScriptError> for Error {
    fn from(thrown: ScriptError) -> Error {
        Error::external(thrown)
    }
}

/// An error that nothing has caught.
#[derive(Clone, Debug)]
pub(super) struct Uncaught {
    pub(super) error: ScriptError,
    /// The script's line in which the error occurred; `None` if it is unknown.
    pub(super) line: Option<usize>,
}

impl Uncaught {
    /// Describes `problem`, which the running script has just thrown.
    pub(super) fn new(lua: &Lua, problem: &Value) -> Uncaught {
        Uncaught::in_chunk(lua, problem, SCRIPT)
    }

    /// Like [`new`](Self::new), for the user's code with the name `chunk`.
    pub(super) fn in_chunk(lua: &Lua, problem: &Value, chunk: &str) -> Uncaught {
        Uncaught { error: from_lua_value(problem).unwrap_or_else(|| uncaught(problem)), line: script_line(lua, chunk) }
    }

    /// Returns the error reply. `sha1` is that of the script.
    pub(super) fn reply(&self, sha1: &str) -> errors::Error {
        self.reply_in(sha1, SCRIPT)
    }

    /// Like [`reply`](Self::reply), for the script or function `name` in the code `chunk`.
    pub(super) fn reply_in(&self, name: &str, chunk: &str) -> errors::Error {
        let mut text = until_nul(&self.error.text()).to_vec();
        if let Some(line) = self.line {
            text.extend(format!(" script: {name}, on {chunk}:{line}.").into_bytes());
        }
        errors::Error::new(text)
    }
}

/// Builds the error for a script that throws a non-string value. As in Redis, `error({err = "x"})` makes `x` the error
/// reply.
fn uncaught(problem: &Value) -> ScriptError {
    match problem {
        Value::Table(table) => match table.raw_get::<Value>("err") {
            Ok(Value::String(text)) => ScriptError::Reply(text.as_bytes().to_vec()),
            _ => ScriptError::Text(b"table".to_vec()),
        },
        other => match arguments::text(other) {
            Some(text) => ScriptError::Text(text.to_vec()),
            None if other.is_boolean() => {
                ScriptError::Text(format!("{:?}", other.as_boolean() == Some(true)).into_bytes())
            }
            None => ScriptError::Text(arguments::type_name(other).as_bytes().to_vec()),
        },
    }
}

/// Converts a Lua error value to our error type. Returns `None` unless the value is a string or a wrapped Rust error.
pub(super) fn from_lua_value(problem: &Value) -> Option<ScriptError> {
    match problem {
        Value::Error(error) => Some(from_mlua_error(error)),
        Value::String(text) => {
            let text = text.as_bytes();
            let text = without_library(&text).to_vec();
            Some(ScriptError::Text(text))
        }
        _ => None,
    }
}

/// Extracts the `ScriptError` that an `mlua` error wraps. If there is none, builds one from the message of the root
/// cause.
pub(super) fn from_mlua_error(error: &Error) -> ScriptError {
    match error.downcast_ref::<ScriptError>() {
        Some(thrown) => thrown.clone(),
        None => {
            let cause = error.chain().last();
            let text = cause.map_or_else(|| error.to_string(), ToString::to_string);
            ScriptError::Text(text.into_bytes())
        }
    }
}

/// Strips the `file:line: ` prefix from an error message if the file is our internal `library.lua`.
fn without_library(text: &[u8]) -> &[u8] {
    let rest = text.strip_prefix(&LIBRARY.as_bytes()[1..]);
    let rest = rest.and_then(|rest| rest.strip_prefix(b":"));
    let line = |rest: &[u8]| rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let found = rest.and_then(|rest| rest[line(rest)..].strip_prefix(b": "));
    found.unwrap_or(text)
}

/// Returns the script's current position as a prefix for error messages, such as `user_script:1: `. Returns an empty
/// string if the position is unknown.
fn position(lua: &Lua) -> String {
    for level in 1..MAX_LEVELS {
        let found = lua.inspect_stack(level, |frame| {
            let source = frame.source();
            let is_library = source.source.as_deref() == Some(LIBRARY);
            let name = source.short_src.unwrap_or_default().into_owned();
            (is_library, name, frame.current_line())
        });
        match found {
            Some((true, ..)) => {}
            Some((_, name, Some(line))) => return format!("{name}:{line}: "),
            _ => break,
        }
    }
    String::new()
}

/// The number of the line that the script is executing. Error replies end with this number.
fn script_line(lua: &Lua, chunk: &str) -> Option<usize> {
    for level in 1..MAX_LEVELS {
        let line = lua.inspect_stack(level, |frame| {
            let is_script = frame.source().source.as_deref() == Some(chunk);
            is_script.then(|| frame.current_line()).flatten()
        })?;
        if line.is_some() {
            return line;
        }
    }
    None
}
