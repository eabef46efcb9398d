//! Changes of role.

use std::collections::BTreeMap;

use crate::consensus::types::LogId;
use crate::id::Id;

/// A request to switch to another Raft role, returned by the code of the current role.
#[derive(Clone, Debug)]
pub(crate) enum Transition {
    /// Start a pre-vote, to find out whether this replica could win an election.
    AskForPreVotes {
        /// Whether the leader is suspected to have failed.
        leader_suspected: bool,
        /// The votes from this replica's last election, if it has just timed out. Late votes may still complete the
        /// quorum.
        votes: Vec<Id>,
    },
    /// Stand for election in a new term.
    Stand {
        /// Whether the leader is suspected to have failed.
        leader_suspected: bool,
        /// The replicas to ask for votes.
        voters: Vec<Id>,
        /// Where each peer's log ends, as reported in its vote or pre-vote response.
        known: BTreeMap<Id, LogId>,
    },
    /// Lead the current term, in which a quorum has voted for this replica.
    Lead {
        /// Where each peer's log ends, as reported in its vote or pre-vote response.
        known: BTreeMap<Id, LogId>,
    },
    /// Become a follower that knows no leader yet.
    StepBack,
}
