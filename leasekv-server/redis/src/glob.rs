//! The patterns of KEYS and SCAN: `*`, `?`, `[abc]` and `[^a-c]`. After `\`, a character has no special meaning.

use std::convert::Infallible;

/// Whether a pattern matches the whole text. The running time is at most proportional to the product of both lengths.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let Ok(is_match) = try_match(pattern, text, |_| Ok::<(), Infallible>(()));
    is_match
}

/// Like [`matches()`], but tells `spend` how many bytes of the pattern each step reads, and stops if that fails.
pub(super) fn try_match<E>(
    pattern: &[u8],
    text: &[u8],
    mut spend: impl FnMut(usize) -> Result<(), E>,
) -> Result<bool, E> {
    let (mut p, mut t) = (0, 0);
    // The point to backtrack to: the values of `p` and `t` just after the latest `*`. On a mismatch, that `*` consumes
    // one more byte of the text, and matching resumes from there.
    let mut star = None;
    loop {
        if pattern.get(p) == Some(&b'*') {
            spend(1)?;
            p += 1;
            star = Some((p, t));
            continue;
        }
        let (fits, used) = match text.get(t) {
            None if p == pattern.len() => return Ok(true),
            // The text has ended before the pattern. Extending the match of the last `*` would leave even less text for
            // the rest of the pattern, so there is no match.
            None => return Ok(false),
            Some(&byte) => match_one(&pattern[p..], byte),
        };
        spend(used)?;
        match (fits, star) {
            (true, _) => {
                p += used;
                t += 1;
            }
            (false, Some((after, from))) => {
                p = after;
                t = from + 1;
                star = Some((after, t));
            }
            (false, None) => return Ok(false),
        }
    }
}

/// Matches `byte` against the first element of `pattern`, such as `a`, `?` or `[a-c]`. Returns whether it matches, and
/// the element's length.
fn match_one(pattern: &[u8], byte: u8) -> (bool, usize) {
    match pattern {
        [] => (false, 0),
        [b'?', ..] => (true, 1),
        [b'[', class @ ..] => {
            let (is_in, used) = class_has(class, byte);
            (is_in, used + 1)
        }
        [b'\\', literal, ..] => (*literal == byte, 2),
        [literal, ..] => (*literal == byte, 1),
    }
}

/// Matches `byte` against a character class such as `[a-c]`. `class` starts after the opening bracket. Returns whether
/// the byte matches, and how many bytes of `class` were consumed.
fn class_has(class: &[u8], byte: u8) -> (bool, usize) {
    let is_negated = class.first() == Some(&b'^');
    let mut at = usize::from(is_negated);
    let mut is_in = false;
    loop {
        match &class[at..] {
            [] => break,
            [b'\\', literal, ..] => {
                is_in |= *literal == byte;
                at += 2;
            }
            [b']', ..] => {
                at += 1;
                break;
            }
            [from, b'-', to, ..] => {
                is_in |= (*from.min(to)..=*from.max(to)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                is_in |= *literal == byte;
                at += 1;
            }
        }
    }
    (is_in != is_negated, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_redis_says() {
        let yes = [
            ("", ""),
            ("*", ""),
            ("*", "abc"),
            ("a*c", "abbc"),
            ("a*c", "ac"),
            ("h?llo", "hello"),
            ("h[ae]llo", "hallo"),
            ("h[^e]llo", "hallo"),
            ("h[a-b]llo", "hbllo"),
            ("h[b-a]llo", "hbllo"),
            ("a\\*", "a*"),
            ("*a*b*", "xxaxxbxx"),
            ("[\\]]", "]"),
            ("**", "a"),
            ("a[b", "ab"),
            ("\\", "\\"),
        ];
        for (pattern, text) in yes {
            assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
        let no = [
            ("", "a"),
            ("a", ""),
            ("?", ""),
            ("a*c", "ab"),
            ("h[^e]llo", "hello"),
            ("a\\*", "ab"),
            ("[]", "a"),
            ("abc", "ab"),
        ];
        for (pattern, text) in no {
            assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
    }

    #[test]
    fn many_stars_take_no_exponential_time() {
        let pattern = "a*".repeat(50) + "b";
        assert!(!matches(pattern.as_bytes(), &[b'a'; 10_000]));
    }
}
