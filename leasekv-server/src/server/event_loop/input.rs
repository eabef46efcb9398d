//! Reads from connections, and passes the bytes to whatever serves them.

use std::io::{ErrorKind, Read};

use super::{READ_BYTES, Server};
use crate::buffer;
use crate::member::{self};
use crate::server::process::keep_alive::lock;
use crate::server::process::node::Node;
use crate::server::session::connections::{Connection, Connections, Remote, mark_dirty};
use crate::server::session::{greeting, http, serving};

/// Cancels a blocking command such as BLPOP if the client has disconnected, so that no element is popped and then lost.
pub(super) fn unblock_if_closed(connection: &Connection, node: &mut Node) {
    if connection.has_abandoned_request() {
        node.member.unblock(member::ConnectionId(connection.id));
    }
}

/// Whether to read from a paused connection anyway. If a blocked client disconnects, the end of its connection arrives
/// only behind all that it has sent. The bytes count towards `--max-buffers`.
pub(super) fn must_read_ahead(connection: &Connection, node: &Node) -> bool {
    let is_blocked = || connection.is_blocking() && node.member.is_blocked(member::ConnectionId(connection.id));
    let awaits_copies = || connection.client().is_some_and(|client| client.wait.is_some() && client.waiting() == 0);
    !connection.is_drained && (is_blocked() || awaits_copies())
}

impl Server {
    /// Reads once from a connection, and processes the input.
    pub(super) fn read(&mut self, index: usize) {
        let Some(mut connection) = self.shared.connections.take(index) else {
            return;
        };
        connection.is_ready = false;
        let read = self.read_from(&mut connection);
        if let Remote::Client(client) = &mut connection.remote {
            if client.wait.is_some() {
                self.waiters.ids.insert(connection.id);
            }
            while let Some(id) = client.killed.pop_first() {
                connection.is_closing |= id == connection.id;
                if self.shared.connections.by_id(id).is_some() {
                    self.cut_off(Connections::index_of(id));
                }
            }
        }
        if let Err(reason) = read {
            return self.close(&connection, &reason);
        }
        unblock_if_closed(&connection, &mut self.shared.node);
        if connection.is_paused {
            self.paused.push(index);
        }
        if !connection.output.is_empty() || connection.is_closing {
            mark_dirty(&mut connection, &mut self.dirty);
        }
        self.shared.connections.put_back(connection);
    }

    /// Reads once from a connection, and processes the input. Input that was left over when reading was suspended is
    /// processed first.
    ///
    /// # Errors
    ///
    /// The reason to close the connection.
    fn read_from(&mut self, connection: &mut Connection) -> Result<(), String> {
        if connection.is_closing {
            self.discard_input(connection);
            return Ok(());
        }
        if std::mem::take(&mut connection.is_paused) {
            self.feed(connection, 0)?;
            if connection.is_closing || connection.is_paused && !must_read_ahead(connection, &self.shared.node) {
                return Ok(());
            }
        }
        let count = match connection.stream.read(&mut self.buffer) {
            Ok(0) if connection.is_paused => {
                (connection.is_half_closed, connection.is_drained) = (true, true);
                return Ok(());
            }
            Ok(0) if connection.is_done() => return Err("the other side closed it".to_owned()),
            // EOF. The other side may only have half-closed the connection, so still send the pending replies.
            Ok(0) => {
                (connection.is_half_closed, connection.is_closing) = (true, true);
                return Ok(());
            }
            Ok(count) => {
                if let Some(since) = &mut connection.stuck_since {
                    *since = self.shared.node.now();
                }
                count
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                connection.is_drained = true;
                return Ok(());
            }
            Err(error) => return Err(error.to_string()),
        };
        if connection.is_paused {
            buffer::append(&mut connection.input, &self.buffer[..count]);
            return Ok(());
        }
        if connection.is_half_closed || connection.stream.may_have_more(count, READ_BYTES) {
            connection.is_ready = true;
            self.ready.push(Connections::index_of(connection.id));
        }
        self.feed(connection, count)
    }

    /// Reads once from a connection whose requests no longer run. Its client may take no replies until it has sent all.
    fn discard_input(&mut self, connection: &mut Connection) {
        (connection.is_paused, connection.input) = (false, Vec::new());
        if connection.stream.read(&mut self.buffer).is_ok_and(|count| count > 0) {
            connection.is_ready = true;
            self.ready.push(Connections::index_of(connection.id));
        }
    }

    /// Processes the `count` bytes that were just read into `self.buffer`. Leftover input from earlier reads goes
    /// first. Whatever cannot be processed yet is saved in `connection.input`.
    fn feed(&mut self, connection: &mut Connection, count: usize) -> Result<(), String> {
        let buffer = std::mem::take(&mut self.buffer);
        let fresh = &buffer[..count];
        let mut kept = std::mem::take(&mut connection.input);
        let served = match kept.is_empty() {
            true => self.process(connection, fresh).map(|used| {
                connection.input = fresh[used..].to_vec();
            }),
            false => {
                buffer::append(&mut kept, fresh);
                self.process(connection, &kept).map(|used| {
                    kept.drain(..used);
                    // Free the memory that a long request has used.
                    kept.shrink_to(2 * kept.len());
                    connection.input = kept;
                })
            }
        };
        self.buffer = buffer;
        served
    }

    /// Processes bytes that a connection has sent. Returns the number of processed bytes.
    fn process(&mut self, connection: &mut Connection, bytes: &[u8]) -> Result<usize, String> {
        // Read the clock now that the requests have arrived. With an older timestamp, a leader could serve a read after
        // its lease has expired.
        let now = self.shared.node.now();
        let mut at = 0;
        if let Remote::Unknown { .. } = connection.remote {
            at = greeting::identify(connection, bytes, &mut self.shared, now)?;
            if let Remote::Member(from) = connection.remote {
                lock(&self.links).reset_backoff(from, now);
            }
        }
        match connection.remote {
            Remote::Unknown { .. } => Ok(at),
            Remote::Client(_) => {
                let rest = &bytes[at..];
                Ok(at + serving::serve(connection, rest, &mut self.shared, now))
            }
            Remote::Member(from) if !self.shared.node.peers.knows(from) => Err("the member was removed".to_owned()),
            Remote::Member(_) if at == bytes.len() => Ok(at),
            Remote::Member(from) => Ok(at + self.receive(connection, from, &bytes[at..], now)?),
            Remote::Http => {
                if http::answer(bytes, &self.shared, &lock(&self.links), connection.output.buffer_mut()) {
                    connection.is_closing = true;
                    at = bytes.len();
                }
                Ok(at)
            }
        }
    }
}
