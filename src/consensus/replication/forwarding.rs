//! An extension of Raft that saves messages: the leader sends an append to one follower, and the followers pass it
//! along a chain, called its *route*. The Redis server does not use this extension.
//!
//! The append collects each follower's acknowledgement on the way. A follower that sees acknowledgements from a quorum
//! commits the entries without waiting for the leader. The leader's commit rules still apply:
//! - Only entries of the current term count.
//! - Each replica counts once.
//! - Nothing is committed while a previous leader's lease may be valid.

use ::log::error;

use super::receipts;
use crate::consensus::core::Core;
use crate::consensus::durable::PendingReceipt;
use crate::consensus::entry::Command;
use crate::consensus::members::nth_largest;
use crate::consensus::message::{Append, AppendOutcome, Body, Receipt};
use crate::consensus::options::Storage;
use crate::consensus::types::Index;
use crate::id::Id;

/// Forwards an append that is travelling along a chain of followers. A rejected append is forwarded too, because it may
/// still match the next follower's log.
pub(super) fn forward<C: Command>(core: &mut Core<C>, leader: Id, outcome: AppendOutcome, mut append: Append<C>) {
    match outcome {
        // The entries are not durable yet. Do not make the next follower in the chain wait for this disk: forward the
        // append now, and acknowledge directly to the leader after the sync.
        AppendOutcome::Matched(matched) if core.awaited_write().is_some() => {
            let pending = PendingReceipt {
                response_wanted: append.response_wanted,
                ..PendingReceipt::new(core.term, leader, matched, append.sent_at)
            };
            receipts::acknowledge(core, pending);
        }
        // `deferred` means that the leader still waits for an earlier leader's lease. Then nobody may commit.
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
        return error!("not forwarding an append from {leader} to {next}, which is not a follower");
    }
    core.send(next, Body::Append(append));
}

/// Commits entries on a follower, without waiting for the leader. An append collects acknowledgements (`receipts`) as
/// it passes from follower to follower, so a follower can see that a quorum has an entry. As on a leader, the entry
/// must be from the current term (Raft §5.4.2).
///
/// If logs are stored on disk, the leader does not count towards the quorum, because its copy may not be durable yet.
/// Otherwise it does, so among three replicas a follower commits even an append that has no route.
pub(super) fn commit_on_route<C: Command>(core: &mut Core<C>, leader: Id, receipts: &[Receipt], matched: Index) {
    // A follower may commit on its own only if membership is fixed. With an outdated list of voters, it could miscount
    // the quorum.
    if core.options.members_change {
        return;
    }
    let mut holders = vec![(core.own_id(), matched)];
    for receipt in receipts {
        let follower = receipt.follower;
        let is_another = leader != follower && holders.iter().all(|(other, _)| *other != follower);
        if let AppendOutcome::Matched(index) = receipt.outcome
            && is_another
            && core.check_incarnation(follower, receipt.incarnation)
        {
            holders.push((follower, index));
        }
    }
    let leader_holds = core.options.storage == Storage::Memory;
    let needed = core.members.quorum() - usize::from(leader_holds);
    let held = nth_largest(needed, holders.iter().map(|(_, index)| *index)).min(matched);
    if core.is_of_this_term(held) {
        core.commit_at_least(held);
    }
}
