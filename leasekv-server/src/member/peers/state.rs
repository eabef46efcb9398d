//! The [`Peers`] struct, its initialization from stored metadata, and its updates from the Raft state.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A *handshake* is the first message on a connection between members. The peer's *answer* accepts or rejects it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::former::FormerClusters;
use super::handshake::{DiskState, LogEnd, Status, StatusUpdate};
use super::history::{History, VersionStamp};
use super::lineage::{Lineage, Relation};
use super::metadata::{COUNT, HISTORY, LINEAGE, Metadata, STAMPS, read};
use super::peer::Peer;
use super::save_schedule::SaveSchedule;
use super::split_brain;
use crate::redis::request_limits::KeyCapacity;
use leasekv::consensus::{Command, Consensus, Index, Members, Time};
use leasekv::id::Id;

/// How long a member waits at startup for answers to its handshakes. The wait needs a limit because a peer's machine
/// may be switched off.
pub(super) const STARTUP_WAIT: Duration = Duration::from_secs(1);

/// This member's view of its peers: their addresses, versions, connection states and so on.
#[derive(Debug)]
pub(crate) struct Peers {
    /// The highest log format version that this member offers to use. The operator can lower it with `--hold-version`.
    pub(super) offered_version: u32,
    /// The startups recorded in this member's data directory. If a peer remembers a startup that is missing here, the
    /// directory is an outdated copy.
    pub(super) history: History,
    /// The status that this member reports to its peers: whether it has a log, and whether it is low on disk space.
    pub(super) status: Status,
    /// Whether this member's disk works, hangs or has lost files. This is reported to the peers too.
    pub(super) disk: DiskState,
    /// How large this member's keys may become. This is reported to the peers too.
    pub(crate) key_capacity: Option<KeyCapacity>,
    /// This member's last log index and its current term, which may be later than the term of the last entry.
    pub(super) log: LogEnd,
    /// The membership according to this member's log.
    pub(super) members: Members,
    /// The members whose removal is committed.
    pub(super) removed: BTreeSet<Id>,
    pub(super) address: String,
    /// Whether this member's log records the cluster's membership.
    pub(super) is_configured: bool,
    /// Whether the cluster ID in the connections' headers follows from the initial members' IDs, and not from `--cluster`.
    pub(crate) has_derived_cluster: bool,
    /// The other members, by ID. May include a new member that has connected, but is not in the local configuration
    /// yet.
    pub(super) peers: BTreeMap<Id, Peer>,
    /// Whether any peer was ever seen with a non-empty log, which proves that the cluster has been bootstrapped.
    /// Survives restarts.
    pub(super) is_bootstrapped: bool,
    /// Whether this member may bootstrap a cluster only after every peer has reported an empty log. A server sets
    /// this. `is_bootstrapped` has the same effect, because a member whose own log is still empty then knows that a
    /// peer had data. If neither is set, an unreachable peer is assumed to be empty.
    pub(super) awaits_all: bool,
    /// The peers that came back with a new, empty directory and were accepted, because neither side had a log yet. The
    /// member passes these IDs on to the Raft core, which must also accept that those peers have lost their state.
    pub(in crate::member) emptied: Vec<Id>,
    /// The time when this member began to wait for its peers to answer its handshakes. `None` until this startup is
    /// recorded on disk, because no peer may be contacted before that.
    pub(super) started_at: Option<Time>,
    /// The schedule for saving the persistent fields of this struct to disk.
    pub(super) save_schedule: SaveSchedule,
    /// The last status update sent to the peers. Reset to `None` when a connection opens, to force a resend.
    pub(super) last_sent_status: Option<StatusUpdate>,
    /// The cluster's random ID, once it is committed. It is also stored as metadata, because handshakes need it right
    /// after a restart, before the log is applied.
    pub(super) committed_id: Option<u64>,
    /// The cluster ID in this member's log, which may not be committed.
    pub(super) logged_id: Option<u64>,
    /// If set, the next status update asks the leader of this term to hand over its leadership.
    pub(super) failover_to_send: Option<u64>,
    /// The highest term in the failover requests from peers. Such a request asks the leader of its term to hand over.
    pub(super) failover_received: Option<u64>,
    pub(super) former_clusters: FormerClusters,
    pub(crate) evidence: split_brain::Evidence,
}

impl Peers {
    /// Restores the information about the peers at startup. `metadata` is the saved state from the data directory.
    ///
    /// # Errors
    ///
    /// If a stored value cannot be decoded.
    pub(crate) fn start(
        members: &Members,
        address: String,
        version: u32,
        metadata: &Metadata,
        now: Time,
    ) -> Result<Peers, String> {
        let (mut history, is_bootstrapped): (History, bool) = read(metadata, HISTORY)?;
        history.set_count(read(metadata, COUNT)?);
        let stamps: Vec<(Id, VersionStamp)> = read(metadata, STAMPS)?;
        let mut peers: BTreeMap<Id, Peer> = members.peers().iter().map(|id| (*id, Peer::default())).collect();
        for (id, stamp) in stamps {
            peers.entry(id).or_default().directory.stamp = Some(stamp);
        }
        let (committed_id, origins): (Option<u64>, Vec<(Id, u32)>) = read(metadata, LINEAGE)?;
        for (id, origin) in origins {
            if let Some(peer) = peers.get_mut(&id) {
                peer.directory.origin = Some(origin);
            }
        }
        Ok(Peers {
            offered_version: version,
            history,
            status: Status::default(),
            disk: DiskState::Works,
            key_capacity: None,
            log: LogEnd::default(),
            members: members.clone(),
            removed: BTreeSet::new(),
            address,
            is_configured: false,
            has_derived_cluster: false,
            peers,
            is_bootstrapped,
            awaits_all: false,
            emptied: Vec::new(),
            started_at: None,
            save_schedule: SaveSchedule::new(now),
            last_sent_status: None,
            committed_id,
            logged_id: None,
            failover_to_send: None,
            failover_received: None,
            former_clusters: FormerClusters::read(metadata)?,
            evidence: split_brain::Evidence::default(),
        })
    }

    /// Updates this struct from the Raft state: the membership, the last log index and the followers' match indices.
    pub(in crate::member) fn update_from(&mut self, consensus: &Consensus<impl Command>) {
        let (log, members) = (consensus.log(), consensus.members());
        self.is_configured = log.configuration().is_some();
        let removed = log.configuration_at(log.commit_index()).map(|configuration| &configuration.removed);
        let removed = removed.filter(|removed| removed.len() > self.removed.len());
        if *members != self.members || removed.is_some() {
            self.members = members.clone();
            self.removed.extend(removed.into_iter().flatten());
            // Keep a peer that is not in the configuration if it has connected before and was not removed. It may be a
            // new member whose configuration entry has not arrived here yet.
            self.peers.retain(|id, peer| {
                let has_connected_before = peer.process.version.is_some() || peer.directory.stamp.is_some();
                members.is_peer(*id) || has_connected_before && !self.removed.contains(id)
            });
            for id in members.peers() {
                self.peers.entry(*id).or_default();
            }
        }
        let end = |index: Index| LogEnd { term: consensus.term().0, index: index.0 };
        self.status.has_log = consensus.has_log();
        self.set_log(end(log.last_index()));
        for (id, index) in consensus.match_indices() {
            self.note_acknowledged(id, end(index));
        }
    }

    /// Records this member's last log index and current term.
    pub(crate) fn set_log(&mut self, log: LogEnd) {
        self.log = log;
    }

    /// Records how far the follower `by` has acknowledged this leader's log, and in which term.
    pub(crate) fn note_acknowledged(&mut self, by: Id, log: LogEnd) {
        self.peer(by).directory.acknowledged = log;
    }

    /// Records the cluster's ID according to the applied entries, and according to all entries of the log.
    pub(in crate::member) fn set_cluster_id(&mut self, applied: Option<u64>, logged: Option<u64>) {
        self.logged_id = logged;
        if applied.is_some() && applied != self.committed_id {
            self.committed_id = applied;
            self.save_schedule.schedule_stamps_and_lineage(Time::ZERO);
        }
    }

    /// The cluster's random ID, once it is committed.
    pub(crate) fn committed_id(&self) -> Option<u64> {
        self.committed_id
    }

    pub(super) fn lineage(&self) -> Lineage {
        let known = self.peers.iter().filter(|(_, peer)| peer.directory.stamp.is_some());
        let origins = known.filter_map(|(id, peer)| Some((*id, peer.directory.origin?)));
        Lineage {
            committed_id: self.committed_id,
            logged_id: self.logged_id,
            origin: self.history.origin().filter(|_| self.status.has_log),
            peer_origins: origins.collect(),
        }
    }

    pub(super) fn relation(&self, peer: Id, theirs: &Lineage) -> Relation {
        self.lineage().relation(self.members.own_id(), peer, theirs)
    }

    /// The IDs of all peers, in ascending order. This member needs a connection to each.
    pub(crate) fn ids(&self) -> impl Iterator<Item = Id> {
        self.peers.keys().copied()
    }

    /// Whether `id` is a current peer. If not, the caller must close and ignore any connections to `id`.
    pub(crate) fn knows(&self, id: Id) -> bool {
        self.peers.contains_key(&id)
    }

    /// Whether the peer is known to have taken part in this cluster: this member has a version stamp of the peer's
    /// directory.
    pub(crate) fn has_met(&self, peer: Id) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.directory.stamp.is_some())
    }

    pub(crate) fn own_address(&self) -> &str {
        &self.address
    }

    pub(super) fn peer(&mut self, id: Id) -> &mut Peer {
        self.peers.get_mut(&id).expect("the peer is a member")
    }

    /// Whether this member is still within its [`STARTUP_WAIT`] for answers to its handshakes.
    pub(super) fn is_in_startup_wait(&self, now: Time) -> bool {
        self.started_at.is_none_or(|started| now.since(started) < STARTUP_WAIT)
    }
}
