//! Closes connections immediately, and releases what the member keeps for them, such as subscriptions and watches.

use std::time::Duration;

use log::{debug, info};

use crate::member::ConnectionId;
use crate::server::process::node::Node;
use crate::server::process::system;
use crate::server::session::Shared;
use crate::server::session::client::{Client, HalfClose};
use crate::server::session::commands::transactions;
use crate::server::session::connections::{Connection, Connections, Remote};
use leasekv::consensus::Time;

/// TCP does not show whether a client has closed its connection, or only its sending side, as `nc` does. A client that
/// does so within this time of its request is taken to wait for the reply. A later one has given up.
const HALF_CLOSE_TIME: Duration = Duration::from_millis(50);
/// A client that closes this long after its last request may have timed out, and may send that request again. If the
/// server was busy meanwhile, the member drops its writes. That is not undone like a pop, so the time is longer.
const PATIENCE: Duration = Duration::from_secs(1);
/// The most by which the kernel's times for a socket are off.
const KERNEL_TICK: Duration = Duration::from_millis(20);

/// Returns the indices of the connections for which `is_selected` is true. The result does not borrow `shared`, so the
/// caller can close connections while it iterates.
pub(super) fn indices_where(shared: &Shared, is_selected: impl Fn(&Connection) -> bool) -> Vec<usize> {
    shared
        .connections
        .iter()
        .filter(|connection| is_selected(connection))
        .map(|connection| Connections::index_of(connection.id))
        .collect()
}

/// Releases the state of a closed connection. If the connection came from a peer, reports the loss to Raft. The
/// caller must already have taken the connection out of the table.
pub(super) fn close(connection: &Connection, reason: &str, shared: &mut Shared) {
    let Shared { node, connections, .. } = shared;
    if connection.client().is_some() || connection.is_half_closed {
        report_giving_up(connection, true, node);
        node.member.note_client_disconnected(ConnectionId(connection.id));
    }
    match &connection.remote {
        Remote::Client(client) => {
            debug!("client {}: {reason}", connection.from);
            client.closing_reason.iter().for_each(|reason| connections.closings.log(connection.from, reason));
            connections.clients -= usize::from(client.has_client_slot);
            client.subscriptions.unsubscribe_all(connection.id, &node.member);
            let now = node.now();
            transactions::unwatch_for(client, &client.watches, &mut node.member, now);
        }
        Remote::Member(id) => {
            info!("the connection from member {id} is closed: {reason}");
            let now = node.now();
            let is_other = |it: &Connection| matches!(it.remote, Remote::Member(other) if other == *id);
            // The peer counts as disconnected only if it has no other connection to this member.
            if !connections.iter().any(is_other) {
                node.peers.note_disconnected(*id);
            }
            // A connection that carried only a handshake may be an abandoned attempt. Its end does not suggest that the
            // peer has failed.
            if connection.liveness.is_in_use() {
                node.member.note_peer_disconnected(now, *id);
                if connection.is_half_closed {
                    node.member.note_peer_hung_up(*id);
                }
            }
        }
        Remote::Unknown { .. } => debug!("{}: {reason}", connection.from),
    }
    connections.remove(connection);
}

/// Closes the connection at `index` immediately, and discards its unsent output. Does nothing if there is no such
/// connection.
pub(super) fn close_now(index: usize, shared: &mut Shared) {
    if let Some(connection) = shared.connections.take(index) {
        close(&connection, "it was disconnected by the server", shared);
    }
}

/// Frees the connections' unused buffers, and counts their unsent output again. Subscribers share the buffer of a long
/// published message, and each is charged an equal part of it. When some subscribers have received the message or
/// were closed, the share of the remaining ones grows.
pub(super) fn shrink_and_recount(shared: &mut Shared) {
    for index in indices_where(shared, |it| !it.output.is_empty() || it.measured_usage.overhead > 0) {
        if let Some(mut connection) = shared.connections.take(index) {
            connection.shrink();
            connection.output.recount();
            shared.connections.put_back(connection);
        }
    }
}

/// Cancels a blocking command such as BLPOP if the client has disconnected, so that no element is popped and then lost.
/// If the pop is under way already, the member returns its elements.
pub(super) fn unblock_if_closed(connection: &mut Connection, node: &mut Node) {
    if connection.is_half_closed {
        node.member.note_half_closed(ConnectionId(connection.id));
        date_half_close(connection, node);
        report_giving_up(connection, connection.is_closing, node);
        if has_abandoned_pop(connection, node) {
            node.member.abandon_blocking(ConnectionId(connection.id));
        }
    }
    if connection.has_abandoned_request() {
        node.member.unblock(ConnectionId(connection.id));
    }
}

/// Records when a client has closed its sending side. The kernel knows that even if this process was busy or frozen then.
/// It is asked only once, because later packets acknowledge replies.
fn date_half_close(connection: &mut Connection, node: &Node) {
    let client = match &mut connection.remote {
        Remote::Client(client) if client.half_closed.is_none() => client,
        _ => return,
    };
    let [since_data, since_packet] = system::times_since_data_and_packet(connection.stream.socket());
    let at = node.now() - since_packet;
    // A packet that comes soon after our output may acknowledge it, long after the FIN.
    let may_be_ack = client.sent_at <= at + KERNEL_TICK && at.since(client.sent_at) < PATIENCE;
    // Jedis closes with a reset, which is not dated. No reply can reach such a client, so it counts as having waited until now,
    // and never as one that has only half-closed.
    let is_reset = connection.stream.socket().peer_addr().is_err();
    let is_known = !since_data.is_zero() && (is_reset || !may_be_ack);
    let silence = if is_reset { since_data.max(HALF_CLOSE_TIME) } else { since_data.saturating_sub(since_packet) };
    let not_before = node.member.earliest_event().max(if is_known { at } else { Time::ZERO });
    client.half_closed = Some(HalfClose { at, silence, not_before });
}

/// Tells the member if the client of a half-closed connection has waited for [`PATIENCE`] after its last request.
/// `is_final` means that no more of its requests will be submitted.
fn report_giving_up(connection: &Connection, is_final: bool, node: &mut Node) {
    let Some(client @ &Client { half_closed: Some(HalfClose { at, silence, not_before }), .. }) = connection.client()
    else {
        return;
    };
    // The silence is short if TLS has sent its `close_notify`, or if the system does not tell. The arrival of the newest
    // request serves instead, once it is certain that no newer one follows.
    let has_waited = at <= not_before && silence >= PATIENCE
        || is_final && client.newest_arrival().is_some_and(|arrival| not_before.since(arrival) >= PATIENCE);
    if has_waited {
        node.member.note_given_up(ConnectionId(connection.id), not_before, is_final);
    }
}

/// Whether the client of a half-closed connection has a blocking request, and will not read its reply.
fn has_abandoned_pop(connection: &Connection, node: &Node) -> bool {
    let Some(client @ &Client { half_closed: Some(HalfClose { at, silence, .. }), .. }) = connection.client() else {
        return false;
    };
    let waited = client.newest_arrival().map_or(silence, |arrival| at.since(arrival).max(silence));
    connection.is_blocking() && (waited >= HALF_CLOSE_TIME || node.member.is_woken(ConnectionId(connection.id)))
}
