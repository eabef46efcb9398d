//! The event loop's interface to the replica's stable storage.

use std::io;

use crate::replica::Replica;

/// The storage of a replica's state.
pub trait Memory {
    /// The number of the last durable write, if it has changed since the last call.
    ///
    /// # Errors
    ///
    /// If a write failed. No further writes can become durable then, so the replica has to end.
    fn durable(&mut self) -> io::Result<Option<u64>>;

    /// Starts to store the replica's new writes. It is called after each step of the replica.
    fn store(&mut self, replica: &mut Replica);
}

/// Storage for a replica that keeps its state only in memory: nothing is stored.
#[derive(Debug)]
pub struct InProcess;

impl Memory for InProcess {
    fn durable(&mut self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn store(&mut self, _: &mut Replica) {}
}
