//! Measures the process twice in each turn, and passes the result on: as [the clients' budget](ClientBudget), as the limit
//! for the sockets' send buffers, and as the capacity for keys that the other members learn.
//!
//! Waiting cannot bound everything: replies to logged writes must be built, and a follower cannot refuse an entry. So at the
//! [last threshold](Threshold::Last), the clients that hold the most are closed.
//!
//! Nor does waiting stop an upload at once: the kernel accepts megabytes from a connection that has been fast, and cgroup v2
//! charges them to this process. So there, a client also holds the unread bytes in its socket. Shrinking the receive buffers
//! instead would drop bytes within the advertised windows. Each upload would then wait for a retransmission, one after the other.

use std::time::Duration;

use super::clients;
use crate::member::ClientRoom;
use crate::redis::request_limits::{LONG_ALLOCATION_BYTES, ProcessMemory, Threshold, threshold_step};
use crate::server::process::system;
use crate::server::session::Shared;
use crate::server::session::client_budget::ClientBudget;
use leasekv::consensus::Time;

/// Returning free memory takes time. So while the room is short but stable, it is done only at this interval.
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);
/// The limit for send buffers rises at most this often, because each change takes a system call for each connection.
const RAISE_INTERVAL: Duration = Duration::from_secs(1);
/// A reply of this length is never postponed for other clients' replies.
const MIN_SHARE_BYTES: usize = 2 << 10;

#[derive(Debug)]
pub(super) struct Budgeting {
    /// When free memory was last returned to the system, and the room after that.
    released: (Time, isize),
    /// When the limit for unsent bytes was last changed.
    limited_at: Time,
}

impl Budgeting {
    pub(super) fn new() -> Budgeting {
        Budgeting { released: (Time::ZERO, isize::MAX), limited_at: Time::ZERO }
    }

    pub(super) fn update(&mut self, now: Time, shared: &mut Shared) {
        if let Some(gauge) = shared.node.gauge.take() {
            self.release_if_short(now, &*gauge, shared);
            // The sockets go on filling until the next measurement, so a quarter is added to what they hold.
            let (room, in_sockets) = (gauge.room(0, false), gauge.socket_buffer_bytes());
            let missing = (in_sockets / 4).saturating_add_signed(Threshold::Last.floor(&*gauge) - room);
            if missing > 0 && self.released.0 == now && clients::free_memory(missing, in_sockets > 0, shared) {
                gauge.release();
            }
            let room = gauge.room(LONG_ALLOCATION_BYTES, false) - Threshold::Adding.floor(&*gauge);
            shared.budget = ClientBudget::new(room, shared.connections.buffer_usage, shared.member().tracked_bytes());
            shared.node.peers.key_capacity = Some(gauge.key_capacity(shared.keyspace().used_memory()));
            shared.node.gauge = Some(gauge);
            self.limit_sockets(now, shared);
        }
        shared.connections.max_overhead_bytes = shared.budget.for_overhead();
        let (usage, replies) = (shared.connections.buffer_usage, shared.reply_budget());
        shared.node.member.set_client_room(ClientRoom {
            budget: shared.budget.bytes,
            for_replies: replies.saturating_sub(usage.replies - usage.expected),
            share: (replies / shared.connections.clients.max(1)).max(MIN_SHARE_BYTES),
            for_tracking: shared.budget.for_tracking(usage),
        });
    }

    /// Returns free memory to the system if it could otherwise make clients wait, or the leader refuse writes.
    fn release_if_short(&mut self, now: Time, process: &dyn ProcessMemory, shared: &Shared) {
        let step = threshold_step(process.limit());
        let wanted = process.margin() + shared.connections.buffer_usage.bytes().max(4 * step);
        let (room, (released_at, room_after)) = (process.room(wanted, false), self.released);
        let has_fallen = room.saturating_add_unsigned(step / 4) < room_after;
        if room < wanted.cast_signed() && (has_fallen || now.since(released_at) >= RELEASE_INTERVAL) {
            process.release();
            self.released = (now, process.room(wanted, false));
        }
    }

    /// Changes the limit for the unsent bytes of all connections, if that is due.
    fn limit_sockets(&mut self, now: Time, shared: &mut Shared) {
        let (wanted, present) =
            (shared.budget.unsent_bytes(shared.connections.count()), shared.connections.unsent_bytes);
        if wanted < present || wanted > present && now.since(self.limited_at) >= RAISE_INTERVAL {
            (shared.connections.unsent_bytes, self.limited_at) = (wanted, now);
            for connection in shared.connections.iter_mut() {
                system::limit_unsent_bytes(connection.stream.socket(), wanted.option_value());
            }
        }
    }
}
