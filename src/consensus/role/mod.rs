//! The roles of a replica. Each role is a type with its own state, which is dropped when the role ends. The state that
//! all roles share is in [`Core`](super::core::Core).
//!
//! A role requests a change of role by returning a [`Transition`](transition::Transition), which `node.rs` carries out.
//!
//! | file | content |
//! | --- | --- |
//! | [`follower`] | waiting for the leader, and starting a campaign if it is silent (Raft §5.2) |
//! | [`voter`] | the shared rules for granting votes and pre-votes (§5.2, §5.4.1) |
//! | [`candidate`] | asking for pre-votes and votes (§5.2; thesis §9.6) |
//! | [`leader`] | committing entries, and the lease (§5.4.2; the LeaseGuard paper) |
//! | `fingerprint` | hashes of the state for the model checker |

pub(super) mod candidate;
mod fingerprint;
pub(super) mod follower;
pub(super) mod leader;
pub(super) mod transition;
pub(super) mod voter;

use candidate::{Candidate, PreCandidate};
use follower::Follower;
use leader::Leader;

#[derive(Clone, Debug)]
pub(super) enum Role {
    Follower(Follower),
    /// The replica asks whether it could win an election, without starting a new term.
    PreCandidate(PreCandidate),
    /// The replica stands for election in the current term.
    Candidate(Candidate),
    Leader(Box<Leader>),
}
