//! Classic mistakes that tests can build in deliberately, to check that the disk's tests find each of them. They exist
//! only in builds with the `mistakes` feature; in all other builds the compiler removes them.

/// A typical mistake of storage engines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Renaming a snapshot to its final name before its contents are durable.
    SnapshotRenamedBeforeSync,
    /// Removing old log segments before the snapshot that replaces them is durable.
    LogCutBeforeSnapshot,
    /// Repeating a failed sync, and trusting the second result.
    SyncRetried,
    /// Accepting a frame because of its length, without checking its checksum.
    TornTakenForWhole,
    /// Treating corruption anywhere in the log as a torn final write.
    DamageTakenForEnd,
    /// Relying on the data found at startup without syncing it first. It may exist only in the page cache.
    StartNotSynced,
}
