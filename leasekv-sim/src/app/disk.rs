//! `--disk`: describes the contents of a replica's directory.
//!
//! The module [`inspect`](leasekv::disk::inspect) reads the directory; this one prints the result.

use std::io::Write;
use std::path::Path;

use leasekv::disk::inspect::inspect;

pub const SOUND: u8 = 0;
pub const DAMAGED: u8 = 1;

/// Writes a description of a replica's directory to `to`, without changing anything. Returns the exit status: [`SOUND`]
/// or [`DAMAGED`].
///
/// # Errors
///
/// An error message in one line, if the directory does not exist or cannot be listed.
pub fn show(path: &Path, to: &mut impl Write) -> Result<u8, String> {
    let contents = inspect(path).map_err(|error| error.to_string())?;
    // Ignore an error: it means that the output is not read any more. The exit status still reports the result.
    let _ = write!(to, "{contents}").and_then(|()| to.flush());
    match contents.damage.is_empty() {
        true => Ok(SOUND),
        false => Ok(DAMAGED),
    }
}
