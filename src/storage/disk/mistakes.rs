//! Classic storage bugs that can be injected, to prove that the disk tests catch them. Injecting a bug requires the
//! Cargo feature `mistakes`.

use super::frame::{Frame, FrameOwner, HEADER_BYTES, Header};

/// A typical mistake of storage engines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Renaming a snapshot to its final name before its contents are durable.
    SnapshotRenamedBeforeSync,
    /// Removing old log segments before the snapshot that replaces them is durable.
    LogCutBeforeSnapshot,
    /// Retrying a failed sync. The retry can report success although the kernel has already dropped the data.
    SyncRetried,
    /// Accepting any frame that has the right length, without verifying its checksum.
    TornTakenForWhole,
    /// Treating corruption in the newest log segment as a torn final write.
    DamageTakenForEnd,
    /// Relying on the data found at startup without syncing it first. It may exist only in the page cache.
    StartNotSynced,
}

/// Makes [`Mistake::TornTakenForWhole`].
pub(super) fn read_without_checksum(bytes: &[u8], owner: FrameOwner, offset: usize) -> Option<Frame> {
    let header = Header::read(&bytes[offset..], owner, offset)?;
    let start = offset + HEADER_BYTES;
    let body = start..start.saturating_add(header.length);
    let number = header.number;
    (body.end < bytes.len()).then_some(Frame { number, body })
}
