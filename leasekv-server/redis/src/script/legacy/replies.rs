//! Converts command replies to Lua values, and a script's result to a reply.

use mlua::{IntoLua, IntoLuaMulti, Lua, MultiValue, Result, Table, Value};

use crate::LogVersion;
use crate::errors::Error;
use crate::number::integer;
use crate::reply::{Protocol, Reply};
use crate::script::arguments::{Arguments, text, truncated};
use crate::script::error::ScriptError;
use crate::script::format;
use crate::script::host::{Account, Host};
use crate::script::replies::{error_table, status_table, until_nul};

/// The maximum nesting depth of tables in a script's result.
const MAX_DEPTH: usize = 100;
/// The number of steps charged to a script's execution budget for converting one value between RESP and Lua.
const VALUE_STEPS: usize = 10;

/// What `redis.call` does with a command's reply if `raises` is set, and otherwise what `redis.pcall` does.
pub(super) fn returned(args: &Arguments, host: &Host, mut reply: &[u8], raises: bool) -> Result<MultiValue> {
    match reply.strip_prefix(b"-") {
        Some(error) if raises => {
            let text = error.strip_suffix(b"\r\n").unwrap_or(error);
            Err(ScriptError::Reply(text.to_vec()).into())
        }
        _ => to_lua(args.lua, &mut reply, &*host.budget, LogVersion::new(host.version()))?.into_lua_multi(args.lua),
    }
}

/// Converts the first reply in `bytes` to a Lua value, and advances `bytes` past that reply. `version` is the log
/// format version: null arrays and doubles are converted as in Redis only from version 4 on.
///
/// # Panics
/// If the bytes were not encoded by [`Reply`], or if `version` is below 4 and they hold a double that is not an
/// integer.
fn to_lua(lua: &Lua, bytes: &mut &[u8], budget: &dyn Account, version: LogVersion) -> Result<Value> {
    budget.spend(VALUE_STEPS)?;
    let kind = bytes[0];
    let end = memchr::memchr(b'\r', bytes).expect("each line has an end");
    let line = &bytes[1..end];
    *bytes = &bytes[end + 2..];
    let number = || integer(line).expect("a number");
    match kind {
        b'+' => Ok(Value::Table(status_table(lua, line)?)),
        b'-' => {
            let table = error_table(lua, line)?;
            // Redis adds this field to its error tables. We do not use the field, but scripts can see it.
            table.raw_set("ignore_error_stats_update", true)?;
            Ok(Value::Table(table))
        }
        b':' => Ok(Value::Number(number() as f64)),
        b'_' => Ok(Value::Nil),
        b'*' if number() < 0 && version.has_script_fixes() => Ok(Value::Boolean(false)),
        b',' if version.has_script_fixes() => {
            let double: f64 = String::from_utf8_lossy(line).parse().expect("a double");
            wrapped(lua, "double", double)
        }
        b'$' | b'=' => {
            let Ok(len) = usize::try_from(number()) else {
                return Ok(Value::Boolean(false));
            };
            budget.spend_on_string(len)?;
            let text = &bytes[..len];
            *bytes = &bytes[len + 2..];
            match kind {
                b'$' => Ok(Value::String(lua.create_string(text)?)),
                _ => {
                    let table = lua.create_table()?;
                    table.raw_set("format", lua.create_string(&text[..3])?)?;
                    table.raw_set("string", lua.create_string(&text[4..])?)?;
                    wrapped(lua, "verbatim_string", table)
                }
            }
        }
        b'%' => {
            let table = lua.create_table()?;
            for _ in 0..number() {
                let key = to_lua(lua, bytes, budget, version)?;
                table.raw_set(key, to_lua(lua, bytes, budget, version)?)?;
            }
            wrapped(lua, "map", table)
        }
        b'~' => {
            let table = lua.create_table()?;
            for _ in 0..number() {
                table.raw_set(to_lua(lua, bytes, budget, version)?, true)?;
            }
            wrapped(lua, "set", table)
        }
        _ => {
            let table = lua.create_table()?;
            for index in 1..=number() {
                table.raw_set(index, to_lua(lua, bytes, budget, version)?)?;
            }
            Ok(Value::Table(table))
        }
    }
}

fn wrapped(lua: &Lua, name: &str, inner: impl IntoLua) -> Result<Value> {
    let table = lua.create_table()?;
    table.raw_set(name, inner)?;
    Ok(Value::Table(table))
}

/// Writes a script's result as a RESP reply.
pub(super) struct Writer<'a, 'b> {
    reply: &'a mut Reply<'b>,
    host: &'a Host,
    /// Where the result begins in `reply`.
    start: usize,
    depth: usize,
}

impl<'a, 'b> Writer<'a, 'b> {
    pub(super) fn new(reply: &'a mut Reply<'b>, host: &'a Host) -> Writer<'a, 'b> {
        let start = reply.position();
        Writer { reply, host, start, depth: 0 }
    }

    /// Encodes a script's return value as a RESP reply.
    ///
    /// # Errors
    /// If the value is too large or too deeply nested, or if a map key or set member is a table or a function.
    pub(super) fn write(&mut self, value: &Value) -> Result<()> {
        self.host.budget.spend(VALUE_STEPS)?;
        match value {
            Value::Integer(number) => self.reply.integer(*number),
            Value::Number(number) => self.reply.integer(truncated(*number)),
            Value::String(text) => {
                let text = text.as_bytes();
                self.host.budget.spend_on_string(text.len())?;
                self.reply.bulk(&text);
            }
            Value::Boolean(value) => match (self.host.protocol.get(), value) {
                (Protocol::Resp3, _) => self.reply.boolean(*value),
                (Protocol::Resp2, true) => self.reply.integer(1),
                (Protocol::Resp2, false) => self.reply.null(),
            },
            Value::Table(table) => {
                self.depth += 1;
                if self.depth > MAX_DEPTH {
                    let text = format!("the result has more than {MAX_DEPTH} levels");
                    return Err(ScriptError::Text(text.into_bytes()).into());
                }
                self.table(table)?;
                self.depth -= 1;
            }
            _ => self.reply.null(),
        }
        Ok(self.host.budget.hold(self.reply.position() - self.start)?)
    }

    fn table(&mut self, table: &Table) -> Result<()> {
        let field = |name: &str| table.raw_get::<Value>(name);
        if let Value::String(error) = field("err")? {
            self.reply.error(&Error::new(until_nul(&error.as_bytes())));
            return Ok(());
        }
        if let Value::String(status) = field("ok")? {
            let mut status = until_nul(&status.as_bytes()).to_vec();
            for byte in &mut status {
                if matches!(byte, b'\r' | b'\n') {
                    *byte = b' ';
                }
            }
            self.reply.status(&status);
            return Ok(());
        }
        if let double @ (Value::Integer(_) | Value::Number(_)) = field("double")? {
            let double = double.as_number().or(double.as_integer().map(|it| it as f64));
            let text = format::general(double.unwrap_or_default(), 17);
            self.reply.double(&text);
            return Ok(());
        }
        if let Value::Table(map) = field("map")? {
            let count = self.count(&map)?;
            self.reply.map(count);
            return map.for_each(|key: Value, value: Value| {
                self.write(&key)?;
                self.write(&value)
            });
        }
        if let Value::Table(set) = field("set")? {
            let count = self.count(&set)?;
            self.reply.set(count);
            return set.for_each(|key: Value, _: Value| self.write(&key));
        }
        if let Value::String(number) = field("big_number")? {
            let number = Error::new(number.as_bytes().to_vec());
            self.reply.big_number(number.text());
            return Ok(());
        }
        if let Value::Table(verbatim) = field("verbatim_string")? {
            let parts = (verbatim.raw_get("format")?, verbatim.raw_get("string")?);
            if let (Value::String(format), Value::String(string)) = parts {
                let string = string.as_bytes();
                self.host.budget.spend_on_string(string.len())?;
                self.reply.verbatim_as(&format.as_bytes(), &string);
                return Ok(());
            }
        }
        // Read the elements one by one. `mlua` can hold references to only a few thousand Lua values at a time.
        let value = |index: usize| table.raw_get::<Value>(index);
        let mut len = 0;
        while !value(len + 1)?.is_nil() {
            len += 1;
            self.host.budget.spend(1)?;
        }
        self.reply.array(len);
        (1..=len).try_for_each(|index| self.write(&value(index)?))
    }

    /// Returns the number of keys in a map or a set. Fails if a key is a table or a function: Lua orders such keys by
    /// memory address, so the order would differ between servers.
    fn count(&self, table: &Table) -> Result<usize> {
        let mut count = 0;
        for pair in table.pairs::<Value, Value>() {
            self.host.budget.spend(VALUE_STEPS)?;
            let (key, _) = pair?;
            if text(&key).is_none() && !key.is_boolean() {
                let text = "a map or set can only have strings, numbers and booleans";
                return Err(ScriptError::Text(text.into()).into());
            }
            count += 1;
        }
        Ok(count)
    }
}
