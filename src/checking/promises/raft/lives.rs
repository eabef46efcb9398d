//! The part of the Raft invariant checker that handles restarts of replicas, with or without their stored state.

use super::broken::CheckResult;
use super::disks::Disks;
use super::{RaftChecker, ReplicaState};
use crate::consensus::snapshot::Snapshot;
use crate::consensus::{Command, Consensus, Restored, Write};
use crate::id::Id;

impl<C: Command> RaftChecker<C> {
    /// Creates an invariant checker for replicas that have disks. The disks start empty.
    ///
    /// # Panics
    ///
    /// For the same reasons as [`new`](Self::new).
    pub fn with_disks(replicas: usize) -> RaftChecker<C> {
        RaftChecker { disks: Disks::empty(replicas), ..RaftChecker::new(replicas) }
    }

    /// Records that a write of replica `id` is durable, whether or not the disk has notified the replica yet.
    pub fn synced(&mut self, id: Id, write: &Write<C>) {
        self.disks.synced(id, write);
    }

    /// Records that a snapshot taken by replica `id` is durable, whether or not the disk has notified the replica yet.
    pub fn snapshot_synced(&mut self, id: Id, snapshot: &Snapshot) {
        self.disks.snapshot_synced(id, snapshot);
    }

    /// Records a restart, and checks the recovered Raft state. Whether all durable log entries have survived is not
    /// checked here.
    ///
    /// # Errors
    ///
    /// If a durable term or vote is lost, the log violates Log Matching, or the snapshot covers uncommitted entries.
    pub fn restarted(&mut self, replica: &Consensus<C>, restored: &Restored<C>) -> CheckResult {
        let id = replica.members().own_id();
        let known = &mut self.replicas[usize::from(id.0)];
        *known = ReplicaState {
            term: restored.hard_state.term,
            vote: restored.hard_state.voted_for,
            // The entries that the snapshot covers count as applied.
            applied: restored.base().index,
            // Keep track of whether the replica has ever lost its stored state.
            has_lost_state: known.has_lost_state,
            ..ReplicaState::default()
        };
        self.follow_log(replica)?;
        self.disks.restarted(id, Some(restored))
    }

    /// Records that a replica has restarted without its stored state.
    pub fn note_state_lost(&mut self, id: Id) {
        self.replicas[usize::from(id.0)] = ReplicaState { has_lost_state: true, ..ReplicaState::default() };
        let nothing = self.disks.restarted(id, None);
        nothing.expect("a restart without a disk has no state to check");
    }
}
