//! Resumes the reads that the member has paused, once their clients have taken enough replies.

use crate::member::ConnectionId;
use crate::server::session::connections::{Connection, Connections};
use crate::server::session::{Shared, serving};

/// The connection of paused reads, if it still expects their replies.
fn waiting(id: ConnectionId, shared: &Shared) -> Option<&Connection> {
    let connection = shared.connections.get(Connections::index_of(id.0))?;
    (connection.id == id.0 && connection.client()?.waiting() > 0).then_some(connection)
}

pub(super) fn is_due(shared: &Shared) -> bool {
    shared.member().resumable().any(|id| waiting(id, shared).is_none_or(|it| serving::may_resume(it, shared)))
}

/// Those with the fewest unanswered requests come first, so that a long pipeline holds up no other client.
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
