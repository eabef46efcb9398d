//! Reads from connections, and passes the bytes to the handler for their protocol: Redis, or the protocol between
//! members.
//!
//! Each *turn* (one iteration of the event loop) reads at most once from each ready connection, so that a busy client
//! cannot starve the others. Socket events are edge-triggered, so a connection that may have more data stays in the
//! `ready` list for the next turn. If the server cannot run more of a client's requests for now, for example because
//! their replies would not fit into the buffers, the client moves to the `paused` list. The server then stops reading
//! from that client until its requests can run again (backpressure). The exceptions are a client that is blocked in
//! a command such as `BLPOP`, and one that waits for its turn: see [`must_read_ahead`].
//!
//! Reading also waits while [incomplete requests take too much memory](super::intake).
//!
//! A TLS handshake costs as much as hundreds of requests, and thousands of clients may connect at once after a failover.
//! So handshakes wait in a queue, and get at most about half of the event loop's time while others have work.
//!
//! A connection is identified by its *index* in the table of [`Connections`].

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::closing::{close, close_now, indices_where, unblock_if_closed};
use super::copies::Waiters;
use super::output::Output;
use super::{intake, members};
use crate::member::ConnectionId;
use crate::redis::budget::Budget;
use crate::redis::buffer;
use crate::server::process::keep_alive::lock;
use crate::server::process::links::Links;
use crate::server::process::node::Node;
use crate::server::process::system::Event;
use crate::server::process::tls;
use crate::server::session::client::Client;
use crate::server::session::connections::{Connection, Connections, Intake, Remote};
use crate::server::session::{Shared, greeting, serving};
use leasekv::consensus::Time;

/// The maximum number of bytes to read from one connection per turn. A real server uses the `usual` value. The
/// simulation in the unit tests may lower it as far as `least`.
const READ_BYTES: Budget = Budget { usual: 256 << 10, least: 256 };
/// The maximum number of reads from each peer's connection in [`Input::read_members`]. The limit keeps a peer that
/// never stops sending from holding up the event loop.
const CATCH_UP_READS: usize = 256;
/// The most input that is read ahead from a client that waits for its turn. It is Linux's limit for a send buffer.
const MAX_AHEAD_OF_TURN: usize = 4 << 20;
/// The time that TLS handshakes may take in a turn that has little else to do.
const MIN_HANDSHAKE_TIME: Duration = Duration::from_millis(1);

/// The receiving side of all connections.
#[derive(Debug)]
pub(super) struct Input {
    /// The read buffer, shared by all connections.
    buffer: Vec<u8>,
    /// The indices of connections that may have data to read.
    ready: Vec<usize>,
    /// The indices of connections from which reading is suspended.
    paused: Vec<usize>,
    intake: intake::Queue,
    /// The indices of connections that may have data for their TLS handshake. Those that have begun it come first.
    handshakes: VecDeque<usize>,
    /// When the last turn stopped serving `handshakes`, if it left some.
    handshakes_left_at: Option<Time>,
    /// This member's outgoing connections to its peers. Input from a peer updates the state of the link to that peer.
    links: Arc<Mutex<Links>>,
}

impl Input {
    pub(super) fn new(links: Arc<Mutex<Links>>) -> Input {
        Input {
            buffer: vec![0; READ_BYTES.get()],
            ready: Vec::new(),
            paused: Vec::new(),
            intake: intake::Queue::default(),
            handshakes: VecDeque::new(),
            handshakes_left_at: None,
            links,
        }
    }

    pub(super) fn is_any_ready(&self) -> bool {
        !self.ready.is_empty() || !self.handshakes.is_empty()
    }

    fn mark_ready(&mut self, connection: &mut Connection) {
        connection.is_ready = true;
        self.ready.push(Connections::index_of(connection.id));
    }

    /// Records that a connection may have data to read, or has been closed by the other side.
    pub(super) fn note_event(&mut self, event: &Event, connection: &mut Connection, node: &mut Node) {
        connection.is_half_closed |= event.is_read_closed();
        connection.is_drained = false;
        unblock_if_closed(connection, node);
        if !connection.is_ready && !connection.is_paused {
            self.mark_ready(connection);
        }
    }

    /// Reads once from each connection that may have data. Clients that have sent `WAIT` or `WAITAOF` are added to
    /// `waiters`.
    pub(super) fn read_ready(&mut self, shared: &mut Shared, output: &mut Output, waiters: &mut Waiters) {
        for index in std::mem::take(&mut self.ready) {
            match shared.connections.get(index).map(|it| &it.stream).filter(|stream| stream.is_in_handshake()) {
                Some(stream) if stream.has_begun_tls() => self.handshakes.push_front(index),
                Some(_) => self.handshakes.push_back(index),
                None => self.serve_ready_connection(index, shared, output, waiters),
            }
        }
        if !self.handshakes.is_empty() {
            self.advance_handshakes(shared, output, waiters);
        }
    }

    /// Serves queued TLS handshakes for as long as all other work has taken since the last turn left some, but for at
    /// least [`MIN_HANDSHAKE_TIME`]. With a fixed time, a busy server would let new clients time out.
    fn advance_handshakes(&mut self, shared: &mut Shared, output: &mut Output, waiters: &mut Waiters) {
        let began = shared.node.now();
        let others_took = self.handshakes_left_at.map_or(Duration::ZERO, |at| began.since(at));
        let (until, mut now) = (began + others_took.max(MIN_HANDSHAKE_TIME), began);
        while now < until
            && let Some(index) = self.handshakes.pop_front()
        {
            self.serve_ready_connection(index, shared, output, waiters);
            now = shared.node.now();
        }
        self.handshakes_left_at = (!self.handshakes.is_empty()).then_some(now);
    }

    /// Reads the backlog that the other members have sent during a long turn, such as one that ran an expensive
    /// command. Call this before checking timeouts or serving clients. Otherwise, peers would seem silent although
    /// their messages have arrived.
    pub(super) fn read_members(&mut self, shared: &mut Shared, output: &mut Output, waiters: &mut Waiters) {
        for index in indices_where(shared, |connection| matches!(connection.remote, Remote::Member(_))) {
            for _ in 0..CATCH_UP_READS {
                self.ready.retain(|other| *other != index);
                self.serve_ready_connection(index, shared, output, waiters);
                let connection = shared.connections.get(index);
                if !connection.is_some_and(|connection| connection.is_ready) {
                    break;
                }
            }
        }
    }

    /// Resumes reading from clients that were paused for backpressure and need not wait any longer.
    pub(super) fn resume(&mut self, shared: &mut Shared, polled_at: Time) {
        for index in self.intake.take_due(shared, polled_at) {
            if let Some(connection) = shared.connections.get_mut(index).filter(|it| !it.is_ready) {
                self.mark_ready(connection);
            }
        }
        let now = shared.node.now();
        // Rotate the paused clients for fairness: whichever is resumed first may use up all the free buffer space.
        let mut paused = std::mem::take(&mut self.paused);
        let first = 1.min(paused.len());
        paused.rotate_left(first);
        for index in paused {
            let Some(connection) = shared.connections.get(index) else {
                continue;
            };
            let must_wait = !connection.is_closing && serving::must_wait(connection, shared, now);
            match must_wait && !must_read_ahead(connection, shared) {
                true => self.paused.push(index),
                false => self.ready.push(index),
            }
        }
    }

    /// Takes a connection out of the table, and calls [`read_socket`](Self::read_socket). Then closes the connection,
    /// or puts it back and adds it to the lists in which it now belongs.
    fn serve_ready_connection(
        &mut self,
        index: usize,
        shared: &mut Shared,
        output: &mut Output,
        waiters: &mut Waiters,
    ) {
        let Some(mut connection) = shared.connections.take(index) else {
            return;
        };
        connection.is_ready = false;
        let read = self.read_socket(&mut connection, shared);
        if let Remote::Client(client) = &mut connection.remote {
            if client.wait.is_some() {
                waiters.add(connection.id);
            }
            // Close the connections that this client has named in `CLIENT KILL`. The client's own connection is not in
            // the table at this point. If it was named too, it is closed only after the reply is sent.
            while let Some(id) = client.killed.pop_first() {
                connection.is_closing |= id == connection.id;
                if shared.connections.by_id(id).is_some() {
                    close_now(Connections::index_of(id), shared);
                }
            }
        }
        if let Err(reason) = read {
            return close(&connection, &reason, shared);
        }
        unblock_if_closed(&mut connection, &mut shared.node);
        if connection.is_paused {
            self.paused.push(index);
        }
        if !connection.output.is_empty() || connection.is_closing {
            output.mark_dirty(&mut connection);
        }
        shared.connections.put_back(connection);
    }

    /// Reads once from a connection, and processes the input. Input that was left over when reading was suspended is
    /// processed first.
    ///
    /// # Errors
    ///
    /// The reason to close the connection.
    fn read_socket(&mut self, connection: &mut Connection, shared: &mut Shared) -> Result<(), String> {
        if connection.is_closing {
            self.discard_input(connection);
            return Ok(());
        }
        if std::mem::take(&mut connection.is_paused) {
            self.process_with_leftover(connection, &[], shared)?;
            if connection.is_closing || connection.is_paused && !must_read_ahead(connection, shared) {
                return Ok(());
            }
        }
        let allowance = if connection.is_paused { Some(usize::MAX) } else { self.intake.allowance(connection, shared) };
        let Some(max_bytes) = allowance.map(|bytes| bytes.min(self.buffer.len())) else {
            return Ok(());
        };
        let count = match connection.stream.read(&mut self.buffer[..max_bytes]) {
            // EOF while reading ahead. The connection is paused and may have buffered requests, so only record the EOF.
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
                    *since = shared.node.now();
                }
                count
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                connection.is_drained = true;
                return Ok(());
            }
            // A reset while reading ahead. The buffered requests still run.
            Err(_) if connection.is_paused && !is_blocked(connection, &shared.node) => {
                (connection.is_half_closed, connection.is_drained) = (true, true);
                return Ok(());
            }
            Err(error) => {
                if let (Remote::Unknown { .. }, Some(error)) = (&connection.remote, tls::error_in(&error)) {
                    shared.connections.closings.log(connection.from, &tls::describe_handshake(error));
                }
                return Err(error.to_string());
            }
        };
        if connection.is_paused {
            // Keep the bytes that are read ahead for later.
            if is_blocked(connection, &shared.node) && intake::has_sent_too_far_ahead(connection, shared) {
                let reason = "the server has no memory left for the requests behind its blocked one";
                shared.connections.closings.log(connection.from, reason);
                return Err(reason.to_owned());
            }
            buffer::append(&mut connection.input, &self.buffer[..count]);
            return Ok(());
        }
        if connection.is_half_closed || connection.stream.may_have_more(count, max_bytes) {
            self.mark_ready(connection);
        }
        self.process_with_leftover(connection, &self.buffer[..count], shared)
    }

    /// Reads once from a closing connection, and discards the bytes. Some clients read no replies until they have sent
    /// their whole pipeline, so they would block forever if the server stopped reading.
    fn discard_input(&mut self, connection: &mut Connection) {
        (connection.is_paused, connection.input, connection.intake) = (false, Vec::new(), Intake::default());
        if connection.stream.read(&mut self.buffer).is_ok_and(|count| count > 0) {
            self.mark_ready(connection);
        }
    }

    /// Processes the `fresh` bytes that were just read. Leftover input from earlier reads goes first. Whatever cannot be
    /// processed yet is saved in `connection.input`.
    fn process_with_leftover(
        &self,
        connection: &mut Connection,
        fresh: &[u8],
        shared: &mut Shared,
    ) -> Result<(), String> {
        let mut kept = std::mem::take(&mut connection.input);
        if kept.is_empty() {
            let used = self.process(connection, fresh, shared)?;
            connection.input = fresh[used..].to_vec();
        } else {
            buffer::append(&mut kept, fresh);
            let used = self.process(connection, &kept, shared)?;
            kept.drain(..used);
            // Free the memory that a long request has used.
            kept.shrink_to(2 * kept.len());
            connection.input = kept;
        }
        Ok(())
    }

    /// Processes bytes that a connection has sent. Returns the number of processed bytes, or the reason to close the
    /// connection. A new connection is `Remote::Unknown` until its first bytes show whether it comes from a client or
    /// from a member.
    fn process(&self, connection: &mut Connection, bytes: &[u8], shared: &mut Shared) -> Result<usize, String> {
        // Read the clock now that the requests have arrived. With an older timestamp, a leader could serve a read after
        // its lease has expired.
        let now = shared.node.now();
        let mut at = 0;
        if let Remote::Unknown { .. } = connection.remote {
            at = greeting::identify(connection, bytes, shared, now)?;
            if let Remote::Member(from) = connection.remote {
                lock(&self.links).reset_backoff(from, now);
            }
        }
        match connection.remote {
            Remote::Unknown { .. } => Ok(at),
            Remote::Client(_) => {
                let transaction_bytes =
                    |connection: &Connection| connection.client().map_or(0, Client::transaction_bytes);
                let before = transaction_bytes(connection);
                let used = serving::serve(connection, &bytes[at..], shared, now);
                let has_finished = used > 0 && transaction_bytes(connection) < before.max(1);
                let intake = &mut connection.intake;
                (intake.read_at, intake.is_finishing) = (now, intake.is_finishing && !has_finished);
                Ok(at + used)
            }
            Remote::Member(from) if !shared.node.peers.knows(from) => Err("the member was removed".to_owned()),
            Remote::Member(_) if at == bytes.len() => Ok(at),
            Remote::Member(from) => {
                Ok(at + members::receive(connection, from, &bytes[at..], now, shared, &self.links)?)
            }
        }
    }
}

/// Whether to keep reading from a paused connection. The bytes that are read ahead count towards `--max-buffers`.
///
/// - The server must notice if a blocked client disconnects. But the end of the stream becomes visible only after all
///   earlier bytes have been read.
/// - A client that [waits for its turn](Client::has_full_window) may have sent a pipeline and closed. The first reply
///   then causes a reset, at which its kernel drops the requests that are still unsent. Such clients leave half of the
///   budget to others, whose long requests would otherwise wait, and whose subscriptions would be refused.
fn must_read_ahead(connection: &Connection, shared: &Shared) -> bool {
    let awaits_turn = || {
        connection.client().is_some_and(Client::has_full_window)
            && connection.input.len() < MAX_AHEAD_OF_TURN
            && shared.connections.buffer_usage.requests + READ_BYTES.get() <= shared.request_budget() / 2
    };
    !connection.is_drained && (is_blocked(connection, &shared.node) || awaits_turn())
}

/// Whether the client is blocked in a command such as `BLPOP` or `WAIT`.
fn is_blocked(connection: &Connection, node: &Node) -> bool {
    connection.is_blocking() && node.member.is_blocked(ConnectionId(connection.id))
        || connection.client().is_some_and(|client| client.wait.is_some() && client.waiting() == 0)
}
