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

/// How far the leader must apply its log before it may answer a get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ReadPoint {
    /// The index of the latest unapplied put to the get's key, or zero if there is none. The get waits for this put,
    /// because a follower may already have acknowledged it to a client.
    last_put: Index,
    /// The index of the first entry appended after the get arrived. A leader without a lease must commit and apply this
    /// entry before answering, to prove that it was still the leader when the get arrived.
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
            last_put: key(get, options).map_or(Index::ZERO, |key| replies.needed_for_get(key)),
            barrier: consensus.log().last_index().next(),
        }
    }

    /// Whether the log is applied far enough to answer the get. The get also waits until its client's puts to the same
    /// key have been answered, so that the client receives the answers in order.
    pub(super) fn is_reached(
        self,
        get: &Request,
        applied: Index,
        has_lease: bool,
        replies: &Replies,
        options: &Options,
    ) -> bool {
        (has_lease || self.barrier <= applied)
            && self.last_put <= applied
            && !key(get, options).is_some_and(|key| replies.has_unsettled_put(get.client, key))
    }
}

/// Returns the key to check for pending puts before a get is answered. Returns `None` if the request is not a get, or
/// if a test has injected the bug of skipping that check.
fn key<'r>(get: &'r Request, options: &Options) -> Option<&'r str> {
    match &get.operation {
        Operation::Get { key } if !options.makes(Mistake::GetOverlooksLimbo) => Some(key),
        _ => None,
    }
}
