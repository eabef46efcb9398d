//! A simple in-memory model of a data directory. Tests compare the recovered state with it.

use std::collections::BTreeMap;

use crate::disk::batch::Batch;
use crate::disk::directory::{Directory, ValidLog};
use crate::disk::errors::{OpenError, TornTail};
use crate::disk::header::DirectoryOwner;
use crate::disk::item::HardState;
use crate::disk::recovered::SnapshotMeta;
use crate::disk::recovered::{Entry, RecoveredItem};
use crate::disk::settings::Settings;
use crate::disk::simulated::SimulatedDisk;
use crate::id::Id;

/// The cluster and replica that the test directories belong to.
pub(super) const OWNER: DirectoryOwner = DirectoryOwner { seed: None, cluster: 0xC1, replica: Id(2) };

/// A change to the hard state or the log.
#[derive(Clone, Debug)]
pub(super) enum Change {
    HardState(HardState),
    Metadata(u8, Vec<u8>),
    TruncateAfter(u64),
    Entry(u64, u64, Vec<u8>),
}

/// Everything that is recovered when a directory is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) hard_state: Option<HardState>,
    pub(super) metadata: BTreeMap<u8, Vec<u8>>,
    pub(super) snapshot: Option<(SnapshotMeta, Vec<u8>)>,
    /// Terms and contents of the entries after the snapshot, by index.
    pub(super) log: BTreeMap<u64, (u64, Vec<u8>)>,
}

impl State {
    /// Updates this state with one item that recovery has read from disk, such as a log entry.
    fn replay(&mut self, found: RecoveredItem<'_>) {
        match found {
            RecoveredItem::Snapshot(meta) => self.snapshot = Some((meta.clone(), Vec::new())),
            RecoveredItem::Piece(piece) => {
                let (_, bytes) = self.snapshot.as_mut().expect("it has begun");
                bytes.extend_from_slice(piece);
            }
            RecoveredItem::Entry(Entry { index, term, bytes }) => {
                assert_eq!(index, self.last_index() + 1, "entries come in order");
                self.log.insert(index, (term, bytes.to_vec()));
            }
            RecoveredItem::TruncateAfter(index) => {
                assert!(index >= self.snapshot_index(), "a snapshot cannot be cut");
                self.apply(&Change::TruncateAfter(index));
            }
            RecoveredItem::Metadata(number, bytes) => self.apply(&Change::Metadata(number, bytes.to_vec())),
        }
    }

    /// The index of the last entry that the snapshot covers.
    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |(about, _)| about.index)
    }

    pub(super) fn last_index(&self) -> u64 {
        let last = self.log.last_key_value();
        last.map_or(self.snapshot_index(), |(&index, _)| index)
    }

    pub(super) fn apply(&mut self, change: &Change) {
        match change {
            Change::HardState(state) => self.hard_state = Some(*state),
            Change::Metadata(number, bytes) => drop(self.metadata.insert(*number, bytes.clone())),
            Change::TruncateAfter(index) => drop(self.log.split_off(&(index + 1))),
            Change::Entry(index, term, bytes) => {
                drop(self.log.split_off(index));
                self.log.insert(*index, (*term, bytes.clone()));
            }
        }
    }

    pub(super) fn snapshot(&mut self, meta: SnapshotMeta, bytes: Vec<u8>, valid: ValidLog) {
        self.log = match valid {
            ValidLog::EntriesAfter => self.log.split_off(&(meta.index + 1)),
            ValidLog::Nothing => BTreeMap::new(),
        };
        self.snapshot = Some((meta, bytes));
    }
}

/// Opens a directory. Also returns the recovered state, and any partial write that recovery cut off the log.
pub(super) fn open(
    disk: &SimulatedDisk,
    settings: Settings,
) -> Result<(Directory<SimulatedDisk>, State, Option<TornTail>), OpenError> {
    let mut state = State::default();
    let visit = |found: RecoveredItem<'_>| {
        state.replay(found);
        Ok(())
    };
    let (directory, recovered) = Directory::open_in(disk.clone(), OWNER, settings, visit)?;
    assert_eq!(recovered.metadata, state.metadata);
    state.hard_state = recovered.hard_state;
    Ok((directory, state, recovered.torn))
}

pub(super) fn batch(changes: &[Change]) -> Batch {
    let mut batch = Batch::new();
    for change in changes {
        match change {
            Change::HardState(state) => batch.set_hard_state(*state),
            Change::Metadata(number, bytes) => batch.set_metadata(*number, bytes),
            Change::TruncateAfter(index) => batch.truncate_after(*index),
            Change::Entry(index, term, bytes) => batch.append_entry(*index, *term, bytes),
        }
    }
    batch
}
