//! Replays the log in a data directory, and lets an operator skip entries that the process cannot apply.
//!
//! Earlier releases appended every write to the log before any member had run it. So a log may contain an entry that
//! exhausts the memory, or runs for hours, at every start. The server records which entry it is replaying, so that the
//! next start can report that entry. The operator can then drop it with `--skip-entry`.
//!
//! | file | contents |
//! | --- | --- |
//! | [`marker`] | records which entry is being replayed, so that the next process can report it |
//! | [`skipping`] | `--skip-entry`: finds the entries, and describes them |

pub(crate) mod marker;
pub(crate) mod skipping;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use super::identity::Identity;
use crate::member::{ApplyObserver, Batch, Recovered, run_without_replies};
use crate::redis::Keyspace;
use leasekv::consensus::Index;
use leasekv::consensus::snapshot::{Restorable, SnapshotState};
use leasekv::stored::opening::{self, Recoverable, RecoveryOptions};
use marker::Marker;

/// A keyspace that is being recovered from a directory.
#[derive(Debug)]
pub(crate) struct Replay<'m> {
    keyspace: Keyspace,
    /// The entries whose requests are dropped.
    skipped: BTreeSet<Index>,
    marker: Option<&'m mut Marker>,
    /// When the first entry was applied, after the snapshot was loaded; `None` until then.
    pub(super) began_at: Option<Instant>,
}

impl<'m> Replay<'m> {
    /// Returns the options for opening the data directory. The replay drops the requests in the `skipped` entries, and
    /// records its progress in `marker`.
    pub(crate) fn options(
        identity: &Identity,
        skipped: &BTreeSet<Index>,
        marker: &'m mut Marker,
    ) -> RecoveryOptions<Replay<'m>> {
        let plain = identity.starting();
        RecoveryOptions {
            owner: plain.owner,
            members: plain.members,
            log_bytes: plain.log_bytes,
            store: Replay { keyspace: plain.store, skipped: skipped.clone(), marker: Some(marker), began_at: None },
        }
    }

    pub(crate) fn finish(recovered: opening::Recovered<Batch, Replay<'_>>) -> Recovered {
        Recovered { consensus: recovered.consensus, store: recovered.store.keyspace, attachment: recovered.attachment }
    }
}

impl Restorable for Replay<'_> {
    fn snapshot_state(&self) -> Arc<dyn SnapshotState> {
        self.keyspace.snapshot_state()
    }

    fn empty(&self) -> Self {
        Replay {
            keyspace: Restorable::empty(&self.keyspace),
            skipped: self.skipped.clone(),
            marker: None,
            began_at: None,
        }
    }

    fn load_part(&mut self, items: &[u8]) -> Result<(), String> {
        self.keyspace.load_part(items)
    }
}

impl Recoverable<Batch> for Replay<'_> {
    fn ends_with_whole_item(items: &[u8]) -> bool {
        Keyspace::ends_with_whole_item(items)
    }

    fn commit_index(attachment: &[u8]) -> Result<Option<Index>, String> {
        Keyspace::commit_index(attachment)
    }

    fn apply(&mut self, batch: &Batch) {
        run_without_replies(&mut self.keyspace, batch);
    }

    fn apply_entry(&mut self, index: Index, batch: &Batch) {
        self.began_at.get_or_insert_with(Instant::now);
        if self.skipped.contains(&index) {
            return self.apply(&skipping::without_requests(batch));
        }
        self.marker.iter_mut().for_each(|marker| marker.before(index, batch));
        self.apply(batch);
        self.marker.iter_mut().for_each(|marker| marker.after(index));
    }
}
