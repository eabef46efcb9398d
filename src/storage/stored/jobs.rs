//! Translates changes of the Raft state into an ordered list of disk jobs.

use std::sync::Arc;

use super::codec::{self, Storable};
use crate::consensus::snapshot::Snapshot;
use crate::consensus::{HardState, Write};
use crate::disk::writer::Pieces;
use crate::disk::{Batch, HardState as StoredState, Job, SnapshotMeta};

/// The key of the on-disk metadata that guards against lost disks. The value holds each peer's incarnation, and whether
/// this replica is still catching up after starting empty.
pub(super) const DATA_LOSS_GUARD_KEY: u8 = 1;
/// The key of the on-disk metadata that the application attaches to each write, such as the commit index.
pub const ATTACHMENT_KEY: u8 = 2;
/// The lowest key under which the application may store its own metadata with [`set_metadata`]. Lower keys are
/// reserved.
pub const FIRST_METADATA_KEY: u8 = 3;

/// The size limit for one atomic write to the log (a batch), in bytes. Larger changes are split into several batches,
/// so a crash may leave only the first few on disk.
const MAX_BATCH_BYTES: usize = 4 << 20;
/// Initial capacity for an encoded entry.
const INITIAL_CAPACITY: usize = 256;
/// Snapshots are written in pieces of about this many bytes. A piece is longer only if it holds a single large item of
/// the store, such as a key with its value.
const PIECE_BYTES: usize = 128 << 10;

/// Translates a change of the Raft state into jobs for the disk thread. `attachment` is application metadata to store
/// with the change. The last job is always a `Job::Write`, and its completion makes the whole change durable.
pub fn jobs<C: Storable>(write: &Write<C>, attachment: &[u8]) -> Vec<Job> {
    let Write { number: _, snapshot, truncate_after, first, entries, hard_state } = write;
    let replace = |snapshot| Job::InstallSnapshot(snapshot_meta(snapshot), pieces(snapshot));
    let mut jobs: Vec<Job> = snapshot.iter().map(replace).collect();
    let mut batch = Batch::new();
    if let Some(index) = truncate_after {
        batch.truncate_after(index.0);
    }
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
    for (entry, index) in entries.iter().zip(first.0..) {
        codec::write_payload(&entry.payload, &mut bytes);
        if !batch.is_empty() && batch.bytes() + bytes.len() > MAX_BATCH_BYTES {
            jobs.push(Job::Write(std::mem::take(&mut batch)));
        }
        batch.append_entry(index, entry.term.0, &bytes);
    }
    if let Some(state) = hard_state {
        batch.set_hard_state(stored_state(state));
        batch.set_metadata(DATA_LOSS_GUARD_KEY, &codec::write_data_loss_guard(state));
    }
    batch.set_metadata(ATTACHMENT_KEY, attachment);
    jobs.push(Job::Write(batch));
    jobs
}

/// Creates a disk job that stores `bytes` as application metadata under the key `key`, replacing any previous value.
///
/// # Panics
///
/// If `key` is below [`FIRST_METADATA_KEY`], or `bytes` is longer than [`Batch::MAX_METADATA_BYTES`].
pub fn set_metadata(key: u8, bytes: &[u8]) -> Job {
    assert!(key >= FIRST_METADATA_KEY, "{key} is reserved for consensus");
    let mut batch = Batch::new();
    batch.set_metadata(key, bytes);
    Job::Write(batch)
}

fn stored_state(state: &HardState) -> StoredState {
    StoredState { term: state.term.0, vote: state.voted_for.map(|id| id.0), incarnation: state.incarnation.0 }
}

/// The metadata that is stored with a snapshot, such as its last index and term.
pub fn snapshot_meta(snapshot: &Snapshot) -> SnapshotMeta {
    let last = snapshot.last;
    SnapshotMeta { index: last.index.0, term: last.term.0, extra: codec::write_extra(snapshot) }
}

/// Encodes a snapshot lazily, piece by piece. A piece holds only whole items, such as key-value pairs.
pub fn pieces(snapshot: &Snapshot) -> Box<dyn Pieces> {
    let (state, mut done) = (Arc::clone(&snapshot.state), 0);
    Box::new(std::iter::from_fn(move || {
        let (items, end) = (done < state.item_count()).then(|| state.encode_part(done, PIECE_BYTES))?;
        done = end;
        Some(items)
    }))
}
