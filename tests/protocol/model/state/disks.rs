//! The model's disk actions: a sync makes pending writes durable, and a crash may lose some of them.

use std::sync::Arc;

use leasekv::consensus::RoleName;
use leasekv::consensus::image::StorageImage;
use leasekv::id::Id;
use leasekv::replica::Replica;

use super::{Input, Node, SEED, State, fingerprint};
use crate::machine::Machine;
use crate::model::event::Event;

impl State {
    /// Gives these replicas slow disks: their writes stay pending until a `Sync` action. Other disks sync at once.
    pub(crate) fn with_slow_disks(mut self, ids: &[u16]) -> State {
        self.slow_disks = ids.iter().copied().map(Id).collect();
        self
    }

    /// Counts a replica's unsynced changes. Each snapshot, truncation, entry and hard state counts as one, because a
    /// crash can happen between any two.
    pub(crate) fn unsynced_parts(&self, id: Id) -> usize {
        self.node(id).disk.pending().map(StorageImage::count_parts).sum()
    }

    /// Makes all pending writes of a replica durable, and informs the replica.
    pub(super) fn sync(&mut self, id: Id) {
        let mut node = self.node(id).clone();
        let promises = Arc::make_mut(&mut self.promises);
        for write in node.disk.pending() {
            promises.synced(id, write);
        }
        self.promises_fingerprint = fingerprint(promises);
        let mut last = None;
        while node.disk.pending().len() > 0 {
            last = Some(node.disk.end_sync());
        }
        self.nodes[usize::from(id.0)] = Arc::new(node);
        if let Some(number) = last {
            self.call_once(id, self.time_at(id), Input::Durable(number));
        }
    }

    /// Crashes a replica, and restarts it from its disk. `parts` is the number of unsynced changes that survive,
    /// counted from the oldest.
    ///
    /// # Panics
    ///
    /// If the disk is still empty. The model's initial states rule that out.
    pub(super) fn crash(&mut self, id: Id, parts: usize) {
        self.counts.crashes += 1;
        if let Err(position) = self.crashed.binary_search(&id) {
            self.crashed.insert(position, id);
        }
        if parts < self.unsynced_parts(id) {
            self.events.push(Event::LostUnsynced);
        }
        if self.view(id).role() == RoleName::Leader {
            self.events.push(Event::LeaderRestarted);
        }
        let Node { mut disk, starts, .. } = self.node(id).clone();
        let (now, starts) = (self.time_at(id), starts + 1);
        disk.crash(parts);
        let stored = disk.restored().expect("it has been here before");
        let peers: Vec<Id> = self.ids().filter(|&peer| peer != id).collect();
        let (options, seed) = (&self.options, SEED + starts);
        let replica = <Replica as Machine>::restore(id, &peers, options, stored.clone(), seed, now);
        let promises = Arc::make_mut(&mut self.promises);
        if let Err(broken) = promises.restarted(&replica.view(), &stored.0) {
            self.broken.get_or_insert(broken);
        }
        self.promises_fingerprint = fingerprint(promises);
        self.nodes[usize::from(id.0)] = Arc::new(Node::new(replica, disk, now, starts));
    }
}
