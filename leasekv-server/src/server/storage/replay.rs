//! Replays the log in a data directory, and lets an operator skip entries that the process cannot apply.
//!
//! Earlier releases appended every write to the log before any member had run it. So a log may contain an entry that
//! exhausts the memory, or runs for hours, at every start. The server records which entry it is replaying, so that the
//! next start can report that entry. The operator can then drop it with `--skip-entry`.
//!
//! A replay can need more memory than the running server did, because it is too quick for the gradual defragmenting. So once
//! it uses the reserve, it defragments at once. If the keys still do not fit, it only counts the rest, to tell what they need.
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
use crate::member::{ApplyObserver, Batch, RaftKeys, Recovered, run_without_replies};
use crate::redis::Keyspace;
use crate::redis::keyspace::Shortage;
use crate::redis::request_limits::ProcessMemory;
use crate::server::config::fatal::Fatal;
use leasekv::consensus::snapshot::{Restorable, SnapshotState};
use leasekv::consensus::{Index, LogId};
use leasekv::stored::opening::{self, Recoverable, RecoveryOptions};
use marker::Marker;

/// A keyspace that is being recovered from a directory.
#[derive(Debug)]
pub(crate) struct Replay<'m> {
    keyspace: RaftKeys,
    /// The entries whose requests are dropped.
    skipped: BTreeSet<Index>,
    marker: Option<&'m mut Marker>,
    /// When the first entry was applied, after the snapshot was loaded; `None` until then.
    pub(super) began_at: Option<Instant>,
    /// Later entries are ignored.
    through: Index,
    /// The bytes of the snapshot and the entries that were loaded.
    loaded_bytes: usize,
    /// Set once the keys do not fit. They are then freed.
    shortage: Option<Shortage>,
}

impl<'m> Replay<'m> {
    fn new(keyspace: Keyspace) -> Replay<'m> {
        let (keyspace, skipped, through) = (RaftKeys(keyspace), BTreeSet::new(), Index(u64::MAX));
        Replay { keyspace, skipped, marker: None, began_at: None, through, loaded_bytes: 0, shortage: None }
    }

    /// Makes the replay watch the memory of the process. The caller must then [check](Self::check_memory) the result.
    pub(super) fn watch_memory(&mut self, process: Option<Arc<dyn ProcessMemory>>) {
        self.keyspace.set_process_memory(process, false);
    }

    /// A replay into `empty` that ignores the entries after `through`.
    pub(crate) fn through(through: Index, empty: Keyspace) -> Replay<'m> {
        Replay { through, ..Replay::new(empty) }
    }

    /// The keys, unless they have not fitted into memory.
    pub(crate) fn into_keyspace(self) -> Result<Keyspace, Shortage> {
        self.shortage.map_or(Ok(self.keyspace.0), Err)
    }

    /// Fails if the keys have not fitted into memory. The error names the end of the log, because an operator who drops
    /// entries instead of raising the limit must choose the member with the longest log.
    pub(super) fn check_memory(recovered: &opening::Recovered<Batch, Self>) -> Result<(), Fatal> {
        let Some(shortage) = recovered.store.shortage else {
            return Ok(());
        };
        let log = &recovered.consensus;
        let last = LogId { term: log.entries.last().map_or(log.base().term, |it| it.term), index: log.last_index() };
        Err(Fatal::transient(format!("cannot hold the keys of a log through {last}: {shortage}")))
    }

    /// Counts `bytes` of the snapshot or the log, and returns whether to load them.
    fn admit(&mut self, bytes: usize) -> bool {
        if self.shortage.is_none() && self.keyspace.is_out_of_memory(bytes) {
            self.shortage = Some(self.keyspace.shortage(self.loaded_bytes));
            self.keyspace.free_keys();
        }
        *self.shortage.as_mut().map_or(&mut self.loaded_bytes, |it| &mut it.skipped_bytes) += bytes;
        self.shortage.is_none()
    }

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
            store: Replay { skipped: skipped.clone(), marker: Some(marker), ..Replay::new(plain.store) },
        }
    }

    pub(crate) fn finish(recovered: opening::Recovered<Batch, Replay<'_>>) -> Recovered {
        Recovered {
            consensus: recovered.consensus,
            store: recovered.store.keyspace.0,
            attachment: recovered.attachment,
        }
    }
}

impl Restorable for Replay<'_> {
    fn snapshot_state(&self) -> Arc<dyn SnapshotState> {
        self.keyspace.snapshot_state()
    }

    fn empty(&self) -> Self {
        Replay { skipped: self.skipped.clone(), ..Replay::new(self.keyspace.empty().0) }
    }

    fn load_part(&mut self, items: &[u8]) -> Result<(), String> {
        if self.admit(items.len()) { self.keyspace.load_part(items) } else { Ok(()) }
    }
}

impl Recoverable<Batch> for Replay<'_> {
    fn ends_with_whole_item(items: &[u8]) -> bool {
        RaftKeys::ends_with_whole_item(items)
    }

    fn commit_index(attachment: &[u8]) -> Result<Option<Index>, String> {
        RaftKeys::commit_index(attachment)
    }

    fn apply(&mut self, batch: &Batch) {
        run_without_replies(&mut self.keyspace, batch);
    }

    fn apply_entry(&mut self, index: Index, batch: &Batch) {
        self.began_at.get_or_insert_with(Instant::now);
        self.keyspace.reclaim();
        if index > self.through || !self.admit(batch.requests.len()) {
            return;
        }
        if self.skipped.contains(&index) {
            return self.apply(&skipping::without_requests(batch));
        }
        self.marker.iter_mut().for_each(|marker| marker.before(index, batch));
        self.apply(batch);
        self.marker.iter_mut().for_each(|marker| marker.after(index));
    }
}
