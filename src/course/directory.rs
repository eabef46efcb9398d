//! Keeps a replica's persistent Raft state in a directory on disk.

use std::io;
use std::path::Path;

use log::warn;
use mio::{Registry, Token, Waker};

use super::arguments::Arguments;
use super::storage::StorageBackend;
use crate::disk::Writer;
use crate::replica::{Options, Replica, Restored};
use crate::stored::replicas;

/// The mio token that the disk thread uses to wake the event loop.
const DISK: Token = Token(1);

/// Opens or creates a replica's directory. Returns the stored state in it; `None` if the replica has not stored
/// anything yet.
///
/// # Errors
///
/// If the directory belongs to another replica, is in use by another process, is damaged, or cannot be used.
pub fn open(
    path: &Path,
    arguments: &Arguments,
    options: &Options,
    registry: &Registry,
) -> io::Result<(Writer, Option<Restored>)> {
    let waker = Waker::new(registry, DISK)?;
    let wake = move || {
        if let Err(error) = waker.wake() {
            warn!("cannot wake the event loop: {error}");
        }
    };
    let Arguments { id, peers, .. } = arguments;
    replicas::open(path, *id, peers, options, wake).map_err(io::Error::other)
}

impl StorageBackend for Writer {
    fn newly_durable_write(&mut self) -> io::Result<Option<u64>> {
        self.newly_durable().map_err(io::Error::other)
    }

    fn store(&mut self, replica: &mut Replica) {
        replicas::store(replica, self);
    }
}
