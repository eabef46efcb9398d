//! Stores a member's state in its data directory, and recovers the state at the start.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::time::Duration;

use log::info;

use super::identity::Identity;
use super::replay::Replay;
use super::replay::marker::Marker;
use crate::member::{Batch, Member, Recovered};
use leasekv::consensus::{Time, Write};
use leasekv::disk::{Failure, Job, Writer};
use leasekv::stored::opening::{self, Contents};
use leasekv::stored::{codec, jobs};

/// A snapshot is due when the stored snapshot and log together exceed the keyspace's size by this many bytes, or by 75%
/// if that is more. A lower value causes more snapshots. A higher one leaves more log to replay at startup.
const MIN_EXCESS_BYTES: usize = 64 << 20;
/// On a nearly full disk, a snapshot is due sooner: when the stored snapshot and log together exceed the keyspace's
/// size by this many bytes, or by 12.5% if that is more.
const SHORT_EXCESS_BYTES: usize = 4 << 20;

/// Identifies one submission to the disk thread. Later submissions have higher tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// A member's open data directory.
#[derive(Debug)]
pub struct Directory {
    writer: Writer,
    /// The ticket of the latest submission to the disk thread.
    submitted: Ticket,
    /// The format version in the latest `Job::RaiseFormat`, which upgrades the directory; 0 until this process has
    /// submitted such a job.
    format: u32,
    /// Metadata that is stored outside the Raft log, such as the list of this member's startups. It is read once, when
    /// the directory is opened.
    pub metadata: BTreeMap<u8, Vec<u8>>,
    /// Records which of the recovered entries is being applied. It is to be passed on to the member.
    pub marker: Option<Marker>,
    /// The Raft writes that the disk thread has not yet made durable, oldest first. Each has the disk thread's ticket,
    /// the sequence number that Raft gave it, and the time of submission.
    in_flight: VecDeque<(Ticket, u64, Time)>,
    /// The latencies of recent disk writes. The event loop drains this list into the metrics.
    pub sync_latencies: Vec<Duration>,
    /// The approximate size on disk of the snapshot plus the log.
    stored_bytes: usize,
    /// Whether the disk is short of space: the next snapshot would leave less free space than the configured reserve.
    pub is_low_on_space: bool,
}

impl Directory {
    /// Opens the data directory, and returns it with the recovered state (`None` for a new member). The disk thread
    /// calls `wake` when data has become durable or the disk has failed.
    ///
    /// # Errors
    ///
    /// An error message: the reason why the directory cannot be used.
    pub fn open(
        path: &Path,
        identity: &Identity,
        wake: impl Fn() + Send + 'static,
    ) -> Result<(Directory, Option<Recovered>), String> {
        let mut marker = Marker::for_server(path);
        let options = Replay::options(identity, &BTreeSet::new(), &mut marker);
        let (writer, contents) = opening::open(path, options, wake)?;
        let Contents {
            recovered,
            metadata,
            bytes,
            ..
        } = contents;
        let recovered = recovered.map(Replay::finish);
        let last = recovered.as_ref().map(|it| it.consensus.last_index());
        marker.stop_after(last.unwrap_or_default());
        let directory = Directory {
            writer,
            submitted: Ticket(0),
            format: 0,
            metadata,
            marker: Some(marker),
            in_flight: VecDeque::new(),
            sync_latencies: Vec::new(),
            is_low_on_space: false,
            stored_bytes: bytes,
        };
        Ok((directory, recovered))
    }

    /// If more of Raft's writes have become durable since the last call, returns the sequence number of the newest one.
    ///
    /// # Errors
    ///
    /// If the disk has failed.
    pub fn durable(&mut self, now: Time) -> Result<Option<u64>, Failure> {
        let durable = self.writer.newly_durable()?.map(Ticket);
        let mut last = None;
        while let Some((_, number, since)) = self
            .in_flight
            .pop_front_if(|(ticket, ..)| Some(*ticket) <= durable)
        {
            self.sync_latencies.push(now.since(since));
            last = Some(number);
        }
        Ok(last)
    }

    /// Passes jobs to the disk thread.
    pub fn submit(&mut self, jobs: Vec<Job>) -> Ticket {
        self.submitted.0 += 1;
        self.writer.submit(self.submitted.0, jobs);
        self.submitted
    }

    /// Whether all submitted jobs up to and including `ticket` are durable. `submit` returns the tickets.
    pub fn is_durable(&self, ticket: Ticket) -> bool {
        self.writer.progress().durable >= ticket.0
    }

    /// Passes the member's new entries, votes and snapshots to the disk thread.
    pub fn store(&mut self, member: &mut Member, now: Time) {
        let keys = member.keyspace().bytes();
        if let Some(write) = member.take_write() {
            if write.snapshot.is_some() {
                self.stored_bytes = keys;
            }
            self.stored_bytes += log_bytes(&write);
            let commit = codec::write_index(member.consensus().log().commit_index());
            let mut jobs = jobs::jobs(&write, &commit);
            if member.disk_format() > self.format {
                self.format = member.disk_format();
                jobs.insert(0, Job::RaiseFormat(self.format));
            }
            let ticket = self.submit(jobs);
            self.in_flight.push_back((ticket, write.number, now));
        }
        let excess = match self.is_low_on_space {
            true => SHORT_EXCESS_BYTES.max(keys / 8),
            false => MIN_EXCESS_BYTES.max(keys / 4 * 3),
        };
        if self.stored_bytes > keys + excess
            && !self.writer.progress().is_compacting
            && !member.keyspace().has_parts()
            && let Some(snapshot) = member.take_snapshot()
        {
            info!("storing a snapshot through {}", snapshot.last);
            self.writer
                .compact(jobs::snapshot_meta(&snapshot), jobs::pieces(&snapshot));
            self.stored_bytes = keys;
        }
    }

    /// The number of writes that are not durable yet.
    pub fn unsynced(&self) -> usize {
        self.in_flight.len()
    }
}

fn log_bytes(write: &Write<Batch>) -> usize {
    let batches = write.entries.iter().filter_map(|entry| entry.command());
    batches.map(|batch| batch.requests.len()).sum()
}
