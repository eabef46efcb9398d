//! Translates a write of consensus into jobs for the disk, in the order in which they must be done.

use std::sync::Arc;

use super::codec::{self, Recorded};
use crate::consensus::snapshot::{Snapshot, State};
use crate::consensus::{HardState, Write};
use crate::disk::{About, Batch, HardState as StoredState};

/// The key (see `Batch::keep`) for the peers' incarnations and the `is_newcomer` flag.
pub(super) const OTHERS: u8 = 1;
/// The key (see `Batch::keep`) for the data that the caller attaches to each write, such as the commit index.
pub(super) const BESIDE: u8 = 2;

/// The maximum length of a batch, in bytes. A longer write is split into several batches, of which the last ones may be
/// missing after a crash.
const MAX_BATCH_BYTES: usize = 4 << 20;
/// Initial capacity for an encoded entry.
const USUAL_BYTES: usize = 256;
/// The approximate length of a snapshot's piece, in bytes. Only a piece with a single long item is longer.
const PIECE_BYTES: usize = 128 << 10;

/// A job for the disk.
#[derive(Debug)]
pub enum Job {
    /// Make a batch durable.
    Write(Batch),
    /// Make a snapshot durable. It replaces everything that was written before.
    Replace(Snapshot),
    /// Raise the format version of the directory.
    RaiseFormat(u32),
}

/// The jobs for a write and the caller's data that is stored with it (`beside`). The last job is always a batch: once
/// it is durable, the whole write is.
pub fn jobs<C: Recorded>(write: &Write<C>, beside: &[u8]) -> Vec<Job> {
    let Write {
        number: _,
        snapshot,
        truncate_after,
        first,
        entries,
        hard_state,
    } = write;
    let mut jobs: Vec<Job> = snapshot.iter().cloned().map(Job::Replace).collect();
    let mut batch = Batch::new();
    if let Some(index) = truncate_after {
        batch.truncate_after(index.0);
    }
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    for (entry, index) in entries.iter().zip(first.0..) {
        codec::write_payload(&entry.payload, &mut bytes);
        if !batch.is_empty() && batch.bytes() + bytes.len() > MAX_BATCH_BYTES {
            jobs.push(Job::Write(std::mem::take(&mut batch)));
        }
        batch.entry(index, entry.term.0, &bytes);
    }
    if let Some(state) = hard_state {
        batch.hard_state(stored_state(state));
        batch.keep(OTHERS, &codec::write_others(state));
    }
    batch.keep(BESIDE, beside);
    jobs.push(Job::Write(batch));
    jobs
}

fn stored_state(state: &HardState) -> StoredState {
    StoredState {
        term: state.term.0,
        vote: state.voted_for.map(|id| id.0),
        incarnation: state.incarnation.0,
    }
}

/// The description of a snapshot for the disk.
pub fn about(snapshot: &Snapshot) -> About {
    let last = snapshot.last;
    About {
        index: last.index.0,
        term: last.term.0,
        extra: codec::write_extra(snapshot),
    }
}

/// The pieces of a snapshot, each produced when it is requested. An item is never split between two pieces.
#[derive(Debug)]
pub struct Pieces {
    state: Arc<dyn State>,
    /// The number of items that have been returned.
    done: u64,
}

impl Pieces {
    /// Creates an iterator over the pieces of a snapshot.
    pub fn of(snapshot: &Snapshot) -> Pieces {
        Pieces {
            state: Arc::clone(&snapshot.state),
            done: 0,
        }
    }
}

impl Iterator for Pieces {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        if self.done >= self.state.items() {
            return None;
        }
        let (items, end) = self.state.part(self.done, PIECE_BYTES);
        self.done = end;
        Some(items)
    }
}
