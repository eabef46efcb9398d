//! Does the I/O for a running member whose keys are not in memory: reads them again, or exits.
//!
//! A follower frees its keys if the leader's snapshot does not fit beside them. If a new leader then sends entries instead, the
//! follower replays its directory up to the entry that it had applied. That blocks the event loop for as long as a start takes.

use std::io::ErrorKind;

use log::info;

use crate::member::{Batch, Member};
use crate::redis::Keyspace;
use crate::redis::keyspace::Shortage;
use crate::server::process::system::{self, Directory};
use crate::server::storage::identity::Identity;
use crate::server::storage::replay::Replay;
use leasekv::consensus::Index;
use leasekv::disk::{self, Failure};
use leasekv::stored::opening::{self, Applying, RecoveryOptions};

/// Reloads the member's keys if it needs them. Call this before each turn, unless metadata is being written.
///
/// # Errors
///
/// If the member cannot hold its keys, or cannot read them.
pub(super) fn advance(member: &mut Member, identity: &Identity, directory: &Directory) -> Result<(), Failure> {
    if let Some(shortage) = member.shortage() {
        return Err(cannot_hold(shortage, directory));
    }
    // The files must have all applied entries, and must not change while they are read.
    if member.needs_keys() && directory.unsynced() == 0 && !directory.is_compacting() {
        info!("reading this member's keys again, because the leader sends entries instead of a snapshot");
        member.restore_keys(|empty, through| read(empty, through, identity, directory))?;
    }
    Ok(())
}

fn read(empty: Keyspace, through: Index, identity: &Identity, directory: &Directory) -> Result<Keyspace, Failure> {
    let unreadable = |problem: String| failure("read the keys again", ErrorKind::InvalidData, problem, directory);
    let RecoveryOptions { owner, members, .. } = identity.starting();
    let (files, owner) = system::own_files(&directory.space.directory, owner);
    let options = RecoveryOptions { owner, members, store: Replay::through(through, empty), log_bytes: 0 };
    let (_, contents) = opening::recover::<_, Batch, _>(files, disk::Settings::default(), options, Applying::All)
        .map_err(|error| unreadable(error.to_string()))?;
    let recovered = contents.recovered.filter(|it| it.consensus.last_index() >= through);
    let replay = recovered.ok_or_else(|| unreadable(format!("the log ends before entry {through}")))?.store;
    replay.into_keyspace().map_err(|shortage| cannot_hold(shortage, directory))
}

fn cannot_hold(shortage: Shortage, directory: &Directory) -> Failure {
    failure("hold the keys", ErrorKind::OutOfMemory, shortage.to_string(), directory)
}

fn failure(operation: &'static str, kind: ErrorKind, message: String, directory: &Directory) -> Failure {
    Failure { operation, path: directory.space.directory.display().to_string(), kind, message }
}
