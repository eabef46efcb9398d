//! The items that are read when a data directory is opened: first the newest snapshot, then the log.
//!
//! They are streamed to a callback, so they need not all be in memory at once.

/// The size at which older releases split long snapshot chunks. In their files, a chunk of exactly this size may be
/// incomplete, with the rest in the next chunk.
pub const LEGACY_PIECE_BYTES: usize = 1 << 20;
/// The maximum length of the caller's data that is stored with a snapshot, in bytes.
pub const MAX_EXTRA_BYTES: usize = 1 << 16;

/// A snapshot or log item, read from the data directory while it is being opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveredItem<'a> {
    /// The header of the newest snapshot. It is delivered first, before the snapshot's data and the log entries.
    Snapshot(&'a SnapshotMeta),
    /// The next chunk of snapshot data, with the same boundaries as when it was written. Exception: in files from
    /// earlier releases, chunks longer than [`LEGACY_PIECE_BYTES`] are split.
    Piece(&'a [u8]),
    /// The next log entry. Indices are consecutive; after `TruncateAfter(n)`, they continue at `n + 1`.
    Entry(Entry<'a>),
    /// A truncation of the log. The caller must discard all entries after this index.
    TruncateAfter(u64),
    /// A metadata key and its value, as stored by [`Batch::set_metadata`](super::Batch::set_metadata). It replaces any
    /// earlier value of that key.
    Metadata(u8, &'a [u8]),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The index of the last entry that the snapshot covers.
    pub index: u64,
    /// The term of the last entry that the snapshot covers.
    pub term: u64,
    /// The caller's data that is stored with the snapshot. It has at most [`MAX_EXTRA_BYTES`] bytes.
    pub extra: Vec<u8>,
}

/// An entry of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    pub index: u64,
    pub term: u64,
    pub bytes: &'a [u8],
}

/// A callback for each item that is read while a directory is opened. If it returns an error, opening fails.
pub(super) type Visitor<'t> = &'t mut dyn FnMut(RecoveredItem<'_>) -> Result<(), String>;
