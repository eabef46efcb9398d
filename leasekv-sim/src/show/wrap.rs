//! Breaks lines so that they fit into a terminal.

use std::ops::Range;

use console::{measure_text_width as width, strip_ansi_codes};

/// What may begin a line. The line's continuations are indented past it.
const LEADS: [&str; 8] = ["- ", "# ", "Why: ", "When: ", "See: ", "Debug: ", "Hint: ", "Also: "];

/// Splits `text` at the characters that `may_break` accepts. The first piece has room for `first` columns, and the others
/// for `rest`. A longer word stays whole.
pub(super) fn pieces(
    text: &str,
    (first, rest): (usize, usize),
    mut may_break: impl FnMut(char) -> bool,
) -> Vec<Range<usize>> {
    let (mut pieces, mut start) = (Vec::<Range<usize>>::new(), 0);
    let ends = text.char_indices().filter(|&(_, letter)| may_break(letter)).map(|(at, letter)| at + letter.len_utf8());
    for next in ends.chain([text.len()]) {
        let end = start + text[start..next].trim_end_matches(' ').len();
        let room = if pieces.len() > 1 { rest } else { first };
        match pieces.last_mut() {
            _ if end == start => {}
            Some(last) if width(&text[last.start..end]) <= room => last.end = end,
            Some(_) => pieces.push(start..end),
            None => pieces.push(0..end),
        }
        start = next;
    }
    pieces
}

/// Like [`pieces`], for source code: at spaces if that suffices, else at punctuation, else anywhere.
pub(super) fn pieces_of_code(text: &str, room: (usize, usize)) -> Vec<Range<usize>> {
    let mut attempts = [" ", " ,.([{="].into_iter().map(|breaks| pieces(text, room, |letter| breaks.contains(letter)));
    let fits =
        |(at, piece): (usize, &Range<usize>)| width(&text[piece.clone()]) <= if at == 0 { room.0 } else { room.1 };
    let fitting = attempts.find(|pieces| pieces.iter().enumerate().all(fits));
    fitting.unwrap_or_else(|| pieces(text, room, |_| true))
}

/// Breaks the lines that are wider than `columns`. Commands stay valid for a shell, and tables only get narrower.
pub(crate) fn fitted(text: &str, columns: Option<u16>) -> String {
    let Some(columns) = columns.map(usize::from) else {
        return text.to_owned();
    };
    let mut fitted = Vec::new();
    let mut lines = text.split('\n').peekable();
    while let Some(line) = lines.next() {
        if width(line) <= columns {
            fitted.push(line.to_owned());
            continue;
        }
        if line.starts_with(['┌', '│', '╞', '├', '└']) {
            fitted.push(without_padding(line));
            continue;
        }
        let plain = strip_ansi_codes(line);
        let indent = " ".repeat(hanging_indent(&plain, columns));
        let room = (columns, columns - indent.len());
        // A traceback has marks below its code.
        if let Some(marks) = lines.next_if(|next| next.contains('^') && next.chars().all(|mark| " ^~".contains(mark))) {
            for piece in pieces_of_code(&plain, room) {
                let indent = if piece.start == 0 { "" } else { &indent };
                let [start, end] = [piece.start, piece.end].map(|at| width(&plain[..at]).min(marks.len()));
                fitted.push(format!("{indent}{}", &plain[piece]));
                let below = marks.get(start..end).filter(|below| !below.trim().is_empty());
                fitted.extend(below.map(|below| format!("{indent}{below}")));
            }
            continue;
        }
        let (pieces, end) = match is_command(&plain) {
            true => (pieces(line, (room.0.saturating_sub(2), room.1.saturating_sub(2)), unquoted_spaces()), " \\"),
            false => (pieces(line, room, |letter| letter == ' '), ""),
        };
        let parts: Vec<&str> = pieces.into_iter().map(|piece| &line[piece]).collect();
        fitted.push(parts.join(&format!("{end}\n{indent}")));
    }
    fitted.join("\n")
}

/// Removes the character on each side of the vertical borders in a table's line.
fn without_padding(line: &str) -> String {
    let letters: Vec<char> = line.chars().collect();
    let is_border = |at: usize| letters.get(at).is_some_and(|letter| "┌┬┐│┆╞╪╡├┼┤└┴┘".contains(*letter));
    let is_padding = |at: usize| " ─═╌".contains(letters[at]) && (is_border(at + 1) || is_border(at.wrapping_sub(1)));
    (0..letters.len()).filter(|at| !is_padding(*at)).map(|at| letters[at]).collect()
}

/// The column at which a line's text begins, after its lead or after the name of its row.
fn hanging_indent(line: &str, columns: usize) -> usize {
    let words = line.trim_start();
    let after_lead = LEADS.iter().find_map(|lead| words.strip_prefix(lead));
    let after_name = words.rsplit_once("  ").map(|(_, value)| value);
    let texts = [after_lead, after_name, Some(words)].into_iter().flatten();
    let mut indents = texts.map(|text| width(&line[..line.len() - text.trim_start().len()]));
    indents.find(|indent| *indent <= columns * 3 / 5).unwrap_or(0)
}

/// Whether a line suggests a command. Each of those names a seed or a trace.
fn is_command(line: &str) -> bool {
    [" --seed ", " --seeds ", " --from "].iter().any(|option| line.contains(option))
}

fn unquoted_spaces() -> impl FnMut(char) -> bool {
    let (mut quote, mut is_escaped) = (None, false);
    move |letter| {
        match quote {
            _ if is_escaped => {}
            None if matches!(letter, '\'' | '"') => quote = Some(letter),
            Some(open) if letter == open => quote = None,
            _ => {}
        }
        is_escaped = letter == '\\' && !is_escaped && quote != Some('\'');
        letter == ' ' && quote.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_commands_and_tracebacks_are_broken_in_their_own_ways() {
        for (text, expected) in [
            ("\x1b[1mWhy: \x1b[0m one two threes four\n", "\x1b[1mWhy: \x1b[0m one two threes\n      four\n"),
            ("  run -r 'a b c d e' --seed 1", "  run -r \\\n  'a b c d e' \\\n  --seed 1"),
            ("  total = first + log[9]\n                  ~~~^^^", "  total = first +\n  log[9]\n  ~~~^^^"),
        ] {
            assert_eq!(fitted(text, Some(20)), expected);
            assert_eq!(fitted(text, None), text);
        }
    }
}
