//! The reasons why a member cannot serve up-to-date keys.

use std::fmt;

use crate::member::peers;
use leasekv::id::Id;

/// The reason why a member cannot serve up-to-date keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// This member may have lost data, so it must not take part in Raft. There are two cases:
    /// - A peer has rejected this member.
    /// - This member's data directory is empty, but a peer has data or has not yet said whether it does.
    NotAdmitted(peers::Problem),
    /// This member has joined a cluster, and has no data yet.
    Joining,
    /// No leader is known. If a majority is unreachable, the field may name a likely cause: a peer that has lost its
    /// data and must not vote.
    NoLeader(Option<Id>),
    /// This member is the leader, but cannot reach a majority. The field may name a likely cause: a peer that has lost
    /// its data and must not vote.
    NoMajority(Option<Id>),
    /// This member is a follower that has not caught up with its leader, so its data may be stale.
    Behind,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::NotAdmitted(problem) => problem.fmt(f),
            Problem::Joining => f.write_str("this member is new, and waits for the leader's data. If this lasts, see its address and state in `leasekv-server member list`"),
            Problem::NoLeader(missed) => write!(f, "there is no leader{}", Missed(*missed)),
            Problem::NoMajority(missed) => write!(
                f,
                "this member leads, but a majority of the members does not answer{}",
                Missed(*missed)
            ),
            Problem::Behind => f.write_str("this member has not caught up with its leader"),
        }
    }
}

/// Prints recovery advice for the operator about a member that has lost its data. Prints nothing if the ID is `None`.
struct Missed(Option<Id>);

impl fmt::Display for Missed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(id) => write!(
                f,
                ". Member {id} is refused, because it has lost its latest directory: put that back, or start the members that do not run. \
                 If most directories are lost, stop this member and run `leasekv-server member recover`, or print its data with --dump"
            ),
            None => Ok(()),
        }
    }
}
