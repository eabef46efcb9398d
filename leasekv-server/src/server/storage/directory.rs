//! Stores a member's state in its data directory, and recovers the state at the start.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use log::{info, warn};

use super::disk_space::{DiskSpace, Reserve, head_start};
use super::guarded::{Guard, GuardedFiles};
use super::history;
use super::identity::Identity;
use super::pruning::Peak;
use super::replay::Replay;
use super::replay::marker::Marker;
use super::submissions::{RaftWrite, Submissions};
use crate::member::{Member, Recovered};
use crate::redis::LogVersion;
use crate::server::config::fatal::Fatal;
use crate::server::config::safeguards::Retention;
use leasekv::consensus::Time;
use leasekv::disk::{self, Failure, Job, Writer};
use leasekv::stored::opening::{self, Contents};
use leasekv::stored::{codec, jobs};

pub use super::submissions::Ticket;

const _: () = assert!(
    LogVersion::LATEST.disk_format() <= disk::header::LATEST_FORMAT,
    "a new log version needs a new `LATEST_FORMAT`; see docs/code/extending.md"
);

/// What a frame of the log takes besides its batches, in bytes.
const FRAME_BYTES: usize = 32;
/// The files in which Redis and Valkey keep their data by default.
const REDIS_FILES: [&str; 3] = ["dump.rdb", "appendonly.aof", "appendonlydir"];

/// A member's open data directory.
#[derive(Debug)]
pub struct Directory {
    writer: Writer,
    guard: Arc<Guard>,
    peak: Peak,
    submissions: Submissions,
    /// The format version in the latest `Job::RaiseFormat`, which upgrades the directory; 0 until this process has
    /// submitted such a job.
    format: u32,
    /// Metadata that is stored outside the Raft log, such as the list of this member's startups. It is read once, when
    /// the directory is opened.
    pub metadata: BTreeMap<u8, Vec<u8>>,
    /// Records which of the recovered entries is being applied. It is to be passed on to the member.
    pub marker: Option<Marker>,
    /// The latencies of recent disk writes. The event loop drains this list into the metrics.
    pub sync_latencies: Vec<Duration>,
    /// The approximate size on disk of the snapshot plus the log.
    stored_bytes: usize,
    /// The bytes that were logged since the last snapshot began. After a start, all stored bytes count.
    logged_bytes: usize,
    /// When this process has last begun a snapshot.
    snapshot_at: Option<Time>,
    pub space: DiskSpace,
    /// Whether the disk is short of space: the next snapshot would leave less free space than the reserve.
    pub is_low_on_space: bool,
}

impl Directory {
    /// Opens the data directory, and returns it with the recovered state (`None` for a new member). `reserve_bytes` is
    /// the value of `--disk-reserve`. The disk thread calls `wake` when data has become durable or the disk has failed.
    pub(crate) fn open_with_limits(
        path: &Path,
        reserve_bytes: Option<u64>,
        retention: Retention,
        identity: &Identity,
        wake: impl Fn() + Send + 'static,
    ) -> Result<(Directory, Option<Recovered>), Fatal> {
        warn_of_redis_files(path);
        let reserve = Reserve::of(path, reserve_bytes);
        let segments = disk::Settings::with_segment_bytes(reserve.segment_bytes());
        let mut marker = Marker::for_server(path);
        let options = Replay::options(identity, &BTreeSet::new(), &mut marker);
        let files = GuardedFiles::lock(path, retention)?;
        let guard = files.guard();
        let (opened, Contents { recovered, metadata, bytes, torn }) =
            opening::recover(files, segments, options, opening::Applying::Committed)?;
        if let Some(torn) = torn {
            info!("discarding an incomplete write after a crash: {torn}");
        }
        history::log_limits(retention);
        let recovered = recovered.map(Replay::finish);
        let last = recovered.as_ref().map(|it| it.consensus.last_index());
        marker.stop_after(last.unwrap_or_default());
        // Any earlier entry may have been a flush.
        guard.shrunk_at.store(last.unwrap_or_default().0, Ordering::Release);
        let directory = Directory {
            writer: Writer::try_start(opened, wake).map_err(Fatal::no_thread)?,
            submissions: Submissions::default(),
            format: 0,
            metadata,
            marker: Some(marker),
            sync_latencies: Vec::new(),
            logged_bytes: bytes,
            snapshot_at: None,
            space: DiskSpace::watch_guarded(path, reserve_bytes, Some(Arc::clone(&guard))).map_err(Fatal::passing)?,
            guard,
            peak: Peak::default(),
            is_low_on_space: false,
            stored_bytes: bytes,
        };
        Ok((directory, recovered))
    }

    /// If more of Raft's writes have become durable since the last call, returns the sequence number of the newest one.
    /// After files were removed for good, nothing is durable any more.
    ///
    /// # Errors
    ///
    /// If the disk has failed.
    pub fn durable(&mut self, now: Time) -> Result<Option<u64>, Failure> {
        let durable = self.writer.newly_durable();
        if durable.is_err() {
            // The disk's thread may have noticed the loss first.
            self.guard.check();
        }
        if self.has_lost_files() {
            self.submissions.abandon();
            return Ok(None);
        }
        let Some(reported) = durable? else {
            return Ok(None);
        };
        Ok(self.submissions.take_durable(reported, |write| {
            self.sync_latencies.push(now.since(write.at));
            self.space.note_written(write.bytes);
        }))
    }

    /// Whether files were removed that cannot be put back.
    pub(crate) fn has_lost_files(&self) -> bool {
        self.guard.has_lost_files()
    }

    /// Passes jobs to the disk thread.
    pub fn submit(&mut self, jobs: Vec<Job>) -> Ticket {
        let ticket = self.submissions.next_ticket();
        self.writer.submit(ticket.0, jobs);
        ticket
    }

    /// Passes new values of [`metadata`](Self::metadata) to the disk thread.
    #[cfg(not(test))]
    pub(crate) fn store_metadata(&mut self, values: BTreeMap<u8, Vec<u8>>) -> Ticket {
        self.submit(values.iter().map(|(key, bytes)| jobs::set_metadata(*key, bytes)).collect())
    }

    /// Whether all submitted jobs up to and including `ticket` are durable. `submit` returns the tickets.
    pub fn is_durable(&self, ticket: Ticket) -> bool {
        ticket.is_covered_by(self.writer.progress().durable)
    }

    /// Passes the member's new entries, votes and snapshots to the disk thread.
    pub fn store(&mut self, member: &mut Member, now: Time) {
        if self.has_lost_files() {
            return drop(member.take_write());
        }
        let keys = member.keyspace().bytes();
        if self.peak.note(keys as u64) {
            self.guard.shrunk_at.fetch_max(member.consensus().log().commit_index().0, Ordering::Release);
        }
        self.is_low_on_space = self.space.is_low(keys);
        if let Some(write) = member.take_write() {
            if write.snapshot.is_some() {
                (self.stored_bytes, self.logged_bytes) = (keys, 0);
            }
            let commit = codec::write_index(member.highest_commit());
            let mut jobs = jobs::jobs(&write, &commit);
            if member.disk_format() > self.format {
                self.format = member.disk_format();
                jobs.insert(0, Job::RaiseFormat(self.format));
            }
            let bytes = jobs.iter().map(|job| job.bytes() + FRAME_BYTES).sum();
            self.stored_bytes += bytes;
            self.logged_bytes += bytes;
            self.space.note_queued(bytes);
            let ticket = self.submit(jobs);
            self.submissions.add(RaftWrite { ticket, number: write.number, at: now, bytes });
        }
        // Check this before the free space is read, because a new measurement may arrive at any moment.
        let progress = self.writer.progress();
        if progress.is_compacting || progress.snapshot.is_some_and(|stored| self.space.is_outdated_by(stored)) {
            return;
        }
        let (budget, since) = (self.space.log_budget(keys), self.snapshot_at.map(|at| now.since(at)));
        let early = head_start(keys, member.consensus().members(), self.is_low_on_space, since);
        if self.space.is_snapshot_due(keys, self.stored_bytes + early, self.logged_bytes, since)
            && !member.keyspace().has_parts()
            && let Some(snapshot) = member.take_snapshot()
        {
            info!("storing a snapshot through {}", snapshot.last);
            // Until the snapshot is finished, the log may grow by half of its budget.
            let ratio = keys.div_ceil(budget / 2);
            let (meta, pieces) = (jobs::snapshot_meta(&snapshot), jobs::pieces(&snapshot));
            self.writer.compact_with_ratio(meta, pieces, ratio);
            self.snapshot_at = Some(now);
            (self.stored_bytes, self.logged_bytes) = (keys, 0);
        }
    }

    /// The approximate size of the snapshot and the log on disk.
    pub fn stored_bytes(&self) -> usize {
        self.stored_bytes
    }

    /// Whether a snapshot is being written.
    pub fn is_compacting(&self) -> bool {
        self.writer.progress().is_compacting
    }

    /// The number of writes that are not durable yet.
    pub fn unsynced(&self) -> usize {
        self.submissions.unsynced()
    }
}

/// Warns if the directory has data of Redis, because its owner probably expects those keys to be loaded.
fn warn_of_redis_files(directory: &Path) {
    let paths = REDIS_FILES.iter().map(|name| directory.join(name));
    for path in paths.filter(|path| path.exists()) {
        warn!(
            "{} is ignored: leasekv does not read the files of Redis, so its keys are NOT loaded. Copy them from a running Redis \
             with a client, and move this out of --data",
            path.display()
        );
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::mpsc::{Receiver, channel};

    use super::*;
    use crate::member::{ConnectionId, Options, Request};
    use crate::redis::{Protocol, table};
    use leasekv::id::Id;

    const FREE: u64 = 1 << 30;

    /// A new single server without a history. The channel tells of its disk's progress.
    fn start(data: &Path) -> (Member, Directory, Receiver<()>) {
        let (wake, woken) = channel();
        let (id, initial_members) = (Id(1), BTreeMap::from([(Id(1), "a:1".to_owned())]));
        let member = Member::start(id, initial_members.clone(), 1, Options::default(), None, 1, Time::ZERO);
        let identity = Identity { id, cluster: 1, seed: 1, initial_members };
        let wake = move || _ = wake.send(());
        let retention = Retention { time: Duration::ZERO, max_bytes: None };
        let opened = Directory::open_with_limits(data, None, retention, &identity, wake);
        let (mut directory, _) = opened.expect("it is empty");
        // Other programs change the real disk's free space.
        directory.space = DiskSpace::endless();
        directory.space.directory = data.to_owned();
        (member.expect("it is new"), directory, woken)
    }

    /// Commits and applies a `SET`, without a snapshot.
    fn set(member: &mut Member, directory: &mut Directory, woken: &Receiver<()>, now: &mut Time) {
        let (connection, protocol, spec) = (ConnectionId(1), Protocol::Resp2, table::find(b"SET").expect("a command"));
        let request = Request { connection, protocol, is_readonly: false, spec, arrived_at: *now };
        member.submit(request, &[b"SET", b"key", b"value"]);
        directory.logged_bytes = 0;
        for _ in 0..5 {
            *now = *now + Duration::from_millis(300);
            member.advance_timed(|| *now, 0);
            directory.store(member, *now);
            while directory.unsynced() > 0 {
                woken.recv().expect("the disk's thread runs");
                if let Some(number) = directory.durable(*now).expect("a disk") {
                    member.note_durable(*now, number);
                }
            }
        }
    }

    /// Makes a snapshot due, and returns whether it begins.
    fn begins_snapshot(member: &mut Member, directory: &mut Directory, now: Time) -> bool {
        (directory.logged_bytes, directory.snapshot_at) = (FREE as usize, None);
        directory.store(member, now);
        directory.snapshot_at.is_some()
    }

    fn await_snapshot(directory: &Directory, woken: &Receiver<()>) {
        while directory.is_compacting() {
            woken.recv().expect("the disk's thread runs");
        }
    }

    #[test]
    fn with_a_linked_copy_a_snapshot_waits_for_a_measurement_after_the_last_one() {
        for linked in [None, Some("log-"), Some("snapshot-")] {
            let (data, mut now) = (tempfile::tempdir().expect("a directory"), Time::ZERO);
            let (mut member, mut directory, woken) = start(data.path());
            let mut takes_snapshot = |directory: &mut Directory| {
                set(&mut member, directory, &woken, &mut now);
                let begins = begins_snapshot(&mut member, directory, now);
                await_snapshot(directory, &woken);
                begins
            };
            directory.space.measure_as(FREE);
            assert!(takes_snapshot(&mut directory));
            for name in
                history::data_files(data.path()).iter().filter(|it| linked.is_some_and(|kind| it.starts_with(kind)))
            {
                fs::hard_link(data.path().join(name), data.path().join("snapshot-saved")).expect("a link");
            }
            directory.space.measure_as(FREE);
            assert!(takes_snapshot(&mut directory), "{linked:?}");
            assert_eq!(takes_snapshot(&mut directory), linked.is_none(), "{linked:?}");
            directory.space.measure_as(FREE);
            assert!(takes_snapshot(&mut directory), "{linked:?}");
        }
    }

    #[test]
    fn a_snapshot_waits_for_the_one_that_is_being_written() {
        let (data, mut now) = (tempfile::tempdir().expect("a directory"), Time::ZERO);
        let (mut member, mut directory, woken) = start(data.path());
        directory.space.measure_as(FREE);
        set(&mut member, &mut directory, &woken, &mut now);
        let (unfinished, pieces) = channel();
        let meta = disk::SnapshotMeta { index: 1, term: 1, extra: Vec::new() };
        directory.writer.compact(meta, Box::new(pieces.into_iter()));
        assert!(!begins_snapshot(&mut member, &mut directory, now));
        drop(unfinished);
        await_snapshot(&directory, &woken);
        assert!(begins_snapshot(&mut member, &mut directory, now));
    }

    #[test]
    fn a_write_counts_as_used_space_only_until_a_measurement_includes_it() {
        let data = tempfile::tempdir().expect("a directory");
        let (mut member, mut directory, woken) = start(data.path());

        // The member stores its election.
        let now = Time::ZERO + Duration::from_secs(1);
        member.advance_timed(|| now, 0);
        directory.store(&mut member, now);
        let written = directory.stored_bytes() as u64;
        directory.space.measure_as(FREE);
        assert!(directory.space.free_bytes() < FREE, "the queued write takes no space");
        let expected = directory.space.free_bytes();
        while directory.durable(now).expect("a disk").is_none() {
            woken.recv().expect("the disk's thread runs");
        }
        assert_eq!(directory.space.free_bytes(), expected, "the last measurement does not include the write");
        directory.space.measure_as(FREE - written);
        assert_eq!(directory.space.free_bytes(), FREE - written, "the write counts twice");
    }
}
