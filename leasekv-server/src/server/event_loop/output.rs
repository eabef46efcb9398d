//! Sends replies, and closes connections.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use log::{debug, info};

use super::Server;
use super::input::unblock_if_closed;
use crate::member::{ConnectionId, Delivery, Outgoing};
use crate::redis::reply::Shape;
use crate::server::process::stream::Stream;
use crate::server::session::Shared;
use crate::server::session::commands::channels::Allowance;
use crate::server::session::commands::{export, latency, monitor, tracking, transactions};
use crate::server::session::connections::{Connection, Remote, mark_dirty};
use crate::server::session::delays::Event;

/// The number of closed connections that may linger while all places for clients are taken.
const SPARE_LINGERING: usize = 16;

impl Server {
    /// Copies finished replies and invalidations to the clients' output buffers.
    ///
    /// `is_replaced` means that this member has just learned who replaced it as the leader. A client that would get
    /// `MOVED` is then disconnected instead, unless it is `READONLY`. See
    /// [`disconnect_leader_clients`](Self::disconnect_leader_clients) for the reason.
    pub(super) fn answer(&mut self, is_replaced: bool) {
        let Shared { node, metrics, connections, settings, .. } = &mut self.shared;
        let now = node.now();
        for duration in node.directory.sync_latencies.drain(..) {
            metrics.note_sync(duration);
        }
        let (statistics, applied) = (Arc::clone(node.member.keyspace().statistics()), node.member.stats().applied);
        let mut longest_write = Duration::ZERO;
        let mut allowance = Allowance::new(connections, settings);
        node.member.drain_deliveries(|to, delivery| {
            let outgoing = match delivery {
                Delivery::Outcome(outgoing) => outgoing,
                Delivery::Invalidation(keys) => {
                    return tracking::deliver(to.0, &keys, connections, &mut allowance, &mut self.dirty);
                }
            };
            let Some(connection) = connections.by_id(to.0) else {
                return;
            };
            let is_abandoned = connection.has_abandoned_request();
            let Remote::Client(client) = &mut connection.remote else {
                return;
            };
            let unread = connection.output.len();
            let fits = |reply: &[u8]| unread == 0 || unread + reply.len() <= settings.max_unread_bytes();
            let reply = match outgoing {
                // The request would have blocked. As in Redis, it gets no reply, and nothing behind it runs.
                Outgoing::Reply(bytes) if is_abandoned && client.waiting() == 1 && Shape::of(&bytes) == Shape::Null => {
                    None
                }
                Outgoing::Reply(bytes) => Some(bytes),
                Outgoing::Redirect(bytes) if !is_replaced || client.is_readonly => Some(bytes.into()),
                Outgoing::Redirect(_) | Outgoing::Close => None,
            };
            match reply.filter(|bytes| fits(bytes)) {
                Some(bytes) => {
                    client.next_command().inspect(|number| statistics.note_reply(*number, &bytes));
                    if let Some(request) = client.answer_with(bytes, &mut connection.output) {
                        let latency = request.blocking_bytes.is_none().then(|| now.since(request.at));
                        latency.inspect(|it| metrics.note_answer(request.is_write, *it));
                        if request.is_write {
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
            mark_dirty(connection, &mut self.dirty);
        });
        let [fast, other] = statistics.take_longest();
        for (event, delay) in [(Event::FastCommand, fast), (Event::Command, other), (Event::Commit, longest_write)] {
            metrics.note_delay(event, delay);
        }
        metrics.peak_bytes.set(metrics.peak_bytes.get().max(node.member.keyspace().key_bytes()));
        latency::complete_slow_log(&statistics, connections, None);
        for index in allowance.slow.into_iter().chain(monitor::end_turn(&mut self.shared, &mut self.dirty)) {
            self.cut_off(index);
        }
    }

    /// Sends the output of the dirty connections. The replies `QUEUED` wait until their transaction is in the log,
    /// because ioredis does not repeat a transaction of which it has received some replies.
    pub(super) fn send_all(&mut self) {
        let untried: BTreeSet<ConnectionId> = self.shared.node.member.untried_transactions().collect();
        for index in std::mem::take(&mut self.dirty) {
            let must_wait = self.shared.connections.get(index).is_some_and(|connection| {
                untried.contains(&ConnectionId(connection.id))
                    && connection.stuck_since.is_none()
                    && connection.client().is_some_and(|client| client.waiting() == 1)
            });
            match must_wait {
                true => self.dirty.push(index),
                false => self.send(index),
            }
        }
    }

    /// Sends the output of a connection. Closes the connection if it is ending and all replies are sent.
    pub(super) fn send(&mut self, index: usize) {
        let Some(mut connection) = self.shared.connections.take(index) else {
            return;
        };
        connection.is_dirty = false;
        let before = connection.output.len();
        let sent = loop {
            let unsent = connection.output.len();
            let sent = connection.output.send(&mut connection.stream);
            if connection.client().is_some() {
                self.shared.metrics.output_bytes += (unsent - connection.output.len()) as u64;
            }
            match sent {
                Ok(true) if connection.write_refusals() => {}
                sent => break sent,
            }
        };
        match sent {
            Err(error) => return self.close(&connection, &error.to_string()),
            Ok(true) => connection.stuck_since = None,
            Ok(false) => {
                // Free memory if most of the buffer is unused.
                let bytes = connection.output.buffer_mut();
                if bytes.capacity() > 4 * bytes.len() {
                    bytes.shrink_to(2 * bytes.len());
                }
                let now = self.shared.node.now();
                let has_moved = connection.output.len() < before;
                let since = connection.stuck_since.filter(|_| !has_moved);
                connection.stuck_since = since.or(Some(now));
            }
        }
        if connection.is_closing && connection.is_done() {
            self.close(&connection, "the session has ended");
            return match connection.client().is_some_and(|client| client.export.is_some()) {
                true => export::send(*connection, self.poll.registry()),
                false => self.linger(connection.stream),
            };
        }
        // A blocked request would keep a closing connection open for ever. The shutdown closes it by itself.
        if !self.shared.is_shutdown_requested {
            unblock_if_closed(&connection, &mut self.shared.node);
        }
        self.shared.connections.put_back(connection);
    }

    fn linger(&mut self, mut stream: Stream) {
        // If this fails, the connection's events only cause needless reads.
        let _ = self.poll.registry().deregister(stream.socket());
        self.lingering.add(stream, &mut self.buffer);
        self.limit_lingering();
    }

    /// Lets lingering connections use little more than the file descriptors that clients leave unused.
    pub(super) fn limit_lingering(&mut self) {
        let unused = self.shared.settings.max_clients.saturating_sub(self.shared.connections.count());
        self.lingering.limit(unused + SPARE_LINGERING);
    }

    /// Releases the state of a closed connection. If the connection came from a peer, reports the loss to Raft. The
    /// caller must already have taken the connection out of the table.
    pub(super) fn close(&mut self, connection: &Connection, reason: &str) {
        let Shared { node, connections, .. } = &mut self.shared;
        match &connection.remote {
            Remote::Client(client) => {
                debug!("client {}: {reason}", connection.from);
                connections.clients -= usize::from(client.is_counted);
                client.subscriptions.unsubscribe_all(connection.id, &node.member);
                node.member.note_client_disconnected(ConnectionId(connection.id));
                let now = node.now();
                transactions::unwatch_for(client, &client.watches, &mut node.member, now);
            }
            Remote::Member(id) => {
                info!("the connection from member {id} is closed: {reason}");
                let now = node.now();
                let is_other = |it: &Connection| matches!(it.remote, Remote::Member(other) if other == *id);
                if !connections.iter().any(is_other) {
                    node.peers.note_disconnected(*id);
                }
                if connection.liveness.is_in_use() {
                    node.member.note_peer_disconnected(now, *id);
                }
            }
            Remote::Unknown { .. } | Remote::Http => debug!("{}: {reason}", connection.from),
        }
        connections.remove(connection);
    }
}
