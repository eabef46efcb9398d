//! `--dump`: prints all keys as Redis requests, which restore the keys in any Redis-compatible server.
//!
//! The keys are copied from the running server. If no server uses the directory, they are read from its files.
//!
//! | file | contents |
//! | --- | --- |
//! | [`requests`] | converts a snapshot of the keyspace to requests |
//! | `asking` | copies the keys from a running server |
//! | `files` | reads the keys from a directory without changing it |
//! | `seal` | adds the count and the checksum |
//! | [`reading`] | reads a backup, and verifies that it is whole |

mod asking;
pub(super) mod files;
pub mod reading;
pub mod requests;
mod seal;

use std::io::{BufWriter, Write};

use super::settings::Settings;
use requests::Export;
use seal::Sealer;

/// Dumps a consistent snapshot of all keys into `to`. A dump from a running server includes every write that was
/// acknowledged before this call.
///
/// # Errors
///
/// An error message: the directory cannot be used, the server cannot be reached, or `to` cannot be written. The output
/// is then incomplete, and lacks its checksum.
pub fn dump(settings: &Settings, to: impl Write) -> Result<(), String> {
    let mut to = BufWriter::with_capacity(1 << 16, Sealer::new(to));
    let written = match files::open(settings)? {
        Some(keys) => {
            let export = Export::begin(&keys, settings.max_request_bytes);
            export.expect("it is the only one").write(&mut to)
        }
        None => {
            asking::copy(settings, &mut to)?;
            Ok(())
        }
    };
    let written = written.and_then(|()| to.into_inner()?.end());
    written.map_err(|error| format!("the keys cannot be written: {error}"))
}
