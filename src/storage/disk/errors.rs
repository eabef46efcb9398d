//! Disk errors. Their messages name the file and tell the operator what to do.

use std::fmt;
use std::io::ErrorKind;

/// File contents that differ from what was written, and that a crash cannot explain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub path: String,
    /// The offset in the file, in bytes.
    pub offset: u64,
    /// A description of the file's contents at this offset.
    pub found: String,
    /// Whether the directory is whole without the old segments that `found` names.
    pub is_obsolete: bool,
}

impl Damage {
    pub(super) fn new(path: String, offset: usize, found: String) -> Damage {
        Damage { path, offset: offset as u64, found, is_obsolete: false }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Damage { path, offset, found, .. } = self;
        write!(f, "{path}, byte {offset}: {found}")
    }
}

/// A partial write that a crash left at the end of the log. It was never durable, so recovery cuts it off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The file and offset where the torn write begins, and what was found there.
    pub at: Damage,
    /// The length of the partial write in bytes, not counting trailing zeros.
    pub bytes: u64,
}

impl fmt::Display for TornTail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TornTail { at, bytes } = self;
        write!(f, "{at}; a crash left this write incomplete, {bytes} bytes are discarded")
    }
}

/// The reason why a directory cannot be opened. The failed attempt has not changed the stored state, but may have
/// removed unfinished or obsolete data.
#[derive(Debug)]
pub enum OpenError {
    /// Another process uses the directory.
    InUse {
        /// The path of the lock file.
        path: String,
    },
    /// The file system reported an error.
    Io {
        operation: &'static str,
        /// The path of the file or directory.
        path: String,
        kind: ErrorKind,
        /// The file system's error message.
        message: String,
    },
    /// The directory belongs to another replica or another cluster, or has an unknown format.
    Foreign {
        /// The path of the directory's header file.
        path: String,
        /// Which header field does not match, for example "format".
        what: &'static str,
        /// The value in the header.
        found: String,
        expected: String,
    },
    /// A file's contents differ from what was written.
    Damaged(Damage),
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenError::InUse { path } => {
                write!(f, "{path}: another process uses this directory; stop it, or use another directory")
            }
            OpenError::Io { operation, path, message, .. } => {
                write!(f, "{path}: cannot {operation}: {message}")
            }
            OpenError::Foreign { path, what, found, expected } => {
                let advice = if *what == "format" { "start the release that last used it" } else { "check the path" };
                write!(
                    f,
                    "{path}: the directory was written for {what} {found}, but {what} {expected} is expected; {advice}"
                )
            }
            OpenError::Damaged(damage) if damage.is_obsolete => {
                write!(f, "{damage}. A copy in two passes can leave such files: move them away, and start again")
            }
            OpenError::Damaged(damage) => write!(
                f,
                "{damage}. Nothing was changed. Try again, in case it was a temporary read error. If the error persists, durable \
                 data is lost: move the directory away, and do not bring the replica back under its ID"
            ),
        }
    }
}

impl std::error::Error for OpenError {}

impl From<Damage> for OpenError {
    fn from(damage: Damage) -> OpenError {
        OpenError::Damaged(damage)
    }
}

impl From<Failure> for OpenError {
    fn from(failure: Failure) -> OpenError {
        let Failure { operation, path, kind, message } = failure;
        OpenError::Io { operation, path, kind, message }
    }
}

/// A file operation that failed. It is not retried. After a failed write or sync, nothing more is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub operation: &'static str,
    /// The path of the file or directory.
    pub path: String,
    pub kind: ErrorKind,
    /// The file system's error message.
    pub message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { operation, path, message, .. } = self;
        write!(
            f,
            "{path}: cannot {operation}: {message}; writing has stopped, and data that was not yet durable may be lost"
        )
    }
}

impl std::error::Error for Failure {}
