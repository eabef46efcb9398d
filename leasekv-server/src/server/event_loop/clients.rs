//! The rules by which the server disconnects clients: after a failover, when this member is cut off from the majority,
//! when subscribers or client-side caches may have missed updates, and when client buffers use too much memory.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - To *end a session* is to close a connection after its pending replies are sent. [`close_now`] does not wait for
//!   those replies.
//! - *Backpressure* means that the server pauses a client's requests while that client has too many unsent replies.

use std::collections::{BTreeSet, BinaryHeap};
use std::time::Duration;

use super::closing::close_now;
use super::intake;
use super::output::Output;
use crate::member::ConnectionId;
use crate::redis::request_limits::ALWAYS_ALLOWED_BYTES;
use crate::server::session::Shared;
use crate::server::session::commands::tracking;
use crate::server::session::connections::{Connection, Connections, Remote, SHORT_BYTES};
use leasekv::consensus::Time;

/// When a budget is used up, a client that has neither read nor sent anything for this long may be disconnected.
const LOW_MEMORY_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request may wait at a member that is cut off, before its connection is closed without a reply. A request
/// that never entered the Raft log fails with an error sooner than this. So this timeout affects only requests whose
/// result is unknown.
const STRANDED_TIMEOUT: Duration = Duration::from_millis(4_500);

/// Disconnects clients after another member has taken over as the leader. Some clients cannot follow redirects, and
/// look for the new leader only when their connection closes.
///
/// Pending replies are sent first. A client stays connected if it is `READONLY` or has never accessed a key.
pub(super) fn disconnect_leader_clients(shared: &mut Shared, output: &mut Output) {
    for connection in shared.connections.iter_mut() {
        let client = connection.client();
        if client.is_some_and(|client| client.needs_leader && !client.is_readonly) {
            output.end_session(connection);
        }
    }
}

/// Disconnects the clients that would otherwise keep waiting at a member that is cut off from the majority, so that
/// they try another member. These are the subscribers at the cluster port (`--listen`), and the clients that still
/// treat this member as the leader. All other clients stay connected and get `CLUSTERDOWN`.
pub(super) fn disconnect_stranded_clients(now: Time, shared: &mut Shared, output: &mut Output) {
    let node = &shared.node;
    // A write that has been waiting for a long time may still commit if the disks are merely slow. So give up on the
    // write only if this member also lacks connections to a majority.
    let has_timed_out = |since: Time| now.since(since) >= STRANDED_TIMEOUT && !node.peers.reaches_majority();
    // The leader has already chosen the elements for these clients' blocking pops (such as `BLPOP`), in a log entry
    // that is not committed yet. Keep their requests: if the majority returns, that entry may commit, and the popped
    // elements would be lost if no client received them.
    let served = node.member.served_connections();
    for connection in shared.connections.iter_mut() {
        let Remote::Client(client) = &mut connection.remote else {
            continue;
        };
        let expects_leader = node.has_led() && client.needs_leader && !client.is_readonly;
        if expects_leader || client.subscriptions.count() > 0 && !client.is_standalone {
            if client.waiting_since().is_some_and(has_timed_out) && !served.contains(&ConnectionId(connection.id)) {
                client.drop_pending();
            }
            output.end_session(connection);
        }
    }
}

/// Disconnects the subscribers at both ports after this member has installed a snapshot. Published messages are log
/// entries, and a member delivers none of those that a snapshot replaces. So subscribers may have missed messages, and
/// only a disconnect shows them that there is a gap. The subscribers are unsubscribed at once, so that they receive no
/// message from after the gap.
///
/// A client that subscribes only to the invalidation channel of client-side caching stays connected. It has just been
/// sent an invalidation of all keys, so it has missed nothing.
pub(super) fn disconnect_subscribers(shared: &mut Shared, output: &mut Output) {
    for connection in shared.connections.iter_mut() {
        if let Remote::Client(client) = &mut connection.remote
            && client.subscriptions.count() > usize::from(client.subscriptions.channels.contains(tracking::CHANNEL))
        {
            client.closing_reason =
                Some("it may have missed published messages, because a snapshot has skipped log entries".to_owned());
            client.subscriptions.unsubscribe_all(connection.id, &shared.node.member);
            output.end_session(connection);
        }
    }
}

/// Closes the connections that use client-side caching: those that have turned on `CLIENT TRACKING`, and those to which
/// their invalidations are redirected. Does not wait for pending replies.
pub(super) fn disconnect_caches(shared: &mut Shared) {
    let ids = tracking::trackers(shared).into_iter().flat_map(|(tracker, receiver)| [tracker, receiver]);
    let open = ids.filter(|id| shared.connections.by_id(*id).is_some());
    let indices: BTreeSet<usize> = open.map(Connections::index_of).collect();
    indices.into_iter().for_each(|index| close_now(index, shared));
}

/// Disconnects the clients with the largest buffers, until two limits hold: buffered requests must fit into
/// `--max-buffers`, and unsent replies into the [hard limit](has_too_many_replies).
pub(super) fn limit_buffers(shared: &mut Shared) {
    let excess = shared.connections.buffer_usage.requests.saturating_sub(shared.settings.max_buffer_bytes);
    disconnect_largest(excess, shared, |connection| connection.measured_usage.requests);
    while has_too_many_replies(shared) {
        disconnect_largest(1, shared, |connection| connection.measured_usage.replies);
    }
}

/// Disconnects the clients that keep others waiting, because they hold memory and do nothing. Slow ones can stay, because
/// backpressure keeps their buffers from growing. `polled_at` is the time of the last poll.
///
/// - While replies exceed [their budget](Shared::reply_budget), those that read nothing go, the largest first.
/// - While a client waits for [the budget for requests](intake), all go that have stopped within a long request.
pub(super) fn disconnect_stalled(polled_at: Time, shared: &mut Shared) {
    let excess = (shared.connections.buffer_usage.replies + 1).saturating_sub(shared.reply_budget());
    let is_stuck = |it: &Connection| it.stuck_since.is_some_and(|since| since + LOW_MEMORY_STALL_TIMEOUT <= polled_at);
    disconnect_largest(excess, shared, |it| if is_stuck(it) { it.measured_usage.replies } else { 0 });

    let is_short = shared.connections.buffer_usage.requests > shared.request_budget()
        || shared.connections.iter().any(|it| it.intake.is_waiting);
    disconnect_largest(if is_short { usize::MAX } else { 0 }, shared, |it| {
        let bytes = it.begun_bytes();
        let has_stopped = it.client().is_some() && intake::is_silent(it, LOW_MEMORY_STALL_TIMEOUT, polled_at);
        if has_stopped && bytes > SHORT_BYTES { bytes } else { 0 }
    });
}

/// Disconnects the clients that hold the most, until `wanted` bytes are free, or all together hold little. The one request
/// that may exceed the budget does not count. Returns whether any client was disconnected.
pub(super) fn free_memory(wanted: usize, are_sockets_charged: bool, shared: &mut Shared) -> bool {
    let held = |it: &Connection| {
        let finishing = if it.intake.is_finishing { it.begun_bytes() } else { 0 };
        let counts_socket = are_sockets_charged && it.client().is_some() && !it.intake.is_finishing;
        let unread = if counts_socket { it.stream.unread_bytes() } else { 0 };
        (it.measured_usage.bytes() - it.measured_usage.expected).saturating_sub(finishing) + unread
    };
    let spare = shared.connections.iter().map(held).sum::<usize>().saturating_sub(ALWAYS_ALLOWED_BYTES);
    disconnect_largest(wanted.min(spare), shared, held);
    wanted.min(spare) > 0
}

/// Whether unsent replies exceed the hard limit, which is twice `--max-buffers` plus 32 MiB. Backpressure relies on
/// estimates of reply sizes, so the limit can be exceeded if many replies are far longer than estimated. The client
/// with the most unsent bytes is not counted, because a single reply is allowed to exceed the limit.
fn has_too_many_replies(shared: &Shared) -> bool {
    let connections = &shared.connections;
    let limit = shared.settings.max_unread_bytes().saturating_add(connections.buffer_usage.displaced);
    let largest = || connections.iter().map(|connection| connection.measured_usage.replies).max();
    let total = connections.buffer_usage.replies;
    total > limit && total - largest().unwrap_or(0) > limit
}

/// Disconnects the clients that use the most memory, as measured by `bytes`, until `wanted` bytes of it are free.
fn disconnect_largest(mut wanted: usize, shared: &mut Shared, bytes: impl Fn(&Connection) -> usize) {
    let connections = shared.connections.iter().take_while(|_| wanted > 0);
    let mut sizes = BinaryHeap::from_iter(connections.map(|it| (bytes(it), it.id, it.from)));
    while let Some((bytes @ 1.., id, from)) = sizes.pop().filter(|_| wanted > 0) {
        let limit = shared.settings.max_buffer_bytes;
        let reason = format!(
            "it buffers {bytes} bytes, and all clients together exceed --max-buffers of {limit}, or the memory left"
        );
        shared.connections.closings.log(from, &reason);
        close_now(Connections::index_of(id), shared);
        wanted = wanted.saturating_sub(bytes);
    }
}
