//! The arguments of library functions, with Lua's conversions and errors.

use std::ops::Deref;

use mlua::{BorrowedBytes, Error, Lua, MultiValue, Result, Table, Value};

use super::error::ScriptError;
use super::format;

/// The arguments of a call. They are numbered from 1.
#[derive(Debug)]
pub(super) struct Arguments<'a> {
    pub(super) lua: &'a Lua,
    /// The name of the called function, for errors.
    name: &'static str,
    values: Vec<Value>,
}

/// The bytes of a Lua string, or of a number formatted as a string.
pub(super) enum Text {
    Lua(BorrowedBytes),
    Own(Vec<u8>),
}

impl Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Text::Lua(bytes) => bytes,
            Text::Own(bytes) => bytes,
        }
    }
}

/// The type of a value, as Lua names it.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) | Value::Error(_) => "userdata",
        other => other.type_name(),
    }
}

/// Converts a value like Lua's `tonumber`: accepts numbers and numeric strings.
pub(super) fn number(lua: &Lua, value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        Value::String(_) => lua.coerce_number(value.clone()).ok().flatten(),
        _ => None,
    }
}

/// Converts a Lua string or number to text. Returns `None` for other types.
pub(super) fn text(value: &Value) -> Option<Text> {
    match value {
        Value::String(text) => Some(Text::Lua(text.as_bytes())),
        Value::Integer(number) => Some(Text::Own(format::general(*number as f64, 14))),
        Value::Number(number) => Some(Text::Own(format::general(*number, 14))),
        _ => None,
    }
}

/// Truncates a number to an integer like a C cast on x86: NaN and out-of-range values become `i64::MIN`.
pub(super) fn truncated(number: f64) -> i64 {
    match number >= -(2_f64.powi(63)) && number < 2_f64.powi(63) {
        true => number as i64,
        false => i64::MIN,
    }
}

impl<'a> Arguments<'a> {
    pub(super) fn new(lua: &'a Lua, name: &'static str, values: MultiValue) -> Arguments<'a> {
        let values = values.into_vec();
        Arguments { lua, name, values }
    }

    pub(super) fn count(&self) -> usize {
        self.values.len()
    }

    /// The argument at `position`, counted from 1; `nil` if it was not passed.
    pub(super) fn get(&self, position: usize) -> &Value {
        self.values.get(position - 1).unwrap_or(&Value::Nil)
    }

    pub(super) fn has(&self, position: usize) -> bool {
        !self.get(position).is_nil()
    }

    pub(super) fn text(&self, position: usize) -> Result<Text> {
        text(self.get(position)).ok_or_else(|| self.wrong_type(position, "string"))
    }

    pub(super) fn number(&self, position: usize) -> Result<f64> {
        number(self.lua, self.get(position)).ok_or_else(|| self.wrong_type(position, "number"))
    }

    pub(super) fn integer(&self, position: usize) -> Result<i64> {
        Ok(truncated(self.number(position)?))
    }

    /// Returns an integer argument truncated to 32 bits, like a cast to `int` in Lua's C code.
    pub(super) fn int(&self, position: usize) -> Result<i64> {
        Ok((self.integer(position)? as i32).into())
    }

    pub(super) fn int_or(&self, position: usize, default: i64) -> Result<i64> {
        match self.has(position) {
            true => self.int(position),
            false => Ok(default),
        }
    }

    pub(super) fn integer_or(&self, position: usize, default: i64) -> Result<i64> {
        match self.has(position) {
            true => self.integer(position),
            false => Ok(default),
        }
    }

    pub(super) fn table(&self, position: usize) -> Result<&Table> {
        let table = self.get(position).as_table();
        table.ok_or_else(|| self.wrong_type(position, "table"))
    }

    fn wrong_type(&self, position: usize, wanted: &str) -> Error {
        let found = self.values.get(position - 1).map_or("no value", type_name);
        self.bad_argument(position, &format!("{wanted} expected, got {found}"))
    }

    /// Creates the error for an invalid argument. As in Lua, the argument's number in the message does not count the
    /// `self` of a method call.
    pub(super) fn bad_argument(&self, position: usize, problem: &str) -> Error {
        let name = self.name;
        let is_method = self.lua.inspect_stack(0, |frame| frame.names().name_what == Some("method"));
        let text = match (is_method == Some(true), position) {
            (true, 1) => format!("calling '{name}' on bad self ({problem})"),
            (true, _) => format!("bad argument #{} to '{name}' ({problem})", position - 1),
            (false, _) => format!("bad argument #{position} to '{name}' ({problem})"),
        };
        self.error(&text)
    }

    /// Creates an error that points to the current line of the script.
    pub(super) fn error(&self, text: &str) -> Error {
        ScriptError::at_current_line(self.lua, text).into()
    }
}
