//! Resumes read requests that were paused for backpressure.
//!
//! The [member](crate::member::Member), this server's state machine, pauses a client's read requests while there is no
//! buffer space for their replies. The requests continue once the client has received enough of its earlier replies.

use crate::member::ConnectionId;
use crate::server::session::connections::{Connection, Connections};
use crate::server::session::{Shared, serving};

/// Returns the connection `id` if it is still open and still expects replies.
fn waiting(id: ConnectionId, shared: &Shared) -> Option<&Connection> {
    let connection = shared.connections.get(Connections::index_of(id.0))?;
    (connection.id == id.0 && connection.client()?.waiting() > 0).then_some(connection)
}

/// Whether [`advance`] has work to do. If so, the event loop must not sleep.
pub(super) fn is_due(shared: &Shared) -> bool {
    shared
        .member()
        .resumable()
        .any(|id| waiting(id, shared).is_none_or(|connection| serving::may_resume(connection, shared)))
}

/// Resumes the paused requests that have buffer space now, and drops those whose client is gone. Clients with the
/// fewest unanswered requests go first, so that a long pipeline does not delay other clients.
pub(super) fn advance(shared: &mut Shared) {
    let mut all: Vec<ConnectionId> = shared.member().resumable().collect();
    all.sort_by_key(|id| Some(waiting(*id, shared)?.client()?.waiting()));
    for id in all {
        let now = shared.node.now();
        match waiting(id, shared) {
            None => shared.node.member.drop_paused(id),
            Some(connection) if serving::may_resume(connection, shared) => shared.node.member.resume(id, now),
            Some(_) => {}
        }
    }
}
