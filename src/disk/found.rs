//! The data read when a directory is opened, in order: the newest snapshot, then the log.
//!
//! The data is handed on immediately and not kept here, so opening a directory needs little memory of its own.

/// The maximum chunk size in snapshot files of earlier releases, in bytes. Those releases cut longer chunks at this
/// size, regardless of their contents.
pub const CUT_PIECE_BYTES: usize = 1 << 20;
/// The maximum length of the caller's data that is stored with a snapshot, in bytes.
pub const MAX_EXTRA_BYTES: usize = 1 << 16;

/// An item that was read from the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found<'a> {
    /// The header of the newest snapshot; its data follows as `Piece`s. Log entries that it covers are skipped.
    Snapshot(&'a About),
    /// The next chunk of snapshot data, with the same boundaries as when it was written. Exception: in files from
    /// earlier releases, chunks longer than [`CUT_PIECE_BYTES`] are split.
    Piece(&'a [u8]),
    /// The next log entry. Indices are consecutive; after `TruncateAfter(n)`, they continue at `n + 1`.
    Entry(Entry<'a>),
    /// A truncation of the log. The caller must discard all entries after this index.
    TruncateAfter(u64),
    /// A metadata slot's number and value, from [`Batch::keep`](super::Batch::keep). It replaces any earlier value of
    /// that slot.
    Kept(u8, &'a [u8]),
}

/// Description of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct About {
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
    /// The entry's index.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
    /// The entry's contents.
    pub bytes: &'a [u8],
}

/// A function that receives each item found in a directory. If it returns an error, the directory is refused.
pub(super) type Take<'t> = &'t mut dyn FnMut(Found<'_>) -> Result<(), String>;
