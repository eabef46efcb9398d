//! Lua's `string` library, reimplemented so that its work is charged to the script's execution budget.

use mlua::{IntoLuaMulti, MultiValue, Result, Value};

use super::pattern::{self, Capture, Match};
use crate::script::arguments::{Arguments, truncated};
use crate::script::error::ScriptError;
use crate::script::format::Options;
use crate::script::host::{Function, Host, MAX_RESULTS, return_string};
use crate::script::replies::until_nul;

/// The `string.*` functions that Lua scripts can call.
pub(super) const FUNCTIONS: &[(&str, Function)] = &[
    ("byte", byte),
    ("char", char),
    ("find", |args, host| search(args, host, true)),
    ("format", format),
    ("lower", |args, host| map(args, host, |text| text.to_ascii_lowercase())),
    ("match", |args, host| search(args, host, false)),
    ("rep", rep),
    ("reverse", |args, host| map(args, host, |text| text.iter().rev().copied().collect())),
    ("sub", sub),
    ("upper", |args, host| map(args, host, |text| text.to_ascii_uppercase())),
];
/// The Rust helpers with which `library.lua` implements `string.gsub` and `string.gmatch`.
pub(super) const HELPERS: &[(&str, Function)] = &[("gsub", gsub), ("gmatch", gmatch)];

fn map(args: &Arguments, host: &Host, change: fn(&[u8]) -> Vec<u8>) -> Result<MultiValue> {
    let text = args.text(1)?;
    host.budget.spend_on_string(text.len())?;
    return_string(args, host, &change(&text))
}

/// Converts a negative string index to a 1-based one: -1 becomes `len`, and anything before the start becomes 0. Other
/// indices are unchanged.
fn absolute_index(position: i64, len: usize) -> i64 {
    match position < 0 {
        true => (position + len as i64 + 1).max(0),
        false => position,
    }
}

/// Converts Lua string indices (1-based, inclusive, possibly negative) to a Rust range.
fn range(first: i64, last: i64, len: usize) -> std::ops::Range<usize> {
    let first = absolute_index(first, len).max(1) as usize - 1;
    let last = (absolute_index(last, len) as usize).min(len);
    first.min(last)..last
}

fn sub(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let text = args.text(1)?;
    let (first, last) = (args.integer(2)?, args.integer_or(3, -1)?);
    return_string(args, host, &text[range(first, last, text.len())])
}

fn byte(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let text = args.text(1)?;
    let first = args.integer_or(2, 1)?;
    let last = args.integer_or(3, absolute_index(first, text.len()))?;
    let bytes = &text[range(first, last, text.len())];
    if bytes.len() > MAX_RESULTS {
        return Err(args.error("stack overflow (string slice too long)"));
    }
    host.budget.spend(bytes.len())?;
    let bytes = bytes.iter().map(|&byte| Value::Integer(byte.into()));
    Ok(bytes.collect())
}

fn char(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let mut text = Vec::with_capacity(args.count());
    for number in 1..=args.count() {
        let byte = u8::try_from(args.int(number)?);
        text.push(byte.map_err(|_| args.bad_argument(number, "invalid value"))?);
    }
    return_string(args, host, &text)
}

fn rep(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let text = args.text(1)?;
    let count = usize::try_from(args.int(2)?).unwrap_or(0);
    host.budget.spend_on_string(text.len().saturating_mul(count))?;
    return_string(args, host, &text.repeat(count))
}

/// If pattern matching has failed, adds the current location in the script to the error message.
fn with_location<T>(args: &Arguments, found: std::result::Result<T, ScriptError>) -> Result<T> {
    found.map_err(|error| match error {
        ScriptError::Text(text) => args.error(&String::from_utf8_lossy(&text)),
        error => error.into(),
    })
}

/// Converts a capture group of a Lua pattern to a Lua value: the matched substring, or a position for the group `()`.
fn captured(args: &Arguments, host: &Host, text: &[u8], capture: Capture) -> Result<Value> {
    match capture {
        Capture::Substring(start, end) => {
            host.budget.spend_on_string(end - start)?;
            let part = args.lua.create_string(&text[start..end])?;
            Ok(Value::String(part))
        }
        Capture::Position(position) => Ok(Value::Integer(position as i64 + 1)),
        Capture::Open(_) => Err(args.error("unfinished capture")),
    }
}

/// Runs `string.find` or `string.match`.
fn search(args: &Arguments, host: &Host, is_find: bool) -> Result<MultiValue> {
    let (text, pattern) = (args.text(1)?, args.text(2)?);
    let from = absolute_index(args.integer_or(3, 1)?, text.len()) - 1;
    let from = (from.max(0) as usize).min(text.len());
    let is_plain = matches!(args.get(4), Value::Nil | Value::Boolean(false));
    let is_plain = !is_plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte));
    if is_find && is_plain {
        host.budget.spend_on_string(text.len() - from)?;
        let found = memchr::memmem::find(&text[from..], &pattern);
        return match found.map(|found| from + found) {
            Some(start) => (start + 1, start + pattern.len()).into_lua_multi(args.lua),
            None => Value::Nil.into_lua_multi(args.lua),
        };
    }
    let (is_anchored, pattern) = match pattern.strip_prefix(b"^") {
        Some(pattern) => (true, pattern),
        None => (false, &pattern[..]),
    };
    let found = pattern::find(&text, pattern, from, is_anchored, &*host.budget);
    let Some(found) = with_location(args, found)? else {
        return Value::Nil.into_lua_multi(args.lua);
    };
    let mut results = Vec::new();
    let captures = match is_find {
        true => {
            results.push(Value::Integer(found.start as i64 + 1));
            results.push(Value::Integer(found.end as i64));
            found.captures
        }
        false => found.results(),
    };
    for capture in captures {
        results.push(captured(args, host, &text, capture)?);
    }
    Ok(results.into_iter().collect())
}

/// One iteration of `string.gmatch`, called from Lua as `gmatch(text, pattern, at)`. Returns the position at which to
/// continue, followed by the captures. Returns nothing if there is no match.
fn gmatch(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let (text, pattern) = (args.text(1)?, args.text(2)?);
    let from = args.integer(3)? as usize - 1;
    if from > text.len() {
        return Ok(MultiValue::new());
    }
    let found = pattern::find(&text, &pattern, from, false, &*host.budget);
    let Some(found) = with_location(args, found)? else {
        return Ok(MultiValue::new());
    };
    let next = found.end + usize::from(found.end == found.start);
    let mut results = vec![Value::Integer(next as i64 + 1)];
    for capture in found.results() {
        results.push(captured(args, host, &text, capture)?);
    }
    Ok(results.into_iter().collect())
}

/// Finds the matches of `pattern` in `text`, for `string.gsub`. Stops after `limit` matches.
fn matches(args: &Arguments, host: &Host, text: &[u8], pattern: &[u8], limit: usize) -> Result<Vec<Match>> {
    let (is_anchored, pattern) = match pattern.strip_prefix(b"^") {
        Some(pattern) => (true, pattern),
        None => (false, pattern),
    };
    let mut all = Vec::new();
    let mut from = 0;
    while all.len() < limit && from <= text.len() {
        let found = pattern::find(text, pattern, from, is_anchored, &*host.budget);
        let Some(found) = with_location(args, found)? else {
            break;
        };
        from = found.end + usize::from(found.end == found.start);
        all.push(found);
        if is_anchored {
            break;
        }
    }
    Ok(all)
}

fn gsub_limit(args: &Arguments) -> Result<usize> {
    Ok(usize::try_from(args.int_or(4, i64::MAX)?).unwrap_or(0))
}

/// Implements `string.gsub`. If the replacement is a table or a function, this only finds the matches (see [`split`]),
/// and `library.lua` replaces them.
fn gsub(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let (text, pattern) = (args.text(1)?, args.text(2)?);
    if args.get(3).is_table() || args.get(3).is_function() {
        return split(args, host, &text, &pattern);
    }
    let Ok(new) = args.text(3) else {
        return Err(args.bad_argument(3, "string/function/table expected"));
    };
    let matches = matches(args, host, &text, &pattern, gsub_limit(args)?)?;
    let mut result = Vec::new();
    let mut copied = 0;
    for found in &matches {
        result.extend_from_slice(&text[copied..found.start]);
        copied = found.end;
        let before = result.len();
        let mut new = new.iter();
        while let Some(&byte) = new.next() {
            match (byte, new.as_slice().first()) {
                (b'%', Some(&digit)) => {
                    new.next();
                    match digit {
                        b'0' => result.extend_from_slice(&text[found.start..found.end]),
                        b'1'..=b'9' => {
                            let captures = found.results();
                            let capture = captures.get(usize::from(digit - b'1'));
                            let capture = capture.ok_or_else(|| args.error("invalid capture index"))?;
                            match *capture {
                                Capture::Substring(start, end) => {
                                    result.extend_from_slice(&text[start..end]);
                                }
                                Capture::Position(position) => {
                                    result.extend_from_slice((position + 1).to_string().as_bytes());
                                }
                                Capture::Open(_) => return Err(args.error("unfinished capture")),
                            }
                        }
                        other => result.push(other),
                    }
                }
                (b'%', None) => result.push(0),
                (byte, _) => result.push(byte),
            }
            host.budget.spend_on_string(result.len() - before)?;
        }
    }
    result.extend_from_slice(&text[copied..]);
    let mut results = return_string(args, host, &result)?;
    results.push_back(Value::Integer(matches.len() as i64));
    Ok(results)
}

/// Finds the matches for a `string.gsub` whose replacement is a table or a function. Returns two tables:
///
/// 1. The text around the matches, at indices 1, 3, 5 and so on. The replacements will go at the even indices.
/// 2. For each match, a table of its captures. The field `count` says how many, and `whole` is the matched text.
fn split(args: &Arguments, host: &Host, text: &[u8], pattern: &[u8]) -> Result<MultiValue> {
    let lua = args.lua;
    let parts = lua.create_table()?;
    let all = lua.create_table()?;
    let mut copied = 0;
    for (number, found) in (1..).zip(matches(args, host, text, pattern, gsub_limit(args)?)?) {
        host.budget.spend(20)?;
        let part = |start, end| captured(args, host, text, Capture::Substring(start, end));
        parts.raw_set(2 * number - 1, part(copied, found.start)?)?;
        // Reserve a slot for this match's replacement, which `library.lua` fills in. Use `false` as the placeholder,
        // because a Lua table with `nil` holes has no defined length.
        parts.raw_set(2 * number, false)?;
        copied = found.end;
        let captures = lua.create_table()?;
        for (index, capture) in (1..).zip(found.results()) {
            captures.raw_set(index, captured(args, host, text, capture)?)?;
        }
        captures.raw_set("count", found.results().len())?;
        captures.raw_set("whole", part(found.start, found.end)?)?;
        all.raw_set(number, captures)?;
    }
    let rest = captured(args, host, text, Capture::Substring(copied, text.len()))?;
    parts.raw_push(rest)?;
    (parts, all).into_lua_multi(lua)
}

fn format(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let template = args.text(1)?;
    let mut result = Vec::new();
    let mut rest = &template[..];
    let mut number = 1;
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte != b'%' {
            result.push(byte);
            continue;
        }
        if let Some(after) = rest.strip_prefix(b"%") {
            rest = after;
            result.push(b'%');
            continue;
        }
        number += 1;
        if number > args.count() {
            return Err(args.bad_argument(number, "no value"));
        }
        let options = options(args, &mut rest)?;
        let kind = rest.first().copied().unwrap_or(0);
        rest = rest.get(1..).unwrap_or_default();
        let text = match kind {
            b'c' => until_nul(&options.text(&[args.int(number)? as u8])).to_vec(),
            b'd' | b'i' => options.signed(args.integer(number)?),
            b'o' | b'u' | b'x' | b'X' => {
                let value = args.number(number)?;
                let unsigned = match value >= 2_f64.powi(63) {
                    true => truncated(value - 2_f64.powi(63)).cast_unsigned() ^ 1 << 63,
                    false => truncated(value).cast_unsigned(),
                };
                options.unsigned(kind, unsigned)
            }
            b'e' | b'E' | b'f' | b'g' | b'G' => options.float(kind, args.number(number)?),
            b'q' => {
                let text = args.text(number)?;
                host.budget.spend_on_string(2 * text.len())?;
                quoted(&text)
            }
            b's' => {
                let text = args.text(number)?;
                host.budget.spend_on_string(text.len())?;
                match options.precision.is_none() && text.len() >= 100 {
                    true => text.to_vec(),
                    // Cut the string at its first zero byte, as standard Lua does: it passes a string to C's `sprintf`
                    // if the string is short or the format has a precision.
                    false => options.text(until_nul(&text)),
                }
            }
            kind => {
                let kind = char::from(kind);
                return Err(args.error(&format!("invalid option '%{kind}' to 'format'")));
            }
        };
        result.extend_from_slice(&text);
        host.budget.spend_on_string(text.len())?;
    }
    return_string(args, host, &result)
}

/// Parses the flags, width and precision of a format specifier, such as the `-5.2` in `%-5.2f`.
fn options(args: &Arguments, rest: &mut &[u8]) -> Result<Options> {
    let mut options = Options::default();
    let mut flags = 0;
    while let [flag @ (b'-' | b'+' | b' ' | b'#' | b'0'), after @ ..] = *rest {
        match flag {
            b'-' => options.is_left = true,
            b'+' => options.has_plus = true,
            b' ' => options.has_space = true,
            b'#' => options.is_alternative = true,
            _ => options.has_zeros = true,
        }
        flags += 1;
        *rest = after;
    }
    if flags > 5 {
        return Err(args.error("invalid format (repeated flags)"));
    }
    options.width = two_digits(rest).unwrap_or(0);
    if let Some(after) = rest.strip_prefix(b".") {
        *rest = after;
        options.precision = Some(two_digits(rest).unwrap_or(0));
    }
    match rest.first() {
        Some(b'0'..=b'9') => Err(args.error("invalid format (width or precision too long)")),
        _ => Ok(options),
    }
}

fn two_digits(rest: &mut &[u8]) -> Option<usize> {
    let mut number = None;
    for _ in 0..2 {
        if let [digit @ b'0'..=b'9', after @ ..] = *rest {
            number = Some(number.unwrap_or(0) * 10 + usize::from(digit - b'0'));
            *rest = after;
        }
    }
    number
}

/// Quotes `text` as a Lua string literal, for the format `%q`.
fn quoted(text: &[u8]) -> Vec<u8> {
    let mut result = vec![b'"'];
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'\n' => result.extend([b'\\', byte]),
            b'\r' => result.extend(b"\\r"),
            0 => result.extend(b"\\000"),
            _ => result.push(byte),
        }
    }
    result.push(b'"');
    result
}
