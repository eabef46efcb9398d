//! Logs why the server closes connections, at a bounded rate: thousands can reach a limit at once.

use std::net::SocketAddr;

use log::warn;

use leasekv::text::printable;

const LINES_PER_TICK: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct Closings {
    /// The number since the last tick.
    count: usize,
    last_unlogged: Option<String>,
}

impl Closings {
    pub(crate) fn log(&mut self, from: SocketAddr, reason: &str) {
        self.count += 1;
        match self.count <= LINES_PER_TICK {
            true => warn!("closing {from}: {}", printable(reason)),
            false => self.last_unlogged = Some(printable(reason)),
        }
    }

    /// Is called once a second.
    pub(crate) fn tick(&mut self) {
        if let Closings { count, last_unlogged: Some(reason) } = std::mem::take(self) {
            warn!("further connections that were closed: {}; the last because {reason}", count - LINES_PER_TICK);
        }
    }
}
