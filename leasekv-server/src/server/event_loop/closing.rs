//! Closes connections immediately, and releases what the member keeps for them, such as subscriptions and watches.
//!
//! *The member* is this server's Raft state machine with its keyspace ([`Member`](crate::member::Member)). A
//! connection's *index* is its position in the table of [`Connections`].

use std::time::Duration;

use log::{debug, info};

use crate::member::ConnectionId;
use crate::server::process::node::Node;
use crate::server::process::system;
use crate::server::session::Shared;
use crate::server::session::commands::transactions;
use crate::server::session::connections::{Connection, Connections, Remote};

/// TCP does not show whether a client has closed its connection, or only its sending side, as `nc` does. A client that
/// does so within this time of its request is taken to wait for the reply. A later one has given up.
const HALF_CLOSE_TIME: Duration = Duration::from_millis(50);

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
        Remote::Unknown { .. } | Remote::Http => debug!("{}: {reason}", connection.from),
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

/// Cancels a blocking command such as BLPOP if the client has disconnected, so that no element is popped and then lost.
/// If the pop is under way already, the member returns its elements.
pub(super) fn unblock_if_closed(connection: &mut Connection, node: &mut Node) {
    if connection.is_half_closed {
        node.member.note_half_closed(ConnectionId(connection.id));
        if has_given_up(connection, node) {
            node.member.abandon_blocking(ConnectionId(connection.id));
        }
    }
    if connection.has_abandoned_request() {
        node.member.unblock(ConnectionId(connection.id));
    }
}

/// Whether the client of a half-closed connection has a blocking request, and will not read its reply.
fn has_given_up(connection: &mut Connection, node: &Node) -> bool {
    let Remote::Client(client) = &mut connection.remote else {
        return false;
    };
    // The kernel knows when the FIN arrived, even if this process was busy or frozen then. It is asked only once,
    // because later packets acknowledge replies.
    let (closed_at, silence) = *client.half_closed.get_or_insert_with(|| {
        let [since_data, since_fin] = system::times_since_data_and_packet(connection.stream.socket());
        (node.now() - since_fin, since_data.saturating_sub(since_fin))
    });
    // The silence is short if TLS has sent its `close_notify`, or if the system does not tell.
    let waited = client.newest_arrival().map_or(silence, |at| closed_at.since(at).max(silence));
    connection.is_blocking() && (waited >= HALF_CLOSE_TIME || node.member.is_woken(ConnectionId(connection.id)))
}
