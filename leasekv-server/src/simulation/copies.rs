//! Starts members with older copies of their directories, or with empty ones, and checks that they are rejected.
//!
//! `backup.md` says when a peer detects a copy. This module applies those rules to the syncs and the faults of a run, and
//! never looks at the members' own records. A peer that must detect a copy is a *witness*.
//!
//! - If all peers are witnesses even after a crash, the copy may stay for the rest of the run, whatever happens.
//! - Otherwise it runs while a witness can answer it. Then the latest directory is put back, and must be accepted.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cluster::{Cluster, id};
use super::coverage::Case;
use super::service::USUAL_SYNC;
use super::system::with_network;
use crate::member::Batch;
use leasekv::machine::disk::{DiskOp, OldCopy};

/// A copy may pass if it lacks only "the last 100 ms of writes". The rest is for a slow clock, a sync and a message.
pub(super) const UNNOTICED_TIME: Duration = Duration::from_millis(120);
/// The same for "about the last ten syncs", if the disk is or was slow.
pub(super) const UNNOTICED_SYNCS: u32 = 14;
/// A peer that crashes may forget "about a second" more.
pub(super) const UNSTORED_TIME: Duration = Duration::from_millis(1_100);

/// A copy of a member's directory.
pub(crate) struct Backup {
    pub(super) files: OldCopy<Batch>,
    /// Whether the member may be the only voter according to the copy.
    pub(super) may_lead_alone: bool,
    /// The syncs of log entries that the copy lacks.
    missed_syncs: u32,
    records: BTreeMap<usize, Record>,
}

/// What a peer must know about the writes that a copy lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Record {
    /// Nothing yet. These processes of the member and the peer have been in touch since this moment.
    Awaited {
        since: Moment,
        missed_syncs: u32,
        lives: [u64; 2],
    },
    InMemory {
        since: Moment,
        life: u64,
    },
    Stored,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Moment {
    time: Duration,
    /// How long all servers had worked by then. A long command delays everything else.
    work: Duration,
}

/// A member that runs with a copy while its latest directory is kept aside.
pub(crate) struct Swap {
    index: usize,
    latest: OldCopy<Batch>,
}

impl Backup {
    pub(super) fn note_synced(&mut self, ops: &[DiskOp<Batch>]) {
        let has_entries = |op: &DiskOp<Batch>| matches!(op, DiskOp::Write(write, _) if !write.entries.is_empty());
        self.missed_syncs += u32::from(ops.iter().any(has_entries));
    }

    pub(super) fn is_stored_at(&self, peer: usize) -> bool {
        self.records.get(&peer) == Some(&Record::Stored)
    }
}

impl Cluster {
    /// Copies a directory at one instant, as a snapshot of its volume does. The member may be running.
    pub(crate) fn back_up(&mut self, index: usize) {
        if self.machines[index].has_lost_data {
            return;
        }
        self.log(|| format!("somebody copies {index}'s directory"));
        let machine = &mut self.machines[index];
        let (files, may_lead_alone) = (machine.disk.copy(&mut self.rng), machine.may_restart_alone);
        machine.backup = Some(Backup { files, may_lead_alone, missed_syncs: 0, records: BTreeMap::new() });
    }

    /// Replaces a stopped member's directory by its backup.
    pub(crate) fn restore(&mut self, index: usize) {
        self.log(|| format!("{index}'s directory is replaced by its copy"));
        let machine = &mut self.machines[index];
        let backup = machine.backup.as_mut().expect("it has a backup");
        machine.disk.restore(backup.files.clone());
        // A clone shares its files with the backup, which must stay as it is for the next restore.
        backup.files = machine.disk.copy(&mut self.rng.clone());
        machine.has_lost_data = true;
    }

    /// Whether `peer` is a sound member that would answer `index` at once.
    fn answers(&self, peer: usize, index: usize) -> bool {
        let machine = &self.machines[peer];
        let is_near = with_network(|network| {
            let is_slow = |way| network.speeds.contains_key(way) || network.handshake_delays.contains_key(way);
            network.sides[peer] == network.sides[index] && ![(peer, index), (index, peer)].iter().any(is_slow)
        });
        is_near
            && machine.process.as_ref().is_some_and(|it| it.shared().is_some() && !it.is_stopping())
            && machine.frozen_until <= self.now
            && !machine.has_lost_data
            && !self.is_removed(id(peer))
    }

    fn are_in_touch(&self, one: usize, other: usize) -> bool {
        [(one, other), (other, one)].into_iter().all(|(from, to)| {
            self.answers(from, to)
                && self.machines[from].takes_part(self.now)
                && self.machines[from].node().is_some_and(|it| it.member.has_log() && it.peers.is_linked(id(to)))
                && with_network(|network| network.has_working_link(from, to))
        })
    }

    /// Advances what the peers must know about the writes that a member's backup lacks.
    pub(super) fn update_records(&mut self, index: usize) {
        if let Some(mut backup) = self.machines[index].backup.take_if(|it| it.missed_syncs > 0) {
            let peers = (0..self.machines.len()).filter(|peer| *peer != index);
            backup.records = peers.filter_map(|peer| Some((peer, self.next_record(index, &backup, peer)?))).collect();
            self.machines[index].backup = Some(backup);
        }
    }

    fn next_record(&self, index: usize, backup: &Backup, peer: usize) -> Option<Record> {
        let (own, other) = (&self.machines[index], &self.machines[peer]);
        let now = Moment { time: self.now, work: self.disturbance.work };
        let has_passed = |time, since: Moment| {
            now.time >= since.time.max(other.frozen_until).max(own.frozen_until) + time + (now.work - since.work)
        };
        Some(match backup.records.get(&peer).copied() {
            Some(Record::Stored) => Record::Stored,
            Some(record @ Record::InMemory { since, life }) if life == other.life && other.node().is_some() => {
                if has_passed(UNSTORED_TIME + 4 * other.duty.slowest_sync, since) {
                    Record::Stored
                } else {
                    record
                }
            }
            _ if !self.are_in_touch(index, peer) => return None,
            Some(record @ Record::Awaited { since, missed_syncs, lives }) if lives == [own.life, other.life] => {
                let syncs = if own.duty.slowest_sync > USUAL_SYNC { UNNOTICED_SYNCS } else { 0 };
                let is_told = has_passed(UNNOTICED_TIME, since) && backup.missed_syncs >= missed_syncs + syncs;
                if is_told { Record::InMemory { since: now, life: other.life } } else { record }
            }
            _ => Record::Awaited { since: now, missed_syncs: backup.missed_syncs, lives: [own.life, other.life] },
        })
    }

    /// The peers that must reject a member's backup, and so an empty directory, too.
    pub(super) fn witnesses(&self, index: usize) -> impl Iterator<Item = usize> {
        let records = self.machines[index].backup.iter().flat_map(|backup| &backup.records);
        records.filter_map(|(&peer, record)| match *record {
            _ if self.machines[peer].has_lost_data => None,
            Record::Awaited { .. } => None,
            Record::InMemory { life, .. } => (life == self.machines[peer].life).then_some(peer),
            Record::Stored => Some(peer),
        })
    }

    /// Whether a running member's log names a witness that can answer it.
    pub(super) fn asks_witness(&self, index: usize) -> bool {
        self.machines[index].member().is_some_and(|member| {
            self.witnesses(index).any(|peer| member.members().is_peer(id(peer)) && self.answers(peer, index))
        })
    }

    /// Whether the manual says that a member's backup would be rejected now, before it serves.
    pub(super) fn may_swap(&self, index: usize) -> bool {
        let machine = &self.machines[index];
        !machine.is_off && !machine.has_lost_data && self.witnesses(index).any(|peer| self.answers(peer, index))
    }

    /// Restarts a member with its backup, until [`end_swap`](Self::end_swap).
    pub(super) fn begin_swap(&mut self, index: usize) {
        self.crash(index);
        self.swap = Some(Swap { index, latest: self.machines[index].disk.copy(&mut self.rng) });
        self.restore(index);
        self.start(index);
    }

    pub(super) fn end_swap(&mut self) {
        if let Some(Swap { index, latest }) = self.swap.take() {
            if self.machines[index].node().is_some_and(|node| node.peers.refused().is_some()) {
                self.coverage.count(Case::RejectedCopy);
            }
            self.put_back(index, latest);
        }
    }

    /// Restarts a member with the directory that it had before it lost data.
    pub(super) fn put_back(&mut self, index: usize, latest: OldCopy<Batch>) {
        self.crash(index);
        self.log(|| format!("{index}'s latest directory is put back"));
        self.machines[index].disk.restore(latest);
        // Raft's checks must forget what the copy has stored, so the loss lasts beyond this start.
        self.start(index);
        self.machines[index].has_lost_data = false;
    }

    /// Call this after each event, so that no copy runs beyond what the manual promises.
    pub(super) fn watch_swap(&mut self) {
        match self.swap {
            Some(Swap { index, .. }) if !self.asks_witness(index) => self.end_swap(),
            Some(Swap { index, .. }) if self.machines[index].takes_part(self.now) => {
                self.record_violation(format!("{index} takes part with an older copy of its directory"))
            }
            _ => {}
        }
    }

    /// Checks after a step that no witness has accepted a member that has lost data.
    pub(super) fn check_rejected(&mut self, index: usize) {
        let node = self.machines[index].node().filter(|_| self.machines[index].has_lost_data);
        let is_open = |peer| with_network(|network| network.has_working_link(index, peer));
        let accepting =
            node.and_then(|node| self.witnesses(index).find(|it| node.peers.is_reachable(id(*it)) && is_open(*it)));
        if let Some(peer) = accepting {
            self.record_violation(format!("{peer} accepts {index}, which has lost data"));
        }
    }
}
