//! `--dump`: prints all keys as Redis requests, which restore the keys in any Redis-compatible server.
//!
//! The keys are copied from the running server. If no server uses the directory, they are read from its files.
//!
//! | file | contents |
//! | --- | --- |
//! | `asking` | copies the keys from a running server |
//! | `files` | reads the keys from a directory without changing it |

mod asking;
mod files;

use std::io::{BufWriter, Write};

use crate::server::backup::requests::Export;
use crate::server::backup::seal::Sealer;
use crate::server::config::settings::Settings;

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
            export.expect("no other export is running").write(&mut to)
        }
        None => {
            asking::copy(settings, &mut to)?;
            Ok(())
        }
    };
    let written = written.and_then(|()| to.into_inner()?.end());
    written.map_err(|error| format!("cannot write the keys: {error}"))
}
