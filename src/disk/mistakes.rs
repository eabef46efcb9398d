//! Classic storage bugs that can be switched on, to prove that the disk tests catch them. They are compiled in only
//! with the `mistakes` feature.

/// A typical mistake of storage engines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Renaming a snapshot to its final name before its contents are durable.
    SnapshotRenamedBeforeSync,
    /// Removing old log segments before the snapshot that replaces them is durable.
    LogCutBeforeSnapshot,
    /// Repeating a failed sync, and trusting the second result.
    SyncRetried,
    /// Accepting any frame that has the right length, without verifying its checksum.
    TornTakenForWhole,
    /// Treating corruption anywhere in the log as a torn final write.
    DamageTakenForEnd,
    /// Relying on the data found at startup without syncing it first. It may exist only in the page cache.
    StartNotSynced,
}
