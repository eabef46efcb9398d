//! The replica's program: `leasekv <UDP port> <own ID> <peer ID> ...`.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use super::arguments::{self, Arguments, Command, DIRECTORY_VARIABLE, HELP, OPTIONS_VARIABLE};
#[cfg(feature = "disk")]
use super::directory;
use super::storage::NoStorage;
use super::{event_loop, logging};
use crate::consensus::Storage;
use crate::replica::Options;

/// The size limit for the entries in one append on macOS, in bytes. A datagram there holds at most 9,216 bytes, and the
/// rest of the message needs room too.
const MACOS_APPEND_BYTES: usize = 6_000;

/// Runs the program according to its command line and environment.
pub fn main() -> ExitCode {
    let arguments = std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned());
    match arguments::parse(arguments) {
        Ok(Command::Help) => print(HELP),
        Ok(Command::Version) => print(&version()),
        Ok(Command::Serve(arguments)) => serve(&arguments),
        Err(message) => usage_error(&message),
    }
}

/// The text of `--version`.
fn version() -> String {
    #[cfg(feature = "disk")]
    let formats = {
        use crate::disk::header::{FIRST_FORMAT, LATEST_FORMAT};
        format!("disk format {LATEST_FORMAT} (reads and writes {FIRST_FORMAT} to {LATEST_FORMAT})")
    };
    #[cfg(not(feature = "disk"))]
    let formats = "no disk format (built without the feature `disk`)";
    format!("leasekv {}\n{formats}\n", env!("CARGO_PKG_VERSION"))
}

/// Runs a replica until it ends.
fn serve(arguments: &Arguments) -> ExitCode {
    let mut options = match arguments::parse_options(std::env::var_os(OPTIONS_VARIABLE)) {
        Ok(options) => options,
        Err(message) => return usage_error(&message),
    };
    if cfg!(target_os = "macos") {
        let bytes = &mut options.consensus.limits.max_append_bytes;
        *bytes = (*bytes).min(MACOS_APPEND_BYTES);
    }
    let filter = logging::Filter::from_env();
    if let Some(warning) = filter.warning().filter(|_| std::env::var_os(logging::WARNED_VARIABLE).is_none()) {
        print_error(&warning);
    }
    logging::start(&filter);
    let directory = std::env::var_os(DIRECTORY_VARIABLE).filter(|path| !path.is_empty());
    let served = match directory {
        Some(path) => serve_from(Path::new(&path), arguments, options),
        None if options.consensus.storage == Storage::Stable => {
            return usage_error(&format!("{OPTIONS_VARIABLE}: storage=disk needs a directory in {DIRECTORY_VARIABLE}"));
        }
        None => event_loop::serve(arguments, options, |_| Ok((NoStorage, None))),
    };
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(&error.to_string());
            ExitCode::FAILURE
        }
    }
}

/// Runs a replica with stable storage in a directory.
#[cfg(feature = "disk")]
fn serve_from(path: &Path, arguments: &Arguments, mut options: Options) -> io::Result<()> {
    options.consensus.storage = Storage::Stable;
    let open_options = options.clone();
    event_loop::serve(arguments, options, |registry| directory::open(path, arguments, &open_options, registry))
}

/// Returns an error, because this program was built without the feature `disk`, which stable storage needs.
#[cfg(not(feature = "disk"))]
fn serve_from(path: &Path, _: &Arguments, _: Options) -> io::Result<()> {
    let path = path.display();
    Err(io::Error::other(format!("{DIRECTORY_VARIABLE}={path}: this replica was built without the feature `disk`")))
}

/// Reports an error in the command line or environment.
fn usage_error(message: &str) -> ExitCode {
    print_error(message);
    ExitCode::from(2)
}

/// Prints a text. Errors are ignored, for example if the reader has closed the pipe.
fn print(text: &str) -> ExitCode {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
    ExitCode::SUCCESS
}

/// Prints an error message on stderr. Errors in writing it are ignored.
fn print_error(message: &str) {
    let _ = writeln!(std::io::stderr(), "leasekv: {message}");
}
