//! Graceful shutdown: the server hands over leadership, answers its pending requests, and waits until the replies have
//! been delivered. All of this together is limited to [`TIMEOUT`].

use std::time::{Duration, Instant};

use log::{error, info};

use super::closing::indices_where;
use super::housekeeping::Housekeeping;
use super::lingering::Lingering;
use crate::member::peers::REJOIN;
use crate::server::process::node::Node;
use crate::server::process::system;
use crate::server::session::Shared;
use leasekv::consensus::Time;

/// The longest wait for pending replies at shutdown.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of a graceful shutdown.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    /// `None` until a shutdown is requested.
    deadline: Option<Time>,
}

impl Shutdown {
    /// Advances the shutdown, if one was requested. Returns whether the event loop must exit now. The server gets up to
    /// [`TIMEOUT`] to hand over leadership and send its pending replies. A member that was removed from its cluster
    /// exits immediately.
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
                // Make the periodic checks due, so that the event loop does not sleep before its next iteration.
                housekeeping.next_tick = now;
            }
            return false;
        };
        // The shutdown is complete when two conditions hold:
        // - The member has answered its requests and handed over any leadership. This is not required if no voter could
        //   take over and no request is pending.
        // - Every connection has been sent all its replies. Commands such as `BLPOP` that are still blocked do not
        //   count, because they may never get a reply.
        let is_done = (node.member.has_resigned() || has_lost_other_voters(node) && !node.member.has_requests())
            && shared
                .connections
                .iter()
                .all(|connection| connection.is_done() || connection.is_blocking() && connection.output.is_empty());
        let ends = is_done || now >= deadline;
        if ends {
            info!("exiting");
        }
        ends
    }

    /// Call this after the last iteration of the event loop. Takes the client connections out of `shared`, and lets
    /// them *linger*: their sockets stay open until the last replies are delivered, but at most for the rest of
    /// [`TIMEOUT`].
    pub(super) fn end(self, mut lingering: Lingering, shared: &mut Shared) -> Ending {
        let left = self.deadline.map_or(TIMEOUT, |at| at.since(shared.node.now()));
        let deadline = system::now() + left;
        let clients = indices_where(shared, |connection| connection.client().is_some());
        for connection in clients.into_iter().filter_map(|index| shared.connections.take(index)) {
            lingering.add(connection.stream, false);
        }
        Ending { lingering, deadline }
    }
}

/// Whether the cluster has other voters, but none of them is connected in either direction, so that none could take
/// over. This happens when all members are stopped at once.
fn has_lost_other_voters(node: &Node) -> bool {
    let members = node.member.consensus().members();
    !members.is_sole_voter()
        && node.peers.half_linked_voter().is_none()
        && !node.peers.ids().any(|id| members.is_voter(id) && node.peers.is_linked(id))
}

/// The last stage of a shutdown: the event loop has exited, but some connections still have undelivered replies.
pub(crate) struct Ending {
    lingering: Lingering,
    deadline: Instant,
}

impl Ending {
    /// Closes the connections that no longer need to linger. Returns how long to sleep before the next call, or `None`
    /// if the process may exit.
    pub(crate) fn advance(&mut self) -> Option<Duration> {
        self.lingering.advance();
        self.lingering.pause().filter(|pause| system::now() + *pause < self.deadline)
    }
}
