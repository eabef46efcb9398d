//! Reads the keys from the data directory of a stopped server. No data is modified.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::Path;

use crate::redis::Keyspace;
use crate::server::config::settings::Settings;
use crate::server::storage::identity::{self, Identity};
use crate::server::storage::read_only::{LOCK, ReadOnly};
use crate::server::storage::replay::Replay;
use crate::server::storage::replay::marker::Marker;
use crate::server::storage::replay::skipping::Found;
use leasekv::consensus::Index;
use leasekv::disk;
use leasekv::stored::opening;

/// The keys and the identity that were read from a data directory.
pub(super) struct Stored {
    pub keys: Keyspace,
    pub identity: Identity,
    /// The index of the last entry in the directory's log.
    pub index: Index,
    /// The addresses of the other members, as far as the log has them. `None` for a single server.
    pub peers: Option<Vec<String>>,
}

/// The source from which a dump must take the keys of a data directory.
pub(super) enum Source {
    Files(Box<Stored>),
    /// A server is running on the directory, so the keys must be requested over the network.
    Server,
    /// The newest snapshot already includes an entry that `--skip-entry` names. So the keys must be rebuilt from the
    /// history, which keeps older snapshots and log.
    History,
}

/// Whether a server is running on the data directory.
pub(super) fn is_in_use(data: &Path) -> bool {
    File::open(data.join(LOCK)).is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Reads all keys from the data directory's files. If they cannot supply the keys, returns the [`Source`] to use
/// instead.
///
/// One member's files do not show which of the last log entries are committed. So the result may include writes that
/// were never acknowledged. Entries that are skipped are described on stderr.
///
/// # Errors
///
/// An error message: the directory has no data or cannot be read, or an entry in `--skip-entry` cannot be skipped.
pub(super) fn open(settings: &Settings) -> Result<Source, String> {
    let (path, skipped) = (&settings.data, &settings.skipped_entries);
    let problem = |problem: &dyn std::fmt::Display| format!("--data {}: {problem}", path.display());
    fs::read_dir(path).map_err(|error| problem(&error))?;
    if !identity::exists(settings) {
        return Err(problem(&identity::with_rescue_advice("there is no store in this directory", path)));
    }
    // Take the lock, so that no server starts while the files are read. A copied directory may have no lock file; it is
    // read without locking.
    let lock = File::open(path.join(LOCK)).ok();
    match lock.as_ref().map(File::try_lock_shared) {
        None | Some(Ok(())) => {}
        Some(Err(TryLockError::WouldBlock)) if skipped.is_empty() => return Ok(Source::Server),
        Some(Err(TryLockError::WouldBlock)) => {
            return Err(problem(&"stop the server first, or add --until now: --skip-entry reads its files"));
        }
        Some(Err(TryLockError::Error(error))) => return Err(problem(&error)),
    }
    let identity = Identity::read(settings)?;
    if !skipped.is_empty() {
        let found = Found::read(path, &identity, skipped)?;
        if skipped.first().is_some_and(|first| *first <= found.snapshot) {
            return Ok(Source::History);
        }
        let dropped = skipped.iter().map(|index| found.describe(*index));
        let dropped: String = dropped.collect::<Result<_, _>>()?;
        let _ = io::stderr().write_all(dropped.as_bytes());
    }
    let mut marker = Marker::for_command(settings);
    let options = Replay::options(&identity, skipped, &mut marker);
    let (_, contents) = opening::recover(ReadOnly(path), disk::Settings::default(), options, opening::Applying::All)
        .map_err(|error| identity::with_remedy(error, path))?;
    // All entries were applied, so the snapshot has the newest configuration.
    let configuration =
        contents.recovered.as_ref().and_then(|it| it.consensus.snapshot.as_ref()?.configuration.as_ref());
    let seats = configuration.into_iter().flat_map(|it| &it.seats).filter(|(id, _)| **id != identity.id);
    let peers = Vec::from_iter(seats.map(|(_, seat)| seat.address.clone()));
    let is_single = peers.is_empty() && (configuration.is_some() || identity.is_only_initial_member(identity.id));
    let (index, keys) = match contents.recovered {
        Some(recovered) => (recovered.consensus.base().index, Replay::finish(recovered).store),
        None => (Index::ZERO, Keyspace::new(identity.seed)),
    };
    Ok(Source::Files(Box::new(Stored { keys, identity, index, peers: (!is_single).then_some(peers) })))
}
