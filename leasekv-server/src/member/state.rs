//! The [`Member`] type: its components, its constructor, and its settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::clients::{Clients, Requests};
use super::cluster::{Configurator, LostLeader, Succession};
use super::forwarding::Forwarding;
use super::log::{ApplyObserver, Batch, Core, Format, Freshness, Pacing, RaftKeys, Reads};
use super::options::Options;
use super::proposing::{Proposer, Space};
use crate::redis::request_limits::ProcessMemory;
use crate::redis::{DiskRoom, Keyspace, LogVersion, RequestLimits};
use leasekv::consensus::{Consensus, Index, LogId, Members, Time};
use leasekv::id::Id;
use leasekv::stored::opening::{self, Recoverable};

/// The state that a restarted member reads from its directory.
pub type Recovered = opening::Recovered<Batch, Keyspace>;

/// The membership to use until the log contains a configuration. For an initial member of the cluster, this is everyone
/// in `addresses`. For a member that joins later, and so is not listed there, the membership is empty.
pub fn initial_members(id: Id, addresses: &BTreeMap<Id, String>) -> Members {
    let peers: Vec<Id> = addresses.keys().copied().filter(|it| *it != id).collect();
    match addresses.contains_key(&id) {
        true => Members::new(id, &peers),
        false => Members::unknown(id),
    }
}

/// One member of the cluster.
///
/// The event loop first passes in all available inputs, through [`receive`](Self::receive), [`submit`](Self::submit)
/// and similar functions. Then it calls [`advance_timed`](Self::advance_timed) once, which processes them as a batch.
/// Finally it sends the output of [`take_messages`](Self::take_messages) and [`drain_outgoing`](Self::drain_outgoing),
/// and stores that of [`take_write`](Self::take_write). Even without input, it must begin such a *turn* at the
/// [`deadline`](Self::deadline).
#[derive(Debug)]
pub struct Member {
    /// Raft, the keyspace, and who leads.
    pub(super) core: Core,
    /// The clients' replies, blocked requests and caches.
    pub(super) clients: Clients,
    /// The waiting *direct* requests: those from clients of the cluster port (`--listen`), which only the leader
    /// serves.
    pub(super) requests: Requests,
    /// The *forwarded* requests: those that this member passes on to the leader and, on the leader, those that other
    /// members have passed on.
    pub(super) forwarding: Forwarding,
    /// The time spent on reads, and how frequent they are.
    pub(super) reads: Reads,
    /// Creates the leader's log entries.
    pub(super) proposer: Proposer,
    /// The disk space that writes may use.
    pub(super) space: Space,
    /// Upgrades the log format.
    pub(super) format: Format,
    /// Changes the membership.
    pub(super) configurator: Configurator,
    /// Hands over the leadership.
    pub(super) succession: Succession,
    /// How stale this member's data may be.
    pub(super) freshness: Freshness,
    /// Limits the time that the leader spends on sending snapshots.
    pub(super) pacing: Pacing,
    /// Set from when the connection from the leader breaks until it is known whether the leader has failed.
    pub(super) lost_leader: Option<LostLeader>,
    /// The commit index that was stored in the data directory at startup. Raft's own commit index restarts at the
    /// snapshot, so it can be lower.
    pub(super) stored_commit: Index,
    /// The last entry that was in the data directory at startup.
    pub(super) last_at_start: LogId,
    /// The leader whose log has [diverged](super::log::divergence) from this member's, and an index at which they
    /// differ.
    pub(super) divergence: Option<(Id, Index)>,
    /// For how many more turns the scripts of closed connections are dropped, because a request has reached the time
    /// limit.
    pub(super) turns_dropping_scripts: u8,
    /// The maximum memory for the keyspace in bytes; `None` if there is no limit.
    pub max_memory: Option<usize>,
    /// An observer that is notified of each entry that is applied.
    pub observer: Option<Box<dyn ApplyObserver>>,
}

impl Member {
    /// Creates a member.
    ///
    /// - `addresses`: the "host:port" of each initial member of the cluster. Empty if this member joined later.
    /// - `keyspace_seed`: the seed for hashing keys. It must be the same on all members.
    /// - `recovered`: the state recovered from disk, or `None` for a new member.
    /// - `seed`: the seed for all of this member's random choices.
    ///
    /// # Errors
    ///
    /// If the recovered state is not valid for this member and cluster.
    ///
    /// # Panics
    ///
    /// If the options are inconsistent.
    pub fn start(
        id: Id,
        addresses: BTreeMap<Id, String>,
        keyspace_seed: u64,
        options: Options,
        recovered: Option<Recovered>,
        seed: u64,
        now: Time,
    ) -> Result<Member, String> {
        let members = initial_members(id, &addresses);
        let consensus_options = options.consensus.clone();
        let stored_commit = recovered.as_ref().and_then(|it| RaftKeys::commit_index(&it.attachment).ok()?);
        let (mut consensus, keyspace) = match recovered {
            Some(recovered) => {
                let restored = recovered.consensus;
                let consensus = Consensus::restore(members, consensus_options, restored, seed, now)?;
                (consensus, recovered.store)
            }
            None => (Consensus::with_members(members, consensus_options, seed, now), Keyspace::new(keyspace_seed)),
        };
        consensus.rely_on_links();
        let voters = consensus.members();
        // Only a sole voter, or a voter of a new cluster, can assume that it has missed no writes.
        let may_be_behind = !voters.is_voter(id) || consensus.has_log() && !voters.is_sole_voter();
        let stored_commit = stored_commit.unwrap_or_default().min(consensus.log().last_index());
        Ok(Member {
            clients: Clients::new(options.max_reply_bytes),
            format: Format::new(&consensus),
            stored_commit,
            last_at_start: consensus.log().last(),
            divergence: None,
            core: Core::new(consensus, keyspace, options, seed),
            requests: Requests::default(),
            forwarding: Forwarding::new(id, seed, may_be_behind, now),
            reads: Reads::default(),
            proposer: Proposer::default(),
            space: Space::default(),
            configurator: Configurator::new(addresses),
            succession: Succession::default(),
            freshness: Freshness::default(),
            pacing: Pacing::default(),
            lost_leader: None,
            turns_dropping_scripts: 0,
            max_memory: None,
            observer: None,
        })
    }

    /// Sets the disk space that requests may use. Growth of the keyspace after this call is deducted from `room`.
    pub fn set_disk_room(&mut self, room: DiskRoom) {
        self.space.set_disk_room(room, self.core.keyspace());
    }

    /// Sets the limits for one request, and [`max_memory`](Self::max_memory).
    pub fn set_limits(&mut self, limits: RequestLimits) {
        self.max_memory = limits.max_memory;
        self.core.keyspace_mut().set_limits(limits);
    }

    /// Changes only the limit for the keys. `is_default` says that the server has chosen it.
    pub(crate) fn set_max_memory(&mut self, max_memory: Option<usize>, is_default: bool) {
        self.set_limits(RequestLimits { max_memory, ..self.keyspace().limits().clone() });
        self.set_process_memory(self.keyspace().process_limits().process.clone(), is_default);
    }

    /// Changes [`Options::max_reply_bytes`].
    pub(crate) fn set_max_reply_bytes(&mut self, bytes: usize) {
        (self.core.options.max_reply_bytes, self.clients.max_reply_bytes) = (bytes, bytes);
    }

    /// See [`Keyspace::set_process_memory`].
    pub(crate) fn set_process_memory(&mut self, process: Option<Arc<dyn ProcessMemory>>, has_default_max_memory: bool) {
        self.core.keyspace_mut().set_process_memory(process, has_default_max_memory);
    }

    /// Sets whether `FLUSHALL` and `FLUSHDB` are refused in the scripts that this member runs as the leader.
    pub(crate) fn refuse_flushes(&mut self, is_refused: bool) {
        self.core.keyspace_mut().refuse_flushes(is_refused);
    }

    /// See [`Keyspace::note_resident_bytes`](crate::redis::Keyspace::note_resident_bytes).
    pub(crate) fn note_resident_bytes(&mut self, resident_bytes: u64) {
        self.core.keyspace_mut().note_resident_bytes(resident_bytes);
    }

    /// Sets whether a quorum must confirm the leadership for each read, even while the leader holds a lease.
    pub(crate) fn set_quorum_reads(&mut self, is_on: bool) {
        self.core.has_quorum_reads = is_on;
    }

    pub(crate) fn has_quorum_reads(&self) -> bool {
        self.core.has_quorum_reads
    }

    /// Allows the log format to be upgraded to version `latest`. All members must be able to read that version.
    pub fn allow_version(&mut self, latest: u32) {
        self.format.allow(LogVersion::new(latest));
    }
}
