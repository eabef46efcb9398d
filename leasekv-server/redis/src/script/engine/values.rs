//! Converts a request's words and a command's reply to values on Lua's stack, and a script's result to a reply.

use std::borrow::Cow;

use super::meter::Meter;
use super::stack::{Item, Stack, Table};
use crate::LogVersion;
use crate::errors::Error;
use crate::number::{Digits, integer};
use crate::reply::{Protocol, Reply};
use crate::script::Words;
use crate::script::arguments::truncated;
use crate::script::error::ScriptError;
use crate::script::host::{Account, Host};
use crate::script::replies::until_nul;

/// The maximum nesting depth of tables in a script's result.
const MAX_DEPTH: usize = 500;
/// The work of converting one value.
const VALUE_STEPS: usize = 10;
/// A longer list starts with this capacity and then grows, because that is how the meter learns of large tables.
const MAX_FIRST_CAPACITY: usize = 1024;

type Result<T = ()> = std::result::Result<T, ScriptError>;

/// Pushes a table for `len` elements, none of which is nil. It ends up with the capacity that it has in Redis, where it
/// grows with each element. Scripts can tell, because the capacity decides `#` once a table has holes.
fn push_list(stack: &mut Stack<'_>, len: usize) {
    let capacity = if len == 0 { 0 } else { len.min(MAX_FIRST_CAPACITY).next_power_of_two() };
    stack.push_table(capacity as u16, 0);
}

/// Pushes `KEYS` or `ARGV`.
pub(super) fn push_words(stack: &mut Stack<'_>, words: Words<'_>) -> Result {
    push_list(stack, words.len());
    for (index, word) in words.iter().enumerate() {
        stack.meter().spend(1)?;
        stack.push_number((index + 1) as f64);
        stack.push_string(word);
        stack.set()?;
    }
    Ok(())
}

/// Pushes a table with only the field `name`, whose value `push` pushes.
fn push_record(stack: &mut Stack<'_>, name: &str, push: impl FnOnce(&mut Stack<'_>) -> Result) -> Result {
    stack.push_table(0, 1);
    stack.push_string(name.as_bytes());
    push(stack)?;
    stack.set()
}

/// Pushes a table such as `{err = text}`.
pub(super) fn push_text_record(stack: &mut Stack<'_>, name: &str, text: &[u8]) {
    let pushed = push_record(stack, name, |stack| {
        stack.push_string(text);
        Ok(())
    });
    pushed.expect("the table has room, and a string is a valid key");
}

/// Pushes the first reply in `bytes`, and advances `bytes` past it.
///
/// # Panics
/// If the bytes were not encoded by [`Reply`].
pub(super) fn push_reply(stack: &mut Stack<'_>, bytes: &mut &[u8], host: &Host) -> Result {
    stack.meter().spend(VALUE_STEPS)?;
    let end = bytes.iter().position(|&byte| byte == b'\r').expect("each line has an end");
    let (kind, line) = (bytes[0], &bytes[1..end]);
    *bytes = &bytes[end + 2..];
    let number = || integer(line).expect("a number");
    match kind {
        b'+' => push_text_record(stack, "ok", line),
        b'-' => {
            push_text_record(stack, "err", line);
            // Redis adds this field to its error tables. We do not use the field, but scripts can see it.
            stack.push_string(b"ignore_error_stats_update");
            stack.push_boolean(true);
            stack.set()?;
        }
        b':' => stack.push_number(number() as f64),
        b'_' => stack.push_nil(),
        b',' => push_record(stack, "double", |stack| {
            stack.push_number(String::from_utf8_lossy(line).parse().expect("a double"));
            Ok(())
        })?,
        b'$' | b'=' => match usize::try_from(number()) {
            Ok(len) => {
                stack.meter().spend_on_string(len)?;
                let text = &bytes[..len];
                *bytes = &bytes[len + 2..];
                match kind {
                    b'$' => stack.push_string(text),
                    _ => push_record(stack, "verbatim_string", |stack| {
                        push_text_record(stack, "format", &text[..3]);
                        stack.push_string(b"string");
                        stack.push_string(&text[4..]);
                        stack.set()
                    })?,
                }
            }
            Err(_) => stack.push_boolean(false),
        },
        b'%' | b'~' => push_record(stack, if kind == b'%' { "map" } else { "set" }, |stack| {
            stack.push_table(0, 0);
            (0..number()).try_for_each(|_| {
                push_reply(stack, bytes, host)?;
                match kind {
                    b'%' => push_reply(stack, bytes, host)?,
                    _ => stack.push_boolean(true),
                }
                stack.set()
            })
        })?,
        _ => match number() {
            ..0 if LogVersion::new(host.version()).has_script_fixes() => stack.push_boolean(false),
            len => {
                // Only RESP3 has a reply that becomes nil.
                let has_no_nil = host.protocol.get() == Protocol::Resp2;
                push_list(stack, if has_no_nil { len.try_into().unwrap_or(0) } else { 0 });
                for index in 1..=len {
                    stack.meter().grow_table(index as usize - 1, true)?;
                    stack.push_number(index as f64);
                    push_reply(stack, bytes, host)?;
                    stack.set()?;
                }
            }
        },
    }
    Ok(())
}

/// Writes the value on top of the stack as the reply of a script.
pub(super) fn write_result(stack: &Stack<'_>, host: &Host, reply: &mut Reply<'_>) -> Result {
    let (start, digits) = (reply.position(), Digits::of(LogVersion::new(host.version())));
    Writer { reply, meter: stack.meter(), protocol: host.protocol.get(), digits, start, depth: 0 }.write(stack.peek(0))
}

struct Writer<'a, 'b> {
    reply: &'a mut Reply<'b>,
    meter: &'a Meter,
    /// The protocol that the script has chosen for its commands.
    protocol: Protocol,
    digits: Digits,
    /// Where the result begins in `reply`.
    start: usize,
    depth: usize,
}

impl Writer<'_, '_> {
    /// The fields that make a table something other than an array. The first one with a value of its type counts.
    const FIELDS: [&'static str; 7] = ["err", "ok", "double", "map", "set", "big_number", "verbatim_string"];

    fn write(&mut self, value: Item<'_>) -> Result {
        self.meter.spend(VALUE_STEPS)?;
        match value {
            Item::Number(number) => self.reply.integer(truncated(number)),
            Item::String(text) => {
                self.meter.spend_on_string(text.len())?;
                self.reply.bulk(text);
            }
            Item::Boolean(value) if self.protocol == Protocol::Resp3 => self.reply.boolean(value),
            Item::Boolean(true) => self.reply.integer(1),
            Item::Table(_) if self.depth == MAX_DEPTH => {
                return Err(ScriptError::Text(format!("the result has more than {MAX_DEPTH} levels").into_bytes()));
            }
            Item::Table(table) => {
                self.depth += 1;
                self.table(table)?;
                self.depth -= 1;
            }
            Item::Boolean(false) | Item::Nil | Item::Null | Item::Other(_) => self.reply.null(),
        }
        self.meter.hold(self.reply.position() - self.start)
    }

    fn table(&mut self, table: Table<'_>) -> Result {
        if table.may_have_fields() {
            for name in Self::FIELDS {
                if table.field(name, |value| self.field(name, value))? {
                    return Ok(());
                }
            }
        }
        let mut len = 0;
        while table.element(len + 1, |value| !matches!(value, Item::Nil)) {
            len += 1;
            self.meter.spend(1)?;
        }
        self.reply.array(len as usize);
        for index in 1..=len {
            table.element(index, |value| self.write(value))?;
        }
        Ok(())
    }

    /// Writes a table that has this one of the [`FIELDS`](Self::FIELDS). Returns whether the value has the right type.
    fn field(&mut self, name: &str, value: Item<'_>) -> Result<bool> {
        match (value, name) {
            (Item::String(error), "err") => self.reply.error(&Error::new(until_nul(error))),
            (Item::String(status), "ok") => {
                let mut status = Cow::Borrowed(until_nul(status));
                if memchr::memchr2(b'\r', b'\n', &status).is_some() {
                    status =
                        status.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }).collect();
                }
                self.reply.status(&status);
            }
            (Item::Number(double), "double") => self.digits.with_text(double, |text| self.reply.double(text)),
            (Item::Table(table), "map" | "set") => self.map_or_set(table, name == "map")?,
            (Item::String(number), "big_number") => self.reply.big_number(Error::new(number).text()),
            (Item::Table(parts), "verbatim_string") => {
                return parts.field("format", |format| parts.field("string", |text| self.verbatim(format, text)));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn verbatim(&mut self, format: Item<'_>, text: Item<'_>) -> Result<bool> {
        let (Item::String(format), Item::String(text)) = (format, text) else { return Ok(false) };
        self.meter.spend_on_string(text.len())?;
        self.reply.verbatim_as(format, text);
        Ok(true)
    }

    fn map_or_set(&mut self, table: Table<'_>, is_map: bool) -> Result {
        let mut count = 0;
        table.pairs(|_, _| {
            count += 1;
            self.meter.spend(VALUE_STEPS)
        })?;
        match is_map {
            true => self.reply.map(count),
            false => self.reply.set(count),
        }
        let mut write = |key: Item<'_>, value: Item<'_>| {
            self.write(key)?;
            if is_map { self.write(value) } else { Ok(()) }
        };
        table.pairs(|key, value| {
            count -= 1;
            write(key, value)
        })?;
        // The collector may have removed pairs from a weak table meanwhile. The reply must have the announced length.
        (0..count).try_for_each(|_| write(Item::Nil, Item::Nil))
    }
}
