//! Rewrites three Lua operators in a script, so that the server can limit the script's work and keep it deterministic.
//!
//! - `a .. b` can build a huge string in one instruction. It becomes `a .. joint .. b`, where `joint` is a helper
//!   object whose metamethod counts the bytes. Precedence and associativity stay the same.
//! - `a ^ b` can round differently on different processors. It becomes `a ^ joint ^ b`, so a metamethod computes it.
//! - `...` can copy any number of values in one instruction. It becomes the call `values(...)`, which counts them.
//!
//! Line numbers do not change.

use std::borrow::Cow;

use crate::keyspace::clock::SCRIPT_FIXES_VERSION;

/// The prefix of our own Lua globals. Scripts must not use names that start with it.
const RESERVED: &[u8] = b"__script_";
/// The name of the Lua object through which the server intercepts the operators `..` and `^`. For example, `a .. b` is
/// rewritten to `a .. __script_joint .. b`. Lua then calls the object's metamethod, which counts the concatenation
/// towards the script's work limit.
pub(super) const JOINT: &str = "__script_joint";
/// The name of a Lua helper function that is wrapped around each use of varargs (`...`). Expanding varargs copies every
/// value, and the helper counts those copies towards the script's work limit.
pub(super) const VALUES: &str = "__script_values";

/// A token's position relative to a Lua function's parameter list. Inside the list, `...` only declares varargs.
/// Elsewhere, `...` expands them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ParamsPosition {
    Outside,
    /// After the keyword `function`, but before the `(` of the parameter list.
    Before,
    Inside,
}

/// Rewrites a Lua script so that `..`, `^` and `...` go through our own functions. `version` is the log format version.
/// It affects where comments and strings end, because old log entries must replay with their original results.
///
/// # Errors
/// If the script uses a reserved name. The error is that name.
pub(super) fn rewrite(text: &[u8], version: u32) -> Result<Cow<'_, [u8]>, String> {
    let mut new = Vec::new();
    let (mut at, mut copied) = (0, 0);
    let mut position = ParamsPosition::Outside;
    // Whether the previous token was `...`, now rewritten to `values(...)`. Lua would read a following statement such
    // as `(f)()` as a continuation of that call, so a semicolon must go between them.
    let mut follows_values = false;
    while at < text.len() {
        let rest = &text[at..];
        let len = token(rest, version);
        let token = &rest[..len];
        let is_blank = token[0].is_ascii_whitespace() || token.starts_with(b"--");
        if follows_values && !is_blank {
            if matches!(token[0], b'(' | b'{' | b'[' | b'"' | b'\'' | b':') || token == b"." {
                new.extend_from_slice(&text[copied..at]);
                new.push(b';');
                copied = at;
            }
            follows_values = false;
        }
        match token {
            b"function" => position = ParamsPosition::Before,
            b"(" if position == ParamsPosition::Before => position = ParamsPosition::Inside,
            b")" if position == ParamsPosition::Inside => position = ParamsPosition::Outside,
            b".." | b"^" => {
                new.extend_from_slice(&text[copied..at]);
                new.extend_from_slice(&[token, JOINT.as_bytes(), token].concat());
                copied = at + len;
            }
            b"..." if position != ParamsPosition::Inside => {
                new.extend_from_slice(&text[copied..at]);
                new.extend_from_slice(format!("{VALUES}(...)").as_bytes());
                copied = at + len;
                follows_values = true;
            }
            _ if token.starts_with(RESERVED) => {
                return Err(String::from_utf8_lossy(token).into_owned());
            }
            _ => {}
        }
        at += len;
    }
    if copied == 0 {
        return Ok(Cow::Borrowed(text));
    }
    new.extend_from_slice(&text[copied..]);
    Ok(Cow::Owned(new))
}

/// Returns the length in bytes of the first Lua token in `text`, which must not be empty. Comments, white space and
/// invalid input count as tokens too.
fn token(text: &[u8], version: u32) -> usize {
    let while_from = |from: usize, is_part: fn(&u8) -> bool| {
        let rest = text[from..].iter();
        from + rest.take_while(|byte| is_part(byte)).count()
    };
    match text {
        [b'-', b'-', rest @ ..] => match long_bracket(rest) {
            Some(len) => 2 + len,
            None if version < SCRIPT_FIXES_VERSION => while_from(2, |&byte| byte != b'\n'),
            None => while_from(2, |byte| !matches!(byte, b'\n' | b'\r')),
        },
        [b'[', ..] => long_bracket(text).unwrap_or(1),
        [quote @ (b'"' | b'\''), ..] => quoted(text, *quote, version),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let mut end = while_from(1, |byte| byte.is_ascii_digit() || *byte == b'.');
            if matches!(text.get(end), Some(b'e' | b'E')) {
                end += 1;
                end += usize::from(matches!(text.get(end), Some(b'+' | b'-')));
            }
            while_from(end, is_name)
        }
        [b'.', b'.', b'.', ..] => 3,
        [b'.', b'.', ..] => 2,
        [first, ..] if is_name(first) => while_from(1, is_name),
        _ => 1,
    }
}

fn is_name(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'_'
}

/// If `text` starts with a string or comment in long brackets, such as `[==[abc]==]`, returns its length.
fn long_bracket(text: &[u8]) -> Option<usize> {
    let inner = text.strip_prefix(b"[")?;
    let level = inner.iter().take_while(|&&byte| byte == b'=').count();
    if inner.get(level) != Some(&b'[') {
        return None;
    }
    let end = [b"]", &vec![b'='; level][..], b"]"].concat();
    let found = memchr::memmem::find(&inner[level..], &end);
    Some(found.map_or(text.len(), |found| 1 + level + found + end.len()))
}

/// The length of a string in quotes.
fn quoted(text: &[u8], quote: u8, version: u32) -> usize {
    let mut at = 1;
    while at < text.len() {
        match text[at] {
            b'\\' => at += 2,
            b'\n' if version < SCRIPT_FIXES_VERSION => return at,
            byte if byte == quote => return at + 1,
            _ => at += 1,
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(text: &str) -> String {
        let text = rewrite(text.as_bytes(), SCRIPT_FIXES_VERSION).expect("no reserved name");
        let text = String::from_utf8(text.into_owned()).expect("a text");
        text.replace(JOINT, "J").replace(VALUES, "V")
    }

    #[test]
    fn only_operators_are_rewritten() {
        for (text, new) in [
            ("a..b .. 'c'", "a..J..b ..J.. 'c'"),
            ("x..1 ..2", "x..J..1 ..J..2"),
            ("-x^2^-y", "-x^J^2^J^-y"),
            ("f(...)", "f(V(...))"),
            ("function a.b:c(x, ...) return ... end", "function a.b:c(x, ...) return V(...) end"),
            ("local a = ...\n(f)()", "local a = V(...)\n;(f)()"),
            ("{...}", "{V(...)}"),
        ] {
            assert_eq!(rewritten(text), new);
        }
        for same in [
            "'a..b' \"\\\"..\" [[..]] [=[ ]] .. ]=]",
            "-- a..b\n--[[ ..\n.. ]] --[==[ .. ]==]",
            "t[i[1]] 1..2 .5 3.e+1",
            "'open ..",
        ] {
            assert_eq!(rewritten(same), same);
        }
        assert_eq!(rewrite(b"return __script_joint", SCRIPT_FIXES_VERSION), Err("__script_joint".to_owned()));
    }
}
