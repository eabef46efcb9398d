//! A password, and the second one that is accepted while it is being changed.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use subtle::ConstantTimeEq;

use super::settings::{PASSWORD_VARIABLE, read_secret};

/// The environment variable that may contain the second password.
const SECOND_VARIABLE: &str = "LEASEKV_SECOND_PASSWORD";

/// A password. Its debug output does not contain the text.
#[derive(Clone)]
pub struct Password {
    text: String,
    file: Option<PathBuf>,
    /// Another password that is accepted, but never sent.
    second: Option<String>,
    second_file: Option<PathBuf>,
}

impl Password {
    /// Checks a password's length. `origin` names it in the error message.
    pub(super) fn new(origin: &str, text: &str) -> Result<Password, String> {
        match text.is_empty() || text.len() > 512 {
            true => Err(format!("{origin}: expected a password of 1 to 512 bytes")),
            false => Ok(Password { text: text.to_owned(), file: None, second: None, second_file: None }),
        }
    }

    /// Reads the password of `--listen`. All lines of the text are one password.
    pub(super) fn read(file: Option<&Path>, variable: Option<OsString>) -> Result<Option<Password>, String> {
        let secret = read_secret(("--password-file", file), (PASSWORD_VARIABLE, variable))?;
        let password = secret.map(|(origin, text)| Password::new(&origin, text.trim_end_matches(['\r', '\n'])));
        Ok(password.transpose()?.map(|it| Password { file: file.map(Path::to_owned), ..it }))
    }

    /// Adds the second password to `first`. An empty text means that there is none.
    pub(super) fn with_second(
        first: Option<Password>,
        file: Option<&Path>,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Option<Password>, String> {
        let secret = read_secret(("--second-password-file", file), (SECOND_VARIABLE, variable(SECOND_VARIABLE)))?;
        let Some((origin, text)) = secret else {
            return Ok(first);
        };
        let text = text.trim_end_matches(['\r', '\n']);
        let second = (!text.trim().is_empty()).then(|| Password::new(&origin, text)).transpose()?.map(|it| it.text);
        match first {
            None if second.is_some() => Err(format!("{origin} needs --password-file FILE or {PASSWORD_VARIABLE}")),
            first => Ok(first.map(|it| Password { second, second_file: file.map(Path::to_owned), ..it })),
        }
    }

    /// Reads the files again. `None` if the passwords come from no file.
    pub(crate) fn read_again(&self) -> Result<Option<Password>, String> {
        if self.file.is_none() && self.second_file.is_none() {
            return Ok(None);
        }
        // Opening a pipe again would block.
        if let Some(file) = [&self.file, &self.second_file].into_iter().flatten().find(|it| !it.is_file()) {
            return Err(format!("{file:?} is not a regular file"));
        }
        let first = Password::read(self.file.as_deref(), Some(self.text.clone().into()))?;
        Password::with_second(first, self.second_file.as_deref(), |_| self.second.clone().map(OsString::from))
    }

    /// The number of passwords that are accepted.
    pub(crate) fn count(&self) -> usize {
        1 + usize::from(self.second.is_some())
    }

    /// Compares the password and the second one with a guess in constant time, to prevent timing attacks.
    pub fn matches(&self, guess: &[u8]) -> bool {
        let is = |text: &String| bool::from(text.as_bytes().ct_eq(guess));
        is(&self.text) | self.second.as_ref().is_some_and(is)
    }

    /// Returns the text of the password, so that it can be sent to another server.
    pub fn text(&self) -> &str {
        &self.text
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}
