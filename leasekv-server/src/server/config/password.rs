//! Reads and compares passwords.
//!
//! The main password protects `--listen`, and members also send it to each other. To rotate it without downtime, a
//! server can accept a second password as well. The standalone port (`--listen-standalone`), which is for applications,
//! can have one password of its own. If a single server has only that, it protects `--listen` too.
//!
//! Tools that write files add lines such as `#Managed by Puppet` or `---`, and templates leave `${PASSWORD}` behind. If
//! such a line became a password, anybody could guess it. So no file has more than one password, and a server refuses
//! a password that consists of such lines. The command-line tools only send a password, so they take any.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use subtle::ConstantTimeEq;

use super::fatal::Fatal;
use super::files::{FileError, Source};
use crate::redaction::shown_password_file;
use crate::redis::rights::is_placeholder;
use leasekv::text;

/// The environment variable that may contain the password.
pub const PASSWORD_VARIABLE: &str = "LEASEKV_PASSWORD";

/// The environment variable that may contain the password for the standalone port.
pub const STANDALONE_PASSWORD_VARIABLE: &str = "LEASEKV_STANDALONE_PASSWORD";

/// The environment variable that may contain the second password.
const SECOND_VARIABLE: &str = "LEASEKV_SECOND_PASSWORD";

/// A password. Its debug output does not contain the text.
#[derive(Clone)]
pub struct Password {
    text: String,
    /// Names the file or variable that `text` came from, for messages.
    origin: String,
    /// The user name that a command-line tool sends with this password (`--user`).
    pub(crate) user: Option<String>,
    /// The file from which `text` was read; `None` if it came from an environment variable, or is the
    /// standalone port's own password.
    file: Option<PathBuf>,
    /// Another password that is accepted, but never sent.
    second: Option<String>,
    second_file: Option<PathBuf>,
    /// Warnings about probable mistakes in either password, such as trailing white space.
    warnings: Vec<String>,
    /// Whether `text` is the password of the standalone port, so that `file` may have comments.
    is_shared: bool,
}

/// One of the two passwords that a member accepts during a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// The main password, which the member also sends to other members.
    First,
    Second,
}

impl Password {
    /// Validates a password. `origin` names the file or variable that contains the password, and `line` is the number
    /// of the password's first line there. Both are only used in messages.
    fn new(origin: &str, line: usize, text: &str) -> Result<Password, String> {
        if text.is_empty() || text.len() > 512 {
            return Err(format!("{origin}: expected a password of 1 to 512 bytes"));
        }
        let other_warning = || {
            lines(text).nth(1).map(|_| format!("{origin}: line 2 has more text, which counts as part of the password"))
        };
        let warnings = white_space_warning(origin, line, text).or_else(other_warning).into_iter().collect();
        Ok(Password {
            text: text.to_owned(),
            origin: origin.to_owned(),
            user: None,
            file: None,
            second: None,
            second_file: None,
            warnings,
            is_shared: false,
        })
    }

    /// Returns this password if a server may accept it from clients: at least one of its lines must be a secret.
    pub(super) fn for_server(self) -> Result<Password, Fatal> {
        if filled_lines(&self.text).any(|(line, _)| !is_guessable(line)) {
            return Ok(self);
        }
        Err(format!(
            "{}: this looks like a comment or an unfilled template, which anybody could guess. Put in a random password, as \
             from `openssl rand -hex 24`",
            self.origin
        )
        .into())
    }

    /// Makes a password for `--listen` from this one of the standalone port, which was read from `file`.
    pub(super) fn shared(self, file: Option<&Path>) -> Password {
        Password { file: file.map(Path::to_owned), warnings: Vec::new(), is_shared: true, ..self }
    }

    /// Whether this password was made by [`shared`](Self::shared).
    pub(crate) fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Reads the password for the `--listen` port from `file`, or else from `variable`. The whole text is one password,
    /// even if it has several lines. Only trailing line breaks are removed.
    pub(super) fn read(
        source: Source<'_>,
        file: Option<&Path>,
        variable: Option<OsString>,
    ) -> Result<Option<Password>, Fatal> {
        let secret = read_secret(source, ("--password-file", file), (PASSWORD_VARIABLE, variable))?;
        let password = secret.map(|(origin, text)| Password::new(&origin, 1, text.trim_end_matches(['\r', '\n'])));
        Ok(password.transpose()?.map(|it| Password { file: file.map(Path::to_owned), ..it }))
    }

    /// Reads the second password, and adds it to `first`. A file or variable that is blank, or has only comments,
    /// means that there is no second password.
    pub(super) fn with_second(
        first: Option<Password>,
        source: Source<'_>,
        file: Option<&Path>,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Option<Password>, Fatal> {
        let secret =
            read_secret(source, ("--second-password-file", file), (SECOND_VARIABLE, variable(SECOND_VARIABLE)))?;
        let Some((origin, text)) = secret else {
            return Ok(first);
        };
        let text = text.trim_end_matches(['\r', '\n']);
        let (second, warnings) = match filled_lines(text).all(|(line, _)| is_comment(line)) {
            true => (None, Vec::from_iter(comment_warning(&origin, text))),
            false => Password::new(&origin, 1, text)?.for_server().map(|it| (Some(it.text), it.warnings))?,
        };
        match first {
            None if second.is_some() => {
                Err(format!("{origin} needs --password-file FILE or {PASSWORD_VARIABLE}").into())
            }
            first => Ok(first.map(|it| Password {
                second,
                second_file: file.map(Path::to_owned),
                warnings: [it.warnings, warnings].concat(),
                ..it
            })),
        }
    }

    /// Reloads the password files. A password that came from an environment variable keeps its value. Returns `None` if
    /// neither password came from a file.
    pub(crate) fn read_again(&self, source: Source<'_>) -> Result<Option<Password>, FileError> {
        if self.file.is_none() && self.second_file.is_none() {
            return Ok(None);
        }
        if self.is_shared {
            let file = self.file.as_deref();
            return Ok(standalone_password(source, file, None).map_err(String::from)?.map(|it| it.shared(file)));
        }
        let first = Password::read(source, self.file.as_deref(), Some(self.text.clone().into()));
        let first = first.and_then(|it| it.map(Password::for_server).transpose());
        let first = first.map_err(|text| FileError { file: self.file.clone(), text: text.into() })?;
        let second = |_: &str| self.second.clone().map(OsString::from);
        Password::with_second(first, source, self.second_file.as_deref(), second)
            .map_err(|text| FileError { file: self.second_file.clone(), text: text.into() })
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.file.iter().chain(&self.second_file)
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = &str> {
        self.warnings.iter().map(String::as_str)
    }

    pub(super) fn add_warning(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// The passwords that are accepted.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.text()).chain(self.second.as_deref())
    }

    /// Whether `guess` is the main or the second password. The comparisons take constant time, to prevent timing
    /// attacks.
    pub fn matches(&self, guess: &[u8]) -> bool {
        let is = |text: &String| bool::from(text.as_bytes().ct_eq(guess));
        is(&self.text) | self.second.as_ref().is_some_and(is)
    }

    /// Which of the two passwords a client has logged in with. `accepted` must already have passed
    /// [`matches`](Self::matches). Returns `None` if there is no second password, or if both are equal.
    pub(crate) fn position_of(&self, accepted: &[u8]) -> Option<Position> {
        self.second.as_ref().filter(|second| **second != self.text)?;
        Some(if self.text.as_bytes().ct_eq(accepted).into() { Position::First } else { Position::Second })
    }

    /// Returns the text of the password, so that it can be sent to another server.
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// Reads a secret from a file if one is given, or else from an environment variable. Returns `(origin, text)`, where
/// `origin` names the file or variable for error messages.
fn read_secret(
    source: Source<'_>,
    (option, file): (&str, Option<&Path>),
    (name, variable): (&str, Option<OsString>),
) -> Result<Option<(String, String)>, Fatal> {
    Ok(Some(match (file, variable) {
        (Some(path), _) => read_text(source, option, path)?,
        (None, Some(value)) => {
            (name.to_owned(), value.into_string().map_err(|_| format!("{name} is not valid UTF-8"))?)
        }
        (None, None) => return Ok(None),
    }))
}

/// Reads the file that `option` names. Returns `(origin, text)`, where `origin` has the option and the path for error
/// messages.
pub(super) fn read_text(source: Source<'_>, option: &str, path: &Path) -> Result<(String, String), Fatal> {
    let origin = match option {
        "--users-file" => format!("{option} {}", text::printable(&path.to_string_lossy())),
        _ => format!("{option} {}", shown_password_file(path)),
    };
    let bytes = source.read(path).map_err(|error| Fatal::of_option(&origin, &error))?;
    let text = text::decode(&bytes).map_err(|problem| format!("{origin}: {problem}"))?;
    Ok((origin, text.to_owned()))
}

/// Reads the password for the standalone port, which has a line of its own. Blank lines and comments are ignored.
pub(crate) fn standalone_password(
    source: Source<'_>,
    file: Option<&Path>,
    variable: Option<OsString>,
) -> Result<Option<Password>, Fatal> {
    let secret = read_secret(source, ("--standalone-password-file", file), (STANDALONE_PASSWORD_VARIABLE, variable))?;
    let Some((origin, text)) = secret else {
        return Ok(None);
    };
    let mut lines = filled_lines(&text).filter(|(line, _)| !is_comment(line));
    let (line, number) =
        lines.next().ok_or_else(|| format!("{origin}: expected a password, but found only blank lines or comments"))?;
    if let Some((_, other)) = lines.next() {
        return Err(format!(
            "{origin}: expected one password, but lines {number} and {other} both have text. Remove one, or make it a \
             comment with # and a space. To accept a second password, put `user default on >SECOND ~* &* +@all` into \
             --users-file"
        )
        .into());
    }
    let mut password = Password::new(&origin, number, line)?.for_server()?;
    password.warnings.extend(comment_warning(&origin, &text));
    Ok(Some(password))
}

/// The lines that are not blank, with their numbers.
fn filled_lines(text: &str) -> impl Iterator<Item = (&str, usize)> {
    lines(text).zip(1..).filter(|(line, _)| !line.trim().is_empty())
}

/// Whether the first word of a line is `#`, as in the header that a template engine adds.
fn is_comment(line: &str) -> bool {
    line.split_whitespace().next() == Some("#")
}

/// Whether a line looks like a comment or a marker of some file format, such as `#old`, `; note`, `---` or `""`, or like
/// a placeholder.
fn is_guessable(line: &str) -> bool {
    let (line, is_mark) = (line.trim(), |it: char| it.is_ascii_punctuation());
    // A generated password may begin with a mark too, but has no space.
    let is_remark = line.starts_with('#') || line.starts_with(is_mark) && line.contains(char::is_whitespace);
    is_remark || line.chars().all(is_mark) || is_placeholder(line)
}

/// Returns a warning that names the first comment in `text`, if there is one. It does not quote the line, which may be
/// meant as a password.
fn comment_warning(origin: &str, text: &str) -> Option<String> {
    let (_, number) = filled_lines(text).find(|(line, _)| is_comment(line))?;
    Some(format!("{origin}: line {number} is no password, because a line that begins with # and a space is a comment"))
}

/// Splits a text at LF, CR LF and CR.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.trim_end_matches('\r').split('\r'))
}

/// Returns a warning if a line of the password is blank, or begins or ends with white space. Only the first such line
/// is reported. Such white space is easy to miss in an editor. `first_line` is the line of `origin` on which the
/// password begins.
pub(crate) fn white_space_warning(origin: &str, first_line: usize, password: &str) -> Option<String> {
    lines(password).zip(first_line..).find_map(|(line, number)| {
        let flaw = if line.trim().is_empty() {
            "is blank"
        } else if line.ends_with(char::is_whitespace) {
            "ends with white space"
        } else if line.starts_with(char::is_whitespace) {
            "begins with white space"
        } else {
            return None;
        };
        Some(format!("{origin}: line {number} {flaw}, which counts as part of the password"))
    })
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn white_space_stays_in_a_password_and_gets_a_warning() {
        for (text, flaw) in [
            ("two words\r\n\n", None),
            ("two\r\nlines", Some("line 2 has more text")),
            ("secret \n", Some("line 1 ends with white space")),
            ("secret\u{a0}\r\n", Some("line 1 ends with white space")),
            ("two\r\n\tlines", Some("line 2 begins with white space")),
            ("secret\r \n", Some("line 2 is blank")),
            ("\nsecret", Some("line 1 is blank")),
        ] {
            let password = Password::read(Source::Disk, None, Some(text.into())).expect(text).expect("it is set");
            assert_eq!(password.text(), text.trim_end_matches(['\r', '\n']));
            let expected = flaw.map(|it| format!("LEASEKV_PASSWORD: {it}, which counts as part of the password"));
            assert_eq!(password.warnings, expected.as_slice(), "{text:?}");
        }
    }

    #[test]
    fn a_second_password_is_accepted_until_its_file_is_empty() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let write = |text| std::fs::write(&file, text).expect("it is written");
        let accepts = |it: &Password| ["first", "second", ""].map(|guess| it.matches(guess.as_bytes()));
        write("second\n");
        assert!(Password::with_second(None, Source::Disk, Some(file.path()), |_| None).is_err());
        let first = Password::read(Source::Disk, None, Some("first".into())).expect("it is valid");
        let both = Password::with_second(first, Source::Disk, Some(file.path()), |_| Some("ignored".into()));
        let both = both.expect("it is valid").expect("it is set");
        assert_eq!((both.text(), accepts(&both)), ("first", [true, true, false]));
        for (text, warnings) in [("\n", 0), ("# managed\n", 1), ("#\n# managed\n\n", 1)] {
            write(text);
            let only = both.read_again(Source::Disk).expect("it is valid").expect("it has a file");
            assert_eq!((Vec::from_iter(only.accepted()), only.warnings.len()), (vec!["first"], warnings), "{text:?}");
        }
    }

    #[test]
    fn the_standalone_port_has_one_password_beside_any_comments() {
        for (text, expected) in [
            ("\n# managed\r\n#\r\n  #\tnext\r\nb #\n\n", Ok("b #")),
            ("a\r\n \nb", Err("lines 1 and 3 both have text")),
            ("a\rb", Err("lines 1 and 2 both have text")),
            ("#a\nb", Err("lines 1 and 2 both have text")),
            ("\n# a\n", Err("only blank lines or comments")),
            ("\n", Err("only blank lines or comments")),
            ("# managed\n#a", Err("looks like a comment")),
        ] {
            match (standalone_password(Source::Disk, None, Some(text.into())), expected) {
                (Ok(Some(found)), Ok(expected)) => assert_eq!(found.text(), expected),
                (Err(found), Err(expected)) => assert!(found.text.contains(expected), "{text:?}: {found}"),
                (found, _) => panic!("{text:?}: {found:?}"),
            }
        }
    }

    #[test]
    fn a_server_takes_a_password_only_if_one_of_its_lines_is_a_secret() {
        let is_taken = |text| Password::new("", 1, text).expect(text).for_server().is_ok();
        for text in [
            "#a",
            " #a",
            "# a\n#\n",
            "---",
            "; a",
            "//a b",
            "null",
            "<PASSWORD>",
            "\"\"",
            " ",
            "{{ a }}",
            "${A}",
            "$A_B",
            "---\n# a",
        ] {
            assert!(!is_taken(text), "{text:?}");
        }
        for text in ["a#", "-a", "/+a=", ";a", "${a", "$ecret", "two words", "🔑", "# managed\nsecret"] {
            assert!(is_taken(text), "{text:?}");
        }
    }
}
