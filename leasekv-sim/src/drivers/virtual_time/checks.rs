//! Checks the invariants of in-process replicas during a run. Only the first violation is recorded.

use std::time::Duration;

use super::clocked::SimNode;
use crate::verdict::violation::Violation;
use leasekv::consensus::{Index, Restored, Storage};
use leasekv::id::Id;
use leasekv::kv::Command;
use leasekv::machine::disk::DiskOp;
use leasekv::promises::{Broken, Promises, Step};
use leasekv::replica::Output;

/// The invariant checks of one run.
pub(super) struct Checks {
    /// Whether to check the consensus invariants. If so, they are checked after each step, disk sync and restart.
    all_steps: bool,
    promises: Promises,
    violation: Option<Violation>,
}

impl Checks {
    pub(super) fn new(all_steps: bool, storage: Storage, replicas: usize) -> Checks {
        Checks {
            all_steps,
            promises: match storage {
                Storage::Memory => Promises::new(replicas),
                Storage::Stable => Promises::with_disks(replicas),
            },
            violation: None,
        }
    }

    /// Checks a replica after a step that produced `outputs`.
    pub(super) fn stepped(&mut self, now: Duration, node: &SimNode, outputs: &[Output]) {
        if !self.all_steps {
            return;
        }
        let view = node.replica.view();
        let lease_end = view.lease_left().map(|left| node.clock.true_time_at(view.now() + left));
        let checked = self.promises.check(&Step { time: now, view, lease_end, outputs });
        self.note(now, checked);
    }

    /// Records that a replica's disk has made these writes and snapshots durable.
    pub(super) fn synced(&mut self, id: Id, works: &[DiskOp<Command>]) {
        for work in works.iter().filter(|_| self.all_steps) {
            match work {
                DiskOp::Write(write, _) => self.promises.synced(id, write),
                DiskOp::Snapshot(snapshot) => self.promises.snapshot_synced(id, snapshot),
                DiskOp::Metadata(_) | DiskOp::RaiseFormat(_) => {}
            }
        }
    }

    /// Checks a replica after a restart. `restored` is the state on its disk, or `None` if the replica has lost its
    /// state.
    pub(super) fn restarted(&mut self, now: Duration, node: &SimNode, restored: Option<&Restored<Command>>) {
        if !self.all_steps {
            return;
        }
        let view = node.replica.view();
        let checked = match restored {
            Some(restored) => self.promises.restarted(&view, restored),
            None => {
                self.promises.note_state_lost(view.id());
                Ok(())
            }
        };
        self.note(now, checked);
    }

    fn note(&mut self, time: Duration, checked: Result<(), Broken>) {
        if let Err(Broken { promise, what }) = checked {
            self.fail(promise, time, what);
        }
    }

    /// Records an invariant violation, unless one is already recorded.
    pub(super) fn fail(&mut self, promise: &'static str, time: Duration, description: String) {
        self.violation.get_or_insert(Violation { promise, time, description });
    }

    /// Whether a replica has broken an invariant.
    pub(super) fn have_failed(&self) -> bool {
        self.violation.is_some()
    }

    pub(super) fn into_violation(self) -> Option<Violation> {
        self.violation
    }

    /// Returns the last log index that was ever committed.
    pub(super) fn committed(&self) -> Index {
        self.promises.committed()
    }

    /// Returns the number of log compactions and the number of installed snapshots, over all replicas.
    pub(super) fn snapshots(&self) -> (u64, u64) {
        self.promises.snapshot_counts()
    }
}
