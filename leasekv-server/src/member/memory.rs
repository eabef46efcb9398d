//! What the driver must know and do when a member's memory is short.

use super::log::Core;
use super::state::Member;
use crate::redis::Keyspace;
use crate::redis::keyspace::Shortage;
use leasekv::consensus::Index;
use leasekv::id::Id;

impl Member {
    /// Whether this member has freed its keys to make room for the leader's snapshot.
    pub(crate) fn has_freed_keys(&self) -> bool {
        self.keyspace().has_freed_keys()
    }

    /// Whether the driver must [restore](Self::restore_keys) the freed keys, because no snapshot will replace them. Until then,
    /// the member takes no more entries.
    pub(crate) fn needs_keys(&self) -> bool {
        self.core.needs_keys()
    }

    /// Replaces the freed keys. `read` gets an empty keyspace, and must apply the stored entries through an index to it.
    pub(crate) fn restore_keys<E>(
        &mut self,
        read: impl FnOnce(Keyspace, Index) -> Result<Keyspace, E>,
    ) -> Result<(), E> {
        self.core.restore_keys(|core: &Core| {
            let mut empty = Keyspace::new(core.keyspace().seed());
            empty.set_process_memory(core.keyspace().process().cloned(), false);
            read(empty, core.applied())
        })?;
        self.clients.tracking.note_snapshot(self.core.keyspace_mut(), &mut self.clients.replies);
        Ok(())
    }

    /// If this member cannot hold the keys, what it lacks. The driver must then exit.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        self.core.shortage()
    }

    /// The followers that have not caught up since this leader has aborted their snapshots for lack of memory, each with the
    /// memory limit that would suffice for the leader.
    pub(crate) fn aborted_transfers(&self) -> impl Iterator<Item = (Id, usize)> {
        self.core.aborted_transfers()
    }

    /// Makes this member free its keys for every snapshot that it receives.
    #[cfg(test)]
    pub(crate) fn always_free_keys(&mut self) {
        self.core.receiving.always_frees = true;
    }
}
