//! Deprecated public items that are kept only for compatibility.

use super::restoring::{BackupFile, restore};
use super::selection::Selection;
use super::target::Destination;

/// Restores the backup in `file`. Returns a summary. Progress goes to stderr.
///
/// # Errors
///
/// An error message: the backup is incomplete or modified, the target has other data or fails, or a key was not
/// restored.
#[deprecated = "run `leasekv-server import` instead"]
pub fn from_file(file: BackupFile, destination: &Destination) -> Result<String, String> {
    restore(file, &Selection::default(), destination).map_err(|error| error.problem)
}
