//! Batches: changes to the hard state and the log that are made durable together.

use super::item::{HardState, Item};

/// The initial capacity of a batch's buffer: enough for one typical log entry.
const INITIAL_CAPACITY: usize = 512;
/// Enough for an entry's header, and for the metadata that usually follows the entries.
const SPARE_BYTES: usize = 64;

/// An ordered list of changes to the hard state and the log. A batch is atomic: after a crash, either all of its
/// changes are there or none.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// All changes, already encoded in the on-disk format.
    pub(super) items: Vec<u8>,
    /// The new hard state, if the batch changes it.
    pub(super) hard_state: Option<HardState>,
    /// The key-value metadata set with [`Batch::set_metadata`].
    pub(super) metadata: Vec<(u8, Vec<u8>)>,
    /// The index of the first entry in the batch.
    pub(super) first_entry: Option<u64>,
    /// The index of the log's last entry after this batch, if the batch changes the log.
    pub(super) last_index: Option<u64>,
    /// See [`Batch::begin_segment`].
    pub(super) begins_segment: bool,
}

impl Batch {
    /// The maximum size of a batch, in bytes. A batch must fit into one frame (see `frame.rs`). The limit leaves room
    /// for the hard state and the metadata, which the first frame of each log segment repeats.
    pub const MAX_BYTES: usize = 62 << 20;
    /// The maximum length of a value stored with [`Batch::set_metadata`], in bytes.
    pub const MAX_METADATA_BYTES: usize = 1 << 12;

    pub fn new() -> Batch {
        Batch { items: Vec::with_capacity(INITIAL_CAPACITY), ..Batch::default() }
    }

    /// Makes this batch the first in a new segment of the log. The last segment is never removed, so only this lets the
    /// next snapshot remove all earlier entries from the disk.
    pub fn begin_segment(&mut self) {
        self.begins_segment = true;
    }

    pub fn set_hard_state(&mut self, state: HardState) {
        Item::HardState(state).write(&mut self.items);
        self.hard_state = Some(state);
    }

    /// Stores `bytes` as metadata under the key `key`. Metadata is opaque to this module, and is stored alongside
    /// the hard state and the log.
    ///
    /// # Panics
    ///
    /// If the value is longer than [`Batch::MAX_METADATA_BYTES`]. Values must be small, because they are copied into
    /// every new log segment.
    pub fn set_metadata(&mut self, key: u8, bytes: &[u8]) {
        assert!(bytes.len() <= Batch::MAX_METADATA_BYTES);
        Item::Metadata { key, bytes }.write(&mut self.items);
        self.metadata.push((key, bytes.to_vec()));
    }

    /// Removes all entries after `index`.
    pub fn truncate_after(&mut self, index: u64) {
        Item::TruncateAfter(index).write(&mut self.items);
        self.last_index = Some(index);
    }

    /// Appends an entry to the log. An existing entry at this index and all later entries are removed first.
    ///
    /// # Panics
    ///
    /// If `index` is 0, or leaves a gap after the previous entry of this batch.
    pub fn append_entry(&mut self, index: u64, term: u64, bytes: &[u8]) {
        let most = self.last_index.map_or(u64::MAX, |last| last + 1);
        assert!((1..=most).contains(&index), "entry {index} cannot follow entry {:?}", self.last_index);
        // Leave room for the metadata that follows, so that growing the buffer does not copy a large entry again.
        self.items.reserve(bytes.len() + SPARE_BYTES);
        Item::Entry { index, term, bytes }.write(&mut self.items);
        self.first_entry.get_or_insert(index);
        self.last_index = Some(index);
    }

    /// The batch's approximate size on disk, in bytes.
    pub fn bytes(&self) -> usize {
        self.items.len()
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}
