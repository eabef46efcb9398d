//! Receives a snapshot from the leader (Raft §7). A follower needs one if the leader has compacted entries that the
//! follower lacks.
//!
//! Installing a snapshot replaces the whole log. So a follower must not install one if it already has the snapshot's
//! last entry, or has committed up to that index.
//!
//! Leases depend on when entries arrive: a new leader waits out the old leader's lease, counting from the arrival of
//! its own last entry. Entries in a snapshot count as arriving when the snapshot is installed. That is safe, because a
//! later time only makes the wait longer.

use ::log::{error, info};

use crate::consensus::core::Core;
use crate::consensus::durable::PendingReceipt;
use crate::consensus::entry::Command;
use crate::consensus::message::{Body, SnapshotPart, SnapshotResponse};
use crate::consensus::replication::receipts;
use crate::consensus::snapshot::{IncomingSnapshot, Snapshot, SnapshotState};
use crate::consensus::types::{Index, LogId};
use crate::id::Id;
use std::sync::Arc;

/// Handles a part of a snapshot from the leader of the current term.
pub(crate) fn receive_part<C: Command>(core: &mut Core<C>, leader: Id, part: &SnapshotPart) {
    let last = part.last;
    if last.index == Index::ZERO || last.term > core.term {
        return error!("ignoring a snapshot through {last} from {leader}: no such entry can exist");
    }
    if !is_needed(core, last) {
        core.incoming.take_if(|incoming| incoming.last() == last);
        receipts::report_if_syncing(core, leader, part.sent_at);
        let pending = PendingReceipt::new(core.term, leader, last.index, part.sent_at);
        return receipts::acknowledge(core, pending);
    }
    let term = core.term;
    core.incoming.take_if(|incoming| incoming.gives_way_to(term, last));
    let incoming = core.incoming.get_or_insert_with(|| IncomingSnapshot::begin(term, last));
    if incoming.last() != last {
        // The message belongs to an older snapshot than the one being received. Ignore it.
        return;
    }
    if let Err(problem) = incoming.add_part(term, part) {
        return error!("ignoring a part of a snapshot from {leader}: {problem}");
    }
    if incoming.term_starts().is_none() {
        let response = SnapshotResponse { last, have: incoming.received_items(), sent_at: part.sent_at };
        core.send(leader, Body::SnapshotResponse(response));
    }
}

/// Whether the snapshot ending at `last` covers any entry that this replica lacks.
fn is_needed<C: Command>(core: &Core<C>, last: LogId) -> bool {
    last.index > core.log.commit_index() && !core.log.holds(last)
}

/// Replaces the log with the received snapshot, whose decoded contents are `state`. Keeps the log and returns `false`
/// if the snapshot is no longer needed.
pub(crate) fn install<C: Command>(core: &mut Core<C>, state: Arc<dyn SnapshotState>) -> bool {
    let Some(incoming) = core.incoming.take() else {
        return false;
    };
    let (last, Some(term_starts)) = (incoming.last(), incoming.term_starts()) else {
        return false;
    };
    let is_needed = is_needed(core, last) && !core.is_leader();
    if is_needed {
        info!("installing a snapshot through index {} of term {}", last.index, last.term);
        let snapshot =
            Snapshot { last, term_starts: term_starts.clone(), configuration: incoming.configuration.clone(), state };
        core.log.reset_to_snapshot(core.now, &snapshot);
        core.snapshot = Some(snapshot);
        core.apply_configuration();
        core.admit_if_caught_up();
        // Replacing the log has already scheduled this snapshot to be written to disk. Do not write it twice.
        core.is_snapshot_new = false;
    }
    if let Some(leader) = core.leader
        && leader != core.own_id()
        && incoming.term() == core.term
    {
        // Acknowledge all entries up to the end of the snapshot. They are committed, so they match the leader's log.
        let pending = PendingReceipt::new(core.term, leader, last.index, incoming.sent_at());
        receipts::acknowledge(core, pending);
    }
    is_needed
}
