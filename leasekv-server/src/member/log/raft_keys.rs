//! Lets Raft take and load snapshots of a keyspace. Neither of the two crates knows the other, so Raft's traits need
//! types of this one.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use crate::redis::{Frozen, Keyspace};
use leasekv::consensus::snapshot::{Restorable, SnapshotState};

#[derive(Debug)]
pub(crate) struct RaftKeys(pub Keyspace);

impl Deref for RaftKeys {
    type Target = Keyspace;

    fn deref(&self) -> &Keyspace {
        &self.0
    }
}

impl DerefMut for RaftKeys {
    fn deref_mut(&mut self) -> &mut Keyspace {
        &mut self.0
    }
}

impl Restorable for RaftKeys {
    fn snapshot_state(&self) -> Arc<dyn SnapshotState> {
        Arc::new(Snapshot(self.freeze()))
    }

    fn empty(&self) -> RaftKeys {
        RaftKeys(Keyspace::new(self.seed()))
    }

    fn load_part(&mut self, items: &[u8]) -> Result<(), String> {
        self.load_chunk(items)
    }
}

#[derive(Debug)]
struct Snapshot(Frozen);

impl SnapshotState for Snapshot {
    fn item_count(&self) -> u64 {
        self.0.end_number()
    }

    fn encode_part(&self, start: u64, max_bytes: usize) -> (Vec<u8>, u64) {
        self.0.encode_chunk(start, max_bytes)
    }

    fn free_some(&mut self) -> bool {
        self.0.free_some()
    }
}

/// Makes this thread's keyspaces compare their snapshots after undoing a trial, and after applying its outcome.
#[cfg(test)]
pub(crate) fn compare_snapshots() {
    crate::redis::hooks::SNAPSHOTS.set(Some(|work| allocation_counter::opt_out(work)));
    assert!(Keyspace::new(0).small_snapshot().is_some());
}
