//! A follower's responses to appends. A *receipt* is an acknowledgement or a rejection. An acknowledgement is sent only
//! when the entries are durable.

use super::forwarding;
use crate::consensus::core::Core;
use crate::consensus::durable::PendingReceipt;
use crate::consensus::entry::Command;
use crate::consensus::message::{Append, AppendOutcome, AppendResponse, Body, Receipt};
use crate::consensus::time::Time;
use crate::consensus::types::Index;
use crate::id::Id;

/// Tells the leader the outcome of an append.
pub(super) fn respond<C: Command>(core: &mut Core<C>, leader: Id, outcome: AppendOutcome, append: Append<C>) {
    let AppendOutcome::Matched(matched) = outcome else {
        return send(core, leader, append.receipts, outcome, append.sent_at);
    };
    let pending = PendingReceipt {
        receipts: append.receipts,
        may_commit: !append.deferred,
        response_wanted: append.response_wanted,
        ..PendingReceipt::new(core.term, leader, matched, append.sent_at)
    };
    acknowledge(core, pending);
}

/// Sends an acknowledgement now if the log is durable, and otherwise after the sync.
pub(super) fn acknowledge<C: Command>(core: &mut Core<C>, pending: PendingReceipt) {
    // The leader counts an acknowledgement towards a quorum, so the entries must survive a crash (Figure 2).
    match core.awaited_write() {
        Some(number) => {
            if core.merges_repeated_receipts() && pending.response_wanted {
                core.write_tracker.drop_repeated_receipt(number, &pending);
            }
            core.write_tracker.hold_receipt(number, pending);
        }
        None => send_pending(core, pending),
    }
}

/// Sends the acknowledgements that have waited for a sync. Those from earlier terms are dropped.
pub(crate) fn on_durable<C: Command>(core: &mut Core<C>) {
    while let Some(pending) = core.write_tracker.take_sendable() {
        if pending.term == core.term {
            send_pending(core, pending);
        }
    }
}

/// If a disk sync is pending, sends the leader a response that acknowledges nothing. This sign of life keeps the leader
/// from mistaking a slow disk for a crash.
pub(super) fn report_if_syncing<C: Command>(core: &mut Core<C>, leader: Id, sent_at: Time) {
    if core.awaited_write().is_some() {
        let nothing = AppendOutcome::Matched(Index::ZERO);
        send(core, leader, Vec::new(), nothing, sent_at);
    }
}

/// Whether an append with new entries must be answered like a heartbeat, because the leader had waited a heartbeat
/// interval for this follower's disk when it sent it. A quicker disk costs no extra message.
pub(super) fn is_report_due<C: Command>(core: &Core<C>, sent_at: Time) -> bool {
    let is_old = |oldest| sent_at.since(oldest) >= core.options.timing.heartbeat_interval;
    core.reports_long_syncs() && core.write_tracker.oldest_unacknowledged(core.term).is_some_and(is_old)
}

pub(super) fn own_receipt<C: Command>(core: &Core<C>, outcome: AppendOutcome) -> Receipt {
    Receipt { follower: core.own_id(), incarnation: core.incarnation(), outcome }
}

/// A receipt that acknowledges nothing.
pub(in crate::consensus) fn empty_receipt<C: Command>(core: &Core<C>) -> Receipt {
    own_receipt(core, AppendOutcome::Matched(Index::ZERO))
}

fn send_pending<C: Command>(core: &mut Core<C>, pending: PendingReceipt) {
    if pending.may_commit {
        forwarding::commit_on_route(core, pending.leader, &pending.receipts, pending.matched);
    }
    if pending.response_wanted {
        let outcome = AppendOutcome::Matched(pending.matched);
        send(core, pending.leader, pending.receipts, outcome, pending.sent_at);
    }
}

fn send<C: Command>(core: &mut Core<C>, leader: Id, mut receipts: Vec<Receipt>, outcome: AppendOutcome, sent_at: Time) {
    receipts.push(own_receipt(core, outcome));
    let response = AppendResponse { receipts, commit: core.log.commit_index(), sent_at };
    core.send(leader, Body::AppendResponse(response));
}
