//! Stores a member's state in its data directory, and recovers the state at the start.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::time::Duration;

use log::info;

use super::identity::Identity;
use crate::member::{Batch, Member, Memory};
use leasekv::consensus::{Time, Write};
use leasekv::disk::Failure;
use leasekv::stored::opening;
use leasekv::stored::{Keeper, codec, jobs};

/// A new snapshot is stored when the data on disk (snapshot and log) exceeds the size of the keyspace by at least this
/// many bytes, and by at least 75%. A lower threshold means more snapshot writes; a higher one, slower starts.
const MIN_EXCESS_BYTES: usize = 64 << 20;
/// Replaces [`MIN_EXCESS_BYTES`] while the disk is short of space. The relative threshold is then 12.5%.
const SHORT_EXCESS_BYTES: usize = 4 << 20;

/// A member's open data directory.
#[derive(Debug)]
pub struct Directory {
    /// The thread that writes to the disk.
    pub keeper: Keeper,
    /// Values that were stored in addition to the member's state before this start, by their numbers.
    pub kept: BTreeMap<u8, Vec<u8>>,
    /// Writes that are not durable yet: for each, its number and the time at which it was passed to the disk thread.
    under_way: VecDeque<(u64, Time)>,
    /// The durations of the writes that have become durable. The event loop moves them to the metrics.
    pub synced: Vec<Duration>,
    /// The approximate length of the stored snapshot and the log after it.
    stored_bytes: usize,
    /// Whether the disk is short of space: the next snapshot would leave less free space than the configured reserve.
    pub is_short: bool,
}

impl Directory {
    /// Opens the data directory, and recovers the state of its member. The state is `None` if the member is new. The
    /// disk thread calls `wake` when data has become durable or the disk has failed.
    ///
    /// # Errors
    ///
    /// An error message: the reason why the directory cannot be used.
    pub fn open(
        path: &Path,
        identity: &Identity,
        wake: impl Fn() + Send + 'static,
    ) -> Result<(Directory, Option<Memory>), String> {
        let opened = opening::open(path, identity.starting(), wake)?;
        let contents = opened.contents;
        if let Some(torn) = contents.torn {
            info!("a crash had left something unfinished, which is cut off: {torn}");
        }
        let directory = Directory {
            keeper: opened.keeper,
            kept: contents.kept,
            under_way: VecDeque::new(),
            synced: Vec::new(),
            is_short: false,
            stored_bytes: contents.bytes,
        };
        Ok((directory, contents.memory))
    }

    /// Returns the number of the last durable write, if it has changed since the last call.
    ///
    /// # Errors
    ///
    /// If the disk has failed.
    pub fn durable(&mut self, now: Time) -> Result<Option<u64>, Failure> {
        let number = self.keeper.durable()?;
        while let Some((_, since)) = self
            .under_way
            .pop_front_if(|(write, _)| Some(*write) <= number)
        {
            self.synced.push(now.since(since));
        }
        Ok(number)
    }

    /// Passes the member's new entries, votes and snapshots to the disk thread.
    ///
    /// # Errors
    ///
    /// If the disk has failed.
    pub fn store(&mut self, member: &mut Member, now: Time) -> Result<(), Failure> {
        let keys = member.keyspace().bytes();
        if let Some(write) = member.writes() {
            self.keeper.raise_format(member.disk_format());
            self.under_way.push_back((write.number, now));
            if write.snapshot.is_some() {
                self.stored_bytes = keys;
            }
            self.stored_bytes += log_bytes(&write);
            let commit = codec::write_index(member.consensus().log().commit());
            self.keeper.write(write.number, jobs::jobs(&write, &commit));
        }
        let excess = match self.is_short {
            true => SHORT_EXCESS_BYTES.max(keys / 8),
            false => MIN_EXCESS_BYTES.max(keys / 4 * 3),
        };
        if self.stored_bytes > keys + excess
            && self.keeper.has_time()
            && let Some(snapshot) = member.take_snapshot()
        {
            info!("storing a snapshot through {}", snapshot.last);
            self.keeper.copy(&snapshot);
            self.stored_bytes = keys;
        }
        self.keeper.go_on()
    }

    /// The number of writes that are not durable yet.
    pub fn unsynced(&self) -> usize {
        self.under_way.len()
    }
}

fn log_bytes(write: &Write<Batch>) -> usize {
    let batches = write.entries.iter().filter_map(|entry| entry.command());
    batches.map(|batch| batch.requests.len()).sum()
}
