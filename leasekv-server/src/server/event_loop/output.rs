//! The sending side of the event loop. It copies replies and published messages into the connections' output buffers,
//! writes those buffers to the sockets, and closes the connections whose sessions have ended.
//!
//! A connection that gets output is marked *dirty*. Each *turn* (one iteration of the event loop) writes to all dirty
//! connections at its end, so the replies of one turn share their system calls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::closing::{close, close_now, shrink_and_recount, unblock_if_closed};
use super::lingering::Lingering;
use crate::member::tracking::Invalidation;
use crate::member::{ConnectionId, Outgoing};
use crate::redis::buffer;
use crate::redis::reply::Shape;
use crate::server::process::system::Registry;
use crate::server::session::commands::channels::{self, PushBudget};
use crate::server::session::commands::{export, latency, monitor, tracking};
use crate::server::session::connections::{Connection, Remote, mark_dirty};
use crate::server::session::delays::Event;
use crate::server::session::{Shared, serving};

/// The sending side of all connections.
#[derive(Debug)]
pub(super) struct Output {
    /// The indices of connections that may have to be written to or closed.
    dirty: Vec<usize>,
    pub(super) lingering: Lingering,
    registry: Registry,
}

impl Output {
    pub(super) fn new(registry: Registry) -> Output {
        Output { dirty: Vec::new(), lingering: Lingering::default(), registry }
    }

    pub(super) fn mark_dirty(&mut self, connection: &mut Connection) {
        mark_dirty(connection, &mut self.dirty);
    }

    /// Stops running a connection's requests, and closes the connection once its pending replies are sent.
    pub(super) fn end_session(&mut self, connection: &mut Connection) {
        connection.is_closing = true;
        self.mark_dirty(connection);
    }

    /// Copies finished replies and invalidations to the clients' output buffers.
    ///
    /// `is_replaced` means that this member has just learned who replaced it as the leader. A client that would get
    /// `MOVED` is then disconnected instead, unless it is `READONLY`. The reason is that some clients cannot follow
    /// redirects, and look for the new leader only when their connection closes.
    pub(super) fn deliver_replies(&mut self, is_replaced: bool, shared: &mut Shared) {
        // Limits the memory for invalidations, and collects the clients that read them too slowly.
        let mut budget = PushBudget::new(shared);
        let Shared { node, metrics, connections, settings, .. } = shared;
        let now = node.now();
        for duration in node.directory.sync_latencies.drain(..) {
            metrics.note_sync(duration);
        }
        let (statistics, applied) = (Arc::clone(node.member.keyspace().statistics()), node.member.stats().applied);
        let mut longest_write = Duration::ZERO;
        // The reason to log when a client is disconnected because too many replies are unread.
        let flooded = || {
            let limit = settings.max_unread_bytes();
            Some(format!("unread replies would exceed {limit} bytes, which is twice --max-buffers plus 32 MiB"))
        };
        node.member.drain_outgoing(|to, outgoing| {
            if let Outgoing::Invalidation(keys) = &outgoing {
                return tracking::deliver(to.0, keys, connections, &mut budget, &mut self.dirty);
            }
            let Some(connection) = connections.by_id(to.0) else {
                return;
            };
            let is_abandoned = connection.has_abandoned_request();
            let Remote::Client(client) = &mut connection.remote else {
                return;
            };
            let unread = connection.output.len();
            // A single reply may exceed the limit if the buffer is otherwise empty.
            let fits = |reply: &[u8]| unread == 0 || unread + reply.len() <= settings.max_unread_bytes();
            // `None` means that the connection is closed instead of getting a reply.
            let reply = match outgoing {
                // The request would have blocked. As in Redis, it gets no reply, and nothing behind it runs.
                Outgoing::Reply(bytes) if is_abandoned && client.waiting() == 1 && Shape::of(&bytes) == Shape::Null => {
                    None
                }
                Outgoing::Reply(bytes) => Some(bytes),
                Outgoing::Redirect(bytes) if !is_replaced || client.is_readonly => Some(bytes.into()),
                Outgoing::Redirect(_) | Outgoing::Close => None,
                Outgoing::Flooded => {
                    client.closing_reason = flooded();
                    None
                }
                Outgoing::Invalidation(_) => unreachable!("it was delivered above"),
            };
            if reply.as_ref().is_some_and(|bytes| !fits(bytes)) {
                client.closing_reason = flooded();
            }
            match reply.filter(|bytes| fits(bytes)) {
                Some(bytes) => {
                    client.next_command().inspect(|number| statistics.note_reply(*number, &bytes));
                    if let Some(request) = client.answer_with(bytes, &mut connection.output) {
                        // A blocking command such as `BLPOP` waits on purpose, so its time does not count as latency.
                        let latency = request.blocking_bytes.is_none().then(|| now.since(request.at));
                        latency.inspect(|latency| metrics.note_answer(request.is_write, *latency));
                        if request.is_write {
                            // A later `WAIT` of this client waits until this log index is replicated.
                            client.written = applied;
                            longest_write = longest_write.max(latency.unwrap_or_default());
                        }
                    }
                }
                None => {
                    client.drop_pending();
                    connection.is_closing = true;
                }
            }
            connection.is_closing |= client.closing_reason.is_some();
            mark_dirty(connection, &mut self.dirty);
        });
        // Report the longest command times and the longest write of this turn to the latency monitor (`LATENCY`).
        let [fast, other] = statistics.take_longest();
        for (event, delay) in [(Event::FastCommand, fast), (Event::Command, other), (Event::Commit, longest_write)] {
            metrics.note_delay(event, delay);
        }
        metrics.peak_bytes.set(metrics.peak_bytes.get().max(node.member.keyspace().used_memory()));
        latency::add_clients_to_slow_log(shared, None);
        // Disconnect the clients that read their invalidations or their `MONITOR` output too slowly.
        for index in budget.slow.into_iter().chain(monitor::end_turn(shared, &mut self.dirty)) {
            close_now(index, shared);
        }
    }

    /// Copies published messages to the subscribers' output buffers, and disconnects the subscribers that read too
    /// slowly or have missed a message.
    pub(super) fn deliver_messages(&mut self, shared: &mut Shared) {
        let slow = channels::deliver(shared, &mut self.dirty);
        if !slow.is_empty() {
            slow.into_iter().for_each(|index| close_now(index, shared));
            shrink_and_recount(shared);
        }
    }

    /// Sends an invalidation of all keys to every client that uses client-side caching.
    pub(super) fn invalidate_caches(&mut self, shared: &mut Shared) {
        let mut budget = PushBudget::new(shared);
        for (tracker, _) in tracking::trackers(shared) {
            tracking::deliver(tracker, &Invalidation::All, &mut shared.connections, &mut budget, &mut self.dirty);
        }
        budget.slow.into_iter().for_each(|index| close_now(index, shared));
    }

    /// Sends the output of the dirty connections.
    ///
    /// The `QUEUED` replies of a transaction are held back while the transaction is *untried*: its `EXEC` has arrived,
    /// but the leader has not yet done the trial run that precedes logging the transaction. The reason is ioredis:
    /// after a disconnect, it does not retry a transaction for which it has already received some replies.
    pub(super) fn send_all(&mut self, shared: &mut Shared) {
        let untried: BTreeSet<ConnectionId> = shared.node.member.untried_transactions().collect();
        for index in std::mem::take(&mut self.dirty) {
            let must_wait = shared.connections.get(index).is_some_and(|connection| {
                untried.contains(&ConnectionId(connection.id))
                    && connection.stuck_since.is_none()
                    && connection.client().is_some_and(|client| client.waiting() == 1)
            });
            match must_wait {
                true => self.dirty.push(index),
                false => self.send(index, shared),
            }
        }
    }

    /// Like [`send_all`](Self::send_all), but holds no replies back.
    pub(super) fn flush(&mut self, shared: &mut Shared) {
        for index in std::mem::take(&mut self.dirty) {
            self.send(index, shared);
        }
    }

    /// Sends the output of a connection. Closes the connection if it is ending and all replies are sent.
    fn send(&mut self, index: usize, shared: &mut Shared) {
        let Some(mut connection) = shared.connections.take(index) else {
            return;
        };
        connection.is_dirty = false;
        connection.stream.limit_tls_buffer(shared.connections.room_for_overhead());
        let sent_early = connection.client_mut().map_or(0, |client| std::mem::take(&mut client.sent_early));
        let mut sent_bytes = sent_early;
        let before = connection.output.len() + sent_early;
        let sent = loop {
            let unsent = connection.output.len();
            let sent = connection.output.send(&mut connection.stream);
            sent_bytes += unsent - connection.output.len();
            match sent {
                // All output is sent. If requests were refused for lack of memory, `write_refusals` now appends their
                // error replies, and the loop sends them.
                Ok(true) if connection.write_refusals() => {}
                sent => break sent,
            }
        };
        if let Some(client) = connection.client_mut().filter(|_| sent_bytes > 0) {
            client.sent_at = shared.node.now();
            client.totals.output_bytes += sent_bytes as u64;
            shared.metrics.output_bytes += sent_bytes as u64;
        }
        match sent {
            // The client has gone, but the requests that it has sent must still run. Reading finds their end.
            Err(_)
                if connection.client().is_some()
                    && !connection.is_closing
                    && (connection.is_paused || connection.is_ready) =>
            {
                connection.output.discard(&mut connection.stream);
                (connection.is_half_closed, connection.stuck_since) = (true, None);
            }
            Err(error) => return close(&connection, &error.to_string(), shared),
            Ok(true) => connection.stuck_since = None,
            Ok(false) => {
                buffer::shrink(connection.output.buffer_mut());
                let now = shared.node.now();
                // Output is left. Restart the stall timer if some bytes were sent, and otherwise keep it running.
                let has_moved = connection.output.len() < before;
                let since = connection.stuck_since.filter(|_| !has_moved);
                connection.stuck_since = since.or(Some(now));
            }
        }
        if connection.is_closing && connection.is_done() {
            close(&connection, "the session has ended", shared);
            // A client that has requested a dump of all keys (`--dump`) gets that dump before the socket closes.
            return match connection.client().is_some_and(|client| client.export.is_some()) {
                true => export::send(*connection, &self.registry),
                false => self.linger(*connection, shared),
            };
        }
        // A blocked request would keep a closing connection open forever, so cancel it. This is not needed during a
        // shutdown, which does not wait for blocked requests.
        if !shared.is_shutdown_requested {
            unblock_if_closed(&mut connection, &mut shared.node);
        }
        let id = ConnectionId(connection.id);
        shared.connections.put_back(connection);
        // Report whether this client has too many unsent replies. If so, the member pauses the client's read requests.
        let is_full = shared.connections.get(index).is_some_and(|connection| {
            connection.client().is_some() && serving::exceeds_reply_share(connection, shared)
        });
        shared.node.member.set_full(id, is_full);
    }

    /// Hands the socket of an ended session to [`Lingering`], which closes it once the last replies have arrived.
    fn linger(&mut self, mut connection: Connection, shared: &Shared) {
        // If this fails, the connection's events only cause needless reads.
        let _ = self.registry.deregister(connection.stream.socket());
        // After a request was refused as too long, the client may still be sending the rest of it.
        let is_refused = connection.client().is_some_and(|client| client.parser.is_too_long());
        self.lingering.add(connection.stream, is_refused);
        self.lingering.limit(shared);
    }
}
