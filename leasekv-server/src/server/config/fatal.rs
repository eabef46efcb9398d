//! The error that makes a server exit. Besides the message, it records the cause, which determines the exit status.
//! Under systemd, the status tells the service manager whether a restart may help.

use std::fmt::{self, Display};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use leasekv::disk::OpenError;
use leasekv::stored::opening::RecoveryError;

/// The reason why a server cannot start, or cannot continue.
#[derive(Clone, Debug)]
pub struct Fatal {
    pub(crate) cause: Cause,
    pub(crate) text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A permanent error: every start fails until somebody changes the options or the data directory.
    Permanent,
    /// A permanent error: a file in the data directory is damaged.
    Damaged,
    /// A transient error: a later start may succeed. For example, a missing file or network address may appear, or
    /// another server may start to answer.
    Transient,
    /// A possibly transient error: an I/O operation has failed on this file in the data directory.
    File(PathBuf, ErrorKind),
    /// The disk has failed while the server was running.
    Failed,
}

impl Fatal {
    pub(crate) fn transient(text: impl Display) -> Fatal {
        Fatal { cause: Cause::Transient, text: text.to_string() }
    }

    pub(crate) fn no_thread(error: io::Error) -> Fatal {
        Fatal::transient(format!(
            "cannot start a thread: {error}. Check the limits for tasks (ulimit -u, TasksMax) and memory"
        ))
    }

    /// Wraps an I/O `error` for the file or address that an option names.
    ///
    /// The error counts as transient, except for a port that is in use. If the server kept retrying in that case, it
    /// would take the port as soon as the process that uses it restarts.
    pub fn of_option(option: impl Display, error: &io::Error) -> Fatal {
        let cause = if error.kind() == ErrorKind::AddrInUse { Cause::Permanent } else { Cause::Transient };
        Fatal { cause, text: format!("{option}: {error}") }
    }
}

impl Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Fatal {}

/// A plain message comes from one of the server's own checks, and counts as a permanent error.
impl From<String> for Fatal {
    fn from(text: String) -> Fatal {
        Fatal { cause: Cause::Permanent, text }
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
            OpenError::InUse { .. } => Cause::Transient,
            OpenError::Io { path, kind, .. } => Cause::File(path.into(), *kind),
            OpenError::Foreign { .. } => Cause::Permanent,
            OpenError::Damaged(damage) if damage.is_obsolete => Cause::Permanent,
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
        assert_eq!(causes, [Cause::Transient, Cause::Permanent]);
    }
}
