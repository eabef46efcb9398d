//! Inline requests, as typed by a person: words separated by spaces, with the same quotes and escapes as in Redis.

use std::ops::Range;

/// Splits `line` into words. Appends each word's bytes to the buffer `words`, and its range in that buffer to `found`.
/// The line must not contain zero bytes.
///
/// Returns `false` if a quote is never closed, or is closed in mid-word, as in `"a"b`.
pub(super) fn split(line: &[u8], words: &mut Vec<u8>, found: &mut Vec<Range<usize>>) -> bool {
    let mut rest = line;
    loop {
        while let [b' ' | b'\t'..=b'\r', after @ ..] = rest {
            rest = after;
        }
        if rest.is_empty() {
            return true;
        }
        let start = words.len();
        match word(rest, words) {
            Some(after) => rest = after,
            None => return false,
        }
        found.push(start..words.len());
    }
}

/// Reads one word, which ends at whitespace or a closing quote. Returns the rest of the line, or `None` if the quotes
/// are invalid.
fn word<'a>(mut rest: &'a [u8], words: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        rest = match rest {
            [] | [b' ' | b'\n' | b'\r' | b'\t', ..] => return Some(rest),
            [b'"', after @ ..] => return check_word_end(double_quoted(after, words)?),
            [b'\'', after @ ..] => return check_word_end(single_quoted(after, words)?),
            [byte, after @ ..] => {
                words.push(*byte);
                after
            }
        }
    }
}

fn check_word_end(after: &[u8]) -> Option<&[u8]> {
    matches!(after, [] | [b' ' | b'\t'..=b'\r', ..]).then_some(after)
}

/// Reads up to the closing double quote, decoding escapes such as `\n`. Returns the rest of the line.
fn double_quoted<'a>(mut rest: &'a [u8], words: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, after) = match rest {
            [] => return None,
            [b'"', after @ ..] => return Some(after),
            [b'\\', b'x', high, low, after @ ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                (hex(*high) << 4 | hex(*low), after)
            }
            [b'\\', escaped, after @ ..] => {
                let byte = match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                };
                (byte, after)
            }
            [byte, after @ ..] => (*byte, after),
        };
        words.push(byte);
        rest = after;
    }
}

/// Reads up to the closing single quote. The only escape is `\'`. Returns the rest of the line.
fn single_quoted<'a>(mut rest: &'a [u8], words: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, after) = match rest {
            [] => return None,
            [b'\'', after @ ..] => return Some(after),
            [b'\\', b'\'', after @ ..] => (b'\'', after),
            [byte, after @ ..] => (*byte, after),
        };
        words.push(byte);
        rest = after;
    }
}

fn hex(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        _ => (digit | 0x20) - b'a' + 10,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Option<Vec<String>> {
        let (mut bytes, mut found) = (Vec::new(), Vec::new());
        split(line.as_bytes(), &mut bytes, &mut found).then(|| {
            let text = |word| String::from_utf8_lossy(&bytes[word]).into_owned();
            found.into_iter().map(text).collect()
        })
    }

    #[test]
    fn words_are_split_as_redis_does() {
        let is = |line, expected: &[&str]| assert_eq!(words(line).expect(line), expected, "{line}");
        is("  set a\tb ", &["set", "a", "b"]);
        is(r#"a"b c" 'd\'e' "\x41\n\q" '' "#, &["ab c", "d'e", "A\nq", ""]);
        is(r#""\xg1""#, &["xg1"]);
        is("", &[]);
        for line in ["\"a", "'a", "\"a\"b", "'a''b'", "\"a\\\""] {
            assert_eq!(words(line), None, "{line}");
        }
    }
}
