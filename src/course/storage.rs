//! The event loop's interface to the replica's stable storage.

use std::io;

use crate::replica::Replica;

/// A storage backend for a replica's state.
pub trait StorageBackend {
    /// Returns the sequence number of the latest durable write; `None` if no write has become durable since the last
    /// call.
    ///
    /// # Errors
    ///
    /// If a write failed. No further writes can become durable then, so the replica must exit.
    fn newly_durable_write(&mut self) -> io::Result<Option<u64>>;

    /// Starts persisting the replica's latest state changes. The event loop calls this after each step of the replica.
    fn store(&mut self, replica: &mut Replica);
}

/// A storage that does nothing, for a replica that keeps its state only in memory.
#[derive(Debug)]
pub struct NoStorage;

impl StorageBackend for NoStorage {
    fn newly_durable_write(&mut self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn store(&mut self, _: &mut Replica) {}
}
