//! Lua's pattern matching. Some patterns take exponential time, so every comparison is charged to the script's
//! execution budget.

use crate::script::error::ScriptError;
use crate::script::host::Account;

const MAX_CAPTURES: usize = 32;
/// The maximum recursion depth of the matcher. It prevents a stack overflow.
const MAX_DEPTH: usize = 200;

const ESCAPE: u8 = b'%';

/// A capture group's result in a Lua pattern match. For example, `(%d+)` captures `42` in `a42`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Capture {
    /// The bytes between two positions.
    Substring(usize, usize),
    /// A position in the text. In Lua, the empty capture `()` yields the current position.
    Position(usize),
    /// An unfinished capture: its `(` matched at this position, but its `)` has not been reached. Using it is an error.
    Open(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Match {
    pub(super) start: usize,
    pub(super) end: usize,
    /// One result for each parenthesized group in the pattern.
    pub(super) captures: Vec<Capture>,
}

impl Match {
    /// The captures, or the whole match if the pattern has none.
    pub(super) fn results(&self) -> Vec<Capture> {
        match self.captures.is_empty() {
            true => vec![Capture::Substring(self.start, self.end)],
            false => self.captures.clone(),
        }
    }
}

struct Search<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    captures: Vec<Capture>,
    depth: usize,
    budget: &'a dyn Account,
}

fn malformed(problem: &str) -> ScriptError {
    ScriptError::Text(problem.as_bytes().to_vec())
}

/// Finds the first match that begins at `from` or later. If the pattern is anchored, the match must begin at `from`.
///
/// # Errors
/// If the pattern is invalid, or the script exceeds its execution limit. The caller adds the line number to the error.
pub(super) fn find(
    text: &[u8],
    pattern: &[u8],
    from: usize,
    is_anchored: bool,
    budget: &dyn Account,
) -> Result<Option<Match>, ScriptError> {
    let mut search = Search { text, pattern, captures: Vec::new(), depth: 0, budget };
    for start in from..=text.len() {
        search.captures.clear();
        if let Some(end) = search.run(start, 0)? {
            let captures = search.captures;
            return Ok(Some(Match { start, end, captures }));
        }
        if is_anchored {
            break;
        }
    }
    Ok(None)
}

impl Search<'_> {
    /// Matches the pattern from offset `at` against the text from offset `text_at`. Returns the end of the match.
    fn run(&mut self, text_at: usize, at: usize) -> Result<Option<usize>, ScriptError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(malformed("pattern too complex"));
        }
        let end = self.steps(text_at, at)?;
        self.depth -= 1;
        Ok(end)
    }

    fn steps(&mut self, mut text_at: usize, mut at: usize) -> Result<Option<usize>, ScriptError> {
        loop {
            self.budget.spend(1)?;
            let rest = &self.pattern[at..];
            match rest {
                [] => return Ok(Some(text_at)),
                [b'$'] => return Ok((text_at == self.text.len()).then_some(text_at)),
                [b'(', b')', ..] => return self.open(Capture::Position(text_at), text_at, at + 2),
                [b'(', ..] => return self.open(Capture::Open(text_at), text_at, at + 1),
                [b')', ..] => return self.close(text_at, at + 1),
                [ESCAPE, b'b', ..] => match self.balanced(text_at, at + 2)? {
                    Some(end) => (text_at, at) = (end, at + 4),
                    None => return Ok(None),
                },
                [ESCAPE, b'f', ..] => {
                    at += 2;
                    if self.pattern.get(at) != Some(&b'[') {
                        return Err(malformed("missing '[' after '%f' in pattern"));
                    }
                    let end = self.class_end(at)?;
                    let before = text_at.checked_sub(1).map_or(0, |position| self.text[position]);
                    let next = self.text.get(text_at).copied().unwrap_or(0);
                    let set = &self.pattern[at..end];
                    if in_set(before, set) || !in_set(next, set) {
                        return Ok(None);
                    }
                    at = end;
                }
                [ESCAPE, digit @ b'0'..=b'9', ..] => {
                    let len = self.back_reference(text_at, *digit)?;
                    match len {
                        Some(len) => (text_at, at) = (text_at + len, at + 2),
                        None => return Ok(None),
                    }
                }
                _ => {
                    let end = self.class_end(at)?;
                    let matches = self.matches(text_at, at, end);
                    match self.pattern.get(end) {
                        Some(b'?') => {
                            if matches && let Some(found) = self.run(text_at + 1, end + 1)? {
                                return Ok(Some(found));
                            }
                            at = end + 1;
                        }
                        Some(b'*') => return self.match_greedy(text_at, at, end),
                        Some(b'+') => {
                            return match matches {
                                true => self.match_greedy(text_at + 1, at, end),
                                false => Ok(None),
                            };
                        }
                        Some(b'-') => return self.match_lazy(text_at, at, end),
                        _ if matches => (text_at, at) = (text_at + 1, end),
                        _ => return Ok(None),
                    }
                }
            }
        }
    }

    /// A character class, such as `x`, `%d` or `[a-z]`, starts at `pattern[at]`. Returns the offset just after it.
    fn class_end(&self, at: usize) -> Result<usize, ScriptError> {
        match self.pattern[at..] {
            [ESCAPE] => Err(malformed("malformed pattern (ends with '%')")),
            [ESCAPE, ..] => Ok(at + 2),
            [b'[', ..] => {
                let mut end = at + 1;
                if self.pattern.get(end) == Some(&b'^') {
                    end += 1;
                }
                // Find the closing `]`. A `]` directly after `[` or `[^` is a literal character.
                loop {
                    match self.pattern.get(end) {
                        None => return Err(malformed("malformed pattern (missing ']')")),
                        Some(&ESCAPE) if end + 1 < self.pattern.len() => end += 2,
                        Some(_) => end += 1,
                    }
                    if self.pattern.get(end) == Some(&b']') {
                        return Ok(end + 1);
                    }
                }
            }
            _ => Ok(at + 1),
        }
    }

    /// Whether `text[text_at]` belongs to the character class `pattern[at..end]`.
    fn matches(&self, text_at: usize, at: usize, end: usize) -> bool {
        let Some(&byte) = self.text.get(text_at) else {
            return false;
        };
        match self.pattern[at..end] {
            [b'.'] => true,
            [ESCAPE, class] => in_class(byte, class),
            [b'[', ..] => in_set(byte, &self.pattern[at..end]),
            [literal, ..] => literal == byte,
            [] => false,
        }
    }

    fn match_greedy(&mut self, text_at: usize, at: usize, end: usize) -> Result<Option<usize>, ScriptError> {
        let mut count = 0;
        while self.matches(text_at + count, at, end) {
            count += 1;
            self.budget.spend(1)?;
        }
        loop {
            if let Some(found) = self.run(text_at + count, end + 1)? {
                return Ok(Some(found));
            }
            match count {
                0 => return Ok(None),
                _ => count -= 1,
            }
        }
    }

    fn match_lazy(&mut self, mut text_at: usize, at: usize, end: usize) -> Result<Option<usize>, ScriptError> {
        loop {
            if let Some(found) = self.run(text_at, end + 1)? {
                return Ok(Some(found));
            }
            match self.matches(text_at, at, end) {
                true => text_at += 1,
                false => return Ok(None),
            }
        }
    }

    fn open(&mut self, capture: Capture, text_at: usize, at: usize) -> Result<Option<usize>, ScriptError> {
        if self.captures.len() >= MAX_CAPTURES {
            return Err(malformed("too many captures"));
        }
        let count = self.captures.len();
        self.captures.push(capture);
        let found = self.run(text_at, at)?;
        if found.is_none() {
            self.captures.truncate(count);
        }
        Ok(found)
    }

    fn close(&mut self, text_at: usize, at: usize) -> Result<Option<usize>, ScriptError> {
        let open = self.captures.iter().rposition(|it| matches!(it, Capture::Open(_)));
        let open = open.ok_or_else(|| malformed("invalid pattern capture"))?;
        let before = self.captures[open];
        if let Capture::Open(start) = before {
            self.captures[open] = Capture::Substring(start, text_at);
        }
        let found = self.run(text_at, at)?;
        if found.is_none() {
            self.captures[open] = before;
        }
        Ok(found)
    }

    /// Matches Lua's balanced pattern `%bxy`, and returns the end of the match. For example, `%b()` matches all of
    /// `(a(b)c)`.
    fn balanced(&self, text_at: usize, at: usize) -> Result<Option<usize>, ScriptError> {
        let [begin, end, ..] = self.pattern[at..] else {
            return Err(malformed("unbalanced pattern"));
        };
        if self.text.get(text_at) != Some(&begin) {
            return Ok(None);
        }
        let mut depth = 1;
        for (number, &byte) in self.text.iter().enumerate().skip(text_at + 1) {
            self.budget.spend(1)?;
            if byte == end {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some(number + 1));
                }
            } else if byte == begin {
                depth += 1;
            }
        }
        Ok(None)
    }

    /// Matches a back-reference such as `%1` against the text at `text_at`. Returns the number of bytes matched.
    fn back_reference(&self, text_at: usize, digit: u8) -> Result<Option<usize>, ScriptError> {
        let number = usize::from(digit - b'0').checked_sub(1);
        let capture = number.and_then(|number| self.captures.get(number));
        let captured = match capture {
            Some(&Capture::Substring(start, end)) => &self.text[start..end],
            Some(Capture::Position(_)) => return Ok(None),
            Some(Capture::Open(_)) | None => return Err(malformed("invalid capture index")),
        };
        self.budget.spend_on_string(captured.len())?;
        let is_same = self.text[text_at..].starts_with(captured);
        Ok(is_same.then_some(captured.len()))
    }
}

fn in_class(byte: u8, class: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_in != class.is_ascii_uppercase()
}

/// Whether `byte` matches a character set such as `[^%a_0-9]`.
fn in_set(byte: u8, set: &[u8]) -> bool {
    let mut rest = &set[1..set.len() - 1];
    let is_complement = rest.first() == Some(&b'^');
    if is_complement {
        rest = &rest[1..];
    }
    let mut is_in = false;
    loop {
        match *rest {
            [] => return is_in != is_complement,
            [ESCAPE, class, ref after @ ..] => {
                is_in |= in_class(byte, class);
                rest = after;
            }
            [first, b'-', last, ref after @ ..] => {
                is_in |= (first..=last).contains(&byte);
                rest = after;
            }
            [single, ref after @ ..] => {
                is_in |= single == byte;
                rest = after;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::budget::Budget;

    fn found(text: &str, pattern: &str) -> Result<Option<Vec<Capture>>, ScriptError> {
        let budget = Budget::default();
        let found = find(text.as_bytes(), pattern.as_bytes(), 0, false, &budget)?;
        Ok(found.map(|found| found.results()))
    }

    #[test]
    fn patterns_with_captures_sets_and_repetitions() {
        let part = |start, end| Ok(Some(vec![Capture::Substring(start, end)]));
        assert_eq!(found("key: value", "%w+"), part(0, 3));
        assert_eq!(found("key: value", ":%s*(.-)e$"), part(5, 9));
        assert_eq!(found("f(a(b)c)d", "%b()"), part(1, 8));
        assert_eq!(found("THE (quick) fox", "%f[%a]%a+%f[%A]"), part(0, 3));
        assert_eq!(found("a]b", "[]]"), part(1, 2));
        assert_eq!(found("x-1", "[a%-]"), part(1, 2));
        assert_eq!(found("abab", "(ab)%1$"), part(0, 2));
        assert_eq!(found("ab", "b()"), Ok(Some(vec![Capture::Position(2)])));
        assert_eq!(found("ab", "[^ab]"), Ok(None));
        for wrong in ["a)", "[a", "%", "%1", "%f", "%b"] {
            assert!(found("a", wrong).is_err(), "{wrong}");
        }
    }

    /// Without a limit on the number of steps, this search would take years.
    #[test]
    fn a_pattern_that_takes_exponential_time_is_stopped() {
        let pattern = "a*".repeat(20) + "b";
        assert_eq!(found(&"a".repeat(100), &pattern), Err(ScriptError::BudgetExhausted));
    }
}
