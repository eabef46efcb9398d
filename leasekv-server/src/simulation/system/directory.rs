//! Stands in for a member's files and their thread. It collects what is to be stored. The simulation passes that to the
//! machine's [`Disk`](leasekv::machine::disk::Disk), whose typed writes the checks of Raft need. As in a real directory,
//! [`Submissions`] decides what a sync has made durable.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::member::peers::Metadata;
use crate::member::{Batch, Member, Recovered};
use crate::redis::request_limits::ProcessMemory;
use crate::server::config::fatal::Fatal;
use crate::server::config::safeguards::Retention;
use crate::server::storage::disk_space::DiskSpace;
use crate::server::storage::identity::Identity;
use crate::server::storage::replay::marker::Marker;
use crate::server::storage::submissions::{RaftWrite, Submissions, Ticket};
use leasekv::consensus::Time;
use leasekv::disk::Failure;
use leasekv::machine::disk::DiskOp;
use leasekv::stored::codec;

#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) metadata: Metadata,
    pub(crate) marker: Option<Marker>,
    pub(crate) sync_latencies: Vec<Duration>,
    pub(crate) space: DiskSpace,
    pub(crate) is_low_on_space: bool,
    /// What the simulation has yet to pass to the disk.
    pub(in crate::simulation) queued: Vec<DiskOp<Batch>>,
    submissions: Submissions,
    /// The tickets of the writes and the metadata that the disk has yet to sync, in order.
    tickets: VecDeque<Ticket>,
    /// What the disk's thread would report: the last ticket that is durable.
    reported: u64,
    /// Whether that has changed since the member has last asked.
    has_news: bool,
}

impl Directory {
    pub(in crate::simulation) fn new(metadata: Metadata) -> Directory {
        Directory {
            metadata,
            marker: None,
            sync_latencies: Vec::new(),
            space: DiskSpace::endless(),
            is_low_on_space: false,
            queued: Vec::new(),
            submissions: Submissions::default(),
            tickets: VecDeque::new(),
            reported: 0,
            has_news: false,
        }
    }

    pub(crate) fn open_with_limits(
        _: &Path,
        _: Option<u64>,
        _: Retention,
        _: &Identity,
        _: fn() -> Option<Arc<dyn ProcessMemory>>,
        _: impl Fn(),
    ) -> Result<(Directory, Option<Recovered>), Fatal> {
        Err("a simulated server has no files".to_owned().into())
    }

    fn submit(&mut self, op: DiskOp<Batch>) -> Ticket {
        let ticket = self.submissions.next_ticket();
        self.queued.push(op);
        self.tickets.push_back(ticket);
        ticket
    }

    pub(crate) fn store(&mut self, member: &mut Member, now: Time) {
        if let Some(write) = member.take_write() {
            let (number, commit) = (write.number, codec::write_index(member.highest_commit()));
            self.queued.push(DiskOp::RaiseFormat(member.disk_format()));
            let ticket = self.submit(DiskOp::Write(write, commit));
            self.submissions.add(RaftWrite { ticket, number, at: now, bytes: 0 });
        }
    }

    pub(crate) fn store_metadata(&mut self, values: Metadata) -> Ticket {
        self.submit(DiskOp::Metadata(values))
    }

    pub(in crate::simulation) fn note_synced(&mut self, op: &DiskOp<Batch>) {
        if matches!(op, DiskOp::Write(..) | DiskOp::Metadata(_)) {
            (self.reported, self.has_news) = (self.tickets.pop_front().expect("it was submitted").0, true);
        }
    }

    pub(crate) fn durable(&mut self, now: Time) -> Result<Option<u64>, Failure> {
        let note = |write: &RaftWrite| self.sync_latencies.push(now.since(write.at));
        Ok(std::mem::take(&mut self.has_news).then(|| self.submissions.take_durable(self.reported, note)).flatten())
    }

    pub(crate) fn is_durable(&self, ticket: Ticket) -> bool {
        ticket.is_covered_by(self.reported)
    }

    pub(crate) fn stored_bytes(&self) -> usize {
        0
    }

    pub(crate) fn has_lost_files(&self) -> bool {
        false
    }

    pub(crate) fn is_compacting(&self) -> bool {
        false
    }

    pub(crate) fn request_rewrite(&mut self) {}

    pub(crate) fn is_rewriting(&self) -> bool {
        false
    }

    pub(crate) fn unsynced(&self) -> usize {
        self.submissions.unsynced()
    }
}
