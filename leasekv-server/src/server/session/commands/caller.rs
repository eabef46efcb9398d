//! The client that has sent a command.

use std::net::SocketAddr;

use crate::redis::Reply;
use crate::server::process::stream::Output;
use crate::server::session::client::Client;
use leasekv::consensus::Time;

/// The client that has sent a command.
#[derive(Debug)]
pub(crate) struct Caller<'a> {
    pub connection_id: u64,
    pub from: SocketAddr,
    /// The time at which the client connected.
    pub since: Time,
    pub client: &'a mut Client,
    /// The buffer for replies to the client.
    pub output: &'a mut Output,
}

impl Caller<'_> {
    pub(crate) fn reply(&mut self, write: impl FnOnce(&mut Reply<'_>)) {
        self.client.reply(self.output, write);
    }

    /// The client's address and user, for the log.
    pub(crate) fn label(&self) -> String {
        self.client.label(self.from)
    }
}

/// Converts an argument to a string. Invalid UTF-8 is replaced by replacement characters.
pub(super) fn text(arg: &[u8]) -> String {
    String::from_utf8_lossy(arg).into_owned()
}
