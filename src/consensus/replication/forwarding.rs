//! An extension of Raft that saves messages: followers forward an append to each other along a chain, its *route*. Only
//! the replica for the university course uses this. In the Redis server, the leader sends to every follower directly.
//!
//! Each follower adds its acknowledgement to the append. Once a follower sees a quorum of them, it commits the entries
//! itself. It follows the same rules as a leader:
//! - Only entries of the current term count.
//! - Each replica counts once.
//! - Nothing is committed while a previous leader's lease may be valid.

use ::log::error;

use super::receipts;
use crate::consensus::core::Core;
use crate::consensus::durable::OwedReceipt;
use crate::consensus::entry::Command;
use crate::consensus::members::reached_by;
use crate::consensus::message::{Append, AppendOutcome, Body, Receipt};
use crate::consensus::mistakes::Mistake;
use crate::consensus::options::Storage;
use crate::consensus::types::Index;
use crate::id::Id;

/// Forwards an append to the next follower, even if this follower rejected it. The next one's log may still match.
pub(super) fn pass_on<C: Command>(
    core: &mut Core<C>,
    leader: Id,
    outcome: AppendOutcome,
    mut append: Append<C>,
) {
    match outcome {
        // This follower cannot acknowledge the entries until they are on disk. So it forwards the append now, and
        // acknowledges directly to the leader after the sync.
        AppendOutcome::Matched(matched) if receipts::awaited_write(core).is_some() => {
            let owed = OwedReceipt {
                response_wanted: append.response_wanted,
                ..OwedReceipt::new(core.term, leader, matched, append.sent_at)
            };
            receipts::acknowledge(core, owed);
        }
        AppendOutcome::Matched(matched) if !append.deferred => {
            commit_on_route(core, leader, &append.receipts, matched);
            append.receipts.push(receipts::own_receipt(core, outcome));
        }
        _ => append.receipts.push(receipts::own_receipt(core, outcome)),
    }
    if !append.response_wanted && matches!(outcome, AppendOutcome::Matched(_)) {
        return;
    }
    let next = append.route.remove(0);
    if next == leader || !core.members.is_peer(next) {
        return error!("ignoring an append from {leader} by way of {next}, which is no follower");
    }
    core.send(next, Body::Append(append));
}

/// Lets a follower commit without waiting for the leader, if a forwarded append has collected acknowledgements from a
/// quorum. Only entries of the current term are committed this way (Raft §5.4.2).
///
/// If logs are stored on disk, the leader does not count towards the quorum, because its copy may not be durable yet.
pub(super) fn commit_on_route<C: Command>(
    core: &mut Core<C>,
    leader: Id,
    receipts: &[Receipt],
    matched: Index,
) {
    // If membership can change, a follower may have an outdated list of voters and miscount the quorum. So only the
    // leader may commit.
    if core.options.members_change && !core.options.makes(Mistake::RouteIsNoQuorum) {
        return;
    }
    let mut holders = vec![(core.own(), matched)];
    for receipt in receipts {
        let follower = receipt.follower;
        let is_another = leader != follower && holders.iter().all(|(other, _)| *other != follower);
        if let AppendOutcome::Matched(index) = receipt.outcome
            && is_another
            && core.knows(follower, receipt.incarnation)
        {
            holders.push((follower, index));
        }
    }
    let leader_holds = core.options.storage == Storage::Memory;
    let needed = match core.options.makes(Mistake::RouteIsNoQuorum) {
        true => 1,
        false => core.members.quorum() - usize::from(leader_holds),
    };
    let held = reached_by(needed, holders.iter().map(|(_, index)| *index)).min(matched);
    if core.is_of_this_term(held) {
        core.commit_at_least(held);
    }
}
