//! The follower's side of replication (Raft §5.3): storing entries, forwarding the append to the next follower if it
//! names one, and responding. A follower also commits entries itself if the append carries acknowledgements from a
//! quorum.
//!
//! It must then apply the leader's rules: only entries of the current term count, each replica counts once, and nothing
//! is committed while an old lease may be valid (`deferred`).

use ::log::{error, info};

use crate::consensus::core::Core;
use crate::consensus::durable::OwedReceipt;
use crate::consensus::entry::{Command, Entry};
use crate::consensus::log::Log;
use crate::consensus::members::reached_by;
use crate::consensus::message::{Append, AppendOutcome, AppendResponse, Body, Receipt};
use crate::consensus::mistakes::Mistake;
use crate::consensus::options::Storage;
use crate::consensus::time::Time;
use crate::consensus::types::{Index, LogId};
use crate::id::Id;

/// Handles an append from the leader of the current term, which may have been forwarded by other followers.
pub(crate) fn take_append<C: Command>(core: &mut Core<C>, leader: Id, append: Append<C>) {
    assert_eq!(
        core.leader,
        Some(leader),
        "an append is taken in by followers of its leader alone"
    );
    let (previous, entries) = behind_base(&core.log, append.previous, &append.entries);
    let outcome = if core.log.holds(previous) {
        let last_before = core.log.last();
        let matched = match store(core, previous, entries) {
            Ok(matched) => matched,
            Err(problem) => {
                return error!(
                    "ignoring an append from {leader} that no leader can have sent: {problem}"
                );
            }
        };
        // This log equals the leader's only through `matched`, so the leader's commit index applies only up to there.
        commit_through(core, append.commit.min(matched));
        // A replica that started empty may have lost earlier state, so it must not vote. Once it has all committed
        // entries, voting is safe again.
        core.is_newcomer &= append.commit > matched;
        if let Some(after) = core.awaited_write()
            && !core.options.makes(Mistake::ReceiptBeforeSync)
        {
            core.note_leader_commit(append.sent_at, append.commit);
            if append.response_wanted && core.log.last() == last_before {
                answer_early(core, leader, append.sent_at);
            }
            return answer_later(core, leader, matched, after, append);
        }
        if !append.deferred {
            commit_on_route(core, leader, &append.receipts, matched);
        }
        AppendOutcome::Matched(matched)
    } else {
        AppendOutcome::Refused {
            previous: append.previous.index,
            hint: core.log.conflict_hint(append.previous),
        }
    };
    core.note_leader_commit(append.sent_at, append.commit);
    if append.response_wanted || matches!(outcome, AppendOutcome::Refused { .. }) {
        pass_on(core, leader, outcome, append);
    }
}

/// Responds immediately to an append without new entries, although this replica is still storing earlier ones. So the
/// leader can tell slow storage from a failed follower. The response acknowledges nothing; the receipt follows when
/// everything is durable.
pub(super) fn answer_early<C: Command>(core: &mut Core<C>, leader: Id, sent_at: Time) {
    let receipt = own_receipt(core, AppendOutcome::Matched(Index::ZERO));
    respond(core, leader, vec![receipt], sent_at);
}

/// Postpones the acknowledgement until the entries are durable; it then goes directly to the leader. The append itself
/// is forwarded to the next follower immediately.
fn answer_later<C: Command>(
    core: &mut Core<C>,
    leader: Id,
    matched: Index,
    after: u64,
    append: Append<C>,
) {
    let is_last = append.route.is_empty();
    core.port.owe(OwedReceipt {
        after,
        term: core.term,
        leader,
        matched,
        receipts: match is_last {
            true => append.receipts.clone(),
            false => Vec::new(),
        },
        counts: is_last && !append.deferred,
        response_wanted: append.response_wanted,
        sent_at: append.sent_at,
    });
    if !is_last && append.response_wanted {
        forward(core, leader, append);
    }
}

/// Sends the postponed acknowledgements whose entries are now durable, and commits if they complete a quorum. Those
/// from earlier terms are dropped.
pub(crate) fn give_receipts<C: Command>(core: &mut Core<C>) {
    while let Some(owed) = core.port.take_sendable() {
        let OwedReceipt {
            after: _,
            term,
            leader,
            matched,
            mut receipts,
            counts,
            response_wanted,
            sent_at,
        } = owed;
        if term != core.term {
            continue;
        }
        if counts {
            commit_on_route(core, leader, &receipts, matched);
        }
        if response_wanted {
            receipts.push(own_receipt(core, AppendOutcome::Matched(matched)));
            respond(core, leader, receipts, sent_at);
        }
    }
}

/// Skips the entries of an append that this log has already compacted. They are committed, so they must match. If the
/// last of them does not, the append is invalid: it is returned unchanged, and refused later.
fn behind_base<'a, C>(
    log: &Log<C>,
    previous: LogId,
    entries: &'a [Entry<C>],
) -> (LogId, &'a [Entry<C>]) {
    let base = log.base();
    let Some(skipped) = base.index.0.checked_sub(previous.index.0 + 1) else {
        return (previous, entries);
    };
    match entries.get(skipped as usize) {
        Some(last) if last.term != base.term => (previous, entries),
        Some(_) => (base, &entries[skipped as usize + 1..]),
        None => (base, &[]),
    }
}

/// Makes the log equal to the leader's after `previous`, and returns the last matching index. If any entry cannot
/// come from a correct leader, nothing is changed.
fn store<C: Command>(
    core: &mut Core<C>,
    previous: LogId,
    entries: &[Entry<C>],
) -> Result<Index, String> {
    let mut last = previous;
    let mut first_new = None;
    for (place, entry) in entries.iter().enumerate() {
        let id = LogId {
            term: entry.term,
            index: last.index.next(),
        };
        if id.term < last.term || id.term > core.term {
            return Err(format!("{id} behind {last} in term {}", core.term));
        }
        // Do not truncate at an entry that already matches: a delayed append must not remove newer entries.
        if first_new.is_none() && !core.log.holds(id) {
            if id.index <= core.log.commit() {
                return Err(format!("{id} in the place of what is committed"));
            }
            first_new = Some(place);
        }
        if first_new.is_some() {
            entry
                .check(id.index, &core.members)
                .map_err(|problem| format!("{id}: {problem}"))?;
        }
        last = id;
    }
    if let Some(place) = first_new {
        let kept = Index(previous.index.0 + place as u64);
        if kept < core.log.last_index() {
            let (from, term) = (kept.next(), core.term);
            info!("replacing entries from {from} on by those of term {term}");
            core.log.truncate_after(kept);
        }
        for entry in &entries[place..] {
            core.log.append(core.now, entry.clone());
        }
        core.follow_configuration();
    }
    if core.options.makes(Mistake::TruncateMatching) {
        core.log.truncate_after(last.index.max(core.log.commit()));
    }
    Ok(last.index)
}

fn commit_through<C: Command>(core: &mut Core<C>, index: Index) {
    if index > core.log.commit() {
        core.log.commit_through(index);
    }
}

/// Commits on a follower, one hop before the leader would, if a forwarded append has collected acknowledgements from a
/// quorum. With stable storage the leader's own copy does not count, because it may not be durable yet. Only entries of
/// the current term count (Raft §5.4.2).
fn commit_on_route<C: Command>(
    core: &mut Core<C>,
    leader: Id,
    receipts: &[Receipt],
    matched: Index,
) {
    // With `members_change`, a follower's configuration may be outdated, so only the leader counts quorums.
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
        commit_through(core, held);
    }
}

/// Adds this follower's receipt to an append and forwards it to the next follower on the route. The last follower
/// responds to the leader. An append that does not match this log is forwarded, too, because it may match the logs of
/// other followers.
fn pass_on<C: Command>(core: &mut Core<C>, leader: Id, outcome: AppendOutcome, append: Append<C>) {
    let mut append = append;
    // The outgoing message carries the current term, so this acknowledgement can only count in the term of the append.
    append.receipts.push(own_receipt(core, outcome));
    match append.route.is_empty() {
        true => respond(core, leader, append.receipts, append.sent_at),
        false => forward(core, leader, append),
    }
}

fn own_receipt<C: Command>(core: &Core<C>, outcome: AppendOutcome) -> Receipt {
    Receipt {
        follower: core.own(),
        incarnation: core.incarnation(),
        outcome,
    }
}

fn respond<C: Command>(core: &mut Core<C>, leader: Id, receipts: Vec<Receipt>, sent_at: Time) {
    let response = AppendResponse {
        receipts,
        commit: core.log.commit(),
        sent_at,
    };
    core.send(leader, Body::AppendResponse(response));
}

/// Forwards an append to the next follower on its route.
fn forward<C: Command>(core: &mut Core<C>, leader: Id, append: Append<C>) {
    let mut append = append;
    let next = append.route.remove(0);
    if next == leader || !core.members.is_peer(next) {
        return error!("ignoring an append from {leader} by way of {next}, which is no follower");
    }
    core.send(next, Body::Append(append));
}
