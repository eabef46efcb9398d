//! The basic rules for granting votes and pre-votes, shared by the roles. A pre-vote is not binding.

use ::log::{debug, info};

use crate::consensus::core::Core;
use crate::consensus::entry::Command;
use crate::consensus::message::VoteRequest;
use crate::consensus::types::LogId;
use crate::id::Id;

/// Whether a candidate whose log ends with `last` may get this replica's vote or pre-vote.
pub(crate) fn may_vote_for<C: Command>(core: &Core<C>, last: LogId) -> bool {
    // The candidate's log must be at least as up to date: its last entry has a later term, or the same term and no
    // lower index. A quorum has each committed entry, and the winner needs a vote from that quorum. So every leader has
    // all committed entries (§5.4.1).
    let is_up_to_date = last >= core.log.last();
    // A replica with an empty log may have lost its data, so two rules are added to standard Raft:
    // - Electing a candidate with an empty log starts a new cluster. Vote for one only if bootstrapping is allowed.
    // - If this replica started empty, it may have forgotten votes and entries. It must catch up before it votes in an
    //   existing cluster.
    let may_vote = match last == LogId::default() {
        true => core.may_bootstrap,
        false => !core.is_newcomer,
    };
    is_up_to_date && may_vote
}

/// Why [`may_vote_for`] is `false`.
fn reason_to_refuse<C: Command>(core: &Core<C>, last: LogId) -> &'static str {
    if last < core.log.last() {
        "its log is behind this replica's"
    } else if last == LogId::default() {
        "its log is empty, and this replica may not start a new cluster"
    } else {
        "this replica has started without data, and has not caught up"
    }
}

/// Logs why [`may_vote_for`] is `false` for a pre-candidate.
pub(crate) fn log_refused_pre_vote<C: Command>(core: &Core<C>, candidate: Id, last: LogId) {
    debug!("refusing {candidate} a pre-vote: {}", reason_to_refuse(core, last));
}

/// Decides on a candidate's request for a vote in the current term. If the result is `true`, the vote has been
/// recorded.
pub(crate) fn vote<C: Command>(core: &mut Core<C>, candidate: Id, request: VoteRequest) -> bool {
    // One vote in a term, so that no two candidates can both get a quorum (§5.2). The same candidate may ask again,
    // because the response may have been lost.
    let is_free = core.voted_for.is_none_or(|other| other == candidate);
    let granted = is_free && may_vote_for(core, request.last);
    if granted {
        if core.voted_for != Some(candidate) {
            info!("voting for {candidate} in term {}", core.term);
        }
        core.is_newcomer = false;
        core.vote_for(candidate);
    } else if let Some(other) = core.voted_for.filter(|_| !is_free) {
        debug!("refusing {candidate} a vote: this replica has voted for {other} in term {}", core.term);
    } else {
        debug!("refusing {candidate} a vote: {}", reason_to_refuse(core, request.last));
    }
    granted
}
