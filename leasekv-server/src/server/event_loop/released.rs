//! Older public entry points. They are kept so that code written for earlier releases still compiles.

use std::fmt;

use super::running::run_server;
use crate::server::config::fatal::{Cause, Fatal};
use crate::server::config::safeguards::Safeguards;
use crate::server::config::settings::Settings;

/// The reason why the server could not start or has stopped, as an error message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The server cannot start: an address, a file or a directory cannot be used.
    Unusable(String),
    /// The disk has failed while the server was running.
    Failed(String),
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Problem::Unusable(text) | Problem::Failed(text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for Problem {}

/// Like [`run_server`], with the default safeguards and without named users.
#[deprecated(since = "0.7.0", note = "use `run_server`, which takes all options")]
pub fn serve(settings: Settings) -> Result<(), Problem> {
    #[expect(deprecated, reason = "both remain for earlier callers")]
    serve_with(settings, Safeguards::default())
}

/// Like [`run_server`], without named users.
#[deprecated(since = "0.7.0", note = "use `run_server`, which takes all options")]
pub fn serve_with(settings: Settings, safeguards: Safeguards) -> Result<(), Problem> {
    run_server(settings, safeguards, None).map_err(|Fatal { cause, text }| match cause {
        Cause::Failed => Problem::Failed(text),
        _ => Problem::Unusable(text),
    })
}
