//! The methods of [`Peers`] that return the metadata which the caller must save, and record when it is durable.
//!
//! The metadata lets members detect an outdated copy of a data directory. It consists of this member's startups, a
//! *write counter* that grows with its disk writes, and the latest startup and counter (the *stamp*) of each peer. See
//! [`history`](super::history).

use super::metadata::{COUNT, HISTORY, LINEAGE, Metadata, STAMPS, write};
use super::state::{Peers, STARTUP_WAIT};
use leasekv::consensus::{Index, Time};

impl Peers {
    /// Adds this startup to the member's list of startups, under the random ID `mark`. Peers use the list to detect an
    /// outdated copy of the data directory.
    ///
    /// The caller must save the result of [`take_metadata_to_save`](Self::take_metadata_to_save) to disk before
    /// contacting any peer.
    pub(crate) fn record_start(&mut self, mark: u32) {
        self.history.record_start(mark);
        self.save_schedule.has_new_history = true;
        self.save_schedule.has_written = true;
    }

    /// Records that Raft state is about to be written to disk. Writes are tracked so that peers can recognize an
    /// outdated copy of the data directory.
    pub(crate) fn note_write(&mut self) {
        self.save_schedule.has_written |= !self.peers.is_empty();
    }

    /// Records how far the log is synced. After a slow save of the write counter, the next save is postponed. Frequent
    /// syncs show that the disk is fast again, and end that pause early.
    pub(crate) fn note_durable_index(&mut self, index: Index) {
        self.save_schedule.note_durable_index(index);
    }

    /// Returns the metadata that the caller must now save to disk. The result is empty while the previous save is in
    /// progress; see [`note_durable`](Self::note_durable).
    pub(crate) fn take_metadata_to_save(&mut self, now: Time) -> Metadata {
        let mut metadata = Metadata::new();
        let Some(due) = self.save_schedule.due(now) else {
            return metadata;
        };
        if due.history {
            metadata.insert(HISTORY, write(&(&self.history, self.is_bootstrapped)));
        }
        if let Some(count) = due.count {
            metadata.insert(COUNT, write(&count));
        }
        if due.stamps {
            let stamps = self.peers.iter();
            let stamps = stamps.filter_map(|(id, peer)| Some((*id, peer.directory.stamp?)));
            metadata.insert(STAMPS, write(&stamps.collect::<Vec<_>>()));
            let origins = self.lineage().peer_origins;
            metadata.insert(LINEAGE, write(&(self.committed_id, origins)));
        }
        metadata
    }

    /// Records that the last result of [`take_metadata_to_save`](Self::take_metadata_to_save) has reached the disk, and
    /// so may be reported to peers.
    pub(crate) fn note_durable(&mut self, now: Time) {
        self.started_at.get_or_insert(now);
        self.history.set_count(self.save_schedule.note_durable(now));
    }

    /// The next time at which the caller must wake up, either to save metadata or to stop waiting for handshake
    /// answers.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let timeout_at = self.started_at.map(|started| started + STARTUP_WAIT);
        let timeout_at = timeout_at.filter(|end| *end > now);
        self.save_schedule.deadline().into_iter().chain(timeout_at).min()
    }
}
