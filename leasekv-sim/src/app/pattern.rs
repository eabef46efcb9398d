//! Patterns of names and paths, as in a shell: `*`, `?`, `[1-3]` and `[!a]`.

use std::path::{Component, Path, PathBuf};

/// The most paths that are followed at each component of a pattern.
const MAX_PATHS: usize = 100_000;

#[derive(Debug)]
enum Token {
    /// Any number of characters.
    Star,
    /// One character that is in one of these ranges, or in none if `is_negated`.
    One { ranges: Vec<(char, char)>, is_negated: bool },
}

/// A pattern for one name, without slashes.
#[derive(Debug)]
struct Pattern(Vec<Token>);

pub(super) fn is_pattern(path: &Path) -> bool {
    path.to_string_lossy().contains(['*', '?', '['])
}

/// Whether `path` has as many components as `pattern`, and each of them matches.
pub(super) fn matches(pattern: &Path, path: &Path) -> bool {
    pattern.iter().count() == path.iter().count()
        && pattern
            .iter()
            .zip(path)
            .all(|(it, name)| Pattern::new(&it.to_string_lossy()).matches(&name.to_string_lossy()))
}

/// Returns the files that match `pattern` in `directory`, whose own name is no pattern.
///
/// # Errors
///
/// If too many paths match.
pub(super) fn files(directory: &Path, pattern: &Path) -> Result<Vec<PathBuf>, String> {
    let mut paths = vec![directory.to_owned()];
    for component in pattern.components() {
        if !is_pattern(component.as_ref()) {
            paths.iter_mut().for_each(|path| path.push(component));
            continue;
        }
        let wanted = Pattern::new(&component.as_os_str().to_string_lossy());
        let inside = |path: &PathBuf| {
            let entries = std::fs::read_dir(Path::new(&Component::CurDir).join(path)).into_iter().flatten().flatten();
            let names = entries.map(|entry| entry.file_name()).filter(|name| wanted.matches(&name.to_string_lossy()));
            names.map(|name| path.join(name)).collect::<Vec<_>>()
        };
        paths = paths.iter().flat_map(inside).take(MAX_PATHS + 1).collect();
        if paths.len() > MAX_PATHS {
            return Err(format!("{}: more than {MAX_PATHS} paths match", pattern.display()));
        }
    }
    paths.retain(|path| path.is_file());
    Ok(paths)
}

impl Pattern {
    fn new(text: &str) -> Pattern {
        let characters: Vec<char> = text.chars().collect();
        let last_bracket = characters.iter().rposition(|it| *it == ']');
        let (mut tokens, mut at) = (Vec::new(), 0);
        while let Some(&character) = characters.get(at) {
            at += 1;
            let literal = || Token::One { ranges: vec![(character, character)], is_negated: false };
            tokens.push(match character {
                '*' => Token::Star,
                '?' => Token::One { ranges: Vec::new(), is_negated: true },
                '[' if Some(at) < last_bracket => match class(&characters[at..]) {
                    Some((token, length)) => {
                        at += length;
                        token
                    }
                    None => literal(),
                },
                _ => literal(),
            });
        }
        Pattern(tokens)
    }

    /// As in a shell, only a dot matches the dot that hides a file.
    fn matches(&self, name: &str) -> bool {
        let tokens = &self.0;
        let is_dot =
            |token: &Token| matches!(token, Token::One { ranges, is_negated: false } if ranges == &[('.', '.')]);
        if name.starts_with('.') && !tokens.first().is_some_and(is_dot) {
            return false;
        }
        let name: Vec<char> = name.chars().collect();
        // After a mismatch, only the last star has to take a further character.
        let (mut token, mut at, mut retry) = (0, 0, None);
        while let Some(character) = name.get(at) {
            match (tokens.get(token), retry) {
                (Some(Token::Star), _) => (token, retry) = (token + 1, Some((token + 1, at + 1))),
                (Some(Token::One { ranges, is_negated }), _)
                    if ranges.iter().any(|(from, to)| (from..=to).contains(&character)) != *is_negated =>
                {
                    (token, at) = (token + 1, at + 1);
                }
                (_, Some((after_star, next))) => (token, at, retry) = (after_star, next, Some((after_star, next + 1))),
                (_, None) => return false,
            }
        }
        tokens[token..].iter().all(|it| matches!(it, Token::Star))
    }
}

/// Reads what follows a `[`. Returns the token and the number of characters read, or `None` without a closing bracket.
fn class(text: &[char]) -> Option<(Token, usize)> {
    let is_negated = matches!(text.first(), Some('!' | '^'));
    let start = usize::from(is_negated);
    // A bracket in the first place is a member.
    let end = start + 1 + text.get(start + 1..)?.iter().position(|it| *it == ']')?;
    let (mut members, mut ranges) = (&text[start..end], Vec::new());
    loop {
        let (range, rest) = match members {
            [from, '-', to, rest @ ..] => ((*from, *to), rest),
            [only, rest @ ..] => ((*only, *only), rest),
            [] => return Some((Token::One { ranges, is_negated }, end + 1)),
        };
        ranges.push(range);
        members = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn a_pattern_means_what_it_does_in_a_shell() {
        for (pattern, good, bad) in [
            ("crash-*", "crash-", "a-crash-1"),
            ("*-1", "a-1-1", "a-1-2"),
            ("crash-?", "crash-é", "crash-10"),
            ("crash-[1-24]", "crash-4", "crash-3"),
            ("[!a]*", "simple-1", "advanced-1"),
            ("[^]a-]", "b", "-"),
            ("a[1", "a[1", "a1"),
            ("*", "a.json", ".#a.json"),
            ("*/c*", "extra/chaos", "extra/more/chaos"),
        ] {
            assert!(matches(Path::new(pattern), Path::new(good)), "{pattern} {good}");
            assert!(!matches(Path::new(pattern), Path::new(bad)), "{pattern} {bad}");
        }
    }

    #[test]
    fn any_pattern_is_read_and_stars_match_as_by_trying_all_lengths() {
        fn slowly(tokens: &[Token], name: &[char]) -> bool {
            match tokens {
                [] => name.is_empty(),
                [Token::Star, rest @ ..] => (0..=name.len()).any(|taken| slowly(rest, &name[taken..])),
                [Token::One { ranges, is_negated }, rest @ ..] => name.split_first().is_some_and(|(first, name)| {
                    ranges.iter().any(|(from, to)| from <= first && first <= to) != *is_negated && slowly(rest, name)
                }),
            }
        }
        let mut rng = StdRng::seed_from_u64(1);
        let mut draw = |from: &[u8]| -> Vec<char> {
            (0..rng.random_range(0..8)).map(|_| char::from(from[rng.random_range(0..from.len())])).collect()
        };
        for _ in 0..20_000 {
            let (text, name) = (String::from_iter(draw(b"aab**?[]!-")), draw(b"aab-"));
            let pattern = Pattern::new(&text);
            assert_eq!(pattern.matches(&String::from_iter(&name)), slowly(&pattern.0, &name), "{text} {name:?}");
        }
    }
}
