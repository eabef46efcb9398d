//! Changes of role.

use std::collections::BTreeMap;

use crate::consensus::types::LogId;
use crate::id::Id;

/// A request to switch to another Raft role, returned by the code of the current role.
#[derive(Clone, Debug)]
pub(crate) enum Transition {
    /// Become a pre-candidate: ask the peers whether they would vote for this replica, without starting a new term.
    PreCandidate {
        /// Whether there is a sign, other than a timeout, that the old leader has failed.
        leader_suspected: bool,
        /// The votes collected so far, if this replica is a candidate whose election has timed out. A pre-candidate
        /// stays in the same term, so it can still win that election if the missing votes arrive late.
        votes: Vec<Id>,
    },
    /// Stand for election in a new term.
    Candidate {
        /// Whether there is a sign, other than a timeout, that the old leader has failed.
        leader_suspected: bool,
        /// The replicas to ask for votes.
        voters: Vec<Id>,
        /// The index and term of each peer's last log entry, which peers include in their pre-vote responses.
        last_log_ids: BTreeMap<Id, LogId>,
    },
    /// Lead the current term, in which a quorum has voted for this replica.
    Leader {
        /// The index and term of each peer's last log entry, which peers include in their vote and pre-vote responses.
        last_log_ids: BTreeMap<Id, LogId>,
    },
    /// Become a follower that knows no leader yet.
    Follower,
}
