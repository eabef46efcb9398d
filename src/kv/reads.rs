//! Decides when the leader may answer a get from its store.
//!
//! The leader must be sure that no newer leader has committed anything. A lease guarantees that. Without a lease, the
//! leader must first commit an entry that was created after the get arrived.
//!
//! A get also waits for pending puts to its key. Unlike in plain Raft, a follower can acknowledge a put to the client
//! before the leader has applied it. Without the wait, the get could miss an acknowledged put.

use super::client::{Operation, Request};
use super::command::Command;
use super::mistakes::Mistake;
use super::options::Options;
use super::replies::Replies;
use crate::consensus::{Consensus, Index};

/// The conditions under which a get can be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ReadPoint {
    /// The log index of the latest pending write to the requested key; zero if there is no such write. The get waits
    /// until this index is applied.
    through: Index,
    /// The index of the first entry appended after the get arrived. Without a lease, the get waits until this index is
    /// applied, which proves that this replica was still the leader.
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

    /// Whether the get can be answered now. All entries that the get must see have to be applied. Also, the client must
    /// have no unanswered put to the same key.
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

/// Returns the key of a get, or `None` for other requests. With the injected bug `GetOverlooksLimbo`, always returns
/// `None`, so that gets ignore pending puts.
fn key<'r>(get: &'r Request, options: &Options) -> Option<&'r str> {
    match &get.operation {
        Operation::Get { key } if !options.makes(Mistake::GetOverlooksLimbo) => Some(key),
        _ => None,
    }
}
