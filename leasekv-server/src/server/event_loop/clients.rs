//! Decides which clients are disconnected: after a failover, at a member that is cut off, and for lack of memory.

use std::collections::BTreeSet;
use std::time::Duration;

use super::closing::cut_off;
use super::output::Output;
use crate::member::ConnectionId;
use crate::server::session::Shared;
use crate::server::session::commands::tracking;
use crate::server::session::connections::{Connection, Connections, Remote};
use leasekv::consensus::Time;

/// When reply buffers exceed the memory limit, a client that has neither read nor sent anything for this long may be
/// disconnected.
const LOW_MEMORY_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request may wait at a member that is cut off. One that is not in the log has been refused by then.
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

/// Disconnects the clients that would wait in vain at a member that is cut off, so that they try another one:
/// subscribers, and those who take this member for the leader. Others get `CLUSTERDOWN`.
pub(super) fn disconnect_stranded_clients(now: Time, shared: &mut Shared, output: &mut Output) {
    let node = &shared.node;
    // A write may still commit on slow disks. Without connections to a majority, waiting for that is no use.
    let is_hopeless = |since: Time| now.since(since) >= STRANDED_TIMEOUT && !node.peers.reaches_majority();
    // These clients would lose their elements if the majority returned.
    let served = node.member.served_connections();
    for connection in shared.connections.iter_mut() {
        let Remote::Client(client) = &mut connection.remote else {
            continue;
        };
        let is_misled = node.has_led() && client.needs_leader && !client.is_readonly;
        if is_misled || client.subscriptions.count() > 0 && !client.is_standalone {
            if client.waiting_since().is_some_and(is_hopeless) && !served.contains(&ConnectionId(connection.id)) {
                client.drop_pending();
            }
            output.end_session(connection);
        }
    }
}

/// Disconnects the subscribers at both ports, because they may have missed messages. They get no later ones.
/// The channel of invalidations does not count: it has just told its subscribers to drop all keys.
pub(super) fn disconnect_subscribers(shared: &mut Shared, output: &mut Output) {
    for connection in shared.connections.iter_mut() {
        if let Remote::Client(client) = &mut connection.remote
            && client.subscriptions.count() > usize::from(client.subscriptions.channels.contains(tracking::CHANNEL))
        {
            client.closing_reason = Some("a snapshot has replaced messages that it may have subscribed to".to_owned());
            client.subscriptions.unsubscribe_all(connection.id, &shared.node.member);
            output.end_session(connection);
        }
    }
}

/// Closes the connections that track keys or get invalidations, without waiting for their replies.
pub(super) fn disconnect_caches(shared: &mut Shared) {
    let ids = tracking::trackers(shared).into_iter().flat_map(|(tracker, receiver)| [tracker, receiver]);
    let open = ids.filter(|id| shared.connections.by_id(*id).is_some());
    let indices: BTreeSet<usize> = open.map(Connections::index_of).collect();
    indices.into_iter().for_each(|index| cut_off(index, shared));
}

/// If client buffers exceed the memory limit, disconnects the clients with the largest buffers.
pub(super) fn limit_buffers(shared: &mut Shared) {
    while shared.connections.buffer_usage.requests > shared.settings.max_buffer_bytes
        && cut_off_largest(shared, |it| it.measured_usage.requests)
    {}
    while has_too_many_replies(shared) && cut_off_largest(shared, |it| it.measured_usage.replies) {}
}

/// If unsent replies exceed the memory limit, disconnects a client that is not reading its replies at all. Slow
/// readers can stay, because backpressure keeps their buffers from growing.
pub(super) fn disconnect_stuck_reader(now: Time, shared: &mut Shared) {
    if shared.connections.buffer_usage.replies > shared.settings.max_buffer_bytes {
        let is_stuck = |since: Time| now.since(since) >= LOW_MEMORY_STALL_TIMEOUT;
        cut_off_largest(shared, |connection| match connection.stuck_since {
            Some(since) if is_stuck(since) => connection.measured_usage.replies,
            _ => 0,
        });
    }
}

/// Whether replies that were far longer than their estimates have piled up. The client with the most is not
/// counted, because a single reply may exceed the limit.
fn has_too_many_replies(shared: &Shared) -> bool {
    let (connections, limit) = (&shared.connections, shared.settings.max_unread_bytes());
    let largest = || connections.iter().map(|it| it.measured_usage.replies).max();
    let total = connections.buffer_usage.replies;
    total > limit && total - largest().unwrap_or(0) > limit
}

/// Disconnects the client that uses the most memory, as measured by `bytes`. Returns `false` if no client uses any.
fn cut_off_largest(shared: &mut Shared, bytes: impl Fn(&Connection) -> usize) -> bool {
    let connections = shared.connections.iter();
    let sizes = connections.map(|it| (bytes(it), it.id, it.from));
    let Some((bytes @ 1.., number, from)) = sizes.max() else {
        return false;
    };
    let limit = shared.settings.max_buffer_bytes;
    shared
        .connections
        .closings
        .log(from, &format!("it buffers {bytes} bytes, and all clients together exceed --max-buffers of {limit}"));
    cut_off(Connections::index_of(number), shared);
    true
}
