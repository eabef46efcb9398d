//! Closes connections immediately, and releases what the member keeps for them, such as subscriptions and watches.
//!
//! *The member* is this server's Raft state machine with its keyspace ([`Member`](crate::member::Member)). A
//! connection's *index* is its position in the table of [`Connections`].

use log::{debug, info};

use crate::member::ConnectionId;
use crate::server::process::node::Node;
use crate::server::session::Shared;
use crate::server::session::commands::transactions;
use crate::server::session::connections::{Connection, Connections, Remote};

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
    match &connection.remote {
        Remote::Client(client) => {
            debug!("client {}: {reason}", connection.from);
            client.closing_reason.iter().for_each(|reason| connections.closings.log(connection.from, reason));
            connections.clients -= usize::from(client.has_client_slot);
            client.subscriptions.unsubscribe_all(connection.id, &node.member);
            node.member.note_client_disconnected(ConnectionId(connection.id));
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
pub(super) fn unblock_if_closed(connection: &Connection, node: &mut Node) {
    if connection.has_abandoned_request() {
        node.member.unblock(ConnectionId(connection.id));
    }
}
