//! Edits the lines that the user types into the debugger, with the usual keys of a shell. No I/O happens here.

use console::measure_text_width;

const MAX_CHARACTERS: usize = 4_096;
const MAX_HISTORY: usize = 1_000;
/// A longer sequence of bytes is no key.
const MAX_KEY_BYTES: usize = 16;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Typed {
    Line(String),
    /// Ctrl-D on an empty line.
    End,
}

#[derive(Debug, Default)]
pub(super) struct LineEditor {
    line: Vec<char>,
    cursor: usize,
    /// The first bytes of a key that has several.
    key: Vec<u8>,
    history: Vec<Vec<char>>,
    /// How many lines the user has gone back in the history.
    back: usize,
    /// The terminal's cursor, in columns after the prompt.
    column: usize,
}

impl LineEditor {
    /// Takes one byte from the terminal.
    pub(super) fn press(&mut self, byte: u8) -> Option<Typed> {
        self.key.push(byte);
        let is_partial = match self.key[..] {
            [0x1b] | [0x1b, b'[' | b'O'] => true,
            [0x1b, b'[', .., last] => last < b'@',
            _ => str::from_utf8(&self.key).is_err_and(|it| it.error_len().is_none()),
        };
        if is_partial && self.key.len() < MAX_KEY_BYTES {
            return None;
        }
        let (key, length) = (std::mem::take(&mut self.key), self.line.len());
        match str::from_utf8(&key).unwrap_or_default() {
            "\r" | "\n" => return Some(Typed::Line(self.line.iter().collect())),
            "\x04" if length == 0 => return Some(Typed::End),
            "\x1b[D" | "\x1bOD" | "\x02" => self.cursor = self.cursor.saturating_sub(1),
            "\x1b[C" | "\x1bOC" | "\x06" => self.cursor = length.min(self.cursor + 1),
            "\x1b[H" | "\x1bOH" | "\x1b[1~" | "\x01" => self.cursor = 0,
            "\x1b[F" | "\x1bOF" | "\x1b[4~" | "\x05" => self.cursor = length,
            "\x1b[A" | "\x1bOA" | "\x10" => self.recall(self.history.len().min(self.back + 1)),
            "\x1b[B" | "\x1bOB" | "\x0e" => self.recall(self.back.saturating_sub(1)),
            "\x7f" | "\x08" => self.remove(self.cursor.saturating_sub(1), self.cursor),
            "\x1b[3~" | "\x04" => self.remove(self.cursor, length.min(self.cursor + 1)),
            "\x15" => self.remove(0, self.cursor),
            "\x0b" => self.remove(self.cursor, length),
            "\x17" => {
                let start = self.line[..self.cursor].windows(2).rposition(|it| it[0] == ' ' && it[1] != ' ');
                self.remove(start.map_or(0, |it| it + 1), self.cursor);
            }
            text => {
                if let Some(letter) = text.chars().next().filter(|it| !it.is_control() && length < MAX_CHARACTERS) {
                    self.line.insert(self.cursor, letter);
                    self.cursor += 1;
                }
            }
        }
        None
    }

    fn remove(&mut self, from: usize, to: usize) {
        self.line.drain(from..to);
        self.cursor = from;
    }

    fn recall(&mut self, back: usize) {
        if std::mem::replace(&mut self.back, back) != back {
            self.line = self.history.get(self.history.len() - back).cloned().unwrap_or_default();
            self.cursor = self.line.len();
        }
    }

    /// Returns what draws the line again. Of a line that is wider than `room`, the part at the cursor is drawn.
    pub(super) fn redraw(&mut self, room: usize) -> String {
        let width = |letter: &char| measure_text_width(letter.encode_utf8(&mut [0; 4]));
        let mut used = 0;
        let mut fits = |letter: &&char| {
            used += width(letter);
            used < room
        };
        let start = self.cursor - self.line[..self.cursor].iter().rev().take_while(&mut fits).count();
        let end = self.cursor + self.line[self.cursor..].iter().take_while(&mut fits).count();
        let [before, after] = [start..self.cursor, self.cursor..end].map(|it| self.line[it].iter().map(width).sum());
        let left = |columns: usize| if columns == 0 { String::new() } else { format!("\x1b[{columns}D") };
        let text: String = self.line[start..end].iter().collect();
        format!("{}{text}\x1b[K{}", left(std::mem::replace(&mut self.column, before)), left(after))
    }

    /// Puts the line into the history, and begins an empty one.
    pub(super) fn next_line(&mut self) {
        let (line, mut history) = (std::mem::take(&mut self.line), std::mem::take(&mut self.history));
        if !line.is_empty() && history.last() != Some(&line) {
            history.push(line);
            history.drain(..history.len().saturating_sub(MAX_HISTORY));
        }
        *self = LineEditor { history, ..LineEditor::default() };
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn lines(editor: &mut LineEditor, keys: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for byte in keys {
            if let Some(Typed::Line(line)) = editor.press(*byte) {
                lines.push(line);
                editor.next_line();
            }
            editor.redraw(4);
        }
        lines
    }

    #[test]
    fn the_usual_keys_edit_a_line() {
        for (keys, expected) in [
            ("p 13\x1b[D2\r", &["p 123"][..]),
            ("p é日x\x7f\x7f\x01\x1b[3~n\x05!\n", &["n é!"]),
            ("p a\rp b\r\x1b[A\x1b[A\x1b[A\x1b[Bc\r", &["p a", "p b", "p bc"]),
            ("p one two \x17\x1b[1;5Dx\r", &["p one x"]),
        ] {
            assert_eq!(lines(&mut LineEditor::default(), keys.as_bytes()), expected);
        }
        assert_eq!(LineEditor::default().press(4), Some(Typed::End));
    }

    #[test]
    fn a_long_line_shows_the_part_at_the_cursor() {
        let mut editor = LineEditor::default();
        lines(&mut editor, b"abcdef");
        assert_eq!(editor.redraw(4), "\x1b[3Ddef\x1b[K");
        lines(&mut editor, b"\x01");
        assert_eq!(editor.redraw(4), "abc\x1b[K\x1b[3D");
    }

    #[test]
    fn any_bytes_give_printable_lines() {
        let (mut rng, keys) = (StdRng::seed_from_u64(1), b"\x1b\x1b[[OABCD3~a \r\x7f\x04\x0b\x15\x17\xc3\xa9\xff");
        let bytes: Vec<u8> = (0..20_000).map(|_| keys[rng.random_range(0..keys.len())]).collect();
        assert!(lines(&mut LineEditor::default(), &bytes).iter().all(|it| !it.contains(char::is_control)));
    }
}
