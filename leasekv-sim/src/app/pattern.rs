//! Patterns of names and paths, as in a shell: `*`, `?`, `[1-3]` and `[!a]`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern, PatternError};
use leasekv::text::printable;

pub(super) fn is_pattern(path: &Path) -> bool {
    path.to_string_lossy().contains(['*', '?', '['])
}

/// Whether `path` matches `pattern`. A malformed pattern matches nothing.
pub(super) fn matches(pattern: &Path, path: &Path) -> bool {
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    let is_match = Pattern::new(&for_glob(pattern)).is_ok_and(|it| it.matches_path_with(path, options));
    is_match && !is_hidden_from(pattern, path)
}

/// Returns the files that match `pattern` in `directory`, whose own name is no pattern.
///
/// # Errors
///
/// If the pattern is malformed.
pub(super) fn files(directory: &Path, pattern: &Path) -> Result<Vec<PathBuf>, String> {
    let whole = Path::new(&Pattern::escape(&directory.to_string_lossy())).join(for_glob(pattern));
    let malformed =
        |error: PatternError| format!("{}: malformed pattern: {}", printable(&pattern.to_string_lossy()), error.msg);
    let paths = glob::glob(&whole.to_string_lossy()).map_err(malformed)?;
    Ok(paths.flatten().filter(|path| path.is_file() && !is_hidden_from(pattern, path)).collect())
}

/// In a shell, `[^a]` means `[!a]`, and `**` means `*`. `glob` would read both otherwise.
fn for_glob(pattern: &Path) -> String {
    let mut letters: Vec<char> = pattern.to_string_lossy().replace("[^", "[!").chars().collect();
    letters.dedup_by(|next, last| (*last, *next) == ('*', '*'));
    String::from_iter(letters)
}

/// As in a shell, only a dot matches the dot that hides a file. The option of `glob` for this panics at a file whose
/// name is not UTF-8.
fn is_hidden_from(pattern: &Path, path: &Path) -> bool {
    let has_dot = |name: &OsStr| name.as_encoded_bytes().starts_with(b".");
    pattern.iter().rev().zip(path.iter().rev()).any(|(wanted, name)| has_dot(name) && !has_dot(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_means_what_it_does_in_a_shell() {
        for (pattern, good, bad) in [
            ("crash-*", "crash-", "a-crash-1"),
            ("*-1", "a-1-1", "a-1-2"),
            ("crash-?", "crash-é", "crash-10"),
            ("crash-[1-24]", "crash-4", "crash-3"),
            ("[!a]*", "simple-1", "advanced-1"),
            ("[^]a-]", "b", "-"),
            ("a**", "a1", "a/1"),
            ("*", "a.json", ".#a.json"),
            ("*/c*", "extra/chaos", "extra/more/chaos"),
        ] {
            assert!(matches(Path::new(pattern), Path::new(good)), "{pattern} {good}");
            assert!(!matches(Path::new(pattern), Path::new(bad)), "{pattern} {bad}");
        }
    }

    #[test]
    fn the_directory_is_no_pattern_and_a_malformed_pattern_is_an_error() {
        let directory = tempfile::Builder::new().prefix(".[a]").tempdir().expect("a directory");
        for name in ["a.json", ".#a.json"] {
            std::fs::write(directory.path().join(name), "").expect("a file");
        }
        let files = |pattern| files(directory.path(), Path::new(pattern));
        assert_eq!(files("*.json"), Ok(vec![directory.path().join("a.json")]));
        assert_eq!(files("a[1.json"), Err("a[1.json: malformed pattern: invalid range pattern".to_owned()));
    }
}
