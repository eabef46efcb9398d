//! Decides when the leader may answer a get from its store.
//!
//! The leader must be sure that no newer leader has committed anything. A lease guarantees that. Without a lease, the
//! leader must first commit an entry that was created after the get arrived.
//!
//! A get also waits for pending puts to its key. Unlike in plain Raft, a follower can acknowledge a put to the client
//! before the leader has applied it. Without the wait, the get could miss an acknowledged put.

use super::client::{Operation, Request};
use super::command::Command;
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
    pub(super) fn new(get: &Request, consensus: &Consensus<Command>, replies: &Replies) -> ReadPoint {
        let last_put = replies.needed_for_get(key(get));
        ReadPoint { last_put, barrier: consensus.log().last_index().next() }
    }

    /// Whether the log is applied far enough to answer the get. The get also waits until its client's puts to the same
    /// key have been answered, so that the client receives the answers in order.
    pub(super) fn is_reached(self, get: &Request, applied: Index, has_lease: bool, replies: &Replies) -> bool {
        // A read must not miss what a later leader has committed (§8). While the lease lasts, none has. Without a
        // lease, the barrier shows that a quorum still followed this leader after the get had arrived. Either way an
        // entry of this term is committed, and with it all that earlier leaders have committed.
        let is_current = has_lease || self.barrier <= applied;
        let is_in_order = !replies.has_unsettled_put(get.client, key(get));
        is_current && self.last_put <= applied && is_in_order
    }

    /// All that a newly arrived get waits for, for the log.
    pub(super) fn reasons_to_wait(
        self,
        get: &Request,
        consensus: &Consensus<Command>,
        applied: Index,
        has_apply_backlog: bool,
        replies: &Replies,
    ) -> String {
        let mut reasons = Vec::new();
        if consensus.lease_left().is_none() {
            reasons.push("there is no lease".to_owned());
        }
        if has_apply_backlog {
            reasons.push(format!("the entries after index {applied} are not applied yet"));
        }
        if self.last_put > applied {
            let step = if self.last_put > consensus.log().commit_index() { "committed" } else { "applied" };
            reasons.push(format!("the put to its key at index {} is not {step} yet", self.last_put));
        }
        let unsettled = replies.first_unsettled_put(get.client, key(get));
        if let Some((index, answerer)) = unsettled.filter(|(index, _)| *index != self.last_put) {
            reasons.push(format!("{answerer} may not have answered the client's put to its key at index {index}"));
        }
        reasons.join("; ")
    }
}

fn key(request: &Request) -> &str {
    let (Operation::Get { key } | Operation::Put { key, .. }) = &request.operation;
    key
}
