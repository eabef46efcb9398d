//! The Lua library `cjson`. Its output and error messages match those of Redis.

use std::borrow::Cow;

use mlua::{IntoLuaMulti, MultiValue, Result, Value};
use serde::{Deserialize, Serialize};

use super::arguments::Arguments;
use super::error::ScriptError;
use super::format;
use super::host::{Account, Function, Host, return_string};
use super::stack::{self, Item, RawStack, Table};

/// The maximum nesting depth when encoding or decoding JSON, whatever a script sets.
const MAX_DEPTH: usize = 1000;
/// The cost of processing one JSON value, in steps of the script's execution budget.
const VALUE_STEPS: usize = 10;

pub(super) const FUNCTIONS: &[(&str, Function)] = &[
    ("decode", decode),
    ("encode", encode),
    ("encode_number_precision", set_precision),
    ("encode_sparse_array", set_sparse),
];

/// The functions that legacy scripts lack.
pub(super) const MORE_FUNCTIONS: &[(&str, Function)] = &[
    ("decode_invalid_numbers", |args, host| set_switch(args, host, |settings| &mut settings.decodes_invalid)),
    ("decode_max_depth", |args, host| set_depth(args, host, |settings| &mut settings.decoded_depth)),
    ("encode_invalid_numbers", |args, host| {
        let mut settings = host.json.get();
        if args.has(1) {
            settings.invalid_is_null = args.text(1).is_ok_and(|text| *text == *b"null");
            host.json.set(settings);
        }
        match settings.invalid_is_null {
            true => "null".into_lua_multi(args.lua),
            false => set_switch(args, host, |settings| &mut settings.encodes_invalid),
        }
    }),
    ("encode_keep_buffer", |args, host| set_switch(args, host, |settings| &mut settings.keeps_buffer)),
    ("encode_max_depth", |args, host| set_depth(args, host, |settings| &mut settings.encoded_depth)),
];

/// The options of `cjson`. A script can change them for its own run.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct Settings {
    /// The number of significant digits.
    precision: usize,
    /// Whether a sparse array becomes an object. Otherwise it is an error.
    converts_sparse: bool,
    /// The threshold for sparse arrays: an array is sparse if `highest_index > sparse_ratio * element_count`. A ratio
    /// of 0 disables the check.
    sparse_ratio: usize,
    /// The length up to which an array never counts as sparse.
    safe_len: usize,
    encoded_depth: usize,
    decoded_depth: usize,
    /// Whether NaN and infinity are written as `null`.
    invalid_is_null: bool,
    /// Whether they are otherwise written by name, which is not JSON. If not, they are an error.
    encodes_invalid: bool,
    /// Whether numbers are read that JSON does not have, such as `NaN`, `01` and `0x1f`.
    decodes_invalid: bool,
    /// Has no effect.
    keeps_buffer: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            precision: 14,
            converts_sparse: false,
            sparse_ratio: 2,
            safe_len: 10,
            encoded_depth: MAX_DEPTH,
            decoded_depth: MAX_DEPTH,
            invalid_is_null: false,
            encodes_invalid: false,
            decodes_invalid: true,
            keeps_buffer: true,
        }
    }
}

/// Updates `setting` from the optional argument at `position`. Fails if the value is outside `range`.
fn update_setting(args: &Arguments, position: usize, range: (i64, i64), setting: &mut usize) -> Result<()> {
    let (low, high) = range;
    let number = args.int_or(position, *setting as i64)?;
    if !(low..=high).contains(&number) {
        let problem = format!("expected integer between {low} and {high}");
        // As in Redis, the error message blames argument 1, whichever argument is wrong.
        return Err(args.bad_argument(1, &problem));
    }
    *setting = number as usize;
    Ok(())
}

/// Updates `setting` from the optional first argument.
fn update_switch(args: &Arguments, host: &Host, setting: &mut bool) -> Result<()> {
    match args.get(1) {
        Value::Nil => {}
        Value::Boolean(is_on) => *setting = *is_on,
        _ => match &*args.text(1)? {
            option @ (b"on" | b"off") if !host.is_legacy() => *setting = option == b"on",
            option => {
                let option = String::from_utf8_lossy(option);
                return Err(args.bad_argument(1, &format!("invalid option '{option}'")));
            }
        },
    }
    Ok(())
}

fn set_switch(args: &Arguments, host: &Host, field: fn(&mut Settings) -> &mut bool) -> Result<MultiValue> {
    check_count(args, 1)?;
    let mut settings = host.json.get();
    update_switch(args, host, field(&mut settings))?;
    host.json.set(settings);
    (*field(&mut settings)).into_lua_multi(args.lua)
}

fn set_depth(args: &Arguments, host: &Host, field: fn(&mut Settings) -> &mut usize) -> Result<MultiValue> {
    check_count(args, 1)?;
    let mut settings = host.json.get();
    update_setting(args, 1, (1, i32::MAX.into()), field(&mut settings))?;
    host.json.set(settings);
    (*field(&mut settings)).into_lua_multi(args.lua)
}

fn check_count(args: &Arguments, most: usize) -> Result<()> {
    match args.count() > most {
        true => Err(args.bad_argument(most + 1, "found too many arguments")),
        false => Ok(()),
    }
}

/// `cjson.encode_number_precision(digits)`.
fn set_precision(args: &Arguments, host: &Host) -> Result<MultiValue> {
    check_count(args, 1)?;
    let mut settings = host.json.get();
    update_setting(args, 1, (1, 14), &mut settings.precision)?;
    host.json.set(settings);
    settings.precision.into_lua_multi(args.lua)
}

/// `cjson.encode_sparse_array(convert, ratio, safe)`.
fn set_sparse(args: &Arguments, host: &Host) -> Result<MultiValue> {
    check_count(args, 3)?;
    let mut settings = host.json.get();
    update_switch(args, host, &mut settings.converts_sparse)?;
    let range = (0, i32::MAX.into());
    update_setting(args, 2, range, &mut settings.sparse_ratio)?;
    update_setting(args, 3, range, &mut settings.safe_len)?;
    host.json.set(settings);
    let Settings { converts_sparse, sparse_ratio, safe_len, .. } = settings;
    (converts_sparse, sparse_ratio, safe_len).into_lua_multi(args.lua)
}

fn encode(args: &Arguments, host: &Host) -> Result<MultiValue> {
    if args.count() != 1 {
        return Err(args.bad_argument(1, "expected 1 argument"));
    }
    let mut text = Vec::with_capacity(256);
    stack::read(args.lua, args.get(1), |value| write(args, host, value, 0, &mut text))?;
    return_string(args, host, &text)
}

fn write(args: &Arguments, host: &Host, value: Item, depth: usize, to: &mut Vec<u8>) -> Result<()> {
    host.budget.spend(VALUE_STEPS)?;
    host.budget.hold(to.len())?;
    let number = match value {
        Item::Number(number) => number,
        Item::Nil | Item::Null => {
            to.extend_from_slice(b"null");
            return Ok(());
        }
        Item::Boolean(value) => {
            to.extend_from_slice(if value { b"true" } else { b"false" });
            return Ok(());
        }
        Item::String(text) => return write_text(host, text, to),
        Item::Table(table) => return write_table(args, host, table, depth + 1, to),
        Item::Other(kind) => return Err(args.error(&format!("Cannot serialise {kind}: type not supported"))),
    };
    let settings = host.json.get();
    match number.is_finite() {
        false if settings.invalid_is_null => to.extend_from_slice(b"null"),
        false if !settings.encodes_invalid => {
            return Err(args.error("Cannot serialise number: must not be NaN or Inf"));
        }
        false if number.is_nan() => to.extend_from_slice(b"nan"),
        _ => to.extend(format::general(number, settings.precision)),
    }
    Ok(())
}

fn write_table(args: &Arguments, host: &Host, table: Table, depth: usize, to: &mut Vec<u8>) -> Result<()> {
    if depth > host.json.get().encoded_depth.min(MAX_DEPTH) {
        let what = if host.is_legacy() { "depth" } else { "nesting" };
        let text = format!("Cannot serialise, excessive {what} ({depth})");
        return Err(args.error(&text));
    }
    let len = array_len(args, host, table)?;
    if len > 0 {
        to.push(b'[');
        for index in 1..=len {
            if index > 1 {
                to.push(b',');
            }
            table.element(index.try_into().unwrap_or(i32::MAX), |value| write(args, host, value, depth, to))?;
        }
        to.push(b']');
        return Ok(());
    }
    to.push(b'{');
    let mut is_first = true;
    table.pairs(|key, value| {
        if !is_first {
            to.push(b',');
        }
        is_first = false;
        match key {
            Item::String(text) => write_text(host, text, to)?,
            Item::Number(_) => {
                to.push(b'"');
                write(args, host, key, depth, to)?;
                to.push(b'"');
            }
            _ => {
                let kind = key.type_name();
                return Err(args.error(&format!("Cannot serialise {kind}: table key must be a number or string")));
            }
        }
        to.push(b':');
        write(args, host, value, depth, to)
    })?;
    to.push(b'}');
    Ok(())
}

/// The length of the JSON array for a table; 0 if the table is empty or must be encoded as an object.
fn array_len(args: &Arguments, host: &Host, table: Table) -> Result<usize> {
    let (mut len, mut count) = (0, 0);
    // The first key that is no index ends the search, with `None`.
    let searched = table.pairs(|key, _| {
        host.budget.spend(VALUE_STEPS).map_err(Some)?;
        (len, count) = (len.max(key.as_index().ok_or(None)? as usize), count + 1);
        Ok::<(), Option<ScriptError>>(())
    });
    if let Err(error) = searched {
        return error.map_or(Ok(0), |error| Err(error.into()));
    }
    let settings = host.json.get();
    let ratio = settings.sparse_ratio;
    match ratio > 0 && len > ratio.saturating_mul(count) && len > settings.safe_len {
        true if settings.converts_sparse => Ok(0),
        true => Err(args.error("Cannot serialise table: excessively sparse array")),
        false => Ok(len),
    }
}

fn write_text(host: &Host, text: &[u8], to: &mut Vec<u8>) -> Result<()> {
    host.budget.spend_on_string(text.len())?;
    to.push(b'"');
    // Escapes can make a text six times as long.
    for part in text.chunks(1 << 16) {
        host.budget.hold(to.len() + part.len())?;
        write_escaped(part, to);
    }
    to.push(b'"');
    Ok(())
}

fn write_escaped(text: &[u8], to: &mut Vec<u8>) {
    // This test has no branches, so it takes many bytes at a time.
    if !text.iter().fold(false, |found, byte| found | matches!(byte, 0..32 | b'"' | b'\\' | b'/' | 127)) {
        return to.extend_from_slice(text);
    }
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'/' => to.extend([b'\\', byte]),
            8 => to.extend(b"\\b"),
            b'\t' => to.extend(b"\\t"),
            b'\n' => to.extend(b"\\n"),
            12 => to.extend(b"\\f"),
            b'\r' => to.extend(b"\\r"),
            0..32 | 127 => to.extend(format!("\\u{byte:04x}").into_bytes()),
            _ => to.push(byte),
        }
    }
}

fn decode(args: &Arguments, host: &Host) -> Result<MultiValue> {
    if args.count() != 1 {
        return Err(args.bad_argument(1, "expected 1 argument"));
    }
    let text = args.text(1)?;
    host.budget.spend_on_string(text.len())?;
    if let [0, ..] | [_, 0, ..] = *text {
        return Err(args.error("JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut reader = Reader {
        text: &text,
        at: 0,
        budget: &*host.budget,
        depth: 0,
        settings: host.json.get(),
        is_legacy: host.is_legacy(),
    };
    let found = reader.next();
    let value = stack::build(args.lua, |to| {
        reader.value(found, to)?;
        let (end, at) = reader.next();
        match end {
            Token::End => Ok(()),
            other => Err(DecodeError::unexpected("the end", &other, at)),
        }
    });
    match value {
        Ok(value) => value.into_lua_multi(args.lua),
        Err(DecodeError::Text(text)) => Err(args.error(&text)),
        Err(DecodeError::Other(error)) => Err(error),
    }
}

#[derive(Debug)]
enum Token<'a> {
    Punctuation(u8),
    Text(Cow<'a, [u8]>),
    Number(f64),
    Boolean(bool),
    Null,
    End,
    /// Malformed JSON, with a description for the error message.
    Invalid(&'static str),
}

impl Token<'_> {
    /// The name of the token in error messages.
    fn name(&self) -> &'static str {
        match self {
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::Text(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(problem) => problem,
        }
    }
}

enum DecodeError {
    Text(String),
    Other(mlua::Error),
}

impl DecodeError {
    fn unexpected(wanted: &str, found: &Token, at: usize) -> DecodeError {
        let (found, position) = (found.name(), at + 1);
        DecodeError::Text(format!("Expected {wanted} but found {found} at character {position}"))
    }
}

impl<E: Into<mlua::Error>> From<E> for DecodeError {
    fn from(error: E) -> DecodeError {
        DecodeError::Other(error.into())
    }
}

struct Reader<'a> {
    text: &'a [u8],
    at: usize,
    budget: &'a dyn Account,
    depth: usize,
    settings: Settings,
    is_legacy: bool,
}

impl<'a> Reader<'a> {
    /// Reads the next token. Returns it with its position.
    fn next(&mut self) -> (Token<'a>, usize) {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        let start = self.at;
        let rest = &self.text[start..];
        let token = match rest {
            [] => Token::End,
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => {
                self.at += 1;
                Token::Punctuation(*mark)
            }
            [b'"', ..] => return self.string(start),
            [b'-' | b'0'..=b'9', ..] => self.number(),
            [b'+', ..] if self.settings.decodes_invalid && !self.is_legacy => self.number(),
            _ => {
                let words =
                    [(&b"true"[..], Token::Boolean(true)), (b"false", Token::Boolean(false)), (b"null", Token::Null)];
                let found = words.into_iter().find(|(word, _)| rest.starts_with(word));
                match found {
                    Some((word, token)) => {
                        self.at += word.len();
                        token
                    }
                    None => match not_finite(rest).filter(|_| self.settings.decodes_invalid) {
                        Some((number, len)) => {
                            self.at += len;
                            Token::Number(number)
                        }
                        None => Token::Invalid("invalid token"),
                    },
                }
            }
        };
        (token, start)
    }

    fn number(&mut self) -> Token<'a> {
        let rest = &self.text[self.at..];
        let sign = usize::from(matches!(rest[0], b'-' | b'+'));
        match &rest[sign..] {
            [b'0', b'0'..=b'9' | b'x' | b'X', ..] | [b'i' | b'I' | b'n' | b'N', ..]
                if !self.settings.decodes_invalid =>
            {
                return Token::Invalid("invalid number");
            }
            [b'0', b'x' | b'X', digits @ ..]
                if !self.is_legacy && digits.first().is_some_and(u8::is_ascii_hexdigit) =>
            {
                let digits = digits.iter().map_while(|&digit| char::from(digit).to_digit(16));
                let (len, size) = digits.fold((0, 0.0), |(len, size), digit| (len + 1, size * 16.0 + f64::from(digit)));
                self.at += sign + 2 + len;
                return Token::Number(if rest[0] == b'-' { -size } else { size });
            }
            _ => {}
        }
        if let Some((number, len)) = rest.strip_prefix(b"-").and_then(not_finite) {
            self.at += 1 + len;
            return Token::Number(-number);
        }
        let digits = |from: usize| {
            let digits = rest[from..].iter();
            from + digits.take_while(|byte| byte.is_ascii_digit()).count()
        };
        let mut end = digits(sign);
        if rest.get(end) == Some(&b'.') {
            end = digits(end + 1);
        }
        if matches!(rest.get(end), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(rest.get(end + 1), Some(b'+' | b'-')));
            let after = digits(end + 1 + sign);
            if after > end + 1 + sign {
                end = after;
            }
        }
        let number = str::from_utf8(&rest[..end]).ok();
        match number.and_then(|number| number.parse().ok()) {
            Some(number) => {
                self.at += end;
                Token::Number(number)
            }
            None => Token::Invalid("invalid number"),
        }
    }

    fn string(&mut self, start: usize) -> (Token<'a>, usize) {
        self.at += 1;
        let rest = &self.text[self.at..];
        if let Some(end) = memchr::memchr3(b'"', b'\\', 0, rest).filter(|end| rest[*end] == b'"') {
            self.at += end + 1;
            return (Token::Text(rest[..end].into()), start);
        }
        let mut text = Vec::new();
        loop {
            let rest = &self.text[self.at..];
            match *rest {
                [b'"', ..] => {
                    self.at += 1;
                    return (Token::Text(text.into()), start);
                }
                [] | [0, ..] => return (Token::Invalid("unexpected end of string"), self.at),
                [b'\\', b'u', ..] => match escaped(rest) {
                    Some((character, len)) => {
                        let mut bytes = [0; 4];
                        text.extend_from_slice(character.encode_utf8(&mut bytes).as_bytes());
                        self.at += len;
                    }
                    None => return (Token::Invalid("invalid unicode escape code"), self.at),
                },
                [b'\\', letter, ..] => {
                    text.push(match letter {
                        b'"' | b'\\' | b'/' => letter,
                        b'b' => 8,
                        b'f' => 12,
                        b'n' => b'\n',
                        b'r' => b'\r',
                        b't' => b'\t',
                        _ => return (Token::Invalid("invalid escape code"), self.at),
                    });
                    self.at += 2;
                }
                [_, ..] => {
                    let len = 1 + rest[1..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)).count();
                    text.extend_from_slice(&rest[..len]);
                    self.at += len;
                }
            }
        }
    }

    /// Pushes the value that begins with `token`.
    fn value(&mut self, (token, at): (Token, usize), to: &mut RawStack) -> std::result::Result<(), DecodeError> {
        self.budget.spend(VALUE_STEPS)?;
        match token {
            Token::Text(text) => to.push_string(&text),
            Token::Number(number) => to.push_number(number),
            Token::Boolean(value) => to.push_boolean(value),
            Token::Null => to.push_null(),
            Token::Punctuation(begin @ (b'{' | b'[')) => {
                self.depth += 1;
                if self.depth > self.settings.decoded_depth.min(MAX_DEPTH) {
                    let (depth, position) = (self.depth, at + 1);
                    return Err(DecodeError::Text(format!(
                        "Found too many nested data structures ({depth}) at character {position}"
                    )));
                }
                to.push_table(0, 0);
                match begin {
                    b'{' => self.object(to)?,
                    _ => self.array(to)?,
                }
                self.depth -= 1;
            }
            other => return Err(DecodeError::unexpected("value", &other, at)),
        }
        Ok(())
    }

    fn object(&mut self, to: &mut RawStack) -> std::result::Result<(), DecodeError> {
        let mut next = self.next();
        if let Token::Punctuation(b'}') = next.0 {
            return Ok(());
        }
        let mut len = 0;
        loop {
            let Token::Text(key) = next.0 else {
                return Err(DecodeError::unexpected("object key string", &next.0, next.1));
            };
            let colon = self.next();
            let Token::Punctuation(b':') = colon.0 else {
                return Err(DecodeError::unexpected("colon", &colon.0, colon.1));
            };
            let value = self.next();
            to.push_string(&key);
            self.value(value, to)?;
            self.budget.grow_table(len, false)?;
            to.set()?;
            len += 1;
            next = self.next();
            match next.0 {
                Token::Punctuation(b'}') => return Ok(()),
                Token::Punctuation(b',') => next = self.next(),
                other => {
                    return Err(DecodeError::unexpected("comma or object end", &other, next.1));
                }
            }
        }
    }

    fn array(&mut self, to: &mut RawStack) -> std::result::Result<(), DecodeError> {
        let mut next = self.next();
        if let Token::Punctuation(b']') = next.0 {
            return Ok(());
        }
        for index in 1.. {
            to.push_number(index as f64);
            self.value(next, to)?;
            self.budget.grow_table(index - 1, true)?;
            to.set()?;
            next = self.next();
            match next.0 {
                Token::Punctuation(b']') => break,
                Token::Punctuation(b',') => next = self.next(),
                other => {
                    return Err(DecodeError::unexpected("comma or array end", &other, next.1));
                }
            }
        }
        Ok(())
    }
}

/// Reads `NaN`, `Inf` or `Infinity` at the beginning of a text, and returns its value and length. These are not valid
/// JSON, but a script may have to decode data from a client in Python, whose `json` module writes such numbers.
fn not_finite(text: &[u8]) -> Option<(f64, usize)> {
    let names = [("infinity", f64::INFINITY), ("inf", f64::INFINITY), ("nan", f64::NAN)];
    let found = names.into_iter().find(|(name, _)| {
        let start = text.get(..name.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(name.as_bytes()))
    });
    found.map(|(name, number)| (number, name.len()))
}

/// Decodes the `\uXXXX` escape at the start of `text`, or both escapes of a surrogate pair. Returns the character and
/// the number of bytes consumed.
fn escaped(text: &[u8]) -> Option<(char, usize)> {
    let unit = |from: usize| {
        let digits = text.get(from..from + 6)?.strip_prefix(b"\\u")?;
        let is_hex = digits.iter().all(u8::is_ascii_hexdigit);
        let digits = str::from_utf8(digits).ok().filter(|_| is_hex)?;
        u16::from_str_radix(digits, 16).ok()
    };
    let first = unit(0)?;
    match char::from_u32(first.into()) {
        Some(character) => Some((character, 6)),
        None => {
            let character = char::decode_utf16([first, unit(6)?]).next()?.ok()?;
            Some((character, 12))
        }
    }
}
