//! The reasons why a member cannot serve up-to-date keys.

use std::fmt;

use crate::member::peers;
use leasekv::id::Id;

/// The reason why a member cannot serve up-to-date keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// This member may not take part in consensus: a peer refuses it, or its directory is empty while a peer may have
    /// data.
    NotAdmitted(peers::Problem),
    /// This member has joined a cluster, and has no data yet.
    Joining,
    /// No leader is known. If a majority is missing and this member refuses a peer, for example for a lost directory,
    /// the value is that peer's ID.
    NoLeader(Option<Id>),
    /// This member is the leader, but a majority of the members does not answer. The value has the same meaning as in
    /// [`Problem::NoLeader`]: the ID of a refused member that could help to form a majority.
    NoMajority(Option<Id>),
    /// This member is a follower, and its keys may be too old.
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

/// Advice to the operator about a refused member, for the end of a message. It is an empty text if there is no such
/// member.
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
