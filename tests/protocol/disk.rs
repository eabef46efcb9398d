//! A simulated disk. In scripted tests, writes run one after another and take a fixed time each. In the model checker,
//! a write can finish at any time.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use leasekv::consensus::image::StorageImage;
use leasekv::consensus::snapshot::Snapshot;
use leasekv::consensus::{Command, Index, Restored, Write};

const DEFAULT_WRITE_TIME: Duration = Duration::from_millis(1);

#[derive(Clone)]
pub(crate) struct Disk<C> {
    image: StorageImage<C>,
    settled: Index,
    pending: VecDeque<(Write<C>, Index)>,
    /// The time at which the last pending write will be durable.
    done_at: Duration,
    pub(crate) write_time: Duration,
}

impl<C: Command> Default for Disk<C> {
    fn default() -> Self {
        Disk {
            image: StorageImage::default(),
            settled: Index::ZERO,
            pending: VecDeque::new(),
            done_at: Duration::ZERO,
            write_time: DEFAULT_WRITE_TIME,
        }
    }
}

impl<C: Command> Disk<C> {
    /// Starts a write, and returns how long it will take to become durable. The `Index` is saved along with the Raft
    /// state: all puts up to that index have been answered.
    pub(crate) fn start_write(&mut self, now: Duration, write: (Write<C>, Index)) -> Duration {
        self.pending.push_back(write);
        self.done_at = self.done_at.max(now) + self.write_time;
        self.done_at - now
    }

    /// Stores a snapshot, which is durable immediately.
    pub(crate) fn store_snapshot(&mut self, snapshot: &Snapshot) {
        self.image.store_snapshot(snapshot);
    }

    /// Makes the oldest pending write durable, and returns its sequence number.
    pub(crate) fn end_sync(&mut self) -> u64 {
        let (write, settled) = self.pending.pop_front().expect("it is under way");
        self.image.store(&write);
        self.settled = settled;
        write.number
    }

    /// The writes that are not durable yet.
    pub(crate) fn pending(&self) -> impl ExactSizeIterator<Item = &Write<C>> {
        self.pending.iter().map(|(write, _)| write)
    }

    /// Hashes the disk for the model checker. The sequence numbers and the timing of writes are left out, because they
    /// do not affect what is stored.
    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let Disk { image, settled, pending, done_at: _, write_time: _ } = self;
        (image, settled, pending.len()).hash(hasher);
        for (write, settled) in pending {
            let Write { number: _, snapshot, truncate_after, first, entries, hard_state } = write;
            (snapshot, truncate_after, first, entries, hard_state, settled).hash(hasher);
        }
    }

    /// Simulates a crash while writes are pending. Only the first `parts` changes reach the disk. Each snapshot,
    /// truncation, entry and hard state counts as one change.
    pub(crate) fn crash(&mut self, parts: usize) {
        let mut left = parts;
        for (write, _) in std::mem::take(&mut self.pending) {
            let here = StorageImage::count_parts(&write).min(left);
            self.image.store_parts(&write, here);
            left -= here;
            if left == 0 {
                break;
            }
        }
        self.done_at = Duration::ZERO;
    }

    /// Returns what a restarting replica reads from this disk: its Raft state, and the log index up to which it knew
    /// all puts to be answered. `None` if the disk is empty.
    pub(crate) fn restored(&self) -> Option<(Restored<C>, Index)> {
        Some((self.image.restored()?, self.settled))
    }
}
