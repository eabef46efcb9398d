//! Logs why the server closes connections. The log lines are rate-limited, because thousands of connections can reach a
//! limit at the same time.

use std::net::SocketAddr;

use log::warn;

use crate::redis::line_limit::LineLimit;
use leasekv::text::printable;

#[derive(Debug, Default)]
pub(crate) struct Closings(LineLimit);

impl Closings {
    pub(crate) fn log(&mut self, from: SocketAddr, reason: &str) {
        if let Some(reason) = self.0.admit(printable(reason)) {
            warn!("closing {from}: {reason}");
        }
    }

    /// Logs a summary of the lines that the rate limit has suppressed. Call this once a second.
    pub(crate) fn tick(&mut self) {
        if let Some((count, reason)) = self.0.tick() {
            warn!("further connections that were closed: {count}; the last because {reason}");
        }
    }
}
