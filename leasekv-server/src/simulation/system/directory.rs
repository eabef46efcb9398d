//! Stands in for a member's data directory. It only collects what is to be stored. The simulation passes that to the
//! machine's [`Disk`](leasekv::machine::disk::Disk), whose typed writes the checks of Raft need.

use std::path::Path;
use std::time::Duration;

use crate::member::peers::Metadata;
use crate::member::{Batch, Member, Recovered};
use crate::server::config::safeguards::Retention;
use crate::server::storage::directory::Ticket;
use crate::server::storage::disk_space::DiskSpace;
use crate::server::storage::identity::Identity;
use crate::server::storage::replay::marker::Marker;
use leasekv::consensus::Time;
use leasekv::disk::Failure;
use leasekv::machine::disk::DiskOp;
use leasekv::stored::codec;

#[derive(Debug)]
pub struct Directory {
    pub(crate) metadata: Metadata,
    pub(crate) marker: Option<Marker>,
    pub(crate) sync_latencies: Vec<Duration>,
    pub(crate) space: DiskSpace,
    pub(crate) is_low_on_space: bool,
    /// What the simulation has yet to pass to the disk.
    pub(in crate::simulation) queued: Vec<DiskOp<Batch>>,
    /// How often metadata was submitted, and how often it has become durable.
    submitted: Ticket,
    durable: Ticket,
    /// The number of the newest durable write of Raft, until the member has heard of it.
    durable_write: Option<u64>,
    unsynced: usize,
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
            submitted: Ticket(0),
            durable: Ticket(0),
            durable_write: None,
            unsynced: 0,
        }
    }

    pub(crate) fn open_with_limits(
        _: &Path,
        _: Option<u64>,
        _: Retention,
        _: &Identity,
        _: impl Fn(),
    ) -> Result<(Directory, Option<Recovered>), String> {
        Err("a simulated server has no files".to_owned())
    }

    pub(crate) fn store(&mut self, member: &mut Member, _: Time) {
        if let Some(write) = member.take_write() {
            let commit = codec::write_index(member.consensus().log().commit_index());
            self.queued.extend([DiskOp::RaiseFormat(member.disk_format()), DiskOp::Write(write, commit)]);
            self.unsynced += 1;
        }
    }

    pub(crate) fn store_metadata(&mut self, values: Metadata) -> Ticket {
        self.queued.push(DiskOp::Metadata(values));
        self.submitted.0 += 1;
        self.submitted
    }

    pub(in crate::simulation) fn note_synced(&mut self, op: &DiskOp<Batch>) {
        match op {
            DiskOp::Write(write, _) => (self.durable_write, self.unsynced) = (Some(write.number), self.unsynced - 1),
            DiskOp::Metadata(_) => self.durable.0 += 1,
            DiskOp::Snapshot(_) | DiskOp::RaiseFormat(_) => {}
        }
    }

    pub(crate) fn durable(&mut self, _: Time) -> Result<Option<u64>, Failure> {
        Ok(self.durable_write.take())
    }

    pub(crate) fn is_durable(&self, ticket: Ticket) -> bool {
        ticket <= self.durable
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

    pub(crate) fn unsynced(&self) -> usize {
        self.unsynced
    }
}
