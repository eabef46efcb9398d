//! Gets at the leader: when they may be answered from the store.
//!
//! Under a lease, the leader may answer every get. Without a lease, it may answer a get once an entry created after the
//! get's arrival is committed, which proves that it still led at that time. In both cases, a get also waits for puts to
//! its key that another replica may have answered already.

use super::client::{Operation, Request};
use super::command::Command;
use super::mistakes::Mistake;
use super::options::Options;
use super::replies::Replies;
use crate::consensus::{Consensus, Index};

/// The conditions under which a get can be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ReadPoint {
    /// The index through which the log must be applied before the get is answered.
    through: Index,
    /// The next free log index when the get arrived. Without a lease, the get waits until this index is applied, which
    /// proves that this replica was still the leader.
    barrier: Index,
}

impl ReadPoint {
    /// Determines how far the log must be applied before a newly arrived get can be answered.
    pub(super) fn new(
        get: &Request,
        consensus: &Consensus<Command>,
        replies: &Replies,
        options: &Options,
    ) -> ReadPoint {
        ReadPoint {
            through: key(get, options).map_or(Index::ZERO, |key| replies.needed_for_get(key)),
            barrier: consensus.log().last_index().next(),
        }
    }

    /// Whether the get can be answered from a store that has the entries through `applied`. It cannot while its own
    /// client has an unanswered put to the same key.
    pub(super) fn is_reached(
        self,
        get: &Request,
        applied: Index,
        is_leased: bool,
        replies: &Replies,
        options: &Options,
    ) -> bool {
        (is_leased || self.barrier <= applied)
            && self.through <= applied
            && !key(get, options).is_some_and(|key| replies.is_own_open(get.client, key))
    }
}

/// Returns a get's key, so that the get can wait for pending puts to it. Returns `None` if the request is not a get, or
/// if a test injects the bug of not waiting.
fn key<'r>(get: &'r Request, options: &Options) -> Option<&'r str> {
    match &get.operation {
        Operation::Get { key } if !options.makes(Mistake::GetOverlooksLimbo) => Some(key),
        _ => None,
    }
}
