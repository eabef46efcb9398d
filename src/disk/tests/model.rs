//! A simple in-memory model of a data directory. Tests compare the recovered state with it.

use std::collections::BTreeMap;

use crate::disk::batch::Batch;
use crate::disk::directory::{Directory, ValidLog};
use crate::disk::errors::{OpenError, TornTail};
use crate::disk::found::About;
use crate::disk::found::{Entry, Found};
use crate::disk::header::DirectoryOwner;
use crate::disk::item::HardState;
use crate::disk::settings::Settings;
use crate::disk::simulated::SimulatedDisk;
use crate::id::Id;

/// The cluster and replica that the test directories belong to.
pub(super) const WHOSE: DirectoryOwner = DirectoryOwner {
    seed: None,
    cluster: 0xC1,
    replica: Id(2),
};

/// A change to the hard state or the log.
#[derive(Clone, Debug)]
pub(super) enum Change {
    HardState(HardState),
    Keep(u8, Vec<u8>),
    TruncateAfter(u64),
    Entry(u64, u64, Vec<u8>),
}

/// Everything that is recovered when a directory is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) hard_state: Option<HardState>,
    pub(super) kept: BTreeMap<u8, Vec<u8>>,
    pub(super) snapshot: Option<(About, Vec<u8>)>,
    /// Terms and contents of the entries after the snapshot, by index.
    pub(super) log: BTreeMap<u64, (u64, Vec<u8>)>,
}

impl State {
    /// Updates this state with one item that recovery has read from disk, such as a log entry.
    fn take(&mut self, found: Found<'_>) {
        match found {
            Found::Snapshot(about) => self.snapshot = Some((about.clone(), Vec::new())),
            Found::Piece(piece) => {
                let (_, bytes) = self.snapshot.as_mut().expect("it has begun");
                bytes.extend_from_slice(piece);
            }
            Found::Entry(Entry { index, term, bytes }) => {
                assert_eq!(index, self.last_index() + 1, "entries come in order");
                self.log.insert(index, (term, bytes.to_vec()));
            }
            Found::TruncateAfter(index) => {
                assert!(index >= self.through(), "a snapshot cannot be cut");
                self.change(&Change::TruncateAfter(index));
            }
            Found::Kept(number, bytes) => self.change(&Change::Keep(number, bytes.to_vec())),
        }
    }

    /// The index of the last entry that the snapshot covers.
    pub(super) fn through(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |(about, _)| about.index)
    }

    pub(super) fn last_index(&self) -> u64 {
        let last = self.log.last_key_value();
        last.map_or(self.through(), |(&index, _)| index)
    }

    pub(super) fn change(&mut self, change: &Change) {
        match change {
            Change::HardState(state) => self.hard_state = Some(*state),
            Change::Keep(number, bytes) => drop(self.kept.insert(*number, bytes.clone())),
            Change::TruncateAfter(index) => drop(self.log.split_off(&(index + 1))),
            Change::Entry(index, term, bytes) => {
                drop(self.log.split_off(index));
                self.log.insert(*index, (*term, bytes.clone()));
            }
        }
    }

    pub(super) fn snapshot(&mut self, about: About, bytes: Vec<u8>, valid: ValidLog) {
        self.log = match valid {
            ValidLog::EntriesBehind => self.log.split_off(&(about.index + 1)),
            ValidLog::Nothing => BTreeMap::new(),
        };
        self.snapshot = Some((about, bytes));
    }
}

/// Opens a directory. Also returns the recovered state, and any partial write that recovery cut off the log.
pub(super) fn open(
    disk: &SimulatedDisk,
    settings: Settings,
) -> Result<(Directory<SimulatedDisk>, State, Option<TornTail>), OpenError> {
    let mut state = State::default();
    let take = |found: Found<'_>| {
        state.take(found);
        Ok(())
    };
    let (directory, recovered) = Directory::open_in(disk.clone(), WHOSE, settings, take)?;
    assert_eq!(recovered.kept, state.kept);
    state.hard_state = recovered.hard_state;
    Ok((directory, state, recovered.torn))
}

pub(super) fn batch(changes: &[Change]) -> Batch {
    let mut batch = Batch::new();
    for change in changes {
        match change {
            Change::HardState(state) => batch.hard_state(*state),
            Change::Keep(number, bytes) => batch.keep(*number, bytes),
            Change::TruncateAfter(index) => batch.truncate_after(*index),
            Change::Entry(index, term, bytes) => batch.entry(*index, *term, bytes),
        }
    }
    batch
}
