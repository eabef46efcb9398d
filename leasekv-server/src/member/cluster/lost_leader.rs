//! Tells a crash of the leader from a reset of its connection.
//!
//! A crash breaks the connections in both directions, and new ones are refused. So a follower that loses the leader's
//! connection looks at its own link to the leader before it starts an election.

use std::time::Duration;

use crate::member::log::Batch;
use crate::member::peers::LinkState;
use leasekv::consensus::{Consensus, Time};
use leasekv::id::Id;

/// How long an attempt to reach the leader may stay unanswered, after the leader's connection has broken.
const RECONNECT_TIME: Duration = Duration::from_millis(50);

/// A leader whose connection has broken, and that has not been heard since.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LostLeader {
    pub id: Id,
    pub since: Time,
    /// The state of this member's link to the leader.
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

    /// Hastens the election if the leader has failed. Returns `None` once the matter is settled, either way.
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
