//! The error with which a server ends. It keeps its cause until it is printed.

use std::fmt::{self, Display};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use leasekv::disk::OpenError;
use leasekv::stored::opening::RecoveryError;

/// The reason why a server cannot start, or cannot go on.
#[derive(Clone, Debug)]
pub struct Fatal {
    pub(crate) cause: Cause,
    pub(crate) text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Every start fails until somebody changes the options or the directory.
    Lasting,
    /// Likewise, because a file of the directory is damaged.
    Damaged,
    /// A later start may succeed: a file or an address may still come, or another server may answer.
    Passing,
    /// Likewise, because the system has refused an operation on this file of the directory.
    File(PathBuf),
    /// The disk has failed after the start.
    Failed,
}

impl Fatal {
    pub(crate) fn passing(text: impl Display) -> Fatal {
        Fatal { cause: Cause::Passing, text: text.to_string() }
    }

    pub(crate) fn no_thread(error: io::Error) -> Fatal {
        Fatal::passing(format!(
            "cannot start a thread: {error}. Check the limits for tasks (ulimit -u, TasksMax) and memory"
        ))
    }

    /// The system's `error` for what an option names. A taken port lasts: a server that waited for it would get it
    /// when its owner restarts.
    pub fn of_option(option: impl Display, error: &io::Error) -> Fatal {
        let cause = if error.kind() == ErrorKind::AddrInUse { Cause::Lasting } else { Cause::Passing };
        Fatal { cause, text: format!("{option}: {error}") }
    }
}

impl Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Fatal {}

/// A refusal of the server's own.
impl From<String> for Fatal {
    fn from(text: String) -> Fatal {
        Fatal { cause: Cause::Lasting, text }
    }
}

impl From<Fatal> for String {
    fn from(fatal: Fatal) -> String {
        fatal.text
    }
}

impl From<OpenError> for Fatal {
    fn from(error: OpenError) -> Fatal {
        let cause = match &error {
            OpenError::InUse { .. } => Cause::Passing,
            OpenError::Io { path, .. } => Cause::File(path.into()),
            OpenError::Foreign { .. } => Cause::Lasting,
            OpenError::Damaged(damage) if damage.is_obsolete() => Cause::Lasting,
            OpenError::Damaged(_) => Cause::Damaged,
        };
        Fatal { cause, text: error.to_string() }
    }
}

impl From<RecoveryError> for Fatal {
    fn from(error: RecoveryError) -> Fatal {
        match error {
            RecoveryError::Open(error) => error.into(),
            invalid => invalid.to_string().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_may_find_a_missing_file_but_must_not_wait_for_a_port() {
        let causes = [ErrorKind::NotFound, ErrorKind::AddrInUse].map(|kind| Fatal::of_option("", &kind.into()).cause);
        assert_eq!(causes, [Cause::Passing, Cause::Lasting]);
    }
}
