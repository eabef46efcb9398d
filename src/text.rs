//! Reads text files, tolerating a byte order mark, Unix and Windows line endings, and blank lines. Also makes untrusted
//! text safe to print.

use std::io::{self, BufRead, ErrorKind, Read};

/// The maximum line length for [`Lines`], in bytes, including the line break.
pub const MAX_LINE_BYTES: usize = 1 << 20;

/// Replaces control characters, which could disturb a terminal.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{FFFD}")
}

/// Like [`printable`], but text after `max_characters` is replaced by an ellipsis.
pub fn excerpt(text: &str, max_characters: usize) -> String {
    match text.char_indices().nth(max_characters) {
        Some((end, _)) => printable(&text[..end]) + "…",
        None => printable(text),
    }
}

/// Returns `text`, or if it has more than `max_bytes`, that much of its beginning and its end with `...` between them.
/// The end is kept because a message that quotes a long text usually goes on to say what is wrong with it.
pub(crate) fn abridged(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let (head, tail) = (text.floor_char_boundary(max_bytes / 2), text.ceil_char_boundary(text.len() - max_bytes / 2));
    format!("{}...{}", &text[..head], &text[tail..])
}

/// Returns the text of a whole file, without its byte order mark.
///
/// # Errors
///
/// A message that names the invalid line, and asks for UTF-8.
pub fn decode(bytes: &[u8]) -> Result<&str, String> {
    decode_from_line(1, bytes)
}

/// A NUL is valid UTF-8, but belongs in no text file: in a password, for example, nobody could type it.
fn decode_from_line(first: usize, bytes: &[u8]) -> Result<&str, String> {
    let bytes = strip_bom(bytes);
    let refusal = |at: usize, cause: &str| {
        let line = first + bytes[..at].iter().filter(|&&byte| byte == b'\n').count();
        format!("line {line}: {cause}; save the file as UTF-8")
    };
    let text = str::from_utf8(bytes).map_err(|error| refusal(error.valid_up_to(), "not UTF-8"))?;
    text.find('\0').map_or(Ok(text), |at| Err(refusal(at, "it has a NUL byte")))
}

/// Removes the byte order mark from the beginning of a file, if there is one.
pub fn strip_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)
}

/// The lines of a file, without blank ones.
#[derive(Debug)]
pub struct Lines<R> {
    reader: R,
    number: usize,
    line: Vec<u8>,
}

impl<R: BufRead> Lines<R> {
    /// Creates a reader for the lines of `reader`.
    pub fn new(reader: R) -> Lines<R> {
        Lines { reader, number: 0, line: Vec::new() }
    }

    /// Reads the next line. Returns its 1-based number and its trimmed text, or `None` at the end of the file.
    ///
    /// # Errors
    ///
    /// If reading fails, or a line is longer than [`MAX_LINE_BYTES`] or is not UTF-8 text.
    pub fn read(&mut self) -> io::Result<Option<(usize, &[u8])>> {
        let invalid = |what: String| io::Error::new(ErrorKind::InvalidData, what);
        loop {
            self.line.clear();
            let longest = MAX_LINE_BYTES as u64 + 1;
            let mut reader = (&mut self.reader).take(longest);
            let length = reader.read_until(b'\n', &mut self.line)?;
            if length == 0 {
                return Ok(None);
            }
            self.number += 1;
            if length > MAX_LINE_BYTES {
                let number = self.number;
                let what = format!("line {number}: longer than {MAX_LINE_BYTES} bytes");
                return Err(invalid(what));
            }
            if !decode_from_line(self.number, &self.line).map_err(invalid)?.trim_ascii().is_empty() {
                return Ok(Some((self.number, strip_bom(&self.line).trim_ascii())));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All lines with their numbers, or the error.
    fn lines(bytes: &[u8]) -> Result<Vec<(usize, String)>, String> {
        let mut lines = Lines::new(bytes);
        let mut found = Vec::new();
        while let Some((number, line)) = lines.read().map_err(|error| error.to_string())? {
            found.push((number, String::from_utf8(line.to_vec()).unwrap()));
        }
        Ok(found)
    }

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn an_excerpt_is_marked_exactly_if_something_is_left_out() {
        assert_eq!(excerpt("ä\u{1b}c", 3), "ä\u{FFFD}c");
        assert_eq!(excerpt("ä\u{1b}cd", 3), "ä\u{FFFD}c…");
    }

    #[test]
    fn a_long_text_loses_its_middle_and_no_part_of_a_character() {
        assert_eq!(abridged("abcdef", 6), "abcdef");
        assert_eq!(abridged("abcdefg", 6), "abc...efg");
        assert_eq!(abridged("äöüäöü", 6), "ä...ü");
    }

    #[test]
    fn lines_are_the_same_however_they_are_saved() {
        let expected = Ok(vec![(1, "{1}".to_owned()), (2, "{2}".to_owned())]);
        for text in ["{1}\n{2}\n", "{1}\n{2}", "{1}\r\n{2}\r\n", "\u{feff}{1}\r\n{2}\r\n\r\n", "{1}\n{2}\n\n \n"] {
            assert_eq!(lines(text.as_bytes()), expected, "{text:?}");
        }
        assert_eq!(lines(b"\n\n{3}"), Ok(vec![(3, "{3}".to_owned())]));
        assert_eq!(lines("\u{feff}".as_bytes()), Ok(vec![]));
    }

    #[test]
    fn another_encoding_is_refused() {
        for (text, cause) in [("\u{feff}{1}\n", "not UTF-8"), ("{1}\n", "it has a NUL byte")] {
            let wrong = format!("line 1: {cause}; save the file as UTF-8");
            for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                let bytes = utf16(text, bytes);
                assert_eq!(decode(&bytes).unwrap_err(), wrong);
                assert_eq!(lines(&bytes).unwrap_err(), wrong);
            }
        }
        assert_eq!(decode(b"id = 1\n# f\xfcr").unwrap_err(), "line 2: not UTF-8; save the file as UTF-8");
        assert_eq!(decode("\u{feff}f\u{fc}r".as_bytes()), Ok("f\u{fc}r"));
    }

    #[test]
    fn a_line_has_a_limit() {
        let longest = "x".repeat(MAX_LINE_BYTES);
        assert_eq!(lines(longest.as_bytes()).unwrap().len(), 1);
        assert_eq!(lines(format!("1\n{longest}x").as_bytes()).unwrap_err(), "line 2: longer than 1048576 bytes");
    }
}
