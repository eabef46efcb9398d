//! Decides which clients may go on, and which are disconnected.

use std::time::Duration;

use log::warn;

use super::input::must_read_ahead;
use super::{Server, TICK};
use crate::member::tracking::Invalidation;
use crate::server::session::commands::channels::Allowance;
use crate::server::session::commands::{tracking, wait};
use crate::server::session::connections::{Connection, Connections, Remote, mark_dirty};
use crate::server::session::{Shared, serving};
use leasekv::consensus::Time;

/// When reply buffers exceed the memory limit, a client that has neither read nor sent anything for this long may be
/// disconnected.
const LOW_MEMORY_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request may wait at a member that is cut off. One that is not in the log has been refused by then.
const STRANDED_TIMEOUT: Duration = Duration::from_millis(4_500);

impl Server {
    /// Disconnects clients after another member has taken over as the leader. Some clients cannot follow redirects, and
    /// look for the new leader only when their connection closes.
    ///
    /// Pending replies are sent first. A client stays connected if it is `READONLY` or has never accessed a key.
    pub(super) fn disconnect_leader_clients(&mut self) {
        for connection in self.shared.connections.iter_mut() {
            let client = connection.client();
            if client.is_some_and(|client| client.needs_leader && !client.is_readonly) {
                connection.is_closing = true;
                mark_dirty(connection, &mut self.dirty);
            }
        }
    }

    /// Disconnects the clients that would wait in vain at a member that is cut off, so that they try another one:
    /// subscribers, and those who take this member for the leader. Others get `CLUSTERDOWN`.
    pub(super) fn disconnect_stranded_clients(&mut self, now: Time) {
        let node = &self.shared.node;
        // A write may still commit on slow disks. Without connections to a majority, waiting for that is no use.
        let is_hopeless = |since: Time| now.since(since) >= STRANDED_TIMEOUT && !node.peers.reaches_majority();
        for connection in self.shared.connections.iter_mut() {
            let Remote::Client(client) = &mut connection.remote else {
                continue;
            };
            let is_misled = node.has_led() && client.needs_leader && !client.is_readonly;
            if is_misled || client.subscriptions.count() > 0 && !client.is_standalone {
                if client.waiting_since().is_some_and(is_hopeless) {
                    client.drop_pending();
                }
                connection.is_closing = true;
                mark_dirty(connection, &mut self.dirty);
            }
        }
        for index in std::mem::take(&mut self.dirty) {
            self.send(index);
        }
    }

    /// Limits the age of cached values while this member may miss writes. If it is cut off, it closes the connections
    /// that track or get invalidations, without waiting for their replies. If it is far behind, they must drop all keys.
    pub(super) fn protect_caches(&mut self, now: Time) {
        let Shared { node, .. } = &self.shared;
        let is_cut_off = node.is_cut_off(now);
        let is_stale = node.member.is_following() && node.member.staleness(now).is_some() && !node.member.is_fresh(now);
        let was_at_risk = std::mem::replace(&mut self.are_caches_at_risk, is_cut_off || is_stale);
        // After a long turn or a pause of its own, a member gets one tick to open its links again and catch up.
        let has_paused = now.since(self.next_tick) >= TICK;
        if !self.are_caches_at_risk || has_paused && !was_at_risk {
            return;
        }
        let mut allowance = Allowance::new(&self.shared.connections, &self.shared.settings);
        for (tracker, receiver) in tracking::trackers(&self.shared) {
            let connections = &mut self.shared.connections;
            match is_cut_off {
                true => {
                    let open = [tracker, receiver].into_iter().filter(|id| connections.by_id(*id).is_some());
                    allowance.slow.extend(open.map(Connections::index_of));
                }
                false => tracking::deliver(tracker, &Invalidation::All, connections, &mut allowance, &mut self.dirty),
            }
        }
        allowance.slow.into_iter().for_each(|index| self.cut_off(index));
        self.send_all();
    }

    /// Ends the sessions of the clients that have gone while they are blocked in `WAIT`. Nothing behind it runs.
    pub(super) fn drop_abandoned_waits(&mut self) {
        for id in &self.waiters.ids {
            if let Some(connection) = self.shared.connections.by_id(*id).filter(|it| it.is_half_closed)
                && let Remote::Client(client) = &mut connection.remote
                && wait::is_blocked(client, &self.shared.node)
            {
                client.drop_pending();
                connection.is_closing = true;
                mark_dirty(connection, &mut self.dirty);
            }
        }
    }

    /// Resumes reading from clients that were paused for backpressure and need not wait any longer. If client buffers
    /// exceed the memory limit, also disconnects the clients with the largest buffers.
    pub(super) fn resume(&mut self) {
        let now = self.shared.node.now();
        // Rotate the paused clients for fairness: whichever is resumed first may use up all the free buffer space.
        let mut paused = std::mem::take(&mut self.paused);
        let first = 1.min(paused.len());
        paused.rotate_left(first);
        for index in paused {
            let Some(connection) = self.shared.connections.get(index) else {
                continue;
            };
            let must_wait = !connection.is_closing && serving::must_wait(connection, &self.shared, now);
            match must_wait && !must_read_ahead(connection, &self.shared.node) {
                true => self.paused.push(index),
                false => self.ready.push(index),
            }
        }
        let limit = self.shared.settings.max_buffer_bytes;
        while self.shared.connections.buffer_usage.requests > limit
            && self.cut_off_largest(|connection| connection.measured_usage.requests)
        {}
        while self.has_too_many_replies() && self.cut_off_largest(|it| it.measured_usage.replies) {}
        // If unsent replies exceed the memory limit, disconnect a client that is not reading its replies at all. Slow
        // readers can stay, because backpressure keeps their buffers from growing.
        if self.shared.connections.buffer_usage.replies > limit && now >= self.next_tick {
            let is_stuck = |since: Time| now.since(since) >= LOW_MEMORY_STALL_TIMEOUT;
            self.cut_off_largest(|connection| match connection.stuck_since {
                Some(since) if is_stuck(since) => connection.measured_usage.replies,
                _ => 0,
            });
        }
    }

    /// Whether replies that were far longer than their estimates have piled up. The client with the most is not
    /// counted, because a single reply may exceed the limit.
    fn has_too_many_replies(&self) -> bool {
        let (connections, limit) = (&self.shared.connections, self.shared.settings.max_unread_bytes());
        let largest = || connections.iter().map(|it| it.measured_usage.replies).max();
        let total = connections.buffer_usage.replies;
        total > limit && total - largest().unwrap_or(0) > limit
    }

    /// Disconnects the client that uses the most memory, as measured by `bytes`. Returns `false` if no client uses any.
    fn cut_off_largest(&mut self, bytes: impl Fn(&Connection) -> usize) -> bool {
        let connections = self.shared.connections.iter();
        let sizes = connections.map(|it| (bytes(it), it.id, it.from));
        let Some((bytes @ 1.., number, from)) = sizes.max() else {
            return false;
        };
        warn!("closing {from}: it buffers {bytes} bytes, and all clients together exceed --max-buffers");
        self.cut_off(Connections::index_of(number));
        true
    }

    pub(super) fn cut_off(&mut self, index: usize) {
        if let Some(connection) = self.shared.connections.take(index) {
            self.close(&connection, "it was disconnected by the server");
        }
    }
}
