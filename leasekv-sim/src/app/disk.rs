//! `--disk`: describes the contents of a replica's directory.
//!
//! The module [`inspect`](leasekv::disk::inspect) reads the directory; this one prints the result.

use std::io::Write;
use std::path::Path;

use leasekv::disk::inspect::inspect;

pub(crate) const SOUND: u8 = 0;
pub(crate) const DAMAGED: u8 = 1;

/// Writes a description of a replica's directory to `to`, without changing anything. Returns the exit status: [`SOUND`]
/// or [`DAMAGED`].
///
/// # Errors
///
/// An error message in one line, if the directory does not exist or cannot be listed.
pub(crate) fn show(path: &Path, to: &mut impl Write) -> Result<u8, String> {
    let mut contents = inspect(path).map_err(|error| error.to_string())?;
    contents.others.retain(|name| !is_expected(name));
    // Ignore an error: it means that the output is not read any more. The exit status still reports the result.
    let _ = write!(to, "{contents}").and_then(|()| to.flush());
    match contents.damage.is_empty() {
        true => Ok(SOUND),
        false => Ok(DAMAGED),
    }
}

/// Whether a sound directory of the server may have this name besides the replica's files. `skipped` is in a copy such
/// as `original-40`, and `lost+found` in a directory that is a volume of its own.
fn is_expected(name: &str) -> bool {
    let is_numbered = |prefix| name.strip_prefix(prefix).is_some_and(|number| number.parse::<u64>().is_ok());
    matches!(name, "history" | "skipped" | "lost+found") || is_numbered("history-") || is_numbered("original-")
}
