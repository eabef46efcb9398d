//! Exchanges messages with the other members. This member sends on its *links*, the connections that it has opened, and
//! receives on the connections that its peers have opened.
//!
//! *The member* is this server's Raft state machine with its keyspace ([`Member`](crate::member::Member)). A link
//! counts as dead unless the peer acknowledges its *pings*; see [`liveness`](crate::server::process::liveness).

use std::sync::Mutex;

use mio::Token;

use super::closing::{close, indices_where};
use crate::server::process::frames::{self, Frame};
use crate::server::process::keep_alive::lock;
use crate::server::process::links::Links;
use crate::server::process::node::Node;
use crate::server::session::Shared;
use crate::server::session::connections::{Connection, Remote};
use crate::server::session::greeting;
use leasekv::consensus::Time;
use leasekv::id::Id;

/// Adds and removes links when the members have changed.
pub(super) fn update(links: &Mutex<Links>, shared: &mut Shared) {
    let removed = lock(links).update_members(&shared.node);
    for removed in removed {
        // Disconnect the removed member. If it reconnects, the handshake informs it of its removal.
        disconnect(removed, "the member was removed", |_| true, shared);
    }
}

/// Sends the member's messages and the pings that are due, and reconnects broken links. `polled_at` is when the event
/// loop last polled its sockets.
pub(super) fn send(links: &Mutex<Links>, polled_at: Time, node: &mut Node) {
    node.send_messages(links);
    let now = node.now();
    lock(links).ping(now);
    // A leader that has stepped down because it replicates too slowly keeps its links closed for a while, so that the
    // other members elect a leader among themselves.
    if node.member.is_withdrawn() {
        lock(links).suspend(now, &mut node.peers);
    }
    lock(links).flush_and_reconnect(now, polled_at, &mut node.peers);
}

/// Handles a socket event of the link with this `token`, and notifies the member if that link has just opened.
pub(super) fn handle_event(links: &Mutex<Links>, token: Token, node: &mut Node) {
    let now = node.now();
    if let Some(opened) = lock(links).receive(token, now, &mut node.peers) {
        node.member.note_link_opened(opened);
    }
}

/// Processes bytes that the peer `from` has sent after its handshake. Returns the number of processed bytes, or the
/// reason to close the connection.
pub(super) fn receive(
    connection: &mut Connection,
    from: Id,
    bytes: &[u8],
    now: Time,
    shared: &mut Shared,
    links: &Mutex<Links>,
) -> Result<usize, String> {
    if !connection.liveness.is_in_use() {
        // These are the first bytes after the handshake, so the peer now uses this connection, and its earlier ones can
        // be closed. The handshake alone did not justify closing them, because it could have come from a delayed
        // connection attempt that the peer had already abandoned.
        let is_old = |other: &Connection| other.liveness.is_in_use() || other.id < connection.id;
        disconnect(from, "the member has opened a new connection", is_old, shared);
        shared.node.member.note_peer_connected(from);
    }
    let (mut at, mut has_ping) = (0, false);
    while let Some(frame) = frames::next_frame(bytes, &mut at)
        .inspect_err(|problem| greeting::note_if_damaged(problem, connection, shared))?
    {
        has_ping |= matches!(frame, Frame::Ping);
        match frame {
            Frame::Busy => lock(links).note_busy(from, now),
            Frame::Ping => lock(links).note_ping(from),
            _ => {}
        }
        shared.node.receive(now, from, frame);
    }
    // The bytes after `at` are an incomplete frame. Report them too, so that a peer does not seem silent while it is
    // sending a long message.
    shared.node.member.note_bytes(from, bytes.len(), bytes.len() - at);
    if at < bytes.len() {
        shared.node.member.note_receiving(now, from);
    }
    // Acknowledge the peer's pings and other bytes, so that the peer keeps this connection open. No further
    // acknowledgement is needed while one is still unsent.
    if connection.liveness.note_bytes(now, has_ping) && connection.output.is_empty() {
        connection.output.buffer_mut().push(frames::ACK);
    }
    Ok(at)
}

/// Closes the connections from peers that have been silent for too long. Silence is measured only up to `polled_at`,
/// when the event loop last polled its sockets, because later input has not been read yet.
pub(super) fn disconnect_silent(polled_at: Time, shared: &mut Shared) {
    let is_dead = |connection: &Connection| {
        matches!(connection.remote, Remote::Member(_)) && connection.liveness.is_dead(connection.since, polled_at)
    };
    for index in indices_where(shared, is_dead) {
        if let Some(mut connection) = shared.connections.take(index) {
            connection.stream.abort();
            close(&connection, "nothing was received for too long", shared);
        }
    }
}

/// Closes those connections from another member that `is_selected` selects, without reporting that member as failed.
fn disconnect(member: Id, reason: &str, is_selected: impl Fn(&Connection) -> bool, shared: &mut Shared) {
    for index in indices_where(shared, |it| matches!(it.remote, Remote::Member(id) if id == member) && is_selected(it))
    {
        let Some(mut old) = shared.connections.take(index) else {
            continue;
        };
        // For a member's connection, `close` would tell Raft that the member may have failed. Avoid that by making
        // the connection anonymous.
        old.remote = Remote::Unknown { is_over_limit: false };
        close(&old, reason, shared);
    }
}
