//! Ends a server gracefully: it hands over leadership, answers its clients, and waits until the replies have arrived.

use std::time::{Duration, Instant};

use log::{error, info};

use super::closing::select;
use super::housekeeping::Housekeeping;
use super::lingering::Lingering;
use crate::member::peers::REJOIN;
use crate::server::process::node::Node;
use crate::server::process::system;
use crate::server::session::Shared;
use leasekv::consensus::Time;

/// The longest wait for pending replies at shutdown.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Shutdown {
    /// `None` until a shutdown is requested.
    deadline: Option<Time>,
}

impl Shutdown {
    /// Drives a shutdown if one was requested, and returns whether the turns end now. The server gets up to [`TIMEOUT`]
    /// to hand over leadership and send its pending replies. A member that was removed ends at once.
    pub(super) fn advance(&mut self, shared: &mut Shared, housekeeping: &mut Housekeeping) -> bool {
        let node = &mut shared.node;
        if node.peers.is_removed() {
            let id = node.identity.id;
            error!("member {id} was removed from its cluster, so this process exits. To join again, {REJOIN}");
            return true;
        }
        let now = node.now();
        let Some(deadline) = self.deadline else {
            if shared.is_shutdown_requested {
                info!("a stop was requested");
                node.member.resign(now);
                self.deadline = Some(now + TIMEOUT);
                housekeeping.next_tick = now;
            }
            return false;
        };
        let is_done = (node.member.has_resigned() || has_lost_other_voters(node) && !node.member.has_requests())
            && shared.connections.iter().all(|it| it.is_done() || it.is_blocking() && it.output.is_empty());
        let ends = is_done || now >= deadline;
        if ends {
            info!("ending");
        }
        ends
    }

    /// Takes the clients out of `shared` after the last turn, and lets them linger for the rest of the time.
    pub(super) fn end(self, mut lingering: Lingering, shared: &mut Shared) -> Ending {
        let left = self.deadline.map_or(TIMEOUT, |at| at.since(shared.node.now()));
        let deadline = system::now() + left;
        let clients = select(shared, |it| it.client().is_some());
        for connection in clients.into_iter().filter_map(|index| shared.connections.take(index)) {
            lingering.add(connection.stream, false);
        }
        Ending { lingering, deadline }
    }
}

/// Whether there are other voters, but none is connected and could take over, as when all members are stopped at once.
fn has_lost_other_voters(node: &Node) -> bool {
    let members = node.member.consensus().members();
    !members.is_sole_voter()
        && node.peers.half_linked_voter().is_none()
        && !node.peers.ids().any(|id| members.is_voter(id) && node.peers.is_linked(id))
}

/// What is left of a server that has ended: the connections whose replies are still on their way.
pub(crate) struct Ending {
    lingering: Lingering,
    deadline: Instant,
}

impl Ending {
    /// Closes the connections that need not stay. Returns the pause until the next call; `None` if the process may exit.
    pub(crate) fn advance(&mut self) -> Option<Duration> {
        self.lingering.advance();
        self.lingering.pause().filter(|pause| system::now() + *pause < self.deadline)
    }
}
