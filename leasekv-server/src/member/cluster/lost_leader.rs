//! Distinguishes a crash of the leader from a reset of its connection.
//!
//! Each pair of members has two connections, one in each direction. When the connection from the leader breaks, an
//! early election shortens the outage if the leader has crashed, but is disruptive if it has not. A crash also breaks
//! the follower's own connection to the leader, and attempts to reconnect fail. So the follower starts an early
//! election only if its own connection is down too.

use std::time::Duration;

use crate::member::log::Batch;
use crate::member::peers::LinkState;
use leasekv::consensus::{Consensus, Time};
use leasekv::id::Id;

/// How long an attempt to reach the leader may stay unanswered, after the leader's connection has broken.
const RECONNECT_TIME: Duration = Duration::from_millis(50);

/// A leader whose connection to this member has broken, and from which no message has arrived since.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LostLeader {
    pub id: Id,
    pub since: Time,
    /// The state of this member's *link* to the leader, that is, of its own outgoing connection.
    pub link: LinkState,
}

impl LostLeader {
    /// When the leader counts as failed. `None` while the link to it is open: then the election timeout decides.
    pub(crate) fn failed_at(&self) -> Option<Time> {
        match self.link {
            LinkState::Open => None,
            LinkState::Connecting | LinkState::Unaccepted => Some(self.since + RECONNECT_TIME),
            LinkState::Unreachable => Some(self.since),
        }
    }

    /// Brings the election forward if the leader has failed. Returns `None` once there is nothing more to watch: the
    /// leader has failed, has sent a message again, or is no longer the leader.
    pub(crate) fn advance(self, consensus: &mut Consensus<Batch>) -> Option<LostLeader> {
        if consensus.leader() != Some(self.id) || consensus.heard_at(self.id) > Some(self.since) {
            return None;
        }
        if self.failed_at().is_none_or(|at| consensus.now() < at) {
            return Some(self);
        }
        consensus.suspect_leader();
        consensus.hurry_election();
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_has_failed_once_it_refuses_a_connection_or_leaves_one_unanswered_for_50_ms() {
        let at = |ms| Time::from_epoch(Duration::from_millis(ms));
        for (link, failed_ms) in [
            (LinkState::Unreachable, Some(1_000)),
            (LinkState::Connecting, Some(1_050)),
            (LinkState::Unaccepted, Some(1_050)),
            (LinkState::Open, None),
        ] {
            assert_eq!(LostLeader { id: Id(1), since: at(1_000), link }.failed_at(), failed_ms.map(at), "{link:?}");
        }
    }
}
